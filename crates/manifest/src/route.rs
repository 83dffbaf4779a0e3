//! Parses `[[host.route]]`: which requests a route takes, and what becomes of them.

use super::balance::name_of;
use super::error::{Position, Problems};
use super::limits::read_size;
use super::mesh::no_service;
use super::port_name;
use super::section::Section;
use crate::keys;
use atoll_model::condition::{Condition, ConditionError};
use atoll_model::limits::RequestLimits;
use atoll_model::names::ServiceName;
use atoll_model::route::{
    Cors, DirectResponse, Fault, HeaderChanges, Mirror, PathRegex, Redirect, RetrySpec, Rewrite, RouteLimits,
    RouteMatch, RouteSpec, SPLIT_MAX, SameSite, SplitPart, Sticky, StickyBy, Template, ValueMatch,
    WEIGHT_MAX,
};
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use toml::de::DeValue;

pub(super) const MATCH_KEYS: &[&str] =
    &["path", "regex", "methods", "headers", "query", "cookies", "clients", "tags", "edge_regions", "when"];
const SPLIT_KEYS: &[&str] = &["to", "select", "weight", "when", "strength"];
const STICKY_KEYS: &[&str] = &["by", "name", "ttl", "instance", "same_site"];
const REDIRECT_KEYS: &[&str] = &["to", "code"];
const RESPOND_KEYS: &[&str] = &["status", "body", "file", "content_type"];
const REWRITE_KEYS: &[&str] = &["path", "host", "restore"];
const TIMEOUT_KEYS: &[&str] = &["headers", "total", "idle"];
const LIMIT_KEYS: &[&str] = &["request_body"];
const RETRY_KEYS: &[&str] = &["on", "tries", "backoff", "hedge"];
const BACKOFF_KEYS: &[&str] = &["base", "max"];
const CORS_KEYS: &[&str] = &["origins", "methods", "headers", "expose", "credentials", "max_age"];
const MIRROR_KEYS: &[&str] = &["to", "select", "share"];
const FAULT_KEYS: &[&str] = &["delay", "abort", "share"];
/// Most entries of a list. The model has limits of its own.
const ENTRIES_MAX: usize = 64;

/// A file whose content belongs into a route. The deploying client reads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteFile {
    /// The number of the `[[host]]`, from 0.
    pub host: usize,
    /// The number of the route in it.
    pub route: usize,
    /// The error's status; `None` for the content of `respond`.
    pub status: Option<String>,
    /// The file's path, relative to the manifest's folder.
    pub path: String,
    /// The position of the path.
    pub position: Position,
    /// The key, for errors.
    pub key: String,
}

/// What a route needs to know of the app.
pub(super) struct Reader<'r> {
    /// The app's services.
    pub(super) siblings: &'r [&'r str],
    /// The files that were named so far.
    pub(super) files: Vec<RouteFile>,
    /// The numbers of the host and the route.
    pub(super) at: (usize, usize),
}

