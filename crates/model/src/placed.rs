//! The instances that hosts report, and the placements by control.

use crate::balance::BalanceSpec;
use crate::telemetry::TelemetrySpec;
use crate::traffic::TrafficSpec;
use crate::{AppProtocol, ClusterName, RegionName, RequestLimits, Share};
use std::net::SocketAddr;
use std::num::NonZeroU16;

/// The state of an instance, as its host reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportedState {
    /// The instance has not passed its checks yet.
    Starting,
    /// The checks pass.
    Healthy,
    /// The checks fail.
    Unhealthy,
    /// The instance finishes its open requests.
    Draining,
    /// The instance has exited or was stopped.
    Ended,
}

/// An instance, as its host reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportedInstance {
    /// `org/app/service`.
    pub cluster: String,
    /// The name of the reporting host.
    pub host: String,
    /// The instance's state.
    pub state: ReportedState,
    /// The address of its sidecar; `None` before it listens.
    pub address: Option<SocketAddr>,
    /// The port by which other machines reach all sidecars of its host.
    pub shared_port: Option<NonZeroU16>,
    /// Whether its program has to start first.
    pub asleep: bool,
    /// Its availability zone; empty: unknown.
    pub zone: String,
}

/// An instance's placement by control.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstancePlacement {
    /// `org/app/service`.
    pub cluster: String,
    /// The host that runs it.
    pub host: String,
    /// The revision that it runs.
    pub revision: String,
    /// See [`crate::InstanceSelector::hostname`].
    pub hostname: String,
    /// If its volumes have moved here: the region that stays in its hostname.
    pub hostname_region: Option<RegionName>,
    /// See [`crate::ServiceSpec::has_service_address`].
    pub has_service_address: bool,
    /// Whether the instance should finish its open requests and stop.
    pub drains: bool,
}

/// What edges and gateways know about a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterPolicy {
    /// The cluster's name.
    pub name: ClusterName,
    /// Whether edges may send it requests.
    pub public: bool,
    /// The regions where it runs, sorted.
    pub regions: Vec<RegionName>,
    /// Limits for the requests to it.
    pub limits: RequestLimits,
    /// Revisions with a fixed share of the requests.
    pub shares: Vec<(String, Share)>,
    /// How requests divide among its instances.
    pub balance: BalanceSpec,
    /// How requests divide among its regions.
    pub traffic: TrafficSpec,
    /// The app's own collector.
    pub telemetry: Option<Box<TelemetrySpec>>,
    /// The database protocol of its main port.
    pub app_protocol: Option<AppProtocol>,
}
