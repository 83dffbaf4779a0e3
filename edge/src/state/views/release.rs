//! Chooses the revision of a request while a release is under way. The edge decides this, and not the gateway, because
//! the cache has to know before it looks up: a canary's responses are for the canary's share alone.

use atoll_model::Share;
use atoll_wire::record;
use std::sync::Arc;

/// How the requests of a service divide while some revision has a share of its own.
#[derive(Debug)]
pub(crate) struct ReleaseSplit {
    /// The ids of the revisions that get the rest, with commas between them.
    stable: Arc<str>,
    /// Revisions with a share, in hundredths of a percent.
    canaries: Vec<(Arc<str>, u32)>,
}

/// The revisions that a request is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Track {
    Stable(Arc<str>),
    Canary(Arc<str>),
}

impl ReleaseSplit {
    /// `None` without a release. An older control does not name the stable revisions; gateways choose then.
    pub(crate) fn of(cluster: &record::Cluster) -> Option<Self> {
        let shared = cluster.shares.iter().filter(|share| share.hundredths > 0);
        (!cluster.default_revisions.is_empty()).then(|| Self {
            stable: cluster.default_revisions.join(",").into(),
            canaries: shared.map(|share| (share.revision.as_str().into(), share.hundredths)).collect(),
        })
    }

    pub(crate) fn stable(&self) -> Track {
        Track::Stable(Arc::clone(&self.stable))
    }

    /// Whether the stable revisions have a share left.
    pub(crate) fn is_divided(&self) -> bool {
        self.canaries.iter().map(|(_, share)| *share).fold(0, u32::saturating_add)
            < Share::ALL.hundredths().into()
    }

    /// The track of a revision, if that still gets requests.
    pub(crate) fn track_of(&self, is_it: impl Fn(&str) -> bool) -> Option<Track> {
        let canary = self.canaries.iter().find(|(revision, _)| is_it(revision));
        let stable = || (self.is_divided() && self.stable.split(',').any(&is_it)).then(|| self.stable());
        canary.map(|(revision, _)| Track::Canary(Arc::clone(revision))).or_else(stable)
    }

    /// The same key gets the same track, and stays with a canary whose share grows.
    pub(crate) fn choose(&self, key: u64) -> Track {
        let mut draw = (key % u64::from(Share::ALL.hundredths())) as u32;
        for (revision, share) in &self.canaries {
            match draw.checked_sub(*share) {
                None => return Track::Canary(Arc::clone(revision)),
                Some(left) => draw = left,
            }
        }
        self.stable()
    }

    /// The canary that a value of `atoll-revisions` names.
    pub(crate) fn canary(&self, revisions: &[u8]) -> Option<Arc<str>> {
        self.canaries.iter().map(|(revision, _)| revision).find(|one| one.as_bytes() == revisions).cloned()
    }

    pub(crate) fn canaries(&self) -> impl Iterator<Item = &str> {
        self.canaries.iter().map(|(revision, _)| &**revision)
    }
}

impl Track {
    /// The value of `atoll-revisions`.
    pub(crate) fn revisions(&self) -> &str {
        match self {
            Self::Stable(revisions) | Self::Canary(revisions) => revisions,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_canary_gets_its_share_and_a_kept_revision_none() {
        let share =
            |revision: &str, hundredths| record::RevisionShare { revision: revision.into(), hundredths };
        let mut cluster =
            record::Cluster { shares: vec![share("kept", 0), share("new", 2_000)], ..Default::default() };
        assert!(ReleaseSplit::of(&cluster).is_none(), "an older control wrote it");
        cluster.default_revisions = vec!["a".into(), "b".into()];
        let split = ReleaseSplit::of(&cluster).unwrap();
        let count = |track: Track| (0..10_000).filter(|random| split.choose(*random) == track).count();
        assert_eq!(count(Track::Canary("new".into())), 2_000);
        assert_eq!(count(Track::Stable("a,b".into())), 8_000);
        let track_of = |split: &ReleaseSplit, wanted: &str| split.track_of(|revision| revision == wanted);
        assert_eq!((track_of(&split, "b"), track_of(&split, "kept")), (Some(split.stable()), None));
        cluster.shares[1].hundredths = 10_000;
        let switched = ReleaseSplit::of(&cluster).unwrap();
        assert_eq!(track_of(&switched, "b"), None, "sticky clients change over, too");
        assert_eq!(track_of(&switched, "new"), Some(Track::Canary("new".into())));
    }
}
