//! Previews: copies of an app under another name, which are removed after some time.

pub(crate) mod secrets;

use super::Context;
use super::fault::Fault;
use super::host_names::domain_of;
use super::rejection::DeployRejection;
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Backups, Secret, VolumeSet};
use atoll_model::app::CompiledApp;
use atoll_model::external::EgressRule;
use atoll_model::mesh::AllowRule;
use atoll_model::route::RouteMatch;
use atoll_model::{
    AppName, HostSpec, HostTls, OrgName, Protocol, RouteSpec, Scale, Scaling, Selector, ServiceName,
    ServiceSpec,
};
use atoll_wire::record::HostExtensions;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// How long a preview may exist after its last deploy, ms.
pub(crate) const TTL_MS: RangeInclusive<u64> = 1_000..=90 * 24 * 3_600_000;

/// Changes an app so that it can run beside the real one: it has domains of its own, one instance in a
/// region, which sleeps while nobody uses it, no scheduled jobs, and no place in search engines.
pub(crate) fn adapt(context: &Context, app: CompiledApp) -> CompiledApp {
    let CompiledApp { app, mut services, hosts, generated_secrets } = app;
    // A preview's schedules never fire, since reports and clean-ups would run twice. A job's release command is a part
    // of the deploy. COMPAT(3a0bc0ae): before `manifest = 2`, previews leave that out too.
    services.retain(|_, spec| {
        spec.schedule.is_none() || spec.network_identity && !spec.release_command.is_empty()
    });
    let shared = services.values().flat_map(|spec| &spec.shared_volumes);
    let volume_owners = Vec::from_iter(shared.map(|shared| shared.from.clone()));
    for (name, spec) in &mut services {
        scale_down(spec, volume_owners.contains(name));
        // An edge's port belongs to the app itself.
        spec.listeners.clear();
    }
    let hidden = |mut route: RouteSpec| {
        keep_own_revisions(&mut route, &services);
        if let Ok(value) = "noindex".parse() {
            route.response_headers.set.entry("x-robots-tag".to_owned()).or_insert(value);
        }
        route
    };
    let own = domain_of(&app, &services, &context.zone);
    let main = format!("{app}.{}", context.zone);
    let main = own.iter().find(|(_, domain)| **domain == main).or_else(|| own.iter().next());
    let main = main.map(|(service, domain)| (service.clone(), domain.clone()));
    // The real app keeps its domains. What it says of them applies to the preview's main one.
    let (of_all, of_domains): (Vec<_>, Vec<_>) = hosts.into_iter().partition(|host| host.domains.is_empty());
    // Which of the preview's names stands for which domain is not known, so each gets the protections of all.
    let mut guard = HostSpec { domains: own.values().cloned().collect(), ..HostSpec::default() };
    of_domains.iter().for_each(|host| guard.protection.append(host.protection.clone()));
    // Equal limits would count each request twice.
    for limit in std::mem::take(&mut guard.protection.limits) {
        if !guard.protection.limits.contains(&limit) {
            guard.protection.limits.push(limit);
        }
    }
    let of_main = main.filter(|_| !of_domains.is_empty()).map(|(main_service, main)| {
        let begin = HostSpec { domains: vec![main], ..HostExtensions::merged(&of_domains) };
        of_domains.into_iter().fold(begin, |mut all, host| {
            if !is_side_domain(&host, &main_service) {
                all.routes.extend(host.routes.into_iter().filter(|route| !leads_away(route)));
                all.cache.extend(host.cache);
            }
            all.plain_http |= host.plain_http;
            all.http3 = all.http3.or(host.http3);
            all.advertise = all.advertise.or(host.advertise);
            let asks = |tls: &Option<HostTls>| tls.as_ref().is_some_and(|tls| tls.client.is_some());
            if !asks(&all.tls) {
                all.tls = host.tls.or(all.tls);
            }
            all
        })
    });
    let adapted = |host: HostSpec| HostSpec {
        // Certificates come from the platform here; whom it lets in stays.
        tls: host.tls.map(|tls| HostTls { challenge: None, rsa: false, ..tls }),
        routes: host.routes.into_iter().map(hidden).collect(),
        ..host
    };
    let mut hosts: Vec<HostSpec> = of_main.into_iter().chain(of_all).map(adapted).collect();
    hosts.extend(Some(guard).filter(|guard| !guard.protection.is_empty()));
    let rest = own.into_iter().map(|(service, domain)| RouteSpec {
        name: format!("preview of {service}"),
        matched: RouteMatch {
            when: format!("request.host == \"{domain}\"").parse().ok(),
            ..RouteMatch::default()
        },
        to: Some(service),
        ..RouteSpec::default()
    });
    hosts.push(HostSpec { routes: rest.map(hidden).collect(), ..HostSpec::default() });
    CompiledApp { app, services, hosts, generated_secrets }
}

