//! The control store: one redb file with one writer thread. Every accepted change is on disk before it is answered.
//!
//! All objects are also kept in memory, in their stored form. Reads therefore never wait for the disk, and still work
//! when it is full or broken. Memory: about 1 KiB per object.
//!
//! Keys are `<kind>/<organization>/…`. Values are JSON, except for desired records (see [`change`]).

pub(crate) mod change;
mod disk;
mod engine;
mod etcd;
mod image;
pub(crate) mod keys;
pub(crate) mod objects;
pub(crate) mod seal;
pub(crate) mod snapshot;
#[cfg(test)]
mod volatile;
mod writer;

pub(crate) use change::{Change, DesiredRecord};
pub(crate) use disk::{Backing, FileBacking};
pub use etcd::EtcdConfig;
pub(crate) use etcd::members::{Member as EtcdMember, Members as EtcdMembers};
pub(crate) use etcd::offline::EtcdPlace;
pub(crate) use etcd::{CaReader, Leader};

use atoll_model::Kind;
use engine::{Counters, Engine};
use image::Image;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use tokio::sync::{mpsc, oneshot, watch};

/// The schema version of stored data. A store with a newer version is rejected.
pub(crate) const SCHEMA_VERSION: u64 = 1;

/// Queue capacity for changes.
const QUEUE_MAX: usize = 256;
/// Queue capacity for batches of desired records. On overflow, the publisher compares everything.
const PUBLISH_QUEUE_MAX: usize = 1024;

/// Objects that [`Store::select`] reads at a time.
const SELECT_PAGE: usize = 1_000;

/// A stored type and the location of its objects.
pub(crate) trait StoredObject: Serialize + DeserializeOwned {
    /// The first part of every key.
    const KIND: &'static str;
    /// The rest of the key, as lookups give it.
    type Key<'a>: Display;
    /// The object's full key.
    fn key(&self) -> String;
    /// A secondary key, see [`Store::filed`]. Only for kinds that the image indexes.
    fn filed_under(&self) -> Option<String> {
        None
    }
}

/// A page of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Page<T> {
    pub items: Vec<T>,
    /// The last object's key tail, after which the next page begins; `None` on the last page.
    pub next: Option<String>,
}

/// Why a change failed, or the store could not be opened.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The file was written by a newer version of Atoll.
    #[error(
        "the store {path} has schema version {found}, this version of atoll knows {SCHEMA_VERSION}: run a newer atoll"
    )]
    Newer {
        /// The path of the file.
        path: PathBuf,
        /// The file's schema version.
        found: u64,
    },
    /// Another process has the store open.
    #[error("the store {0} is in use by another process: stop it first")]
    InUse(PathBuf),
    /// The disk is full; nothing was changed.
    #[error("the control node's disk is full; nothing was changed")]
    Full,
    /// etcd takes no more data; nothing was changed.
    #[error(
        "etcd's quota is used up; nothing was changed: compact and defragment it, then run `etcdctl alarm disarm`"
    )]
    Quota,
    /// Another control node has taken over.
    #[error("another control node has taken over; nothing was changed")]
    Replaced,
    /// A control node uses the store.
    #[error("the control node{0} leads: stop all control nodes first")]
    Led(String),
    /// Another platform's store is there.
    #[error(
        "{0} in etcd has the store of another platform: its mesh CA is not this one. Set `control.etcd.prefix`, or \
         join that platform with an empty data folder and `join.token_file`"
    )]
    OtherPlatform(String),
    /// The endpoints in `control.store` belong to several etcd clusters.
    #[error(
        "the endpoints in `control.store` belong to different etcd clusters ({0}): list the members of one cluster"
    )]
    SeveralClusters(String),
    /// The disk failed. Whether the change was saved is known after the store has been read again.
    #[error("the control store cannot be written: {0}")]
    Broken(String),
    /// The file's content is invalid.
    #[error("the control store is damaged: {0}")]
    Damaged(String),
    /// The queue of changes is full.
    #[error("too many changes wait for the control store")]
    Busy,
    /// The store is closed.
    #[error("the control store is closed")]
    Closed,
}

type Value = Arc<[u8]>;

/// A handle to the store; clones share it. The file is closed when the last one is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    shared: Arc<Shared>,
    jobs: Arc<JobQueue>,
}

#[derive(Debug)]
struct Shared {
    image: RwLock<Image>,
    /// Held to change the image, and by a reader for which it must not change between two reads.
    still: Mutex<()>,
    epoch: u64,
    revision: watch::Sender<u64>,
    /// Whether desired records were committed but did not reach the feed.
    gap: AtomicBool,
    /// Set when the writer must end although others still hold the store.
    closing: AtomicBool,
    /// Asks the writer to reserve the store for this node's next process.
    reserving: AtomicBool,
    migration: Mutex<Option<writer::Migration>>,
}

