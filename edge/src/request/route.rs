//! Decides where a request goes: virtual host, route, cluster and cache rule.

use super::sticky::{Pin, Session, tag};
use super::{edge_reply, read_your_writes};
use crate::protection::Client;
use crate::state::EdgeState;
use crate::state::views::release::Track;
use crate::state::views::{Cluster, Snapshot};
use atoll_cache::is_for_cache;
use atoll_cache::key::Key;
use atoll_cache::object::Resource;
use atoll_model::balance::Algorithm;
use atoll_model::route::Fault;
use atoll_model::{CacheRule, ClientTag, Reason, RegionName, Share};
use atoll_process::clock::unix_ms;
use atoll_proxy::forward::counts::COHORTS;
use atoll_proxy::forward::request::RegionAffinity;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::{Body, Exchange};
use atoll_routing::condition::{self, RequestAttributes};
use atoll_routing::hashing::key_of_client;
use atoll_routing::hosts::{HostMatch, VirtualHost};
use atoll_routing::routes::{Action, MismatchReason, Route, RoutingView, Subset};
use atoll_stats::tracks::TrackKey;
use http::header::{HeaderMap, HeaderValue};
use http::{Request, Uri};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The virtual host, cluster and cache rule that a request is routed to.
#[derive(Debug)]
pub(crate) struct RouteTarget {
    pub(crate) host: Arc<VirtualHost>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) rule: Option<Arc<CacheRule>>,
    /// The route of the app's own that has matched, if any.
    pub(crate) route_match: Option<RouteMatch>,
    /// The revision of the page that makes the request.
    pub(super) page: Option<Arc<str>>,
    /// Its side of a release, unless a route or a page decides about the revision.
    pub(super) track: Option<Track>,
    /// Whether chance alone has decided about the track, so that the client had no say in it.
    is_drawn: bool,
    /// The region in which the client has just written. The request goes there, and past the cache.
    pub(super) written_region: Option<RegionName>,
    /// A digest of the request's fields that filters have changed.
    pub(super) filter_variant: Option<Arc<str>>,
}

/// A route of the app's own that has matched a request, and the target that it has chosen.
#[derive(Debug, Clone)]
pub(crate) struct RouteMatch {
    pub(crate) route: Arc<Route>,
    /// The part of its split.
    part: usize,
    /// Whether other requests for the same address may go another way.
    is_by_request: bool,
    pub(crate) subset: Option<Arc<Subset>>,
    /// What decides beside the request.
    pub(crate) session: Session,
    /// Whether a condition has decided about the part.
    is_by_condition: bool,
}

impl RouteMatch {
    /// The part of the route's split.
    pub(crate) const fn part(&self) -> usize {
        self.part
    }

    /// Whether the next request of the same kind may take another part.
    pub(crate) const fn is_random(&self) -> bool {
        !self.session.is_known && !self.is_by_condition
    }

    /// How often the request is sent at most, if the route says so.
    pub(super) fn tries(&self) -> Option<u8> {
        self.route.spec.as_ref()?.retry.as_ref()?.tries
    }

    /// The fault that the route makes on purpose, if it takes this request.
    pub(super) fn fault(&self) -> Option<Fault> {
        let fault = self.route.spec.as_ref()?.fault?;
        let share = fault.share.unwrap_or(Share::ALL).hundredths();
        (rand::random_range(0..Share::ALL.hundredths()) < share).then_some(fault)
    }

    /// Tells the next hops which instances may serve the request, and its limits.
    pub(super) fn announce(&self, fields: &mut HeaderMap) {
        Self::announce_subset(self.subset.as_deref(), fields);
        let Some(spec) = self.route.spec.as_deref() else { return };
        if let Some(port) = &spec.port {
            headers::set(fields, headers::PORT, port.as_str());
        }
        headers::set_limits(fields, &spec.limits);
        if let Some(retry) = &spec.retry {
            headers::set_retry(fields, retry);
        }
    }

