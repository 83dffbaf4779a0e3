//! Checks an app before anything changes. The client checks the manifest; these checks apply to every caller of the
//! API.

mod egress;
mod hosts;
mod images;
mod ineffective;
mod listeners;
mod protection;
mod routes;
mod shared_volumes;
mod templates;

pub(crate) use ineffective::{ineffective_settings, unused_hosts};

use super::Context;
use super::fault::Fault;
use super::record_size::{RECORD_BYTES_MAX, placement_bytes, policy_bytes};
use crate::apps::effect::standing;
use crate::apps::host_names::domain_of;
use crate::state::store::Change;
use crate::state::store::objects::Service;
use atoll_model::app::{CompiledApp, INSTANCES_MAX, LABEL_BYTES_MAX, SERVICES_MAX, SPEC_BYTES_MAX};
use atoll_model::catalog::CATALOGS_MAX;
use atoll_model::external::ENDPOINTS_MAX;
use atoll_model::mesh::CALLS_MAX;
use atoll_model::{
    CallTarget, Check, CheckKind, EndpointTls, OrgName, Protocol, RegionName, ServiceName, ServiceSpec,
};

/// Maximum drain time, ms.
const DRAIN_MS_MAX: u64 = 3_600_000;

/// Finds every fault that needs no look into the store. An app without faults can be deployed.
#[must_use]
pub(crate) fn faults(app: &CompiledApp, context: &Context) -> Vec<Fault> {
    let mut faults = Faults::default();
    if app.services.is_empty() {
        faults.add("services", "an app needs at least one service");
    }
    if app.services.len() > SERVICES_MAX {
        faults.add("services", format!("an app has at most {SERVICES_MAX} services"));
    }
    for (name, spec) in &app.services {
        service(name, spec, context, &mut faults);
    }
    for (name, domain) in domain_of(&app.app, &app.services, &context.zone) {
        if domain.split('.').next().unwrap_or_default().len() > LABEL_BYTES_MAX {
            let message = format!(
                "its host name `{domain}` has a label of more than {LABEL_BYTES_MAX} characters: shorten a name"
            );
            faults.add(format!("services.{name}"), message);
        }
    }
    for (position, (name, spec)) in app.services.iter().filter(|(_, spec)| spec.primary).enumerate() {
        if position > 0 {
            faults.add(format!("services.{name}.primary"), "only one service of an app can be primary");
        } else if !spec.public {
            faults.add(format!("services.{name}.primary"), "a primary service needs `public = true`");
        }
    }
    if let Some((name, key)) = super::start_order::in_cycle(app) {
        let message = format!("`{name}` would wait for itself: take one entry of that cycle out");
        faults.add(format!("services.{name}.{key}"), message);
    }
    images::check_calls(app, &mut faults);
    shared_volumes::check(app, &mut faults);
    hosts::check(&app.hosts, &mut faults);
    routes::check(app, &mut faults);
    protection::check(app, &mut faults);
    faults.0
}

/// Adds the faults that depend on the organization and on what is deployed, such as domains that the app does not have.
#[must_use]
pub(crate) fn all_faults(
    change: &Change<'_>,
    context: &Context,
    org: &OrgName,
    app: &CompiledApp,
) -> Vec<Fault> {
    let mut all = faults(app, context);
    all.extend(foreign_callers(org, app));
    all.extend(unreachable(change, org, app));
    all.extend(
        app.services
            .iter()
            .flat_map(|(name, spec)| super::secret_values::faults(change, org, app, name, spec)),
    );
    all.extend(super::generated_secrets::faults(change, org, app));
    all.extend(hosts::unknown_domains(change, context, org, app));
    all.extend(super::host_names::faults(change, &context.zone, org, app));
    all.extend(routes::unknown_subsets(change, org, app));
    all.extend(protection::missing(change, context, org, app));
    all.extend(shared_volumes::renamed_writers(change, org, app));
    all.extend(listeners::taken(change, context, org, app));
    let world = context.world.borrow().clone();
    all.extend(super::node_support::faults(change, &world, org, app));
    all
}

/// Rejects `allow` rules for callers of other organizations: no sidecar lets these in, so the rule would never apply.
fn foreign_callers(org: &OrgName, app: &CompiledApp) -> Vec<Fault> {
    let of_others = app.services.iter().flat_map(|(name, spec)| {
        let callers = spec.allow.iter().flat_map(|rule| &rule.from).map(|from| from.cluster(org, &app.app));
        callers.filter(|caller| caller.org != *org).map(move |caller| Fault {
            field: format!("services.{name}.allow"),
            message: format!(
                "`{caller}` is of another organization, whose services can never call one of `{org}`: take it out, or make \
                 the service public and call it by its URL"
            ),
        })
    });
    of_others.collect()
}

