//! Publishes the desired records of an app.

mod clusters;
pub(super) mod cutover;
mod hosts;
pub(super) mod new_ports;
mod placements;
pub(super) mod private_instances;
mod private_ports;
pub(super) mod undone_rules;

pub(crate) use clusters::publish_region_clusters;
pub(crate) use hosts::{certificate_version, host_version};
pub(crate) use placements::{displace, displace_job, drain, drain_job, place, place_job, republish};

use super::host_names::custom_domains::PublicServices;
use super::host_names::{self, HostNames};
use super::pending::latest_deploy;
use super::{Context, edge_secrets, routes};
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{App, DeployState, Domain, Placement, Revision, Service};
use crate::state::store::{Change, StoreError};
use atoll_model::{AppName, ClusterName, Kind, NodeName, OrgName, RegionName};
use atoll_wire::record::Denial;
use clusters::{cluster, is_open, region_cluster};
use cutover::Cutover;
use hosts::{OfRoutes, certificate, certificate_wish, forget_virtual_hosts, virtual_hosts};
use private_instances::PrivateInstances;
use std::collections::BTreeMap;

/// The version of an app's desired state in each scope that holds a part of it. A node that joins a scope receives all
/// of that scope and nothing of the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PublishedVersions {
    /// The version that edges and gateways must have.
    pub global: u64,
    /// The version that the hosts of each region must have.
    pub regions: BTreeMap<RegionName, u64>,
}

