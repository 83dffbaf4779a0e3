//! Chooses what to evict when the disk is nearly full. Nothing is chosen whose end would not help.

use super::{DiskPressure, DiskSpace};
use atoll_model::{ObjectId, OrgName};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The growth that volumes are allowed after an eviction, so that their owner can start the program and delete data.
const CLEANUP_BYTES: u64 = 32 << 20;
/// The growth that an ordinary database may have while others fill the disk: a segment of its log.
const GROWING_BYTES: u64 = 20 << 20;

/// The bytes in some sets of volumes.
pub(crate) type SetSizes = BTreeMap<ObjectId, u64>;

/// Follows what each organization has written outside its volumes.
#[derive(Debug, Default)]
pub(crate) struct EphemeralGrowth {
    /// The least totals since the reserve was touched.
    baseline: BTreeMap<OrgName, u64>,
}

impl EphemeralGrowth {
    /// The position of the largest writer of the organization with the most bytes. One that has not grown into the
    /// reserve counts only if it holds more than all of that, and only in place of one that has, or for the last eighth: a
    /// pull or a build that takes the room ends by itself.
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
        let has_grown = |org: &OrgName, total: u64| total - self.baseline[org] > reserve / 8;
        let is_due =
            space.free_bytes < reserve / 8 || totals.iter().any(|(org, total)| has_grown(org, *total));
        totals.retain(|org, total| has_grown(org, *total) || (is_due && *total > reserve));
        let (org, _) = totals.into_iter().max_by_key(|(_, total)| *total)?;
        (0..writers.len()).filter(|index| writers[*index].0 == org).max_by_key(|index| writers[*index].1)
    }
}

/// Follows the volumes that have no disk image. Their data stays, so only their growth is a reason to stop a program.
#[derive(Debug, Default)]
pub(crate) struct VolumeGrowth {
    /// The sizes from before the reserve was touched, or the first ones: a restored or moved set has not grown.
    baseline: SetSizes,
    /// The last sizes from before evictions were due. A set that has stopped growing since is not what fills the disk.
    recent: SetSizes,
    /// The sizes after evictions; `None` until the next measurement, because a program writes until it has ended.
    at_eviction: BTreeMap<ObjectId, Option<u64>>,
}

