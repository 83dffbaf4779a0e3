//! New revisions that prove themselves beside the previous one, under load: `docs/guides/apps/releases.md`.

use crate::traffic::routes::APP;
use atoll_testkit::{Load, Options, Platform, require, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);
const PER_SECOND: u32 = 50;

#[test]
fn new_revisions_prove_themselves() {
    require!("basics");
    let platform = running_version(1);
    let load = Load::start(platform.load_targets("shop", "/"), PER_SECOND);
    load.wait_for_more(u64::from(PER_SECOND));
    one_that_fails_is_undone(&platform, &load);
    let before = load.stop().failures.len();
    println!("{before} requests met the revision that fails");

    let load = Load::start(platform.load_targets("shop", "/"), PER_SECOND);
    a_good_one_takes_over_while_control_restarts(&platform);
    everybody_changes_over_at_once_and_back(&platform);
    load.stop().expect_no_failure("releases of good revisions");
}

#[test]
fn people_decide_about_releases() {
    require!("basics");
    let platform = running_version(3);
    let load = Load::start(platform.load_targets("shop", "/"), PER_SECOND);
    people_take_part(&platform);
    people_change_their_mind(&platform);
    load.stop().expect_no_failure("releases that people decide about");
    only_one_may_run(&platform);
}

#[test]
fn earlier_revisions_stay_while_they_are_needed() {
    require!("basics");
    let platform = running_version(6);
    revisions_are_kept_for_routes(&platform);
    open_pages_keep_their_revision(&platform);
    other_services_are_deployed_beside_it(&platform);
}

fn running_version(version: u32) -> Platform {
    let platform = Platform::start(Options::regions(&["cdg"]));
    deploy(&platform, version, "", "");
    platform
}

fn manifest(version: u32, env: &str, more: &str) -> String {
    format!(
        r#"manifest = 1
app = "shop"

[regions]
cdg = {{ min = 3 }}

[service.web]
run = ["python3", "app.py"]
public = true
labels = {{ version = "v{version}" }}

[service.web.env]
VERSION = "{version}"
{env}
{more}
"#
    )
}

fn deploy(platform: &Platform, version: u32, env: &str, more: &str) {
    let folder = platform.manifest("shop", &manifest(version, env, more));
    std::fs::write(folder.join("app.py"), APP).unwrap();
    platform.deploy(&folder);
}

fn release(platform: &Platform) -> Value {
    let releases = platform.atoll().run(&["release", "status", "shop", "-o", "json"]).expect_code(0).json();
    releases[0].clone()
}

fn wait_for(platform: &Platform, state: &str) -> Value {
    wait_until(&format!("the release is {state}"), SOON, || release(platform)["state"] == state);
    release(platform)
}

/// How often each version answers.
fn versions(platform: &Platform, requests: u32) -> BTreeMap<String, u32> {
    let mut seen = BTreeMap::new();
    for _ in 0..requests {
        let answer = platform.curl(&platform.edges()[0], "shop", "/").run();
        *seen.entry(answer.json()["version"].as_str().unwrap().to_owned()).or_default() += 1;
    }
    seen
}

fn only(platform: &Platform, version: &str) {
    assert_eq!(versions(platform, 20).into_keys().collect::<Vec<_>>(), [version]);
}

/// The revisions that have instances.
fn running(platform: &Platform) -> BTreeSet<String> {
    let instances = platform.instances("shop");
    instances.iter().map(|instance| instance["revision"].as_str().unwrap().to_owned()).collect()
}

fn one_that_fails_is_undone(platform: &Platform, load: &Load) {
    let sent = load.so_far().sent;
    deploy(
        platform,
        2,
        "FAIL_EVERY = \"10\"",
        "[service.web.release]\nstrategy = \"canary\"\nsteps = [\"20% 60s\", \"50% 60s\"]\n",
    );
    let ended = wait_for(platform, "aborted");
    assert!(ended["note"].as_str().unwrap().contains("of its requests fail"), "{ended}");
    let report = load.so_far();
    let (met, sent) = (report.failures.len() as u64, report.sent - sent);
    println!("undone after {met} of {sent} requests had failed: {ended}");
    assert!((5..=sent / 10).contains(&met), "{met} of {sent}");
    wait_until("no request goes to it", SOON, || versions(platform, 10).keys().eq(["1"]));
    let met = load.so_far().failures.len();
    load.wait_for_more(u64::from(4 * PER_SECOND));
    assert_eq!(load.so_far().failures.len(), met, "no request fails after that");
    let revisions = platform.atoll().run(&["revisions", "shop", "-o", "json"]).expect_code(0).json();
    let failed = revisions.as_array().unwrap().iter().filter(|revision| revision["state"] == "failed");
    assert_eq!(failed.count(), 1, "{revisions}");
}

