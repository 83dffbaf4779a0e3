//! The reconciler's loop: wakes on changes, decides, writes, and looks again.

use super::autoscale::Autoscaler;
use super::canary::ReleaseStep;
use super::desired::DesiredState;
use super::edges::Edges;
use super::filter_watch::{FilterVerdict, FilterWatches, WatchStage};
use super::output::Outputs;
use super::plan::{Action, Situation};
use super::progress::{DeployStatus, DeployStatuses, EdgeStatus};
use super::releases::Releases;
use super::verdict::{OUTPUT_LINES_MAX, Verdict, judge, progress, restore_failure, warnings};
use super::view::View;
use crate::apps::release_commands::{self, ReleaseCommand, ReleaseCommandError};
use crate::apps::suspension::is_suspended;
use crate::apps::{self, Context, DeployRejection, advertise, domains, jobs, purges, records, release};
use crate::config::{Config, Timing};
use crate::metrics::ControlMetrics;
use crate::state::attach::AttachedNodes;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, Cause, Deploy, DeployState, Domain, KeptLine, Kill, Placement, PlacementState, Revision,
    SeedingPhase, Service, ServiceChange, VolumeSet,
};
use crate::state::store::{Change, Store, StoreError};
use crate::state::world::{NodeSeen, World};
use atoll_api_types::deploys::FailureCode;
use atoll_model::{
    ClusterName, InstanceId, Kind, NodeName, ObjectId, OrgName, RegionName, Role, ServiceName,
};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use atoll_wire::node::CanServe;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Maximum deploy steps and instance actions per write: one change of the store holds up all others.
const STEPS_MAX: usize = 64;
const ACTIONS_MAX: usize = 256;
/// How often the loop looks while something is under way, and when idle.
const BUSY_TICK: Duration = Duration::from_millis(150);
const IDLE_TICK: Duration = Duration::from_secs(1);
/// Minimum time between two looks: changes come in bursts.
const PAUSE: Duration = Duration::from_millis(20);
/// A larger difference between wall clock and monotonic clock means that the wall clock was set.
const CLOCK_SET_MS: u64 = 2_000;
/// How long after a restart the edges' reports are too few to say whether an app has traffic.
const FIRST_REPORTS_MS: u64 = 10_000;
/// Wait after a failed write.
const STORE_RETRY: Duration = Duration::from_millis(500);
/// The slowest rate at which an edge is expected to fetch a static site: 2 Mbit/s.
const SITE_BYTES_PER_MS: u64 = 250;
/// How long a deploy waits for the ACME CA, ms.
const CERTIFICATE_WAIT_MS: u64 = 10_000;
/// How long a deploy waits for the edges to report on its ports, ms.
const PORT_WAIT_MS: u64 = 5_000;

/// Places, drains and removes instances until they match the store.
#[derive(Debug)]
pub(crate) struct Reconciler {
    /// Holds the desired state, and takes the placements.
    pub store: Store,
    /// Nodes and instances, as gossip reports them.
    pub world: watch::Receiver<Arc<World>>,
    /// Connections of nodes, used to question edges and hosts.
    pub attached: AttachedNodes,
    /// What changes of apps need: zone, regions and certificates.
    pub context: Context,
    /// Zone and ports for URLs, and the timing.
    pub config: Arc<Config>,
    /// Publishes the status of running deploys.
    pub progresses: DeployStatuses,
    /// The reports of edges, whose errors count against a deploy and a release.
    pub traffic: crate::state::traffic::Traffic,
    pub metrics: ControlMetrics,
}

/// Detects that the wall clock was set: stored times use it, and waits must not change with it.
#[derive(Debug, Default)]
struct Clock {
    last: Option<(u64, Instant)>,
}

impl Clock {
    /// How far the clock was set since the last call, in ms; `None` if it ran normally.
    fn set_by(&mut self, now_ms: u64) -> Option<i64> {
        let (last_ms, at) = self.last.replace((now_ms, Instant::now()))?;
        let ran_ms = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let by_ms = now_ms.checked_signed_diff(last_ms.saturating_add(ran_ms))?;
        (by_ms.unsigned_abs() > CLOCK_SET_MS).then_some(by_ms)
    }
}