impl VolumeGrowth {
    pub(crate) fn observe(&mut self, sizes: &SetSizes, pressure: DiskPressure) {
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

    /// Lets a set's growth count anew. A backup's command is stopped before it takes much, and must not cost the
    /// program, except in the last eighth of the reserve.
    pub(crate) fn excuse_dump(&mut self, set: &ObjectId, space: DiskSpace) {
        if space.free_bytes >= space.reserve_bytes() / 8 {
            self.recent.remove(set);
            self.baseline.remove(set);
        }
    }

    /// The set whose program must stop, with its growth. `orgs` has the sizes of each organization's sets.
    ///
    /// It is one of the organization that has taken most of the reserve. If that has stopped growing, others are not
    /// stopped in its place until they have nearly filled the disk.
    pub(crate) fn evict(
        &mut self,
        orgs: &[SetSizes],
        is_running: impl Fn(&ObjectId) -> bool,
        space: DiskSpace,
    ) -> Option<(ObjectId, u64)> {
        let share = space.reserve_bytes() / 8;
        let may_stop = |(set, size): &(&ObjectId, &u64)| {
            let grows_again = |last: u64| size.saturating_sub(last) > CLEANUP_BYTES;
            is_running(set) && self.at_eviction.get(set).is_none_or(|last| last.is_some_and(grows_again))
        };
        let mut ranking = Vec::from_iter(orgs);
        ranking.sort_by_cached_key(|sizes| Reverse(growth(&self.baseline, *sizes)));
        ranking.truncate(if space.free_bytes < share { usize::MAX } else { 1 });
        let (set, size) = ranking.into_iter().enumerate().find_map(|(rank, sizes)| {
            // After a reboot, growth counts from a disk that is low already.
            let allowance = if rank == 0 { share.min(space.free_bytes / 4) } else { share };
            let sets = sizes.iter().filter(may_stop);
            let is_due = growth(&self.baseline, sets.clone()) > allowance
                && growth(&self.recent, sets.clone()) > GROWING_BYTES;
            sets.max_by_key(|entry| growth(&self.recent, [*entry])).filter(|_| is_due)
        })?;
        self.at_eviction.insert(set.clone(), None);
        Some((set.clone(), growth(&self.baseline, [(set, size)])))
    }
}

fn growth<'a>(earlier: &SetSizes, sets: impl IntoIterator<Item = (&'a ObjectId, &'a u64)>) -> u64 {
    sets.into_iter()
        .filter_map(|(set, size)| size.checked_sub(*earlier.get(set)?))
        .fold(0, u64::saturating_add)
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
        assert_eq!(step(40, [60, 800, 0]), None, "a pull has taken the room");
        assert_eq!(step(10, [60, 800, 0]), Some(1), "the last room is going");
        assert_eq!(step(40, [130, 800, 0]), Some(1), "it has stopped just before the reserve");
    }

    /// Takes steps of the free space and of each organization's sizes, in MiB, on a disk with a reserve of 1 GiB. Returns
    /// the evicted sets of each step, as the organization's letter and the set's number.
    fn evictions<const N: usize>(steps: [(u64, &[&[u64]]); N]) -> [String; N] {
        let (mut growth, mut names) = (VolumeGrowth::default(), BTreeMap::new());
        steps.map(|(free, orgs)| {
            let orgs = Vec::from_iter(('a'..).zip(orgs).map(|(org, sizes)| {
                SetSizes::from_iter((0..).zip(*sizes).map(|(number, size)| {
                    let set = ObjectId::from_parts(number, org.into());
                    names.insert(set.clone(), format!("{org}{number}"));
                    (set, size << 20)
                }))
            }));
            let space = DiskSpace { total_bytes: 10 << 30, free_bytes: free << 20 };
            growth.observe(&orgs.iter().flat_map(Clone::clone).collect(), space.pressure());
            let victims = (0..99).map_while(|_| growth.evict(&orgs, |_| true, space));
            victims.map(|(set, _)| names[&set].as_str()).collect()
        })
    }

    #[test]
    fn a_volume_that_grew_earlier_is_not_stopped_when_others_fill_the_disk() {
        assert_eq!(
            evictions([(999, &[&[0]]), (750, &[&[250]]), (500, &[&[251]]), (450, &[&[300]])]),
            ["", "", "", "a0"]
        );
    }

    #[test]
    fn a_dump_stops_its_program_only_in_the_last_room() {
        let (mut growth, set) = (VolumeGrowth::default(), ObjectId::from_parts(1, 1));
        let is_evicted = [300_u64, 200, 100].map(|free| {
            let sizes = SetSizes::from([(set.clone(), (300 - free) << 20)]);
            let space = DiskSpace { total_bytes: 10 << 30, free_bytes: free << 20 };
            growth.excuse_dump(&set, space);
            growth.observe(&sizes, space.pressure());
            growth.evict(&[sizes], |_| true, space).is_some()
        });
        assert_eq!(is_evicted, [false, false, true]);
    }

    #[test]
    fn small_volumes_add_up_and_get_less_on_a_disk_that_is_low() {
        assert_eq!(evictions([(750, &[&[0; 3]]), (500, &[&[90, 80, 80]])]), ["", "a0a2"]);
        assert_eq!(evictions([(200, &[&[0; 3]]), (110, &[&[30; 3]])]), ["", "a2a1a0"]);
    }

    #[test]
    fn a_neighbour_is_stopped_only_when_it_takes_the_last_room() {
        let result = evictions([
            (1_050, &[&[0], &[0]]),
            (520, &[&[530], &[0]]),
            (320, &[&[530], &[200]]),
            (100, &[&[530], &[420]]),
        ]);
        assert_eq!(result, ["", "", "", "b0"]);
        assert_eq!(evictions([(1_050, &[&[0], &[0]]), (0, &[&[1_000], &[50]])]), ["", "a0"]);
    }

    #[test]
    fn only_a_volume_that_grows_into_the_reserve_is_stopped() {
        let result = evictions([
            (2_000, &[]),
            // A recovery has filled the disk.
            (500, &[&[50_000, 10]]),
            (500, &[&[50_010, 500]]),
            // Its owner cleans up.
            (500, &[&[50_020, 600]]),
            (500, &[&[50_020, 620]]),
            (500, &[&[50_020, 700]]),
        ]);
        assert_eq!(result, ["", "", "a1", "", "", "a1"]);
    }
}
