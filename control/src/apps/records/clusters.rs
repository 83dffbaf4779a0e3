//! The records of services: for edges and gateways, and for the hosts of each region.

use super::cutover::Cutover;
use super::{current_of, target_of};
use crate::apps::{Context, pending, routes, suspension};
use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Domain, Revision, Secret, Service, VolumeSet};
use atoll_model::site::StaticSite;
use atoll_model::{
    AllowRule, Bundle, ClusterName, Kind, Listener, RegionName, RequestLimits, SecretName, ServiceSpec,
};
use atoll_wire::record;
use std::collections::BTreeSet;

/// Regions where instances of the service may run. Until a deploy has ended, these include the previous revision's.
fn regions_of(change: &Change<'_>, service: &Service, revision: &Revision) -> BTreeSet<RegionName> {
    let current = current_of(change, service);
    let beside = service.kept.iter().chain(service.release.as_ref().map(|release| &release.revision));
    let beside: Vec<Revision> =
        beside.filter_map(|id| change.get::<Revision>(RevisionKey(&service.cluster, id))).collect();
    let all = [Some(revision), current.as_ref()].into_iter().flatten().chain(&beside);
    // An instance follows its volumes to a region that no revision lists.
    let sets = change.list::<VolumeSet>(&format!("{}/", revision.spec.volume_owner(&service.cluster)));
    let locations = sets.iter().filter(|set| !set.removing).flat_map(|set| {
        [set.location()]
            .into_iter()
            .chain(set.active_move().into_iter().flat_map(|now| [now.from.clone(), now.to.clone()]))
    });
    let moved = locations.filter(|at| at.manifest_region.is_some()).map(|at| at.region);
    all.flat_map(|revision| revision.spec.regions.keys().cloned())
        .chain(moved)
        .chain(service.region_map.values().cloned())
        .collect()
}

pub(super) fn cluster(
    change: &mut Change<'_>,
    zone: &str,
    service: &Service,
    revision: &Revision,
    is_public: bool,
) -> u64 {
    let name = service.cluster.to_string();
    if suspension::is_suspended(change, &service.cluster.org) {
        // Its static site, its ports and its external endpoints go with the record.
        let before = change.revision();
        change.undesire(Kind::CLUSTER, "", &name);
        return if change.revision() == before { 0 } else { change.revision() };
    }
    let regions = regions_of(change, service, revision);
    let shares = crate::apps::revision_shares::shares(change, service);
    let body = record::Cluster {
        name: name.clone(),
        public: is_public,
        regions: regions.iter().map(ToString::to_string).collect(),
        protocol: revision.spec.protocol.as_str().to_owned(),
        port: revision.spec.fixed_port().map_or(0, u32::from),
        ports: atoll_wire::named_ports(&revision.spec),
        revision: revision.id.to_string(),
        response_timeout_ms: revision.spec.limits.headers().as_millis() as u64,
        limits: limits_of(revision),
        default_revisions: crate::apps::revision_shares::default_revisions(change, service, &shares),
        shares,
        open_pages: crate::apps::revision_shares::open_pages(change, service, &revision.spec.release),
        balance: balance_of(revision),
        telemetry: revision.spec.telemetry.as_deref().map(record::Telemetry::from),
        traffic: (!revision.spec.traffic.is_default()).then(|| (&revision.spec.traffic).into()),
        outside: external_of(change, revision, service),
        allow: revision
            .spec
            .allow
            .iter()
            .filter(|_| is_public)
            .map(|rule| allow_rule(rule, &service.cluster))
            .collect(),
        app_protocol: revision
            .spec
            .app_protocol
            .map(|protocol| protocol.as_str().to_owned())
            .unwrap_or_default(),
        site: site_of(service, current_of(change, service).as_ref(), revision),
        listeners: listeners_of(change, zone, revision, service).iter().map(record::Listener::from).collect(),
        egress: match revision.spec.egress_by_gateway {
            true => revision.spec.egress_destinations().map(ToString::to_string).collect(),
            false => Vec::new(),
        },
    };
    change.desire(Kind::CLUSTER, "", &name, &body)
}

