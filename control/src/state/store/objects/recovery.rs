//! A platform that was rebuilt from its bucket.

use atoll_model::{ClusterName, ObjectId, RegionName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The latest recovery. It stays after its end, for its generation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recovery {
    /// That of the bucket's lease.
    pub generation: u64,
    /// The time of control's backup, ms since 1970.
    pub backup_ms: u64,
    /// Whether the original platform may still run. This one then changes nothing outside of its servers.
    pub is_rehearsal: bool,
    /// Whether the lost nodes and their instances are out of the store.
    pub has_begun: bool,
    /// Regions without a host, each with the one that stands in for it.
    pub region_map: BTreeMap<RegionName, RegionName>,
}

impl Recovery {
    /// The tail of its key: there is only one.
    pub(crate) const TAIL: &'static str = "platform";
}

/// Volumes whose host is lost, until others have taken their place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostVolumes {
    pub cluster: ClusterName,
    pub set: ObjectId,
    /// The time of their newest known backup, ms since 1970. Only a person may choose an older one.
    pub backup_ms: u64,
    /// The new volumes of a restore that has begun.
    pub attempt: Option<ObjectId>,
    /// Why that restore has failed. It is repeated only on request.
    pub failure: String,
}

impl LostVolumes {
    /// Why a service does not go on with the volumes of a host that has survived.
    pub(crate) const CONFLICT: &'static str = "their host has survived, but they are probably outdated: the \
        service seems to have got others after control's last backup. Look for `replaced` ones in `atoll volumes`, and \
        choose with `atoll volumes use ID`";
}
