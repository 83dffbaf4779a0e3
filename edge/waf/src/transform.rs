//! The transformations (`t:lowercase`) that a value goes through before an operator sees it.

use data_encoding::{BASE64, HEXLOWER};
use memchr::memmem;

use crate::alphabet::Alphabet;
use crate::decode::{self, rewrite};

const SPACES: &[u8] = b" \t\n\x0b\x0c\r\xa0";

type Function = fn(&[u8]) -> Vec<u8>;

#[derive(Clone, Copy)]
pub(crate) struct Transform {
    pub(crate) id: u8,
    /// A value without any of these stays as it is, as most do. `None` if every value changes.
    triggers: Option<Alphabet>,
    pub(crate) apply: Function,
}

/// Names, triggers and functions. Where letters are triggers, they must change in nothing but their case.
const TRANSFORMS: &[(&str, &[u8], Function)] = &[
    ("base64decode", b"", decode::base64),
    ("base64decodeext", b"", |text| {
        decode::base64(&without(text, |byte| decode::base64_digit(byte).is_none()))
    }),
    ("base64encode", b"", |text| BASE64.encode(text).into()),
    ("cmdline", b"\\\"'^,; \t\r\nABCDEFGHIJKLMNOPQRSTUVWXYZ", command_line),
    ("compresswhitespace", SPACES, compress_whitespace),
    ("cssdecode", b"\\", decode::css),
    ("escapeseqdecode", b"\\", decode::c),
    ("hexdecode", b"", |text| rewrite(text, |rest| Some((Some(decode::hex(rest, 2)? as u8), 2)))),
    ("hexencode", b"", |text| HEXLOWER.encode(text).into()),
    ("htmlentitydecode", b"&", decode::html),
    ("jsdecode", b"\\", decode::javascript),
    ("length", b"", |text| text.len().to_string().into()),
    ("lowercase", b"ABCDEFGHIJKLMNOPQRSTUVWXYZ", <[u8]>::to_ascii_lowercase),
    ("normalizepath", b"/", normalize_path),
    ("normalizepathwin", b"/\\", |text| normalize_path(&replace(text, b'\\', b'/'))),
    ("removecommentschar", b"/-#", remove_comment_marks),
    ("removenulls", b"\0", |text| without(text, |byte| byte == 0)),
    ("removewhitespace", SPACES, |text| without(text, is_space)),
    ("replacecomments", b"*", replace_comments),
    ("replacenulls", b"\0", |text| replace(text, 0, b' ')),
    ("sha1", b"", |text| sha1_smol::Sha1::from(text).digest().bytes().into()),
    ("trim", SPACES, |text| text.trim_ascii().into()),
    ("trimleft", SPACES, |text| text.trim_ascii_start().into()),
    ("trimright", SPACES, |text| text.trim_ascii_end().into()),
    ("uppercase", b"", <[u8]>::to_ascii_uppercase),
    ("urldecode", b"%+", decode::url),
    ("urldecodeuni", b"%+", decode::url_unicode),
    ("utf8tounicode", b"\x80", utf8_to_unicode),
];

impl Transform {
    pub(crate) fn named(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase().replace("normalise", "normalize");
        let (&(_, triggers, apply), id) =
            TRANSFORMS.iter().zip(0..).find(|((known, ..), _)| *known == name)?;
        Some(Self { id, triggers: (!triggers.is_empty()).then(|| Alphabet::of(triggers)), apply })
    }

    pub(crate) fn may_change(&self, value: Alphabet) -> bool {
        self.triggers.is_none_or(|triggers| triggers.intersects(value))
    }

    /// A value without any of these changes at most in its case, which is nothing to a prefilter.
    pub(crate) fn triggers_beyond_case(&self) -> Option<Alphabet> {
        Some(Alphabet::ignoring_case(self.triggers?.bytes().filter(|byte| !byte.is_ascii_alphabetic())))
    }
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r' | 0xa0)
}

fn without(text: &[u8], is_dropped: impl Fn(u8) -> bool) -> Vec<u8> {
    rewrite(text, |rest| is_dropped(rest[0]).then_some((None, 1)))
}

