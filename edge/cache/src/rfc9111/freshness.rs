//! The age and the freshness lifetime of a stored response, and whether it may be used now (RFC 9111, section 4.2; RFC
//! 5861).

use super::date;
use super::directives::{RequestDirectives, ResponseDirectives, SECONDS_MAX, seconds};
use http::StatusCode;
use http::header::{AGE, DATE, EXPIRES, HeaderMap, HeaderName, LAST_MODIFIED};

/// A response without an explicit lifetime is fresh for one part in this many of the time since its last change (RFC
/// 9111, section 4.2.2).
const HEURISTIC_SHARE: u64 = 10;
/// Maximum heuristic lifetime, in seconds.
const HEURISTIC_MAX_S: u64 = 24 * 3600;

/// When a request was sent and its response received, in ms since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ExchangeTimes {
    /// When the request was sent.
    pub request_ms: u64,
    /// When the response's head was received.
    pub response_ms: u64,
}

/// A stored response's freshness: all that a hit needs to know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Freshness {
    /// How long the response is fresh after the origin made it, in seconds.
    pub lifetime_s: u64,
    /// Whether the lifetime is a heuristic one.
    pub heuristic: bool,
    /// The response's age when it was received, in seconds.
    pub initial_age_s: u64,
    /// When the response was received, in ms since 1970.
    pub response_ms: u64,
    /// Whether the response must be validated before each use (`no-cache`).
    pub always_validate: bool,
    /// How long after its lifetime the response may be used while it is validated in the background, in seconds.
    pub while_revalidate_s: u64,
    /// How long after its lifetime the response may be used if the origin fails, in seconds.
    pub if_error_s: u64,
}

/// How a stored response may be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usability {
    /// Respond with it.
    Fresh,
    /// Respond with it, and validate it in the background.
    WhileRevalidate,
    /// Validate it first.
    Validate,
}

impl Freshness {
    /// Determines the freshness of a response that was just received.
    #[must_use]
    pub(crate) fn of(
        status: StatusCode,
        headers: &HeaderMap,
        directives: &ResponseDirectives,
        times: ExchangeTimes,
    ) -> Self {
        let (lifetime_s, heuristic) = lifetime(status, headers, directives, times);
        // These directives forbid the use of a stale response, even if the origin fails.
        let strict = directives.must_revalidate || directives.proxy_revalidate || directives.no_cache.whole();
        let unless_strict = |window: Option<u64>| if strict { 0 } else { window.unwrap_or(0) };
        Self {
            lifetime_s,
            heuristic,
            initial_age_s: initial_age(headers, times),
            response_ms: times.response_ms,
            always_validate: directives.no_cache.whole(),
            while_revalidate_s: unless_strict(directives.stale_while_revalidate),
            if_error_s: unless_strict(directives.stale_if_error),
        }
    }

    /// The response's age, in seconds (RFC 9111, section 4.2.3). If the clock was set back, it counts as standing
    /// still.
    #[must_use]
    pub fn age_s(&self, now_ms: u64) -> u64 {
        let here_s = now_ms.saturating_sub(self.response_ms) / 1000;
        self.initial_age_s.saturating_add(here_s).min(SECONDS_MAX)
    }

    /// Remaining freshness, in seconds. It is negative for a stale response, like `ttl` in RFC 9211.
    #[must_use]
    pub fn ttl_s(&self, now_ms: u64) -> i64 {
        let signed = |seconds: u64| i64::try_from(seconds).unwrap_or(i64::MAX);
        signed(self.lifetime_s).saturating_sub(signed(self.age_s(now_ms)))
    }

    /// Whether it may ever answer another request without validation, as a collapsed one is answered (RFC 9111, section 4).
    /// If not, the origin wants to see each request, perhaps to authorize it.
    #[must_use]
    pub(crate) const fn is_reusable(&self) -> bool {
        !self.always_validate && (self.lifetime_s > 0 || self.while_revalidate_s > 0)
    }

    /// How the response may be used for a request, now.
    #[must_use]
    pub(crate) fn usable(&self, now_ms: u64, request: &RequestDirectives) -> Usability {
        let age_s = self.age_s(now_ms);
        if self.always_validate
            || request.no_cache
            || request.max_age.is_some_and(|most| most == 0 || age_s > most)
        {
            return Usability::Validate;
        }
        let fresh_for_s = self.lifetime_s.saturating_sub(age_s);
        let wanted_s = request.min_fresh.unwrap_or(0);
        if fresh_for_s > 0 && fresh_for_s >= wanted_s {
            return Usability::Fresh;
        }
        let within = age_s < self.lifetime_s.saturating_add(self.while_revalidate_s);
        if within && wanted_s == 0 { Usability::WhileRevalidate } else { Usability::Validate }
    }

