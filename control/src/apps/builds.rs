//! Starts builds, finds earlier ones, and chooses their hosts. A build is a job of the app's service [`SERVICE`].

use super::jobs;
use super::secret_values::missing;
use crate::scheduler::{Load, Requirements, Runtime, RuntimeNeed, Scheduler, Workload};
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Job, JobBuild, Org, OrgQuotas, Secret};
use crate::state::store::{Change, Store, StoreError};
use crate::state::world::{NodeSeen, World};
use atoll_api_types::builds::BuildRequest;
use atoll_bundle::Digest;
use atoll_model::build::{BuildOrder, SERVICE};
use atoll_model::{
    AppName, ClusterName, ContainerSpec, InstanceId, NodeName, OrgName, RegionName, RevisionId, Role,
    SecretName,
};
use serde_json::json;
use std::collections::BTreeMap;

/// Maximum unfinished builds of an organization.
const OPEN_MAX: usize = 16;
/// Ended builds that are kept of an organization's apps that do not exist.
const ORPHANS_KEPT: usize = 64;
/// Maximum builds that run on a host. While one organization has them all, another gets one more: they may hang.
const OF_HOST_MAX: usize = 2;

/// Why a build was not started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildRefusal {
    #[error("{0}")]
    NoSecret(String),
    #[error("the secret `{0}` is no text, so it can't be a variable of the build")]
    BinarySecret(SecretName),
    #[error(
        "{OPEN_MAX} builds of the organization have not ended yet: wait, or stop some with `atoll jobs stop`"
    )]
    TooMany,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The service whose jobs are the app's builds.
pub(crate) fn cluster(org: &OrgName, app: AppName) -> ClusterName {
    ClusterName { org: org.clone(), app, service: SERVICE.parse().expect("it is a valid name") }
}

/// Describes the build that a request asks for.
pub(crate) fn describe(
    store: &Store,
    ClusterName { org, app, .. }: &ClusterName,
    request: &BuildRequest,
    docker_hub_mirror: Option<&String>,
) -> Result<JobBuild, BuildRefusal> {
    let recipe = request.recipe.clone();
    let version = |name: &SecretName| match Secret::of_app(org, app, name, |tail| store.get_raw(tail)) {
        Some(secret) if secret.is_text => Ok((secret.version, secret.set_ms)),
        Some(_) => Err(BuildRefusal::BinarySecret(name.clone())),
        None => Err(BuildRefusal::NoSecret(missing(app, name))),
    };
    let secrets = recipe.secrets.values().map(version).collect::<Result<Vec<_>, _>>()?;
    let hash = |value: serde_json::Value| Digest::of(value.to_string().as_bytes()).to_string();
    let key = hash(json!([request.source.digest, recipe, secrets]));
    let cache = hash(json!([org, store.get::<Org>(org.as_str()).map(|org| org.id), app]));
    let docker_hub_mirror = docker_hub_mirror.filter(|_| recipe.makes_image).cloned();
    let order = BuildOrder { recipe, cache, is_fresh: request.rebuild, docker_hub_mirror };
    let quotas = super::quotas::of(store.get::<OrgQuotas>(org.as_str()));
    let (least, most) = ContainerSpec::SIZE_BYTES.into_inner();
    Ok(JobBuild {
        service: request.service.clone(),
        key,
        source: request.source.clone(),
        order,
        microvm: quotas.require_microvms,
        disk_bytes: quotas.disk_bytes.map(|bytes| (bytes / 2).clamp(least, most)),
        result: None,
    })
}

/// The latest build with this key that has succeeded.
pub(crate) fn earlier(store: &Store, cluster: &ClusterName, key: &str) -> Option<Job> {
    latest_success(store.list(&format!("{cluster}/")), key)
}

/// The build that has succeeded since [`earlier`] returned `known`.
pub(crate) fn succeeded_since(
    change: &Change<'_>,
    cluster: &ClusterName,
    key: &str,
    known: Option<&InstanceId>,
) -> Option<Job> {
    latest_success(change.list(&format!("{cluster}/")), key).filter(|job| Some(&job.id) != known)
}

