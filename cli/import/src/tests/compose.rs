//! Compose files with containers, as they are imported and as they are deployed directly.

mod order;
mod secrets;
mod volumes;

use super::*;

pub(super) const STACK: &str = r#"services:
  web:
    build: { context: ., dockerfile: docker/Dockerfile, target: app, args: [VERSION=3] }
    image: shop
    command: gunicorn "shop:app" -b :8000
    ports: ["80:8000"]
    env_file: web.env
    environment: &env
      DATABASE_URL: postgres://app:${DB_PASSWORD}@shop_db/app
      REDIS_URL: redis://:spelled-out@cache:6380/0
    volumes: [".:/app", /app/node_modules, "./uploads:/app/uploads", "./site.conf:/etc/site.conf:ro"]
    depends_on: { migrate: { condition: service_completed_successfully }, cache: { condition: service_started } }
    stop_grace_period: 1m
  worker: { image: shop, command: [celery, worker], environment: *env, depends_on: [web] }
  migrate: { image: shop, command: ./migrate, environment: *env, depends_on: [shop_db] }
  shop_db:
    image: postgres:${PG:-16}
    environment: { POSTGRES_PASSWORD: "${DB_PASSWORD:-postgres}" }
    ports: ["5432:5432"]
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: { test: "pg_isready -U $$USER", interval: 5s, retries: 4, start_period: 1m }
    shm_size: 256m
  cache: { image: redis, command: --port 6380 --requirepass spelled-out }
volumes: { data: }
"#;
const BESIDE: &[(&str, &str)] = &[
    ("docker/Dockerfile", "FROM python AS app"),
    ("site.conf", ""),
    ("web.env", "MODE=${MODE:-prod}\nSECRET_KEY='from $a file'"),
    (".env", "PG=17\nDB_PASSWORD=from-dotenv"),
];

fn imported(text: &str, files: &[(&str, &str)], deployed: Option<&DeployedApp>) -> (Manifest, Import) {
    let import = done_as("compose.yaml", text, Format::Compose, files, deployed).unwrap();
    (parse(&import.manifest, "atoll.toml", Path::new("/app")).unwrap(), import)
}

fn deployed(text: &str, files: &[(&str, &str)]) -> (Manifest, Import) {
    imported(text, files, Some(&DeployedApp::default()))
}

fn to_do(import: &Import) -> Vec<&str> {
    import.notes.iter().filter(|note| note.to_do).map(|note| note.what.as_str()).collect()
}

fn args(manifest: &Manifest, name: &str) -> Vec<String> {
    service(manifest, name).container.args.clone().unwrap_or_default()
}

fn port(manifest: &Manifest, name: &str) -> (Option<u16>, Protocol) {
    (service(manifest, name).fixed_port(), service(manifest, name).protocol)
}

#[test]
fn an_anonymous_volume_below_the_code_is_kept_unless_it_is_for_dependencies() {
    let text = "services: { web: { build: ., volumes: ['.:/app', /app/storage, /app/ui/node_modules] } }";
    let (manifest, import) = deployed(text, &[("Dockerfile", "FROM node")]);
    let paths =
        Vec::from_iter(service(&manifest, "web").volumes.iter().map(|volume| volume.path_in_container()));
    assert_eq!(paths, ["/app/storage"]);
    assert!(has_note(&import, 1, "`/app/ui/node_modules` gets no volume"));
}

#[test]
fn folders_of_code_are_uploaded_whatever_their_paths() {
    let text = "services: { web: { image: a, volumes: ['./lib:/app/lib', './sql:/app/db/migrations', './pg:/var/lib/pg'] } }";
    let (manifest, _) = deployed(text, &[("lib/a.rb", ""), ("sql/a.sql", ""), ("pg/PG_VERSION", "")]);
    let web = service(&manifest, "web");
    assert_eq!(
        (web.container.mounts.len(), web.volumes[0].path_in_container()),
        (2, "/var/lib/pg".to_owned())
    );
    let (manifest, _) = deployed(text, &[("lib/a.rb", ""), ("sql/.gitkeep", ""), ("pg/.gitkeep", "")]);
    assert_eq!(service(&manifest, "web").container.mounts.len(), 2, "migrations may be added later");
}

