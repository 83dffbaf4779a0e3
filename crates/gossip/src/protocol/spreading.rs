//! When records go to whom: news are pushed to neighbors at once, and periodic exchanges find what that has missed.

use super::{Action, Protocol, ScopeState, Target};
use crate::core::exchanges::ExchangeStart;
use crate::membership::Member;
use crate::scope::Scope;
use rand::RngExt;
use rand::seq::{IteratorRandom, SliceRandom};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// Minimum time between two pushes. News that arrive meanwhile travel together.
const PUSH_EVERY: Duration = Duration::from_millis(10);
/// The number of version 1's members that are told of an own change at once, and of one that was received.
const SPREAD: usize = 3;
const FORWARD: usize = 2;
/// After this many ticks without news, ticks become slower, at most by `QUIET_SLOWER_MAX`.
const QUIET_AFTER: u32 = 10;
const QUIET_SLOWER_MAX: u32 = 5;
/// How often to look for peers while no member is known, and while only those of version 1 are missed.
const SEEK_EVERY: Duration = Duration::from_millis(500);
const SEEK_OLD_EVERY: Duration = Duration::from_secs(2);
/// How often to do so although members are known. This reunites a network that had split.
const HEAL_EVERY: Duration = Duration::from_secs(10);
/// Maximum seeds, and as many remembered addresses, to try at a time.
const SEEK_MAX: usize = 4;
/// Maximum concurrent exchanges that this node has started.
const EXCHANGES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Schedule {
    next_tick: Duration,
    ticks: usize,
    /// Ticks since the last news.
    quiet_ticks: u32,
    next_push: Duration,
    sought: Option<Duration>,
    /// The exchanges under way, each with the one that was asked for meanwhile.
    exchanges: BTreeMap<Target, Option<ExchangeStart>>,
}

impl Schedule {
    /// Notes that something has happened.
    pub(super) fn stir(&mut self) {
        self.quiet_ticks = 0;
    }

    /// Starts an exchange, now or after the one under way. If there are too many, it is left to a later tick.
    pub(super) fn exchange(&mut self, target: Target, opening: ExchangeStart) -> Option<Action> {
        if let Some(next) = self.exchanges.get_mut(&target) {
            // A comparison finds all that several gaps would have asked for.
            let is_gap = matches!(&opening, ExchangeStart::Watermarks(buckets) if !buckets.is_empty());
            *next = Some(if is_gap { ExchangeStart::Sum } else { opening });
            return None;
        }
        (self.exchanges.len() < EXCHANGES_MAX).then(|| {
            self.exchanges.insert(target.clone(), None);
            Action::Exchange(target, opening)
        })
    }
}

impl Target {
    pub(super) fn of(member: &Member, scope: &Scope) -> Self {
        Self { address: member.address, name: Some(member.name.clone()), scopes: vec![scope.clone()] }
    }
}

impl Protocol {
    /// Notes the end of an exchange, with or without success.
    pub(crate) fn handle_exchanged(&mut self, target: Target) {
        if let Some(Some(opening)) = self.schedule.exchanges.remove(&target) {
            self.actions.extend(self.schedule.exchange(target, opening));
        }
    }

    /// For each scope, the neighbors that can carry this node's last words on.
    pub(crate) fn neighbors(&self) -> impl Iterator<Item = Vec<Target>> {
        let of = |part: &ScopeState| {
            part.membership.neighbors().iter().map(|to| Target::of(to, &part.scope)).collect()
        };
        self.parts.iter().map(of)
    }

    pub(super) fn next_turn(&self) -> Duration {
        let Schedule { next_tick, next_push, .. } = self.schedule;
        if self.core.has_news() { next_tick.min(next_push) } else { next_tick }
    }

    pub(super) fn spread(&mut self, now: Duration) {
        if now >= self.schedule.next_push && self.core.has_news() {
            self.schedule.next_push = now + PUSH_EVERY;
            self.schedule.stir();
            self.push();
        }
        if now >= self.schedule.next_tick {
            self.tick(now);
            // While nothing changes, ticks only make up for lost messages.
            self.schedule.quiet_ticks = self.schedule.quiet_ticks.saturating_add(1);
            let slower = (self.schedule.quiet_ticks / QUIET_AFTER).clamp(1, QUIET_SLOWER_MAX);
            self.schedule.next_tick =
                now + self.plan.interval.mul_f64(self.rng.random_range(0.75..1.25)) * slower;
        }
    }