    /// Whether the route keeps clients at their instances.
    fn is_by_instance(&self) -> bool {
        self.route.spec.as_ref().and_then(|spec| spec.sticky.as_ref()).is_some_and(|sticky| sticky.instance)
    }

    /// Stands for the instances that may get the request, in the client's cookie.
    pub(super) fn target(&self, cluster: &str) -> u32 {
        tag(cluster) ^ self.subset.as_ref().map_or(0, |_| self.part as u32 + 1)
    }

    pub(super) fn announce_subset(subset: Option<&Subset>, fields: &mut HeaderMap) {
        if let Some(subset) = subset {
            headers::set(fields, headers::REVISIONS, &subset.revisions);
        }
    }

    /// Whether every edge would decide the same for every client.
    pub(crate) fn is_plain(&self) -> bool {
        !self.is_by_request && self.subset.is_none() && self.route.spec.is_none()
    }
}

/// What becomes of a request.
#[derive(Debug)]
pub(crate) enum RouteDecision {
    /// A service gets it.
    Forward(RouteTarget),
    /// The edge answers, as the route says.
    Answer(Arc<Route>),
}

/// Why a host without a virtual host is refused: it is unknown, or this edge does not know all hosts yet.
pub(crate) fn unknown_host(shared: &EdgeState) -> LocalReply {
    edge_reply(if shared.gossip.is_informed() { Reason::UnknownHost } else { Reason::NotReady })
}

/// The parts of a request that routes and conditions look at.
#[derive(Debug)]
pub(crate) struct RequestFacts<'a> {
    pub(crate) request: &'a Request<Body>,
    /// The normalized host.
    host: &'a str,
    virtual_host: &'a VirtualHost,
    pub(crate) client: IpAddr,
    pub(crate) shared: &'a EdgeState,
}

impl<'a> RequestFacts<'a> {
    pub(crate) fn of(shared: &'a EdgeState, exchange: &'a Exchange, host: &'a HostMatch<'_>) -> Self {
        Self::new(shared, exchange, host.virtual_host(), host.name())
    }

    pub(crate) fn new(
        shared: &'a EdgeState,
        exchange: &'a Exchange,
        virtual_host: &'a VirtualHost,
        host: &'a str,
    ) -> Self {
        let client = shared.client_of(exchange);
        Self { request: &exchange.request, host, virtual_host, client, shared }
    }
}

impl RequestAttributes for RequestFacts<'_> {
    fn header<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        self.request.headers().get_all(name).iter().map(HeaderValue::as_bytes)
    }

    fn header_names(&self) -> impl Iterator<Item = &str> {
        self.request.headers().keys().map(http::HeaderName::as_str)
    }

    fn method(&self) -> &str {
        self.request.method().as_str()
    }

    fn path(&self) -> &str {
        self.request.uri().path()
    }

    fn query(&self) -> &str {
        self.request.uri().query().unwrap_or("")
    }

    fn host(&self) -> &str {
        self.host
    }

    fn client(&self) -> IpAddr {
        self.client
    }

    fn has_tag(&self, tag: &ClientTag) -> bool {
        let snapshot = self.shared.views.load();
        let org = self.virtual_host.org();
        Client::new(&snapshot.protection, &self.shared.protections, org, self.client).has(tag)
    }

    fn edge_region(&self) -> &str {
        self.shared.tunnel_facts.region.as_str()
    }

    fn edge_site(&self) -> &str {
        self.shared.site.name.as_str()
    }
}

/// The port that the request names in `Host`, or else its scheme's.
pub(crate) fn port_of(authority: &str, is_secure: bool) -> Option<u16> {
    let named = authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    named.or(Some(if is_secure { 443 } else { 80 }))
}

/// Decides where a request for a virtual host goes.
pub(crate) fn decide(
    shared: &EdgeState,
    snapshot: &Snapshot,
    host: &HostMatch<'_>,
    exchange: &Exchange,
) -> Result<RouteDecision, LocalReply> {
    let facts = RequestFacts::of(shared, exchange, host);
    decide_by(
        snapshot,
        host,
        &facts,
        port_of(exchange.authority(), exchange.connection.tls.is_some()),
        |_, _| {},
    )
}