#[test]
fn an_app_with_databases_is_deployed_as_it_is() {
    let (manifest, import) = deployed(STACK, BESIDE);
    assert_eq!(to_do(&import), [""; 0]);
    assert_eq!(import.other_files, [".env", "web.env"]);
    assert_eq!(import.start_first, ["shop-db", "cache"]);
    let (web, db) = (service(&manifest, "web"), service(&manifest, "shop-db"));
    let build = &manifest.builds["web"];
    assert_eq!((&*build.context, build.dockerfile.as_deref()), (".", Some("docker/Dockerfile")));
    assert_eq!((&*build.args["VERSION"], build.target.as_deref()), ("3", Some("app")));
    assert_eq!(&manifest.builds["worker"], build);
    assert_eq!(args(&manifest, "web"), ["gunicorn", "shop:app", "-b", ":8000"]);
    assert!(web.public && web.stop_timeout_ms == Some(60_000) && web.env["MODE"] == "prod");
    assert_eq!(web.release_command, ["./migrate"]);
    assert_eq!(web.release_after.iter().map(ToString::to_string).collect::<Vec<_>>(), ["shop-db"]);
    assert_eq!(
        web.volumes.iter().map(|volume| volume.path_in_container()).collect::<Vec<_>>(),
        ["/app/uploads"]
    );
    assert_eq!(web.container.mounts[0].path, "/etc/site.conf");
    assert_eq!(db.image.as_ref().unwrap().reference, "docker.io/library/postgres:17");
    assert!(!db.public && db.listeners.is_empty() && db.volumes.len() == 1);
    assert_eq!((db.checks[0].grace_ms, db.container.shm_bytes), (80_000, Some(256 << 20)));
    assert_eq!(
        ["shop-db", "cache", "worker"].map(|name| port(&manifest, name)),
        [(Some(5432), Protocol::Tcp), (Some(6380), Protocol::Tcp), (None, Protocol::None)]
    );
    assert_eq!(manifest.services.len(), 4);
}

#[test]
fn a_database_stays_in_its_region_when_the_app_gets_another() {
    let (_, import) = imported(STACK, BESIDE, None);
    let manifest = parse(&import.manifest.replace("# was =", "was ="), "atoll.toml", Path::new("/")).unwrap();
    assert_eq!(["shop-db", "cache", "worker"].map(|name| service(&manifest, name).regions.len()), [1, 1, 2]);
}

#[test]
fn a_service_without_a_port_keeps_its_restart_policy() {
    use atoll_model::RestartPolicy::{Always, Never, OnFailure};
    for (settings, policy, note) in [
        ("command: load", OnFailure, Some("it is restarted if it fails")),
        ("restart: \"no\"", Never, None),
        ("restart: no", Never, None),
        ("restart: on-failure", OnFailure, None),
        ("restart: \"on-failure:3\"", OnFailure, Some("no limit")),
        ("restart: unless-stopped", Always, None),
        ("restart: always, deploy: { restart_policy: { condition: none } }", Never, None),
        ("deploy: { restart_policy: { condition: any } }", Always, None),
        ("expose: [80]", Always, None),
        ("expose: [80], restart: \"no\"", Always, Some("always restarted")),
    ] {
        let (app, import) = deployed(&format!("services: {{ fixtures: {{ image: a, {settings} }} }}"), &[]);
        assert_eq!(service(&app, "fixtures").restart, policy, "{settings}");
        assert_eq!(has_note(&import, 1, note.unwrap_or("restart")), note.is_some(), "{settings}");
    }
}

