//! Runs jobs: starts those that are due, places them on hosts, and keeps how they end. Also removes previews in time.
//!
//! [`next`] decides about one job, [`due_ms`] about a service's schedule. [`Jobs`] is the loop around them.

mod output;

use crate::apps::builds::{self, HostChoice};
use crate::apps::jobs::{self, JobParameters, JobRefusal};
use crate::apps::{Caller, Context, DeployRejection, accept_delete, fencing, suspension};
use crate::scheduler::{Load, Rejections, Requirements, Scheduler, Workload};
use crate::state::attach::AttachedNodes;
use crate::state::steady_clock::{SteadyClock, is_of_wrong_clock};
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, Job, JobBuild, JobEnd, JobPlace, KeptLine, Placement, Revision, Service,
};
use crate::state::store::{Change, Store, StoreError, StoredObject};
use crate::state::world::{InstanceState, World, failure_code};
use crate::tasks::backups::LeaseStatus;
use atoll_api_types::deploys::FailureCode;
use atoll_model::{ClusterName, InstanceId, NodeName, RegionName, Schedule, ServiceSpec};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use output::OutputReads;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// How often it looks for what is due, if nothing changes.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Maximum wait for a host that takes a job.
const PLACED_WITHIN_MS: u64 = 60_000;
/// Maximum wait of a build for other builds.
const QUEUED_MS_MAX: u64 = 3_600_000;
/// Maximum wait for a host's first report about a job.
const TAKEN_WITHIN_MS: u64 = 30_000;
/// How long the host of a job without a schedule may be away. It may go on working meanwhile.
const AWAY_MS_MAX: u64 = 5 * 60_000;
/// Maximum time that a job may run.
const RUNS_MS_MAX: u64 = 24 * 3_600_000;
/// The same for a release command: nothing else happens to the app meanwhile.
const RELEASE_MS_MAX: u64 = 3_600_000;
/// How long a host keeps a job after its end, for those who read its output.
const LINGER_MS: u64 = 15_000;

/// What to do about a job.
#[derive(Debug, Clone, PartialEq, Eq)]
enum JobAction {
    Wait,
    /// Run it on this host.
    Place(JobPlace),
    /// It has ended. Its last output can be read from its host.
    Ended(JobEnd),
    /// Nobody will know how it ended, or it can't start.
    GiveUp(FailureCode, String),
    /// Its host need not keep it any more.
    Release,
}

/// Decides about a job that has not ended. `since_ms` is the time from which its host was silent or its place was missing.
/// `choose` is called if it has no host.
fn next(
    job: &Job,
    world: &World,
    since_ms: u64,
    now_ms: u64,
    choose: impl FnOnce() -> Result<(RegionName, NodeName), String>,
) -> JobAction {
    let waited_ms = now_ms.saturating_sub(since_ms);
    let Some(place) = &job.place else {
        return match choose() {
            Ok((region, host)) => JobAction::Place(JobPlace { region, host, at_ms: now_ms }),
            Err(why) if waited_ms > PLACED_WITHIN_MS => JobAction::GiveUp(FailureCode::NoHost, why),
            Err(_) => JobAction::Wait,
        };
    };
    let host = &place.host;
    let seen = world.jobs.get(&job.id).filter(|seen| seen.host == *host);
    let ended = seen.filter(|seen| matches!(seen.state, InstanceState::Exited | InstanceState::Stopped));
    if let Some(exit) = ended.and_then(|seen| seen.facts.last_exit.as_ref()) {
        let is_unknown = exit.status < 0 && exit.signal == 0 && exit.start_error.is_empty();
        let why = if is_unknown { "its host was restarted meanwhile" } else { &exit.start_error };
        let code = if is_unknown { FailureCode::NodeUnavailable } else { failure_code(exit) };
        // The host's clock may be wrong, and the schedule goes on from here.
        let at_ms = exit.at_ms.max(place.at_ms).min(now_ms);
        return JobAction::Ended(JobEnd {
            at_ms,
            status: exit.status,
            signal: exit.signal,
            why: why.to_owned(),
            code: (exit.status != 0 || exit.signal != 0).then_some(code),
        });
    }
    let most_ms = if job.deploy.is_some() { RELEASE_MS_MAX } else { RUNS_MS_MAX };
    if now_ms.saturating_sub(place.at_ms) > most_ms {
        let hours = most_ms / 3_600_000;
        return JobAction::GiveUp(
            FailureCode::Unknown,
            format!("it was ended after {hours} h, the longest time for such a job"),
        );
    }
    if !world.hears_from(host) {
        return match waited_ms > AWAY_MS_MAX {
            true => JobAction::GiveUp(
                FailureCode::NodeUnavailable,
                format!("its host {host} is gone; it may have done some of its work"),
            ),
            false => JobAction::Wait,
        };
    }
    if seen.is_none() && waited_ms > TAKEN_WITHIN_MS {
        return JobAction::GiveUp(
            FailureCode::NodeUnavailable,
            format!("the host {host} did not start it; it may be older than control"),
        );
    }
    JobAction::Wait
}

