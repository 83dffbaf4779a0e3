//! A map whose copies share their equal parts, so that one change among 100,000 entries costs little.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, LazyLock};

/// Shards in a group, and groups in a map. With 100,000 entries, a shard has about 24. A change copies one shard, one
/// list of shards and the list of groups.
const WIDTH: usize = 64;

/// The entries whose hashes begin alike, in no particular order. They lie side by side, so that a lookup waits for
/// little memory.
type Shard<V> = Arc<[Entry<V>]>;
type Group<V> = Arc<[Shard<V>]>;

#[derive(Debug, Clone)]
struct Entry<V> {
    hash: u64,
    key: Arc<str>,
    value: V,
}

impl<V> Entry<V> {
    fn is(&self, hash: u64, key: &str) -> bool {
        self.hash == hash && *self.key == *key
    }
}

/// A map from text to cheaply cloned values. A [`Clone`] costs one reference count. A change to one copy leaves the
/// others unchanged.
#[derive(Debug, Clone)]
pub struct ShardedMap<V> {
    groups: Arc<[Group<V>]>,
    len: usize,
}

impl<V: Clone> Default for ShardedMap<V> {
    fn default() -> Self {
        let empty: Group<V> = std::iter::repeat_n(Shard::default(), WIDTH).collect();
        Self { groups: std::iter::repeat_n(empty, WIDTH).collect(), len: 0 }
    }
}

impl<V: Clone> ShardedMap<V> {
    /// Creates an empty map.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of entries.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no entries.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the value of `key`.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&V> {
        let hash = hash_of(key);
        let (group, shard) = place_of(hash);
        self.groups[group][shard].iter().find(|entry| entry.is(hash, key)).map(|entry| &entry.value)
    }

    /// Sets the value of `key`, and returns the previous one.
    pub fn insert(&mut self, key: &str, value: V) -> Option<V> {
        self.insert_shared(&key.into(), value)
    }

    /// Inserts like [`Self::insert`], without a copy of the key.
    pub fn insert_shared(&mut self, key: &Arc<str>, value: V) -> Option<V> {
        self.replace(key, Some((Arc::clone(key), value)))
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<V> {
        // Looked up first: an absent key copies nothing.
        self.get(key)?;
        self.replace(key, None)
    }

    fn replace(&mut self, key: &str, value: Option<(Arc<str>, V)>) -> Option<V> {
        let hash = hash_of(key);
        let (group, shard) = place_of(hash);
        let shard = &mut Arc::make_mut(&mut Arc::make_mut(&mut self.groups)[group])[shard];
        let old = shard.iter().find(|entry| entry.is(hash, key)).map(|entry| entry.value.clone());
        self.len = self.len + usize::from(value.is_some()) - usize::from(old.is_some());
        let others = shard.iter().filter(|entry| !entry.is(hash, key)).cloned();
        *shard = others.chain(value.map(|(key, value)| Entry { hash, key, value })).collect();
        old
    }

    /// Returns every entry, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &V)> {
        let shards = self.groups.iter().flat_map(|group| group.iter());
        shards.flat_map(|shard| shard.iter()).map(|entry| (&*entry.key, &entry.value))
    }

    /// Returns the keys whose values differ from those in `before`, including keys that only one of the two maps has.
    /// Shared parts are skipped, so two copies with few changes between them are compared quickly.
    pub fn differing<'a>(&'a self, before: &'a Self, same: impl Fn(&V, &V) -> bool) -> Vec<&'a str> {
        let groups =
            self.groups.iter().zip(before.groups.iter()).filter(|(now, then)| !Arc::ptr_eq(now, then));
        let shards = groups.flat_map(|(now, then)| now.iter().zip(then.iter()));
        let mut keys = Vec::new();
        for (now, then) in shards.filter(|(now, then)| !Arc::ptr_eq(now, then)) {
            let other =
                |all: &'a Shard<V>, one: &Entry<V>| all.iter().find(|entry| entry.is(one.hash, &one.key));
            let is_same =
                |entry: &&Entry<V>| other(then, entry).is_some_and(|old| same(&old.value, &entry.value));
            keys.extend(now.iter().filter(|entry| !is_same(entry)).map(|entry| &*entry.key));
            keys.extend(then.iter().filter(|entry| other(now, entry).is_none()).map(|entry| &*entry.key));
        }
        keys
    }
}

/// Tenants choose the keys, and must not be able to fill one shard. All maps hash alike, so that they can be compared.
fn hash_of(key: &str) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one(key)
}

/// The group, and the shard in it.
const fn place_of(hash: u64) -> (usize, usize) {
    let place = (hash % (WIDTH * WIDTH) as u64) as usize;
    (place / WIDTH, place % WIDTH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn it_is_a_map_and_copies_do_not_move(
            changes in proptest::collection::vec(("[a-d]{1,2}", proptest::option::of(any::<u8>())), 0..80),
        ) {
            let mut model = BTreeMap::new();
            let mut map = ShardedMap::new();
            let mut copies = Vec::new();
            for (key, value) in changes {
                copies.push((map.clone(), model.clone()));
                match value {
                    Some(value) => prop_assert_eq!(map.insert(&key, value), model.insert(key, value)),
                    None => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                }
            }
            copies.push((map, model));
            for (map, model) in copies {
                prop_assert_eq!(map.len(), model.len());
                let content: BTreeMap<String, u8> = map.iter().map(|(k, v)| (k.to_owned(), *v)).collect();
                prop_assert_eq!(content, model);
            }
        }

        #[test]
        fn what_differs_is_found(
            before in proptest::collection::btree_map("[a-d]{1,2}", any::<u8>(), 0..20),
            changes in proptest::collection::btree_map("[a-d]{1,2}", proptest::option::of(any::<u8>()), 0..8),
        ) {
            let mut old = ShardedMap::new();
            for (key, value) in &before {
                old.insert(key, *value);
            }
            let (mut new, mut after) = (old.clone(), before.clone());
            for (key, value) in changes {
                match value {
                    Some(value) => { new.insert(&key, value); after.insert(key, value); }
                    None => { new.remove(&key); after.remove(&key); }
                }
            }
            let all = before.keys().chain(after.keys());
            let expected: std::collections::BTreeSet<&str> =
                all.filter(|key| before.get(*key) != after.get(*key)).map(String::as_str).collect();
            let found = new.differing(&old, |a, b| a == b);
            prop_assert_eq!(found.len(), expected.len());
            prop_assert_eq!(found.into_iter().collect::<std::collections::BTreeSet<_>>(), expected);
        }
    }

    #[test]
    fn a_change_copies_one_shard() {
        let mut map = ShardedMap::new();
        for n in 0..5_000 {
            map.insert(&format!("d{n}.example"), n);
        }
        let before = map.clone();
        map.insert("d17.example", 0);
        let shards = |map: &ShardedMap<i32>| -> Vec<_> {
            map.groups.iter().flat_map(|group| group.iter().map(Arc::as_ptr)).collect()
        };
        let copied =
            shards(&before).into_iter().zip(shards(&map)).filter(|(a, b)| !std::ptr::eq(*a, *b)).count();
        assert_eq!(copied, 1);
    }
}
