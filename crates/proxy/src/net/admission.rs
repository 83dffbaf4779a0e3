//! Limits concurrent requests or connections.

use crate::net::overload::{Overload, OverloadAction};
use atoll_process::fair_share;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// A name holds few places while it has less than this fraction (1/64) of all.
const FEW: usize = 64;

const ORG_SLOTS: usize = 4_096;

/// The counter of an organization's requests. It is chosen by a hash, so that a request needs no lock or look-up. Two
/// organizations with the same slot have one share.
#[derive(Debug, Clone, Copy)]
pub struct OrgSlot(u16);

impl OrgSlot {
    /// The slot of the organization with this name.
    #[must_use]
    pub fn of(org: &str) -> Self {
        Self(atoll_routing::hashing::key_of(org) as u16)
    }
}

/// Limits how many requests or connections a role admits at a time, over all of its workers. Clones share the count.
#[derive(Debug, Clone)]
pub struct Admissions {
    taken: Arc<AdmissionCounts>,
    max: usize,
    overload: Overload,
}

#[derive(Debug, Default)]
struct AdmissionCounts {
    all: AtomicUsize,
    /// Places taken by each name that has any. Locked only for a look-up.
    named: Mutex<HashMap<Arc<str>, usize>>,
    /// Allocated at the first use: sidecars have no need of it.
    orgs: OnceLock<Box<[AtomicU32; ORG_SLOTS]>>,
}

/// One taken place. Dropping it frees the place.
#[derive(Debug)]
pub struct Admission {
    taken: Arc<AdmissionCounts>,
    name: Option<Arc<str>>,
    /// The holder's own count.
    own: Option<Arc<AtomicUsize>>,
    org: Option<OrgSlot>,
}

impl Admissions {
    /// Admits at most `max` at a time.
    #[must_use]
    pub fn new(max: usize) -> Self {
        Self { taken: Arc::default(), max, overload: Overload::default() }
    }

    /// Admits no new requests while the process is overloaded.
    #[must_use]
    pub fn unless(self, overload: &Overload) -> Self {
        Self { overload: overload.clone(), ..self }
    }

    /// Number of places taken.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.taken.all.load(Ordering::Relaxed)
    }

    /// Takes a place; `None` when all are taken.
    #[must_use]
    pub fn take(&self) -> Option<Admission> {
        self.place().map(|(admission, _before)| admission)
    }

    /// Takes a place for `name`. The last quarter of all places is reserved for names that hold few, so that no name
    /// can take all of them. `None` when no place is left for this name.
    #[must_use]
    pub fn take_for(&self, name: &str) -> Option<Admission> {
        let (mut admission, before) = self.place()?;
        let mut named = self.taken.named();
        let (name, has) = named
            .get_key_value(name)
            .map_or_else(|| (name.into(), 0), |(name, has)| (Arc::clone(name), *has));
        if self.is_reserved(before, has) {
            return None;
        }
        named.insert(Arc::clone(&name), has + 1);
        drop(named);
        admission.name = Some(name);
        Some(admission)
    }

    /// Like [`Self::take_for`], for a holder that keeps the count of its places itself.
    #[must_use]
    pub fn take_from(&self, own: &Arc<AtomicUsize>) -> Option<Admission> {
        let (mut admission, before) = self.place()?;
        let has = own.fetch_add(1, Ordering::Relaxed);
        admission.own = Some(Arc::clone(own));
        (!self.is_reserved(before, has)).then_some(admission)
    }

    /// Counts a place that was just taken as an organization's; `None` if that has its fair share already.
    #[must_use]
    #[inline]
    pub fn charge(&self, admission: Option<Admission>, org: OrgSlot) -> Option<Admission> {
        let mut admission = admission?;
        let held = self.taken.of_org(org).fetch_add(1, Ordering::Relaxed);
        admission.org = Some(org);
        // Requests that are being refused count for a moment, and must not cost another organization its first place.
        let in_use = self.in_flight().min(self.max).saturating_sub(1);
        fair_share::admits(self.max, in_use, held as usize).then_some(admission)
    }

    /// Whether the next place is reserved for holders that have fewer.
    fn is_reserved(&self, taken: usize, has: usize) -> bool {
        taken >= self.max - self.max / 4 && has >= (self.max / FEW).max(1)
    }

    /// Takes a place, and returns how many were taken before.
    fn place(&self) -> Option<(Admission, usize)> {
        if self.overload.refuses(OverloadAction::Requests) {
            return None;
        }
        // Counts before it compares, so that two callers can't take the last place.
        let before = self.taken.all.fetch_add(1, Ordering::Relaxed);
        let admission = Admission { taken: Arc::clone(&self.taken), name: None, own: None, org: None };
        (before < self.max).then_some((admission, before))
    }
}

