//! `atoll deploy -f compose.yaml`, with images that podman builds, and with stock images.

use atoll_testkit::containers::{Engine, write_image};
use atoll_testkit::{CliOutput, Platform, require};
use std::fs;

const COMPOSE: &str = r#"name: stack
x-app: &app
  build: { context: ., dockerfile: docker/Dockerfile, target: app, args: [GREETING=hello] }
  environment:
    DATABASE_URL: http://app:${DB_PASSWORD}@the_db:5432
services:
  web:
    <<: *app
    command: /web
    ports: ["80:8000"]
    volumes: [./motd:/www/motd:ro]
    depends_on: { migrate: { condition: service_completed_successfully } }
  migrate:
    <<: *app
    command: /call cgi-bin/migrate
    depends_on: [the_db]
  the_db:
    build: { context: ., dockerfile: docker/Dockerfile, target: app, args: [GREETING=hello] }
    command: /db
    volumes: [./data:/data]
    ulimits: { nofile: 100 }
  seed:
    build: { context: ., dockerfile: docker/Dockerfile, target: app, args: [GREETING=hello] }
    command: /call cgi-bin/seed
    environment: { DATABASE_URL: "http://the_db:5432" }
    depends_on: [the_db]
"#;
const DOCKERFILE: &str = "FROM scratch AS app\nCOPY busybox /bin/busybox\nCOPY busybox /bin/sh\nCOPY root /\n\
                          ARG GREETING\nENV GREETING=$GREETING\nFROM scratch\nCOPY motd /\n";
const PROGRAMS: [(&str, &str); 6] = [
    ("db", "#!/bin/sh\nexec busybox httpd -f -p 5432 -h /store\n"),
    (
        "store/cgi-bin/migrate",
        "#!/bin/sh\necho migrated >> /data/log\nprintf 'content-type: text/plain\\r\\n\\r\\n'\n",
    ),
    (
        "store/cgi-bin/seed",
        "#!/bin/sh\necho seeded >> /data/log\nprintf 'content-type: text/plain\\r\\n\\r\\n'\n",
    ),
    (
        "store/cgi-bin/log",
        "#!/bin/sh\nprintf 'content-type: text/plain\\r\\n\\r\\n'\nbusybox sort /data/log\n",
    ),
    ("call", "#!/bin/sh\nexec busybox wget -q -O - \"$DATABASE_URL/$1\"\n"),
    (
        "web",
        "#!/bin/sh\nset -e\necho \"$GREETING $DATABASE_URL\" > /www/state\n/call cgi-bin/log >> /www/state\n\
         exec busybox httpd -f -p 8000 -h /www\n",
    ),
];

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn a_compose_file_is_deployed_as_it_is() {
    require!("basics", "root", "containers", "busybox");
    // This engine has the driver `overlay`. With `vfs`, containers of two services can't be created at the same time.
    let Some(engine) = Engine::with_stock_images() else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    let folder = platform.scratch("stack");
    let write = |name: &str, text: &str| fs::write(folder.join(name), text).unwrap();
    write_image(&folder, &PROGRAMS);
    fs::create_dir(folder.join("docker")).unwrap();
    write("docker/Dockerfile", DOCKERFILE);
    write("compose.yaml", COMPOSE);
    write("motd", "mounted");
    write(".env", "DB_PASSWORD=first-value");
    let run = |action: &str| {
        let mut command = platform.atoll().command();
        engine.lend(&mut command);
        CliOutput::from(command.current_dir(&folder).args([action, "-f", "compose.yaml"]).output().unwrap())
    };
    let served = |path: &str| platform.curl(&platform.edges()[0], "stack", path).run().text();
    let secrets = || platform.atoll().run(&["secrets", "list", "--app", "stack"]).expect_code(0).stdout;

    write("compose.override.yaml", "services: { web: { privileged: true } }");
    let refused = run("deploy").expect_code(2).stderr;
    assert!(refused.contains("compose.override.yaml:1: services.web.privileged"), "{refused}");
    fs::remove_file(folder.join("compose.override.yaml")).unwrap();
    let planned = run("plan").expect_code(0);
    assert!(
        planned.stdout.contains("DB_PASSWORD") && !format!("{planned:?}").contains("first-value"),
        "{planned:?}"
    );
    assert!(!secrets().contains("DB_PASSWORD"), "neither a refusal nor a plan sets a secret");

    let said = run("deploy").expect_code(0).stderr;
    assert!(said.contains("services.the_db.ulimits") && !said.contains("first-value"), "{said}");
    assert_eq!(said.matches("  building,").count(), 1, "{said}");
    assert_eq!(served("/state"), "hello http://app:first-value@the_db:5432\nmigrated\nseeded\n");
    assert_eq!(served("/motd"), "mounted");
    let stored = platform.atoll().run(&["revisions", "stack", "-o", "json"]).expect_code(0).stdout;
    assert!(!stored.contains("first-value"), "{stored}");
    let refused = platform.atoll().run(&["rollback", "stack"]);
    assert!(refused.stderr.contains("no earlier deploy"), "the database alone is none: {refused:?}");

    // Only the secret differs, so the deploy must carry out its restart. As under Compose, the one-offs run again.
    write(".env", "DB_PASSWORD=second-value");
    let _changed = run("deploy").expect_code(0);
    assert_eq!(
        served("/state"),
        "hello http://app:second-value@the_db:5432\nmigrated\nmigrated\nseeded\nseeded\n"
    );
    fs::remove_file(folder.join(".env")).unwrap();
    let said = run("deploy").expect_code(0).stderr;
    assert!(said.contains("keeps its value") && said.contains("stack/web  unchanged"), "{said}");

    // A new dependency starts first, and must not bring the new secret to a revision whose migration then fails.
    write(".env", "DB_PASSWORD=third-value");
    let cache = "  cache: { image: 'redis:8' }\n";
    write("compose.yaml", &(COMPOSE.replace("cgi-bin/migrate", "cgi-bin/absent") + cache));
    let _failed = run("deploy").expect_code(3);
    assert!(served("/state").contains("second-value"));
    write("compose.yaml", &format!("{COMPOSE}{cache}"));
    let _changed = run("deploy").expect_code(0);
    assert!(served("/state").contains("third-value"));
    let _deleted = platform.atoll().run(&["delete", "stack"]).expect_code(0);
}

