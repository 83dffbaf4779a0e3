//! Checks an app's routes.

use super::Faults;
use crate::apps::fault::Fault;
use crate::apps::routes::{selected_by, without_port};
use crate::state::store::Change;
use crate::state::store::objects::Revision;
use atoll_model::app::CompiledApp;
use atoll_model::route::{REGEXES_MAX, ROUTES_MAX, RouteSpec};
use atoll_model::{ClusterName, HostSpec, OrgName, Selector, ServiceName};
use atoll_routing::routes::{Routes, TemplateContext};
use atoll_routing::sample::SampleRequest;
use std::collections::BTreeSet;

/// Checks the routes without a look into the store.
pub(super) fn check(app: &CompiledApp, faults: &mut Faults) {
    let routes = || app.hosts.iter().flat_map(|host| &host.routes);
    if routes().count() > ROUTES_MAX {
        faults.add("hosts", format!("an app has at most {ROUTES_MAX} routes"));
        return;
    }
    let matches = routes()
        .map(|route| &route.matched)
        .chain(app.hosts.iter().flat_map(|host| host.protection.matches()));
    if matches.filter(|matched| matched.regex.is_some()).count() > REGEXES_MAX {
        faults.add(
            "hosts",
            format!("at most {REGEXES_MAX} routes and rules of an app have a regular expression"),
        );
    }
    for (at, host, route) in numbered(&app.hosts) {
        let own = route.faults();
        for (field, what) in &own {
            faults.add(format!("{at}.{field}").trim_end_matches('.').to_owned(), what.clone());
        }
        for (service, _) in route.targets() {
            match app.services.get(service).map(|spec| spec.protocol_at(route.port.as_ref())) {
                None => faults.add(format!("{at}.to"), format!("this app has no service `{service}`")),
                Some(Err(why)) => faults.add(format!("{at}.port"), format!("`{service}`: {why}")),
                Some(Ok(protocol)) if !protocol.is_http() => match &route.port {
                    Some(port) => {
                        faults.add(
                            format!("{at}.port"),
                            format!("the port `{port}` of `{service}` speaks no HTTP"),
                        );
                    }
                    None => faults.add(
                        format!("{at}.to"),
                        format!("`{service}` speaks no HTTP: no route can lead to it"),
                    ),
                },
                Some(_) => {}
            }
        }
        if let Some(what) = region_fault(app, route) {
            faults.add(format!("{at}.region"), what);
        }
        if own.is_empty() && leads_to_itself(host, route) {
            faults.add(format!("{at}.redirect"), "it leads to itself: clients would be sent in circles");
        }
    }
}

/// A route with `region` has no other region to fall back on.
fn region_fault(app: &CompiledApp, route: &RouteSpec) -> Option<String> {
    let region = route.region.as_ref()?;
    let served = RouteSpec { mirror: None, ..route.clone() };
    served.targets().find_map(|(service, _)| {
        let spec = app.services.get(service)?;
        let runs_there = spec.regions.get(region).is_some_and(|scale| scale.max > 0 || spec.is_external());
        (!runs_there).then(|| format!("`{service}` does not run in `{region}`: name one of its regions"))
    })
}

pub(super) fn numbered(hosts: &[HostSpec]) -> impl Iterator<Item = (String, &HostSpec, &RouteSpec)> {
    hosts.iter().enumerate().flat_map(|(i, host)| {
        host.routes.iter().enumerate().map(move |(j, route)| (format!("hosts[{i}].routes[{j}]"), host, route))
    })
}

/// Whether a redirect sends a client to an address that the same route takes.
fn leads_to_itself(host: &HostSpec, route: &RouteSpec) -> bool {
    let Some(redirect) = &route.redirect else { return false };
    let Ok(routes) = Routes::new("", [(Vec::new(), vec![route.clone()])], &[]) else { return false };
    // Any address that the route takes shows it.
    let Some((route, path)) = routes.of("", None).find_map(|route| Some((route, route.sample_path()?)))
    else {
        return false;
    };
    let named = host.domains.first().map_or("any.domain", |domain| without_port(domain));
    let from = named.replacen("*.", "any.", 1);
    let Ok(request) = SampleRequest::get(&from, &path) else { return false };
    let location = TemplateContext::new(route, &request, "").location(redirect);
    let (to, target) = match location.split_once("://") {
        None => (from.as_str(), location.as_str()),
        Some((_, rest)) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
    };
    let is_own = to == from || host.domains.iter().any(|domain| domain == to);
    let target = if target.is_empty() { "/" } else { target };
    is_own && SampleRequest::get(to, target).is_ok_and(|next| route.takes_path(&next.path))
}

/// Rejects routes that select revisions which neither exist nor come with this deploy.
pub(super) fn unknown_subsets(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<Fault> {
    let mut faults = Faults::default();
    for (at, _, route) in numbered(&app.hosts) {
        for (service, select) in route.targets() {
            let Some(select) = select else { continue };
            if !exists(change, org, app, service, select) {
                let what = format!(
                    "no revision of `{service}` has the labels `{select}`; it has {}",
                    labels(change, org, app, service)
                );
                faults.add(format!("{at}.select"), what);
            }
        }
    }
    faults.0
}

fn exists(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    service: &ServiceName,
    select: &Selector,
) -> bool {
    let cluster = ClusterName { org: org.clone(), app: app.app.clone(), service: service.clone() };
    app.services.get(service).is_some_and(|spec| select.selects(&spec.labels))
        || !selected_by(change, &cluster, select).is_empty()
}

/// The labels that the service's revisions have, for people who mistyped one.
fn labels(change: &Change<'_>, org: &OrgName, app: &CompiledApp, service: &ServiceName) -> String {
    let stored = change.list::<Revision>(&format!("{org}/{}/{service}/", app.app));
    let specs = app.services.get(service).into_iter().chain(stored.iter().map(|revision| &revision.spec));
    let all: BTreeSet<String> = specs
        .flat_map(|spec| spec.labels.iter().map(|(label, value)| format!("`{label} = {value}`")))
        .collect();
    if all.is_empty() {
        return format!("none: add `labels = {{ version = \"v1\" }}` to `[service.{service}]`");
    }
    all.into_iter().take(10).collect::<Vec<_>>().join(", ")
}
