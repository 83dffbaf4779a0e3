//! A table of requests and what is to become of them. A line is `METHOD URL [Name: value] … -> TARGET`.

use serde_json::Value;
use std::fmt;
use std::net::IpAddr;

/// Most lines of a file.
const LINES_MAX: usize = 10_000;

/// A request, and what is to become of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Case {
    pub(super) line: usize,
    /// The request as the file has it.
    pub(super) request: String,
    pub(super) method: String,
    /// Host and perhaps a port; `None` for any domain of the app.
    pub(super) authority: Option<String>,
    /// Path with query.
    pub(super) target: String,
    pub(super) fields: Vec<(String, String)>,
    pub(super) client: Option<IpAddr>,
    /// The edge's region.
    pub(super) edge_region: Option<String>,
    pub(super) expected: ExpectedOutcome,
}

/// What becomes of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ExpectedOutcome {
    /// A service gets it, perhaps only some revisions.
    To { service: String, select: Option<String> },
    /// The edge answers, perhaps with a redirect.
    Answered { status: u16, location: Option<String> },
}

impl ExpectedOutcome {
    /// Whether this, as a file says it, permits what happens. What the file leaves out may be anything.
    pub(super) fn allows(&self, happens: &Self) -> bool {
        match (self, happens) {
            (Self::To { service, select }, Self::To { service: other, select: chosen }) => {
                let same = |one: &Option<String>| one.as_deref().map(without_spaces);
                service == other && (select.is_none() || same(select) == same(chosen))
            }
            (Self::Answered { status, location }, Self::Answered { status: other, location: to }) => {
                status == other && (location.is_none() || location == to)
            }
            _ => false,
        }
    }

    /// Reads an edge's explanation. Several ways are possible if chance decides.
    pub(super) fn explained(said: &Value) -> Vec<Self> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let service = |value: &Value| {
            value.as_str().and_then(|cluster| cluster.rsplit('/').next()).unwrap_or_default().to_owned()
        };
        if let Some(parts) = said["split"]["parts"].as_array() {
            let possible = parts.iter().filter(|part| part["possible"] == true);
            return possible
                .map(|part| Self::To { service: service(&part["cluster"]), select: text(&part["select"]) })
                .collect();
        }
        if said["cluster"].is_string() {
            return vec![Self::To { service: service(&said["cluster"]), select: text(&said["select"]) }];
        }
        let status = said["status"].as_u64().and_then(|status| u16::try_from(status).ok()).unwrap_or(0);
        vec![Self::Answered { status, location: text(&said["location"]) }]
    }
}

fn without_spaces(text: &str) -> String {
    text.split_whitespace().collect()
}

impl fmt::Display for ExpectedOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::To { service, select: None } => f.write_str(service),
            Self::To { service, select: Some(select) } => write!(f, "{service} ({select})"),
            Self::Answered { status, location: None } => write!(f, "{status}"),
            Self::Answered { status, location: Some(location) } => write!(f, "{status} {location}"),
        }
    }
}

/// Parses a file. An error has the number of its line.
pub(super) fn parse(text: &str) -> Result<Vec<Case>, (usize, String)> {
    let mut cases = Vec::new();
    for (number, line) in
        atoll_os::text::lines(text).enumerate().map(|(number, line)| (number + 1, line.trim()))
    {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if cases.len() >= LINES_MAX {
            return Err((number, format!("a file has at most {LINES_MAX} requests")));
        }
        cases.push(case(number, line).map_err(|what| (number, what))?);
    }
    Ok(cases)
}

