//! Puts the programs, the user and the unit on this machine, where the package would, and starts the node.

use super::step::{Journal, Step, last_lines, output};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_model::Role;
use atoll_node::config::NodeConfig;
use atoll_process::files;
use std::path::Path;
use std::time::{Duration, Instant};

const STOPPED_WITHIN: Duration = Duration::from_secs(120);
const LOCK_FILE: &str = "/run/atoll-setup.lock";
const LOCK_TIMEOUT: Duration = Duration::from_secs(1_800);
pub(super) const UNIT: &str = "atoll-node";
pub(super) const CONFIG_FOLDER: &str = "/etc/atoll";
pub(super) const DATA_DIR: &str = "/var/lib/atoll/node";
pub(super) const BACKUP_FOLDER: &str = atoll_control::SETUP_BACKUP_FOLDER;
pub(super) const PROGRAMS: [&str; 2] = ["/usr/bin/atoll", "/usr/bin/atoll-sidecar"];
/// The unit comes first.
pub(super) const FILES: [(&str, &str); 4] = [
    (
        "/usr/lib/systemd/system/atoll-node.service",
        include_str!("../../../../../infra/systemd/atoll-node.service"),
    ),
    ("/usr/lib/sysusers.d/atoll.conf", include_str!("../../../../../infra/systemd/atoll.sysusers")),
    ("/usr/lib/sysctl.d/50-atoll.conf", include_str!("../../../../../infra/systemd/atoll.sysctl.conf")),
    ("/usr/lib/modules-load.d/atoll.conf", include_str!("../../../../../infra/systemd/atoll.modules.conf")),
];

/// Checks that this is a server on which `command` can work.
fn check_machine(command: &str, is_dry_run: bool) -> Outcome {
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(Failure::failed("this machine does not run systemd").fix(
            "use a Debian or Ubuntu server; elsewhere, run `atoll node --config FILE` under your own service manager, \
             or try the platform with `atoll dev`",
        ));
    }
    if !rustix::process::geteuid().is_root() && !is_dry_run {
        return Err(Failure::usage(format!("`atoll {command}` needs root")).fix("run it with sudo"));
    }
    // Builds and apps run as other users, who must be able to enter the folders of programs.
    rustix::process::umask(rustix::fs::Mode::WGRP | rustix::fs::Mode::WOTH);
    Ok(())
}

pub(super) fn is_packaged() -> bool {
    Path::new("/var/lib/dpkg/info/atoll.list").exists()
}

pub(super) fn is_active() -> bool {
    output(&["systemctl", "is-active", UNIT]).is_ok()
}

/// Refuses what would keep the node from starting, before anything is changed.
pub(super) fn check_ports(config: &NodeConfig) -> Outcome {
    let problems = atoll_node::check::listener_problems(config);
    // Without root, no port below 1024 can be tried.
    if problems.is_empty() || !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    Err(Failure::failed("a port that Atoll needs is not free; nothing was changed")
        .details(problems)
        .fix("find the program with `ss -tulpn`, stop it, and run this command again"))
}

/// Checks the machine, and waits for any other command that changes it. One whose ssh was interrupted runs on.
pub(super) fn lock_machine(command: &str, is_dry_run: bool) -> Outcome<Option<files::FileLock>> {
    check_machine(command, is_dry_run)?;
    if is_dry_run {
        return Ok(None);
    }
    let mut deadline = None;
    loop {
        match files::lock(Path::new(LOCK_FILE)) {
            Ok(lock) => return Ok(Some(lock)),
            Err(held @ files::LockError::Held { .. }) if deadline.is_none_or(|at| Instant::now() < at) => {
                deadline.get_or_insert_with(|| {
                    out::note(&format!(
                        "waiting for an earlier command that still runs on this server: {held}"
                    ));
                    Instant::now() + LOCK_TIMEOUT
                });
                std::thread::sleep(Duration::from_millis(200));
            }
            Err(error) => return Err(Failure::failed(format!("cannot change this server: {error}"))),
        }
    }
}

