//! Decides which segments are merged, kept and copied. Pure.

use super::segment::{HOUR_MS, SegmentId};
use std::collections::BTreeMap;

/// How many hours before the current one are kept, at each resolution.
pub(super) const HOURS_OF_MINUTES: u32 = 48;
pub(super) const HOURS_OF_HOURS: u32 = 30 * 24;

/// The segments of one hour.
#[derive(Debug, Default)]
pub(super) struct HourSegments {
    pub minutes: Vec<SegmentId>,
    /// The parts of its best merged segment; 0 without one.
    pub merged_parts: u32,
}

impl HourSegments {
    /// Whether the minutes say more than the merged segment.
    pub(super) fn needs_merge(&self) -> bool {
        self.minutes.len() > self.merged_parts as usize
    }

    pub(super) fn has_lost_minutes(&self) -> bool {
        self.minutes.len() < self.merged_parts as usize
    }
}

pub(super) fn by_hour(segments: impl IntoIterator<Item = SegmentId>) -> BTreeMap<u32, HourSegments> {
    let mut hours = BTreeMap::<u32, HourSegments>::new();
    for id in segments {
        let of_hour = hours.entry(id.hour()).or_default();
        match id {
            SegmentId::Minute { .. } => of_hour.minutes.push(id),
            SegmentId::Hour { parts, .. } => of_hour.merged_parts = of_hour.merged_parts.max(parts),
        }
    }
    hours
}

#[derive(Debug)]
pub(super) struct RetentionPolicy {
    bytes_max: u64,
    /// The newest minute and the newest hour that had no room. Without them, they would be copied back.
    evicted: [Option<SegmentId>; 2],
}

impl RetentionPolicy {
    pub(super) const fn new(bytes_max: u64) -> Self {
        Self { bytes_max, evicted: [None; 2] }
    }

    /// Whether a segment is worth having beside those in `hours`.
    pub(super) fn wants(&self, id: SegmentId, hours: &BTreeMap<u32, HourSegments>, now_ms: u64) -> bool {
        let age = ((now_ms / HOUR_MS) as u32).saturating_sub(id.hour());
        let is_current = match id {
            SegmentId::Minute { .. } => age <= HOURS_OF_MINUTES,
            SegmentId::Hour { hour, parts } => {
                age <= HOURS_OF_HOURS && hours.get(&hour).is_none_or(|known| parts >= known.merged_parts)
            }
        };
        is_current && Some(id) > self.evicted[usize::from(id.is_hour())]
    }

    /// Takes the segments that must go out of `sizes`. Returns them, and how many of them go only for lack of room.
    pub(super) fn sweep(
        &mut self,
        sizes: &mut BTreeMap<SegmentId, u64>,
        now_ms: u64,
    ) -> (Vec<SegmentId>, usize) {
        let hours = by_hour(sizes.keys().copied());
        let mut removed: Vec<_> =
            sizes.extract_if(.., |id, _| !self.wants(*id, &hours, now_ms)).map(|(id, _)| id).collect();
        let expired = removed.len();
        // Hours say the most for their size. They may have half of the room, and minutes get the rest.
        let mut used = 0;
        for (is_hour, bytes_max) in [(true, self.bytes_max / 2), (false, self.bytes_max)] {
            let evicted = &mut self.evicted[usize::from(is_hour)];
            for (id, bytes) in sizes.iter().rev().filter(|(id, _)| id.is_hour() == is_hour) {
                if used + bytes <= bytes_max && Some(*id) > *evicted {
                    used += bytes;
                } else {
                    *evicted = Some(*id).max(*evicted);
                    removed.push(*id);
                }
            }
        }
        for id in &removed[expired..] {
            sizes.remove(id);
        }
        let evicted = removed.len() - expired;
        (removed, evicted)
    }
}
