//! Opens and creates repositories. All backups share `config` and the key file, so neither is needed to read them.

use super::repair::WithoutFiles;
use super::{BackupError, Repository, RepositoryMetadata};
use crate::source::FirstReadError;
use crate::storage::RepositoryFileKind::{self, Config, Keys, Snapshots};
use crate::storage::{Backend, FileName};
use atoll_bundle::Digest;
use aws_lc_rs::hmac;
use rustic_core::repofile::{KeyFile, MasterKey};
use rustic_core::{
    ConfigOptions, Credentials, KeyOptions, Open, OpenStatus, Repository as Restic, RepositoryBackends,
    RepositoryOptions, RusticResult,
};
use std::sync::Arc;

/// Size of the files in which a repository keeps contents. Each is in memory while it is sent.
const PACK_SIZE: &str = "16MiB";
/// zstd's best level that searches with one table. Backups share their host's CPU with the apps.
const COMPRESSION_LEVEL: i32 = 2;
/// Maximum product of scrypt's N, r and p: four times that of our keys, and at most 512 MiB of memory.
const SCRYPT_COST_MAX: u128 = 1 << 22;
const KEYS_MAX: usize = 4;

/// The origin of an open repository's configuration.
#[derive(PartialEq, Eq)]
enum ConfigSource {
    Storage,
    /// A new configuration. Its chunker has another polynomial, which only costs some deduplication.
    Generated,
}

impl Repository {
    /// Opens the repository, and writes nothing.
    pub(super) fn open(&self, read_error: FirstReadError) -> Result<Restic<OpenStatus>, BackupError> {
        Ok(self.unlock(read_error)?.0)
    }

    /// Opens it for a backup. Replaces a missing or damaged `config` or key file, which restic and earlier versions need.
    pub(super) fn open_or_create(&self) -> Result<Restic<OpenStatus>, BackupError> {
        let remove = |files: Vec<FileName>| {
            files.iter().try_for_each(|file| self.storage.remove(file)).map_err(BackupError::Failed)
        };
        let restic =
            if self.files(Config, u64::MAX)?.is_empty() && self.files(Snapshots, u64::MAX)?.is_empty() {
                // An attempt that was interrupted may have left a key, which would open nothing but hide the new one.
                remove(self.files(Keys, u64::MAX)?)?;
                self.init(self.derived_key(), FirstReadError::default())?
            } else {
                let (restic, source) = self.unlock(FirstReadError::default())?;
                if source == ConfigSource::Generated {
                    tracing::warn!("a repository's `config` is missing or damaged, and is replaced");
                    self.init_like(&restic, FirstReadError::default())?;
                }
                restic
            };
        // COMPAT(3a0bc0ae): its keys are random, so that only a second file protects them.
        let copies = if restic.key().encrypt == self.derived_key().encrypt { 1 } else { 2 };
        let keys = self.scan(Keys)?;
        for _ in keys.intact..copies {
            restic.add_key(&self.password, &KeyOptions::default())?;
        }
        remove(keys.damaged)?;
        Ok(restic)
    }

    /// Opens it with the key and the configuration of `open`.
    pub(super) fn reopen(
        &self,
        open: &Restic<impl Open>,
        read_error: FirstReadError,
    ) -> RusticResult<Restic<OpenStatus>> {
        self.without_config().init_like(open, read_error)
    }

    fn unlock(&self, read_error: FirstReadError) -> Result<(Restic<OpenStatus>, ConfigSource), BackupError> {
        // A failure of the storage says nothing about a key.
        let check_storage = || read_error.first().map_or(Ok(()), |cause| Err(BackupError::Failed(cause)));
        let open = |key| self.connect(read_error.clone()).ok()?.open(&Credentials::Masterkey(key)).ok();
        if let Some(restic) = open(self.derived_key()) {
            return Ok((restic, ConfigSource::Storage));
        }
        check_storage()?;
        let (files, mut keys) = (self.key_files()?, Vec::new());
        for key in files.iter().filter_map(|file| file.key_from_password(&self.password).ok()) {
            if let Some(restic) = open(master_key(key.to_keys())) {
                return Ok((restic, ConfigSource::Storage));
            }
            keys.push(master_key(key.to_keys()));
        }
        let snapshots = self.files(Snapshots, RepositoryMetadata::FILE_BYTES_MAX)?;
        let stored_count = keys.len();
        for (position, key) in keys.into_iter().chain([self.derived_key()]).enumerate() {
            let restic = self.without_config().init(key, read_error.clone())?;
            let decrypts =
                snapshots.iter().any(|file| restic.get_snapshot_from_str(file.id(), |_| true).is_ok());
            check_storage()?;
            if decrypts || (snapshots.is_empty() && position < stored_count) {
                return Ok((restic, ConfigSource::Generated));
            }
        }
        Err(match (files.len(), stored_count) {
            (0, _) => BackupError::MissingKey,
            (_, 0) => BackupError::WrongKey,
            _ => BackupError::Damaged,
        })
    }

