//! Holds organizations to their quotas. A quota refuses growth, and never stops what runs.

pub(crate) mod backups;
pub(crate) mod volumes;

pub(crate) use super::over_quota::OverQuota;

use super::over_quota::amount;
use crate::apps::routes::{hosts_of, selected_by};
use crate::state::store::objects::{App, Domain, Job, OrgQuotas, Quotas, Revision, Service};
use crate::state::store::{Change, StoreError};
use atoll_model::tag::PLATFORM_OWNER;
use atoll_model::{AppName, ClusterName, HostSpec, Kind, OrgName, ServiceName, ServiceSpec};
use atoll_wire::record::RequestQuota;
use std::collections::BTreeMap;

/// Every edge and gateway holds all lists, with 21 bytes for an entry.
const ADDRESSES_DEFAULT: u64 = 100_000;
const ADDRESSES_OF_OPERATOR: u64 = 2_000_000;

/// The quotas of an organization, given what the store has for it.
pub(crate) fn of(stored: Option<OrgQuotas>) -> Quotas {
    stored.map(|stored| stored.quotas).unwrap_or_default()
}

/// Replaces an organization's quotas.
pub(crate) fn set(change: &mut Change<'_>, org: &OrgName, quotas: Quotas) -> Result<(), StoreError> {
    match quotas.requests {
        Some(rate) => {
            change.desire(Kind::REQUEST_QUOTA, "", org.as_str(), &RequestQuota { rate: rate.into() });
        }
        None => change.undesire(Kind::REQUEST_QUOTA, "", org.as_str()),
    }
    change.put(&OrgQuotas { org: org.clone(), quotas })
}

/// Removes the quotas of an organization that is removed.
pub(crate) fn forget(change: &mut Change<'_>, org: &OrgName) {
    change.undesire(Kind::REQUEST_QUOTA, "", org.as_str());
    change.remove::<OrgQuotas>(org.as_str());
}

/// `usage` returns what the organization has before and after the change. It is called only if there is a quota.
fn check(
    org: &str,
    what: &'static str,
    most: Option<u64>,
    usage: impl FnOnce() -> (u64, u64),
) -> Result<(), OverQuota> {
    let Some(most) = most else { return Ok(()) };
    let (before, wanted) = usage();
    if wanted > most.max(before) {
        Err(OverQuota::Exceeded { org: org.to_owned(), what, most, wanted })
    } else {
        Ok(())
    }
}

/// Checks a deploy that gives some of an app's services these specifications. With `hosts`, it is the whole app.
pub(crate) fn check_deploy(
    change: &Change<'_>,
    (org, app): (&OrgName, &AppName),
    specs: &BTreeMap<ServiceName, ServiceSpec>,
    hosts: Option<&[HostSpec]>,
) -> Result<(), OverQuota> {
    let (quotas, prefix) = (of(change.get(org.as_str())), format!("{org}/"));
    check(org.as_str(), "apps", quotas.apps, || {
        let apps = change.list::<App>(&prefix);
        (apps.len() as u64, apps.iter().filter(|other| other.app != *app).count() as u64 + 1)
    })?;
    let usage = |measure: &dyn Fn(&ServiceSpec) -> u64| {
        let (replaced, kept): (Vec<_>, Vec<_>) =
            change.list::<Service>(&prefix).into_iter().partition(|service| {
                service.cluster.app == *app
                    && (hosts.is_some() || specs.contains_key(&service.cluster.service))
            });
        let [replaced, kept] =
            [replaced, kept].map(|services| total(&services, |tail| change.get_raw(tail), measure));
        let stored = hosts_of(change, org, app).now;
        let targets =
            hosts.unwrap_or(&stored).iter().flat_map(|host| &host.routes).flat_map(|route| route.targets());
        // Earlier revisions go on for as long as a route selects them.
        let selected = targets.filter_map(|(service, select)| {
            let (select, spec) = select.zip(specs.get(service))?;
            let cluster = ClusterName { org: org.clone(), app: app.clone(), service: service.clone() };
            (!select.selects(&spec.labels)).then(|| selected_by(change, &cluster, select))
        });
        let earlier: BTreeMap<_, _> =
            selected.flatten().map(|revision| (revision.id, revision.spec)).collect();
        (
            kept.saturating_add(replaced),
            specs.values().chain(earlier.values()).map(measure).fold(kept, u64::saturating_add),
        )
    };
    check(org.as_str(), "instances", quotas.instances, || usage(&most_instances))?;
    for (what, most, measure) in [
        ("memory", quotas.memory_bytes, memory as fn(&ServiceSpec) -> u64),
        ("cpu", quotas.cpu_millis, cpu),
        ("disk", quotas.disk_bytes, disk),
    ] {
        check(org.as_str(), what, most, || usage(&measure))?;
        // Programs without a limit could use any amount.
        check(org.as_str(), what, most.map(|_| 0), || {
            usage(&|spec| if measure(spec) == 0 { most_programs(spec) } else { 0 })
        })
        .map_err(|_| OverQuota::Unlimited { org: org.to_string(), what })?;
    }
    if let Some((service, _)) = specs.iter().find(|(_, spec)| spec.microvm && !spec.network_identity) {
        return Err(OverQuota::NoNetworkIdentity { service: service.to_string() });
    }
    check(org.as_str(), "microVMs", quotas.require_microvms.then_some(0), || usage(&outside_microvms))
        .map_err(|_| OverQuota::OutsideMicroVms)?;
    check(org.as_str(), "volumes", quotas.volume_bytes.map(|_| 0), || usage(&volumes::count_unsized))
        .map_err(|_| OverQuota::UnsizedVolume { org: org.to_string() })?;
    quotas.volume_bytes.map_or(Ok(()), |most| volumes::check_deploy(change, (org, app), specs, most))
}

