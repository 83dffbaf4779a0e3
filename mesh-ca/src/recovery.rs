//! Decides when a node with an expired certificate can get a new one by proving that it holds the old key.

use std::time::Duration;

/// How long after its expiry a certificate can be replaced.
pub const RECOVERY_WINDOW: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Why a replacement is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryRefusal {
    /// The node was removed, or never joined.
    #[error("the node was removed; join it again with a new token")]
    Removed,
    /// The certificate expired more than [`RECOVERY_WINDOW`] ago.
    #[error("the certificate ran out more than 30 days ago; join the node again with a new token")]
    TooLate,
    /// The certificate is under a former root, and nothing else shows that its key is the node's.
    #[error("its root was replaced, and its key is not on record; join the node again with a new token")]
    UnknownKey,
}

/// Checks whether a certificate that expires at `not_after_ms` can be replaced at `now_ms`. It need not have expired
/// yet, because the node's clock may be ahead.
pub fn may_recover(not_after_ms: u64, now_ms: u64, removed: bool) -> Result<(), RecoveryRefusal> {
    let window_ms = RECOVERY_WINDOW.as_secs() * 1000;
    if removed {
        return Err(RecoveryRefusal::Removed);
    }
    if now_ms > not_after_ms.saturating_add(window_ms) {
        return Err(RecoveryRefusal::TooLate);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thirty_days_and_not_after_removal() {
        const DAY_MS: u64 = 86_400_000;
        let end = 1_000 * DAY_MS;
        assert_eq!(may_recover(end, end - 1, false), Ok(()));
        assert_eq!(may_recover(end, end + 30 * DAY_MS, false), Ok(()));
        assert_eq!(may_recover(end, end + 30 * DAY_MS + 1, false), Err(RecoveryRefusal::TooLate));
        assert_eq!(may_recover(end, end + 1, true), Err(RecoveryRefusal::Removed));
    }
}
