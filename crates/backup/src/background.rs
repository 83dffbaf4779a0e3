//! Runs the blocking work on a repository beside a runtime.

use crate::BackupError;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// Keeps the work's CPU time behind that of requests.
const NICENESS: i32 = 10;

/// Runs `work` on a thread with a low priority, which the library's threads inherit. The token is cancelled when this
/// future is dropped.
///
/// # Errors
/// That of `work`, as text for people.
pub async fn in_background<T: Send + 'static>(
    work: impl FnOnce(Handle, CancellationToken) -> Result<T, BackupError> + Send + 'static,
) -> Result<T, String> {
    let (runtime, stop) = (Handle::current(), CancellationToken::new());
    let _stop_when_dropped = stop.clone().drop_guard();
    let (sender, result) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("backup".to_owned()).spawn(move || {
        let _same_priority = rustix::process::nice(NICENESS).is_err();
        let _nobody_waits = sender.send(work(runtime, stop)).is_err();
    });
    thread.map_err(|cause| format!("cannot start a thread: {cause}"))?;
    // The library panics on some damaged repositories.
    let result = result.await.map_err(|_| "a part of the backups may be damaged: the log has the details")?;
    result.map_err(|error| error.to_string())
}
