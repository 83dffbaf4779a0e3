//! Turns the fields of an HTTP/3 request into its head, and completes that of its response (RFC 9114, section 4.3).

use super::qpack::{FIELDS_EXPECTED, Field};
use crate::http::body::Body;
use crate::http::headers::{CheckedFields, read_passed, ready_for_http2};
use crate::http::server::date::today;
use crate::http::upgrade;
use atoll_head::{Target, field};
use http::header::{CONTENT_LENGTH, DATE, HOST, HeaderMap, HeaderValue, TE};
use http::uri::{Authority, Scheme};
use http::{Method, Request, Response, Uri, Version, request};
use http_body::Body as _;

/// A request that violates the rules for messages.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MalformedRequest;

#[derive(Default)]
struct Pseudo {
    method: Option<Method>,
    scheme: Option<Scheme>,
    authority: Option<Authority>,
    path: Option<Target>,
    protocol: Option<HeaderValue>,
}

impl Pseudo {
    fn set(&mut self, field: &Field) -> Result<(), MalformedRequest> {
        fn once<T, E>(place: &mut Option<T>, value: Result<T, E>) -> Result<(), MalformedRequest> {
            let value = value.map_err(|_| MalformedRequest)?;
            if place.replace(value).is_some() { Err(MalformedRequest) } else { Ok(()) }
        }
        let value = &field.value[..];
        match &field.name[..] {
            b":method" => once(&mut self.method, Method::from_bytes(value)),
            b":scheme" => once(&mut self.scheme, Scheme::try_from(value)),
            b":authority" => once(&mut self.authority, Authority::try_from(value)),
            b":path" => once(&mut self.path, Target::parse(value).ok_or(MalformedRequest)),
            b":protocol" => once(&mut self.protocol, HeaderValue::from_bytes(value)),
            _ => Err(MalformedRequest),
        }
    }
}

/// Builds the head of a request.
pub(super) fn request_head(fields: &[Field]) -> Result<request::Parts, MalformedRequest> {
    let regular = fields.iter().position(|field| !field.name.starts_with(b":")).unwrap_or(fields.len());
    let (first, rest) = fields.split_at(regular);
    let mut pseudo = Pseudo::default();
    first.iter().try_for_each(|field| pseudo.set(field))?;
    let mut head = Request::new(()).into_parts().0;
    head.version = Version::HTTP_3;
    head.headers = headers(rest)?;
    head.method = pseudo.method.ok_or(MalformedRequest)?;
    let is_connect = head.method == Method::CONNECT;
    match pseudo.protocol {
        // An extended CONNECT (RFC 9220): the GET that an HTTP/1.1 client would have sent.
        Some(protocol) if is_connect => {
            head.method = Method::GET;
            head.extensions.insert(upgrade::named(protocol.as_bytes()).ok_or(MalformedRequest)?);
        }
        Some(_) => return Err(MalformedRequest),
        None if is_connect => {
            let authority = pseudo.authority.ok_or(MalformedRequest)?;
            head.uri = Uri::builder().authority(authority).build().map_err(|_| MalformedRequest)?;
            return Ok(head);
        }
        None => {}
    }
    let (scheme, Target { escaped: path, written }) =
        pseudo.scheme.zip(pseudo.path).ok_or(MalformedRequest)?;
    if let Some(written) = written {
        head.extensions.insert(written);
    }
    head.uri = match pseudo.authority {
        // `OPTIONS *` has no URI with an authority.
        Some(authority) if path.as_str() == "*" => {
            if !head.headers.contains_key(HOST) {
                let host = HeaderValue::from_str(authority.as_str()).map_err(|_| MalformedRequest)?;
                head.headers.insert(HOST, host);
            }
            Uri::from(path)
        }
        Some(authority) => {
            let uri = Uri::builder().scheme(scheme).authority(authority).path_and_query(path);
            uri.build().map_err(|_| MalformedRequest)?
        }
        None => Uri::from(path),
    };
    Ok(head)
}

