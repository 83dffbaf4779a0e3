//! Where the store keeps its objects.

use super::StoreError;
use super::image::Image;
use super::image::Writes;
use std::fmt::Debug;

/// The store's epoch and newest revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Counters {
    pub(super) epoch: u64,
    pub(super) revision: u64,
}

/// Keeps the store. The writer thread alone uses it, and may be blocked.
pub(super) trait Engine: Debug + Send {
    /// Whether the content must be read again before the next change.
    fn is_broken(&self) -> bool;
    /// Reads the actual content, with its revision.
    fn reopen(&mut self) -> Result<(Image, u64), StoreError>;
    /// Writes a group of changes, all or none, and waits until they are kept.
    fn commit(&mut self, writes: &Writes, revision: u64) -> Result<(), StoreError>;
    /// Keeps other nodes from taking the store while this one restarts.
    fn reserve(&mut self) {}
    /// Gives the store up, so that another node can take it at once.
    fn close(&mut self) {}
}
