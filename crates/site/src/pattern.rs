//! The paths in `_redirects` and `_headers`: `/blog/:year/*` has a placeholder and a splat. A scheme and a domain may
//! precede them.

use crate::request::SiteRequest;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// A request's path as files are named. `None` if no file can have it: an escaped slash would make other segments than
/// routes and protections have seen.
pub(crate) fn decode(path: &str) -> Option<Cow<'_, str>> {
    let decoded = percent_decode_str(path).decode_utf8().ok()?;
    let slashes = |text: &str| text.bytes().filter(|b| *b == b'/').count();
    (decoded.len() == path.len() || slashes(&decoded) == slashes(path)).then_some(decoded)
}

/// The path that rules match: decoded, or else with its escapes.
pub(crate) fn rule_path(path: &str) -> Cow<'_, str> {
    decode(path).unwrap_or(Cow::Borrowed(path))
}

/// A slash at the end makes no difference to a pattern.
pub(crate) fn trimmed(path: &str) -> &str {
    path.strip_suffix('/').unwrap_or(path)
}

/// What a pattern has matched, by the names of its placeholders. The splat's name is `splat`.
pub(crate) type Captures<'a> = Vec<(&'a str, &'a str)>;

#[derive(Debug)]
struct OriginPattern {
    is_secure: bool,
    /// A label such as `:branch` is a placeholder.
    domain: Box<str>,
}

impl OriginPattern {
    /// Splits a URL into its origin and its path. Any other text is only a path.
    fn split(text: &str) -> Result<(Option<Self>, &str), &'static str> {
        let Some((scheme @ ("http" | "https"), rest)) = text.split_once("://") else {
            return Ok((None, text));
        };
        let (domain, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        let is_name = |name: &str| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        if !domain.split('.').all(|label| is_name(label.strip_prefix(':').unwrap_or(label))) {
            return Err("expected a domain in ASCII, without a port or a `*`");
        }
        Ok((Some(Self { is_secure: scheme == "https", domain: domain.into() }), path))
    }

    fn captures<'a>(&'a self, request: &'a SiteRequest<'_>) -> Option<Captures<'a>> {
        let (mut labels, mut captures) = (request.domain().split('.'), Vec::new());
        for pattern in self.domain.split('.') {
            let label = labels.next()?;
            match pattern.strip_prefix(':') {
                Some(name) => captures.push((name, label)),
                None if pattern.eq_ignore_ascii_case(label) => {}
                None => return None,
            }
        }
        (labels.next().is_none() && self.is_secure == request.is_secure).then_some(captures)
    }
}

#[derive(Debug)]
pub(crate) struct PathPattern {
    origin: Option<OriginPattern>,
    /// Up to the splat.
    before: Box<str>,
    /// What follows the splat; `None` without one.
    after: Option<Box<str>>,
}

impl PathPattern {
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        if text.starts_with('*') {
            return Self::parse(&format!("/{text}"));
        }
        let (origin, text) = OriginPattern::split(text)?;
        if !text.starts_with('/') {
            return Err("expected a path that begins with `/`, or a URL");
        }
        if text.contains('?') {
            return Err("a rule here can't match a query; a route in the manifest can");
        }
        let decoded = decode(text).ok_or("its path has an escape that no file's name can have")?;
        match decoded.split_once('*') {
            Some((_, after)) if after.contains('*') || after.contains("/:") => {
                Err("a path has one `*` at most, and no placeholder after it")
            }
            Some((before, after)) => Ok(Self { origin, before: before.into(), after: Some(after.into()) }),
            None => Ok(Self { origin, before: trimmed(&decoded).into(), after: None }),
        }
    }

    /// The only path that it matches, if it has no domain, placeholder or splat.
    pub(crate) fn literal(&self) -> Option<&str> {
        (self.origin.is_none() && self.after.is_none() && !self.before.contains("/:")).then_some(&self.before)
    }

    /// `path` is the request's, decoded.
    pub(crate) fn captures<'a>(
        &'a self,
        request: &'a SiteRequest<'_>,
        path: &'a str,
    ) -> Option<Captures<'a>> {
        let mut captures = self.path_captures(path)?;
        if let Some(origin) = &self.origin {
            captures.extend(origin.captures(request)?);
        }
        Some(captures)
    }

    fn path_captures<'a>(&'a self, path: &'a str) -> Option<Captures<'a>> {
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
