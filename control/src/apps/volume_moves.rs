//! The steps of a move of volumes, as changes of the store. `tasks::volumes::moves` takes them, and talks to the hosts.
//!
//! The commit is the only step that makes the target's copy the valid one, and it follows a pass during which the source was
//! fenced. Only the target's word that no client has reached its copy undoes it.

pub(crate) mod destination;

use super::volume_order::{self, VolumeOrder};
use super::volumes::users;
use super::{Context, object_id, quorum, records, suspension};
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, Backups, Event, EventKind, EventLevel, MovePhase, MovedInstance, Placement, PlacementState,
    Revision, Service, StaleCopy, VolumeLocation, VolumeMove, VolumeSet,
};
use crate::state::store::{Change, StoreError};
use crate::state::timeline;
use atoll_model::{InstanceId, ObjectId};

/// What happens to a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MoveEvent {
    Began,
    Progress {
        sent_bytes: u64,
        total_bytes: u64,
    },
    /// Little is left to copy. It has no effect while the instance is being replaced.
    CaughtUp,
    /// The successor needs nothing but the data.
    SuccessorPrepared,
    /// The target has verified a pass during which the source was fenced.
    Verified,
    /// Anything that ends a move before the commit.
    Aborted(String),
    /// The successor has been healthy for this long, in ms.
    Serves(u64),
    StartFailed(String),
    /// The target has fenced its copy, which has not served.
    Recalled,
    /// The target keeps its copy: it has served after all.
    RecallRefused,
    /// The target has lost its copy, or is gone for good.
    TargetLost(String),
    Reinstated,
}

/// Asks for a move.
pub(crate) fn request(
    change: &mut Change<'_>,
    set: VolumeSet,
    to: VolumeLocation,
    now_ms: u64,
) -> Result<VolumeSet, StoreError> {
    let latest_move = Some(VolumeMove {
        id: object_id(now_ms),
        from: set.location(),
        to,
        phase: MovePhase::Queued,
        asked_ms: now_ms,
        sent_bytes: 0,
        total_bytes: 0,
        instance: None,
        stopped_ms: None,
        pause_ms: None,
        failure: String::new(),
    });
    let set = VolumeSet { latest_move, ..set };
    change.put(&set).map(|()| set)
}

/// Applies an event to the set's move, and returns the set. An event that does not fit the phase changes nothing.
pub(crate) fn advance(
    change: &mut Change<'_>,
    context: &Context,
    mut set: VolumeSet,
    event: MoveEvent,
) -> Result<VolumeSet, StoreError> {
    let Some(now) = set.latest_move.take() else { return Ok(set) };
    let (crosses_regions, before) = (now.from.region != now.to.region, now.phase);
    let mut step = MoveStep { change, context, set, now };
    step.apply(event)?;
    let changes_regions = crosses_regions && step.now.phase != before;
    if step.now.phase.is_over() && !before.is_over() {
        step.record_end()?;
    }
    let set = VolumeSet { latest_move: Some(step.now), ..step.set };
    change.put(&set)?;
    if changes_regions && change.get::<Service>(&set.cluster).is_some() {
        records::publish(change, context, &set.cluster.org, &set.cluster.app)?;
    }
    Ok(set)
}

struct MoveStep<'a, 'c> {
    change: &'a mut Change<'c>,
    context: &'a Context,
    set: VolumeSet,
    now: VolumeMove,
}

impl MoveStep<'_, '_> {
    fn apply(&mut self, event: MoveEvent) -> Result<(), StoreError> {
        use MovePhase::{Copying, Done, Failed, Queued, Recalling, Reverting, Starting, Switching};
        let (from, to) = (self.now.from.clone(), self.now.to.clone());
        self.now.phase = match (self.now.phase, event) {
            (Queued, MoveEvent::Began) => Copying,
            (phase @ (Copying | Switching), MoveEvent::Progress { sent_bytes, total_bytes }) => {
                (self.now.sent_bytes, self.now.total_bytes) = (sent_bytes, total_bytes);
                phase
            }
            (Copying, MoveEvent::CaughtUp) => self.begin_switch()?,
            (Switching, MoveEvent::SuccessorPrepared) => self.stop_source().map(|()| Switching)?,
            (Switching, MoveEvent::Verified) => {
                // Its program has ended: the source had the volumes' lock.
                self.displace_users(&from)?;
                self.relocate(&to).map(|()| Starting)?
            }
            (phase @ (Queued | Copying), MoveEvent::Aborted(why)) => {
                self.set
                    .stale_copies
                    .extend((phase == Copying).then_some(StaleCopy { host: to.host, kept_as: None }));
                self.fail(why, Failed)
            }
            (Switching, MoveEvent::Aborted(why)) => {
                self.displace_users(&to)?;
                self.place_unless_running(&from)?;
                self.set.stale_copies.push(StaleCopy { host: to.host, kept_as: None });
                self.fail(why, if self.now.stopped_ms.is_some() { Reverting } else { Failed })
            }
            (Starting, MoveEvent::Serves(healthy_ms)) => {
                self.now.pause_ms = self
                    .now
                    .instance
                    .as_ref()
                    .and(self.now.stopped_ms)
                    .map(|at| self.context.now_ms.saturating_sub(at).saturating_sub(healthy_ms));
                self.set.stale_copies.push(StaleCopy { host: from.host, kept_as: None });
                Done
            }
            (Starting, MoveEvent::StartFailed(why)) => {
                self.displace_users(&to)?;
                self.fail(why, Recalling)
            }
            (Recalling, MoveEvent::Recalled) => {
                self.relocate(&from)?;
                self.place_unless_running(&from)?;
                self.keep_copy(&to, "the new copy").map(|_| Reverting)?
            }
            (Recalling, MoveEvent::RecallRefused) => {
                self.place_unless_running(&to)?;
                self.now.failure += "; it may have changed files there, so the volumes stay there";
                let id = self.keep_copy(&from, "the copy from before the move")?;
                self.now.failure +=
                    &format!(": `atoll volumes use {id}` goes back to it, without those changes");
                Failed
            }
            (Starting | Recalling, MoveEvent::TargetLost(why)) => {
                // Clients may have written to the lost copy, so only a person can go back to the old one.
                self.now.failure = why;
                self.place_unless_running(&to)?;
                self.keep_copy(&from, "the copy from before the move").map(|_| Failed)?
            }
            (Reverting, MoveEvent::Reinstated) => Failed,
            (phase, _) => phase,
        };
        Ok(())
    }

