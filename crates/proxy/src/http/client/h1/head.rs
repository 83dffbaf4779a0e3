//! The heads of HTTP/1.1 messages: writes requests, and reads responses as programs write them.

#[cfg(any(test, feature = "fuzz"))]
mod fuzzing;

use crate::http::heads::FIELDS_MAX;
use crate::http::http1::{Length, Sink as _, content_length, has_token, read_fields};
use atoll_head::{ReasonPhrase, WrittenTarget};
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, TRANSFER_ENCODING};
use http::{Method, Response, StatusCode, Version, request};
use httparse::{EMPTY_HEADER, Header, ParserConfig, Status};

/// Most responses have fewer fields. Room for them costs nothing.
const FIELDS_USUAL: usize = 64;
/// Room for the fields that a sidecar adds.
const FIELDS_ADDED: usize = 4;

/// Writes a request's head. `exact` is the length of its body, if that is known; `None` without a body, too.
pub(super) fn write_request(
    out: &mut Vec<u8>,
    head: &request::Parts,
    has_body: bool,
    exact: Option<u64>,
) -> Length {
    out.extend_from_slice(head.method.as_str().as_bytes());
    out.push(b' ');
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    match head.extensions.get::<WrittenTarget>() {
        None => out.extend_from_slice(target.as_bytes()),
        Some(written) => out.extend(written.restore(target).concat()),
    }
    out.extend_from_slice(b" HTTP/1.1\r\n");
    let stated = head.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    // First, as RFC 9112 advises: some programs look no further.
    if let Some(host) = head.headers.get(HOST) {
        out.push_field(&HOST, host.as_bytes());
    }
    for (name, value) in &head.headers {
        if *name != HOST && *name != TRANSFER_ENCODING {
            out.push_field(name, value.as_bytes());
        }
    }
    out.push_checked(&head.extensions);
    let length = match stated.or(exact) {
        _ if !has_body => Length::Known(stated.unwrap_or(0)),
        Some(length) => Length::Known(length),
        None => Length::Chunked,
    };
    match length {
        Length::Known(length) if has_body && stated.is_none() => {
            out.push_field(&CONTENT_LENGTH, itoa::Buffer::new().format(length).as_bytes());
        }
        Length::Chunked => out.push_field(&TRANSFER_ENCODING, b"chunked"),
        Length::Known(_) | Length::UntilClose => {}
    }
    out.extend_from_slice(b"\r\n");
    length
}

/// A response's head, and what it says about the rest.
#[derive(Debug)]
pub(super) struct ResponseHead {
    pub(super) head: Response<()>,
    pub(super) length: Length,
    /// Whether the server takes another request on this connection.
    pub(super) keeps_alive: bool,
}

/// A response that is not valid HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct InvalidResponse(&'static str);

/// Takes a response's head from the start of `read`, once it is there as a whole.
pub(super) fn read_response(
    read: &mut Bytes,
    method: &Method,
) -> Result<Option<ResponseHead>, InvalidResponse> {
    let mut few = [EMPTY_HEADER; FIELDS_USUAL];
    let parsed = match parse(read, &mut few) {
        Err(httparse::Error::TooManyHeaders) => parse(read, &mut vec![EMPTY_HEADER; FIELDS_MAX]),
        parsed => parsed,
    };
    let parsed = parsed.map_err(|_error| InvalidResponse("the response's head is not valid HTTP"))?;
    let Some((bytes, is_http_10, head)) = parsed else { return Ok(None) };
    let _head = read.split_to(bytes);
    let length = length_of(&head, method, is_http_10)?;
    let keeps_alive = length != Length::UntilClose && keeps_alive(head.headers(), is_http_10);
    Ok(Some(ResponseHead { head, length, keeps_alive }))
}

/// Returns the head with its length, and whether it is of HTTP/1.0.
fn parse<'r>(
    read: &'r Bytes,
    fields: &mut [Header<'r>],
) -> Result<Option<(usize, bool, Response<()>)>, httparse::Error> {
    let mut config = ParserConfig::default();
    // What some programs write, and other proxies accept or drop: values over several lines, and lines that are not fields.
    config
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true);
    let mut parsed = httparse::Response::new(fields);
    let Status::Complete(bytes) = config.parse_response(&mut parsed, read)? else { return Ok(None) };
    let mut head = Response::new(());
    *head.status_mut() =
        StatusCode::from_u16(parsed.code.unwrap_or(0)).map_err(|_| httparse::Error::Status)?;
    *head.version_mut() = Version::HTTP_11;
    if let Some(phrase) = ReasonPhrase::new(head.status(), parsed.reason.unwrap_or_default().as_bytes()) {
        head.extensions_mut().insert(phrase);
    }
    head.headers_mut().reserve(parsed.headers.len() + FIELDS_ADDED);
    read_fields(read, parsed.headers, head.headers_mut());
    Ok(Some((bytes, parsed.version == Some(0), head)))
}

/// The length of a response's content (RFC 9112, section 6.3).
fn length_of(head: &Response<()>, method: &Method, is_http_10: bool) -> Result<Length, InvalidResponse> {
    let (status, fields) = (head.status(), head.headers());
    if *method == Method::HEAD
        || status.is_informational()
        || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
    {
        return Ok(Length::Known(0));
    }
    if fields.contains_key(TRANSFER_ENCODING) {
        return if is_http_10 {
            Err(InvalidResponse("a response of HTTP/1.0 has a transfer coding"))
        } else {
            coded_length(fields)
        };
    }
    let mut stated = None;
    let lengths =
        fields.get_all(CONTENT_LENGTH).iter().flat_map(|value| value.as_bytes().split(|b| *b == b','));
    for length in lengths.map(<[u8]>::trim_ascii) {
        let length =
            content_length(length).ok_or(InvalidResponse("the response's Content-Length is not a number"))?;
        if stated.replace(length).is_some_and(|other| other != length) {
            return Err(InvalidResponse("the response has two lengths"));
        }
    }
    Ok(stated.map_or(Length::UntilClose, Length::Known))
}

