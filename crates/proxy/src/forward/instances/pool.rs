//! The instances of one cluster, as one worker chooses among them.

pub(super) mod member;

use super::pool::member::{Member, Peer, seen};
use crate::forward::request::Destination;
use atoll_model::balance::{Algorithm, BalanceSpec};
use atoll_model::{InstanceSelector, Share};
use atoll_routing::endpoint::{self, Candidate, EndpointState, Pick};
use atoll_routing::hashing::{HashTable, key_of};
use atoll_routing::outlier::{Scope, Tally, failing_more};
use atoll_routing::placed::{Endpoint, Endpoints};
use atoll_routing::retry::TriedEndpoints;
use atoll_routing::revisions::RevisionFilter;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How many entries of a hash table are tried before the load decides.
const PROBES: usize = 16;
/// Interval at which the instances' responses are compared.
const COMPARE_EVERY: Duration = Duration::from_secs(10);
/// An instance that fails this much less than the others is not odd, however alike those are.
const GAP_MIN: f64 = 0.05;

/// Which of a cluster's instances a request may go to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceFilter {
    /// All of them, the healthy ones first.
    All,
    /// Those that pass their checks and are not ejected.
    Healthy,
    /// The others, as a last resort.
    Poor,
    /// The one whose hostname or id has this hash, even while it starts: the members of a cluster must find each other
    /// before they are healthy.
    Named(u64),
}

impl InstanceFilter {
    /// The instances that a selector leaves within its region.
    #[must_use]
    pub fn of(selector: &InstanceSelector) -> Self {
        selector.hostname.as_deref().map_or(Self::All, |hostname| Self::Named(key_of(hostname)))
    }

    /// What counts as the state of an instance.
    fn state(self, endpoint: &Endpoint) -> EndpointState {
        match self {
            Self::Named(hash)
                if key_of(&endpoint.hostname) == hash
                    || endpoint.key.split_once('/').is_some_and(|(_host, id)| key_of(id) == hash) =>
            {
                endpoint.state.min(EndpointState::Draining)
            }
            Self::Named(_) => EndpointState::Absent,
            Self::All | Self::Healthy | Self::Poor => endpoint.state,
        }
    }

    fn have(self, state: EndpointState) -> bool {
        match self {
            Self::All => true,
            Self::Named(_) => state != EndpointState::Absent,
            Self::Healthy => state == EndpointState::Healthy,
            Self::Poor => state != EndpointState::Healthy,
        }
    }
}

/// Which instances a request wants.
#[derive(Debug, Clone, Copy)]
pub(super) struct PickCriteria<'a> {
    /// The only ones that it may go to.
    pub(super) instances: InstanceFilter,
    /// The revisions that it may go to while they can serve.
    pub(super) among: RevisionFilter<'a>,
    /// A number that is the same for all requests of a client, which is to get the same instance each time.
    pub(super) client: Option<u64>,
    /// The instance that this client has had so far.
    pub(super) pin: Option<u64>,
    /// What the service's algorithm hashes.
    pub(super) hashed: u64,
    /// Who has sent the request. Only needed while [`Pool::has_client_ejections`].
    pub(super) source: Option<u64>,
}

/// The instances of a cluster, in the order of their endpoints.
#[derive(Debug)]
pub(super) struct Pool<P> {
    pub(super) endpoints: Arc<Endpoints>,
    pub(super) members: Vec<Rc<Member<P>>>,
    pub(super) balance: BalanceSpec,
    /// Made again only when instances come or go.
    table: Option<Rc<HashTable>>,
    /// The members in the caller's own zone, and the others. Without zones, or if the algorithm leaves no choice, all
    /// are near.
    near: Vec<usize>,
    far: Vec<usize>,
    /// When the members were last compared.
    compared: Cell<Duration>,
    /// Whether all have the same weight.
    is_even: Cell<bool>,
    /// Until when some member is ejected for single clients.
    avoided_until: Cell<Duration>,
}

impl<P: Peer> Pool<P> {
    /// `before` is the same cluster's pool until now.
    pub(super) fn new(
        to: &Destination,
        endpoints: &Arc<Endpoints>,
        members: Vec<Rc<Member<P>>>,
        own_zone: &str,
        before: Option<&Self>,
    ) -> Rc<Self> {
        let algorithm = to.rules.balance.algorithm;
        let key = |member: &Rc<Member<P>>| Arc::clone(&member.key);
        let table = match before.filter(|before| before.balance.algorithm == algorithm) {
            Some(before) if before.members.iter().map(key).eq(members.iter().map(key)) => {
                before.table.clone()
            }
            _ => {
                let named: Vec<(&str, f64)> = members.iter().map(|member| (&*member.key, 1.0)).collect();
                HashTable::new(algorithm, &named).map(Rc::new)
            }
        };
        let by_load = matches!(algorithm, Algorithm::Auto | Algorithm::LeastRequest | Algorithm::PeakEwma);
        let is_near = |at: &usize| !by_load || own_zone.is_empty() || *endpoints.all[*at].zone == *own_zone;
        let (mut near, mut far): (Vec<_>, Vec<_>) = (0..members.len()).partition(is_near);
        if near.is_empty() {
            std::mem::swap(&mut near, &mut far);
        }
        let pool = Rc::new(Self {
            avoided_until: Cell::new(before.map_or(Duration::ZERO, |before| before.avoided_until.get())),
            endpoints: Arc::clone(endpoints),
            near,
            far,
            balance: to.rules.balance,
            table,
            compared: Cell::new(before.map_or(Duration::ZERO, |before| before.compared.get())),
            is_even: Cell::new(
                to.rules.balance.slow_start_ms == 0
                    && members
                        .iter()
                        .all(|member| member.utilization.get() <= 0.0 && member.share.get() >= 1.0),
            ),
            members,
        });
        for member in &pool.members {
            *member.pool.borrow_mut() = Rc::downgrade(&pool);
        }
        pool
    }

