//! Backups of control in one file: the store at one moment, and the files that belong to it. A tar archive, compressed
//! by zstd; whoever writes the file seals it.

use crate::config::Config;
use crate::etcd::{self, EtcdCopy};
use crate::state::store::objects::SealedCa;
use crate::state::store::snapshot::{Difference, Snapshot};
use crate::state::store::{EtcdConfig, EtcdPlace};
use crate::state::store::{Store, StoreError};
use crate::tasks::backups::control::{KEPT, UPLOADS};
use crate::tasks::ca::{CA_FOLDER, STATE_FILE};
use atoll_identity::fingerprint_hex;
use atoll_process::clock::unix_ms;
use atoll_process::files::private_dir;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

const ABOUT: &str = "backup.json";
const STORE: &str = "store.jsonl";
const FILES: &str = "files";
const FORMAT: u32 = 1;
/// Where a backup is unpacked, in the data folder.
const NEW: &str = "restoring";
/// Where what it replaces is kept.
const OLD: &str = "before-restore";

/// What a backup is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveMetadata {
    format: u32,
    /// The version of Atoll that wrote it.
    pub atoll: String,
    /// When, ms since 1970.
    pub created_ms: u64,
    /// The store's revision.
    pub revision: u64,
}

/// A backup can't be written or restored.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The store can't be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A file can't be read or written.
    #[error("{0}")]
    File(String, #[source] io::Error),
    /// It is no backup of control.
    #[error("this is no backup of control: {0}")]
    Format(&'static str),
    /// It was written by a later version.
    #[error(
        "atoll {0} has written this backup, in a way that this version does not know: restore it with that one"
    )]
    Newer(String),
    /// It belongs to other nodes.
    #[error(
        "this is a backup of another platform: its mesh CA is not the one in {0}. If `atoll setup` has just made that \
         folder, move its contents away, and restore again"
    )]
    OtherPlatform(PathBuf),
}

fn file(what: impl Into<String>) -> impl FnOnce(io::Error) -> ArchiveError {
    |error| ArchiveError::File(what.into(), error)
}

/// Returns the running control's store as text.
pub(crate) fn text_of(store: &Store) -> Vec<u8> {
    let mut text = Vec::new();
    match store.snapshot().write(&mut text) {
        Ok(()) => text,
        Err(error) => {
            tracing::error!(%error, "the store can't be written as text");
            Vec::new()
        }
    }
}

/// Writes a backup. `store` is the text that a running control gives; without one, the store is read from the folder.
///
/// # Errors
/// Why it is not complete.
pub async fn write(
    config: &Config,
    data_dir: &Path,
    store: Option<Vec<u8>>,
    with_uploads: bool,
    out: impl Write,
) -> Result<ArchiveMetadata, ArchiveError> {
    let snapshot = match store {
        Some(text) => Snapshot::read(&text[..])?,
        None => present(config, data_dir, data_dir).await?.ok_or_else(|| {
            file(format!("there is no store for {}", data_dir.display()))(io::ErrorKind::NotFound.into())
        })?,
    };
    let about = ArchiveMetadata {
        format: FORMAT,
        atoll: env!("CARGO_PKG_VERSION").to_owned(),
        created_ms: unix_ms(),
        revision: snapshot.revision,
    };
    let failed = |error| file("cannot write the backup")(error);
    let mut archive = tar::Builder::new(zstd::Encoder::new(out, 0).map_err(failed)?);
    archive.follow_symlinks(false);
    let mut text = Vec::new();
    snapshot.write(&mut text).map_err(failed)?;
    for (name, bytes) in [(ABOUT, serde_json::to_vec(&about).unwrap_or_default()), (STORE, text)] {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(about.created_ms / 1_000);
        archive.append_data(&mut header, name, &bytes[..]).map_err(failed)?;
    }
    for name in KEPT.iter().chain(with_uploads.then_some(&UPLOADS)) {
        let (path, inside) = (data_dir.join(name), Path::new(FILES).join(name));
        let added = match path.metadata() {
            Ok(found) if found.is_dir() => archive.append_dir_all(&inside, &path),
            Ok(_) => archive.append_path_with_name(&path, &inside),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        };
        added.map_err(file(format!("cannot back up {}", path.display())))?;
    }
    let compressed = archive.into_inner().and_then(zstd::Encoder::finish);
    compressed.and_then(|mut out| out.flush()).map_err(failed)?;
    Ok(about)
}