#[test]
fn a_variable_of_the_last_deploy_must_be_set_again() {
    let text = "services:\n  web: { image: a, ports: ['${BIND:-0.0.0.0}:80:80'], environment: { DB: '${DB:-sqlite}' } }";
    let (_, first) = deployed(text, &[(".env", "BIND=127.0.0.1\nDB=postgres\nCOMPOSE_PROFILES=a\nOTHER=1")]);
    let compose_inputs = first.compose_inputs["web"].clone();
    assert_eq!(Vec::from_iter(&compose_inputs), ["BIND", "COMPOSE_PROFILES", "DB"]);
    let app = DeployedApp { compose_inputs, ..DeployedApp::default() };
    assert_eq!(to_do(&imported(text, &[], Some(&app)).1).len(), 3);
    let (_, emptied) = imported(text, &[(".env", "BIND=\nDB=\nCOMPOSE_PROFILES=")], Some(&app));
    assert!(to_do(&emptied).is_empty() && emptied.compose_inputs["web"].is_empty());
}

#[test]
fn an_optional_env_file_of_the_last_deploy_must_be_there_again() {
    let text = "services: { web: { image: a, env_file: [{ path: prod.env, required: false }] } }";
    let compose_inputs = deployed(text, &[("prod.env", "DEBUG=0")]).1.compose_inputs["web"].clone();
    let app = DeployedApp { compose_inputs, ..DeployedApp::default() };
    assert_eq!(to_do(&imported(text, &[], Some(&app)).1).len(), 1);
    assert!(to_do(&deployed(text, &[]).1).is_empty());
}

#[test]
fn an_unknown_script_that_depends_on_its_image_s_server_is_a_client() {
    let text = "services:\n  db: { image: postgres }\n  load: { image: postgres, command: /s/seed.sh, depends_on: [db] }";
    assert_eq!(port(&deployed(text, &[]).0, "load").1, Protocol::None);
}

#[test]
fn the_options_of_a_server_are_no_script() {
    for command in [
        "postgres -c max_connections=200",
        "-c fsync=on -c a=b",
        "/entry.sh postgres -c a=b",
        "sh -c 'exec postgres -c a=b'",
    ] {
        let (manifest, _) =
            deployed(&format!("services: {{ db: {{ image: 'postgres:17', command: \"{command}\" }} }}"), &[]);
        assert_eq!(
            (port(&manifest, "db").0, service(&manifest, "db").volumes.len()),
            (Some(5432), 1),
            "{command}"
        );
    }
}

#[test]
fn a_variable_without_a_value_is_told() {
    let text = "services:\n  a:\n    image: a\n    environment: { A: '${LEVEL}', TOKEN: '${TOKEN}', B: }\n";
    let (manifest, import) = imported(text, &[], None);
    assert!(
        service(&manifest, "a").secrets.contains_key("TOKEN") && to_do(&import).len() == 2,
        "{import:#?}"
    );
    let (manifest, import) = deployed(text, &[]);
    assert_eq!(service(&manifest, "a").env.keys().collect::<Vec<_>>(), ["A", "TOKEN"]);
    assert!(
        to_do(&import).is_empty()
            && has_note(&import, 4, "`LEVEL` is empty")
            && has_note(&import, 4, "not set")
    );
}

#[test]
fn overrides_includes_and_extended_files_are_merged() {
    let text = "include: [db/db.yaml]
services:
  web:
    extends: { file: common/base.yaml, service: base }
    command: [a]
    environment: [A=1, B=1]
    ports: ['80:80']
    user: app
";
    let own = "services:\n  web:\n    command: [b]\n    environment: { B: 2 }\n    ports: !override ['80:81']\n    user: !reset\n    tty: true";
    let files = [
        ("compose.override.yml", own),
        ("common/base.yaml", "services: { base: { image: a, volumes: ['./a.conf:/a.conf:ro'] } }"),
        ("common/a.conf", ""),
        ("db/db.yaml", "services: { db: { image: 'mysql:${V}' } }"),
        ("db/.env", "V=8"),
    ];
    let (manifest, import) = deployed(text, &files);
    let web = service(&manifest, "web");
    assert_eq!((&*web.env["A"], &*web.env["B"], &web.container.user), ("1", "2", &None));
    assert_eq!(
        (
            args(&manifest, "web"),
            web.fixed_port(),
            web.ports.values().filter(|named| named.port != 81).count()
        ),
        (vec!["b".to_owned()], Some(81), 0)
    );
    assert_eq!(web.container.mounts[0].source, "common/a.conf");
    assert!(service(&manifest, "db").image.as_ref().unwrap().reference.ends_with("mysql:8"));
    assert!(import.notes.iter().any(|note| note.lines() == "compose.override.yml:7"), "{:#?}", import.notes);
    let (manifest, _) = deployed(text, &[&files[..], &[("$COMPOSE_FILE", "compose.yaml")]].concat());
    assert_eq!(args(&manifest, "web"), ["a"]);
}

