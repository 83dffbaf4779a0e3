//! Compose files with containers, as they are imported and as they are deployed directly.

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
fn no_secret_is_in_the_manifest_or_a_note() {
    for mode in [None, Some(&DeployedApp::default())] {
        let (_, import) = imported(STACK, BESIDE, mode);
        let values: Vec<&str> = import.secrets.values.values().map(String::as_str).collect();
        assert_eq!(values, ["from-dotenv", "from $a file", "spelled-out"]);
        assert!(values.iter().all(|value| !format!("{import:?}").contains(value)), "{import:#?}");
    }
    let (manifest, import) = imported(STACK, BESIDE, None);
    let url = service(&manifest, "web").templates["DATABASE_URL"].to_string();
    assert_eq!(url, "postgres://app:${secret:DB_PASSWORD}@shop-db/app");
    assert!(has_note(&import, 9, "atoll secrets set DB_PASSWORD --app folder"), "{:#?}", import.notes);
    let line = r#"exec docker-entrypoint.sh --port 6380 --requirepass "$${SECRET_REDIS_URL_PASSWORD}""#;
    assert_eq!(args(&manifest, "cache"), ["sh", "-c", line]);
}

#[test]
fn a_secret_in_a_command_reaches_the_program_unchanged() {
    let password = "it's \"a\" $HOME *";
    for (command, printed) in [
        ("entrypoint: [printf, '%s', 'a b=${PASSWORD}']", format!("a b={password}")),
        (r#"command: [sh, -c, "printf %s $PASSWORD'-$PASSWORD'\"-$PASSWORD\""]"#, [password; 3].join("-")),
    ] {
        let (manifest, _) =
            deployed(&format!("services: {{ a: {{ image: a, {command} }} }}"), &[("$PASSWORD", password)]);
        let spec = service(&manifest, "a");
        let words: Vec<String> =
            spec.run.iter().chain(&args(&manifest, "a")).map(|word| word.replace("$$", "$")).collect();
        let env = spec.secrets.keys().map(|name| (name, password));
        let output = std::process::Command::new(&words[0]).args(&words[1..]).envs(env).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), printed);
    }
    let (_, import) = deployed("services: { a: { image: a, command: --password hidden } }", &[]);
    assert!(to_do(&import)[0].contains("has a secret") && !import.manifest.contains("hidden"));
}

#[test]
fn passwords_in_the_forms_of_common_clients_are_secrets() {
    for setting in [
        "environment: { DSN: 'user:hidden@tcp(db:3306)/x' }",
        "environment: { NEO4J_AUTH: neo4j/hidden }",
        "healthcheck: { test: [CMD, redis-cli, -a, hidden, ping] }",
        "command: sh -c 'mysqldump -P3306 -uroot -phidden x'",
    ] {
        let (_, import) = deployed(&format!("services: {{ a: {{ image: a, {setting} }} }}"), &[]);
        assert!(!import.manifest.contains("hidden") && to_do(&import).is_empty(), "{}", import.manifest);
    }
}

#[test]
fn a_deploy_without_dotenv_keeps_the_app_s_secret() {
    let app = DeployedApp { secrets: ["DB_PASSWORD".to_owned()].into(), ..DeployedApp::default() };
    let (manifest, import) = imported(STACK, &BESIDE[..3], Some(&app));
    assert!(!import.secrets.values.contains_key("DB_PASSWORD") && has_note(&import, 18, "keeps its value"));
    assert_eq!(service(&manifest, "shop-db").secrets["POSTGRES_PASSWORD"].secret.as_str(), "DB_PASSWORD");
}

#[test]
fn a_variable_that_fills_a_password_names_its_secret() {
    for setting in ["POSTGRES_PASSWORD: '${PG_PW:-postgres}'", "URL: 'postgres://a:${PG_PW:-postgres}@db/a'"]
    {
        let text = format!("services: {{ a: {{ image: a, environment: {{ {setting} }} }} }}");
        let (before, first) = deployed(&text, &[(".env", "PG_PW=real")]);
        assert_eq!(first.secrets.values, [("PG_PW".to_owned(), "real".to_owned())].into());
        let app =
            DeployedApp { secrets: first.secrets.values.into_keys().collect(), ..DeployedApp::default() };
        let (after, second) = imported(&text, &[], Some(&app));
        assert!(
            second.secrets.values.is_empty() && service(&after, "a") == service(&before, "a"),
            "{second:?}"
        );
    }
}

