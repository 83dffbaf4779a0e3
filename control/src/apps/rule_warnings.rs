//! Warns of rules that would apply at another time than the code that they belong to, or not at all.

use super::effect::{omits_hosts, standing, standing_hosts, starts_release};
use super::host_names::protections;
use super::pending::gives_way;
use super::{guards, history};
use crate::state::store::Change;
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::{App, Deploy, Revision, Service};
use atoll_model::app::CompiledApp;
use atoll_model::route::RouteSpec;
use atoll_model::{ClusterName, HostSpec, OrgName, Protocol, Selector, ServiceName, ServiceSpec};
use std::collections::{BTreeMap, BTreeSet};

/// The warnings for a deploy of `app`. With `only`, just that service is deployed.
pub(crate) fn of_deploy(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Vec<String> {
    let deployed = app.services.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
    let mut warnings = Vec::from_iter(deployed.clone().filter_map(opaque_port));
    warnings
        .extend(deployed.filter_map(|(name, spec)| super::quorum::separation_warning(org, app, name, spec)));
    warnings.extend(refused_calls(org, app));
    warnings.extend(removed_allow_rules(change, org, app, only));
    let mut replaced = replaced_services(change, org, app);
    replaced.retain(|one| only.is_none_or(|only| *only == one.service.cluster.service));
    let is_replaced = |name: &ServiceName| replaced.iter().any(|one| one.service.cluster.service == *name);
    warnings.extend(super::sentinel::warnings(&app.services, is_replaced));
    let present = change.list::<Service>(&format!("{org}/{}/", app.app));
    let is_new = |name: &ServiceName| present.iter().all(|one| one.cluster.service != *name);
    warnings.extend(super::sentinel::warning_for_new(&app.services, is_new));
    let Some(stored) = change.get::<App>(AppKey(org, &app.app)) else { return warnings };
    warnings.extend(replaced.iter().filter_map(untested_settings));
    warnings.extend(replaced.iter().filter_map(opaque_release));
    warnings.extend(replaced.iter().filter_map(late_opening));
    warnings.extend(replaced.iter().filter_map(changed_identity));
    let may_be_called = |one: &&Replacement<'_>| app.services.len() > 1 || !one.new.allow.is_empty();
    let had_callers = |one: &&Replacement<'_>| present.len() > 1 || !one.old.allow.is_empty();
    let called = replaced.iter().filter(may_be_called);
    warnings.extend(called.clone().filter_map(new_ports_in_release));
    warnings.extend(called.filter(had_callers).filter_map(changed_ports));
    let Some(service) = only else {
        // If the hosts change too, an abort rolls the whole app back.
        let has_new_code =
            |one: &&Replacement<'_>| one.standing.as_ref().is_none_or(|old| !old.runs_like(one.new));
        let is_separate = stored.hosts == app.hosts && replaced.iter().filter(has_new_code).count() > 1;
        let separate = separate_releases(&replaced).filter(|_| is_separate);
        warnings.extend(missing_authorizers(change, org, app).into_iter().chain(separate));
        warnings.extend(super::aliases::move_warnings(change, org, app));
        warnings.extend(stopped_selections(change, org, app));
        warnings.extend(super::interruptions::of_deploy(change, org, app));
        if replaced.iter().any(|one| starts_release(&one.service, one.new)) {
            warnings.extend(new_external_route(&stored, app));
        }
        if !replaced.is_empty() {
            warnings.extend(late_refusal(&stored, app).into_iter().chain(early_change(&stored, app)));
        }
        return warnings;
    };
    if omits_hosts(change, org, app) {
        let omitted = match protections::may_admit_more(&standing_hosts(change, org, &stored), &app.hosts) {
            true => "the protections of the manifest that the app does not have yet",
            false => "the manifest's changes of `[[host]]`",
        };
        warnings
            .push(format!("`{service}` is deployed without {omitted}; to apply them, deploy the whole app"));
    }
    warnings
}

/// Warns of services that no longer have any `[[allow]]` rule.
fn removed_allow_rules(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Vec<String> {
    let mut present = super::quorum::targets(change, org, &app.app);
    present.retain(|name, target| {
        only.is_none_or(|only| only == name)
            && !target.spec.allow.is_empty()
            && app.services.get(name).is_some_and(|next| next.allow.is_empty())
    });
    Vec::from_iter(present.keys().map(|name| {
        format!("{name} loses its `[[allow]]` rules, so every service of the app can call it, its present instances too")
    }))
}

/// Warns of services that call a sibling whose `[[allow]]` rules leave them out. Without any rule, they could call it.
fn refused_calls(org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let cluster = |service: &ServiceName| ClusterName {
        org: org.clone(),
        app: app.app.clone(),
        service: service.clone(),
    };
    let warning = |(name, spec): (&ServiceName, &ServiceSpec)| {
        let allowed = BTreeSet::from_iter(
            spec.allow.iter().flat_map(|rule| &rule.from).map(|from| from.cluster(org, &app.app)),
        );
        let callers = app.services.iter().filter(|(caller, its)| {
            !spec.allow.is_empty()
                && its.calls.iter().any(|target| target.cluster(org, &app.app) == cluster(name))
                && !allowed.contains(&cluster(caller))
        });
        let callers = Vec::from_iter(callers.map(|(caller, _)| caller.as_str())).join("`, `");
        (!callers.is_empty()).then(|| {
            format!("`{name}` refuses the calls of `{callers}`: with `[[allow]]` rules, the app's own services need one too")
        })
    };
    app.services.iter().filter_map(warning).collect()
}

/// Warns of rules for requests on a service whose port number is called as TCP, as after the import of a Compose file.
pub(crate) fn opaque_port((name, spec): (&ServiceName, &ServiceSpec)) -> Option<String> {
    let (port, named) = spec
        .ports
        .iter()
        .find(|(_, one)| Some(one.port) == spec.fixed_port() && one.protocol == Protocol::Tcp)?;
    spec.allow.iter().any(|rule| !rule.http.is_empty() || !rule.grpc.is_empty()).then(|| {
        format!(
            "`ports.{port}` makes calls to {name}:{} opaque TCP, which a rule with `http` or `grpc` refuses: take that \
             entry out of `[service.{name}]`",
            named.port
        )
    })
}

/// Warns of settings that proxies have once for each service, and so only get when a release is promoted.
fn untested_settings(Replacement { service, old, new, .. }: &Replacement<'_>) -> Option<String> {
    let ServiceSpec { limits, balance, traffic, allow, listeners, .. } = ServiceSpec::clone(new);
    let keys = ServiceSpec { limits, balance, traffic, allow, listeners, ..old.clone() }.changed_keys(old);
    (starts_release(service, new) && !keys.is_empty()).then(|| {
        format!(
            "the release of `{}` does not test the change of `{}`, which applies only after its promotion: deploy \
             that change by itself, and watch it",
            service.cluster.service,
            keys.join("`, `")
        )
    })
}

/// Warns that a release's analysis sees little of traffic other than HTTP.
fn opaque_release(Replacement { service, new, .. }: &Replacement<'_>) -> Option<String> {
    let limit = match new.protocol {
        Protocol::Udp => "can't judge datagrams",
        Protocol::Tcp => "notices only connections that the new revision refuses, or ends without a reply",
        _ if new.ports.values().any(|named| named.protocol == Protocol::Udp) => "can't judge datagrams",
        _ => return None,
    };
    (starts_release(service, new) && !new.release.manual).then(|| {
        format!(
            "the release of `{}` {limit}: to judge its replies yourself, use `promote = \"manual\"`",
            service.cluster.service
        )
    })
}

/// Warns of a new route to an external service, which has no sidecar to count its stalls.
fn new_external_route(stored: &App, app: &CompiledApp) -> Option<String> {
    let is_new = |route: &&RouteSpec| stored.hosts.iter().all(|host| !host.routes.contains(route));
    let mut targets =
        app.hosts.iter().flat_map(|host| &host.routes).filter(is_new).flat_map(RouteSpec::targets);
    let (service, _) =
        targets.find(|(name, _)| app.services.get(*name).is_some_and(ServiceSpec::is_external))?;
    Some(format!(
        "the release notices a hang of the external service `{service}` only by its timeouts: keep the route's \
         `timeout.headers` shorter than a step and than clients wait, or use `promote = \"manual\"` and try the route"
    ))
}

/// A deploy does not wait for an earlier revision that its routes select, and a split falls back to any other one.
fn stopped_selections(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> BTreeSet<String> {
    let targets = app.hosts.iter().flat_map(|host| &host.routes).flat_map(RouteSpec::targets);
    let warning = |(name, select): (&ServiceName, Option<&Selector>)| {
        let select =
            select.filter(|select| app.services.get(name).is_some_and(|it| !select.selects(&it.labels)))?;
        let service = change.get_raw::<Service>(&format!("{org}/{}/{name}", app.app))?;
        let selected = super::routes::selected_by(change, &service.cluster, select);
        let runs = |one: &Revision| service.target.iter().chain(&service.kept).any(|id| *id == one.id);
        let number = selected.first().filter(|_| !selected.iter().any(runs))?.number;
        Some(format!(
            "a route selects revision {number} of `{name}`, which must start first: until then, other revisions can get \
             its requests"
        ))
    };
    targets.filter_map(warning).collect()
}

/// A release publishes its service as the present revision has it.
fn late_opening(Replacement { service, standing, new, .. }: &Replacement<'_>) -> Option<String> {
    let old = standing.as_ref()?;
    (new.public && !old.public && starts_release(service, new))
        .then(|| format!("`{}` becomes public only when its release is promoted", service.cluster.service))
}

/// Warns if the abort of one service's release would leave the new code of another in place.
fn separate_releases(replaced: &[Replacement<'_>]) -> Option<String> {
    let first =
        &replaced.iter().find(|one| replaced.len() > 1 && starts_release(&one.service, one.new))?.service;
    Some(format!(
        "each service is released by itself: if `{}` is aborted, the others can keep their new code; `atoll rollback {}` \
         undoes the whole deploy",
        first.cluster.service, first.cluster.app
    ))
}

/// Warns if a revision that is deployed alone once ran behind protections that are gone.
pub(super) fn of_revision(change: &Change<'_>, stored: &App, revision: &Revision) -> Option<String> {
    former_hosts(change, stored, revision).iter().any(|hosts| protections::may_admit_more(&stored.hosts, hosts)).then(|| {
        format!(
            "revision {} came with protections that the app no longer has; to restore them, deploy its manifest",
            revision.number
        )
    })
}

/// The hosts of each earlier version of the app that had a revision. The newest checkpoint comes last.
pub(super) fn former_hosts(change: &Change<'_>, stored: &App, revision: &Revision) -> Vec<Vec<HostSpec>> {
    let checkpoints = history::checkpoints(change, &stored.org, &stored.app).into_iter();
    let replaced = checkpoints.filter(|one| one.services.values().any(|id| *id == revision.id));
    let deploys = stored.past.iter().chain([&stored.deploy]);
    let deploys = deploys.filter_map(|id| change.get::<Deploy>(DeployKey(&stored.org, id)));
    let has_reverted = |deploy: &Deploy| {
        deploy.rollback.iter().flat_map(|rollback| &rollback.reverted).any(|(_, id)| *id == revision.id)
    };
    let reverted = deploys.filter(has_reverted).filter_map(|deploy| deploy.hosts_before);
    reverted.chain(replaced.map(|checkpoint| checkpoint.hosts)).collect()
}

/// A service that gets new code.
struct Replacement<'a> {
    service: Service,
    old: ServiceSpec,
    /// The same as `old`, unless that belongs to a deploy which this one undoes.
    standing: Option<ServiceSpec>,
    new: &'a ServiceSpec,
}

fn replaced_services<'a>(change: &Change<'_>, org: &OrgName, app: &'a CompiledApp) -> Vec<Replacement<'a>> {
    let undone = change.get::<App>(AppKey(org, &app.app)).and_then(|stored| gives_way(change, org, &stored));
    let with_spec = |service: Service| {
        let (old, new) =
            (super::records::target_of(change, &service)?, app.services.get(&service.cluster.service)?);
        (!old.spec.runs_like(new)).then(|| {
            let standing = standing(change, &service, undone.as_ref()).map(|revision| revision.spec);
            Replacement { service, old: old.spec, standing, new }
        })
    };
    change.list::<Service>(&format!("{org}/{}/", app.app)).into_iter().filter_map(with_spec).collect()
}

fn changed_identity(Replacement { service, old, new, .. }: &Replacement<'_>) -> Option<String> {
    let name = &service.cluster.service;
    let paths = match new.image.is_none() && !new.volumes.is_empty() {
        true => ". So does the path of its volumes, so absolute paths that it has stored stop working",
        false => "",
    };
    match (old.network_identity, new.network_identity) {
        (true, false) => Some(format!(
            "`{name}` loses its network identity: its callers come from 127.0.0.1 again, which many servers trust, and its \
             hostname changes{paths}"
        )),
        (false, true) if !old.volumes.is_empty() && new.hostname.is_none() => Some(format!(
            "`{name}` gets a network identity, and its hostname changes: a server that keeps its data under that name, as \
             RabbitMQ does, starts empty. To keep the former name, set `hostname`"
        )),
        _ => None,
    }
}

/// Warns that callers know a service's ports from its previous revision until a release is promoted.
fn new_ports_in_release(Replacement { service, old, new, .. }: &Replacement<'_>) -> Option<String> {
    let before = declared_ports(old);
    let added = Vec::from_iter(declared_ports(new).into_keys().filter(|number| !before.contains_key(number)));
    (!added.is_empty() && starts_release(service, new)).then(|| {
        format!(
            "until the release of `{}` is promoted, calls to its new {} can be refused: change its callers in a later \
             deploy, or deploy this change with the strategy `rolling`",
            service.cluster.service,
            port_list(&added)
        )
    })
}

/// Warns that callers go by a service's new ports as soon as its deploy begins, while its previous instances still serve.
fn changed_ports(Replacement { service, old, new, .. }: &Replacement<'_>) -> Option<String> {
    let (before, after) = (declared_ports(old), declared_ports(new));
    let is_lost = |(number, (_, is_http)): &(&u16, &(Option<&str>, bool))| {
        after.get(number).is_none_or(|(_, speaks_http)| speaks_http != is_http)
    };
    let is_reused = |(number, (name, _)): &(&u16, &(Option<&str>, bool))| {
        after
            .get(number)
            .is_some_and(|(other, _)| other != name && before.values().any(|(own, _)| own == other))
    };
    let changed = before.iter().filter(|port| is_lost(port) || is_reused(port));
    let numbers = Vec::from_iter(changed.map(|(number, _)| *number));
    let crossing = match () {
        () if new.fixed_port().is_none() && before.keys().any(|number| !after.contains_key(number)) => {
            ". Without `port`, calls of other apps to any number reach its main port"
        }
        () if before.iter().any(|port| is_reused(&port)) => {
            ". Without a network identity on both sides, they can reach another of its ports"
        }
        () => "",
    };
    (!numbers.is_empty()).then(|| {
        format!(
            "`{}` gives up its {}, or changes what listens there. Such calls can fail from the start of the deploy, also \
             if that fails{crossing}",
            service.cluster.service,
            port_list(&numbers)
        )
    })
}

fn port_list(numbers: &[u16]) -> String {
    let noun = if numbers.len() == 1 { "port" } else { "ports" };
    format!("{noun} {}", Vec::from_iter(numbers.iter().map(u16::to_string)).join(", "))
}

/// Each number at which a service is called, with its port's name and whether that speaks HTTP.
fn declared_ports(spec: &ServiceSpec) -> BTreeMap<u16, (Option<&str>, bool)> {
    let is_http = spec.protocol.is_http();
    let main =
        spec.fixed_port().into_iter().chain(is_http.then_some(80)).map(|number| (number, (None, is_http)));
    let named =
        spec.ports.iter().map(|(name, one)| (one.port, (Some(name.as_str()), one.protocol.is_http())));
    main.chain(named).collect()
}

/// Warns if new code comes with a changed guard: the previous code serves under it.
fn early_change(stored: &App, app: &CompiledApp) -> Option<String> {
    guards::replaced(&app.hosts, &stored.hosts).map(|guard| {
        format!(
            "the change of {guard} applies at once, also to the previous code; if it lets more clients in, deploy \
             the code first"
        )
    })
}

/// Warns if new code comes with a new route that refuses requests: the code serves before the route applies.
fn late_refusal(stored: &App, app: &CompiledApp) -> Option<String> {
    fn refusals(hosts: &[HostSpec]) -> Vec<&RouteSpec> {
        let routes = hosts.iter().flat_map(|host| &host.routes);
        routes
            .filter(|route| route.respond.as_ref().is_some_and(|own| (401..=404).contains(&own.status)))
            .collect()
    }
    let before = refusals(&stored.hosts);
    refusals(&app.hosts).iter().any(|route| !before.contains(route)).then(|| {
        "a new route refuses requests, but routes apply only once all new instances serve; to keep clients from the \
         new code meanwhile, deploy the route first, or use `[[host.access]]`"
            .to_owned()
    })
}

/// Warns of `forward` to a service that does not run yet, in an app that has clients already.
fn missing_authorizers(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let services = change.list::<Service>(&format!("{org}/{}/", app.app));
    let running: BTreeSet<_> =
        services.iter().filter(|one| one.current.is_some()).map(|one| &one.cluster.service).collect();
    let rules = app.hosts.iter().flat_map(|host| &host.protection.auth);
    let asked: BTreeSet<_> = rules.filter_map(|rule| Some(&rule.forward.as_ref()?.to)).collect();
    let warning = |service| {
        format!(
            "`{service}` does not run yet, so the requests that it decides about get 503 until it does; to avoid that, \
             deploy it before its `[[host.auth]]`"
        )
    };
    asked.difference(&running).filter(|_| !running.is_empty()).map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_for_another_app_must_not_shut_out_a_sibling() {
        let warnings = |rules: &str| {
            let text = format!(
                "manifest = 2\napp = 'shop'\nregions.ams.min = 1\nservice.web = {{ run = ['a'], calls = ['api'] }}\n\
                 service.api.run = ['b']\nservice.worker.run = ['c']\nallow = [{rules}]"
            );
            let app = atoll_manifest::parse(&text, "atoll.toml", "/app".as_ref()).unwrap().compile();
            refused_calls(&OrgName::default_org(), &app).concat()
        };
        assert!(
            warnings("{ to = 'api', from = ['default/crm/web'] }")
                .starts_with("`api` refuses the calls of `web`:")
        );
        assert_eq!(
            ["", "{ to = 'api', from = ['web'] }", "{ to = 'api', from = ['default/shop/web'] }"]
                .map(warnings),
            [""; 3]
        );
    }
}
