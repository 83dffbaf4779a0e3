//! Decides whose place restored or chosen volumes take.

use crate::apps::records;
use crate::apps::volume_order::{self, VolumeOrder};
use crate::state::store::objects::{LostVolumes, Placement, PlacementState, PlatformDefaults, VolumeSet};
use crate::state::store::{Change, StoreError};
use atoll_model::{ObjectId, RegionName, ServiceSpec};

/// Why a service keeps its present volumes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SuccessionRefusal {
    #[error("the service has several instances in {from}, and only a single one can follow its data to {to}")]
    SeveralInstances { from: RegionName, to: RegionName },
    #[error("the service has changed meanwhile, and keeps its present volumes")]
    ServiceChanged,
}

/// Gives `new` the ordinal of the volumes with the same origin, or else that of the region's last instance. Those stay
/// as `replaced`, and their instance stops. `of` names the volumes whose backup `new` has just got.
pub(crate) fn take_over(
    change: &mut Change<'_>,
    new: VolumeSet,
    of: Option<&ObjectId>,
    now_ms: u64,
) -> Result<Result<(), SuccessionRefusal>, StoreError> {
    let prefix = format!("{}/", new.cluster);
    let defaults: PlatformDefaults = change.get(PlatformDefaults::TAIL).unwrap_or_default();
    let request = Request {
        order: VolumeOrder::read(change, &new.cluster),
        stored: change.list(&prefix),
        lost: change.list(&prefix),
        // COMPAT(3a0bc0ae): on its platforms, an instance gets even the backup of surplus volumes.
        keeps_surplus: defaults.confirm_left_data,
        new: &new,
        of,
    };
    let Succession { sets, predecessor, outdated } = match request.decide(now_ms) {
        Ok(succession) => succession,
        Err(refusal) => return Ok(Err(refusal)),
    };
    volume_order::save(change, &sets)?;
    if request.lost.iter().any(|lost| lost.set == new.id && lost.conflict.is_some()) {
        change.remove::<LostVolumes>(&VolumeSet::tail(&new.cluster, &new.id));
    }
    predecessor.iter().try_for_each(|old| change.put(&VolumeSet { replaced: true, ..old.clone() }))?;
    outdated.iter().try_for_each(|old| volume_order::retire(change, old, now_ms))?;
    predecessor.iter().chain(&outdated).try_for_each(|old| drain_users(change, old, now_ms)).map(Ok)
}

fn drain_users(change: &mut Change<'_>, old: &VolumeSet, now_ms: u64) -> Result<(), StoreError> {
    let mut users = change.list::<Placement>(&format!("{}/", old.cluster));
    users.retain(|user| user.state == PlacementState::Run && user.volumes.as_ref() == Some(&old.id));
    users.into_iter().try_for_each(|user| records::drain(change, user, now_ms))
}

/// The inputs of the decision, which are all of one service.
struct Request<'a> {
    new: &'a VolumeSet,
    of: Option<&'a ObjectId>,
    order: VolumeOrder,
    /// Its volumes, also those that are not usable.
    stored: Vec<VolumeSet>,
    lost: Vec<LostVolumes>,
    /// Whether the restored backup of surplus volumes is surplus too.
    keeps_surplus: bool,
}

struct Succession {
    /// The usable volumes from now on, in their order.
    sets: Vec<VolumeSet>,
    predecessor: Option<VolumeSet>,
    /// Surplus volumes that would bring the replaced data back, or come first after a change of the region.
    outdated: Vec<VolumeSet>,
}

