//! Every key of `docs/reference/manifest.md`, on every kind of service: it is refused, or it reaches something that reads it, and
//! the plan names it. `crates/model` checks that the page has all keys that the parser knows.

use crate::apps::validate::{faults, ineffective_settings, unused_hosts};
use crate::apps::{Caller, Context, DeployRejection, accept, plan_changes};
use crate::testing::Platform;
use atoll_manifest::parse;
use atoll_model::app::CompiledApp;
use atoll_model::{Bundle, OrgName, Protocol, ServiceSpec};
use atoll_wire::record;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const PAGE: &str = include_str!("../../../../docs/reference/manifest.md");

/// The kinds of services, with the keys that make them so.
const KINDS: &[(&str, &str)] = &[
    ("program", "run = [\"./old\"]\npublic = true"),
    ("image", "image = \"a.example/old\"\npublic = true"),
    ("external", "endpoints = [\"old.example:1\"]\npublic = true"),
    ("site", "static = \"old\"\npublic = true"),
    ("job", "run = [\"./old\"]\nschedule = \"0 0 * * *\""),
    ("worker", "run = [\"./old\"]\nport = false"),
    ("tcp", "run = [\"./old\"]\nprotocol = \"tcp\""),
    ("udp", "run = [\"./old\"]\nprotocol = \"udp\""),
];

/// The tables of the page: the heading, the plan's word for it (empty: the key), and the table with `@` for a line.
const TABLES: &[(&str, &str, &str)] = &[
    ("[regions]", "regions", "[regions.was]\n@\nmin = 1"),
    ("[traffic]", "traffic", "[regions.was]\nmin = 1\n[traffic]\n@"),
    ("[telemetry]", "telemetry", "[telemetry]\n@\nendpoint = \"https://a.example\""),
    ("[service.NAME]", "", "@"),
    ("[[service.NAME.check]]", "check", "[[service.web.check]]\n@\nkind = \"http\"\npath = \"/\""),
    ("[[service.NAME.egress]]", "egress", "[[service.web.egress]]\n@\nto = \"https://a.example\""),
    ("[service.NAME.timeout]", "timeout", "[service.web.timeout]\n@"),
    ("[service.NAME.limits]", "limits", "[service.web.limits]\n@"),
    ("[service.NAME.concurrency]", "concurrency", "[service.web.concurrency]\n@\nhard = 70"),
    ("[service.NAME.outlier]", "outlier", "[service.web.outlier]\n@"),
    ("[service.NAME.breaker]", "breaker", "[service.web.breaker]\n@"),
    ("[service.NAME.scale]", "scale", "[service.web.scale]\n@"),
    (
        "[service.NAME.sleep]",
        "sleep",
        "[service.web.regions]\nfra = { min = 0, max = 1 }\n[service.web.sleep]\n@",
    ),
    ("[service.NAME.resources]", "resources", "[service.web.resources]\n@"),
    ("[[service.NAME.volume]]", "volume", "[[service.web.volume]]\n@\nname = \"old\""),
    ("[[service.NAME.mount]]", "mount", "[[service.web.mount]]\n@\nsource = \"old\"\npath = \"/old\""),
    ("[service.NAME.backup]", "backup", "[[service.web.volume]]\nname = \"data\"\n[service.web.backup]\n@"),
    ("[service.NAME.release]", "release", "[service.web.release]\n@\nstrategy = \"canary\""),
    ("[[allow]]", "allow", "[[allow]]\n@\nfrom = [\"api\"]\nto = \"web\""),
    ("[[tcp]]", "tcp", "[[tcp]]\n@\nlisten = 5000\nto = \"web\""),
    ("[[udp]]", "udp", "[[udp]]\n@\nlisten = 5000\nto = \"web\""),
    ("[[host]]", "", "[[host]]\n@"),
    ("[[host.route]]", "route", "[[host]]\n[[host.route]]\n@\nto = \"web\""),
    ("[[host.cache]]", "cache", "[[host]]\n[[host.cache]]\n@\nmatch = { path = \"/a/**\" }"),
    ("[[host.access]]", "access", "[[host]]\n[[host.access]]\n@\ndeny = [\"10.9.0.0/16\"]"),
    ("[[host.limit]]", "limit", "[[host]]\n[[host.limit]]\n@\nrate = \"1/s\""),
    ("[[host.auth]]", "auth", "[[host]]\n[[host.auth]]\n@\nforward = \"web\""),
    ("[[host.firewall]]", "firewall", "[[host]]\n[[host.firewall]]\n@"),
    (
        "[[host.filter]]",
        "filter",
        "[[host]]\n[[host.filter]]\n@\nwasm = \"a.wasm\"\nresponse_body = \"1KiB\"",
    ),
    ("[host.adaptive]", "adaptive", "[[host]]\n[host.adaptive]\n@"),
];

