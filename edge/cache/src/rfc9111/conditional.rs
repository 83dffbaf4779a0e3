//! Conditional requests: clients' ones that a stored response answers, and the edge's own that validate a stored
//! response (RFC 9110, section 13; RFC 9111, section 4.3).

use super::date;
use http::header::{
    DATE, ETAG, HeaderMap, HeaderValue, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE,
    IF_UNMODIFIED_SINCE, LAST_MODIFIED,
};

/// Maximum entity tags of an `If-None-Match` that are compared.
const TAGS_MAX: usize = 128;

/// The result of a client's condition on a stored response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// Send the response.
    Send,
    /// Send a 304: the client has the response already.
    NotModified,
    /// Forward the request: the origin must evaluate `If-Match` and `If-Unmodified-Since`.
    Forward,
}

/// Evaluates the condition of a client's GET or HEAD on a stored 200 (RFC 9110, section 13.2.2), which was received at
/// `response_ms`.
#[must_use]
pub fn evaluate(request: &HeaderMap, stored: &HeaderMap, response_ms: u64) -> Precondition {
    if request.contains_key(IF_MATCH) || request.contains_key(IF_UNMODIFIED_SINCE) {
        return Precondition::Forward;
    }
    if request.contains_key(IF_NONE_MATCH) {
        let not_modified = matches_any(request, stored.get(ETAG));
        return if not_modified { Precondition::NotModified } else { Precondition::Send };
    }
    let Some(since) = request.get(IF_MODIFIED_SINCE).and_then(|value| date::parse(value.as_bytes())) else {
        return Precondition::Send;
    };
    let dated = |name| stored.get(name).and_then(|value: &HeaderValue| date::parse(value.as_bytes()));
    // Without `Last-Modified`, the response's date counts (RFC 9111, section 4.3.2).
    let last_modified = if stored.contains_key(LAST_MODIFIED) {
        dated(&LAST_MODIFIED)
    } else {
        dated(&DATE).or(Some(response_ms / 1000))
    };
    if last_modified.is_some_and(|last_modified| last_modified <= since) {
        Precondition::NotModified
    } else {
        Precondition::Send
    }
}

fn matches_any(request: &HeaderMap, stored: Option<&HeaderValue>) -> bool {
    let mut left = TAGS_MAX;
    for line in request.get_all(IF_NONE_MATCH) {
        if line.as_bytes().trim_ascii() == b"*" {
            return true;
        }
        for tag in tags(line.as_bytes()) {
            if left == 0 {
                return false;
            }
            left -= 1;
            if stored.is_some_and(|stored| opaque(stored.as_bytes().trim_ascii()) == opaque(tag)) {
                return true;
            }
        }
    }
    false
}

/// Splits a list of entity tags. A comma in quotes is part of a tag.
fn tags(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut quoted = false;
    line.split(move |byte| {
        quoted ^= *byte == b'"';
        *byte == b',' && !quoted
    })
    .map(<[u8]>::trim_ascii)
    .filter(|tag| !tag.is_empty())
}

/// The entity tag without `W/`, for the weak comparison (RFC 9110, section 8.8.3.2).
fn opaque(tag: &[u8]) -> &[u8] {
    tag.strip_prefix(b"W/").unwrap_or(tag)
}

/// Whether the entity tag is a strong one: quoted, and without `W/`.
#[must_use]
pub(crate) fn is_strong(tag: &HeaderValue) -> bool {
    let tag = tag.as_bytes();
    tag.len() >= 2 && tag.starts_with(b"\"") && tag.ends_with(b"\"")
}

/// Replaces the client's conditions by ones that validate the stored response. Returns false if the stored response has
/// no validator; the request is then as good as a first one.
pub(crate) fn make_conditional(request: &mut HeaderMap, stored: &HeaderMap) -> bool {
    strip(request);
    let mut has_validator = false;
    if let Some(tag) = stored.get(ETAG) {
        request.insert(IF_NONE_MATCH, tag.clone());
        has_validator = true;
    }
    if let Some(last_modified) =
        stored.get(LAST_MODIFIED).filter(|value| date::parse(value.as_bytes()).is_some())
    {
        request.insert(IF_MODIFIED_SINCE, last_modified.clone());
        has_validator = true;
    }
    has_validator
}

/// Removes the client's conditions from a request whose whole response is to be stored.
pub(crate) fn strip(request: &mut HeaderMap) {
    for name in [IF_NONE_MATCH, IF_MODIFIED_SINCE, IF_RANGE] {
        request.remove(name);
    }
}

