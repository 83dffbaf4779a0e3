//! Runs one instance: carries out the actions of its [`Supervisor`], and reports events back to it.

mod actions;
mod adoption;
mod build;
mod calls;
mod checks;
mod container;
mod container_disk;
mod context;
mod data_watch;
mod driver;
mod exit_record;
mod files;
mod launch;
mod mount_points;
mod network;
mod output;
mod program;
mod queue;
mod record;
mod resources;
mod shared_volumes;
mod sidecar;
mod start_error;
mod stop;
mod udp_ports;
mod volume_image;
mod volume_size;
mod volumes;

pub(crate) use context::{HostContext, Location, Mesh, Reporting, Runtime, Storage};
pub(crate) use stop::adopt_program;

pub(crate) use crate::program::INSTANCE_VARIABLE;

use crate::config::Config;
use crate::disk::ephemeral::{self, FILES};
use crate::logs::LogFile;
use crate::process::first::FirstProcess;
use crate::process::{ExitInfo, Process, SavedProcess};
use crate::state::InstanceRecord;
use crate::streams::{ExecContext, Isolation};
use crate::supervisor::{
    Action, AdoptedProcesses, DesiredState, Event, Millis, Policy, State, Supervisor, View,
};
use crate::volumes::size::SizeLimit;
use atoll_model::{Check, InstanceId, Kind};
use atoll_process::clock::unix_ms;
use atoll_wire::sidecar::SidecarStatus;
use build::BuildState;
use files::{PreparationStep, ProgramInputs};
use futures_util::future::OptionFuture;
use output::Output;
use program::ProgramState;
use queue::{QueueLength, QueueState};
use sidecar::SidecarHandle;
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::warn;

/// Queue capacity for events. Senders wait when it is full.
const INBOX: usize = 64;
/// An environment variable of its sidecar. Its value is the instance's id.
pub(crate) const SIDECAR_VARIABLE: &str = "ATOLL_SIDECAR_OF";

/// A report about an instance to the other nodes.
#[derive(Debug, Clone)]
pub(crate) enum Report {
    /// Publishes the instance's state in a record of this kind.
    Instance(Kind, Box<atoll_wire::record::Instance>),
    /// Withdraws the instance's record of this kind.
    Withdraw(Kind, InstanceId),
}

/// Receives reports. Must not block.
pub(crate) type Reporter = Arc<dyn Fn(Report) + Send + Sync>;

/// What the host shows of an instance: its state and its output.
#[derive(Debug, Clone)]
pub(crate) struct InstanceSnapshot {
    pub(crate) saved: InstanceRecord,
    pub(crate) view: View,
    pub(crate) log: Arc<LogFile>,
    pub(crate) sidecar: watch::Receiver<SidecarStatus>,
    /// The length of the queue that the service works off.
    pub(crate) queue: QueueLength,
    pub(crate) surroundings: ExecContext,
    pub(crate) volume_limits: Vec<SizeLimit>,
    pub(crate) container: FirstProcess,
    pub(crate) pause_end: crate::backups::pause::PauseEnd,
}

/// An instance, with its processes and its state.
pub(crate) struct Instance {
    context: Arc<HostContext>,
    supervisor: Supervisor,
    saved: InstanceRecord,
    checks: Vec<Check>,
    folder: PathBuf,
    inputs: ProgramInputs,
    program: ProgramState,
    build: BuildState,
    sidecar: SidecarHandle,
    output: Output,
    queue: QueueState,
    /// Checks and other work whose result is an event.
    tasks: JoinSet<Event>,
    inbox: mpsc::Receiver<Event>,
    began: Instant,
    shown_state: Option<State>,
    halted: bool,
}