    /// Whether the response may be served if the origin fails (RFC 5861, section 4). That includes a fresh one that the
    /// client wanted to be validated (RFC 9111, section 5.2.1.4).
    #[must_use]
    pub(crate) fn usable_on_error(&self, now_ms: u64) -> bool {
        let age_s = self.age_s(now_ms);
        !self.always_validate && age_s < self.lifetime_s.saturating_add(self.if_error_s)
    }
}

fn lifetime(
    status: StatusCode,
    headers: &HeaderMap,
    directives: &ResponseDirectives,
    times: ExchangeTimes,
) -> (u64, bool) {
    if let Some(explicit) = directives.rule_ttl.or(directives.s_maxage).or(directives.max_age) {
        return (explicit, false);
    }
    let date_s = date_value(headers).unwrap_or(times.response_ms / 1000);
    if !directives.targeted && headers.contains_key(EXPIRES) {
        // An invalid or repeated `Expires` counts as a time in the past (RFC 9111, section 5.3).
        let until_s = only(headers, &EXPIRES).and_then(date::parse).unwrap_or(0);
        return (until_s.saturating_sub(date_s).min(SECONDS_MAX), false);
    }
    if directives.no_heuristic || !(directives.public || is_heuristically_cacheable(status)) {
        return (0, false);
    }
    let last_modified_s = only(headers, &LAST_MODIFIED).and_then(date::parse);
    let guess = last_modified_s.map_or(0, |changed| date_s.saturating_sub(changed) / HEURISTIC_SHARE);
    (guess.min(HEURISTIC_MAX_S), true)
}

/// Whether responses with this status may be stored without explicit directives (RFC 9110, section 15.1). 206 may be,
/// too, but parts are not stored.
#[must_use]
pub(crate) fn is_heuristically_cacheable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 200 | 203 | 204 | 300 | 301 | 308 | 404 | 405 | 410 | 414 | 501)
}

fn date_value(headers: &HeaderMap) -> Option<u64> {
    only(headers, &DATE).and_then(date::parse)
}

/// The value of a field that occurs exactly once.
fn only<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h [u8]> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (Some(value), None) => Some(value.as_bytes()),
        _ => None,
    }
}