    fn record_end(&mut self) -> Result<(), StoreError> {
        let VolumeMove { from, to, failure, .. } = &self.now;
        let subject = format!("the move of the volumes {} from {} to {}", self.set.id, from.host, to.host);
        let (level, message) = match self.now.phase {
            MovePhase::Done => (EventLevel::Info, format!("{subject} is done")),
            _ => (EventLevel::Error, format!("{subject} has failed: {failure}")),
        };
        let event =
            Event::of_service(&self.set.cluster, self.context.now_ms, EventKind::Move, level, &message);
        timeline::append(self.change, &Event { region: Some(self.set.region.clone()), ..event })
    }

    fn fail(&mut self, why: String, next: MovePhase) -> MovePhase {
        self.now.failure = why;
        next
    }

    fn users(&self) -> Vec<Placement> {
        users(self.change.list(&format!("{}/", self.set.cluster)), &self.set.id)
    }

    fn begin_switch(&mut self) -> Result<MovePhase, StoreError> {
        match &self.users()[..] {
            [] => {}
            [user] if user.state == PlacementState::Run && !self.is_in_busy_cluster(user) => {
                self.now.instance =
                    Some(MovedInstance { revision: user.revision.clone(), restart: user.restart.clone() });
                self.place_unless_running(&self.now.to.clone())?;
            }
            _ => return Ok(MovePhase::Copying),
        }
        Ok(MovePhase::Switching)
    }

    /// Whether the instance is a member of a cluster, another of which is being replaced, or may be at any moment.
    fn is_in_busy_cluster(&self, user: &Placement) -> bool {
        let (org, app) = (&user.cluster.org, &user.cluster.app);
        let revision = self.change.get::<Revision>(RevisionKey(&user.cluster, &user.revision));
        let deploy = || super::running(self.change, org, &self.change.get::<App>(AppKey(org, app))?.deploy);
        revision.filter(|revision| quorum::has_peers(&revision.spec)).is_some_and(|revision| {
            let world = self.context.world.borrow().clone();
            deploy().is_some() || quorum::has_peer_in_handover(self.change, &world, user, &revision.spec)
        })
    }

    fn stop_source(&mut self) -> Result<(), StoreError> {
        self.now.stopped_ms = Some(self.context.now_ms);
        let mut users = self.users().into_iter().filter(|user| user.host == self.now.from.host);
        users.try_for_each(|user| records::drain(self.change, user, self.context.now_ms))
    }

    fn displace_users(&mut self, at: &VolumeLocation) -> Result<(), StoreError> {
        self.users().iter().filter(|user| user.host == at.host).try_for_each(|user| {
            records::displace(self.change, user);
            timeline::retire(self.change, user, self.context.now_ms)
        })
    }

    /// The reconciler would not do it on a host that is drained.
    fn place_unless_running(&mut self, at: &VolumeLocation) -> Result<(), StoreError> {
        let cluster = &self.set.cluster;
        let runs = self.users().iter().any(|user| user.host == at.host && user.state == PlacementState::Run);
        let target = self.change.get::<Service>(cluster).and_then(|service| service.target);
        let (Some(instance), Some(target)) = (&self.now.instance, target) else { return Ok(()) };
        let stored = |id| self.change.get::<Revision>(RevisionKey(cluster, id));
        let revision = stored(&instance.revision).or_else(|| stored(&target));
        let is_wanted = !runs && self.set.is_usable() && !suspension::is_suspended(self.change, &cluster.org);
        let Some(revision) = revision.filter(|revision| is_wanted && !revision.spec.volumes.is_empty())
        else {
            return Ok(());
        };
        let placement = Placement {
            instance: InstanceId::from_parts(self.context.now_ms, rand::random()),
            cluster: cluster.clone(),
            revision: revision.id,
            region: at.region.clone(),
            host: at.host.clone(),
            state: PlacementState::Run,
            placed_ms: self.context.now_ms,
            state_ms: self.context.now_ms,
            restart: instance.restart.clone(),
            volumes: Some(self.set.id.clone()),
        };
        records::place(self.change, self.context, &placement, &revision.spec)
    }

