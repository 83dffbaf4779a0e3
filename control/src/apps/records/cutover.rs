//! Keeps an app's previous edge ports, privacy and `[[allow]]` rules in force while a deploy still needs them.

use super::undone_rules::is_wanted;
use crate::apps::host_names::{Specs, previous_specs, specs_after};
use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Deploy, DeployState, Placement, Revision, Service};
use atoll_model::{AllowFrom, AllowRule, ClusterName, Listener, ServiceName, ServiceSpec};
use std::collections::BTreeMap;

/// What the records of an app's services keep from before its latest deploy.
#[derive(Default)]
pub(super) struct Cutover {
    previous: Specs,
    wanted: Specs,
    /// The rules that admit outgoing instances, by the service that they call.
    admissions: BTreeMap<ServiceName, Vec<AllowRule>>,
}

impl Cutover {
    pub(super) fn of(change: &Change<'_>, deploy: Option<&Deploy>) -> Self {
        let Some(deploy) = deploy else { return Self::default() };
        let mut cutover = Self { admissions: admissions(change, deploy), ..Self::default() };
        if deploy.state == DeployState::Running {
            cutover.previous = previous_specs(change, &deploy.org, &deploy.app, deploy);
            cutover.wanted = specs_after(change, &deploy.org, &deploy.app, Some(deploy));
        }
        cutover
    }

    /// Turns the specification of a service into the one that is published.
    pub(super) fn apply(&self, name: &ServiceName, spec: &mut ServiceSpec) {
        // The instances that are replaced were not written for visitors: the login may come with the new ones.
        if self.previous.get(name).is_some_and(|previous| !previous.public && !previous.runs_like(spec)) {
            spec.public = false;
        }
        // A port moves at the promotion. Before it, a failure would move it back, and strand what clients have written.
        // It moves at once if its service can't serve it any longer.
        let belongs_to_other = |specs: &Specs, listener: &Listener| {
            let all =
                specs.iter().flat_map(|(owner, spec)| spec.listeners.iter().map(move |one| (owner, one)));
            let mut claims = all.filter(|(owner, one)| *owner != name && one.conflicts(listener));
            claims.any(|(owner, one)| self.wanted.get(owner).is_none_or(|spec| spec.can_serve(one)))
        };
        spec.listeners.retain(|listener| !belongs_to_other(&self.previous, listener));
        for listener in self.previous.get(name).iter().flat_map(|spec| &spec.listeners) {
            if belongs_to_other(&self.wanted, listener) && may_keep(&self.previous[name], spec, listener) {
                spec.listeners.retain(|other| !other.conflicts(listener));
                spec.listeners.push(listener.clone());
            }
        }
        // Without rules, all services of the app may call, and a first rule would end that.
        if !spec.allow.is_empty() {
            let admissions = self.admissions.get(name).into_iter().flatten();
            let missing = Vec::from_iter(admissions.filter(|rule| !is_covered(rule, &spec.allow)).cloned());
            spec.allow.extend(missing);
        }
    }
}

/// Whether a service can have a port until it passes to another. Its new instances were not written for the port: with
/// other settings, they may lack its password.
pub(in crate::apps) fn may_keep(previous: &ServiceSpec, next: &ServiceSpec, listener: &Listener) -> bool {
    let ServiceSpec { bundle, built, program, .. } = previous.clone();
    next.can_serve(listener) && ServiceSpec { bundle, built, program, ..next.clone() }.runs_like(previous)
}

fn is_covered(rule: &AllowRule, rules: &[AllowRule]) -> bool {
    let covers = |other: &AllowRule| rule.from.iter().all(|from| other.from.contains(from));
    rules.iter().any(|other| (&other.http, &other.grpc) == (&rule.http, &rule.grpc) && covers(other))
}

/// Instances that a deploy or its undoing replaces serve until their successors do, with the rules that they came with.
fn admissions(change: &Change<'_>, deploy: &Deploy) -> BTreeMap<ServiceName, Vec<AllowRule>> {
    let cluster = |service: &ServiceName| ClusterName {
        org: deploy.org.clone(),
        app: deploy.app.clone(),
        service: service.clone(),
    };
    let outgoing =
        deploy.services.keys().filter_map(|name| Some((name, outgoing(change, deploy, &cluster(name))?)));
    let outgoing = Vec::from_iter(outgoing);
    let mut admissions: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for side in [Side::From, Side::To] {
        let callers = Vec::from_iter(outgoing.iter().filter(|(_, its)| *its == side).map(|(name, _)| *name));
        for (called, revisions) in
            deploy.services.iter().filter(|(_, one)| one.from != one.to && !callers.is_empty())
        {
            let id = if side == Side::From { &revisions.from } else { &revisions.to };
            let revision =
                id.as_ref().and_then(|id| change.get::<Revision>(RevisionKey(&cluster(called), id)));
            let Some(Revision { spec, .. }) = revision else { continue };
            let everything = AllowRule { from: Vec::new(), http: Vec::new(), grpc: Vec::new() };
            for rule in spec.allow.iter().chain(spec.allow.is_empty().then_some(&everything)) {
                let is_listed = |caller: &&&ServiceName| {
                    let names = |from: &AllowFrom| from.cluster(&deploy.org, &deploy.app) == cluster(caller);
                    spec.allow.is_empty() || rule.from.iter().any(names)
                };
                let from =
                    callers.iter().filter(is_listed).map(|caller| AllowFrom::Sibling((*caller).clone()));
                let rule = AllowRule { from: from.collect(), ..rule.clone() };
                if !rule.from.is_empty() {
                    admissions.entry(called.clone()).or_default().push(rule);
                }
            }
        }
    }
    admissions
}