    /// The intact key files. A host has written them, so their number and their cost are limited.
    fn key_files(&self) -> Result<Vec<KeyFile>, BackupError> {
        let mut keys = Vec::new();
        for file in self.files(Keys, RepositoryMetadata::FILE_BYTES_MAX)?.iter().take(KEYS_MAX) {
            let content = self.storage.read(file, None).map_err(BackupError::Failed)?;
            if Digest::of(&content).to_string() == file.id() {
                keys.extend(serde_json::from_slice(&content).ok().filter(is_affordable));
            }
        }
        Ok(keys)
    }

    /// The key of a new repository. It follows from the password, which is a random key itself, so that a repository
    /// stays readable without its key file, and if an operator copies that of another storage into it.
    fn derived_key(&self) -> MasterKey {
        let tag =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, self.password.as_bytes()), b"atoll master key");
        let bytes = tag.as_ref();
        master_key([&bytes[..32], &bytes[32..48], &bytes[48..]].map(<[u8]>::to_vec).into())
    }

    fn files(&self, kind: RepositoryFileKind, bytes_max: u64) -> Result<Vec<FileName>, BackupError> {
        let listing = self.storage.list(kind).map_err(BackupError::Failed)?;
        Ok(listing
            .iter()
            .filter_map(|(id, size)| FileName::new(kind, id).filter(|_| *size <= bytes_max))
            .collect())
    }

    fn connect(&self, read_error: FirstReadError) -> RusticResult<Restic<()>> {
        let storage = Arc::new(Backend { storage: Arc::clone(&self.storage), read_error });
        Restic::new(&RepositoryOptions::default().no_cache(true), &RepositoryBackends::new(storage, None))
    }

    fn init(&self, key: MasterKey, read_error: FirstReadError) -> RusticResult<Restic<OpenStatus>> {
        let mut config =
            ConfigOptions::default().set_datapack_growfactor(0_u32).set_compression(COMPRESSION_LEVEL);
        config.set_datapack_size = PACK_SIZE.parse().ok();
        self.connect(read_error)?.init(&Credentials::Masterkey(key), &KeyOptions::default(), &config)
    }

    fn init_like(
        &self,
        open: &Restic<impl Open>,
        read_error: FirstReadError,
    ) -> RusticResult<Restic<OpenStatus>> {
        let key = Credentials::Masterkey(open.key());
        self.connect(read_error)?.init_with_config(&key, &KeyOptions::default(), open.config().clone())
    }

    /// A view that can be initialized without a change to the storage.
    fn without_config(&self) -> Self {
        let storage = WithoutFiles { storage: Arc::clone(&self.storage), hidden: vec![FileName::CONFIG] };
        Self { storage: Arc::new(storage), ..self.clone() }
    }
}

fn master_key(parts: (Vec<u8>, Vec<u8>, Vec<u8>)) -> MasterKey {
    let mut key = MasterKey::new();
    (key.encrypt, key.mac.k, key.mac.r) = parts;
    key
}

fn is_affordable(key: &KeyFile) -> bool {
    [key.n, key.r, key.p].map(|factor| u128::from(factor.max(1))).iter().product::<u128>() <= SCRYPT_COST_MAX
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::{Folder, ReadBack, Retention};
    use std::fs;

    #[test]
    fn a_lost_configuration_and_key_file_cost_no_backup() {
        for is_of_earlier_release in [false, true] {
            let [data, store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let repository =
                Repository { storage: Arc::new(Folder::new(store.path())), password: "a".to_owned() };
            if is_of_earlier_release {
                let restic = repository.init(MasterKey::new(), FirstReadError::default()).unwrap();
                restic.add_key("a", &KeyOptions::default()).unwrap();
            }
            fs::write(data.path().join("rows"), "1").unwrap();
            let back_up =
                |by: &Repository| by.back_up(data.path(), &[], Retention::last(9), ReadBack::Sample);
            let first = back_up(&repository).unwrap().remove(0).id;
            for content in [None, Some("x".repeat(99))] {
                for kind in [Config, Keys] {
                    let path = store.path().join(repository.files(kind, u64::MAX).unwrap()[0].path());
                    content
                        .as_ref()
                        .map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text))
                        .unwrap();
                }
                assert!(back_up(&Repository { password: "b".to_owned(), ..repository.clone() }).is_err());
                assert_eq!(repository.read_files(&first, &["rows".to_owned()]).unwrap(), [b"1"]);
                assert_eq!(
                    fs::read_to_string(store.path().join("config")).ok(),
                    content,
                    "neither has written"
                );

                back_up(&repository).unwrap();
                let by_password =
                    repository.connect(FirstReadError::default()).unwrap().open(&Credentials::password("a"));
                by_password.unwrap().get_snapshot_from_str(&first, |_| true).unwrap();
            }
        }
    }

    #[test]
    fn a_key_that_would_exhaust_the_reader_is_not_tried() {
        for (n, expected) in [(1 << 17, true), (1 << 30, false), (u32::MAX, false)] {
            let json = format!(r#"{{"N": {n}, "r": 8, "p": 1, "kdf": "scrypt", "data": "", "salt": ""}}"#);
            assert_eq!(is_affordable(&serde_json::from_str(&json).unwrap()), expected, "{n}");
        }
    }
}
