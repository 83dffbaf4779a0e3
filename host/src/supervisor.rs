//! Decides what to do about one instance, without I/O or a clock of its own.
//!
//! The caller reports events with [`Supervisor::handle`], carries out the actions that it returns, and calls it with
//! [`Event::Tick`] at [`Supervisor::timeout`]. The supervisor keeps two processes running: the program and its sidecar.

mod events;
mod handover;
mod health;
mod liveness;
mod sidecar;
mod sleep;
mod view;

use atoll_model::RestartPolicy;
use atoll_routing::Backoff;
pub(crate) use events::{Action, Event, ProcessKind};
use handover::Handover;
use health::Health;
pub(crate) use health::{CheckFailure, Timing};
use liveness::Liveness;
use serde::{Deserialize, Serialize};
use sidecar::Sidecar;
pub(crate) use sleep::{Demand, Sleep};
use std::time::Duration;
pub(crate) use view::{State, View, describe};

/// Milliseconds on a monotonic clock.
pub(crate) type Millis = u64;

/// After this long in good health, the count of consecutive exits starts over.
const SETTLED_MS: Millis = 10_000;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// Maximum immediate restarts with another port, after another process took the first one.
const PORT_RETRIES_MAX: u32 = 3;
/// When to repeat SIGKILL for a group that survived it, because it hangs in the kernel.
const KILL_AGAIN_MS: Millis = 1_000;

/// The timing and checks of one instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Policy {
    /// Maximum time to finish open requests.
    pub drain_ms: Millis,
    /// Minimum time between announcing the drain and stopping.
    pub drain_min_ms: Millis,
    /// Time between SIGTERM and SIGKILL for the program.
    pub stop_grace_ms: Millis,
    /// The same for the sidecar.
    pub sidecar_grace_ms: Millis,
    /// The checks. Without any, the program is healthy while it runs.
    pub checks: Vec<Timing>,
    /// How long a handover lasts after the checks have passed.
    pub rejoin_ms: Millis,
    /// Whether the program makes calls: it then starts only after its sidecar listens for them.
    pub calls: bool,
    /// Whether the program is a job, which runs once to its end.
    pub once: bool,
    /// The restart policy of a program that is no job.
    pub restart: RestartPolicy,
}

/// How long the sidecar holds a request while the program starts. The program gets as long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct HoldTimes {
    /// After a sleep.
    pub wake_ms: Millis,
    /// When the instance takes over volumes.
    pub handover_ms: Millis,
}

/// The state that control wants for the instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DesiredState {
    /// Running. If the program exits, its restart policy applies.
    Run,
    /// Finish the open requests, then stop.
    Drain,
    /// Stop now, and remove everything.
    Gone,
}

/// How a program ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Exit {
    /// The exit status; -1 after a signal or if unknown.
    pub status: i32,
    /// The signal that ended it, or 0.
    pub signal: i32,
    /// The last output, at most 2 KiB.
    pub tail: String,
    /// When it ended, ms since 1970.
    pub at_ms: u64,
    /// Why the program could not be started; empty if it could.
    pub start_error: String,
    /// The code of `start_error`, as in the instance's record.
    #[serde(default)]
    pub start_failure: i32,
    /// Says that it was killed at its memory limit; empty if it was not.
    #[serde(default)]
    pub oom_kill: String,
    /// Why the host has evicted it; empty if it has not.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub eviction: String,
}

impl Exit {
    /// Whether `policy` leaves the program stopped. One whose status is unknown was interrupted, as by a killed recorder.
    pub(crate) const fn is_terminal(&self, policy: RestartPolicy) -> bool {
        match policy {
            RestartPolicy::Always => false,
            RestartPolicy::OnFailure => self.status == 0,
            RestartPolicy::Never => self.status >= 0 || self.signal != 0,
        }
    }
}

