//! Measures what the revisions of services under release do, and lets the judge decide.

use super::baselines::Baselines;
use super::canary::{AppStalls, Counts, Record, ReleaseStep, decide};
use super::desired::DesiredState;
use super::edge_errors::EdgeMeasurements;
use super::plan::{DesiredService, Situation, is_at_rest};
use crate::apps::revision_shares::share_of;
use crate::state::attach::AttachedNodes;
use crate::state::store::objects::Placement;
use crate::state::traffic::Traffic;
use crate::state::world::World;
use atoll_model::{ClusterName, InstanceId, NodeName, RegionName, RevisionId, Role, Share};
use atoll_wire::node::Stats;
use atoll_wire::stats::CohortStats;
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Time between two measurements.
const EVERY: Duration = Duration::from_secs(2);
/// Maximum wait for a host.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// Maximum hosts that are asked at the same time.
const ASKED_MAX: usize = 16;
/// Maximum cohorts of clients that are read of one instance.
const COHORTS_MAX: usize = 16;
/// Queue capacity for answers on their way to the loop.
const ANSWERS_MAX: usize = 64;

/// The measurements of a release.
#[derive(Debug, Default)]
struct ReleaseMeasurements {
    /// Its revision and start. A release that replaces it is measured anew.
    release: Option<(RevisionId, u64)>,
    /// The step that the record is about.
    step: Option<usize>,
    record: Record,
    app: AppStalls,
    /// The last counts of each instance.
    last: BTreeMap<InstanceId, Counts>,
    /// When the first answer came, ms since 1970.
    first_ms: Option<u64>,
    asked: Option<Instant>,
    is_asking: bool,
    edges: Option<EdgeMeasurements>,
}

type Answer = (ClusterName, Vec<Stats>);

/// The measurements of every release.
#[derive(Debug)]
pub(super) struct Releases {
    of: BTreeMap<ClusterName, ReleaseMeasurements>,
    traffic: Traffic,
    sender: mpsc::Sender<Answer>,
    receiver: mpsc::Receiver<Answer>,
}

impl Releases {
    pub(super) fn new(traffic: Traffic) -> Self {
        let (sender, receiver) = mpsc::channel(ANSWERS_MAX);
        Self { of: BTreeMap::new(), traffic, sender, receiver }
    }

