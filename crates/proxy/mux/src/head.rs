//! The heads of messages. What hops decide by stands in front; a hop can pass the rest on without reading it.

use crate::names::{is_for_hops, name_of, number_of, text_of};
use atoll_head::{ReasonPhrase, WrittenTarget};
use bytes::{Bytes, BytesMut};
use http::header::{HOST, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, Response, StatusCode, Uri, Version, request};
use std::ops::Range;

/// Marks a value that no table may keep (RFC 7541, section 7.1.3). The other bits are the number of the name.
const SENSITIVE: u8 = 0x80;
/// Lengths below this take one byte, others three.
const SHORT: usize = 0x80;
/// Largest length.
const LENGTH_MAX: usize = 0x7f_ffff;

/// Carries what the first line of HTTP/1.1 says beyond the head: a request's [`WrittenTarget`], or a response's
/// [`ReasonPhrase`]. Older hops remove it, like every field of the platform that they don't know.
static VERBATIM: HeaderName = HeaderName::from_static("atoll-verbatim");

const METHODS: [Method; 7] =
    [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::DELETE, Method::OPTIONS, Method::PATCH];

/// A head that can't be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a message's head can't be read")]
pub struct MalformedHead;

/// Fields that a hop passes on as it got them: an extension of requests and responses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PassedFields(Bytes);

/// One of [`PassedFields`]. Nothing about it is checked but its length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WireField<'f> {
    /// The name, in lower case unless the sender is broken.
    pub name: &'f [u8],
    /// May have any bytes, also line breaks.
    pub value: &'f [u8],
    /// Whether no table may keep it.
    pub is_sensitive: bool,
    /// Whether the name was sent as a number, and so is a valid one.
    pub is_known: bool,
}

/// Iterates over [`PassedFields`]. Ends before a field that is malformed, or for hops.
#[derive(Debug, Clone, Default)]
pub struct WireFields<'f>(&'f [u8]);

impl WireFields<'_> {
    /// Whether all fields were read.
    #[must_use]
    pub const fn is_exhausted(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'f> Iterator for WireFields<'f> {
    type Item = WireField<'f>;

    #[inline]
    fn next(&mut self) -> Option<WireField<'f>> {
        let (first, rest) = self.0.split_first()?;
        let number = first & !SENSITIVE;
        let (name, rest) = if number == 0 { split_text(rest)? } else { (text_of(number)?.as_bytes(), rest) };
        let (value, rest) = split_text(rest).filter(|_| !is_for_hops(number, name))?;
        self.0 = rest;
        Some(WireField { name, value, is_sensitive: first & SENSITIVE != 0, is_known: number != 0 })
    }
}

#[inline]
fn split_text(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match *bytes {
        [length, ref rest @ ..] if usize::from(length) < SHORT => rest.split_at_checked(length.into()),
        [high, middle, low, ref rest @ ..] => {
            rest.split_at_checked(u32::from_be_bytes([0, high & 0x7f, middle, low]) as usize)
        }
        _ => None,
    }
}

impl PassedFields {
    /// Puts fields into wire form. `None` if one of them is for hops.
    pub fn encode<'f>(fields: impl IntoIterator<Item = (&'f HeaderName, &'f HeaderValue)>) -> Option<Self> {
        let mut out = BytesMut::new();
        for (name, value) in fields {
            let number = number_of(name.as_str());
            if is_for_hops(number, name.as_ref()) || *name == HOST {
                return None;
            }
            write_field(&mut out, number, name, value);
        }
        Some(Self(Bytes::copy_from_slice(&out)))
    }

    /// The fields, without a copy.
    #[must_use]
    #[inline]
    pub fn fields(&self) -> WireFields<'_> {
        WireFields(&self.0)
    }

    /// Their length in wire form.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Adds the fields to others.
    ///
    /// # Errors
    /// When they can't be read.
    pub fn read_into(self, fields: &mut HeaderMap) -> Result<(), MalformedHead> {
        let mut rest = HeadCursor::new(self.0);
        while !rest.left.is_empty() {
            rest.field(fields, false)?;
        }
        Ok(())
    }
}

