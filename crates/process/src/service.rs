//! Notifies the service manager (sd_notify(3)). Does nothing without one.

use sd_notify::NotifyState;
use std::time::Duration;
use tracing::{debug, info};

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

/// Reports that this runtime is alive, twice as often as the service manager demands. Never returns, not even while the
/// process drains. Only waits when there is no such demand.
pub async fn watchdog() {
    let Some(within) = sd_notify::watchdog_enabled() else {
        return std::future::pending().await;
    };
    info!(?within, "the service manager watches over this process");
    let mut ticks = tokio::time::interval((within / 2).max(Duration::from_millis(10)));
    loop {
        ticks.tick().await;
        tell(&[NotifyState::Watchdog]);
    }
}

fn tell(state: &[NotifyState<'_>]) {
    if let Err(cause) = sd_notify::notify(state) {
        debug!(%cause, "cannot notify the service manager");
    }
}