    /// Waits for the next answer. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Answer> {
        self.receiver.recv().await
    }

    /// Decides about every release, and asks the hosts anew where that is due.
    pub(super) fn look(
        &mut self,
        desired: &DesiredState,
        situation: &Situation<'_>,
        attached: &AttachedNodes,
        baselines: &mut Baselines,
    ) -> Vec<(ClusterName, ReleaseStep)> {
        let (world, now_ms) = (situation.world, situation.now_ms);
        self.of.retain(|cluster, _| desired.releasing.contains_key(cluster));
        let mut decided = Vec::new();
        for (cluster, releasing) in &desired.releasing {
            let measured = self.of.entry(cluster.clone()).or_default();
            let release = Some((releasing.release.revision.clone(), releasing.release.started_ms));
            if measured.release != release {
                *measured = ReleaseMeasurements {
                    release,
                    is_asking: measured.is_asking,
                    ..ReleaseMeasurements::default()
                };
            }
            if measured.step != releasing.release.step {
                measured.record.begin_step(share_of(&releasing.release, &releasing.spec) == Share::ALL);
                measured.step = releasing.release.step;
            }
            let runs = |wanted: &&DesiredService| {
                wanted.target.as_ref().is_some_and(|target| target.revision == releasing.release.revision)
            };
            let wanted = desired.wanted(cluster).find(runs);
            measured.record.is_placed = wanted.is_some_and(|wanted| is_at_rest(wanted, situation));
            let is_busy = desired
                .deploys
                .values()
                .any(|deploy| (&deploy.org, &deploy.app) == (&cluster.org, &cluster.app));
            let mut next = decide(&releasing.release, &releasing.spec, &measured.record, now_ms);
            if releasing.error_scope.is_some() && !matches!(next, ReleaseStep::Abort(_)) {
                next = measured.app.judge().unwrap_or(next);
            }
            if let Some(edges) = &measured.edges {
                next = edges.review(next, &releasing.release, &releasing.spec, now_ms);
            }
            let next = match next {
                ReleaseStep::Promote if is_busy => {
                    ReleaseStep::Wait("another deploy of the app is under way".to_owned())
                }
                next => next,
            };
            match next {
                ReleaseStep::Wait(note) if note == releasing.release.note => {}
                next => decided.push((cluster.clone(), next)),
            }
            let is_due = measured.asked.is_none_or(|asked| asked.elapsed() >= EVERY);
            if is_due && !measured.is_asking {
                (measured.asked, measured.is_asking) = (Some(Instant::now()), true);
                let edges = measured
                    .edges
                    .get_or_insert_with(|| EdgeMeasurements::new(&self.traffic, cluster, now_ms));
                edges.update(
                    (&self.traffic, baselines),
                    (cluster, releasing.error_scope),
                    (&releasing.release, &releasing.spec),
                    now_ms,
                );
                ask(attached, world, desired, cluster, self.sender.clone());
            }
        }
        decided
    }

    /// Adds an answer to a service's record.
    pub(super) fn take(&mut self, desired: &DesiredState, (cluster, stats): Answer, now_ms: u64) {
        let (Some(measured), Some(releasing)) = (self.of.get_mut(&cluster), desired.releasing.get(&cluster))
        else {
            return;
        };
        measured.is_asking = false;
        let placed: BTreeMap<&InstanceId, &Placement> =
            desired.placed_in_app(&cluster).map(|placement| (&placement.instance, placement)).collect();
        let new_revision = &releasing.release.revision;
        // The old revision counts only where the new one has requests too.
        let regions: BTreeSet<&RegionName> = placed
            .values()
            .filter(|placement| placement.revision == *new_revision)
            .map(|placement| &placement.region)
            .collect();
        let (mut new, mut old) = (Counts::default(), Counts::default());
        let mut lifetime = Counts::default();
        for instance in stats.into_iter().flat_map(|stats| stats.instances) {
            let Some((id, placement)) =
                instance.instance.parse().ok().and_then(|id: InstanceId| {
                    placed.get_key_value(&id).map(|(_, placement)| (id, *placement))
                })
            else {
                continue;
            };
            let counts = Counts {
                requests: instance.requests,
                failures: instance.failures,
                stalls: instance.stalls,
                latency: instance.latency,
                cohorts: instance.cohorts.into_iter().take(COHORTS_MAX).map(cohort).collect(),
            };
            // COMPAT(3a0bc0ae): an earlier sidecar's requests would all seem to be without stalls.
            let counts_stalls = !counts.stalls.is_empty();
            let is_previous = placement.cluster == cluster && placement.revision != *new_revision;
            if counts_stalls && is_previous {
                lifetime.add(&counts);
            }
            if counts_stalls
                && placement.placed_ms < releasing.release.started_ms
                && !measured.last.contains_key(&id)
            {
                measured.app.before.add(&counts);
            }
            // The first look only tells where to count from. Instances that appear later began with nothing.
            let since = measured.last.insert(id, counts.clone());
            let is_new = measured.first_ms.is_some_and(|first_ms| placement.placed_ms > first_ms);
            let Some(since) = since.or_else(|| is_new.then(Counts::default)) else { continue };
            let grown = counts.since(&since);
            if counts_stalls && releasing.release.step.is_some() {
                let AppStalls { replaced, remaining, .. } = &mut measured.app;
                Counts::add(if is_previous { replaced } else { remaining }, &grown);
            }
            if placement.revision == *new_revision {
                new.add(&grown);
            } else if is_previous && regions.contains(&placement.region) {
                old.add(&grown);
            }
        }
        measured.first_ms.get_or_insert(now_ms);
        measured.last.retain(|id, _| placed.contains_key(id));
        measured.record.old_lifetime = lifetime;
        measured.record.add(now_ms, &new, &old);
    }
}

fn cohort(CohortStats { cohort, failures, stalls, latency }: CohortStats) -> (u32, Counts) {
    (cohort, Counts { requests: latency.iter().sum(), failures, stalls, latency, cohorts: BTreeMap::new() })
}

fn ask(
    attached: &AttachedNodes,
    world: &World,
    desired: &DesiredState,
    cluster: &ClusterName,
    sender: mpsc::Sender<Answer>,
) {
    let hosts: BTreeSet<NodeName> =
        desired.placed_in_app(cluster).map(|placement| placement.host.clone()).collect();
    let alive: Vec<NodeName> = world
        .alive_with(Role::Host)
        .map(|(name, _)| name.clone())
        .filter(|name| hosts.contains(name))
        .collect();
    let (attached, cluster) = (attached.clone(), cluster.clone());
    tokio::spawn(async move {
        let prefix = format!("{}/{}/", cluster.org, cluster.app);
        let asked = stream::iter(alive).map(|host| {
            let (attached, prefix) = (&attached, &prefix);
            async move { attached.read_stats(&host, prefix, ANSWER_WAIT).await.ok() }
        });
        let stats: Vec<Option<Stats>> = asked.buffer_unordered(ASKED_MAX).collect().await;
        // Sending fails only after the loop has ended.
        let _gone = sender.send((cluster, stats.into_iter().flatten().collect())).await.is_err();
    });
}
