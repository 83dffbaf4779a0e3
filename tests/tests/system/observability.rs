//! The dashboard, doctor and telemetry.

pub(crate) mod dashboard;
pub(crate) mod doctor;
pub(crate) mod history;
pub(crate) mod service_graph;
pub(crate) mod telemetry;
pub(crate) mod usage;
