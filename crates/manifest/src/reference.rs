//! `docs/reference/manifest.md` and the parser know the same keys, and the page's examples and defaults are true.

mod forms;
mod page;
mod schema;
pub(crate) mod schema_tests;

use super::{
    CompiledApp, ROOT_KEYS, SCALE_KEYS, balance, cache, check, host, image, limits, listener, mesh, parse,
    protection, release, route, scaling, service, telemetry, traffic,
};
use crate::protection::auth;
use crate::service::backup;
use page::{SERVICE, rows, section};
use std::collections::BTreeSet;
use std::path::Path;

/// A table of the page: its heading, the parser's keys, and the least manifest with a place for a line `@` of it. Lines
/// of the same key as the one that is put there give way to it.
const TABLES: &[(&str, &[&str], &str)] = &[
    ("The app", ROOT_KEYS, "@\nmanifest = 1\napp = \"shop\"\n"),
    ("`[regions]`", SCALE_KEYS, "[regions.was]\n@\nmin = 1\n"),
    ("`[traffic]`", traffic::KEYS, "[regions]\nfra = { min = 1 }\nwas = { min = 1 }\n[traffic]\n@\n"),
    ("`[telemetry]`", telemetry::KEYS, "[telemetry]\n@\nendpoint = \"https://a.example\"\n"),
    (
        "`[[tcp]]`",
        listener::TCP_KEYS,
        "[service.db]\nrun = [\"./db\"]\nprotocol = \"tcp\"\n[[tcp]]\n@\nlisten = 5432\nto = \"db\"\n",
    ),
    (
        "`[[udp]]`",
        listener::UDP_KEYS,
        "[service.dns]\nrun = [\"./dns\"]\nprotocol = \"udp\"\n[[udp]]\n@\nlisten = 53\nto = \"dns\"\n",
    ),
    // Its rows and its keys both come from `atoll_model::spec::keys`.
    (SERVICE, &[], "[service.web]\n@\nrun = [\"./web\"]\n"),
    (
        "`[service.NAME.build]`",
        super::build::KEYS,
        "[service.web]\nrun = [\"./web\"]\n[service.web.build]\n@\n",
    ),
    ("`[[service.NAME.check]]`", check::KEYS, "[[service.api.check]]\n@\nkind = \"http\"\npath = \"/\"\n"),
    (
        "`[service.NAME.timeout]`",
        limits::TIMEOUT_KEYS,
        "[service.web]\nrun = [\"./web\"]\n[service.web.timeout]\n@\n",
    ),
    (
        "`[service.NAME.limits]`",
        limits::LIMIT_KEYS,
        "[service.web]\nrun = [\"./web\"]\n[service.web.limits]\n@\n",
    ),
    (
        "`[service.NAME.concurrency]`",
        limits::CONCURRENCY_KEYS,
        "[service.web]\nrun = [\"./web\"]\n[service.web.concurrency]\n@\nhard = 60\n",
    ),
    (
        "`[service.NAME.outlier]`",
        balance::OUTLIER_KEYS,
        "[service.web]\nrun = [\"./web\"]\n[service.web.outlier]\n@\n",
    ),
    (
        "`[service.NAME.breaker]`",
        balance::BREAKER_KEYS,
        "[service.web]\nrun = [\"./web\"]\n[service.web.breaker]\n@\n",
    ),
    (
        "`[service.NAME.release]`",
        release::KEYS,
        "[service.web]\nrun = [\"./web\"]\n[service.web.release]\n@\nstrategy = \"canary\"\n",
    ),
    (
        "`[service.NAME.scale]`",
        scaling::SCALE_KEYS,
        "[service.web]\nrun = [\"./web\"]\n[service.web.scale]\n@\n",
    ),
    (
        "`[service.NAME.sleep]`",
        scaling::SLEEP_KEYS,
        "[service.web]\nrun = [\"./web\"]\nregions = { fra = { min = 0, max = 1 } }\n[service.web.sleep]\n@\n",
    ),
    (
        "`[service.NAME.resources]`",
        image::RESOURCE_KEYS,
        "[service.web]\nimage = \"a.b/c\"\n[service.web.resources]\n@\n",
    ),
    (
        "`[[service.NAME.volume]]`",
        image::VOLUME_KEYS,
        "[service.web]\nimage = \"a.b/c\"\n[[service.web.volume]]\n@\nname = \"data\"\n",
    ),
    (
        "`[[service.NAME.mount]]`",
        service::container::MOUNT_KEYS,
        "[service.web]\nimage = \"a.b/c\"\n[[service.web.mount]]\n@\nsource = \"a\"\npath = \"/a\"\n",
    ),
    (
        "`[service.NAME.backup]`",
        backup::KEYS,
        "[service.web]\nrun = [\"./web\"]\n[[service.web.volume]]\nname = \"data\"\n[service.web.backup]\n@\n",
    ),
    (
        "`[[service.NAME.egress]]`",
        super::egress::KEYS,
        "[service.web]\nrun = [\"./web\"]\n[[service.web.egress]]\n@\nto = \"https://a.example\"\n",
    ),
    ("`[[allow]]`", mesh::RULE_KEYS, "[[allow]]\n@\nfrom = [\"web\"]\nto = \"api\"\n"),
    ("`[[host]]`", host::KEYS, "[[host]]\n@\n"),
    ("`[[host.route]]`", route::KEYS, "[[host]]\n[[host.route]]\n@\nto = \"web\"\n"),
    ("`[[host.access]]`", protection::ACCESS_KEYS, "[[host]]\n[[host.access]]\n@\ndeny = [\"a\"]\n"),
    ("`[[host.limit]]`", protection::LIMIT_KEYS, "[[host]]\n[[host.limit]]\n@\nrate = \"1/s\"\n"),
    ("`[[host.auth]]`", auth::KEYS, "[[host]]\n[[host.auth]]\n@\nclient_cert = true\n"),
    (
        "`[[host.filter]]`",
        protection::filter::KEYS,
        "[[host]]\n[[host.filter]]\n@\nwasm = \"a.wasm\"\nresponse_body = \"1KiB\"\n",
    ),
    ("`[[host.firewall]]`", protection::FIREWALL_KEYS, "[[host]]\n[[host.firewall]]\n@\n"),
    ("`[host.adaptive]`", protection::ADAPTIVE_KEYS, "[[host]]\n[host.adaptive]\n@\n"),
    ("`[[host.cache]]`", cache::KEYS, "[[host]]\n[[host.cache]]\n@\nmatch = { path = \"/a/**\" }\n"),
];

