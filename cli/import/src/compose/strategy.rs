//! Decides whether a service's old and new containers may run side by side during a deploy.

use super::{Draft, keys, ports};
use crate::app::Protocol;
use crate::notes::Notes;
use crate::tree::Fields;

const STOP_FIRST: &str = "immediate";
const OVERLAP: &str = "its old and new containers overlap in a deploy: if only one copy may run, as of a broker or a scheduler, \
                       set `deploy.update_config.order: stop-first`";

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

/// Compose stops the old container first. Here that costs a pause, in which callers are refused, and the repair after the loss
/// of a host. So it is the default only for servers whose two copies would have two states, and split their clients.
pub(super) fn settle(drafts: &mut [Draft], notes: &mut Notes) {
    for at in 0..drafts.len() {
        let (draft, service) = (&drafts[at], &drafts[at].service);
        // Own volumes are handed over, which has the same effect and a shorter pause.
        if service.schedule.is_some() || service.volumes.iter().any(|volume| volume.owner.is_none()) {
            if draft.stops_first == Some(false) {
                let what = "only one container has its volumes at a time, so the old one stops first";
                notes.lost(service.line, &draft.key_of("deploy.update_config.order"), what);
            }
            continue;
        }
        let is_single = service.scale.is_none_or(|(_, most)| most <= 1);
        let has_streams = service.listens
            && (matches!(service.protocol, Protocol::Tcp | Protocol::Udp)
                || !service.further_ports.is_empty());
        let is_seed = has_streams && is_called_by_twin(drafts, at);
        // Sentinel knows a server by its address, which only a service that stops first has for both its name and its calls.
        let has_state =
            ports::is_redis(draft) || (is_single && (ports::of_store(draft).is_some() || is_seed));
        if draft.stops_first.unwrap_or(has_state) {
            drafts[at].service.strategy = Some(STOP_FIRST);
        } else if draft.stops_first.is_none() && is_single && (has_streams || !service.listens) {
            notes.lost(service.line, &draft.key, OVERLAP);
        }
    }
}

/// Whether another service runs the same server and has this one's address, as the members of a cluster do.
fn is_called_by_twin(drafts: &[Draft], at: usize) -> bool {
    let own = &drafts[at];
    let program =
        |draft: &Draft| draft.effective_words().next().filter(|word| !word.starts_with('-')).cloned();
    drafts.iter().enumerate().any(|(position, other)| {
        position != at
            && other.callees.contains(&at)
            && other.service.container == own.service.container
            && program(other) == program(own)
    })
}