/// What an earlier run of the host left running.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct AdoptedProcesses {
    /// The program's pid, port and start time (ms since 1970).
    pub program: Option<(u32, u16, u64)>,
    /// The time until SIGKILL, if the program has got SIGTERM.
    pub kill_in_ms: Option<Millis>,
    /// Whether the program was healthy. It counts as healthy until a check fails; otherwise, each restart of the host
    /// would take its instances out of service.
    pub healthy: bool,
    /// Whether a check was failing. It gets no new grace time: unlike one that starts, an unhealthy instance still gets
    /// requests if there is no other.
    pub failing: bool,
    /// Whether the program has been healthy since its start, so that it is restarted if it hangs.
    pub was_healthy: bool,
    /// The sidecar's pid and address.
    pub sidecar: Option<(u32, String)>,
    /// How many times the program was restarted.
    pub restarts: u32,
    /// How the program ended last.
    pub last_exit: Option<Exit>,
    /// Whether its restart policy leaves the program stopped.
    pub is_terminal: bool,
    pub sleep: Sleep,
    /// Whether the instance takes over existing volumes, and has not served yet.
    pub takes_over: bool,
}

#[derive(Debug)]
struct RunningProgram {
    pid: u32,
    port: u16,
    health: Health,
}

#[derive(Debug)]
enum Program {
    Idle,
    Starting,
    Running(RunningProgram),
    Waiting { until: Millis },
    Stopping { running: RunningProgram, kill_at: Millis },
}

#[derive(Debug, Clone, Copy)]
struct Drain {
    earliest: Millis,
    deadline: Millis,
}

/// The state machine of one instance.
#[derive(Debug)]
pub(crate) struct Supervisor {
    policy: Policy,
    want: DesiredState,
    halted: bool,
    program: Program,
    sidecar: Sidecar,
    drain: Option<Drain>,
    /// Counts starts. Answers to checks of an earlier start are ignored.
    run: u32,
    exits_in_row: u32,
    port_retries: u32,
    restarts: u32,
    started_ms: u64,
    last_exit: Option<Exit>,
    sleep: Sleep,
    handover: Handover,
    hold: HoldTimes,
    liveness: Liveness,
    /// Whether the program ended to sleep or to pause: its next start is no restart.
    rested: bool,
    /// Whether the program has data that its end would discard, so that it must not sleep.
    has_ephemeral_data: bool,
    /// The last start whose program was healthy, or is known not to be.
    judged: u32,
    reported: Option<View>,
    /// Whether the program has ended, and is not started again: it is a job, or its restart policy says so.
    done: bool,
    finished: bool,
}

impl Supervisor {
    /// Creates an instance that does not run yet. Nothing happens before the first event.
    #[must_use]
    pub(crate) fn new(policy: Policy, want: DesiredState) -> Self {
        Self {
            policy,
            want,
            halted: false,
            program: Program::Idle,
            sidecar: Sidecar::default(),
            drain: None,
            run: 0,
            exits_in_row: 0,
            port_retries: 0,
            restarts: 0,
            started_ms: 0,
            last_exit: None,
            sleep: Sleep::default(),
            handover: Handover::Over,
            hold: HoldTimes::default(),
            liveness: Liveness::default(),
            rested: false,
            has_ephemeral_data: false,
            judged: 0,
            reported: None,
            done: false,
            finished: false,
        }
    }

    /// Takes over an instance that kept running without the host.
    #[must_use]
    pub(crate) fn adopt(policy: Policy, want: DesiredState, now: Millis, left: AdoptedProcesses) -> Self {
        let mut core = Self::new(policy, want);
        core.restarts = left.restarts;
        core.last_exit = left.last_exit;
        core.sleep = left.sleep;
        core.rested = left.sleep.is_asleep();
        if left.takes_over {
            core.handover = Handover::Preparing;
        }
        core.done =
            (core.policy.once || left.is_terminal) && core.last_exit.is_some() && left.program.is_none();
        if let Some((pid, port, started_ms)) = left.program {
            (core.run, core.judged) = (1, u32::from(left.healthy));
            core.started_ms = started_ms;
            let health = Health::new(&core.policy.checks, now, left.healthy)
                .with_failure(left.failing)
                .with_history(left.was_healthy);
            let running = RunningProgram { pid, port, health };
            core.program = match left.kill_in_ms {
                Some(ms) => Program::Stopping { running, kill_at: now + ms },
                None => Program::Running(running),
            };
        }
        if let Some((pid, address)) = left.sidecar {
            core.sidecar = Sidecar::adopt(now, pid, address);
        }
        core
    }

    /// Sets how long requests are held. The service's limits can change while the instance runs.
    pub(crate) fn set_hold_times(&mut self, hold: HoldTimes) {
        self.hold = hold;
    }

