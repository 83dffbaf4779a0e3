//! Parses `[service.NAME]` and its subtables.

pub(crate) mod backup;
pub(crate) mod container;
mod ports;
mod region;
pub(crate) mod site;

use super::balance;
use super::check::read_checks;
use super::egress;
use super::env::{self, Environment};
use super::error::{Position, Problems};
use super::expand::variables_of;
use super::image;
use super::limits;
use super::mesh;
use super::release;
use super::scaling;
use super::section::Section;
use crate::external;
use atoll_model::image::Volume;
use atoll_model::mesh::CallTarget;
use atoll_model::names::RegionName;
use atoll_model::protocol::{AppProtocol, Protocol};
use atoll_model::release::Strategy;
use atoll_model::schedule::{Schedule, ScheduleError, TIME_ZONE_DEFAULT};
use atoll_model::spec::restart::RestartPolicy;
use atoll_model::spec::{Check, CheckKind, Scale, ServiceSpec, keys};
use atoll_model::telemetry::TelemetrySpec;
use atoll_model::traffic::TrafficSpec;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use toml::de::DeValue;

pub(super) static KEYS: LazyLock<Vec<&str>> =
    LazyLock::new(|| keys::OF_TABLE.iter().map(|key| key.name).collect());

/// Variables that the platform sets for every instance.
const GIVEN: &[&str] = &[
    "PORT",
    "ATOLL_APP",
    "ATOLL_SERVICE",
    "ATOLL_REGION",
    "ATOLL_SITE",
    "ATOLL_INSTANCE",
    "ATOLL_HOSTNAME",
    "ATOLL_ADDRESS",
    "ATOLL_REVISION",
    "ATOLL_URL",
];

const ARGUMENTS_MAX: usize = 256;
const LABELS_MAX: usize = 32;
const HOUR_MS: u64 = 3_600_000;
const DRAIN_DEFAULT_MS: u64 = 30_000;
/// The default with `manifest = 2`, if the next instance can't start meanwhile: one open stream then stalls all clients.
const BLOCKING_DRAIN_DEFAULT_MS: u64 = 5_000;

/// The app's settings that apply to all of its services.
#[derive(Debug, Clone)]
pub(super) struct Defaults {
    /// The manifest's version.
    pub(super) version: u8,
    pub(super) working_dir: String,
    pub(super) env: Environment,
    pub(super) regions: BTreeMap<RegionName, Scale>,
    /// Whether the app has `[regions]`, even if it is invalid.
    pub(super) names_regions: bool,
    /// Services that listen on no port.
    pub(super) without_port: Vec<String>,
    pub(super) traffic: TrafficSpec,
    pub(super) telemetry: Option<Box<TelemetrySpec>>,
}

