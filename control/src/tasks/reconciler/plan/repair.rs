//! Eviction and fencing of the instances of an unreachable host (decision 100).
//!
//! Such a host may only be cut off, and its instances may still run and serve.

use super::{DesiredService, Situation};
use crate::state::store::objects::{Placement, PlacementState};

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
        let is_gone =
            is_removed || self.memory.is_evictable(&placement.host, self.now_ms, self.timing.host_gone_ms);
        // Without another host to move to, the instance waits for its own to come back. One with data always does.
        let can_move =
            || placement.volumes.is_none() && (is_removed || self.hosts(&placement.region).next().is_some());
        if !is_gone || self.is_fenced(service, placement) || (want > 0 && !can_move()) {
            return Repair::None;
        }
        let is_current = service.target.as_ref().is_some_and(|target| target.is_run_by(placement));
        let may_serve = want > 0 && !is_removed && is_current && placement.state == PlacementState::Run;
        if may_serve { Repair::Replace } else { Repair::Remove }
    }

    /// Whether its host has been away for longer than connections to it are kept.
    pub(super) fn has_lost_streams(&self, placement: &Placement) -> bool {
        self.memory.is_evictable(&placement.host, self.now_ms, self.timing.host_gone_ms.saturating_mul(2))
    }

    /// Whether it is a singleton that may still run. No other may start until its host returns or is removed.
    pub(in super::super) fn is_fenced(&self, service: &DesiredService, placement: &Placement) -> bool {
        let is_singleton = service.target.as_ref().is_some_and(|target| {
            // The lock of its volumes fences an instance that has any.
            target.stops_first && !target.has_volumes && target.regions.values().sum::<u32>() == 1
        });
        is_singleton && !self.world.is_alive(&placement.host) && !self.removed_nodes.contains(&placement.host)
    }
}