/// Examples of the page that name what this platform lacks, each with another value of its key.
const REPLACED: &[(&str, &str)] = &[
    ("allow = [\"10.0.0.0/8\", \"office\"]", "allow = [\"10.0.0.0/8\"]"),
    ("network_identity = false", "network_identity = true"),
    ("domains = [\"shop.example.com\"]", "domains = [\"other--shop.localhost\"]"),
    ("to = \"db\"", "to = \"web\""),
    ("to = \"dns\"", "to = \"web\""),
    // Names in DNS are kept as endpoints, and the plan calls them so.
    (
        "discover = { dns = \"_pg._tcp.example.com\" }",
        "discover = { etcd = { url = \"http://a.example:1\", prefix = \"/a\" } }",
    ),
];
/// Examples that can only say what holds anyway, and those that need a CA's file, for which `client_certificates::` has
/// tests with real clients. `filters::` tries a filter's secrets.
const NOT_TRIED: &[&str] =
    &["unit = ", "tls = { cert = ", "tls = { client = ", "client_cert = ", "secrets = { key"];

/// Whether something reads a field of this service's specification. Hosts read that of instances and jobs, gateways and
/// sidecars what is about requests, and of an external service only what `core-gateway/src/external` does.
fn is_read(field: &str, spec: &ServiceSpec) -> bool {
    let (is_external, is_job) = (spec.is_external(), spec.schedule.is_some());
    let has_requests = spec.protocol != Protocol::None;
    match field.split('.').collect::<Vec<_>>().as_slice() {
        ["regions" | "protocol" | "labels" | "telemetry" | "schedule", ..] => true,
        ["aliases", ..] => !is_job,
        ["endpoints" | "catalogs" | "endpoint_tls", ..] => is_external,
        ["public" | "primary" | "allow" | "listeners" | "traffic", ..] => has_requests,
        ["limits", "concurrency", "auto"] => spec.protocol.is_http() && !is_external,
        ["limits", "hold_ms"] | ["sleep_after_ms"] => has_requests && !is_external,
        ["limits", "concurrency" | "connect_ms" | "idle_ms", ..] | ["balance", ..] => has_requests,
        ["limits", ..] => spec.protocol.is_http(),
        // What a host does before it signals a service without a port is not a wait for requests.
        ["drain_ms"] => has_requests && !is_external,
        ["release", "open_pages_ms"] => spec.protocol.is_http() && !is_external,
        ["release", "abort_if"] => has_requests && !is_external,
        ["min_healthy_ms" | "checks" | "scaling" | "release" | "volumes", ..] => !is_external && !is_job,
        ["rejoin_ms" | "rejoin_peers", ..] => !spec.volumes.is_empty() && spec.network_identity,
        ["backup", ..] => !spec.volumes.is_empty(),
        ["egress_by_gateway"] => !spec.egress.is_empty(),
        _ => !is_external,
    }
}