#[test]
fn a_variable_that_is_secret_once_is_secret_everywhere() {
    let text = "services:
  a: { image: a, environment: { CONFIG: '{\"a\":\"${PW}\"}', DSN: 'root:${PW}@tcp(my_db:3306)/a' } }
  my_db: { image: b, environment: { ROOT_PASSWORD: '${PW}' } }";
    let (_, import) = deployed(text, &[(".env", "PW=hidden")]);
    assert!(
        !import.manifest.contains("hidden") && import.manifest.contains("@tcp(my-db:3306)"),
        "{}",
        import.manifest
    );
}

#[test]
fn secrets_that_lack_a_variable_are_known() {
    let text = "services:
  a:
    image: a
    environment:
      APP_KEY: base64:${KEY}
      ENC_KEY: ${SET}-${ENC:-dev}
      DATABASE_URL: ${DATABASE_URL:-postgres://u:one@localhost/a}
      AMQP_URL: amqp://u:two@${HOST:-localhost}/
      TOKEN: a-${SET}";
    let (_, import) = deployed(text, &[(".env", "SET=b")]);
    let lacking = Vec::from_iter(
        import.secrets.unset_variables.iter().map(|(secret, variable)| format!("{secret} {variable}")),
    );
    assert_eq!(lacking, ["app-key KEY", "database-url-password DATABASE_URL", "enc-key ENC"]);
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
fn a_service_knows_who_runs_the_migration_that_it_awaits() {
    let waiter = "{ image: a, command: serve, depends_on: { migrate: { condition: service_completed_successfully } } }";
    let text = format!("services:\n  web: {waiter}\n  api: {waiter}\n  migrate: {{ image: a, command: up }}");
    assert_eq!(deployed(&text, &[]).1.awaited_commands, [("api".to_owned(), "web".to_owned())].into());
}

#[test]
fn a_sole_database_starts_first_and_its_scripts_are_clients() {
    let text = "services:\n  db: { image: 'postgres:17' }\n  migration-worker: { image: a }\n  \
                dump: { image: 'postgres:17', command: [bash, /job.sh], volumes: ['./job.sh:/job.sh:ro'] }";
    let (manifest, import) = deployed(text, &[("job.sh", "set -e\npg_dump -h db | upload")]);
    assert_eq!((port(&manifest, "dump").1, import.start_first), (Protocol::None, vec!["db".to_owned()]));
    assert!(service(&manifest, "migration-worker").schedule.is_none());
    let (manifest, import) =
        deployed(text, &[("job.sh", "pg_isready -h db\npg_basebackup -h db\nexec postgres")]);
    assert_eq!((port(&manifest, "dump").1, import.start_first.len()), (Protocol::Tcp, 0));
}

#[test]
fn a_secret_file_sets_no_variable() {
    let text = "services: { web: { image: a, secrets: [KEY], environment: { JWT_SECRET_V2: abc } } }\n\
                secrets: { KEY: { file: key } }";
    let (manifest, import) = deployed(text, &[("key", "value")]);
    assert_eq!(Vec::from_iter(&service(&manifest, "web").mounted_secrets), ["KEY"]);
    assert!(!import.manifest.contains("abc"));
}

#[test]
fn two_spellings_of_a_folder_are_one_volume() {
    let text = "services:\n  app: { image: a, expose: [80], volumes: ['./data:/data'] }\n  \
                web: { image: a, expose: [80], volumes: ['/project/data:/srv'] }";
    let (manifest, _) = deployed(text, &[]);
    assert_eq!(service(&manifest, "web").shared_volumes[0].from.as_str(), "app");
}

#[test]
fn a_secret_never_passes_to_other_services() {
    let mut app = DeployedApp { has_revisions: true, ..DeployedApp::default() };
    // Returns the name of each service's secret.
    let mut deploy = |keys: &[(&str, &str)]| {
        let entry = |(name, key): &(&str, &str)| {
            format!("  {name}: {{ image: a, environment: {{ API_KEY: {key} }} }}\n")
        };
        let (manifest, import) =
            imported(&format!("services:\n{}", String::from_iter(keys.iter().map(entry))), &[], Some(&app));
        app.secrets.extend(import.secrets.values.keys().cloned());
        app.secret_users.clear();
        let names = keys.iter().map(|(name, key)| {
            let secret = service(&manifest, name).secrets["API_KEY"].secret.to_string();
            assert_eq!(import.secrets.values[&secret], *key);
            app.secret_users.entry(secret.clone()).or_default().insert((*name).to_owned());
            secret
        });
        Vec::from_iter(names).join(" ")
    };
    assert_eq!(deploy(&[("pay", "one")]), "api-key");
    assert_eq!(deploy(&[("ads", "two"), ("pay", "one")]), "ads-api-key api-key");
    assert_eq!(deploy(&[("pay", "three"), ("ads", "four")]), "api-key ads-api-key");
    assert_eq!(deploy(&[("ads", "four"), ("mail", "five")]), "ads-api-key mail-api-key");
    assert_eq!(deploy(&[("ads", "six"), ("mail", "six")]), "ads-api-key ads-api-key");
    assert_eq!(deploy(&[("ads", "seven"), ("mail", "six")]), "ads-api-key-2 mail-api-key");
    assert_eq!(deploy(&[("ads", "seven"), ("mail", "six")]), "ads-api-key-2 mail-api-key");

    // Without a deployed app, the names don't depend on the order either.
    let text = "services: { pay: { image: a, environment: [API_KEY=one] }, ads: { image: a, environment: [API_KEY=two] } }";
    let (manifest, _) = imported(text, &[], None);
    assert_eq!(service(&manifest, "pay").secrets["API_KEY"].secret.as_str(), "pay-api-key");
}

#[test]
fn a_database_keeps_the_volume_of_its_image() {
    for (settings, expected) in [
        ("image: 'postgres:17'", "/var/lib/postgresql/data"),
        (
            "image: 'postgres:17-alpine', volumes: ['./pg:/var/lib/postgresql']",
            "/var/lib/postgresql /var/lib/postgresql/data",
        ),
        ("image: 'pgvector/pgvector:pg18'", "/var/lib/postgresql"),
        ("image: postgres, volumes: ['./pg:/var/lib/postgresql/data']", "/var/lib/postgresql/data"),
        ("image: 'postgres:17', environment: { PGDATA: /pg }, volumes: ['./pg:/pg']", "/pg"),
        ("image: 'postgres:17', command: psql", ""),
        ("image: mariadb, tmpfs: /var/lib/mysql", ""),
        ("image: 'postgres:17', environment: { PGDATA: /pg/ }", "/pg"),
        ("image: redis", ""),
        ("image: 'postgres@sha256:00'", ""),
    ] {
        let (manifest, import) = deployed(&format!("services: {{ db: {{ {settings} }} }}"), &[]);
        let paths = service(&manifest, "db").volumes.iter().map(atoll_model::Volume::path_in_container);
        assert_eq!(Vec::from_iter(paths).join(" "), expected, "{settings}");
        assert_eq!(
            has_note(&import, 1, "lost at each restart"),
            settings == "image: redis" || settings.contains('@')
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
    assert_eq!(service(&manifest, "worker").env["MAIL_HOST"], "mail");
    let tcp = |port| (port, Protocol::Tcp);
    assert_eq!(
        ["api", "mail", "php", "game", "worker"].map(|name| port(&manifest, name)),
        [(None, Protocol::None), tcp(Some(2525)), tcp(Some(9000)), tcp(Some(25565)), (None, Protocol::None)]
    );
    assert_eq!(manifest.services.values().filter(|spec| spec.public).count(), 1);
}

#[test]
fn a_migration_with_an_image_of_its_own_is_a_release_command() {
    let text = "services:
  web: { image: a, depends_on: { schema: { condition: service_completed_successfully } } }
  schema: { image: flyway/flyway, command: migrate, depends_on: [db] }
  db: { image: mysql }
";
    let (manifest, import) = deployed(text, &[]);
    let schema = service(&manifest, "schema");
    assert!(schema.schedule.is_some() && schema.release_after.len() == 1 && to_do(&import).is_empty());
    assert_eq!(
        (&schema.release_command, &args(&manifest, "schema")),
        (&vec!["migrate".to_owned()], &schema.release_command)
    );
}

#[test]
fn one_off_services_keep_their_order() {
    let text = "services:
  web: { image: a, command: serve, depends_on: { migrate: { condition: service_completed_successfully } } }
  worker: { image: a, command: work }
  migrate: { image: a, command: migrate, depends_on: [the_db] }
  seed: { image: a, command: seed, depends_on: [web] }
  the_db: { image: mysql }
";
    let (manifest, import) = deployed(text, &[]);
    let order = manifest.services.iter().map(|(name, spec)| {
        let after = Vec::from_iter(spec.release_after.iter().map(ToString::to_string));
        format!("{name}:{}:{}", spec.release_command.concat(), after.concat())
    });
    assert_eq!(
        Vec::from_iter(order),
        ["migrate:migrate:the-db", "the-db::", "web::migrate", "worker:seed:web"]
    );
    assert!(to_do(&import).is_empty());
    assert_eq!(import.awaited_commands["worker"], "migrate");
}

#[test]
fn what_a_service_calls_goes_first_with_it() {
    let text = "services:
  web: { image: a, command: serve, environment: { API: 'http://find:9000', LATE: 'http://late' } }
  find: { image: b }
  late: { image: b, depends_on: { seed: { condition: service_completed_successfully } } }
  seed: { image: a, command: seed, hostname: seeder, depends_on: [web] }
  worker: { image: a, command: work, environment: { DB: replica } }
";
    let (manifest, import) = deployed(text, &[]);
    assert!(import.notes.iter().any(|note| note.what.ends_with("`worker`, so it also gets DB")));
    let after = service(&manifest, "worker").release_after.iter().map(ToString::to_string);
    assert_eq!(Vec::from_iter(after), ["find", "web"]);
    assert!(to_do(&import).is_empty());
}

#[test]
fn a_database_s_volume_follows_its_command() {
    for (image, command) in
        [("mariadb", "mariadbd --datadir=/d"), ("mongo", "--dbpath /d"), ("postgres:17", "-D /d/")]
    {
        let (manifest, _) =
            deployed(&format!("services: {{ db: {{ image: '{image}', command: '{command}' }} }}"), &[]);
        let paths = service(&manifest, "db").volumes.iter().map(|volume| volume.path.as_deref());
        assert_eq!(Vec::from_iter(paths), [Some("/d")], "{image}");
    }
}

#[test]
fn compose_s_secrets_keep_their_paths() {
    let text = "services:
  db: { image: postgres, secrets: [db_pw, db-key], environment: { A_FILE: /run/secrets/db_pw, B_FILE: /run/secrets/db-key } }
secrets: { db_pw: { file: pw.txt }, db-key: { environment: KEY } }
";
    let (manifest, import) = deployed(text, &[("pw.txt", "one\n"), ("$KEY", "two")]);
    let db = service(&manifest, "db");
    assert!(
        db.secrets["db_pw"].file && db.secrets["db-key"].file && db.env["A_FILE"] == "/run/secrets/db_pw"
    );
    assert_eq!(import.secrets.values.values().collect::<Vec<_>>(), ["two", "one\n"]);
}

#[test]
fn a_volume_stays_when_the_local_folder_gets_files() {
    let text = "services: { a: { image: a, volumes: ['./config:/config'] } }";
    let counts = |files, app| {
        let (manifest, _) = imported(text, files, Some(app));
        (service(&manifest, "a").volumes.len(), service(&manifest, "a").container.mounts.len())
    };
    let (new, files) = (DeployedApp::default(), [("config/a", "")]);
    let old = DeployedApp {
        volumes: [(
            ("a".to_owned(), "/config".to_owned()),
            DeployedVolume { name: "config".to_owned(), source: None },
        )]
        .into(),
        ..DeployedApp::default()
    };
    assert_eq!([counts(&[], &new), counts(&files, &new), counts(&files, &old)], [(1, 0), (0, 1), (1, 0)]);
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
fn a_shared_volume_gets_one_owner_and_keeps_it() {
    let text = "services:
  admin: { image: a, volumes: ['media:/m:ro'], deploy: { replicas: 2 } }
  cron: { image: a, volumes: ['./data:/other', 'media:/m'], depends_on: [web] }
  web: { image: a, volumes: ['./data:/data', 'media:/media'] }";
    let with_data = DeployedApp { volume_owners: ["cron".to_owned()].into(), ..DeployedApp::default() };
    for (app, owner, other) in [(DeployedApp::default(), "web", "cron"), (with_data, "cron", "web")] {
        let (manifest, import) = imported(text, &[], Some(&app));
        assert!(to_do(&import).is_empty() && service(&manifest, "admin").shared_volumes[0].read_only);
        for spec in [other, "admin"].map(|name| service(&manifest, name)) {
            assert_eq!(
                (spec.shared_volumes[0].from.as_str(), spec.volume_owner_fault(service(&manifest, owner))),
                (owner, None)
            );
        }
    }
    let (_, import) = deployed(&text.replace("'./data:/other', ", "'./data:/other', 'own:/own', "), &[]);
    for note in ["starts before `web`", "must keep running"] {
        assert!(import.notes.iter().any(|one| one.what.contains(note)), "{:#?}", import.notes);
    }
    let (_, import) = deployed(&text.replace("'./data:/other'", "'own:/other'"), &[]);
    assert!(to_do(&import)[0].contains("share no files"));
    let text = "services:
  a: { image: a, volumes: ['a:/a'] }
  b: { image: a, volumes: ['b:/b'] }
  backup: { image: a, volumes: ['a:/a', 'b:/b'] }";
    let app = DeployedApp { volume_owners: ["a", "b"].map(str::to_owned).into(), ..DeployedApp::default() };
    assert!(to_do(&imported(text, &[], Some(&app)).1)[0].contains("`a` and `b` have their data"));
}

#[test]
fn volumes_with_alike_names_keep_their_data_in_any_order() {
    let names = |mounts: &[&str], deployed: &[(&str, &str)]| {
        let volumes = deployed.iter().map(|(path, name)| {
            (("a".to_owned(), (*path).to_owned()), DeployedVolume { name: (*name).to_owned(), source: None })
        });
        let app = DeployedApp { volumes: volumes.collect(), ..DeployedApp::default() };
        let (manifest, _) =
            imported(&format!("services: {{ a: {{ image: a, volumes: {mounts:?} }} }}"), &[], Some(&app));
        let volumes = service(&manifest, "a").volumes.iter();
        let mut names =
            Vec::from_iter(volumes.map(|volume| format!("{}={}", volume.path_in_container(), volume.name)));
        names.sort();
        names.join(" ")
    };
    let (named, bind) = ("data:/db", "./storage:/data");
    for mounts in [[named, bind], [bind, named]] {
        assert_eq!(names(&mounts, &[]), "/data=data-2 /db=data");
        assert_eq!(names(&mounts, &[("/db", "data")]), "/data=data-2 /db=data");
        assert_eq!(names(&mounts, &[("/data", "data")]), "/data=data /db=data-2");
    }
    assert_eq!(names(&[named], &[("/data", "data"), ("/db", "data-2")]), "/db=data-2");
    assert_eq!(names(&[named], &[("/db", "other")]), "/db=data");
    assert_eq!(names(&[bind], &[("/db", "data")]), "/data=data-2");
}

#[test]
fn data_follows_its_source_and_else_its_path() {
    let names = |deploys: &[&str]| {
        let mut app = DeployedApp::default();
        for mounts in deploys {
            let text = format!("services: {{ a: {{ image: a, volumes: [{mounts}] }} }}");
            let (manifest, import) = imported(&text, &[], Some(&app));
            assert!(to_do(&import).is_empty(), "{:#?}", import.notes);
            let volumes = service(&manifest, "a").volumes.iter().map(|volume| {
                let name = volume.name.to_string();
                let source = import.volume_sources.get(&("a".to_owned(), name.clone())).cloned();
                (("a".to_owned(), volume.path_in_container()), DeployedVolume { name, source })
            });
            app.volumes = volumes.collect();
            let is_renamed = import.notes.iter().any(|note| note.what.contains("as if that was renamed"));
            assert_eq!(is_renamed, *mounts == "./other:/y", "{deploys:?}");
        }
        Vec::from_iter(app.volumes.iter().map(|((_, path), volume)| format!("{path}={}", volume.name)))
            .join(" ")
    };
    for (deploys, expected) in [
        (&["my_data:/a, My.Data:/c"][..], "/a=my-data-2 /c=my-data"),
        (&["my_data:/a, My.Data:/c", "My.Data:/a, my_data:/c"], "/a=my-data /c=my-data-2"),
        (&["my_data:/a", "My.Data:/c"], "/c=my-data-2"),
        (&["./data:/x", "./data:/y, ./logs:/x"], "/x=x-2 /y=x"),
        (&["./data:/x", "./data:/y", "./other:/y"], "/y=x"),
        (&["data:/x", "./data:/x"], "/x=x"),
        (&["data:/private", "./uploads:/data"], "/data=data-2"),
        (&["data:/x, ./data:/y"], "/x=data /y=y"),
    ] {
        assert_eq!(names(deploys), expected, "{deploys:?}");
    }
}

#[test]
fn a_folder_and_a_volume_with_its_name_are_not_shared() {
    let text = "services:
  a: { image: a, volumes: ['data:/data'] }
  b: { image: a, volumes: ['./data:/data'] }";
    let (manifest, import) = deployed(text, &[]);
    assert!(to_do(&import).is_empty() && manifest.services.values().all(|spec| spec.volumes.len() == 1));
}

#[test]
fn services_with_alike_names_cannot_get_each_other_s_data() {
    let text = "services:
  my_db: { image: a, volumes: ['/data'] }
  my-db: { image: a, volumes: ['/data'] }";
    for (owners, is_refused) in [(&[][..], true), (&["my-db"], true), (&["my-db", "my-db-2"], false)] {
        let volume_owners = owners.iter().map(|name| (*name).to_owned()).collect();
        let (_, import) = imported(text, &[], Some(&DeployedApp { volume_owners, ..DeployedApp::default() }));
        let note = import.notes.iter().find(|note| note.what.contains("each other's data"));
        assert_eq!(note.map(|note| note.to_do), Some(is_refused), "{owners:?}");
    }
    assert!(to_do(&deployed(&text.replacen(", volumes: ['/data']", "", 1), &[]).1).is_empty());
}

#[test]
fn volumes_with_one_name_are_shared_and_a_database_s_tools_get_no_port() {
    let text = "services:
  db: { image: postgres, volumes: ['a:/data'], command: sh -c 'sleep 5 && postgres' }
  tools: { image: postgres, volumes: ['b:/data'], entrypoint: [sleep, infinity] }
volumes: { a: { name: same }, b: { name: same } }";
    let (manifest, _) = deployed(text, &[]);
    let (db, tools) = (service(&manifest, "db"), service(&manifest, "tools"));
    assert_eq!((db.protocol, tools.protocol), (Protocol::Tcp, Protocol::None));
    assert_eq!(tools.shared_volumes[0].from.as_str(), "db");
    assert_eq!(tools.release.strategy, atoll_model::release::Strategy::Immediate);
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