/// The whole manifest around one line of a table.
fn compiled(place: &str, key: &str, line: &str) -> Result<CompiledApp, String> {
    let is_of = |text: &&str| text.split(" = ").next() != Some(key);
    let place: String =
        place.lines().filter(is_of).map(|text| format!("{}\n", text.replace('@', line))).collect();
    let parts = [
        ("manifest = 1", "manifest = 1\napp = \"shop\"\n"),
        ("[regions", "[regions.fra]\nmin = 2\n"),
        ("[service.web]", "[service.web]\nrun = [\"./web\"]\n"),
        ("[service.api]", "[service.api]\nrun = [\"./api\"]\n"),
    ];
    let at_top = if place.starts_with('[') { "" } else { place.as_str() };
    let others = parts
        .iter()
        .filter(|(begins, _)| !(place.starts_with(begins) || at_top == place && *begins == "manifest = 1"));
    let text: String = others.map(|(_, text)| *text).collect();
    let text = if at_top.is_empty() { format!("{text}{place}") } else { format!("{place}{text}") };
    schema_tests::try_other_values(&text, line);
    parse(&text, "atoll.toml", Path::new("/app"))
        .map(|manifest| manifest.compile())
        .map_err(|why| format!("{why:?}\n{text}"))
}

/// Makes a table refer to a service with named ports.
fn with_ports(place: &str) -> String {
    let place = ["\"db\"", "\"dns\"", "\"web\""]
        .iter()
        .fold(place.to_owned(), |place, to| place.replace(to, "\"git\""));
    let ports = "{ ssh = 2222, stats = { port = 8125, protocol = \"udp\" }, admin = { port = 9000, protocol = \"http\" } }";
    format!(
        "[service.git]\nrun = [\"./git\"]\nports = {ports}\nport=8080\n{}",
        place.replace("service.api", "service.git")
    )
}