    /// Notes that an instance has said how busy it is: from now on, they differ.
    pub(super) fn note_weights(&self) {
        self.is_even.set(false);
    }

    /// Notes that a member is ejected for single clients until then.
    pub(super) fn note_client_ejection(&self, until: Duration) {
        self.avoided_until.set(self.avoided_until.get().max(until));
    }

    /// Whether it matters who has sent a request.
    pub(super) fn has_client_ejections(&self, now: Duration) -> bool {
        now < self.avoided_until.get()
    }

    /// Whether this is still the pool for these instances.
    pub(super) fn is_of(&self, to: &Destination, endpoints: &Arc<Endpoints>) -> bool {
        self.balance == to.rules.balance && Arc::ptr_eq(&self.endpoints, endpoints)
    }

    /// Picks an instance among those in the best state: the client's own one, or the one that the service's algorithm
    /// says. Leaves out `tried` instances. Other revisions than the wanted ones get the request only if none of
    /// those serves.
    pub(super) fn pick(
        &self,
        TriedEndpoints { excluded: tried, down }: &TriedEndpoints,
        PickCriteria { instances, among, client, pin, hashed, source }: PickCriteria<'_>,
        now: Duration,
        random: u64,
    ) -> Option<Pick> {
        let candidate = |at: usize, only_ready: bool, among: RevisionFilter<'_>| {
            let (endpoint, sidecar) = (&self.endpoints.all[at], &self.members[at]);
            let is_cold = only_ready && (endpoint.asleep || sidecar.warming_up.get());
            let excluded = is_cold || tried.contains(&endpoint.key) || !among.has(&endpoint.revision);
            let is_avoided = source.is_some_and(|source| sidecar.is_ejected_for(Scope::of(source), now));
            let candidate =
                sidecar.candidate(seen(instances.state(endpoint), is_avoided), excluded, &self.balance, now);
            Candidate { excluded: excluded || !instances.have(candidate.state), ..candidate }
        };
        let all = 0..self.members.len();
        if client.is_none() && self.table.is_none() && tried.is_empty() && self.is_even.get() {
            let candidate = |at: usize| candidate(at, true, among);
            let pick = |zone: &[usize]| {
                endpoint::pick_quickly(
                    zone.len(),
                    |at| candidate(zone[at]),
                    self.balance.algorithm,
                    now,
                    random,
                )
            };
            if let Some(picked) = self.by_zone(pick, candidate, now) {
                return Some(picked);
            }
        }
        let any_cold =
            all.clone().any(|at| self.endpoints.all[at].asleep || self.members[at].warming_up.get());
        let pick_among = |among: RevisionFilter<'_>| {
            let own = client.and_then(|client| {
                let keyed = all.clone().map(|at| (candidate(at, false, among), &*self.members[at].key));
                let pinned = keyed.clone().zip(&self.members).map(|((candidate, key), member)| {
                    (Candidate { excluded: candidate.excluded || pin != Some(member.pin), ..candidate }, key)
                });
                endpoint::pick_for(pinned, client).or_else(|| endpoint::pick_for(keyed, client))
            });
            let own = own.or_else(|| self.hashed(hashed, |at| candidate(at, true, among)));
            let pick = |only_ready| {
                let candidate = |at: usize| candidate(at, only_ready, among);
                let pick = |zone: &[usize]| {
                    let candidates = zone.iter().map(|at| candidate(*at));
                    endpoint::pick(candidates, self.balance.algorithm, now, random)
                };
                self.by_zone(pick, candidate, now)
            };
            let ready = if own.is_none() && any_cold { pick(true) } else { None };
            own.or_else(|| ready.filter(|pick| pick.state == EndpointState::Healthy)).or_else(|| pick(false))
        };
        let wanted = pick_among(among);
        let pick = match wanted
            .filter(|pick| pick.state == EndpointState::Healthy || among == RevisionFilter::Any)
        {
            Some(pick) => pick,
            // Errors and load don't open another part: a client could cause them.
            None if self.serving(among, down).next().is_some() => wanted?,
            None => {
                let any = pick_among(RevisionFilter::Any)?;
                wanted.filter(|wanted| wanted.state <= any.state).unwrap_or(any)
            }
        };
        self.members.get(pick.index)?.turn.set(pick.turn);
        Some(pick)
    }

    /// The members of these revisions that pass their checks and take requests, whatever they answer.
    pub(super) fn serving(
        &self,
        among: RevisionFilter<'_>,
        down: &[Arc<str>],
    ) -> impl Iterator<Item = &Rc<Member<P>>> {
        self.healthy(among).filter(|member| !member.is_unreachable() && !down.contains(&member.key))
    }

    /// The members of these revisions that pass their checks.
    fn healthy(&self, among: RevisionFilter<'_>) -> impl Iterator<Item = &Rc<Member<P>>> + Clone {
        let all = self.endpoints.all.iter().zip(&self.members);
        all.filter(move |(endpoint, _)| {
            endpoint.state == EndpointState::Healthy && among.has(&endpoint.revision)
        })
        .map(|(_, member)| member)
    }

    /// Picks in the own zone, and elsewhere if that is clearly better.
    fn by_zone(
        &self,
        pick: impl Fn(&[usize]) -> Option<Pick>,
        candidate: impl Fn(usize) -> Candidate,
        now: Duration,
    ) -> Option<Pick> {
        let pick = |zone: &[usize]| pick(zone).map(|pick| Pick { index: zone[pick.index], ..pick });
        let near = pick(&self.near);
        let far = if self.far.is_empty() { None } else { pick(&self.far) };
        let (Some(near), Some(far)) = (near, far) else { return near.or(far) };
        let stays = || {
            let (near, far) = (candidate(near.index), candidate(far.index));
            endpoint::stays_near(&near, &far, self.balance.algorithm, now)
        };
        Some(if near.state < far.state || (near.state == far.state && stays()) { near } else { far })
    }

    /// Picks by the hash table, if there is one. Of a light instance's keys, some go to the next one: always the same.
    fn hashed(&self, key: u64, candidate: impl Fn(usize) -> Candidate) -> Option<Pick> {
        let table = self.table.as_ref()?;
        let takes = |at: &usize| {
            let candidate = candidate(*at);
            let is_fit = !candidate.excluded && candidate.state == EndpointState::Healthy;
            is_fit && endpoint::is_within(candidate.weight, key, &self.members[*at].key)
        };
        let index = (0..PROBES).filter_map(|probe| table.get(key, probe)).find(takes)?;
        Some(Pick { index, state: EndpointState::Healthy, among: 1, turn: 0.0 })
    }

    /// Whether `member` may be ejected for its responses. That is decided within its part: the revisions that the
    /// request was for, or else its own.
    pub(super) fn may_eject(
        &self,
        member: &Member<P>,
        among: Option<RevisionFilter<'_>>,
        scope: Scope,
        now: Duration,
    ) -> bool {
        let Some(own) = self.endpoints.all.iter().find(|endpoint| endpoint.key == member.key) else {
            return false;
        };
        let part = self.healthy(
            among.filter(|among| among.has(&own.revision)).unwrap_or(RevisionFilter::Listed(&own.revision)),
        );
        let most = part.clone().count() * usize::from(self.balance.outlier.max_ejected.hundredths()) / 10_000;
        let ejected = part.clone().filter(|other| other.is_ejected_for(scope, now)).count();
        // What fails at every instance is a fault of the requests, or of something that all instances need.
        let mut others = part.filter(|other| other.key != member.key).peekable();
        let all_fail = others.peek().is_some() && others.all(|other| other.outlier.borrow().is_failing());
        ejected < most && (!all_fail || self.balance.outlier.max_ejected == Share::ALL)
    }

    /// Compares the instances every now and then. Returns those that fail, or take longer, unlike the others, each with
    /// whom that concerns.
    pub(super) fn odd_ones(&self, now: Duration) -> Vec<(Rc<Member<P>>, Scope)> {
        if now.saturating_sub(self.compared.get()) < COMPARE_EVERY {
            return Vec::new();
        }
        self.compared.set(now);
        let tallies: Vec<Tally> = self.members.iter().map(|member| member.tally.take()).collect();
        let rules = &self.balance.outlier;
        let mut odd = match rules.sigma_hundredths {
            0 => Vec::new(),
            sigmas => failing_more(&tallies, f64::from(sigmas) / 100.0, GAP_MIN, rules.min_requests),
        };
        let logs: Vec<Option<f64>> =
            self.members.iter().map(|member| member.experience.get().at(now).log).collect();
        let mut known: Vec<f64> = logs.iter().flatten().copied().collect();
        known.sort_unstable_by(f64::total_cmp);
        let bound = (rules.times_median > 0 && known.len() >= 3)
            .then(|| known[known.len() / 2] + f64::from(rules.times_median).ln());
        for at in (0..logs.len()).filter(|at| tallies[*at].all >= rules.min_requests) {
            if logs[at].zip(bound).is_some_and(|(log, bound)| log > bound) {
                odd.push((at, Scope::All));
            } else if odd.iter().all(|(other, _)| *other != at) {
                self.members[at].outlier.borrow_mut().passed_comparison();
            }
        }
        odd.into_iter().map(|(at, scope)| (Rc::clone(&self.members[at]), scope)).collect()
    }
}