fn initial_age(headers: &HeaderMap, times: ExchangeTimes) -> u64 {
    let response_s = times.response_ms / 1000;
    let apparent_age = date_value(headers).map_or(0, |date_s| response_s.saturating_sub(date_s));
    // The first of several values counts, and an invalid one is ignored (RFC 9111, section 5.1).
    let age_value = headers.get(AGE).and_then(|value| value.to_str().ok());
    let age_value = age_value.and_then(|text| seconds(text.split(',').next()?.trim())).unwrap_or(0);
    let response_delay = times.response_ms.saturating_sub(times.request_ms) / 1000;
    apparent_age.max(age_value.saturating_add(response_delay)).min(SECONDS_MAX)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    const NOW: u64 = 1_800_000_000_000;

    fn freshness(lines: &[(&'static str, String)]) -> Freshness {
        let headers: HeaderMap = lines
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()))
            .collect();
        let times = ExchangeTimes { request_ms: NOW, response_ms: NOW };
        Freshness::of(StatusCode::OK, &headers, &ResponseDirectives::of(&headers), times)
    }

    fn at(offset_s: i64) -> String {
        date::format((NOW / 1000).saturating_add_signed(offset_s))
    }

    #[test]
    fn what_says_how_long() {
        let cc = |text: &str| ("cache-control", text.to_owned());
        let life = |lines: &[(&'static str, String)]| freshness(lines).lifetime_s;
        assert_eq!(life(&[cc("max-age=10, s-maxage=20")]), 20);
        assert_eq!(life(&[cc("max-age=10"), ("expires", at(500))]), 10);
        assert_eq!(life(&[("expires", at(500)), ("date", at(0))]), 500);
        assert_eq!(life(&[("expires", at(500))]), 500, "without a date it is the time that it came");
        assert_eq!(life(&[("expires", at(500)), ("expires", at(500))]), 0);
        assert_eq!(life(&[("expires", "0".to_owned())]), 0);
        assert_eq!(life(&[("last-modified", at(-1000)), ("date", at(0))]), 100);
        assert_eq!(life(&[("last-modified", at(-100_000_000)), ("date", at(0))]), HEURISTIC_MAX_S);
        assert_eq!(life(&[("cdn-cache-control", "must-revalidate".to_owned()), ("expires", at(500))]), 0);
        assert_eq!(life(&[]), 0);
    }

    #[test]
    fn how_old_it_is() {
        let age = |lines: &[(&'static str, String)]| freshness(lines).age_s(NOW);
        let told = |text: &str| age(&[("age", text.to_owned())]);
        assert_eq!((told("7"), told("7, 0"), told("0, 7")), (7, 7, 0));
        assert_eq!((told("abc"), told("-7200"), told("7200.0"), told("7200;a=b")), (0, 0, 0, 0));
        assert_eq!(told("99999999999999999999"), SECONDS_MAX);
        assert_eq!(age(&[("date", at(-30))]), 30);
        assert_eq!(age(&[("date", at(31_536_000))]), 0, "a date of next year");
        assert_eq!(age(&[("date", at(-30)), ("age", "50".to_owned())]), 50);
        assert_eq!(freshness(&[]).age_s(NOW + 2_500), 2);
        assert_eq!(freshness(&[]).age_s(NOW - 10_000), 0, "the clock went back");
    }

    #[test]
    fn stale_only_where_the_origin_lets_it() {
        let plain = RequestDirectives::default();
        let after = |text: &str, s: u64| {
            let fresh = freshness(&[("cache-control", text.to_owned())]);
            (fresh.usable(NOW + s * 1000, &plain), fresh.usable_on_error(NOW + s * 1000))
        };
        assert_eq!(after("max-age=10", 9), (Usability::Fresh, true));
        assert_eq!(after("max-age=10", 10), (Usability::Validate, false));
        assert_eq!(after("max-age=10, stale-while-revalidate=5", 14), (Usability::WhileRevalidate, false));
        assert_eq!(after("max-age=10, stale-while-revalidate=5", 15), (Usability::Validate, false));
        assert_eq!(after("max-age=10, stale-if-error=5", 14), (Usability::Validate, true));
        for strict in ["must-revalidate", "proxy-revalidate"] {
            let text = format!("max-age=10, stale-while-revalidate=5, stale-if-error=5, {strict}");
            assert_eq!(after(&text, 12), (Usability::Validate, false), "{strict}");
        }
        assert_eq!(after("max-age=10, no-cache", 1), (Usability::Validate, false));
        assert_eq!(after("max-age=10, no-cache=\"set-cookie\"", 1), (Usability::Fresh, true));
    }

    #[test]
    fn what_a_request_may_ask_for() {
        let fresh = freshness(&[("cache-control", "max-age=100, stale-while-revalidate=100".to_owned())]);
        let usable = |request: RequestDirectives, s: u64| fresh.usable(NOW + s * 1000, &request);
        let none = RequestDirectives::default;
        assert_eq!(usable(RequestDirectives { no_cache: true, ..none() }, 0), Usability::Validate);
        assert_eq!(usable(RequestDirectives { max_age: Some(0), ..none() }, 0), Usability::Validate);
        assert_eq!(usable(RequestDirectives { max_age: Some(50), ..none() }, 50), Usability::Fresh);
        assert_eq!(usable(RequestDirectives { max_age: Some(50), ..none() }, 51), Usability::Validate);
        assert_eq!(usable(RequestDirectives { min_fresh: Some(50), ..none() }, 50), Usability::Fresh);
        assert_eq!(usable(RequestDirectives { min_fresh: Some(50), ..none() }, 51), Usability::Validate);
    }

    proptest! {
        /// A fresh response is younger than its lifetime, whatever its fields claim.
        #[test]
        fn fresh_means_younger_than_its_life(life in 0u64..10_000, age in 0u64..20_000, later in 0u64..20_000, swr in 0u64..5_000) {
            let text = format!("max-age={life}, stale-while-revalidate={swr}");
            let fresh = freshness(&[("cache-control", text), ("age", age.to_string())]);
            let total = age + later;
            let expected = match () {
                () if total < life => Usability::Fresh,
                () if total < life + swr => Usability::WhileRevalidate,
                () => Usability::Validate,
            };
            prop_assert_eq!(fresh.usable(NOW + later * 1000, &RequestDirectives::default()), expected);
            prop_assert_eq!(fresh.ttl_s(NOW + later * 1000), life as i64 - total as i64);
        }
    }
}
