//! Why a module or a call fails. The texts are for the app's developer.

use wasmi::TrapCode;

/// A file can't be used as a filter.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ModuleError {
    /// It does not begin as a module does.
    #[error("it is not a binary WebAssembly module: build it for wasm32-unknown-unknown")]
    NotWasm,
    /// It is damaged, or needs a proposal that is off.
    #[error("it is not a valid module, or it uses SIMD, threads or exceptions: {0:.300}")]
    Invalid(String),
    /// It is for another ABI.
    #[error("it is not a plugin for Proxy-Wasm 0.2: it does not export `proxy_abi_version_0_2_1`")]
    OtherAbi,
}

/// A filter has failed for one request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// It has trapped, or has done what is not allowed.
    #[error("{0:.600}")]
    Trap(String),
    /// It has run for too long.
    #[error("it has run out of fuel")]
    OutOfFuel,
    /// Its memory or a table would exceed the limit.
    #[error("it needs more than 32 MiB of memory")]
    OutOfMemory,
    /// It has waited too long behind the organization's other requests.
    #[error("the organization's filters have used up their share of this edge")]
    Throttled,
}

impl From<&wasmi::Error> for FilterError {
    fn from(error: &wasmi::Error) -> Self {
        match error.as_trap_code() {
            Some(TrapCode::OutOfFuel) => Self::OutOfFuel,
            Some(TrapCode::GrowthOperationLimited) => Self::OutOfMemory,
            _ => Self::Trap(error.to_string()),
        }
    }
}

impl From<wasmi::Error> for FilterError {
    fn from(error: wasmi::Error) -> Self {
        Self::from(&error)
    }
}
