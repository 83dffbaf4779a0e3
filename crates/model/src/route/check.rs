//! Finds the faults of a route that show without a look at the rest of the app.

use super::{
    BODY_BYTES_MAX, BUFFER_BYTES_MAX, Cors, HEADERS_MAX, HeaderChanges, Part, RetrySpec, RouteMatch,
    RouteSpec, SPLIT_MAX, StickyBy, Template, Variable, WEIGHT_MAX,
};
use crate::limits::RequestLimits;
use std::collections::BTreeMap;

/// What is wrong with a route: the field, as a path into the route, and the reason.
pub type RouteFault = (String, String);

/// Maximum delay of a fault, ms.
const DELAY_MS_MAX: u64 = 60_000;
/// The valid range of `read_your_writes`, ms.
const READ_YOUR_WRITES_MS: std::ops::RangeInclusive<u64> = 1_000..=3_600_000;
/// Maximum length of a route's name, in bytes.
const NAME_BYTES_MAX: usize = 63;
/// Fields that say how a message is framed or which hops it has passed.
const FRAMING: &[&str] = &[
    "cdn-loop",
    "connection",
    "content-length",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "via",
];

#[derive(Default)]
pub(crate) struct Faults(pub(crate) Vec<RouteFault>);

impl Faults {
    pub(crate) fn add(&mut self, field: impl Into<String>, what: impl Into<String>) {
        self.0.push((field.into(), what.into()));
    }
}

impl RouteMatch {
    pub(crate) fn check(&self, faults: &mut Faults) {
        for method in self.methods.iter().filter(|method| !is_method(method)) {
            faults.add("match.methods", format!("`{}` is no method such as GET", shown(method)));
        }
        for (field, names) in [("headers", &self.headers), ("cookies", &self.cookies)] {
            for name in names.keys().filter(|name| !is_token(name)) {
                faults.add(format!("match.{field}"), format!("`{}` is no name of a field", shown(name)));
            }
        }
        for name in self.headers.keys().filter(|name| name.bytes().any(|b| b.is_ascii_uppercase())) {
            faults.add("match.headers", format!("write `{}` in lower case", shown(name)));
        }
    }
}

impl RouteSpec {
    /// Every fault of the route.
    #[must_use]
    pub fn faults(&self) -> Vec<RouteFault> {
        let mut faults = Faults::default();
        if self.name.len() > NAME_BYTES_MAX || self.name.chars().any(char::is_control) {
            faults
                .add("name", format!("a name has at most {NAME_BYTES_MAX} bytes and no control characters"));
        }
        self.matched.check(&mut faults);
        self.check_action(&mut faults);
        self.check_split(&mut faults);
        self.check_region(&mut faults);
        self.check_templates(&mut faults);
        self.check_rewrite(&mut faults);
        check_headers("request_headers", &self.request_headers, &mut faults);
        check_headers("response_headers", &self.response_headers, &mut faults);
        self.check_limits(&mut faults);
        if let Some(cors) = &self.cors {
            check_cors(cors, &mut faults);
        }
        self.check_responses(&mut faults);
        faults.0
    }

    fn check_action(&self, faults: &mut Faults) {
        let forwards = self.to.is_some() || !self.split.is_empty();
        let actions = [forwards, self.redirect.is_some(), self.respond.is_some()];
        match actions.into_iter().filter(|is_there| *is_there).count() {
            0 => faults.add("", "it says nothing about what to do: give it `to`, `redirect` or `respond`"),
            1 => {}
            _ => faults.add("", "it has one of `to`, `redirect` and `respond`"),
        }
        if forwards {
            return;
        }
        for (field, is_there) in [
            ("port", self.port.is_some()),
            ("select", self.select.is_some()),
            ("region", self.region.is_some()),
            ("sticky", self.sticky.is_some()),
            ("rewrite", self.rewrite.is_some()),
            ("request_headers", !self.request_headers.is_empty()),
            ("limits", !self.limits.is_default()),
            ("retry", self.retry.is_some()),
            ("buffer", self.buffer_bytes.is_some()),
            ("mirror", self.mirror.is_some()),
            ("fault", self.fault.is_some()),
            ("errors", !self.errors.is_empty()),
        ] {
            if is_there && self.redirect.is_some() | self.respond.is_some() {
                faults.add(field, "it needs `to`: no instance is asked");
            }
        }
    }