    /// Keeps the program from sleeping, or lets it again.
    pub(crate) fn set_has_ephemeral_data(&mut self, has_data: bool) {
        self.has_ephemeral_data = has_data;
    }

    /// Sets how long a check may get no answer before the program is restarted.
    pub(crate) fn set_liveness_timeout(&mut self, timeout_ms: Option<Millis>) {
        self.liveness.timeout_ms =
            timeout_ms.filter(|_| !self.policy.once && self.policy.restart != RestartPolicy::Never);
    }

    /// Whether a check of the running program fails.
    #[must_use]
    pub(crate) fn checks_fail(&self) -> bool {
        matches!(&self.program, Program::Running(running) if running.health.verdict() == Some(false))
    }

    /// Whether the running program has been healthy since its start.
    #[must_use]
    pub(crate) fn was_healthy(&self) -> bool {
        matches!(&self.program, Program::Running(running) if running.health.was_healthy())
    }

    /// Why the program is being stopped, if that is because it hangs.
    #[must_use]
    pub(crate) fn restart_cause(&self) -> Option<&str> {
        self.liveness.cause.as_deref()
    }

    /// Processes an event. Returns the actions to carry out, in this order.
    pub(crate) fn handle(&mut self, now: Millis, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        self.take(now, event, &mut actions);
        self.settle(now, &mut actions);
        let view = self.view();
        if self.reported.as_ref() != Some(&view) && !self.finished {
            self.reported = Some(view);
            actions.push(Action::Report);
        }
        if self.is_over() && !self.finished {
            self.finished = true;
            actions.push(Action::Finished);
        }
        actions
    }

    /// When to call [`Self::handle`] again if no event comes earlier.
    #[must_use]
    pub(crate) fn timeout(&self) -> Option<Millis> {
        let program = match &self.program {
            Program::Idle | Program::Starting => None,
            Program::Waiting { until } => (self.goal() == DesiredState::Run).then_some(*until),
            Program::Stopping { kill_at, .. } => Some(*kill_at),
            Program::Running(running) => match self.goal() {
                DesiredState::Run => running.health.timeout(),
                DesiredState::Drain => {
                    self.drain.map(|drain| if self.may_stop() { drain.earliest } else { drain.deadline })
                }
                DesiredState::Gone => None,
            },
        };
        [program, self.handover.timeout(), self.sidecar.timeout(self.sidecar_wanted())]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether the sidecar must refuse new requests.
    #[must_use]
    pub(crate) fn is_draining(&self) -> bool {
        self.goal() != DesiredState::Run
    }

    /// Replaces the checks of a program that is about to start.
    pub(crate) fn set_checks(&mut self, checks: Vec<Timing>) {
        self.policy.checks = checks;
    }

    /// Whether the running program passes its checks, regardless of the sidecar.
    #[must_use]
    pub(crate) fn checks_pass(&self) -> bool {
        matches!(&self.program, Program::Running(running) if running.health.passes())
    }

    /// Whether the program passes its checks, or has completed, which makes them moot.
    #[must_use]
    pub(crate) fn is_ready(&self) -> bool {
        self.checks_pass()
            || (self.is_terminal() && self.last_exit.as_ref().is_some_and(|exit| exit.status == 0))
    }

    /// Whether the restart policy leaves the program stopped.
    const fn is_terminal(&self) -> bool {
        self.done && !self.policy.once
    }

    /// The instance's sleep, to be told to the sidecar and kept.
    #[must_use]
    pub(crate) fn sleep(&self) -> Sleep {
        self.sleep
    }

    /// Whether the instance is still taking over volumes, so that its sidecar must hold requests.
    #[must_use]
    pub(crate) fn takes_over(&self) -> bool {
        self.handover != Handover::Over
    }

    /// Has requests held from the next [`Event::Prepared`] on.
    pub(crate) fn begin_handover(&mut self) {
        if !self.takes_over() {
            self.handover = Handover::Preparing;
        }
    }

    fn goal(&self) -> DesiredState {
        if self.halted { DesiredState::Gone } else { self.want }
    }

    fn is_over(&self) -> bool {
        self.goal() == DesiredState::Gone && matches!(self.program, Program::Idle) && self.sidecar.is_idle()
    }

    fn take(&mut self, now: Millis, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::DesiredState(want) => self.want = want,
            Event::Halt { grace_ms } => {
                self.halted = true;
                self.policy.stop_grace_ms = grace_ms.min(self.policy.stop_grace_ms);
                self.policy.sidecar_grace_ms = grace_ms.min(self.policy.sidecar_grace_ms);
            }
            Event::Prepared => self.handover.prepared(),
            Event::Started { pid, port, at_ms } => {
                self.run += 1;
                self.started_ms = at_ms;
                // Failed checks must not end the wait of requests that are held for longer than the checks' grace.
                let held_ms = if self.sleep.is_waking() { self.hold.wake_ms } else { 0 };
                let health = Health::new(&self.policy.checks, now, false).with_grace(held_ms);
                self.program = Program::Running(RunningProgram { pid, port, health });
                actions.push(Action::TellSidecar);
            }
            Event::StartFailed(exit) => {
                if self.handover.takes_requests() {
                    self.handover.started(now + self.hold.handover_ms);
                }
                self.ended(now, exit, false, actions);
            }
            Event::Exited { exit, port_taken } => self.ended(now, exit, port_taken, actions),
            Event::Checked { check, run, outcome } => {
                if let Program::Running(running) = &mut self.program
                    && run == self.run
                {
                    running.health.checked(&self.policy.checks, now, check, outcome);
                    if self.liveness.has_failed(now, &running.health, check) {
                        self.stop_program(now, actions);
                    }
                }
            }
            Event::CheckSkipped { check, run } => {
                if let Program::Running(running) = &mut self.program
                    && run == self.run
                {
                    running.health.skipped(&self.policy.checks, now, check);
                }
            }
            Event::Restart(cause) => {
                if matches!(self.program, Program::Running(_)) {
                    self.liveness.cause = Some(cause);
                    self.stop_program(now, actions);
                }
            }
            Event::Pause(cause) => {
                self.rested |= matches!(self.program, Program::Running(_));
                self.take(now, Event::Restart(cause), actions);
            }
            Event::SidecarStarted { pid } => self.sidecar.started(now, pid),
            Event::SidecarStartFailed(why) | Event::SidecarExited(why) => self.sidecar.ended(now, why),
            Event::SidecarStatus { address, drained, listens, demand } => {
                self.sleep.hear(demand);
                self.sidecar.status(address, drained, listens);
            }
            Event::Tick => {}
        }
    }

