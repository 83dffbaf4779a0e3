//! Paths that a route takes: patterns with captures, and regular expressions.

use super::regex_forms;
use crate::pattern::{PATTERN_BYTES_MAX, PathPattern, is_segment};
use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::hir::{ErrorKind, Hir};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The name of what `**` has matched.
pub const REST: &str = "rest";
/// Maximum memory of a compiled regular expression, in bytes.
const REGEX_BYTES_MAX: usize = 64 * 1024;

/// A text is not a valid path of a route.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is no path of a route, such as \"/blog/**\" or \"/items/{{id}}/image\": it begins with `/`, has at most {PATTERN_BYTES_MAX} \
     characters and no `%`, `?`, `;`, `.` or `..`; `*` stands for one segment, `{{name}}` for one that has a name, and `**`, as the last \
     one, for any number, named `rest`"
)]
pub struct RoutePathError(String);

/// A path pattern whose segments can have names, such as `/items/{id}/**`. Otherwise it is like [`PathPattern`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RoutePath(Box<str>);

string_schema!(RoutePath);

impl RoutePath {
    /// The pattern as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the pattern matches a path in its normal form.
    #[must_use]
    pub fn matches(&self, normal_path: &str) -> bool {
        self.walk(normal_path, |_, _| {})
    }

    /// The names of segments, with what they stand for in a path that matches.
    #[must_use]
    pub fn captures<'p>(&'p self, normal_path: &'p str) -> Vec<(&'p str, &'p str)> {
        let mut captures = Vec::new();
        self.walk(normal_path, |name, value| captures.push((name, value)));
        captures
    }

    /// The names that [`Self::captures`] returns.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.split('/').filter_map(name_of)
    }

    /// The part before `**`, if only whole segments of fixed text stand there.
    #[must_use]
    pub fn prefix(&self) -> Option<&str> {
        let prefix = self.0.strip_suffix("**")?;
        (!prefix.split('/').any(|segment| segment == "*" || name_of(segment).is_some())).then_some(prefix)
    }

    fn walk<'p>(&'p self, path: &'p str, mut capture: impl FnMut(&'p str, &'p str)) -> bool {
        let mut left = Some(path);
        for wanted in self.0.split('/') {
            if wanted == "**" {
                capture(REST, left.unwrap_or_default());
                return true;
            }
            let Some(text) = left else { return false };
            let (segment, next) = match text.split_once('/') {
                Some((segment, next)) => (segment, Some(next)),
                None => (text, None),
            };
            if is_segment(wanted, segment) {
            } else if segment.is_empty() {
                return false;
            } else if let Some(name) = name_of(wanted) {
                capture(name, segment);
            } else if wanted != "*" {
                return false;
            }
            left = next;
        }
        left.is_none()
    }
}

/// The name in a segment of a pattern such as `{id}`; `rest` for `**`.
fn name_of(segment: &str) -> Option<&str> {
    match segment {
        "**" => Some(REST),
        other => other.strip_prefix('{')?.strip_suffix('}'),
    }
}

/// Whether variables can have this name. One with a dot is the request's own.
pub(super) fn is_name(name: &str) -> bool {
    let clean = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_';
    (1..=32).contains(&name.len()) && name.bytes().all(clean) && !name.as_bytes()[0].is_ascii_digit()
}

impl FromStr for RoutePath {
    type Err = RoutePathError;
    fn from_str(text: &str) -> Result<Self, RoutePathError> {
        let wrong = || RoutePathError(text.escape_debug().take(80).collect());
        let mut names: Vec<&str> = text.split('/').filter_map(name_of).collect();
        names.sort_unstable();
        let unique = names.windows(2).all(|pair| pair[0] != pair[1]);
        let plain: Vec<&str> = text
            .split('/')
            .map(|segment| if segment != "**" && name_of(segment).is_some() { "*" } else { segment })
            .collect();
        let plain = plain.join("/");
        let is_pattern = plain.parse::<PathPattern>().is_ok() && !plain.contains(['{', '}']);
        match unique
            && names.iter().all(|name| is_name(name))
            && is_pattern
            && text.len() <= PATTERN_BYTES_MAX
        {
            true => Ok(Self(text.into())),
            false => Err(wrong()),
        }
    }
}

impl TryFrom<String> for RoutePath {
    type Error = RoutePathError;
    fn try_from(text: String) -> Result<Self, RoutePathError> {
        text.parse()
    }
}

impl From<RoutePath> for String {
    fn from(path: RoutePath) -> Self {
        path.0.into()
    }
}

impl fmt::Display for RoutePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A text is not a valid regular expression for paths.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct PathRegexError {
    /// The fault's position, in bytes from the start.
    pub at: usize,
    /// The fault.
    pub what: String,
}

