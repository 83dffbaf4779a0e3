//! Field sections of HTTP/3 (QPACK, RFC 9204), without the dynamic table: this server allows its clients none, and uses
//! none itself. No stream can then block another one, and a connection holds no table.

use super::static_table::STATIC_TABLE;
use atoll_http2::huffman;
use atoll_mux::WireFields;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use foldhash::HashMap;
use http::HeaderMap;
use std::sync::LazyLock;

/// Most requests have room in this, with the fields that the edge adds.
pub(super) const FIELDS_EXPECTED: usize = 24;

/// A field, as it was sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) name: Bytes,
    pub(super) value: Bytes,
}

/// Why a field section can't be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QpackError {
    /// It is malformed, or refers to the dynamic table. The connection can't go on.
    Malformed,
    /// Its fields are larger than the limit.
    TooLarge,
}

/// Decodes a field section of at most `bytes_max`, counted as in [`crate::http::heads::size`].
pub(super) fn decode(mut section: Bytes, bytes_max: usize) -> Result<Vec<Field>, QpackError> {
    let input = &mut section;
    let required_inserts = integer(input, 8)?.1;
    let _base = integer(input, 7)?;
    if required_inserts != 0 {
        return Err(QpackError::Malformed);
    }
    let (mut fields, mut size) = (Vec::with_capacity(FIELDS_EXPECTED), 0);
    while !input.is_empty() {
        let field = field(input)?;
        size += field.name.len() + field.value.len() + 32;
        if size > bytes_max {
            return Err(QpackError::TooLarge);
        }
        fields.push(field);
    }
    Ok(fields)
}

fn field(input: &mut Bytes) -> Result<Field, QpackError> {
    const FROM_STATIC_TABLE: u8 = 1;
    let first = input[0];
    if first & 0x80 != 0 {
        let (flags, index) = integer(input, 6)?;
        let (name, value) = entry(flags & FROM_STATIC_TABLE != 0, index)?;
        return Ok(Field { name, value: Bytes::from_static(value.as_bytes()) });
    }
    let name = if first & 0x40 != 0 {
        let (flags, index) = integer(input, 4)?;
        entry(flags & FROM_STATIC_TABLE != 0, index)?.0
    } else if first & 0x20 != 0 {
        string(input, 3)?
    } else {
        // Relative to the end of the dynamic table.
        return Err(QpackError::Malformed);
    };
    Ok(Field { name, value: string(input, 7)? })
}

fn entry(is_static: bool, index: u64) -> Result<(Bytes, &'static str), QpackError> {
    let entry = usize::try_from(index).ok().and_then(|index| STATIC_TABLE.get(index));
    let (name, value) = entry.filter(|_| is_static).ok_or(QpackError::Malformed)?;
    Ok((Bytes::from_static(name.as_bytes()), value))
}

/// Reads an integer with a prefix of `bits`. Also returns the bits before the prefix.
fn integer(input: &mut Bytes, bits: u8) -> Result<(u8, u64), QpackError> {
    let mut next = || input.try_get_u8().map_err(|_| QpackError::Malformed);
    let mask = u8::MAX >> (8 - bits);
    let first = next()?;
    let flags = first.checked_shr(bits.into()).unwrap_or(0);
    let mut value = u64::from(first & mask);
    if value < u64::from(mask) {
        return Ok((flags, value));
    }
    for shift in (0..56).step_by(7) {
        let byte = next()?;
        value += u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok((flags, value));
        }
    }
    Err(QpackError::Malformed)
}

/// Reads a string whose length has a prefix of `bits`. The bit before it says whether the string is Huffman-coded.
fn string(input: &mut Bytes, bits: u8) -> Result<Bytes, QpackError> {
    let (flags, length) = integer(input, bits)?;
    let length = usize::try_from(length).ok().filter(|length| *length <= input.len());
    let text = input.split_to(length.ok_or(QpackError::Malformed)?);
    match flags & 1 {
        0 => Ok(text),
        _ => huffman::decode(&text).map(Bytes::from).ok_or(QpackError::Malformed),
    }
}

/// Positions of names in the static table.
static NAMES: LazyLock<HashMap<&'static [u8], u8>> = LazyLock::new(|| {
    let mut names = HashMap::default();
    for (index, (name, _)) in (0..).zip(STATIC_TABLE) {
        names.entry(name.as_bytes()).or_insert(index);
    }
    names
});

