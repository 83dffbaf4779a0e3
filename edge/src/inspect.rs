//! What a running edge reports about itself: whether it can serve, and what it would do with a request.

mod cache;
mod probe;
mod route;

use crate::state::EdgeState;
use atoll_model::{Kind, RegionName};
use atoll_process::clock::unix_ms;
use atoll_routing::region::Health;
use atoll_stats::diagnosis::Summary;
use atoll_wire::node::RecentRequests;
use std::sync::Arc;

/// Answers questions about a running edge, from any thread. Clones share it.
#[derive(Debug, Clone)]
pub struct Inspector {
    pub(crate) shared: Arc<EdgeState>,
}

impl Inspector {
    /// Sums up the requests of the last minutes. If the question has an id, the examples are the requests with it.
    #[must_use]
    pub fn recent(&self, question: &RecentRequests) -> Summary {
        let (recent, tunnel_facts) = (&self.shared.observe.recent, &self.shared.tunnel_facts);
        match question.id.is_empty() {
            true => recent.summary(question, tunnel_facts.region.as_str() == question.region, unix_ms()),
            false => Summary { examples: recent.find(question), ..Summary::default() },
        }
    }

    /// Whether the edge can take requests: it knows the desired state (from disk or from other nodes), each worker has
    /// a tunnel if there is any gateway, and it isn't draining.
    ///
    /// # Errors
    /// What is missing.
    pub fn ready(&self) -> Result<(), String> {
        let shared = &self.shared;
        if shared.drain.is_draining() {
            return Err("the edge is draining".to_owned());
        }
        if !shared.gossip.is_informed() {
            return Err("the edge does not know yet what to serve: it has no records on disk, and no other node has told it all"
                .to_owned());
        }
        match shared.tunnels.workers_without() {
            lacking if lacking > 0 && shared.views.gateways().count() > 0 => {
                Err(format!("{lacking} of its workers have no tunnel to any gateway yet"))
            }
            _ => Ok(()),
        }
    }

    /// Whether a domain is served now, or rightly not here, from a desired state of at least `version` (the store's
    /// revision). `placed_nowhere` means that no instance of it is to run, so that none must be reachable.
    ///
    /// # Errors
    /// What is missing, in one sentence.
    pub fn can_serve(&self, domain: &str, version: u64, placed_nowhere: bool) -> Result<(), String> {
        let shared = &self.shared;
        let snapshot = shared.views.load();
        if snapshot.desired.1 < version {
            return Err(format!("the edge has desired state {}, not yet {version}", snapshot.desired.1));
        }
        if snapshot.is_elsewhere(domain) {
            return Ok(());
        }
        let Some(host) = snapshot.hosts.find(domain) else {
            return Err(format!("no virtual host has the domain `{domain}`"));
        };
        // Later records may have passed one that is withheld.
        let clusters = host.routes().iter().map(|route| (Kind::CLUSTER, &*route.cluster));
        for (kind, key) in clusters.chain([(Kind::VIRTUAL_HOST, &*host.id)]) {
            if let Some(hold) = shared.gossip.hold_on(kind, key) {
                return Err(format!("a change of `{key}` is withheld: {hold}"));
            }
        }
        if shared.tls.certificates.find(domain).is_none() {
            return Err(format!("the certificate for `{domain}` is not loaded yet"));
        }
        snapshot
            .protection
            .ready(&host.id, &shared.protections, |name| snapshot.clusters.get(name).is_some())?;
        let routes = host.settings().map(|settings| &settings.routes);
        if let Some(name) =
            routes.and_then(|routes| routes.clusters().find(|name| snapshot.clusters.get(name).is_none()))
        {
            return Err(format!("the cluster `{name}` is not known yet"));
        }
        let reached = routes.into_iter().flat_map(|routes| routes.clusters());
        for name in reached.map(|name| &**name).chain(host.routes().iter().map(|route| &*route.cluster)) {
            if let Some(site) = snapshot.clusters.get(name).and_then(|cluster| cluster.site.as_ref()) {
                site.check().map_err(|why| format!("the site `{name}` is not ready: {why}"))?;
            }
        }
        for route in host.routes() {
            let name = &route.cluster;
            let Some(cluster) = snapshot.clusters.get(name) else {
                return Err(format!("the cluster `{name}` is not known yet"));
            };
            if !placed_nowhere && cluster.site.is_none() {
                self.reaches(name, &cluster.regions)?;
            }
        }
        Ok(())
    }