/// Parses a service. `siblings` are the names of all services of the app.
pub(super) fn read(
    table: &Section<'_, '_>,
    defaults: &Defaults,
    siblings: &[&str],
    region_positions: &mut BTreeMap<RegionName, (String, Position)>,
    problems: &mut Problems<'_>,
) -> Option<ServiceSpec> {
    table.check_keys(&KEYS, problems);
    let manifest_version = (defaults.version > 1).then_some(defaults.version);
    if site::is_static(table) {
        return Some(ServiceSpec { manifest_version, ..site::read(table, problems) });
    }
    site::refuse_keys(table, problems);
    let schedule = read_schedule(table, problems);
    let port = has_port(table) && schedule.is_none();
    let fixed_port = if image::is_container(table) { None } else { image::read_port(table, problems) };
    let omits_port_variable = table.boolean("port_variable", problems) == Some(false);
    let sets_port = port && !omits_port_variable;
    let mut env = defaults.env.clone();
    if let Some(section) = table.table("env", problems) {
        env.extend(env::read(&section, sets_port, problems));
    }
    let calls = mesh::read_calls(table, &env, siblings, &defaults.without_port, problems);
    let proxy_env = match table.get("proxy_env") {
        Some(_) => table.boolean("proxy_env", problems),
        None => Some(false),
    };
    let xds = table.boolean("xds", problems).unwrap_or(false);
    let (volumes, shared_volumes) = image::read_volumes(table, problems);
    let variables = |port: bool| Variables {
        env: &env,
        calls: &calls,
        siblings,
        volumes: &volumes,
        port: port && sets_port,
        xds,
        dumps: false,
    };
    let is_set = |name: &str| wrong_variable(&format!("${{{name}}}"), &variables(port)).is_none();
    env.check_references(table.path(), is_set, problems);
    let run = match table.get("run") {
        // The image has a command of its own.
        None if image::is_container(table) || external::is_external(table) => Some(Vec::new()),
        _ => read_run(table, "run", &variables(port), problems),
    };
    let release_command = match table.get("release_command") {
        Some(_) => read_run(table, "release_command", &variables(false), problems),
        None => Some(Vec::new()),
    };
    let release_after = mesh::read_siblings(table, "release_after", siblings, problems);
    let scrub_command = table
        .get("scrub_command")
        .and_then(|_| read_run(table, "scrub_command", &variables(false), problems));
    let backup = backup::read(table, &Variables { dumps: true, ..variables(port) }, problems);
    let container = container::read(table, &variables(port), problems);
    let mut regions = read_regions(table, defaults, region_positions, problems);
    if schedule.is_some() {
        // Nothing runs between its jobs.
        regions.values_mut().for_each(|scale| *scale = Scale { min: 0, max: 0 });
    }
    let external::ExternalService { endpoints, catalogs, tls, gateway_selector } =
        external::read(table, &mut regions, problems);
    let public = match table.get("public") {
        Some(_) => table.boolean("public", problems),
        None => Some(false),
    };
    let labels = table.table("labels", problems).map(|section| read_labels(&section, problems));
    let drain_ms = table.duration_ms("drain", DRAIN_DEFAULT_MS, 0, HOUR_MS, problems);
    let stop_timeout_ms = table
        .get("stop_timeout")
        .and_then(|_| table.duration_ms("stop_timeout", 0, 0, ServiceSpec::STOP_TIMEOUT_MS_MAX, problems));
    // A worker has no requests to finish, and learns only by SIGTERM that it is to finish its jobs.
    let stop_timeout_ms =
        stop_timeout_ms.or_else(|| drain_ms.filter(|_| !port && table.get("drain").is_some()));
    let min_healthy_ms = table
        .get("min_healthy_time")
        .and_then(|_| table.duration_ms("min_healthy_time", 0, 0, ServiceSpec::MIN_HEALTHY_MS_MAX, problems));
    let rejoin_ms = table
        .get("rejoin_time")
        .and_then(|_| table.duration_ms("rejoin_time", 0, 0, ServiceSpec::REJOIN_MS_MAX, problems));
    let app_protocol =
        table.get("protocol").and_then(|name| AppProtocol::from_name(name.get_ref().as_str()?));
    let protocol =
        app_protocol.map_or_else(|| read_protocol(table, Protocol::Http, problems), |_| Some(Protocol::Tcp));
    let checks = read_checks(table, problems);
    if let Some(protocol @ (Protocol::Tcp | Protocol::Udp)) = protocol {
        check_without_http(table, protocol, public == Some(true), &checks, problems);
    }
    let mut limits = limits::read(table, protocol.unwrap_or_default(), problems);
    let sleep = scaling::read_sleep(table, &regions, port && !external::is_external(table), problems);
    limits.hold_ms = sleep.map(|(_, hold_ms)| hold_ms);
    let release = release::read(table, &regions, problems);
    if !port {
        check_without_port(table, public == Some(true), &checks, problems);
    }
    let egress = egress::read(table, problems);
    let mut spec = ServiceSpec {
        run: run?,
        working_dir: defaults.working_dir.clone(),
        env: env.values,
        secrets: env.secrets,
        mounted_secrets: env.mounted_secrets,
        compose_inputs: Default::default(),
        app_variables: Vec::new(),
        app_aliases: BTreeMap::new(),
        cluster_peers: Default::default(),
        templates: env.templates,
        labels: labels.unwrap_or_default(),
        host_selector: read_host_selector(table, problems),
        omits_port_variable,
        microvm: table.boolean("microvm", problems).unwrap_or_default(),
        manifest_version,
        network_identity: table
            .boolean("network_identity", problems)
            .unwrap_or_else(|| defaults.version >= 2 && !external::is_external(table)),
        hostname: table.string("hostname", problems).map(|(name, _)| name),
        aliases: mesh::read_aliases(table, problems),
        protocol: if port { protocol? } else { Protocol::None },
        port: fixed_port,
        ports: ports::read(table, problems),
        public: public?,
        primary: table.boolean("primary", problems).unwrap_or_default(),
        drain_ms: drain_ms?,
        stop_timeout_ms,
        restart: read_restart(table, problems),
        stop_signal: (!image::is_container(table))
            .then(|| table.string("stop_signal", problems).map(|(name, _)| name))
            .flatten(),
        checks,
        regions,
        calls,
        allow: Vec::new(),
        proxy_env: proxy_env?,
        xds,
        app_protocol,
        bundle: None,
        built: None,
        program: None,
        min_healthy_ms,
        rejoin_ms,
        rejoin_peers: mesh::read_siblings(table, "rejoin_peers", siblings, problems),
        limits,
        release,
        schedule,
        release_command: release_command?,
        release_after,
        depends_on: mesh::read_siblings(table, "depends_on", siblings, problems),
        scrub_command: scrub_command.unwrap_or_default(),
        image: image::read(table, problems),
        container,
        site: None,
        resources: image::read_resources(table, problems),
        volumes: volumes
            .into_iter()
            .filter(|volume| shared_volumes.iter().all(|shared| shared.name != volume.name))
            .collect(),
        shared_volumes,
        sleep_after_ms: sleep.map(|(after_ms, _)| after_ms),
        scaling: scaling::read_scale(table, problems),
        backup,
        balance: balance::read(table, problems),
        endpoints,
        catalogs,
        gateway_selector,
        endpoint_tls: tls,
        listeners: Vec::new(),
        egress: egress.rules,
        egress_inspected: egress.inspected,
        egress_fields: egress.fields,
        egress_by_gateway: egress.by_gateway,
        traffic: if port { defaults.traffic.clone() } else { TrafficSpec::default() },
        telemetry: defaults.telemetry.clone(),
    };
    // A rolling deploy would run two servers on one database.
    if spec.sole_writes().next().is_some() {
        if !release::names_strategy(table) {
            spec.release.strategy = Strategy::Immediate;
        }
        let overlaps = spec.release.strategy != Strategy::Immediate;
        spec.shared_volumes
            .iter_mut()
            .for_each(|shared| shared.concurrent_writes = overlaps && !shared.read_only);
    }
    if defaults.version >= 2 && spec.stops_before_successor() && table.get("drain").is_none() {
        spec.drain_ms = BLOCKING_DRAIN_DEFAULT_MS;
    }
    for (field, what) in spec.volume_faults() {
        let key = if field == "volumes" { "volume" } else { field };
        problems.add(table.span_of(key).unwrap_or_else(|| table.span()), &table.path_of(key), what);
    }
    for (key, why) in spec.ineffective_keys() {
        problems.add(table.span_of(key).unwrap_or_else(|| table.span()), &table.path_of(key), why);
    }
    ports::check(table, &spec, problems);
    container::check(table, &spec, problems);
    Some(spec)
}

