//! Whole files: each example becomes a manifest that the parser accepts, and nothing gets lost without a note.

mod compose;
mod keys;

use super::*;
use atoll_manifest::{Manifest, parse};
use atoll_model::{Check, CheckKind, Protocol, ServiceSpec};
use proptest::prelude::*;

/// Files by their paths, and environment variables as `$NAME`.
pub(crate) struct Files<'a>(pub(crate) &'a [(&'a str, &'a str)]);

impl SourceFolder for Files<'_> {
    fn read(&self, path: &str) -> Option<String> {
        self.0.iter().find(|(name, _)| *name == folder::join(".", path)).map(|(_, text)| (*text).to_owned())
    }

    fn kind(&self, path: &str) -> PathKind {
        match self.0.iter().find(|(name, _)| folder::is_within(name, path)) {
            Some((name, _)) if *name == path => PathKind::File,
            Some((name, _)) if name.ends_with("/.gitkeep") => PathKind::EmptyFolder,
            Some(_) => PathKind::Folder,
            None => PathKind::Missing,
        }
    }

    fn relative(&self, path: &str) -> Option<String> {
        path.strip_prefix("/project/").map(str::to_owned)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.read(&format!("${name}"))
    }
}

fn done(text: &str, format: Format, files: &[(&str, &str)]) -> Result<Import, ImportError> {
    done_as("source", text, format, files, None)
}

fn done_as(
    file: &str,
    text: &str,
    format: Format,
    files: &[(&str, &str)],
    deployed: Option<&DeployedApp>,
) -> Result<Import, ImportError> {
    let regions = ["fra", "was"].map(|name| name.parse().unwrap());
    let fallback_app = &"folder".parse().unwrap();
    let options = Options {
        file,
        app: None,
        fallback_app,
        regions: &regions,
        guess: None,
        folder_from_manifest: ".",
        deployed,
    };
    import(text, format, &options, &Files(files))
}

fn manifest(text: &str, format: Format) -> (Manifest, Import) {
    let import = done(text, format, &[]).unwrap_or_else(|why| panic!("line {}: {why}\n{text}", why.line));
    let manifest = parse(&import.manifest, "atoll.toml", Path::new("/app")).unwrap();
    (manifest, import)
}

fn service<'m>(manifest: &'m Manifest, name: &str) -> &'m ServiceSpec {
    &manifest.services[name]
}

/// Whether a note concerns a line and has some words.
fn has_note(import: &Import, line: usize, words: &str) -> bool {
    let is_it = |note: &Note| note.places.iter().any(|place| place.line == line) && note.what.contains(words);
    import.notes.iter().any(is_it)
}

const FLY: &str = r#"app = "My_Shop"
primary_region = "was"
kill_timeout = "1m"

[deploy]
release_command = "bin/migrate"
strategy = "bluegreen"

[env]
PORT = "8080"
LOG = "debug"

[processes]
app = "bin/server -b 0.0.0.0:8080"
worker = "bin/jobs"

[http_service]
internal_port = 8080
min_machines_running = 2
auto_stop_machines = "stop"
processes = ["app"]
concurrency = { type = "requests", soft_limit = 20, hard_limit = 25 }

[[http_service.checks]]
interval = "15s"
path = "/up"

[mounts]
source = "data"
destination = "/data"

[strange]
key = 1
"#;

#[test]
fn fly_toml_becomes_a_manifest() {
    let (manifest, import) = manifest(FLY, Format::Fly);
    let app = service(&manifest, "app");
    assert_eq!((manifest.app.as_str(), manifest.services.len()), ("my-shop", 2));
    assert_eq!(app.run, ["bin/server", "-b", "127.0.0.1:$PORT"]);
    assert!(app.public && app.env["LOG"] == "debug" && app.stop_timeout_ms == Some(60_000));
    assert_eq!(
        app.regions.iter().map(|(name, scale)| (name.as_str(), scale.min)).collect::<Vec<_>>(),
        [("was", 2)]
    );
    assert!(
        matches!(&app.checks[..], [Check { kind: CheckKind::Http(http), every_ms: 15_000, .. }] if http.path == "/up")
    );
    let concurrency = app.limits.concurrency.unwrap();
    assert_eq!((concurrency.hard, concurrency.queue_max), (Some(25), 1_000));
    assert_eq!(service(&manifest, "worker").protocol, Protocol::None);
    assert_eq!((app.release_command.as_slice(), app.volumes.len()), (&["bin/migrate".to_owned()][..], 1));
    // Two instances can't share a volume.
    assert_eq!(app.release.strategy, atoll_model::release::Strategy::Rolling);
    for (line, words) in [(20, "`max`"), (28, "$VOLUME_DATA"), (32, "unknown")] {
        assert!(has_note(&import, line, words), "{line}: {words}\n{:#?}", import.notes);
    }
}

