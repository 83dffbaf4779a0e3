//! Runs the protocol on thousands of nodes in virtual time. All follows from a seed.
//!
//! The nodes have the real store, membership and schedule, and real signatures. `network` stands in for QUIC, and
//! `node` for the driver and the disk. `faults` draws what goes wrong and checks the `invariants`; `figures` measures,
//! beside `foca_node`. docs/internals/testing.md has the commands.
//!
//! Control's tests use [`SimulatedRegion`]. It is not behind a feature, because cargo would then build this crate and
//! all that depend on it twice. No program calls it, so the linker leaves it out.
#![allow(clippy::unwrap_used, reason = "tests")]
#![cfg_attr(not(test), expect(dead_code, reason = "only this crate's tests use some parts"))]

#[cfg(test)]
mod faults;
#[cfg(test)]
mod figures;
#[cfg(test)]
mod foca_node;
#[cfg(test)]
mod invariants;
pub(crate) mod keys;
#[cfg(test)]
mod memory;
mod network;
mod node;
mod region;

pub use region::SimulatedRegion;

use network::{Carrier, Network};
use std::collections::BTreeMap;
use std::time::Duration;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn setting<T: std::str::FromStr>(name: &str, default: T) -> T {
    std::env::var(name).map_or(default, |text| text.parse().ok().unwrap())
}

/// What a node's readers see. Nodes are named by their index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Seen {
    /// A member, with the generation that is declared dead.
    Down(usize, u64),
    /// A member, with the generation that counts as alive.
    Up(usize, u64),
    Update(u64),
    /// An owner's log is at this epoch and version, and its live records have this hash.
    Log {
        owner: Option<usize>,
        position: (u64, u64),
        hash: u64,
    },
}

/// One step of a node: what it is given, and what it does.
struct Step<M> {
    now: Duration,
    sent: Vec<(usize, Carrier, usize, M)>,
    seen: Vec<Seen>,
    /// The CPU time that it takes.
    work: Duration,
}

/// A protocol, as one node runs it.
trait Simulated {
    type Message;

    fn receive(&mut self, step: &mut Step<Self::Message>, from: usize, message: Self::Message);
    /// Does what is due, and returns when to be called again. Ends each step.
    fn settle(&mut self, step: &mut Step<Self::Message>) -> Duration;
    /// Publishes an update under one of the node's keys.
    fn write(&mut self, key: u64, update: u64);
    /// Tells the others from now on that these members are dead.
    fn turn_hostile(&mut self, victims: Vec<usize>);
    /// Whether the node names this member as one that misbehaves.
    fn names(&self, now: Duration, member: usize) -> bool;
}

struct Machine<N> {
    node: N,
    is_running: bool,
    /// It is stalled or busy until then.
    ready: Duration,
    wake: Duration,
}

/// A message with its sender, or a timer.
type Cause<M> = Option<(usize, M)>;
/// What happens to whom: by time, then in the order in which it was made.
type Events<M> = BTreeMap<(Duration, u64), (usize, Cause<M>)>;

struct World<N: Simulated> {
    now: Duration,
    machines: Vec<Machine<N>>,
    network: Network,
    events: Events<N::Message>,
    events_made: u64,
}

impl<N: Simulated> World<N> {
    fn new(nodes: Vec<N>, network: Network) -> Self {
        // Machines don't run in step.
        let start = |index: usize| ms(index as u64 * 617 % 1000);
        let machine =
            |(index, node)| Machine { node, is_running: true, ready: start(index), wake: Duration::MAX };
        let machines = nodes.into_iter().enumerate().map(machine).collect();
        let mut world =
            Self { now: Duration::ZERO, machines, network, events: BTreeMap::new(), events_made: 0 };
        (0..world.machines.len()).for_each(|index| world.wake_at(index, Duration::ZERO));
        world
    }

    /// A node, to do something to it. It takes a step afterwards.
    fn node(&mut self, index: usize) -> &mut N {
        self.wake_at(index, self.now);
        &mut self.machines[index].node
    }

    fn running(&self) -> impl Iterator<Item = (usize, &N)> {
        let all = self.machines.iter().enumerate();
        all.filter(|(_, machine)| machine.is_running).map(|(index, machine)| (index, &machine.node))
    }

    fn set_running(&mut self, index: usize, is_running: bool) {
        let machine = &mut self.machines[index];
        (machine.is_running, machine.wake) = (is_running, Duration::MAX);
        self.network.disconnect(index);
        self.wake_at(index, self.now);
    }

    fn wake_at(&mut self, index: usize, at: Duration) {
        if at < self.machines[index].wake {
            self.machines[index].wake = at;
            self.schedule(at, index, None);
        }
    }

    fn schedule(&mut self, at: Duration, to: usize, cause: Cause<N::Message>) {
        self.events_made += 1;
        self.events.insert((at, self.events_made), (to, cause));
    }

    /// Lets time pass. `watch` is told after each step when, by whom and what was seen.
    fn run(&mut self, time: Duration, mut watch: impl FnMut(Duration, usize, Seen)) {
        let until = self.now + time;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= until) {
            let ((now, order), (index, cause)) = next.remove_entry();
            let machine = &mut self.machines[index];
            if !machine.is_running || cause.is_none() && machine.wake > now {
                continue;
            }
            if machine.ready > now {
                self.events.insert((machine.ready, order), (index, cause));
                continue;
            }
            let mut step = Step { now, sent: Vec::new(), seen: Vec::new(), work: Duration::from_micros(20) };
            match cause {
                Some((from, message)) => machine.node.receive(&mut step, from, message),
                None => machine.wake = Duration::MAX,
            }
            let wake = machine.node.settle(&mut step);
            let done = now + step.work;
            machine.ready = done;
            self.wake_at(index, wake.max(done));
            for (to, carrier, bytes, message) in step.sent {
                if let Some(at) = self.network.carry(done, (index, to), carrier, bytes) {
                    self.schedule(at, to, Some((index, message)));
                }
            }
            step.seen.into_iter().for_each(|seen| watch(done, index, seen));
        }
        self.now = until;
    }
}
