//! The request and response bodies of control's API. Control's handlers return them, the OpenAPI document is derived
//! from them, and the CLI reads them with [`decode()`]. The body of a deploy is `atoll_model::app::CompiledApp`.
//!
//! Doc comments here are published in `/v1/openapi.json`, and so are the names of the types: `#[schema(as = …)]` keeps
//! a published name when its type is renamed.
//!
//! Requests hold validated names, and refuse unknown fields. Responses that the CLI reads hold names and ids as
//! strings, and states as the open enums of [`states`], so that it can show those of a newer control.

pub mod apps;
pub mod browser;
pub mod builds;
pub mod bundles;
pub mod ca;
pub mod cache;
pub mod deploys;
pub mod domains;
pub mod dotenv;
pub mod gossip;
pub mod health;
pub mod history;
pub mod jobs;
pub mod nodes;
pub mod orgs;
pub mod people;
pub mod policy;
pub mod protection;
pub mod recovery;
pub mod secrets;
pub mod settings;
pub mod sources;
pub mod states;
pub mod tokens;
pub mod traffic;
pub mod usage;
pub mod volumes;

mod decode;

pub use decode::{DecodeError, decode};
