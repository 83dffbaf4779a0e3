//! Isolates the build of an image: a systemd unit or a control group, a [root folder](rootfs), and a user namespace.
//!
//! The job's process calls [`run`], which starts a second builder. That one calls [`enter`], and is the first process of
//! a PID namespace, so all steps end with it. It ends when the job's process does, however that is killed.

use super::{BuilderTask, TASK_ON_STDIN, TASK_VARIABLE, rootfs};
use crate::cgroups::Cgroups;
use crate::container::user_ranges::{RANGE_SIZE, SPARE_RANGE};
use crate::sandbox::give;
use atoll_bundle::remove_tree;
use atoll_process::files::private_dir;
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::Mode;
use rustix::process::{DumpableBehavior, Gid, Uid, set_dumpable_behavior, umask};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;
use std::process::{Command, Stdio};

/// Runs the isolated builder. Returns whether it has a result.
pub(super) fn run(task: &BuilderTask) -> io::Result<bool> {
    // A child would inherit the restrictions of the node's unit, which forbid user and PID namespaces.
    let mut command = match crate::systemd::transient_service("the build of an image") {
        Some(service) => transient_unit(service, task),
        None => join_cgroups(task).map(|()| Command::new("unshare"))?,
    };
    command.args(["--pid", "--ipc", "--uts", "--fork", "--kill-child"]);
    command.arg(std::env::current_exe()?).arg("builder").env(TASK_VARIABLE, TASK_ON_STDIN);
    let name = command.get_program().display().to_string();
    let mut child = command.stdin(Stdio::piped()).spawn().map_err(context(&format!("run {name}")))?;
    // Every user can read a unit's variables, so the task travels in the pipe. `wait` would close that.
    let mut pipe = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let is_sent = writeln!(pipe, "{}", serde_json::to_string(task)?).is_ok();
    Ok(child.wait()?.success() && is_sent)
}

/// Runs `unshare` as a service of its own, with this job's network and name server.
fn transient_unit(mut command: Command, task: &BuilderTask) -> Command {
    let limits = &task.resources;
    let mut properties =
        ["OOMPolicy=continue", "CPUWeight=50", "KillSignal=SIGKILL"].map(String::from).to_vec();
    properties.push(format!("OOMScoreAdjust={}", crate::program::OOM_SCORE_ADJUST));
    properties.extend(
        limits
            .memory_bytes
            .iter()
            .flat_map(|bytes| [format!("MemoryMax={bytes}"), "MemorySwapMax=0".to_owned()]),
    );
    properties.extend(limits.cpu_millis.map(|millis| format!("CPUQuota={}%", millis.div_ceil(10))));
    properties.extend(limits.processes.map(|count| format!("TasksMax={count}")));
    command.args(task.cgroups.iter().map(|cgroups| format!("--slice={}", cgroups.slice)));
    command.arg(format!("--unit=atoll-build-{}", task.job));
    command.args(properties.iter().map(|property| format!("--property={property}")));
    command.arg(format!("--setenv={TASK_VARIABLE}={TASK_ON_STDIN}"));
    let variable = |name| Some(format!("--setenv={name}={}", std::env::var(name).ok()?));
    command.args(["PATH", "CONTAINERS_CONF"].into_iter().filter_map(variable));
    command.args(["nsenter", "--net", "--mount", &format!("--target={}", std::process::id()), "unshare"]);
    command
}

/// Applies the build's limits to this process. The host removes the groups when the job ends.
fn join_cgroups(task: &BuilderTask) -> io::Result<()> {
    if task.resources.is_default() {
        return Ok(());
    }
    let cgroups = task
        .cgroups
        .clone()
        .unwrap_or_else(|| Cgroups::find(None).of_org(&atoll_model::OrgName::default_org()));
    let groups = cgroups.make(&task.job.parse().map_err(io::Error::other)?, &task.resources);
    let groups = groups.map_err(|_advice_for_services| {
        io::Error::other("this host can't limit builds: let it write to /sys/fs/cgroup, or set the limits in `[host.builds]` to 0")
    })?;
    groups.iter().try_for_each(|group| fs::write(group.join("cgroup.procs"), "0"))
}

/// Reads the task, and gives up every right on the host.
pub(super) fn enter() -> io::Result<BuilderTask> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let task: BuilderTask = serde_json::from_str(&line)?;
    let first_id = task.first_user_id.unwrap_or(SPARE_RANGE);
    // The node's own umask would reach the image. The cache folder is private anyway.
    umask(Mode::WGRP | Mode::WOTH);
    give_folders(&task, first_id).map_err(context("give the build its folders"))?;
    rootfs::enter(&task, first_id).map_err(context("make the build's root folder"))?;
    enter_user_namespace(first_id).map_err(context("enter a user namespace"))?;
    std::thread::spawn(|| {
        let _job_has_ended = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(1);
    });
    Ok(task)
}

fn give_folders(task: &BuilderTask, first_id: u32) -> io::Result<()> {
    // A build can leave links in its cache, so root opens nothing below that folder.
    if fs::metadata(&task.cache)?.uid() != first_id {
        // It may be the mount point of a disk image.
        fs::read_dir(&task.cache)?.try_for_each(|entry| remove_tree(&entry?.path()))?;
        private_dir(&task.cache)?;
        lchown(&task.cache, Some(first_id), Some(first_id))?;
    }
    [&task.source, &task.secrets]
        .into_iter()
        .filter(|folder| folder.exists())
        .try_for_each(|folder| give(folder, first_id))
}

fn enter_user_namespace(first_id: u32) -> io::Result<()> {
    setns(user_namespace(first_id)?, CloneFlags::CLONE_NEWUSER)?;
    set_thread_groups(&[])?;
    set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    // The kernel locks the mounts that this copies: they can be neither removed nor made writable.
    unshare(CloneFlags::CLONE_NEWNS)?;
    // In a namespace of its own, a step would have all capabilities again. The limit is that of this namespace.
    fs::write("/proc/sys/user/max_user_namespaces", "0")
}

/// Creates the namespace in a child, because only a process outside of it may map a range of ids.
fn user_namespace(first_id: u32) -> io::Result<File> {
    let mut command = Command::new("unshare");
    command.args(["--user", "sh", "-c", "echo; read line"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn()?;
    if child.stdout.take().is_none_or(|mut output| output.read_exact(&mut [0]).is_err()) {
        return Err(io::Error::other("the kernel refuses it; check the sysctl user.max_user_namespaces"));
    }
    let process = Path::new("/proc").join(child.id().to_string());
    for map in ["uid_map", "gid_map"] {
        fs::write(process.join(map), format!("0 {first_id} {RANGE_SIZE}"))?;
    }
    let namespace = File::open(process.join("ns/user"))?;
    child.wait()?;
    Ok(namespace)
}

fn context(action: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {action}: {error}"))
}