/// A transfer coding ends at this hop, which undoes only `chunked`, and has offered no other (RFC 9112, section 7.4). With
/// `gzip`, the client would get compressed bytes and nothing that says so.
fn coded_length(fields: &HeaderMap) -> Result<Length, InvalidResponse> {
    let codings =
        fields.get_all(TRANSFER_ENCODING).iter().flat_map(|value| value.as_bytes().split(|b| *b == b','));
    codings.map(<[u8]>::trim_ascii).try_fold(Length::UntilClose, |length, coding| {
        if coding.eq_ignore_ascii_case(b"chunked") {
            Ok(Length::Chunked)
        } else if coding.is_empty() || coding.eq_ignore_ascii_case(b"identity") {
            Ok(length)
        } else {
            Err(InvalidResponse("the response has a transfer coding besides `chunked`; use Content-Encoding"))
        }
    })
}

fn keeps_alive(fields: &HeaderMap, is_http_10: bool) -> bool {
    let says = |token| fields.get_all(CONNECTION).iter().any(|value| has_token(value.as_bytes(), token));
    if is_http_10 { says("keep-alive") } else { !says("close") }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use http::Request;

    fn read(text: &str, method: &Method) -> Result<Option<(Length, bool, Bytes)>, InvalidResponse> {
        let mut bytes = Bytes::copy_from_slice(text.as_bytes());
        let answer = read_response(&mut bytes, method)?;
        Ok(answer.map(|answer| (answer.length, answer.keeps_alive, bytes)))
    }

    #[test]
    fn the_length_follows_the_standard() {
        use Length::{Chunked, Known, UntilClose};
        for (fields, length, keeps_alive) in [
            ("1.1 200 OK\r\nContent-Length: 3", Known(3), true),
            ("1.1 200 OK\r\nContent-Length: 3, 3", Known(3), true),
            ("1.1 200 OK\r\nContent-Length: 3\r\nConnection: x, Close", Known(3), false),
            ("1.1 200 OK\r\nContent-Length: 3\r\nTransfer-Encoding: Chunked", Chunked, true),
            ("1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked", Chunked, true),
            ("1.1 200 OK\r\nTransfer-Encoding: identity", UntilClose, false),
            ("1.1 200 OK", UntilClose, false),
            ("1.1 204 No Content", Known(0), true),
            ("1.1 304 Not Modified\r\nContent-Length: 9", Known(0), true),
            ("1.1 103 Early Hints", Known(0), true),
            ("1.0 200 OK\r\nContent-Length: 3", Known(3), false),
            ("1.0 200 OK\r\nContent-Length: 3\r\nConnection: keep-alive", Known(3), true),
        ] {
            let text = format!("HTTP/{fields}\r\n\r\nabc");
            let expected = Some((length, keeps_alive, Bytes::from_static(b"abc")));
            assert_eq!(read(&text, &Method::GET), Ok(expected), "{fields}");
            assert_eq!(read(&text[..text.len() - 4], &Method::GET), Ok(None), "{fields}");
        }
        assert_eq!(
            read("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n", &Method::HEAD).unwrap().unwrap().0,
            Known(0)
        );
        for fields in [
            "1.1 200 OK\r\nContent-Length: 3\r\nContent-Length: 4",
            "1.1 200 OK\r\nContent-Length: +3",
            "1.1 200 OK\r\nContent-Length:",
            "1.0 200 OK\r\nTransfer-Encoding: chunked",
            "1.1 200 OK\r\nTransfer-Encoding: gzip, chunked",
            "1.1 200 OK\r\nTransfer-Encoding: gzip",
            "9 200 OK",
        ] {
            assert!(read(&format!("HTTP/{fields}\r\n\r\n"), &Method::GET).is_err(), "{fields}");
        }
    }

    #[test]
    fn many_fields_are_read() {
        let fields: String = (0..1500).map(|n| format!("x-{n}: {n}\r\n")).collect();
        let mut bytes = Bytes::from(format!("HTTP/1.1 200 OK\r\n{fields}\r\n"));
        let answer = read_response(&mut bytes, &Method::GET).unwrap().unwrap();
        assert_eq!(answer.head.headers().len(), 1500);
        assert_eq!(answer.head.headers()["x-1499"], "1499");
    }

    #[test]
    fn requests_say_how_long_they_are() {
        for (stated, has_body, exact, length, said) in [
            (None, false, None, Length::Known(0), ""),
            (Some("0"), false, None, Length::Known(0), "content-length: 0\r\n"),
            (None, true, Some(5), Length::Known(5), "content-length: 5\r\n"),
            (Some("5"), true, None, Length::Known(5), "content-length: 5\r\n"),
            (None, true, None, Length::Chunked, "transfer-encoding: chunked\r\n"),
        ] {
            let mut request = Request::post("/a?b").header("host", "h");
            if let Some(stated) = stated {
                request = request.header("content-length", stated);
            }
            let (head, ()) = request.body(()).unwrap().into_parts();
            let mut out = Vec::new();
            assert_eq!(write_request(&mut out, &head, has_body, exact), length);
            assert_eq!(
                String::from_utf8(out).unwrap(),
                format!("POST /a?b HTTP/1.1\r\nhost: h\r\n{said}\r\n")
            );
        }
    }
}
