//! What the edge knows from gossip, as one snapshot that data-path workers load once a request.
//!
//! [`ViewWriter`] has one owner, a task of the control runtime; everyone else reads. A record that can't be
//! applied changes nothing: the last good one stays, and the error is kept for the node's facts.

pub(crate) mod pages;
pub(crate) mod ports;
pub(crate) mod release;

use super::peers::{self, PeerEdge};
use super::places::EdgeLabels;
use super::sites::{SiteSlot, Sites};
use crate::protection::{HostRules, Protections, TableError, Tables};
use crate::tls::host_settings::{HostTls, HostTlsError};
use arc_swap::ArcSwap;
use atoll_cache::counts::{AppCounts, Counts};
use atoll_cache::shareable::CacheabilityEstimate;
use atoll_gossip::{Applier, Entry, Owner};
use atoll_model::{
    AppProtocol, ClusterName, Kind, Listener, NodeName, RegionName, Role, RouteSpec, Selector,
};
use atoll_proxy::Destination;
use atoll_proxy::forward::journal::Journal;
use atoll_proxy::forward::regions::{BadAddress, Gateway, Gateways, Summaries};
use atoll_routing::hosts::{
    HostMatch, HostRule, Route, Settings, VirtualHost, VirtualHostError, normalize_host,
};
use atoll_routing::routes::{RouteError, Routes, Subset};
use atoll_routing::{HostTable, RecentValues, ShardedMap};
use atoll_wire::{RecordError, record};
use pages::OpenPages;
use ports::{Ports, ports_of};
use release::ReleaseSplit;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// The parts of a cluster that the edge needs.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    /// The regions that it runs in, sorted.
    pub(crate) regions: Arc<[RegionName]>,
    pub(crate) to: Arc<Destination>,
    /// `org/app`.
    pub(crate) app: Arc<str>,
    /// Counts what the cache did for the app.
    pub(crate) counts: Arc<AppCounts>,
    /// Whether the service's responses can usually be shared. Outlives changes of the record.
    pub(crate) shareable: Arc<CacheabilityEstimate>,
    /// The revisions whose pages are still open, if the service wants that.
    pub(crate) pages: Option<Arc<OpenPages>>,
    /// How requests divide while a release is under way.
    pub(crate) release: Option<Arc<ReleaseSplit>>,
    /// Set if the edge serves it from its disk.
    pub(crate) site: Option<Arc<SiteSlot>>,
    /// Whether gateways accept an edge's requests for it.
    pub(crate) is_public: bool,
    pub(crate) is_external: bool,
    pub(crate) is_postgres: bool,
    /// Who may call it, and so have requests replayed to it.
    pub(crate) allow: Box<[record::AllowRule]>,
}

/// What selects the addresses at which domains are served.
type Limits = Vec<(BTreeSet<String>, Selector)>;

/// Everything that decides about a request. A clone costs a few reference counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) hosts: HostTable,
    pub(crate) clusters: ShardedMap<Arc<Cluster>>,
    pub(crate) summaries: Summaries,
    /// The other edges that can be asked, sorted by name. Empty if this edge does not share its cache.
    pub(crate) edges: Arc<[PeerEdge]>,
    /// TLS settings, by the id of the virtual host. Most have none.
    tls: ShardedMap<Arc<[Arc<HostTls>]>>,
    /// Domains that only other edges serve, by the id of the virtual host.
    elsewhere: Arc<BTreeMap<Arc<str>, BTreeSet<String>>>,
    /// Domains that are served only at some addresses of this edge, by the id of the virtual host.
    limited: Arc<BTreeMap<Arc<str>, Limits>>,
    pub(crate) protection: Tables,
    /// Ports for services without HTTP.
    pub(crate) ports: Arc<Ports>,
    /// The API's public name, with the id of its virtual host.
    control_api: Option<(Arc<str>, Arc<str>)>,
    /// The newest desired state that was seen: the store's epoch and revision.
    pub(crate) desired: (u64, u64),
}