/// Reads the store that control would use. `keys` is the folder with the mesh CA.
async fn present(config: &Config, data_dir: &Path, keys: &Path) -> Result<Option<Snapshot>, ArchiveError> {
    if config.store.is_empty() && !etcd::has_store(data_dir) {
        return Ok(Snapshot::of_folder(data_dir)?);
    }
    let platform = platform_of(keys)?;
    if !config.store.is_empty() {
        return Ok(Snapshot::of_etcd(&place(config, &platform)).await?);
    }
    let failed = |error| file("cannot read this node's copy of etcd")(error);
    let Some(copy) = EtcdCopy::start(data_dir).await.map_err(failed)? else { return Ok(None) };
    let read = read_own_etcd(&copy.store_url(), &platform).await;
    copy.discard().await.map_err(failed)?;
    Ok(read?)
}

async fn read_own_etcd(store: &str, platform: &str) -> Result<Option<Snapshot>, StoreError> {
    Snapshot::beside_leader(&EtcdPlace { store, config: &EtcdConfig::default(), platform }).await
}

/// Returns the store as text at a running control node that does not lead. `None`: it is not in etcd, or empty.
///
/// # Errors
/// etcd can't be read.
pub async fn text_at_follower(config: &Config, data_dir: &Path) -> Result<Option<Vec<u8>>, ArchiveError> {
    let platform = platform_of(data_dir)?;
    let snapshot = match config.store.is_empty() {
        true if !etcd::has_store(data_dir) => None,
        true => read_own_etcd(&etcd::store_url(data_dir), &platform).await?,
        false => Snapshot::beside_leader(&place(config, &platform)).await?,
    };
    let Some(snapshot) = snapshot else { return Ok(None) };
    let mut text = Vec::new();
    snapshot.write(&mut text).map_err(file("cannot write the store as text"))?;
    Ok(Some(text))
}

const fn place<'a>(config: &'a Config, platform: &'a str) -> EtcdPlace<'a> {
    EtcdPlace { store: config.store.as_str(), config: &config.etcd, platform }
}

/// The fingerprint of the mesh CA's first root.
fn platform_of(folder: &Path) -> Result<String, ArchiveError> {
    let path = folder.join(CA_FOLDER).join("root.pem");
    let root = CertificateDer::from_pem_file(&path);
    let root =
        root.map_err(|error| file(format!("cannot read {}", path.display()))(io::Error::other(error)))?;
    Ok(fingerprint_hex(&root))
}

/// A backup that was unpacked beside what it would replace.
#[derive(Debug)]
pub struct Restoration {
    config: Config,
    data_dir: PathBuf,
    /// `None`: the store stays.
    snapshot: Option<Snapshot>,
    /// What it is.
    pub about: ArchiveMetadata,
    /// What it would change. `None`: there is no store yet.
    pub differences: Option<Vec<Difference>>,
}