/// Fields that take the place of a head's own ones with these names.
pub type AddedFields<'f> = &'f [Option<(HeaderName, HeaderValue)>];

/// A response without its body.
pub type ResponseHead = Response<()>;

/// Writes heads.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    /// The fields that hops need not read.
    rest: BytesMut,
}

impl Writer {
    /// Writes a request whose authority is in `Host` or in its URI.
    pub(crate) fn request(&mut self, out: &mut BytesMut, head: &request::Parts, added: AddedFields<'_>) {
        match METHODS.iter().position(|method| *method == head.method) {
            Some(known) => out.extend_from_slice(&[u8::try_from(known + 1).unwrap_or(0)]),
            None => {
                out.extend_from_slice(&[0]);
                write_text(out, head.method.as_str().as_bytes());
            }
        }
        let host = head.headers.get(HOST).map(HeaderValue::as_bytes);
        let authority = || head.uri.authority().map_or(&b""[..], |authority| authority.as_str().as_bytes());
        write_text(out, host.unwrap_or_else(authority));
        write_text(out, head.uri.path_and_query().map_or(&b"/"[..], |target| target.as_str().as_bytes()));
        let added = added.iter().flatten().map(|(name, value)| (name, value));
        let replaces = added.clone().any(|(name, _)| head.headers.contains_key(name));
        let own =
            head.headers.iter().filter(|(own, _)| !replaces || added.clone().all(|(name, _)| name != *own));
        let verbatim = head.extensions.get().map(|WrittenTarget(written)| written);
        self.fields_with(out, verbatim, own.chain(added.clone()), head.extensions.get());
    }

    pub(crate) fn response<B>(&mut self, out: &mut BytesMut, head: &Response<B>) {
        out.extend_from_slice(&head.status().as_u16().to_be_bytes());
        let verbatim =
            head.extensions().get::<ReasonPhrase>().and_then(|phrase| phrase.text_for(head.status()));
        self.fields_with(out, verbatim, head.headers(), head.extensions().get());
    }

    pub(crate) fn fields<'f>(
        &mut self,
        out: &mut BytesMut,
        fields: impl IntoIterator<Item = (&'f HeaderName, &'f HeaderValue)>,
        passed: Option<&PassedFields>,
    ) {
        self.fields_with(out, None, fields, passed);
    }

    fn fields_with<'f>(
        &mut self,
        out: &mut BytesMut,
        verbatim: Option<&HeaderValue>,
        fields: impl IntoIterator<Item = (&'f HeaderName, &'f HeaderValue)>,
        passed: Option<&PassedFields>,
    ) {
        // Three bytes for the length of the first part, which is known at its end.
        let start = out.len();
        out.extend_from_slice(&[0; 3]);
        if let Some(verbatim) = verbatim {
            write_field(out, 0, &VERBATIM, verbatim);
        }
        self.rest.clear();
        for (name, value) in fields {
            let number = number_of(name.as_str());
            if is_for_hops(number, name.as_ref()) {
                write_field(out, number, name, value);
            } else if *name != HOST {
                write_field(&mut self.rest, number, name, value);
            }
        }
        let length = long(out.len() - start - 3);
        out[start..start + 3].copy_from_slice(&length);
        out.extend_from_slice(&self.rest);
        if let Some(PassedFields(passed)) = passed {
            out.extend_from_slice(passed);
        }
    }
}

#[inline]
fn write_field(out: &mut BytesMut, number: u8, name: &HeaderName, value: &HeaderValue) {
    let sensitive = if value.is_sensitive() { SENSITIVE } else { 0 };
    if number != 0 && value.len() < SHORT {
        out.extend_from_slice(&[number | sensitive, value.len() as u8]);
        return out.extend_from_slice(value.as_bytes());
    }
    out.extend_from_slice(&[number | sensitive]);
    if number == 0 {
        write_text(out, name.as_str().as_bytes());
    }
    write_text(out, value.as_bytes());
}