/// Decides by the virtual host's own routes, or else by the default route of its domain. Tells `on_missed` about each route that
/// does not take the request.
pub(crate) fn decide_by(
    snapshot: &Snapshot,
    host: &HostMatch<'_>,
    facts: &impl RequestAttributes,
    port: Option<u16>,
    mut on_missed: impl FnMut(&Route, MismatchReason<'_>),
) -> Result<RouteDecision, LocalReply> {
    if let Some(settings) = host.virtual_host().settings().filter(|settings| !settings.routes.is_empty()) {
        let facts = &RoutingView::of(facts);
        let mut is_by_request = false;
        let missed = |route: &Route, why: MismatchReason<'_>| {
            is_by_request |= matches!(why, MismatchReason::Test(_));
            on_missed(route, why);
        };
        let taken = settings.routes.find(host.domain(), port, facts, missed);
        if let Some(route) = taken {
            let session = Session::of(route, settings, facts);
            let (part, is_by_condition, target) = match &route.action {
                Action::Redirect(_) | Action::Respond(_) => {
                    return Ok(RouteDecision::Answer(Arc::clone(route)));
                }
                Action::Forward(target) => (0, false, target),
                Action::Split(split) => {
                    let (part, is_by_condition) = split.choose(facts, session.seed);
                    (part, is_by_condition, &split.targets()[part])
                }
            };
            let route_match = RouteMatch {
                route: Arc::clone(route),
                part,
                is_by_request: is_by_request || route.is_by_request(),
                subset: target.subset.clone(),
                session,
                is_by_condition,
            };
            return routed(snapshot, host, facts, &target.cluster, Some(route_match))
                .map(RouteDecision::Forward);
        }
    }
    let name = &host.virtual_host().route(facts.path()).ok_or(edge_reply(Reason::NoRoute))?.cluster;
    routed(snapshot, host, facts, name, None).map(RouteDecision::Forward)
}

fn routed(
    snapshot: &Snapshot,
    host: &HostMatch<'_>,
    facts: &impl RequestAttributes,
    cluster: &str,
    route_match: Option<RouteMatch>,
) -> Result<RouteTarget, LocalReply> {
    // The route's record may arrive before its cluster's.
    let cluster = snapshot.clusters.get(cluster).cloned().ok_or(edge_reply(Reason::NoRegion))?;
    let rule = host.cache_rule(facts.path()).cloned();
    let is_selected = route_match.as_ref().is_some_and(|route_match| route_match.subset.is_some());
    let pages = cluster.pages.as_ref().filter(|_| !is_selected);
    let page = pages.and_then(|pages| pages.revision_for(facts).cloned());
    let release = cluster.release.as_ref().filter(|_| !is_selected && page.is_none());
    let track = release.map(|release| release.stable());
    let settings = host.virtual_host().settings().filter(|settings| settings.routes.has_read_your_writes());
    let written_region =
        settings.and_then(|settings| read_your_writes::region_of(settings, facts, unix_ms()));
    Ok(RouteTarget {
        host: Arc::clone(host.virtual_host()),
        written_region,
        filter_variant: None,
        cluster,
        rule,
        route_match,
        page,
        track,
        is_drawn: false,
    })
}

impl RouteTarget {
    /// Gives a client's request its chance to reach a canary. Other edges only ask for stable responses.
    pub(super) fn choose_track(&mut self, client: IpAddr) {
        let Some(release) = self.cluster.release.as_ref().filter(|_| self.track.is_some()) else { return };
        let session = self.route_match.as_ref().map(|route_match| &route_match.session);
        let is_by_source = self.cluster.to.rules.balance.algorithm == Algorithm::Source;
        let (key, is_random) = match session {
            Some(session) if session.is_known => (session.seed.0, false),
            _ if is_by_source => (key_of_client(client), false),
            // The seed of a new sticky client decides about its later requests, too.
            _ => (session.map_or_else(rand::random, |session| session.seed.0), true),
        };
        let pinned = self.pin().and_then(|pin| release.track_of(|revision| tag(revision) == pin.revision));
        self.track = Some(pinned.unwrap_or_else(|| release.choose(key)));
        self.is_drawn = is_random && release.is_divided();
    }

