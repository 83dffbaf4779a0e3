//! foca, for comparison: with updates as custom broadcasts, over plain UDP, and without signatures.

use super::network::{Carrier, Layout, Network};
use super::node::body_of;
use super::{Seen, Simulated, Step, World};
use crate::membership::DetectorTiming;
use crate::membership::swim::foca_config;
use bytes::Bytes;
use foca::{AccumulatingRuntime, Config, Foca, Member, OwnedNotification, PostcardCodec, State, Timer};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;
use std::time::Duration;

/// A node's index and generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Id(u16, u16);

impl foca::Identity for Id {
    type Addr = u16;

    fn renew(&self) -> Option<Self> {
        Some(Self(self.0, self.1 + 1))
    }

    fn addr(&self) -> u16 {
        self.0
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.1 > other.1
    }
}

struct Update;

impl foca::Invalidates for Update {
    fn invalidates(&self, _other: &Self) -> bool {
        false
    }
}

struct Updates {
    known: HashSet<u64>,
    new: Rc<RefCell<Vec<Seen>>>,
}

impl foca::BroadcastHandler<Id> for Updates {
    type Key = Update;
    type Error = !;

    fn receive_item(&mut self, data: &[u8], _sender: Option<&Id>) -> Result<Option<Update>, Self::Error> {
        let update = u64::from_be_bytes(*data.first_chunk().unwrap());
        let is_new = self.known.insert(update);
        self.new.borrow_mut().extend(is_new.then_some(Seen::Update(update)));
        Ok(is_new.then_some(Update))
    }
}

pub(super) struct FocaNode {
    foca: Foca<Id, PostcardCodec, StdRng, Updates>,
    runtime: AccumulatingRuntime<Id>,
    timers: BTreeMap<Duration, Vec<Timer<Id>>>,
    new: Rc<RefCell<Vec<Seen>>>,
}

impl World<FocaNode> {
    /// foca with its preset for a LAN.
    pub(super) fn of_stock_foca(layout: Layout, seed: u64) -> Self {
        Self::of_foca(&Config::new_lan((layout.nodes as u32).try_into().unwrap()), layout, seed)
    }

    /// foca with the settings of Atoll's first release.
    pub(super) fn of_tuned_foca(layout: Layout, seed: u64) -> Self {
        Self::of_foca(&foca_config(&DetectorTiming::default()), layout, seed)
    }

    /// Nodes that know each other already.
    fn of_foca(config: &Config, layout: Layout, seed: u64) -> Self {
        let count = layout.nodes as u16;
        let start = |index: u16| {
            let new = Rc::default();
            let updates = Updates { known: HashSet::new(), new: Rc::clone(&new) };
            let rng = StdRng::seed_from_u64(seed ^ u64::from(index) << 32);
            let mut foca =
                Foca::with_custom_broadcast(Id(index, 0), config.clone(), rng, PostcardCodec, updates);
            let mut joining = AccumulatingRuntime::new();
            foca.apply_many((0..count).map(|other| Member::alive(Id(other, 0))), false, &mut joining)
                .unwrap();
            // Only the timers are of use, and the notifications of thousands of nodes take gigabytes.
            let mut runtime = AccumulatingRuntime::new();
            while let Some((after, timer)) = joining.to_schedule() {
                foca::Runtime::submit_after(&mut runtime, timer, after);
            }
            FocaNode { foca, runtime, timers: BTreeMap::new(), new }
        };
        Self::new((0..count).map(start).collect(), Network::new(layout, seed))
    }
}

impl Simulated for FocaNode {
    type Message = Bytes;

    fn receive(&mut self, _step: &mut Step<Bytes>, _from: usize, packet: Bytes) {
        let _late_or_outdated = self.foca.handle_data(&packet, &mut self.runtime);
    }

    fn settle(&mut self, step: &mut Step<Bytes>) -> Duration {
        for timer in self.timers.extract_if(..=step.now, |_, _| true).flat_map(|(_, timers)| timers) {
            let _outdated = self.foca.handle_timer(timer, &mut self.runtime);
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.timers.entry(step.now + after).or_default().push(timer);
        }
        while let Some((to, packet)) = self.runtime.to_send() {
            step.sent.push((to.0.into(), Carrier::Udp, packet.len(), packet));
        }
        while let Some(notification) = self.runtime.to_notify() {
            if let OwnedNotification::MemberDown(member) = notification {
                step.seen.push(Seen::Down(member.0.into(), member.1.into()));
            }
        }
        step.seen.append(&mut self.new.borrow_mut());
        self.timers.first_key_value().map_or(Duration::MAX, |(at, _)| *at)
    }

    fn write(&mut self, _key: u64, update: u64) {
        self.foca.add_broadcast(&body_of(update)).unwrap();
    }

    fn turn_hostile(&mut self, victims: Vec<usize>) {
        let is_victim = |id: &Id| victims.contains(&id.0.into());
        let ids: Vec<Id> = self.foca.iter_members().map(|member| *member.id()).filter(is_victim).collect();
        let lies = ids.into_iter().map(|id| Member::new(id, 0, State::Down));
        self.foca.apply_many(lies, true, &mut self.runtime).unwrap();
    }

    fn names(&self, _now: Duration, _member: usize) -> bool {
        false
    }
}