#[test]
fn an_error_in_another_file_names_that() {
    for (name, content, line) in [
        (".env", "A=1\nB='hidden", 2),
        ("compose.override.yaml", "a: 1\n\na: 2", 3),
        ("b.yaml", "include: [b.yaml]", 1),
    ] {
        let text = "include: [b.yaml]\nservices: { a: { image: a } }";
        let why = done_as("compose.yaml", text, Format::Compose, &[(name, content)], None).unwrap_err();
        assert_eq!((why.file.as_deref(), why.line), (Some(name), line), "{why}");
        assert!(!why.what.contains("hidden"));
    }
}

#[test]
fn a_service_keeps_its_port_variable() {
    let text = "services:
  proxy: { image: a, ports: ['80:80'] }
  api: { image: b, environment: { PORT: 3000 }, healthcheck: { test: 'curl localhost:$$PORT' } }
";
    let (manifest, _) = deployed(text, &[]);
    assert!(service(&manifest, "proxy").omits_port_variable);
    assert_eq!(
        (&*service(&manifest, "api").env["PORT"], port(&manifest, "api")),
        ("3000", (None, Protocol::None))
    );
}

#[test]
fn every_name_of_a_service_becomes_an_alias_and_no_value_changes() {
    let text = "services:
  web:
    image: a
    hostname: shop.example.com
    container_name: Shop
    links: ['my_db:database']
    environment:
      URL: https://shop.example.com/oauth
      DB_HOST: my_db
      OWNER: postgres:1000
      API: http://Shop:8000
  my_db: { image: b, container_name: postgres, networks: { default: { aliases: [pg.local, my-db] } } }
";
    let (manifest, _) = deployed(text, &[]);
    let (web, db) = (service(&manifest, "web"), service(&manifest, "my-db"));
    assert!(web.env.iter().all(|(name, value)| text.contains(&format!("{name}: {value}\n"))));
    assert_eq!(Vec::from_iter(&web.aliases), ["shop", "shop.example.com"]);
    assert_eq!(Vec::from_iter(&db.aliases), ["database", "my_db", "pg.local", "postgres"]);
}

#[test]
fn the_project_s_name_is_a_variable() {
    let text = "name: my_shop\nservices: { kv: { image: a, container_name: '${COMPOSE_PROJECT_NAME}_kv' } }";
    assert_eq!(Vec::from_iter(&service(&deployed(text, &[]).0, "kv").aliases), ["my_shop_kv"]);
}

#[test]
fn an_upstream_of_nginx_is_no_address() {
    let text = "services:
  proxy: { image: a, ports: ['80:80'], volumes: ['./a.conf:/a.conf:ro'] }
  web: { image: b }
  app: { image: c, container_name: my_app }
";
    let settings = "upstream web{ server unix:/s; }\nupstream app {\n server my_app:8000; }\n\
                    proxy_pass http://web; proxy_pass http://app/;";
    let (manifest, _) = deployed(text, &[("a.conf", settings)]);
    assert_eq!(["web", "app"].map(|name| port(&manifest, name).0), [None, Some(8000)]);
}

