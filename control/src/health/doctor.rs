//! Gathers the facts that `atoll_doctor` judges: from nodes, gossip, the store and DNS.

pub(crate) mod apps;
mod backups;
pub(crate) mod dns;
pub(crate) mod paths;

use crate::apps::drains::drained_nodes;
use crate::apps::quotas;
use crate::config::Config;
use crate::domains::domain_dns::DomainDns;
use crate::domains::public_name;
use crate::scheduler::Load;
use crate::state::attach::AskError;
use crate::state::attach::AttachedNodes;
use crate::state::store::Store;
use crate::state::store::objects::{App, CertificateOrder, Org, PlatformDefaults, Quotas};
use crate::state::traffic::Traffic;
use crate::state::world::World;
use crate::tasks::ca::LeadingCa;
use crate::tasks::ca::survey::CertificateStatus;
use crate::tasks::publisher::HeldRemovals;
use atoll_doctor::platform::{Node, NodeQueryResult, Platform};
use atoll_doctor::{Check, Finding, Report, machine};
use atoll_mesh_ca::MeshCa;
use atoll_model::{NodeName, OrgName, ServiceSpec};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Control's version.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Longer than a node waits for its disk.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// What doctor examines. Clones are cheap.
#[derive(Debug, Clone)]
pub(crate) struct Sources {
    pub store: Store,
    pub world: watch::Receiver<Arc<World>>,
    pub attached: AttachedNodes,
    pub traffic: Traffic,
    pub config: Arc<Config>,
    pub settings: Arc<crate::settings::Settings>,
    pub dns: DomainDns,
    pub ca: Arc<MeshCa>,
    pub leading_ca: LeadingCa,
    pub held: HeldRemovals,
    pub backups: Option<crate::tasks::backups::Repositories>,
    pub cluster: crate::state::cluster_status::ClusterStatus,
}

/// Examines all nodes and all apps. Also returns the domains whose DNS is worth a look.
pub(crate) async fn examine(sources: &Sources) -> (Report, Vec<dns::Name>) {
    let apps = apps::examine(sources, String::new()).await;
    let (world, drained) = (sources.world.borrow().clone(), drained_nodes(&sources.store));
    let now_ms = sources.leading_ca.clock.now_ms();
    let (_, standings) = sources.leading_ca.standings(atoll_process::clock::unix_ms());
    let contacts =
        join_all(standings.iter().map(|(node, _)| ask(sources, &node.name, world.is_member(&node.name))))
            .await;
    let load = sources.store.read(|store| Load::read(store, |_| true));
    let nodes = standings.into_iter().zip(contacts).map(|((node, standing), contact)| Node {
        name: node.name.to_string(),
        region: node.region.to_string(),
        roles: node.roles,
        is_drained: drained.contains_key(&node.name),
        instances: apps.on_hosts.get(&node.name).copied().unwrap_or(0),
        reserved_memory_bytes: load.reserved(&node.name).memory_bytes,
        facts: world.nodes.get(&node.name).map(|seen| seen.facts.clone()).unwrap_or_default(),
        certificate_problems: match standing {
            CertificateStatus::Answered { answer, .. } => answer.problems,
            _ => Vec::new(),
        },
        contact,
    });
    let platform = Platform {
        now_ms,
        version: VERSION.to_owned(),
        nodes: nodes.collect(),
        node_certificate_ms: sources.ca.lifetimes().node.as_secs().saturating_mul(1_000),
        root_not_after_ms: sources.ca.status().root_not_after_ms,
        held_removals: sources.held.count(),
        etcd: sources.cluster.seats(),
        is_public: sources
            .config
            .acme
            .as_ref()
            .is_some_and(|acme| acme.directory == atoll_acme::Directory::default()),
        isolates_by_default: sources
            .store
            .get::<PlatformDefaults>(PlatformDefaults::TAIL)
            .unwrap_or_default()
            .isolate_networks,
    };
    let mut report = platform.examine();
    report.findings.extend(apps.findings);
    let (settings, own) = (Arc::clone(&sources.settings), sources.leading_ca.own.clone());
    report.findings.extend(backups::examine(
        &sources.store,
        &sources.config,
        atoll_process::clock::unix_ms(),
    ));
    report.findings.extend(public_name_finding(sources));
    report.findings.extend(unlimited_disk_findings(&sources.store));
    let has_tenants = !sources.store.tails::<Org>("").is_empty();
    let name = sources.config.public_name.as_deref().filter(|_| has_tenants);
    report.findings.extend(name.and_then(|name| same_site_finding(name, &sources.config.zone)));
    report.findings.extend(
        tokio::task::spawn_blocking(move || settings.findings(own.as_str())).await.unwrap_or_default(),
    );
    (report, apps.names)
}

