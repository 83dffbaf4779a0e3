//! Carries out the moves of volumes that the store has, and clears away the copies that they leave.
//!
//! Only copying lives in memory. After a restart of control, a move that was copying is undone, and any other goes on.

mod copy;
mod start;
mod stream;

use crate::apps::Context;
use crate::apps::volume_moves::{MoveEvent, advance};
use crate::metrics::MoveMetrics;
use crate::state::attach::AttachedNodes;
use crate::state::store::objects::{MovePhase, Node, StaleCopy, VolumeMove, VolumeSet};
use crate::state::store::{Store, StoreError};
use crate::state::world::World;
use atoll_model::{NodeName, ObjectId, OrgName};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use atoll_wire::node::VolumeCommand;
use atoll_wire::node::volume_command::Kind;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use stream::{MoveError, VolumeStream};
use tokio::sync::watch;
use tokio::task::{Id, JoinSet};

/// The least time between two looks: changes come in bursts.
const GATHER: Duration = Duration::from_millis(200);
/// The wait before a step is tried again, for which a host or the store was not there.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Maximum moves that copy at a time. Their data passes through control.
const COPYING_MAX: usize = 4;

/// The loop that moves volumes.
#[derive(Debug, Clone)]
pub(crate) struct VolumeMoves {
    pub store: Store,
    pub attached: AttachedNodes,
    pub world: watch::Receiver<Arc<World>>,
    pub context: Context,
    /// How long gossip takes to reach every gateway.
    pub settle: Duration,
    /// The default of `min_healthy_time`.
    pub min_healthy_ms: u64,
    pub metrics: MoveMetrics,
}

impl VolumeMoves {
    /// Runs until the drain starts.
    pub(crate) async fn run(self, drain: Drain) {
        let (mut revisions, mut tasks) = (self.store.revisions(), JoinSet::new());
        // A set has a task for its move, and one for each host with a stale copy.
        let mut running: HashMap<Id, (ObjectId, Option<NodeName>)> = HashMap::new();
        let mut rotation = Rotation::default();
        loop {
            revisions.mark_unchanged();
            let mut sets = self.store.list::<VolumeSet>("");
            sets.retain(|set| set.active_move().is_some() || !set.stale_copies.is_empty());
            sets.sort_by_key(|set| set.active_move().map(|now| now.asked_ms));
            rotation.order(&mut sets, |set| &set.cluster.org);
            for set in &sets {
                let is_running =
                    |set: &VolumeSet| running.values().any(|(id, host)| *id == set.id && host.is_none());
                let begun: Vec<&VolumeSet> = sets.iter().filter(|other| is_running(other)).collect();
                if !is_running(set) && may_run(set, &begun) {
                    rotation.serve(&set.cluster.org);
                    running.insert(
                        tasks.spawn(self.clone().carry_out(set.clone())).id(),
                        (set.id.clone(), None),
                    );
                }
                for copy in &set.stale_copies {
                    let key = (set.id.clone(), Some(copy.host.clone()));
                    if !running.values().any(|other| *other == key) {
                        running.insert(
                            tasks.spawn(self.clone().clear_away(set.clone(), copy.clone())).id(),
                            key,
                        );
                    }
                }
            }
            self.metrics
                .active
                .set(sets.iter().filter_map(VolumeSet::active_move).count().try_into().unwrap_or(i64::MAX));
            tokio::select! {
                () = drain.draining() => return,
                changed = revisions.changed() => if changed.is_err() { return },
                Some(ended) = tasks.join_next_with_id() => drop(running.remove(&ended.map_or_else(|cause| cause.id(), |(id, ())| id))),
            }
            tokio::time::sleep(GATHER).await;
        }
    }