fn a_good_one_takes_over_while_control_restarts(platform: &Platform) {
    let steps = "[service.web.release]\nstrategy = \"canary\"\nsteps = [\"20% 3s\", \"60% 3s\"]\n";
    deploy(platform, 3, "", steps);
    let held = platform.hold_down("cdg1-control", Signal::KILL);
    let seen = versions(platform, 60);
    assert!(seen.len() == 2 && seen["3"] < 45, "the shares hold without control: {seen:?}");
    drop(held);
    wait_until("control is back", SOON, || platform.operator().run(&["nodes"]).code == 0);
    wait_for(platform, "promoted");
    wait_until("only one revision runs", SOON, || running(platform).len() == 1);
    only(platform, "3");
}

fn everybody_changes_over_at_once_and_back(platform: &Platform) {
    deploy(platform, 4, "", "[service.web.release]\nstrategy = \"bluegreen\"\nkeep = \"10m\"\n");
    only(platform, "4");
    let aborted = platform.atoll().run(&["release", "abort", "shop/web"]).expect_code(0);
    assert!(aborted.stderr.contains("the previous revision gets all requests"), "{aborted:?}");
    wait_until("the previous revision serves", SOON, || versions(platform, 5).keys().eq(["3"]));
    only(platform, "3");
}

fn people_take_part(platform: &Platform) {
    let manual = "[service.web.release]\nstrategy = \"canary\"\nsteps = [\"50% 1s\"]\npromote = \"manual\"\n";
    deploy(platform, 5, "", manual);
    let order = |what| platform.atoll().run(&["release", what]).code;
    let say = |what: &str| platform.atoll().run(&["release", what, "shop/web"]).expect_code(0);
    assert_ne!(order("pause"), 0, "it has to name a service");
    say("pause");
    assert_eq!(release(platform)["state"], "paused");
    say("resume");
    wait_until("it waits for somebody", SOON, || {
        release(platform)["note"].as_str().unwrap().contains("atoll release promote")
    });
    let table = platform.atoll().run(&["release", "status", "shop"]).expect_code(0).stdout;
    assert!(table.contains("50%") && table.contains("1 of 1"), "{table}");
    say("promote");
    wait_until("it has taken over", SOON, || versions(platform, 5).keys().eq(["5"]));
    let refused = platform.atoll().run(&["release", "promote", "shop/web"]);
    assert!(refused.code != 0 && refused.stderr.contains("no release of"), "{refused:?}");
    wait_until("only one revision runs", SOON, || running(platform).len() == 1);
}

fn people_change_their_mind(platform: &Platform) {
    let canary = "[service.web.release]\nstrategy = \"canary\"\nsteps = [\"20% 10m\"]\n";
    // Ended while its first instances start.
    let folder = platform.manifest("shop", &manifest(51, "", canary));
    std::fs::write(folder.join("app.py"), APP).unwrap();
    let deploying = std::thread::scope(|scope| {
        let deploying = scope.spawn(|| platform.atoll().run_in(&folder, &["deploy"]));
        wait_until("the release begins", SOON, || release(platform)["state"] == "starting");
        let _ended = platform.atoll().run(&["release", "abort", "shop/web"]).expect_code(0);
        deploying.join().unwrap()
    });
    println!("{deploying:?}");
    wait_until("only the previous revision runs", SOON, || running(platform).len() == 1);
    only(platform, "5");
    // Rolled back with a share of the requests.
    deploy(platform, 52, "", canary);
    let _back = platform.atoll().run(&["rollback", "shop/web"]).expect_code(0);
    wait_until("only the previous revision runs", SOON, || running(platform).len() == 1);
    only(platform, "5");
    assert_eq!(release(platform)["state"], "aborted");
}

fn only_one_may_run(platform: &Platform) {
    let stop = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watch = scope.spawn(|| {
            let mut mixed = 0;
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                mixed += u32::from(running(platform).len() > 1);
            }
            mixed
        });
        deploy(platform, 6, "", "[service.web.release]\nstrategy = \"immediate\"\n");
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        assert_eq!(watch.join().unwrap(), 0, "old and new instances ran at the same time");
    });
    only(platform, "6");
}