/// Longer texts don't occur: heads have limits.
fn write_text(out: &mut BytesMut, text: &[u8]) {
    if text.len() < SHORT {
        out.extend_from_slice(&[u8::try_from(text.len()).unwrap_or(0)]);
    } else {
        out.extend_from_slice(&long(text.len()));
    }
    out.extend_from_slice(text);
}

fn long(length: usize) -> [u8; 3] {
    let [_, high, middle, low] = u32::try_from(length.min(LENGTH_MAX)).unwrap_or(0).to_be_bytes();
    [high | 0x80, middle, low]
}

/// Reads a request: its URI is the path and query alone, and its authority is in `Host`. If `passes`, the fields that are
/// not for hops become its [`PassedFields`].
pub(crate) fn read_request(head: Bytes, passes: bool) -> Result<request::Parts, MalformedHead> {
    let mut rest = HeadCursor::new(head);
    let method = match rest.byte()? {
        0 => {
            let method = rest.text()?;
            Method::from_bytes(&rest.head[method]).map_err(|_| MalformedHead)?
        }
        known => METHODS.get(usize::from(known) - 1).cloned().ok_or(MalformedHead)?,
    };
    let authority = rest.text()?;
    let target = rest.text()?;
    let (mut request, ()) = Request::new(()).into_parts();
    request.method = method;
    request.version = Version::HTTP_2;
    request.uri = Uri::from_maybe_shared(rest.head.slice(target)).map_err(|_| MalformedHead)?;
    let passed = rest.fields(&mut request.headers, passes)?;
    if !authority.is_empty() {
        let host = HeaderValue::from_maybe_shared(rest.head.slice(authority)).map_err(|_| MalformedHead)?;
        request.headers.insert(HOST, host);
    }
    if let Some(passed) = passed {
        request.extensions.insert(passed);
    }
    if let Some(written) = rest.verbatim {
        request.extensions.insert(WrittenTarget(written));
    }
    Ok(request)
}

/// Reads a response, as [`read_request`] reads a request.
pub(crate) fn read_response(head: Bytes, passes: bool) -> Result<ResponseHead, MalformedHead> {
    let mut rest = HeadCursor::new(head);
    let status = u16::from_be_bytes([rest.byte()?, rest.byte()?]);
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::from_u16(status).map_err(|_| MalformedHead)?;
    *response.version_mut() = Version::HTTP_2;
    if let Some(passed) = rest.fields(response.headers_mut(), passes)? {
        response.extensions_mut().insert(passed);
    }
    if let Some(phrase) = rest.verbatim.and_then(|text| ReasonPhrase::new(response.status(), text.as_bytes()))
    {
        response.extensions_mut().insert(phrase);
    }
    Ok(response)
}

/// Reads trailers.
pub(crate) fn read_trailers(trailers: Bytes) -> Result<HeaderMap, MalformedHead> {
    let mut fields = HeaderMap::new();
    HeadCursor::new(trailers).fields(&mut fields, false)?;
    Ok(fields)
}

/// What is left of a head.
struct HeadCursor {
    head: Bytes,
    left: Range<usize>,
    /// The value of [`VERBATIM`], once it was read.
    verbatim: Option<HeaderValue>,
}

impl HeadCursor {
    fn new(head: Bytes) -> Self {
        let left = 0..head.len();
        Self { head, left, verbatim: None }
    }

    fn byte(&mut self) -> Result<u8, MalformedHead> {
        let at = self.left.next().ok_or(MalformedHead)?;
        self.head.get(at).copied().ok_or(MalformedHead)
    }

