//! Keeps a client in the region of its last write for a while, by a cookie that any edge can verify.

use super::sticky::{signed, verified};
use atoll_model::RegionName;
use atoll_routing::condition::{self, RequestAttributes};
use atoll_routing::hosts::Settings;
use atoll_routing::routes::Seed;
use http::HeaderValue;

const NAME: &str = "atoll-region";

/// The cookie that a write gets. Its region and its end are signed: it lets requests past the cache.
#[derive(Debug)]
pub(super) struct RegionCookie {
    pub(super) region: RegionName,
    pub(super) lifetime_ms: u64,
    pub(super) key: Vec<u8>,
    pub(super) is_secure: bool,
}

impl RegionCookie {
    /// The value of `Set-Cookie`, at the time of the response.
    pub(super) fn value(&self, now_ms: u64) -> Option<HeaderValue> {
        let Self { region, lifetime_ms, key, is_secure } = self;
        let until = signed(key, &format!("{NAME} {region}"), Seed(now_ms.saturating_add(*lifetime_ms)))?;
        let (seconds, secure) = (lifetime_ms.div_ceil(1_000), if *is_secure { "; Secure" } else { "" });
        format!("{NAME}={region}.{until}; Path=/; HttpOnly; SameSite=Lax; Max-Age={seconds}{secure}")
            .try_into()
            .ok()
    }
}

/// The region in which the client has just written.
pub(super) fn region_of(
    settings: &Settings,
    facts: &impl RequestAttributes,
    now_ms: u64,
) -> Option<RegionName> {
    let cookie = condition::cookie(NAME, facts)?;
    let (region, until) = str::from_utf8(&cookie).ok()?.split_once('.')?;
    let Seed(until_ms) = verified(&settings.cookie_key, &format!("{NAME} {region}"), until.as_bytes())?;
    region.parse().ok().filter(|_| now_ms < until_ms)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_routing::sample::SampleRequest;

    #[test]
    fn a_cookie_holds_for_its_app_its_region_and_its_time() {
        let cookie = RegionCookie {
            region: "fra".parse().unwrap(),
            lifetime_ms: 5_000,
            key: vec![1],
            is_secure: true,
        };
        let value = cookie.value(1_000).unwrap();
        let pair = value.to_str().unwrap().split(';').next().unwrap();
        let read = |pair: &str, key: u8, now_ms| {
            let request = SampleRequest::get("a.test", "/").unwrap().with_header("cookie", pair);
            region_of(&Settings { cookie_key: vec![key], ..Settings::default() }, &request, now_ms)
        };
        assert_eq!(read(pair, 1, 5_999), Some(cookie.region));
        assert_eq!(read(pair, 1, 6_000), None);
        assert_eq!(read(pair, 2, 1_000), None);
        assert_eq!(read(&pair.replace("=fra.", "=was."), 1, 1_000), None);
    }
}
