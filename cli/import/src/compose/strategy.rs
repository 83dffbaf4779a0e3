//! Decides whether a service's old and new containers may run side by side during a deploy.

use super::{Draft, keys, ports};
use crate::app::{Protocol, Setting};
use crate::notes::Notes;
use crate::tree::Fields;

const STOP_FIRST: &str = "immediate";
const OVERLAP: &str = "its old and new containers overlap in a deploy: if only one copy may run, as of a broker or a scheduler, \
                       set `deploy.update_config.order: stop-first`";
const SEED: &str = "it seems to be the seed of a cluster, so it stops before its successor starts, and refuses calls meanwhile: \
                    `deploy.update_config.order: start-first` prevents that";
const REPLICAS: &str =
    "each of its replicas stops only after its successor has started, despite `stop-first`";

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
        let has_own_volume = service.volumes.iter().any(|volume| volume.owner.is_none());
        let writes_volume = has_own_volume || service.volumes.iter().any(|volume| !volume.is_read_only);
        if draft.stops_first == Some(false) && writes_volume {
            let what = "only one of its containers writes its volumes at a time, so the old one stops first";
            notes.lost(service.line, &draft.key_of("deploy.update_config.order"), what);
        }
        // Own volumes are handed over, which has the same effect and a shorter pause.
        if service.schedule.is_some() || has_own_volume {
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
        let (stops_first, note) = match draft.stops_first {
            Some(true) if !is_single && !has_state => (false, Some(REPLICAS)),
            Some(stops_first) => (stops_first, None),
            None if has_state => (true, ports::of_store(draft).is_none().then_some(SEED)),
            None => {
                (false, (is_single && !writes_volume && (has_streams || !service.listens)).then_some(OVERLAP))
            }
        };
        if let Some(what) = note {
            notes.lost(service.line, &draft.key, what);
        }
        drafts[at].service.strategy = stops_first.then_some(STOP_FIRST);
    }
}

/// The words of a command that name its program, such as `python manage.py rqworker`, without its options.
fn program_of(draft: &Draft) -> Vec<&String> {
    let is_name = |(position, word): &(usize, &String)| {
        !word.starts_with('-') || (*position == 1 && matches!(word.as_str(), "-c" | "-m" | "-jar"))
    };
    draft.effective_words().enumerate().take_while(is_name).map(|(_, word)| word).collect()
}

/// Whether another service runs the same server and has this one's address, as the members of a cluster do. The URL of a web
/// server is for its workers.
fn is_called_by_twin(drafts: &[Draft], at: usize) -> bool {
    let own = &drafts[at];
    let urls = Vec::from_iter(own.hosts.iter().map(|host| format!("http://{}", host.text)));
    let is_url = |value: &Setting| matches!(value, Setting::Text(text) if urls.iter().any(|url| text.starts_with(url)));
    drafts.iter().enumerate().any(|(position, other)| {
        position != at
            && !other.service.env.iter().any(|variable| is_url(&variable.value))
            && other.callees.contains(&at)
            && other.service.container == own.service.container
            && program_of(other) == program_of(own)
    })
}
