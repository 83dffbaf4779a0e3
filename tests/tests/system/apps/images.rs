//! Container images, run by podman and taken from a registry of the test's own.

use atoll_testkit::containers::{Engine, REGISTRY_PASSWORD, REGISTRY_USER, write_image};
use atoll_testkit::{CliOutput, Options, Platform, processes, require, wait_for, wait_until};
use rustix::process::Signal;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
/// Counts for ever, and serves its folder and the scripts below.
const START: &str = r#"#!/bin/busybox sh
echo "version $VERSION"
(n=0; while :; do n=$((n + 1)); echo "tick $n"; busybox sleep 0.05; done) &
exec busybox httpd -f -p "127.0.0.1:$PORT" -h /www
"#;
/// Says what the container may do.
const RIGHTS: &str = r#"#!/bin/busybox sh
printf 'content-type: text/plain\r\n\r\n'
busybox grep -e CapEff -e NoNewPrivs /proc/self/status
busybox touch /www/x 2>/dev/null || echo "read-only"
busybox touch /tmp/x && echo "has /tmp"
busybox cat "$KEY"
echo "$URL"
"#;
/// Calls the service `api`.
const CALL: &str = r#"#!/bin/busybox sh
printf 'content-type: text/plain\r\n\r\n'
# A client that closes its side has given up.
(printf 'GET /name HTTP/1.0\r\nhost: api\r\n\r\n'; busybox sleep 1) | busybox nc 127.0.0.1 "${API_URL##*:}"
"#;
/// Asks for a replay, and then says whether its xDS port is open.
const REPLAY: &str = r#"#!/bin/busybox sh
[ -n "$HTTP_ATOLL_REPLAY_SRC" ] || printf 'atoll-replay: region=cdg\r\n'
printf 'content-type: text/plain\r\n\r\n%s\n' "$HTTP_ATOLL_REPLAY_SRC"
busybox nc 127.0.0.1 "$ATOLL_XDS_PORT" </dev/null >/dev/null && echo "has xDS"
"#;

#[test]
fn images_run_like_any_program() {
    require!("basics", "root", "containers", "busybox");
    let Some(mut engine) = Engine::start() else { return };
    let version = |name: &str| {
        [("start", START), ("www/cgi-bin/rights", RIGHTS), ("www/cgi-bin/call", CALL)]
            .into_iter()
            .chain([("www/cgi-bin/replay", REPLAY), ("www/name", name)])
            .map(|(path, text)| (path, text.to_owned()))
            .collect::<Vec<_>>()
    };
    let push = |engine: &Engine, name: &str, processor: &str, text: &str| {
        let files = version(text);
        let files: Vec<(&str, &str)> = files.iter().map(|(path, text)| (*path, text.as_str())).collect();
        engine.push(name, processor, &files)
    };
    let image = push(&engine, "shop/web:v1", "amd64", "first");
    push(&engine, "shop/web:arm", "arm64", "first");
    let ca = engine.registry_ca();
    let arguments = [
        "--engine",
        &engine.url(),
        "--container-network",
        "none",
        "--registry",
        &engine.registry(),
        "--registry-ca",
        ca.to_str().unwrap(),
    ]
    .map(str::to_owned);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&arguments));
    let port = atoll_testkit::free_port();
    let folder = platform.manifest("boxed", &manifest(&image, port));

    let refused = platform.atoll().run_in(&folder, &["deploy"]);
    assert!(refused.code == 2 && refused.stderr.contains("there is no secret `registry`"), "{refused:?}");
    set(&platform, "registry", "wrong");
    let refused = platform.atoll().run_in(&folder, &["deploy"]);
    assert!(refused.code == 2 && refused.stderr.contains("does not let the user `ci`"), "{refused:?}");
    set(&platform, "registry", REGISTRY_PASSWORD);
    set(&platform, "key", "a key file");
    let planned = platform.atoll().run_in(&folder, &["plan"]).expect_code(0);
    assert!(planned.stdout.contains("shop/web@sha256:"), "{planned:?}");
    platform.deploy(&folder);

    assert_eq!(get(&platform, "/name"), "first");
    assert!(TcpStream::connect(("127.0.0.1", port)).is_err(), "only its sidecar reaches the container");
    let rights = get(&platform, "/cgi-bin/rights");
    for expected in ["CapEff:\t0000000000000000", "NoNewPrivs:\t1", "read-only", "has /tmp", "a key file"] {
        assert!(rights.contains(expected), "{expected}: {rights}");
    }
    assert!(rights.contains("db://app:a%20key%20file@one"), "{rights}");
    let called = get(&platform, "/cgi-bin/call");
    assert!(called.ends_with("first"), "it calls another service: {called}");
    let replayed = get(&platform, "/cgi-bin/replay");
    assert!(replayed.contains("service=web") && replayed.contains("has xDS"), "{replayed}");
    let job = platform.atoll().run(&["run", "boxed/web", "--", "/bin/busybox", "cat", "/www/name"]);
    assert_eq!(job.expect_code(0).stdout.trim(), "first", "a job runs in the image");
    it_survives_its_host(&platform);
    what_can_t_run_is_refused_at_once(&platform, &folder, &image, port);
    too_much_memory_is_explained(&platform, &image);

    // The tag means another image now.
    push(&engine, "shop/web:v1", "amd64", "second");
    let planned = platform.atoll().run_in(&folder, &["plan"]).expect_code(0);
    assert!(planned.stdout.contains("replace"), "{planned:?}");
    platform.deploy(&folder);
    assert_eq!(get(&platform, "/name"), "second");
    engine.stop_registry();
    let refused = platform.atoll().run_in(&folder, &["deploy"]);
    assert!(refused.code == 2 && refused.stderr.contains("can't be reached"), "{refused:?}");
    assert_eq!(get(&platform, "/name"), "second");

    a_deploy_builds(&platform, &engine);
    let _deleted = platform.atoll().run(&["delete", "boxed"]).expect_code(0);
    wait_until("no container is left", SOON, || engine.containers().is_empty());
}

