//! The syntax of HTTP/1.1 (RFC 9112) that servers and clients share. Does no I/O.

mod decoder;
mod encoder;
pub(crate) mod input;
pub(crate) mod response_body;
pub(crate) mod socket;

pub(crate) use atoll_head::field::content_length;
pub(crate) use decoder::{DecodedPart, Decoder};
pub(crate) use encoder::{Encoder, WrongLength};

use crate::http::headers::CheckedFields;
use atoll_mux::Outbox;
use bytes::Bytes;
use http::Extensions;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use httparse::Header;

/// How long a message's content is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Length {
    Known(u64),
    /// Each piece states its own length.
    Chunked,
    /// It ends with the connection.
    UntilClose,
}

/// Takes the bytes of a message.
pub(crate) trait Sink {
    fn push(&mut self, bytes: &[u8]);

    /// Adds content, which need not be copied.
    fn push_data(&mut self, data: Bytes) {
        self.push(&data);
    }

    #[inline]
    fn push_field(&mut self, name: &HeaderName, value: &[u8]) {
        self.push_line(name.as_ref(), value);
    }

    /// Adds the fields of a message that are not in its map.
    fn push_checked(&mut self, extensions: &Extensions) {
        CheckedFields::of(extensions).for_each(|field| self.push_line(field.name, field.value));
    }

    #[inline]
    fn push_line(&mut self, name: &[u8], value: &[u8]) {
        self.push(name);
        self.push(b": ");
        self.push(value);
        self.push(b"\r\n");
    }
}

impl Sink for Vec<u8> {
    #[inline]
    fn push(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

impl Sink for Outbox {
    #[inline]
    fn push(&mut self, bytes: &[u8]) {
        self.push(bytes);
    }

    fn push_data(&mut self, data: Bytes) {
        self.push_data(data);
    }
}

/// Finds the empty line that ends a head or trailers, also if they arrive in pieces. Searches each byte once.
#[derive(Debug, Default)]
pub(crate) struct SectionEnd {
    searched: usize,
}

impl SectionEnd {
    /// Returns the length of the section that `bytes` begin with, once it is complete.
    pub(crate) fn find(&mut self, bytes: &[u8]) -> Option<usize> {
        let from = std::mem::take(&mut self.searched);
        for found in memchr::memchr_iter(b'\n', bytes.get(from..)?) {
            let next = from + found + 1;
            match &bytes[next..] {
                [b'\n', ..] => return Some(next + 1),
                [b'\r', b'\n', ..] => return Some(next + 2),
                _ => {}
            }
        }
        // The end may have arrived in part.
        self.searched = bytes.len().saturating_sub(2);
        None
    }
}

/// Whether a line ends without a CR. One reader takes that for the end of the line, and another does not.
pub(crate) fn has_bare_lf(section: &[u8]) -> bool {
    memchr::memchr_iter(b'\n', section).any(|at| !section[..at].ends_with(b"\r"))
}

/// Adds parsed fields. Their values share the memory of `read`.
pub(crate) fn read_fields(read: &Bytes, parsed: &[Header<'_>], fields: &mut HeaderMap) {
    for Header { name, value } in parsed {
        let unfolded = |_| {
            // A value over several lines (RFC 9112, section 5.2).
            let space = |byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte };
            HeaderValue::from_maybe_shared(value.iter().map(space).collect::<Bytes>())
        };
        let value = HeaderValue::from_maybe_shared(read.slice_ref(value)).or_else(unfolded);
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), value) {
            fields.append(name, value);
        }
    }
}

/// Whether a comma-separated value has this token.
pub(crate) fn has_token(value: &[u8], token: &str) -> bool {
    value.split(|byte| *byte == b',').any(|part| part.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}