/// The keys of a table, each with the page's example.
fn examples(heading: &str) -> Vec<(String, String)> {
    let (_, rest) = PAGE.split_once(&format!("\n## `{heading}`\n")).unwrap();
    let rows = rest.split("\n## ").next().unwrap().lines().filter_map(|line| line.strip_prefix("| `"));
    let examples =
        rows.filter_map(|row| Some(row.split_once("` |")?.0)).filter(|example| !example.starts_with('['));
    let examples = examples.filter(|example| !NOT_TRIED.iter().any(|start| example.starts_with(start)));
    let examples = examples
        .map(|example| REPLACED.iter().find(|(page, _)| *page == example).map_or(example, |(_, own)| own));
    examples.map(|example| (example.split(" = ").next().unwrap().to_owned(), example.to_owned())).collect()
}

/// A table with the other keys that one needs.
fn with_context(table: &str, key: &str) -> String {
    let beside = |line: &str| table.replace('@', &format!("@\n{line}"));
    let check = |kind: &str| table.replace("kind = \"http\"\npath = \"/\"", kind);
    match key {
        "domains" => format!("{table}\nhttp3 = false\n[service.other]\nrun = [\"./other\"]\npublic = true"),
        "from" | "read_only" if table.contains("volume") => {
            let owner =
                "image = \"a.b/c\"\nregions.fra = { min = 1, max = 1 }\nvolume = [{ name = \"old\" }]";
            format!("{}\n[service.app]\n{owner}\n[service.base]\n{owner}", beside("from = \"base\""))
        }
        "force" => beside("ttl = \"1h\""),
        "read_your_writes" => beside("region = \"fra\""),
        "fixed" => beside("policy = \"fixed\""),
        "other_names" => beside("sni = [\"web--shop.localhost\"]"),
        "hostname" | "microvm" => beside("network_identity = true"),
        "rejoin_time" => beside("network_identity = true\nvolume = [{ name = \"data\" }]"),
        "rejoin_peers" => {
            beside("network_identity = true\nvolume = [{ name = \"data\" }]\nrejoin_time = \"1s\"")
        }
        "egress_via" => beside("egress = [\"a.example:1\"]"),
        "time_zone" if table.contains("backup") => beside("schedule = \"0 0 * * *\""),
        "ports" => beside("port = 8080"),
        "port" if table != "@" => format!(
            "port=8080\nports = {{ ssh = 2222, stats = {{ port = 8125, protocol = \"udp\" }}, admin = {{ port = 9000, protocol = \"http\" }} }}\n{table}"
        ),
        "keep" => table.replace("canary", "bluegreen"),
        "strategy" => table.replace("canary", "rolling"),
        "kind" => check(""),
        "service" => check("kind = \"grpc\""),
        "run" => check("kind = \"exec\"\nrun = [\"./old\"]"),
        "backup" => format!("{table}\n[[service.web.volume]]\nname = \"data\""),
        "where" => format!("{table}\n[regions.was]\nmin = 1"),
        "redirect" | "respond" => table.replace("to = \"web\"", "match = { path = \"/old/**\" }"),
        "open" | "oidc" => table.replace("forward = \"web\"", ""),
        _ => table.to_owned(),
    }
}

/// The app with the example in place of `@` and of other values of its key in that table; or else without the example.
fn compiled(
    kind: &str,
    table: &str,
    (key, example): &(String, String),
    is_set: bool,
    context: &Context,
) -> Option<CompiledApp> {
    let labels = if kind.starts_with("static") { "" } else { "labels = { version = \"v10\" }" };
    let text = format!(
        "manifest = 1\napp = \"shop\"\n[regions.fra]\nmin = 1\nmax = 2\n[service.api]\nrun = [\"./api\"]\n\
         [service.web]\n{kind}\n{labels}\n{table}\n"
    );
    let line = if is_set { example.as_str() } else { "" };
    let is_replaced = |other: &str| other == example || (is_set && other.starts_with(&format!("{key} = ")));
    let edit = |section: &str| match section.contains("\n@") {
        true => {
            let others = section.lines().filter(|other| !is_replaced(other));
            others.map(|other| if other == "@" { line } else { other }).collect::<Vec<_>>().join("\n")
        }
        false => section.to_owned(),
    };
    let text = text.split("\n[").map(edit).collect::<Vec<_>>().join("\n[");
    let manifest = parse(&text, "atoll.toml", Path::new("/app")).ok()?;
    let mut app = manifest.compile();
    // The CLI uploads these, and control pins images.
    for (name, spec) in &mut app.services {
        if manifest.files.contains_key(name)
            || manifest.builds.contains_key(name)
            || spec.site.is_some()
            || !spec.container.mounts.is_empty()
        {
            let size = manifest.sites.get(name).map_or(1, |folder| folder.len() as u64);
            spec.bundle = Some(Bundle { digest: "a".repeat(64), size });
        }
    }
    let is_taken = ineffective_settings(&app).is_empty()
        && faults(&app, context).is_empty()
        && unused_hosts(&app).is_none();
    is_taken.then_some(app)
}

