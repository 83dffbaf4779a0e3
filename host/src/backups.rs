//! Backs volumes up and restores them, when control asks for it. Control decides when, and where the files go.

mod remote;

use crate::check::{self, CheckError};
use crate::container::{self, Engine};
use crate::expand::expand;
use crate::program;
use crate::streams::{ExecContext, Isolation};
use atoll_backup::Repository;
use atoll_model::ServiceSpec;
use atoll_process::files::private_dir;
use atoll_wire::node::{BackUpVolumes, KeptBackup, RestoreVolumes};
use remote::RemoteRepository;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

/// Maximum time for the command before a backup.
const BEFORE_WITHIN: Duration = Duration::from_secs(3_600);
/// By how much its CPU time counts less than that of what serves requests.
const NICENESS: i32 = 10;

/// Makes one backup at a time, and restores one at a time. Clones share the limit.
#[derive(Debug, Clone)]
pub(crate) struct Backups {
    node_plane: Channel,
    backing_up: Arc<Semaphore>,
    restoring: Arc<Semaphore>,
}

impl Backups {
    pub(crate) fn new(node_plane: Channel) -> Self {
        let one = || Arc::new(Semaphore::new(1));
        Self { node_plane, backing_up: one(), restoring: one() }
    }

    /// Backs up the volumes in `folder`. `instance` uses them. `check` says whether they are fit for a backup; it runs
    /// after the command `before`, which may write their only file. It ends soon after this future is dropped.
    pub(crate) async fn back_up(
        self,
        folder: PathBuf,
        instance: Option<ExecContext>,
        question: BackUpVolumes,
        check: impl Future<Output = Result<(), String>>,
    ) -> Result<Vec<KeptBackup>, String> {
        let _place = self.backing_up.acquire().await;
        if instance.is_none() && !question.before.is_empty() && !question.exclude.is_empty() {
            // The backup would have an outdated copy in place of the excluded files.
            return Err("the service does not run, and its backup needs what `before` writes".to_owned());
        }
        // Without a program, its files are at rest.
        if let Some(instance) = instance.filter(|_| !question.before.is_empty()) {
            run_before(instance, question.before)
                .await
                .map_err(|error| format!("the command `before`: {error}"))?;
        }
        check.await?;
        let keep = usize::try_from(question.keep).unwrap_or(usize::MAX);
        let kept = self.work(question.ticket, question.password, move |repository| {
            repository.back_up(&folder, &question.exclude, keep)
        });
        let kept = kept.await?.into_iter().map(|kept| KeptBackup {
            id: kept.id,
            at_ms: kept.at_ms,
            files: kept.files,
            bytes: kept.bytes,
            added_bytes: kept.added_bytes,
        });
        Ok(kept.collect())
    }

    /// Writes the files of a backup into `folder`, which no instance uses.
    pub(crate) async fn restore(self, folder: PathBuf, question: RestoreVolumes) -> Result<(), String> {
        let _place = self.restoring.acquire().await;
        self.work(question.ticket, question.password, move |repository| {
            // What an earlier attempt left may be in the way.
            let emptied = atoll_bundle::remove_tree(&folder).and_then(|()| private_dir(&folder));
            emptied.map_err(|cause| {
                atoll_backup::BackupError::Failed(format!("cannot create {}: {cause}", folder.display()))
            })?;
            repository.restore(&question.backup, &folder)
        })
        .await
    }

    /// Runs `work` on a thread of its own. It starts others, which have its low priority too.
    async fn work<T: Send + 'static>(
        &self,
        ticket: u64,
        password: String,
        work: impl FnOnce(Repository) -> Result<T, atoll_backup::BackupError> + Send + 'static,
    ) -> Result<T, String> {
        let stop = CancellationToken::new();
        let _stop_when_dropped = stop.clone().drop_guard();
        let storage =
            Arc::new(RemoteRepository::new(self.node_plane.clone(), ticket, Handle::current(), stop));
        let (done, result) = oneshot::channel();
        let thread = std::thread::Builder::new().name("backup".to_owned()).spawn(move || {
            let _same_priority = rustix::process::nice(NICENESS).is_err();
            let _nobody_waits = done.send(work(Repository { storage, password })).is_err();
        });
        thread.map_err(|cause| format!("the host cannot start a thread: {cause}"))?;
        // The library panics on some damaged repositories.
        let ended = result.await.map_err(|_panicked| "it failed: the host's log says how".to_owned())?;
        ended.map_err(|error| error.to_string())
    }
}

async fn run_before(instance: ExecContext, words: Vec<String>) -> Result<(), CheckError> {
    let timeout_ms = u64::try_from(BEFORE_WITHIN.as_millis()).unwrap_or(u64::MAX);
    if let Isolation::Container { socket, name } = instance.enclosure {
        let words: Result<Vec<_>, _> = words.iter().map(|word| expand(word, &instance.environment)).collect();
        let words = words.map_err(|error| CheckError::Exec(error.to_string()))?;
        return container::exec(&Engine::new(socket), &name, &words, timeout_ms).await.map(drop);
    }
    let spec = ServiceSpec { run: words, ..ServiceSpec::default() };
    let command =
        program::command(&spec, &instance.folder, &instance.environment, instance.enclosure.lookup());
    let command = command.map_err(|error| CheckError::Exec(error.to_string()))?;
    check::exec(instance.enclosure.around(command).map_err(CheckError::Exec)?, &spec.run, timeout_ms).await
}
