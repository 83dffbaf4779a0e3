//! Path patterns, with the same syntax and meaning everywhere.

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Maximum length of a path pattern, or of a gRPC service's name with its method, in bytes.
pub const PATTERN_BYTES_MAX: usize = 512;

/// A text is not a valid path pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is no pattern of paths, such as \"/\", \"/assets/**\" or \"/items/*/image\": it begins with `/`, has at most {PATTERN_BYTES_MAX} characters and no `%`, `?`, `;`, `.` or `..`; `*` stands for one segment, and `**`, as the last one, for any number"
)]
pub struct PatternError(String);

/// A path pattern, such as `/assets/**`. It has no escapes. `*` stands for one non-empty segment; `**`,
/// at the end, for any number of segments.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PathPattern(Box<str>);

string_schema!(PathPattern);

impl PathPattern {
    /// `/**`, which matches every path.
    #[must_use]
    pub fn any() -> Self {
        Self("/**".into())
    }

    /// The pattern as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the pattern matches a path, which must be in its normal form. `/a/**` matches `/a/b/c`, `/a/` and also
    /// `/a`.
    #[must_use]
    pub fn matches(&self, normal_path: &str) -> bool {
        let mut segments = normal_path.split('/');
        for wanted in self.0.split('/') {
            if wanted == "**" {
                return true;
            }
            match segments.next() {
                Some(segment) if is_segment(wanted, segment) => {}
                Some(segment) if wanted == "*" && !segment.is_empty() => {}
                _ => return false,
            }
        }
        segments.next().is_none()
    }
}

/// Whether a path's segment is the wanted one. Instances see no difference between `@` and `%40`, so rules must not either.
pub(crate) fn is_segment(wanted: &str, segment: &str) -> bool {
    wanted == segment || segment.contains('%') && percent_decode_str(segment).eq(wanted.bytes())
}

/// Whether the text is a path as people read it, without escapes, except for `*` segments and a final `**`.
fn is_pattern(path: &str) -> bool {
    let Some(rest) = path.strip_prefix('/') else { return false };
    let clean = |c: char| c == ' ' || !(c.is_whitespace() || c.is_control() || "?#%\\;".contains(c));
    let segments = rest.split('/').count();
    let fits = |(i, segment): (usize, &str)| match segment {
        "*" => true,
        "**" => i + 1 == segments,
        "" => i + 1 == segments,
        "." | ".." => false,
        other => !other.contains('*'),
    };
    path.len() <= PATTERN_BYTES_MAX && path.chars().all(clean) && rest.split('/').enumerate().all(fits)
}

impl FromStr for PathPattern {
    type Err = PatternError;
    fn from_str(text: &str) -> Result<Self, PatternError> {
        match is_pattern(text) {
            true => Ok(Self(text.into())),
            false => Err(PatternError(text.escape_debug().take(80).collect())),
        }
    }
}

impl TryFrom<String> for PathPattern {
    type Error = PatternError;
    fn try_from(text: String) -> Result<Self, PatternError> {
        text.parse()
    }
}

impl From<PathPattern> for String {
    fn from(pattern: PathPattern) -> Self {
        pattern.0.into()
    }
}

impl fmt::Display for PathPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn patterns_match_by_segments() {
        for (pattern, path, fits) in [
            ("/", "/", true),
            ("/", "/a", false),
            ("/**", "/", true),
            ("/**", "/a/b/", true),
            ("/assets/**", "/assets/a/b", true),
            ("/assets/**", "/assets/", true),
            ("/assets/**", "/assets", true),
            ("/assets/**", "/assetsx", false),
            ("/@a b/café", "/%40a%20b/caf%C3%A9", true),
            ("/@a b/café", "/@a%20b/café", true),
            ("/café", "/caf%C3%A8", false),
            ("/a", "/%2Fa", false),
            ("/a/*/c", "/a/b/c", true),
            ("/a/*/c", "/a//c", false),
            ("/a/*", "/a/b/c", false),
            ("/a/", "/a", false),
        ] {
            assert_eq!(pattern.parse::<PathPattern>().unwrap().matches(path), fits, "{pattern} {path}");
        }
    }

    #[test]
    fn what_is_no_pattern_is_refused() {
        for text in ["", "a", "/a//b", "/a/**/b", "/a*", "/%41", "/a?b", "/a/../b", "/a;b", "/a\tb"] {
            assert!(text.parse::<PathPattern>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_taken_as_it_is_or_not_at_all(text in "\\PC{0,20}|/[a.*/]{0,12}", path in "/[a./]{0,12}") {
            if let Ok(pattern) = text.parse::<PathPattern>() {
                prop_assert_eq!(pattern.to_string(), text);
                let _either = pattern.matches(&path);
            }
        }
    }
}