    /// Passes news on. A peer that has them already does not, so each link carries them once.
    fn push(&mut self) {
        let news = self.core.take_news();
        for ScopeState { scope, membership, version_1 } in &self.parts {
            let Some(push) = news.get(scope) else { continue };
            for to in if push.is_own { membership.neighbors() } else { membership.successors() } {
                self.actions.extend(match push.more {
                    true => self.schedule.exchange(Target::of(to, scope), ExchangeStart::Sum),
                    false => push
                        .message_for(&to.name)
                        .map(|news| Action::Push(to.name.clone(), to.address, news.into())),
                });
            }
            for to in version_1.alive().sample(&mut self.rng, if push.is_own { SPREAD } else { FORWARD }) {
                self.actions.extend(
                    self.schedule.exchange(Target::of(to, scope), ExchangeStart::Watermarks(Vec::new())),
                );
            }
        }
    }

    /// Compares records with the next neighbor in each scope, which also keeps the connections to all of them open.
    fn tick(&mut self, now: Duration) {
        self.schedule.ticks += 1;
        let mut seek_every = HEAL_EVERY;
        for ScopeState { scope, membership, version_1 } in &mut self.parts {
            version_1.tick(now);
            let neighbors = membership.neighbors();
            let next = neighbors
                .get(self.schedule.ticks % neighbors.len().max(1))
                .map(|to| (to, ExchangeStart::Sum));
            let old = version_1.alive().choose(&mut self.rng).map(|to| (to, ExchangeStart::Summary));
            if old.is_none() && (next.is_none() || !membership.is_in_contact()) {
                seek_every = SEEK_EVERY;
                self.schedule.stir();
            } else if version_1.is_missed() {
                seek_every = seek_every.min(SEEK_OLD_EVERY);
            }
            for (to, opening) in next.into_iter().chain(old) {
                self.actions.extend(self.schedule.exchange(Target::of(to, scope), opening));
            }
        }
        if self.schedule.sought.is_none_or(|at| now >= at + seek_every) {
            self.schedule.sought = Some(now);
            let most = if seek_every == HEAL_EVERY { 1 } else { SEEK_MAX };
            self.seek(most);
            self.seek_in_regions(most);
        }
    }

    /// Asks members of the global scope about a region's scope to which they belong, but where they are not alive.
    /// [`Self::seek`] leaves their addresses out, so nothing else would end a split of that scope alone.
    pub(super) fn seek_in_regions(&mut self, most: usize) {
        let Some(global) = self.parts.iter().find(|part| part.scope == Scope::Global) else { return };
        let mut absent = Vec::new();
        for part in self.parts.iter().filter(|part| part.scope != Scope::Global) {
            let present: BTreeSet<_> = part.alive().map(|member| &member.name).collect();
            let admitted =
                global.alive().filter(|member| part.scope.admits(member.roles, Some(&member.region)));
            absent.extend(
                admitted
                    .filter(|member| !present.contains(&member.name))
                    .map(|member| Target::of(member, &part.scope)),
            );
        }
        for target in absent.into_iter().sample(&mut self.rng, most) {
            self.actions.extend(self.schedule.exchange(target, ExchangeStart::Watermarks(Vec::new())));
        }
    }

    /// Tries addresses at which no member is alive: seeds, and those from records. Dead ones of either sort don't keep
    /// the others from their turn.
    fn seek(&mut self, most: usize) {
        let mut seeds: BTreeSet<SocketAddr> = self.plan.seeds.iter().copied().collect();
        let mut remembered = BTreeSet::new();
        for part in &self.parts {
            remembered.extend(
                part.membership.members().filter(|(_, alive)| !alive).map(|(member, _)| member.address),
            );
            remembered.extend(part.version_1.nodes.values());
        }
        for member in self.parts.iter().flat_map(ScopeState::alive).chain([&self.plan.own]) {
            seeds.remove(&member.address);
            remembered.remove(&member.address);
        }
        for addresses in [&remembered - &seeds, seeds] {
            let mut addresses = Vec::from_iter(addresses);
            addresses.shuffle(&mut self.rng);
            for address in addresses.into_iter().take(most) {
                let target = Target { address, name: None, scopes: self.core.scopes().to_vec() };
                self.actions.extend(self.schedule.exchange(target, ExchangeStart::Watermarks(Vec::new())));
            }
        }
    }
}
