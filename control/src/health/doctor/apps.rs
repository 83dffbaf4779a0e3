//! Gathers the facts about apps.

use super::Sources;
use super::dns::Name;
use crate::apps::volume_order::VolumeOrder;
use crate::apps::{effective_regions, fencing};
use crate::domains::certificates::{EXPIRING_MS, overdue_ms};
use crate::health::external::regions_of;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{
    Backups, CertificateOrder, Domain, Job, LostVolumes, Placement, PlacementState, Revision, Service,
    StoredCertificate, Verification, VolumeSet,
};
use crate::state::store::{Store, StoredObject};
use crate::state::world::{InstanceState, World};
use crate::tasks::backups::{backup_spec, is_overdue};
use atoll_doctor::Finding;
use atoll_doctor::apps::{self as judge, Certificate};
use atoll_model::{ClusterName, NodeName, Role};
use atoll_process::clock::unix_ms;
use std::collections::{BTreeMap, BTreeSet};

/// Objects that are read at a time.
const PAGE: usize = 1_000;

/// What one pass over the store has found.
#[derive(Debug, Default)]
pub(crate) struct Apps {
    pub findings: Vec<Finding>,
    /// All custom domains, and one name that stands for the platform's zone.
    pub names: Vec<Name>,
    /// The number of instances on each host.
    pub on_hosts: BTreeMap<NodeName, u64>,
    /// The hosts that have instances of a service and don't serve.
    lost_hosts: BTreeMap<ClusterName, BTreeSet<NodeName>>,
}

/// Examines the services whose names start with `prefix`: empty, `org/` or `org/app/`.
pub(crate) async fn examine(sources: &Sources, prefix: String) -> Apps {
    let sources = sources.clone();
    let examined = tokio::task::spawn_blocking(move || {
        let mut apps = Apps::default();
        apps.domains(&sources, &prefix);
        let volumes = apps.instances(&sources, &prefix);
        apps.volumes(&sources, &volumes);
        // The whole platform's report has one finding for all of them.
        let lost = each::<LostVolumes>(&sources.store, &prefix).filter(|lost| {
            !prefix.is_empty() && !sources.store.read(|store| crate::apps::volumes::is_unused(store, lost))
        });
        apps.findings.extend(lost.map(|lost| super::backups::of_lost_volumes(&lost)));
        apps.schedules(&sources, &prefix);
        apps.external_services(&sources, &prefix);
        apps.error_rates(&sources, &prefix);
        apps.backups(&sources, &prefix);
        if let Some(replication) = sources.backups.as_ref().and_then(|backups| backups.replication.as_ref())
            && prefix.is_empty()
        {
            apps.findings.push(judge::backup_folder(replication.problem(&sources.store).as_deref()));
        }
        let folder = sources.config.backups.as_ref().and_then(|backups| backups.folder.as_deref());
        apps.findings.extend(folder.filter(|_| prefix.is_empty()).and_then(super::backups::of_folder));
        apps
    });
    // It is cancelled only when the process ends.
    examined.await.unwrap_or_default()
}

/// The finding for a service without placements, if it has run before and no host could take it now.
fn without_host(store: &Store, world: &World, service: &Service) -> Option<Finding> {
    // A recovery has a finding of its own.
    let is_recovering = !store.tails::<LostVolumes>(&format!("{}/", service.cluster)).is_empty();
    let target = service.target.as_ref().filter(|_| service.current.is_some() && !is_recovering)?;
    let Revision { spec, .. } = store.get(RevisionKey(&service.cluster, target))?;
    let has_instances = !spec.is_external() && spec.site.is_none() && spec.schedule.is_none();
    let wanted = store.read(|store| effective_regions::wanted(store, service, &spec));
    let wanted = wanted.iter().filter(|(_, count)| has_instances && **count > 0);
    let regions: Vec<&str> = wanted.map(|(region, _)| region.as_str()).collect();
    let has_host = world.alive_with(Role::Host).any(|(_, seen)| regions.contains(&seen.region.as_str()));
    (!regions.is_empty() && !has_host).then(|| judge::without_host(&service.cluster, &regions))
}

impl Apps {
    fn domains(&mut self, sources: &Sources, prefix: &str) {
        let (now_ms, mut has_zone) = (sources.leading_ca.clock.now_ms(), false);
        for tail in sources.store.filed_tails::<Domain>(prefix) {
            let Some(domain) = sources.store.get::<Domain>(&tail) else { continue };
            let order = sources.store.get::<CertificateOrder>(&tail);
            let is_refused =
                sources.config.acme.is_some() && order.as_ref().is_some_and(|order| !order.before_ca);
            let is_of_account = order.as_ref().is_some_and(|order| order.of_account);
            let order_error = order.and_then(|order| order.error);
            if let Some(why) =
                order_error.as_ref().filter(|_| is_refused && !domain.own && domain.has_certificate())
            {
                self.findings.push(judge::failed_order(&domain.domain, why, is_of_account));
            }
            self.findings.extend(certificates(&domain, order_error.as_deref(), now_ms));
            if domain.own || !has_zone {
                has_zone |= !domain.own;
                self.names.push(Name::of(&sources.store, &domain));
            }
        }
    }

