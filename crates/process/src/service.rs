//! Notifies the service manager (sd_notify(3)). Does nothing without one.

use sd_notify::NotifyState;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tracing::{debug, error, info};

const LOOK_EVERY: Duration = Duration::from_secs(1);
const HUNG_AFTER_LOOKS: u32 = 15;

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

/// Reports that this runtime and the [watched](watch) ones are alive, if the service manager demands that. Never
/// returns, not even while the process drains.
///
/// The manager's own limit is long, since it can't tell a paused process from one that hangs, and streams outlast a
/// pause. A hung worker is reported sooner. Its time is counted in looks, which a pause does not advance.
pub async fn watchdog() {
    let Some(within) = sd_notify::watchdog_enabled() else {
        return std::future::pending().await;
    };
    info!(?within, "the service manager watches over this process");
    let mut ticks = tokio::time::interval((within / 4).clamp(Duration::from_millis(10), LOOK_EVERY));
    loop {
        ticks.tick().await;
        let runtimes = WATCHED.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for runtime in runtimes {
            // A runtime that was dropped cancels the task at once.
            let mut task = runtime.spawn(async {});
            let mut looks = 0_u32;
            while tokio::time::timeout(LOOK_EVERY, &mut task).await.is_err() {
                looks = looks.saturating_add(1);
                if looks == HUNG_AFTER_LOOKS {
                    error!("a worker of the data path hangs; the service manager will restart the node");
                    tell(&[NotifyState::WatchdogTrigger]);
                }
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