fn latest_success(jobs: Vec<Job>, key: &str) -> Option<Job> {
    jobs.into_iter()
        .filter(|job| has_key(job, key) && job.result().is_some())
        .max_by_key(|job| job.created_ms)
}

fn has_key(job: &Job, key: &str) -> bool {
    job.build.as_ref().is_some_and(|build| build.key == key)
}

/// Creates the job, unless the same build is under way.
pub(crate) fn start(
    change: &mut Change<'_>,
    (by, now_ms): (&str, u64),
    cluster: ClusterName,
    build: JobBuild,
    regions: Vec<RegionName>,
) -> Result<Job, BuildRefusal> {
    let of_org =
        change.list::<Job>(&format!("{}/", cluster.org)).into_iter().filter(|job| job.build.is_some());
    let (open, mut ended): (Vec<Job>, Vec<Job>) = of_org.partition(|job| job.end.is_none());
    let is_as_fresh =
        |job: &Job| job.build.as_ref().is_some_and(|own| own.order.is_fresh >= build.order.is_fresh);
    if let Some(same) =
        open.iter().find(|job| job.cluster == cluster && has_key(job, &build.key) && is_as_fresh(job))
    {
        return Ok(same.clone());
    }
    if open.len() >= OPEN_MAX {
        return Err(BuildRefusal::TooMany);
    }
    ended.retain(|job| change.get::<App>(AppKey(&job.cluster.org, &job.cluster.app)).is_none());
    ended.sort_by_key(|job| job.created_ms);
    ended.iter().rev().skip(ORPHANS_KEPT).for_each(|job| jobs::remove(change, job));
    let job = Job {
        id: InstanceId::from_parts(now_ms, rand::random()),
        cluster,
        revision: RevisionId::from_parts(now_ms, rand::random()),
        run: Vec::new(),
        regions,
        deploy: None,
        due_ms: None,
        by: by.to_owned(),
        created_ms: now_ms,
        is_held: false,
        scrub: None,
        place: None,
        end: None,
        is_on_host: false,
        is_stopping: false,
        build: Some(Box::new(build)),
    };
    change.put(&job)?;
    tracing::info!(cluster = %job.cluster, job = %job.id, by, "build created");
    Ok(job)
}

fn hosts_in<'a>(
    world: &'a World,
    regions: &'a [RegionName],
) -> impl Iterator<Item = (&'a NodeName, &'a NodeSeen)> {
    world.alive_with(Role::Host).filter(|(_, seen)| seen.takes_instances() && regions.contains(&seen.region))
}

fn requirements(build: &JobBuild) -> Requirements {
    let runtime = if build.order.recipe.makes_image { Runtime::ImageBuild } else { Runtime::Build };
    Requirements {
        needs: Vec::from_iter(build.microvm.then_some(RuntimeNeed::ProgramVm)),
        ..Requirements::new(runtime)
    }
}

fn has_builder(world: &World, regions: &[RegionName], build: &JobBuild) -> bool {
    hosts_in(world, regions).any(|(name, node)| requirements(build).check(world, name, node).is_ok())
}

/// Whether the build has to wait for the result of the host's probe.
fn awaits_probe(host: &NodeSeen, build: &JobBuild) -> bool {
    build.order.recipe.makes_image && host.facts.host_features.is_some_and(|features| features.probes_builder)
}

/// Why none of the regions' hosts can run the build. `None` also if there are no hosts now.
pub(crate) fn obstacle(world: &World, regions: &[RegionName], build: &JobBuild) -> Option<&'static str> {
    if build.microvm && build.order.recipe.makes_image {
        return Some("the organization must use microVMs, and hosts build no Dockerfiles in those");
    }
    hosts_in(world, regions).next()?;
    let why = match build.order.recipe.makes_image {
        true => {
            "no host builds images: `atoll setup` without --no-containers installs what that takes, and an operator's `atoll doctor` says what fails"
        }
        false if build.microvm => "the organization must use microVMs, and no host runs builds in those",
        false => "no host runs builds: they are of an earlier version, or `host.builds.enabled` is off",
    };
    (!has_builder(world, regions, build)).then_some(why)
}