    fn check_region(&self, faults: &mut Faults) {
        let Some(ms) = self.read_your_writes_ms else { return };
        if self.region.is_none() {
            faults.add("read_your_writes", "it needs `region`: where the client's reads are to go");
        }
        if !READ_YOUR_WRITES_MS.contains(&ms) {
            faults.add("read_your_writes", "expected a second to an hour");
        }
    }

    fn check_split(&self, faults: &mut Faults) {
        if let Some(sticky) = &self.sticky {
            let needs_name = sticky.by != StickyBy::Client;
            match &sticky.name {
                None if needs_name => {
                    faults.add("sticky.name", "`name` is missing: the cookie's or the field's")
                }
                Some(_) if !needs_name => faults.add("sticky.name", "a client's address has no name"),
                Some(name) if !is_token(name) => {
                    faults.add("sticky.name", format!("`{}` is no name of a field", shown(name)));
                }
                _ => {}
            }
            if sticky.ttl_s.is_some() && sticky.by != StickyBy::Cookie {
                faults.add("sticky.ttl", "only a cookie ends");
            }
            if !sticky.same_site.is_default() && sticky.by != StickyBy::Cookie {
                faults.add("sticky.same_site", "it is an attribute of a cookie, and needs `by = \"cookie\"`");
            }
            if self.split.is_empty() && !sticky.instance {
                faults.add(
                    "sticky",
                    "it keeps a client at a part of `split`, or with `instance = true` at an instance",
                );
            }
        }
        if self.split.is_empty() {
            return;
        }
        if self.select.is_some() {
            faults.add("select", "the parts of `split` select");
        }
        if self.split.len() > SPLIT_MAX {
            faults.add("split", format!("at most {SPLIT_MAX} parts"));
        }
        if self.split.iter().all(|part| part.weight == 0) {
            faults.add("split", "the weights are 0 together: give at least one part a `weight`");
        }
        for part in &self.split {
            if part.to.is_none() && self.to.is_none() {
                faults.add("split", "a part says no service: give it `to`, or the route");
            }
            if part.to.is_none() && part.select.is_none() {
                faults.add("split", "a part needs `select` or `to`, or all parts are the same");
            }
            if part.weight > WEIGHT_MAX {
                faults.add("split", format!("a weight is {WEIGHT_MAX} at most"));
            }
            if part.strength.is_some() && part.when.is_none() {
                faults.add(
                    "split",
                    "`strength` is the share of those that meet `when`: add `when`, or give a `weight`",
                );
            }
        }
    }

    fn check_templates(&self, faults: &mut Faults) {
        let names = self.matched.names();
        let mut check = |field: String, template: &Template| {
            for unknown in template.captures().filter(|name| !names.contains(name)) {
                let known = match names.as_slice() {
                    [] => "names nothing".to_owned(),
                    names => format!(
                        "names {}",
                        names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
                    ),
                };
                faults
                    .add(field.clone(), format!("there is no `{{{unknown}}}`: the route's `match` {known}"));
            }
        };
        if let Some(redirect) = &self.redirect {
            check("redirect.to".to_owned(), &redirect.to);
        }
        if let Some(path) = self.rewrite.as_ref().and_then(|rewrite| rewrite.path.as_ref()) {
            check("rewrite.path".to_owned(), path);
        }
        for (field, changes) in
            [("request_headers", &self.request_headers), ("response_headers", &self.response_headers)]
        {
            for (name, template) in changes.set.iter().chain(&changes.add) {
                check(format!("{field}.{name}"), template);
            }
        }
    }

