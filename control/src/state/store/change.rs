//! A change in progress: reads committed data and earlier writes of its group, and collects its own writes.

use super::image::Image;
use super::image::{DESIRED, Writes};
use super::{StoreError, StoredObject, Value, decode};
use atoll_model::Kind;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

/// A record of desired state, as gossip spreads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DesiredRecord {
    pub kind: Kind,
    /// Empty for the global scope, else the region's name.
    pub scope: String,
    pub key: String,
    /// The record's unique place in the order of all changes.
    pub revision: u64,
    /// `None` if the record was deleted.
    pub body: Option<Vec<u8>>,
}

impl DesiredRecord {
    pub(super) fn from_stored(key: &str, value: &[u8]) -> Option<Self> {
        let mut parts = key.strip_prefix(DESIRED)?.splitn(3, '/');
        let kind = Kind(u32::from_str_radix(parts.next()?, 16).ok()?);
        let scope = parts.next()?.to_owned();
        let key = parts.next()?.to_owned();
        let (revision, body) = value.split_first_chunk::<8>()?;
        Some(Self { kind, scope, key, revision: u64::from_be_bytes(*revision), body: Some(body.to_vec()) })
    }
}

/// A change in progress; see [`super::Store::change`].
#[derive(Debug)]
pub(crate) struct Change<'a> {
    image: &'a Image,
    group: &'a Writes,
    pub(super) own: Writes,
    pub(super) desired: Vec<DesiredRecord>,
    pub(super) revision: u64,
    pub(super) skipped: bool,
}

impl<'a> Change<'a> {
    pub(super) fn new(image: &'a Image, group: &'a Writes, revision: u64) -> Self {
        Self { image, group, own: Writes::new(), desired: Vec::new(), revision, skipped: false }
    }

    /// The newest revision that this change has used. In the end, it is the commit's.
    #[must_use]
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    #[must_use]
    pub(crate) fn get<T: StoredObject>(&self, key: T::Key<'_>) -> Option<T> {
        self.get_raw(&key)
    }

    /// Finds an object by its key's tail, as listings and URLs have it.
    #[must_use]
    pub(crate) fn get_raw<T: StoredObject>(&self, tail: &(impl Display + ?Sized)) -> Option<T> {
        self.raw(&format!("{}/{tail}", T::KIND)).and_then(|bytes| decode(&bytes))
    }

    /// Lists objects whose key tails start with `prefix`, in key order.
    #[must_use]
    pub(crate) fn list<T: StoredObject>(&self, prefix: &str) -> Vec<T> {
        let start = format!("{}/{prefix}", T::KIND);
        self.keys(&start).iter().filter_map(|key| self.raw(key)).filter_map(|bytes| decode(&bytes)).collect()
    }

    /// Lists the key tails of a kind's objects that start with `prefix`.
    #[must_use]
    pub(crate) fn tails<T: StoredObject>(&self, prefix: &str) -> Vec<String> {
        let keys = self.keys(&format!("{}/{prefix}", T::KIND));
        keys.into_iter().map(|mut key| key.split_off(T::KIND.len() + 1)).collect()
    }

    /// Lists objects whose secondary key starts with `prefix`, see [`super::Store::filed`].
    #[must_use]
    pub(crate) fn filed<T: StoredObject>(&self, prefix: &str) -> Vec<T> {
        let kind = format!("{}/", T::KIND);
        let mut keys: BTreeSet<&String> = self.image.filed::<T>(prefix).collect();
        for writes in [self.group, &self.own] {
            let written = writes.range(kind.clone()..).take_while(|(key, _)| key.starts_with(&kind));
            keys.extend(written.map(|(key, _)| key));
        }
        let here = |object: &T| object.filed_under().is_some_and(|under| under.starts_with(prefix));
        keys.into_iter().filter_map(|key| decode(&self.raw(key)?)).filter(here).collect()
    }

    /// Counts the objects of a kind.
    #[must_use]
    pub(crate) fn count<T: StoredObject>(&self) -> usize {
        let start = format!("{}/", T::KIND);
        let mut count = self.image.range(&start, None).count();
        let written: BTreeSet<&String> = [self.group, &self.own]
            .into_iter()
            .flat_map(|writes| writes.range(start.clone()..).take_while(|(key, _)| key.starts_with(&start)))
            .map(|(key, _)| key)
            .collect();
        for key in written {
            count += usize::from(self.raw(key).is_some());
            count -= usize::from(self.image.get(key).is_some());
        }
        count
    }