/// Checks the one-off jobs that have not ended, with a new one. They may use each quota once more, so that a migration
/// can run beside instances that fill it. A single job always may.
pub(crate) fn check_jobs(change: &Change<'_>, org: &OrgName) -> Result<(), OverQuota> {
    let quotas = of(change.get(org.as_str()));
    let usage = |measure: fn(&ServiceSpec) -> Option<u64>| {
        let jobs = change
            .list::<Job>(&format!("{org}/"))
            .into_iter()
            .filter(|job| job.end.is_none() && job.due_ms.is_none() && job.deploy.is_none());
        let revisions =
            jobs.filter_map(|job| change.get_raw::<Revision>(&Revision::tail(&job.cluster, &job.revision)));
        let amounts = revisions.filter_map(|revision| measure(&revision.spec));
        amounts.fold((0, 0), |(largest, sum), amount| (amount.max(largest), amount.saturating_add(sum)))
    };
    check(org.as_str(), "memory", quotas.memory_bytes, || usage(|spec| spec.resources.memory_bytes))?;
    check(org.as_str(), "disk", quotas.disk_bytes, || {
        // A job's volumes are temporary, and the quota of volumes does not count them.
        usage(|spec| {
            let sizes = spec.mounted_volumes().filter_map(|volume| volume.size_bytes);
            Some(sizes.fold(spec.container.disk_bytes?, u64::saturating_add))
        })
    })?;
    check(org.as_str(), "cpu", quotas.cpu_millis, || usage(|spec| spec.resources.cpu_millis.map(u64::from)))
}

/// Gives the organization's default `resources` to the services that have none, and `microvm` if it must use those.
/// Returns a warning for each change.
pub(crate) fn apply_defaults(quotas: &Quotas, specs: &mut BTreeMap<ServiceName, ServiceSpec>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, spec) in specs.iter_mut().filter(|(_, spec)| most_programs(spec) > 0) {
        if quotas.require_microvms && !std::mem::replace(&mut spec.microvm, true) {
            warnings.push(format!("`{name}` gets `microvm = true`, which the organization requires"));
        }
        let has_disk = spec.image.is_none() || spec.container.is_writable() || quotas.disk_bytes.is_some();
        let applied = [
            ("memory", fill(&mut spec.resources.memory_bytes, quotas.default_memory_bytes)),
            ("cpu", fill(&mut spec.resources.cpu_millis, quotas.default_cpu_millis).map(u64::from)),
            ("disk", fill(&mut spec.container.disk_bytes, quotas.default_disk_bytes.filter(|_| has_disk))),
        ];
        warnings.extend(applied.into_iter().filter_map(|(key, value)| {
            Some(format!(
                "`{name}` gets the organization's default `resources.{key}` of {}",
                amount(key, value?)
            ))
        }));
    }
    warnings
}

/// Returns the default if the field has taken it.
fn fill<T: Copy>(field: &mut Option<T>, default: Option<T>) -> Option<T> {
    default.filter(|_| field.is_none()).inspect(|value| *field = Some(*value))
}

