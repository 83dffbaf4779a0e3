//! Explains how a request would be routed, by the same functions as for real requests.

use super::Inspector;
use crate::protection::{self, Client};
use crate::request::debug;
use crate::request::route::{RouteDecision, RouteTarget, decide_by, port_of};
use crate::state::EdgeState;
use crate::state::views::Snapshot;
use atoll_model::Reason;
use atoll_process::clock::unix_ms;
use atoll_proxy::forward::regions;
use atoll_routing::hosts::{HostMatch, VirtualHost, normalize_host};
use atoll_routing::routes::{
    Action, MismatchReason, PREFLIGHT_STATUS, Route, Split, Target, TemplateContext,
};
use atoll_routing::sample::SampleRequest;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Most routes that are listed with the reason why they don't take a request.
const MISSED_MAX: usize = 50;

impl Inspector {
    /// Explains what would happen to a GET for `path` on `host` (as clients write it); see [`Self::explain_request`].
    #[must_use]
    pub fn explain(&self, host: &str, path: &str) -> Value {
        let Some(name) = normalize_host(host) else {
            return json!({ "host": clipped(host), "answer": "bad-request", "why": "that is no host name" });
        };
        match SampleRequest::get(&name, path) {
            Ok(request) => self.explain_request(SampleRequest { port: port_of(host, true), ..request }),
            Err(why) => {
                let snapshot = self.shared.views.load();
                let mut answer =
                    json!({ "host": name, "path": clipped(path), "answer": Reason::AmbiguousPath.code() });
                answer["why"] = why.to_string().into();
                answer["virtual_host"] =
                    snapshot.hosts.find_normal(&name).map(|host| host.id.to_string()).into();
                answer
            }
        }
    }

    /// Like [`Self::explain_request`], for a host as clients write it. Hosts of other apps are not explained.
    #[must_use]
    pub fn explain_of(&self, app: &str, host: &str, request: SampleRequest) -> Value {
        let Some(name) = normalize_host(host) else {
            return json!({ "answer": "bad-request", "why": "that is no host name" });
        };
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
            None => {
                json!({ "answer": "unknown-host", "status": 404, "why": format!("here the address is not of {app}, or not yet") })
            }
        }
    }

    /// Explains what would happen to a request: which route takes it, why the ones before don't, and the region that
    /// would be chosen, with the reasons against the others. The decision is made afresh: a worker's last choice, and
    /// the refusals that it has seen in the last second, are its own.
    #[must_use]
    pub fn explain_request(&self, request: SampleRequest) -> Value {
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
        let name = &request.host;
        let mut explained = Map::new();
        let mut say = |key: &str, value: Value| drop(explained.insert(key.to_owned(), value));
        let certificate = shared.tls.certificates.find(name).map(|found| found.fingerprint_hex());
        say("host", json!(name));
        say("path", clipped(&request.path).into());
        say("edge", json!(shared.site.name));
        say("desired_version", json!(snapshot.desired.1));
        if certificate.is_none() {
            say("tls", json!("refused: no certificate for this name is loaded"));
        }
        say("certificate", json!(certificate));
        say("tags", json!(request.tags));
        say(
            "protection",
            json!(found.map(|found| protection::explain(
                &snapshot.protection,
                &shared.protections,
                found,
                &request
            ))),
        );
        let mut missed = Vec::new();
        let resolved = resolve(&snapshot, &request, |route, why| {
            missed.push(json!({ "name": &*route.name, "verdict": why.to_string() }));
        });
        missed.truncate(MISSED_MAX);
        say("routes", missed.into());
        let routing = match resolved {
            Err(ResolveError { host, reason, why }) => {
                let mut answer = json!({ "answer": reason.code(), "status": reason.status(), "why": why });
                if let Some(host) = host {
                    answer["virtual_host"] = json!(*host.id);
                }
                answer
            }
            Ok((host, decided)) => {
                say("virtual_host", json!(*host.id));
                say("domains", host.domains().iter().map(|domain| &**domain).collect());
                let key = host.settings().map_or(&[][..], |settings| &settings.cookie_key);
                say("debug", debug::signed(key, unix_ms()).into());
                match decided {
                    RouteDecision::Answer(route) => explain_answer(&route, &request),
                    RouteDecision::Forward(RouteTarget { route_match: Some(taken), .. })
                        if taken.route.answers_preflight(&request) =>
                    {
                        explain_answer(&taken.route, &request)
                    }
                    RouteDecision::Forward(routed) => explain_forward(shared, &snapshot, &routed, &request),
                }
            }
        };
        if let Value::Object(routing) = routing {
            explained.extend(routing);
        }
        Value::Object(explained)
    }
}