impl Snapshot {
    /// The API's public name.
    pub(crate) fn api_name(&self) -> Option<&Arc<str>> {
        self.control_api.as_ref().map(|(name, _)| name)
    }

    /// Whether a domain is known here, but only other edges serve it.
    pub(crate) fn is_elsewhere(&self, domain: &str) -> bool {
        self.elsewhere.values().any(|domains| domains.contains(domain))
    }

    /// Whether a host is served at one of this edge's addresses.
    pub(crate) fn is_served_at(&self, host: &HostMatch<'_>, places: &EdgeLabels, address: IpAddr) -> bool {
        if self.limited.is_empty() {
            return true;
        }
        let Some(limits) = self.limited.get(&host.virtual_host().id) else { return true };
        let mut of_domain = limits.iter().filter(|(domains, _)| domains.contains(host.domain())).peekable();
        of_domain.peek().is_none() || of_domain.any(|(_, selector)| places.has(selector, address))
    }

    /// The TLS settings that an app has given a host.
    pub(crate) fn tls_of(&self, host: &HostMatch<'_>) -> Option<&Arc<HostTls>> {
        if self.tls.is_empty() {
            return None;
        }
        let all = self.tls.get(&host.virtual_host().id)?;
        all.iter().find(|tls| tls.domains.iter().any(|known| known == host.domain()))
    }

    /// The same for the server name of a handshake.
    pub(crate) fn tls_of_server_name(&self, name: &str) -> Option<&Arc<HostTls>> {
        if self.tls.is_empty() {
            return None;
        }
        self.tls_of(&self.hosts.resolve(normalize_host(name)?)?)
    }
}

/// The current snapshot, shared by all clones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Views {
    current: Arc<ArcSwap<Snapshot>>,
    gateways: Gateways,
    ports_changed: Arc<watch::Sender<()>>,
    pub(crate) sites: Arc<Sites>,
}

impl Views {
    pub(crate) fn load(&self) -> arc_swap::Guard<Arc<Snapshot>> {
        self.current.load()
    }

    pub(crate) fn gateways(&self) -> &Gateways {
        &self.gateways
    }

    /// Signals whenever [`Snapshot::ports`] has changed.
    pub(crate) fn port_changes(&self) -> watch::Receiver<()> {
        self.ports_changed.subscribe()
    }
}