/// Updates the app's desired records to match its services.
pub(crate) fn publish(
    change: &mut Change<'_>,
    context: &Context,
    org: &OrgName,
    app: &AppName,
) -> Result<PublishedVersions, StoreError> {
    let mut services = Vec::new();
    let mut specs = BTreeMap::new();
    let deploy = latest_deploy(change, org, app);
    let is_unscrubbed =
        change.get::<App>(AppKey(org, app)).is_some_and(|app| app.unscrubbed_source().is_some());
    let cutover = Cutover::of(change, deploy.as_ref());
    let private = deploy.as_ref().map(|deploy| PrivateInstances::of(change, deploy)).unwrap_or_default();
    for service in change.list::<Service>(&format!("{org}/{app}/")) {
        // What held before the deploy still holds while it waits for release commands.
        let waits = deploy.as_ref().is_some_and(|deploy| deploy.holds_back(&service.cluster.service));
        let revision = if waits { current_of(change, &service) } else { target_of(change, &service) };
        match revision {
            Some(mut revision) => {
                cutover.apply(&service.cluster.service, &mut revision.spec);
                new_ports::withhold(change, &service.cluster, &mut revision.spec.listeners);
                specs.insert(service.cluster.service.clone(), revision.spec.clone());
                revision.spec.public &= !private.withholds(&service.cluster.service);
                services.push((service, revision));
            }
            None => {
                change.undesire(Kind::CLUSTER, "", &service.cluster.to_string());
                region_cluster(change, context, &service, None);
                forget_virtual_hosts(change, &service, 0);
            }
        }
    }
    let names = HostNames::served(change, &context.zone, (org, app), deploy.as_ref(), &specs)
        .without(|service| private.withholds(service));
    undone_rules::prune(change, org, app)?;
    let mut hosts = routes::hosts_of(change, org, app);
    let (published, mut reached) = (hosts.published(), hosts.reached());
    if let Some(deploy) = &deploy {
        private.divert(deploy, &mut hosts.routing, &hosts.now);
    }
    let serving = deploy.as_ref().filter(|deploy| deploy.state == DeployState::Serving);
    reached.extend(serving.and_then(|deploy| host_names::former_primary(change, deploy)));
    let cookie_key = routes::cookie_key(change, &hosts, org, app)?;
    let mut present = super::domain_ownership::of_app(change, org, app);
    let is_starting = deploy.as_ref().is_some_and(|deploy| deploy.state == DeployState::Running);
    let address = format!("{app}.{}", context.zone);
    let public =
        PublicServices { address, names: &names, specs: &specs, hosts: hosts.all().collect(), is_starting };
    for domain in &mut present {
        let wish = certificate_wish(&hosts.now, &domain.domain);
        let updated = public.assign(Domain { wish, ..domain.clone() });
        if updated != *domain {
            *domain = updated;
            change.put(domain)?;
        }
    }
    // Requests for a custom domain come here once the organization has proven it, and it has a certificate.
    let is_claimed = |domain: &&Domain| super::domain_ownership::is_claimed(domain, |tail| change.get(tail));
    let claimed: Vec<Domain> = present.iter().filter(is_claimed).cloned().collect();
    let protected = hosts.all().filter(|_| !services.is_empty());
    let (mut newest, unused) =
        edge_secrets::publish(change, context.certificates.sealer(), (org, app), protected);
    // COMPAT(3a0bc0ae): a guessed lifetime can share a private file, and serves the pages of earlier deploys.
    let (mut regions, has_heuristic) = (BTreeMap::new(), !host_names::is_manifest_2(&specs));
    for (service, revision) in &mut services {
        routes::keep_selected(change, &hosts, (service, &revision.spec), context.now_ms)?;
        private_ports::note_public_ports(change, &hosts, service)?;
    }
    for (service, revision) in &services {
        let name = &service.cluster.service;
        let has_name = names.of(name).next().is_some();
        let is_public = is_open(&revision.spec, has_name || reached.contains(name));
        newest = newest.max(cluster(change, &context.zone, service, revision, is_public));
        for (region, version) in region_cluster(change, context, service, Some((revision, is_public))) {
            let of_region = regions.entry(region).or_insert(version);
            *of_region = version.max(*of_region);
        }
        let is_its = |other: &&Domain| other.own && other.is_routed() && other.cluster == service.cluster;
        // A service that only routes publish has its own domains for them, and no default address.
        let has_hosts = (has_name || published.contains(name)) && revision.spec.protocol.is_http();
        let own = claimed.iter().filter(|_| has_hosts).filter(is_its);
        let domains: Vec<String> = names.of(name).chain(own.map(|own| &own.domain)).cloned().collect();
        // A public service may run already, because a release or scrub command calls it.
        if domains.is_empty() || is_unscrubbed {
            forget_virtual_hosts(change, service, 0);
        } else {
            let subsets = routes::subsets(change, &hosts, org, app);
            let of_routes =
                OfRoutes { hosts: &hosts, subsets: &subsets, cookie_key: &cookie_key, has_heuristic };
            newest = newest.max(virtual_hosts(change, service, domains, has_name, &of_routes));
        }
        for domain in names.of(name) {
            newest = newest.max(certificate(change, context, service, domain, &hosts.now)?);
        }
    }
    for domain in claimed.iter().filter(|domain| domain.own) {
        // A custom domain stays with the app while no service answers for it.
        let service = &domain.cluster.service;
        let is_served = names.of(service).next().is_some() || published.contains(service);
        match is_served && domain.has_certificate() {
            true => newest = newest.max(certificate_version(change, domain)),
            false => change.undesire(Kind::CERTIFICATE, "", &domain.domain),
        }
    }
    for domain in present.iter().filter(|domain| !domain.own && names.service_of(&domain.domain).is_none()) {
        super::domain_ownership::retire(change, domain)?;
    }
    unused.iter().for_each(|key| change.undesire(Kind::EDGE_SECRET, "", key));
    Ok(PublishedVersions { global: newest, regions })
}

/// Publishes an app anew after a change of its instances, if the rules of an undone deploy may have ended with it.
pub(crate) fn review_undone_rules(
    change: &mut Change<'_>,
    context: &Context,
    ClusterName { org, app, .. }: &ClusterName,
) -> Result<(), StoreError> {
    if change.get::<App>(AppKey(org, app)).is_some_and(|stored| !stored.undone_rules.is_empty()) {
        publish(change, context, org, app)?;
    }
    Ok(())
}