impl Request<'_> {
    fn decide(&self, now_ms: u64) -> Result<Succession, SuccessionRefusal> {
        let (new, order, origin) = (self.new, &self.order, self.origin());
        let predecessor = match self.recovered() {
            Some(id) => Some(self.lost_predecessor(id)?),
            None => self.predecessor(origin),
        };
        let remote = predecessor.filter(|set| set.region != new.region);
        let former_region = remote.filter(|set| !order.is_surplus(&set.id)).map(|set| &set.region);
        if let Some(from) = former_region
            && order.active().filter(|set| set.region == *from).count() > 1
        {
            return Err(SuccessionRefusal::SeveralInstances { from: from.clone(), to: new.region.clone() });
        }

        let place = predecessor.map(|set| &set.id).or_else(|| self.has_place(origin).then_some(&new.id));
        let mut sets = order.sets.clone();
        sets.retain(|set| set.id != new.id || place == Some(&new.id));
        let wanted = order.spec.iter().flat_map(|spec| &spec.volumes).map(|volume| &volume.name);
        let successor = VolumeSet {
            empty_names: wanted.filter(|name| !new.names.contains(name)).cloned().collect(),
            restoring: None,
            replaced: false,
            restored_of: (*origin != new.id).then(|| origin.clone()),
            // A copy beside its original needs a name of its own.
            first_region: predecessor
                .filter(|set| set.origin() == origin)
                .map_or_else(|| new.first_region.clone(), |set| set.first_region_at(&new.region)),
            chosen_ms: Some(now_ms),
            used_ms: now_ms,
            ..new.clone()
        };
        match sets.iter_mut().find(|set| Some(&set.id) == place) {
            Some(set) => *set = successor,
            None => sets.insert(0, successor),
        }
        // In another region, volumes come first if an instance follows them, and otherwise last.
        if remote.is_some() {
            sets.sort_by_key(|set| (set.id == new.id) != former_region.is_some());
        }

        let is_surplus = |set: &VolumeSet| set.id != new.id && order.is_surplus(&set.id);
        let is_in_the_way = |set: &VolumeSet| {
            is_surplus(set)
                && former_region.is_some_and(|former| [former, &new.region].contains(&&set.region))
        };
        // A recovery brings all volumes back, so it retires none for their region.
        let is_recovered = |set: &VolumeSet| self.recovered().is_some() || self.is_lost(&set.id);
        let outdated = Vec::from_iter(sets.extract_if(.., |set| {
            (is_surplus(set) && set.origin() == origin) || (is_in_the_way(set) && !is_recovered(set))
        }));
        // Those that stay behind must no longer draw the instance to their region.
        let behind = sets.iter_mut().filter(|set| is_in_the_way(set) && set.region != new.region);
        behind.for_each(|set| set.manifest_region = None);
        Ok(Succession { sets, predecessor: predecessor.cloned(), outdated })
    }

    fn predecessor(&self, origin: &ObjectId) -> Option<&VolumeSet> {
        let (new, order) = (self.new, &self.order);
        let may_stay_surplus = self.of.is_some() && (self.is_awaited(origin) || self.keeps_surplus);
        let is_near = |set: &&VolumeSet| set.id != new.id && serve_same_region(set, new, order.spec.as_ref());
        let same_origin = order.sets.iter().filter(is_near).filter(|set| set.origin() == origin);
        let same_origin = same_origin.filter(|set| may_stay_surplus || !order.is_surplus(&set.id));
        same_origin.min_by_key(|set| Some(&set.id) != self.of).or_else(|| {
            // The backups of several instances of another region must not all go to the same one.
            let is_from_elsewhere =
                order.surplus().any(|set| set.origin() == origin && set.region != new.region);
            let last = order
                .active()
                .filter(is_near)
                .max_by_key(|set| is_from_elsewhere && set.restored_of.is_none());
            last.filter(|_| order.spec.is_some() && !self.has_place(origin))
        })
    }

    /// Nobody confirms the restores of a recovery, so each may only take the place of its own lost volumes.
    fn lost_predecessor(&self, id: &ObjectId) -> Result<&VolumeSet, SuccessionRefusal> {
        let (order, region) = (&self.order, &self.new.region);
        let may_relocate = !order.is_surplus(id) && order.active().all(|set| set.region != *region);
        let lost = order.sets.iter().find(|set| set.id == *id && (set.region == *region || may_relocate));
        lost.ok_or(SuccessionRefusal::ServiceChanged)
    }

    /// Whether the new volumes can keep the ordinal that they have.
    fn has_place(&self, origin: &ObjectId) -> bool {
        let (id, order) = (&self.new.id, &self.order);
        order.sets.iter().any(|set| set.id == *id)
            && (self.is_awaited(origin) || (order.spec.is_some() && !order.is_surplus(id)))
    }

    /// The [`VolumeSet::origin`] of the data that the new volumes continue.
    fn origin(&self) -> &ObjectId {
        let new = self.new;
        // After a recovery, volumes that the store never knew, or a backup of them, are for lost ones of their region.
        let is_unknown = self.of.map_or_else(|| !self.is_awaited(new.origin()), |id| self.find(id).is_none());
        let awaited = self
            .order
            .active()
            .find(|set| is_unknown && set.home_region() == new.home_region() && self.is_lost(&set.id));
        self.origin_of(self.recovered().or_else(|| awaited.map(|set| &set.id)).or(self.of).unwrap_or(&new.id))
    }

    /// The lost volumes for which a recovery has begun this restore.
    fn recovered(&self) -> Option<&ObjectId> {
        self.lost.iter().find(|lost| lost.attempt.as_ref() == Some(&self.new.id)).map(|lost| &lost.set)
    }

    /// Whether a recovery waits for data of this origin.
    fn is_awaited(&self, origin: &ObjectId) -> bool {
        self.lost.iter().any(|lost| self.origin_of(&lost.set) == origin)
    }

    fn is_lost(&self, id: &ObjectId) -> bool {
        self.lost.iter().any(|lost| lost.set == *id)
    }

    fn origin_of<'a>(&'a self, id: &'a ObjectId) -> &'a ObjectId {
        self.find(id).map_or(id, VolumeSet::origin)
    }

    fn find(&self, id: &ObjectId) -> Option<&VolumeSet> {
        self.stored.iter().find(|set| set.id == *id)
    }
}

/// Whether two sets of volumes are for the same region of the manifest, wherever they are.
fn serve_same_region(one: &VolumeSet, other: &VolumeSet, spec: Option<&ServiceSpec>) -> bool {
    let is_listed = |set: &VolumeSet| spec.is_some_and(|spec| spec.regions.contains_key(&set.region));
    if is_listed(one) && is_listed(other) {
        return one.region == other.region;
    }
    [&one.region, one.home_region()]
        .iter()
        .any(|region| [&other.region, other.home_region()].contains(region))
}
