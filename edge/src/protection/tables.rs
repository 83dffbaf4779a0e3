//! What records say about protection, as a part of the edge's snapshot.

use super::limits::Quota;
use super::rules::HostRules;
use super::secrets::Secret;
use atoll_gossip::Entry;
use atoll_routing::ShardedMap;
use atoll_routing::addresses::{AddressList, Key};
use atoll_wire::record::{AddressChunk, EdgeSecret, RequestQuota};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Rules, lists, quotas and secrets. A clone costs a few reference counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tables {
    /// By the id of the virtual host. Most have none.
    pub(crate) hosts: ShardedMap<Arc<HostRules>>,
    /// By owner, then by name.
    pub(super) lists: ShardedMap<Arc<BTreeMap<String, Arc<AddressList>>>>,
    /// By organization.
    pub(super) quotas: ShardedMap<Arc<Quota>>,
    /// By `org/app/name`.
    pub(super) secrets: ShardedMap<Arc<Secret>>,
}

/// A record that can't be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TableError {
    #[error("not a message of its kind")]
    Decode(#[from] atoll_wire::DecodeError),
    /// This version does not know all that a rule says.
    #[error("a protection can't be read")]
    Rules(#[from] serde_json::Error),
    #[error("{0}")]
    Invalid(String),
}

impl Tables {
    /// Whether no request needs a check.
    pub(crate) const fn is_empty(&self) -> bool {
        self.hosts.is_empty() && self.lists.is_empty() && self.quotas.is_empty()
    }

    pub(crate) fn apply_chunk(&mut self, entry: &Entry) -> Result<(), TableError> {
        let mut parts = entry.key.split('/');
        let (Some(owner), Some(name), Some(fence)) =
            (parts.next(), parts.next(), parts.next().and_then(Key::from_fence))
        else {
            return Err(TableError::Invalid("its key names no part of a list".to_owned()));
        };
        let chunk = Some(entry.decode::<AddressChunk>()?.entries).filter(|_| !entry.deleted);
        let mut of_owner = self.lists.remove(owner).unwrap_or_default();
        let lists = Arc::make_mut(&mut of_owner);
        Arc::make_mut(lists.entry(name.to_owned()).or_default()).set(fence, chunk);
        lists.retain(|_, list| !list.is_empty());
        if !lists.is_empty() {
            self.lists.insert(owner, of_owner);
        }
        Ok(())
    }

    pub(crate) fn apply_quota(&mut self, entry: &Entry) -> Result<(), TableError> {
        if entry.deleted {
            self.quotas.remove(&entry.key);
        } else {
            let rate = entry.decode::<RequestQuota>()?.rate.parse().map_err(TableError::Invalid)?;
            self.quotas.insert(&entry.key, Arc::new(Quota::new(&entry.key, rate)));
        }
        Ok(())
    }

    pub(crate) fn apply_secret(&mut self, entry: &Entry) -> Result<(), TableError> {
        if entry.deleted {
            self.secrets.remove(&entry.key);
        } else {
            self.secrets.insert(&entry.key, Arc::new(Secret::new(entry.decode::<EdgeSecret>()?.sealed)));
        }
        Ok(())
    }
}
