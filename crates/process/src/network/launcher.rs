//! Starts a program in a network namespace: a new one, or that of a running instance.
//!
//! Without root, the namespace needs a user namespace, which only a process with a single thread can make or enter. So
//! `atoll` and `atoll-sidecar` do this before anything else, and then become the program.

use super::{SocketKind, capture, helper};
use crate::deferred_env::next_command;
use nix::sched::{CloneFlags, unshare};
use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountPropagationFlags, fsconfig_create, fsmount, fsopen,
    mount_bind, mount_change,
};
use rustix::process::{getegid, geteuid};
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{ExitCode, Stdio};

/// `create-network RESOLV_CONF -- COMMAND…`, with a unix socket as standard input. The launcher writes a byte when the
/// namespace exists, and waits for one. If the command can't be run, it writes the error's number.
pub const CREATE: &str = "create-network";
/// `join-network RESOLV_CONF PID START_TIME -- COMMAND…`
pub const JOIN: &str = "join-network";
/// `probe-network RESOLV_CONF` tries all that an isolated instance needs.
pub const PROBE: &str = "probe-network";
/// The file beside `RESOLV_CONF` with the command's hostname, if it gets one.
pub const HOSTNAME_FILE: &str = "hostname";

/// Through these sockets, the C library would resolve names in the host's network.
const RESOLVER_SOCKETS: [&str; 2] = ["/run/nscd/socket", "/run/systemd/resolve/io.systemd.Resolve"];

/// If this process was started as a launcher or as a socket helper, does that work.
#[must_use]
pub fn run_if_asked() -> Option<ExitCode> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let number = |text: &OsString| text.to_str()?.parse::<u64>().ok();
    let process = |pid, start_time| Some((u32::try_from(number(pid)?).ok()?, number(start_time)?));
    let outcome = match (arguments.first()?.to_str()?, &arguments[1..]) {
        (CREATE, [resolv_conf, _, program, rest @ ..]) => launch(resolv_conf.as_ref(), program, rest),
        (JOIN, [resolv_conf, pid, start_time, _, program, rest @ ..]) => {
            let (pid, start_time) = process(pid, start_time)?;
            let joined = helper::enter(pid, start_time).and_then(|()| use_resolver(resolv_conf.as_ref()));
            joined.and_then(|()| Err(context(&program.to_string_lossy(), next_command(program, rest).exec())))
        }
        (PROBE, [resolv_conf]) => create(resolv_conf.as_ref())
            .and_then(|()| capture::install(SocketKind::make, None, &[]))
            .map(drop),
        (helper::ARGUMENT, [_, pid, _, start_time]) => {
            let (pid, start_time) = process(pid, start_time)?;
            helper::serve(pid, start_time)
        }
        _ => return None,
    };
    Some(outcome.map_or_else(
        |error| {
            // There is nobody else to tell.
            let _unheard = writeln!(io::stderr(), "atoll: {error}");
            // As a shell says it of a command that it can't run.
            ExitCode::from(126)
        },
        |()| ExitCode::SUCCESS,
    ))
}

fn launch(resolv_conf: &Path, program: &OsString, arguments: &[OsString]) -> io::Result<()> {
    // The copy closes when the program runs, which is how the host learns of that.
    let mut host = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    create(resolv_conf)?;
    host.write_all(&[0])?;
    host.read_exact(&mut [0]).map_err(|cause| context("the host gave up the start", cause))?;
    let cause = next_command(program, arguments).stdin(Stdio::null()).exec();
    host.write_all(&cause.raw_os_error().unwrap_or_default().to_be_bytes())?;
    Err(cause)
}

fn create(resolv_conf: &Path) -> io::Result<()> {
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    if user != 0 {
        let map = || {
            unshare(CloneFlags::CLONE_NEWUSER)?;
            fs::write("/proc/self/setgroups", "deny")?;
            fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
            fs::write("/proc/self/gid_map", format!("{group} {group} 1"))
        };
        map().map_err(|cause| context("cannot create a user namespace", cause))?;
    }
    unshare(CloneFlags::CLONE_NEWNET)
        .map_err(|cause| context("cannot create a network namespace", cause.into()))?;
    // Programs that need no such port must still start.
    let _privileged = allow_low_ports().is_err();
    use_resolver(resolv_conf)
}

/// Lets any user bind ports below 1024, since nobody else is in this network.
fn allow_low_ports() -> io::Result<()> {
    const SYSCTL: &str = "sys/net/ipv4/ip_unprivileged_port_start";
    fs::write(Path::new("/proc").join(SYSCTL), "0").or_else(|_| {
        // On a server that is itself a container, `/proc/sys` is read-only. This mount is attached nowhere.
        let procfs = fsopen("proc", FsOpenFlags::FSOPEN_CLOEXEC)?;
        fsconfig_create(&procfs)?;
        let root = fsmount(&procfs, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?;
        fs::File::from(openat(&root, SYSCTL, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?)
            .write_all(b"0")
    })
}

fn use_resolver(resolv_conf: &Path) -> io::Result<()> {
    let replace = || -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
        mount_bind(resolv_conf, "/etc/resolv.conf")?;
        for socket in RESOLVER_SOCKETS.into_iter().filter(|socket| Path::new(socket).exists()) {
            mount_bind("/dev/null", socket)?;
        }
        Ok(())
    };
    replace().map_err(|cause| context("cannot mount /etc/resolv.conf", cause))?;
    set_hostname(&resolv_conf.with_file_name(HOSTNAME_FILE))
}

fn set_hostname(file: &Path) -> io::Result<()> {
    let name = match fs::read(file) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(()),
        name => name?,
    };
    let set = || -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWUTS)?;
        Ok(rustix::system::sethostname(&name)?)
    };
    let advice = "cannot set the hostname. The host's systemd unit may be outdated: its operator can repeat `atoll setup`";
    set().map_err(|cause| context(advice, cause))
}

fn context(what: &str, cause: io::Error) -> io::Error {
    io::Error::new(cause.kind(), format!("{what}: {cause}"))
}