/// The paths of the leaves in which two values differ.
fn differences(path: &str, old: &Value, new: &Value) -> Vec<String> {
    if !old.is_object() && !new.is_object() {
        return if old == new { Vec::new() } else { vec![path.trim_start_matches('.').to_owned()] };
    }
    let keys: BTreeSet<&String> =
        [old, new].into_iter().filter_map(Value::as_object).flat_map(|all| all.keys()).collect();
    keys.into_iter().flat_map(|key| differences(&format!("{path}.{key}"), &old[key], &new[key])).collect()
}

#[derive(Debug)]
enum Trial {
    Refused,
    /// What the plan says, and whether nodes get other records.
    Deployed(String, bool),
}

impl From<crate::state::store::StoreError> for Trial {
    fn from(error: crate::state::store::StoreError) -> Self {
        panic!("{error}")
    }
}

/// Deploys one app after the other in a change that is never committed.
async fn try_change(platform: &Platform, old: CompiledApp, new: CompiledApp) -> Trial {
    let context = Context { now_ms: atoll_process::clock::unix_ms(), ..platform.parts.context.clone() };
    let tried = platform.store.change(move |change| {
        let (org, refused) = (OrgName::default_org(), |_: DeployRejection| Trial::Refused);
        let caller = Caller::platform(org.clone(), "test");
        for name in ["db-url", "db-ca", "otlp-headers", "users", "keys", "oidc", "api-key"] {
            let value = match name {
                "users" => "ann:a long password",
                "keys" => "ann:0123456789abcdef0123456789abcdef",
                "oidc" => "0123456789abcdef0123456789abcdef",
                _ => "a=b",
            };
            let values = [(name.parse().unwrap(), value.as_bytes().to_vec())].into();
            let set = crate::apps::secrets::set(change, &context, &caller, None, &values, false);
            set.unwrap();
        }
        let first = accept(change, &context, &caller, &old, Default::default()).map_err(refused)?;
        crate::apps::promote(change, &context, &org, &first.deploy)?;
        crate::apps::finish(change, &context, &org, &first.deploy)?;
        let hosts = |change: &crate::state::store::Change<'_>| {
            let keys = change.desired_keys(atoll_model::Kind::VIRTUAL_HOST, "", "");
            let read = |key: &String| {
                change.desired::<record::VirtualHost>(atoll_model::Kind::VIRTUAL_HOST, "", key)
            };
            let wishes = crate::apps::domain_ownership::of_app(change, &org, &old.app)
                .into_iter()
                .map(|domain| domain.wish);
            (keys.iter().map(read).collect::<Vec<_>>(), wishes.collect::<Vec<_>>())
        };
        let before = hosts(change);
        let plan = plan_changes(change, &context, &org, &new).map_err(refused)?;
        let second = accept(change, &context, &caller, &new, Default::default()).map_err(refused)?;
        crate::apps::promote(change, &context, &org, &second.deploy)?;
        let details =
            plan.iter().filter(|one| one.action != "keep").map(|one| format!("{} {}", one.name, one.detail));
        Err::<(), _>(Trial::Deployed(details.collect::<Vec<_>>().join("; "), before != hosts(change)))
    });
    tried.await.unwrap_err()
}

