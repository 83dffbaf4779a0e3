//! The ways between simulated nodes: great-circle delays, uplinks, loss and partitions, and what QUIC makes of them.

use super::ms;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Latitudes and longitudes of cities with data centers, on all continents.
#[rustfmt::skip]
const REGIONS: [(f64, f64); 20] = [
    (50.1, 8.7), (38.9, -77.0), (1.3, 103.8), (37.3, -121.9), (35.7, 139.7), (51.5, -0.1), (-23.5, -46.6),
    (-33.9, 151.2), (19.1, 72.9), (-26.2, 28.0), (41.9, -87.6), (59.3, 18.1), (22.3, 114.2), (25.2, 55.3),
    (40.4, -3.7), (47.6, -122.3), (32.8, -96.8), (-33.4, -70.7), (37.6, 127.0), (6.5, 3.4),
];
/// Light in fiber makes 200 km in a millisecond, and cables are half as long again as the great circle.
const KM_PER_MS: f64 = 200.0 / 1.5;
/// What a node may send: 100 Mbit/s.
const NANOS_PER_BYTE: u64 = 80;
const PACKET_BYTES: usize = 1200;
/// Headers of IPv4 and UDP; of these and QUIC; a packet that only acknowledges; one side's part of a handshake.
const UDP_BYTES: usize = 28;
const QUIC_BYTES: usize = 60;
const ACK_BYTES: usize = 62;
const HANDSHAKE_BYTES: usize = 5000;
const IDLE_TIMEOUT: Duration = ms(crate::transport::IDLE_TIMEOUT_MS as u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Carrier {
    Udp,
    Datagram,
    /// A stream of its own, which sends lost packets again.
    Stream,
    /// The one stream for pushes, on which a lost packet also holds up the messages behind it.
    Pushes,
}

#[derive(Debug, Clone, Copy, Default)]
struct Connection {
    opened: Duration,
    used: Duration,
    /// When the last push arrives, in each direction.
    pushed: [Duration; 2],
}

/// Nodes that can't send to the others. Unless it is one-way, they don't hear them either.
#[derive(Debug, Clone, Default)]
pub(super) struct Partition {
    pub(super) cut_off: BTreeSet<usize>,
    pub(super) one_way: bool,
}

#[derive(Debug)]
pub(super) struct Network {
    /// Points on the unit sphere.
    places: Vec<[f64; 3]>,
    /// For each node, its connections to those with higher indices.
    connections: Vec<BTreeMap<usize, Connection>>,
    uplink_free: Vec<Duration>,
    rng: StdRng,
    /// The share of packets that are lost.
    pub(super) loss: f64,
    pub(super) partition: Partition,
    /// The single links that drop all packets, each from its first node to its second.
    pub(super) cut_links: BTreeSet<(usize, usize)>,
    /// Bytes that all nodes have sent, with all headers.
    pub(super) bytes: usize,
}

/// How many nodes there are, and in how many regions. Those of one region share its scope, others the global one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub(super) nodes: usize,
    pub(super) regions: usize,
}

impl Layout {
    pub(super) fn region(nodes: usize) -> Self {
        Self { nodes, regions: 1 }
    }

    pub(super) fn world(nodes: usize) -> Self {
        Self { nodes, regions: (nodes / 5).clamp(2, REGIONS.len()) }
    }
}

impl Network {
    /// Scatters the nodes over three degrees around their regions' cities.
    pub(super) fn new(Layout { nodes, regions }: Layout, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let place = |index: usize| {
            let [latitude, longitude] = <[f64; 2]>::from(REGIONS[index % regions])
                .map(|degrees| f64::to_radians(degrees + rng.random_range(-3.0..3.0)));
            [latitude.cos() * longitude.cos(), latitude.cos() * longitude.sin(), latitude.sin()]
        };
        Self {
            places: (0..nodes).map(place).collect(),
            connections: vec![BTreeMap::new(); nodes],
            uplink_free: vec![Duration::ZERO; nodes],
            rng,
            loss: 0.0,
            partition: Partition::default(),
            cut_links: BTreeSet::new(),
            bytes: 0,
        }
    }

    pub(super) fn disconnect(&mut self, node: usize) {
        self.connections[node].clear();
        for of_other in &mut self.connections {
            of_other.remove(&node);
        }
    }

    fn is_blocked(&self, from: usize, to: usize) -> bool {
        let is_cut = self.cut_links.contains(&(from, to));
        let [from, to] = [from, to].map(|node| self.partition.cut_off.contains(&node));
        is_cut || from != to && (from || !self.partition.one_way)
    }

    fn delay(&mut self, from: usize, to: usize) -> Duration {
        let cosine: f64 = self.places[from].iter().zip(self.places[to]).map(|(a, b)| a * b).sum();
        let millis = 0.25 + 6371.0 * cosine.min(1.0).acos() / KM_PER_MS;
        Duration::from_secs_f64(millis * self.rng.random_range(1.0..1.1) / 1000.0)
    }

    /// The time that the unluckiest of some packets loses, if each is sent again after a timeout that doubles.
    fn retransmissions(&mut self, packets: usize, timeout: Duration) -> Duration {
        let losses = |_| (0..6).take_while(|_| self.rng.random_bool(self.loss)).count();
        timeout * ((1 << (0..packets).map(losses).max().unwrap_or(0)) - 1)
    }

    /// Returns when a message arrives, if it does.
    pub(super) fn carry(
        &mut self,
        now: Duration,
        (from, to): (usize, usize),
        carrier: Carrier,
        bytes: usize,
    ) -> Option<Duration> {
        let packets = bytes.div_ceil(PACKET_BYTES);
        let bytes =
            bytes + if carrier == Carrier::Udp { UDP_BYTES } else { packets * QUIC_BYTES + ACK_BYTES };
        self.bytes += bytes;
        let left = self.uplink_free[from].max(now) + Duration::from_nanos(bytes as u64 * NANOS_PER_BYTE);
        self.uplink_free[from] = left;
        let delay = self.delay(from, to);
        if self.is_blocked(from, to) {
            return None;
        }
        if carrier == Carrier::Udp {
            return (!self.rng.random_bool(self.loss)).then_some(left + delay);
        }
        let (low, high) = (from.min(to), from.max(to));
        let open = self.connections[low].get(&high).filter(|open| now < open.used + IDLE_TIMEOUT);
        let mut connection = match open.copied() {
            Some(open) => open,
            None if self.is_blocked(to, from) => return None,
            None => {
                self.bytes += 2 * HANDSHAKE_BYTES;
                // Before it knows the round-trip time, QUIC waits a second for a lost packet.
                Connection {
                    opened: now + 2 * delay + self.retransmissions(2, ms(1000)),
                    ..Connection::default()
                }
            }
        };
        if !self.is_blocked(to, from) {
            connection.used = now;
        }
        let mut arrives = left.max(connection.opened) + delay;
        if carrier != Carrier::Datagram {
            // A probe timeout: the round trip, its variation, and the longest delay of an acknowledgment.
            arrives += self.retransmissions(packets, delay.mul_f64(2.4) + ms(25));
        }
        if carrier == Carrier::Pushes {
            let before = &mut connection.pushed[usize::from(from == low)];
            arrives = arrives.max(*before);
            *before = arrives;
        }
        self.connections[low].insert(high, connection);
        (carrier != Carrier::Datagram || !self.rng.random_bool(self.loss)).then_some(arrives)
    }
}