    /// The client's instance, if its cookie names one.
    fn pin(&self) -> Option<Pin> {
        let route_match = self.route_match.as_ref().filter(|route_match| route_match.is_by_instance())?;
        route_match.session.pin(route_match.target(&self.cluster.to.text))
    }

    /// Tells the gateway which instance a sticky client has.
    pub(super) fn announce_affinity(&self, fields: &mut HeaderMap) {
        let Some(route_match) = self.route_match.as_ref().filter(|route_match| route_match.is_by_instance())
        else {
            return;
        };
        fields.insert(headers::AFFINITY, HeaderValue::from(route_match.session.seed.0));
        if route_match.session.is_known {
            fields.insert(headers::PIN, HeaderValue::from(self.pin().map_or(0, |pin| pin.instance)));
        }
    }

    /// The region that the route names.
    pub(super) fn only_region(&self) -> Option<&RegionName> {
        self.route_match.as_ref()?.route.spec.as_ref()?.region.as_ref()
    }

    /// What keeps a client in the region of its write, or a sticky one in that of its instance.
    pub(super) fn affinity(&self) -> Option<RegionAffinity> {
        if self.written_region.is_some() {
            return Some(RegionAffinity {
                key: rand::random(),
                region: self.written_region.clone(),
                is_for_write: true,
            });
        }
        let route_match = self.route_match.as_ref().filter(|route_match| route_match.is_by_instance())?;
        let region = self
            .pin()
            .and_then(|pin| self.regions().iter().find(|region| tag(region.as_str()) == pin.region));
        Some(RegionAffinity { key: route_match.session.seed.0, region: region.cloned(), is_for_write: false })
    }

    pub(super) const fn is_for_canary(&self) -> bool {
        matches!(self.track, Some(Track::Canary(_)))
    }

    /// Tells the gateway which revisions the request's page or track stands for.
    pub(super) fn announce_revisions(&self, fields: &mut HeaderMap) {
        if let Some(revisions) = self.page.as_deref().or_else(|| self.track.as_ref().map(Track::revisions)) {
            headers::set(fields, headers::REVISIONS, revisions);
        }
    }

    /// The side of a release under which the edge and the sidecar count a request with these upstream fields.
    pub(super) fn track_key(&self, client: IpAddr, fields: &HeaderMap) -> Option<TrackKey> {
        let release = self.cluster.release.as_ref()?;
        Some(TrackKey {
            canary: fields.get(headers::REVISIONS).and_then(|wanted| release.canary(wanted.as_bytes())),
            cohort: (!self.is_drawn).then(|| (key_of_client(client) % COHORTS as u64) as u32),
        })
    }

    /// How long the whole exchange may take.
    pub(super) fn total(&self) -> Option<Duration> {
        let spec = self.route_match.as_ref().and_then(|route_match| route_match.route.spec.as_deref());
        let own = spec.and_then(|spec| spec.limits.total_ms).map(Duration::from_millis);
        own.or_else(|| self.cluster.to.rules.limits.total())
    }

    /// Whether the cache may handle the request, by its kind and by the app's rule.
    pub(crate) fn may_cache(&self, facts: &RequestFacts<'_>) -> bool {
        is_for_cache(facts.request)
            && self.written_region.is_none()
            && rule_allows_cache(self.rule.as_deref(), facts)
    }

    /// The regions that are to serve the request.
    pub(crate) fn regions(&self) -> &[RegionName] {
        let written = || self.written_region.as_ref().filter(|region| self.cluster.regions.contains(region));
        if let Some(region) = self.only_region().or_else(written) {
            return std::slice::from_ref(region);
        }
        let subset = self.route_match.as_ref().and_then(|route_match| route_match.subset.as_deref());
        subset.map_or(&self.cluster.regions, |subset| &subset.regions)
    }

