//! Generates the tables of `docs/reference/manifest.md` and the JSON Schema, and checks that their examples and
//! defaults are true.

mod forms;
mod page;
mod schema;
pub(crate) mod schema_tests;

use super::{CompiledApp, parse};
use crate::keys::{self, KeyTable, Row};
use atoll_model::spec::key::ServiceKey;
use page::section;
use std::path::Path;

/// Stands for the table whose rows are in `atoll_model::spec::keys`.
const SERVICE: KeyTable = KeyTable { names: &[], heading: "`[service.NAME]`", rows: &[] };

/// Each table, and the least manifest with a place for a line `@` of it. Lines of the same key as the one that is put
/// there give way to it.
const TABLES: &[(KeyTable, &str)] = &[
    (keys::app::ROOT, "@\nmanifest = 2\napp = \"shop\"\n"),
    (keys::app::REGION, "[regions.was]\n@\nmin = 1\n"),
    (keys::app::TRAFFIC, "[regions]\nfra = { min = 1 }\nwas = { min = 1 }\n[traffic]\n@\n"),
    (keys::app::TELEMETRY, "[telemetry]\n@\nendpoint = \"https://a.example\"\n"),
    (
        keys::app::TCP,
        "[service.db]\nrun = [\"./db\"]\nprotocol = \"tcp\"\n[[tcp]]\n@\nlisten = 5432\nto = \"db\"\n",
    ),
    (
        keys::app::UDP,
        "[service.dns]\nrun = [\"./dns\"]\nprotocol = \"udp\"\n[[udp]]\n@\nlisten = 53\nto = \"dns\"\n",
    ),
    (SERVICE, "[service.web]\n@\nrun = [\"./web\"]\n"),
    (keys::service::BUILD, "[service.web]\nrun = [\"./web\"]\n[service.web.build]\n@\n"),
    (
        keys::service::DATABASE,
        "[service.db]\nregion = \"fra\"\n[service.db.database]\n@\nengine = \"postgres\"\nversion = \"17\"\n",
    ),
    (keys::service::CHECK, "[[service.api.check]]\n@\nkind = \"http\"\npath = \"/\"\n"),
    (keys::service::TIMEOUT, "[service.web]\nrun = [\"./web\"]\n[service.web.timeout]\n@\n"),
    (keys::service::LIMITS, "[service.web]\nrun = [\"./web\"]\n[service.web.limits]\n@\n"),
    (
        keys::service::CONCURRENCY,
        "[service.web]\nrun = [\"./web\"]\n[service.web.concurrency]\n@\nhard = 60\n",
    ),
    (keys::service::OUTLIER, "[service.web]\nrun = [\"./web\"]\n[service.web.outlier]\n@\n"),
    (keys::service::BREAKER, "[service.web]\nrun = [\"./web\"]\n[service.web.breaker]\n@\n"),
    (
        keys::service::RELEASE,
        "[service.web]\nrun = [\"./web\"]\n[service.web.release]\n@\nstrategy = \"canary\"\n",
    ),
    (keys::service::SCALE, "[service.web]\nrun = [\"./web\"]\n[service.web.scale]\n@\n"),
    (
        keys::service::SLEEP,
        "[service.web]\nrun = [\"./web\"]\nregions = { fra = { min = 0, max = 1 } }\n[service.web.sleep]\n@\n",
    ),
    (keys::service::RESOURCES, "[service.web]\nimage = \"a.b/c\"\n[service.web.resources]\n@\n"),
    (keys::service::VOLUME, "[service.web]\nimage = \"a.b/c\"\n[[service.web.volume]]\n@\nname = \"data\"\n"),
    (
        keys::service::MOUNT,
        "[service.web]\nimage = \"a.b/c\"\n[[service.web.mount]]\n@\nsource = \"a\"\npath = \"/a\"\n",
    ),
    (
        keys::service::BACKUP,
        "[service.web]\nrun = [\"./web\"]\n[[service.web.volume]]\nname = \"data\"\n[service.web.backup]\n@\n",
    ),
    (
        keys::service::EGRESS,
        "[service.web]\nrun = [\"./web\"]\n[[service.web.egress]]\n@\nto = \"https://a.example\"\n",
    ),
    (keys::app::ALLOW, "[[allow]]\n@\nfrom = [\"web\"]\nto = \"api\"\n"),
    (keys::host::HOST, "[[host]]\n@\n"),
    (keys::host::ROUTE, "[[host]]\n[[host.route]]\n@\nto = \"web\"\n"),
    (keys::protection::ACCESS, "[[host]]\n[[host.access]]\n@\ndeny = [\"a\"]\n"),
    (keys::protection::LIMIT, "[[host]]\n[[host.limit]]\n@\nrate = \"1/s\"\n"),
    (keys::protection::AUTH, "[[host]]\n[[host.auth]]\n@\nclient_cert = true\n"),
    (keys::protection::FILTER, "[[host]]\n[[host.filter]]\n@\nwasm = \"a.wasm\"\nresponse_body = \"1KiB\"\n"),
    (keys::protection::FIREWALL, "[[host]]\n[[host.firewall]]\n@\n"),
    (keys::protection::ADAPTIVE, "[[host]]\n[host.adaptive]\n@\n"),
    (keys::host::CACHE, "[[host]]\n[[host.cache]]\n@\nmatch = { path = \"/a/**\" }\n"),
];