    fn check_rewrite(&self, faults: &mut Faults) {
        let Some(rewrite) = &self.rewrite else { return };
        if rewrite.path.is_none() && rewrite.host.is_none() {
            faults.add("rewrite", "it changes nothing: give it `path` or `host`");
        }
        if rewrite.path.as_ref().is_some_and(|path| !path.as_str().starts_with('/')) {
            faults.add("rewrite.path", "a path starts with `/`");
        }
        // The cache looks responses up by what the client has asked for.
        let is_other = |part: &Part| {
            matches!(part, Part::Variable(Variable::ClientIp | Variable::RequestId | Variable::RequestQuery))
        };
        if rewrite.path.as_ref().is_some_and(|path| path.parts().iter().any(is_other)) {
            let what = "it can't have `{client.ip}`, `{request.id}` or `{request.query}`; set a header field instead";
            faults.add("rewrite.path", what);
        }
        if rewrite.path.as_ref().is_some_and(|path| path.as_str().contains(['?', '#'])) {
            faults.add("rewrite.path", "a path has no `?` and no `#`; the query stays as it is");
        }
        if rewrite.host.as_ref().is_some_and(|host| !is_authority(host)) {
            faults.add("rewrite.host", "it is a host name, perhaps with a port");
        }
        if rewrite.restore && rewrite.path.is_some() && self.prefixes().is_none() {
            let what = "only a prefix of ASCII can be changed back: a `match` such as \"/shop/**\", and a `path` such as \"/{rest}\"";
            faults.add("rewrite.restore", what);
        }
    }

    /// The prefix that clients see and the one that the instance sees, both ending in `/`, if the route replaces a prefix.
    #[must_use]
    pub fn prefixes(&self) -> Option<(&str, &str)> {
        let outside = match &self.matched.path {
            Some(path) => path.prefix()?,
            None if self.matched.regex.is_none() => "/",
            None => return None,
        };
        let inside = self.rewrite.as_ref()?.path.as_ref()?.as_str().strip_suffix("{rest}")?;
        // `Location` has escapes, and these texts have none.
        let is_plain = outside.is_ascii() && inside.is_ascii() && !outside.contains(' ');
        (is_plain && inside.ends_with('/') && !inside.contains(['{', '}'])).then_some((outside, inside))
    }

    fn check_limits(&self, faults: &mut Faults) {
        let limits = RequestLimits {
            headers_ms: self.limits.headers_ms,
            total_ms: self.limits.total_ms,
            idle_ms: self.limits.idle_ms,
            request_body_bytes: self.limits.request_body_bytes,
            ..RequestLimits::default()
        };
        for (field, what) in limits.faults() {
            faults.add(format!("limits.{field}"), what);
        }
        for (field, what) in self.retry.iter().flat_map(RetrySpec::faults) {
            faults.add(format!("retry.{field}"), what);
        }
        if self.buffer_bytes.is_some_and(|bytes| !(1..=BUFFER_BYTES_MAX).contains(&bytes)) {
            faults.add("buffer", format!("at most {} MiB", BUFFER_BYTES_MAX / 1024 / 1024));
        }
    }

    fn check_responses(&self, faults: &mut Faults) {
        if let Some(redirect) = &self.redirect {
            if ![301, 302, 303, 307, 308].contains(&redirect.code) {
                faults.add("redirect.code", "a redirect has the status 301, 302, 303, 307 or 308");
            }
            let to = redirect.to.as_str();
            if !(to.starts_with('/') && !to.starts_with("//")
                || to.starts_with("https://")
                || to.starts_with("http://"))
            {
                faults.add(
                    "redirect.to",
                    "it is a URL such as \"https://example.com/{rest}\", or a path that starts with `/`",
                );
            }
        }
        if let Some(respond) = &self.respond {
            if !(200..=599).contains(&respond.status) {
                faults.add("respond.status", "a status is between 200 and 599");
            }
            if respond.body.len() > BODY_BYTES_MAX {
                faults.add("respond.body", format!("it has at most {} KiB", BODY_BYTES_MAX / 1024));
            }
            if [204, 205, 304].contains(&respond.status) && !respond.body.is_empty() {
                faults
                    .add("respond.body", format!("a response with status {} has no content", respond.status));
            }
            if respond.content_type.as_ref().is_some_and(|kind| !is_media_type(kind)) {
                faults.add("respond.content_type", "it is a media type such as \"text/html\"");
            }
        }
        if let Some(fault) = &self.fault {
            if fault.delay_ms.is_none() && fault.abort.is_none() {
                faults.add("fault", "it does nothing: give it `delay` or `abort`");
            }
            if fault.delay_ms.is_some_and(|ms| ms > DELAY_MS_MAX) {
                faults.add("fault.delay", "a request is delayed for a minute at most");
            }
            if fault.abort.is_some_and(|status| !(400..=599).contains(&status)) {
                faults.add("fault.abort", "a status is between 400 and 599");
            }
        }
        check_pages(&self.errors, faults);
    }
}