    /// Where the next text is.
    fn text(&mut self) -> Result<Range<usize>, MalformedHead> {
        let length = match self.byte()? {
            length if usize::from(length) < SHORT => usize::from(length),
            high => u32::from_be_bytes([0, high & 0x7f, self.byte()?, self.byte()?]) as usize,
        };
        let start = self.left.start;
        self.left.start =
            start.checked_add(length).filter(|end| *end <= self.left.end).ok_or(MalformedHead)?;
        Ok(start..self.left.start)
    }

    /// Reads the fields for hops, and then either returns the others or reads them, too.
    fn fields(
        &mut self,
        fields: &mut HeaderMap,
        passes: bool,
    ) -> Result<Option<PassedFields>, MalformedHead> {
        let for_hops = self.text()?;
        // Most messages have room in this, with what the hop adds, and are then read without moving what is there.
        *fields = HeaderMap::with_capacity(if passes { 12 } else { 24 });
        let others = std::mem::replace(&mut self.left, for_hops);
        while !self.left.is_empty() {
            self.field(fields, true)?;
        }
        self.left = others;
        if passes {
            let passed = (!self.left.is_empty()).then(|| PassedFields(self.head.slice(self.left.clone())));
            return Ok(passed);
        }
        while !self.left.is_empty() {
            self.field(fields, false)?;
        }
        Ok(None)
    }

    /// Reads one field. What hops decide by must stand in front: a hop that has not read it must not pass it on.
    fn field(&mut self, fields: &mut HeaderMap, for_hops: bool) -> Result<(), MalformedHead> {
        let first = self.byte()?;
        let number = first & !SENSITIVE;
        let name = match number {
            0 => {
                let name = self.text()?;
                HeaderName::from_bytes(&self.head[name]).map_err(|_| MalformedHead)?
            }
            number => name_of(number).cloned().ok_or(MalformedHead)?,
        };
        if is_for_hops(number, name.as_ref()) != for_hops || name == HOST {
            return Err(MalformedHead);
        }
        let value = self.text()?;
        let mut value = HeaderValue::from_maybe_shared(self.head.slice(value)).map_err(|_| MalformedHead)?;
        value.set_sensitive(first & SENSITIVE != 0);
        if for_hops && number == 0 && name == VERBATIM {
            self.verbatim = Some(value);
        } else {
            fields.try_append(name, value).map_err(|_| MalformedHead)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    fn fields() -> impl Strategy<Value = HeaderMap> {
        let name = prop_oneof![
            Just("atoll-cluster".to_owned()),
            Just("atoll-later".to_owned()),
            Just("content-length".to_owned()),
            Just("cookie".to_owned()),
            "x-[a-z]{1,9}",
        ];
        let value = prop_oneof!["[ -~]{0,20}", "[a-z]{120,300}"];
        proptest::collection::vec((name, value, any::<bool>()), 0..20).prop_map(|all| {
            let mut fields = HeaderMap::new();
            for (name, value, is_sensitive) in all {
                let mut value = HeaderValue::try_from(value.trim().to_owned()).unwrap();
                value.set_sensitive(is_sensitive);
                fields.append(name.parse::<HeaderName>().unwrap(), value);
            }
            fields
        })
    }

    fn flags(fields: &HeaderMap) -> Vec<(String, bool)> {
        let mut flags: Vec<_> =
            fields.iter().map(|(name, value)| (name.to_string(), value.is_sensitive())).collect();
        flags.sort();
        flags
    }

    proptest! {
        /// At the last hop, a message is what the first one sent, whether or not hops between have read all of it.
        #[test]
        fn requests_arrive_as_they_were(
            fields in fields(), method in "(GET|POST|PURGE|[A-Z]{1,8})", target in "/[a-z0-9/]{0,200}(\\?[a-z=&]{0,9})?",
            hops in proptest::collection::vec(any::<bool>(), 0..3),
        ) {
            let mut sent = Request::builder().method(&*method).uri(&*target).body(()).unwrap().into_parts().0;
            sent.headers = fields;
            sent.headers.insert(HOST, "shop.example:8443".parse().unwrap());
            let (expected, mut writer) = (sent.clone(), Writer::default());
            for passes in hops.into_iter().chain([false]) {
                let mut out = BytesMut::new();
                writer.request(&mut out, &sent, &[]);
                sent = read_request(out.freeze(), passes).unwrap();
                let is_read = sent.headers.keys().any(|name| !is_for_hops(number_of(name.as_str()), name.as_ref()) && name != HOST);
                prop_assert!(!passes || !is_read);
            }
            prop_assert_eq!(&sent.headers, &expected.headers);
            prop_assert_eq!(flags(&sent.headers), flags(&expected.headers));
            prop_assert_eq!((sent.method, sent.uri), (expected.method, expected.uri));
        }

        #[test]
        fn responses_arrive_as_they_were(fields in fields(), status in 100_u16..1000, passes: bool) {
            let mut sent = Response::builder().status(status).body(()).unwrap();
            *sent.headers_mut() = fields;
            let mut out = BytesMut::new();
            Writer::default().response(&mut out, &sent);
            let mut read = read_response(out.freeze(), passes).unwrap();
            if let Some(passed) = read.extensions_mut().remove::<PassedFields>() {
                passed.read_into(read.headers_mut()).unwrap();
            }
            prop_assert_eq!((read.status(), read.headers()), (sent.status(), sent.headers()));
        }

        #[test]
        fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), passes: bool) {
            let bytes = Bytes::from(bytes);
            let _either = (read_request(bytes.clone(), passes), read_response(bytes.clone(), passes), read_trailers(bytes));
        }
    }

