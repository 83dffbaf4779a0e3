//! Starts, places and ends jobs.

use super::record_size::{RECORD_BYTES_MAX, placement_bytes};
use super::{Context, records};
use crate::state::caller::Caller;
use crate::state::steady_clock::is_of_wrong_clock;
use crate::state::store::keys::{DeployKey, RevisionKey};
use crate::state::store::objects::{
    Cause, Deploy, Job, JobBuild, JobEnd, JobOutput, JobPlace, KeptLine, Node, Revision, Scrub, Service,
};
use crate::state::store::{Change, Store, StoreError};
use crate::state::world::World;
use atoll_api_types::deploys::FailureCode;
use atoll_model::spec::BuiltFiles;
use atoll_model::{
    ClusterName, InstanceId, NodeName, ObjectId, OrgName, Protocol, RegionName, RevisionId, SecretName,
    SecretUse, ServiceName, ServiceSpec,
};
use std::collections::BTreeMap;

/// Ended jobs that are kept of each service.
const ENDED_KEPT: usize = 20;
/// Ended builds that are kept of each app. Only their results are reused.
const BUILDS_KEPT: usize = 64;
/// Last lines of a release command in the cause of its deploy's failure.
const CAUSE_LINES: usize = 20;
/// Maximum unfinished jobs of a service.
const OPEN_MAX: usize = 100;

/// Why a job was not started or stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JobRefusal {
    #[error("there is no service `{}` in {}; `atoll services` lists them", .0.service, .0.app)]
    NoService(ClusterName),
    #[error(
        "{cluster} does not run in {region}: add it under `[regions]` of its manifest, or leave the region out"
    )]
    NoRegion { cluster: ClusterName, region: RegionName },
    #[error("{0} is a static site, and has nothing in which a job could run")]
    Site(ClusterName),
    #[error("{OPEN_MAX} jobs of {0} have not ended yet: wait for some, or stop them with `atoll jobs stop`")]
    TooMany(ClusterName),
    #[error("there is no job `{0}`; `atoll jobs` lists the last ones")]
    None(InstanceId),
    #[error("job {0} has ended already")]
    Ended(InstanceId),
    #[error("the command and the service's environment have {0} bytes together; at most {most} KiB fit: put what is long into a file", most = RECORD_BYTES_MAX / 1024)]
    TooLong(usize),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// What a job is to run, and where.
#[derive(Debug, Clone, Default)]
pub(crate) struct JobParameters {
    /// The command; empty: that of the service.
    pub run: Vec<String>,
    /// Only in this region.
    pub region: Option<RegionName>,
    /// The time of the schedule.
    pub due_ms: Option<u64>,
    /// The deploy that waits for it, and the revision that it deploys.
    pub deploy: Option<(ObjectId, RevisionId)>,
    /// Whether it waits for [`start_held`].
    pub is_held: bool,
    /// Set if the deploy waits for the scrub command.
    pub scrub: Option<Scrub>,
}

/// Creates a job, with the service's current revision unless a deploy waits for it. It is placed later.
pub(crate) fn start(
    change: &mut Change<'_>,
    now_ms: u64,
    by: Option<&Caller>,
    cluster: &ClusterName,
    wish: JobParameters,
) -> Result<Job, JobRefusal> {
    let service = change.get::<Service>(cluster);
    let region_map = service.as_ref().map(|service| service.region_map.clone()).unwrap_or_default();
    let (deploy, deployed) = wish.deploy.unzip();
    let id = deployed.or_else(|| service.and_then(|service| service.current.or(service.target)));
    let revision = id.and_then(|id| change.get::<Revision>(RevisionKey(cluster, &id)));
    let revision = revision.ok_or_else(|| JobRefusal::NoService(cluster.clone()))?;
    if revision.spec.site.is_some() {
        return Err(JobRefusal::Site(cluster.clone()));
    }
    let mut regions: Vec<RegionName> =
        revision.spec.regions.keys().map(|region| region_map.get(region).unwrap_or(region).clone()).collect();
    if let Some(region) = wish.region {
        if !regions.contains(&region) {
            return Err(JobRefusal::NoRegion { cluster: cluster.clone(), region });
        }
        regions = vec![region];
    }
    if change.list::<Job>(&format!("{cluster}/")).iter().filter(|job| job.may_run()).count() >= OPEN_MAX {
        return Err(JobRefusal::TooMany(cluster.clone()));
    }
    let job = Job {
        id: InstanceId::from_parts(now_ms, rand::random()),
        cluster: cluster.clone(),
        revision: revision.id,
        run: wish.run,
        regions,
        deploy,
        due_ms: wish.due_ms,
        by: by.map(|caller| caller.name.clone()).unwrap_or_default(),
        created_ms: now_ms,
        is_held: wish.is_held,
        scrub: wish.scrub,
        place: None,
        end: None,
        is_on_host: false,
        is_stopping: false,
        build: None,
    };
    let bytes = placement_bytes(&spec_of(&job, &revision.spec));
    if bytes > RECORD_BYTES_MAX {
        return Err(JobRefusal::TooLong(bytes));
    }
    change.put(&job)?;
    tracing::info!(%cluster, job = %job.id, by = job.by, "job created");
    Ok(job)
}

