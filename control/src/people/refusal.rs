//! Why a person gets no tokens.

use crate::state::store::StoreError;
use atoll_auth::OAuthError;

/// The texts are for the person.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "this platform has no OpenID provider: ask an admin for a link from `atoll invite`, or the operator to set \
         `control.oidc`"
    )]
    NoProvider,
    /// The sign-in is refused.
    #[error("{0}")]
    Denied(String),
    /// The session is over for good.
    #[error("the session has ended: {0}")]
    Ended(String),
    #[error("the device's code is not confirmed yet")]
    Pending { slow_down: bool },
    /// Another attempt may work.
    #[error("control can't ask the OpenID provider: {0}")]
    Unavailable(String),
    #[error("too many sign-ins wait for the OpenID provider: try again")]
    Busy,
    /// A limit is reached.
    #[error("{0}")]
    Full(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Refusal {
    /// For a session that the store does not have.
    pub(super) fn ended() -> Self {
        Self::Ended(
            "it has expired, you have signed out, or you were removed from the organization".to_owned(),
        )
    }
}

impl From<OAuthError> for Refusal {
    fn from(error: OAuthError) -> Self {
        match error {
            OAuthError::Unavailable(why) => Self::Unavailable(why),
            OAuthError::Denied(why) => Self::Denied(format!("the provider refuses the sign-in: {why}")),
            OAuthError::Pending { slow_down } => Self::Pending { slow_down },
        }
    }
}

/// The system has no randomness.
impl From<std::io::Error> for Refusal {
    fn from(error: std::io::Error) -> Self {
        Self::Store(StoreError::Broken(error.to_string()))
    }
}