fn revisions_are_kept_for_routes(platform: &Platform) {
    let split = |old: &str, new: &str| {
        format!(
            "[[host]]\n[[host.route]]\nto = \"web\"\nsplit = [{{ select = \"version = {old}\", weight = 50 }}, \
             {{ select = \"version = {new}\", weight = 50 }}]\nsticky = {{ by = \"cookie\", name = \"v\", instance = true }}\n"
        )
    };
    deploy(platform, 7, "", &split("v6", "v7"));
    let seen = versions(platform, 60);
    assert!(seen.len() == 2 && seen.values().all(|count| *count > 10), "{seen:?}");
    let first = platform.curl(&platform.edges()[0], "shop", "/").run();
    let set = first.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
    let cookie = set.map(|(_, value)| value).find(|value| value.starts_with("v=")).unwrap();
    let cookie = format!("Cookie: {}", cookie.split(';').next().unwrap());
    for _ in 0..20 {
        let again = platform.curl(&platform.edges()[0], "shop", "/").header(&cookie).run();
        assert_eq!(again.json()["instance"], first.json()["instance"]);
    }
    // No route selects it any more.
    deploy(platform, 8, "", "");
    wait_until("only one revision runs", SOON, || running(platform).len() == 1);
    only(platform, "8");
}

fn open_pages_keep_their_revision(platform: &Platform) {
    let keep = |time: &str| format!("[service.web.release]\nopen_pages = \"{time}\"\n");
    let ask = |path: &str, cookie: &str, what: &str| {
        let curl = platform.curl(&platform.edges()[0], "shop", path);
        curl.header(&format!("Cookie: {cookie}")).header(&format!("Sec-Fetch-Dest: {what}")).run()
    };
    let version = |path: &str, cookie: &str, what: &str| ask(path, cookie, what).json()["version"].clone();
    // This replaces no instances, so they keep their revision.
    deploy(platform, 8, "", &keep("1h"));
    let page = ask("/page", "a=b", "document");
    let cookie =
        page.headers.iter().map(|(_, value)| value).find(|value| value.starts_with("atoll-revision="));
    let cookie = cookie.unwrap().split(';').next().unwrap();
    let load = Load::start(platform.load_targets("shop", "/"), PER_SECOND);
    deploy(platform, 10, "", &keep("1h"));
    for _ in 0..20 {
        assert_eq!(version("/app.js", cookie, "script"), "8");
        assert_eq!(version(&format!("/app.js?{cookie}"), "a=b", "script"), "8");
        assert_eq!(version("/app.js", "a=b", "script"), "10");
        assert_eq!(version("/page", cookie, "document"), "10", "the next page is a new one");
    }
    deploy(platform, 11, "", "");
    wait_until("no revision is kept any more", SOON, || running(platform).len() == 1);
    deploy(platform, 12, "", &keep("3s"));
    wait_until("the time of open pages is over", SOON, || running(platform).len() == 1);
    load.stop().expect_no_failure("deploys with open pages");
    only(platform, "12");
}

/// Such a deploy neither ends the release nor repeats its command.
fn other_services_are_deployed_beside_it(platform: &Platform) {
    let text = |number: u32| {
        let release =
            "[service.web.release]\nstrategy = \"canary\"\nsteps = [\"50% 1s\"]\npromote = \"manual\"\n";
        let other = format!(
            "[service.other]\nrun = [\"sleep\", \"1000\"]\nport = false\nenv = {{ N = \"{number}\" }}\n"
        );
        let command = "public = true\nrelease_command = [\"sh\", \"-c\", \"echo ran >> commands\"]";
        manifest(20, "", &(release.to_owned() + &other)).replace("public = true", command)
    };
    let folder = platform.manifest("shop", &text(1));
    let ran = || std::fs::read_to_string(folder.join("commands")).unwrap().lines().count();
    let _released = platform.deploy(&folder);
    assert_eq!((ran(), versions(platform, 40).len()), (1, 2), "both revisions serve");
    let _whole = platform.deploy(&platform.manifest("shop", &text(2)));
    let folder = platform.manifest("shop", &text(3));
    let _one = platform.atoll().run_in(&folder, &["deploy", "--service", "other"]).expect_code(0);
    assert_eq!((ran(), versions(platform, 40).len()), (1, 2), "the release goes on");
    let _promoted = platform.atoll().run(&["release", "promote", "shop/web"]).expect_code(0);
    wait_for(platform, "promoted");
    wait_until("it has taken over", SOON, || versions(platform, 10).keys().eq(["20"]));
    assert_eq!(ran(), 1);
}
