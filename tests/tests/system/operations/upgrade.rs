//! A platform of an earlier version is upgraded node by node, under load. At every step nodes of both versions serve,
//! call and deploy together, and no request fails. `tests/upgrade/run` builds that version and runs these tests.

use crate::data::backups::{downloaded_visits, newest};
use crate::data::volumes::{deploy_diary, visit};
use atoll_testkit::{Load, Options, Platform, atoll_binary, processes, require, wait_for, wait_until};
use atoll_tests::shop_manifest_with_api;
use rustix::process::Signal;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const REGIONS: [(&str, u32); 2] = [("cdg", 1), ("was", 1)];
/// An instance of `web` and one of `api`.
const WHOLE: [(&str, usize); 2] = [("cdg", 2), ("was", 2)];
const PER_SECOND: u32 = 60;

#[test]
#[ignore = "needs an earlier version: tests/upgrade/run"]
fn control_goes_first() {
    require!("basics");
    upgrade(["control", "edge", "gateway", "host"]);
}

#[test]
#[ignore = "needs an earlier version: tests/upgrade/run"]
fn control_goes_last() {
    require!("basics");
    upgrade(["host", "gateway", "edge", "control"]);
}

#[test]
#[ignore = "needs an earlier version: tests/upgrade/run"]
fn earlier_backups_restore() {
    require!("basics");
    if !has_volumes(&earlier_program()) {
        return println!("skipped: earlier_backups_restore needs a release with backups");
    }
    let installed = tempfile::tempdir().unwrap();
    let path = |name: &str| installed.path().join(name);
    install(&earlier_program(), &path("atoll"));
    let mut platform =
        Platform::start(Options::regions(&["cdg"]).as_operator().earlier_program(&path("atoll")));
    let lines = |platform: &Platform| visit(platform, &platform.edges()[0]);
    let run = |platform: &Platform, words: &[&str]| drop(platform.atoll().run(words).expect_code(0));
    fs::write(path("passphrase"), "correct horse\n").unwrap();
    let control = |words: &[&str], config: &Path| {
        let mut command = Command::new(path("atoll"));
        command.arg("control").args(words).arg(path("control.age")).arg("--config").arg(config);
        let output = command.arg("--passphrase-file").arg(path("passphrase")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    deploy_diary(&platform);
    assert_eq!(lines(&platform), "1");
    run(&platform, &["backups", "create", "diary/web"]);
    let earlier = newest(&platform);
    control(&["backup"], &platform.data().join("nodes/cdg1-control.toml"));
    assert_eq!(lines(&platform), "2");
    assert!(platform.stop().success());

    install(atoll_binary(), &path("atoll"));
    platform.start_again();
    run(&platform, &["orgs", "create", "later"]);
    let held = platform.hold_down("cdg1-control", Signal::KILL);
    control(&["restore", "--yes"], held.config_aside());
    drop(held);
    platform.wait_until_ready_node("cdg1-control");
    platform.wait_until_whole("diary", &[("cdg", 1)]);
    assert!(!platform.api("/v1/orgs").to_string().contains("later"));
    // The wait has added lines too.
    let count: u32 = lines(&platform).parse().unwrap();
    assert!(count > 2);

    // A new backup repairs the repository, so the earlier one is read before that, and after it.
    assert_eq!(downloaded_visits(&platform, &earlier), 1);
    run(&platform, &["backups", "create", "diary/web"]);
    for (backup, expected) in [(earlier, 2), (newest(&platform), count + 1)] {
        run(&platform, &["backups", "restore", backup["id"].as_str().unwrap()]);
        assert_eq!(lines(&platform), expected.to_string());
    }
}

fn earlier_program() -> PathBuf {
    std::env::var_os("ATOLL_TEST_EARLIER").expect("ATOLL_TEST_EARLIER is not set").into()
}

/// The first release has neither volumes nor backups.
fn has_volumes(program: &Path) -> bool {
    Command::new(program).args(["volumes", "--help"]).output().unwrap().status.success()
}

fn upgrade(roles: [&str; 4]) {
    let earlier = earlier_program();
    let installed = tempfile::tempdir().unwrap();
    let program = installed.path().join("atoll");
    install(&earlier, &program);
    let platform = Platform::start(Options::regions(&["cdg", "was"]).as_operator().earlier_program(&program));
    instances_outlive_their_hosts(&platform);
    deploy(&platform, "before");

    let mut diary = has_volumes(&earlier).then(|| Diary::deploy(&platform));

    // Named ports came in the same release.
    let has_private_networks = platform.instances("shop")[0]["isolated"].is_boolean();
    let is_isolated = platform.instances("shop")[0]["isolated"] == true;

    install(atoll_binary(), &program);
    if !has_private_networks {
        let recent = "public = true\nport = 8080\nports = { ssh = 2222 }\n";
        let recent = shop_manifest_with_api("recent", &REGIONS).replace("public = true\n", recent);
        let refused =
            platform.atoll().run_in(&platform.manifest("recent", &recent), &["deploy"]).expect_code(1);
        assert!(refused.stderr.contains("control's version does not support"), "{refused:?}");
    }
    for role in roles {
        if let Some(diary) = &mut diary {
            diary.restart(&platform);
        }
        for node in platform.nodes().iter().filter(|node| node.roles.iter().any(|one| one == role)) {
            let load = Load::start(platform.roaming_load_targets("shop", "/products"), PER_SECOND);
            load.wait_for_more(u64::from(PER_SECOND) / 2);
            platform.restart(&node.name, Signal::TERM);
            platform.wait_until_whole("shop", &WHOLE);
            deploy(&platform, &node.name);
            load.wait_for_more(u64::from(PER_SECOND) / 2);
            let report = load.stop();
            println!("{}: {} answered", node.name, report.answered);
            report.expect_no_failure(&format!("the upgrade of {}", node.name));
        }
    }
    assert!(platform.instances("shop").iter().all(|instance| instance["isolated"] == is_isolated));
    assert_eq!(
        platform.atoll().run(&["doctor"]).stdout.contains("older than private networks"),
        !has_private_networks
    );
    if let Some(diary) = diary {
        diary.lose_data(&platform);
    }
}

/// An app with a volume, and the number of lines that it must have.
struct Diary(u32);

impl Diary {
    fn deploy(platform: &Platform) -> Self {
        deploy_diary(platform);
        Self(0)
    }

    /// Hands the volume over between whatever versions control and the host have now.
    fn restart(&mut self, platform: &Platform) {
        let _restarted = platform.atoll().run(&["restart", "diary"]).expect_code(0);
        self.0 += 1;
        assert_eq!(visit(platform, &platform.edges()[0]), self.0.to_string());
    }

    /// The upgrade has given the volume its identity, and control knows that it exists.
    fn lose_data(self, platform: &Platform) {
        let pid = || u32::try_from(platform.instances("diary")[0]["pid"].as_u64().unwrap()).unwrap();
        let before = pid();
        processes::kill(before);
        wait_until("it starts again on its volume", Duration::from_secs(60), || {
            ![0, before].contains(&pid()) && platform.instances("diary")[0]["state"] == "healthy"
        });
        let edge = &platform.edges()[0];
        let answer = wait_for("the edge has heard of it", Duration::from_secs(60), || {
            Some(platform.curl(edge, "diary", "/").run()).filter(|answer| answer.status == 200)
        });
        assert_eq!(answer.text(), (self.0 + 1).to_string());

        let (host, program) = (platform.node("cdg1", "host").name, pid());
        let instance = platform.instances("diary")[0]["id"].as_str().unwrap().to_owned();
        let held = platform.hold_down(&host, Signal::KILL);
        processes::kill(program);
        let folder = platform.data().join("nodes").join(&host);
        fs::remove_dir_all(folder.join("volumes")).unwrap();
        fs::remove_dir_all(folder.join("instances").join(instance)).unwrap();
        drop(held);
        wait_until("the data is missed", Duration::from_secs(60), || {
            platform.api("/v1/volumes")[0]["state"] == "missing"
        });
    }
}

/// Replaces a program as a package manager does: processes keep the file that they were started from.
fn install(from: &Path, to: &Path) {
    let beside = to.with_extension("new");
    // A copy that this process writes could be open in another test's child, which keeps it from being run.
    assert!(Command::new("cp").arg(from).arg(&beside).status().unwrap().success());
    fs::rename(beside, to).unwrap();
}

/// As on machines of their own. `Platform::restart` needs a metric that the first release lacks.
fn instances_outlive_their_hosts(platform: &Platform) {
    for site in ["cdg1", "was1"] {
        let host = platform.node(site, "host");
        platform.set(&host.name, "host", "stop_instances_on_exit", "false");
        processes::signal(host.pid, Signal::KILL);
        wait_until(&format!("{} is started again", host.name), Duration::from_secs(60), || {
            ![0, host.pid].contains(&platform.node(site, "host").pid)
        });
        platform.wait_until_ready_node(&host.name);
    }
}

/// Replaces the instances of `web`, and checks that they reach `api`, whose instances stay.
fn deploy(platform: &Platform, step: &str) {
    let web = format!("public = true\ncalls = [\"api\"]\nenv = {{ STEP = \"{step}\" }}\n");
    let manifest = shop_manifest_with_api("shop", &REGIONS).replace("public = true\n", &web);
    platform.deploy(&platform.manifest("shop", &manifest));
    for edge in platform.edges() {
        let answer = platform.curl(&edge, "shop", "/products").run();
        assert!(answer.json()["api"]["products"].is_array(), "{step}, at {}: {}", edge.name, answer.text());
    }
}
