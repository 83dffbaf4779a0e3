//! Notifies the service manager (sd_notify(3)). Does nothing without one.

use sd_notify::NotifyState;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tracing::{debug, error, info};

/// The runtimes besides the watchdog's own without which the process does not count as alive.
static WATCHED: Mutex<Vec<Handle>> = Mutex::new(Vec::new());

/// Reports that the process serves.
pub fn ready() {
    tell(&[NotifyState::Ready]);
}

/// Sets the line that `systemctl status` shows.
pub fn status(text: &str) {
    tell(&[NotifyState::Status(text)]);
}

/// Reports that the process drains, and will end by itself.
pub fn stopping() {
    tell(&[NotifyState::Stopping]);
}

/// Lets the watchdog depend on another runtime, until that is dropped.
pub fn watch(runtime: &Handle) {
    if sd_notify::watchdog_enabled().is_some() {
        WATCHED.lock().unwrap_or_else(PoisonError::into_inner).push(runtime.clone());
    }
}

/// Reports that this runtime and the [watched](watch) ones are alive, four times as often as the service manager demands. Never returns, not even while the
/// process drains. Only waits when there is no such demand.
pub async fn watchdog() {
    let Some(within) = sd_notify::watchdog_enabled() else {
        return std::future::pending().await;
    };
    info!(?within, "the service manager watches over this process");
    let mut ticks = tokio::time::interval((within / 4).max(Duration::from_millis(10)));
    loop {
        ticks.tick().await;
        let runtimes = WATCHED.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for runtime in runtimes {
            // A runtime that was dropped cancels the task at once.
            let mut task = runtime.spawn(async {});
            while tokio::time::timeout(within / 2, &mut task).await.is_err() {
                error!("a worker of the data path hangs; the service manager will restart the node");
            }
        }
        tell(&[NotifyState::Watchdog]);
    }
}

fn tell(state: &[NotifyState<'_>]) {
    if let Err(cause) = sd_notify::notify(state) {
        debug!(%cause, "cannot notify the service manager");
    }
}
