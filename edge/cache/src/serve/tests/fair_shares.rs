//! One organization saturates a pool of the cache, and another is served.

use super::*;
use atoll_process::fair_share::FairSemaphore;

fn saturate(pool: &FairSemaphore) -> Vec<FairPermit> {
    std::iter::from_fn(|| pool.try_acquire("heavy")).collect()
}

fn request_of(org: &str, fields: &[(&'static str, &str)]) -> CacheRequest {
    let mut request = CacheRequest { key: Key::resource(org, "h", "/p"), ..get(fields) };
    request.resource.app = format!("{org}/shop").into();
    request
}

fn spawn_request(cache: &Arc<Cache>, origin: &Stand, request: CacheRequest) -> tokio::task::JoinHandle<Saw> {
    let (cache, origin) = (Arc::clone(cache), origin.clone());
    tokio::task::spawn_local(async move { ask(&cache, &origin, request).await })
}

#[tokio::test]
async fn bypasses_of_a_slow_fetch() {
    local(async {
        let cache = cache();
        let _permits = saturate(&cache.early_fetches);
        let [heavy, light] = ["heavy", "light"].map(|org| {
            let origin = Stand::default().gated();
            for cookie in ["user=ann", "user=bob"] {
                spawn_request(&cache, &origin, request_of(org, &[("cookie", cookie)]));
            }
            origin
        });
        until(|| light.asked() == 2).await;
        assert_eq!(heavy.asked(), 1);
    })
    .await;
}

#[tokio::test]
async fn retries_after_failed_fetches() {
    local(async {
        let cache = cache();
        let _permits = saturate(&cache.direct_fetches);
        for (org, is_served) in [("heavy", false), ("light", true)] {
            let failure = || Script::Answer(503, "", "");
            let origin = Stand::with([failure(), failure(), Script::Answer(200, FRESH, "")]).gated();
            let clients = [(); 3].map(|()| spawn_request(&cache, &origin, request_of(org, &[])));
            until(|| {
                origin.0.gate.notify_waiters();
                clients.iter().all(tokio::task::JoinHandle::is_finished)
            })
            .await;
            assert_eq!(origin.asked() == 3, is_served, "{org}");
        }
    })
    .await;
}

#[tokio::test]
async fn compressions() {
    local(async {
        let cache = cache();
        let (_queued, running) = (saturate(&cache.compression_queue), saturate(&cache.compressing));
        let fields = "cache-control: max-age=60\ncontent-type: text/plain\ncontent-length: 6000";
        let origin = Stand::with([Script::Answer(200, fields, "a".repeat(6_000).leak())]);
        for fields in [&[][..], &[("accept-encoding", "gzip")]] {
            ask(&cache, &origin, request_of("light", fields)).await.unwrap();
            settle().await;
        }
        let bytes = cache.index.bytes();
        drop(running);
        until(|| cache.index.bytes() > bytes).await;
    })
    .await;
}
