//! Explains how a request would be routed, by the same functions as for real requests.

use super::Inspector;
use crate::protection::{self, Client};
use crate::request::debug;
use crate::request::route::{RouteDecision, RouteTarget, decide_by, port_of};
use crate::state::EdgeState;
use crate::state::views::Snapshot;
use atoll_model::Reason;
use atoll_model::explanation::{MatchedRoute, RouteExplanation, RouteMismatch, SplitExplanation, SplitPart};
use atoll_process::clock::unix_ms;
use atoll_proxy::forward::regions;
use atoll_routing::hosts::{HostMatch, VirtualHost, normalize_host};
use atoll_routing::routes::{
    Action, MismatchReason, PREFLIGHT_STATUS, Route, Split, Target, TemplateContext,
};
use atoll_routing::sample::SampleRequest;
use std::sync::Arc;

/// Most routes that are listed with the reason why they don't take a request.
const MISSED_MAX: usize = 50;

impl Inspector {
    /// Explains what would happen to a GET for `path` on `host` (as clients write it); see [`Self::explain_request`].
    #[must_use]
    pub fn explain(&self, host: &str, path: &str) -> RouteExplanation {
        let Some(name) = normalize_host(host) else { return bad_host(host) };
        match SampleRequest::get(&name, path) {
            Ok(request) => self.explain_request(SampleRequest { port: port_of(host, true), ..request }),
            Err(why) => RouteExplanation {
                virtual_host: self
                    .shared
                    .views
                    .load()
                    .hosts
                    .find_normal(&name)
                    .map(|host| host.id.to_string()),
                host: name.into_owned(),
                path: clipped(path),
                ..RouteExplanation::default()
            }
            .with_refusal(Reason::AmbiguousPath, why.to_string()),
        }
    }

    /// Like [`Self::explain_request`], for a host as clients write it. Hosts of other apps are not explained.
    #[must_use]
    pub fn explain_of(&self, app: &str, host: &str, request: SampleRequest) -> RouteExplanation {
        let Some(name) = normalize_host(host) else { return bad_host(host) };
        let request = SampleRequest { host: name.into_owned(), port: port_of(host, true), ..request };
        let snapshot = self.shared.views.load();
        let found = snapshot.hosts.find_normal(&request.host);
        let is_its = |host: &&Arc<VirtualHost>| {
            let routes = host.settings().into_iter().flat_map(|settings| settings.routes.clusters());
            let mut clusters = host.routes().iter().map(|route| &route.cluster).chain(routes);
            clusters.all(|cluster| cluster.rsplit_once('/').is_some_and(|(of, _)| of == app))
        };
        match found.filter(is_its) {
            Some(_) => self.explain_request(request),
            None => RouteExplanation::default()
                .with_refusal(Reason::UnknownHost, format!("here the address is not of {app}, or not yet")),
        }
    }

    /// Explains what would happen to a request: which route takes it, why the ones before don't, and the region that
    /// would be chosen, with the reasons against the others. The decision is made afresh: a worker's last choice, and
    /// the refusals that it has seen in the last second, are its own.
    #[must_use]
    pub fn explain_request(&self, request: SampleRequest) -> RouteExplanation {
        let shared = &self.shared;
        let snapshot = shared.views.load();
        let found = snapshot.hosts.find_normal(&request.host);
        let client = found
            .map(|found| Client::new(&snapshot.protection, &shared.protections, found.org(), request.client));
        let request = SampleRequest {
            tags: client.map(|client| client.tags()).unwrap_or_default(),
            edge_region: shared.tunnel_facts.region.to_string(),
            edge_site: shared.site.name.to_string(),
            ..request
        };
        let certificate = shared.tls.certificates.find(&request.host).map(|found| found.fingerprint_hex());
        let mut routes = Vec::new();
        let resolved = resolve(&snapshot, &request, |route, why| {
            routes.push(RouteMismatch { name: route.name.to_string(), verdict: why.to_string() });
        });
        routes.truncate(MISSED_MAX);
        let rules = |found| protection::explain(&snapshot.protection, &shared.protections, found, &request);
        let mut explanation = RouteExplanation {
            host: request.host.clone(),
            path: clipped(&request.path),
            edge: shared.site.name.to_string(),
            desired_version: snapshot.desired.1,
            tls: certificate.is_none().then(|| "refused: no certificate for this name is loaded".to_owned()),
            certificate,
            tags: request.tags.iter().map(ToString::to_string).collect(),
            protection: found.map(Arc::as_ref).map(rules),
            routes,
            virtual_host: found.map(|host| host.id.to_string()),
            ..RouteExplanation::default()
        };
        let (host, decision) = match resolved {
            Ok(resolved) => resolved,
            Err(ResolveError { reason, why }) => return explanation.with_refusal(reason, why),
        };
        explanation.domains = host.domains().iter().map(ToString::to_string).collect();
        let key = host.settings().map_or(&[][..], |settings| &settings.cookie_key);
        explanation.debug = debug::signed(key, unix_ms());
        match decision {
            RouteDecision::Answer(route) => with_answer(explanation, &route, &request),
            RouteDecision::Forward(RouteTarget { route_match: Some(taken), .. })
                if taken.route.answers_preflight(&request) =>
            {
                with_answer(explanation, &taken.route, &request)
            }
            RouteDecision::Forward(routed) => with_target(explanation, shared, &snapshot, &routed, &request),
        }
    }
}

