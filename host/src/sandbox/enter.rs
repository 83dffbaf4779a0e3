//! Puts the present process into a sandbox, and makes it the program.

use super::vm::transport::AgentEndpoint;
use super::vm::{self, Machine};
use super::{PRIVATE, Sandbox, VolumeMount, ownership, syscalls};
use crate::program::{find, start_fault};
use atoll_process::deferred_env::{next_command, next_environment};
use nix::sched::{CloneFlags, unshare};
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fstat, mkdirat, open, openat, openat2};
use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind, mount_change};
use rustix::process::{Gid, Uid, umask};
use rustix::thread::{set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use std::ffi::{CString, OsStr, OsString};
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Component, Path, PathBuf};

/// Enters the sandbox that `described` describes, and becomes the command. It returns only if that fails, or with the exit
/// status of a command that has a virtual machine. The process must have a single thread.
///
/// # Errors
/// Why the command does not run, for the app's developer.
pub fn enter(described: &str, command: &[OsString]) -> Result<u8, String> {
    let described = serde_json::from_str::<(Sandbox, Option<Machine>)>(described);
    let (sandbox, machine) =
        described.map_err(|_| "the sandbox is not described as this version expects".to_owned())?;
    let (program, arguments) = command.split_first().ok_or("which command?")?;
    let agent = sandbox.agent_file.as_deref().map(AgentEndpoint::read).transpose();
    let agent = agent.map_err(|cause| format!("cannot find its virtual machine: {cause}"))?;
    lock_in(&sandbox, machine.as_ref()).map_err(|why| format!("cannot enter the sandbox: {why}"))?;
    if let (Some(agent), None) = (&agent, &machine) {
        return vm::exec::run(agent, command).map_err(|cause| format!("its virtual machine: {cause}"));
    }
    let is_in_image = machine.as_ref().is_some_and(|machine| machine.image.is_some());
    let program = &if is_in_image { program.clone() } else { find_program(program)?.into_os_string() };
    if let Some(machine) = machine {
        let agent = agent.ok_or("its virtual machine has no agent")?;
        let ended =
            vm::run(&machine, &agent, sandbox.user, &[std::slice::from_ref(program), arguments].concat());
        return ended.map_err(|cause| format!("its virtual machine can't be started: {cause}"));
    }
    let cause = next_command(program, arguments).exec();
    Err(start_fault(Path::new(program), &cause))
}

fn find_program(name: &OsStr) -> Result<PathBuf, String> {
    let folder =
        std::env::current_dir().map_err(|cause| format!("cannot find the working directory: {cause}"))?;
    let environment = next_environment();
    let path = environment.get(OsStr::new("PATH")).and_then(|path| path.to_str());
    find(&name.to_string_lossy(), &folder, path).map_err(|error| error.to_string())
}

fn lock_in(sandbox: &Sandbox, machine: Option<&Machine>) -> Result<(), String> {
    let at = |what: &'static str| move |cause: io::Error| format!("{what}: {cause}");
    for group in &sandbox.cgroups {
        fs::write(group.join("cgroup.procs"), "0").map_err(at("its limits"))?;
    }
    // A container around the node may forbid it.
    let _keeps_its_score =
        fs::write("/proc/self/oom_score_adj", crate::program::OOM_SCORE_ADJUST.to_string()).is_err();
    let here = std::env::current_dir().map_err(at("its folder"))?;
    let groups: Vec<Gid> = sandbox.groups.iter().map(|group| Gid::from_raw(*group)).collect();
    set_thread_groups(&groups).map_err(io::Error::from).map_err(at("its groups"))?;
    see_few_files(sandbox).map_err(at("its files"))?;
    sandbox.mounts.iter().try_for_each(|mount| mount_volume(&here, mount)).map_err(at("its volumes"))?;
    if let Some(home) = &sandbox.home {
        mount_home(&here, home).map_err(at("its folder"))?;
    }
    let here = sandbox.home.as_ref().unwrap_or(&here);
    let image = machine.and_then(|machine| machine.image.as_ref());
    let mut user = image.map_or(sandbox.user, |image| image.root_id);
    let of_guest = at("the files of its microVM, for which the host needs the current `vm.conf`");
    if machine.is_some() {
        vm::export::create(image).map_err(of_guest)?;
    }
    if let Some(address) = machine.and_then(|machine| machine.address) {
        vm::tap::create(address, user)
            .and_then(|()| vm::tap::provide_device_file(user))
            .map_err(at("its tap device"))?;
    }
    ownership::give_output(user);
    if let Some(image) = image {
        image.enter_user_namespace().map_err(of_guest)?;
        user = 0;
    }
    let group = Gid::from_raw(user);
    set_thread_res_gid(group, group, group).map_err(io::Error::from).map_err(at("its group"))?;
    let user = Uid::from_raw(user);
    set_thread_res_uid(user, user, user).map_err(io::Error::from).map_err(at("its user"))?;
    // With the user's rights, since the deploy may have named the folder.
    std::env::set_current_dir(here).map_err(|cause| closed(here, &cause))?;
    set_no_new_privs(true).map_err(io::Error::from).map_err(at("its rights"))?;
    syscalls::refuse().map_err(|error| format!("its system calls: {error}"))
}

