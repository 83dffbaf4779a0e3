//! Data-path workers: each has one thread, one single-threaded runtime and one set of local tasks.

use crate::metrics::ProxyMetrics;
use atoll_process::Drain;
use futures_util::FutureExt as _;
use std::any::Any;
use std::future::Future;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tracing::error;

/// Most workers that start by default.
const COUNT_DEFAULT_MAX: usize = 4;
/// How long workers may take to end after the drain was forced.
const END_WITHIN: Duration = Duration::from_secs(2);

/// Number of workers to start for the `configured` number: 0 means one for each core, at most 4.
#[must_use]
pub fn count(configured: usize) -> usize {
    match configured {
        0 => std::thread::available_parallelism().map_or(1, |cores| cores.get().min(COUNT_DEFAULT_MAX)),
        workers => workers,
    }
}

/// Runs `work` until it ends or the drain is forced.
pub async fn until_forced(drain: Drain, work: impl Future<Output = ()>) {
    tokio::select! {
        () = work => {}
        () = drain.forced() => {}
    }
}

/// Position of a worker among those that started with it.
#[derive(Debug, Clone, Copy)]
pub struct Worker {
    /// Number of this worker, from 0.
    pub index: usize,
    /// How many workers started together.
    pub count: usize,
}

/// Running worker threads.
#[derive(Debug)]
pub struct Workers {
    ended: Vec<oneshot::Receiver<bool>>,
}

/// Makes a runtime for this thread. It schedules local tasks itself: a `LocalSet` would cost a system call whenever a
/// socket wakes one.
///
/// # Errors
/// When the process may open no more files.
pub fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread().enable_all().build_local(LocalOptions::default())
}

/// Starts `count` threads. Each runs `body` to its end, then drops the tasks that it has spawned.
///
/// # Errors
/// When a thread or a runtime can't be made.
pub fn spawn<F, Fut>(count: usize, name: &str, body: F) -> io::Result<Workers>
where
    F: Fn(Worker) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = ()> + 'static,
{
    let body = Arc::new(body);
    let count = count.max(1);
    let mut ended = Vec::with_capacity(count);
    for index in 0..count {
        let (tell, started) = std::sync::mpsc::sync_channel(1);
        let (done, receiver) = oneshot::channel();
        let body = Arc::clone(&body);
        std::thread::Builder::new().name(format!("{name}-{index}")).spawn(move || {
            let runtime = match runtime() {
                Ok(runtime) => runtime,
                Err(error) => return drop(tell.send(error)),
            };
            drop(tell);
            atoll_process::service::watch(runtime.handle());
            let main = AssertUnwindSafe(body(Worker { index, count })).catch_unwind();
            let outcome = run_worker(&runtime, pin!(main));
            if let Err(panic) = &outcome {
                error!(index, panic = panic_text(panic.as_ref()), "a worker's main task panicked");
            }
            drop(runtime);
            // The receiver is gone when nobody waits for the workers.
            let _unheard = done.send(outcome.is_ok());
        })?;
        if let Ok(error) = started.recv() {
            return Err(error);
        }
        ended.push(receiver);
    }
    Ok(Workers { ended })
}

/// Runs all that a worker does. `tests/instructions/run` counts the instructions within this function, by its name.
#[inline(never)]
fn run_worker(
    runtime: &LocalRuntime,
    main: Pin<&mut dyn Future<Output = std::thread::Result<()>>>,
) -> std::thread::Result<()> {
    runtime.block_on(main)
}

/// Like [`spawn`], with one worker for each element of `own` (its sockets).
///
/// # Errors
/// As [`spawn`].
pub fn spawn_each<T, F, Fut>(own: Vec<T>, name: &str, body: F) -> io::Result<Workers>
where
    T: Send + 'static,
    F: Fn(Worker, T) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = ()> + 'static,
{
    let count = own.len();
    // Each worker takes its element on its own thread.
    let own: Mutex<Vec<Option<T>>> = Mutex::new(own.into_iter().map(Some).collect());
    spawn(count, name, move |worker| {
        let mut all = own.lock().unwrap_or_else(PoisonError::into_inner);
        let work = all.get_mut(worker.index).and_then(Option::take).map(|own| body(worker, own));
        async move {
            if let Some(work) = work {
                work.await;
            }
        }
    })
}

impl Workers {
    /// Waits until every worker has ended. After a forced drain, the wait ends after 2 seconds. False when a worker
    /// panicked or did not end.
    pub async fn drained(self, drain: &Drain) -> bool {
        let ended = self.finished(Duration::MAX);
        tokio::pin!(ended);
        tokio::select! {
            well = &mut ended => well,
            () = drain.forced() => tokio::time::timeout(END_WITHIN, ended).await.unwrap_or(false),
        }
    }

    /// Waits until every worker has ended; false when one panicked or had not ended after `within`.
    pub async fn finished(self, within: Duration) -> bool {
        let all = async {
            let mut well = true;
            for ended in self.ended {
                well &= ended.await.unwrap_or(false);
            }
            well
        };
        tokio::time::timeout(within, all).await.unwrap_or(false)
    }
}

/// Runs `task` on this worker. A panic ends only that task, and is logged and counted.
pub fn spawn_task<F>(name: &'static str, metrics: &ProxyMetrics, task: F) -> JoinHandle<()>
where
    F: Future<Output = ()> + 'static,
{
    let panics = metrics.panics.clone();
    // An async block would have room for the task twice: as what it captures, and as what it awaits.
    tokio::task::spawn_local(AssertUnwindSafe(task).catch_unwind().map(move |outcome| {
        if let Err(panic) = outcome {
            panics.inc();
            error!(name, panic = panic_text(panic.as_ref()), "a task panicked");
        }
    }))
}

/// Returns the message of a panic.
#[must_use]
pub fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&'static str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no text")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::sync::Mutex;

    #[tokio::test]
    async fn each_worker_runs_local_tasks_and_a_panic_ends_one_task_alone() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&seen);
        let metrics = ProxyMetrics::unregistered();
        let counted = metrics.clone();
        let workers = spawn(3, "test", move |worker| {
            let (noted, metrics) = (Arc::clone(&noted), counted.clone());
            async move {
                let local = std::rc::Rc::new(worker.index);
                let bad = spawn_task("bad", &metrics, async { panic!("on purpose") });
                let good = spawn_task("good", &metrics, async move {
                    noted.lock().unwrap().push(*local);
                });
                bad.await.unwrap();
                good.await.unwrap();
            }
        });
        assert!(workers.unwrap().finished(Duration::from_secs(10)).await);
        seen.lock().unwrap().sort_unstable();
        assert_eq!(*seen.lock().unwrap(), [0, 1, 2]);
        assert_eq!(metrics.panics.get(), 3);
    }

    #[tokio::test]
    async fn a_worker_that_panics_is_told() {
        let workers = spawn(2, "test", |worker| async move { assert!(worker.index != 1, "on purpose") });
        assert!(!workers.unwrap().finished(Duration::from_secs(10)).await);
    }
}
