//! The rules and the state of the apps' protections. `request::protect` applies them to requests.
//!
//! [`Tables`] has what records say, and [`Protections`] what outlives records.

pub(crate) mod activity;
pub(crate) mod adaptive;
pub(crate) mod addresses;
pub(crate) mod auth;
mod explain;
mod filter_metrics;
pub(crate) mod filters;
pub(crate) mod firewall;
mod geoip;
pub(crate) mod limits;
pub(crate) mod modules;
pub(crate) mod offload;
pub(crate) mod rules;
pub(crate) mod secrets;
mod tables;
mod tarpit;

pub(crate) use addresses::Client;
pub(crate) use explain::explain;
pub(crate) use rules::HostRules;
pub(crate) use tables::Tables;

use crate::config::Config;
use crate::observe::metrics::ProtectionMetrics;
use atoll_auth::Providers;
use atoll_model::RegionName;
use atoll_process::{Drain, Metrics, Tasks};
use atoll_proxy::net::workers::{self, until_forced};
use atoll_routing::guard::SsrfGuard;
use atoll_routing::limit::Counters;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tonic::transport::Channel;

/// What the protections of all apps share at one edge.
#[derive(Debug)]
pub(crate) struct Protections {
    pub(crate) region: RegionName,
    pub(crate) counters: Counters,
    /// The zero of the counters' clock.
    started: Instant,
    pub(crate) tarpit: tarpit::Tarpit,
    geoip: geoip::GeoIp,
    providers: Providers,
    edge_key: secrets::KeptKey,
    pub(crate) firewall: Arc<firewall::Engine>,
    /// Apart, because a password can take a thousand times as long as an inspection.
    pub(crate) hashing: offload::Offload,
    pub(crate) inspecting: offload::Offload,
    pub(crate) apps: Arc<activity::Apps>,
    pub(crate) modules: Arc<modules::Modules>,
    pub(crate) metrics: ProtectionMetrics,
}

impl Protections {
    /// Loads the files that the configuration names. The error says which one can't be used.
    pub(crate) fn open(
        config: &Config,
        region: RegionName,
        data_dir: &Path,
        metrics: &Metrics,
    ) -> Result<Self, String> {
        let guard = SsrfGuard {
            networks: config.outside_networks.clone(),
            loopback: config.outside_loopback,
            own: config.outside_refused.clone(),
        };
        let apps = Arc::new(activity::Apps::new(data_dir));
        metrics.register_collector(filter_metrics::FilterMetrics(Arc::clone(&apps)));
        Ok(Self {
            region,
            counters: Counters::default(),
            started: Instant::now(),
            tarpit: tarpit::Tarpit::new(config.connections_max),
            geoip: geoip::GeoIp::open(&config.geoip)?,
            providers: Providers::new(atoll_auth::Client::guarded(guard, config.outside_ca.clone())),
            edge_key: secrets::KeptKey::load(data_dir),
            firewall: Arc::new(firewall::Engine::open(config.firewall_rules.as_deref())?),
            hashing: offload::Offload::new(1),
            inspecting: offload::Offload::new(workers::count(config.workers)),
            apps,
            modules: Arc::default(),
            metrics: ProtectionMetrics::register(metrics),
        })
    }

    /// Loads the operator's files as [`Self::open`] does, and keeps nothing.
    pub(crate) fn check(config: &Config) -> Result<(), String> {
        geoip::GeoIp::open(&config.geoip)?;
        firewall::Engine::open(config.firewall_rules.as_deref()).map(drop)
    }

    /// The time for counters.
    pub(crate) fn now_ns(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// Starts the work beside requests. It ends when another process takes over the node's folder.
pub(crate) fn maintain(protections: &Arc<Protections>, node_plane: Channel, tasks: &Tasks, released: &Drain) {
    let (own, drain) = (Arc::clone(protections), released.clone());
    let files = async move {
        tokio::join!(own.edge_key.follow(node_plane), own.geoip.follow(), adaptive::keep(&own, &drain));
    };
    tasks.spawn("edge protections", until_forced(released.clone(), files));
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A record that can't be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TableError {
    #[error("not a message of its kind")]
    Decode(#[from] atoll_wire::DecodeError),
    /// This version does not know all that a rule says.
    #[error("a protection can't be read")]
    Rules(#[from] serde_json::Error),
    #[error("{0}")]
    Invalid(String),
}
