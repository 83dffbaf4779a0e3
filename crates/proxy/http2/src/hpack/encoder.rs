//! Encodes the field blocks of responses.
//!
//! Most fields of a response are those of the response before, and go out as one byte each. Finding them in the table is
//! the work that every response pays for, so it takes a short fingerprint and one comparison.

use super::static_table::{self, STATIC_TABLE, index_of};
use super::{FIELD_BYTES, TABLE_BYTES, huffman};
use atoll_head::field::is_of_connection;
use atoll_mux::{WireField, WireFields};
use http::{HeaderMap, StatusCode};
use std::collections::VecDeque;

/// Shorter strings go out as they are: the Huffman code would cost more time than its few bytes are worth.
const HUFFMAN_BYTES_MIN: usize = 96;

/// Values for fields that a response does not have itself.
#[derive(Debug, Clone, Default)]
pub struct Defaults<'d> {
    /// Valid fields that are in wire form. They are sent first.
    pub fields: WireFields<'d>,
    /// The time now as an HTTP date, which RFC 9110 asks a proxy to add.
    pub date: Option<&'d [u8]>,
    /// Length of the content, where it is known before the head is sent.
    pub content_length: Option<u64>,
}

/// The table of what one client was sent.
#[derive(Debug)]
pub(crate) struct Encoder {
    /// The newest first.
    entries: VecDeque<Entry>,
    /// Number of the newest entry. It wraps around, but the table has at most 128.
    newest: u8,
    /// Numbers of entries, in pairs by their fingerprints. They are only hints: an entry may be gone.
    hints: [u8; 256],
    bytes: usize,
    bytes_max: usize,
    /// The smallest size since the last block, if the size has changed.
    smallest: Option<usize>,
}

#[derive(Debug)]
struct Entry {
    /// The name, unless it has an `index`, and the value. A copy: the field itself may be a part of a large buffer.
    text: Box<[u8]>,
    /// Of the name in the static table; 0 if it has none.
    index: u8,
    name_bytes: u16,
}

impl Entry {
    #[inline]
    fn is(&self, index: u8, spelled: &[u8], value: &[u8]) -> bool {
        match index {
            _ if index != self.index => false,
            0 => self.text.split_at(self.name_bytes.into()) == (spelled, value),
            _ => *self.text == *value,
        }
    }

    /// What it counts for in the table.
    fn bytes(&self) -> usize {
        self.text.len() + if self.index == 0 { 0 } else { self.name_bytes.into() } + FIELD_BYTES
    }
}

impl Default for Encoder {
    fn default() -> Self {
        Self {
            entries: VecDeque::new(),
            newest: 0,
            hints: [0; 256],
            bytes: 0,
            bytes_max: TABLE_BYTES,
            smallest: None,
        }
    }
}

impl Encoder {
    /// Follows the client's SETTINGS_HEADER_TABLE_SIZE, but never grows beyond the default.
    pub(crate) fn resize(&mut self, allowed: u32) {
        let bytes_max = (allowed as usize).min(TABLE_BYTES);
        if std::mem::replace(&mut self.bytes_max, bytes_max) != bytes_max {
            self.smallest = Some(self.smallest.map_or(bytes_max, |smallest| smallest.min(bytes_max)));
            self.make_room(0);
        }
    }

    /// Appends the block of a response, or of trailers without a `status`. Leaves out the fields that HTTP/2 forbids.
    pub(crate) fn encode(
        &mut self,
        status: Option<StatusCode>,
        fields: &HeaderMap,
        mut defaults: Defaults<'_>,
        out: &mut Vec<u8>,
    ) {
        if let Some(smallest) = self.smallest.take() {
            if smallest < self.bytes_max {
                put_integer(out, 0x20, 5, smallest);
            }
            put_integer(out, 0x20, 5, self.bytes_max);
        }
        if let Some(status) = status {
            put_status(out, status);
        }
        for WireField { name, value, is_sensitive, .. } in defaults.fields {
            match is_sensitive {
                true => put_literal(out, 0x10, 4, index_of(name), name, value),
                false => self.field(index_of(name), name, value, out),
            }
        }
        for (name, value) in fields {
            let name: &[u8] = name.as_ref();
            let index = index_of(name);
            match index {
                static_table::DATE => defaults.date = None,
                static_table::CONTENT_LENGTH => defaults.content_length = None,
                0 if is_of_connection(name) || name == b"te" => continue,
                _ => {}
            }
            if value.is_sensitive() {
                put_literal(out, 0x10, 4, index, name, value.as_bytes());
            } else {
                self.field(index, name, value.as_bytes(), out);
            }
        }
        if let Some(date) = defaults.date {
            self.field(static_table::DATE, b"date", date, out);
        }
        if let Some(length) = defaults.content_length {
            put_literal(
                out,
                0,
                4,
                static_table::CONTENT_LENGTH,
                b"",
                itoa::Buffer::new().format(length).as_bytes(),
            );
        }
    }