impl Shared {
    fn change_image(&self, change: impl FnOnce(&mut Image)) {
        let _still = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut self.image.write().unwrap_or_else(PoisonError::into_inner));
    }
}

#[derive(Debug)]
struct JobQueue {
    sender: Option<mpsc::Sender<writer::Job>>,
    thread: Mutex<Option<std::thread::JoinHandle<()>>>,
}

/// The publisher's feed of committed desired records.
#[derive(Debug)]
pub(crate) struct DesiredFeed {
    batches: mpsc::Receiver<Vec<DesiredRecord>>,
    shared: Arc<Shared>,
}

/// Work for the publisher.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Feed {
    /// Records that were committed, in this order.
    Batch(Vec<DesiredRecord>),
    /// Some records were lost on the way: compare everything.
    CompareAll,
}

impl DesiredFeed {
    /// Waits for the next work; `None` once the store is closed.
    pub(crate) async fn next(&mut self) -> Option<Feed> {
        let batch = self.batches.recv().await?;
        if self.shared.gap.swap(false, Ordering::AcqRel) {
            while self.batches.try_recv().is_ok() {}
            return Some(Feed::CompareAll);
        }
        Some(Feed::Batch(batch))
    }
}

impl Store {
    /// Opens or creates the store in `folder`.
    pub(crate) fn open(folder: &Path, now_ms: u64) -> Result<(Self, DesiredFeed), StoreError> {
        Self::open_on(Arc::new(FileBacking::new(folder.join("control.redb"))), now_ms)
    }

    /// Opens a store on any backing. Tests use one that fails.
    pub(crate) fn open_on(backing: Arc<dyn Backing>, now_ms: u64) -> Result<(Self, DesiredFeed), StoreError> {
        let (disk, image, counters) = disk::Disk::open(backing, now_ms)?;
        Self::start(disk, image, counters)
    }

    /// Opens or creates the store in etcd, once no other control node uses it. Until then, `leader` says which one
    /// does. Also returns whether another one does later.
    pub(crate) async fn open_in_etcd(
        store: &str,
        config: &EtcdConfig,
        own: &Leader,
        platform: &str,
        now_ms: u64,
        leader: &watch::Sender<Option<Leader>>,
    ) -> Result<(Self, DesiredFeed, watch::Receiver<bool>), StoreError> {
        let (engine, image, counters, lost) =
            etcd::EtcdEngine::open(store, config, own, platform, now_ms, leader).await?;
        let (store, feed) = Self::start(engine, image, counters)?;
        Ok((store, feed, lost))
    }

    fn start(
        engine: impl Engine + 'static,
        image: Image,
        counters: Counters,
    ) -> Result<(Self, DesiredFeed), StoreError> {
        let (published, batches) = mpsc::channel(PUBLISH_QUEUE_MAX);
        let shared = Arc::new(Shared {
            image: RwLock::new(image),
            still: Mutex::new(()),
            epoch: counters.epoch,
            revision: watch::Sender::new(counters.revision),
            gap: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            reserving: AtomicBool::new(false),
            migration: Mutex::default(),
        });
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        let for_thread = shared.clone();
        let thread = std::thread::Builder::new()
            .name("control-store".into())
            .spawn(move || writer::run(Box::new(engine), &for_thread, receiver, published))
            .map_err(|error| StoreError::Broken(error.to_string()))?;
        let jobs = JobQueue { sender: Some(sender), thread: Mutex::new(Some(thread)) };
        Ok((Self { shared: shared.clone(), jobs: Arc::new(jobs) }, DesiredFeed { batches, shared }))
    }

    /// The store's epoch. A store that is created later has a greater one. It also rises when the root changes.
    #[must_use]
    pub(crate) fn epoch(&self) -> u64 {
        let raised = self.get::<objects::SigningMarker>(objects::SigningMarker::TAIL);
        self.shared.epoch.max(raised.map_or(0, |signing| signing.epoch))
    }

    /// Follows the newest committed revision.
    #[must_use]
    pub(crate) fn revisions(&self) -> watch::Receiver<u64> {
        self.shared.revision.subscribe()
    }

    #[must_use]
    pub(crate) fn get<T: StoredObject>(&self, key: T::Key<'_>) -> Option<T> {
        self.get_raw(&key)
    }

    /// Finds an object by its key's tail (the key without the kind), as listings and URLs have it.
    #[must_use]
    pub(crate) fn get_raw<T: StoredObject>(&self, tail: &(impl Display + ?Sized)) -> Option<T> {
        let bytes = self.image().get(&format!("{}/{tail}", T::KIND)).cloned();
        bytes.and_then(|bytes| decode(&bytes))
    }

