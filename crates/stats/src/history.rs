//! An endpoint's requests, hour by hour.

use crate::Tally;
use crate::paths::Merge;
use atoll_wire::{Message, stats};
use std::collections::BTreeMap;

/// Hours that are kept: enough to compare each hour of today with that of a week ago.
pub const HOURS_KEPT: u32 = 8 * 24;
/// The length of an hour.
pub const HOUR_MS: u64 = 3_600_000;

/// The hour since 1970 that a time is in.
#[must_use]
pub fn hour_of(at_ms: u64) -> u32 {
    u32::try_from(at_ms / HOUR_MS).unwrap_or(u32::MAX)
}

/// For how many seconds of each hour requests were counted. Without this, an hour in which control was down would look
/// like one without requests.
pub type ObservedSeconds = BTreeMap<u32, u32>;

/// The hours with requests, oldest first. Their tallies are kept encoded, which takes a fifth of the memory.
#[derive(Debug, Clone, Default)]
pub struct History(Vec<(u32, Box<[u8]>)>);

impl History {
    /// Adds requests to an hour.
    pub fn add(&mut self, hour: u32, tally: &Tally) {
        let mut sum = self.of(hour);
        sum.merge(tally);
        let encoded = stats::Tally::from(&sum).encode_to_vec().into();
        match self.position(hour) {
            Ok(index) => self.0[index].1 = encoded,
            Err(index) => self.0.insert(index, (hour, encoded)),
        }
    }

    fn position(&self, hour: u32) -> Result<usize, usize> {
        self.0.binary_search_by_key(&hour, |(known, _)| *known)
    }

    /// The requests of one hour.
    #[must_use]
    pub fn of(&self, hour: u32) -> Tally {
        self.position(hour).map(|index| decode(&self.0[index].1)).unwrap_or_default()
    }

    /// The requests of an hour and all later ones.
    #[must_use]
    pub fn since(&self, hour: u32) -> Tally {
        let mut sum = Tally::default();
        self.0.iter().filter(|(own, _)| *own >= hour).for_each(|(_, encoded)| sum.merge(&decode(encoded)));
        sum
    }

    /// The oldest hour with requests.
    #[must_use]
    pub fn first_hour(&self) -> Option<u32> {
        self.0.first().map(|(hour, _)| *hour)
    }

    /// Forgets hours that are too far from `hour`. Returns whether any is left.
    pub fn expire(&mut self, hour: u32) -> bool {
        self.0.retain(|(own, _)| own.abs_diff(hour) < HOURS_KEPT);
        !self.0.is_empty()
    }

    /// The hours as `SavedEndpoint` has them.
    #[must_use]
    pub fn save(&self) -> BTreeMap<u32, Vec<u8>> {
        self.0.iter().map(|(hour, encoded)| (*hour, encoded.to_vec())).collect()
    }

    /// Reads what [`Self::save`] has returned.
    #[must_use]
    pub fn load(hours: BTreeMap<u32, Vec<u8>>) -> Self {
        Self(hours.into_iter().map(|(hour, encoded)| (hour, encoded.into())).collect())
    }
}

impl Merge for History {
    fn merge(&mut self, other: &Self) {
        if self.0.is_empty() {
            return self.clone_from(other);
        }
        other.0.iter().for_each(|(hour, encoded)| self.add(*hour, &decode(encoded)));
    }
}

fn decode(encoded: &[u8]) -> Tally {
    stats::Tally::decode(encoded).ok().into()
}
