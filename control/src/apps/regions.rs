//! The platform's regions: those of `control.regions`, and those that nodes have brought with them.

use crate::state::store::{Change, Store};
use atoll_model::{Kind, RegionName};
use atoll_wire::record::{Denial, Region};
use std::sync::{Arc, Mutex, PoisonError};

/// Control takes part in the gossip of each.
pub(crate) const REGIONS_MAX: usize = 256;

/// Clones share the list.
#[derive(Debug, Clone)]
pub(crate) struct Regions {
    configured: Arc<[RegionName]>,
    all: Arc<Mutex<Arc<[RegionName]>>>,
}

impl Regions {
    pub(crate) fn new(configured: &[RegionName], store: &Store) -> Self {
        let added = store.desired_of(Kind::REGION).into_iter().filter_map(|record| record.key.parse().ok());
        let added = added.filter(|region| !configured.contains(region));
        let all = configured.iter().cloned().chain(added).collect();
        Self { configured: configured.into(), all: Arc::new(Mutex::new(all)) }
    }

    pub(crate) fn all(&self) -> Arc<[RegionName]> {
        Arc::clone(&self.all.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Adds a region, unless it is known. Its hosts must refuse whom all others refuse.
    pub(crate) fn add(&self, change: &mut Change<'_>, region: &RegionName, now_ms: u64) {
        if self.configured.contains(region)
            || change.desired::<Region>(Kind::REGION, "", region.as_str()).is_some()
        {
            return;
        }
        change.desire(Kind::REGION, "", region.as_str(), &Region { added_ms: now_ms });
        for key in change.desired_keys(Kind::DENIAL, "", "") {
            if let Some(denial) = change.desired::<Denial>(Kind::DENIAL, "", &key) {
                change.desire(Kind::REGION_DENIAL, region.as_str(), &key, &denial);
            }
        }
        tracing::info!(%region, "region added");
        // Before the commit, so that no later change of the same commit misses it.
        let mut all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        if !all.contains(region) {
            *all = all.iter().chain([region]).cloned().collect();
        }
    }
}
