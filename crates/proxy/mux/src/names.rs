//! Names of fields that are sent as a number. The list belongs to the format: an entry never changes its place, and new ones
//! need a new version.

use http::HeaderName;
use std::sync::LazyLock;

/// How many of the first names are for the hops.
const FOR_HOPS: u8 = 28;
/// Prefix of the platform's own fields.
const OWN: &[u8] = b"atoll-";

macro_rules! names {
    ($($name:literal),* $(,)?) => {
        static TEXTS: [&str; [$($name),*].len()] = [$($name),*];
        static NAMES: [HeaderName; [$($name),*].len()] = [$(HeaderName::from_static($name)),*];
    };
}

names![
    // What a hop decides by. These come first in a head.
    "atoll-cluster",
    "atoll-caller",
    "atoll-protocol",
    "atoll-upgrade",
    "atoll-tries",
    "atoll-last-resort",
    "atoll-revisions",
    "atoll-affinity",
    "atoll-limits",
    "atoll-retry",
    "atoll-edge",
    "atoll-region",
    "atoll-client-ip",
    "atoll-path",
    "atoll-reason",
    "atoll-sent",
    "atoll-tries-used",
    "atoll-instance",
    "atoll-revision",
    "atoll-hops",
    "atoll-until-close",
    "atoll-tier",
    "atoll-purged",
    "atoll-cache",
    "atoll-cdn-cache-control",
    "content-length",
    "grpc-timeout",
    "x-request-id",
    // What ends exchange.
    "accept",
    "accept-encoding",
    "accept-language",
    "accept-ranges",
    "access-control-allow-credentials",
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
    "access-control-expose-headers",
    "access-control-max-age",
    "access-control-request-headers",
    "access-control-request-method",
    "age",
    "allow",
    "alt-svc",
    "authorization",
    "cache-control",
    "cache-tag",
    "cdn-cache-control",
    "cdn-loop",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-location",
    "content-range",
    "content-security-policy",
    "content-type",
    "cookie",
    "cross-origin-opener-policy",
    "cross-origin-resource-policy",
    "date",
    "dnt",
    "etag",
    "expires",
    "forwarded",
    "grpc-accept-encoding",
    "grpc-encoding",
    "grpc-message",
    "grpc-status",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "last-modified",
    "link",
    "location",
    "origin",
    "permissions-policy",
    "pragma",
    "priority",
    "range",
    "referer",
    "referrer-policy",
    "retry-after",
    "sec-ch-ua",
    "sec-ch-ua-mobile",
    "sec-ch-ua-platform",
    "sec-fetch-dest",
    "sec-fetch-mode",
    "sec-fetch-site",
    "sec-fetch-user",
    "sec-websocket-accept",
    "sec-websocket-extensions",
    "sec-websocket-key",
    "sec-websocket-protocol",
    "sec-websocket-version",
    "server",
    "server-timing",
    "set-cookie",
    "strict-transport-security",
    "te",
    "traceparent",
    "tracestate",
    "trailer",
    "upgrade-insecure-requests",
    "user-agent",
    "vary",
    "via",
    "www-authenticate",
    "x-content-type-options",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-frame-options",
    "x-powered-by",
    "x-real-ip",
    "x-requested-with",
    "x-xss-protection",
];

/// The number of a name, from 1; 0 if it has none.
pub(crate) fn number_of(name: &str) -> u8 {
    let mut slot = slot_of(name);
    loop {
        let number = SLOTS[slot];
        if number == 0 || text_of(number) == Some(name) {
            return number;
        }
        slot = (slot + 1) % SLOTS_COUNT;
    }
}

/// The name with a number from 1.
pub(crate) fn name_of(number: u8) -> Option<&'static HeaderName> {
    NAMES.get(usize::from(number).wrapping_sub(1))
}

/// The same as text.
#[inline]
pub(crate) fn text_of(number: u8) -> Option<&'static str> {
    TEXTS.get(usize::from(number).wrapping_sub(1)).copied()
}

/// Whether a hop may decide by the field. `number` is that of [`number_of`].
#[inline]
pub(crate) fn is_for_hops(number: u8, name: &[u8]) -> bool {
    if number == 0 { name.starts_with(OWN) } else { number <= FOR_HOPS }
}

const SLOTS_COUNT: usize = 512;

/// The numbers of all names, by [`slot_of`]; of two with the same slot, one has the next free one.
static SLOTS: LazyLock<[u8; SLOTS_COUNT]> = LazyLock::new(|| {
    let mut slots = [0; SLOTS_COUNT];
    for (number, name) in (1..).zip(&NAMES) {
        let mut slot = slot_of(name.as_str());
        while slots[slot] != 0 {
            slot = (slot + 1) % SLOTS_COUNT;
        }
        slots[slot] = number;
    }
    slots
});

/// Names differ in their length, and in how they begin, go on and end.
fn slot_of(name: &str) -> usize {
    let bytes = name.as_bytes();
    let at = |place: usize| bytes.get(place).map_or(0, |byte| usize::from(*byte));
    let length = bytes.len();
    (at(0) + 7 * at(length / 2) + 31 * at(length.wrapping_sub(1)) + 61 * length) % SLOTS_COUNT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_its_number() {
        let mut searched = 0;
        for (number, name) in (1..).zip(&NAMES) {
            assert_eq!((number_of(name.as_str()), name_of(number)), (number, Some(name)));
            let mut slot = slot_of(name.as_str());
            while SLOTS[slot] != number {
                (slot, searched) = ((slot + 1) % SLOTS_COUNT, searched + 1);
            }
        }
        assert!(searched < NAMES.len(), "{searched} steps for {} names", NAMES.len());
        assert!(NAMES.len() < 128, "the format has seven bits for a number");
        assert_eq!((number_of("x-other"), number_of(""), name_of(0), name_of(127)), (0, 0, None, None));
    }

    #[test]
    fn the_platforms_own_fields_are_for_hops() {
        for (number, name) in (1..).zip(&NAMES) {
            let is_own = name.as_str().as_bytes().starts_with(OWN);
            assert!(!is_own || is_for_hops(number, name.as_ref()), "{name}");
        }
        assert!(is_for_hops(0, b"atoll-later") && !is_for_hops(0, b"x-later"));
        assert_eq!(name_of(FOR_HOPS).map(HeaderName::as_str), Some("x-request-id"));
    }
}