#[test]
fn the_page_lists_the_parser_s_keys() {
    for (heading, keys, _) in TABLES.iter().filter(|(heading, ..)| *heading != SERVICE) {
        let documented: BTreeSet<String> = rows(heading).into_iter().map(|row| row.key).collect();
        let known: BTreeSet<String> = keys.iter().map(|key| (*key).to_owned()).collect();
        assert_eq!(
            documented, known,
            "docs/reference/manifest.md, {heading}: left the page's keys, right the parser's"
        );
    }
}

#[test]
fn each_example_is_taken_and_each_default_is_what_holds_without_the_key() {
    for (heading, _, place) in TABLES {
        for row in rows(heading).iter().filter(|row| !row.example.starts_with('[')) {
            // `force` asks for a lifetime, a check of tcp has no path, and one that runs a command is of its own kind.
            let place = match row.key.as_str() {
                "force" => place.replace('@', "@\nttl = \"1h\""),
                "read_your_writes" => place.replace('@', "@\nregion = \"fra\""),
                "kind" => place.replace("path = \"/\"\n", ""),
                "service" => place.replace("kind = \"http\"\npath = \"/\"\n", "kind = \"grpc\"\n"),
                "run" => place.replace("kind = \"http\"\npath = \"/\"\n", "kind = \"exec\"\n"),
                "redirect" | "respond" => place.replace("to = \"web\"\n", ""),
                "open" => place.replace("client_cert = true\n", ""),
                "fixed" => place.replace('@', "@\npolicy = \"fixed\""),
                "keep" => place.replace("canary", "bluegreen"),
                "backup" => format!("{place}[[service.web.volume]]\nname = \"data\"\n"),
                "where" | "tls" => place.replace("run = [\"./web\"]", "endpoints = [\"a:1\"]"),
                "other_names" => place.replace('@', "@\nsni = [\"a.example.com\"]"),
                "egress_via" => place.replace('@', "@\negress = [\"a:1\"]"),
                "args" if heading.contains("build") => (*place).to_owned(),
                "install_files" | "path" | "image" if heading.contains("build") => {
                    place.replace('@', "@\ninstall = \"true\"")
                }
                "image" | "build" | "endpoints" | "discover" => place.replace("run = [\"./web\"]\n", ""),
                "entrypoint" | "args" | "read_only" | "user" | "working_dir" | "stop_signal" | "init" => {
                    place.replace("run = [\"./web\"]", "image = \"a.b/c\"")
                }
                "static" => place.replace("run = [\"./web\"]\n", ""),
                "spa" | "keep_assets" => place.replace("run = [\"./web\"]", "static = \"dist\""),
                "ports" => place.replace('@', "@\nport = 8080"),
                "port" if row.example.contains('"') => with_ports(place),
                "max" => place.replace("min = 1", "min = 6"),
                "time_zone" => place.replace('@', "@\nschedule = \"0 0 * * *\""),
                _ => (*place).to_owned(),
            };
            compiled(&place, &row.key, &row.example).unwrap_or_else(|why| panic!("{}: {why}", row.example));
            let Some(default) = row.default.strip_prefix('`').and_then(|text| text.strip_suffix('`')) else {
                continue;
            };
            if default.contains('`') || row.default == "as `min`" {
                continue;
            }
            let said = compiled(&place, &row.key, &format!("{} = {default}", row.key));
            assert_eq!(said, compiled(&place, &row.key, ""), "the default of {}", row.example);
        }
    }
}

#[test]
fn the_example_is_a_manifest() {
    let text: String = section("An example with everything")
        .lines()
        .map(|line| format!("{}\n", line.strip_prefix("    ").unwrap_or(line)))
        .collect();
    let manifest = parse(&text, "atoll.toml", Path::new("/app")).unwrap();
    assert_eq!((manifest.services.len(), manifest.hosts.len()), (2, 1));
}
