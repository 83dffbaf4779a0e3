//! Tells browsers which pages of other origins may use a response (Fetch standard, section 3.3).

use crate::condition::{self, Outcome, RequestAttributes};
use atoll_model::ClientTag;
use atoll_model::condition::{Expression, Fields, Operand};
use atoll_model::route::Cors;
use std::net::IpAddr;

/// The status with which an edge answers a preflight.
pub const PREFLIGHT_STATUS: u16 = 204;

/// A question of a browser that comes before the request itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Preflight<'f> {
    /// The method of the request to come.
    pub method: &'f str,
    /// Its header fields.
    pub headers: &'f str,
}

fn text<'f>(facts: &'f impl RequestAttributes, name: &'f str) -> Option<&'f str> {
    std::str::from_utf8(facts.header(name).next()?).ok()
}

/// Whether the request is a preflight.
pub fn preflight(facts: &impl RequestAttributes) -> Option<Preflight<'_>> {
    if facts.method() != "OPTIONS" || text(facts, "origin").is_none() {
        return None;
    }
    Some(Preflight {
        method: text(facts, "access-control-request-method")?,
        headers: text(facts, "access-control-request-headers").unwrap_or_default(),
    })
}

/// A request as routes match it: a preflight takes the route of the request that it asks about.
#[derive(Debug)]
pub struct RoutingView<'f, F> {
    facts: &'f F,
    asked_method: Option<&'f str>,
}

impl<'f, F: RequestAttributes> RoutingView<'f, F> {
    /// Any other request than a preflight stays as it is.
    pub fn of(facts: &'f F) -> Self {
        Self { facts, asked_method: preflight(facts).map(|asked| asked.method) }
    }
}

impl<F: RequestAttributes> RequestAttributes for RoutingView<'_, F> {
    fn header<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        self.facts.header(name)
    }

    fn header_names(&self) -> impl Iterator<Item = &str> {
        self.facts.header_names()
    }

    fn method(&self) -> &str {
        self.asked_method.unwrap_or_else(|| self.facts.method())
    }

    fn path(&self) -> &str {
        self.facts.path()
    }

    fn query(&self) -> &str {
        self.facts.query()
    }

    fn host(&self) -> &str {
        self.facts.host()
    }

    fn client(&self) -> IpAddr {
        self.facts.client()
    }

    fn has_tag(&self, tag: &ClientTag) -> bool {
        self.facts.has_tag(tag)
    }

    fn edge_region(&self) -> &str {
        self.facts.edge_region()
    }

    fn edge_site(&self) -> &str {
        self.facts.edge_site()
    }

    fn is_preflight(&self) -> bool {
        self.asked_method.is_some()
    }
}

/// Tests the request that a preflight asks about. The value of a header that it announces may be any.
pub(super) fn test_announced(test: &Expression, facts: &impl RequestAttributes) -> Outcome {
    let is_announced = |name: &str| {
        let names = text(facts, "access-control-request-headers").unwrap_or_default();
        names.split(',').any(|announced| announced.trim().eq_ignore_ascii_case(name))
    };
    let is_unknown =
        |operand: &Operand| matches!(operand, Operand::Field(Fields::Headers, name) if is_announced(name));
    match test {
        Expression::Any(tests) => !Outcome::all(tests.iter().map(|one| !test_announced(one, facts))),
        Expression::All(tests) => Outcome::all(tests.iter().map(|one| test_announced(one, facts))),
        Expression::Not(inner) => !test_announced(inner, facts),
        Expression::Present(Fields::Headers, name) if is_announced(name) => Outcome::Holds,
        Expression::Equal(left, right) | Expression::Differ(left, right)
            if is_unknown(left) || is_unknown(right) =>
        {
            Outcome::Depends
        }
        Expression::OneOf(operand, _)
        | Expression::StartsWith(operand, _)
        | Expression::EndsWith(operand, _)
        | Expression::Contains(operand, _)
            if is_unknown(operand) =>
        {
            Outcome::Depends
        }
        _ => condition::test(test, facts),
    }
}

/// The fields of the response, in addition to `Vary: Origin`. None of them if the page may not use it.
#[must_use]
pub fn cors_fields(
    cors: &Cors,
    facts: &impl RequestAttributes,
    asked: Option<Preflight<'_>>,
) -> Vec<(&'static str, String)> {
    let Some(origin) =
        text(facts, "origin").filter(|origin| cors.origins.iter().any(|known| covers(known, origin)))
    else {
        return Vec::new();
    };
    let is_any = !cors.credentials && cors.origins.iter().any(|known| known == "*");
    let mut fields = vec![("access-control-allow-origin", if is_any { "*" } else { origin }.to_owned())];
    if cors.credentials {
        fields.push(("access-control-allow-credentials", "true".to_owned()));
    }
    let Some(Preflight { method, headers }) = asked else {
        if !cors.expose.is_empty() {
            fields.push(("access-control-expose-headers", cors.expose.join(", ")));
        }
        return fields;
    };
    let or_asked =
        |known: &[String], asked: &str| if known.is_empty() { asked.to_owned() } else { known.join(", ") };
    fields.push(("access-control-allow-methods", or_asked(&cors.methods, method)));
    let headers = or_asked(&cors.headers, headers);
    if !headers.is_empty() {
        fields.push(("access-control-allow-headers", headers));
    }
    if let Some(seconds) = cors.max_age_s {
        fields.push(("access-control-max-age", seconds.to_string()));
    }
    fields
}

/// Whether `known` stands for an origin. A leading `*.` in its host stands for one label.
fn covers(known: &str, origin: &str) -> bool {
    if known == "*" || known.eq_ignore_ascii_case(origin) {
        return true;
    }
    let Some((scheme, domain)) = known.split_once("://*.") else { return false };
    let host = origin.strip_prefix(scheme).and_then(|rest| rest.strip_prefix("://"));
    host.and_then(|host| host.split_once('.'))
        .is_some_and(|(label, rest)| !label.is_empty() && rest.eq_ignore_ascii_case(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_covered_by_whole_labels() {
        for (known, origin, is_covered) in [
            ("https://a.example", "https://a.example", true),
            ("https://a.example", "https://A.example", true),
            ("https://a.example", "http://a.example", false),
            ("https://a.example", "https://a.example:8443", false),
            ("https://*.example.com", "https://app.example.com", true),
            ("https://*.example.com", "https://example.com", false),
            ("https://*.example.com", "https://a.b.example.com", false),
            ("https://*.example.com", "https://evilexample.com", false),
            ("*", "null", true),
        ] {
            assert_eq!(covers(known, origin), is_covered, "{known} {origin}");
        }
    }
}
