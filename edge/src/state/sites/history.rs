//! Which revisions of a site this edge has served. It is kept on disk, for a restart.

use serde::{Deserialize, Serialize};

/// Maximum earlier revisions whose assets are served.
const EARLIER_MAX: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct History {
    /// The digest of the bundle; empty before the first one.
    pub current: String,
    pub is_spa: bool,
    /// Newest first.
    pub earlier: Vec<ReplacedBundle>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReplacedBundle {
    pub digest: String,
    pub replaced_ms: u64,
}

impl History {
    /// The history once this bundle is served. A shorter `keep_ms` also withdraws assets that were kept already.
    pub(super) fn after(&self, digest: &str, is_spa: bool, keep_ms: u64, now_ms: u64) -> Self {
        let replaced = ReplacedBundle { digest: self.current.clone(), replaced_ms: now_ms };
        let all = std::iter::once(replaced).chain(self.earlier.iter().cloned());
        let is_kept = |old: &ReplacedBundle| {
            !old.digest.is_empty() && old.digest != digest && now_ms < old.replaced_ms.saturating_add(keep_ms)
        };
        Self { current: digest.to_owned(), is_spa, earlier: all.filter(is_kept).take(EARLIER_MAX).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_bundles_are_bounded_in_time_and_number() {
        let kept =
            |history: &History| history.earlier.iter().map(|old| old.digest.as_str()).collect::<String>();
        let serve = |history: History, (now_ms, digest): (u64, char)| {
            history.after(&digest.to_string(), false, 100, now_ms)
        };
        let history = (0..).zip("abcdefg".chars()).fold(History::default(), serve);
        assert_eq!(kept(&history), "fedcb");
        assert_eq!(kept(&history.after("e", false, 100, 7)), "gfdcb", "a rollback");
        assert_eq!(kept(&history.after("g", false, 100, 104)), "fe");
        assert_eq!(kept(&history.after("h", false, 0, 7)), "");
    }
}