/// One of the two revisions in a deploy's change of a service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    From,
    To,
}

/// The side of the deploy from which a service still has instances that are to end.
fn outgoing(change: &Change<'_>, deploy: &Deploy, cluster: &ClusterName) -> Option<Side> {
    let revisions = deploy.services.get(&cluster.service).filter(|one| one.from != one.to)?;
    let (target, is_running) = (change.get::<Service>(cluster)?.target, deploy.state == DeployState::Running);
    let is_outgoing = |one: &Placement| (revisions.to.is_none() && is_running) || !is_wanted(change, one);
    if !change.list::<Placement>(&format!("{cluster}/")).iter().any(is_outgoing) {
        return None;
    }
    match &revisions.to {
        None => Some(Side::From),
        to if *to != target => Some(Side::To),
        // Rules name services, not instances: a deploy that is done must have revoked what the service has lost.
        _ => is_running.then_some(Side::From),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use crate::apps::records::tests::desired;
    use crate::testing::{Platform, healthy, shop};
    use atoll_model::Kind;
    use atoll_wire::record;
    use http::Method;
    use serde_json::{Value, json};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    /// A platform that runs `app`, and a switch for whether the instances of `next` become healthy.
    async fn running(app: Value) -> (Platform, Arc<AtomicBool>) {
        let (platform, is_ready) = (Platform::start().await, Arc::new(AtomicBool::new(false)));
        let switch = Arc::clone(&is_ready);
        platform.reconcile(move |placement| {
            match placement.cluster.service.as_str() != "next" || switch.load(Ordering::SeqCst) {
                true => healthy(placement),
                false => record::Instance::default(),
            }
        });
        assert_eq!(platform.ended(&deploy(&platform, app).await).await, "done");
        (platform, is_ready)
    }

    async fn deploy(platform: &Platform, app: Value) -> Value {
        let (status, answer) = platform.call(Method::PUT, "/v1/apps/shop", None, app).await;
        assert_eq!(status, 202, "{answer}");
        answer
    }

    fn app(services: &[(&str, Value)]) -> Value {
        let service = |(name, keys): &(&str, Value)| {
            let mut spec = shop(&[("fra", 1)])["services"]["web"].take();
            (spec["public"], spec["min_healthy_ms"]) = (json!(false), json!(0));
            spec.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
            ((*name).to_owned(), spec)
        };
        json!({ "app": "shop", "services": Value::Object(services.iter().map(service).collect()) })
    }

    fn callers(platform: &Platform) -> Vec<String> {
        let policies = desired::<record::RegionCluster>(platform, Kind::REGION_CLUSTER);
        let from = policies["fra:default/shop/db"].allow.iter().flat_map(|rule| &rule.from);
        from.map(|from| from.replace("default/shop/", "")).collect()
    }

    async fn wait_for_callers(platform: &Platform, wanted: &[&str]) {
        for _ in 0..1_000 {
            if callers(platform) != wanted {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        assert_eq!(callers(platform), wanted);
    }

    #[tokio::test]
    async fn a_replaced_caller_keeps_its_access_until_its_instances_have_ended() {
        let only = |caller: &str| json!({ "allow": [{ "from": [caller] }] });
        for before in [only("web"), json!({})] {
            let (platform, is_ready) = running(app(&[("db", before), ("web", json!({}))])).await;
            let answer = deploy(&platform, app(&[("db", only("next")), ("next", json!({}))])).await;
            assert_eq!(callers(&platform), ["next", "web"]);
            is_ready.store(true, Ordering::SeqCst);
            assert_eq!(platform.ended(&answer).await, "done");
            wait_for_callers(&platform, &["next"]).await;
        }
    }

    #[tokio::test]
    async fn a_caller_that_stays_loses_its_access_at_once_or_with_its_old_code() {
        let (db, next) = (("db", json!({ "allow": [{ "from": ["next"] }] })), ("next", json!({})));
        for (web, meanwhile) in
            [(json!({}), &["next"][..]), (json!({ "env": { "A": "b" } }), &["next", "web"])]
        {
            let (platform, is_ready) = running(app(&[("db", json!({})), ("web", json!({}))])).await;
            let answer = deploy(&platform, app(&[db.clone(), next.clone(), ("web", web)])).await;
            assert_eq!(callers(&platform), meanwhile);
            is_ready.store(true, Ordering::SeqCst);
            assert_eq!(platform.ended(&answer).await, "done");
            assert_eq!(callers(&platform), ["next"]);
        }
    }

    #[tokio::test]
    async fn a_service_with_new_code_becomes_public_only_when_that_serves() {
        let is_served = |platform: &Platform| {
            let is_open = desired::<record::Cluster>(platform, Kind::CLUSTER)[":default/shop/web"].public;
            assert_eq!(is_open, !desired::<record::VirtualHost>(platform, Kind::VIRTUAL_HOST).is_empty());
            is_open
        };
        let with_login = json!({ "public": true, "env": { "PASSWORD": "a" } });
        for (after, is_open_at_once) in [(with_login, false), (json!({ "public": true }), true)] {
            let (platform, is_ready) = running(app(&[("web", json!({}))])).await;
            let answer = deploy(&platform, app(&[("web", after), ("next", json!({}))])).await;
            assert_eq!(is_served(&platform), is_open_at_once);
            is_ready.store(true, Ordering::SeqCst);
            assert_eq!(platform.ended(&answer).await, "done");
            assert!(is_served(&platform));
        }
    }

    #[tokio::test]
    async fn a_port_moves_only_when_its_deploy_can_no_longer_fail() {
        let tcp = json!({ "protocol": "tcp" });
        let open = json!({ "protocol": "tcp", "listeners": [{ "name": "main", "port": 20020 }] });
        let owners = |platform: &Platform| {
            let clusters = desired::<record::Cluster>(platform, Kind::CLUSTER).into_values();
            Vec::from_iter(clusters.filter(|one| one.public && !one.listeners.is_empty()).map(|one| one.name))
        };
        for after in [app(&[("old", tcp), ("next", open.clone())]), app(&[("next", open.clone())])] {
            let (platform, is_ready) = running(app(&[("old", open.clone())])).await;
            let answer = deploy(&platform, after).await;
            assert_eq!(owners(&platform), ["default/shop/old"]);
            is_ready.store(true, Ordering::SeqCst);
            assert_eq!(platform.ended(&answer).await, "done");
            assert_eq!(owners(&platform), ["default/shop/next"]);
        }
    }

    #[tokio::test]
    async fn a_service_that_loses_its_port_does_not_serve_it_with_other_settings() {
        let open = json!({ "protocol": "tcp", "listeners": [{ "name": "main", "port": 20020 }] });
        let (platform, _never_ready) = running(app(&[("old", open.clone())])).await;
        let without_password = json!({ "protocol": "tcp", "env": { "PASSWORD": "" } });
        deploy(&platform, app(&[("old", without_password), ("next", open)])).await;
        let clusters = desired::<record::Cluster>(&platform, Kind::CLUSTER);
        assert!(clusters.values().all(|one| one.listeners.is_empty()), "{clusters:?}");
    }

    #[tokio::test]
    async fn a_new_port_waits_for_the_end_of_earlier_instances() {
        let published = |platform: &Platform| {
            let clusters = desired::<record::Cluster>(platform, Kind::CLUSTER).into_values();
            Vec::from_iter(clusters.flat_map(|one| one.listeners).map(|one| one.advertise))
        };
        let db = |listeners: Value, password: &str| {
            app(&[(
                "db",
                json!({ "protocol": "tcp", "listeners": listeners, "env": { "PASSWORD": password } }),
            )])
        };
        for (before, meanwhile) in [(json!([]), 0), (json!([{ "name": "main", "port": 20021 }]), 1)] {
            let platform = Platform::start().await;
            let (first, is_ready) = (std::sync::OnceLock::new(), Arc::new(AtomicBool::new(false)));
            let switch = Arc::clone(&is_ready);
            platform.reconcile(move |placement| {
                let is_first = *first.get_or_init(|| placement.revision.clone()) == placement.revision;
                if is_first || switch.load(Ordering::SeqCst) {
                    healthy(placement)
                } else {
                    Default::default()
                }
            });
            assert_eq!(platform.ended(&deploy(&platform, db(before, "")).await).await, "done");
            let answer = deploy(&platform, db(json!([{ "name": "main", "port": 20020 }]), "secret")).await;
            assert_eq!(published(&platform).len(), meanwhile);
            is_ready.store(true, Ordering::SeqCst);
            assert_eq!(platform.ended(&answer).await, "done");
            assert_eq!(published(&platform), [""]);
        }
    }

    #[tokio::test]
    async fn a_port_moves_at_once_if_its_service_stops_serving_it() {
        let (tcp, listeners) = (json!({ "protocol": "tcp" }), json!([{ "name": "main", "port": 20020 }]));
        let open = json!({ "protocol": "tcp", "listeners": listeners });
        let (platform, _never_ready) = running(app(&[("old", open.clone()), ("db", tcp)])).await;
        deploy(&platform, app(&[("old", json!({})), ("db", open), ("next", json!({}))])).await;
        let clusters = desired::<record::Cluster>(&platform, Kind::CLUSTER).into_values();
        assert_eq!(
            Vec::from_iter(clusters.filter(|one| !one.listeners.is_empty()).map(|one| one.name)),
            ["default/shop/db"]
        );
    }
}