#[derive(Debug)]
pub(super) enum Step {
    /// A deploy's instances are as wanted, with these warnings.
    Promote(OrgName, ObjectId, Vec<String>),
    Finish(OrgName, ObjectId),
    Fail(OrgName, ObjectId, Cause, Vec<KeptLine>),
    /// The services serve that a service's release command calls.
    StartCommand(OrgName, ObjectId, ServiceName),
    /// A preview's backups are restored, or its present commands have ended.
    AdvanceSeeding(OrgName, ObjectId),
    Release(ClusterName, ReleaseStep),
    /// The load of a service needs another number of instances.
    Scale(ClusterName, BTreeMap<RegionName, u32>),
    /// The previous revisions of a service end, whose pages have been open for long enough.
    EndPages(ClusterName),
    /// An instance that is being removed had to be killed.
    NoteKill(ClusterName, Kill),
}

impl Step {
    /// The deploy that it changes.
    fn deploy(&self) -> Option<&ObjectId> {
        match self {
            Self::Promote(_, deploy, _) | Self::Finish(_, deploy) | Self::Fail(_, deploy, ..) => Some(deploy),
            Self::StartCommand(..)
            | Self::AdvanceSeeding(..)
            | Self::Release(..)
            | Self::Scale(..)
            | Self::EndPages(_)
            | Self::NoteKill(..) => None,
        }
    }
}

impl Reconciler {
    /// Runs until the drain starts.
    pub(crate) async fn run(mut self, drain: Drain) {
        let mut revisions = self.store.revisions();
        let mut clock = Clock::default();
        let mut view = View::default();
        let mut edges = Edges::new();
        let mut outputs = Outputs::new();
        let mut releases = Releases::new(self.traffic.clone());
        let mut autoscaler = Autoscaler::new();
        // Wait for stored gossip and the nodes' reports first, or running instances would look lost.
        let nothing_runs = self.store.tails::<Placement>("").is_empty();
        let warm_up_ms = if nothing_runs { 0 } else { self.config.timing.warm_up_ms };
        let warm_up = Duration::from_millis(warm_up_ms);
        tokio::select! {
            () = tokio::time::sleep(warm_up) => {}
            () = drain.draining() => return,
        }
        let mut watches = FilterWatches::new(unix_ms() + if nothing_runs { 0 } else { FIRST_REPORTS_MS });
        loop {
            revisions.mark_unchanged();
            self.world.mark_unchanged();
            let parts = (&mut releases, &mut autoscaler, &mut watches);
            let wait = match self.look(&mut clock, &mut view, &mut edges, &mut outputs, parts).await {
                Ok(true) => PAUSE,
                Ok(false) if view.desired.is_busy() => BUSY_TICK,
                Ok(false) => IDLE_TICK,
                Err(error) => {
                    self.metrics.store_errors.inc();
                    tracing::error!(%error, "the reconciler could not store its decisions and tries again");
                    tokio::time::sleep(STORE_RETRY).await;
                    PAUSE
                }
            };
            tokio::time::sleep(PAUSE.min(wait)).await;
            tokio::select! {
                () = drain.draining() => return,
                () = tokio::time::sleep(wait) => {}
                changed = revisions.changed() => if changed.is_err() { return },
                changed = self.world.changed() => if changed.is_err() { return },
                Some((deploy, answers)) = edges.receiver.recv() => edges.take(deploy, answers),
                () = outputs.next() => {}
                Some(answer) = releases.next() => releases.take(&view.desired, answer, unix_ms()),
                Some(answer) = autoscaler.next() => autoscaler.take(&view.desired, answer, unix_ms()),
            }
        }
    }