/// Checks the fields of a request, or its trailers.
pub(super) fn headers(fields: &[Field]) -> Result<HeaderMap, MalformedRequest> {
    let mut headers = HeaderMap::with_capacity(fields.len().max(FIELDS_EXPECTED));
    for Field { name, value } in fields {
        // Also refuses pseudo-fields that come late.
        let name = field::lowercase_name(name).ok_or(MalformedRequest)?;
        let value = HeaderValue::from_maybe_shared(value.slice_ref(field::trim(value)))
            .map_err(|_| MalformedRequest)?;
        let is_forbidden = name == TE && value != "trailers";
        if is_forbidden || headers.try_append(name, value).is_err() {
            return Err(MalformedRequest);
        }
    }
    Ok(headers)
}

/// Returns the declared length of the body.
pub(super) fn content_length(headers: &HeaderMap) -> Result<Option<u64>, MalformedRequest> {
    let mut lengths = headers.get_all(CONTENT_LENGTH).iter();
    let Some(length) = lengths.next() else { return Ok(None) };
    field::content_length(length.as_bytes())
        .filter(|_| lengths.next().is_none())
        .map(Some)
        .ok_or(MalformedRequest)
}

/// Adds the date and the length that a response should state, and removes the fields that HTTP/3 forbids.
pub(super) fn complete(head: &mut Response<()>, body: &Body) {
    let passed = head.extensions_mut().remove();
    let has_date = CheckedFields::have_date(head.extensions());
    let fields = head.headers_mut();
    read_passed(passed, fields);
    ready_for_http2(fields);
    if !has_date {
        fields.entry(DATE).or_insert_with(|| today(HeaderValue::clone));
    }
    if let Some(length) = body.size_hint().exact().filter(|_| !body.is_end_stream()) {
        fields.entry(CONTENT_LENGTH).or_insert_with(|| HeaderValue::from(length));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use bytes::Bytes;

    fn head(fields: &[(&'static str, &'static str)]) -> Result<request::Parts, MalformedRequest> {
        let field = |(name, value): &(&'static str, &'static str)| Field {
            name: Bytes::from_static(name.as_bytes()),
            value: Bytes::from_static(value.as_bytes()),
        };
        request_head(&fields.iter().map(field).collect::<Vec<_>>())
    }

    const GET: [(&str, &str); 4] =
        [(":method", "GET"), (":scheme", "https"), (":authority", "a.example"), (":path", "/x?y")];

    #[test]
    fn requests_get_their_head() {
        let got = head(&[&GET[..], &[("accept", "*/*")]].concat()).unwrap();
        assert_eq!(got.uri, "https://a.example/x?y");
        assert_eq!(got.headers["accept"], "*/*");
        let socket = [&[(":method", "CONNECT"), (":protocol", "websocket")], &GET[1..]].concat();
        let got = head(&socket).unwrap();
        assert_eq!(got.method, Method::GET);
        assert_eq!(got.extensions.get::<upgrade::Upgrade>().unwrap().0, "websocket");
        let all = head(&[(":method", "OPTIONS"), (":scheme", "https"), (":authority", "a"), (":path", "*")])
            .unwrap();
        assert_eq!(all.uri, "*");
        assert_eq!(all.headers["host"], "a");
    }

    #[test]
    fn malformed_requests_are_refused() {
        let with = |more: &[(&'static str, &'static str)]| head(&[&GET[..], more].concat()).unwrap_err();
        for more in [
            (":method", "GET"),
            (":path", "/"),
            (":status", "200"),
            (":protocol", "websocket"),
            ("Accept", "*/*"),
            ("connection", "close"),
            ("transfer-encoding", "chunked"),
            ("te", "gzip"),
            ("a b", "x"),
            ("a\"b", "x"),
            ("x", "a\r\nb"),
        ] {
            assert_eq!(with(&[more]), MalformedRequest, "{more:?}");
        }
        assert_eq!(with(&[("accept", "*/*"), (":path", "/")]), MalformedRequest, "late");
        for fields in [
            &[][..],
            &GET[1..],
            &GET[..3],
            &[GET[0], GET[2], GET[3]],
            &[GET[0], GET[1], GET[2], (":path", "?a")],
        ] {
            assert!(head(fields).is_err(), "{fields:?}");
        }
    }
}