/// Chooses a host in the first of the job's regions that has one. Jobs reserve nothing, so `chance` spreads them over the
/// hosts with room.
fn choose_host(
    job: &Job,
    spec: Option<&ServiceSpec>,
    (world, load): (&World, &Load),
    chance: u64,
) -> Result<(RegionName, NodeName), String> {
    let requirements = Requirements::of_optional(spec);
    let rank = |host: &NodeName| atoll_routing::hashing::key_of(&format!("{chance}/{host}"));
    let mut rejections = Rejections(Vec::new());
    for region in &job.regions {
        let mut scheduler = Scheduler::new(world, load, |name, node| {
            node.region == *region && job.volumes().is_none_or(|volumes| volumes.host == *name)
        });
        match scheduler.place(Workload { affinity: Some(&rank), ..Workload::new(&requirements) }) {
            Ok(assignment) => return Ok((region.clone(), assignment.host.clone())),
            Err(more) => rejections.0.extend(more.0),
        }
    }
    let regions: Vec<&str> = job.regions.iter().map(RegionName::as_str).collect();
    Err(format!("no host in {} takes it: {rejections}", regions.join(", ")))
}

/// Whether the program of a job that was told to stop has ended. `silent_ms`: how long its host has been reachable without
/// reporting the job.
fn has_stopped(job: &Job, world: &World, silent_ms: u64) -> bool {
    match world.jobs.get(&job.id) {
        Some(seen) => matches!(seen.state, InstanceState::Exited | InstanceState::Stopped),
        None => silent_ms > TAKEN_WITHIN_MS,
    }
}

/// Decides about a build that has no host yet, and adds it to those that are `running` if it gets one.
fn next_for_build(
    (job, build): (&Job, &JobBuild),
    world: &World,
    running: &mut Vec<(ClusterName, NodeName)>,
    (since_ms, now_ms): (u64, u64),
) -> JobAction {
    let waited_ms = now_ms.saturating_sub(since_ms);
    match builds::choose_host(job, build, world, running) {
        HostChoice::Host(region, host) => {
            running.push((job.cluster.clone(), host.clone()));
            JobAction::Place(JobPlace { region, host, at_ms: now_ms })
        }
        HostChoice::Busy if waited_ms > QUEUED_MS_MAX => {
            JobAction::GiveUp(FailureCode::NoHost, "it has waited an hour for other builds".to_owned())
        }
        HostChoice::None if waited_ms > PLACED_WITHIN_MS => {
            JobAction::GiveUp(FailureCode::NoHost, "no host of its regions takes it".to_owned())
        }
        HostChoice::Busy | HostChoice::None => JobAction::Wait,
    }
}

/// When a service's next scheduled job is due, ms since 1970; `None` while the service's command may run. Times that pass
/// during a scheduled job are skipped. If control was away, one job makes up for all that it missed.
fn due_ms(schedule: &Schedule, followed_ms: u64, jobs: &[Job]) -> Option<u64> {
    let runs = jobs.iter().any(|job| job.runs_service_command() && job.may_run());
    if runs { None } else { schedule.next_after(followed_ms) }
}