    /// Looks once. Returns true if something was written.
    #[tracing::instrument(name = "reconcile", skip_all)]
    async fn look(
        &mut self,
        clock: &mut Clock,
        view: &mut View,
        edges: &mut Edges,
        outputs: &mut Outputs,
        (releases, autoscaler, watches): (&mut Releases, &mut Autoscaler, &mut FilterWatches),
    ) -> Result<bool, StoreError> {
        let now_ms = unix_ms();
        if let Some(by_ms) = clock.set_by(now_ms) {
            tracing::warn!(by_ms, "the wall clock was set: deadlines are counted anew");
            view.memory.clock_was_set(now_ms, by_ms);
        }
        while let Ok((deploy, answers)) = edges.receiver.try_recv() {
            edges.take(deploy, answers);
        }
        let world = self.world.borrow().clone();
        view.update(now_ms, &self.store, world);
        let timing: &Timing = &self.config.timing;
        let situation = view.situation(timing, now_ms);
        self.report(&view.desired, &situation, edges);
        let mut steps = self.steps(&view.desired, &situation, edges, outputs, watches);
        let decided = releases.look(&view.desired, &situation, &self.attached, &mut watches.baselines);
        steps.extend(decided.into_iter().map(|(cluster, next)| Step::Release(cluster, next)));
        let scaled = autoscaler.look(&view.desired, &view.world, &self.attached, now_ms);
        steps.extend(scaled.into_iter().map(|(cluster, regions)| Step::Scale(cluster, regions)));
        let over = view.desired.pages_end.iter().filter(|(_, until_ms)| **until_ms <= now_ms);
        steps.extend(over.map(|(cluster, _)| Step::EndPages(cluster.clone())));
        // The next look handles the rest.
        steps.truncate(STEPS_MAX);
        let changing = steps.iter().filter_map(Step::deploy).chain(watches.held());
        let changing = changing.filter_map(|id| view.desired.deploys.get(id));
        let changing = changing.map(|deploy| (deploy.org.clone(), deploy.app.clone())).collect();
        let mut actions = view.plan(timing, now_ms, &changing);
        actions.retain(|action| !self.awaits_hosts(action, view));
        actions.truncate(ACTIONS_MAX);
        steps.extend(actions.iter().filter_map(|action| kill_before(action, &view.world)));
        self.metrics.services_looked_at.inc_by(view.looked_at as u64);
        self.metrics.revision.set(view.desired.revision.unwrap_or(0).try_into().unwrap_or(i64::MAX));
        self.metrics.placements.set(view.desired.instances.len().try_into().unwrap_or(i64::MAX));
        self.metrics.attached.set(self.attached.len().try_into().unwrap_or(i64::MAX));
        if steps.is_empty() && actions.is_empty() {
            return Ok(false);
        }
        let failed = steps.iter().filter(|step| matches!(step, Step::Fail(..))).count();
        // A deploy may have been accepted since `now_ms`. Instances that seem older than it would count as proven.
        let context = Context { now_ms: unix_ms(), ..self.context.clone() };
        self.store.change(move |change| apply(change, &context, steps, actions)).await?;
        self.metrics.deploys_failed.inc_by(failed as u64);
        Ok(true)
    }

    /// Whether an action would stop a singleton although the hosts for its successor have not just answered. A cut link
    /// or a stopped engine goes unnoticed for 20 s otherwise, and the successor could not start.
    fn awaits_hosts(&self, action: &Action, view: &View) -> bool {
        let Action::Drain { placement, leaves_gap: true, .. } = action else { return false };
        let target = view.desired.services.get(&placement.cluster).and_then(|one| one.target.as_ref());
        let Some(target) = target else { return false };
        let hosts = view.world.alive_with(Role::Host).filter(|(name, seen)| {
            target.regions.contains_key(&seen.region) && !view.world.detached.contains(*name)
        });
        // Only an answer from after the deploy's start counts: the link may have been cut just before.
        let ClusterName { org, app, .. } = &placement.cluster;
        let deploy = view.desired.deploys.values().find(|deploy| (&deploy.org, &deploy.app) == (org, app));
        let age =
            deploy.map_or(Duration::MAX, |one| Duration::from_millis(unix_ms().abs_diff(one.started_ms)));
        let needs_engine = |host| target.has_image() && !view.world.lacks_engine(host);
        let is_awaited = |host| {
            self.attached.awaits_ping(host, age)
                || (needs_engine(host) && self.attached.awaits_engine(host, age))
        };
        // Counted, so that all of them are pinged at once.
        hosts.filter(|(name, _)| is_awaited(*name)).count() > 0
    }