/// Lets a release command start, or the instances of a service without one: the services that it needs serve.
pub(crate) fn start_held(
    change: &mut Change<'_>,
    context: &Context,
    org: &OrgName,
    deploy: &ObjectId,
    service: &ServiceName,
) -> Result<(), StoreError> {
    let Some(mut deploy) = super::running(change, org, deploy) else { return Ok(()) };
    deploy.needs.remove(service);
    change.put(&deploy)?;
    let tail = deploy.waits_for.get(service).map(|id| format!("{org}/{}/{service}/{id}", deploy.app));
    match tail.and_then(|tail| change.get::<Job>(&tail)) {
        Some(job) => change.put(&Job { is_held: false, ..job }),
        // The service is no longer held back, so its callers need its new records.
        None => records::publish(change, context, org, &deploy.app).map(drop),
    }
}

/// Assigns a job to a host.
pub(crate) fn place(
    change: &mut Change<'_>,
    context: &Context,
    job: &Job,
    place: JobPlace,
) -> Result<(), StoreError> {
    let Some(mut job) = change.get::<Job>(&job.tail()).filter(|job| job.end.is_none()) else { return Ok(()) };
    let spec = match &job.build {
        Some(build) => Some(spec_of_build(build)),
        None => {
            change.get::<Revision>(RevisionKey(&job.cluster, &job.revision)).map(|of| spec_of(&job, &of.spec))
        }
    };
    let Some(spec) = spec else {
        let why = "its revision is not kept any more".to_owned();
        let failed = JobEnd { at_ms: place.at_ms, status: -1, why, ..JobEnd::default() };
        return end(change, context, &job, failed, Vec::new());
    };
    tracing::info!(cluster = %job.cluster, job = %job.id, host = %place.host, "placing a job");
    (job.place, job.is_on_host) = (Some(place), true);
    change.put(&job)?;
    if let Some(placement) = job.as_placement() {
        records::place_job(change, context, &placement, &spec, job.build.as_ref().map(|build| &build.order));
    }
    Ok(())
}

/// A host runs its builder instead of `run`. Older hosts refuse `built`.
fn spec_of_build(build: &JobBuild) -> ServiceSpec {
    let variable = |(name, secret): (&String, &SecretName)| {
        (name.clone(), SecretUse { secret: secret.clone(), file: false })
    };
    ServiceSpec {
        run: vec!["false".to_owned()],
        protocol: Protocol::None,
        bundle: Some(build.source.clone()),
        built: Some(BuiltFiles::default()),
        microvm: build.microvm,
        container: atoll_model::ContainerSpec { disk_bytes: build.disk_bytes, ..Default::default() },
        secrets: build.order.recipe.secrets.iter().map(variable).collect(),
        ..ServiceSpec::default()
    }
}

/// What a host is to run. The words of a command of its own stay as they are; hosts take `$$` for a `$`.
fn spec_of(job: &Job, of: &ServiceSpec) -> ServiceSpec {
    let command = match job.run.as_slice() {
        [] => job.deploy.as_ref().map(|_| job.command_in(of).to_vec()),
        own => Some(own.iter().map(|word| word.replace('$', "$$")).collect()),
    };
    let (mut run, mut container) = (of.run.clone(), of.container.clone());
    match command {
        // As with `docker compose run`, the entrypoint gets the command.
        Some(command) if container.has_entrypoint_or_args() => container.args = Some(command),
        Some(command) => run = command,
        None => {}
    }
    ServiceSpec {
        run,
        container,
        protocol: Protocol::None,
        port: None,
        ports: BTreeMap::new(),
        public: false,
        checks: Vec::new(),
        labels: BTreeMap::new(),
        // It may run on any host, and gets empty volumes there.
        volumes: of.mounted_volumes().collect(),
        shared_volumes: Vec::new(),
        // It has no requests to finish.
        drain_ms: 0,
        restart: atoll_model::RestartPolicy::default(),
        ..of.clone()
    }
}