/// Jobs and schedules, as last read from the store.
#[derive(Debug, Default)]
struct JobSnapshot {
    revision: Option<u64>,
    now_ms: u64,
    /// Jobs that have not ended, or that their host still has.
    open: BTreeMap<InstanceId, Job>,
    /// When the next job of a schedule is due, ms since 1970.
    due: BTreeMap<ClusterName, u64>,
    /// When previews are to be removed, by `org/app`, ms since 1970.
    expire: BTreeMap<String, u64>,
}

impl JobSnapshot {
    fn refresh(&mut self, store: &Store, now_ms: u64) {
        if is_of_wrong_clock(std::mem::replace(&mut self.now_ms, now_ms), now_ms) {
            self.revision = None;
        }
        self.revision = Some(store.catch_up(self.revision, |changed| self.read_changed(store, changed)));
    }

    /// The builds that run, with their hosts.
    fn running_builds(&self) -> Vec<(ClusterName, NodeName)> {
        let builds = self.open.values().filter(|job| job.build.is_some() && job.end.is_none());
        builds.filter_map(|job| Some((job.cluster.clone(), job.place.as_ref()?.host.clone()))).collect()
    }

    /// The release command of an earlier deploy that is still stopping, if `job` is one too. Migrations must not overlap.
    fn predecessor(&self, job: &Job) -> Option<&Job> {
        let is_earlier =
            |other: &&Job| other.is_stopping && other.deploy.is_some() && other.cluster == job.cluster;
        (job.deploy.is_some() && job.place.is_none()).then(|| self.open.values().find(is_earlier))?
    }

    /// Reads the keys that have changed; everything for `None`.
    fn read_changed(&mut self, store: &Store, changed: Option<&BTreeSet<String>>) {
        let apps = match changed {
            Some(keys) => keys.iter().filter_map(|key| key.strip_prefix("app/")).map(str::to_owned).collect(),
            None => store.tails::<App>(""),
        };
        for tail in apps {
            // A removal that waits for a host finishes by itself.
            let is_deleted =
                |app: &App| store.read(|store| crate::apps::pending::removal(store, app)).is_some();
            let expires_ms =
                store.get_raw::<App>(&tail).and_then(|app| app.expires_ms.filter(|_| !is_deleted(&app)));
            self.expire.remove(&tail);
            self.expire.extend(expires_ms.map(|expires_ms| (tail, expires_ms)));
        }
        let clusters: BTreeSet<ClusterName> = match changed {
            Some(keys) => keys.iter().filter_map(|key| cluster_of(key)).collect(),
            None => {
                (self.open, self.due) = (BTreeMap::new(), BTreeMap::new());
                // Builds have no service.
                let (services, jobs) = (store.tails::<Service>(""), store.tails::<Job>(""));
                let of_jobs = jobs.iter().filter_map(|tail| Some(tail.rsplit_once('/')?.0));
                services
                    .iter()
                    .map(String::as_str)
                    .chain(of_jobs)
                    .filter_map(|tail| tail.parse().ok())
                    .collect()
            }
        };
        for cluster in clusters {
            self.read(store, cluster);
        }
    }