/// The rows of the table with this heading.
fn rows(heading: &str) -> Vec<Row> {
    if heading == SERVICE.heading {
        let row = |key: &ServiceKey| Row {
            key: key.name,
            example: key.example,
            default: key.default,
            text: key.text,
        };
        return atoll_model::spec::keys::OF_TABLE.iter().map(row).collect();
    }
    let found = TABLES.iter().find(|(table, _)| table.heading == heading);
    found.unwrap_or_else(|| panic!("no table {heading}")).0.rows.to_vec()
}

/// The whole manifest around one line of a table.
fn compiled(place: &str, key: &str, line: &str) -> Result<CompiledApp, String> {
    let is_of = |text: &&str| text.split(" = ").next() != Some(key);
    let place: String =
        place.lines().filter(is_of).map(|text| format!("{}\n", text.replace('@', line))).collect();
    let parts = [
        ("manifest = 2", "manifest = 2\napp = \"shop\"\n"),
        ("[regions", "[regions.fra]\nmin = 2\n"),
        ("[service.web]", "[service.web]\nrun = [\"./web\"]\n"),
        ("[service.api]", "[service.api]\nrun = [\"./api\"]\n"),
    ];
    let at_top = if place.starts_with('[') { "" } else { place.as_str() };
    let others = parts
        .iter()
        .filter(|(begins, _)| !(place.starts_with(begins) || at_top == place && *begins == "manifest = 2"));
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
fn each_example_is_taken_and_each_default_is_what_holds_without_the_key() {
    for (KeyTable { heading, .. }, place) in TABLES {
        for row in rows(heading).iter().filter(|row| !row.example.starts_with('[')) {
            // `force` asks for a lifetime, a check of tcp has no path, and one that runs a command is of its own kind.
            let place = match row.key {
                "read_only" if heading.contains("volume") => place.replace('@', "@\nfrom = \"app\""),
                "force" => place.replace('@', "@\nttl = \"1h\""),
                "read_your_writes" => place.replace('@', "@\nregion = \"fra\""),
                "kind" => place.replace("path = \"/\"\n", ""),
                "service" => place.replace("kind = \"http\"\npath = \"/\"\n", "kind = \"grpc\"\n"),
                "run" => place.replace("kind = \"http\"\npath = \"/\"\n", "kind = \"exec\"\n"),
                "redirect" | "respond" => place.replace("to = \"web\"\n", ""),
                "open" => place.replace("client_cert = true\n", ""),
                "fixed" => place.replace('@', "@\npolicy = \"fixed\""),
                "keep" => place.replace("canary", "bluegreen"),
                "backup" | "rejoin_time" => format!("{place}[[service.web.volume]]\nname = \"data\"\n"),
                "rejoin_peers" => {
                    place.replace('@', "@\nrejoin_time = \"1s\"\nvolume = [{ name = \"data\" }]")
                }
                "where" | "tls" => place.replace("run = [\"./web\"]", "endpoints = [\"a:1\"]"),
                "other_names" => place.replace('@', "@\nsni = [\"a.example.com\"]"),
                "egress_via" => place.replace('@', "@\negress = [\"a:1\"]"),
                "args" if heading.contains("build") => (*place).to_owned(),
                "install_files" | "path" | "image" if heading.contains("build") => {
                    place.replace('@', "@\ninstall = \"true\"")
                }
                "image" | "build" | "endpoints" | "discover" => place.replace("run = [\"./web\"]\n", ""),
                "entrypoint" | "args" | "read_only" | "user" | "working_dir" | "stop_signal" | "init"
                | "tmpfs" => place.replace("run = [\"./web\"]", "image = \"a.b/c\""),
                "static" => place.replace("run = [\"./web\"]\n", ""),
                "spa" | "keep_assets" => place.replace("run = [\"./web\"]", "static = \"dist\""),
                "ports" => place.replace('@', "@\nport = 8080"),
                "restart" => place.replace('@', "@\nport = false"),
                "port" if row.example.contains('"') => with_ports(place),
                "max" => place.replace("min = 1", "min = 6"),
                "time_zone" => place.replace('@', "@\nschedule = \"0 0 * * *\""),
                _ => (*place).to_owned(),
            };
            compiled(&place, row.key, row.example).unwrap_or_else(|why| panic!("{}: {why}", row.example));
            let Some(default) = row.default.strip_prefix('`').and_then(|text| text.strip_suffix('`')) else {
                continue;
            };
            if default.contains('`') || row.default == "as `min`" {
                continue;
            }
            let said = compiled(&place, row.key, &format!("{} = {default}", row.key));
            assert_eq!(said, compiled(&place, row.key, ""), "the default of {}", row.example);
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