/// Gives the process a view of the files in which the node's are hidden, and `/tmp` and other processes as well.
fn see_few_files(sandbox: &Sandbox) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWIPC)?;
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    // They are mounted where they were, once what is above them is hidden.
    let aliases = sandbox.aliases.iter().map(|(volume, alias)| Ok((held(volume)?.0, alias.clone())));
    let seen: Vec<(OwnedFd, PathBuf)> =
        sandbox.seen.iter().map(held).chain(aliases).collect::<Result<_, _>>()?;
    let names: Vec<(OwnedFd, PathBuf)> = sandbox
        .names
        .iter()
        .map(|(file, system)| Ok((held(file)?.0, system.clone())))
        .collect::<io::Result<_>>()?;
    let (temporary, _) = held(&sandbox.temporary)?;
    let named = with_rights_of(sandbox.user, || {
        let held = |path: &PathBuf| held(path).map_err(|cause| io::Error::other(closed(path, &cause)));
        sandbox.named.iter().map(held).collect::<io::Result<Vec<_>>>()
    })?;
    for place in PRIVATE.map(Path::new).into_iter().filter(|place| place.is_dir()) {
        put(&temporary, place)?;
    }
    put_back(&named)?;
    if sandbox.hidden.is_dir() {
        cover(&sandbox.hidden)?;
    }
    put_back(&seen)?;
    for (file, system) in &names {
        put(file, system)?;
    }
    if Path::new("/dev/shm").is_dir() {
        mount_fresh(Path::new("/dev/shm"), "mode=1777")?;
    }
    // Some containers in which a node runs do not let it.
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    let only_own = CString::from(c"hidepid=invisible");
    let _sees_others = mount("proc", "/proc", "proc", flags, only_own.as_c_str()).is_err();
    Ok(())
}

/// The program owns its working directory, so no link is followed there.
fn mount_volume(working_dir: &PathBuf, VolumeMount { volume, path }: &VolumeMount) -> io::Result<()> {
    let (flags, resolve) =
        (OFlags::PATH | OFlags::CLOEXEC, ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS);
    match openat2(held(working_dir)?.0, path, flags, Mode::empty(), resolve) {
        // A microVM has a link there.
        Err(Errno::LOOP) => Ok(()),
        place => put(&held(volume)?.0, &path_of(&place?)),
    }
}

/// Mounts the working directory, with its volumes, at a further path.
fn mount_home(working_dir: &PathBuf, home: &Path) -> io::Result<()> {
    let (source, place) = (held(working_dir)?.0, make_reachable(home, false)?);
    Ok(rustix::mount::mount_bind_recursive(path_of(&source), path_of(&place))?)
}

fn held(path: &PathBuf) -> io::Result<(OwnedFd, PathBuf)> {
    let opened = open(path, OFlags::PATH | OFlags::CLOEXEC | OFlags::NOFOLLOW, Mode::empty())?;
    Ok((opened, path.clone()))
}