/// Tells the hosts in the service's regions who may call it, and withdraws that from all other regions. Returns the
/// version that the hosts of each region must have.
pub(super) fn region_cluster(
    change: &mut Change<'_>,
    context: &Context,
    service: &Service,
    revision: Option<(&Revision, bool)>,
) -> Vec<(RegionName, u64)> {
    let name = service.cluster.to_string();
    let regions = revision.map(|(revision, _)| regions_of(change, service, revision)).unwrap_or_default();
    for region in context.regions.all().iter().filter(|region| !regions.contains(*region)) {
        change.undesire(Kind::REGION_CLUSTER, region.as_str(), &name);
    }
    let Some((revision, is_public)) = revision else { return Vec::new() };
    let body = record::RegionCluster {
        name: name.clone(),
        public: is_public,
        protocol: revision.spec.protocol.as_str().to_owned(),
        response_timeout_ms: revision.spec.limits.headers().as_millis() as u64,
        allow: revision.spec.allow.iter().map(|rule| allow_rule(rule, &service.cluster)).collect(),
        limits: limits_of(revision),
        shares: crate::apps::revision_shares::shares(change, service),
        port: revision.spec.fixed_port().map_or(0, u32::from),
        ports: atoll_wire::named_ports(&revision.spec),
        private_ports: super::private_ports::of_service(change, service, &revision.spec),
        udp_ports: udp_ports(change, service),
        sleep_after_ms: 0,
        balance: balance_of(revision),
        telemetry: revision.spec.telemetry.as_deref().map(record::Telemetry::from),
    };
    let mut desire = |region: RegionName| {
        let may_sleep = revision.spec.regions.get(&region).is_some_and(|scale| scale.min == 0);
        let sleep_after_ms = revision.spec.sleep_after_ms.filter(|_| may_sleep).unwrap_or_default();
        let body = record::RegionCluster { sleep_after_ms, ..body.clone() };
        let version = change.desire(Kind::REGION_CLUSTER, region.as_str(), &name, &body);
        (region, version)
    };
    regions.into_iter().map(&mut desire).collect()
}

/// The ports to which `[[udp]]` leads. Those that are not open yet count, so that the deploy can warn of them.
fn udp_ports(change: &Change<'_>, service: &Service) -> Vec<String> {
    let listeners = target_of(change, service).into_iter().flat_map(|target| target.spec.listeners);
    let ports = BTreeSet::from_iter(listeners.filter(|one| one.udp).map(|one| one.target_port));
    ports.into_iter().map(|port| port.map(|name| name.to_string()).unwrap_or_default()).collect()
}

/// The files that edges serve. They change when a deploy is promoted, together with the app's other services.
fn site_of(service: &Service, current: Option<&Revision>, target: &Revision) -> Option<record::Site> {
    let files = |revision: &Revision| {
        let Bundle { digest, size } =
            revision.spec.bundle.clone().filter(|_| revision.spec.site.is_some())?;
        Some(record::Bundle { digest, size })
    };
    let served = current.filter(|current| current.spec.site.is_some()).unwrap_or(target);
    let (site, bundle) = (served.spec.site?, files(served));
    Some(record::Site {
        next: files(target).filter(|next| Some(next) != bundle.as_ref()),
        bundle,
        spa: site.spa,
        keep_assets_ms: match service.withdraws_assets.as_ref() == Some(&served.id) {
            true => 0,
            false => site.keep_assets_ms.unwrap_or(StaticSite::KEEP_ASSETS_MS_DEFAULT),
        },
    })
}

