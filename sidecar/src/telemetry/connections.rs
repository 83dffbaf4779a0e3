//! Counts the instance's connections and their bytes, also while they are open.

use atoll_model::Reason;
use atoll_proxy::Body;
use atoll_proxy::http::body::ByteCount;
use atoll_proxy::http::datagrams::Datagrams;
use atoll_stats::connections::{ConnectionLink, DESTINATIONS_MAX, LinkProtocol, Peer};
use atoll_wire::stats::{ConnectionCounts, ConnectionStats};
use http_body_util::BodyExt as _;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::{Rc, Weak};

/// Services have room beside the external destinations. Their names are a program's text too.
const LINKS_MAX: usize = 4 * DESTINATIONS_MAX;

/// The links that had connections since the last status.
#[derive(Debug, Default)]
pub(super) struct ConnectionTable {
    links: RefCell<BTreeMap<ConnectionLink, Rc<LinkCounters>>>,
    next_id: Cell<u64>,
}

#[derive(Debug, Default)]
struct LinkCounters {
    counts: RefCell<ConnectionCounts>,
    open: RefCell<HashMap<u64, Weak<Connection>>>,
    /// Whether the last report had open connections, so that the next one has to tell their end.
    was_active: Cell<bool>,
}

/// Counts one connection, which is open as long as one of its bodies exists.
#[derive(Debug)]
pub(crate) struct Meter(Rc<Connection>);

#[derive(Debug)]
struct Connection {
    id: u64,
    protocol: LinkProtocol,
    link: Rc<LinkCounters>,
    sent: Direction,
    received: Direction,
}

#[derive(Debug, Default)]
struct Direction {
    /// The body's own count. A wrapper would hide the body from the flow control of the mesh.
    count: OnceCell<ByteCount>,
    reported_bytes: Cell<u64>,
}

impl ConnectionTable {
    pub(super) fn meter(&self, peer: Peer, protocol: LinkProtocol) -> Meter {
        let (mut links, mut link) =
            (self.links.borrow_mut(), ConnectionLink { caller: String::new(), peer, protocol });
        let max = if matches!(link.peer, Peer::Service(_)) { LINKS_MAX } else { DESTINATIONS_MAX };
        if links.len() >= max && !links.contains_key(&link) {
            link.peer = Peer::Other;
        }
        Meter(Rc::new(Connection {
            id: self.next_id.replace(self.next_id.get() + 1),
            protocol,
            link: Rc::clone(links.entry(link).or_default()),
            sent: Direction::default(),
            received: Direction::default(),
        }))
    }

    /// Takes the counts out, and forgets the links without connections.
    pub(super) fn take(&self) -> Vec<ConnectionStats> {
        let mut reports = Vec::new();
        self.links.borrow_mut().retain(|link, counters| {
            let open = counters.open.borrow();
            open.values().filter_map(Weak::upgrade).for_each(|connection| connection.flush());
            let (counts, was_active) =
                (counters.counts.take(), counters.was_active.replace(!open.is_empty()));
            if was_active || !open.is_empty() || counts != ConnectionCounts::default() {
                reports.push(link.report(Some(counts), open.len() as u64));
            }
            Rc::strong_count(counters) > 1
        });
        reports
    }
}

impl Meter {
    /// Counts what the instance sends.
    pub(crate) fn upload(&self, body: Body) -> Body {
        self.watch(body, &self.0.sent, |counts| &mut counts.sent_bytes)
    }

    /// Counts the connection as opened, and what the instance receives.
    pub(crate) fn opened(&self, body: Body) -> Body {
        let Connection { id, link, received, .. } = &*self.0;
        link.counts.borrow_mut().opened += 1;
        link.open.borrow_mut().insert(*id, Rc::downgrade(&self.0));
        self.watch(body, received, |counts| &mut counts.received_bytes)
    }

    pub(crate) fn failed(&self, reason: Reason) {
        let mut counts = self.0.link.counts.borrow_mut();
        if matches!(reason, Reason::EgressRefused | Reason::NotInternal | Reason::NotAuthorized) {
            counts.refused += 1;
        } else {
            counts.failed += 1;
        }
    }

    fn watch(
        &self,
        mut body: Body,
        direction: &Direction,
        sum: fn(&mut ConnectionCounts) -> &mut u64,
    ) -> Body {
        let connection = Rc::clone(&self.0);
        if connection.protocol != LinkProtocol::Udp {
            direction.count.get_or_init(|| body.counted());
            return body.holding(connection);
        }
        // The lengths between datagrams are no payload.
        let mut datagrams = Datagrams::default();
        Body::boxed(body.map_frame(move |frame| {
            datagrams.push(frame.data_ref().map_or(&[], |data| data));
            while let Some(datagram) = datagrams.next_whole() {
                *sum(&mut connection.link.counts.borrow_mut()) += datagram.len() as u64;
            }
            frame
        }))
    }
}

impl Connection {
    fn flush(&self) {
        let mut counts = self.link.counts.borrow_mut();
        counts.sent_bytes += self.sent.take_bytes();
        counts.received_bytes += self.received.take_bytes();
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.flush();
        self.link.open.borrow_mut().remove(&self.id);
    }
}

impl Direction {
    fn take_bytes(&self) -> u64 {
        let bytes = self.count.get().map_or(0, ByteCount::bytes);
        bytes - self.reported_bytes.replace(bytes)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn taken(table: &ConnectionTable) -> Vec<[u64; 4]> {
        let row = |stats: ConnectionStats| {
            let counts = stats.counts.unwrap();
            [counts.opened, stats.active, counts.sent_bytes, counts.received_bytes]
        };
        table.take().into_iter().map(row).collect()
    }

    #[tokio::test]
    async fn bytes_are_reported_once_and_while_the_connection_is_open() {
        let table = ConnectionTable::default();
        let meter = table.meter(Peer::external("example.com", 443), LinkProtocol::Tcp);
        let (mut up, mut down) = (meter.upload(Body::full("ping")), meter.opened(Body::full("answer")));
        drop(meter);
        up.frame().await;
        assert_eq!(taken(&table), [[1, 1, 4, 0]]);
        assert_eq!(taken(&table), [[0, 1, 0, 0]]);
        down.frame().await;
        drop((up, down));
        assert_eq!(taken(&table), [[0, 0, 0, 6]]);
        assert!(table.links.borrow().is_empty());
    }

    #[test]
    fn too_many_destinations_share_an_entry() {
        let table = ConnectionTable::default();
        for port in 1..=1000 {
            table.meter(Peer::external("example.com", port), LinkProtocol::Tcp).failed(Reason::EgressRefused);
        }
        let reports = table.take();
        assert_eq!(reports.len(), DESTINATIONS_MAX + 1);
        assert_eq!(reports.iter().map(|stats| stats.counts.unwrap().refused).sum::<u64>(), 1000);
    }
}
