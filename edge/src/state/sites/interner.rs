//! Shares the index of a bundle among the sites that serve it. A quota counts the bundle only once.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Keeps one value for each key, for as long as it is in use.
#[derive(Debug)]
pub(super) struct Interner<K, V>(Mutex<HashMap<K, Weak<V>>>);

impl<K, V> Default for Interner<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V> Interner<K, V> {
    /// Returns the value that is in use for `key`, or else `value`.
    pub(super) fn intern(&self, key: K, value: V) -> Arc<V> {
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if values.len() == values.capacity() {
            values.retain(|_, value| value.strong_count() > 0);
        }
        let entry = values.entry(key).or_default();
        let value = entry.upgrade().unwrap_or_else(|| Arc::new(value));
        *entry = Arc::downgrade(&value);
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_shared_while_it_is_in_use() {
        let interner = Interner::default();
        let first = interner.intern("a", 1);
        assert_eq!((*interner.intern("a", 2), *interner.intern("b", 3)), (1, 3));
        drop(first);
        assert_eq!(*interner.intern("a", 4), 4);
    }
}