#[test]
fn an_alias_of_two_services_stops_a_deploy_if_it_is_called() {
    let text = "services:
  one: { image: a, networks: { default: { aliases: [db] } } }
  two: { image: a, networks: { default: { aliases: [db] } } }
";
    let (manifest, import) = deployed(text, &[]);
    assert!(service(&manifest, "two").aliases.is_empty() && to_do(&import).is_empty());
    let (_, import) = deployed(&format!("{text}  web: {{ image: b, environment: {{ DB_HOST: db }} }}"), &[]);
    assert!(import.notes.iter().any(|note| note.to_do && note.what.contains("`db` leads only to `one`")));
}

#[test]
fn services_listen_on_the_ports_that_others_use() {
    let text = "services:
  web: { image: a, ports: ['80:5678', '9229:9229'], depends_on: [api, worker], volumes: ['./a.conf:/a.conf:ro'] }
  worker: { image: a, environment: { A: 'http://web:5679', MAIL_HOST: smtp, MAIL_PORT: 2525 } }
  api: { image: b }
  mail: { image: c, container_name: smtp }
  php: { image: d }
  game: { image: e, ports: ['25565:25565'] }
  admin: { image: f, ports: ['127.0.0.1:81:80'] }
";
    let (manifest, _) = deployed(text, &[("a.conf", "fastcgi_pass php:9000;")]);
    let web = service(&manifest, "web");
    assert_eq!(web.ports.values().map(|named| named.port).collect::<Vec<_>>(), [5678, 5679, 9229]);
    assert_eq!(web.checks[0].kind, CheckKind::Tcp, "a debugger's port does not decide its health");
    assert_eq!(service(&manifest, "worker").env["MAIL_HOST"], "smtp");
    let tcp = |port| (port, Protocol::Tcp);
    assert_eq!(
        ["api", "mail", "php", "game", "worker"].map(|name| port(&manifest, name)),
        [(None, Protocol::None), tcp(Some(2525)), tcp(Some(9000)), tcp(Some(25565)), (None, Protocol::None)]
    );
    assert_eq!(manifest.services.values().filter(|spec| spec.public).count(), 1);
}

#[test]
fn what_an_app_can_t_do_without_stops_a_deploy() {
    for (keys, words) in [
        ("image: a, privileged: true", "privileged"),
        ("image: a, cap_add: [CHOWN, NET_ADMIN]", "NET_ADMIN"),
        ("image: a, network_mode: host", "network of its own"),
        ("image: a, volumes: ['/var/run/docker.sock:/d.sock']", "container engine"),
        ("image: a, volumes: ['own:/a'], deploy: { replicas: 2 }", "share no files"),
        ("image: a, volumes: ['./a.conf:/a.conf']", "does not exist"),
        ("image: a, volumes: ['.:/app']", "whole folder"),
        ("image: a, env_file: none.env", "is missing"),
        ("image: a, environment: ['A=${A:?}']", "is required"),
        ("image: a, environment: [a/b=c]", "`a/b`"),
        ("image: a, secrets: [none]", "has no value"),
        ("image: 'a:${TAG}'", "no image's name"),
        ("image: traefik", "proxy"),
        ("build: none", "none/Dockerfile"),
    ] {
        let text = format!(
            "services: {{ a: {{ {keys} }}, b: {{ image: b, privileged: false, volumes: ['shared:/b'] }} }}"
        );
        let (_, import) = deployed(&text, &[("index.js", "")]);
        assert!(matches!(to_do(&import)[..], [only] if only.contains(words)), "{keys}: {:#?}", import.notes);
    }
}

#[test]
fn a_script_of_clients_gets_no_port() {
    for (script, expected) in [
        ("until pg_isready -h db >/dev/null 2>&1; do sleep 1; done; A=b psql -h db", Protocol::None),
        ("for i in 1 2; do pg_dump -h db | gzip >/dump; done >/log", Protocol::None),
        ("until pg_isready -h db; do sleep 1; done; exec postgres", Protocol::Tcp),
        ("/start.sh & psql -f seed.sql; sleep infinity", Protocol::Tcp),
    ] {
        let text = format!("services: {{ a: {{ image: postgres, command: [sh, -c, '{script}'] }} }}");
        assert_eq!(service(&deployed(&text, &[]).0, "a").protocol, expected, "{script}");
    }
}

