//! Divides downloads and their decryption among threads.

use std::sync::{Mutex, OnceLock, PoisonError};

/// Runs `work` for each item on `count` threads. After the first error, which it returns, no further item is begun.
pub(super) fn try_for_each<T, E: Send + Sync>(
    count: usize,
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let (items, failure) = (Mutex::new(items), OnceLock::new());
    let next =
        || items.lock().unwrap_or_else(PoisonError::into_inner).next().filter(|_| failure.get().is_none());
    std::thread::scope(|scope| {
        for _ in 0..count {
            scope.spawn(|| {
                if let Err(error) = std::iter::from_fn(next).try_for_each(&work) {
                    failure.get_or_init(|| error);
                }
            });
        }
    });
    failure.into_inner().map_or(Ok(()), Err)
}
