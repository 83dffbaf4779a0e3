//! The supervisor's input and output.

use super::{CheckFailure, Demand, DesiredState, Exit, Millis};

/// An event for the supervisor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    /// Control's wish has changed or is repeated.
    DesiredState(DesiredState),
    /// The host ends and stops its instances.
    Halt {
        /// Time between SIGTERM and SIGKILL.
        grace_ms: Millis,
    },
    /// Everything that the program needs is on the host, though another instance may still use its volumes.
    Prepared,
    /// The program was started: an answer to [`Action::StartProgram`].
    Started {
        /// The process id, which is also that of its group.
        pid: u32,
        port: u16,
        /// When it was started, ms since 1970.
        at_ms: u64,
    },
    /// The program could not be started: an answer to [`Action::StartProgram`].
    StartFailed(Exit),
    /// The program ended, and the rest of its group with it.
    Exited {
        exit: Exit,
        /// Whether another program listens on the instance's port.
        port_taken: bool,
    },
    /// The program must stop and be prepared again, for this reason.
    Restart(String),
    /// The same, but the program is not at fault: it counts as no exit and no restart.
    Pause(String),
    /// The answer to [`Action::Check`].
    Checked {
        /// The index in [`Policy::checks`](super::Policy::checks).
        check: usize,
        /// The `run` of the action. Answers of earlier runs are ignored.
        run: u32,
        outcome: Result<(), CheckFailure>,
    },
    /// The answer for a check that has failed while a backup had paused the program.
    CheckSkipped { check: usize, run: u32 },
    /// The sidecar was started: an answer to [`Action::StartSidecar`].
    SidecarStarted { pid: u32 },
    /// The sidecar could not be started: an answer to [`Action::StartSidecar`].
    SidecarStartFailed(String),
    /// The sidecar ended; says how.
    SidecarExited(String),
    /// The sidecar reported its status.
    SidecarStatus {
        /// The address where it listens; empty before that.
        address: String,
        /// Whether it has no open streams and accepts no new ones.
        drained: bool,
        /// Whether it listens for the program's calls, if there are any.
        listens: bool,
        demand: Demand,
    },
    /// The time of [`Supervisor::timeout`](super::Supervisor::timeout) has come.
    Tick,
}

/// One of the two processes of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessKind {
    /// The program, with its whole group.
    Program,
    Sidecar,
}

/// An action for the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Start the program on a free port; answer with `Started` or `StartFailed`.
    StartProgram,
    /// Start the sidecar; answer with `SidecarStarted` or `SidecarStartFailed`.
    StartSidecar,
    /// Run a check; answer with `Checked` or `CheckSkipped`.
    Check {
        /// The index in [`Policy::checks`](super::Policy::checks).
        check: usize,
        /// To be returned in the answer.
        run: u32,
    },
    /// Send SIGTERM to the group.
    Terminate(ProcessKind),
    /// Send SIGKILL to the group.
    Kill(ProcessKind),
    /// The port or the drain changed: tell the sidecar.
    TellSidecar,
    /// Save and publish [`Supervisor::view`](super::Supervisor::view), which has changed.
    Report,
    /// Both processes have ended for good: remove what is left.
    Finished,
}
