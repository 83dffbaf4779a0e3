//! Bundles: the files that `files = […]` in a manifest names, on their way from a developer to the hosts.
//!
//! A bundle is a [`List`]: path, kind and content digest of each file. The SHA-256 of its canonical text is the
//! bundle's digest, so that equal files make an equal bundle wherever they are packed. A [`Store`] keeps contents by
//! their own digest, once for all bundles: only changes are transferred.
//!
//! A [`List`] can't be created without its checks: none of its paths and links leaves the folder that it is unpacked
//! into. [`unpack`] relies only on what it opens itself. Links that others create in that folder meanwhile can't make
//! it write elsewhere.
//!
//! No network and no runtime: everything blocks. Packing works on every system; only nodes store and unpack, on Linux.

mod batch_head;
mod digest;
mod file_kinds;
#[cfg(target_os = "linux")]
pub mod file_times;
mod list;
#[cfg(target_os = "linux")]
mod mount_point;
mod pack;
mod path;
#[cfg(target_os = "linux")]
mod relocation;
#[cfg(target_os = "linux")]
mod remove;
mod source;
#[cfg(unix)]
mod sparse;
#[cfg(target_os = "linux")]
mod store;
#[cfg(target_os = "linux")]
mod unpack;

pub use batch_head::{batch_head, read_batch_head};
pub use digest::{Digest, DigestError, Hasher};
pub use file_kinds::{code_files, is_database_file};
pub use list::{BYTES_MAX, ENTRIES_MAX, Entry, LIST_BYTES_MAX, List, ListError};
#[cfg(target_os = "linux")]
pub use mount_point::{database_place, fill_volume, link_database, mount_point};
pub use pack::{ContentSource, PackError, PackedBundle, pack, pack_filtered};
pub use path::{PATH_BYTES_MAX, PathFault};
#[cfg(target_os = "linux")]
pub use relocation::{RUNTIME_FOLDER, RelocationError, pack_relocatable, relocate};
#[cfg(target_os = "linux")]
pub use remove::remove_tree;
pub use source::{NotablePaths, SourceRules, ignored_by_git, pack_source};
#[cfg(unix)]
pub use sparse::write_sparse_at;
#[cfg(target_os = "linux")]
pub use store::batch::Batch;
#[cfg(target_os = "linux")]
pub use store::{PendingContent, Store, StoreError, SweepResult, is_full};
#[cfg(target_os = "linux")]
pub use unpack::{UnpackError, open_below, unpack};
