//! Checks one head, and finds where its content ends. Pure functions.

use super::HeadLimits;
use crate::heads::FIELDS_MAX;
use atoll_model::Reason;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, Uri, Version, request};
use percent_encoding::percent_encode_byte;

/// Length of the content after a head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    /// This many bytes.
    Sized(u64),
    Chunked,
    /// None; the client asks to switch protocols, so that the next bytes may belong to another one.
    Upgrade,
}

/// A refused head.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::server) struct Refused {
    pub(in crate::server) reason: Reason,
    /// The head, as far as it was read.
    text: Vec<u8>,
}

/// Fields that the answer and the log of a refused request need.
const TOLD: [HeaderName; 4] = [header::HOST, header::ACCEPT, header::USER_AGENT, header::CONTENT_TYPE];
/// Most requests have no more fields than this.
const FEW: usize = 48;

/// Most fields that hyper takes by default.
const HYPER_FIELDS_MAX: usize = 100;
/// The fields of a request that hyper's server acts on.
const FOR_HYPER: [HeaderName; 6] = [
    header::CONTENT_LENGTH,
    header::TRANSFER_ENCODING,
    header::CONNECTION,
    header::EXPECT,
    header::UPGRADE,
    header::TE,
];

/// Finds the end of the head that `bytes` begin with. Searches from `from`: the caller has searched what is before.
pub(super) fn end(bytes: &[u8], from: usize) -> Option<usize> {
    let mut at = from;
    while let Some(found) = bytes.get(at..)?.iter().position(|byte| *byte == b'\n') {
        at += found + 1;
        match &bytes[at..] {
            [b'\n', ..] => return Some(at + 1),
            [b'\r', b'\n', ..] => return Some(at + 2),
            _ => {}
        }
    }
    None
}

/// Escapes those characters of the target that our own types refuse; `None` if there are none. Tools and old browsers
/// send some characters without the escape that they need (`?q="a"`, `/a<b>`, bytes that are not UTF-8).
pub(super) fn escaped(head: &[u8]) -> Option<Vec<u8>> {
    let start = head.iter().position(|byte| *byte == b' ')? + 1;
    let length = head[start..].iter().position(|byte| matches!(byte, b' ' | b'\r' | b'\n'))?;
    let (target, rest) = head[start..].split_at(length);
    let is_text = std::str::from_utf8(target).is_ok();
    let needs_escape = |byte: &u8| matches!(byte, b'"' | b'<' | b'>' | b'`') || (*byte >= 0x80 && !is_text);
    if !target.iter().any(needs_escape) {
        return None;
    }
    let mut escaped = head[..start].to_vec();
    for byte in target {
        if needs_escape(byte) {
            escaped.extend_from_slice(percent_encode_byte(*byte).as_bytes());
        } else {
            escaped.push(*byte);
        }
    }
    escaped.extend_from_slice(rest);
    Some(escaped)
}

/// Takes most fields out of a head that was accepted and has too many for hyper; `None` if it has not. The head keeps those
/// that hyper acts on. With a higher limit, hyper would prepare room for that many fields at each request.
pub(super) fn shortened(head: &[u8]) -> Option<(Vec<u8>, HeaderMap)> {
    let lines = || head.trim_ascii_start().split_inclusive(|byte| *byte == b'\n');
    // The shortest field has four bytes.
    if head.len() < 4 * HYPER_FIELDS_MAX || lines().count() <= HYPER_FIELDS_MAX {
        return None;
    }
    let (mut short, mut fields) = (lines().next()?.to_vec(), HeaderMap::new());
    for line in lines().skip(1) {
        let field = line.iter().position(|byte| *byte == b':').and_then(|colon| {
            let name =
                HeaderName::from_bytes(&line[..colon]).ok().filter(|name| !FOR_HYPER.contains(name))?;
            Some((name, HeaderValue::from_bytes(line[colon + 1..].trim_ascii()).ok()?))
        });
        match field {
            Some((name, value)) => _ = fields.append(name, value),
            None => short.extend_from_slice(line),
        }
    }
    Some((short, fields))
}