    /// Takes a move from its phase to its end.
    async fn carry_out(self, set: VolumeSet) {
        let Some(id) = set.active_move().map(|now| now.id.clone()) else { return };
        let task = MoveTask { moves: self, set, id };
        while let Some(now) = task.current().and_then(|set| set.latest_move) {
            let stepped = match now.phase {
                MovePhase::Queued => match failed_sibling(&task.app_volumes(), &now) {
                    Some(other) => {
                        let why = format!("it was not begun, since the move of {} failed", other.cluster);
                        task.note(MoveEvent::Aborted(why)).await.map(drop)
                    }
                    None => task.copy(&now).await,
                },
                MovePhase::Copying | MovePhase::Switching => task
                    .note(MoveEvent::Aborted(
                        "control was restarted, or could not write to its store".to_owned(),
                    ))
                    .await
                    .map(drop),
                MovePhase::Starting => task.start(&now).await,
                MovePhase::Recalling => task.recall(&now).await,
                MovePhase::Reverting => task.reinstate(&now).await,
                MovePhase::Done | MovePhase::Failed => return task.conclude(&now),
            };
            if let Err(error) = stepped {
                tracing::debug!(volumes = %task.set.id, phase = ?now.phase, %error, "a step of a move is tried again");
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }

    async fn clear_away(self, set: VolumeSet, copy: StaleCopy) {
        let command = match &copy.kept_as {
            Some(id) => VolumeCommand { new_set: id.to_string(), ..stream::command(Kind::SetAside) },
            None => stream::command(Kind::Discard),
        };
        let cleared = async {
            match self.ask(&copy.host, &set.id, command).await {
                Ok(()) | Err(MoveError::Missing(_) | MoveError::Removed(_)) => {}
                Err(error) => return Err(error),
            }
            let (tail, copy) = (VolumeSet::tail(&set.cluster, &set.id), copy.clone());
            let forgotten = self.store.change(move |change| {
                let Some(mut set) = change.get::<VolumeSet>(&tail) else { return Ok(()) };
                set.stale_copies.retain(|other| *other != copy);
                change.put(&set)
            });
            Ok(forgotten.await.map(drop)?)
        };
        if let Err(error) = cleared.await {
            tracing::debug!(volumes = %set.id, host = %copy.host, %error, "a stale copy is still there");
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Has a host carry out one command.
    async fn ask(&self, host: &NodeName, set: &ObjectId, command: VolumeCommand) -> Result<(), MoveError> {
        self.check_member(host)?;
        VolumeStream::open(&self.attached, host, set).await?.ask(command).await.map(drop)
    }

    fn check_member(&self, host: &NodeName) -> Result<(), MoveError> {
        match self.store.get::<Node>(&format!("{}/{host}", OrgName::default_org())) {
            Some(node) if !node.removed => Ok(()),
            _ => Err(MoveError::Removed(host.clone())),
        }
    }
}

/// Lets organizations take turns. A move needs two hosts at once, so a semaphore for each would not do.
#[derive(Debug, Default)]
struct Rotation {
    /// The organizations that have had a turn and still have work, the latest last.
    served: Vec<OrgName>,
}

impl Rotation {
    /// Puts the work of organizations first that have waited longest. Each one's own work keeps its order.
    fn order<T>(&mut self, work: &mut [T], org_of: impl Fn(&T) -> &OrgName) {
        self.served.retain(|org| work.iter().any(|item| org_of(item) == org));
        work.sort_by_cached_key(|item| self.served.iter().position(|org| org == org_of(item)));
    }

    fn serve(&mut self, org: &OrgName) {
        self.served.retain(|other| other != org);
        self.served.push(org.clone());
    }
}

/// Whether a move can have its task. A host copies one set at a time, and an app loses one instance at a time: its
/// services may be the members of a cluster.
fn may_run(set: &VolumeSet, begun: &[&VolumeSet]) -> bool {
    let Some(own) = set.active_move() else { return false };
    let copies = |now: &&VolumeMove| now.phase.is_before_commit();
    let copying: Vec<&VolumeMove> =
        begun.iter().filter_map(|other| other.active_move()).filter(copies).collect();
    let shares_host = |other: &&VolumeMove| {
        [&other.from, &other.to].iter().any(|at| at.host == own.from.host || at.host == own.to.host)
    };
    own.phase != MovePhase::Queued
        || (copying.len() < COPYING_MAX
            && !copying.iter().any(shares_host)
            && begun.iter().all(|other| {
                (&other.cluster.org, &other.cluster.app) != (&set.cluster.org, &set.cluster.app)
            })
            && set.stale_copies.iter().all(|copy| copy.host != own.to.host))
}

/// Finds a set whose move has stopped its service and failed while `queued` waited. That service may still be down.
fn failed_sibling<'a>(sets: &'a [VolumeSet], queued: &VolumeMove) -> Option<&'a VolumeSet> {
    let has_failed =
        |other: &VolumeMove| other.phase == MovePhase::Failed && other.stopped_ms >= Some(queued.asked_ms);
    sets.iter().find(|set| set.latest_move.as_ref().is_some_and(has_failed))
}

/// One move.
struct MoveTask {
    moves: VolumeMoves,
    /// As it was when the task began.
    set: VolumeSet,
    id: ObjectId,
}

impl MoveTask {
    /// The set, while this is its latest move.
    fn current(&self) -> Option<VolumeSet> {
        let set = self.moves.store.get::<VolumeSet>(&VolumeSet::tail(&self.set.cluster, &self.set.id));
        set.filter(|set| set.latest_move.as_ref().is_some_and(|now| now.id == self.id))
    }

    fn app_volumes(&self) -> Vec<VolumeSet> {
        self.moves.store.list(&format!("{}/{}/", self.set.cluster.org, self.set.cluster.app))
    }

    /// Stores what has happened, and returns the phase that follows.
    async fn note(&self, event: MoveEvent) -> Result<MovePhase, MoveError> {
        let (tail, id) = (VolumeSet::tail(&self.set.cluster, &self.set.id), self.id.clone());
        let context = Context { now_ms: unix_ms(), ..self.moves.context.clone() };
        if !matches!(event, MoveEvent::Progress { .. }) {
            tracing::info!(volumes = %self.set.id, cluster = %self.set.cluster, ?event, "a move of volumes goes on");
        }
        let stored = self.moves.store.change(move |change| {
            let set = change
                .get::<VolumeSet>(&tail)
                .filter(|set| set.active_move().is_some_and(|now| now.id == id));
            let set = set.map(|set| advance(change, &context, set, event)).transpose()?;
            Ok::<_, StoreError>(
                set.and_then(|set| set.latest_move).map_or(MovePhase::Failed, |now| now.phase),
            )
        });
        Ok(stored.await?.0)
    }

    async fn reinstate(&self, now: &VolumeMove) -> Result<(), MoveError> {
        match self.moves.ask(&now.from.host, &self.set.id, stream::command(Kind::Reinstate)).await {
            Ok(()) | Err(MoveError::Missing(_) | MoveError::Removed(_)) => {
                self.note(MoveEvent::Reinstated).await.map(drop)
            }
            Err(error) => Err(error),
        }
    }

    fn conclude(&self, now: &VolumeMove) {
        let (volumes, from, to) = (&self.set.id, &now.from.host, &now.to.host);
        if now.phase == MovePhase::Done {
            self.moves.metrics.done.inc();
            tracing::info!(%volumes, %from, %to, pause_ms = now.pause_ms, "volumes have moved");
        } else {
            self.moves.metrics.failed.inc();
            tracing::warn!(%volumes, %from, %to, why = now.failure, "a move of volumes has failed");
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn one_organization_s_moves_do_not_hold_up_another_s() {
        let mut queue = Vec::from(["a", "a", "a", "b", "b"].map(|org| org.parse::<OrgName>().unwrap()));
        let (mut rotation, mut order) = (Rotation::default(), String::new());
        while !queue.is_empty() {
            rotation.order(&mut queue, |org| org);
            let org = queue.remove(0);
            rotation.serve(&org);
            order += org.as_str();
        }
        assert_eq!(order, "ababa");
    }
}