    fn read(&mut self, store: &Store, cluster: ClusterName) {
        let jobs = store.list::<Job>(&format!("{cluster}/"));
        self.open.retain(|_, job| job.cluster != cluster);
        let open = jobs.iter().filter(|job| (job.end.is_none() && !job.is_held) || job.is_on_host);
        self.open.extend(open.map(|job| (job.id.clone(), job.clone())));
        self.due.remove(&cluster);
        let Some(service) = store.get::<Service>(&cluster) else { return };
        if store.get::<App>(AppKey(&cluster.org, &cluster.app)).is_some_and(|app| app.expires_ms.is_some()) {
            // A preview has a cron job only for its release command.
            return;
        }
        // A singleton that replaces the schedule, or that the schedule replaces, must not overlap with a job.
        if is_schedule_replaced(store, &service)
            || !store.tails::<Placement>(&format!("{cluster}/")).is_empty()
        {
            return;
        }
        let revision = service.current.and_then(|id| store.get::<Revision>(RevisionKey(&cluster, &id)));
        let Some(revision) = revision else { return };
        let followed_ms = service.scheduled_ms.unwrap_or(revision.created_ms);
        let followed_ms = if is_of_wrong_clock(followed_ms, self.now_ms) { self.now_ms } else { followed_ms };
        let due_ms = revision.spec.schedule.and_then(|schedule| due_ms(&schedule, followed_ms, &jobs));
        self.due.extend(due_ms.map(|due_ms| (cluster, due_ms)));
    }
}

fn is_schedule_replaced(store: &Store, service: &Service) -> bool {
    let target =
        service.target.as_ref().and_then(|id| store.get::<Revision>(RevisionKey(&service.cluster, id)));
    target.is_some_and(|target| fencing::replaces_schedule(&target.spec))
}

/// The service that a changed key is about, if jobs depend on it.
fn cluster_of(key: &str) -> Option<ClusterName> {
    let (kind, tail) = key.split_once('/')?;
    match kind {
        Service::KIND => tail.parse().ok(),
        Job::KIND | Placement::KIND => tail.rsplit_once('/')?.0.parse().ok(),
        _ => None,
    }
}

/// A change that the loop makes.
#[derive(Debug)]
enum Step {
    Start(ClusterName, u64),
    Place(Job, JobPlace),
    End(Job, JobEnd, Vec<KeptLine>),
    /// It ends without a result, for this reason.
    Stop(Job, FailureCode, String),
    /// Its host may forget it. The lines are those of a job that was stopped.
    Release(Job, Vec<KeptLine>),
    /// The time of a preview is over.
    Expire(String),
}

/// The loop that runs jobs.
#[derive(Debug)]
pub(crate) struct Jobs {
    pub store: Store,
    /// Nodes and jobs, as gossip reports them.
    pub world: watch::Receiver<Arc<World>>,
    /// Connections of hosts, used to read a job's last output.
    pub attached: AttachedNodes,
    /// What deploys need that wait for a job.
    pub context: Context,
    pub clock: SteadyClock,
    pub lease_status: LeaseStatus,
}

impl Jobs {
    /// Runs until the drain starts.
    pub(crate) async fn run(mut self, drain: Drain) {
        let mut revisions = self.store.revisions();
        let mut check = tokio::time::interval(LOOK_EVERY);
        let (mut known, mut ending) = (JobSnapshot::default(), OutputReads::default());
        let mut silence = SilentJobs::default();
        let is_rehearsal = crate::apps::recovery::is_rehearsal(&self.store);
        loop {
            let ended = tokio::select! {
                () = drain.draining() => return,
                _ = check.tick() => None,
                Ok(()) = revisions.changed() => None,
                Ok(()) = self.world.changed(), if !known.open.is_empty() => None,
                Some(Ok(ended)) = ending.tasks.join_next() => Some(ended),
            };
            let mut steps = Vec::from_iter(ended.map(|(job, end, output)| match end {
                Some(end) => Step::End(job, end, output),
                None => Step::Release(job, output),
            }));
            let (now_ms, earliest_ms) = (self.clock.now_ms(), self.clock.earliest_ms());
            known.refresh(&self.store, now_ms);
            let world = self.world.borrow_and_update().clone();
            silence.0.retain(|id, _| known.open.contains_key(id));
            let mut building = known.running_builds();
            // All jobs of a pass share one reading of the placements.
            let load = OnceLock::new();
            for job in builds::in_fair_order(known.open.values()) {
                if ending.of.contains(&job.id) {
                    continue;
                }
                match self.decide(job, (&known, &world, &load), &mut silence, &mut building, now_ms) {
                    JobAction::Wait => {}
                    JobAction::Place(place) => steps.push(Step::Place(job.clone(), place)),
                    JobAction::Ended(end) => ending.start(&self.attached, job, Some(end)),
                    JobAction::GiveUp(code, why) => steps.push(Step::Stop(job.clone(), code, why)),
                    JobAction::Release if job.is_stopping => ending.start(&self.attached, job, None),
                    JobAction::Release => steps.push(Step::Release(job.clone(), Vec::new())),
                }
            }
            let follows_schedules = !is_rehearsal && self.lease_status.allows_schedules();
            let due = known.due.iter().filter(|(_, due_ms)| follows_schedules && **due_ms <= now_ms);
            let due = due.filter(|(cluster, _)| !self.is_suspended(cluster));
            steps.extend(due.map(|(cluster, due_ms)| Step::Start(cluster.clone(), *due_ms)));
            let over = known.expire.iter().filter(|(_, expires_ms)| **expires_ms <= earliest_ms);
            steps.extend(over.map(|(app, _)| Step::Expire(app.clone())));
            let ended: Vec<InstanceId> = steps.iter().filter_map(Step::ended).collect();
            if !steps.is_empty() {
                let context = Context { now_ms: unix_ms(), ..self.context.clone() };
                let done = self.store.change(move |change| {
                    steps.into_iter().try_for_each(|step| apply(change, &context, step))
                });
                if let Err(error) = done.await {
                    tracing::error!(%error, "jobs could not be started or ended; trying again");
                }
            }
            ending.of.retain(|id| !ended.contains(id));
        }
    }