    fn steps(
        &self,
        desired: &DesiredState,
        situation: &Situation<'_>,
        edges: &mut Edges,
        outputs: &mut Outputs,
        watches: &mut FilterWatches,
    ) -> Vec<Step> {
        watches.forget_all_but(&desired.deploys);
        edges.forget_all_but(&desired.deploys);
        outputs.forget_all_but(&desired.deploys);
        let of = |deploy: &Deploy| match deploy.state {
            DeployState::Running => self.running(deploy, desired, situation, outputs, watches),
            DeployState::Serving => self.serving(deploy, desired, situation, edges),
            DeployState::Done | DeployState::RolledBack | DeployState::Failed => None,
        };
        desired.deploys.values().filter_map(of).collect()
    }

    /// The next step of a running deploy, unless the edges are still trying its filters.
    fn running(
        &self,
        deploy: &Deploy,
        desired: &DesiredState,
        situation: &Situation<'_>,
        outputs: &mut Outputs,
        watches: &mut FilterWatches,
    ) -> Option<Step> {
        let mut verdict =
            |stage| watches.verdict((&self.store, &self.traffic), deploy, stage, situation.now_ms);
        let mut warnings = Vec::new();
        let objection = match verdict(WatchStage::BeforeInstances) {
            FilterVerdict::Pass => match running_step(deploy, desired, situation)? {
                Step::Fail(org, id, cause, _) => {
                    let output = outputs.of(&self.attached, situation.world, deploy, &cause)?;
                    return Some(Step::Fail(org, id, with_output(cause, &output), output));
                }
                Step::Promote(_, _, of_instances) => {
                    warnings = of_instances;
                    verdict(WatchStage::AfterInstances)
                }
                step => return Some(step),
            },
            held => held,
        };
        let (org, id) = (deploy.org.clone(), deploy.id.clone());
        match objection {
            FilterVerdict::Pass => {
                warnings.extend(watches.warning(deploy));
                if self.config.acme.is_some() && !deploy.delete {
                    warnings.extend(domains::certificate_warning(&self.store, &org, &deploy.app));
                }
                Some(Step::Promote(org, id, warnings))
            }
            FilterVerdict::Fail(cause) => Some(Step::Fail(org, id, *cause, Vec::new())),
            FilterVerdict::Pending => None,
        }
    }

    /// Finishes a deploy once every live edge serves it and no host is behind, or fails it at the deadline. Until then
    /// asks the edges that have not confirmed it.
    fn serving(
        &self,
        deploy: &Deploy,
        desired: &DesiredState,
        situation: &Situation<'_>,
        edges: &mut Edges,
    ) -> Option<Step> {
        let domains = self.questions(deploy, desired, situation.world);
        let alive: BTreeSet<NodeName> =
            situation.world.alive_with(Role::Edge).map(|(name, _)| name.clone()).collect();
        let said = edges.said.entry(deploy.id.clone()).or_default();
        said.retain(|edge, _| alive.contains(edge));
        let missing: Vec<NodeName> =
            alive.iter().filter(|edge| !said.get(*edge).is_some_and(|said| said.serves)).cloned().collect();
        let served = domains.is_empty() || missing.is_empty();
        let behind = hosts_behind(deploy, situation.world);
        if served && behind.is_empty() {
            let finish = Step::Finish(deploy.org.clone(), deploy.id.clone());
            return (!self.awaits_ports(deploy, situation)).then_some(finish);
        }
        if situation.memory.watched_for(deploy.state_ms, situation.now_ms)
            > situation.timing.serve_deadline_ms + self.site_bytes(deploy) / SITE_BYTES_PER_MS
        {
            let why = missing.iter().map(|edge| {
                let detail = said.get(edge).map_or("it has not answered", |said| said.detail.as_str());
                format!("{edge}: {detail}")
            });
            let message = match served {
                true => format!("not every host has heard who may call its services: {}", behind.join(", ")),
                false => format!("not every edge serves it: {}", why.collect::<Vec<_>>().join("; ")),
            };
            let choice = deploy.services.keys().filter(|_| !served).find_map(|service| {
                let cluster = ClusterName {
                    org: deploy.org.clone(),
                    app: deploy.app.clone(),
                    service: service.clone(),
                };
                desired.wanted(&cluster).find_map(super::verdict::volume_choice)
            });
            return Some(Step::Fail(
                deploy.org.clone(),
                deploy.id.clone(),
                choice.unwrap_or_else(|| Cause {
                    code: FailureCode::NodeUnavailable,
                    message,
                    ..Cause::default()
                }),
                Vec::new(),
            ));
        }
        if !served {
            edges.ask(&self.attached, deploy, domains, missing);
        }
        None
    }