/// A record that can't be applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error("not a message of its kind")]
    Decode(#[from] atoll_wire::DecodeError),
    #[error(transparent)]
    VirtualHost(#[from] VirtualHostError),
    #[error("route `{route}` leads to `{cluster}`, which is no cluster's name")]
    Cluster { route: String, cluster: String },
    #[error(transparent)]
    Address(#[from] BadAddress),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Tls(#[from] HostTlsError),
    #[error(transparent)]
    CacheRule(#[from] atoll_wire::CacheRuleError),
    /// This version does not know all that a route says.
    #[error("a route can't be read")]
    RouteSpec(#[from] serde_json::Error),
    #[error(transparent)]
    Route(#[from] RouteError),
    #[error(transparent)]
    Protection(#[from] TableError),
    #[error("what a route selects can't be read")]
    Subset,
}

/// Applies records to the snapshot.
#[derive(Debug)]
pub(crate) struct ViewWriter {
    views: Views,
    working: Snapshot,
    own_name: NodeName,
    /// What [`Listener::advertise`] selects by.
    places: Arc<EdgeLabels>,
    /// The ports that clusters want here.
    listeners: BTreeMap<Arc<str>, Vec<Listener>>,
    /// Whether this edge shares its cache with others.
    shares_cache: bool,
    counts: Counts,
    protections: Arc<Protections>,
    journal: Journal,
    apps: RecentValues<Arc<str>>,
    regions: RecentValues<Arc<[RegionName]>>,
}

impl ViewWriter {
    pub(crate) fn new(
        views: Views,
        own_name: NodeName,
        places: Arc<EdgeLabels>,
        shares_cache: bool,
        counts: Counts,
        protections: Arc<Protections>,
    ) -> Self {
        let working = Snapshot::clone(&views.load());
        let listeners = BTreeMap::new();
        Self {
            views,
            working,
            own_name,
            places,
            listeners,
            shares_cache,
            counts,
            protections,
            journal: Journal::default(),
            apps: RecentValues::default(),
            regions: RecentValues::default(),
        }
    }

    /// Applies a batch and publishes the result at once.
    pub(crate) fn apply(&mut self, entries: &[Arc<Entry>], applier: &Applier) {
        // Clusters come first, so that routes can share their names.
        let (clusters, others): (Vec<_>, Vec<_>) =
            entries.iter().partition(|entry| entry.kind == Kind::CLUSTER);
        for entry in clusters.into_iter().chain(others) {
            self.note(entry);
            let outcome = applier.apply(entry, || self.apply_one(entry));
            self.journal.note(entry.kind, &entry.key, outcome);
        }
        self.working.desired = self.journal.desired;
        let ports_before = Arc::clone(&self.views.load().ports);
        self.views.current.store(Arc::new(self.working.clone()));
        if !Arc::ptr_eq(&ports_before, &self.working.ports) {
            self.views.ports_changed.send_replace(());
        }
    }

    /// Records that could not be applied, and why.
    pub(crate) fn errors(&self) -> Vec<(String, String)> {
        self.journal.errors()
    }

    fn note(&mut self, entry: &Entry) {
        if entry.owner == Owner::Control {
            self.journal.heard_desired((entry.epoch, entry.version));
        }
    }

    fn apply_one(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        match entry.kind {
            Kind::VIRTUAL_HOST => self.virtual_host(entry),
            Kind::CLUSTER => self.cluster(entry),
            Kind::NODE => self.node(entry),
            Kind::SUMMARY => self.summary(entry),
            Kind::ADDRESSES => Ok(self.working.protection.apply_chunk(entry)?),
            Kind::EDGE_SECRET => Ok(self.working.protection.apply_secret(entry)?),
            Kind::REQUEST_QUOTA => Ok(self.working.protection.apply_quota(entry)?),
            _ => Ok(()),
        }
    }

    fn virtual_host(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        let mut body = match entry.deleted {
            false => entry.decode::<record::VirtualHost>()?,
            true => record::VirtualHost::default(),
        };
        self.working.control_api.take_if(|(_, id)| *id == entry.key);
        if let Some(name) = body.domains.first().filter(|_| body.is_of_control) {
            self.working.control_api = Some((name.as_str().into(), Arc::clone(&entry.key)));
        }
        let elsewhere = self.served_elsewhere(&body);
        body.domains.retain(|domain| !elsewhere.contains(domain));
        if elsewhere.is_empty() && self.working.elsewhere.contains_key(&entry.key) {
            Arc::make_mut(&mut self.working.elsewhere).remove(&entry.key);
        } else if !elsewhere.is_empty() {
            Arc::make_mut(&mut self.working.elsewhere).insert(Arc::clone(&entry.key), elsewhere);
        }
        let limited = self.served_in_part(&body);
        if limited.is_empty() && self.working.limited.contains_key(&entry.key) {
            Arc::make_mut(&mut self.working.limited).remove(&entry.key);
        } else if !limited.is_empty() {
            Arc::make_mut(&mut self.working.limited).insert(Arc::clone(&entry.key), limited);
        }
        if body.domains.is_empty() {
            self.working.hosts.remove(&entry.key);
            self.working.tls.remove(&entry.key);
            self.working.protection.hosts.remove(&entry.key);
            return Ok(());
        }
        body.routes.append(&mut body.restricted_routes);
        let rules = HostRules::of(&body, &self.protections)?;
        let rules = rules.map(|rules| rules.succeeding(self.working.protection.hosts.get(&entry.key)));
        let settings = settings_of(&mut body)?;
        let routes: Vec<Route> =
            body.routes.into_iter().map(|one| route(one, &self.working)).collect::<Result<_, _>>()?;
        let host = VirtualHost::new(&*entry.key, entry.version, body.domains, routes)?;
        let host = host
            .with_settings(settings)
            .with_cache_rules(body.cache.into_iter().map(cache_rule).collect::<Result<_, _>>()?);
        let tls = body.tls.into_iter().map(|tls| Ok(Arc::new(HostTls::new(tls)?)));
        let tls = tls.collect::<Result<Arc<[_]>, ApplyError>>()?;
        match tls.is_empty() {
            true => drop(self.working.tls.remove(&entry.key)),
            false => drop(self.working.tls.insert(&entry.key, tls)),
        }
        match rules {
            Some(rules) => drop(self.working.protection.hosts.insert(&entry.key, Arc::new(rules))),
            None => drop(self.working.protection.hosts.remove(&entry.key)),
        }
        self.working.hosts.insert(host.without_http3(body.without_http3));
        Ok(())
    }

    /// The domains that only other edges serve.
    fn served_elsewhere(&self, host: &record::VirtualHost) -> BTreeSet<String> {
        let is_here = |one: &record::Advertise| {
            // What can't be read selects nothing, rather than all.
            one.select.parse::<Selector>().is_ok_and(|select| self.places.has_any(&select))
        };
        let domains = |here: bool| {
            let entries = host.advertise.iter().filter(move |one| is_here(one) == here);
            entries.flat_map(|one| one.domains.iter().cloned()).collect::<BTreeSet<String>>()
        };
        &domains(false) - &domains(true)
    }

    /// What limits domains to some addresses of this edge.
    fn served_in_part(&self, host: &record::VirtualHost) -> Limits {
        let read = |one: &record::Advertise| {
            Some((one.domains.iter().cloned().collect::<BTreeSet<_>>(), one.select.parse::<Selector>().ok()?))
        };
        let all: Vec<_> = host.advertise.iter().filter_map(read).collect();
        // Most selectors are about sites and regions alone.
        if all.iter().all(|(_, selector)| self.places.has_all(selector) || !self.places.has_any(selector)) {
            return Vec::new();
        }
        all
    }

    fn cluster(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        if entry.deleted {
            self.working.clusters.remove(&entry.key);
            self.views.sites.want(&entry.key, None);
            self.listen(&entry.key, Vec::new());
            return Ok(());
        }
        let mut body: record::Cluster = entry.decode()?;
        let is_here = |listener: &Listener| {
            listener.advertise.as_ref().is_none_or(|advertise| self.places.has_any(advertise))
        };
        let listeners = body.listeners.iter().filter_map(record::Listener::read).filter(is_here).collect();
        let pages = body.open_pages.take().map(|pages| Arc::new(OpenPages::from(pages)));
        let release = ReleaseSplit::of(&body).map(Arc::new);
        let site = body.site.take();
        let (is_public, is_external, allow) =
            (body.public, body.outside.is_some(), std::mem::take(&mut body.allow).into());
        let is_postgres = body.app_protocol == AppProtocol::Postgres.as_str();
        let policy = body.policy_of(&entry.key)?;
        let site = self.views.sites.want(&entry.key, site);
        let known = self.working.clusters.get(&entry.key);
        let regions = self.regions.share(policy.regions.as_slice().into());
        let to = Destination::renewed(known.map(|known| &known.to), policy.name.clone(), policy.into());
        let app = self.apps.share(format!("{}/{}", to.name.org, to.name.app).into());
        let name = Arc::clone(&to.text);
        let shareable = known.map(|known| Arc::clone(&known.shareable)).unwrap_or_default();
        let counts = self.counts.of(&app);
        let cluster = Cluster {
            regions,
            to,
            app,
            counts,
            shareable,
            pages,
            release,
            site,
            is_public,
            is_external,
            is_postgres,
            allow,
        };
        self.working.clusters.insert_shared(&name, Arc::new(cluster));
        self.listen(&entry.key, listeners);
        Ok(())
    }

    /// Notes the ports that a cluster wants here.
    fn listen(&mut self, cluster: &Arc<str>, wanted: Vec<Listener>) {
        let before = match wanted.is_empty() {
            true => self.listeners.remove(cluster),
            false => self.listeners.insert(Arc::clone(cluster), wanted),
        };
        if before.as_ref() != self.listeners.get(cluster) {
            self.working.ports = Arc::new(ports_of(&self.listeners));
        }
    }

    fn node(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        let signer = &entry.signer;
        let facts: Option<record::NodeFacts> = if entry.deleted { None } else { Some(entry.decode()?) };
        let may_be_asked = self.shares_cache && signer.roles.has(Role::Edge) && signer.node != self.own_name;
        let edge = facts.as_ref().filter(|_| may_be_asked);
        let edge = edge.and_then(|facts| PeerEdge::of(&signer.node, &signer.site, &signer.region, facts));
        if let Some(edges) = peers::updated(&self.working.edges, &entry.key, edge) {
            self.working.edges = edges;
        }
        // A gateway that could not start has no address.
        let gateway =
            facts.filter(|facts| signer.roles.has(Role::Gateway) && !facts.gateway_address.is_empty());
        let gateway = gateway.map(|facts| Gateway::of(&signer.node, &signer.region, &facts)).transpose()?;
        self.views.gateways.set(&entry.key, gateway);
        Ok(())
    }

    fn summary(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        let (region, cluster) = record::RegionSummary::parse_key(&entry.key)?;
        let Owner::Node(reporter) = &entry.owner else { return Ok(()) };
        let body: Option<record::RegionSummary> = if entry.deleted { None } else { Some(entry.decode()?) };
        self.working.summaries.say(cluster, region, reporter, body.as_ref());
        Ok(())
    }
}

fn cache_rule(rule: record::CacheRule) -> Result<HostRule, ApplyError> {
    let domains = rule.domains.clone();
    Ok(HostRule { domains, rule: Arc::new(rule.try_into()?) })
}

/// Takes the parts of a virtual host that few apps have.
fn settings_of(body: &mut record::VirtualHost) -> Result<Settings, ApplyError> {
    let subsets = std::mem::take(&mut body.subsets).into_iter().map(subset).collect::<Result<Vec<_>, _>>()?;
    let section = |section: record::HostRoutes| {
        let routes = section.routes.iter().map(|route| serde_json::from_str(route));
        Ok((section.domains, routes.collect::<Result<Vec<RouteSpec>, serde_json::Error>>()?))
    };
    let sections = std::mem::take(&mut body.host_routes).into_iter().map(section);
    let sections = sections.collect::<Result<Vec<_>, ApplyError>>()?;
    Ok(Settings {
        routes: Routes::new(&format!("{}/{}", body.org, body.app), sections, &subsets)?,
        plain_http: std::mem::take(&mut body.plain_http),
        cookie_key: std::mem::take(&mut body.cookie_key),
        extensions: body.extensions.drain(..).map(record::HostExtensions::into_spec).collect(),
        owner: if body.routes.is_empty() {
            format!("{}/{}/", body.org, body.app).into()
        } else {
            Box::default()
        },
    })
}

fn subset(subset: record::Subset) -> Result<Subset, ApplyError> {
    let mut regions: Vec<RegionName> =
        subset.regions.iter().filter_map(|name| RegionName::new(name).ok()).collect();
    regions.sort_unstable();
    Ok(Subset {
        service: subset.service.parse().map_err(|_| ApplyError::Subset)?,
        select: subset.select.parse().map_err(|_| ApplyError::Subset)?,
        revisions: subset.revisions.join(",").into(),
        regions,
    })
}

fn route(route: record::Route, known: &Snapshot) -> Result<Route, ApplyError> {
    if route.cluster.parse::<ClusterName>().is_err() {
        return Err(ApplyError::Cluster { route: route.name, cluster: route.cluster });
    }
    let cluster = known
        .clusters
        .get(&route.cluster)
        .map_or_else(|| route.cluster.into(), |known| Arc::clone(&known.to.text));
    Ok(Route { name: route.name, path_prefix: route.path_prefix, cluster })
}

#[cfg(test)]
mod tests;
