//! Eviction and fencing of the instances of an unreachable host (decision 100).
//!
//! Such a host may only be cut off, and its instances may still run and serve.

use super::{DesiredService, Situation, stops_first};
use crate::apps::fencing;
use crate::state::store::objects::{Placement, PlacementState};
use atoll_model::NodeName;

/// The treatment of one placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    /// Its host is alive, or is waited for.
    None,
    /// Start a replacement, and remove it some time after that serves. If its host returns first, it stays.
    Replace,
    /// Remove it now.
    Remove,
}

impl Situation<'_> {
    /// `want` is the number of instances that the placement's region should have.
    pub(super) fn repair(&self, service: &DesiredService, placement: &Placement, want: u32) -> Repair {
        let is_removed = self.removed_nodes.contains(&placement.host);
        let is_gone = is_removed || self.memory.evicted_for(&placement.host, self.now_ms).is_some();
        let has_data = service.volumes.iter().any(|set| Some(&set.id) == placement.volumes.as_ref());
        let is_replaced =
            placement.volumes.is_some() && !has_data && placement.state == PlacementState::Drain;
        if is_gone && is_replaced && !self.is_fenced(service, placement) {
            // A restore has replaced its volumes, and must not wait for all of its `stop_timeout`.
            return Repair::Remove;
        }
        if is_gone && has_lost_shared_volumes(service, placement) {
            return Repair::Remove;
        }
        // Without another host to move to, the instance waits for its own to come back. One with data always does.
        let can_move = || {
            placement.volumes.is_none()
                && (is_removed || self.hosts_for(service, &placement.region).next().is_some())
        };
        if !is_gone || self.is_fenced(service, placement) || (want > 0 && !can_move()) {
            return Repair::None;
        }
        let is_current = service.target.as_ref().is_some_and(|target| target.is_run_by(placement));
        let may_serve = want > 0 && !is_removed && placement.state == PlacementState::Run;
        match may_serve {
            true if is_current => Repair::Replace,
            // The deploy replaces it, and drains it once a new instance serves.
            true if !stops_first(service) => Repair::None,
            _ => Repair::Remove,
        }
    }

    /// Whether its host has been away for longer than connections to it are kept.
    pub(super) fn has_lost_streams(&self, placement: &Placement) -> bool {
        self.memory.evicted_for(&placement.host, self.now_ms).is_some_and(|ms| ms >= self.timing.host_gone_ms)
    }

    /// Whether it can take the place of an instance that may serve. The last report of a host that has just returned
    /// may be from before its reboot.
    pub(super) fn can_replace(&self, placement: &Placement) -> bool {
        self.is_settled(placement) && !self.memory.is_returning(&placement.host, self.now_ms)
    }

    /// How long the host of a draining placement has had to report its end, in ms. Where the stop needs a
    /// confirmation, only time with contact counts, and none of the last `host_gone_ms`: gossip may not have noticed
    /// yet that the host is cut off.
    pub(super) fn drain_age(&self, service: &DesiredService, placement: &Placement) -> u64 {
        let age = self.memory.watched_for(placement.state_ms, self.now_ms);
        if !needs_confirmation(service, placement) {
            return age;
        }
        let in_contact = self.memory.returned_for(&placement.host, self.now_ms).unwrap_or(age);
        age.min(in_contact).saturating_sub(self.timing.host_gone_ms)
    }

    /// Whether it may still run, and stays until its host returns or is removed.
    pub(in super::super) fn is_fenced(&self, service: &DesiredService, placement: &Placement) -> bool {
        needs_confirmation(service, placement) && self.is_unreachable(&placement.host)
    }

    /// Whether a host may run programs of which control hears nothing.
    pub(in super::super) fn is_unreachable(&self, host: &NodeName) -> bool {
        !self.world.hears_from(host) && !self.removed_nodes.contains(host)
    }
}

/// Whether only its host can say that an instance has stopped. That holds for a singleton, and for a
/// service that is being removed: it may be deployed again, as a singleton.
fn needs_confirmation(service: &DesiredService, placement: &Placement) -> bool {
    service.target.as_ref().is_none_or(|target| {
        let has_lock =
            target.has_volumes && placement.volumes.is_some() || has_lost_shared_volumes(service, placement);
        fencing::is_singleton(target.stops_first, has_lock, target.regions.values().sum())
    })
}

/// Whether the volumes that it shares are on another host now, as after a restore. If it still runs, it can only write
/// to the replaced ones.
fn has_lost_shared_volumes(service: &DesiredService, placement: &Placement) -> bool {
    let volume_host = service.target.as_ref().and_then(|target| target.volume_host.as_ref());
    volume_host.is_some_and(|host| *host != placement.host)
}
