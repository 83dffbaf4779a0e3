//! `_headers`: a path, and below it lines of `Name: value`, or `! Name` to remove a field. All rules that match apply.

use crate::pattern::{PathPattern, rule_path};
use crate::request::SiteRequest;
use crate::rule_file::RuleFaults;
use http::header::{CONTENT_ENCODING, HeaderMap, HeaderName, HeaderValue, SET_COOKIE};

pub(crate) const FILE: &str = "_headers";
/// A response is compared with each rule, and may get all their fields.
const RULES_MAX: usize = 100;
const FIELDS_BYTES_MAX: usize = 32 << 10;
/// Fields that say how a response is framed, or which content it has.
const RESERVED: [&str; 11] = [
    "connection",
    "content-length",
    "content-range",
    "etag",
    "keep-alive",
    "location",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

#[derive(Debug)]
struct HeaderRule {
    path: PathPattern,
    /// Without a value, the field is removed.
    fields: Vec<(HeaderName, Option<HeaderValue>)>,
}

#[derive(Debug, Default)]
pub(crate) struct HeaderRules {
    rules: Vec<HeaderRule>,
    /// Whether any rule names `Content-Encoding`.
    has_coding: bool,
}

impl HeaderRules {
    pub(crate) fn parse(text: &str, faults: &mut RuleFaults) -> Self {
        let (mut all, mut bytes, mut paths) = (Self::default(), 0, 0);
        faults.read(FILE, text, |line| {
            let is_path = ["/", "*", "https://", "http://"].iter().any(|start| line.starts_with(start));
            paths += usize::from(is_path);
            bytes += if is_path { 0 } else { line.len() };
            if paths > RULES_MAX || bytes > FIELDS_BYTES_MAX {
                return Err("a site has at most 100 paths here, with 32 KiB of fields");
            }
            if is_path {
                all.rules.push(HeaderRule { path: PathPattern::parse(line)?, fields: Vec::new() });
            } else if paths == 0 {
                return Err("a path such as `/*` comes before its fields");
            } else if let Some(rule) = all.rules.last_mut() {
                let (name, value) = parse_field(line)?;
                all.has_coding |= name == CONTENT_ENCODING;
                rule.fields.push((name, value));
            }
            Ok(())
        });
        all
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    fn fields_for(
        &self,
        request: SiteRequest<'_>,
    ) -> impl Iterator<Item = &(HeaderName, Option<HeaderValue>)> {
        let path = rule_path(request.path);
        self.rules
            .iter()
            .filter(move |rule| rule.path.captures(&request, &path).is_some())
            .flat_map(|rule| &rule.fields)
    }

    pub(crate) fn sets_coding(&self, request: SiteRequest<'_>) -> bool {
        self.has_coding && self.fields_for(request).any(|(name, _)| name == CONTENT_ENCODING)
    }

    /// A rule's field replaces the edge's default, and joins that of an earlier rule.
    pub(crate) fn apply(&self, request: SiteRequest<'_>, fields: &mut HeaderMap) {
        let mut set: Vec<&HeaderName> = Vec::new();
        for (name, value) in self.fields_for(request) {
            match value {
                // The edge varies by the coding, whatever a rule says.
                Some(value) if set.contains(&name) || name == SET_COOKIE || name == http::header::VARY => {
                    fields.append(name, value.clone());
                }
                Some(value) => {
                    fields.insert(name, value.clone());
                    // Two rules that name a file's coding don't compress it twice.
                    set.extend((name != CONTENT_ENCODING).then_some(name));
                }
                None => drop(fields.remove(name)),
            }
        }
    }
}

fn parse_field(line: &str) -> Result<(HeaderName, Option<HeaderValue>), &'static str> {
    let malformed = "expected a path, `Name: value` or `! Name`";
    let (name, value) = match line.strip_prefix('!') {
        Some(name) => (name, None),
        None => line.split_once(':').map(|(name, value)| (name, Some(value.trim()))).ok_or(malformed)?,
    };
    let name: HeaderName = name.trim().parse().map_err(|_| malformed)?;
    if RESERVED.contains(&name.as_str()) || name.as_str().starts_with("atoll-") {
        return Err("only the edge sets this field");
    }
    if name == "basic-auth" {
        return Err("this would publish the password; `[[host.auth]]` in the manifest protects a site");
    }
    // As bytes, because a value may have more than ASCII.
    let value = value.map(|value| HeaderValue::from_bytes(value.as_bytes()));
    Ok((name, value.transpose().map_err(|_| "the value has a control character")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_have_more_than_ascii() {
        let (_, value) = parse_field("Content-Disposition: inline; filename=é.pdf").unwrap();
        assert_eq!(value.unwrap().as_bytes(), "inline; filename=é.pdf".as_bytes());
        assert_eq!(parse_field("X-A: a\u{1}b"), Err("the value has a control character"));
    }
}