fn bad_host(host: &str) -> RouteExplanation {
    RouteExplanation { host: clipped(host), ..RouteExplanation::default() }
        .with_refusal(Reason::BadRequest, "that is no host name")
}

/// Why an address can't be resolved.
pub(super) struct ResolveError {
    pub(super) reason: Reason,
    pub(super) why: String,
}

/// Decides a request like a real one.
pub(super) fn resolve<'s>(
    snapshot: &'s Snapshot,
    request: &SampleRequest,
    on_missed: impl FnMut(&Route, MismatchReason<'_>),
) -> Result<(&'s Arc<VirtualHost>, RouteDecision), ResolveError> {
    let host = snapshot.hosts.find_normal(&request.host);
    let unresolved = |reason, why: &str| ResolveError { reason, why: why.to_owned() };
    let found = host.ok_or_else(|| unresolved(Reason::UnknownHost, "no virtual host has this name"))?;
    let decided =
        decide_by(snapshot, &HostMatch::new(found, &request.host), request, request.port, on_missed);
    let decided = decided.map_err(|refusal| match refusal.reason {
        Reason::NoRoute => unresolved(Reason::NoRoute, "no route takes the request"),
        other => unresolved(other, "the cluster is not known yet"),
    })?;
    Ok((found, decided))
}

fn matched(route: &Route) -> MatchedRoute {
    let fault = route.spec.as_ref().and_then(|spec| spec.fault);
    MatchedRoute { name: route.name.to_string(), path_prefix: None, fault }
}

/// Adds the answer that a route gives by itself.
fn with_answer(explanation: RouteExplanation, route: &Route, request: &SampleRequest) -> RouteExplanation {
    let (answer, status, location) = match &route.action {
        _ if route.answers_preflight(request) => (RouteExplanation::RESPONDED, Some(PREFLIGHT_STATUS), None),
        Action::Redirect(redirect) => {
            let location = TemplateContext::new(route, request, "").location(redirect);
            (RouteExplanation::REDIRECTED, Some(redirect.code), Some(location))
        }
        Action::Respond(respond) => (RouteExplanation::RESPONDED, Some(respond.status), None),
        Action::Forward(_) | Action::Split(_) => (RouteExplanation::FORWARDED, None, None),
    };
    RouteExplanation {
        answer: answer.to_owned(),
        status,
        location,
        route: Some(matched(route)),
        ..explanation
    }
}

/// Adds the service that gets the request, and its region.
fn with_target(
    mut explanation: RouteExplanation,
    shared: &EdgeState,
    snapshot: &Snapshot,
    routed: &RouteTarget,
    request: &SampleRequest,
) -> RouteExplanation {
    let name = &routed.cluster.to.text;
    explanation.cluster = Some(name.to_string());
    match &routed.route_match {
        None => {
            explanation.route = routed.host.route(&request.path).map(|route| MatchedRoute {
                name: route.name.clone(),
                path_prefix: Some(format!("{}/", route.path_prefix)),
                fault: None,
            });
        }
        Some(route_match) => {
            explanation.route = Some(matched(&route_match.route));
            if let Some(subset) = &route_match.subset {
                explanation.select = Some(subset.select.to_string());
                explanation.revisions = Some(subset.revisions.split(',').map(str::to_owned).collect());
            }
            if let Action::Split(split) = &route_match.route.action {
                explanation.split =
                    Some(explain_split(split, request, route_match.part(), route_match.is_random()));
            }
        }
    }
    if let Some(slot) = &routed.cluster.site {
        let is_served = slot.served.load().is_some();
        let answer = if is_served { RouteExplanation::STATIC } else { Reason::SiteUnavailable.code() };
        return RouteExplanation { answer: answer.to_owned(), why: slot.check().err(), ..explanation };
    }
    let (home, summaries) = (&shared.tunnel_facts.region, snapshot.summaries.of(name));
    let summaries = summaries.map_or(&[][..], |all| &all[..]);
    explanation.with_choice(regions::explain(
        &shared.tunnels,
        &shared.tunnel_facts.shares,
        home,
        summaries,
        routed.regions(),
        &routed.cluster.to,
    ))
}

fn explain_split(split: &Split, request: &SampleRequest, taken: usize, is_random: bool) -> SplitExplanation {
    let possible = split.possible(request);
    let part = |(number, target): (usize, &Target)| SplitPart {
        possible: possible.iter().any(|one| std::ptr::eq(*one, target)),
        cluster: target.cluster.to_string(),
        select: target.subset.as_ref().map(|subset| subset.select.as_str().to_owned()),
        taken: number == taken,
    };
    let by = if is_random {
        "chance: the next request may take another part"
    } else {
        "the client or a condition"
    };
    SplitExplanation { parts: split.targets().iter().enumerate().map(part).collect(), by: by.to_owned() }
}

fn clipped(text: &str) -> String {
    text.chars().take(256).collect()
}
