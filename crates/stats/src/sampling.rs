//! Which requests are traced.

use atoll_model::Share;
use atoll_wire::sidecar;
use std::time::Duration;

/// Selects requests when they begin. Failed and slow ones are kept in addition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sampling {
    /// The share of new traces that is sampled.
    pub share: Share,
    /// The time to the response's head from which a request is slow.
    pub slow: Duration,
}

impl From<Sampling> for sidecar::Sampling {
    fn from(Sampling { share, slow }: Sampling) -> Self {
        Self {
            share: share.hundredths().into(),
            slow_ms: u64::try_from(slow.as_millis()).unwrap_or(u64::MAX),
        }
    }
}

impl From<sidecar::Sampling> for Sampling {
    fn from(sidecar::Sampling { share, slow_ms }: sidecar::Sampling) -> Self {
        Self {
            share: u16::try_from(share).map_or(Share::ALL, Share::from_hundredths),
            slow: Duration::from_millis(slow_ms),
        }
    }
}
