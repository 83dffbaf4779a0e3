//! Measures what a container has written outside its volumes.
//!
//! Engines limit that only on XFS with project quotas. So it is measured again and again, as Kubernetes does for
//! ephemeral storage.

use super::engine::Engine;
use http::Method;
use serde_json::Value;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The least time between two measurements: of the folders, and by the engine, which takes longer.
const WALK_EVERY: Duration = Duration::from_secs(1);
const ASK_EVERY: Duration = Duration::from_secs(10);
/// The pause is at least this many times as long as the measurement.
const PAUSE_FACTOR: u32 = 20;
/// What an entry counts at least: inodes run out too.
const ENTRY_BYTES_MIN: u64 = 4 << 10;

/// Returns once the container has more than `limit` bytes. `facts` are the engine's about it.
pub(super) async fn exceeded(engine: &Engine, container: &str, facts: &Value, limit: u64) {
    let (layer, anonymous) = writable_folders(facts);
    let mut pause = if layer.is_some() { WALK_EVERY } else { ASK_EVERY };
    loop {
        tokio::time::sleep(pause).await;
        let began = Instant::now();
        let of_layer = match &layer {
            Some(layer) => measure(vec![layer.clone()], limit).await,
            None => None,
        };
        let (bytes, every) = match of_layer {
            Some(bytes) => (bytes, WALK_EVERY),
            None => (ask(engine, container).await.unwrap_or(0), ASK_EVERY),
        };
        if bytes.saturating_add(measure(anonymous.clone(), limit).await.unwrap_or(0)) > limit {
            return;
        }
        pause = every.max(began.elapsed() * PAUSE_FACTOR);
    }
}

/// The host's folders with a container's own layer, and with its anonymous volumes.
pub(crate) fn writable_folders(facts: &Value) -> (Option<PathBuf>, Vec<PathBuf>) {
    let layer = facts["GraphDriver"]["Data"]["UpperDir"].as_str().map(PathBuf::from);
    let anonymous =
        facts["Mounts"].as_array().into_iter().flatten().filter(|mount| mount["Type"] == "volume");
    let anonymous: Vec<PathBuf> =
        anonymous.filter_map(|mount| mount["Source"].as_str().map(PathBuf::from)).collect();
    (layer, anonymous)
}

async fn ask(engine: &Engine, container: &str) -> Option<u64> {
    engine.ask(Method::GET, &format!("/containers/{container}/json?size=true"), None).await.ok()?["SizeRw"]
        .as_u64()
}

async fn measure(folders: Vec<PathBuf>, limit: u64) -> Option<u64> {
    tokio::task::spawn_blocking(move || usage(folders, limit)).await.ok()?.ok()
}

/// The disk space below a folder, without the folders that can't be read: a tenant can make such ones.
pub(crate) fn readable_usage(folder: PathBuf) -> u64 {
    walk(vec![folder], u64::MAX, |_| true).unwrap_or(0)
}

/// The disk space below the folders, counted until it is more than `limit`.
fn usage(folders: Vec<PathBuf>, limit: u64) -> io::Result<u64> {
    // The program removes files meanwhile.
    walk(folders, limit, |cause| cause.kind() == io::ErrorKind::NotFound)
}

fn walk(mut folders: Vec<PathBuf>, limit: u64, is_skipped: fn(&io::Error) -> bool) -> io::Result<u64> {
    let mut bytes = 0_u64;
    while let Some(folder) = folders.pop().filter(|_| bytes <= limit) {
        let entries = match std::fs::read_dir(&folder) {
            Err(cause) if is_skipped(&cause) && bytes > 0 => continue,
            entries => entries?,
        };
        for (entry, facts) in
            entries.flatten().filter_map(|entry| entry.metadata().ok().map(|facts| (entry, facts)))
        {
            let links = if facts.is_dir() { 1 } else { facts.nlink().max(1) };
            bytes = bytes.saturating_add((facts.blocks() * 512 / links).max(ENTRY_BYTES_MIN));
            if facts.is_dir() {
                folders.push(entry.path());
            }
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_count_and_links_are_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let top = folder.path();
        std::fs::create_dir(top.join("a")).unwrap();
        std::fs::write(top.join("a/data"), vec![1; 1 << 20]).unwrap();
        std::fs::hard_link(top.join("a/data"), top.join("same")).unwrap();
        std::fs::File::create(top.join("sparse")).unwrap().set_len(1 << 30).unwrap();
        std::os::unix::fs::symlink("/usr", top.join("link")).unwrap();
        let bytes = usage(vec![top.to_owned()], u64::MAX).unwrap();
        assert!((1 << 20..(1 << 20) + (64 << 10)).contains(&bytes), "{bytes}");
        assert!(usage(vec![top.join("none")], 1).is_err(), "the engine is asked then");
    }
}