impl Reader<'_> {
    /// Parses one route.
    pub(super) fn read(&mut self, table: &Section<'_, '_>, problems: &mut Problems<'_>) -> RouteSpec {
        table.check_keys(keys::host::ROUTE.names, problems);
        let had_none = problems.is_empty();
        let direction = |which: &str, problems: &mut Problems<'_>| HeaderChanges {
            remove: list::<String>(table, &format!("remove_{which}_headers"), problems)
                .into_iter()
                .map(|name| name.to_ascii_lowercase())
                .collect(),
            set: templates(table, &format!("set_{which}_headers"), problems),
            add: templates(table, &format!("add_{which}_headers"), problems),
        };
        let route = RouteSpec {
            name: table.string("name", problems).map(|(name, _)| name).unwrap_or_default(),
            matched: table
                .table("match", problems)
                .map(|table| read_match(&table, problems))
                .unwrap_or_default(),
            to: self.service(table, problems),
            port: port_name::read(table, problems),
            select: parsed(table, "select", problems),
            region: parsed(table, "region", problems),
            read_your_writes_ms: table.get("read_your_writes").and_then(|_| {
                table.duration_ms("read_your_writes", 0, 0, atoll_model::duration::DURATION_MS_MAX, problems)
            }),
            split: self.split(table, problems),
            sticky: table.table("sticky", problems).and_then(|table| read_sticky(&table, problems)),
            redirect: read_redirect(table, problems),
            respond: self.respond(table, problems),
            rewrite: table.table("rewrite", problems).map(|table| read_rewrite(&table, problems)),
            request_headers: direction("request", problems),
            response_headers: direction("response", problems),
            limits: read_limits(table, problems),
            retry: table.table("retry", problems).map(|table| read_retry(&table, problems)),
            buffer_bytes: read_size(table, "buffer", problems),
            cors: read_cors(table, problems),
            mirror: table.table("mirror", problems).map(|table| self.mirror(&table, problems)),
            fault: table.table("fault", problems).map(|table| read_fault(&table, problems)),
            errors: self.errors(table, problems),
        };
        // What was not understood would look like missing.
        if had_none && problems.is_empty() {
            for (field, what) in route.faults() {
                let (at, key) = place(table, &field);
                problems.add(at, &key, what);
            }
        }
        route
    }

    fn service(&self, table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<ServiceName> {
        let (text, at) = table.string("to", problems)?;
        match text.parse::<ServiceName>() {
            Ok(name) if self.siblings.contains(&name.as_str()) => return Some(name),
            Ok(name) => problems.add(at, &table.path_of("to"), no_service(name.as_str(), self.siblings)),
            Err(error) => problems.add(at, &table.path_of("to"), error.to_string()),
        }
        None
    }

    fn split(&self, table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Vec<SplitPart> {
        let parts = table.tables("split", problems);
        if let Some(value) =
            table.get("split").filter(|value| value.get_ref().as_array().is_some_and(|all| all.is_empty()))
        {
            problems.add(value.span(), &table.path_of("split"), "`split` is empty; leave it out");
        }
        let part = |part: &Section<'_, '_>| {
            part.check_keys(SPLIT_KEYS, problems);
            SplitPart {
                to: self.service(part, problems),
                select: parsed(part, "select", problems),
                weight: part.integer("weight", 0, WEIGHT_MAX, problems).map_or(0, |(weight, _)| weight),
                when: condition(part, "when", problems),
                strength: parsed(part, "strength", problems),
            }
        };
        parts.iter().take(SPLIT_MAX + 1).map(part).collect()
    }

    fn mirror(&self, table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Mirror {
        table.check_keys(MIRROR_KEYS, problems);
        Mirror {
            to: self.service(table, problems),
            select: parsed(table, "select", problems),
            share: parsed(table, "share", problems),
        }
    }

    /// Reads `respond = 404`, or the table with the content.
    fn respond(&mut self, table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<DirectResponse> {
        if let Some(DeValue::Integer(_)) = table.get("respond").map(|value| value.get_ref()) {
            let (status, _) = table.integer("respond", 200, 599, problems)?;
            let status = u16::try_from(status).ok()?;
            return Some(DirectResponse { status, body: String::new(), content_type: None });
        }
        let respond = table.table("respond", problems)?;
        respond.check_keys(RESPOND_KEYS, problems);
        let status = match respond.get("status") {
            None => Some(200),
            Some(_) => respond
                .integer("status", 200, 599, problems)
                .and_then(|(status, _)| u16::try_from(status).ok()),
        };
        if let (Some(at), Some(_)) = (respond.span_of("file"), respond.get("body")) {
            problems.add(at, &respond.path_of("file"), "the content is in `body` or in `file`, not in both");
        }
        self.file(&respond, "file", None, problems);
        Some(DirectResponse {
            status: status?,
            body: respond.string("body", problems).map(|(body, _)| body).unwrap_or_default(),
            content_type: respond.string("content_type", problems).map(|(kind, _)| kind),
        })
    }

    fn errors(&mut self, table: &Section<'_, '_>, problems: &mut Problems<'_>) -> BTreeMap<String, String> {
        let Some(pages) = table.table("errors", problems) else { return BTreeMap::new() };
        let keys: Vec<&str> = pages.keys().take(ENTRIES_MAX).collect();
        for key in &keys {
            self.file(&pages, key, Some(key), problems);
        }
        keys.into_iter().map(|key| (key.to_owned(), String::new())).collect()
    }

    fn file(
        &mut self,
        table: &Section<'_, '_>,
        key: &str,
        status: Option<&str>,
        problems: &mut Problems<'_>,
    ) {
        let Some((path, at)) = table.string(key, problems) else { return };
        let (position, key) = (problems.position(at.start), table.path_of(key));
        if path.trim().is_empty() {
            problems.add(at, &key, "name a file, such as \"errors/sorry.html\"");
            return;
        }
        let (host, route) = self.at;
        self.files.push(RouteFile { host, route, status: status.map(str::to_owned), path, position, key });
    }
}

/// The place of a fault in the file: the nearest key that is there.
pub(super) fn place(table: &Section<'_, '_>, field: &str) -> (Range<usize>, String) {
    let (first, rest) = field.split_once('.').unwrap_or((field, ""));
    let either = |keys: &[&'static str]| keys.iter().copied().find(|key| table.get(key).is_some());
    let key = match first {
        "request_headers" => {
            either(&["set_request_headers", "add_request_headers", "remove_request_headers"])
        }
        "response_headers" => {
            either(&["set_response_headers", "add_response_headers", "remove_response_headers"])
        }
        "limits" if rest != "request_body_bytes" => Some("timeout"),
        _ => None,
    };
    let key = key.unwrap_or(first);
    let Some(value) = table.get(key) else { return (table.span(), table.path().to_owned()) };
    let within = value.get_ref().as_table().and_then(|inner| inner.get(rest));
    match within {
        Some(inner) => (inner.span(), format!("{}.{rest}", table.path_of(key))),
        None => (value.span(), table.path_of(key)),
    }
}

pub(super) fn read_match(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> RouteMatch {
    table.check_keys(MATCH_KEYS, problems);
    let clients = list::<String>(table, "clients", problems).into_iter().filter_map(|text| {
        let network: Option<IpNet> = atoll_model::condition::network(&text);
        if network.is_none() {
            let shown: String = text.escape_debug().take(60).collect();
            let at = table.get("clients").map_or_else(|| table.span(), toml::Spanned::span);
            let what = format!("`{shown}` is neither an address nor a network such as \"10.0.0.0/8\"");
            problems.add(at, &table.path_of("clients"), what);
        }
        network
    });
    RouteMatch {
        clients: clients.collect(),
        path: parsed(table, "path", problems),
        regex: read_regex(table, problems),
        methods: list(table, "methods", problems),
        headers: values(table, "headers", problems)
            .into_iter()
            .map(|(name, value)| (name.to_ascii_lowercase(), value))
            .collect(),
        query: values(table, "query", problems),
        cookies: values(table, "cookies", problems),
        tags: list(table, "tags", problems),
        edge_regions: list(table, "edge_regions", problems),
        when: condition(table, "when", problems),
    }
}

fn read_regex(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<PathRegex> {
    let (text, at) = table.string("regex", problems)?;
    match text.parse::<PathRegex>() {
        Ok(regex) => Some(regex),
        Err(error) => {
            let at = problems.within(at, &text, error.at);
            problems.add(at, &table.path_of("regex"), error.to_string());
            None
        }
    }
}

/// Reads texts that a value must equal, or whether it must be there.
fn values(table: &Section<'_, '_>, key: &str, problems: &mut Problems<'_>) -> BTreeMap<String, ValueMatch> {
    let Some(table) = table.table(key, problems) else { return BTreeMap::new() };
    let mut read = BTreeMap::new();
    for name in table.keys().take(ENTRIES_MAX) {
        let value = match table.get(name).map(|value| (value, value.get_ref())) {
            Some((_, DeValue::Boolean(is_there))) => Some(ValueMatch::Present(*is_there)),
            Some((value, DeValue::String(_))) => table.text_of(name, value, problems).map(ValueMatch::Text),
            Some((value, other)) => {
                table.wrong_type(name, value.span(), "a text, or whether it is there", other, problems);
                None
            }
            None => None,
        };
        read.extend(value.map(|value| (name.to_owned(), value)));
    }
    read
}

fn read_sticky(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Sticky> {
    table.check_keys(STICKY_KEYS, problems);
    let by = match table.string("by", problems) {
        None => {
            if table.get("by").is_none() {
                problems.add(
                    table.span(),
                    &table.path_of("by"),
                    "`by` is missing: \"cookie\", \"header\" or \"client\"",
                );
            }
            None
        }
        Some((text, at)) => match text.as_str() {
            "cookie" => Some(StickyBy::Cookie),
            "header" => Some(StickyBy::Header),
            "client" => Some(StickyBy::Client),
            _ => {
                problems.add(at, &table.path_of("by"), "`by` is \"cookie\", \"header\" or \"client\"");
                None
            }
        },
    };
    Some(Sticky {
        by: by?,
        name: table.string("name", problems).map(|(name, _)| name),
        ttl_s: seconds(table, "ttl", problems),
        instance: table.boolean("instance", problems).unwrap_or(false),
        same_site: name_of(table, "same_site", &SameSite::NAMES, problems),
    })
}

/// Reads `redirect = "https://example.com/{rest}"`, or the table with a status.
fn read_redirect(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Redirect> {
    if let Some(DeValue::String(_)) = table.get("redirect").map(|value| value.get_ref()) {
        return Some(Redirect { to: parsed(table, "redirect", problems)?, code: 308 });
    }
    let redirect = table.table("redirect", problems)?;
    redirect.check_keys(REDIRECT_KEYS, problems);
    if redirect.get("to").is_none() {
        let what = "`to` is missing: where clients are sent, such as \"https://example.com/{rest}\"";
        problems.add(redirect.span(), &redirect.path_of("to"), what);
    }
    let code = match redirect.get("code") {
        None => Some(308),
        Some(_) => {
            redirect.integer("code", 300, 399, problems).and_then(|(code, _)| u16::try_from(code).ok())
        }
    };
    Some(Redirect { to: parsed(&redirect, "to", problems)?, code: code? })
}

fn read_rewrite(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Rewrite {
    table.check_keys(REWRITE_KEYS, problems);
    Rewrite {
        path: parsed(table, "path", problems),
        host: table.string("host", problems).map(|(host, _)| host),
        restore: table.boolean("restore", problems).unwrap_or(false),
    }
}

fn templates(table: &Section<'_, '_>, key: &str, problems: &mut Problems<'_>) -> BTreeMap<String, Template> {
    let Some(table) = table.table(key, problems) else { return BTreeMap::new() };
    let names: Vec<&str> = table.keys().take(ENTRIES_MAX).collect();
    let read = names
        .into_iter()
        .filter_map(|name| Some((name.to_ascii_lowercase(), parsed(&table, name, problems)?)));
    read.collect()
}

fn read_limits(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> RouteLimits {
    let mut limits = RouteLimits::default();
    if let Some(timeout) = table.table("timeout", problems) {
        timeout.check_keys(TIMEOUT_KEYS, problems);
        let mut time = |key: &str, range: std::ops::RangeInclusive<u64>| {
            timeout.get(key)?;
            timeout.duration_ms(key, 0, *range.start(), *range.end(), problems)
        };
        limits.headers_ms = time("headers", RequestLimits::HEADERS_MS);
        limits.total_ms = time("total", RequestLimits::TOTAL_MS);
        limits.idle_ms = time("idle", RequestLimits::IDLE_MS);
    }
    if let Some(sizes) = table.table("limits", problems) {
        sizes.check_keys(LIMIT_KEYS, problems);
        limits.request_body_bytes = read_size(&sizes, "request_body", problems);
    }
    limits
}

fn read_retry(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> RetrySpec {
    table.check_keys(RETRY_KEYS, problems);
    let time = |table: &Section<'_, '_>, key: &str, problems: &mut Problems<'_>| {
        table.get(key)?;
        table.duration_ms(key, 0, 1, 60_000, problems)
    };
    let is_table = table.get("backoff").is_some_and(|value| value.get_ref().is_table());
    let (backoff_ms, backoff_max_ms) = match table.get("backoff") {
        Some(_) if is_table => match table.table("backoff", problems) {
            Some(backoff) => {
                backoff.check_keys(BACKOFF_KEYS, problems);
                (time(&backoff, "base", problems), time(&backoff, "max", problems))
            }
            None => (None, None),
        },
        _ => (time(table, "backoff", problems), None),
    };
    let tries = table.integer("tries", 1, 3, problems);
    RetrySpec {
        on: list(table, "on", problems),
        tries: tries.and_then(|(tries, _)| u8::try_from(tries).ok()),
        backoff_ms,
        backoff_max_ms,
        hedge_ms: time(table, "hedge", problems),
    }
}

/// Reads `cors = ["https://app.example.com"]`, or the table with more.
fn read_cors(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Cors> {
    if table.get("cors").is_some_and(|value| value.get_ref().is_array()) {
        return Some(Cors { origins: list(table, "cors", problems), ..Cors::default() });
    }
    let cors = table.table("cors", problems)?;
    cors.check_keys(CORS_KEYS, problems);
    Some(Cors {
        origins: list(&cors, "origins", problems),
        methods: list(&cors, "methods", problems),
        headers: list(&cors, "headers", problems),
        expose: list(&cors, "expose", problems),
        credentials: cors.boolean("credentials", problems).unwrap_or(false),
        max_age_s: seconds(&cors, "max_age", problems),
    })
}

fn read_fault(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Fault {
    table.check_keys(FAULT_KEYS, problems);
    let delay_ms = table.get("delay").and_then(|_| table.duration_ms("delay", 0, 1, 60_000, problems));
    let abort = table.integer("abort", 400, 599, problems).and_then(|(status, _)| u16::try_from(status).ok());
    Fault { delay_ms, abort, share: parsed(table, "share", problems) }
}

fn seconds(table: &Section<'_, '_>, key: &str, problems: &mut Problems<'_>) -> Option<u32> {
    table.get(key)?;
    let ms = table.duration_ms(key, 0, 1_000, 400 * 24 * 3_600_000, problems)?;
    u32::try_from(ms / 1_000).ok()
}

pub(super) fn parsed<T: FromStr<Err: fmt::Display>>(
    table: &Section<'_, '_>,
    key: &str,
    problems: &mut Problems<'_>,
) -> Option<T> {
    let (text, at) = table.string(key, problems)?;
    text.parse().map_err(|error: T::Err| problems.add(at, &table.path_of(key), error.to_string())).ok()
}

fn list<T: FromStr<Err: fmt::Display>>(
    table: &Section<'_, '_>,
    key: &str,
    problems: &mut Problems<'_>,
) -> Vec<T> {
    table.list(key, ENTRIES_MAX, problems).into_iter().map(|(value, _)| value).collect()
}

fn condition(table: &Section<'_, '_>, key: &str, problems: &mut Problems<'_>) -> Option<Condition> {
    let (text, at) = table.string(key, problems)?;
    let report = |error: ConditionError| {
        let at = problems.within(at, &text, error.at);
        problems.add(at, &table.path_of(key), error.to_string());
    };
    Condition::parse(&text).map_err(report).ok()
}

#[cfg(test)]
mod tests;
