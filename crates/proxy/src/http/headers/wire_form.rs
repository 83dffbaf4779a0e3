//! Fields that go from a peer or the cache to a socket without a header map in between (decision 84).

use super::{is_hop_by_hop, read_passed};
use atoll_mux::{MalformedHead, PassedFields, WireField, WireFields};
use http::header::{self, HeaderMap};
use http::{Extensions, Response, request};

/// Longer ones are counted against the limit of a head, as only a map is.
const UNREAD_BYTES_MAX: usize = 8 * 1024;
const UNREAD_FIELDS_MAX: usize = 64;

/// An extension of a message: valid end-to-end fields beside those in its map. They say nothing about framing.
#[derive(Debug, Clone)]
pub struct CheckedFields {
    fields: PassedFields,
    has_date: bool,
}

impl CheckedFields {
    /// Encodes the fields of a response, for many uses. `None` if the edge or its servers would have to see one of them.
    #[must_use]
    pub fn of_response(fields: &HeaderMap) -> Option<Self> {
        let is_read =
            |name: &str| is_hop_by_hop(name) || matches!(name, "trailer" | "alt-svc" | "cache-status");
        if fields.keys().any(|name| is_read(name.as_str())) {
            return None;
        }
        Some(Self { fields: PassedFields::encode(fields)?, has_date: fields.contains_key(header::DATE) })
    }

    /// The checked fields of a message.
    pub(crate) fn of(extensions: &Extensions) -> WireFields<'_> {
        extensions.get::<Self>().map(|checked| checked.fields.fields()).unwrap_or_default()
    }

    /// Whether those of a response include `Date`.
    pub(crate) fn have_date(extensions: &Extensions) -> bool {
        extensions.get::<Self>().is_some_and(|checked| checked.has_date)
    }

    /// Moves those of a response into its map, where they can be read and changed.
    pub fn expand<B>(response: &mut Response<B>) {
        if let Some(checked) = response.extensions_mut().remove::<Self>() {
            checked.read_into(response.headers_mut());
        }
    }

    pub(super) fn read_into(self, fields: &mut HeaderMap) {
        read_passed(Some(self.fields), fields);
    }
}

/// Checks what earlier hops have passed on unread, before it leaves the mesh. Ordinary fields become [`CheckedFields`].
/// If there is any other, all go into the map, and so through every rule for heads.
pub(crate) fn check_passed(head: &mut request::Parts) -> Result<(), MalformedHead> {
    let Some(fields) = head.extensions.remove::<PassedFields>() else { return Ok(()) };
    if !are_ordinary(&fields) {
        return fields.read_into(&mut head.headers);
    }
    head.extensions.insert(CheckedFields { fields, has_date: false });
    Ok(())
}

fn are_ordinary(passed: &PassedFields) -> bool {
    let (mut fields, mut cookies) = (passed.fields(), 0);
    let is_ordinary = |WireField { name, value, is_known, .. }: WireField<'_>| {
        cookies += usize::from(name == b"cookie");
        // Without a branch, so that it is vectorized.
        let is_text = value.iter().fold(true, |all, byte| all & (*byte >= b' ') & (*byte != 0x7f));
        is_text && if is_known { name != b"te" } else { is_ordinary_name(name) }
    };
    passed.bytes() <= UNREAD_BYTES_MAX
        && fields.by_ref().take(UNREAD_FIELDS_MAX).all(is_ordinary)
        && fields.is_exhausted()
        && cookies <= 1
}

/// A peer may spell out a name that has a number, too.
fn is_ordinary_name(name: &[u8]) -> bool {
    name.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && str::from_utf8(name).is_ok_and(|name| {
            !is_hop_by_hop(name) && !matches!(name, "" | "host" | "expect" | "content-length")
        })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_mux::{Connection, Role, Settings};
    use http::Request;
    use std::task::Poll;

    /// Sends the fields to a sidecar. On the way, `from` is overwritten with `to`, as a broken peer might.
    fn received(fields: &[(&str, &str)], (from, to): (&str, &str)) -> Option<request::Parts> {
        let [client, server] =
            [Role::Client, Role::Server].map(|role| Connection::new(role, Settings::default(), true));
        let sent = |end: &Connection| {
            let mut bytes = Vec::new();
            let write = end.write::<()>(|slices| {
                bytes.extend_from_slice(&slices[0]);
                Poll::Ready(Ok(slices[0].len()))
            });
            write.map(|_| bytes).unwrap()
        };
        client.receive(&sent(&server)).unwrap();
        let request =
            fields.iter().fold(Request::builder(), |all, (name, value)| all.header(*name, value.as_bytes()));
        let _stream = client.open(&request.body(()).unwrap().into_parts().0, true).unwrap();
        let mut bytes = sent(&client);
        let at = memchr::memmem::find(&bytes, from.as_bytes()).unwrap();
        bytes[at..at + to.len()].copy_from_slice(to.as_bytes());
        server.receive(&bytes).unwrap();
        let mut head = server.next_request().unwrap().head;
        check_passed(&mut head).ok().map(|()| head)
    }

    #[test]
    fn ordinary_fields_stay_out_of_the_map() {
        let long = "c".repeat(1000);
        let sent = [("accept", "*/*"), ("x-own", "gr\u{fc}n"), ("cookie", &long), ("x-empty", "")];
        let head = received(&sent, ("", "")).unwrap();
        let kept: Vec<_> =
            CheckedFields::of(&head.extensions).map(|field| (field.name, field.value)).collect();
        assert_eq!(kept, sent.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
        assert!(head.headers.is_empty());
    }

    #[test]
    fn fields_that_a_rule_applies_to_reach_the_map() {
        for name in [
            "te",
            "connection",
            "upgrade",
            "transfer-encoding",
            "expect",
            "content_length",
            "atoll_caller",
            "cookie",
        ] {
            let head = received(&[("cookie", "a=1"), (name, "1")], ("", "")).unwrap();
            assert_eq!((head.headers.len(), CheckedFields::of(&head.extensions).count()), (2, 0), "{name}");
        }
        for name in ["content-length", "Content-Length"] {
            let head = received(&[("xxxxxxxxxxxxxx", "1")], ("xxx", name)).unwrap();
            assert_eq!(head.headers[header::CONTENT_LENGTH], "1");
        }
        assert_eq!(received(&[("accept", "a"); 65], ("", "")).unwrap().headers.len(), 65);
    }

    #[test]
    fn fields_that_would_change_an_http1_head_are_refused() {
        for change in [
            ("value", "a\r\nb:"),
            ("value", "a\nb"),
            ("value", "\0"),
            ("name", "a\r\nb"),
            ("name", "a: b"),
            ("name", "host"),
            ("x-other", "atoll-a"),
            ("\x05value", "\x7f"),
        ] {
            assert!(received(&[("x-other", "1"), ("name", "value")], change).is_none(), "{change:?}");
        }
    }

    #[test]
    fn a_response_with_fields_that_the_edge_sets_needs_a_map() {
        let encodes = |name: &str| {
            CheckedFields::of_response(&HeaderMap::from_iter([(name.parse().unwrap(), 1.into())])).is_some()
        };
        assert!(encodes("etag") && encodes("x-own"));
        for name in ["alt-svc", "cache-status", "x-request-id", "atoll-edge", "content-length", "trailer"] {
            assert!(!encodes(name), "{name}");
        }
    }
}
