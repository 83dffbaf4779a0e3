//! The restart policy of a service.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether a host restarts a program that has exited by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartPolicy {
    /// After every exit.
    #[default]
    Always,
    /// Unless it has exited with status 0.
    OnFailure,
    /// After no exit.
    Never,
}

impl RestartPolicy {
    /// The policy's name in a manifest.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::OnFailure => "on-failure",
            Self::Never => "never",
        }
    }

    /// The inverse of [`Self::as_str`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Always, Self::OnFailure, Self::Never].into_iter().find(|policy| policy.as_str() == name)
    }

    /// Whether this is the default, which is not serialized.
    #[must_use]
    pub fn is_always(&self) -> bool {
        *self == Self::Always
    }
}
