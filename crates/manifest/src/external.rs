//! Parses a service that Atoll does not run: `endpoints` and `where`.

use super::catalog::{self, KINDS};
use super::error::Problems;
use super::section::Section;
use atoll_model::catalog::{Catalog, EndpointTls};
use atoll_model::external::{ENDPOINTS_MAX, ExternalEndpointUrl};
use atoll_model::names::RegionName;
use atoll_model::selector::Selector;
use atoll_model::spec::Scale;
use std::collections::BTreeMap;
use std::ops::Range;

const DISCOVER_KEYS: &[&str] = &["dns", "file", "kubernetes", "consul", "etcd"];
/// What `discover` turns into endpoints.
const NAMES: &[&str] = &["dns", "file"];

const DNS: &str = "write a name with SRV records, such as \"_pg._tcp.example.com\", or one with a port, such as \"db.example.com:5432\"";
const FILE: &str =
    "write the name of a file in the folder that the gateways' `outside_files` names, such as \"old-db\"";

/// What says how to run a service.
const OF_PROGRAMS: &[&str] = &[
    "run",
    "image",
    "build",
    "files",
    "port",
    "port_variable",
    "env",
    "calls",
    "proxy_env",
    "xds",
    "egress",
    "egress_via",
    "drain",
    "stop_timeout",
    "restart",
    "min_healthy_time",
    "schedule",
    "time_zone",
    "release_command",
    "release_after",
    "depends_on",
    "scrub_command",
    "release",
    "resources",
    "volume",
    "scale",
    "sleep",
    "backup",
    "regions",
    "region",
    "check",
];

/// Reads one key of `discover`.
fn read_discover(
    table: &Section<'_, '_>,
    key: &str,
    problems: &mut Problems<'_>,
) -> Option<(ExternalEndpointUrl, Range<usize>)> {
    let (text, at) = table.string(key, problems)?;
    let (endpoint, what) = match key {
        "dns" if text.starts_with('@') => (None, DNS),
        "dns" => (text.parse().ok(), DNS),
        _ => (format!("@{text}").parse().ok(), FILE),
    };
    if endpoint.is_none() {
        problems.add(at.clone(), &table.path_of(key), what);
    }
    Some((endpoint?, at))
}

/// Where a service is that Atoll does not run.
#[derive(Debug, Default)]
pub(super) struct ExternalService {
    pub(super) endpoints: Vec<ExternalEndpointUrl>,
    pub(super) catalogs: Vec<Catalog>,
    pub(super) tls: Option<EndpointTls>,
    /// A `where` about labels that only control knows.
    pub(super) gateway_selector: Option<Selector>,
}

/// Whether the service only names endpoints.
pub(super) fn is_external(table: &Section<'_, '_>) -> bool {
    table.get("endpoints").or_else(|| table.get("discover")).is_some()
}

/// Reads the endpoints, and keeps those regions whose gateways reach them.
pub(super) fn read(
    table: &Section<'_, '_>,
    regions: &mut BTreeMap<RegionName, Scale>,
    problems: &mut Problems<'_>,
) -> ExternalService {
    if !is_external(table) {
        for (key, what) in [
            ("where", "it belongs to `endpoints`, which are missing; `regions` says where a program runs"),
            ("tls", "it belongs to `endpoints`, which are missing; `[[host]]` has `tls` for browsers"),
        ] {
            if let Some(at) = table.span_of(key) {
                problems.add(at, &table.path_of(key), what);
            }
        }
        return ExternalService::default();
    }
    for key in OF_PROGRAMS {
        if let Some(at) = table.span_of(key) {
            let what =
                "`endpoints` says that Atoll does not run this service: this belongs to one that it runs";
            problems.add(at, &table.path_of(key), what);
        }
    }
    let mut listed = table.list::<ExternalEndpointUrl>("endpoints", ENDPOINTS_MAX, problems);
    let mut catalogs = Vec::new();
    if let Some(discover) = table.table("discover", problems) {
        discover.check_keys(DISCOVER_KEYS, problems);
        listed.extend(NAMES.iter().filter_map(|key| read_discover(&discover, key, problems)));
        catalogs.extend(KINDS.iter().filter_map(|kind| catalog::read(&discover, kind, problems)));
    }
    if listed.is_empty() && catalogs.is_empty() && problems.is_empty() {
        let at = table.span_of("endpoints").unwrap_or_else(|| table.span());
        problems.add(
            at,
            &table.path_of("endpoints"),
            "there is none: name at least one, such as \"10.1.0.5:5432\"",
        );
    }
    let mut gateway_selector = None;
    if let Some((text, at)) = table.string("where", problems) {
        match text.parse::<Selector>() {
            Ok(selector) if !selector.is_only_about("region") => gateway_selector = Some(selector),
            Ok(selector) => {
                regions.retain(|region, _| {
                    selector.selects(&[("region".to_owned(), region.to_string())].into())
                });
                if regions.is_empty() {
                    problems.add(
                        at,
                        &table.path_of("where"),
                        format!("no region of the app is meant by `{text}`"),
                    );
                }
            }
            Err(error) => problems.add(at, &table.path_of("where"), error.to_string()),
        }
    }
    regions.values_mut().for_each(|scale| *scale = Scale { min: 0, max: 0 });
    let endpoints = listed.into_iter().map(|(endpoint, _)| endpoint).collect();
    ExternalService { endpoints, catalogs, tls: catalog::read_tls(table, problems), gateway_selector }
}
