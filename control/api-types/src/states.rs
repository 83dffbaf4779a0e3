//! The states in responses. They travel as strings, and a client keeps the text of one that only a later control has.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! states {
    ($($(#[$doc:meta])* $name:ident { $($variant:ident = $text:literal,)+ })+) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum $name {
            $($variant,)+
            /// A state of a later control; empty if an earlier one does not send the field.
            Other(String),
        }

        impl $name {
            /// The name in the API.
            #[must_use]
            pub const fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Other(text) => text.as_str(),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                match text.as_str() {
                    $($text => Self::$variant,)+
                    _ => Self::Other(text),
                }
            }
        }

        impl From<$name> for String {
            fn from(state: $name) -> Self {
                state.as_str().to_owned()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }
    )+};
}

states! {
    /// The state of volumes that a recovery has not brought back.
    LostVolumesState {
        Waiting = "waiting",
        Restoring = "restoring",
        NoBackup = "no-backup",
        Failed = "failed",
    }
    /// The state of a deploy.
    DeployState {
        Running = "running",
        Serving = "serving",
        Done = "done",
        RolledBack = "rolled-back",
        Failed = "failed",
    }
    /// The state of a canary or blue-green release.
    ReleaseState {
        Starting = "starting",
        Running = "running",
        Paused = "paused",
        Promoted = "promoted",
        Aborted = "aborted",
    }
    /// The state of an instance. `Unknown` means that its host is not alive.
    InstanceState {
        Placed = "placed",
        Starting = "starting",
        Healthy = "healthy",
        Unhealthy = "unhealthy",
        Draining = "draining",
        Exited = "exited",
        Stopped = "stopped",
        Unknown = "unknown",
    }
    /// The state of a job.
    JobState {
        Waiting = "waiting",
        Running = "running",
        Done = "done",
        Failed = "failed",
    }
    /// The state of the volumes of one instance.
    VolumeState {
        Used = "used",
        Free = "free",
        Missing = "missing",
        Outdated = "outdated",
        Removing = "removing",
        Moving = "moving",
        Restoring = "restoring",
        Replaced = "replaced",
    }
    /// The state of a move of volumes.
    MoveState {
        Queued = "queued",
        Copying = "copying",
        Switching = "switching",
        Starting = "starting",
        Done = "done",
        Reverting = "reverting",
        Failed = "failed",
        Refused = "refused",
    }
    /// The state of a node.
    NodeState {
        Alive = "alive",
        Conflict = "conflict",
        Drained = "drained",
        Draining = "draining",
        Stale = "stale",
        Detached = "detached",
        Gone = "gone",
        Degraded = "degraded",
        Removed = "removed",
    }
    /// The health of a site, from the states of its nodes.
    SiteHealth {
        Healthy = "healthy",
        Degraded = "degraded",
        Gone = "gone",
        Drained = "drained",
        Empty = "empty",
    }
    /// Whether a node announces an anycast address.
    AnycastState {
        Announced = "announced",
        Backup = "backup",
        Withdrawn = "withdrawn",
    }
    /// The state of a join token.
    JoinTokenState {
        Valid = "valid",
        Used = "used",
        Expired = "expired",
    }
    /// The phase of a rotation of the mesh CA's root.
    RotationPhase {
        Idle = "idle",
        Trusting = "trusting",
        Issuing = "issuing",
    }
    /// The result of the check of a node's certificates.
    CertificateState {
        Ok = "ok",
        Pending = "pending",
        Waiting = "waiting",
        Failing = "failing",
        Unreachable = "unreachable",
        Outdated = "outdated",
    }
    /// The level of an event.
    EventLevel {
        Info = "info",
        Warning = "warning",
        Error = "error",
    }
    /// The severity of one of doctor's findings.
    FindingSeverity {
        Ok = "ok",
        Warning = "warning",
        Error = "error",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::decode;
    use crate::deploys::DeployStatus;
    use serde_json::json;

    #[test]
    fn a_state_of_a_later_control_keeps_its_text() {
        for (text, state) in
            [("rolled-back", DeployState::RolledBack), ("paused", DeployState::Other("paused".to_owned()))]
        {
            let status: DeployStatus = decode(&json!({ "state": text })).unwrap();
            assert_eq!(status.state, state);
            assert_eq!(json!(status)["state"], text);
        }
        assert_eq!(decode::<DeployStatus>(&json!({})).unwrap().state, DeployState::default());
        assert!(decode::<DeployStatus>(&json!({ "state": 3 })).is_err());
    }
}