const ALIKE_VOLUMES: &str = "name: notes
services:
  db: { build: ., command: /main, volumes: [./storage:/data] }
";

#[test]
fn volumes_with_alike_names_keep_their_data_after_a_delete() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::start() else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    let folder = platform.scratch("notes");
    write_image(&folder, &[("main", "#!/bin/sh\ntrap exit TERM\nbusybox sleep 600 & wait\n")]);
    let run = |words: &[&str], code| {
        let mut command = platform.atoll().command();
        engine.lend(&mut command);
        CliOutput::from(command.current_dir(&folder).args(words).output().unwrap()).expect_code(code)
    };
    let deploy = |text: &str| {
        fs::write(folder.join("compose.yaml"), text).unwrap();
        run(&["deploy", "-f", "compose.yaml"], 0)
    };
    let both = ALIKE_VOLUMES.replace("[./", "[data:/db, ./");
    let _first = deploy(ALIKE_VOLUMES);
    let _written = run(&["exec", "notes/db", "--", "sh", "-c", "echo first > /data/note"], 0);
    let _second = deploy(&both);

    // An import knows nothing of the app, and gives the plain name to the named volume.
    let _imported = run(&["import", "compose.yaml"], 0);
    let refusal = "the volume `data-2` at /data, where it had the data of `data`";
    assert!(run(&["deploy"], 1).stderr.contains(refusal));
    let _deleted = run(&["delete", "notes", "--yes"], 0);
    assert!(run(&["deploy"], 1).stderr.contains(refusal));
    let _third = deploy(&both.replace(":/data", ":/moved"));
    assert_eq!(run(&["exec", "notes/db", "--", "busybox", "cat", "/moved/note"], 0).stdout, "first\n");

    let with_secret = ALIKE_VOLUMES.replace("build:", "environment: { TOKEN: new }, build:");
    fs::write(folder.join("compose.yaml"), with_secret.replace("./storage:", "other:")).unwrap();
    let refusal = run(&["deploy", "-f", "compose.yaml"], 1).stderr;
    assert!(refusal.contains("its volumes `data-2` and `data`"), "{refusal}");
    assert!(
        !run(&["secrets", "--app", "notes"], 0).stdout.contains("token"),
        "a refused deploy sets no secret"
    );
    let _left = run(&["deploy", "-f", "compose.yaml", "--leave-data"], 0);
    fs::write(
        folder.join("compose.yaml"),
        ALIKE_VOLUMES.replace("./storage:/data", "other:/data, data:/new"),
    )
    .unwrap();
    let refusal = run(&["deploy", "-f", "compose.yaml"], 1).stderr;
    assert!(refusal.contains("at /new, with the data that `storage` has left"), "{refusal}");
}