/// Checks a complete head, and returns the length of its content.
pub(super) fn read(head: &[u8], limits: HeadLimits) -> Result<Content, Reason> {
    // Some clients send an empty line after the content of a POST. One is tolerated (RFC 9112, section 2.2).
    let head = head.strip_prefix(b"\r\n").unwrap_or(head);
    let has_bare_lf =
        head.iter().enumerate().any(|(at, byte)| *byte == b'\n' && (at == 0 || head[at - 1] != b'\r'));
    if has_bare_lf || head.starts_with(b"\r\n") {
        return Err(Reason::BadRequest);
    }
    let mut few = [httparse::EMPTY_HEADER; FEW];
    let mut request = httparse::Request::new(&mut few);
    match request.parse(head) {
        Err(httparse::Error::TooManyHeaders) => {}
        parsed => return judge(&request, parsed, limits),
    }
    let mut many = vec![httparse::EMPTY_HEADER; FIELDS_MAX];
    let mut request = httparse::Request::new(&mut many);
    match request.parse(head) {
        Err(httparse::Error::TooManyHeaders) => Err(Reason::HeadTooLarge),
        parsed => judge(&request, parsed, limits),
    }
}

fn judge(
    request: &httparse::Request<'_, '_>,
    parsed: Result<httparse::Status<usize>, httparse::Error>,
    limits: HeadLimits,
) -> Result<Content, Reason> {
    let (Ok(httparse::Status::Complete(_)), Some(method), Some(target)) =
        (parsed, request.method, request.path)
    else {
        return Err(Reason::BadRequest);
    };
    if target.len() > super::super::URI_BYTES_MAX {
        return Err(Reason::UriTooLong);
    }
    if Method::from_bytes(method.as_bytes()).is_err() || Uri::try_from(target).is_err() {
        return Err(Reason::BadRequest);
    }
    let size: usize = request.headers.iter().map(|field| field.name.len() + field.value.len() + 32).sum();
    if size > limits.fields {
        return Err(Reason::HeadTooLarge);
    }
    content(request.headers, request.version == Some(1))
}

