//! The job of a build: starts the builder as its program, keeps it within its limits, and uploads its result.

use super::{INSTANCE_VARIABLE, Instance};
use crate::builder::BuilderTask;
use crate::builds::{BuildError, BuildJob};
use crate::process::Process;
use crate::secrets;
use crate::supervisor::{Event, Exit};
use atoll_process::clock;
use rustix::process::Signal;
use std::process::Command;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// The work that goes on beside a build's program, and after it.
#[derive(Default)]
pub(super) struct BuildState {
    /// Gets the limit that the build has exceeded. Dropping it ends the watch.
    exceeded: Option<oneshot::Receiver<BuildError>>,
    /// Ends the upload.
    stop: CancellationToken,
}

impl Instance {
    fn build_job(&self) -> Option<BuildJob> {
        let (cluster, id) = (self.saved.cluster.clone(), self.saved.instance.clone());
        Some(BuildJob {
            cluster,
            id,
            order: self.saved.build.clone()?,
            folder: self.folder.clone(),
            limit_bytes: self.saved.spec.container.disk_bytes,
        })
    }

    /// The command that builds; `None` if this is no build. Nothing of the tenant is in its environment.
    pub(super) async fn builder(&self) -> Result<Option<Command>, String> {
        let Some(job) = self.build_job() else { return Ok(None) };
        let (context, has_sandbox) = (&self.context, self.context.runtime.sandboxes.is_on);
        let (builds, order) = (Arc::clone(&context.storage.builds), job.order.clone());
        let limit_bytes = job.limit_bytes.filter(|_| context.config.hard_disk_limits);
        let cache = tokio::task::spawn_blocking(move || builds.caches.open(&order, limit_bytes)).await;
        let cache = cache.map_err(|cause| cause.to_string())?;
        let first_user_id = match job.order.recipe.makes_image {
            true => context
                .runtime
                .containers
                .user_range(&job.cluster, context.running_services())
                .await
                .map(Some),
            false => Ok(None),
        };
        let task = BuilderTask {
            job: job.id.to_string(),
            order: job.order,
            source: self.working_dir(),
            secrets: self.folder.join(secrets::VARIABLES),
            cache: cache.map_err(|cause| format!("the host can't make the folder of its cache: {cause}"))?,
            data_dir: Some(context.runtime.sandboxes.data_dir().to_owned()),
            first_user_id: first_user_id.map_err(|cause| cause.to_string())?,
            environment: context.storage.builds.environment(self.saved.is_isolated, has_sandbox),
            conda_channel: context.config.builds.conda_channel.clone(),
            resources: context.config.builds.resources(),
            cgroups: Some(self.cgroups()),
            is_probe: false,
        };
        let command = task.command(&context.runtime.launcher, &context.runtime.base_environment);
        let mut command = command.map_err(|cause| cause.to_string())?;
        command.env(INSTANCE_VARIABLE, job.id.as_str());
        if has_sandbox {
            command.env("TMPDIR", "/tmp");
        }
        Ok(Some(command))
    }

    /// Kills a running build once it exceeds its time or its disk space.
    pub(super) fn watch_build(&mut self) {
        let Some((job, process)) = self.build_job().zip(self.program.process.as_ref()) else { return };
        let (pid, start_time) = (process.pid(), process.start_time());
        let builds = Arc::clone(&self.context.storage.builds);
        let (mut report, exceeded) = oneshot::channel();
        self.build.exceeded = Some(exceeded);
        self.tasks.spawn(async move {
            let limit = tokio::select! {
                limit = builds.exceeded_limit(&job) => limit,
                () = report.closed() => return Event::Tick,
            };
            if let Some(process) = Process::adopt(pid, start_time).filter(|_| report.send(limit).is_ok()) {
                process.signal(Signal::KILL);
            }
            Event::Tick
        });
    }

    /// Ends the job once its result is uploaded. All of its processes have ended.
    pub(super) fn finish_build(&mut self, exit: Exit, exceeded_memory: Option<u64>) -> Event {
        let Some(job) = self.build_job() else { return Event::Exited { exit, port_taken: false } };
        let exceeded = self.build.exceeded.take().and_then(|mut exceeded| exceeded.try_recv().ok());
        let (builds, log) = (Arc::clone(&self.context.storage.builds), Arc::clone(&self.output.log));
        let stop = self.build.stop.clone();
        self.tasks.spawn(async move {
            let finished = stop.run_until_cancelled(builds.finish(&job, exceeded, exceeded_memory)).await;
            log.close();
            let (status, signal, start_error) = match finished.unwrap_or(Err(BuildError::Stopped)) {
                Ok(()) => (0, 0, String::new()),
                Err(error) => {
                    (if exit.status == 0 { 1 } else { exit.status }, exit.signal, error.to_string())
                }
            };
            let exit = Exit { status, signal, start_error, at_ms: clock::unix_ms(), ..exit };
            Event::Exited { exit, port_taken: false }
        });
        Event::Tick
    }

    /// Stops the upload for a job that is about to end.
    pub(super) fn give_up_build(&self) {
        if self.supervisor.is_draining() {
            self.build.stop.cancel();
        }
    }
}
