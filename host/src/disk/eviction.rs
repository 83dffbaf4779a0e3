//! Chooses what to evict when the disk is nearly full. Nothing is chosen whose end would not help.

use super::{DiskPressure, DiskSpace};
use atoll_model::{ObjectId, OrgName};
use std::collections::BTreeMap;

/// The growth that volumes are allowed after an eviction, so that their owner can start the program and delete data.
const CLEANUP_BYTES: u64 = 32 << 20;
/// The growth that an ordinary database may have while others fill the disk: a segment of its log.
const GROWING_BYTES: u64 = 20 << 20;

/// Follows what each organization has written outside its volumes.
#[derive(Debug, Default)]
pub(crate) struct EphemeralGrowth {
    /// The least totals since the reserve was touched.
    baseline: BTreeMap<OrgName, u64>,
}

impl EphemeralGrowth {
    /// The position of the largest writer of the organization with the most bytes. One that has not grown into the
    /// reserve counts only if it holds more than all of that.
    pub(crate) fn victim(&mut self, writers: &[(&OrgName, u64)], space: DiskSpace) -> Option<usize> {
        let (mut totals, reserve) = (BTreeMap::<_, u64>::new(), space.reserve_bytes());
        for (org, bytes) in writers {
            let total = totals.entry(*org).or_default();
            *total = total.saturating_add(*bytes);
        }
        let earlier = |org| self.baseline.get(org).filter(|_| space.pressure() > DiskPressure::None);
        self.baseline = totals
            .iter()
            .map(|(org, total)| ((*org).clone(), *earlier(*org).unwrap_or(total).min(total)))
            .collect();
        totals.retain(|org, total| *total > reserve || *total - self.baseline[*org] > reserve / 8);
        let (org, _) = totals.into_iter().max_by_key(|(_, total)| *total)?;
        (0..writers.len()).filter(|index| writers[*index].0 == org).max_by_key(|index| writers[*index].1)
    }
}

/// Follows the volumes that have no disk image. Their data stays, so only their growth is a reason to stop a program.
#[derive(Debug, Default)]
pub(crate) struct VolumeGrowth {
    /// The sizes from before the reserve was touched, or the first ones: a restored or moved set has not grown.
    baseline: BTreeMap<ObjectId, u64>,
    /// The last sizes from before evictions were due. A set that has stopped growing since is not what fills the disk.
    recent: BTreeMap<ObjectId, u64>,
    /// The sizes after evictions; `None` until the next measurement, because a program writes until it has ended.
    at_eviction: BTreeMap<ObjectId, Option<u64>>,
}

impl VolumeGrowth {
    pub(crate) fn observe(&mut self, sizes: &BTreeMap<ObjectId, u64>, pressure: DiskPressure) {
        match pressure {
            DiskPressure::None => *self = Self::default(),
            DiskPressure::Soft => self.recent.clear(),
            DiskPressure::Hard => {}
        }
        for earlier in [&mut self.baseline, &mut self.recent] {
            *earlier =
                sizes.iter().map(|(set, size)| (set.clone(), *earlier.get(set).unwrap_or(size))).collect();
        }
        for (set, size) in &mut self.at_eviction {
            *size = size.or_else(|| sizes.get(set).copied());
        }
    }

    /// How far some sets have grown into the reserve together, if they are still growing.
    pub(crate) fn growth_of(&self, sizes: &BTreeMap<ObjectId, u64>) -> u64 {
        let [total, recent] = [&self.baseline, &self.recent]
            .map(|earlier| sizes.iter().map(|entry| growth(earlier, entry)).fold(0, u64::saturating_add));
        if recent > GROWING_BYTES { total } else { 0 }
    }

