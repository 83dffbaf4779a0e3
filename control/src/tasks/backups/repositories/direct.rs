//! Lets control itself read and write a repository.

use super::{InBucket, RepositoryLocation};
use atoll_backup::{
    BackupError, FileName, Folder, HttpError, Range, Repository, RepositoryFileKind, Storage, in_background,
};
use bytes::Bytes;
use md5::{Digest, Md5};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// The waits before the repetitions of a request that may succeed later.
const RETRY_WAITS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];

impl InBucket {
    pub(super) async fn get(
        &self,
        repository: &str,
        file: &FileName,
        range: Option<Range>,
    ) -> Result<Bytes, HttpError> {
        let request = self.bucket.read(&self.prefix(repository), file)?;
        let range = range.map(|Range { offset, length }| {
            ("range", format!("bytes={offset}-{}", (u64::from(offset) + u64::from(length)).saturating_sub(1)))
        });
        self.http.send(request.method, &request.url, range.as_slice(), Bytes::new()).await
    }

    pub(super) async fn put(
        &self,
        repository: &str,
        file: &FileName,
        content: Bytes,
    ) -> Result<(), HttpError> {
        // Buckets with Object Lock ask for it.
        let md5 = data_encoding::BASE64.encode(&Md5::digest(&content));
        let request = self.bucket.write(&self.prefix(repository), file, Some(md5.clone()))?;
        let fields = [("content-md5", md5), ("content-length", content.len().to_string())];
        self.http.send(request.method, &request.url, &fields, content).await.map(drop)
    }
}

impl super::Repositories {
    /// Runs `work` on a thread of its own. Its requests fail once this future is dropped.
    pub(crate) async fn work<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(Repository) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, String> {
        let (place, password, name) = (self.place.clone(), self.password(name), name.to_owned());
        in_background(move |runtime, stop| {
            let storage: Arc<dyn Storage> = match place {
                RepositoryLocation::Folder(root) => Arc::new(Folder::new(&root.join(name))),
                RepositoryLocation::Bucket(place) => Arc::new(BucketStorage { place, name, runtime, stop }),
            };
            work(Repository { storage, password })
        })
        .await
    }
}

#[derive(Debug)]
struct BucketStorage {
    place: Arc<InBucket>,
    name: String,
    runtime: Handle,
    stop: CancellationToken,
}

impl BucketStorage {
    fn send<T>(&self, request: impl AsyncFn(&InBucket) -> Result<T, HttpError>) -> Result<T, String> {
        let attempts = async {
            let mut waits = RETRY_WAITS.into_iter();
            loop {
                match (request(&self.place).await, waits.next()) {
                    (Err(error), Some(wait)) if error.is_passing() => tokio::time::sleep(wait).await,
                    (result, _) => return result.map_err(|error| error.to_string()),
                }
            }
        };
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => Err("control is stopping".to_owned()),
                result = attempts => result,
            }
        })
    }
}

impl Storage for BucketStorage {
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String> {
        self.send(async |place| place.bucket.list(&place.http, &place.prefix(&self.name), kind).await)
    }

    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String> {
        self.send(async |place| place.get(&self.name, file, range).await)
    }

    fn write(&self, file: &FileName, content: Bytes) -> Result<(), String> {
        self.send(async |place| place.put(&self.name, file, content.clone()).await)
    }

    fn remove(&self, file: &FileName) -> Result<(), String> {
        self.send(async |place| place.bucket.remove(&place.http, &place.prefix(&self.name), file).await)
    }
}
