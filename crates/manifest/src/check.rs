//! Parses `[[service.NAME.check]]`.

use super::error::Problems;
use super::port_name;
use super::section::Section;
use crate::keys;
use atoll_model::spec::{Check, CheckKind, HttpCheck};
use std::ops::RangeInclusive;
use toml::de::DeValue;

const KINDS: &str = "\"http\", \"http2\", \"grpc\", \"tcp\" or \"exec\"";
const ARGUMENTS_MAX: usize = 256;

pub(super) fn read_checks(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Vec<Check> {
    let tables = table.tables("check", problems);
    if tables.len() > Check::COUNT_MAX {
        problems.add(
            table.span(),
            &table.path_of("check"),
            format!("a service has at most {} checks", Check::COUNT_MAX),
        );
        return Vec::new();
    }
    tables.iter().filter_map(|check| read_check(check, problems)).collect()
}

fn read_check(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Check> {
    table.check_keys(keys::service::CHECK.names, problems);
    let kind = read_check_kind(table, problems);
    let mut duration = |key: &str, usual: u64, bounds: RangeInclusive<u64>| {
        table.duration_ms(key, usual, *bounds.start(), *bounds.end(), problems)
    };
    let every_ms = duration("every", 1_000, Check::EVERY_MS);
    let timeout_ms = duration("timeout", 2_000, Check::TIMEOUT_MS);
    let grace_ms = duration("grace", 10_000, Check::GRACE_MS);
    let (least, most) = (*Check::TIMES.start(), *Check::TIMES.end());
    let up = if table.get("up").is_some() {
        table.integer("up", least, most, problems).map(|(n, _)| n)
    } else {
        Some(1)
    };
    let down = if table.get("down").is_some() {
        table.integer("down", least, most, problems).map(|(n, _)| n)
    } else {
        Some(3)
    };
    let port = port_name::read(table, problems);
    Some(Check {
        kind: kind?,
        port,
        every_ms: every_ms?,
        timeout_ms: timeout_ms?,
        grace_ms: grace_ms?,
        up: up?,
        down: down?,
    })
}

fn read_check_kind(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<CheckKind> {
    let key = table.path_of("kind");
    if table.get("kind").is_none() {
        problems.add(table.span(), &key, format!("`kind` is missing: {KINDS}"));
        return None;
    }
    let (kind, at) = table.string("kind", problems)?;
    let own: &[&str] = match kind.as_str() {
        "http" | "http2" => &["path", "status", "body"],
        "grpc" => &["service"],
        "exec" => &["run"],
        "tcp" => &[],
        other => {
            let shown: String = other.escape_debug().take(40).collect();
            problems.add(at, &key, format!("\"{shown}\" is no kind of check; use {KINDS}"));
            return None;
        }
    };
    for foreign in ["path", "status", "body", "service", "run"].iter().filter(|key| !own.contains(key)) {
        if let Some(at) = table.span_of(foreign) {
            let what = format!("`{foreign}` has no meaning for a check of kind \"{kind}\"");
            problems.add(at, &table.path_of(foreign), what);
        }
    }
    match kind.as_str() {
        "tcp" => Some(CheckKind::Tcp),
        "grpc" => {
            let service = table.string("service", problems).map(|(service, _)| service);
            Some(CheckKind::Grpc { service: service.unwrap_or_default() })
        }
        "exec" => read_run(table, problems),
        _ => read_http(table, kind == "http2", problems),
    }
}

fn read_run(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<CheckKind> {
    let words = table.list::<String>("run", ARGUMENTS_MAX, problems);
    let run: Vec<String> = words.into_iter().map(|(word, _)| word).collect();
    if run.first().is_none_or(String::is_empty) {
        let what = "`run` is missing: the program that asks and its arguments, such as [\"./check\"]";
        problems.add(table.span(), &table.path_of("run"), what);
        return None;
    }
    Some(CheckKind::Exec { run })
}

fn read_http(table: &Section<'_, '_>, http2: bool, problems: &mut Problems<'_>) -> Option<CheckKind> {
    if table.get("path").is_none() {
        let what = "`path` is missing: what to ask for, such as \"/healthz\"";
        problems.add(table.span(), &table.path_of("path"), what);
        return None;
    }
    let (path, _) = table.string("path", problems)?;
    let body = table.string("body", problems).map(|(body, _)| body).unwrap_or_default();
    let check = HttpCheck { path, http2, status: read_statuses(table, problems), body };
    for (field, what) in check.faults() {
        let at = table.get(field).map_or_else(|| table.span(), |value| value.span());
        problems.add(at, &table.path_of(field), what);
    }
    Some(CheckKind::Http(check))
}

/// Reads `status = 204` or `status = [200, 204]`.
fn read_statuses(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Vec<u16> {
    let Some(value) = table.get("status") else { return Vec::new() };
    let items: Vec<_> = match value.get_ref() {
        DeValue::Array(items) => items.iter().collect(),
        _ => vec![value],
    };
    let mut statuses = Vec::new();
    for item in items {
        match item.get_ref() {
            DeValue::Integer(number) => statuses.push(number.as_str().parse().unwrap_or(0)),
            other => table.wrong_type(
                "status",
                item.span(),
                "a status such as 200, or a list of them",
                other,
                problems,
            ),
        }
    }
    statuses
}