    /// Whether an edge has yet to report on the ports of a deploy, which warns of those that are closed.
    fn awaits_ports(&self, deploy: &Deploy, situation: &Situation<'_>) -> bool {
        let mut edges = situation.world.alive_with(Role::Edge);
        let has_ports = |(name, change): (&ServiceName, &ServiceChange)| {
            let cluster =
                ClusterName { org: deploy.org.clone(), app: deploy.app.clone(), service: name.clone() };
            let revision =
                change.to.as_ref().and_then(|id| self.store.get::<Revision>(RevisionKey(&cluster, id)));
            revision.is_some_and(|revision| !revision.spec.listeners.is_empty())
        };
        situation.memory.watched_for(deploy.state_ms, situation.now_ms) < PORT_WAIT_MS
            && edges.any(|(_, seen)| seen.facts.applied_version < deploy.version)
            && deploy.services.iter().any(has_ports)
    }

    fn report(&self, desired: &DesiredState, situation: &Situation<'_>, edges: &Edges) {
        for deploy in desired.deploys.values() {
            let domains = self.domains_of(deploy);
            let urls = domains.iter().map(|domain| self.config.url(domain)).collect();
            let mut said = edges.said.get(&deploy.id).cloned().unwrap_or_default();
            self.keep_advertised(&mut said, deploy, &domains, situation.world);
            self.progresses.report(DeployStatus {
                regions: progress(deploy, &desired.services_of(deploy), situation),
                edges: said,
                ..DeployStatus::of(deploy, urls)
            });
        }
        for id in self.progresses.ids() {
            if !desired.deploys.contains_key(&id) {
                let stored = self.stored_deploy(&id);
                // A deploy that was accepted after this look began is left for the next one.
                if stored.as_ref().is_none_or(|deploy| deploy.state.is_final()) {
                    self.progresses.end(&id, stored.as_ref());
                }
            }
        }
    }

    /// The size of the static sites that edges fetch for a deploy.
    fn site_bytes(&self, deploy: &Deploy) -> u64 {
        let size = |(name, id): (&ServiceName, &atoll_model::RevisionId)| {
            let cluster =
                ClusterName { org: deploy.org.clone(), app: deploy.app.clone(), service: name.clone() };
            let spec = self.store.get::<Revision>(RevisionKey(&cluster, id))?.spec;
            spec.site.and(spec.bundle).map(|bundle| bundle.size)
        };
        let changed = deploy.services.iter().filter(|(_, change)| change.from != change.to);
        changed.filter_map(|(name, change)| size((name, change.to.as_ref()?))).sum()
    }

    /// Leaves out the edges that have applied a deploy, but serve none of its domains because of `advertise`.
    fn keep_advertised(
        &self,
        edges: &mut BTreeMap<NodeName, EdgeStatus>,
        deploy: &Deploy,
        domains: &[String],
        world: &World,
    ) {
        if edges.is_empty() {
            return;
        }
        let Some(app) = self.store.get::<App>(AppKey(&deploy.org, &deploy.app)) else { return };
        let has_domain =
            |seen| domains.iter().any(|domain| advertise::is_advertised(&app.hosts, domain, seen));
        edges.retain(|edge, status| !status.serves || world.nodes.get(edge).is_none_or(has_domain));
    }

