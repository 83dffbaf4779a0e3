//! Uploads the files of a bundle that control doesn't have, and reads the lists of its bundles.

use crate::api::{Api, Uploader, encode};
use crate::failure::{Exit, Failure, Outcome};
use crate::out;
use atoll_api_types::bundles::BundleRequest;
use atoll_bundle::{ContentSource, Digest, Entry, List, PackError, PackedBundle, batch_head};
use atoll_model::Bundle;
use atoll_model::size::format_size;
use http::Method;
use serde_json::{Value, json};
use std::io::{Cursor, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Number of parallel uploads.
const UPLOADS: usize = 4;
/// The most files and bytes of a batch, which is in memory. Larger files go by themselves.
const BATCH_FILES_MAX: usize = 8_192;
const BATCH_BYTES_MAX: u64 = 16 << 20;
/// Attempts to upload a file if control becomes unreachable.
const TRIES: u32 = 3;
/// How often control is asked what is missing: its cleanup can remove files that it has just
/// reported.
const ROUNDS: usize = 3;
const SAY_AFTER: Duration = Duration::from_secs(1);
const SAY_EVERY: Duration = Duration::from_secs(2);

type Content = (Digest, ContentSource);

/// A bundle that control has. None of its files is on this machine.
pub(super) async fn fetch(api: &Api, bundle: &Bundle) -> Outcome<PackedBundle> {
    let odd = |error: &dyn std::error::Error| {
        Failure::failed(format!("the API's list of a bundle can't be read: {error}"))
    };
    let answer = api.get(&format!("/v1/bundles/{}", encode(&bundle.digest))).await?;
    let BundleRequest { entries } = serde_json::from_value(answer).map_err(|error| odd(&error))?;
    Ok(PackedBundle {
        list: List::new(entries).map_err(|error| odd(&error))?,
        sources: Default::default(),
        passed: Vec::new(),
    })
}

/// The result of an upload.
#[derive(Debug, Default)]
struct UploadResult {
    contents: usize,
    bytes: u64,
}

impl UploadResult {
    fn text(&self, list: &List) -> String {
        let files = list.entries().iter().filter(|entry| matches!(entry, Entry::File { .. })).count();
        let files = if files == 1 { "1 file".to_owned() } else { format!("{files} files") };
        match self.contents {
            0 => format!("{files}, none new"),
            new => format!("{files}, {new} new, {} uploaded", format_size(self.bytes)),
        }
    }
}

/// Returns what was uploaded, for people.
pub(super) async fn upload(api: &Api, packed: &PackedBundle) -> Outcome<String> {
    let entries =
        serde_json::to_value(packed.list.entries()).map_err(|error| Failure::failed(error.to_string()))?;
    let offer = json!({ "entries": entries });
    let mut done = UploadResult::default();
    for _ in 0..ROUNDS {
        let answer = api.change(Method::POST, "/v1/bundles", Some(&offer)).await?;
        let missing = missing(&answer, packed)?;
        if missing.is_empty() {
            return Ok(done.text(&packed.list));
        }
        let total = missing.iter().map(|(_, source)| source.size).sum();
        done.contents += missing.len();
        done.bytes += total;
        send_all(api, batches(missing, answer["takes_batches"] == true), total).await?;
    }
    Err(Failure::failed("control still misses files after they were uploaded")
        .fix("run `atoll deploy` again; if it recurs, check control's disk with `atoll doctor`"))
}

/// Returns the files that control asks for.
fn missing(answer: &Value, packed: &PackedBundle) -> Outcome<Vec<Content>> {
    let odd = || Failure::failed("the API asks for files that are not in the bundle");
    let digests = answer["missing"].as_array().ok_or_else(odd)?;
    let source = |digest: &Value| {
        let digest: Digest = digest.as_str()?.parse().ok()?;
        Some((digest, packed.sources.get(&digest)?.clone()))
    };
    digests.iter().map(|digest| source(digest).ok_or_else(odd)).collect()
}

/// Groups files into requests.
fn batches(contents: Vec<Content>, takes_batches: bool) -> Vec<Vec<Content>> {
    let (mut all, mut bytes) = (Vec::<Vec<Content>>::new(), 0);
    for content in contents {
        bytes += content.1.size;
        match all
            .last_mut()
            .filter(|last| takes_batches && last.len() < BATCH_FILES_MAX && bytes <= BATCH_BYTES_MAX)
        {
            Some(last) => last.push(content),
            None => {
                bytes = content.1.size;
                all.push(vec![content]);
            }
        }
    }
    all
}

async fn send_all(api: &Api, contents: Vec<Vec<Content>>, total: u64) -> Outcome {
    let sent = Arc::new(AtomicU64::new(0));
    let queue = Mutex::new(contents.into_iter());
    let sender = || async {
        let uploader = Uploader::new(api, Arc::clone(&sent));
        loop {
            let next = queue.lock().await.next();
            let Some(batch) = next else { return Ok::<(), Failure>(()) };
            send(&uploader, batch.into()).await?;
        }
    };
    let sending = futures_util::future::try_join_all((0..UPLOADS).map(|_| sender()));
    let say = || {
        format!(
            "uploading: {} of {}",
            format_size(sent.load(Ordering::Relaxed).min(total)),
            format_size(total)
        )
    };
    saying(sending, say).await.map(|_| ())
}

async fn send(uploader: &Uploader, batch: Arc<[Content]>) -> Outcome {
    let mut tries = 0;
    loop {
        tries += 1;
        let (sent, what) = match &*batch {
            [(digest, source)] => {
                let (path, file) = (format!("/v1/blobs/{digest}"), source.open().map_err(unreadable)?);
                (
                    uploader.send(Method::PUT, &path, file, source.size).await,
                    format!("`{}`", out::harmless(&source.path)),
                )
            }
            _ => {
                let contents = Arc::clone(&batch);
                let body = tokio::task::spawn_blocking(move || read_batch(&contents)).await;
                let body = body.map_err(|error| Failure::failed(error.to_string()))?.map_err(unreadable)?;
                let size = body.len() as u64;
                (uploader.send(Method::POST, "/v1/blobs", Cursor::new(body), size).await, "a file".to_owned())
            }
        };
        match sent {
            Err(failure) if failure.exit == Exit::Unreachable && tries < TRIES => {
                tokio::time::sleep(Duration::from_millis(300 * u64::from(tries))).await;
            }
            sent => return sent?.ok_or_else(|| changed(&what)),
        }
    }
}

fn read_batch(contents: &[Content]) -> Result<Vec<u8>, PackError> {
    let mut body = Vec::new();
    for (digest, source) in contents {
        body.extend_from_slice(batch_head(digest, source.size).as_bytes());
        match source.open()?.take(source.size).read_to_end(&mut body) {
            Ok(count) if count as u64 == source.size => {}
            Ok(_) => return Err(PackError::Changes(source.path.clone())),
            Err(error) => return Err(PackError::Io { path: source.path.clone(), source: error }),
        }
    }
    Ok(body)
}

fn unreadable(error: PackError) -> Failure {
    match error {
        PackError::Changes(path) => changed(&format!("`{}`", out::harmless(&path))),
        error => Failure::failed(out::harmless(&error.to_string())),
    }
}

fn changed(what: &str) -> Failure {
    Failure::failed(format!("{what} changed during the upload"))
        .fix("deploy again once the file no longer changes")
}

/// Prints progress while `work` runs, once it takes more than a second.
pub(super) async fn saying<T>(work: impl Future<Output = T>, say: impl Fn() -> String) -> T {
    tokio::pin!(work);
    let mut due = tokio::time::interval_at(Instant::now() + SAY_AFTER, SAY_EVERY);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = due.tick() => out::note(&say()),
        }
    }
}