fn check_pages(pages: &BTreeMap<String, String>, faults: &mut Faults) {
    for status in pages.keys() {
        let is_status = status.parse::<u16>().is_ok_and(|status| (400..=599).contains(&status));
        if !is_status && status != "4xx" && status != "5xx" {
            faults.add("errors", format!("`{}` is no status such as 503, nor `4xx` or `5xx`", shown(status)));
        }
    }
    if pages.values().map(String::len).sum::<usize>() > BODY_BYTES_MAX {
        faults.add("errors", format!("the pages have at most {} KiB together", BODY_BYTES_MAX / 1024));
    }
}

pub(crate) fn check_headers(at: &str, changes: &HeaderChanges, faults: &mut Faults) {
    let names = || changes.remove.iter().chain(changes.set.keys()).chain(changes.add.keys());
    if names().count() > HEADERS_MAX {
        faults.add(at, format!("at most {HEADERS_MAX} fields"));
    }
    for name in names() {
        let shown = shown(name);
        if !is_token(name) || name.bytes().any(|b| b.is_ascii_uppercase()) {
            faults.add(at, format!("`{shown}` is no name of a header field in lower case"));
        } else if name == "host" {
            faults.add(at, "the host is changed by `rewrite = { host = … }`");
        } else if FRAMING.contains(&name.as_str()) || name.starts_with("atoll-") {
            faults.add(at, format!("`{shown}` belongs to the platform"));
        }
    }
}

fn check_cors(cors: &Cors, faults: &mut Faults) {
    if cors.origins.is_empty() {
        faults.add("cors.origins", "it names no origin, such as \"https://app.example.com\"");
    }
    for origin in cors.origins.iter().filter(|origin| *origin != "*") {
        let host = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://"));
        if !host.is_some_and(|host| is_authority(host.strip_prefix("*.").unwrap_or(host))) {
            let what = format!("`{}` is no origin such as \"https://app.example.com\"", shown(origin));
            faults.add("cors.origins", what);
        }
    }
    if cors.credentials && cors.origins.iter().any(|origin| origin == "*") {
        faults.add("cors.credentials", "every site could then read what only the user may: name the origins");
    }
    for method in cors.methods.iter().filter(|method| !is_method(method)) {
        faults.add("cors.methods", format!("`{}` is no method", shown(method)));
    }
    for (field, names) in [("headers", &cors.headers), ("expose", &cors.expose)] {
        for name in names.iter().filter(|name| !is_token(name)) {
            faults.add(format!("cors.{field}"), format!("`{}` is no name of a header field", shown(name)));
        }
    }
}

pub(crate) fn is_token(name: &str) -> bool {
    let token = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    (1..=128).contains(&name.len()) && name.bytes().all(token)
}

fn is_method(method: &str) -> bool {
    is_token(method) && !method.bytes().any(|b| b.is_ascii_lowercase())
}

fn is_media_type(text: &str) -> bool {
    let kind = text.split(';').next().unwrap_or_default().trim();
    let is_type = kind.split_once('/').is_some_and(|(kind, subtype)| is_token(kind) && is_token(subtype));
    is_type && text.bytes().all(|b| b == b' ' || b.is_ascii_graphic())
}

/// Whether the text is a host name, perhaps with a port.
fn is_authority(text: &str) -> bool {
    let (host, port) = text.rsplit_once(':').map_or((text, None), |(host, port)| (host, Some(port)));
    let is_host = crate::domain::normalize_host(host).is_some_and(|normal| *normal == *host);
    is_host && port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port > 0))
}