/// Where the service is, if no host runs it.
fn external_of(change: &Change<'_>, revision: &Revision, service: &Service) -> Option<record::Outside> {
    let spec = &revision.spec;
    let version = |name: &SecretName| {
        let secret =
            Secret::of_app(&service.cluster.org, &service.cluster.app, name, |tail| change.get_raw(tail));
        // The versions of an app's secret begin at 1 again, and must differ from those of the organization's.
        secret.map_or(0, |secret| secret.version + secret.app.map_or(0, |_| secret.set_ms))
    };
    spec.is_external().then(|| record::Outside {
        endpoints: spec.endpoints.iter().map(ToString::to_string).collect(),
        allow: spec.allow.iter().map(|rule| allow_rule(rule, &service.cluster)).collect(),
        catalogs: spec.catalogs.iter().map(json).collect(),
        tls: spec.endpoint_tls.as_ref().map(json).unwrap_or_default(),
        // A new value of any of them changes the sum.
        secrets_version: spec.gateway_secrets().map(version).sum(),
    })
}

/// Whether edges send requests or connections there.
pub(super) fn is_open(spec: &ServiceSpec, is_routed: bool) -> bool {
    spec.public || is_routed || !spec.listeners.is_empty()
}

/// The ports of the edges for the service, with the names that the app has.
fn listeners_of(change: &Change<'_>, zone: &str, revision: &Revision, service: &Service) -> Vec<Listener> {
    let ClusterName { org, app, service: name } = &service.cluster;
    let of_platform = format!("{name}--{app}.{zone}");
    let is_own = |name: &String| {
        if *name == of_platform {
            return true;
        }
        let domain = change.get::<Domain>(&format!("{org}/{name}"));
        domain.is_some_and(|domain| {
            domain.cluster.app == *app
                && crate::apps::domain_ownership::is_claimed(&domain, |tail| change.get(tail))
        })
    };
    let named = |listener: &Listener| {
        let sni: Vec<String> = listener.sni.iter().filter(|name| is_own(name)).cloned().collect();
        // Without any of its names, it would get all connections.
        let is_there = !sni.is_empty() || listener.sni.is_empty() || listener.other_names;
        is_there.then(|| Listener { sni, ..listener.clone() })
    };
    revision.spec.listeners.iter().filter_map(named).collect()
}

/// As in the API.
fn json(value: &impl serde::Serialize) -> String {
    // They have nothing that JSON can't hold.
    serde_json::to_string(value).unwrap_or_default()
}

/// The same holds for one that balances as the platform does by default.
fn balance_of(revision: &Revision) -> Option<record::Balance> {
    (!revision.spec.balance.is_default()).then(|| (&revision.spec.balance).into())
}

/// A service without limits of its own has the same record as in version 0.1.
fn limits_of(revision: &Revision) -> Option<record::RequestLimits> {
    let limits = RequestLimits { headers_ms: None, ..revision.spec.limits };
    (!limits.is_default()).then(|| (&limits).into())
}

fn allow_rule(rule: &AllowRule, called: &ClusterName) -> record::AllowRule {
    record::AllowRule {
        from: rule.from.iter().map(|from| from.cluster(&called.org, &called.app).to_string()).collect(),
        http: rule.http.iter().map(ToString::to_string).collect(),
        grpc: rule.grpc.iter().map(ToString::to_string).collect(),
    }
}

/// Publishes again what the hosts of each region must know about services. This updates a store that was written before
/// these records existed; otherwise nothing changes.
pub(crate) fn publish_region_clusters(change: &mut Change<'_>, context: &Context) {
    for service in change.list::<Service>("") {
        let mut revision = target_of(change, &service);
        let ClusterName { org, app, service: name } = &service.cluster;
        if let Some(Revision { spec, .. }) = &mut revision {
            Cutover::of(change, pending::latest_deploy(change, org, app).as_ref()).apply(name, spec);
        }
        let is_routed = routes::hosts_of(change, org, app).reached().contains(name);
        let revision = revision.as_ref().map(|revision| (revision, is_open(&revision.spec, is_routed)));
        region_cluster(change, context, &service, revision);
    }
}