/// A regular expression that must match a whole path. The time it takes grows with the path's length alone.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PathRegex {
    text: Box<str>,
    regex: Regex,
}

string_schema!(PathRegex);

impl PathRegex {
    /// The expression as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether the expression matches a path in its normal form.
    #[must_use]
    pub fn matches(&self, normal_path: &str) -> bool {
        self.regex.is_match(normal_path.as_bytes())
            || self.decoded(normal_path).is_some_and(|path| self.regex.is_match(&path.bytes))
    }

    /// Some paths that the expression matches, with each of its first alternatives.
    #[must_use]
    pub fn samples(&self) -> Vec<String> {
        parse(&self.text, false).map(|syntax| regex_forms::samples(&syntax)).unwrap_or_default()
    }

    /// The expression as an app's router may read it: without the case of ASCII, and with classes that take a whole
    /// character where they take any letter. It is compared with paths that have no escapes of such characters.
    #[must_use]
    pub fn lenient(&self) -> Self {
        let widened = parse(&self.text, true).ok().map(regex_forms::widened);
        let regex = widened.and_then(|syntax| {
            // Every class may have become three.
            RegexBuilder::new(&format!("^(?:{syntax})$")).size_limit(8 * REGEX_BYTES_MAX).build().ok()
        });
        Self { text: self.text.clone(), regex: regex.unwrap_or_else(|| self.regex.clone()) }
    }

    /// The path with its text decoded, if the expression has text that clients escape.
    fn decoded(&self, normal_path: &str) -> Option<DecodedPath> {
        (normal_path.contains('%') && self.text.bytes().any(is_escaped_text))
            .then(|| DecodedPath::of(normal_path))
    }

    /// The named groups, with what they stand for in a path that matches.
    #[must_use]
    pub fn captures<'p>(&'p self, normal_path: &'p str) -> Vec<(&'p str, &'p str)> {
        let decoded = self.decoded(normal_path).filter(|path| self.regex.is_match(&path.bytes));
        let bytes = decoded.as_ref().map_or(normal_path.as_bytes(), |path| &path.bytes);
        let Some(found) = self.regex.captures(bytes) else { return Vec::new() };
        let offset = |at: usize| decoded.as_ref().map_or(at, |path| path.offsets[at]);
        let value = |name: &'p str| {
            let group = found
                .name(name)
                .and_then(|group| normal_path.get(offset(group.start())..offset(group.end())));
            (name, group.unwrap_or_default())
        };
        self.names().map(value).collect()
    }

    /// The names that [`Self::captures`] returns.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.regex.capture_names().flatten()
    }
}

fn parse(text: &str, ignores_case: bool) -> Result<Hir, Box<regex_syntax::Error>> {
    let mut builder = regex_syntax::ParserBuilder::new();
    builder.unicode(false).utf8(false).case_insensitive(ignores_case).build().parse(text).map_err(Box::new)
}

/// Whether clients escape this byte, although it has no meaning in a path.
const fn is_escaped_text(byte: u8) -> bool {
    byte == b' ' || !byte.is_ascii()
}

/// A path without the escapes of spaces and of what is not ASCII.
struct DecodedPath {
    bytes: Vec<u8>,
    /// Where each byte, and the end, is in the path as it was.
    offsets: Vec<usize>,
}

impl DecodedPath {
    fn of(path: &str) -> Self {
        let (mut bytes, mut offsets, mut at) = (Vec::new(), vec![0], 0);
        while let Some(&byte) = path.as_bytes().get(at) {
            let digits = path.get(at + 1..at + 3).filter(|_| byte == b'%');
            let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
            let (byte, length) =
                escaped.filter(|byte| is_escaped_text(*byte)).map_or((byte, 1), |byte| (byte, 3));
            at += length;
            bytes.push(byte);
            offsets.push(at);
        }
        Self { bytes, offsets }
    }
}

