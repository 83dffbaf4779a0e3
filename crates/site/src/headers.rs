//! `_headers`: a path, and below it lines of `Name: value`, or `! Name` to remove a field. All rules that match apply.

use crate::pattern::PathPattern;
use crate::{SiteError, rule_lines};
use http::header::{HeaderMap, HeaderName, HeaderValue, SET_COOKIE};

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
pub(crate) struct HeaderRules(Vec<HeaderRule>);

impl HeaderRules {
    pub(crate) fn parse(text: &str) -> Result<Self, SiteError> {
        let (mut rules, mut bytes) = (Vec::new(), 0);
        for (line, text) in rule_lines(text) {
            let wrong = |what: &str| SiteError::Rule { file: FILE, line, what: what.to_owned() };
            if ["/", "https://", "http://"].iter().any(|start| text.starts_with(start)) {
                rules.push(HeaderRule { path: PathPattern::parse(text).map_err(wrong)?, fields: Vec::new() });
            } else {
                let rule =
                    rules.last_mut().ok_or_else(|| wrong("a path such as `/*` comes before its fields"))?;
                rule.fields.push(parse_field(text).map_err(wrong)?);
                bytes += text.len();
            }
            if rules.len() > RULES_MAX || bytes > FIELDS_BYTES_MAX {
                return Err(wrong("a site has at most 100 paths here, with 32 KiB of fields"));
            }
        }
        Ok(Self(rules))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A rule's field replaces the edge's default, and joins that of an earlier rule.
    pub(crate) fn apply(&self, path: &str, fields: &mut HeaderMap) {
        let mut set: Vec<&HeaderName> = Vec::new();
        for (name, value) in
            self.0.iter().filter(|rule| rule.path.captures(path).is_some()).flat_map(|rule| &rule.fields)
        {
            match value {
                // The edge varies by the coding, whatever a rule says.
                Some(value) if set.contains(&name) || name == SET_COOKIE || name == http::header::VARY => {
                    fields.append(name, value.clone());
                }
                Some(value) => {
                    fields.insert(name, value.clone());
                    set.push(name);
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
    Ok((name, value.map(HeaderValue::from_str).transpose().map_err(|_| "the value has a control character")?))
}