    fn ended(&mut self, now: Millis, exit: Exit, port_taken: bool, actions: &mut Vec<Action>) {
        let before = std::mem::replace(&mut self.program, Program::Idle);
        let is_own_exit = matches!(before, Program::Running(_));
        if self.policy.once || (is_own_exit && exit.is_terminal(self.policy.restart)) {
            self.last_exit = Some(exit);
            self.done = true;
            return;
        }
        let was_settled = match &before {
            Program::Running(running) => running.health.healthy_for(now) >= SETTLED_MS,
            Program::Stopping { .. } => {
                // The exit was requested, so it is reported only for a program that hung.
                if self.liveness.cause.take().is_some() && !self.rested {
                    self.last_exit = Some(exit);
                }
                self.exits_in_row = 0;
                return;
            }
            // A drain cancels the start, which is no failure of the program.
            Program::Starting if self.is_draining() => return,
            Program::Idle | Program::Starting | Program::Waiting { .. } => false,
        };
        if port_taken && self.port_retries < PORT_RETRIES_MAX {
            self.port_retries += 1;
            self.program = Program::Waiting { until: now };
            return;
        }
        self.port_retries = 0;
        if self.sleep.wake() {
            // It is no longer a matter of waiting for a moment: others get the requests.
            actions.push(Action::TellSidecar);
        }
        if was_settled {
            self.exits_in_row = 0;
        }
        self.last_exit = Some(exit);
        let until = now + restart_delay(BACKOFF, self.exits_in_row);
        self.exits_in_row = self.exits_in_row.saturating_add(1);
        self.program = Program::Waiting { until };
    }