    #[test]
    fn what_the_first_line_said_passes_every_hop() {
        let written = WrittenTarget(HeaderValue::from_static("/?\"a\""));
        let phrase = ReasonPhrase::new(StatusCode::OK, b"Fine").unwrap();
        let mut request = Request::builder().extension(written.clone()).body(()).unwrap().into_parts().0;
        let mut response = Response::builder().extension(phrase.clone()).body(()).unwrap();
        for passes in [true, false] {
            let mut out = BytesMut::new();
            Writer::default().request(&mut out, &request, &[]);
            request = read_request(out.split().freeze(), passes).unwrap();
            Writer::default().response(&mut out, &response);
            response = read_response(out.freeze(), passes).unwrap();
        }
        assert_eq!((request.extensions.get(), response.extensions().get()), (Some(&written), Some(&phrase)));
        assert!(request.headers.is_empty() && response.headers().is_empty());
    }

    #[test]
    fn a_field_for_hops_among_the_others_is_refused() {
        let mut out = BytesMut::new();
        Writer::default().fields(&mut out, &HeaderMap::new(), None);
        write_field(&mut out, 0, &HeaderName::from_static("atoll-caller"), &HeaderValue::from_static("me"));
        assert_eq!(read_trailers(out.clone().freeze()), Err(MalformedHead));
        let mut long = out.split_to(3);
        write_field(
            &mut long,
            number_of("atoll-caller"),
            &HeaderName::from_static("atoll-caller"),
            &HeaderValue::from_static("me"),
        );
        assert_eq!(read_trailers(long.freeze()), Err(MalformedHead));
    }

    #[test]
    fn added_fields_take_the_place_of_those_with_their_names() {
        let request =
            Request::builder().header("atoll-tries", "9").header("atoll-tries", "8").header("x-a", "1");
        let (head, ()) = request.body(()).unwrap().into_parts();
        let field = |name, value| Some((HeaderName::from_static(name), HeaderValue::from_static(value)));
        let added = [field("atoll-tries", "2"), None, field("content-length", "0")];
        let mut out = BytesMut::new();
        Writer::default().request(&mut out, &head, &added);
        let expected: HeaderMap = added.into_iter().chain([field("x-a", "1")]).flatten().collect();
        assert_eq!(read_request(out.freeze(), false).unwrap().headers, expected);
    }
}
