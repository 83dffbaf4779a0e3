//! The threads of the role control. Nothing that blocks them holds up gossip, the host or the watchdog, and a leader
//! that steps down ends all of its tasks and connections with them.

use std::io;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

const THREADS: usize = 2;
/// How long work on the disk may take to end.
const END_WITHIN: Duration = Duration::from_secs(10);

pub(super) struct ControlRuntime {
    /// `None` once it is ended or detached.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl ControlRuntime {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("atoll-control")
            .enable_all()
            .build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDropHandle<T> {
        AbortOnDropHandle::new(self.handle.spawn(Box::pin(task)))
    }

    /// Drops every task, and with them their sockets.
    pub(super) async fn end(mut self) {
        if let Some(runtime) = self.runtime.take() {
            let _node_has_ended =
                tokio::task::spawn_blocking(move || runtime.shutdown_timeout(END_WITHIN)).await;
        }
    }

    /// Lets the remaining tasks run until the process ends: etcd still hands its leadership over.
    pub(super) fn detach(mut self) {
        std::mem::forget(self.runtime.take());
    }
}

impl Drop for ControlRuntime {
    fn drop(&mut self) {
        // A plain drop would block, which async code must not.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
