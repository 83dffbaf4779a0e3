//! Hashes over a scope's watermarks, by which two nodes find the few logs among thousands in which they differ.

use super::Watermark;
use crate::scope::Owner;
use atoll_routing::{fnv, spread};

/// The number of buckets. Part of the protocol.
pub(crate) const BUCKETS: usize = 256;

fn hash(owner: &Owner) -> u64 {
    spread(fnv(&[owner.as_str().as_bytes()]))
}

pub(crate) fn bucket_of(owner: &Owner) -> u8 {
    hash(owner).to_be_bytes()[0]
}

/// For each bucket, the sum of the hashes of its logs' watermarks.
#[derive(Debug, Clone)]
pub(crate) struct Buckets([u64; BUCKETS]);

impl Default for Buckets {
    fn default() -> Self {
        Self([0; BUCKETS])
    }
}

impl Buckets {
    /// Follows the change of a watermark. Floors are left out, since they depend on when each node collects.
    pub(super) fn update(&mut self, owner: &Owner, before: Option<Watermark>, after: Option<Watermark>) {
        let of = |mark: Watermark| spread(spread(hash(owner) ^ mark.epoch) ^ mark.version);
        let sum = &mut self.0[usize::from(bucket_of(owner))];
        *sum = sum.wrapping_sub(before.map_or(0, of)).wrapping_add(after.map_or(0, of));
    }

    /// One hash over all watermarks.
    pub(crate) fn sum(&self) -> u64 {
        self.0.iter().fold(0, |sum, bucket| sum.wrapping_add(*bucket))
    }

    /// The buckets as they are sent.
    pub(crate) fn short(&self) -> Vec<u32> {
        self.0.iter().map(|sum| *sum as u32).collect()
    }

    /// The buckets in which a peer's differ.
    pub(crate) fn differing(&self, theirs: &[u32]) -> Vec<u8> {
        let pairs = (0..=u8::MAX).zip(self.short().into_iter().zip(theirs));
        pairs.filter(|(_, (own, theirs))| own != *theirs).map(|(bucket, _)| bucket).collect()
    }
}