    fn external_services(&mut self, sources: &Sources, prefix: &str) {
        let world = sources.world.borrow().clone();
        for Service { cluster, target, .. } in each::<Service>(&sources.store, prefix) {
            let revision = target.and_then(|id| sources.store.get::<Revision>(RevisionKey(&cluster, &id)));
            let Some(revision) = revision.filter(|revision| revision.spec.is_external()) else { continue };
            let regions = regions_of(&sources.store, &world, &cluster, &revision.spec);
            let regions: Vec<_> = regions.iter().map(|one| (one.region.as_str(), &one.health)).collect();
            self.findings.extend(atoll_doctor::external::examine(&cluster, &regions));
        }
    }

    fn error_rates(&mut self, sources: &Sources, prefix: &str) {
        for (cluster, requests, failures) in sources.traffic.recent(unix_ms()) {
            if cluster.to_string().starts_with(prefix) {
                let lost_hosts = self.lost_hosts.get(&cluster).into_iter().flatten();
                let lost_hosts: Vec<&str> = lost_hosts.map(NodeName::as_str).collect();
                self.findings.push(judge::error_rate(
                    &cluster,
                    requests,
                    failures,
                    sources.config.alerts.error_percent,
                    &lost_hosts,
                ));
            }
        }
    }

    /// Returns the keys of the volumes that are in use.
    fn instances(&mut self, sources: &Sources, prefix: &str) -> BTreeSet<String> {
        let world = sources.world.borrow().clone();
        let (mut services, mut volumes) = (BTreeMap::<ClusterName, (u64, u64)>::new(), BTreeSet::new());
        let mut fenced = BTreeMap::new();
        for placement in each::<Placement>(&sources.store, prefix) {
            // A fenced instance blocks its successor or its app's removal, also while it is told to drain.
            let cause = fencing::of_placement(&sources.store, &world, &placement);
            let is_fenced = cause.is_some();
            if let Some(cause) = cause {
                fenced.insert(placement.cluster.clone(), cause);
            } else if placement.state != PlacementState::Run {
                continue;
            }
            let state = world.instances.get(&placement.instance).map(|seen| seen.state);
            let fails = matches!(
                state,
                Some(InstanceState::Unhealthy | InstanceState::Exited | InstanceState::Stopped)
            );
            volumes.extend(placement.volumes.map(|set| Backups::tail(&placement.cluster, &set)));
            if !world.hears_from(&placement.host) {
                self.lost_hosts.entry(placement.cluster.clone()).or_default().insert(placement.host.clone());
            }
            let (placed, failing) = services.entry(placement.cluster).or_default();
            *placed += 1;
            *failing += u64::from(fails || is_fenced || !world.is_alive(&placement.host));
            *self.on_hosts.entry(placement.host).or_default() += 1;
        }
        let unplaced =
            each::<Service>(&sources.store, prefix).filter(|one| !services.contains_key(&one.cluster));
        self.findings.extend(unplaced.filter_map(|service| without_host(&sources.store, &world, &service)));
        self.findings.extend(services.iter().map(|(cluster, (placed, failing))| {
            judge::instances(cluster, *placed, *failing, fenced.remove(cluster))
        }));
        volumes
    }

    fn volumes(&mut self, sources: &Sources, in_use: &BTreeSet<String>) {
        let world = sources.world.borrow().clone();
        let mut services = BTreeMap::<ClusterName, (Option<String>, Option<NodeName>)>::new();
        let mut outdated = BTreeSet::new();
        for set in in_use.iter().filter_map(|tail| sources.store.get::<VolumeSet>(tail)) {
            let users =
                crate::apps::volumes::users(sources.store.list(&format!("{}/", set.cluster)), &set.id);
            let missing = crate::apps::volumes::why_missing(&sources.store, &world, &set, &users);
            if crate::apps::volumes::is_outdated(&world, &users) {
                outdated.insert(set.cluster.clone());
            }
            let (first_missing, lost_host) = services.entry(set.cluster).or_default();
            *first_missing = first_missing.take().or(missing);
            if !world.hears_from(&set.host) {
                *lost_host = Some(set.host);
            }
        }
        self.findings.extend(services.iter().map(|(cluster, state)| match state {
            (None, Some(lost_host)) => judge::unreachable_volumes(cluster, lost_host.as_str()),
            (Some(detail), _) if outdated.contains(cluster) => judge::outdated_volumes(cluster, detail),
            (missing, _) => judge::volumes(cluster, missing.as_deref()),
        }));
    }

    fn schedules(&mut self, sources: &Sources, prefix: &str) {
        let world = sources.world.borrow().clone();
        let mut services = BTreeMap::<ClusterName, Option<NodeName>>::new();
        for job in
            each::<Job>(&sources.store, prefix).filter(|job| fencing::is_of_schedule(&sources.store, job))
        {
            let host = fencing::of_schedule(&sources.store, &world, &job);
            let first = services.entry(job.cluster).or_default();
            *first = first.take().or(host);
        }
        self.findings.extend(
            services
                .iter()
                .map(|(cluster, host)| judge::schedule(cluster, host.as_ref().map(NodeName::as_str))),
        );
    }