/// Finds the length of the content (RFC 9112, section 6.3). Refuses what two readers could interpret differently.
fn content(fields: &[httparse::Header<'_>], is_http11: bool) -> Result<Content, Reason> {
    let (mut length, mut encodings, mut upgrades) = (None, 0, false);
    for field in fields {
        if field.name.eq_ignore_ascii_case("content-length") {
            let digits =
                std::str::from_utf8(field.value).ok().filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
            // hyper reserves the largest values for itself.
            let given: u64 = digits.and_then(|digits| digits.parse().ok()).ok_or(Reason::BadRequest)?;
            if given > u64::MAX - 2 || length.replace(given).is_some_and(|before| before != given) {
                return Err(Reason::BadRequest);
            }
        } else if field.name.eq_ignore_ascii_case("transfer-encoding") {
            encodings += 1;
            if !field.value.eq_ignore_ascii_case(b"chunked") {
                return Err(Reason::BadRequest);
            }
        } else if field.name.eq_ignore_ascii_case("upgrade") {
            upgrades = is_http11;
        }
    }
    match (encodings, length) {
        (0, None | Some(0)) if upgrades => Ok(Content::Upgrade),
        (0, length) => Ok(Content::Sized(length.unwrap_or(0))),
        (1, None) if is_http11 => Ok(Content::Chunked),
        _ => Err(Reason::BadRequest),
    }
}

impl Refused {
    pub(super) fn new(reason: Reason, text: &[u8]) -> Self {
        Self { reason, text: text.to_vec() }
    }

    /// Returns what hyper gets in place of this head.
    pub(super) fn substitute(&self) -> &'static [u8] {
        if self.text.starts_with(b"HEAD ") {
            b"HEAD / HTTP/1.1\r\nHost: refused\r\nConnection: close\r\n\r\n"
        } else {
            b"GET / HTTP/1.1\r\nHost: refused\r\nConnection: close\r\n\r\n"
        }
    }

    /// Returns what is readable of the head, for the answer and the log.
    pub(in crate::server) fn describe(&self) -> request::Parts {
        let mut head = Request::new(()).into_parts().0;
        let mut lines =
            self.text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
        let mut words = lines.next().unwrap_or_default().split(|byte| *byte == b' ');
        if let Some(method) = words.next().and_then(|word| Method::from_bytes(word).ok()) {
            head.method = method;
        }
        if let Some(target) = words.next().and_then(|word| Uri::try_from(word).ok()) {
            head.uri = target;
        }
        head.version = if words.next() == Some(b"HTTP/1.0") { Version::HTTP_10 } else { Version::HTTP_11 };
        for line in lines {
            let Some(colon) = line.iter().position(|byte| *byte == b':') else { continue };
            let name =
                TOLD.into_iter().find(|name| line[..colon].eq_ignore_ascii_case(name.as_str().as_bytes()));
            if let (Some(name), Ok(value)) = (name, HeaderValue::from_bytes(line[colon + 1..].trim_ascii())) {
                head.headers.entry(name).or_insert(value);
            }
        }
        head
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;

    const LIMITS: HeadLimits = HeadLimits { fields: 1000, within: Duration::from_secs(1) };

    #[test]
    fn content_is_as_long_as_every_reader_says() {
        for (fields, content) in [
            ("", Ok(Content::Sized(0))),
            ("Content-Length: 5\r\n", Ok(Content::Sized(5))),
            ("Content-Length: 5\r\ncontent-length: 5\r\n", Ok(Content::Sized(5))),
            ("Transfer-Encoding: Chunked\r\n", Ok(Content::Chunked)),
            ("Content-Length: 5\r\nContent-Length: 6\r\n", Err(Reason::BadRequest)),
            ("Content-Length: +5\r\n", Err(Reason::BadRequest)),
            ("Content-Length: \r\n", Err(Reason::BadRequest)),
            ("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n", Err(Reason::BadRequest)),
            ("Transfer-Encoding: gzip, chunked\r\n", Err(Reason::BadRequest)),
            ("Transfer-Encoding : chunked\r\n", Err(Reason::BadRequest)),
            ("A: b\n", Err(Reason::BadRequest)),
            (&format!("A: {}\r\n", "b".repeat(1000)), Err(Reason::HeadTooLarge)),
            (&"a:b\r\n".repeat(100), Err(Reason::HeadTooLarge)),
        ] {
            let head = format!("POST / HTTP/1.1\r\nHost: a\r\n{fields}\r\n");
            assert_eq!(end(head.as_bytes(), 0), Some(head.len()), "{fields}");
            assert_eq!(read(head.as_bytes(), LIMITS), content, "{fields}");
            assert_eq!(read(format!("\r\n{head}").as_bytes(), LIMITS), content, "{fields}");
        }
        assert_eq!(
            read(b"POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n", LIMITS),
            Err(Reason::BadRequest)
        );
        let long = format!("GET /{} HTTP/1.1\r\nHost: a\r\n\r\n", "a".repeat(9000));
        assert_eq!(read(long.as_bytes(), LIMITS), Err(Reason::UriTooLong));
    }

    #[test]
    fn targets_are_escaped_where_our_types_want_it() {
        for (target, wanted) in [
            (&b"/?q={\"a\":1}|x"[..], Some("/?q={%22a%22:1}|x")),
            (b"/a<b>`", Some("/a%3Cb%3E%60")),
            (b"/\xe4", Some("/%E4")),
            (b"/\xc3\xa4", None),
            (b"/a%20b|{c}?d=[e]", None),
        ] {
            let with = |target: &[u8]| [b"GET ", target, b" HTTP/1.1\r\nHost: \"\r\n\r\n"].concat();
            assert_eq!(escaped(&with(target)), wanted.map(|wanted| with(wanted.as_bytes())));
            let taken = escaped(&with(target)).unwrap_or_else(|| with(target));
            assert_eq!(read(&taken, LIMITS), Ok(Content::Sized(0)));
        }
    }

    #[test]
    fn a_refused_head_is_described_as_far_as_it_goes() {
        let text =
            b"\r\nPUT /x?y HTTP/1.0\r\nno colon\r\nHOST: a.b \r\nAccept: text/html\r\nHost: c\r\nX: \0\r\n";
        let head = Refused::new(Reason::BadRequest, text).describe();
        assert_eq!((head.method.as_str(), head.uri.path(), head.version), ("PUT", "/x", Version::HTTP_10));
        assert_eq!((&head.headers["host"], head.headers.len()), (&HeaderValue::from_static("a.b"), 2));
    }

    proptest! {
        #[test]
        fn nothing_makes_it_panic(text in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _either = read(&text, LIMITS);
            let _head = Refused::new(Reason::BadRequest, &text).describe();
            let _maybe = escaped(&text);
            if let Some(end) = end(&text, 0) {
                prop_assert!(text[..end].ends_with(b"\n"));
            }
        }
    }
}