/// What the plan calls a key.
fn plan_word<'k>(table_word: &'k str, key: &'k str) -> &'k str {
    match (table_word, key) {
        ("", "build") => "image",
        ("", "static") => "files",
        ("", "domains") => "shop.localhost",
        ("", "port") => "protocol",
        ("", "where") => "regions",
        ("", "time_zone") => "schedule",
        ("", key) | (key, _) => key,
    }
}

/// What is wrong with how a change of one key is taken; `Ok(false)` if it is refused.
async fn check(
    platform: &Platform,
    old: Option<CompiledApp>,
    new: CompiledApp,
    word: &str,
) -> Result<bool, String> {
    // The key is required, or makes the table what it is.
    let Some(old) = old else { return Ok(true) };
    // What is said for the whole app need not concern `web`.
    let mut changed = old.services.values().zip(new.services.values()).filter(|(old, new)| old != new);
    let (before, spec) = changed.next_back().map(|(old, new)| (old.clone(), new.clone())).unwrap_or_default();
    let json = |spec: &ServiceSpec| serde_json::to_value(spec).unwrap();
    let fields = differences("", &json(&before), &json(&spec));
    let is_of_host = old.hosts != new.hosts;
    if fields.is_empty() && !is_of_host {
        return Err("it is dropped".to_owned());
    }
    // A key that makes it another kind of service changes much at once.
    if !is_of_host && !fields.iter().any(|field| is_read(field, &spec)) {
        return Err(format!("nothing reads {fields:?}"));
    }
    if !is_of_host && spec.changed_keys(&before).is_empty() {
        return Err("the plan has no word for it".to_owned());
    }
    match try_change(platform, old, new).await {
        Trial::Refused => Ok(false),
        Trial::Deployed(plan, _) if !plan.contains(word) => Err(format!("the plan says `{plan}`")),
        Trial::Deployed(_, false) if is_of_host => Err("no edge hears of it".to_owned()),
        Trial::Deployed(..) => Ok(true),
    }
}

#[tokio::test]
async fn every_key_has_an_effect_or_is_refused_and_the_plan_names_it() {
    let platform = Platform::start().await;
    let context = &platform.parts.context;
    let (mut wrong, mut applied) = (Vec::new(), BTreeMap::<String, bool>::new());
    for (heading, word, table) in TABLES {
        for example in examples(heading) {
            let (table, name) = (with_context(table, &example.0), format!("{heading} {}", example.1));
            applied.entry(name.clone()).or_default();
            for (kind, keys) in KINDS {
                let Some(new) = compiled(keys, &table, &example, true, context) else { continue };
                if (*kind, example.1.as_str()) == ("job", "port = false") {
                    // It says what holds for every job.
                    continue;
                }
                match check(
                    &platform,
                    compiled(keys, &table, &example, false, context),
                    new,
                    plan_word(word, &example.0),
                )
                .await
                {
                    Ok(is_applied) => *applied.entry(name.clone()).or_default() |= is_applied,
                    Err(why) => wrong.push(format!("{name}, for the kind {kind}: {why}")),
                }
            }
        }
    }
    wrong.extend(
        applied
            .iter()
            .filter(|(_, is_applied)| !**is_applied)
            .map(|(name, _)| format!("{name}: no kind takes it")),
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_table_of_the_page_is_tried() {
    let headings = PAGE.lines().filter_map(|line| line.strip_prefix("## `")?.strip_suffix('`'));
    // A build's keys are no part of a deploy, which has only its result. The system tests of builds try them.
    // The parser turns a database's keys into those of a service.
    for heading in
        headings.filter(|heading| !["[service.NAME.build]", "[service.NAME.database]"].contains(heading))
    {
        assert!(TABLES.iter().any(|(known, ..)| *known == heading), "{heading}");
    }
}