    /// Finds a deploy in any organization. Scans only keys, once for each deploy that begins or ends.
    fn stored_deploy(&self, id: &ObjectId) -> Option<Deploy> {
        let tails = self.store.tails::<Deploy>("");
        let tail = tails.iter().find(|tail| tail.rsplit('/').next() == Some(id.as_str()))?;
        self.store.get_raw(tail)
    }

    /// The questions that edges must answer before a deploy is done.
    fn questions(&self, deploy: &Deploy, desired: &DesiredState, world: &World) -> Vec<CanServe> {
        let domains = self.store.filed::<Domain>(&format!("{}/{}/", deploy.org, deploy.app));
        let has_changes = deploy.services.keys().any(|service| !deploy.leaves_alone(service));
        let question = |domain: Domain| {
            let service = desired.services.get(&domain.cluster);
            let target = service.and_then(|service| service.target.as_ref());
            // The loss of one service's hosts does not fail the deploy of another.
            let mut placed = service.iter().flat_map(|service| &service.placed).peekable();
            let is_lost =
                placed.peek().is_some() && placed.all(|placed| !world.is_alive(&placed.placement.host));
            let placed_nowhere = (is_lost && has_changes && deploy.leaves_alone(&domain.cluster.service))
                || target.is_some_and(|target| target.regions.values().all(|want| *want == 0));
            // The test CA's certificate serves only until the ACME CA has issued one. That takes seconds, and a deploy does
            // not fail for want of it.
            let is_late = unix_ms() > deploy.state_ms.saturating_add(CERTIFICATE_WAIT_MS);
            let waits = self.config.acme.is_some()
                && domain.certificate.issuer.is_none()
                && !is_late
                && !domain.is_of_self_test();
            let fingerprint = if waits { "of the ACME CA".to_owned() } else { String::new() };
            CanServe { domain: domain.domain, version: deploy.version, placed_nowhere, fingerprint }
        };
        // Custom domains lead to the same services as the platform's names, so only the latter are asked about.
        domains.into_iter().filter(|domain| !domain.own).map(question).collect()
    }

    fn domains_of(&self, deploy: &Deploy) -> Vec<String> {
        domains::names(&self.store, &deploy.org, &deploy.app)
    }
}

/// The next step of a deploy whose instances are being replaced. A failure has no output yet.
pub(super) fn running_step(
    deploy: &Deploy,
    desired: &DesiredState,
    situation: &Situation<'_>,
) -> Option<Step> {
    let (org, id) = (deploy.org.clone(), deploy.id.clone());
    if deploy.can_advance_seeding() {
        return Some(Step::AdvanceSeeding(org, id));
    }
    if let Some(seeding) = deploy.seeding.as_ref().filter(|seeding| seeding.phase == SeedingPhase::Restore) {
        return restore_failure(deploy, seeding, situation)
            .map(|cause| Step::Fail(org, id, cause, Vec::new()));
    }
    let services = desired.services_of(deploy);
    if deploy.waits_for.is_empty() {
        return match judge(deploy, &services, situation) {
            Verdict::Failed(cause) => Some(Step::Fail(org, id, cause, Vec::new())),
            Verdict::Settled if deploy.delete => Some(Step::Finish(org, id)),
            Verdict::Settled => Some(Step::Promote(org, id, warnings(deploy, &services, situation))),
            Verdict::Underway => None,
        };
    }
    // A called service without instances is settled at once, but gateways must hear of it too.
    let is_known =
        situation.memory.watched_for(deploy.started_ms, situation.now_ms) >= situation.timing.settle_ms;
    let is_free = |needed: &BTreeSet<ServiceName>| needed.iter().all(|name| !deploy.holds_back(name));
    deploy.needs.iter().filter(|(_, needed)| is_known && is_free(needed)).find_map(|(owner, needed)| {
        let called: Vec<_> =
            services.iter().copied().filter(|one| needed.contains(&one.cluster.service)).collect();
        match judge(deploy, &called, situation) {
            Verdict::Failed(cause) => Some(Step::Fail(org.clone(), id.clone(), cause, Vec::new())),
            Verdict::Settled => Some(Step::StartCommand(org.clone(), id.clone(), owner.clone())),
            Verdict::Underway => None,
        }
    })
}