    /// Moves both processes towards the desired state, as far as time allows.
    fn settle(&mut self, now: Millis, actions: &mut Vec<Action>) {
        if matches!(self.program, Program::Running(_)) {
            self.handover.started(now + self.hold.handover_ms);
        }
        if self.handover.settle(now, self.is_ready(), self.policy.rejoin_ms) {
            actions.push(Action::TellSidecar);
        }
        match self.goal() {
            DesiredState::Run => self.settle_running(now, actions),
            DesiredState::Drain => self.settle_drain(now, actions),
            DesiredState::Gone => self.stop_program(now, actions),
        }
        if let Program::Stopping { kill_at, .. } = &mut self.program
            && *kill_at <= now
        {
            *kill_at = now + KILL_AGAIN_MS;
            actions.push(Action::Kill(ProcessKind::Program));
        }
        self.sidecar.settle(now, self.sidecar_wanted(), self.policy.sidecar_grace_ms, actions);
    }

    fn settle_running(&mut self, now: Millis, actions: &mut Vec<Action>) {
        if self.drain.take().is_some() {
            actions.push(Action::TellSidecar);
        }
        let is_judged =
            matches!(&self.program, Program::Running(running) if running.health.verdict().is_some());
        if is_judged && std::mem::replace(&mut self.judged, self.run) != self.run && self.sleep.wake() {
            // A program that starts slowly may have been without requests for long enough already.
            actions.push(Action::TellSidecar);
        }
        if !self.policy.once && !self.sleep.needs_program(self.checks_pass() && !self.has_ephemeral_data) {
            if !std::mem::replace(&mut self.rested, true) {
                // From now on, requests wait at the sidecar, whichever one that is.
                actions.push(Action::TellSidecar);
            }
            self.stop_program(now, actions);
            return;
        }
        if is_judged && self.sleep.wake() {
            actions.push(Action::TellSidecar);
        }
        let run = self.run;
        match &mut self.program {
            Program::Running(running) => {
                let due = running.health.due(now);
                actions.extend(due.into_iter().map(|check| Action::Check { check, run }));
            }
            Program::Waiting { until } if *until > now => {}
            Program::Idle if self.done => {}
            // The program needs its sidecar's listeners: wait for the status that reports them.
            Program::Idle | Program::Waiting { .. } if self.policy.calls && !self.sidecar.listens() => {
                self.program = Program::Idle;
            }
            Program::Idle | Program::Waiting { .. } => {
                if !std::mem::take(&mut self.rested) && (run > 0 || self.last_exit.is_some()) {
                    self.restarts += 1;
                }
                self.program = Program::Starting;
                actions.push(Action::StartProgram);
            }
            Program::Starting | Program::Stopping { .. } => {}
        }
    }

    fn settle_drain(&mut self, now: Millis, actions: &mut Vec<Action>) {
        let drain = *self.drain.get_or_insert_with(|| {
            actions.push(Action::TellSidecar);
            Drain { earliest: now + self.policy.drain_min_ms, deadline: now + self.policy.drain_ms }
        });
        let done = now >= drain.deadline || (now >= drain.earliest && self.may_stop());
        let runs = matches!(self.program, Program::Running(_));
        if !runs || done {
            self.stop_program(now, actions);
        }
    }

    /// Whether no request is left at the instance, or none can reach it.
    fn may_stop(&self) -> bool {
        self.sidecar.is_drained() || !self.sidecar.is_running()
    }

    fn stop_program(&mut self, now: Millis, actions: &mut Vec<Action>) {
        self.program = match std::mem::replace(&mut self.program, Program::Idle) {
            Program::Running(running) => {
                actions.push(Action::Terminate(ProcessKind::Program));
                Program::Stopping { running, kill_at: now + self.policy.stop_grace_ms }
            }
            Program::Waiting { .. } => Program::Idle,
            other @ (Program::Idle | Program::Starting) => other,
            // A halt can shorten the remaining time.
            Program::Stopping { running, kill_at } => {
                Program::Stopping { running, kill_at: kill_at.min(now + self.policy.stop_grace_ms) }
            }
        };
    }

    fn sidecar_wanted(&self) -> bool {
        match self.goal() {
            DesiredState::Run if self.policy.once => self.policy.calls && !self.done,
            DesiredState::Run => true,
            // The sidecar keeps refusing requests properly until the program has ended.
            DesiredState::Drain => !matches!(self.program, Program::Idle | Program::Waiting { .. }),
            DesiredState::Gone => false,
        }
    }
}

fn restart_delay(backoff: Backoff, exits_in_row: u32) -> Millis {
    Millis::try_from(backoff.after(exits_in_row).without_jitter().as_millis()).unwrap_or(Millis::MAX)
}

#[cfg(test)]
mod tests;