impl Instance {
    /// Adopts the processes in `saved` that still run. Does nothing else before [`Self::run`].
    pub(crate) fn new(
        context: Arc<HostContext>,
        mut saved: InstanceRecord,
        want: DesiredState,
    ) -> io::Result<(Self, mpsc::Sender<Event>)> {
        let folder = context.folder_of(&saved.instance);
        atoll_process::files::private_dir(&folder)?;
        let checks = checks::checks_of(&saved);
        let program = adopt_program(&saved);
        let sidecar = saved.sidecar.as_ref().and_then(|p| Process::adopt(p.pid, p.start_time));
        context
            .reporting
            .metrics
            .adoptions
            .inc_by(u64::from(program.is_some()) + u64::from(sidecar.is_some()));
        if program.is_none() && saved.program.is_some() {
            saved.program_was_lost();
            saved.last_exit = saved.last_exit.take().map(|exit| exit_record::as_recorded(&folder, exit));
            let is_own_exit = saved.kill_at_ms.is_none();
            saved.is_terminal = is_own_exit
                && saved.last_exit.as_ref().is_some_and(|exit| exit.is_terminal(saved.spec.restart));
        }
        let policy = policy_of(&saved, &checks, &context.config);
        // The clock may have been set back.
        let time_left = |kill_at_ms: u64| kill_at_ms.saturating_sub(unix_ms()).min(policy.stop_grace_ms);
        let kill_in_ms = saved.kill_at_ms.filter(|_| program.is_some()).map(time_left);
        if let Some(kill_in_ms) = kill_in_ms {
            tracing::info!(instance = %saved.instance, kill_in_ms, "adopted a program that is stopping");
        }
        let left = AdoptedProcesses {
            kill_in_ms,
            program: program.as_ref().map(|process| (process.pid(), saved.port, saved.started_ms)),
            healthy: saved.healthy,
            failing: saved.failing,
            was_healthy: saved.was_healthy,
            sidecar: sidecar.as_ref().map(|process| (process.pid(), saved.sidecar_address.clone())),
            restarts: saved.restarts,
            last_exit: saved.last_exit.clone(),
            is_terminal: saved.is_terminal,
            sleep: saved.sleep,
            takes_over: saved.takes_over,
        };
        let supervisor = Supervisor::adopt(policy, want, 0, left);
        let (outbox, inbox) = mpsc::channel(INBOX);
        saved.calls.truncate(atoll_model::mesh::CALLS_MAX);
        let sidecar = SidecarHandle::new(&context, &saved, &folder, sidecar);
        let mut instance = Self {
            inputs: ProgramInputs::default(),
            build: BuildState::default(),
            program: ProgramState::new(&context, &saved, program),
            output: Output::new(&context, &folder, &sidecar.state.subscribe()),
            queue: QueueState::new(saved.spec.scaling.queue.is_some()),
            tasks: JoinSet::new(),
            began: Instant::now(),
            shown_state: None,
            halted: false,
            context,
            supervisor,
            saved,
            checks,
            folder,
            sidecar,
            inbox,
        };
        instance.program.stop_until = kill_in_ms.map(|ms| instance.began + Duration::from_millis(ms));
        instance.take_up()?;
        Ok((instance, outbox))
    }

    /// Registers the processes that were adopted.
    fn take_up(&mut self) -> io::Result<()> {
        self.find_container();
        if self.program.process.is_some() || self.has_image() {
            self.context.runtime.ports.hold(self.saved.instance.as_str(), self.saved.port);
            self.inputs.volumes = self.context.storage.volumes.take_over(&self.saved.instance);
        }
        self.hold_ports()?;
        self.watch_build();
        self.watch_volume_sizes();
        self.watch_data(self.saved.started_ms);
        self.watch_volume_generation();
        if self.program.process.is_some() {
            self.lease_volumes(self.saved.shared_volumes.clone());
            self.begin_volume_trial();
            self.share_volumes();
        }
        if self.program.process.is_some() && self.saved.runtime_class().has_sandbox() {
            let found = self.context.runtime.sandboxes.of_running(&self.occupant());
            self.program.isolation = found.map_or_else(Isolation::Lost, Isolation::Sandbox);
        }
        // Before the first start there are none yet.
        let _has_them = self.take_secrets();
        let view = self.view();
        self.show(&view);
        self.tell_sidecar();
        self.take_neighbours();
        self.take_certificate();
        self.take_denied();
        self.take_clock();
        if let Some(pid) = self.sidecar.process.as_ref().map(Process::pid) {
            let slot = self.slot();
            self.context.mesh.sidecars.register(pid, slot);
        }
        Ok(())
    }

    /// Keeps the instance in its desired state until it is removed. If cancelled, its processes keep running.
    pub(crate) async fn run(mut self) -> InstanceId {
        self.retain_abandoned_data().await;
        let mut events = VecDeque::from([Event::Tick]);
        loop {
            let event = match events.pop_front() {
                Some(event) => event,
                None => self.next_event().await,
            };
            self.count(&event);
            if matches!(event, Event::Checked { outcome: Ok(()), .. }) {
                self.review_udp_ports().await;
            }
            let actions = self.supervisor.handle(self.now(), event);
            self.end_volume_trial().await;
            for action in actions {
                events.extend(self.perform(action).await);
                if action == Action::Finished {
                    return self.saved.instance;
                }
            }
            self.search_data_at_drain();
            self.give_up_files();
            self.give_up_build();
            self.release_volumes().await;
        }
    }

    fn now(&self) -> Millis {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(Millis::MAX)
    }