#[test]
fn without_its_engine_a_container_is_not_replaced_and_stops_gracefully() {
    require!("basics", "root", "containers", "busybox");
    let Some(mut engine) = Engine::start() else { return };
    let start = "#!/bin/busybox sh\nbusybox httpd -p $PORT -h /www\nexec 3>/tmp/signal\n\
                 trap 'echo stopped >&3; exit' TERM\nbusybox sleep 600 & wait\n";
    let image = engine.push("shop/web:v1", "amd64", &[("start", start), ("www/name", "first")]);
    let platform = Platform::start(engine.options(&["cdg"]));
    set(&platform, "registry", REGISTRY_PASSWORD);
    set(&platform, "key", "a key file");
    let manifest = manifest(&image, atoll_testkit::free_port())
        .replace("xds = true", "release.strategy = \"immediate\"");
    platform.deploy(&platform.manifest("boxed", &manifest));
    let pid = engine.run(&["inspect", "--format", "{{.State.Pid}}", &engine.containers()[0]]);
    let signal = fs::File::open(format!("/proc/{}/fd/3", pid.trim())).unwrap();
    let before = platform.instance_ids("boxed");
    engine.stop_service();
    let failed = platform.atoll().run(&["restart", "boxed/web", "-o", "json"]).expect_code(3);
    assert_eq!(failed.json()["cause"]["code"], "container-engine", "{failed:?}");
    assert_eq!((platform.instance_ids("boxed"), get(&platform, "/name")), (before, "first".to_owned()));
    let _deleted = platform.atoll().run(&["delete", "boxed"]).expect_code(0);
    assert_eq!(std::io::read_to_string(signal).unwrap(), "stopped\n");
}

fn manifest(image: &str, port: u16) -> String {
    let image = format!(
        "image = {{ name = \"{image}\", user = \"{REGISTRY_USER}\", password = {{ secret = \"registry\" }} }}"
    );
    format!(
        r#"manifest = 1
app = "boxed"
[regions]
cdg = {{ min = 1 }}
[service.web]
{image}
read_only = true
port = {port}
public = true
drain = "1s"
calls = ["api"]
xds = true
[service.web.env]
VERSION = "one"
KEY = {{ secret = "key", as = "file" }}
URL = "db://app:${{secret:key}}@${{var:VERSION}}"
[service.web.resources]
memory = "64MiB"
cpu = 0.5
processes = 50
[[service.web.check]]
kind = "exec"
run = ["/bin/busybox", "test", "-e", "/www/name"]
[[service.web.check]]
kind = "http"
path = "/name"
[service.api]
{image}
"#
    )
}

fn set(platform: &Platform, name: &str, value: &str) -> CliOutput {
    platform.atoll().run_with(&["secrets", "set", name, "--no-restart"], value.as_bytes()).expect_code(0)
}