/// Leaves a service one instance in a region, which sleeps if it can.
fn scale_down(spec: &mut ServiceSpec, owns_shared_volume: bool) {
    // Replicas write a shared volume at once, so the preview's one instance may overlap with its successor too.
    let has_replicas = spec.sole_writes().next().is_none();
    for shared in spec.shared_volumes.iter_mut().filter(|shared| has_replicas && !shared.read_only) {
        shared.concurrent_writes = true;
    }
    // No request would wake these for the work that depends on them.
    if spec.protocol == Protocol::None || owns_shared_volume {
        spec.regions
            .values_mut()
            .for_each(|scale| *scale = Scale { min: scale.min.min(1), max: scale.max.min(1) });
    } else if !spec.is_external() && spec.site.is_none() {
        // Most of the time, nobody looks at it.
        spec.regions.values_mut().for_each(|scale| *scale = Scale { min: 0, max: scale.max.min(1) });
        spec.sleep_after_ms.get_or_insert(Scaling::SLEEP_AFTER_DEFAULT_MS);
        spec.limits.hold_ms.get_or_insert(Scaling::HOLD_DEFAULT_MS);
    }
}

/// Refuses a new preview with the name of a deleted app. It would get that app's secrets and volumes, and remove them
/// at its end.
pub(crate) fn check_name(change: &Change<'_>, org: &OrgName, app: &AppName) -> Result<(), DeployRejection> {
    if change.get::<App>(AppKey(org, app)).is_some() {
        return Ok(());
    }
    let prefix = format!("{org}/{app}/");
    let remains = [
        ("volumes", change.list::<VolumeSet>(&prefix).iter().any(|set| !set.removing)),
        ("backups", change.list::<Backups>(&prefix).iter().any(|one| !one.removing && !one.kept.is_empty())),
        ("secrets", change.list::<Secret>(&prefix).iter().any(|secret| secret.outlived_app)),
    ];
    let Some((kind, _)) = remains.into_iter().find(|(_, exist)| *exist) else { return Ok(()) };
    Err(DeployRejection::HasOtherData(format!(
        "a deleted app `{app}` has left {kind}, which a preview of that name would take over: choose another name, \
         or remove them with `atoll {kind} remove`"
    )))
}

/// Cuts a preview off from all that is outside of the platform, its external services included.
pub(crate) fn close_egress(app: &mut CompiledApp) {
    for spec in app.services.values_mut() {
        if spec.is_external() {
            spec.allow = vec![AllowRule { from: Vec::new(), http: Vec::new(), grpc: Vec::new() }];
        } else if spec.site.is_none() {
            (spec.egress, spec.egress_by_gateway) = (vec![EgressRule::NONE], false);
            (spec.egress_inspected, spec.egress_fields) = (Vec::new(), Vec::new());
        }
    }
}

/// Refuses an app whose domains let different clients in. On a preview's names, the rules of one would hide the other's.
pub(crate) fn check(app: &CompiledApp) -> Result<(), DeployRejection> {
    let mut guarded = app.hosts.iter().enumerate().filter(|(_, host)| !host.protection.auth.is_empty());
    let Some((_, first)) = guarded.next() else { return Ok(()) };
    let other = guarded
        .find(|(_, host)| host.domains != first.domains && host.protection.auth != first.protection.auth);
    other.map_or(Ok(()), |(i, _)| {
        let message = "a preview has one name for all domains, and these let different clients in: deploy it from a manifest with one `[[host]]`";
        Err(DeployRejection::Invalid(vec![Fault { field: format!("hosts[{i}].protection.auth"), message: message.to_owned() }]))
    })
}