/// Why the API is not served at its public name, if it is not.
fn public_name_finding(sources: &Sources) -> Option<Finding> {
    let name = sources.config.public_name.as_ref()?;
    if public_name::current(&sources.store).as_ref() != Some(name) {
        let summary =
            format!("the API is not served at {name}, because an app has that name; send no tokens there");
        let advice = "choose another where you have set it: with `atoll setup --public-name NAME --overwrite`, or `atoll platform set`";
        return Some(Check::ControlSettings.error(sources.leading_ca.own.as_str(), &summary, advice));
    }
    let order = sources
        .store
        .get::<CertificateOrder>(&public_name::order_tail(name))
        .filter(|_| sources.config.acme.is_some())?;
    Some(atoll_doctor::apps::failed_order(name, &order.error?, order.of_account))
}

/// Names the tenants that could fill a disk which another organization's apps use.
fn unlimited_disk_findings(store: &Store) -> Vec<Finding> {
    let apps = store.tails::<App>("");
    let orgs = BTreeSet::from_iter(apps.iter().filter_map(|tail| Some(tail.split_once('/')?.0)));
    let finding = |org: &&str| {
        let quotas = quotas::of(store.get(*org));
        if quotas.disk_bytes.and(quotas.volume_bytes).is_none() {
            return (*org != OrgName::default_org().as_str()).then(|| {
                Check::Disk.warning(
                    org,
                    "this organization lacks a quota of disk or of volumes, so it can fill a host's disk",
                    &format!("run `atoll orgs quota {org} {}`", Quotas::DISK_EXAMPLE),
                )
            });
        }
        let measure = |spec: &ServiceSpec| quotas::outside_disk_quotas(&quotas, spec);
        let names =
            quotas::services_with(&store.list(&format!("{org}/")), |tail| store.get_raw(tail), measure);
        (!names.is_empty()).then(|| {
            let summary =
                format!("its quotas don't limit {:.300}, which can fill a host's disk", names.join(", "));
            Check::Disk.warning(org, &summary, Quotas::DISK_LIMITS_ADVICE)
        })
    };
    orgs.iter().filter(|_| orgs.len() > 1).filter_map(finding).collect()
}

/// Warns if the apps of tenants share the dashboard's cookie jar.
fn same_site_finding(public_name: &str, zone: &str) -> Option<Finding> {
    format!(".{public_name}").ends_with(&format!(".{zone}")).then(|| {
        Check::ControlSettings.warning(
            public_name,
            "the dashboard is in the apps' zone, so any organization's app can sign its visitors out of it",
            "choose a name under another domain with `atoll platform set public_name=NAME`",
        )
    })
}

async fn ask(sources: &Sources, node: &NodeName, is_alive: bool) -> NodeQueryResult {
    if !is_alive {
        return NodeQueryResult::Gone;
    }
    let clock = &sources.leading_ca.clock;
    let asked_ms = clock.now_ms();
    match sources.attached.read_health(node, ANSWER_TIMEOUT).await {
        Ok(health) => NodeQueryResult::Answered {
            ahead_ms: machine::ahead_ms(health.clock_ms, asked_ms, clock.now_ms()),
            health: health.into(),
        },
        Err(AskError::TooOld(_)) => NodeQueryResult::Outdated,
        Err(error) => NodeQueryResult::Silent(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_public_name_in_the_zone_is_a_warning() {
        let names = ["atoll.apps.example", "apps.example", "atoll.myapps.example"];
        assert_eq!(
            names.map(|name| super::same_site_finding(name, "apps.example").is_some()),
            [true, true, false]
        );
    }
}
