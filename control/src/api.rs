//! The user plane: REST with JSON under `/v1`.
//!
//! Every call except the API's description needs a bearer token; `router` lists the role that each one needs. Errors
//! are `application/problem+json`. A change may carry an `Idempotency-Key`: repeating the request with the same key
//! returns the first answer. Every change is recorded in the audit log.
//!
//! Handlers are grouped by subject in `apps`, `edge`, `access`, `platform` and `observe`; the other modules serve them
//! all. The bodies of requests and responses are in `atoll_api_types`.

mod access;
mod app_filter;
mod apps;
mod audit_calls;
mod auth;
mod browser;
mod changes;
mod dashboard;
mod discovery;
mod edge;
mod observe;
mod operation;
mod pages;
mod platform;
mod policy;
mod preconditions;
mod problem;
mod public;
mod router;
mod server;
mod states;
mod token_usage;

pub(crate) use problem::Problem;
pub(crate) use public::serve_public;
pub(crate) use server::{ServerTls, serve};

use crate::apps::Context;
use crate::apps::ci::Providers;
use crate::artifacts::bundles::Bundles;
use crate::artifacts::git::Repositories;
use crate::artifacts::images::Images;
use crate::config::Config;
use crate::domains::domain_dns::DomainDns;
use crate::health::alerts::AlertState;
use crate::health::doctor::Sources;
use crate::metrics::ControlMetrics;
use crate::people::People;
use crate::state::attach::AttachedNodes;
use crate::state::store::seal::Sealer;
use crate::state::store::{Change, Store, StoreError};
use crate::state::traffic::Traffic;
use crate::state::world::World;
use crate::tasks::acme::RetryTriggers;
use crate::tasks::backups::LeaseStatus;
use crate::tasks::ca::LeadingCa;
use crate::tasks::publisher::HeldRemovals;
use crate::tasks::reconciler::progress::DeployStatuses;
use access::api_tokens;
use apps::git;
use atoll_mesh_ca::MeshCa;
use atoll_process::clock::unix_ms;
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::map_response;
use axum::routing::any;
use std::sync::Arc;
use tokio::sync::watch;

/// The largest body of a request.
const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The state that handlers share. Clones are cheap.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    parts: Arc<Parts>,
    uses: Arc<token_usage::TokenUsage>,
    /// When connections to instances' ports were last written to the audit log.
    ports_noted: Arc<token_usage::TokenUsage>,
    downloads: Arc<apps::backup_downloads::Downloads>,
}

/// The parts of an [`Api`].
#[derive(Debug)]
pub(crate) struct Parts {
    /// Holds the desired state.
    pub store: Store,
    /// Nodes and instances, as gossip reports them.
    pub world: watch::Receiver<Arc<World>>,
    /// Connections of nodes, used to question them.
    pub attached: AttachedNodes,
    /// What nodes report about requests.
    pub traffic: Traffic,
    /// The metrics of the past.
    pub history: crate::history::History,
    /// Adds up what apps use.
    pub accounts: crate::usage::Accounts,
    /// What changes of apps need: zone, regions and certificates.
    pub context: Context,
    /// The zone and ports for URLs, and the regions.
    pub config: Arc<Config>,
    /// The sources of that configuration.
    pub settings: Arc<crate::settings::Settings>,
    /// Looks at custom domains.
    pub dns: DomainDns,
    /// Asks for certificates before their time.
    pub nudges: RetryTriggers,
    /// The status of running deploys.
    pub progresses: DeployStatuses,
    /// Encrypts the answers that are kept for idempotency keys.
    pub sealer: Sealer,
    pub ca: Arc<MeshCa>,
    /// Changes the CA's keys, and knows which nodes have followed.
    pub leading_ca: LeadingCa,
    /// Removals that wait for a confirmation.
    pub held: HeldRemovals,
    /// The alerts that fire, and their receivers.
    pub alerting: Arc<AlertState>,
    /// Uploaded bundles.
    pub bundles: Bundles,
    /// The storage of backups, if the platform has one.
    pub backups: Option<crate::tasks::backups::Repositories>,
    /// Asks registries about images.
    pub images: Images,
    pub metrics: ControlMetrics,
    /// Verifies the tokens of CI jobs.
    pub ci: Arc<Providers>,
    pub admin_token: crate::state::admin_token::AdminTokenFile,
    /// Signs people in.
    pub people: People,
    /// Takes pushes, if the operator wants that.
    pub git: Option<Repositories>,
    /// The syncs of apps' sources.
    pub syncs: crate::tasks::sources::Syncs,
    /// The state of the control nodes' own etcd.
    pub cluster: crate::state::cluster_status::ClusterStatus,
}

/// Removes what has expired: kept answers, API tokens, sessions, and old entries of the audit log.
pub(crate) fn sweep(change: &mut Change<'_>, now_ms: u64) -> Result<(), StoreError> {
    changes::sweep(change, now_ms);
    api_tokens::sweep(change, now_ms);
    crate::people::sweep(change, now_ms);
    crate::state::audit::sweep(change, now_ms)
}

/// The name that serde gives a variant of an enum.
fn variant_name(variant: impl serde::Serialize) -> String {
    serde_json::json!(variant).as_str().unwrap_or_default().to_owned()
}

impl std::ops::Deref for Api {
    type Target = Parts;
    fn deref(&self) -> &Parts {
        &self.parts
    }
}

impl Api {
    pub(crate) fn lease_status(&self) -> LeaseStatus {
        self.backups.as_ref().map(|backups| backups.lease_status.clone()).unwrap_or_default()
    }

    #[must_use]
    pub(crate) fn new(parts: Parts) -> Self {
        Self {
            parts: Arc::new(parts),
            uses: Arc::default(),
            ports_noted: Arc::default(),
            downloads: Arc::default(),
        }
    }

    fn world(&self) -> Arc<World> {
        self.world.borrow().clone()
    }

    /// What doctor and alerts examine.
    pub(crate) fn sources(&self) -> Sources {
        Sources {
            store: self.store.clone(),
            world: self.world.clone(),
            attached: self.attached.clone(),
            traffic: self.traffic.clone(),
            config: Arc::clone(&self.config),
            settings: Arc::clone(&self.settings),
            dns: self.dns.clone(),
            ca: Arc::clone(&self.ca),
            leading_ca: self.leading_ca.clone(),
            held: self.held.clone(),
            backups: self.backups.clone(),
            cluster: self.cluster.clone(),
        }
    }

    fn context(&self) -> Context {
        Context { now_ms: unix_ms(), ..self.context.clone() }
    }

    /// Builds the router, with JSON problems for unknown paths and methods.
    pub(crate) fn router(&self) -> Router {
        router::router(self)
            .layer(axum::middleware::map_response_with_state(self.clone(), discovery::name_control_nodes))
            .merge(dashboard::router())
            .fallback(|| async { Problem::not_found("there is nothing at this path; see /v1/openapi.json") })
            .method_not_allowed_fallback(|| async { Problem::method_not_allowed() })
            .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
            .layer(map_response(problem::from_plain))
            // Errors stay text there.
            .merge(Router::new().route("/git/{app}/{*what}", any(git::serve)))
            .merge(Router::new().route("/hooks/{org}/{app}", axum::routing::post(apps::webhooks::receive)))
            .with_state(self.clone())
    }
}

#[cfg(test)]
mod tests;