/// Adds the instance's last lines to the cause: the host's report of the exit may hold fewer.
fn with_output(cause: Cause, output: &[KeptLine]) -> Cause {
    let last = &output[output.len().saturating_sub(OUTPUT_LINES_MAX)..];
    match last {
        [] => cause,
        last => Cause { output: last.iter().map(|line| line.line.clone()).collect(), ..cause },
    }
}

/// Live hosts that lack the deploy's records for their region. Hosts that also gossip in the global scope are left out:
/// the version they report is that scope's.
fn hosts_behind(deploy: &Deploy, world: &World) -> Vec<String> {
    let behind = |(_, seen): &(&NodeName, &NodeSeen)| {
        let version = deploy.region_versions.get(&seen.region);
        seen.kind == Kind::REGION_NODE && version.is_some_and(|version| seen.facts.applied_version < *version)
    };
    world.alive_with(Role::Host).filter(behind).map(|(name, _)| name.to_string()).collect()
}

pub(super) fn apply(
    change: &mut Change<'_>,
    context: &Context,
    steps: Vec<Step>,
    actions: Vec<Action>,
) -> Result<(), StoreError> {
    for step in steps {
        let _span = step.deploy().map(|id| tracing::info_span!("deploy", deploy = %id).entered());
        match step {
            Step::Promote(org, deploy, warnings) => {
                apps::warn(change, &org, &deploy, warnings)?;
                apps::promote(change, context, &org, &deploy)?;
            }
            Step::Finish(org, deploy) => apps::finish(change, context, &org, &deploy)?,
            Step::Fail(org, deploy, cause, output) => {
                apps::fail(change, context, &org, &deploy, cause, output)?;
            }
            Step::StartCommand(org, deploy, service) => {
                jobs::start_held(change, context, &org, &deploy, &service)?
            }
            Step::AdvanceSeeding(org, deploy) => apps::seeding::advance(change, context, &org, &deploy)?,
            Step::Release(cluster, _) if is_suspended(change, &cluster.org) => {}
            Step::Release(cluster, next) => go_on(change, context, &cluster, next)?,
            Step::Scale(cluster, regions) => scale(change, &cluster, regions)?,
            Step::EndPages(cluster) => release::end_pages(change, context, &cluster)?,
            Step::NoteKill(cluster, kill) => {
                if let Some(service) = change.get::<Service>(&cluster) {
                    change.put(&Service { last_kill: Some(kill), ..service })?;
                }
            }
        }
    }
    actions.into_iter().try_for_each(|action| act(change, context, action))
}

/// Keeps the report of a kill, which the host withdraws with the instance.
fn kill_before(action: &Action, world: &World) -> Option<Step> {
    let Action::Remove { placement, .. } = action else { return None };
    Some(Step::NoteKill(placement.cluster.clone(), Kill::of(placement, world)?))
}

/// Notes how many instances a service needs. They start or stop by the next plan.
fn scale(
    change: &mut Change<'_>,
    cluster: &ClusterName,
    regions: BTreeMap<RegionName, u32>,
) -> Result<(), StoreError> {
    let Some(mut service) = change.get::<Service>(cluster) else { return Ok(()) };
    tracing::info!(%cluster, ?regions, "the load needs another number of instances");
    service.needed.extend(regions);
    change.put(&service)
}