    /// Examines the volumes that instances have, or get when their service wakes.
    fn backups(&mut self, sources: &Sources, prefix: &str) {
        let store = &sources.store;
        let clusters = BTreeSet::from_iter(each::<VolumeSet>(store, prefix).map(|set| set.cluster));
        let orders = clusters.iter().map(|cluster| store.read(|store| VolumeOrder::read(store, cluster)));
        let sets = orders
            .filter(|order| order.spec.is_some())
            .flat_map(|order| Vec::from_iter(order.active().cloned()));
        let mut services = BTreeMap::<ClusterName, Option<String>>::new();
        let mut warnings = BTreeMap::new();
        // For each service, that of the volumes with the oldest verified backup. A failure counts as the oldest.
        let mut verifications = BTreeMap::<ClusterName, Verification>::new();
        for set in sets {
            let Some(backups) = store.get::<Backups>(&Backups::tail(&set.cluster, &set.id)) else {
                if sources.backups.is_some() && is_overdue(store, &set, None, unix_ms()) {
                    services.insert(
                        set.cluster,
                        Some(format!("volumes {} on {} have no backup yet", set.id, set.host)),
                    );
                }
                continue;
            };
            let wait =
                sources.backups.as_ref().and_then(|storage| storage.queue.borrow().get(&set.id).cloned());
            let delay = wait.filter(|_| is_overdue(store, &set, Some(&backups), unix_ms()));
            let problem = backups
                .problem()
                .or_else(|| delay.map(|reason| format!("a backup is over an hour late: {reason}")));
            let Verification { tried_ms, backup_ms, .. } = backups.verification;
            if tried_ms > 0
                && backups.kept.first().is_some_and(|oldest| backup_ms == 0 || oldest.at_ms <= backup_ms)
                && verifications.get(&backups.cluster).is_none_or(|other| backup_ms < other.backup_ms)
            {
                verifications.insert(backups.cluster.clone(), backups.verification.clone());
            }
            // With `before`, the backup has a dump beside the files in use.
            let lacks_dump = || {
                store
                    .read(|store| backup_spec(store, &set.cluster))
                    .is_some_and(|spec| !atoll_model::BackupSpec::may_dump(&spec.before))
            };
            if let Some(summary) = backups.incompleteness() {
                warnings.insert(set.cluster, judge::incomplete_backup(&backups.cluster, &summary));
            } else if let Some(newest) =
                backups.kept.last().filter(|newest| !newest.warning.is_empty() && lacks_dump())
            {
                warnings.insert(set.cluster, judge::inconsistent_backup(&backups.cluster, &newest.warning));
            }
            let failure = services.entry(backups.cluster).or_default();
            *failure = problem.or_else(|| failure.take());
        }
        self.findings.extend(services.iter().map(|(cluster, failure)| {
            match (failure, warnings.remove(cluster)) {
                (None, Some(warning)) => warning,
                _ => judge::backup(cluster, failure.as_deref()),
            }
        }));
        let mut verifications = Vec::from_iter(verifications);
        verifications.sort_by_key(|(_, last)| last.backup_ms);
        self.findings.extend(verifications.iter().map(|(cluster, last)| {
            match last.restore_test.as_ref().filter(|test| test.healthy != Some(true)) {
                Some(test) => judge::restore_test(cluster, test.healthy.is_some(), &test.cause),
                None => judge::backup_verification(
                    cluster,
                    unix_ms().saturating_sub(last.backup_ms),
                    &last.failure,
                ),
            }
        }));
    }
}

fn certificates(domain: &Domain, order_error: Option<&str>, now_ms: u64) -> Vec<Finding> {
    if !domain.has_certificate() {
        return vec![judge::without_certificate(&domain.domain, order_error)];
    }
    let examine = |site: Option<&str>, stored: &StoredCertificate| {
        let (is_uploaded, not_after_ms) = (site.is_some() || domain.is_uploaded(), stored.not_after_ms);
        let overdue_ms =
            if is_uploaded { not_after_ms.saturating_sub(EXPIRING_MS) } else { overdue_ms(stored) };
        let Domain { domain, cluster, .. } = domain;
        Certificate { domain, site, cluster, not_after_ms, overdue_ms, is_uploaded, order_error }
            .examine(now_ms)
    };
    let earlier_rsa = domain.wanted_rsa().filter(|rsa| rsa.not_after_ms < domain.certificate.not_after_ms);
    let at_sites = domain.sites.iter().map(|(site, stored)| examine(Some(site.as_str()), stored));
    at_sites.chain([examine(None, earlier_rsa.unwrap_or(&domain.certificate))]).collect()
}

/// Reads in pages, so that changes of the store don't wait for the whole pass.
fn each<T: StoredObject>(store: &Store, prefix: &str) -> impl Iterator<Item = T> {
    let first = store.page::<T>(prefix, None, PAGE);
    let pages = std::iter::successors(Some(first), move |page| {
        Some(store.page(prefix, Some(page.next.as_ref()?), PAGE))
    });
    pages.flat_map(|page| page.items)
}