impl AdmissionCounts {
    #[inline]
    fn of_org(&self, org: OrgSlot) -> &AtomicU32 {
        &self.orgs.get_or_init(|| Box::new([const { AtomicU32::new(0) }; ORG_SLOTS]))
            [usize::from(org.0) % ORG_SLOTS]
    }

    fn named(&self) -> MutexGuard<'_, HashMap<Arc<str>, usize>> {
        // No holder of the lock can panic half-way.
        self.named.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.taken.all.fetch_sub(1, Ordering::Relaxed);
        if let Some(own) = &self.own {
            own.fetch_sub(1, Ordering::Relaxed);
        }
        if let Some(org) = self.org {
            self.taken.of_org(org).fetch_sub(1, Ordering::Relaxed);
        }
        let Some(name) = &self.name else { return };
        let mut named = self.taken.named();
        match named.get_mut(name) {
            Some(has) if *has > 1 => *has -= 1,
            _ => drop(named.remove(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_place_that_is_given_back_can_be_taken_again() {
        let admissions = Admissions::new(1);
        let first = admissions.take().unwrap();
        assert!(admissions.take().is_none() && admissions.in_flight() == 1);
        drop(first);
        assert!(admissions.take().is_some());
    }

    #[test]
    fn the_many_clients_of_one_organization_leave_places_to_others() {
        let admissions = Admissions::new(1_000);
        let saturate = |org| {
            let of_new_client = || admissions.charge(admissions.take_from(&Arc::default()), OrgSlot::of(org));
            Vec::from_iter(std::iter::from_fn(of_new_client))
        };
        for _ in 0..2 {
            assert_eq!(["red", "blue", "green"].map(saturate).each_ref().map(Vec::len), [900, 90, 9]);
        }
    }

    #[test]
    fn nothing_is_admitted_under_overload() {
        let overload = Overload::default();
        let admissions = Admissions::new(1).unless(&overload);
        overload.set(OverloadAction::Requests);
        assert!(admissions.take().is_none());
        overload.set(OverloadAction::Connections);
        assert!(admissions.take().is_some());
    }

    #[test]
    fn nobody_takes_the_places_that_others_need() {
        let admissions = Admissions::new(128);
        let mut many: Vec<_> = std::iter::from_fn(|| admissions.take_for("many")).collect();
        assert_eq!(many.len(), 96, "three quarters");
        let few: Vec<_> = std::iter::from_fn(|| admissions.take_for("few")).collect();
        assert_eq!(few.len(), 2);
        assert!(admissions.take_for("other").is_some() && admissions.take().is_some());
        assert_eq!(admissions.in_flight(), 98);
        many.truncate(90);
        let again: Vec<_> = std::iter::from_fn(|| admissions.take_for("many")).collect();
        assert_eq!(again.len(), 4);
        drop((many, few, again));
        assert!(admissions.in_flight() == 0 && admissions.taken.named().is_empty());
        let whole: Vec<_> = std::iter::from_fn(|| admissions.take()).collect();
        assert_eq!(whole.len(), 128);
        let (admissions, own) = (Admissions::new(128), Arc::new(AtomicUsize::new(0)));
        let mine: Vec<_> = std::iter::from_fn(|| admissions.take_from(&own)).collect();
        assert_eq!((mine.len(), own.load(Ordering::Relaxed)), (96, 96));
        assert!(admissions.take_from(&Arc::default()).is_some());
        drop(mine);
        assert_eq!((admissions.in_flight(), own.load(Ordering::Relaxed)), (0, 0));
        let one = Admissions::new(1);
        let _only = one.take_for("few").unwrap();
        assert!(one.take_for("few").is_none());
    }
}