/// Changes a release as the judge has decided.
fn go_on(
    change: &mut Change<'_>,
    context: &Context,
    cluster: &ClusterName,
    next: ReleaseStep,
) -> Result<(), StoreError> {
    let order = match next {
        ReleaseStep::Wait(note) => ReleaseCommand::Note(note),
        ReleaseStep::Advance => ReleaseCommand::Advance,
        ReleaseStep::Begin => ReleaseCommand::Begin,
        ReleaseStep::Promote => ReleaseCommand::Promote,
        ReleaseStep::Abort(why) => ReleaseCommand::Abort(why),
    };
    match release_commands::follow(change, context, None, cluster, order) {
        Err(refusal) if release_commands::waits_for(&refusal).is_some() => {
            let note = ReleaseCommand::Note("another deploy of the app is under way".to_owned());
            release_commands::follow(change, context, None, cluster, note).or(Ok(()))
        }
        Err(ReleaseCommandError::Deploy(DeployRejection::Store(error))) => Err(error),
        // It has ended since the decision.
        Ok(()) | Err(_) => Ok(()),
    }
}

fn act(change: &mut Change<'_>, context: &Context, action: Action) -> Result<(), StoreError> {
    match action {
        Action::Place { cluster, .. } if is_suspended(change, &cluster.org) => Ok(()),
        Action::Place { cluster, revision, region, host, volumes } => {
            // A newer deploy may have been accepted since the decision.
            let service = change.get::<Service>(&cluster);
            let is_wanted = |service: &Service| {
                let released = service.release.as_ref().map(|release| &release.revision);
                service.target.iter().chain(&service.kept).chain(released).any(|id| *id == revision)
            };
            let Some(service) = service.filter(is_wanted) else {
                return Ok(());
            };
            let Some(stored) = change.get::<Revision>(RevisionKey(&cluster, &revision)) else {
                return Ok(());
            };
            let chosen =
                volumes.as_ref().and_then(|id| change.get::<VolumeSet>(&VolumeSet::tail(&cluster, id)));
            let is_there = |set: &VolumeSet| set.is_usable() && set.host == host && !set.is_switching();
            if volumes.is_some() && !chosen.as_ref().is_some_and(is_there) {
                // They have moved since the decision, or others have taken their place. The next one knows.
                return Ok(());
            }
            let instance = InstanceId::from_parts(context.now_ms, rand::random());
            tracing::info!(%cluster, %revision, %region, %host, %instance, "placing an instance");
            let (placed_ms, state_ms) = (context.now_ms, context.now_ms);
            let state = PlacementState::Run;
            let restart = service.restart;
            let place = (&cluster, &region, &host);
            let volumes =
                apps::volumes::assign(change, place, volumes.as_ref(), &stored.spec, context.now_ms)?;
            let placement = Placement {
                instance,
                cluster,
                revision,
                region,
                host,
                state,
                placed_ms,
                state_ms,
                restart,
                volumes,
            };
            records::place(change, context, &placement, &stored.spec)?;
            apps::volumes::keep_growth(change, &placement)?;
            // Its predecessor may have been removed together with lost volumes.
            records::review_undone_rules(change, context, &placement.cluster)
        }
        Action::ConfirmVolumes { placement } => apps::volumes::confirm(change, &placement),
        Action::Drain { placement, why, .. } => {
            let Some(placement) = change.get::<Placement>(&placement.tail()) else { return Ok(()) };
            tracing::info!(instance = %placement.instance, cluster = %placement.cluster, why, "draining an instance");
            apps::volume_order::pin(change, &placement.cluster)?;
            records::drain(change, placement.clone(), context.now_ms)?;
            apps::volumes::keep_growth(change, &placement)
        }
        Action::Remove { placement, why } => {
            tracing::info!(instance = %placement.instance, cluster = %placement.cluster, why, "removing an instance");
            apps::volumes::released(change, &placement, context.now_ms)?;
            records::displace(change, &placement);
            crate::state::timeline::retire(change, &placement, context.now_ms)?;
            purges::after_removal(change, &placement, context.now_ms)?;
            records::review_removal(change, context, &placement)?;
            apps::collect(change, &placement.cluster.org, &placement.cluster.app)
        }
    }
}
