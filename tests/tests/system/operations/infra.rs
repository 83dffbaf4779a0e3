//! What operators install: configurations are usable, units are well-formed, and the lab comes up, loses a
//! region, and goes down without a trace.

use atoll_testkit::{Atoll, atoll_binary, network, require, wait_until};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

fn infra(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../infra").join(path)
}

fn files(folder: &str, extension: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(infra(folder)).unwrap().map(|entry| entry.unwrap().path());
    let found: Vec<PathBuf> = all.filter(|path| path.extension().is_some_and(|e| e == extension)).collect();
    assert!(!found.is_empty(), "nothing in {folder}");
    found
}

#[test]
fn example_configurations_are_usable() {
    require!("basics");
    let folder = tempfile::tempdir().unwrap();
    let atoll = Atoll::new(folder.path());
    for file in files("examples", "toml") {
        let _usable =
            atoll.run(&["node", "--check", "--file-only", "--config", file.to_str().unwrap()]).expect_code(0);
    }
    let broken = folder.path().join("broken.toml");
    let text = std::fs::read_to_string(infra("examples/fra-edge.toml")).unwrap();
    std::fs::write(&broken, text.replace("https ", "htps ")).unwrap();
    let refused = atoll.run(&["node", "--check", "--config", broken.to_str().unwrap()]).expect_code(2);
    assert!(refused.stderr.contains("htps") && refused.stderr.contains("line"), "{}", refused.stderr);
}

/// systemd's own opinion of the units, alone and with their drop-ins, as if `atoll` were installed.
#[test]
fn units_are_well_formed() {
    require!("basics", "systemd");
    let folder = tempfile::tempdir().unwrap();
    let verify = |unit: &Path| {
        let (status, said) = systemd_analyze(&["verify", "--man=no"], unit);
        let of_ours: Vec<&str> = said.lines().filter(|line| line.contains("atoll-")).collect();
        assert!(status && of_ours.is_empty(), "{}: {of_ours:?}", unit.display());
    };
    for unit in files("systemd", "service") {
        let copy = folder.path().join(unit.file_name().unwrap());
        let text = std::fs::read_to_string(&unit).unwrap();
        std::fs::write(&copy, text.replace("/usr/bin/atoll", atoll_binary().to_str().unwrap())).unwrap();
        verify(&copy);
    }
    // What port 53 takes; a capability in a user namespace of the unit's own would be worth nothing.
    let control = folder.path().join("atoll-control.service");
    let confined = |setting: &str| {
        let (_, said) = systemd_analyze(&["security", "--offline=true", "--no-pager"], &control);
        let line = said.lines().find(|line| line.contains(setting)).unwrap_or_else(|| panic!("{said}"));
        line.contains('✓')
    };
    assert!(confined("PrivateUsers=") && confined("AmbientCapabilities="));
    let drop_in = folder.path().join("atoll-control.service.d");
    std::fs::create_dir(&drop_in).unwrap();
    std::fs::copy(infra("systemd/atoll-control.service.d/dns.conf"), drop_in.join("dns.conf")).unwrap();
    verify(&control);
    assert!(!confined("PrivateUsers=") && !confined("AmbientCapabilities="));
    // Programs that tenants deploy must not share a user with the other roles.
    for unit in ["systemd/atoll-host.service", "systemd/atoll-node.service"] {
        let text = std::fs::read_to_string(infra(unit)).unwrap();
        assert!(
            !text.contains("\nUser=") && text.contains("\nEnvironment=ATOLL_REQUIRE_SANDBOX=1\n"),
            "{unit}"
        );
        assert!(text.contains("\nSystemCallErrorNumber=ENOSYS\n"), "{unit} would kill apps with SIGSYS");
    }
    // What containers take.
    let host = folder.path().join("atoll-host.service");
    let drop_in = folder.path().join("atoll-host.service.d");
    std::fs::create_dir(&drop_in).unwrap();
    std::fs::copy(infra("systemd/atoll-host.service.d/containers.conf"), drop_in.join("x.conf")).unwrap();
    verify(&host);
    let (_, said) = systemd_analyze(&["security", "--offline=true", "--no-pager"], &host);
    let may = |setting: &str| said.lines().any(|line| line.contains(setting) && line.contains('✗'));
    assert!(may("RestrictNamespaces=~net") && !may("RestrictNamespaces=~user"), "{said}");
}

/// Whether it went well, and all that it printed.
fn systemd_analyze(arguments: &[&str], unit: &Path) -> (bool, String) {
    let Output { status, stdout, stderr } =
        Command::new("systemd-analyze").args(arguments).arg(unit).output().unwrap();
    (status.success(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
}

/// The lab; it goes down when this is dropped.
struct Lab {
    folder: tempfile::TempDir,
}

impl Lab {
    fn run(&self, arguments: &[&str]) -> Output {
        let folder = self.folder.path().join("lab");
        Command::new("python3")
            .arg(infra("lab/lab"))
            .arg("--dir")
            .arg(folder)
            .args(arguments)
            .output()
            .unwrap()
    }

    /// The region that serves a client in `region`; nothing where it got no good answer.
    fn served_by(&self, region: &str) -> Option<String> {
        let answer: serde_json::Value =
            serde_json::from_slice(&self.run(&["curl", region, "/json"]).stdout).ok()?;
        Some(answer["region"].as_str()?.to_owned())
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let _down = self.run(&["down"]);
    }
}

#[test]
fn the_lab_comes_up_loses_a_region_and_goes_down() {
    require!("basics", "dig", "namespaces", "ip", "tun", "bird", "nft");
    if !network::inside_own() {
        return;
    }
    let lab = Lab { folder: tempfile::tempdir().unwrap() };
    let up = lab.run(&["up", "--atoll", atoll_binary().to_str().unwrap(), "--regions", "fra,was"]);
    assert!(up.status.success(), "{}", String::from_utf8_lossy(&up.stderr));
    for region in ["fra", "was"] {
        assert_eq!(lab.served_by(region).as_deref(), Some(region));
    }
    let second = Lab { folder: tempfile::tempdir().unwrap() };
    let refused = second.run(&["up", "--atoll", atoll_binary().to_str().unwrap()]);
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && said.contains(&lab.folder.path().display().to_string()), "{said}");
    assert_eq!(lab.served_by("fra").as_deref(), Some("fra"), "the first one goes on");
    assert!(lab.run(&["kill", "was-gw"]).status.success());
    wait_until("was is served from fra", Duration::from_secs(10), || {
        lab.served_by("was").as_deref() == Some("fra")
    });
    assert!(lab.run(&["start", "was-gw"]).status.success());
    wait_until("was serves itself again", Duration::from_secs(20), || {
        lab.served_by("was").as_deref() == Some("was")
    });
    let moved = String::from_utf8(lab.run(&["move", "was"]).stdout).unwrap();
    let lines = moved.lines().filter(|line| line.contains("answers"));
    let sites: Vec<&str> = lines.filter_map(|line| line.split_whitespace().nth(2)).collect();
    assert_eq!(sites, ["was1", "fra1", "was1"], "{moved}");
    assert!(lab.run(&["cut", "fra"]).status.success());
    assert_eq!(lab.served_by("was").as_deref(), Some("was"), "control's region is gone, without a word");
    assert!(lab.run(&["mend", "fra"]).status.success());
    assert!(lab.run(&["down"]).status.success());
    assert!(!is_a_lab_up());
}

fn is_a_lab_up() -> bool {
    let listed = Command::new("ip").args(["netns", "list"]).output().unwrap().stdout;
    String::from_utf8_lossy(&listed).lines().any(|line| line.starts_with("atl-"))
}
