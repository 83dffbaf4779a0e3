//! Parses `[service.NAME.timeout]`, `[service.NAME.limits]` and `[service.NAME.concurrency]`.

use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::limits::{Concurrency, RequestLimits};
use atoll_model::protocol::Protocol;
use atoll_model::size::parse_size;
use std::ops::RangeInclusive;

const QUEUE_KEYS: &[&str] = &["max", "wait"];
/// How long a request waits if the manifest gives no time.
const QUEUE_WAIT_DEFAULT_MS: u64 = 5_000;

/// Reads the limits of a service that speaks `protocol`.
pub(super) fn read(
    service: &Section<'_, '_>,
    protocol: Protocol,
    problems: &mut Problems<'_>,
) -> RequestLimits {
    let mut limits = RequestLimits::default();
    if let Some(timeout) = service.table("timeout", problems) {
        read_timeout(&timeout, protocol, &mut limits, problems);
    }
    if let Some(sizes) = service.table("limits", problems) {
        sizes.check_keys(keys::service::LIMITS.names, problems);
        refuse_for_tcp(&sizes, keys::service::LIMITS.names, protocol, problems);
        limits.request_body_bytes = read_size(&sizes, "request_body", problems);
    }
    if let Some(value) = service.get("concurrency").filter(|value| value.get_ref().is_str()) {
        if value.get_ref().as_str() != Some("auto") {
            let what = "write \"auto\", or numbers such as `{ soft = 40, hard = 60 }`";
            problems.add(value.span(), &service.path_of("concurrency"), what);
        }
        limits.concurrency = Some(Concurrency { auto: true, ..Concurrency::default() });
    } else if let Some(concurrency) = service.table("concurrency", problems) {
        limits.concurrency = read_concurrency(&concurrency, protocol, problems);
    }
    limits
}

fn read_timeout(
    table: &Section<'_, '_>,
    protocol: Protocol,
    limits: &mut RequestLimits,
    problems: &mut Problems<'_>,
) {
    table.check_keys(keys::service::TIMEOUT.names, problems);
    refuse_for_tcp(table, &["headers", "total", "websocket", "event_ping"], protocol, problems);
    let mut time = |key: &str, range: RangeInclusive<u64>| {
        table.get(key)?;
        table.duration_ms(key, 0, *range.start(), *range.end(), problems)
    };
    limits.connect_ms = time("connect", RequestLimits::CONNECT_MS);
    limits.headers_ms = time("headers", RequestLimits::HEADERS_MS);
    limits.total_ms = time("total", RequestLimits::TOTAL_MS);
    limits.idle_ms = time("idle", RequestLimits::IDLE_MS);
    limits.websocket_ms = time("websocket", RequestLimits::IDLE_MS);
    limits.event_ping_ms = time("event_ping", RequestLimits::EVENT_PING_MS);
}

/// Reports settings that concern HTTP alone.
fn refuse_for_tcp(table: &Section<'_, '_>, keys: &[&str], protocol: Protocol, problems: &mut Problems<'_>) {
    for key in keys.iter().filter(|_| matches!(protocol, Protocol::Tcp | Protocol::Udp)) {
        if let Some(at) = table.span_of(key) {
            let what = format!("a service that speaks {} has no requests to limit", protocol.as_str());
            problems.add(at, &table.path_of(key), what);
        }
    }
}

pub(super) fn read_size(table: &Section<'_, '_>, key: &str, problems: &mut Problems<'_>) -> Option<u64> {
    table.get(key)?;
    let (text, at) = table.string(key, problems)?;
    let size = parse_size(&text).and_then(|bytes| match bytes {
        0..=RequestLimits::REQUEST_BODY_BYTES_MAX => Ok(bytes),
        _ => Err(format!("\"{text}\" is too large: at most 1024TiB")),
    });
    size.map_err(|what| problems.add(at, &table.path_of(key), what)).ok()
}

fn read_concurrency(
    table: &Section<'_, '_>,
    protocol: Protocol,
    problems: &mut Problems<'_>,
) -> Option<Concurrency> {
    table.check_keys(keys::service::CONCURRENCY.names, problems);
    check_unit(table, protocol, problems);
    let mut number = |key: &str| table.integer(key, 1, Concurrency::MAX, problems).map(|(number, _)| number);
    let (soft, hard) = (number("soft"), number("hard"));
    let (mut queue_max, mut queue_wait_ms) = (0, 0);
    if let Some(queue) = table.table("queue", problems) {
        queue.check_keys(QUEUE_KEYS, problems);
        if queue.get("max").is_none() {
            let what = "`max` is missing: how many requests may wait, such as `queue = { max = 200 }`";
            problems.add(queue.span(), &queue.path_of("max"), what);
        }
        queue_max = queue.integer("max", 0, Concurrency::MAX, problems).map_or(0, |(max, _)| max);
        let wait = queue.duration_ms("wait", QUEUE_WAIT_DEFAULT_MS, 1, Concurrency::WAIT_MS_MAX, problems);
        queue_wait_ms = wait.unwrap_or(0);
    }
    let auto = table.boolean("auto", problems).unwrap_or(false);
    let limits = Concurrency { soft, hard, queue_max, queue_wait_ms, auto };
    if let Some(fault) = limits.fault().filter(|_| problems.is_empty()) {
        problems.add(table.span(), table.path(), fault);
    }
    Some(limits)
}

/// An instance that speaks HTTP/1.1 gets each request on a connection of its own, so that both units are the same.
fn check_unit(table: &Section<'_, '_>, protocol: Protocol, problems: &mut Problems<'_>) {
    let Some((unit, at)) = table.get("unit").and_then(|_| table.string("unit", problems)) else { return };
    let path = table.path_of("unit");
    match (unit.as_str(), protocol) {
        ("requests" | "connections", Protocol::Http | Protocol::None)
        | ("requests", Protocol::Http2 | Protocol::Grpc)
        | ("connections", Protocol::Tcp | Protocol::Udp) => {}
        ("connections", _) => {
            problems.add(
                at,
                &path,
                "an instance that speaks HTTP/2 gets many requests on one connection: limit requests",
            );
        }
        ("requests", Protocol::Tcp | Protocol::Udp) => {
            let what = format!("a service that speaks {} has connections, not requests", protocol.as_str());
            problems.add(at, &path, what);
        }
        (other, _) => {
            let shown: String = other.escape_debug().take(40).collect();
            problems.add(at, &path, format!("\"{shown}\" is no unit; use \"requests\" or \"connections\""));
        }
    }
}
