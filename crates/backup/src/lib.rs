//! Backups of folders, in repositories that `restic` can read too.
//!
//! [`Repository`] backs a folder up and restores it. It blocks, and reaches its files through [`Storage`]. [`Folder`] and
//! [`Bucket`] are the places where the files are; [`StorageClient`] sends the requests that a bucket has signed.
//! [`RemoteRepository`] reaches either place through control.
//!
//! This crate decides neither when a backup is due nor who may use one.

mod annotations;
mod background;
mod credentials;
mod disk;
mod folder;
mod http;
mod log_archive;
mod remote;
mod replica;
mod repository;
mod s3;
mod source;
mod storage;

pub use annotations::{Annotations, DumpState};
pub use background::in_background;
pub use folder::{Folder, NewFile};
pub use http::{HttpError, StorageClient};
pub use log_archive::{ArchiveEntry, ArchiveFolder, ArchiveIndex, LATEST};
pub use remote::RemoteRepository;
pub use replica::{Replica, mirror};
pub use repository::{
    BackupError, DamagePolicy, ReadBack, Repository, RepositoryMetadata, Retention, StoredBackup,
};
pub use s3::{Bucket, BucketAddress, PresignedRequest};
pub use source::{IDENTITY_FILE, WriterPause};
pub use storage::{FileName, Range, RepositoryFileKind, Storage};