/// Publishes an app anew after the removal of an instance, if rules that were kept for it may have ended.
pub(crate) fn review_removal(
    change: &mut Change<'_>,
    context: &Context,
    removed: &Placement,
) -> Result<(), StoreError> {
    let (cluster, is_outgoing) = (&removed.cluster, |one: &Placement| !undone_rules::is_wanted(change, one));
    let was_last =
        is_outgoing(removed) && !change.list::<Placement>(&format!("{cluster}/")).iter().any(is_outgoing);
    match was_last && change.get::<App>(AppKey(&cluster.org, &cluster.app)).is_some() {
        true => publish(change, context, &cluster.org, &cluster.app).map(drop),
        false => review_undone_rules(change, context, cluster),
    }
}

fn current_of(change: &Change<'_>, service: &Service) -> Option<Revision> {
    let id = service.current.as_ref()?;
    change.get::<Revision>(RevisionKey(&service.cluster, id))
}

pub(crate) fn target_of(change: &Change<'_>, service: &Service) -> Option<Revision> {
    let id = service.target.as_ref()?;
    change.get::<Revision>(RevisionKey(&service.cluster, id))
}

/// Publishes a node's denial everywhere. Hosts receive it in their region's scope.
pub(crate) fn deny(change: &mut Change<'_>, regions: &[RegionName], name: &NodeName, denial: &Denial) {
    change.desire(Kind::DENIAL, "", name.as_str(), denial);
    for region in regions {
        change.desire(Kind::REGION_DENIAL, region.as_str(), name.as_str(), denial);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::state::store::objects::{Placement, PlacementState};
    use crate::testing::{Platform, shop};
    use atoll_wire::record;
    use http::Method;
    use serde_json::{Value, json};

    /// The records of a kind by scope and key, as the store has them.
    pub(super) fn desired<T: atoll_wire::Message + Default>(
        platform: &Platform,
        kind: Kind,
    ) -> BTreeMap<String, T> {
        let all = platform.store.desired().into_iter().filter(|record| record.kind == kind);
        let decode = |body: Vec<u8>| T::decode(body.as_slice()).unwrap();
        all.filter_map(|r| Some((format!("{}:{}", r.scope, r.key), decode(r.body?)))).collect()
    }

    /// `shop` whose `web` calls `api` and another app's, and whose `api` has a rule.
    fn shop_that_calls(region: &str) -> Value {
        let mut app = shop(&[(region, 1)]);
        let mut api = app["services"]["web"].clone();
        api["public"] = json!(false);
        api["protocol"] = json!("grpc");
        api["allow"] = json!([{ "from": ["web", "default/x/y"], "http": ["GET /v1/**"] }]);
        app["services"]["web"]["calls"] = json!(["api", "billing/tax"]);
        app["services"]["api"] = api;
        app
    }

    /// Runs `change` and publishes the app anew.
    async fn republish(platform: &Platform, edit: impl FnOnce(&mut Change<'_>) + Send + 'static) {
        let context = Context { now_ms: 1, ..platform.parts.context.clone() };
        let published = platform.store.change(move |change| {
            edit(change);
            publish(change, &context, &OrgName::default_org(), &"shop".parse().unwrap())
        });
        published.await.unwrap();
    }

    /// Edges wait for a version of the global scope; what hosts alone get has a later one when it is written last.
    #[tokio::test]
    async fn each_scope_has_the_version_of_what_reaches_it() {
        let platform = Platform::start().await;
        let mut app = shop(&[("fra", 1), ("was", 1)]);
        app["services"]["worker"] = app["services"]["web"].clone();
        app["services"]["worker"]["public"] = json!(false);
        assert_eq!(platform.call(Method::PUT, "/v1/apps/shop", None, app).await.0, 202);
        let context = Context { now_ms: 1, ..platform.parts.context.clone() };
        let published = platform.store.change(move |change| {
            publish(change, &context, &OrgName::default_org(), &"shop".parse().unwrap())
        });
        let (published, _) = published.await.unwrap();
        let newest = |scope: &str| {
            let records = platform.store.desired().into_iter().filter(|record| record.scope == scope);
            records.map(|record| record.revision).max().unwrap()
        };
        assert_eq!(published.global, newest(""));
        let regions = ["fra", "was"].map(|region| (region.parse().unwrap(), newest(region)));
        assert_eq!(published.regions, regions.into());
        assert!(newest("was") > newest(""), "the test needs a record of a region to be the last");
    }

    #[tokio::test]
    async fn the_hosts_of_a_region_hear_who_may_call_and_what_is_called() {
        let platform = Platform::start().await;
        let (status, answer) =
            platform.call(Method::PUT, "/v1/apps/shop", None, shop_that_calls("fra")).await;
        assert_eq!(status, 202, "{answer}");

        let policies = desired::<record::RegionCluster>(&platform, Kind::REGION_CLUSTER);
        assert_eq!(policies.keys().collect::<Vec<_>>(), ["fra:default/shop/api", "fra:default/shop/web"]);
        let api = &policies["fra:default/shop/api"];
        assert_eq!((api.public, api.protocol.as_str()), (false, "grpc"));
        assert_eq!(api.allow[0].from, ["default/shop/web", "default/x/y"]);
        assert_eq!(api.allow[0].http, ["GET /v1/**"]);

        let context = platform.parts.context.clone();
        republish(&platform, move |change| {
            let service = change.get_raw::<Service>("default/shop/web").unwrap();
            let revision = target_of(change, &service).unwrap();
            let placement = Placement {
                instance: atoll_model::InstanceId::from_parts(1, 1),
                cluster: service.cluster,
                revision: revision.id,
                region: "fra".parse().unwrap(),
                host: "fra1-host".parse().unwrap(),
                state: PlacementState::Run,
                placed_ms: 1,
                state_ms: 1,
                restart: None,
                volumes: None,
            };
            place(change, &context, &placement, &revision.spec).unwrap();
        })
        .await;
        let placements = desired::<record::Placement>(&platform, Kind::PLACEMENT);
        let calls = &placements.values().next().unwrap().spec.as_ref().unwrap().calls;
        let call =
            |n: usize| (calls[n].variable.as_str(), calls[n].cluster.as_str(), calls[n].protocol.as_str());
        assert_eq!(call(0), ("API_URL", "default/shop/api", "grpc"));
        assert_eq!(call(1), ("BILLING_TAX_URL", "default/billing/tax", "http"), "it is not deployed yet");
    }

    #[tokio::test]
    async fn a_service_that_moves_is_known_in_both_regions_until_its_deploy_has_ended() {
        let platform = Platform::start().await;
        assert_eq!(platform.call(Method::PUT, "/v1/apps/shop", None, shop_that_calls("fra")).await.0, 202);
        let scopes = || {
            let policies = desired::<record::RegionCluster>(&platform, Kind::REGION_CLUSTER);
            policies.into_keys().filter(|key| key.ends_with("/web")).collect::<Vec<_>>()
        };
        republish(&platform, |change| {
            let mut service = change.get_raw::<Service>("default/shop/web").unwrap();
            let mut revision = target_of(change, &service).unwrap();
            service.current = service.target.take();
            revision.id = atoll_model::RevisionId::from_parts(9, 9);
            revision.spec.regions = [("was".parse().unwrap(), atoll_model::Scale { min: 1, max: 1 })].into();
            service.target = Some(revision.id.clone());
            change.put(&revision).unwrap();
            change.put(&service).unwrap();
        })
        .await;
        assert_eq!(scopes(), ["fra:default/shop/web", "was:default/shop/web"]);
        republish(&platform, |change| {
            let mut service = change.get_raw::<Service>("default/shop/web").unwrap();
            service.current.clone_from(&service.target);
            change.put(&service).unwrap();
        })
        .await;
        assert_eq!(scopes(), ["was:default/shop/web"]);
        republish(&platform, |change| {
            let mut service = change.get_raw::<Service>("default/shop/web").unwrap();
            service.target = None;
            change.put(&service).unwrap();
        })
        .await;
        assert_eq!(scopes(), Vec::<String>::new());
    }
}
