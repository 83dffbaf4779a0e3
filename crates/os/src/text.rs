//! Text that people write: manifests, configuration, lists, tokens and certificates in files.
//!
//! Editors and shells on Windows save UTF-16, or put a byte-order mark before UTF-8. A file with such a mark is read as
//! the mark declares. Any other encoding is refused with its line, never guessed.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Why a file can't be read as text. The message says where, and what to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// Bytes that are not valid in the file's encoding.
    #[error("line {line} is not valid {encoding}: save the file as UTF-8")]
    Invalid {
        /// First such line, from 1.
        line: usize,
        /// UTF-8, or the encoding that a byte-order mark declares.
        encoding: &'static str,
    },
    /// Every other byte is zero, and no mark declares the byte order.
    #[error("line 1 looks like UTF-16 without a byte-order mark: save the file as UTF-8")]
    Unmarked,
    /// A line has zero bytes, as one that PowerShell's `>>` has added to a file in UTF-8.
    #[error(
        "line {line} has a NUL character, as text in UTF-16 does: write it again, and save the file as UTF-8"
    )]
    Nul {
        /// First such line, from 1.
        line: usize,
    },
    /// The file is UTF-32, which no program writes by default.
    #[error("line 1 begins with the byte-order mark of UTF-32: save the file as UTF-8")]
    Utf32,
}

impl NotText {
    /// Line that the error is about, from 1.
    #[must_use]
    pub const fn line(&self) -> usize {
        match self {
            Self::Invalid { line, .. } | Self::Nul { line } => *line,
            Self::Unmarked | Self::Utf32 => 1,
        }
    }
}

/// Returns an error with its causes, in one line.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Decodes the content of a file: UTF-8, or UTF-16 with a byte-order mark. The mark is removed.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    match bytes.as_slice() {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(NotText::Utf32),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest.to_vec()),
        [0, 1..=0xff, ..] | [1..=0xff, 0, ..] => Err(NotText::Unmarked),
        _ => utf8(bytes),
    }
}

/// Splits a text at LF, CRLF and CR. A line loses the byte-order mark that it has if marked files were joined.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'));
    lines.map(|line| line.trim_start_matches('\u{feff}'))
}

/// Like [`decode`], for formats of ASCII in which other bytes can only be in comments, whose encoding does not matter.
pub fn decode_lossy(bytes: Vec<u8>) -> Result<String, NotText> {
    match decode(bytes.clone()) {
        Err(NotText::Invalid { encoding: "UTF-8", .. }) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        decoded => decoded,
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, NotText> {
    String::from_utf8(bytes).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        NotText::Invalid { line: 1 + before.iter().filter(|b| **b == b'\n').count(), encoding: "UTF-8" }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    let invalid = |text: &str| NotText::Invalid { line: 1 + text.matches('\n').count(), encoding: "UTF-16" };
    for decoded in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        text.push(decoded.map_err(|_| invalid(&text))?);
    }
    // A line in UTF-8 that was added to the file decodes as other characters, the last of which has its line feed. In
    // little-endian order, as Windows writes, that is one of U+0A00 to U+0AFF. In the other order, it could be any script's.
    let has_foreign_end =
        pairs.last().is_some_and(|pair| pair[1] == b'\n' && unit(*pair) >> 8 == u16::from(b'\n'));
    if rest.is_empty() && !has_foreign_end { Ok(text) } else { Err(invalid(&text)) }
}

/// Reads a text file of at most `bytes_max` bytes. For a longer file, or one that is not text, returns
/// [`io::ErrorKind::InvalidData`] with a message that says what to do.
pub fn read_file(path: &Path, bytes_max: u64) -> io::Result<String> {
    read(File::open(path)?, bytes_max)
}

/// Like [`read_file`], for any reader.
pub fn read(reader: impl Read, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    // One byte more than allowed, so that content that is too long is refused, not cut.
    reader.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let what = format!("it is longer than {} KiB", bytes_max / 1024);
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    let text = decode(bytes).and_then(|text| match text.lines().position(|line| line.contains('\0')) {
        Some(index) => Err(NotText::Nul { line: index + 1 }),
        None => Ok(text),
    });
    text.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    const TEXT: &str = "app = \"größe\"\r\n# 🦀\n";

    fn utf16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    #[test]
    fn a_line_that_was_added_in_another_encoding_is_named() {
        let marked = utf16_of("a\r\n", u16::to_le_bytes);
        for parts in
            [[&b"a\r\n"[..], &marked[2..]], [&marked, b"key\n"], [&marked, b".env\n"], [&marked, b".env\r\n"]]
        {
            assert!(
                read(&parts.concat()[..], 99).unwrap_err().to_string().starts_with("line 2 "),
                "{parts:?}"
            );
        }
    }

    #[test]
    fn what_a_mark_declares_is_read() {
        let marked = [b"\xef\xbb\xbf", TEXT.as_bytes()].concat();
        let all = [TEXT.into(), marked, utf16_of(TEXT, u16::to_le_bytes), utf16_of(TEXT, u16::to_be_bytes)];
        for bytes in all {
            assert_eq!(decode(bytes.clone()).as_deref(), Ok(TEXT), "{bytes:x?}");
        }
        assert_eq!(
            decode(utf16_of("# 上", u16::to_be_bytes)).as_deref(),
            Ok("# 上"),
            "its last byte is a line feed"
        );
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
        assert_eq!(decode(vec![b'x']).as_deref(), Ok("x"));
    }

    #[test]
    fn another_encoding_names_its_line_and_the_remedy() {
        let latin = decode(b"a = 1\nb = \"gr\xf6\xdfe\"\n".to_vec()).unwrap_err();
        assert_eq!((latin.line(), latin.to_string().contains("save the file as UTF-8")), (2, true));
        let unmarked = utf16_of("a = 1", u16::to_le_bytes)[2..].to_vec();
        assert_eq!(decode(unmarked), Err(NotText::Unmarked));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0".to_vec()), Err(NotText::Utf32));
        let mut cut = utf16_of("a\nb", u16::to_le_bytes);
        cut.pop();
        assert_eq!(decode(cut), Err(NotText::Invalid { line: 2, encoding: "UTF-16" }));
        let alone = [0xff, 0xfe, b'\n', 0, 0, 0xd8];
        assert_eq!(decode(alone.to_vec()), Err(NotText::Invalid { line: 2, encoding: "UTF-16" }));
    }

    #[test]
    fn every_line_end_counts_once() {
        for end in ["\n", "\r\n", "\r", "\r\r\n"] {
            let text = format!("a{end}{end}\u{feff}b{end}");
            assert_eq!(lines(&text).collect::<Vec<_>>(), ["a", "", "b"], "{end:?}");
        }
    }

    #[test]
    fn what_is_too_long_is_refused_and_not_cut() {
        assert_eq!(read(&b"1234"[..], 4).unwrap(), "1234");
        assert_eq!(read(&b"12345"[..], 4).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
