//! What records say about protection, as a part of the edge's snapshot.

use super::limits::Quota;
use super::rules::HostRules;
use super::secrets::{ParsedSecret, Secret};
use super::{Protections, TableError};
use atoll_gossip::Entry;
use atoll_model::SecretName;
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
    pub(crate) lists: ShardedMap<Arc<BTreeMap<String, Arc<AddressList>>>>,
    /// By organization.
    pub(crate) quotas: ShardedMap<Arc<Quota>>,
    /// By `org/app/name`.
    pub(crate) secrets: ShardedMap<Arc<Secret>>,
}

impl Tables {
    /// Whether no request needs a check.
    pub(crate) const fn is_empty(&self) -> bool {
        self.hosts.is_empty() && self.lists.is_empty() && self.quotas.is_empty()
    }

    /// Finds a secret of an app. The error says what the edge lacks.
    pub(crate) fn secret(
        &self,
        protections: &Protections,
        app: &str,
        name: &SecretName,
    ) -> Result<&ParsedSecret, String> {
        let record = format!("{app}/{name}");
        let secret =
            self.secrets.get(&record).ok_or_else(|| format!("the secret `{name}` has not arrived yet"))?;
        let opened = secret.open(&protections.edge_key, &record);
        opened.ok_or_else(|| format!("control has not yet given the edge the key that opens `{name}`"))
    }

    /// Whether the edge has all that the rules of a virtual host need. The error says what is missing.
    pub(crate) fn ready(
        &self,
        host_id: &str,
        protections: &Protections,
        has_cluster: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        let Some(rules) = self.hosts.get(host_id) else { return Ok(()) };
        for rule in rules.auth.iter().map(|rule| &rule.does.spec) {
            for (name, _) in rule.secrets() {
                self.secret(protections, &rules.app.name, name)?;
            }
            let forward_to =
                rule.forward.as_ref().map(|forward| format!("{}/{}", rules.app.name, forward.to));
            if let Some(cluster) = forward_to.filter(|cluster| !has_cluster(cluster)) {
                return Err(format!("the cluster `{cluster}` is not known yet"));
            }
        }
        for filter in rules.filters.iter().map(|rule| &rule.does) {
            filter.module.get()?;
            filter
                .spec
                .secrets
                .values()
                .try_for_each(|name| self.secret(protections, &rules.app.name, name).map(drop))?;
        }
        if rules.firewall.iter().any(|rule| rule.does.is_on()) {
            protections.firewall.loaded()?;
        }
        Ok(())
    }

    pub(crate) fn apply_chunk(&mut self, entry: &Entry) -> Result<(), TableError> {
        let mut parts = entry.key.split('/');
        let (Some(owner), Some(name), Some(fence)) =
            (parts.next(), parts.next(), parts.next().and_then(Key::from_fence))
        else {
            return Err(TableError::Invalid("its key names no part of a list".to_owned()));
        };
        let chunk = (!entry.deleted).then_some(entry.decode::<AddressChunk>()?.entries);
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
