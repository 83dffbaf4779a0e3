//! Compresses stored responses in the background, once for each coding that a client prefers.

use super::Cache;
use super::answer::RequestView;
use super::encoding::Coding;
use super::encoding::compress::compress;
use super::key::Key;
use super::object::Object;
use http::header::HeaderMap;
use std::sync::Arc;

/// Maximum concurrent compressions. The rest of the processors is left for requests.
pub(crate) const CONCURRENT_MAX: usize = 1;
/// Maximum compressions that run or wait. Each keeps its body in memory, even if that is evicted.
pub(crate) const QUEUED_MAX: usize = 4;

/// Compresses a stored body in the background if the client that just got it prefers a coding that is missing. If too
/// many compressions are queued, a later request tries again.
pub(crate) fn compress_in_background(
    cache: &Arc<Cache>,
    key: &Key,
    object: &Arc<Object>,
    request: RequestView<'_>,
) {
    let Some(coding) = object.claim_coding(request.accepted) else { return };
    let Some(place) = cache.compression_queue.try_acquire(object.head.resource.organization()) else {
        return object.release_coding(coding);
    };
    // Needed to find the variant's entry again.
    let fields = vary_fields(object, request.headers);
    let (cache, key, object) = (Arc::clone(cache), key.clone(), Arc::clone(object));
    tokio::spawn(async move {
        let permits = (place, cache.compressing.acquire(object.head.resource.organization()).await);
        // Nobody waits for the task.
        drop(tokio::task::spawn_blocking(move || {
            encode(&cache, &key, &fields, &object, coding);
            drop(permits);
        }));
    });
}

fn vary_fields(object: &Object, headers: &HeaderMap) -> HeaderMap {
    let lines =
        object.head.vary.iter().flat_map(|name| headers.get_all(name).iter().map(move |line| (name, line)));
    let mut fields = HeaderMap::new();
    for (name, line) in lines {
        fields.append(name.clone(), line.clone());
    }
    fields
}

fn encode(cache: &Cache, key: &Key, fields: &HeaderMap, object: &Arc<Object>, coding: Coding) {
    if let Some(body) = compress(coding, &object.body.bytes) {
        cache.index.replace(key, fields, object, |now| Arc::new(now.with_coding(coding, body.into())));
    }
}