#[test]
fn data_and_keys_outlast_a_missing_variable_and_a_delete() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::start() else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    let folder = platform.scratch("notes");
    write_image(&folder, &[("main", "#!/bin/sh\ntrap exit TERM\nbusybox sleep 600 & wait\n")]);
    let web = "  web: { build: ., command: /main, volumes: [./uploads:/data], depends_on: [db], environment: ['APP_KEY=a:${A}'] }\n";
    fs::write(folder.join("compose.yaml"), format!("{ALIKE_VOLUMES}{web}")).unwrap();
    let attempt = |words: &[&str]| {
        let mut command = platform.atoll().command();
        engine.lend(&mut command);
        CliOutput::from(command.current_dir(&folder).args(words).output().unwrap())
    };
    let run = |words: &[&str]| attempt(words).expect_code(0);
    fs::write(folder.join(".env"), "A=real").unwrap();
    let _first = run(&["deploy", "-f", "compose.yaml"]);
    fs::remove_file(folder.join(".env")).unwrap();
    let refusal = attempt(&["deploy", "-f", "compose.yaml"]).expect_code(2).stderr;
    assert!(refusal.contains("`A` had a value in the last deploy"), "{refusal}");
    let _written = run(&["exec", "notes/web", "--", "sh", "-c", "echo first > /data/note"]);
    let by_name = "busybox cat /dev/stdin /data/note >/dev/stdout && : >/dev/stderr";
    assert_eq!(run(&["exec", "notes/web", "--", "sh", "-c", by_name]).stdout, "first\n");
    let _deleted = run(&["delete", "notes", "--yes"]);
    let refusal = attempt(&["deploy", "-f", "compose.yaml"]).expect_code(1).stderr;
    assert!(refusal.contains("stored for `app-key`") && refusal.contains("lacks A:"), "{refusal}");
    fs::write(folder.join(".env"), "A=real").unwrap();
    let _second = run(&["deploy", "-f", "compose.yaml"]);
    assert_eq!(run(&["exec", "notes/web", "--", "busybox", "cat", "/data/note"]).stdout, "first\n");
}

const DATABASES: &str = r#"name: stores
services:
  web:
    image: nginx
    ports: ["8080:80"]
    depends_on: { migrate: { condition: service_completed_successfully }, redis: { condition: service_healthy } }
  migrate:
    image: postgres:17
    command: [sh, -c, 'psql "$$DB_URL" -c "create table if not exists migrated ()"']
    environment: { DB_URL: "postgres://postgres:spelled-out@db/postgres" }
    depends_on: { db: { condition: service_healthy } }
  db:
    image: postgres:17
    environment: { POSTGRES_PASSWORD: spelled-out }
    volumes: [./pgdata:/var/lib/postgresql/data]
    healthcheck: { test: pg_isready -h 127.0.0.1, interval: 2s, retries: 30 }
  redis:
    image: redis:8
    volumes: [first:/data]
    command: --requirepass ${REDIS_PASSWORD}
    healthcheck: { test: [CMD, redis-cli, -a, "${REDIS_PASSWORD}", ping] }