    /// The set that grows most, with its growth. `sizes` are those of one organization's sets whose program runs.
    pub(crate) fn evict(
        &mut self,
        sizes: &BTreeMap<ObjectId, u64>,
        reserve_bytes: u64,
    ) -> Option<(ObjectId, u64)> {
        let grows_again = |(set, size): &(&ObjectId, &u64)| {
            self.at_eviction
                .get(set)
                .is_none_or(|last| last.is_some_and(|last| size.saturating_sub(last) > CLEANUP_BYTES))
        };
        let sizes =
            BTreeMap::from_iter(sizes.iter().filter(grows_again).map(|(set, size)| (set.clone(), *size)));
        let fastest = sizes.iter().max_by_key(|entry| growth(&self.recent, *entry));
        let (set, size) = fastest.filter(|_| self.growth_of(&sizes) > reserve_bytes / 8)?;
        self.at_eviction.insert(set.clone(), None);
        Some((set.clone(), growth(&self.baseline, (set, size))))
    }
}

fn growth(earlier: &BTreeMap<ObjectId, u64>, (set, size): (&ObjectId, &u64)) -> u64 {
    earlier.get(set).map_or(0, |earlier| size.saturating_sub(*earlier))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn an_idle_neighbour_is_not_evicted_for_the_writes_of_others() {
        let [acme, globex] = ["acme", "globex"].map(|name| name.parse::<OrgName>().unwrap());
        let mut growth = EphemeralGrowth::default();
        let mut step = |free_bytes, [own, first, second]: [u64; 3]| {
            growth.victim(
                &[(&acme, own), (&globex, first), (&globex, second)],
                DiskSpace { total_bytes: 1_000, free_bytes },
            )
        };
        assert_eq!(step(500, [60, 0, 0]), None);
        assert_eq!(step(40, [60, 0, 0]), None, "something else has filled the disk");
        assert_eq!(step(20, [60, 9, 11]), Some(2), "small writers add up");
        assert_eq!(step(20, [60, 9, 0]), None, "the space is not back yet");
        step(110, [60, 800, 0]);
        assert_eq!(step(40, [130, 800, 0]), Some(1), "it has stopped just before the reserve");
    }

    #[test]
    fn a_volume_that_grew_earlier_is_not_stopped_when_others_fill_the_disk() {
        use DiskPressure::{Hard, Soft};
        let mut growth = VolumeGrowth::default();
        let evictions = [(0, Soft), (250, Soft), (251, Hard), (300, Hard)].map(|(mebibytes, pressure)| {
            let sizes = BTreeMap::from([(ObjectId::from_parts(1, 1), mebibytes << 20)]);
            growth.observe(&sizes, pressure);
            growth.evict(&sizes, 1 << 30).is_some()
        });
        assert_eq!(evictions, [false, false, false, true]);
    }

    #[test]
    fn the_small_volumes_of_an_organization_add_up() {
        let sizes =
            |bytes| BTreeMap::from_iter((0..50).map(|number| (ObjectId::from_parts(number, 1), bytes)));
        let mut growth = VolumeGrowth::default();
        growth.observe(&sizes(0), DiskPressure::Soft);
        growth.observe(&sizes(10 << 20), DiskPressure::Hard);
        let evictions = (0..50).map_while(|_| growth.evict(&sizes(10 << 20), 1 << 30));
        assert_eq!(evictions.count(), 38, "the others have less than an eighth of the reserve");
    }

    #[test]
    fn only_a_volume_that_grows_into_the_reserve_is_stopped() {
        let [large, growing] = [1, 2].map(|number| ObjectId::from_parts(number, 1));
        let mut growth = VolumeGrowth::default();
        growth.observe(&BTreeMap::new(), DiskPressure::None);
        let mut step = |mebibytes: [u64; 2]| {
            let sizes =
                [large.clone(), growing.clone()].into_iter().zip(mebibytes.map(|size| size << 20)).collect();
            growth.observe(&sizes, DiskPressure::Hard);
            growth.evict(&sizes, 1 << 30).map(|(set, _)| set)
        };
        assert_eq!(step([50_000, 10]), None, "a recovery has filled the disk");
        assert_eq!(step([50_010, 500]), Some(growing.clone()));
        assert_eq!([step([50_020, 600]), step([50_020, 620])], [None, None], "its owner cleans up");
        assert_eq!(step([50_020, 700]), Some(growing.clone()));
    }
}