/// Does something with the rights that the service's user has on the host.
fn with_rights_of<T>(user: u32, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    set_thread_res_gid(Gid::ROOT, Gid::from_raw(user), Gid::ROOT)?;
    set_thread_res_uid(Uid::ROOT, Uid::from_raw(user), Uid::ROOT)?;
    let done = work();
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
    done
}

fn closed(path: &Path, cause: &io::Error) -> String {
    let path = path.display();
    format!(
        "the service's user can't get to {path} ({cause}): list what it needs under `files`, and a deploy brings it here"
    )
}

/// Mounts folders and files where they were.
fn put_back(all: &[(OwnedFd, PathBuf)]) -> io::Result<()> {
    for (held, path) in all {
        let is_file = !FileType::from_raw_mode(fstat(held)?.st_mode).is_dir();
        let place = make_reachable(path, is_file)?;
        put(held, &path_of(&place))?;
    }
    Ok(())
}

fn put(what: &OwnedFd, place: &Path) -> io::Result<()> {
    Ok(mount_bind(path_of(what), place)?)
}

/// Mounts an empty folder, which everybody can enter, over another one.
fn cover(place: &Path) -> io::Result<()> {
    mount_fresh(place, "mode=0755,size=1m")
}

fn mount_fresh(place: &Path, options: &str) -> io::Result<()> {
    let options = CString::new(options)?;
    Ok(mount("tmpfs", place, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, options.as_c_str())?)
}

/// Makes sure that any user can get to a folder or file: hides what only root may enter on the way, and creates what is
/// missing. The program owns its `/tmp`, so this follows no link there, and works on descriptors.
fn make_reachable(path: &Path, is_file: bool) -> io::Result<OwnedFd> {
    let (mut at, mut current) =
        (PathBuf::from("/"), open("/", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?);
    for part in path.components().filter(|part| *part != Component::RootDir) {
        let is_private = PRIVATE.iter().any(|place| at.starts_with(place));
        let flags =
            OFlags::PATH | OFlags::CLOEXEC | if is_private { OFlags::NOFOLLOW } else { OFlags::empty() };
        at.push(part);
        let open_part = || openat(&current, part.as_os_str(), flags, Mode::empty());
        let next = match open_part() {
            Err(Errno::NOENT) => {
                create_at(&current, part.as_os_str(), is_file && at == path).and_then(|()| open_part())
            }
            result => result,
        }?;
        let mode = fstat(&next)?.st_mode;
        if FileType::from_raw_mode(mode).is_symlink() {
            return Err(io::Error::other(format!("{} is a link", at.display())));
        }
        current = if mode & 0o001 == 0 && at != path {
            cover(&path_of(&next))?;
            open_part()?
        } else {
            next
        };
    }
    Ok(current)
}

fn create_at(parent: &OwnedFd, name: &OsStr, is_file: bool) -> rustix::io::Result<()> {
    let mode = Mode::from_raw_mode(0o755);
    // This process has a single thread.
    let mask = umask(Mode::empty());
    let result = match is_file {
        true => openat(parent, name, OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC, mode).map(drop),
        false => mkdirat(parent, name, mode),
    };
    umask(mask);
    // A program and its first check enter at the same time, and share their `/tmp`.
    result.or_else(|cause| if cause == Errno::EXIST { Ok(()) } else { Err(cause) })
}

fn path_of(descriptor: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", descriptor.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn nothing_is_created_through_a_link_among_temporary_files() {
        let folder = tempfile::tempdir().unwrap();
        for (target, rest) in [(folder.path().join("marker"), ""), (folder.path().to_owned(), "/marker")] {
            let link = tempfile::Builder::new()
                .make_in("/tmp", |link| std::os::unix::fs::symlink(&target, link))
                .unwrap();
            let error =
                make_reachable(format!("{}{rest}", link.path().display()).as_ref(), true).unwrap_err();
            assert!(
                error.to_string().ends_with("is a link") && !folder.path().join("marker").exists(),
                "{error}"
            );
        }
    }
}
