//! Handlers for observability: logs, events, history, traffic, recent requests, health checks, and alerts.

pub(super) mod alerts;
pub(super) mod doctor;
pub(super) mod endpoints;
pub(super) mod events;
pub(super) mod history;
pub(super) mod logs;
pub(super) mod requests;
pub(super) mod top;
pub(super) mod traffic;
pub(super) mod usage;