#[test]
fn what_a_dockerfile_says_is_found() {
    let fly = "app = \"a\"\n[http_service]\ninternal_port = 3000\n";
    let without = done(fly, Format::Fly, &[]).unwrap();
    assert!(has_note(&without, 1, "the command is missing, because it is in `Dockerfile`"));
    let files =
        [("Dockerfile", "FROM node\nENV NODE_ENV=production PORT=3000\nCMD [\"node\", \"server.js\"]\n")];
    let with = done(fly, Format::Fly, &files).unwrap();
    assert!(with.manifest.contains("build = \".\"\nport = 3000\n"), "{}", with.manifest);
    assert!(!with.manifest.contains("run =") && !with.manifest.contains("TODO"), "{}", with.manifest);
}

#[test]
fn an_image_keeps_its_entrypoint() {
    let bundle = "FROM ruby\nENTRYPOINT [\"bundle\", \"exec\"]\nCMD [\"irb\"]";
    let server = "FROM a\nENTRYPOINT [\"/app/server\"]";
    for (dockerfile, service, run) in [
        (bundle, "command: rails s", r#"args = ["rails", "s"]"#),
        (
            bundle,
            "command: rails s, entrypoint: [rbenv, exec]",
            "entrypoint = [\"rbenv\", \"exec\"]\nargs = [\"rails\", \"s\"]",
        ),
        (bundle, "command: rails s, entrypoint: []", r#"run = ["rails", "s"]"#),
        (server, "command: --quiet", r#"args = ["--quiet"]"#),
        ("FROM a", "command: [./a]", r#"args = ["./a"]"#),
    ] {
        let text = format!("services: {{ web: {{ build: ., {service} }} }}");
        let import = done(&text, Format::Compose, &[("Dockerfile", dockerfile)]).unwrap();
        assert!(import.manifest.contains(&format!("\n{run}\n")), "{service}\n{}", import.manifest);
        assert!(import.manifest.contains("build = \".\""), "{}", import.manifest);
    }
    let fly = "app = 'a'\n[processes]\nweb = 'rails s'\n";
    let import = done(fly, Format::Fly, &[("Dockerfile", bundle)]).unwrap();
    assert!(import.manifest.contains(r#"args = ["rails", "s"]"#), "{}", import.manifest);
    let own = format!("{fly}[experimental]\nentrypoint = ['rbenv', 'exec']\n");
    let import = done(&own, Format::Fly, &[("Dockerfile", bundle)]).unwrap();
    assert!(import.manifest.contains(r#"["rbenv", "exec", "rails", "s"]"#), "{}", import.manifest);
    let koyeb = "services: [{ name: web, git: { docker: { dockerfile: Dockerfile, command: rails s } } }]";
    let import = done(koyeb, Format::Koyeb, &[("Dockerfile", bundle)]).unwrap();
    assert!(import.manifest.contains(r#"["bundle", "exec", "rails", "s"]"#), "{}", import.manifest);
}

const KOYEB: &str = r#"name: shop
services:
  - name: api
    git: { repository: github.com/me/shop, run_command: "node api.js" }
    regions: [fra, tyo]
    ports: [{ port: 3000, protocol: http2 }]
    routes: [{ path: /api, port: 3000 }]
    scalings: [{ min: 1, max: 3 }]
    env:
      - { key: DB_URL, secret: db-url }
      - { key: PORT, value: "3000" }
    health_checks: [{ http: { port: 3000, path: /ok }, interval: 20, grace_period: 5 }]
  - name: web
    docker: { image: me/web, command: "./web", args: ["--quiet"] }
    ports: [{ port: 80 }]
    routes: [{ path: / }]
  - { name: jobs, type: worker, git: { run_command: node jobs.js } }
"#;

#[test]
fn koyeb_yaml_becomes_a_manifest() {
    let (manifest, import) = manifest(KOYEB, Format::Koyeb);
    let api = service(&manifest, "api");
    assert_eq!(
        (api.run.join(" ").as_str(), api.protocol, api.public),
        ("node api.js", Protocol::Http2, false)
    );
    assert_eq!((api.checks[0].every_ms, api.checks[0].grace_ms), (20_000, 5_000));
    assert_eq!(api.regions.values().map(|scale| scale.max).collect::<Vec<_>>(), [3]);
    assert_eq!(manifest.hosts[0].routes.len(), 1);
    let web = service(&manifest, "web");
    assert_eq!(web.run, ["./web", "--quiet"]);
    let image = web.image.as_ref().unwrap();
    assert_eq!((image.reference.as_str(), image.port), ("docker.io/me/web", Some(80)));
    assert_eq!(service(&manifest, "jobs").protocol, Protocol::None);
    assert!(
        has_note(&import, 10, "secret")
            && has_note(&import, 5, "tyo")
            && import.manifest.contains("DB_URL = { secret = \"db-url\" }")
    );
}

const COMPOSE: &str = r#"x-env: &env
  LOG: info
services:
  base: &base
    build: .
    environment: { <<: *env, A: "1" }
    command: ./base
  web:
    extends: base
    command: npm start -- --port 3000
    ports: ["8080:3000", "9229:9229"]
    environment:
      - A=2
      - API_URL=http://api:4000
      - BACKEND=http://api:4000/v1
      - DB=postgres://me:hidden@db/x
      - KEY
      - MODE=${MODE:-prod}
    depends_on: { api: { condition: service_healthy }, migrate: { condition: service_completed_successfully } }
    healthcheck:
      test: curl -f http://localhost:3000/ok || exit 1
      interval: 1m30s
  api:
    image: me/api
    command: ["sh", "-c", "exec ./api $$PORT"]
    deploy: { replicas: 3 }
    volumes: [data:/data]
  migrate: { build: ., command: ./migrate }
  db: { image: "postgres:16", environment: { POSTGRES_PASSWORD: hidden } }
  debug: { image: adminer, profiles: [dev] }
"#;

#[test]
fn compose_yaml_becomes_a_manifest() {
    let (manifest, import) = manifest(COMPOSE, Format::Compose);
    let web = service(&manifest, "web");
    // There is no Dockerfile, so it runs on the host.
    assert_eq!(web.run, ["npm", "start", "--", "--port", "$PORT"]);
    assert_eq!(web.release_command, ["./migrate"]);
    let env: Vec<String> = web.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(
        env,
        ["A=2", "API_URL=http://api:4000", "BACKEND=http://api:4000/v1", "LOG=info", "MODE=prod"]
    );
    assert!(web.public && matches!(&web.checks[0].kind, CheckKind::Http(http) if http.path == "/ok"));
    let api = service(&manifest, "api");
    assert_eq!(api.container.args.as_ref().unwrap(), &["sh", "-c", "exec ./api $$PORT"]);
    assert_eq!(api.regions.values().map(|scale| scale.min).collect::<Vec<_>>(), [3]);
    assert!(!import.manifest.contains("hidden"), "{}", import.manifest);
    assert_eq!(
        manifest.services.keys().map(ToString::to_string).collect::<Vec<_>>(),
        ["api", "base", "db", "web"]
    );
    for (line, words) in [(11, "one port"), (27, "share no files"), (30, "`dev`")] {
        assert!(has_note(&import, line, words), "{line}: {words}\n{:#?}", import.notes);
    }
}

#[test]
fn a_check_asks_the_new_port() {
    let text = r#"services:
  web:
    command: uvicorn main:app --port 8000
    healthcheck:
      test: ["CMD", "python", "-c", "import urllib.request as r; r.urlopen('http://localhost:8000/health')"]
"#;
    let (manifest, _) = manifest(text, Format::Compose);
    let web = service(&manifest, "web");
    assert_eq!(web.run, ["uvicorn", "main:app", "--port", "$PORT"]);
    assert!(
        matches!(&web.checks[0].kind, CheckKind::Http(http) if http.path == "/health"),
        "{:?}",
        web.checks
    );
}

#[test]
fn each_secret_has_a_name_of_its_own() {
    let long = "LONG".repeat(20);
    let fly = format!(
        "app = 'a'\n[env]\nAPI_KEY = 'x'\n{long}_A_KEY = 'a'\n{long}_B_KEY = 'b'\n[processes]\nweb = './web'"
    );
    let compose = format!(
        "services: {{ a: {{ image: a, environment: {{ API_KEY: x, {long}_A_KEY: a, {long}_B_KEY: b }} }} }}"
    );
    for (text, format, first) in [(fly, Format::Fly, "a-api-key"), (compose, Format::Compose, "api-key")] {
        let (_, import) = manifest(&text, format);
        let secrets: Vec<&str> =
            import.manifest.split("secret = \"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
        assert!(secrets[0] == first && secrets[1] != secrets[2], "{secrets:?}");
    }
}

#[test]
fn a_command_runs_in_its_own_folder() {
    let text = "services:\n  api: { build: ./api, command: ./run --port 80, ports: [80] }\n";
    let (manifest, _) = manifest(text, Format::Compose);
    assert_eq!(service(&manifest, "api").run, ["sh", "-c", "cd api && exec ./run --port $PORT"]);
    let files = [("api/Dockerfile", "FROM a\nCMD [\"./run\"]")];
    let import =
        done("services: { api: { build: api, environment: [PORT] } }", Format::Compose, &files).unwrap();
    assert!(import.manifest.contains("build = \"api\""), "{}", import.manifest);
}

#[test]
fn fly_builds_in_the_app_s_folder_and_keeps_further_ports() {
    let text = r#"app = "a"
kill_signal = "SIGINT"
build = { dockerfile = "deploy/Dockerfile", build-target = "app", args = { V = "3", NPM_TOKEN = "hidden" } }
files = [{ guest_path = "/etc/a.conf", local_path = "a.conf" }]
services = [{ internal_port = 2222, protocol = "tcp", ports = [{ port = 22 }] }]
http_service = { internal_port = 3000 }
"#;
    let import = done(text, Format::Fly, &[("deploy/Dockerfile", "FROM a")]).unwrap();
    for line in [
        r#"build = { context = ".", dockerfile = "deploy/Dockerfile", args = { V = "3" }, target = "app" }"#,
        "stop_signal = \"SIGINT\"\nport = 3000\nports = { tcp-2222 = 2222 }",
        "source = \"a.conf\"\npath = \"/etc/a.conf\"",
    ] {
        assert!(import.manifest.contains(line), "{line}\n{}", import.manifest);
    }
    assert!(has_note(&import, 3, "looks like a secret") && !import.manifest.contains("hidden"));
}

#[test]
fn machines_keep_their_size_their_volume_and_their_sleep() {
    let text = r#"app = "a"
[deploy]
release_command = "A=1 rails db:migrate"
[http_service]
internal_port = 3000
auto_stop_machines = "stop"
min_machines_running = 0
[mounts]
source = "pg_data"
destination = "/data/"
[[vm]]
size = "shared-cpu-2x"
memory = "1gb"
"#;
    let dockerfile = "FROM ruby\nENTRYPOINT [\"bundle\", \"exec\"]\nCMD [\"rails\", \"s\"]";
    let import = done(text, Format::Fly, &[("Dockerfile", dockerfile)]).unwrap();
    for line in [
        r#"release_command = ["bundle", "exec", "env", "A=1", "rails", "db:migrate"]"#,
        "fra = { min = 0, max = 1 }",
        r#"resources = { cpu = 2, memory = "1GiB" }"#,
        "[[service.web.volume]]\nname = \"pg-data\"\npath = \"/data\"\n",
    ] {
        assert!(import.manifest.contains(line), "{line}\n{}", import.manifest);
    }
    // Without a container there are no limits, and no folder at a place of its own.
    let plain = done(text, Format::Fly, &[]).unwrap();
    assert!(has_note(&plain, 11, "separates programs") && !plain.manifest.contains("resources ="));
    assert!(has_note(&plain, 8, "$VOLUME_PG_DATA") && !plain.manifest.contains("path ="), "{plain:#?}");
    let within = done(&text.replace("/data", "/workspace/data"), Format::Fly, &[]).unwrap();
    assert!(within.manifest.contains("path = \"data\"") && !has_note(&within, 8, "$VOLUME"), "{within:#?}");
    let release = "app = 'a'\n[deploy]\nrelease_command = './x $PORT'\n[processes]\nweb = './web'\n";
    let without = done(release, Format::Fly, &[]).unwrap();
    assert!(has_note(&without, 5, "`$PORT` is not set before a release"), "{without:#?}");
}

#[test]
fn compose_and_koyeb_say_what_an_instance_may_use() {
    let compose = "services:
  a:
    image: me/a
    mem_limit: 512m
    deploy: { resources: { limits: { cpus: '0.5', pids: 100 } } }
    volumes: [data:/data, data:/more, other:/tmp, ./here:/here, /cache, { type: volume, source: x, target: /x }]
";
    let import = done(compose, Format::Compose, &[]).unwrap();
    let limits = r#"resources = { cpu = 0.5, memory = "512MiB", processes = 100 }"#;
    assert!(import.manifest.contains(limits), "{}", import.manifest);
    for name in ["data", "data-2", "here", "cache", "x"] {
        let volume = format!("[[service.a.volume]]\nname = \"{name}\"\n");
        assert!(import.manifest.contains(&volume), "{name}\n{}", import.manifest);
    }
    for words in ["no volume can be", "share no files"] {
        assert!(has_note(&import, 6, words), "{words}\n{:#?}", import.notes);
    }
    let koyeb = "services:
- name: a
  docker: { image: me/a }
  ports: [{ port: 80 }]
  scalings: [{ min: 0, max: 3, targets: [{ average_cpu: { value: 70 } }, { concurrent_requests: { value: 20 } },
    { requests_per_second: { value: 5 } }, { sleep_idle_delay: { deep_sleep_value: 300 } }] }]
  volumes: [{ id: 6b1f5a4e-7d0c-4d0e-9b5c-2f3a1b2c3d4e, path: /var/lib/data }]
";
    let import = done(koyeb, Format::Koyeb, &[]).unwrap();
    for line in [
        "fra = { min = 0, max = 3 }",
        "sleep = { after = \"5m\" }",
        "scale = { cpu = \"70%\" }",
        "concurrency = { soft = 20 }",
        "name = \"var-lib-data\"\npath = \"/var/lib/data\"",
    ] {
        assert!(import.manifest.contains(line), "{line}\n{}", import.manifest);
    }
    assert!(has_note(&import, 6, "Atoll scales by"), "{:#?}", import.notes);
}

#[test]
fn a_procfile_becomes_a_manifest() {
    let text = "# mine\nweb: gunicorn shop:app -b 0.0.0.0:$PORT\nworker: cd jobs && ./run\nclock: ./clock\nrelease: ./migrate\n???\n";
    let (manifest, import) = manifest(text, Format::Procfile);
    assert_eq!(service(&manifest, "web").run, ["gunicorn", "shop:app", "-b", "127.0.0.1:$PORT"]);
    assert_eq!(service(&manifest, "worker").run, ["sh", "-c", "cd jobs && ./run"]);
    assert_eq!(manifest.app.as_str(), "folder");
    assert_eq!(service(&manifest, "web").release_command, ["./migrate"]);
    assert!(has_note(&import, 4, "`schedule`") && has_note(&import, 6, "no process"));
}

#[test]
fn users_text_stays_text() {
    let text = "services:\n  web:\n    command: [\"./a\", \"\\e[2J\\n'\\\"]\\nmanifest = 2\", \"$$X\"]\n    \"k\\e\\nb = 1\": 2\n";
    let (manifest, import) = manifest(text, Format::Compose);
    assert_eq!(service(&manifest, "web").run[1], "\u{1b}[2J\n'\"]\nmanifest = 2");
    assert!(!import.manifest.contains('\u{1b}'));
}

#[test]
fn bad_files_say_what_is_wrong_and_where() {
    for (text, format, line, words) in [
        ("a = ", Format::Fly, 1, "not valid TOML"),
        ("a = 1", Format::Fly, 1, "no fly.toml"),
        ("a:\n  b: 1\n\tc: 1", Format::Compose, 3, "tab"),
        ("services: [a]", Format::Compose, 1, "no compose file"),
        ("services: { db: { image: redis, profiles: [a] } }", Format::Compose, 1, "COMPOSE_PROFILES"),
        ("services:\n  a: { image: a, command: \"echo 'a\" }", Format::Compose, 2, "not closed"),
        ("services:\n  a: { image: '${A' }", Format::Compose, 2, "begins no variable"),
        ("services:\n  a: { extends: a }", Format::Compose, 2, "extends itself"),
        ("a: 1", Format::Koyeb, 1, "no koyeb.yaml"),
        ("# nothing", Format::Procfile, 1, "web: node"),
        ("web: a\nweb: b", Format::Procfile, 2, "twice"),
    ] {
        let why = done(text, format, &[]).unwrap_err();
        assert!(why.line == line && why.what.contains(words), "{text}: {why:?}");
    }
}

#[test]
fn too_many_services_are_refused_early() {
    let mut text = format!("services:\n  a: {{ command: [{}] }}\n", "b,".repeat(10_000));
    (0..64).for_each(|number| text += &format!("  s{number}: {{ extends: a }}\n"));
    // Nobody gets to this one, which is wrong too.
    text += "  last: { extends: nobody }\n";
    let why = done(&text, Format::Compose, &[]).unwrap_err();
    assert!(why.line == 66 && why.what.contains("more than 64 services"), "{why:?}");
}

#[test]
fn formats_are_recognized() {
    for (file, text, format) in [
        ("a/fly.staging.toml", "", Some(Format::Fly)),
        ("docker-compose.prod.yml", "", Some(Format::Compose)),
        ("Procfile.dev", "", Some(Format::Procfile)),
        ("-", "app = 'a'\nprimary_region = 'ord'", Some(Format::Fly)),
        ("-", "web: ./a $PORT\n", Some(Format::Procfile)),
        ("-", "services:\n  web:\n    image: a\n", Some(Format::Compose)),
        ("-", "name: a\nservices:\n- name: b\n  scalings: []\n", Some(Format::Koyeb)),
        ("package.json", "{}", None),
    ] {
        assert_eq!(Format::detect(file, text), format, "{file} {text}");
    }
}

/// The page for newcomers shows what they get.
#[test]
fn the_example_of_the_docs_is_true() {
    let page = include_str!("../../../docs/tutorial/import.md");
    let block = |after: &str| {
        let (_, rest) = page.split_once(after).unwrap();
        let lines = rest
            .trim_start_matches('\n')
            .lines()
            .take_while(|line| line.is_empty() || line.starts_with("    "));
        let text: String =
            lines.map(|line| format!("{}\n", line.strip_prefix("    ").unwrap_or(line))).collect();
        text.trim_end().to_owned()
    };
    let (regions, app) = (["fra".parse().unwrap()], "shop".parse().unwrap());
    let (file, folder_from_manifest) = ("compose.yaml", ".");
    let options = Options {
        file,
        app: None,
        fallback_app: &app,
        regions: &regions,
        guess: None,
        folder_from_manifest,
        deployed: None,
    };
    let files = Files(&[("Dockerfile", "FROM python")]);
    let import = import(&block("From this `compose.yaml`:\n"), Format::Compose, &options, &files).unwrap();
    assert_eq!(import.manifest.trim_end(), block("you get:\n"));
}

/// Pieces of the formats in any order find more than random letters do.
fn pieces() -> impl Strategy<Value = String> {
    let words = [FLY, KOYEB, COMPOSE, compose::STACK].join("\n");
    let mut words: Vec<String> = words.split_inclusive([' ', '\n', ',', '{']).map(str::to_owned).collect();
    words.extend(
        ["&a ", "*a", "<<: *a\n", "$", "${", "}", "\t", "\"", "'", "[", "]", "- ", "\\", "é", "\u{1b}", "0"]
            .map(str::to_owned),
    );
    prop::collection::vec(prop::sample::select(words), 0..60).prop_map(|words| words.concat())
}

/// An example with some of its lines gone or doubled.
fn altered() -> impl Strategy<Value = String> {
    let lines = (
        prop::sample::select(vec![FLY, KOYEB, COMPOSE, compose::STACK]),
        prop::collection::vec(0..5_u8, 40),
        any::<String>(),
    );
    lines.prop_map(|(text, fates, word)| {
        let line = |(line, fate): (&str, &u8)| match fate {
            0 => String::new(),
            1 => line.replace('1', &word) + "\n",
            2 => line.replace(": ", &format!(": {word}")) + "\n",
            _ => format!("{line}\n"),
        };
        text.lines().zip(fates.iter().cycle()).map(line).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn any_text_gives_a_manifest_or_an_error(text in prop_oneof![any::<String>(), pieces(), altered()]) {
        for format in [Format::Fly, Format::Koyeb, Format::Compose, Format::Procfile] {
            match done(&text, format, &[("Dockerfile", &text), (".env", if text.len() % 4 == 0 { &text } else { "" })]) {
                Ok(import) => prop_assert!(parse(&import.manifest, "atoll.toml", Path::new("/")).is_ok()),
                Err(why) => prop_assert!(why.line > 0 && !why.what.is_empty()),
            }
        }
    }
}
