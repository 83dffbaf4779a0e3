//! Decides whether a service's old and new containers may run side by side during a deploy.

use super::{Draft, keys, ports};
use crate::app::Protocol;
use crate::notes::Notes;
use crate::tree::Fields;

const STOP_FIRST: &str = "immediate";

/// Reads `deploy.update_config`. Returns whether its `order` is `stop-first`, if it has one.
pub(super) fn read(deploy: &mut Fields, notes: &mut Notes) -> Option<bool> {
    let mut table = deploy.table("update_config", notes);
    let stops_first = table.parsed("order", notes, |order| match order {
        "stop-first" => Some(true),
        "start-first" => Some(false),
        _ => None,
    });
    table.finish_except("x-", keys::UPDATE_CONFIG, notes);
    stops_first
}

/// Compose stops the old container first. Two copies of a broker or a cache have two states, and its clients would be split
/// between them while the old one drains. So only replicas, and servers of nothing but HTTP, are replaced without a pause.
pub(super) fn settle(draft: &mut Draft) {
    let service = &draft.service;
    let serves_only_http = service.listens
        && !matches!(service.protocol, Protocol::Tcp | Protocol::Udp)
        && service.further_ports.is_empty();
    let has_replicas = service.scale.is_some_and(|(_, most)| most > 1);
    // Sentinel knows a server by its address, which only a service that stops first has for both its name and its calls.
    let stops_first =
        draft.stops_first.unwrap_or(ports::is_redis(draft) || !(serves_only_http || has_replicas));
    // Own volumes are handed over, which has the same effect and a shorter pause.
    let has_own_volume = service.volumes.iter().any(|volume| volume.owner.is_none());
    if stops_first && !has_own_volume && service.schedule.is_none() {
        draft.service.strategy = Some(STOP_FIRST);
    }
}