impl PartialEq for PathRegex {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for PathRegex {}

impl FromStr for PathRegex {
    type Err = PathRegexError;
    fn from_str(text: &str) -> Result<Self, PathRegexError> {
        let fault = |at, what| Err(PathRegexError { at, what });
        if text.len() > PATTERN_BYTES_MAX {
            return fault(
                PATTERN_BYTES_MAX,
                format!("a regular expression has at most {PATTERN_BYTES_MAX} bytes"),
            );
        }
        // Paths are matched as bytes. Parsed by itself first, for the position of a mistake.
        if let Err(error) = parse(text, false) {
            return match *error {
                regex_syntax::Error::Parse(error) => {
                    fault(error.span().start.offset, error.kind().to_string())
                }
                regex_syntax::Error::Translate(error) if *error.kind() == ErrorKind::UnicodeNotAllowed => {
                    let what = "a class can have only ASCII: write other letters as `(ä|ö)`";
                    fault(error.span().start.offset, what.to_owned())
                }
                regex_syntax::Error::Translate(error) => {
                    fault(error.span().start.offset, error.kind().to_string())
                }
                _ => fault(0, "it can't be read".to_owned()),
            };
        }
        let whole = format!("^(?:{text})$");
        let regex = RegexBuilder::new(&whole).unicode(false).size_limit(REGEX_BYTES_MAX).build();
        let Ok(regex) = regex else {
            return fault(
                0,
                "it is too large once it is compiled: use fewer or smaller repetitions".to_owned(),
            );
        };
        if let Some(name) = regex.capture_names().flatten().find(|name| !is_name(name)) {
            let what = format!("`{name}` is no name of a group: use a-z, 0-9 and `_`");
            return fault(text.find(name).unwrap_or_default(), what);
        }
        Ok(Self { text: text.into(), regex })
    }
}

impl TryFrom<String> for PathRegex {
    type Error = PathRegexError;
    fn try_from(text: String) -> Result<Self, PathRegexError> {
        text.parse()
    }
}

impl From<PathRegex> for String {
    fn from(regex: PathRegex) -> Self {
        regex.text.into()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_regular_expression_matches_escaped_letters_and_captures_them_as_sent() {
        let regex: PathRegex = "/(?<kind>ä|ö) (?<name>.*)".parse().unwrap();
        let path = "/%C3%A4%20%C3%BC%2Fx";
        assert!(regex.matches(path) && !regex.matches("/%C3%BC%20x"));
        assert_eq!(regex.captures(path), [("kind", "%C3%A4"), ("name", "%C3%BC%2Fx")]);
        assert!("/[äö]".parse::<PathRegex>().unwrap_err().what.contains("(ä|ö)"));
    }

    #[test]
    fn segments_have_names() {
        for (pattern, path, captures) in [
            ("/items/{id}/image", "/items/7/image", Some(vec![("id", "7")])),
            ("/items/{id}", "/items/", None),
            ("/blog/**", "/blog/2024/a", Some(vec![("rest", "2024/a")])),
            ("/blog/**", "/blog", Some(vec![("rest", "")])),
            ("/blog/**", "/blogs", None),
            ("/**", "/a/b", Some(vec![("rest", "a/b")])),
            ("/{a}/*/{b}", "/1/2/3", Some(vec![("a", "1"), ("b", "3")])),
            ("/a/", "/a", None),
            ("/a", "/a/", None),
        ] {
            let pattern: RoutePath = pattern.parse().unwrap();
            assert_eq!(pattern.matches(path), captures.is_some(), "{pattern} {path}");
            if let Some(captures) = captures {
                assert_eq!(pattern.captures(path), captures, "{pattern} {path}");
            }
        }
    }

    #[test]
    fn only_fixed_prefixes_are_prefixes() {
        let prefix = |path: &str| path.parse::<RoutePath>().unwrap().prefix().map(str::to_owned);
        assert_eq!(prefix("/a/b/**").as_deref(), Some("/a/b/"));
        assert_eq!((prefix("/a/{b}/**"), prefix("/a")), (None, None));
    }

    #[test]
    fn mistakes_are_refused() {
        for text in ["", "a", "/{}", "/{A}", "/{a}/{a}", "/a{b}", "/{a", "/{rest}/**", "/{a.b}", "/**/a"] {
            assert!(text.parse::<RoutePath>().is_err(), "{text}");
        }
    }

    #[test]
    fn regular_expressions_match_whole_paths() {
        let regex: PathRegex = "/(?<lang>[a-z]{2})/.*".parse().unwrap();
        assert!(regex.matches("/de/x") && !regex.matches("/deu/x") && !regex.matches("/a/de/x"));
        assert_eq!(regex.captures("/de/x"), [("lang", "de")]);
        for (text, at) in
            [("/(a", 1), ("/a{3}{", 5), ("/[z-a]", 2), ("/((a{99}){99}){99}", 0), ("/(?<A>a)", 4)]
        {
            assert_eq!(text.parse::<PathRegex>().unwrap_err().at, at, "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_pattern_without_names_is_the_same_as_elsewhere(text in "/[a*/]{0,8}", path in "/[a/]{0,8}") {
            if let (Ok(plain), Ok(route)) = (text.parse::<PathPattern>(), text.parse::<RoutePath>()) {
                prop_assert_eq!(plain.matches(&path), route.matches(&path), "{} {}", text, path);
            }
        }
    }
}