    /// Makes the copy there the valid one. A backup is restored where its volumes are.
    fn relocate(&mut self, to: &VolumeLocation) -> Result<(), StoreError> {
        let VolumeLocation { host, region, manifest_region } = to.clone();
        let order = VolumeOrder::read(self.change, &self.set.cluster);
        let is_active = order.active().any(|set| set.id == self.set.id);
        if region != self.set.region {
            if is_active {
                order.retire_surplus(self.change, &[&self.set.region, &region], self.context.now_ms)?;
            }
            self.set.ordinal = Some(volume_order::allocate_ordinal(self.change, &self.set.cluster, &region)?);
        }
        let follows = |backups: &Backups| {
            let moves_region = is_active && backups.region == self.set.region && region != backups.region;
            backups.set == self.set.id
                || (moves_region && self.now.from.manifest_region != self.now.to.manifest_region)
        };
        for backups in
            self.change.list::<Backups>(&format!("{}/", self.set.cluster)).into_iter().filter(follows)
        {
            let (host, region, manifest_region) = (host.clone(), region.clone(), manifest_region.clone());
            self.change.put(&Backups { host, region, manifest_region, ..backups })?;
        }
        self.set.first_region = self.set.first_region_at(&region);
        (self.set.host, self.set.region, self.set.manifest_region) = (host, region, manifest_region);
        Ok(())
    }

    /// Keeps the copy there as volumes of their own, and returns their id.
    fn keep_copy(&mut self, at: &VolumeLocation, what: &str) -> Result<ObjectId, StoreError> {
        let (id, place) = (object_id(self.context.now_ms), (&self.set.cluster, &at.region, &at.host));
        self.now.failure += &format!("; {what} is kept as volumes {id} on {}", at.host);
        self.set.stale_copies.push(StaleCopy { host: at.host.clone(), kept_as: Some(id.clone()) });
        self.change.put(&VolumeSet {
            replaced: true,
            mounts: self.set.mounts.clone(),
            restored_of: Some(self.set.origin().clone()),
            manifest_region: at.manifest_region.clone(),
            first_region: self.set.first_region_at(&at.region),
            ..VolumeSet::existing(id.clone(), place, self.set.names.clone(), self.context.now_ms)
        })?;
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::testing::Platform;

    #[tokio::test]
    async fn a_copy_that_may_have_data_is_never_removed() {
        use MoveEvent::{Aborted, Began, CaughtUp, RecallRefused, Recalled, Reinstated, Serves, StartFailed};
        use MoveEvent::{SuccessorPrepared, TargetLost, Verified};
        let platform = Platform::with(|_| {}).await;
        let (why, stop) = (String::new, [Began, CaughtUp, SuccessorPrepared]);
        for (events, expected) in [
            (vec![Verified, Serves(0)], "done at b, removes a"),
            (vec![Verified, Aborted(why()), Serves(0)], "done at b, removes a"),
            (vec![Serves(0), Aborted(why()), Verified], "reverting at a, removes b"),
            (vec![Aborted(why()), Reinstated], "failed at a, removes b"),
            (vec![Verified, StartFailed(why())], "reverting at b"),
            (vec![Verified, StartFailed(why()), Recalled, Reinstated], "failed at a, keeps b"),
            (vec![Verified, StartFailed(why()), RecallRefused], "failed at b, keeps a"),
            (vec![Verified, TargetLost(why()), Serves(0)], "failed at b, keeps a"),
        ] {
            let (context, all) = (platform.parts.context.clone(), [&stop[..], &events].concat());
            let moved = platform.store.change(move |change| {
                let (cluster, region, host) =
                    ("default/shop/db".parse().unwrap(), "fra".parse().unwrap(), "a".parse().unwrap());
                let set = VolumeSet::existing(
                    ObjectId::from_parts(1, 1),
                    (&cluster, &region, &host),
                    Vec::new(),
                    0,
                );
                let to = VolumeLocation { host: "b".parse().unwrap(), ..set.location() };
                let set = request(change, set, to, 1)?;
                all.into_iter().try_fold(set, |set, event| advance(change, &context, set, event))
            });
            let set = moved.await.unwrap().0;
            let mut text = format!(
                "{} at {}",
                atoll_api_types::states::MoveState::from(set.latest_move.unwrap().phase),
                set.host
            );
            for copy in &set.stale_copies {
                let kept = copy
                    .kept_as
                    .as_ref()
                    .and_then(|id| platform.store.get::<VolumeSet>(&VolumeSet::tail(&set.cluster, id)));
                text += &format!(
                    ", {} {}",
                    if kept.is_some_and(|kept| kept.replaced) { "keeps" } else { "removes" },
                    copy.host
                );
            }
            assert_eq!(text, expected, "{events:?}");
        }
    }
}