    #[inline]
    fn field(&mut self, index: u8, name: &[u8], value: &[u8], out: &mut Vec<u8>) {
        let bytes = name.len() + value.len() + FIELD_BYTES;
        if !repeats(index, name) || bytes > self.bytes_max / 4 * 3 {
            return put_literal(out, 0, 4, index, name, value);
        }
        let spelled = if index == 0 { name } else { &[] };
        let first = usize::from(fingerprint(index, spelled, value));
        let slots = [first, first ^ 1];
        let positions = slots.map(|slot| usize::from(self.newest.wrapping_sub(self.hints[slot])));
        for position in positions {
            if let Some(entry) = self.entries.get(position)
                && entry.is(index, spelled, value)
            {
                return put_integer(out, 0x80, 7, STATIC_TABLE.len() + 1 + position);
            }
        }
        put_literal(out, 0x40, 6, index, name, value);
        self.make_room(bytes);
        self.bytes += bytes;
        let text = [spelled, value].concat().into();
        self.entries.push_front(Entry { text, index, name_bytes: name.len() as u16 });
        self.newest = self.newest.wrapping_add(1);
        // The hint for the older entry makes way.
        self.hints[slots[usize::from(positions[1] > positions[0])]] = self.newest;
    }

    fn make_room(&mut self, bytes: usize) {
        while self.bytes + bytes > self.bytes_max
            && let Some(oldest) = self.entries.pop_back()
        {
            self.bytes -= oldest.bytes();
        }
    }
}

/// Whether a field is worth a place in the table. Values that seldom come twice would push out those that do, and
/// secrets could be guessed from the lengths of blocks (RFC 7541, section 7.1).
#[inline]
fn repeats(index: u8, name: &[u8]) -> bool {
    use static_table::{AGE, AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, ETAG, LOCATION, SET_COOKIE};
    match index {
        0 => !matches!(
            name,
            b"x-request-id" | b"cache-status" | b"traceparent" | b"atoll-trace" | b"atoll-hops"
        ),
        _ => !matches!(
            index,
            AGE | AUTHORIZATION | CONTENT_LENGTH | CONTENT_RANGE | ETAG | LOCATION | SET_COOKIE
        ),
    }
}