/// Keeps how a job ended. A deploy that waits for it goes on, or fails.
pub(crate) fn end(
    change: &mut Change<'_>,
    context: &Context,
    job: &Job,
    end: JobEnd,
    output: Vec<KeptLine>,
) -> Result<(), StoreError> {
    let Some(mut job) = change.get::<Job>(&job.tail()).filter(|job| job.end.is_none()) else { return Ok(()) };
    tracing::info!(
        cluster = %job.cluster, job = %job.id, status = end.status, signal = end.signal, why = end.why, "job ended"
    );
    let at_ms = end.at_ms;
    job.end = Some(end.clone());
    change.put(&job)?;
    keep_output(change, &job, output.clone())?;
    if job.volumes().is_some() {
        // An instance waits for them.
        leave_host(change, &job)?;
    }
    tell_deploy(change, context, &job, &end, output)?;
    if let (Some(due_ms), Some(mut service)) = (job.due_ms, change.get::<Service>(&job.cluster)) {
        // Times that passed during the job are skipped.
        let followed_ms = due_ms.max(at_ms);
        service.scheduled_ms =
            service.scheduled_ms.filter(|ms| !is_of_wrong_clock(*ms, followed_ms)).max(Some(followed_ms));
        change.put(&service)?;
    }
    let mut ended = change.list::<Job>(&format!("{}/", job.cluster));
    ended.retain(|other| !other.may_run() && other.id != job.id);
    ended.sort_by_key(|job| job.end.as_ref().map(|end| end.at_ms));
    let surplus =
        (ended.len() + 1).saturating_sub(if job.build.is_some() { BUILDS_KEPT } else { ENDED_KEPT });
    ended.iter().take(surplus).for_each(|job| remove(change, job));
    Ok(())
}

/// Stores the last lines of a job, unless it has none or was removed meanwhile.
pub(crate) fn keep_output(
    change: &mut Change<'_>,
    job: &Job,
    lines: Vec<KeptLine>,
) -> Result<(), StoreError> {
    if lines.is_empty() || change.get::<Job>(&job.tail()).is_none() {
        return Ok(());
    }
    change.put(&JobOutput { job: job.tail(), lines })
}

/// Tells the deploy that waits for a job how that ended.
fn tell_deploy(
    change: &mut Change<'_>,
    context: &Context,
    job: &Job,
    end: &JobEnd,
    output: Vec<KeptLine>,
) -> Result<(), StoreError> {
    let org = &job.cluster.org;
    let waiting = job.deploy.as_ref().and_then(|id| change.get::<Deploy>(DeployKey(org, id)));
    let Some(mut deploy) = waiting.filter(|deploy| !deploy.state.is_final()) else { return Ok(()) };
    deploy.waits_for.retain(|_, id| *id != job.id);
    change.put(&deploy)?;
    if end.status == 0 && end.signal == 0 {
        records::publish(change, context, org, &deploy.app)?;
        return Ok(());
    }
    let how = match (end.why.as_str(), end.signal) {
        ("", 0) => format!("exited with status {}", end.status),
        ("", signal) => format!("was ended by signal {signal}"),
        (why, _) => format!("has no result: {why}"),
    };
    let code = match &job.scrub {
        // The command may be sound: its host was lost, or somebody stopped it. That is no cancelled deploy.
        _ if !end.why.is_empty() && end.code != Some(FailureCode::Program) => {
            end.code.filter(|code| *code != FailureCode::Cancelled).unwrap_or_default()
        }
        Some(_) => FailureCode::ScrubCommand,
        None => FailureCode::ReleaseCommand,
    };
    let cause = Cause {
        code,
        message: format!("its {} command {how}", if job.scrub.is_some() { "scrub" } else { "release" }),
        service: Some(job.cluster.service.clone()),
        exit_status: (end.why.is_empty() && end.signal == 0).then_some(end.status),
        signal: (end.signal != 0).then_some(end.signal),
        output: output.iter().rev().take(CAUSE_LINES).rev().map(|line| line.line.clone()).collect(),
        ..Cause::default()
    };
    super::fail(change, context, org, &deploy.id, cause, output)
}

