//! The gateway role: a region's ingress. It accepts requests from edges over tunnels, picks an instance, and forwards
//! them to that instance's sidecar. It reports the health of its clusters to other regions. And it forwards those calls
//! of the region's services that the region can't serve to another region's gateway, and names the caller.
//!
//! [`Gateway::bind`] binds the socket; [`BoundGateway::run`] serves until the drain is over.

mod calls;
mod config;
pub(crate) mod discovery;
mod downstream;
mod egress;
mod external;
mod gateway;
mod inspect;
mod listen;
mod lookup;
mod metrics;
mod peers;
mod records;
mod relay;
mod request;
mod shared;
mod summaries;
mod usage;
mod views;
mod worker;

pub use config::Config;
pub use gateway::{BindError, BoundGateway, Gateway, Handles};
pub use inspect::Inspector;