/// Looks at a few places only. Fields with the same fingerprint are still sent right, at worst in full.
#[inline]
fn fingerprint(index: u8, name: &[u8], value: &[u8]) -> u8 {
    let word = |text: &[u8], at: usize| match text.get(at..).and_then(<[u8]>::first_chunk) {
        Some(bytes) => u64::from_le_bytes(*bytes),
        None => text.iter().take(8).fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    let last = |text: &[u8]| word(text, text.len().saturating_sub(8));
    let words = [last(name), word(value, value.len() / 3), last(value)];
    let mix = |hash: u64, word: u64| (hash.rotate_left(26) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (words.into_iter().fold((value.len() as u64) << 8 | u64::from(index), mix) >> 56) as u8
}

fn put_status(out: &mut Vec<u8>, status: StatusCode) {
    match [200, 204, 206, 304, 400, 404, 500].iter().position(|known| status == *known) {
        Some(position) => out.push(0x80 | (static_table::STATUS + position as u8)),
        None => put_literal(out, 0, 4, static_table::STATUS, b"", status.as_str().as_bytes()),
    }
}

/// Writes a field with a literal value. The name is literal, too, if `index` is 0.
#[inline]
fn put_literal(out: &mut Vec<u8>, flags: u8, bits: u8, index: u8, name: &[u8], value: &[u8]) {
    put_integer(out, flags, bits, index.into());
    if index == 0 {
        put_string(out, name);
    }
    put_string(out, value);
}

#[inline]
fn put_string(out: &mut Vec<u8>, text: &[u8]) {
    if text.len() >= HUFFMAN_BYTES_MIN
        && let Some(length) = Some(huffman::encoded_bytes(text)).filter(|length| *length < text.len())
    {
        put_integer(out, 0x80, 7, length);
        return huffman::encode(text, out);
    }
    put_integer(out, 0, 7, text.len());
    out.extend_from_slice(text);
}

#[inline]
fn put_integer(out: &mut Vec<u8>, flags: u8, bits: u8, value: usize) {
    let mask = (1 << bits) - 1;
    out.push(flags | value.min(mask) as u8);
    let Some(mut rest) = value.checked_sub(mask) else { return };
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::field::Field;
    use crate::hpack::Decoder;
    use http::{HeaderName, HeaderValue};
    use proptest::prelude::*;

    fn round_trip(
        encoder: &mut Encoder,
        decoder: &mut Decoder,
        fields: &HeaderMap,
        defaults: Defaults<'_>,
    ) -> (usize, HeaderMap) {
        let (mut block, mut decoded) = (Vec::new(), HeaderMap::new());
        encoder.encode(None, fields, defaults, &mut block);
        let take = |field| match field {
            Field::Regular(name, value) => _ = decoded.append(name, value),
            other => panic!("{other:?}"),
        };
        decoder.decode(&block, usize::MAX, usize::MAX, take).unwrap();
        (block.len(), decoded)
    }

    fn map(fields: &[(&'static str, &str)]) -> HeaderMap {
        fields.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_field_that_comes_again_takes_one_byte() {
        let policy = ["default-src 'self'"; 60].join("; ");
        let fields = map(&[
            ("content-type", "text/html; charset=utf-8"),
            ("cache-control", "public, max-age=3600"),
            ("content-security-policy", &policy),
            ("vary", "accept-encoding"),
            ("x-frame-options", "DENY"),
        ]);
        let (mut encoder, mut decoder) = Default::default();
        let (first, _) = round_trip(&mut encoder, &mut decoder, &fields, Defaults::default());
        assert!(first < policy.len(), "long values are compressed: {first}");
        assert_eq!(round_trip(&mut encoder, &mut decoder, &fields, Defaults::default()), (5, fields));
    }

    #[test]
    fn secrets_and_ids_stay_out_of_the_table() {
        let mut fields = map(&[("set-cookie", "a=b"), ("x-request-id", "1"), ("x-token", "secret")]);
        fields.get_mut("x-token").unwrap().set_sensitive(true);
        let (mut encoder, mut decoder) = Default::default();
        let (_, decoded) = round_trip(&mut encoder, &mut decoder, &fields, Defaults::default());
        assert!(encoder.entries.is_empty() && decoded["x-token"].is_sensitive());
    }

    #[test]
    fn defaults_fill_in_and_forbidden_fields_are_left_out() {
        let defaults =
            Defaults { date: Some(b"today"), content_length: Some(u64::MAX), ..Defaults::default() };
        let (mut encoder, mut decoder) = Default::default();
        let fields = map(&[("connection", "close"), ("te", "gzip"), ("transfer-encoding", "chunked")]);
        let filled = map(&[("date", "today"), ("content-length", "18446744073709551615")]);
        assert_eq!(round_trip(&mut encoder, &mut decoder, &fields, defaults.clone()).1, filled);
        let own = map(&[("date", "yesterday"), ("content-length", "0")]);
        assert_eq!(round_trip(&mut encoder, &mut decoder, &own, defaults).1, own);
    }

    proptest! {
        #[test]
        fn both_tables_stay_in_step(
            blocks in proptest::collection::vec((
                proptest::collection::vec(prop_oneof![0_u32..200, 0_u32..9000], 0..3),
                proptest::collection::vec((0_usize..5, 0_u8..8, prop_oneof![0_usize..4, 0_usize..1500]), 0..30),
            ), 1..30),
        ) {
            let (mut encoder, mut decoder): (Encoder, Decoder) = Default::default();
            for (sizes, fields) in blocks {
                sizes.into_iter().for_each(|size| encoder.resize(size));
                let fields: HeaderMap = fields.into_iter().map(|(name, seed, length)| {
                    let value: Vec<u8> = (0..length).map(|at| b"a0-\xf0/Z~t"[(at + usize::from(seed)) % 8]).collect();
                    let name = HeaderName::from_static(["vary", "etag", "x-a", "x-b", "link"][name]);
                    (name, HeaderValue::from_bytes(&value).unwrap())
                }).collect();
                prop_assert_eq!(&round_trip(&mut encoder, &mut decoder, &fields, Defaults::default()).1, &fields);
                prop_assert!(encoder.bytes <= encoder.bytes_max);
            }
        }
    }
}
