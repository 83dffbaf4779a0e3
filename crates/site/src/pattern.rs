//! The paths in `_redirects` and `_headers`: `/blog/:year/*` has a placeholder and a splat.

use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// A request's path as files are named. `None` if no file can have it: an escaped slash would make other segments than
/// routes and protections have seen.
pub(crate) fn decode(path: &str) -> Option<Cow<'_, str>> {
    let decoded = percent_decode_str(path).decode_utf8().ok()?;
    let slashes = |text: &str| text.bytes().filter(|b| *b == b'/').count();
    (decoded.len() == path.len() || slashes(&decoded) == slashes(path)).then_some(decoded)
}

/// A slash at the end makes no difference to a pattern.
pub(crate) fn trimmed(path: &str) -> &str {
    path.strip_suffix('/').unwrap_or(path)
}

/// What a pattern has matched, by the names of its placeholders. The splat's name is `splat`.
pub(crate) type Captures<'a> = Vec<(&'a str, &'a str)>;

#[derive(Debug)]
pub(crate) struct PathPattern {
    /// Up to the splat.
    before: Box<str>,
    /// What follows the splat; `None` without one.
    after: Option<Box<str>>,
}

impl PathPattern {
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        if !text.starts_with('/') {
            return Err(
                "expected a path that begins with `/`; rules for a domain belong under `[[host]]` in the manifest",
            );
        }
        if text.contains('?') {
            return Err("a rule here can't match a query; a route in the manifest can");
        }
        let decoded = decode(text).ok_or("its path has an escape that no file's name can have")?;
        match decoded.split_once('*') {
            Some((_, after)) if after.contains('*') || after.contains("/:") => {
                Err("a path has one `*` at most, and no placeholder after it")
            }
            Some((before, after)) => Ok(Self { before: before.into(), after: Some(after.into()) }),
            None => Ok(Self { before: trimmed(&decoded).into(), after: None }),
        }
    }

    /// The only path that it matches, if it has neither a placeholder nor a splat.
    pub(crate) fn literal(&self) -> Option<&str> {
        (self.after.is_none() && !self.before.contains("/:")).then_some(&self.before)
    }

    pub(crate) fn captures<'a>(&'a self, path: &'a str) -> Option<Captures<'a>> {
        let Some(after) = &self.after else {
            return match_segments(&self.before, trimmed(path))
                .filter(|(_, rest)| rest.is_empty())
                .map(|(found, _)| found);
        };
        let (segments, start) = self.before.rsplit_once('/')?;
        let (mut found, rest) = match_segments(segments, path)?;
        // `/blog/*` matches `/blog` too.
        found.push((
            "splat",
            rest.strip_prefix('/').unwrap_or(rest).strip_prefix(start)?.strip_suffix(&**after)?,
        ));
        Some(found)
    }
}

/// Matches whole segments at the start of the path, and returns the rest.
fn match_segments<'a>(pattern: &'a str, mut path: &'a str) -> Option<(Captures<'a>, &'a str)> {
    let mut found = Vec::new();
    for wanted in pattern.split('/').skip(1) {
        let rest = path.strip_prefix('/')?;
        let segment;
        (segment, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        match wanted.strip_prefix(':') {
            Some(name) if !segment.is_empty() => found.push((name, segment)),
            _ if wanted == segment => {}
            _ => return None,
        }
    }
    Some((found, path))
}