"#;

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn databases_get_their_passwords_and_their_migration() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::with_stock_images() else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    let folder = platform.scratch("stores");
    fs::write(folder.join("compose.yaml"), DATABASES).unwrap();
    fs::write(folder.join(".env"), "REDIS_PASSWORD=from-dotenv").unwrap();
    let _deployed = platform.atoll().run_in(&folder, &["deploy", "-f", "compose.yaml"]).expect_code(0);
    let sh = |service: &str, script: &str| {
        platform.atoll().run(&["exec", service, "--", "sh", "-c", script]).expect_code(0).stdout
    };
    assert_eq!(platform.curl(&platform.edges()[0], "stores", "/").run().status, 200);
    assert_eq!(sh("stores/db", "psql -U postgres -Atc 'select count(*) from migrated'"), "0\n");
    let answers = sh("stores/redis", "redis-cli ping; redis-cli -a from-dotenv ping");
    assert!(answers.starts_with("NOAUTH") && answers.ends_with("PONG\n"), "{answers}");
    sh("stores/redis", "redis-cli -a from-dotenv set note backed-up");
    let backup = platform.atoll().run(&["backups", "create", "stores/redis"]).expect_code(0);
    assert!(!backup.stderr.contains("warning"), "{backup:?}");
    assert_eq!(sh("stores/redis", "grep -c backed-up /data/dump.rdb"), "1\n");
    let planned =
        platform.atoll().run_in(&folder, &["plan", "-f", "compose.yaml", "--exit-code"]).expect_code(0);
    assert!(planned.stderr.contains("can't compare secrets"), "{planned:?}");

    // Redis has its volume as its working directory.
    let with_new_volumes = DATABASES.replace("./pgdata:", "other:").replace("first:", "second:");
    fs::write(folder.join("compose.yaml"), with_new_volumes).unwrap();
    let _deployed =
        platform.atoll().run_in(&folder, &["deploy", "-f", "compose.yaml", "--leave-data"]).expect_code(0);
    assert_eq!(sh("stores/db", "psql -U postgres -Atc 'select count(*) from migrated'"), "0\n");

    let changed = fs::read_to_string(folder.join("compose.yaml")).unwrap().replace("spelled-out", "another");
    fs::write(folder.join("compose.yaml"), changed).unwrap();
    let output = platform.atoll().run_in(&folder, &["deploy", "-f", "compose.yaml", "--no-wait"]);
    assert!(output.stderr.contains("`db` reads that only when its volume is empty"), "{output:?}");
}

#[test]
fn a_dependency_that_stops_first_is_replaced_before_its_clients() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::start() else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    let folder = platform.scratch("stack");
    let backend =
        "#!/bin/sh\ntrap exit TERM\nbusybox sleep 6\nbusybox httpd -p 9000\nbusybox sleep 600 & wait\n";
    let client = "#!/bin/sh\ntrap exit TERM\nbusybox sleep 2\nbusybox wget -q -O - http://backend:9000/client || exit 1\n\
                  busybox sleep 600 & wait\n";
    write_image(&folder, &[("start", backend), ("client", client)]);
    let run = |words: &[&str]| {
        let mut command = platform.atoll().command();
        engine.lend(&mut command);
        drop(CliOutput::from(command.current_dir(&folder).args(words).output().unwrap()).expect_code(0));
    };
    for round in [1, 2] {
        let text = format!(
            "services:
  backend: {{ build: ., expose: [9000], environment: [N={round}], deploy: {{ update_config: {{ order: stop-first }} }} }}
  client: {{ build: ., command: /client, environment: [N={round}], depends_on: [backend] }}"
        );
        fs::write(folder.join("compose.yaml"), text).unwrap();
        run(&["deploy", "-f", "compose.yaml"]);
    }
    run(&["restart", "stack"]);
    let instances = platform.instances("stack");
    assert!(instances.iter().all(|instance| instance["restarts"] == 0), "{instances:?}");
}