    async fn next_event(&mut self) -> Event {
        let timeout = self.supervisor.timeout();
        let (began, udp_review) = (self.began, self.next_udp_review());
        let due = async {
            match timeout {
                // Wake up one millisecond late rather than too early, which would cost an extra turn.
                Some(at) => tokio::time::sleep_until((began + Duration::from_millis(at + 1)).into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            ended = ended(&mut self.program.process, self.program.stop_until) => self.program_ended(ended).await,
            files = PreparationStep::next(&mut self.inputs.preparing) => self.take_files(files).await,
            ended = ended(&mut self.sidecar.process, None) => self.sidecar_ended(ended),
            Some(event) = self.inbox.recv() => event,
            Some(Ok(event)) = self.tasks.join_next() => {
                // Tell the sidecar before the instance is reported as healthy.
                self.tell_sidecar();
                event
            }
            Ok(()) = self.sidecar.workload.changed() => {
                self.take_certificate();
                Event::Tick
            }
            Ok(()) = self.sidecar.clock.changed() => {
                self.take_clock();
                Event::Tick
            }
            Ok(()) = self.sidecar.denied.changed() => {
                self.take_denied();
                Event::Tick
            }
            () = self.sidecar.neighbours.changed() => {
                self.take_neighbours();
                Event::Tick
            }
            Ok(()) = self.sidecar.status.changed() => self.hear_sidecar(),
            () = self.queue.poller.due() => {
                self.read_queue();
                Event::Tick
            }
            Some(Ok(data)) = self.inputs.data.search.join_next() => {
                self.report_data(data).await;
                Event::Tick
            }
            Some(()) = OptionFuture::from(self.inputs.resource_check.map(tokio::time::sleep_until)) => {
                self.check_resources().await;
                Event::Tick
            }
            Some(()) = OptionFuture::from(udp_review.map(tokio::time::sleep_until)) => {
                self.review_udp_ports().await;
                Event::Tick
            }
            () = due => Event::Tick,
        }
    }

    fn count(&mut self, event: &Event) {
        let metrics = &self.context.reporting.metrics;
        let counter = match event {
            Event::Exited { .. } if !self.supervisor.is_draining() => &metrics.exits,
            Event::StartFailed(_) if !self.supervisor.is_draining() => &metrics.start_failures,
            Event::Started { .. } => &metrics.starts,
            Event::Checked { outcome: Err(_), .. } => &metrics.check_failures,
            Event::SidecarStarted { .. } => &metrics.sidecar_starts,
            Event::SidecarExited(_) if !self.supervisor.is_draining() => &metrics.sidecar_exits,
            Event::Halt { .. } => {
                self.halted = true;
                return;
            }
            _ => return,
        };
        counter.inc();
    }

    /// The published state: the supervisor's view, with details that it can't see.
    fn view(&self) -> View {
        let mut view = self.supervisor.view();
        let waits = self.supervisor.checks_pass() || (self.makes_calls() && self.program.process.is_none());
        if view.state == State::Starting && waits && self.sidecar.workload.borrow().is_none() {
            view.detail = "its sidecar waits for a workload certificate from control".to_owned();
        }
        if let Some(said) =
            self.inputs.preparing.as_ref().map(PreparationStep::said).filter(|said| !said.is_empty())
        {
            view.detail = said;
        }
        if self.lacks_volumes() && !self.supervisor.is_draining() {
            (view.state, view.asleep, view.holding) = (State::Unhealthy, false, false);
        }
        view
    }

    fn show(&mut self, view: &View) {
        self.context.reporting.metrics.moved(self.shown_state, Some(view.state));
        self.shown_state = Some(view.state);
        let shown = InstanceSnapshot {
            saved: self.saved.clone(),
            view: view.clone(),
            log: Arc::clone(&self.output.log),
            sidecar: self.sidecar.status.clone(),
            queue: self.queue.length.clone(),
            container: self.program.container.clone(),
            pause_end: self.program.pause_end.clone(),
            volume_limits: self.volume_limits(),
            surroundings: ExecContext {
                folder: self.working_dir(),
                environment: self.environment(),
                enclosure: self.enclosure(),
            },
        };
        let mut board = self.context.reporting.board.lock().unwrap_or_else(PoisonError::into_inner);
        board.insert(self.saved.instance.clone(), shown);
    }
}

/// Waits for a process to end, and until `deadline` for its group; forever if there is none. Cancel-safe.
async fn ended(process: &mut Option<Process>, deadline: Option<Instant>) -> ExitInfo {
    match process {
        Some(process) => process.ended_by(deadline).await,
        None => std::future::pending().await,
    }
}

fn policy_of(saved: &InstanceRecord, checks: &[Check], config: &Config) -> Policy {
    Policy {
        drain_ms: saved.spec.drain_ms,
        drain_min_ms: config.drain_min_ms,
        stop_grace_ms: config.stop_timeout_ms(&saved.spec),
        sidecar_grace_ms: config.stop_grace_ms,
        checks: checks.iter().map(checks::timing_of).collect(),
        rejoin_ms: saved.spec.rejoin_ms.unwrap_or(0),
        calls: !saved.calls.is_empty() || saved.spec.has_proxy() || saved.is_isolated,
        once: saved.is_job,
        restart: saved.spec.restart,
    }
}

fn saved_process(process: Option<&Process>) -> Option<SavedProcess> {
    process.map(|process| SavedProcess { pid: process.pid(), start_time: process.start_time() })
}

/// Removes an instance's folder. Logs what can't be removed, and leaves it.
pub(crate) fn remove_folder(folder: &Path) {
    let images = [ephemeral::image(folder), ephemeral::job_volumes_image(folder)];
    if let Err(cause) =
        images.iter().try_for_each(|image| image.remove()).and_then(|()| atoll_bundle::remove_tree(folder))
    {
        warn!(folder = %folder.display(), %cause, "what an instance left could not be removed");
    }
}