    fn is_suspended(&self, cluster: &ClusterName) -> bool {
        self.store.read(|store| suspension::is_suspended(store, &cluster.org))
    }

    /// Decides about an open job, by what the store says of its host and its service.
    fn decide(
        &self,
        job: &Job,
        (known, world, load): (&JobSnapshot, &World, &OnceLock<Load>),
        silence: &mut SilentJobs,
        building: &mut Vec<(ClusterName, NodeName)>,
        now_ms: u64,
    ) -> JobAction {
        // A removed host forgets its jobs. If it joined again and found them, it would run them a second time.
        let is_host_removed = jobs::host_of(&self.store, job).is_some_and(|node| node.removed);
        let waits_for_host = job.is_stopping || job.due_ms.is_some();
        if waits_for_host && jobs::lost_host(&self.store, world, job).is_some() {
            silence.0.remove(&job.id);
        }
        let since_ms = silence.since(job, world, now_ms);
        let waited_ms = now_ms.saturating_sub(since_ms);
        if let Some(end) = &job.end {
            let is_over = match job.is_stopping {
                true => has_stopped(job, world, waited_ms),
                false => now_ms.saturating_sub(end.at_ms) > LINGER_MS,
            };
            return if is_over || is_host_removed { JobAction::Release } else { JobAction::Wait };
        }
        if self.is_suspended(&job.cluster) {
            return JobAction::GiveUp(FailureCode::Cancelled, suspension::CAUSE.to_owned());
        }
        if let Some(build) = job.build.as_deref().filter(|_| job.place.is_none()) {
            return next_for_build((job, build), world, building, (since_ms, now_ms));
        }
        if let Some(earlier) = known.predecessor(job) {
            return match jobs::lost_host(&self.store, world, earlier).filter(|_| waited_ms > PLACED_WITHIN_MS)
            {
                Some(host) => JobAction::GiveUp(
                    FailureCode::NodeUnavailable,
                    format!(
                        "it waits for job {} of an earlier deploy, and {}; `atoll jobs stop --force` gives up that wait",
                        earlier.id,
                        fencing::unconfirmed_stop(&host)
                    ),
                ),
                None => JobAction::Wait,
            };
        }
        let stop_reason =
            self.store.get::<Service>(&job.cluster).and_then(|service| match service.is_removed() {
                true => Some("its service was removed"),
                false => (fencing::is_of_schedule(&self.store, job)
                    && is_schedule_replaced(&self.store, &service))
                .then_some("an instance replaces its schedule"),
            });
        let choose = || {
            let spec = self
                .store
                .get::<Revision>(RevisionKey(&job.cluster, &job.revision))
                .map(|revision| revision.spec);
            let needs_memory = spec.as_ref().is_some_and(|spec| spec.resources.memory_bytes.is_some());
            let load = if needs_memory {
                load.get_or_init(|| self.store.read(|store| Load::read(store, |_| true)))
            } else {
                &Load::default()
            };
            choose_host(job, spec.as_ref(), (world, load), rand::random())
        };
        match next(job, world, since_ms, now_ms, choose) {
            JobAction::Wait if is_host_removed => JobAction::GiveUp(
                FailureCode::NodeUnavailable,
                "its host was removed; it may have done some of its work".to_owned(),
            ),
            JobAction::Wait | JobAction::Place(_) if let Some(why) = stop_reason => {
                JobAction::GiveUp(FailureCode::Cancelled, why.to_owned())
            }
            action => action,
        }
    }
}

