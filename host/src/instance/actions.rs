//! Carries out the supervisor's decisions.

use super::{Instance, Report, remove_folder, saved_process};
use crate::container;
use crate::process::parse_signal;
use crate::program::{self, ProgramError};
use crate::supervisor::{Action, Event, ProcessKind};
use atoll_model::ServiceSpec;
use rustix::process::Signal;
use std::process::Command;
use std::sync::PoisonError;
use std::time::Duration;
use tracing::warn;

/// How long the removal of an instance waits until its output is queued for collectors.
const EXPORT_PATIENCE: Duration = Duration::from_secs(2);

impl Instance {
    /// Carries out an action. Returns the resulting event, if there is one at once.
    pub(super) async fn perform(&mut self, action: Action) -> Option<Event> {
        match action {
            Action::StartProgram => {
                if !self.prepare() {
                    return Some(self.start_program().await);
                }
            }
            Action::StartSidecar => return Some(self.start_sidecar().await),
            Action::Check { check, run } => self.check(check, run),
            Action::Terminate(who) => {
                if who == ProcessKind::Program {
                    self.note_restart().await;
                    self.note_family().await;
                }
                self.signal(who, self.stop_signal(who));
                if who == ProcessKind::Program {
                    // The next run of the host must not repeat the signal, which many programs take for "quit now".
                    self.keep().await;
                }
            }
            Action::Kill(who) => {
                if who == ProcessKind::Program {
                    self.program.stop_until = None;
                    self.driver().kill(self);
                    self.program.is_killed = true;
                } else {
                    self.send_kill(who);
                }
            }
            Action::TellSidecar => self.tell_sidecar(),
            Action::Report => self.report().await,
            Action::Finished => self.finish().await,
        }
        None
    }

    /// A command that runs beside the program, in its folder and with its environment.
    pub(super) fn beside(&self, words: &[String]) -> Result<Command, ProgramError> {
        let (run, secrets) = (words.to_vec(), self.saved.spec.secrets.clone());
        let templates = self.saved.spec.templates.clone();
        let spec = ServiceSpec { run, secrets, templates, ..ServiceSpec::default() };
        let command =
            program::command(&spec, &self.working_dir(), &self.environment(), self.enclosure().lookup())?;
        self.enclosure().around(command).map_err(ProgramError::Enclosed)
    }

    fn stop_signal(&self, who: ProcessKind) -> Signal {
        if who == ProcessKind::Program { self.driver().stop_signal(self) } else { Signal::TERM }
    }

    pub(super) fn program_stop_signal(&self) -> Signal {
        self.saved.spec.stop_signal.as_deref().and_then(parse_signal).unwrap_or(Signal::TERM)
    }

    pub(super) fn send_kill(&self, who: ProcessKind) {
        self.context.reporting.metrics.kills.inc();
        self.signal(who, Signal::KILL);
    }

    fn signal(&self, who: ProcessKind, signal: Signal) {
        let process = match who {
            ProcessKind::Program => &self.program.process,
            ProcessKind::Sidecar => &self.sidecar.process,
        };
        if let Some(process) = process {
            process.signal(signal);
        }
    }

    /// Publishes the state first, since others wait for it, and then saves it for a restart of the host.
    pub(super) async fn report(&mut self) {
        let view = self.view();
        (self.context.reporting.reporter)(Report::Instance(
            self.saved.report_kind(),
            Box::new(self.record(&view)),
        ));
        self.saved.program = saved_process(self.program.process.as_ref());
        self.saved.sidecar = saved_process(self.sidecar.process.as_ref());
        self.saved.sidecar_address.clone_from(&view.sidecar_address);
        (self.saved.healthy, self.saved.failing) =
            (self.supervisor.checks_pass(), self.supervisor.checks_fail());
        self.saved.was_healthy = self.supervisor.was_healthy();
        self.saved.sleep = self.supervisor.sleep();
        self.saved.takes_over = self.supervisor.takes_over();
        if let Some(target) = &self.program.target {
            self.saved.ip = target.ip();
        }
        self.saved.container = self.program.container.get();
        self.saved.started_ms = view.started_ms;
        self.saved.restarts = view.restarts;
        self.saved.last_exit.clone_from(&view.last_exit);
        self.saved.is_terminal = view.terminal && !self.program.ended_in_shutdown;
        self.show(&view);
        self.keep().await;
    }

    async fn keep(&self) {
        let (saved, folder) = (self.saved.clone(), self.folder.clone());
        let written = tokio::task::spawn_blocking(move || saved.write(&folder)).await;
        if let Ok(Err(cause)) = written {
            self.context.reporting.metrics.state_errors.inc();
            warn!(instance = %self.saved.instance, %cause, "state was not kept; a restart of the host would stop this instance");
        }
    }

    async fn finish(&mut self) {
        let instance = self.saved.instance.clone();
        (self.context.reporting.reporter)(Report::Withdraw(self.saved.report_kind(), instance.clone()));
        self.context.runtime.ports.release(instance.as_str());
        self.context.reporting.metrics.moved(self.shown_state.take(), None);
        // One that was created and never started is still there.
        self.context.remove_container(&self.saved).await;
        if self.has_image() && !self.saved.spec.volumes.is_empty() {
            self.context.runtime.containers.remove_seed(&container::name(&instance)).await;
        }
        self.revoke_leases_without_successor();
        // Only now may another instance use its data.
        self.inputs.volumes = None;
        self.output.log.close();
        self.sidecar.log.close();
        // The last lines often say why it has ended.
        let _exported = tokio::time::timeout(EXPORT_PATIENCE, self.output.exporting.join_next()).await;
        self.output.exporting.shutdown().await;
        // Control keeps the output of jobs.
        if !self.halted && !self.saved.is_job {
            self.retire_output().await;
        }
        self.context.reporting.board.lock().unwrap_or_else(PoisonError::into_inner).remove(&instance);
        if self.halted {
            // The instance is still placed here and restarts with the host, so its output stays readable.
            self.saved.program = None;
            self.saved.sidecar = None;
            (self.saved.healthy, self.saved.failing) = (false, false);
            self.keep().await;
            return;
        }
        let (folder, cgroups) = (self.folder.clone(), self.cgroups());
        let remove = move || {
            cgroups.remove(&instance);
            remove_folder(&folder);
        };
        let _removed = tokio::task::spawn_blocking(remove).await;
    }
}