    /// Lists a kind's objects whose key tails start with `prefix`, in key order.
    #[must_use]
    pub(crate) fn list<T: StoredObject>(&self, prefix: &str) -> Vec<T> {
        self.page(prefix, None, usize::MAX).items
    }

    /// Lists at most `limit` objects, starting behind the key tail `after`.
    #[must_use]
    pub(crate) fn page<T: StoredObject>(&self, prefix: &str, after: Option<&str>, limit: usize) -> Page<T> {
        let start = format!("{}/{prefix}", T::KIND);
        let after = after.map(|tail| format!("{}/{tail}", T::KIND));
        let (values, next) = {
            let image = self.image();
            let mut range = image.range(&start, after.as_deref());
            let mut last = None;
            let mut values = Vec::new();
            for (key, value) in range.by_ref().take(limit) {
                last = Some(key);
                values.push(value.clone());
            }
            let next = last.filter(|_| range.next().is_some());
            (values, next.map(|key| key[T::KIND.len() + 1..].to_owned()))
        };
        // Decode outside of the lock, which changes wait for.
        Page { items: values.iter().filter_map(|bytes| decode(bytes)).collect(), next }
    }

    /// Returns a kind's objects that `wanted` selects. Reads all of them, in pages and on a blocking thread.
    pub(crate) async fn select<T: StoredObject + Send + 'static>(
        &self,
        wanted: impl Fn(&T) -> bool + Send + 'static,
    ) -> Vec<T> {
        let store = self.clone();
        let look = move || {
            let (mut found, mut after) = (Vec::new(), None);
            loop {
                let page = store.page::<T>("", after.as_deref(), SELECT_PAGE);
                found.extend(page.items.into_iter().filter(&wanted));
                after = page.next;
                if after.is_none() {
                    return found;
                }
            }
        };
        match tokio::task::spawn_blocking(look).await {
            Ok(found) => found,
            Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
        }
    }

    /// Lists the key tails of a kind's objects that start with `prefix`.
    #[must_use]
    pub(crate) fn tails<T: StoredObject>(&self, prefix: &str) -> Vec<String> {
        let start = format!("{}/{prefix}", T::KIND);
        self.image().range(&start, None).map(|(key, _)| key[T::KIND.len() + 1..].to_owned()).collect()
    }

    /// Lists objects whose secondary key starts with `prefix`: domains by their cluster.
    #[must_use]
    pub(crate) fn filed<T: StoredObject>(&self, prefix: &str) -> Vec<T> {
        let values: Vec<Value> = {
            let image = self.image();
            image.filed::<T>(prefix).filter_map(|key| image.get(key).cloned()).collect()
        };
        values.iter().filter_map(|bytes| decode(bytes)).collect()
    }

    /// Lists the key tails of objects whose secondary key starts with `prefix`.
    #[must_use]
    pub(crate) fn filed_tails<T: StoredObject>(&self, prefix: &str) -> Vec<String> {
        self.image().filed::<T>(prefix).map(|key| key[T::KIND.len() + 1..].to_owned()).collect()
    }

    /// Returns the newest revision, and the keys that changed since an earlier one; `None` if that is too long ago.
    /// Leaves out desired records.
    #[must_use]
    pub(crate) fn changed_since(&self, revision: u64) -> (u64, Option<BTreeSet<String>>) {
        let image = self.image();
        (image.revision(), image.changed_since(revision))
    }

    /// Brings a reader's copy from one revision to the newest, and returns that. `read` reads the keys that it is
    /// given, or everything for `None`.
    ///
    /// Each read sees the newest commit, so a copy could have one object of a change without the others: a deploy
    /// without its services looks done. `read` is therefore called again for what was committed meanwhile. Only during
    /// this second call, which is rare and short, do further commits wait.
    pub(crate) fn catch_up(&self, from: Option<u64>, mut read: impl FnMut(Option<&BTreeSet<String>>)) -> u64 {
        let (first, changed) = self.changed_since(from.unwrap_or(u64::MAX));
        read(changed.as_ref());
        let _still = self.shared.still.lock().unwrap_or_else(PoisonError::into_inner);
        let (newest, changed) = self.changed_since(first);
        if newest != first {
            read(changed.as_ref());
        }
        newest
    }

    #[must_use]
    pub(crate) fn desired(&self) -> Vec<DesiredRecord> {
        let image = self.image();
        image
            .range(image::DESIRED, None)
            .filter_map(|(key, value)| DesiredRecord::from_stored(key, value))
            .collect()
    }

    /// The desired records of one kind, in all scopes.
    #[must_use]
    pub(crate) fn desired_of(&self, kind: Kind) -> Vec<DesiredRecord> {
        let start = format!("{}{:08x}/", image::DESIRED, kind.0);
        let image = self.image();
        image.range(&start, None).filter_map(|(key, value)| DesiredRecord::from_stored(key, value)).collect()
    }

    /// The body of one desired record.
    #[must_use]
    pub(crate) fn desired_body<M: prost::Message + Default>(
        &self,
        kind: Kind,
        scope: &str,
        key: &str,
    ) -> Option<M> {
        let value = self.image().get(&change::desired_key(kind, scope, key)).cloned()?;
        M::decode(value.split_first_chunk::<8>()?.1).ok()
    }

    /// The revision in which a desired record got its current content.
    #[must_use]
    pub(crate) fn desired_revision(&self, kind: Kind, scope: &str, key: &str) -> Option<u64> {
        let value = self.image().get(&change::desired_key(kind, scope, key)).cloned()?;
        value.split_first_chunk::<8>().map(|(revision, _)| u64::from_be_bytes(*revision))
    }

    /// Reads several objects at one revision, as a change would see them. Commits wait meanwhile.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Change<'_>) -> T) -> T {
        let image = self.image();
        read(&Change::new(&image, &image::Writes::new(), image.revision()))
    }

    fn image(&self) -> std::sync::RwLockReadGuard<'_, Image> {
        self.shared.image.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `change` on the writer thread, after which its writes are on disk. If it returns an error, its writes are
    /// discarded. Returns its result and the revision of the commit.
    pub(crate) async fn change<T, E>(
        &self,
        change: impl FnOnce(&mut Change<'_>) -> Result<T, E> + Send + 'static,
    ) -> Result<(T, u64), E>
    where
        T: Send + 'static,
        E: From<StoreError> + Send + 'static,
    {
        let output: Arc<Mutex<Option<Result<T, E>>>> = Arc::default();
        let slot = Arc::clone(&output);
        let commit = self.commit(Box::new(move |transaction| {
            let result = change(transaction);
            slot.lock().unwrap_or_else(PoisonError::into_inner).insert(result).is_ok()
        }));
        let revision = commit.await;
        let output = output.lock().unwrap_or_else(PoisonError::into_inner).take();
        match (output, revision) {
            (Some(Err(own)), _) => Err(own),
            (_, Err(store)) => Err(store.into()),
            (Some(Ok(value)), Ok(revision)) => Ok((value, revision)),
            (None, Ok(_)) => Err(StoreError::Broken("the change failed inside".to_owned()).into()),
        }
    }

    /// The part of [`Self::change`] that is compiled once, and not for each caller.
    async fn commit(&self, mutation: writer::Mutation) -> Result<u64, StoreError> {
        let (answer, mut answered) = oneshot::channel();
        let job = writer::job(mutation, answer);
        let sender = self.jobs.sender.as_ref().ok_or(StoreError::Closed)?;
        sender.try_send(job).map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => StoreError::Busy,
            mpsc::error::TrySendError::Closed(_) => StoreError::Closed,
        })?;
        tokio::select! {
            biased;
            answer = &mut answered => answer.map_err(|_gone| StoreError::Closed)?,
            // A job that is sent while the writer drops its queue stays in it for as long as there is a sender.
            () = sender.closed() => answered.try_recv().map_err(|_never_run| StoreError::Closed)?,
        }
    }

    /// Closes the file, so that another process can open it. Later changes are refused.
    pub(crate) async fn close(&self) {
        self.shared.closing.store(true, Ordering::Release);
        // Wakes the writer. It is awake already if its queue is full.
        let _woken = self.change(|_| Ok::<_, StoreError>(())).await;
        let jobs = Arc::clone(&self.jobs);
        let _joined = tokio::task::spawn_blocking(move || jobs.join()).await;
    }

    /// Lets this node lead again after its restart, if that is quick.
    pub(crate) async fn reserve_leadership(&self) {
        self.shared.reserving.store(true, Ordering::Release);
        // The writer looks at the flag between two groups of changes.
        for _ in 0..2 {
            let _woken = self.change(|_| Ok::<_, StoreError>(())).await;
        }
    }
}

impl Drop for JobQueue {
    fn drop(&mut self) {
        // The thread ends when its queue closes. After that, the file is unlocked.
        self.sender = None;
        self.join();
    }
}

impl JobQueue {
    fn join(&self) {
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            tracing::error!("the store's writer thread panicked");
        }
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    match serde_json::from_slice(bytes) {
        Ok(object) => Some(object),
        Err(error) => {
            tracing::error!(%error, "an object of the control store cannot be read and is left out");
            None
        }
    }
}

#[cfg(test)]
mod tests;