/// Since when nothing has been heard of jobs, in ms since 1970. After control's start, gossip tells of them a bit later.
#[derive(Debug, Default)]
struct SilentJobs(BTreeMap<InstanceId, Silence>);

#[derive(Debug)]
struct Silence {
    host: Option<NodeName>,
    was_host_away: bool,
    since_ms: u64,
}

impl SilentJobs {
    fn since(&mut self, job: &Job, world: &World, now_ms: u64) -> u64 {
        let host = job.place.as_ref().map(|place| place.host.clone());
        let is_away = host.as_ref().is_some_and(|host| !world.hears_from(host));
        let is_heard =
            host.as_ref().is_some_and(|host| world.is_alive(host) && world.jobs.get(&job.id).is_some());
        // A host that is back needs its time to take the job, or to report it.
        let goes_on = |known: &&Silence| !is_heard && known.host == host && (is_away || !known.was_host_away);
        let since_ms = self.0.get(&job.id).filter(goes_on).map_or(now_ms, |known| known.since_ms);
        self.0.insert(job.id.clone(), Silence { host, was_host_away: is_away, since_ms });
        since_ms
    }
}

impl Step {
    fn ended(&self) -> Option<InstanceId> {
        match self {
            Self::End(job, ..) | Self::Release(job, _) => Some(job.id.clone()),
            Self::Start(..) | Self::Place(..) | Self::Stop(..) | Self::Expire(_) => None,
        }
    }
}

fn apply(change: &mut Change<'_>, context: &Context, step: Step) -> Result<(), StoreError> {
    match step {
        Step::Place(job, place) => jobs::place(change, context, &job, place),
        Step::End(job, end, output) => jobs::end(change, context, &job, end, output),
        Step::Stop(job, code, why) => jobs::stop(change, context, &job, code, why, Vec::new()),
        Step::Release(job, output) => {
            jobs::keep_output(change, &job, output)?;
            jobs::release(change, &job)
        }
        Step::Expire(tail) => expire(change, context, &tail),
        Step::Start(cluster, due_ms) => {
            let wish = JobParameters { due_ms: Some(due_ms), ..JobParameters::default() };
            match jobs::start(change, context.now_ms, None, &cluster, wish) {
                Err(JobRefusal::Store(error)) => Err(error),
                Err(refusal) => {
                    tracing::debug!(%cluster, %refusal, "a scheduled job was not started");
                    Ok(())
                }
                Ok(_) => Ok(()),
            }
        }
    }
}

/// Removes a preview, unless it was deployed again meanwhile.
fn expire(change: &mut Change<'_>, context: &Context, tail: &str) -> Result<(), StoreError> {
    let is_over = |app: &App| app.expires_ms.is_some_and(|expires_ms| expires_ms <= context.now_ms);
    let Some(app) = change.get_raw::<App>(tail).filter(is_over) else { return Ok(()) };
    tracing::debug!(app = %app.app, "the time of a preview is over");
    let caller = Caller::platform(app.org, "the end of its time");
    match accept_delete(change, context, &caller, &app.app) {
        Err(DeployRejection::Store(error)) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests;