fn case(line: usize, text: &str) -> Result<Case, String> {
    let (request, expected) =
        text.rsplit_once(" -> ").ok_or("write `REQUEST -> TARGET`, such as `GET /api/items -> api`")?;
    let request = request.trim();
    let (method, rest) =
        request.split_once(char::is_whitespace).ok_or("a request is a method and an address: `GET /a`")?;
    let (address, mut rest) =
        rest.trim().split_once(char::is_whitespace).unwrap_or_else(|| (rest.trim(), ""));
    if method.bytes().any(|b| !b.is_ascii_uppercase() && b != b'-') {
        return Err(format!("`{method}` is no method such as GET"));
    }
    let (authority, target) = match address.strip_prefix("https://") {
        None if address.starts_with('/') => (None, address),
        None => {
            return Err(format!(
                "`{address}` is neither a path nor a URL such as https://shop.example.com/a"
            ));
        }
        Some(rest) => {
            let (host, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            (Some(host.to_owned()), if target.is_empty() { "/" } else { target })
        }
    };
    let mut case = Case {
        line,
        request: request.split_whitespace().collect::<Vec<_>>().join(" "),
        method: method.to_owned(),
        authority,
        target: target.to_owned(),
        fields: Vec::new(),
        client: None,
        edge_region: None,
        expected: goes(expected.trim())?,
    };
    while !rest.trim().is_empty() {
        let field = rest.trim_start().strip_prefix('[').and_then(|rest| rest.split_once(']'));
        let (field, after) =
            field.ok_or("after the address come header fields in brackets: `[Cookie: a=b]`")?;
        let (name, value) = field.split_once(':').ok_or_else(|| format!("`[{field}]` has no colon"))?;
        let (name, value) = (name.trim(), value.trim());
        match name {
            "client" => case.client = Some(value.parse().map_err(|_| format!("`{value}` is no address"))?),
            "edge" => case.edge_region = Some(value.to_owned()),
            name => case.fields.push((name.to_owned(), value.to_owned())),
        }
        rest = after;
    }
    Ok(case)
}

fn goes(text: &str) -> Result<ExpectedOutcome, String> {
    let (first, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let rest = rest.trim();
    if let Ok(status) = first.parse::<u16>() {
        return Ok(ExpectedOutcome::Answered {
            status,
            location: (!rest.is_empty()).then(|| rest.to_owned()),
        });
    }
    let select = match rest {
        "" => None,
        rest => {
            let inner = rest.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
            Some(inner.ok_or_else(|| {
                format!("`{text}` is neither a status nor a service such as `web (version = v11)`")
            })?)
        }
    };
    if first.is_empty() {
        return Err("after `->` comes a service or a status".to_owned());
    }
    Ok(ExpectedOutcome::To { service: first.to_owned(), select: select.map(str::to_owned) })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn lines_are_read() {
        let text = "# comment\r\n\r\nGET  https://a.example:8443?x=1 [Cookie: a=b; c=d] [client: ::1] -> web (v = 1)\nPUT /a -> 308 https://b/ \n";
        let cases = parse(text).unwrap();
        assert_eq!(cases.len(), 2);
        let first = &cases[0];
        assert_eq!(
            (first.line, first.authority.as_deref(), first.target.as_str()),
            (3, Some("a.example:8443"), "?x=1")
        );
        assert_eq!(first.fields, [("Cookie".to_owned(), "a=b; c=d".to_owned())]);
        assert_eq!(
            (first.client.unwrap().to_string().as_str(), first.expected.to_string().as_str()),
            ("::1", "web (v = 1)")
        );
        assert_eq!(
            cases[1].expected,
            ExpectedOutcome::Answered { status: 308, location: Some("https://b/".to_owned()) }
        );
    }

    #[test]
    fn mistakes_have_their_line() {
        for (text, what) in [
            ("GET /a", "write `REQUEST -> TARGET`"),
            ("\nGET a -> web", "neither a path nor a URL"),
            ("get /a -> web", "no method"),
            ("GET /a x: y -> web", "in brackets"),
            ("GET /a [x] -> web", "no colon"),
            ("GET /a [client: x] -> web", "no address"),
            ("GET /a -> web v11", "neither a status nor a service"),
        ] {
            let (line, found) = parse(text).unwrap_err();
            assert_eq!(line, text.lines().count(), "{text}");
            assert!(found.contains(what), "{text}: {found}");
        }
    }

    #[test]
    fn what_is_left_out_may_be_anything() {
        let goes = |text| goes(text).unwrap();
        assert!(
            goes("web").allows(&goes("web (v = 1)")) && !goes("web (v = 2)").allows(&goes("web (v = 1)"))
        );
        assert!(goes("web (v=1)").allows(&goes("web (v = 1)")));
        assert!(goes("308").allows(&goes("308 /a")) && !goes("308 /b").allows(&goes("308 /a")));
        assert!(!goes("web").allows(&goes("308")));
    }
}