/// Rejects calls to services that listen on no port.
fn unreachable(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<Fault> {
    let silent = |target: &CallTarget| {
        let called = target.cluster(org, &app.app);
        match called.app == app.app {
            true => app.services.get(&called.service).map(|spec| spec.protocol),
            false => change
                .get::<Service>(&called)
                .and_then(|service| standing(change, &service, None))
                .map(|revision| revision.spec.protocol),
        }
        .is_some_and(|protocol| !protocol.accepts_connections())
    };
    let faults = app.services.iter().flat_map(|(name, spec)| {
        spec.calls.iter().filter(|target| silent(target)).map(move |target| Fault {
            field: format!("services.{name}.calls"),
            message: format!("`{target}` can't be called: it accepts no connections"),
        })
    });
    faults.collect()
}

fn service(name: &ServiceName, spec: &ServiceSpec, context: &Context, faults: &mut Faults) {
    let at = |field: &str| format!("services.{name}.{field}");
    images::check(name, spec, context.now_ms, faults);
    listeners::check(name, spec, faults);
    templates::check(name, spec, faults);
    let mut ports = spec.ports.values().map(|named| named.port).chain(spec.fixed_port());
    if spec.microvm && ports.any(|port| port == ServiceSpec::VM_AGENT_PORT) {
        let port = ServiceSpec::VM_AGENT_PORT;
        faults.add(at("port"), format!("in a microVM, port {port} belongs to Atoll's agent: choose another"));
    }
    if spec.drain_ms > DRAIN_MS_MAX {
        faults.add(at("drain_ms"), "an instance may drain for an hour at most");
    }
    if spec.stop_timeout_ms.is_some_and(|ms| ms > ServiceSpec::STOP_TIMEOUT_MS_MAX) {
        faults.add(at("stop_timeout_ms"), "a program may take an hour at most to stop");
    }
    if spec.min_healthy_ms.is_some_and(|ms| ms > ServiceSpec::MIN_HEALTHY_MS_MAX) {
        faults.add(at("min_healthy_ms"), "a deploy may wait for ten minutes at most");
    }
    if spec.rejoin_ms.is_some_and(|ms| ms > ServiceSpec::REJOIN_MS_MAX) {
        faults.add(at("rejoin_ms"), "an instance may take two minutes at most to rejoin its cluster");
    }
    for (field, fault) in spec.release.faults() {
        faults.add(at(&format!("release.{field}")), fault);
    }
    for (field, fault) in spec.limits.faults() {
        faults.add(at(&format!("limits.{field}")), fault);
    }
    for (field, fault) in spec.traffic.faults() {
        faults.add(at(&format!("traffic.{field}")), fault);
    }
    for (field, fault) in spec.telemetry.iter().flat_map(|telemetry| telemetry.faults()) {
        faults.add(at(&format!("telemetry.{field}")), fault);
    }
    for (field, fault) in spec.balance.faults() {
        faults.add(at(&format!("balance.{field}")), fault);
    }
    let bytes = spec.text_bytes();
    if bytes > SPEC_BYTES_MAX {
        let most = SPEC_BYTES_MAX / 1024;
        let message =
            format!("its command, environment and labels have {bytes} bytes; at most {most} KiB fit");
        faults.add(format!("services.{name}"), message);
    }
    if spec.regions.is_empty() && spec.site.is_none() {
        faults.add(at("regions"), "it runs in no region: name at least one");
    }
    for (region, scale) in &spec.regions {
        let at = at(&format!("regions.{region}"));
        let regions = context.regions.all();
        if !regions.contains(region) {
            let known: Vec<&str> = regions.iter().map(RegionName::as_str).collect();
            faults
                .add(at.clone(), format!("unknown region `{region}`; the regions are {}", known.join(", ")));
        }
        if scale.min > scale.max {
            faults.add(at.clone(), format!("min ({}) is greater than max ({})", scale.min, scale.max));
        }
        if scale.max > INSTANCES_MAX {
            faults.add(at.clone(), format!("max is {INSTANCES_MAX} at most"));
        }
        if scale.max == 0 && spec.schedule.is_none() && !spec.is_external() {
            faults.add(at, "max must be at least 1; leave the region out to run nothing there");
        }
    }
    if spec.port.is_some_and(|port| port < 2 || spec.image.is_some() || spec.is_external()) {
        faults.add(at("port"), "expected a port from 2 to 65535, and only for a program without an image");
    }
    egress::check(name, spec, faults);
    let catalogs = spec.catalogs.iter().enumerate().flat_map(|(index, catalog)| {
        catalog.faults().into_iter().map(move |(field, what)| (format!("catalogs.{index}.{field}"), what))
    });
    let tls = spec.endpoint_tls.iter().flat_map(EndpointTls::faults);
    let tls = tls.map(|(field, what)| (format!("endpoint_tls.{field}"), what));
    let all: Vec<(String, String)> = catalogs.chain(tls).collect();
    for (field, what) in all {
        faults.add(at(&field), what);
    }
    if spec.is_external() {
        let is_run =
            !spec.run.is_empty() || spec.image.is_some() || spec.regions.values().any(|scale| scale.max > 0);
        let are_many = spec.endpoints.len() > ENDPOINTS_MAX || spec.catalogs.len() > CATALOGS_MAX;
        if is_run || are_many || !spec.protocol.accepts_connections() {
            let what = format!(
                "a service with endpoints has at most {ENDPOINTS_MAX} of them and {CATALOGS_MAX} catalogs, a protocol, nothing to run, and no instances"
            );
            faults.add(at("endpoints"), what);
        }
    }
    if let Some(schedule) = &spec.schedule {
        if let Err(error) = schedule.check(context.now_ms) {
            faults.add(at("schedule"), error.to_string());
        }
        if spec.protocol != Protocol::None || spec.regions.values().any(|scale| scale.max > 0) {
            faults.add(
                at("schedule"),
                "a scheduled job has the protocol `none`, and no instances between its runs",
            );
        }
    }
    if spec.checks.len() > Check::COUNT_MAX {
        faults.add(at("checks"), format!("a service has at most {} checks", Check::COUNT_MAX));
    }
    for (i, check) in spec.checks.iter().enumerate().take(Check::COUNT_MAX) {
        check_faults(check, &at(&format!("checks[{i}]")), faults);
        if let Some(why) = spec.check_port_fault(check) {
            faults.add(at(&format!("checks[{i}].port")), why);
        }
    }
    for (port, why) in spec.port_faults() {
        faults.add(at(&port.map_or_else(|| "ports".to_owned(), |port| format!("ports.{port}"))), why);
    }
    if !spec.protocol.accepts_connections() && (spec.public || spec.checks.iter().any(asks_the_main_port)) {
        faults.add(at("protocol"), "it accepts no connections: it can't be public, nor be asked by checks");
    }
    if spec.calls.len() > CALLS_MAX {
        faults.add(at("calls"), format!("a service calls at most {CALLS_MAX} others"));
    }
    // Gossip drops records that are too large. For `allow`, that would leave the previous rules in force.
    let (calls, rules) = (!spec.calls.is_empty(), !spec.allow.is_empty());
    for (field, has, bytes) in [("calls", calls, placement_bytes(spec)), ("allow", rules, policy_bytes(spec))]
    {
        if has && bytes > RECORD_BYTES_MAX {
            let most = RECORD_BYTES_MAX / 1024;
            faults.add(at(field), format!("with it the service has {bytes} bytes; at most {most} KiB fit"));
        }
    }
}

fn asks_the_main_port(check: &Check) -> bool {
    check.port.is_none() && !matches!(check.kind, CheckKind::Exec { .. })
}

fn check_faults(check: &Check, at: &str, faults: &mut Faults) {
    if let CheckKind::Http(http) = &check.kind {
        for (field, what) in http.faults() {
            faults.add(format!("{at}.{field}"), what);
        }
    }
    if let CheckKind::Exec { run } = &check.kind
        && run.first().is_none_or(String::is_empty)
    {
        faults.add(format!("{at}.run"), "there is no program to run");
    }
    let mut within = |field: &str, value: u64, least: u64, most: u64| {
        if !(least..=most).contains(&value) {
            faults.add(format!("{at}.{field}"), format!("{value} is not between {least} and {most}"));
        }
    };
    for (field, value, bounds) in [
        ("every_ms", check.every_ms, Check::EVERY_MS),
        ("timeout_ms", check.timeout_ms, Check::TIMEOUT_MS),
        ("grace_ms", check.grace_ms, Check::GRACE_MS),
    ] {
        within(field, value, *bounds.start(), *bounds.end());
    }
    for (field, value) in [("up", check.up), ("down", check.down)] {
        within(field, value.into(), (*Check::TIMES.start()).into(), (*Check::TIMES.end()).into());
    }
}

#[derive(Debug, Default)]
struct Faults(Vec<Fault>);

impl Faults {
    fn add(&mut self, field: impl Into<String>, message: impl Into<String>) {
        self.0.push(Fault { field: field.into(), message: message.into() });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_variable_of_a_secret_is_no_path() {
        for (variable, count) in [("db-password", 0), ("../key", 1), ("/key", 1), ("..", 1)] {
            let secret = atoll_model::SecretUse { secret: "key".parse().unwrap(), file: false };
            let spec =
                ServiceSpec { secrets: [(variable.to_owned(), secret)].into(), ..ServiceSpec::default() };
            let mut faults = Faults::default();
            templates::check(&"web".parse().unwrap(), &spec, &mut faults);
            assert_eq!(faults.0.len(), count, "{variable}");
        }
    }

    #[test]
    fn a_rule_for_another_organization_is_refused_with_the_reason() {
        let text = |from: &str| {
            format!(
                "manifest = 1\napp = \"shop\"\n[regions]\nfra = {{ min = 1 }}\n[service.api]\nrun = [\"./api\"]\n\
                 [[allow]]\nfrom = [\"{from}\"]\nto = \"api\"\n"
            )
        };
        let faults = |from: &str| {
            let manifest = atoll_manifest::parse(&text(from), "atoll.toml", std::path::Path::new("/"));
            foreign_callers(&"default".parse().unwrap(), &manifest.unwrap().compile())
        };
        assert!(faults("api").is_empty() && faults("default/billing/worker").is_empty());
        let refused = faults("acme/ac/web");
        assert_eq!(refused[0].field, "services.api.allow");
        assert!(refused[0].message.contains("`acme/ac/web` is of another organization"));
    }
}