#[test]
fn redis_listens_where_its_configuration_says() {
    for (settings, expected) in [
        ("command: redis-sentinel /etc/s.conf", 26379),
        ("command: sh -c 'redis-sentinel s.conf & redis-server r.conf', expose: [6379, 26379]", 6379),
        ("command: redis-server /etc/s.conf --sentinel, expose: [5000]", 5000),
        ("command: redis-server /etc/r.conf, ports: ['7001:7001']", 7001),
        ("command: redis-server /etc/r.conf, expose: [16379, 6379]", 6379),
        ("expose: [6380]", 6379),
        ("entrypoint: /start.sh, ports: ['26379:26379']", 26379),
        ("tmpfs: /data", 6379),
    ] {
        let (manifest, _) = deployed(&format!("services: {{ r: {{ image: redis, {settings} }} }}"), &[]);
        assert_eq!(port(&manifest, "r").0, Some(expected), "{settings}");
        assert!(service(&manifest, "r").has_service_address(), "{settings}");
    }
}

#[test]
fn a_port_on_a_private_address_is_not_public() {
    for (address, is_public) in [
        ("100.101.2.3", false),
        ("192.168.1.5", false),
        ("[fd7a::1]", false),
        ("[::ffff:192.168.1.5]", false),
        ("0.0.0.0", true),
        ("203.0.113.7", true),
    ] {
        let (manifest, _) =
            deployed(&format!("services: {{ a: {{ image: a, ports: ['{address}:8080:80'] }} }}"), &[]);
        assert_eq!(service(&manifest, "a").public, is_public, "{address}");
    }
}

#[test]
fn a_built_database_is_known_through_arguments_and_stages() {
    for dockerfile in ["ARG V=17\nFROM postgres:${V}", "ARG V=\"17\"\nFROM postgres:$V AS base\nFROM base"] {
        for (build, expected) in
            [(".", "/var/lib/postgresql/data"), ("{ context: ., args: { V: 18 } }", "/var/lib/postgresql")]
        {
            let (manifest, _) =
                deployed(&format!("services: {{ db: {{ build: {build} }} }}"), &[("Dockerfile", dockerfile)]);
            assert_eq!(service(&manifest, "db").volumes[0].path_in_container(), expected, "{dockerfile}");
        }
    }
}

#[test]
fn a_built_database_gets_volumes_where_its_dockerfile_keeps_data() {
    for (dockerfile, build, expected) in [
        ("FROM postgres:17 AS db\nFROM python:3", "{ target: db }", "/var/lib/postgresql/data"),
        ("FROM python:3 AS app\nFROM postgres:17", "{ target: app }", ""),
        ("FROM postgres:17\nARG D=/pg\nENV A=b PGDATA=$D/data", ".", "/pg/data"),
        ("FROM postgres:17\nENV PGDATA /pg/data\nVOLUME [\"/pg\"]", ".", "/pg"),
        ("FROM postgres:17\nCMD [\"postgres\", \"-D\", \"/d\"]", ".", "/d"),
        ("FROM redis\nWORKDIR /var/lib\nWORKDIR redis", ".", "/var/lib/redis"),
        ("FROM redis\nCOPY r.conf /etc/\nCMD redis-server /etc/r.conf", ".", "/srv/r"),
        ("FROM redis\nCMD redis-server --dir /r", ".", "/r"),
        ("FROM mariadb\nVOLUME /binlog", ".", "/var/lib/mysql /binlog"),
    ] {
        let files = [("Dockerfile", dockerfile), ("r.conf", "# dir /old\ndir \"/srv/r\"\n")];
        let (manifest, _) = deployed(&format!("services: {{ db: {{ build: {build} }} }}"), &files);
        let paths = service(&manifest, "db").volumes.iter().map(atoll_model::Volume::path_in_container);
        assert_eq!(Vec::from_iter(paths).join(" "), expected, "{dockerfile}");
    }
    for (dockerfile, note) in [
        ("FROM postgres:17\nENV PGDATA=/pg/$PG_MAJOR", "lost at each restart"),
        ("FROM redis\nCMD redis-server --dir /tmp", "lost at each restart"),
        ("FROM python:3\nVOLUME /uploads", "`VOLUME /uploads` is emptied"),
    ] {
        let (manifest, import) = deployed("services: { a: { build: . } }", &[("Dockerfile", dockerfile)]);
        assert!(service(&manifest, "a").volumes.is_empty() && has_note(&import, 1, note), "{dockerfile}");
    }
}

