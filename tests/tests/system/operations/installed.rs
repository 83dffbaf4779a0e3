//! What people install: it runs the platform outside of the checkout, and is removed without a trace.

use atoll_testkit::{Atoll, Options, Platform, atoll_binary, require};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn run(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    let stdout = String::from_utf8_lossy(&stdout).into_owned();
    assert!(status.success(), "{command:?}: {status}\n{stdout}{}", String::from_utf8_lossy(&stderr));
    stdout
}

/// Every file below a folder, by its path from there.
fn files(folder: &Path) -> Vec<String> {
    let listed = run(Command::new("find").arg(folder).args(["!", "-type", "d", "-printf", "%P\n"]));
    let mut files: Vec<String> = listed.lines().map(str::to_owned).collect();
    files.sort();
    files
}

#[test]
fn packages_install_run_and_go() {
    require!("basics", "dpkg");
    let folder = tempfile::tempdir().unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../infra/package/build");
    let made = run(Command::new(script)
        .arg("--program")
        .arg(atoll_binary())
        .arg("--out")
        .arg(folder.path())
        // As small as it gets, the package of a debug build takes a minute.
        .env("DPKG_DEB_COMPRESSOR_LEVEL", "0"));
    let made: Vec<PathBuf> = made.lines().map(PathBuf::from).collect();
    let tarball = made.iter().find(|path| path.extension().is_some_and(|end| end == "gz")).unwrap();
    the_tarball_runs_where_it_is_unpacked(folder.path(), tarball);
    let package = made.iter().find(|path| path.extension().is_some_and(|end| end == "deb")).unwrap();
    the_package_is_installed_and_purged(folder.path(), package);
}

fn the_tarball_runs_where_it_is_unpacked(folder: &Path, tarball: &Path) {
    let place = folder.join("unpacked");
    fs::create_dir(&place).unwrap();
    run(Command::new("tar").arg("-xzf").arg(tarball).args(["--strip-components", "1", "-C"]).arg(&place));
    let before = files(&place);
    for file in ["share/man/man1/atoll-deploy.1.gz", "share/bash-completion/completions/atoll"] {
        assert!(before.iter().any(|name| name == file), "{file} is in it: {before:?}");
    }
    let program = place.join("bin/atoll");
    let options = Options::regions(&["fra"]).as_operator().program(&program).arguments(&["--demo"]);
    let platform = Platform::start(options);
    let answer = platform.answer(&platform.edges()[0], "shop");
    assert_eq!(answer.json()["region"], "fra", "{answer:?}");
    let sidecar = place.join("bin/atoll-sidecar");
    let running = fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .filter_map(|entry| fs::read_link(entry.path().join("exe")).ok());
    assert!(running.into_iter().any(|program| program == sidecar), "sidecars run from their own program");
    drop(platform);
    assert_eq!(files(&place), before, "what it stores goes into the user's folders");
}

fn the_package_is_installed_and_purged(folder: &Path, package: &Path) {
    let root = folder.join("root");
    fs::create_dir_all(root.join("var/lib/dpkg/info")).unwrap();
    fs::create_dir_all(root.join("var/lib/dpkg/updates")).unwrap();
    fs::create_dir_all(root.join("etc")).unwrap();
    fs::write(root.join("var/lib/dpkg/status"), "").unwrap();
    let installed = || files(&root).into_iter().filter(|file| !file.starts_with("var/lib/dpkg/"));
    let dpkg = |action: &str, what: &Path| {
        let mut command = Command::new("dpkg");
        command.arg(format!("--root={}", root.display())).arg(format!("--log={}/dpkg.log", folder.display()));
        // Its scripts run here and not in a chroot, in which there is no shell; libc is this machine's.
        command.args(["--force-not-root", "--force-script-chrootless", "--force-depends", action]);
        run(command.arg(what))
    };
    dpkg("--install", package);
    let names: Vec<String> = installed().collect();
    for file in
        ["usr/bin/atoll", "usr/lib/systemd/system/atoll-edge.service", "usr/lib/sysusers.d/atoll.conf"]
    {
        assert!(names.iter().any(|name| name == file), "{file} is installed: {names:?}");
    }
    let _version = Atoll::installed(&root.join("usr/bin/atoll"), folder).run(&["--version"]).expect_code(0);
    an_upgrade_keeps_the_user_of_programs(&root);
    dpkg("--purge", Path::new("atoll"));
    // The user stays, as Debian's policy has it, in files that systemd-sysusers makes where there are none.
    let left: Vec<String> = installed().filter(|file| !file.starts_with("etc/")).collect();
    assert!(left.is_empty(), "{left:?}");
}

fn an_upgrade_keeps_the_user_of_programs(root: &Path) {
    let drop_ins = root.join("etc/systemd/system/atoll-host.service.d");
    let upgrade_from = |version: &str| {
        let kept = drop_ins.join("00-shared-user.conf");
        let _absent = fs::remove_file(&kept);
        run(Command::new(root.join("var/lib/dpkg/info/atoll.postinst"))
            .args(["configure", version])
            .env("DPKG_ROOT", root));
        fs::read_to_string(kept).unwrap_or_default()
    };
    assert_eq!(upgrade_from("0.1.0"), "", "no host has run here");
    fs::create_dir_all(root.join("var/lib/atoll/host")).unwrap();
    assert_eq!(upgrade_from("0.2.0"), "");
    let kept = upgrade_from("0.1.0");
    assert!(
        kept.contains("\nUser=atoll\n") && kept.contains("\nInaccessiblePaths=-/var/lib/atoll/control "),
        "{kept}"
    );
    fs::write(drop_ins.join("own.conf"), "[Service]\nStateDirectory=atoll/control\n").unwrap();
    let kept = upgrade_from("0.1.0");
    assert!(
        kept.contains("\nUser=atoll\n") && !kept.contains("InaccessiblePaths"),
        "the node needs that folder: {kept}"
    );
}