/// Whether a host gives its domains to something else than the app's main service: to an API, or to a response for a
/// retired domain. Its routes would take the preview's only name.
fn is_side_domain(host: &HostSpec, main_service: &ServiceName) -> bool {
    let takes_all = |route: &&RouteSpec| {
        let others = RouteMatch { path: None, ..route.matched.clone() };
        others.is_default() && route.matched.path.as_ref().is_none_or(|path| path.as_str() == "/**")
    };
    host.routes.iter().find(takes_all).is_some_and(|route| {
        // A mirror gets copies, and answers nobody.
        let served = RouteSpec { mirror: None, ..route.clone() };
        served.targets().all(|(service, _)| service != main_service)
    })
}

/// A preview has none of the app's earlier revisions. Its own one gets their requests, and their copies are not sent.
fn keep_own_revisions(route: &mut RouteSpec, services: &BTreeMap<ServiceName, ServiceSpec>) {
    let own = route.to.clone();
    let is_missing = |to: &Option<ServiceName>, select: &Selector| {
        let spec = to.as_ref().or(own.as_ref()).and_then(|to| services.get(to));
        spec.is_some_and(|spec| !select.selects(&spec.labels))
    };
    route.select.take_if(|select| is_missing(&None, select));
    for part in &mut route.split {
        if part.select.take_if(|select| is_missing(&part.to, select)).is_some() {
            part.to = part.to.take().or_else(|| own.clone());
        }
    }
    route
        .mirror
        .take_if(|mirror| mirror.select.as_ref().is_some_and(|select| is_missing(&mirror.to, select)));
}

/// Whether a route sends clients to another host, such as from `www.` to the real app.
fn leads_away(route: &RouteSpec) -> bool {
    route.redirect.as_ref().is_some_and(|redirect| redirect.to.to_string().contains("://"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_select_no_revision_that_a_preview_lacks() {
        let labels = [("version".to_owned(), "v2".to_owned())].into();
        let services =
            [("web".parse().expect("a name"), ServiceSpec { labels, ..ServiceSpec::default() })].into();
        let route = |json: &str| serde_json::from_str::<RouteSpec>(json).expect("a route");
        let mut split = route(
            r#"{"to":"web","split":[{"select":"version = v1","weight":9},{"select":"version = v2","weight":1}],
                "mirror":{"select":"version = v0"}}"#,
        );
        keep_own_revisions(&mut split, &services);
        assert_eq!(
            split,
            route(r#"{"to":"web","split":[{"to":"web","weight":9},{"select":"version = v2","weight":1}]}"#)
        );
    }

    #[test]
    fn a_replicated_writer_of_a_shared_volume_can_have_a_preview() {
        let text = r#"manifest = 2
            app = "a"
            regions.cdg.min = 1
            service.store = { run = ["store"], volume = [{ name = "data" }] }
            service.web = { run = ["web"], regions.cdg.min = 2, volume = [{ name = "data", from = "store" }] }"#;
        let manifest = atoll_manifest::parse(text, "atoll.toml", std::path::Path::new("/"));
        let mut web = manifest.expect("a manifest").compile().services.pop_last().expect("a service").1;
        scale_down(&mut web, false);
        assert!(web.sole_writes().next().is_some_and(|shared| shared.concurrent_writes));
    }

    #[test]
    fn a_static_site_has_no_egress_to_close() {
        let text = "manifest = 1\napp = \"a\"\n[service.web]\nstatic = \"dist\"";
        let app = atoll_manifest::parse(text, "atoll.toml", std::path::Path::new("/"))
            .expect("a manifest")
            .compile();
        let mut closed = app.clone();
        close_egress(&mut closed);
        assert_eq!(closed, app);
    }
}
