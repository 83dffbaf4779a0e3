//! Measures what a container has written outside its volumes.
//!
//! A layer that is not [in a disk image](super::layer) is measured again and again, as Kubernetes does for ephemeral storage.

use super::engine::Engine;
use crate::folder_usage::complete_usage;
use http::Method;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The least time between two measurements: of the folders, and by the engine, which takes longer.
const WALK_EVERY: Duration = Duration::from_secs(1);
const ASK_EVERY: Duration = Duration::from_secs(10);
/// The pause is at least this many times as long as the measurement.
const PAUSE_FACTOR: u32 = 20;

/// Returns once the container has more than `limit` bytes. `facts` are the engine's about it.
pub(super) async fn exceeded(engine: &Engine, container: &str, facts: &Value, limit: u64) {
    let (layer, anonymous) = writable_folders(facts);
    let mut pause = if layer.is_some() { WALK_EVERY } else { ASK_EVERY };
    loop {
        tokio::time::sleep(pause).await;
        let began = Instant::now();
        let of_layer = match &layer {
            Some(layer) => measure(vec![layer.clone()]).await,
            None => None,
        };
        let (bytes, every) = match of_layer {
            Some(bytes) => (bytes, WALK_EVERY),
            None => (ask(engine, container).await.unwrap_or(0), ASK_EVERY),
        };
        if bytes.saturating_add(measure(anonymous.clone()).await.unwrap_or(0)) > limit {
            return;
        }
        pause = every.max(began.elapsed() * PAUSE_FACTOR);
    }
}

/// The host's folders with a container's own layer, and with its anonymous volumes.
pub(crate) fn writable_folders(facts: &Value) -> (Option<PathBuf>, Vec<PathBuf>) {
    let layer = facts["GraphDriver"]["Data"]["UpperDir"].as_str().map(PathBuf::from);
    (layer, anonymous_volumes(facts).into_keys().collect())
}

/// The host's folder of each anonymous volume, with its path in the container.
pub(crate) fn anonymous_volumes(facts: &Value) -> BTreeMap<PathBuf, PathBuf> {
    let mounts = facts["Mounts"].as_array().into_iter().flatten().filter(|mount| mount["Type"] == "volume");
    mounts
        .filter_map(|mount| Some((mount["Source"].as_str()?.into(), mount["Destination"].as_str()?.into())))
        .collect()
}

async fn ask(engine: &Engine, container: &str) -> Option<u64> {
    engine.ask(Method::GET, &format!("/containers/{container}/json?size=true"), None).await.ok()?["SizeRw"]
        .as_u64()
}

async fn measure(folders: Vec<PathBuf>) -> Option<u64> {
    let sum = move || {
        folders.iter().try_fold(0_u64, |sum, folder| Some(sum.saturating_add(complete_usage(folder)?)))
    };
    tokio::task::spawn_blocking(sum).await.ok()?
}