/// Installs what is missing. Programs that a node already runs stay: replacing them is an upgrade.
pub(super) fn install(config: &NodeConfig, is_set_up: bool, journal: &mut Journal) -> Outcome {
    let own = std::env::current_exe().map_err(|error| failure::io("cannot find this program", &error))?;
    if !(is_packaged() || is_set_up && Path::new(PROGRAMS[0]).exists()) {
        for (from, to) in [own.clone(), own.with_file_name("atoll-sidecar")].iter().zip(PROGRAMS) {
            if from.exists() {
                let bytes = std::fs::read(from)
                    .map_err(|error| failure::io(format!("cannot read {}", from.display()), &error))?;
                journal.take([Step::write(to, bytes, 0o755)])?;
            }
        }
    }
    let missing = FILES.into_iter().filter(|(path, _)| !Path::new(path).exists());
    journal.take(missing.map(|(path, text)| Step::write(path, text, 0o644)))?;
    if !is_active() {
        journal.take([
            Step::run("systemd-sysusers atoll.conf"),
            Step::attempt("modprobe tcp_bbr"),
            Step::attempt("/usr/lib/systemd/systemd-sysctl 50-atoll.conf"),
        ])?;
    }
    journal.take([
        Step::Folder { path: CONFIG_FOLDER.into(), mode: 0o750 },
        Step::Folder { path: config.data_dir.clone(), mode: 0o700 },
    ])?;
    if config.roles.has(Role::Control) {
        journal.take([Step::Folder { path: BACKUP_FOLDER.into(), mode: 0o700 }])?;
    }
    Ok(())
}

/// Starts the node, or restarts it if its configuration `has_changed`.
pub(super) fn start(has_changed: bool, journal: &mut Journal) -> Outcome {
    if output(&["systemctl", "is-enabled", UNIT]).is_err() {
        journal
            .take([Step::run("systemctl daemon-reload"), Step::run(&format!("systemctl enable {UNIT}"))])?;
    }
    // Packages and their links are not synced, and would be missing after a power cut.
    if !journal.is_dry_run && !journal.steps.is_empty() {
        output(&["sync", "--file-system", "/etc", "/usr", "/var"])?;
    }
    if is_active() && !has_changed {
        return Ok(());
    }
    journal
        .take([Step::run(&format!("systemctl restart {UNIT}"))])
        .map_err(|_| not_running("the node does not start"))
}

/// Waits until no process has the node's data folder. `systemctl stop` returns before the node has drained.
pub(super) fn wait_until_stopped(data_dir: &Path) -> Outcome {
    let deadline = Instant::now() + STOPPED_WITHIN;
    while let Err(files::LockError::Held { .. }) = files::lock(&data_dir.join("lock")) {
        if Instant::now() > deadline {
            return Err(not_running("the node does not stop"));
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

/// A failure with the node's latest errors.
pub(super) fn not_running(what: &str) -> Failure {
    let log = output(&["journalctl", "--unit", UNIT, "--lines", "40", "--output", "cat", "--no-pager"]);
    let errors = Vec::from_iter(log.unwrap_or_default().lines().filter_map(error_in)).join("\n");
    Failure::failed(what).details(last_lines(errors.as_bytes())).fix(format!(
        "remove the cause, and run this command again; `journalctl -u {UNIT}` has the whole log"
    ))
}

/// The node logs JSON, and ends with plain text.
fn error_in(line: &str) -> Option<String> {
    let Ok(entry) = serde_json::from_str::<serde_json::Value>(line) else { return Some(line.to_owned()) };
    let parts = ["message", "error"].iter().filter_map(|key| entry[key].as_str());
    (entry["level"] == "ERROR").then(|| Vec::from_iter(parts).join(": "))
}

/// After an upgrade without a package.
pub(in crate::commands) fn refresh_unit() -> Outcome {
    let (path, text) = FILES[0];
    if !Path::new(path).exists() {
        out::note(&format!("there is no {path}"));
        return Ok(());
    }
    Journal::new(false).take([Step::write(path, text, 0o644)])
}