fn get(platform: &Platform, path: &str) -> String {
    let answer = platform.curl(&platform.edges()[0], "boxed", path).run();
    assert_eq!(answer.status, 200, "{path}: {answer:?}");
    String::from_utf8(answer.body).unwrap()
}

/// The container goes on, and no line of its output is lost.
fn it_survives_its_host(platform: &Platform) {
    let ids = || platform.instance_ids("boxed");
    let (before, host) = (ids(), platform.node("cdg1", "host").pid);
    processes::signal(host, Signal::KILL);
    wait_until("another host runs", SOON, || ![0, host].contains(&platform.node("cdg1", "host").pid));
    let ticks = || {
        let said = platform.atoll().run(&["logs", "boxed/web", "--tail", "5000"]);
        let numbers = said.stdout.lines().filter_map(|line| line.split("tick ").nth(1)?.trim().parse().ok());
        numbers.collect::<Vec<u64>>()
    };
    let seen =
        wait_for("the new host reads the output", SOON, || Some(ticks()).filter(|seen| !seen.is_empty()));
    let last = *seen.last().unwrap();
    wait_until("the output goes on", SOON, || ticks().last() > Some(&(last + 20)));
    let all = ticks();
    let expected: Vec<u64> = (1..=all.len() as u64).collect();
    assert_eq!(all, expected, "no line is lost or doubled");
    assert_eq!(ids(), before);
    assert_eq!(get(platform, "/name"), "first");
}

/// What runs goes on.
fn what_can_t_run_is_refused_at_once(platform: &Platform, folder: &Path, image: &str, port: u16) {
    let by_address = image.replace("localhost", "127.0.0.1");
    for (image, why) in [
        (image.replace(":v1", ":v9"), "there is no image"),
        (image.replace(":v1", ":arm"), "no image for amd64"),
        (by_address, "not on the public internet"),
    ] {
        fs::write(folder.join("atoll.toml"), manifest(&image, port)).unwrap();
        let refused = platform.atoll().run_in(folder, &["deploy"]);
        assert!(refused.code == 2 && refused.stderr.contains(why), "{why}: {refused:?}");
    }
    fs::write(folder.join("atoll.toml"), manifest(image, port)).unwrap();
    assert_eq!(get(platform, "/name"), "first");
}

/// No registry is needed: the deploy brings the image.
fn a_deploy_builds(platform: &Platform, engine: &Engine) {
    let text = "manifest = 1\napp = \"built\"\n[regions]\ncdg = { min = 1 }\n[service.web]\nbuild = \"app\"\npublic = true\n";
    let folder = platform.manifest("built", text);
    fs::create_dir(folder.join("app")).unwrap();
    let deploy = |name: &str| {
        write_image(&folder.join("app"), &[("start", START), ("www/name", name)]);
        let mut command = platform.atoll().command();
        engine.lend(&mut command);
        let output = CliOutput::from(
            command.current_dir(&folder).args(["deploy", "--build", "--local-build"]).output().unwrap(),
        );
        output.expect_code(0).stderr
    };
    let served = || platform.curl(&platform.edges()[0], "built", "/name").run().body;
    assert!(deploy("one").contains("7 files, 7 new"));
    assert_eq!(served(), b"one");
    assert!(deploy("one").contains("none new"));
    let said = deploy("two");
    assert!(said.contains("files") && !said.contains("none new"), "{said}");
    assert_eq!(served(), b"two");
    let _deleted = platform.atoll().run(&["delete", "built"]).expect_code(0);
}

fn too_much_memory_is_explained(platform: &Platform, image: &str) {
    let script = "x=aaaaaaaaaaaaaaaa; while :; do x=$$x$$x; done";
    let text = format!(
        "manifest = 1\napp = \"greedy\"\n[regions]\ncdg = {{ min = 1 }}\n[service.web]\n\
         image = {{ name = \"{image}\", user = \"{REGISTRY_USER}\", password = {{ secret = \"registry\" }} }}\n\
         run = [\"/bin/sh\", \"-c\", \"{script}\"]\n[service.web.resources]\nmemory = \"32MiB\"\n"
    );
    let failed = platform.atoll().run_in(&platform.manifest("greedy", &text), &["deploy"]);
    assert!(failed.code == 3 && failed.stderr.contains("more than its limit of 32 MiB"), "{failed:?}");
}
