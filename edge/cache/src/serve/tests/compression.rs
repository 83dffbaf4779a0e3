//! Responses with compressed bodies and with ranges.

use super::*;
use atoll_proxy::http::headers::CheckedFields;

/// Checks that a client's hit has the fields of any other. Returns whether they were in wire form.
fn compare_forms_of_hit(cache: &Arc<Cache>, request: &CacheRequest) -> bool {
    let CacheRequest { head, key, accepted, .. } = request;
    let view = RequestView {
        method: &head.method,
        headers: &head.headers,
        accepted: *accepted,
        rule: None,
        is_edge: false,
        now_ms: unix_ms() + 7_000,
    };
    let expected = quick(cache, key, view).unwrap().response;
    let mut response = quick_for_client(cache, key, view, |_| {}).unwrap().response;
    let is_plain = response.extensions().get::<CheckedFields>().is_some();
    if is_plain {
        let length = response.body().size_hint().exact().unwrap();
        response.headers_mut().insert("content-length", length.into());
    }
    CheckedFields::expand(&mut response);
    assert_eq!((response.status(), response.headers()), (expected.status(), expected.headers()));
    is_plain
}

#[tokio::test]
async fn bodies_are_compressed_behind_the_first_hit_that_would_like_it() {
    local(async {
        let body = "the same line again and again\n".repeat(200).leak();
        let fields = "cache-control: max-age=60\netag: \"a\"\ncontent-type: text/plain\ncontent-length: 6000\n\
                      content-digest: a\ncontent-md5: b\nrepr-digest: c\ndigest: d";
        let (cache, stand) = (cache(), Stand::with([Script::Answer(200, fields, body)]));
        let of = |fields: &[(&'static str, &str)]| {
            let (cache, stand, cache_request) = (Arc::clone(&cache), stand.clone(), get(fields));
            async move { respond(&cache, &stand, cache_request, &ProxyMetrics::unregistered()).await.unwrap().response }
        };
        let first = of(&[("accept-encoding", "gzip")]).await;
        assert_eq!(first.headers()["vary"], "Accept-Encoding");
        drop(first);
        settle().await;
        let mut coded = of(&[("accept-encoding", "gzip")]).await;
        let compressed = async {
            while !coded.headers().contains_key("content-encoding") {
                tokio::task::yield_now().await;
                coded = of(&[("accept-encoding", "gzip")]).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), compressed).await.unwrap();
        assert_eq!(coded.headers()["etag"], "W/\"a\"");
        assert!(coded.headers()["content-length"].to_str().unwrap().parse::<usize>().unwrap() < 300);
        let plain = of(&[]).await;
        assert_eq!((&plain.headers()["etag"], &plain.headers()["vary"]), (&"\"a\"".parse().unwrap(), &"Accept-Encoding".parse().unwrap()));
        let part = of(&[("range", "bytes=0-9")]).await;
        let parts = of(&[("range", "bytes=0-0,20-29")]).await;
        let digests = |answer: &Response<Body>| {
            let all = ["content-digest", "content-md5", "repr-digest", "digest"];
            all.map(|name| answer.headers().contains_key(name))
        };
        assert_eq!((digests(&plain), digests(&coded)), ([true; 4], [false; 4]));
        assert_eq!((part.status().as_u16(), digests(&part)), (206, [false, false, true, true]));
        assert_eq!((parts.status().as_u16(), digests(&parts)), (206, [false, false, true, true]));
        for (fields, is_plain) in [
            (&[][..], true),
            (&[("accept-encoding", "gzip")], true),
            (&[("if-none-match", "\"b\"")], true),
            (&[("if-none-match", "\"a\"")], false),
            (&[("range", "bytes=0-9")], false),
        ] {
            assert_eq!(compare_forms_of_hit(&cache, &get(fields)), is_plain, "{fields:?}");
        }
        assert!(cache.index.bytes() > body.len() as u64);
        assert_eq!(stand.asked(), 1);
    })
    .await;
}