/// Unpacks a backup into the data folder, and compares it with what is there. Changes nothing else. No node may use the
/// folder.
///
/// # Errors
/// Why it can't be restored.
pub async fn read(
    config: &Config,
    data_dir: &Path,
    backup: impl Read,
    keys_only: bool,
) -> Result<Restoration, ArchiveError> {
    let new = data_dir.join(NEW);
    let discard = || match std::fs::remove_dir_all(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    discard().map_err(file(format!("cannot remove {}", new.display())))?;
    let unpacked = unpack(config, data_dir, &new, backup, keys_only).await;
    unpacked.inspect_err(|_| drop(discard()))
}

async fn unpack(
    config: &Config,
    data_dir: &Path,
    new: &Path,
    backup: impl Read,
    keys_only: bool,
) -> Result<Restoration, ArchiveError> {
    let failed = |error| file("cannot unpack the backup")(error);
    private_dir(new).map_err(failed)?;
    let mut archive = tar::Archive::new(zstd::Decoder::new(backup).map_err(failed)?);
    archive.set_preserve_permissions(true);
    let mut about: Option<ArchiveMetadata> = None;
    for entry in archive.entries().map_err(failed)? {
        let mut entry = entry.map_err(failed)?;
        if about.is_none() {
            let mut text = String::new();
            entry.by_ref().take(64 * 1024).read_to_string(&mut text).map_err(failed)?;
            let found: ArchiveMetadata = serde_json::from_str(&text)
                .map_err(|_| ArchiveError::Format("it does not say what it is"))?;
            if found.format > FORMAT {
                return Err(ArchiveError::Newer(found.atoll));
            }
            about = Some(found);
            continue;
        }
        // Refuses names that lead out of the folder.
        if !entry.unpack_in(new).map_err(failed)? {
            return Err(ArchiveError::Format("a file in it has a name that leads elsewhere"));
        }
    }
    let about = about.ok_or(ArchiveError::Format("it is empty"))?;
    let (own, theirs) = (platform_of(data_dir).ok(), platform_of(&new.join(FILES)).ok());
    if own.is_some() && own != theirs {
        return Err(ArchiveError::OtherPlatform(data_dir.to_owned()));
    }
    keep_later_ca(data_dir, &new.join(FILES)).map_err(failed)?;
    let store = File::open(new.join(STORE)).map_err(|_| ArchiveError::Format("it has no store"))?;
    let mut snapshot = Snapshot::read(BufReader::new(store))?;
    let now = if keys_only { None } else { present(config, data_dir, &new.join(FILES)).await? };
    snapshot.succeed(now.as_ref());
    let differences = now.as_ref().map(|now| snapshot.compared_with(now));
    Ok(Restoration {
        config: config.clone(),
        data_dir: data_dir.to_owned(),
        snapshot: (!keys_only).then_some(snapshot),
        about,
        differences,
    })
}

/// Keeps the CA's keys if they have changed since the backup: nodes may no longer trust those that it has.
fn keep_later_ca(data_dir: &Path, unpacked: &Path) -> io::Result<()> {
    let (own, theirs) = (data_dir.join(STATE_FILE), unpacked.join(STATE_FILE));
    let generation = |path| std::fs::read(path).ok().and_then(|json| SealedCa::generation_of(&json));
    if generation(&own) > generation(&theirs) {
        std::fs::copy(&own, &theirs)?;
    }
    Ok(())
}

/// Gives `path` and all below it to the owner of the data folder, as whom control runs: root may have made it.
///
/// # Errors
/// A file can't be read, or given away.
pub fn give_to_owner_of(data_dir: &Path, path: &Path) -> io::Result<()> {
    let (owner, found) = (data_dir.metadata()?, path.symlink_metadata()?);
    // From the inside out: once a folder is theirs, they could exchange what is in it for links.
    if found.is_dir() {
        path.read_dir()?.try_for_each(|entry| give_to_owner_of(data_dir, &entry?.path()))?;
    }
    match found.uid() == owner.uid() {
        true => Ok(()),
        false => lchown(path, Some(owner.uid()), Some(owner.gid())),
    }
}

impl Restoration {
    /// Puts the backup in place. Returns the folder that has what was there before.
    ///
    /// # Errors
    /// Why it is not in place. It can be tried again.
    pub async fn apply(self) -> Result<PathBuf, ArchiveError> {
        let (new, old) = (self.data_dir.join(NEW), self.data_dir.join(format!("{OLD}-{}", unix_ms())));
        let failed = |path: &Path| file(format!("cannot replace {}", path.display()));
        let files = new.join(FILES);
        private_dir(&files).map_err(failed(&files))?;
        if let Some(snapshot) = &self.snapshot {
            if self.config.store.is_empty() {
                snapshot.create(&files, unix_ms())?;
            } else {
                let platform = platform_of(&files)?;
                snapshot.create_in_etcd(&place(&self.config, &platform), unix_ms()).await?;
            }
        }
        private_dir(&old).map_err(failed(&old))?;
        for made in [&files, &old] {
            give_to_owner_of(&self.data_dir, made).map_err(failed(made))?;
        }
        // A rename can reach the disk before its file's contents.
        let sync = || File::open(&self.data_dir).and_then(|folder| Ok(rustix::fs::syncfs(folder)?));
        sync().map_err(failed(&files))?;
        for name in KEPT.iter().copied().chain([UPLOADS, "control.redb"]) {
            let (from, to) = (files.join(name), self.data_dir.join(name));
            // What the backup lacks stays: uploads may have been left out.
            if !from.exists() {
                continue;
            }
            if to.exists() {
                std::fs::rename(&to, old.join(name)).map_err(failed(&to))?;
            }
            std::fs::rename(&from, &to).map_err(failed(&to))?;
        }
        // The store is a file again. It moves to a new etcd, which the other control nodes join.
        let own_etcd = self.data_dir.join(etcd::FOLDER);
        if self.snapshot.is_some() && self.config.store.is_empty() && own_etcd.exists() {
            std::fs::rename(&own_etcd, old.join(etcd::FOLDER)).map_err(failed(&own_etcd))?;
        }
        std::fs::remove_dir_all(&new).and_then(|()| sync()).map_err(failed(&new))?;
        Ok(old)
    }

    /// Removes what was unpacked.
    pub fn discard(self) {
        // The next restoration removes what is left.
        let _left = std::fs::remove_dir_all(self.data_dir.join(NEW));
    }
}

#[cfg(test)]
mod tests;