/// Sorts open jobs, given oldest first, so that organizations take turns at the builders: first the one with the fewest
/// builds under way, and of equals the one whose last start is longest ago.
pub(crate) fn in_fair_order<'a>(jobs: impl Iterator<Item = &'a Job> + Clone) -> Vec<&'a Job> {
    let mut turns = BTreeMap::<&OrgName, (usize, u64)>::new();
    for (job, place) in
        jobs.clone().filter(|job| job.build.is_some()).filter_map(|job| Some((job, job.place.as_ref()?)))
    {
        let (ahead, started_ms) = turns.entry(&job.cluster.org).or_default();
        (*ahead, *started_ms) = (*ahead + usize::from(job.end.is_none()), place.at_ms.max(*started_ms));
    }
    let mut ranked = Vec::from_iter(jobs.map(|job| {
        let turn = turns.entry(&job.cluster.org).or_default();
        let is_queued = job.build.is_some() && job.place.is_none();
        turn.0 += usize::from(is_queued);
        (is_queued.then_some(*turn), job)
    }));
    ranked.sort_by_key(|(turn, _)| *turn);
    ranked.into_iter().map(|(_, job)| job).collect()
}

/// Why a build has no host yet; `None` for any other job.
pub(crate) fn queue_reason(store: &Store, world: &World, job: &Job) -> Option<String> {
    let build = job.build.as_ref().filter(|_| job.place.is_none() && job.end.is_none())?;
    let of_app = store.list::<Job>(&format!("{}/", job.cluster));
    Some(match of_app.iter().find(|other| other.place.is_some() && other.end.is_none()) {
        Some(other) => format!("the app's build {} comes first", other.id),
        None if !has_builder(world, &job.regions, build) => {
            "no host of its regions runs builds now".to_owned()
        }
        None if hosts_in(world, &job.regions).all(|(_, node)| awaits_probe(node, build)) => {
            "the hosts are testing their builders".to_owned()
        }
        None => format!("each host runs {OF_HOST_MAX} builds at a time, and organizations take turns"),
    })
}

/// Where a build can run now.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HostChoice {
    Host(RegionName, NodeName),
    /// It must wait for other builds.
    Busy,
    None,
}

/// Prefers the same host for all builds of an app, since that has its cache. They run one at a time. `running` has the
/// platform's builds with their hosts.
pub(crate) fn choose_host(
    job: &Job,
    build: &JobBuild,
    world: &World,
    running: &[(ClusterName, NodeName)],
) -> HostChoice {
    if !has_builder(world, &job.regions, build) {
        return HostChoice::None;
    }
    let has_room = |name: &NodeName| {
        let orgs =
            Vec::from_iter(running.iter().filter(|(_, host)| host == name).map(|(cluster, _)| &cluster.org));
        let is_monopoly = orgs.iter().all(|org| *org == orgs[0] && **org != job.cluster.org);
        orgs.len() < OF_HOST_MAX + usize::from(is_monopoly)
    };
    // The highest digest wins.
    let rank = |name: &NodeName| {
        let digest = Digest::of(format!("{}/{name}", job.cluster).as_bytes()).to_string();
        !u64::from_str_radix(&digest[..16], 16).unwrap_or(0)
    };
    let mut scheduler = Scheduler::new(world, &Load::default(), |name, node| {
        job.regions.contains(&node.region) && has_room(name) && !awaits_probe(node, build)
    });
    let free = scheduler.place(Workload { affinity: Some(&rank), ..Workload::new(&requirements(build)) });
    match free.ok().filter(|_| running.iter().all(|(cluster, _)| *cluster != job.cluster)) {
        Some(assignment) => HostChoice::Host(assignment.node.region.clone(), assignment.host.clone()),
        None => HostChoice::Busy,
    }
}