    /// Whether new connections for a domain get the certificate with this fingerprint (SHA-256, hexadecimal), unless
    /// this site has another one.
    ///
    /// # Errors
    /// Another certificate is loaded, or none.
    pub fn has_certificate(&self, domain: &str, fingerprint: &str) -> Result<(), String> {
        match self.shared.tls.certificates.usual_fingerprint(domain) {
            Some(loaded) if loaded == fingerprint => Ok(()),
            Some(_) => Err(format!("the new certificate for `{domain}` is not loaded yet")),
            None => Err(format!("the certificate for `{domain}` is not loaded yet")),
        }
    }

    fn reaches(&self, cluster: &str, regions: &[RegionName]) -> Result<(), String> {
        let snapshot = self.shared.views.load();
        let summaries = snapshot.summaries.of(cluster).map_or(&[][..], |all| &all[..]);
        let tunnels = self.shared.tunnels.sample();
        let serves = |region: &RegionName| {
            let mut up =
                tunnels.iter().filter(|t| t.gateway.region == *region && t.state.load().connected).peekable();
            let healthy = || summaries.iter().any(|s| s.region == *region && s.health != Health::None);
            up.peek().is_some()
                && (healthy()
                    || up.any(|t| t.state.load().headroom.get(cluster).is_some_and(|h| h.healthy > 0)))
        };
        let among = |region: &RegionName| regions.is_empty() || regions.contains(region);
        if tunnels.iter().any(|t| among(&t.gateway.region) && serves(&t.gateway.region)) {
            return Ok(());
        }
        Err(format!("no region that can be reached has a healthy instance of `{cluster}`"))
    }

    /// Whether an app's purges up to `seq` are applied. Without a cache they always are.
    ///
    /// # Errors
    /// How far they are applied.
    pub fn has_purged(&self, app: &str, seq: u64) -> Result<(), String> {
        let Some(cache) = &self.shared.cache.store else { return Ok(()) };
        match cache.purges.load().last_of(app) {
            last if last >= seq => Ok(()),
            last => Err(format!("the edge has applied purges of {app} up to {last}, not yet {seq}")),
        }
    }

    /// What the protections of an app, `org/app`, have refused here.
    #[must_use]
    pub fn protection(&self, app: &str) -> serde_json::Value {
        self.shared.protections.apps.describe(app)
    }

    /// Compiles and starts a filter. Blocks, and must run on a blocking thread of a runtime.
    ///
    /// # Errors
    /// Why it does not start, for its developer.
    pub fn try_filter(trial: &atoll_wire::node::FilterTrial) -> Result<(), String> {
        crate::protection::filters::trial(trial).map_err(|error| error.to_string())
    }

    /// The newest applied desired state: the store's epoch and revision.
    #[must_use]
    pub fn applied(&self) -> (u64, u64) {
        self.shared.views.load().desired
    }

    /// Records that can't be applied (`kind/key`), and why; at most 16.
    #[must_use]
    pub fn apply_errors(&self) -> Vec<(String, String)> {
        let (records, ports) = (self.shared.apply_errors.load(), self.shared.listeners.port_errors.load());
        records.iter().chain(ports.iter()).cloned().collect()
    }

    /// Names the regions that are reached only through a relay, each with the relay's region.
    #[must_use]
    pub fn relays(&self) -> std::collections::BTreeMap<String, String> {
        self.shared.tunnels.relays()
    }

    /// Names the gateways to which there should be a tunnel, and is none.
    #[must_use]
    pub fn unreachable_gateways(&self) -> Vec<String> {
        self.shared.tunnels.unreachable()
    }

    /// What the edge knows, for `/state`.
    #[must_use]
    pub fn state(&self) -> serde_json::Value {
        let shared = &self.shared;
        let snapshot = shared.views.load();
        serde_json::json!({
            "desired_epoch": snapshot.desired.0,
            "desired_version": snapshot.desired.1,
            "virtual_hosts": snapshot.hosts.len(),
            "clusters": snapshot.clusters.len(),
            "certificates": shared.tls.certificates.len(),
            "requests_in_flight": shared.capacity.admissions.in_flight(),
            "connections": shared.capacity.connections.open(),
            "cache": shared.cache.store.as_ref().map(|cache| serde_json::json!({
                "entries": cache.index.count(),
                "bytes": cache.index.bytes(),
            })),
            "tunnels": shared.tunnels.state(),
            "ready": self.ready().err().unwrap_or_else(|| "yes".to_owned()),
        })
    }
}
