//! Gives a host a container engine and an image builder.

use super::step::{Journal, Step, output};
use super::{apt, buildah};
use crate::args::MachineArgs;
use crate::failure::{Failure, Outcome};
use atoll_model::Role;
use atoll_node::config::NodeConfig;
use std::path::Path;

pub(super) const CONFIG_FILE: &str = "/etc/containers/containers.conf.d/50-atoll.conf";
const CONFIG: &str = "# With crun and AppArmor, the processes of a container can't signal each other.\n[engine]\nruntime = \"runc\"\n\
    # Each command in a container leaves two processes for this many seconds.\nexit_command_delay = 20\n";
/// Has podman call runc through a wrapper, which lets commands open their standard streams by name.
pub(super) const WRAPPER_CONFIG_FILE: &str = "/etc/containers/containers.conf.d/51-atoll-runc.conf";
const WRAPPER_CONFIG: &str = include_str!("../../../../../infra/podman/51-atoll-runc.conf");
const WRAPPER_FILE: &str = "/usr/lib/atoll/runc";
const WRAPPER: &str = include_str!("../../../../../infra/podman/runc");
const PODMAN_SOCKET: &str = "/run/podman/podman.sock";
const PODMAN_MAJOR_MIN: u32 = 4;
pub(super) const DECLINE: &str = "for a server without containers and image builds, add --no-containers";
/// Each program with its package. One that exists is kept, since Docker and the initramfs bring their own.
const PROGRAMS: [(&str, &str); 5] = [
    ("podman", "podman"),
    ("runc", "runc"),
    ("catatonit", "catatonit"),
    // For the self-test, and for the units of builds.
    ("busybox", "busybox"),
    ("dbus-send", "dbus"),
];

/// Whether this server gets an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EnginePlan {
    Skip,
    /// With the cause and its remedy. Such a server still runs programs and static sites.
    Unavailable(&'static str),
    Install,
}

/// Decides that before anything is changed, and refuses a system whose podman is too old.
pub(super) fn plan(config: &NodeConfig, args: &MachineArgs, journal: &Journal) -> Outcome<EnginePlan> {
    if !config.roles.has(Role::Host) || args.no_containers {
        return Ok(EnginePlan::Skip);
    }
    if output(&["systemctl", "show", "--value", "--property=LoadState", "dbus.service"])
        .is_ok_and(|state| state.trim() == "masked")
    {
        return Ok(EnginePlan::Unavailable(
            "D-Bus is masked: run `systemctl unmask dbus.service dbus.socket`",
        ));
    }
    let installed =
        output(&["podman", "--version"]).ok().and_then(|text| Some(atoll_host::podman_version(&text)?.0));
    let (what, remedy) = match installed.or_else(|| Some(apt::candidate("podman", journal)?.0)) {
        Some(PODMAN_MAJOR_MIN..) => return Ok(EnginePlan::Install),
        // A dry run has not fetched apt's lists.
        None if journal.is_dry_run && apt::exists() => return Ok(EnginePlan::Install),
        Some(major) => (
            format!("this system has podman {major}, and Atoll needs {PODMAN_MAJOR_MIN} or later"),
            "use Debian 12, Ubuntu 24.04, or a later one",
        ),
        None if apt::exists() => {
            return Ok(EnginePlan::Unavailable("apt finds no podman: check its network and apt's sources"));
        }
        None => (
            "this system has neither podman nor apt".to_owned(),
            "install podman, runc, catatonit and busybox",
        ),
    };
    Err(Failure::failed(format!("{what}; nothing was changed"))
        .fix(format!("{remedy}, and run this command again; {DECLINE}")))
}

/// Installs what is missing. Returns a warning if the server lacks something.
pub(super) async fn install(
    plan: EnginePlan,
    config: &NodeConfig,
    journal: &mut Journal,
) -> Outcome<Option<String>> {
    if config.host.hard_disk_limits
        && !has_program("mkfs.ext4")
        && !(apt::exists() && apt::install(&["e2fsprogs"], journal).is_ok())
    {
        crate::out::note("note: install e2fsprogs, or the sizes of volumes are only measured");
    }
    match plan {
        EnginePlan::Skip => return Ok(None),
        EnginePlan::Unavailable(cause) => {
            return Ok(Some(format!(
                "this server can't build or run images, and had no self-test, because {cause}, and run this command again"
            )));
        }
        EnginePlan::Install => {}
    }
    // Podman's socket would take precedence, and the node would lose sight of its containers in Docker.
    let has_instances =
        config.data_dir.join("instances").read_dir().is_ok_and(|mut found| found.next().is_some());
    let keeps_engine = config.host.engine_socket().is_some_and(|socket| socket != Path::new(PODMAN_SOCKET))
        && has_instances
        && output(&["systemctl", "is-active", "podman.socket"]).is_err();
    if keeps_engine {
        return Ok(Some("this host keeps the container engine that its instances use, so podman and the builder were not installed".to_owned()));
    }
    if apt::exists() {
        let missing =
            PROGRAMS.iter().filter(|(program, _)| !has_program(program)).map(|(_, package)| *package);
        let mut packages: Vec<&str> = missing.collect();
        // Buildah links against SQLite.
        let sqlite = format!("/usr/lib/{}-linux-gnu/libsqlite3.so.0", std::env::consts::ARCH);
        packages.extend((!Path::new(&sqlite).exists()).then_some("libsqlite3-0"));
        apt::install(&packages, journal).map_err(|failure| {
            failure.fix(format!("remove the cause, and run this command again; {DECLINE}"))
        })?;
    }
    if journal.is_dry_run || has_program("runc") {
        configure_runc(journal)?;
    }
    // A minimal system has no running message bus, over which systemd starts the units of builds and containers.
    if output(&["systemctl", "is-active", "dbus.service"]).is_err() {
        journal.take([Step::run("systemctl start dbus.socket dbus.service")])?;
    }
    let builder = buildah::install(journal).await;
    if ["is-enabled", "is-active"]
        .iter()
        .any(|question| output(&["systemctl", question, "podman.socket"]).is_err())
    {
        journal.take([Step::run("systemctl enable --now podman.socket")])?;
    }
    Ok(builder.err().map(|failure| {
        format!(
            "some Dockerfiles won't build here, because no current builder was installed: {}",
            failure.what
        )
    }))
}

/// Keeps the settings that exist, since the operator may have edited them.
fn configure_runc(journal: &mut Journal) -> Outcome {
    let settings = [(CONFIG_FILE, CONFIG), (WRAPPER_CONFIG_FILE, WRAPPER_CONFIG)];
    let missing = Vec::from_iter(settings.into_iter().filter(|(file, _)| !Path::new(file).exists()));
    journal.take([Step::write(WRAPPER_FILE, WRAPPER, 0o755)])?;
    journal.take(missing.iter().map(|(file, text)| Step::write(file, *text, 0o644)))?;
    // A running service has read its settings already. Containers outlive it.
    if !missing.is_empty() && output(&["systemctl", "is-active", "podman.service"]).is_ok() {
        journal.take([Step::run("systemctl restart podman.service")])?;
    }
    Ok(())
}

fn has_program(name: &str) -> bool {
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/usr/libexec/podman"]
        .iter()
        .any(|folder| Path::new(folder).join(name).exists())
}