    pub(crate) fn put<T: StoredObject>(&mut self, object: &T) -> Result<(), StoreError> {
        let bytes = serde_json::to_vec(object).map_err(|error| StoreError::Damaged(error.to_string()))?;
        self.own.insert(object.key(), Some(bytes.into()));
        Ok(())
    }

    pub(crate) fn remove<T: StoredObject>(&mut self, key: T::Key<'_>) {
        self.remove_raw::<T>(&key);
    }

    /// Removes an object by its key's tail.
    pub(crate) fn remove_raw<T: StoredObject>(&mut self, tail: &(impl Display + ?Sized)) {
        self.own.insert(format!("{}/{tail}", T::KIND), None);
    }

    /// The body of a desired record.
    #[must_use]
    pub(crate) fn desired<M: prost::Message + Default>(
        &self,
        kind: Kind,
        scope: &str,
        key: &str,
    ) -> Option<M> {
        let value = self.raw(&desired_key(kind, scope, key))?;
        M::decode(value.split_first_chunk::<8>()?.1).ok()
    }

    /// The keys of the desired records that start with `prefix`, sorted.
    #[must_use]
    pub(crate) fn desired_keys(&self, kind: Kind, scope: &str, prefix: &str) -> Vec<String> {
        let start = desired_key(kind, scope, prefix);
        self.keys(&start).into_iter().map(|mut key| key.split_off(start.len() - prefix.len())).collect()
    }

    /// Sets a desired record and returns its revision, which stays the same if the body does.
    pub(crate) fn desire(&mut self, kind: Kind, scope: &str, key: &str, body: &impl prost::Message) -> u64 {
        let stored_key = desired_key(kind, scope, key);
        let body = body.encode_to_vec();
        if let Some(old) = self.raw(&stored_key)
            && let Some((revision, same)) = old.split_first_chunk::<8>()
            && *same == *body
        {
            return u64::from_be_bytes(*revision);
        }
        self.revision += 1;
        let mut value = self.revision.to_be_bytes().to_vec();
        value.extend_from_slice(&body);
        self.own.insert(stored_key, Some(value.into()));
        self.desired.push(DesiredRecord {
            kind,
            scope: scope.to_owned(),
            key: key.to_owned(),
            revision: self.revision,
            body: Some(body),
        });
        self.revision
    }

    /// Deletes a desired record, if it exists.
    pub(crate) fn undesire(&mut self, kind: Kind, scope: &str, key: &str) {
        let stored_key = desired_key(kind, scope, key);
        if self.raw(&stored_key).is_none() {
            return;
        }
        self.own.insert(stored_key, None);
        self.bury(kind, scope, key);
    }

    /// Continues after `revision`, which gossip has seen from a store that is lost.
    pub(crate) fn skip_to(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
        self.skipped = true;
    }

    /// Publishes the deletion of a record that gossip holds and the store does not. Does nothing if the store has the
    /// record by now.
    pub(crate) fn bury(&mut self, kind: Kind, scope: &str, key: &str) {
        if self.raw(&desired_key(kind, scope, key)).is_some() {
            return;
        }
        self.revision += 1;
        self.desired.push(DesiredRecord {
            kind,
            scope: scope.to_owned(),
            key: key.to_owned(),
            revision: self.revision,
            body: None,
        });
    }

    fn raw(&self, key: &str) -> Option<Value> {
        match self.own.get(key).or_else(|| self.group.get(key)) {
            Some(written) => written.clone(),
            None => self.image.get(key).cloned(),
        }
    }

    fn keys(&self, start: &str) -> BTreeSet<String> {
        let from = start.to_owned()..;
        let mut keys: BTreeSet<String> = self.image.range(start, None).map(|(key, _)| key.clone()).collect();
        for writes in [self.group, &self.own] {
            for (key, value) in writes.range(from.clone()).take_while(|(key, _)| key.starts_with(start)) {
                match value {
                    Some(_) => keys.insert(key.clone()),
                    None => keys.remove(key),
                };
            }
        }
        keys
    }
}

pub(super) fn desired_key(kind: Kind, scope: &str, key: &str) -> String {
    format!("{DESIRED}{:08x}/{scope}/{key}", kind.0)
}

/// Values are shared between the image and changes.
pub(super) fn value(bytes: &[u8]) -> Value {
    Arc::from(bytes)
}
