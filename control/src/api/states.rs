//! Converts control's states to those of the API, which must not change when the stored ones do.

use crate::state::store::objects::{DeployState, EventLevel, MovePhase};
use crate::state::world::InstanceState;
use atoll_api_types::states;
use atoll_mesh_ca::Phase;

impl From<DeployState> for states::DeployState {
    fn from(state: DeployState) -> Self {
        match state {
            DeployState::Running => Self::Running,
            DeployState::Serving => Self::Serving,
            DeployState::Done => Self::Done,
            DeployState::RolledBack => Self::RolledBack,
            DeployState::Failed => Self::Failed,
        }
    }
}

impl From<InstanceState> for states::InstanceState {
    fn from(state: InstanceState) -> Self {
        match state {
            InstanceState::Starting => Self::Starting,
            InstanceState::Healthy => Self::Healthy,
            InstanceState::Unhealthy => Self::Unhealthy,
            InstanceState::Draining => Self::Draining,
            InstanceState::Exited => Self::Exited,
            InstanceState::Stopped => Self::Stopped,
        }
    }
}

impl From<MovePhase> for states::MoveState {
    fn from(phase: MovePhase) -> Self {
        match phase {
            MovePhase::Queued => Self::Queued,
            MovePhase::Copying => Self::Copying,
            MovePhase::Switching => Self::Switching,
            MovePhase::Starting => Self::Starting,
            MovePhase::Recalling | MovePhase::Reverting => Self::Reverting,
            MovePhase::Done => Self::Done,
            MovePhase::Failed => Self::Failed,
        }
    }
}

impl From<EventLevel> for states::EventLevel {
    fn from(level: EventLevel) -> Self {
        match level {
            EventLevel::Info => Self::Info,
            EventLevel::Warning => Self::Warning,
            EventLevel::Error => Self::Error,
        }
    }
}

pub(super) const fn rotation_phase(phase: Phase) -> states::RotationPhase {
    match phase {
        Phase::Idle => states::RotationPhase::Idle,
        Phase::Trusting => states::RotationPhase::Trusting,
        Phase::Issuing => states::RotationPhase::Issuing,
    }
}
