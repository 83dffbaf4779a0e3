//! Defaults that depend on the version that created the platform.

use super::{ApiToken, Node};
use crate::state::store::{Store, StoreError};
use serde::{Deserialize, Serialize};

/// Only a new platform gets these: its apps can't depend on the former defaults yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PlatformDefaults {
    /// Whether instances get networks of their own.
    pub isolate_networks: bool,
    /// Whether a sign-in leaves it to the provider to ask for consent.
    pub optional_consent: bool,
    /// Whether a preview's builds, egress rules and external services are denied the organization's secrets.
    pub isolate_previews: bool,
    /// Whether a service leaves its data only on an explicit request: a deploy needs a confirmation, and the backup of
    /// surplus volumes does not replace it.
    pub confirm_left_data: bool,
    /// Whether a deploy that would overcommit a host is refused.
    pub enforce_capacity: bool,
}

impl PlatformDefaults {
    /// The tail of its key: there is only one.
    pub(crate) const TAIL: &'static str = "platform";

    /// Stores today's defaults if the store has never been used.
    pub(crate) async fn initialize(store: &Store) -> Result<(), StoreError> {
        if store.tails::<Node>("").is_empty() && store.tails::<ApiToken>("").is_empty() {
            let defaults = Self {
                isolate_networks: true,
                optional_consent: true,
                isolate_previews: true,
                confirm_left_data: true,
                enforce_capacity: true,
            };
            store.change(move |change| change.put(&defaults)).await?;
        }
        Ok(())
    }
}
