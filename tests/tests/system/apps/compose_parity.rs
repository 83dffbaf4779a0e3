//! Runs each file of `tests/compose` under Docker Compose and under Atoll, and compares what its containers observe.

use super::runtimes::build_probe;
use atoll_testkit::containers::{Dockerd, Engine, write_image};
use atoll_testkit::{CliOutput, Platform, require};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compose");
const COMPOSE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/compose/bin/docker-compose");

/// The lines `NAME=VALUE` of all services, by `SERVICE NAME`.
fn observations(services: &str, observe: impl Fn(&str) -> String) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for service in services.lines() {
        let output = observe(service);
        assert!(output.contains("user=") && output.ends_with("complete=yes\n"), "{output}");
        let pairs = output.lines().filter_map(|line| line.split_once('='));
        all.extend(pairs.map(|(name, value)| (format!("{service} {name}"), value.to_owned())));
    }
    all
}

fn compare(fixture: &str) {
    let (Some(engine), dockerd) = (Engine::with_stock_images(), Dockerd::start()) else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    let (folder, read) = (platform.scratch("parity"), |name: &str| {
        fs::read_to_string(Path::new(FIXTURES).join(name)).unwrap()
    });
    write_image(
        &folder,
        &[("start", &read("start")), ("observe", &read("observe")), ("seeded/file", "of the image")],
    );
    build_probe(&folder.join("root/probe"));
    for (name, source) in [("compose.yaml", fixture), ("Dockerfile", "Dockerfile"), (".env", "variables.env")]
    {
        fs::write(folder.join(name), read(source)).unwrap();
    }
    fs::create_dir(folder.join("site")).unwrap();
    for name in ["setting.conf", "site/index.html"] {
        fs::write(folder.join(name), "of the project\n").unwrap();
    }
    let compose = |words: &[&str]| {
        let mut command = Command::new(COMPOSE);
        command
            .env("DOCKER_HOST", dockerd.url())
            .env("DOCKER_BUILDKIT", "0")
            .env("DOCKER_CONFIG", platform.scratch("docker"));
        CliOutput::from(command.current_dir(&folder).args(words).output().unwrap()).expect_code(0).stdout
    };
    compose(&["up", "--build", "--wait"]);
    let notes = platform.atoll().run_in(&folder, &["deploy", "-f", "compose.yaml"]).expect_code(0).stderr;
    let services = compose(&["config", "--services"]);
    let expected = observations(&services, |service| compose(&["exec", "-T", service, "/observe"]));
    let actual = observations(&services, |service| {
        platform.atoll().run(&["exec", &format!("parity/{service}"), "--", "/observe"]).expect_code(0).stdout
    });
    println!("{notes}\n{expected:#?}");

    let text = read(fixture);
    let named = BTreeMap::from_iter(
        text.lines().filter_map(|line| line.strip_prefix("# differs: ")?.split_once(" | ")),
    );
    let keys = BTreeSet::from_iter(
        expected.keys().chain(actual.keys()).map(String::as_str).chain(named.keys().copied()),
    );
    let is_wrong = |key: &&str| match expected.get(*key) == actual.get(*key) {
        true => named.contains_key(key),
        false => !named.get(key).is_some_and(|note| notes.contains(note)),
    };
    let describe = |key| format!("{key}: {:?} under Compose, {:?} here", expected.get(key), actual.get(key));
    let faults = Vec::from_iter(keys.into_iter().filter(is_wrong).map(describe));
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn processes() {
    require!("basics", "root", "namespaces", "busybox", "containers", "dockerd", "compose");
    compare("processes.yaml");
}

#[test]
fn files() {
    require!("basics", "root", "namespaces", "busybox", "containers", "dockerd", "compose");
    compare("files.yaml");
}

#[test]
fn networks() {
    require!("basics", "root", "namespaces", "busybox", "containers", "dockerd", "compose");
    compare("networks.yaml");
}