fn replace(text: &[u8], from: u8, to: u8) -> Vec<u8> {
    text.iter().map(|&byte| if byte == from { to } else { byte }).collect()
}

fn compress_whitespace(text: &[u8]) -> Vec<u8> {
    rewrite(text, |rest| {
        let spaces = rest.iter().take_while(|&&byte| is_space(byte)).count();
        (spaces > 0).then_some((Some(b' '), spaces))
    })
}

fn command_line(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for &byte in text {
        match byte {
            b'\\' | b'"' | b'\'' | b'^' => {}
            b' ' | b',' | b';' | b'\t' | b'\r' | b'\n' | b'/' | b'(' => {
                out.pop_if(|last| *last == b' ');
                out.push(if matches!(byte, b'/' | b'(') { byte } else { b' ' });
            }
            _ => out.push(byte.to_ascii_lowercase()),
        }
    }
    out
}

fn normalize_path(text: &[u8]) -> Vec<u8> {
    let is_absolute = text.starts_with(b"/");
    let mut segments: Vec<&[u8]> = Vec::new();
    for segment in text.split(|&byte| byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." if segments.pop_if(|last| *last != b"..").is_some() || is_absolute => {}
            _ => segments.push(segment),
        }
    }
    if text.ends_with(b"/") {
        segments.push(b"");
    }
    [&text[..usize::from(is_absolute)], &segments.join(&b'/')].concat()
}

fn remove_comment_marks(text: &[u8]) -> Vec<u8> {
    const MARKS: [&[u8]; 6] = [b"/*", b"*/", b"<!--", b"-->", b"--", b"#"];
    rewrite(text, |rest| MARKS.iter().find(|mark| rest.starts_with(mark)).map(|mark| (None, mark.len())))
}

fn replace_comments(text: &[u8]) -> Vec<u8> {
    rewrite(text, |rest| {
        let end = memmem::find(rest.strip_prefix(b"/*")?, b"*/");
        Some((Some(b' '), end.map_or(rest.len(), |end| end + 4)))
    })
}

fn utf8_to_unicode(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() * 2);
    for chunk in text.utf8_chunks() {
        for unit in chunk.valid().encode_utf16() {
            if unit < 0x80 {
                out.push(unit as u8);
            } else {
                out.extend(b"%u");
                out.extend([12, 8, 4, 0].map(|shift| b"0123456789abcdef"[usize::from(unit >> shift & 15)]));
            }
        }
        out.extend(chunk.invalid());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_trigger_only_changes_of_case() {
        for (name, ..) in TRANSFORMS {
            let transform = Transform::named(name).unwrap();
            let Some(triggers) = transform.triggers_beyond_case() else { continue };
            let text: Vec<u8> =
                (0..=255).filter(|&byte| !triggers.intersects(Alphabet::of(&[byte]))).collect();
            assert!((transform.apply)(&text).eq_ignore_ascii_case(&text), "{name}");
        }
    }

    #[test]
    fn transformations() {
        for (name, text, expected) in [
            ("base64Decode", "YWI=", "ab"),
            ("cmdLine", "C^a\"t ,; /etc", "cat/etc"),
            ("compressWhitespace", "a \t\nb", "a b"),
            ("cssDecode", r"\6a a\va\", "java"),
            ("htmlEntityDecode", "&LT;&#x61&#0098;&x;&#", "<ab&x;&#"),
            ("jsDecode", r"\u0061\x62\143\n\uff1c\", "abc\n<\\"),
            ("normalizePath", "/../a//b/./../c/", "/a/c/"),
            ("normalizePathWin", r"..\..\a\..\b", "../../b"),
            ("replaceComments", "a/*x*/b/*", "a b "),
            ("urlDecodeUni", "%41+%uff1c%4", "A <%4"),
            ("utf8toUnicode", "aé", "a%u00e9"),
        ] {
            let transform = Transform::named(name).unwrap();
            assert!(transform.may_change(Alphabet::of(text.as_bytes())), "{name}");
            assert_eq!((transform.apply)(text.as_bytes()), expected.as_bytes(), "{name}");
        }
    }
}