pub(crate) fn shown(text: &str) -> String {
    text.escape_debug().take(60).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn faults(json: &str) -> Vec<String> {
        let route: RouteSpec = serde_json::from_str(json).unwrap();
        route.faults().into_iter().map(|(field, _)| field).collect()
    }

    #[test]
    fn good_routes_have_no_faults() {
        for json in [
            r#"{"to":"web"}"#,
            r#"{"match":{"path":"/blog/**"},"redirect":{"to":"https://blog.example.com/{rest}"}}"#,
            r#"{"respond":{"status":503,"body":"<p>soon","content_type":"text/html; charset=utf-8"}}"#,
            r#"{"match":{"path":"/shop/**"},"to":"web","rewrite":{"path":"/{rest}","restore":true}}"#,
            r#"{"to":"web","split":[{"select":"v = 1","weight":95},{"to":"next","weight":5,"when":"request.path == '/a'","strength":"50%"}],
                "sticky":{"by":"cookie","name":"__v","ttl_s":3600}}"#,
            r#"{"to":"web","cors":{"origins":["https://*.example.com","http://localhost:3000"],"credentials":true}}"#,
            r#"{"to":"web","errors":{"5xx":"<p>Sorry"},"fault":{"delay_ms":5,"share":"1%"},"limits":{"total_ms":5}}"#,
        ] {
            assert_eq!(faults(json), [""; 0], "{json}");
        }
    }

    #[test]
    fn every_fault_has_its_field() {
        for (json, field) in [
            ("{}", ""),
            (r#"{"to":"web","redirect":{"to":"/a"}}"#, ""),
            (r#"{"redirect":{"to":"/a"},"rewrite":{"path":"/b"}}"#, "rewrite"),
            (r#"{"match":{"methods":["get"]},"to":"web"}"#, "match.methods"),
            (r#"{"match":{"headers":{"A b":"x"}},"to":"web"}"#, "match.headers"),
            (r#"{"redirect":{"to":"example.com"}}"#, "redirect.to"),
            (r#"{"redirect":{"to":"//evil.example"}}"#, "redirect.to"),
            (r#"{"match":{"path":"/a"},"redirect":{"to":"/{rest}"}}"#, "redirect.to"),
            (r#"{"redirect":{"to":"/a","code":200}}"#, "redirect.code"),
            (r#"{"respond":{"status":99}}"#, "respond.status"),
            (r#"{"respond":{"status":204,"body":"a"}}"#, "respond.body"),
            (r#"{"to":"web","rewrite":{"path":"a"}}"#, "rewrite.path"),
            (
                r#"{"match":{"path":"/a/{b}"},"to":"web","rewrite":{"path":"/{b}","restore":true}}"#,
                "rewrite.restore",
            ),
            (r#"{"to":"web","rewrite":{"host":"a b"}}"#, "rewrite.host"),
            (r#"{"to":"web","request_headers":{"set":{"host":"a"}}}"#, "request_headers"),
            (r#"{"to":"web","response_headers":{"remove":["atoll-edge"]}}"#, "response_headers"),
            (r#"{"to":"web","split":[{"select":"a = b"}]}"#, "split"),
            (r#"{"to":"web","split":[{"weight":1}]}"#, "split"),
            (r#"{"split":[{"select":"a","weight":1}]}"#, "split"),
            (r#"{"to":"web","sticky":{"by":"cookie"}}"#, "sticky.name"),
            (r#"{"to":"web","sticky":{"by":"client"}}"#, "sticky"),
            (r#"{"to":"web","sticky":{"by":"client","same_site":"none"}}"#, "sticky.same_site"),
            (r#"{"to":"web","cors":{"origins":["*"],"credentials":true}}"#, "cors.credentials"),
            (r#"{"to":"web","cors":{"origins":["example.com"]}}"#, "cors.origins"),
            (r#"{"to":"web","fault":{}}"#, "fault"),
            (r#"{"to":"web","errors":{"200":"a"}}"#, "errors"),
            (r#"{"to":"web","limits":{"total_ms":0}}"#, "limits.total_ms"),
        ] {
            assert!(faults(json).iter().any(|found| found == field), "{json}: {:?}", faults(json));
        }
    }
}