/// Encodes the fields of a response, or its trailers without a `status`.
pub(super) fn encode(status: Option<u16>, fields: &HeaderMap) -> Bytes {
    encode_with(status, WireFields::default(), fields)
}

/// The same, with valid fields in wire form before the others.
pub(super) fn encode_with(status: Option<u16>, checked: WireFields<'_>, fields: &HeaderMap) -> Bytes {
    let mut section = BytesMut::with_capacity(256 + fields.len() * 48);
    // No dynamic table: no required inserts, no base.
    section.put_slice(&[0, 0]);
    if let Some(status) = status {
        let mut digits = itoa::Buffer::new();
        let text = digits.format(status);
        let known = STATIC_TABLE.iter().position(|entry| *entry == (":status", text));
        match known {
            Some(index) => put_integer(&mut section, 0xc0, 6, index as u64),
            None => put_field(&mut section, b":status", text.as_bytes()),
        }
    }
    checked.for_each(|field| put_field(&mut section, field.name, field.value));
    for (name, value) in fields {
        put_field(&mut section, name.as_ref(), value.as_bytes());
    }
    section.freeze()
}

fn put_field(section: &mut BytesMut, name: &[u8], value: &[u8]) {
    match NAMES.get(name) {
        Some(index) => put_integer(section, 0x50, 4, u64::from(*index)),
        None => {
            put_integer(section, 0x20, 3, name.len() as u64);
            section.put_slice(name);
        }
    }
    put_integer(section, 0, 7, value.len() as u64);
    section.put_slice(value);
}

fn put_integer(section: &mut BytesMut, flags: u8, bits: u8, mut value: u64) {
    let mask = u64::from(u8::MAX >> (8 - bits));
    if value < mask {
        return section.put_u8(flags | value as u8);
    }
    section.put_u8(flags | mask as u8);
    value -= mask;
    while value >= 0x80 {
        section.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    section.put_u8(value as u8);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    fn decoded(section: &[u8]) -> Result<Vec<(String, String)>, QpackError> {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let fields = decode(Bytes::copy_from_slice(section), 4096)?;
        Ok(fields.iter().map(|field| (text(&field.name), text(&field.value))).collect())
    }

    #[test]
    fn the_standard_s_example_is_read() {
        // RFC 9204, appendix B.1.
        let section = b"\0\0\x51\x0b/index.html";
        assert_eq!(decoded(section).unwrap(), [(":path".to_owned(), "/index.html".to_owned())]);
    }

    #[test]
    fn what_needs_the_dynamic_table_is_refused() {
        for section in
            [&b"\x01\0"[..], b"\0\0\x80", b"\0\0\x10", b"\0\0\x40\x01a", b"\0\0\x00\x01a", b"\0", b""]
        {
            assert_eq!(decoded(section), Err(QpackError::Malformed), "{section:?}");
        }
        assert_eq!(decoded(b"\0\0\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff"), Err(QpackError::Malformed));
        assert_eq!(decoded(b"\0\0\x27\x00a"), Err(QpackError::Malformed), "a name longer than what follows");
        let large = encode(
            None,
            &HeaderMap::from_iter([("x-a".parse().unwrap(), "v".repeat(5000).parse().unwrap())]),
        );
        assert_eq!(decoded(&large), Err(QpackError::TooLarge));
    }

    proptest! {
        #[test]
        fn fields_survive_the_way(status in 100_u16..600, fields in prop::collection::vec(("[a-z][a-z0-9-]{0,20}", "[ -~]{0,300}"), 0..20)) {
            let map: HeaderMap = fields.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            let section = encode(Some(status), &map);
            let read = decode(section, usize::MAX).unwrap();
            prop_assert_eq!(&read[0].value, &Bytes::from(status.to_string()));
            let sent: Vec<_> = map.iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())).collect();
            let got: Vec<_> = read[1..].iter().map(|field| (&field.name[..], &field.value[..])).collect();
            prop_assert_eq!(got, sent);
        }

        #[test]
        fn any_bytes_are_read_or_refused(section in prop::collection::vec(any::<u8>(), 0..200)) {
            let _any = decode(Bytes::from(section), 4096);
        }
    }
}