fn read_restart(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> RestartPolicy {
    let Some((name, at)) = table.string("restart", problems) else { return RestartPolicy::default() };
    RestartPolicy::from_name(&name).unwrap_or_else(|| {
        problems.add(at, &table.path_of("restart"), "expected \"always\", \"on-failure\" or \"never\"");
        RestartPolicy::default()
    })
}

/// Reports settings that a service without HTTP can't have.
fn check_without_http(
    table: &Section<'_, '_>,
    protocol: Protocol,
    public: bool,
    checks: &[Check],
    problems: &mut Problems<'_>,
) {
    let name = protocol.as_str();
    if public {
        let at = table.span_of("public").unwrap_or_else(|| table.span());
        let what = format!(
            "`public` makes edges serve HTTP; give a service that speaks {name} a port there with `[[{name}]]`"
        );
        problems.add(at, &table.path_of("public"), what);
    }
    let (is_wrong, what): (fn(&CheckKind) -> bool, _) = match protocol {
        Protocol::Udp => (
            |kind| !matches!(kind, CheckKind::Exec { .. }),
            "a service that speaks udp has checks of kind \"exec\", because no handshake shows that it serves",
        ),
        _ => (
            |kind| matches!(kind, CheckKind::Http(_) | CheckKind::Grpc { .. }),
            "a service that speaks tcp has checks of kind \"tcp\", not \"http\"",
        ),
    };
    if checks.iter().any(|check| check.port.is_none() && is_wrong(&check.kind)) {
        let at = table.span_of("check").unwrap_or_else(|| table.span());
        problems.add(at, &table.path_of("check"), what);
    }
}

/// Parses when a job runs.
fn read_schedule(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Schedule> {
    let schedule = read_cron(table, problems)?;
    if table.get("release").is_some() {
        problems.add(
            table.span(),
            &table.path_of("release"),
            "a scheduled job has no release: its next run has the new revision",
        );
    }
    Some(schedule)
}

/// Parses `schedule` and `time_zone`.
pub(super) fn read_cron(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Schedule> {
    if table.get("schedule").is_none() {
        if let Some(at) = table.span_of("time_zone") {
            problems.add(at, &table.path_of("time_zone"), "it belongs to `schedule`, which is missing");
        }
        return None;
    }
    let (cron, at) = table.string("schedule", problems)?;
    let zone = table.get("time_zone").and_then(|_| table.string("time_zone", problems));
    let (time_zone, zone_at) = zone.unwrap_or_else(|| (TIME_ZONE_DEFAULT.to_owned(), at.clone()));
    let schedule = Schedule { cron, time_zone };
    match schedule.check(0) {
        Ok(()) => {}
        Err(error @ ScheduleError::TimeZone(_)) => {
            problems.add(zone_at, &table.path_of("time_zone"), error.to_string());
        }
        Err(error) => problems.add(at, &table.path_of("schedule"), error.to_string()),
    }
    Some(schedule)
}

/// Reports settings that a service without a port can't have.
fn check_without_port(table: &Section<'_, '_>, public: bool, checks: &[Check], problems: &mut Problems<'_>) {
    let (is_job, why) = match table.get("schedule") {
        Some(_) => (true, "`schedule` makes it a job, which runs to its end"),
        None => (false, "`port = false` says that it listens nowhere"),
    };
    let mut refuse = |key: &str, what: &str| {
        let at = table.span_of(key).unwrap_or_else(|| table.span());
        problems.add(at, &table.path_of(key), format!("{why}: {what}"));
    };
    if is_job && !checks.is_empty() {
        refuse("check", "its exit status says how it went");
        return;
    }
    if public {
        refuse("public", "it can't be public");
    }
    let is_number = table.get("port").is_some_and(|port| !matches!(port.get_ref(), DeValue::Boolean(_)));
    if is_number && !image::is_container(table) {
        refuse("port", "nothing connects to it");
    }
    if table.get("protocol").is_some() {
        refuse("protocol", "it speaks no protocol");
    }
    for key in ["timeout", "limits", "concurrency", "balance", "slow_start", "outlier", "breaker"] {
        if table.get(key).is_some() {
            refuse(key, "it gets no requests");
        }
    }
    if checks.iter().any(|check| !matches!(check.kind, CheckKind::Exec { .. })) {
        refuse("check", "only a check of kind \"exec\" can ask it; without one it is healthy while it runs");
    }
}

/// Whether instances have a port.
fn has_port(table: &Section<'_, '_>) -> bool {
    !matches!(table.get("port").map(|value| value.get_ref()), Some(DeValue::Boolean(false)))
}

fn read_protocol(
    table: &Section<'_, '_>,
    default: Protocol,
    problems: &mut Problems<'_>,
) -> Option<Protocol> {
    if table.get("protocol").is_none() {
        return Some(default);
    }
    let (text, at) = table.string("protocol", problems)?;
    if let Some(protocol) = Protocol::from_name(&text).filter(|protocol| *protocol != Protocol::None) {
        return Some(protocol);
    }
    let shown: String = text.escape_debug().take(40).collect();
    let what = match AppProtocol::from_name(&text) {
        Some(_) => format!("only a service's main port can speak \"{shown}\"; use \"tcp\""),
        None => format!(
            "\"{shown}\" is no protocol; use \"http\", \"http2\", \"grpc\", \"tcp\", \"udp\", \"redis\" or \"postgres\""
        ),
    };
    problems.add(at, &table.path_of("protocol"), what);
    None
}

/// The variables that an argument can use.
pub(super) struct Variables<'a> {
    env: &'a Environment,
    calls: &'a [CallTarget],
    xds: bool,
    siblings: &'a [&'a str],
    volumes: &'a [Volume],
    /// Whether `PORT` is set.
    port: bool,
    /// Whether the command is a backup's.
    dumps: bool,
}

pub(super) fn read_run(
    table: &Section<'_, '_>,
    name: &str,
    variables: &Variables<'_>,
    problems: &mut Problems<'_>,
) -> Option<Vec<String>> {
    let key = table.path_of(name);
    let Some(value) = table.get(name) else {
        problems.add(
            table.span(),
            &key,
            "`run` is missing: the program and its arguments, such as `run = [\"./web\"]`",
        );
        return None;
    };
    let DeValue::Array(items) = value.get_ref() else {
        let what = format!(
            "`{name}` is a list of the program and its arguments, such as [\"./web\", \"--listen\", \"127.0.0.1:$PORT\"]; there is no shell"
        );
        problems.add(value.span(), &key, what);
        return None;
    };
    if items.is_empty() || items.len() > ARGUMENTS_MAX {
        let what = if items.is_empty() {
            format!("`{name}` is empty; it needs at least the program")
        } else {
            format!("`{name}` has at most {ARGUMENTS_MAX} entries")
        };
        problems.add(value.span(), &key, what);
        return None;
    }
    let mut run = Vec::new();
    for item in items.iter() {
        let text = table.text_of(name, item, problems)?;
        if let Some(what) = wrong_variable(&text, variables) {
            problems.add(item.span(), &key, what);
        }
        run.push(text);
    }
    if run[0].is_empty() {
        problems.add(value.span(), &key, "the program's name is empty");
        return None;
    }
    Some(run)
}

/// Finds a fault in the variables of an argument.
fn wrong_variable(text: &str, variables: &Variables<'_>) -> Option<String> {
    let names = match variables_of(text) {
        Ok(names) => names,
        Err(error) => return Some(error.to_string()),
    };
    if !variables.port && names.contains(&"PORT") && !variables.env.has("PORT") {
        return Some("`$PORT` is not set: this listens nowhere, or has `port_variable = false`".to_owned());
    }
    if let Some(name) = names.iter().find(|name| variables.env.is_secret_value(name)) {
        return Some(format!(
            "`${name}` is a secret, and everybody on the host can read a command line: let the program read the variable, \
             or write `as = \"file\"` beside the secret to pass the path of a file"
        ));
    }
    let called: Vec<String> = variables.calls.iter().map(CallTarget::variable).collect();
    let is_volume = |name: &str| variables.volumes.iter().any(|volume| volume.variable() == name);
    let is_set = |name: &str| {
        let is_given = GIVEN.contains(&name)
            || is_volume(name)
            || (variables.xds && name == "ATOLL_XDS_PORT")
            || (variables.dumps && name == "ATOLL_DUMP_DIR");
        is_given || variables.env.has(name) || called.iter().any(|url| url == name)
    };
    let unknown = names.into_iter().find(|name| !is_set(name))?;
    let of_sibling = variables.siblings.iter().find(|sibling| {
        let prefix = sibling.to_uppercase().replace('-', "_");
        unknown.strip_suffix("_URL") == Some(prefix.as_str())
    });
    if let Some(sibling) = of_sibling {
        return Some(format!(
            "`${unknown}` is set only for who calls that service: add `calls = [\"{sibling}\"]`"
        ));
    }
    let near = GIVEN
        .iter()
        .copied()
        .chain(variables.env.names())
        .chain(called.iter().map(String::as_str))
        .map(|candidate| (strsim::osa_distance(unknown, candidate), candidate))
        .filter(|(distance, _)| *distance <= 2)
        .min_by_key(|(distance, _)| *distance);
    Some(match near {
        Some((_, near)) => format!("nothing sets `${unknown}`; did you mean `${near}`?"),
        None => {
            format!("nothing sets `${unknown}`; set it under `[env]`, or write `$$` for a `$` of your own")
        }
    })
}

fn read_regions(
    table: &Section<'_, '_>,
    defaults: &Defaults,
    positions: &mut BTreeMap<RegionName, (String, Position)>,
    problems: &mut Problems<'_>,
) -> BTreeMap<RegionName, Scale> {
    if table.get("region").is_some() {
        return region::read(table, positions, problems);
    }
    let mut regions = defaults.regions.clone();
    // If the app's `[regions]` are invalid, don't report them as missing too.
    let mut any_named = defaults.names_regions;
    if let Some(section) = table.table("regions", problems) {
        any_named |= !section.is_empty();
        regions.extend(super::read_regions(&section, 0, positions, problems));
    }
    regions.retain(|_, scale| scale.max > 0);
    if regions.is_empty() && !any_named {
        let what = "no region says where this runs: add `[regions]` with a line such as `fra = { min = 1 }`";
        problems.add(table.span(), table.path(), what);
    } else if regions.is_empty() && problems.is_empty() {
        problems.add(
            table.span(),
            table.path(),
            "every region has `max = 0`, so that this would run nowhere",
        );
    }
    regions
}

fn read_host_selector(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<atoll_model::Selector> {
    let (text, at) = table.string("host_selector", problems)?;
    let selector = text.parse::<atoll_model::Selector>();
    selector.map_err(|error| problems.add(at, &table.path_of("host_selector"), error.to_string())).ok()
}

fn read_labels(section: &Section<'_, '_>, problems: &mut Problems<'_>) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    if section.len() > LABELS_MAX {
        problems.add(section.span(), section.path(), format!("a service has at most {LABELS_MAX} labels"));
        return labels;
    }
    let well_formed = |text: &str| {
        (1..=63).contains(&text.len())
            && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_./".contains(&b))
    };
    for (key, at) in section.keys_with_spans() {
        let Some((value, value_at)) = section.string(key, problems) else {
            continue;
        };
        let wrong = if !well_formed(key) {
            Some(at)
        } else if !well_formed(&value) {
            Some(value_at)
        } else {
            None
        };
        if let Some(at) = wrong {
            let what = "labels are 1 to 63 of the characters a-z A-Z 0-9 - _ . /";
            problems.add(at, &section.path_of(key), what);
            continue;
        }
        labels.insert(key.to_owned(), value);
    }
    labels
}