/// Stops the release commands of a deploy that is undone.
pub(super) fn cancel(change: &mut Change<'_>, deploy: &Deploy) -> Result<(), StoreError> {
    for (service, id) in &deploy.waits_for {
        let tail = format!("{}/{}/{service}/{id}", deploy.org, deploy.app);
        let Some(job) = change.get::<Job>(&tail).filter(|job| job.end.is_none()) else { continue };
        let why = "its deploy was ended".to_owned();
        let end =
            JobEnd { at_ms: job.created_ms, status: -1, signal: 0, why, code: Some(FailureCode::Cancelled) };
        stop_program(change, Job { end: Some(end), ..job })?;
    }
    Ok(())
}

/// Ends a job that has no result, and stops its program. `why` says who or what has ended it.
pub(crate) fn stop(
    change: &mut Change<'_>,
    context: &Context,
    job: &Job,
    code: FailureCode,
    why: String,
    output: Vec<KeptLine>,
) -> Result<(), StoreError> {
    let Some(job) = change.get::<Job>(&job.tail()).filter(|job| job.end.is_none()) else { return Ok(()) };
    // First, so that a deploy that fails with the job does not remove its record.
    stop_program(change, job.clone())?;
    end(
        change,
        context,
        &job,
        JobEnd { at_ms: context.now_ms, status: -1, signal: 0, why, code: Some(code) },
        output,
    )?;
    collect_removed_service(change, &job)
}

/// Stores a job, and has its host stop the program. Builds may overlap, and volumes have a lock, so neither waits for the
/// host's confirmation.
fn stop_program(change: &mut Change<'_>, job: Job) -> Result<(), StoreError> {
    let placement = job.as_placement().filter(|_| job.build.is_none() && job.volumes().is_none());
    let job = Job { is_stopping: placement.is_some(), ..job };
    change.put(&job)?;
    match placement {
        Some(placement) => records::drain_job(change, &placement),
        None => leave_host(change, &job)?,
    }
    Ok(())
}

/// Takes a job that has ended from its host. Nothing waits for its program any more.
pub(crate) fn release(change: &mut Change<'_>, job: &Job) -> Result<(), StoreError> {
    leave_host(change, job)?;
    collect_removed_service(change, job)
}

/// A removed service stays for as long as one of its jobs may run.
fn collect_removed_service(change: &mut Change<'_>, job: &Job) -> Result<(), StoreError> {
    match change.get::<Service>(&job.cluster) {
        Some(service) if service.is_removed() => super::collect(change, &job.cluster.org, &job.cluster.app),
        _ => Ok(()),
    }
}

/// Removes a job from its host, which ends it if it still runs.
fn leave_host(change: &mut Change<'_>, job: &Job) -> Result<(), StoreError> {
    let Some(mut job) = change.get::<Job>(&job.tail()) else { return Ok(()) };
    if let Some(placement) = job.as_placement() {
        records::displace_job(change, &placement);
    }
    (job.is_on_host, job.is_stopping) = (false, false);
    change.put(&job)
}

pub(super) fn remove(change: &mut Change<'_>, job: &Job) {
    if let Some(placement) = job.as_placement() {
        records::displace_job(change, &placement);
    }
    change.remove::<JobOutput>(&job.tail());
    change.remove::<Job>(&job.tail());
}

/// Removes every job of an app or service, and what still runs of them.
pub(crate) fn forget(change: &mut Change<'_>, prefix: &str) {
    change.list::<Job>(prefix).iter().for_each(|job| remove(change, job));
}

/// The host on which a job was placed.
pub(crate) fn host_of(store: &Store, job: &Job) -> Option<Node> {
    store.get::<Node>(&format!("{}/{}", OrgName::default_org(), job.place.as_ref()?.host))
}

/// The host of a job that may run, if that is unreachable and has not been removed.
pub(crate) fn lost_host(store: &Store, world: &World, job: &Job) -> Option<NodeName> {
    let host = job.may_run().then(|| host_of(store, job))??;
    (!host.removed && !world.hears_from(&host.name)).then_some(host.name)
}
