//! Why a container can't be prepared. The messages are shown to the app's developer, so each includes its cause.

use super::engine::EngineError;
use crate::expand::ExpandError;
use http::header::InvalidHeaderValue;
use std::io;
use std::path::PathBuf;

/// Why the container of an instance can't be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContainerError {
    #[error(transparent)]
    NoEngine(#[from] NoEngineError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Timeout(#[from] ImageTimeoutError),
    /// The registry's password is not available.
    #[error("{0}")]
    Password(String),
    #[error("the image {reference} can't be pulled: {cause}")]
    Pull { reference: String, cause: TransferError },
    #[error("what the deploy brought is no image: {0}")]
    InvalidLayout(String),
    #[error("its image can't be loaded: {0}")]
    Load(TransferError),
    #[error("the host can't write to its disk: {0}")]
    Disk(io::Error),
    #[error(transparent)]
    Command(#[from] ExpandError),
    #[error("its container can't be made: {0}")]
    Create(EngineError),
    #[error("its image names no command: set `run`")]
    NoCommand,
    #[error("the new volume at {path} can't get the image's files: {cause}")]
    Seed { path: String, cause: EngineError },
    #[error("the host failed")]
    Panicked,
}

impl ContainerError {
    /// Whether the engine did not answer, whatever it was asked.
    pub(crate) const fn is_engine_away(&self) -> bool {
        matches!(
            self,
            Self::Create(EngineError::Away { .. })
                | Self::Load(TransferError::Engine(EngineError::Away { .. }))
                | Self::Pull { cause: TransferError::Engine(EngineError::Away { .. }), .. }
        )
    }
}

/// None of the sockets at which an engine may listen exists.
#[derive(Debug, thiserror::Error)]
#[error(
    "this host has no container engine: nothing is at {}. Install podman, and start podman.socket",
    .sockets.iter().map(|socket| socket.display().to_string()).collect::<Vec<_>>().join(", ")
)]
pub(crate) struct NoEngineError {
    pub(super) sockets: Vec<PathBuf>,
}

/// A step with an image took too long.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{step}: that took more than {minutes} min")]
pub(crate) struct ImageTimeoutError {
    pub(super) step: &'static str,
    pub(super) minutes: u64,
}

/// Why an image did not get into the engine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Credentials(#[from] InvalidHeaderValue),
    /// The engine's response broke off.
    #[error(transparent)]
    Interrupted(Box<dyn std::error::Error + Send + Sync>),
    /// The engine has reported this failure.
    #[error("{0}")]
    Reported(String),
    #[error(
        "the host's disk has no room for it: use a smaller image, or ask the operator, whose `atoll doctor` says what takes the space"
    )]
    DiskFull,
    #[error("the engine has stopped to report about it")]
    Stalled,
    #[error("the engine's report is not understood")]
    ReportTooLong,
    #[error("the host failed")]
    Panicked,
}
