//! The order of the steps that change the CA's keys.

use serde::{Deserialize, Serialize};

/// How far a rotation of the root has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// There is one root.
    Idle,
    /// Both roots are trusted, and the old one issues.
    Trusting,
    /// Both roots are trusted, and the new one issues.
    Issuing,
}

/// A change of the CA's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// Replaces the intermediate that issues.
    #[serde(skip_deserializing)]
    Intermediate,
    /// Makes a new root, and has it trusted.
    Start,
    /// Lets the new root issue.
    Switch,
    /// Drops the old root, for good.
    Finish,
    /// Drops the new root.
    Abort,
}

/// Why a step does not fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StepRefusal {
    /// There is only one root.
    #[error("the root is not being rotated: begin with `atoll ca rotate-root start`")]
    NotStarted,
    /// The new root is trusted, and issues nothing.
    #[error(
        "a new root is trusted, but does not issue yet: go on with `atoll ca rotate-root switch`, or `abort`"
    )]
    NotSwitched,
    /// The new root issues.
    #[error("a new root issues already: go on with `atoll ca rotate-root finish`, or `abort`")]
    NotFinished,
}

impl Phase {
    /// The phase to which a step leads.
    pub const fn after(self, step: Step) -> Result<Self, StepRefusal> {
        match (self, step) {
            (_, Step::Intermediate) => Ok(self),
            (Self::Idle, Step::Start) => Ok(Self::Trusting),
            (Self::Idle, _) => Err(StepRefusal::NotStarted),
            (Self::Trusting, Step::Switch) => Ok(Self::Issuing),
            (Self::Issuing, Step::Finish) | (_, Step::Abort) => Ok(Self::Idle),
            (Self::Trusting, _) => Err(StepRefusal::NotSwitched),
            (Self::Issuing, _) => Err(StepRefusal::NotFinished),
        }
    }
}

impl Step {
    /// Whether all nodes must have followed the step before. Going back needs nobody: what the new root has issued
    /// links to the old one too, by the cross certificate.
    #[must_use]
    pub const fn waits_for_nodes(self) -> bool {
        matches!(self, Self::Switch | Self::Finish)
    }
}

#[cfg(test)]
mod tests {
    use super::{Phase::*, Step::*, StepRefusal::*};

    #[test]
    fn no_phase_is_skipped_and_each_can_be_left() {
        let steps = [Start, Switch, Finish, Abort, Intermediate];
        for (phase, expected) in [
            (Idle, [Ok(Trusting), Err(NotStarted), Err(NotStarted), Err(NotStarted), Ok(Idle)]),
            (Trusting, [Err(NotSwitched), Ok(Issuing), Err(NotSwitched), Ok(Idle), Ok(Trusting)]),
            (Issuing, [Err(NotFinished), Err(NotFinished), Ok(Idle), Ok(Idle), Ok(Issuing)]),
        ] {
            assert_eq!(steps.map(|step| phase.after(step)), expected, "{phase:?}");
        }
    }
}