/// Why an address can't be resolved.
pub(super) struct ResolveError<'s> {
    pub(super) host: Option<&'s Arc<VirtualHost>>,
    pub(super) reason: Reason,
    pub(super) why: String,
}

/// Decides a request like a real one.
pub(super) fn resolve<'s>(
    snapshot: &'s Snapshot,
    request: &SampleRequest,
    on_missed: impl FnMut(&Route, MismatchReason<'_>),
) -> Result<(&'s Arc<VirtualHost>, RouteDecision), ResolveError<'s>> {
    let host = snapshot.hosts.find_normal(&request.host);
    let unresolved = |reason, why: &str| ResolveError { host, reason, why: why.to_owned() };
    let found = host.ok_or_else(|| unresolved(Reason::UnknownHost, "no virtual host has this name"))?;
    let decided =
        decide_by(snapshot, &HostMatch::new(found, &request.host), request, request.port, on_missed);
    let decided = decided.map_err(|refusal| match refusal.reason {
        Reason::NoRoute => unresolved(Reason::NoRoute, "no route takes the request"),
        other => unresolved(other, "the cluster is not known yet"),
    })?;
    Ok((found, decided))
}

fn explain_answer(route: &Route, request: &SampleRequest) -> Value {
    let mut answer = json!({ "route": { "name": &*route.name } });
    match &route.action {
        _ if route.answers_preflight(request) => {
            answer["answer"] = "responded".into();
            answer["status"] = PREFLIGHT_STATUS.into();
        }
        Action::Redirect(redirect) => {
            answer["answer"] = "redirected".into();
            answer["status"] = redirect.code.into();
            answer["location"] = TemplateContext::new(route, request, "").location(redirect).into();
        }
        Action::Respond(respond) => {
            answer["answer"] = "responded".into();
            answer["status"] = respond.status.into();
        }
        Action::Forward(_) | Action::Split(_) => {}
    }
    answer
}

fn explain_forward(
    shared: &EdgeState,
    snapshot: &Snapshot,
    routed: &RouteTarget,
    request: &SampleRequest,
) -> Value {
    let name = &routed.cluster.to.text;
    let mut explained = match &routed.route_match {
        None => {
            let own = routed.host.route(&request.path);
            let route = own
                .map(|route| json!({ "name": route.name, "path_prefix": format!("{}/", route.path_prefix) }));
            json!({ "route": route })
        }
        Some(route_match) => {
            let mut found = json!({ "route": { "name": &*route_match.route.name } });
            if let Some(subset) = &route_match.subset {
                found["select"] = json!(subset.select);
                found["revisions"] = subset.revisions.split(',').collect::<Vec<_>>().into();
            }
            if let Action::Split(split) = &route_match.route.action {
                found["split"] = explain_split(split, request, route_match.part(), route_match.is_random());
            }
            found
        }
    };
    explained["cluster"] = json!(&**name);
    if let Some(slot) = &routed.cluster.site {
        let is_served = slot.served.load().is_some();
        explained["answer"] = if is_served { "static" } else { Reason::SiteUnavailable.code() }.into();
        explained["why"] = json!(slot.check().err());
        return explained;
    }
    let (home, summaries) = (&shared.tunnel_facts.region, snapshot.summaries.of(name));
    let summaries = summaries.map_or(&[][..], |all| &all[..]);
    let chosen = regions::explain(
        &shared.tunnels,
        &shared.tunnel_facts.shares,
        home,
        summaries,
        routed.regions(),
        &routed.cluster.to,
    );
    if let (Value::Object(explained), Value::Object(chosen)) = (&mut explained, chosen) {
        explained.extend(chosen);
    }
    explained
}

fn explain_split(split: &Split, request: &SampleRequest, taken: usize, is_random: bool) -> Value {
    let possible = split.possible(request);
    let part = |(number, target): (usize, &Target)| {
        json!({
            "possible": possible.iter().any(|one| std::ptr::eq(*one, target)),
            "cluster": &*target.cluster,
            "select": target.subset.as_ref().map(|subset| subset.select.as_str()),
            "taken": number == taken,
        })
    };
    json!({
        "parts": split.targets().iter().enumerate().map(part).collect::<Vec<_>>(),
        "by": if is_random { "chance: the next request may take another part" } else { "the client or a condition" },
    })
}

fn clipped(text: &str) -> String {
    text.chars().take(256).collect()
}