/// Checks that there is room for a custom domain.
pub(crate) fn check_domain(change: &Change<'_>, org: &OrgName, name: &str) -> Result<(), OverQuota> {
    check(org.as_str(), "domains", of(change.get(org.as_str())).domains, || {
        let mut own = change.list::<Domain>(&format!("{org}/"));
        own.retain(|domain| domain.own);
        (own.len() as u64, own.iter().filter(|other| other.domain != name).count() as u64 + 1)
    })
}

/// Checks the entries in an owner's lists. The platform's may have as many as the first organization's.
pub(crate) fn check_addresses(change: &Change<'_>, owner: &str, usage: (u64, u64)) -> Result<(), OverQuota> {
    let first = OrgName::default_org();
    let org = if owner == PLATFORM_OWNER { first.as_str() } else { owner };
    check(org, "addresses", Some(addresses_max(org, &of(change.get(org)))), || usage)
}

pub(crate) fn addresses_max(org: &str, quotas: &Quotas) -> u64 {
    let is_first = org == OrgName::default_org().as_str();
    quotas.addresses.unwrap_or(if is_first { ADDRESSES_OF_OPERATOR } else { ADDRESSES_DEFAULT })
}

/// The most that services may come to by some measure, so that scaling never meets the quota. Of the revisions
/// that a deploy or a release may end with, the largest counts.
pub(crate) fn total(
    services: &[Service],
    find: impl Fn(&str) -> Option<Revision>,
    measure: impl Fn(&ServiceSpec) -> u64,
) -> u64 {
    let of_service = |service: &Service| {
        let released = service.release.as_ref().map(|release| &release.revision);
        let ids = service.target.iter().chain(&service.current).chain(released);
        let revisions = ids.filter_map(|id| find(&Revision::tail(&service.cluster, id)));
        let selected =
            service.kept.iter().filter(|id| service.pages.iter().all(|pages| pages.revision != **id));
        let selected = selected.filter_map(|id| find(&Revision::tail(&service.cluster, id)));
        let most = |revision: Revision| measure(&revision.spec);
        Some(selected.map(most).fold(revisions.map(most).max()?, u64::saturating_add))
    };
    services.iter().filter_map(of_service).fold(0, u64::saturating_add)
}

pub(crate) fn memory(spec: &ServiceSpec) -> u64 {
    most_programs(spec).saturating_mul(spec.resources.memory_bytes.unwrap_or(0))
}

pub(crate) fn cpu(spec: &ServiceSpec) -> u64 {
    most_programs(spec).saturating_mul(spec.resources.cpu_millis.map_or(0, u64::from))
}

pub(crate) fn disk(spec: &ServiceSpec) -> u64 {
    most_programs(spec).saturating_mul(spec.container.disk_bytes.unwrap_or(0))
}

/// The services, as `APP/SERVICE`, for which `measure` is not 0.
pub(crate) fn services_with(
    services: &[Service],
    find: impl Fn(&str) -> Option<Revision>,
    measure: impl Fn(&ServiceSpec) -> u64,
) -> Vec<String> {
    let counts = |service: &&Service| total(std::slice::from_ref(service), &find, &measure) > 0;
    let name = |Service { cluster, .. }: &Service| format!("{}/{}", cluster.app, cluster.service);
    services.iter().filter(counts).map(name).collect()
}

/// The programs whose files a quota of disk or of volumes does not limit, because they were deployed before it.
pub(crate) fn outside_disk_quotas(quotas: &Quotas, spec: &ServiceSpec) -> u64 {
    let has_unsized_volume = spec.volumes.iter().any(|volume| volume.size_bytes.is_none());
    let is_outside = (quotas.disk_bytes.is_some() && spec.container.disk_bytes.is_none())
        || (quotas.volume_bytes.is_some() && has_unsized_volume);
    if is_outside { most_programs(spec) } else { 0 }
}

pub(crate) fn outside_microvms(spec: &ServiceSpec) -> u64 {
    if spec.microvm { 0 } else { most_programs(spec) }
}

/// A service without instances still runs jobs.
fn most_programs(spec: &ServiceSpec) -> u64 {
    if spec.is_external() || spec.site.is_some() { 0 } else { most_instances(spec).max(1) }
}

pub(crate) fn most_instances(spec: &ServiceSpec) -> u64 {
    spec.regions.values().filter(|_| !spec.is_external()).map(|scale| u64::from(scale.max)).sum()
}