    /// The first part of the request's cache key. Requests for the same address that may go different ways have
    /// different ones.
    pub(crate) fn key_host(&self) -> Cow<'_, str> {
        let host: Cow<'_, str> =
            match self.route_match.as_ref().filter(|route_match| route_match.is_by_request) {
                Some(route_match) => key_host(&self.host, &route_match.route, route_match.part).into(),
                None => (*self.host.id).into(),
            };
        let host = match &self.filter_variant {
            Some(variant) => of_variant(&host, variant).into(),
            None => host,
        };
        match (&self.page, &self.track) {
            (Some(page), _) => of_page(&host, page).into(),
            (None, Some(Track::Canary(revision))) => of_canary(&host, revision).into(),
            (None, _) => host,
        }
    }

    /// The request's cache key. It has the authority as the client wrote it, because the instance sees that too.
    pub(crate) fn key(&self, exchange: &Exchange) -> Key {
        Key::resource(&self.key_host(), exchange.authority(), target_of(exchange))
    }

    pub(crate) fn resource_of(&self, exchange: &Exchange, host: &str) -> Resource {
        Resource {
            app: Arc::clone(&self.cluster.app),
            host: host.into(),
            authority: exchange.authority().into(),
            target: target_of(exchange).into(),
        }
    }

    /// The request's cache key and resource.
    pub(crate) fn resource(&self, exchange: &Exchange, host: &str) -> (Key, Resource) {
        (self.key(exchange), self.resource_of(exchange, host))
    }
}

fn key_host(host: &VirtualHost, route: &Route, part: usize) -> String {
    format!("{}/{:x}/{part}", host.id, route.id)
}

/// The first part of cache keys for requests that filters have changed in the same way.
fn of_variant(host: &str, variant: &str) -> String {
    format!("{host}+{variant}")
}

/// The first part of cache keys for what the pages of a revision load.
fn of_page(host: &str, revision: &str) -> String {
    format!("{host}@{revision}")
}

/// The first part of cache keys for the share of a canary.
fn of_canary(host: &str, revision: &str) -> String {
    format!("{host}#{revision}")
}

/// Every first part that cache keys for an address may have.
pub(crate) fn key_hosts(routed: &RouteTarget, authority: &str, name: &str, path: &str) -> Vec<String> {
    let host = &routed.host;
    let mut all = vec![host.id.to_string()];
    if let Some(settings) = host.settings() {
        let domain = host.domain_of(name);
        let routes =
            settings.routes.of(domain, port_of(authority, true)).filter(|route| route.takes_path(path));
        all.extend(routes.flat_map(|route| (0..route.ways()).map(|part| key_host(host, route, part))));
    }
    if let Some(variant) = &routed.filter_variant {
        all.extend(all.clone().iter().map(|host| of_variant(host, variant)));
    }
    let revisions = routed.cluster.pages.iter().flat_map(|pages| pages.revisions());
    let of_pages: Vec<String> =
        revisions.flat_map(|revision| all.iter().map(|host| of_page(host, revision))).collect();
    let canaries = routed.cluster.release.iter().flat_map(|release| release.canaries());
    let of_canaries: Vec<String> =
        canaries.flat_map(|revision| all.iter().map(|host| of_canary(host, revision))).collect();
    all.extend(of_pages.into_iter().chain(of_canaries));
    all
}

/// Whether the app's rule lets the cache handle the request.
pub(crate) fn rule_allows_cache(rule: Option<&CacheRule>, facts: &impl RequestAttributes) -> bool {
    let Some(rule) = rule else { return true };
    // If a field is repeated, any of its values may make the response personal.
    !rule.off && !rule.bypass.as_ref().is_some_and(|bypass| condition::evaluate(bypass, facts).may_hold())
}

pub(crate) fn target_of(exchange: &Exchange) -> &str {
    exchange.request.uri().path_and_query().map_or("/", |target| target.as_str())
}

/// The request's target with another path.
pub(crate) fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Uri::try_from(format!("{path}{query}")).ok()
}