/// Whether the client's `If-Range` allows a part of the stored response. Without the field it may have one (RFC 9110,
/// section 13.1.5).
#[must_use]
pub fn if_range_matches(request: &HeaderMap, stored: &HeaderMap) -> bool {
    let Some(condition) = request.get(IF_RANGE) else { return true };
    let bytes = condition.as_bytes().trim_ascii();
    if bytes.starts_with(b"\"") || bytes.starts_with(b"W/") {
        return stored.get(ETAG).is_some_and(|tag| is_strong(tag) && tag.as_bytes() == bytes);
    }
    // A date must be exactly the same, and old enough to be a strong validator (RFC 9110, section 8.8.2.2).
    let dated = |name| stored.get(name).and_then(|value: &HeaderValue| date::parse(value.as_bytes()));
    match (date::parse(bytes), dated(&LAST_MODIFIED), dated(&DATE)) {
        (Some(requested), Some(last_modified), Some(date)) => {
            requested == last_modified && date > last_modified
        }
        _ => false,
    }
}

/// Whether the request's `If-Range` is a date rather than an entity tag.
#[must_use]
pub(crate) fn has_if_range_date(request: &HeaderMap) -> bool {
    let condition = request.get(IF_RANGE).map(|condition| condition.as_bytes().trim_ascii());
    condition.is_some_and(|condition| !(condition.starts_with(b"\"") || condition.starts_with(b"W/")))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use http::header::HeaderName;

    fn headers(lines: &[(HeaderName, &str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect()
    }

    const OLD: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
    const NEW: &str = "Mon, 07 Nov 1994 08:49:37 GMT";

    #[test]
    fn tags_go_before_dates() {
        let stored = headers(&[(ETAG, "\"a\""), (LAST_MODIFIED, OLD)]);
        let judged = |lines: &[(HeaderName, &str)]| evaluate(&headers(lines), &stored, 0);
        for tags in ["\"a\"", "W/\"a\"", "\"x\", \"a\", \"y\"", "\"x,\", \"a\"", "*"] {
            assert_eq!(judged(&[(IF_NONE_MATCH, tags)]), Precondition::NotModified, "{tags}");
        }
        for tags in ["\"b\"", "a", "\"x, \"a\"", ""] {
            assert_eq!(
                judged(&[(IF_NONE_MATCH, tags), (IF_MODIFIED_SINCE, NEW)]),
                Precondition::Send,
                "{tags}"
            );
        }
        assert_eq!(judged(&[(IF_MODIFIED_SINCE, OLD)]), Precondition::NotModified);
        assert_eq!(
            judged(&[(IF_MODIFIED_SINCE, "Sunday, 06-Nov-94 08:49:37 GMT")]),
            Precondition::NotModified
        );
        assert_eq!(judged(&[(IF_MODIFIED_SINCE, "Sat, 05 Nov 1994 08:49:37 GMT")]), Precondition::Send);
        assert_eq!(judged(&[(IF_MODIFIED_SINCE, "yesterday")]), Precondition::Send);
        assert_eq!(judged(&[(IF_MATCH, "\"a\"")]), Precondition::Forward);
        assert_eq!(judged(&[]), Precondition::Send);
        let undated = headers(&[(DATE, OLD)]);
        assert_eq!(evaluate(&headers(&[(IF_MODIFIED_SINCE, NEW)]), &undated, 0), Precondition::NotModified);
    }

    #[test]
    fn ours_replace_the_clients() {
        let mut request = headers(&[(IF_NONE_MATCH, "\"client\""), (IF_RANGE, "\"client\"")]);
        assert!(make_conditional(&mut request, &headers(&[(ETAG, "W/\"a\""), (LAST_MODIFIED, "never")])));
        assert_eq!(request.get(IF_NONE_MATCH).unwrap(), "W/\"a\"");
        assert!(!request.contains_key(IF_RANGE) && !request.contains_key(IF_MODIFIED_SINCE));
        assert!(!make_conditional(&mut request, &headers(&[])));
        assert!(request.is_empty());
    }

    #[test]
    fn a_part_only_of_the_very_same() {
        let stored = headers(&[(ETAG, "\"a\""), (LAST_MODIFIED, OLD), (DATE, NEW)]);
        let holds = |condition: &str| if_range_matches(&headers(&[(IF_RANGE, condition)]), &stored);
        assert!(holds("\"a\"") && holds(OLD));
        assert!(!holds("W/\"a\"") && !holds("\"b\"") && !holds(NEW) && !holds("x"));
        assert!(if_range_matches(&HeaderMap::new(), &stored));
        let weak = headers(&[(ETAG, "W/\"a\"")]);
        assert!(!if_range_matches(&headers(&[(IF_RANGE, "W/\"a\"")]), &weak));
    }
}
