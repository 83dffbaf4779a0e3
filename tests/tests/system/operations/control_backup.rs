//! Control is backed up while it runs, and an older state of it is restored.

use atoll_testkit::{Options, Platform, require, wait_until};
use rustix::process::Signal;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

fn deploy(platform: &Platform, app: &str) {
    let manifest = format!(
        "manifest = 1\napp = \"{app}\"\n[regions]\ncdg = {{ min = 1 }}\n[service.web]\npublic = true\n\
         run = [\"python3\", \"-m\", \"http.server\", \"--bind\", \"127.0.0.1\", \"$PORT\"]\n"
    );
    platform.deploy(&platform.manifest(app, &manifest));
}

fn apps(platform: &Platform) -> Vec<String> {
    let listed = platform.api("/v1/apps");
    listed.as_array().unwrap().iter().map(|app| app["app"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn an_older_state_comes_back_and_says_first_what_it_changes() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("backup");
    let path = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    std::fs::write(path("passphrase"), "correct horse\n").unwrap();
    std::fs::write(path("wrong"), "staple\n").unwrap();
    let config = platform.data().join("nodes/cdg1-control.toml").to_str().unwrap().to_owned();
    let run = |words: &[&str], passphrase: &str| {
        let own = path(passphrase);
        let all = [&["control"], words, &["--config", &config, "--passphrase-file", &own]].concat();
        let done = platform.atoll().run(&all);
        (done.code, done.stdout + &done.stderr)
    };

    deploy(&platform, "early");
    let file = path("control.age");
    let (code, said) = run(&["backup", &file], "passphrase");
    assert_eq!(code, 0, "{said}");
    let (code, said) = run(&["restore", &file, "--dry-run"], "passphrase");
    assert!(code != 0 && said.contains("stop it first"), "{said}");
    deploy(&platform, "late");
    platform.atoll().run(&["delete", "early", "--yes"]);
    assert_eq!(apps(&platform), ["late"]);

    let held = platform.hold_down("cdg1-control", Signal::KILL);
    let aside = held.config_aside().to_str().unwrap().to_owned();
    let restore = |words: &[&str], passphrase: &str| {
        let own = path(passphrase);
        let all = [&["control", "restore"], words, &["--config", &aside, "--passphrase-file", &own]].concat();
        let done = platform.atoll().run(&all);
        (done.code, done.stdout + &done.stderr)
    };
    let (code, said) = restore(&[&file], "wrong");
    assert!(code != 0 && said.contains("the passphrase is not the right one"), "{said}");
    let cut = std::fs::read(&file).unwrap();
    std::fs::write(path("cut.age"), &cut[..cut.len() - 1_000]).unwrap();
    let (code, said) = restore(&[&path("cut.age")], "passphrase");
    assert!(code != 0 && said.contains("damaged"), "{said}");
    let (code, said) = restore(&[&file, "--dry-run"], "passphrase");
    assert_eq!(code, 0, "{said}");
    for line in ["comes back app                globex/early", "GOES       app                globex/late"] {
        assert!(said.contains(line), "{said}");
    }
    let (code, said) = restore(&[&file, "--yes"], "passphrase");
    assert_eq!(code, 0, "{said}");
    drop(held);

    wait_until("control is back with the older state", SOON, || {
        platform.atoll().run(&["apps"]).code == 0 && apps(&platform) == ["early"]
    });
    let edge = &platform.edges()[0];
    wait_until("the older app serves again", SOON, || platform.curl(edge, "early", "/").run().status == 200);
    wait_until("the later one does not", SOON, || platform.curl(edge, "late", "/").run().status != 200);
}
