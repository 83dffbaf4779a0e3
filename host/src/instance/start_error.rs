//! The cause of a failed start, with the code by which control and the CLI choose their advice.

use crate::container::ContainerError;
use atoll_wire::record::exit::StartFailure;

#[derive(Debug)]
pub(super) struct StartError {
    pub(super) code: StartFailure,
    pub(super) message: String,
}

impl From<String> for StartError {
    fn from(message: String) -> Self {
        Self { code: StartFailure::Other, message }
    }
}

impl From<ContainerError> for StartError {
    fn from(error: ContainerError) -> Self {
        use ContainerError::*;
        let code = match &error {
            NoEngine(_) | Engine(_) => StartFailure::Engine,
            _ if error.is_engine_away() => StartFailure::Engine,
            Timeout(_) | Password(_) | Pull { .. } | InvalidLayout(_) | Load(_) => StartFailure::Image,
            Command(_) | NoCommand => StartFailure::Program,
            Create(_) | Disk(_) | Seed { .. } | Panicked => StartFailure::Other,
        };
        Self { code, message: error.to_string() }
    }
}
