//! `atoll uninstall`

use super::engine;
use super::install::{self, CONFIG_FOLDER, FILES, PROGRAMS, UNIT};
use super::node_file::{self, KEPT_FOLDER, NodeFile};
use super::step::{Journal, Step, output};
use crate::args::{Global, UninstallArgs};
use crate::commands::support::agreed;
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use atoll_model::Role;
use atoll_node::config::NodeConfig;
use std::io::IsTerminal;
use std::path::Path;

/// In /run, so that a reboot in the middle undoes it.
const DROP_IN: &str = "/run/systemd/system/atoll-node.service.d/uninstall.conf";
const LAST_CONFIG: &str = "/run/atoll-uninstall.toml";

pub(in crate::commands) fn run(args: &UninstallArgs, global: &Global) -> Outcome {
    let _lock = install::lock_machine("uninstall", args.dry_run)?;
    check_no_other_units()?;
    let mut journal = Journal::new(args.dry_run);
    let mut file =
        if Path::new(node_file::PATH).exists() { NodeFile::open(&mut journal)? } else { NodeFile::default() };
    if let Some(config) = file.existing()? {
        confirm(args, &config)?;
        stop(&mut file, &config, &mut journal)?;
        let unmount =
            |folder: &std::path::PathBuf| Step::Try(vec!["umount".to_owned(), folder.display().to_string()]);
        journal.take(atoll_host::mounted_disk_images(&config.data_dir).iter().map(unmount))?;
    }
    if Path::new(super::etcd::MASKED).exists() {
        out::note(
            "note: the package etcd-server stays, with its unit masked; `apt-get purge etcd-server` removes it",
        );
    }
    if Path::new(node_file::PATH).exists() {
        journal.take([
            Step::Remove(KEPT_FOLDER.into()),
            Step::run(&format!("cp -aT {CONFIG_FOLDER} {KEPT_FOLDER}")),
        ])?;
    }
    if Path::new(engine::CONFIG_FILE).exists() {
        out::note(
            "note: podman stays, with its images; `podman system reset` and `apt-get purge podman` remove them",
        );
    }
    journal.take(
        [
            CONFIG_FOLDER,
            "/var/lib/atoll-upgrade",
            "/usr/lib/atoll",
            engine::CONFIG_FILE,
            engine::WRAPPER_CONFIG_FILE,
        ]
        .map(|path| Step::Remove(path.into())),
    )?;
    if install::is_packaged() {
        journal.take([Step::run("dpkg --purge atoll")])?;
    }
    if output(&["id", "atoll"]).is_ok() {
        journal.take([Step::attempt("userdel atoll")])?;
    }
    journal.take(
        FILES.map(|(path, _)| path).into_iter().chain(PROGRAMS).map(|path| Step::Remove(path.into())),
    )?;
    journal.take([Step::run("systemctl daemon-reload")])?;
    let kept = ["/var/lib/atoll", install::BACKUP_FOLDER];
    if global.output == Format::Json {
        out::json(&serde_json::json!({ "dry_run": args.dry_run, "steps": journal.steps, "kept": kept }));
    }
    if !args.dry_run {
        out::note(&format!("Atoll is removed; its data and configuration stay in {}", kept.join(" and ")));
    }
    Ok(())
}

/// They would lose their programs and configuration while they run.
fn check_no_other_units() -> Outcome {
    let units = ["atoll-control", "atoll-edge", "atoll-gateway", "atoll-host", "atoll-anycast"];
    let is_used = |unit: &&str| {
        ["is-active", "is-enabled"].iter().any(|question| output(&["systemctl", question, unit]).is_ok())
    };
    units.into_iter().find(is_used).map_or(Ok(()), |unit| {
        Err(Failure::failed(format!("the unit {unit} was set up by hand; nothing was changed"))
            .fix(format!("stop it first: `systemctl disable --now {unit}`")))
    })
}

fn confirm(args: &UninstallArgs, config: &NodeConfig) -> Outcome {
    let question =
        format!("this stops the node {} ({}) and every app on this server", config.name, config.roles);
    if args.yes || args.dry_run || std::io::stdin().is_terminal() && agreed(&format!("{question}; go on?"))? {
        return Ok(());
    }
    Err(Failure::usage(format!("{question}; nothing was changed")).fix("add --yes to confirm"))
}

/// Instances outlive their node, so it runs once more with the order to stop them: only it knows their containers, and
/// how long each may take.
fn stop(file: &mut NodeFile, config: &NodeConfig, journal: &mut Journal) -> Outcome {
    if !Path::new(FILES[0].0).exists() {
        return Ok(());
    }
    if config.roles.has(Role::Host)
        && config.data_dir.join("instances").read_dir().is_ok_and(|mut found| found.next().is_some())
    {
        file.update("host.stop_instances_on_exit", true);
        file.update("host.exit_grace_ms", 20_000);
        let drop_in = format!(
            "[Service]\nExecStart=\nExecStart={} node --config {LAST_CONFIG} --hot-restart\n",
            PROGRAMS[0]
        );
        journal.take([Step::write(LAST_CONFIG, file.text(), 0o600), Step::write(DROP_IN, drop_in, 0o644)])?;
        journal.take([
            Step::run("systemctl daemon-reload"),
            Step::attempt(&format!("systemctl restart {UNIT}")),
        ])?;
    }
    journal.take([Step::run(&format!("systemctl disable --now {UNIT}"))])?;
    if !journal.is_dry_run {
        install::wait_until_stopped(&config.data_dir)?;
        // What still drains from earlier restarts. It fails if nothing does.
        let _nothing_is_left = output(&["systemctl", "kill", "--signal=KILL", UNIT]);
    }
    journal.take([DROP_IN, LAST_CONFIG].map(|path| Step::Remove(path.into())))
}
