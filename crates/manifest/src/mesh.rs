//! Parses `calls` of a service, and `[[allow]]`.

use super::env::Environment;
use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::mesh::{AllowFrom, AllowRule, CallTarget, GrpcPermit, HttpPermit};
use atoll_model::mesh::{CALLS_MAX, ENTRIES_MAX, RULES_MAX};
use atoll_model::names::ServiceName;
use atoll_model::protocol::Protocol;
use atoll_model::spec::ServiceSpec;
use atoll_model::spelling::nearest;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Parses `calls`.
pub(super) fn read_calls(
    table: &Section<'_, '_>,
    env: &Environment,
    siblings: &[&str],
    without_port: &[String],
    problems: &mut Problems<'_>,
) -> Vec<CallTarget> {
    let key = table.path_of("calls");
    let mut calls: Vec<CallTarget> = Vec::new();
    for (call, at) in table.list::<CallTarget>("calls", CALLS_MAX, problems) {
        if call.app.is_none() && !siblings.contains(&call.service.as_str()) {
            problems.add(at, &key, no_service(call.service.as_str(), siblings));
        } else if call.app.is_none() && without_port.iter().any(|name| name == call.service.as_str()) {
            let what = format!("`{call}` can't be called: its `port = false` says that it listens nowhere");
            problems.add(at, &key, what);
        } else if env.has(&call.variable()) {
            let what = format!("`{}` is set both by this call and under `env`; rename one", call.variable());
            problems.add(at, &key, what);
        } else if let Some(other) = calls.iter().find(|other| other.variable() == call.variable()) {
            let what = if *other == call {
                format!("`{call}` is listed twice")
            } else {
                format!("`{call}` and `{other}` would both set `{}`", call.variable())
            };
            problems.add(at, &key, what);
        } else {
            calls.push(call);
        }
    }
    calls
}

/// Parses a list of the app's services.
pub(super) fn read_siblings(
    table: &Section<'_, '_>,
    key: &str,
    siblings: &[&str],
    problems: &mut Problems<'_>,
) -> Vec<ServiceName> {
    let mut names = Vec::new();
    for (name, at) in table.list::<ServiceName>(key, atoll_model::app::SERVICES_MAX, problems) {
        if !siblings.contains(&name.as_str()) {
            problems.add(at, &table.path_of(key), no_service(name.as_str(), siblings));
        }
        names.push(name);
    }
    names
}

/// Parses `aliases`. DNS ignores case.
pub(super) fn read_aliases(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> BTreeSet<String> {
    let names = table.list::<String>("aliases", atoll_model::aliases::ALIASES_MAX, problems);
    names.into_iter().map(|(name, _)| name.to_ascii_lowercase()).collect()
}

/// Parses every `[[allow]]` and adds it to the service that it opens.
pub(super) fn read_allow(
    root: &Section<'_, '_>,
    services: &mut BTreeMap<ServiceName, ServiceSpec>,
    siblings: &[&str],
    problems: &mut Problems<'_>,
) {
    let tables = root.tables("allow", problems);
    if tables.len() > RULES_MAX {
        problems.add(root.span(), "allow", format!("an app has at most {RULES_MAX} `[[allow]]` rules"));
        return;
    }
    for table in tables {
        table.check_keys(keys::app::ALLOW.names, problems);
        let rule = read_rule(&table, siblings, problems);
        let Some((to, at)) = read_to(&table, siblings, problems) else { continue };
        // A service that failed to parse has its own error.
        let Some(spec) = services.get_mut(&to) else { continue };
        let speaks_http = spec.protocols().any(Protocol::is_http);
        if spec.protocol == Protocol::Tcp && !speaks_http && !(rule.http.is_empty() && rule.grpc.is_empty()) {
            let what = format!("`{to}` speaks tcp: a rule for it has neither `http` nor `grpc`");
            problems.add(at.clone(), &table.path_of("to"), what);
        }
        if !spec.network_identity && !spec.protocols().any(Protocol::accepts_connections) {
            let why = match spec.protocol {
                Protocol::Udp => "it takes datagrams only",
                _ => "its `port = false` says that it listens nowhere",
            };
            let what = format!("`{to}` can't be called: {why}");
            problems.add(at, &table.path_of("to"), what);
        }
        spec.allow.push(rule);
    }
}

fn read_to(
    table: &Section<'_, '_>,
    siblings: &[&str],
    problems: &mut Problems<'_>,
) -> Option<(ServiceName, Range<usize>)> {
    let key = table.path_of("to");
    if table.get("to").is_none() {
        problems.add(table.span(), &key, "`to` is missing: the service of this app that may be called");
        return None;
    }
    let (text, at) = table.string("to", problems)?;
    match text.parse::<ServiceName>() {
        Ok(name) if siblings.contains(&name.as_str()) => Some((name, at)),
        Ok(name) => {
            problems.add(at, &key, no_service(name.as_str(), siblings));
            None
        }
        Err(error) => {
            problems.add(at, &key, error.to_string());
            None
        }
    }
}

fn read_rule(table: &Section<'_, '_>, siblings: &[&str], problems: &mut Problems<'_>) -> AllowRule {
    if table.get("from").is_none() {
        let what = "`from` is missing: who may call, such as [\"web\", \"default/billing/worker\"]; [] lets nobody in";
        problems.add(table.span(), &table.path_of("from"), what);
    }
    let mut from = Vec::new();
    for (caller, at) in table.list::<AllowFrom>("from", ENTRIES_MAX, problems) {
        match &caller {
            AllowFrom::Sibling(name) if !siblings.contains(&name.as_str()) => {
                problems.add(at, &table.path_of("from"), no_service(name.as_str(), siblings));
            }
            _ => from.push(caller),
        }
    }
    let http = table.list::<HttpPermit>("http", ENTRIES_MAX, problems);
    let grpc = table.list::<GrpcPermit>("grpc", ENTRIES_MAX, problems);
    for key in ["http", "grpc"] {
        // An empty list looks like "nothing", but would allow everything.
        if let Some(value) =
            table.get(key).filter(|value| value.get_ref().as_array().is_some_and(|items| items.is_empty()))
        {
            let what = format!("`{key}` is empty; leave it out to allow everything");
            problems.add(value.span(), &table.path_of(key), what);
        }
    }
    let bare = |list: Vec<(GrpcPermit, _)>| list.into_iter().map(|(permit, _)| permit).collect();
    AllowRule { from, http: http.into_iter().map(|(permit, _)| permit).collect(), grpc: bare(grpc) }
}

pub(super) fn no_service(name: &str, siblings: &[&str]) -> String {
    match nearest(name, siblings.iter().copied()) {
        Some(near) => format!("this app has no service `{name}`; did you mean `{near}`?"),
        None => format!("this app has no service `{name}`"),
    }
}
