//! Runs untrusted HTTP filters: a subset of Proxy-Wasm 0.2 on the wasmi interpreter (decision 90).
//!
//! A filter never touches a real message. It gets a [`Message`], and its [`Changes`] count only if it succeeds.

mod abi;
mod budget;
mod error;
mod host;
mod message;
mod pairs;
mod plugin;
mod runtime;
mod telemetry;
mod vm;

pub use error::{FilterError, ModuleError};
pub use host::ClientInfo;
pub use message::{Changes, Content, FieldAccess, Message, StartLine};
pub use plugin::{Module, Plugin};
pub use runtime::{Runtime, Stream};
pub use telemetry::{LogLine, Telemetry};
