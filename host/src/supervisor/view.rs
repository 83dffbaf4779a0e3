//! Derives the published state of an instance from that of its two processes.

use super::{DesiredState, Exit, Handover, Program, Supervisor};
use serde::{Deserialize, Serialize};

/// The published state of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    /// The program runs, but its checks have not passed yet.
    Starting,
    /// The instance can serve requests.
    Healthy,
    /// The program runs, but can't serve requests.
    Unhealthy,
    /// The instance finishes its open requests.
    Draining,
    /// The program ended, and will be restarted unless its restart policy forbids that.
    Exited,
    /// The program ended for good.
    Stopped,
}

impl State {
    #[must_use]
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
            Self::Draining => "draining",
            Self::Exited => "exited",
            Self::Stopped => "stopped",
        }
    }
}

/// The published view of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct View {
    pub state: State,
    /// Why it is not healthy, in one line.
    pub detail: String,
    /// Whether the program is stopped until a request comes. The instance counts as healthy then.
    pub asleep: bool,
    /// Whether the instance takes over volumes, and requests wait for that. It counts as healthy and asleep then.
    pub holding: bool,
    /// Whether the restart policy leaves the program stopped. After status 0, the instance counts as healthy.
    pub terminal: bool,
    /// 0 while it does not run.
    pub pid: u32,
    /// 0 while it does not run.
    pub port: u16,
    /// When it was started, ms since 1970.
    pub started_ms: u64,
    /// How many times the program was restarted.
    pub restarts: u32,
    /// How the program ended last.
    pub last_exit: Option<Exit>,
    /// 0 while it does not run.
    pub sidecar_pid: u32,
    /// Empty until it listens.
    pub sidecar_address: String,
}

impl Supervisor {
    /// The view that is published.
    #[must_use]
    pub(crate) fn view(&self) -> View {
        let (state, detail) = self.state();
        let holding = self.handover.takes_requests()
            && self.sidecar.is_listening()
            && !self.is_draining()
            && !self.done;
        let state = if holding { State::Healthy } else { state };
        let (pid, port) = match &self.program {
            Program::Running(running) | Program::Stopping { running, .. } => (running.pid, running.port),
            Program::Idle | Program::Starting | Program::Waiting { .. } => (0, 0),
        };
        View {
            state,
            detail,
            asleep: holding || (state == State::Healthy && self.sleep.is_asleep()),
            holding,
            terminal: self.is_terminal(),
            pid,
            port,
            started_ms: self.started_ms,
            restarts: self.restarts,
            last_exit: self.last_exit.clone(),
            sidecar_pid: self.sidecar.pid(),
            sidecar_address: self.sidecar.address().to_owned(),
        }
    }

    fn state(&self) -> (State, String) {
        if self.goal() != DesiredState::Run {
            return match self.program {
                Program::Idle | Program::Waiting { .. } => (State::Stopped, String::new()),
                _ => (State::Draining, String::new()),
            };
        }
        if self.sleep.is_asleep() && self.sidecar.is_listening() {
            let what = if self.sleep.is_waking() {
                "it wakes for a request"
            } else {
                "it sleeps until a request comes"
            };
            return (State::Healthy, what.to_owned());
        }
        let running = match &self.program {
            Program::Running(running) => running,
            Program::Stopping { .. } => {
                return (State::Draining, "it stops before it is started again".to_owned());
            }
            Program::Idle if self.is_terminal() => return self.terminal_state(),
            Program::Idle if self.done => {
                return (State::Stopped, self.last_exit.as_ref().map(describe).unwrap_or_default());
            }
            Program::Idle | Program::Starting | Program::Waiting { .. } => {
                let state = if self.last_exit.is_some() { State::Exited } else { State::Starting };
                let detail = self.last_exit.as_ref().map(describe);
                let waits = self.policy.calls && !self.sidecar.listens();
                let why = || if waits { self.sidecar.detail() } else { String::new() };
                return (state, detail.unwrap_or_else(why));
            }
        };
        match running.health.verdict() {
            Some(true) if matches!(self.handover, Handover::Rejoining { .. }) => {
                let seconds = self.policy.rejoin_ms.div_ceil(1_000);
                (State::Starting, format!("it rejoins its cluster, and other callers wait for {seconds} s"))
            }
            Some(true) if self.sidecar.is_listening() || self.policy.once => (State::Healthy, String::new()),
            Some(true) if self.sidecar.has_failed() => (State::Unhealthy, self.sidecar.detail()),
            Some(true) => (State::Starting, self.sidecar.detail()),
            Some(false) => (State::Unhealthy, running.health.detail()),
            None => (State::Starting, running.health.detail()),
        }
    }

    fn terminal_state(&self) -> (State, String) {
        let exit = self.last_exit.as_ref().map(describe).unwrap_or_default();
        match self.is_ready() {
            true if self.sidecar.is_listening() => (State::Healthy, exit),
            true => (State::Starting, self.sidecar.detail()),
            false => (
                State::Exited,
                format!("{exit}, and its `restart` is \"never\": `atoll restart` runs it again"),
            ),
        }
    }
}

/// How a program has ended, without a subject.
pub(crate) fn describe(exit: &Exit) -> String {
    if !exit.start_error.is_empty() {
        exit.start_error.clone()
    } else if exit.signal != 0 {
        format!("ended by signal {}", exit.signal)
    } else if exit.status < 0 {
        "ended with an unknown status, because the node has restarted since its start".to_owned()
    } else {
        format!("exited with status {}", exit.status)
    }
}
