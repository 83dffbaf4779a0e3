//! Updates the zone from gossip.

use crate::book::ZoneInputs;
use crate::metrics::DnsMetrics;
use crate::server::{BoundServer, CurrentZone};
use crate::sign::ZoneKey;
use crate::zone::Zone;
use arc_swap::ArcSwap;
use atoll_gossip::{Applier, Entry, Gossip, Scope};
use atoll_model::{Kind, Listener, NodeName, Role};
use atoll_process::{Drain, Tasks};
use atoll_wire::record::{self, Challenge, Cluster, Denial, DnsZone, NodeFacts, VirtualHost};
use hickory_proto::rr::Name;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::warn;

/// What the node provides to its DNS server.
#[derive(Debug, Clone)]
pub struct Handles {
    /// The name of the answering node.
    pub name: NodeName,
    /// The platform's zone.
    pub zone: Name,
    /// Delivers domains, nodes and membership.
    pub gossip: Gossip,
    /// Delivers the key that signs answers. Without one, they are not signed.
    pub key: watch::Receiver<Option<Arc<ZoneKey>>>,
    /// Runs the server's tasks.
    pub tasks: Tasks,
    /// Signals when to stop.
    pub drain: Drain,
}

impl BoundServer {
    /// Starts to answer from the current state, which gossip keeps updated. Before desired state has arrived, unknown
    /// names get SERVFAIL instead of a negative answer.
    pub fn run(self, handles: Handles) {
        let Handles { name, zone, gossip, key, tasks, drain } = handles;
        let metrics = self.metrics();
        let current: CurrentZone = Arc::new(ArcSwap::from_pointee(Zone::unknown(zone.clone())));
        let book = ZoneInputs::new(zone, name, self.networks());
        let following = follow(book, gossip, key, Arc::clone(&current), metrics, drain.clone());
        tasks.spawn_vital("dns zone", following);
        self.serve(&current, &tasks, &drain);
    }
}

async fn follow(
    mut book: ZoneInputs,
    gossip: Gossip,
    mut key: watch::Receiver<Option<Arc<ZoneKey>>>,
    current: CurrentZone,
    metrics: DnsMetrics,
    drain: Drain,
) {
    const KINDS: [Kind; 6] =
        [Kind::VIRTUAL_HOST, Kind::CLUSTER, Kind::NODE, Kind::DENIAL, Kind::CHALLENGE, Kind::DNS_ZONE];
    let mut changes = gossip.subscribe(&KINDS);
    let mut members = gossip.members();
    while let Some(entries) = changes.next_known() {
        take_all(&mut book, &entries, changes.applier());
        // So that the first turn builds the zone.
        members.mark_changed();
    }
    loop {
        let mut is_new = true;
        tokio::select! {
            changed = changes.next() => match changed {
                Some(entries) => is_new = take_all(&mut book, &entries, changes.applier()),
                // Gossip closes when the node ends. Until then the last zone is still served.
                None => return drain.forced().await,
            },
            moved = members.changed() => if moved.is_err() {
                return drain.forced().await;
            },
            // The sender ends with the node.
            Ok(()) = key.changed() => {}
            () = drain.forced() => return,
        }
        book.sign_with(key.borrow().clone());
        // Both may have changed at once, and reading the members marks their change as seen.
        is_new |= members.has_changed().unwrap_or(false);
        let alive = Arc::clone(&members.borrow_and_update());
        let (epoch, revision) = gossip.desired_version(&Scope::Global);
        // A serial has 32 bits and wraps around (RFC 1982).
        let serial = u32::try_from(revision & u64::from(u32::MAX)).unwrap_or_default();
        let (now, known) = (current.load(), epoch > 0);
        if !is_new && now.serial == serial && (now.known || !known) {
            continue;
        }
        let zone = book.zone(|name| alive.find(name).is_some(), serial, known);
        metrics.names.set(i64::try_from(zone.names.len()).unwrap_or(i64::MAX));
        let addresses = zone.serving.v4.len() + zone.serving.v6.len();
        metrics.addresses.set(i64::try_from(addresses).unwrap_or(i64::MAX));
        let failed_open = zone.serving.failed_open && addresses > 0;
        if failed_open && metrics.failed_open.get() == 0 {
            warn!("no edge is known to be healthy; DNS answers with all that are known");
        }
        metrics.failed_open.set(i64::from(failed_open));
        current.store(Arc::new(zone));
    }
}

/// Applies every entry, even if an earlier one already changes the zone. Returns true if the zone may change.
fn take_all(book: &mut ZoneInputs, entries: &[Arc<Entry>], applier: &Applier) -> bool {
    let taken = entries.iter().map(|entry| applier.apply(entry, || Ok::<_, !>(take(book, entry))));
    taken.fold(false, |is_new, taken| is_new | taken.unwrap_or(false))
}

/// Applies a record. Returns true if the zone may change.
fn take(book: &mut ZoneInputs, entry: &Entry) -> bool {
    match entry.kind {
        Kind::VIRTUAL_HOST => match entry.decode::<VirtualHost>() {
            Ok(host) => book.virtual_host(&entry.key, (!entry.deleted).then_some(host)),
            // Keeps the last version that could be decoded.
            Err(cause) => {
                warn!(key = %entry.key, %cause, "a virtual host that this version does not understand");
                false
            }
        },
        Kind::CLUSTER => {
            // A service without HTTP has a name, too, if edges have a port for it.
            let cluster = entry.decode::<Cluster>().ok().filter(|_| !entry.deleted);
            let listeners = cluster.iter().flat_map(|cluster| &cluster.listeners);
            let listeners: Vec<Listener> = listeners.filter_map(record::Listener::read).collect();
            book.listening(&entry.key, &listeners)
        }
        Kind::NODE => {
            let Ok(name) = NodeName::new(&*entry.key) else { return false };
            let facts = entry.decode::<NodeFacts>().ok().filter(|_| !entry.deleted);
            book.node(name, entry.epoch, entry.signer.roles.has(Role::Edge), facts.as_ref())
        }
        Kind::DENIAL => {
            let denial = entry.decode::<Denial>().ok().filter(|_| !entry.deleted);
            book.denial(&entry.key, denial.map(|denial| denial.before_epoch));
            true
        }
        Kind::CHALLENGE => {
            let challenge = entry.decode::<Challenge>().ok().filter(|_| !entry.deleted);
            book.challenge(&entry.key, challenge)
        }
        Kind::DNS_ZONE => {
            let zone = entry.decode::<DnsZone>().ok().filter(|_| !entry.deleted);
            for fault in book.delegated(&entry.key, zone.as_ref()) {
                warn!(domain = %entry.key, fault, "records of a domain that this version does not understand");
            }
            true
        }
        _ => false,
    }
}