#[test]
fn a_public_service_speaks_http_until_its_successor_serves() {
    let before = DeployedApp {
        has_revisions: true,
        public_ports: [("app".to_owned(), 8000)].into(),
        ..DeployedApp::default()
    };
    for (app, expected) in [
        ("", (Some(8000), Protocol::Http)),
        ("expose: [8000]", (Some(8000), Protocol::Http)),
        ("expose: [9001]", (Some(9001), Protocol::Tcp)),
    ] {
        let text =
            format!("services: {{ proxy: {{ image: b, ports: ['80:80'] }}, app: {{ image: a, {app} }} }}");
        let (manifest, _) = imported(&text, &[], Some(&before));
        assert_eq!((port(&manifest, "app"), service(&manifest, "app").public), (expected, false), "{app}");
    }
}

#[test]
fn a_udp_service_need_not_bind_all_of_its_ports() {
    let (manifest, _) = deployed("services: { sip: { image: a, expose: [5060/udp, 10000/udp] } }", &[]);
    assert_eq!(port(&manifest, "sip"), (Some(5060), Protocol::Udp));
    assert!(service(&manifest, "sip").ports.is_empty());
}

#[test]
fn edges_cache_nothing() {
    let (manifest, _) = deployed("services: { a: { image: a, ports: [80] } }", &[]);
    assert!(manifest.hosts[0].cache[0].off);
}

#[test]
fn a_published_service_can_be_primary() {
    let text = "services: { a: { image: a, ports: [80], x-atoll-primary: true }, b: { image: b, x-atoll-primary: true } }";
    let (manifest, import) = deployed(text, &[]);
    assert!(
        service(&manifest, "a").primary
            && to_do(&import) == ["`x-atoll-primary` needs a published HTTP port"]
    );
}

#[test]
fn a_built_sentinel_is_known_by_its_dockerfile() {
    let dockerfile = "FROM redis:8\nCMD [\"sh\", \"-c\", \"exec redis-server /s.conf --sentinel\"]";
    let (manifest, _) = deployed("services: { s: { build: . } }", &[("Dockerfile", dockerfile)]);
    assert_eq!(port(&manifest, "s").0, Some(26379));
    assert_eq!(service(&manifest, "s").labels["role"], "sentinel");
}

#[test]
fn services_meet_as_under_compose() {
    let text = "services:
  web: { image: a, hostname: front, depends_on: [php, api], environment: { a.b: c, BACKEND: 'http://api:81' } }
  php: { image: b, ports: ['9000:9000'] }
  api: { image: c, ports: ['81:81'] }
";
    let (manifest, _) = deployed(text, &[]);
    let [web, php, api] = ["web", "php", "api"].map(|name| service(&manifest, name));
    assert_eq!((web.hostname.as_deref(), &*web.env["a.b"], web.calls.len()), (Some("front"), "c", 0));
    assert_eq!(
        Vec::from_iter(php.ports.values().map(|named| (named.port, named.protocol.as_str()))),
        [(9000, "tcp")]
    );
    assert!(php.public && php.network_identity && api.ports.len() == 1);
}
