//! Limits of processors, memory and processes, by control groups of either version.
//!
//! An instance's group is `atoll.slice/atoll-ORG.slice/instances/ID`. The top leaves the platform its reserve, and
//! organizations get equal [shares] below it. The names are those of systemd's slices, so that the containers and builds
//! that systemd places get into the same tree.

pub(crate) mod cpu_weights;
mod io_cost;
pub(crate) mod shares;

use atoll_model::{InstanceId, NodeName, OrgName, Resources};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ROOT: &str = "/sys/fs/cgroup";
/// The default of `host.slice`. COMPAT(3a0bc0ae): also the group above those of adopted instances.
const TOP: &str = "atoll";
/// The period in which CPU time is counted, in microseconds.
const PERIOD_US: u64 = 100_000;
/// How often to try to remove a group, and the wait between.
const TRIES: u32 = 20;
const PAUSE: Duration = Duration::from_millis(50);
/// The controllers that limits need.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// Describes [`OomCause::Host`] to the app's developer.
pub(crate) const HOST_OUT_OF_MEMORY: &str = "its host had no more memory for its organization";

/// The tree with all instances of a host.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Cgroups {
    hierarchy: Hierarchy,
    name: String,
}

/// The groups of one organization.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct OrgCgroups {
    tree: Cgroups,
    pub slice: String,
}

/// The limit for which the kernel has killed a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OomCause {
    OwnLimit,
    /// That of its organization, of all instances, or of the machine.
    Host,
}

/// Where the kernel has the groups.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Hierarchy {
    /// One tree with all controllers (version 2).
    Unified(PathBuf),
    /// A tree for each controller (version 1).
    Separate(PathBuf),
}

impl Cgroups {
    pub(crate) fn find(name: Option<&NodeName>) -> Self {
        // A dash separates the levels in a slice's name.
        Self { hierarchy: Hierarchy::find(), name: name.map_or(TOP, NodeName::as_str).replace('-', "_") }
    }

    pub(crate) fn of_org(&self, org: &OrgName) -> OrgCgroups {
        OrgCgroups {
            tree: self.clone(),
            slice: format!("{}-{}.slice", self.name, org.as_str().replace('-', "_")),
        }
    }

    fn path(&self) -> String {
        format!("{}.slice", self.name)
    }
}

impl OrgCgroups {
    fn path(&self) -> String {
        format!("{}/{}", self.tree.path(), self.slice)
    }

    /// The parent of the groups that systemd does not manage.
    pub(crate) fn instances_path(&self) -> String {
        format!("{}/instances", self.path())
    }

    /// Makes the groups down to that parent. While it has the controllers, systemd can't turn them off above.
    pub(crate) fn create(&self) -> io::Result<()> {
        if !self.tree.hierarchy.limits_memory() {
            return Err(io::Error::other("the kernel has no memory controller here"));
        }
        self.create_parents()
    }

    /// Makes the groups of an instance, with its limits. Returns those that its processes have to join.
    pub(crate) fn make(&self, instance: &InstanceId, limits: &Resources) -> Result<Vec<PathBuf>, String> {
        let hierarchy = &self.tree.hierarchy;
        let groups = hierarchy.groups(&format!("{}/{instance}", self.instances_path()));
        let failed = |what: &Path, cause: io::Error| {
            format!(
                "this host can't limit what a program uses ({}: {cause}): run the service in a container, or leave out \
                 `resources`; if they are the organization's defaults, ask the operator",
                what.display()
            )
        };
        self.create_parents().map_err(|cause| failed(Path::new(ROOT), cause))?;
        for group in &groups {
            create_group(group).map_err(|cause| failed(group, cause))?;
        }
        // Only a kernel that accounts for swap has the file.
        let no_swap = hierarchy.no_swap(&groups, limits).filter(|(file, _)| file.exists());
        for (file, value) in hierarchy.settings(&groups, limits).into_iter().chain(no_swap) {
            fs::write(&file, value).map_err(|cause| failed(&file, cause))?;
        }
        Ok(groups)
    }

    /// Why the kernel has killed a process of the instance, if it has.
    pub(crate) fn oom_cause(&self, instance: &InstanceId) -> Option<OomCause> {
        let hierarchy = &self.tree.hierarchy;
        let group = self.existing(instance).into_iter().find(|group| hierarchy.oom_kills(group) > 0)?;
        let is_own = match hierarchy {
            Hierarchy::Unified(_) => read_sum(&group.join("memory.events"), &["oom"]) > 0,
            Hierarchy::Separate(_) => {
                let [peak, limit] = ["max_usage", "limit"]
                    .map(|name| read_number(&group.join(format!("memory.{name}_in_bytes"))));
                peak >= limit.map(|limit| limit / 10 * 9)
            }
        };
        Some(if is_own { OomCause::OwnLimit } else { OomCause::Host })
    }

    /// How many processes of a running program the kernel has killed. The engine names a container's group.
    pub(crate) fn oom_kills(&self, instance: &InstanceId, container_pid: Option<u32>) -> u64 {
        let hierarchy = &self.tree.hierarchy;
        let of_container = container_pid.and_then(|pid| hierarchy.memory_group_of(&pid.to_string()));
        let of_container =
            of_container.filter(|group| group.starts_with(hierarchy.group("memory", &self.path())));
        self.existing(instance).iter().chain(&of_container).map(|group| hierarchy.oom_kills(group)).sum()
    }

    /// The groups that an instance has.
    pub(crate) fn existing(&self, instance: &InstanceId) -> Vec<PathBuf> {
        let paths = [self.instances_path(), TOP.to_owned()].map(|parent| format!("{parent}/{instance}"));
        paths
            .iter()
            .flat_map(|path| self.tree.hierarchy.groups(path))
            .filter(|group| group.is_dir())
            .collect()
    }

    /// Removes the groups of an instance whose program has ended, and kills the daemons that are left in them. Blocks.
    pub(crate) fn remove(&self, instance: &InstanceId) {
        for group in self.existing(instance) {
            let mut tries = 0;
            while let Err(cause) = fs::remove_dir(&group) {
                tries += 1;
                if tries == TRIES {
                    tracing::warn!(group = %group.display(), %cause, "a control group could not be removed");
                    break;
                }
                let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
                for pid in members.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)) {
                    let _has_ended = kill_process(pid, Signal::KILL).is_err();
                }
                std::thread::sleep(PAUSE);
            }
        }
    }

    fn create_parents(&self) -> io::Result<()> {
        let (hierarchy, path) = (&self.tree.hierarchy, &self.instances_path());
        let levels = [self.tree.path(), self.path(), path.clone()];
        levels.iter().flat_map(|level| hierarchy.groups(level)).try_for_each(|group| create_group(&group))?;
        if let Hierarchy::Unified(root) = hierarchy {
            for level in Vec::from_iter(Path::new(path).ancestors()).into_iter().rev() {
                let file = root.join(level).join("cgroup.subtree_control");
                // The top group of a container may have processes. No group below it could then be joined.
                if let Err(cause) = fs::write(&file, "+memory")
                    && cause.kind() == io::ErrorKind::ResourceBusy
                {
                    return Err(cause);
                }
                // A controller that this kernel lacks shows when its limit is set.
                let controllers = CONTROLLERS.iter().chain(&["io"]);
                controllers.for_each(|controller| drop(fs::write(&file, format!("+{controller}"))));
            }
        }
        Ok(())
    }
}

impl Hierarchy {
    pub(crate) fn find() -> Self {
        Self::below(Path::new(ROOT))
    }

    fn below(root: &Path) -> Self {
        match root.join("cgroup.controllers").exists() {
            true => Self::Unified(root.to_owned()),
            false => Self::Separate(root.to_owned()),
        }
    }

    /// Whether the kernel can limit memory. Systemd ignores a unit's limit otherwise.
    pub(crate) fn limits_memory(&self) -> bool {
        match self {
            Self::Unified(root) => fs::read_to_string(root.join("cgroup.controllers"))
                .is_ok_and(|names| names.contains("memory")),
            Self::Separate(root) => root.join("memory").is_dir(),
        }
    }

    /// A group's folder in each tree.
    fn groups(&self, path: &str) -> Vec<PathBuf> {
        let mut groups = CONTROLLERS.map(|controller| self.group(controller, path)).to_vec();
        groups.dedup();
        // Version 1 counts CPU time in a controller of its own, which mostly shares the tree of `cpu`.
        if let Self::Separate(root) = self
            && root.join("cpuacct").symlink_metadata().is_ok_and(|tree| tree.is_dir())
        {
            groups.push(self.group("cpuacct", path));
        }
        groups
    }

    fn group(&self, controller: &str, path: &str) -> PathBuf {
        match self {
            Self::Unified(root) => root.join(path),
            Self::Separate(root) => root.join(controller).join(path),
        }
    }

    /// The setting that keeps a program from exceeding its memory in swap, which has a limit of its own.
    fn no_swap(&self, groups: &[PathBuf], limits: &Resources) -> Option<(PathBuf, String)> {
        let bytes = limits.memory_bytes?;
        Some(match self {
            Self::Unified(_) => (groups.first()?.join("memory.swap.max"), "0".to_owned()),
            // This one counts memory and swap together.
            Self::Separate(_) => (groups.get(1)?.join("memory.memsw.limit_in_bytes"), bytes.to_string()),
        })
    }

    /// The files that set the limits.
    fn settings(&self, groups: &[PathBuf], limits: &Resources) -> Vec<(PathBuf, String)> {
        let quota = limits.cpu_millis.map(|millis| u64::from(millis) * PERIOD_US / 1_000);
        let (memory, processes) = (limits.memory_bytes, limits.processes);
        let mut files = Vec::new();
        let mut set = |group: &Path, name: &str, value: Option<String>| {
            files.extend(value.map(|value| (group.join(name), value)));
        };
        match (self, groups) {
            (Self::Unified(_), [group]) => {
                set(group, "cpu.max", quota.map(|quota| format!("{quota} {PERIOD_US}")));
                set(group, "memory.max", memory.map(|bytes| bytes.to_string()));
                set(group, "pids.max", processes.map(|count| count.to_string()));
            }
            (Self::Separate(_), [cpu, of_memory, pids, ..]) => {
                set(cpu, "cpu.cfs_period_us", quota.map(|_| PERIOD_US.to_string()));
                set(cpu, "cpu.cfs_quota_us", quota.map(|quota| quota.to_string()));
                set(of_memory, "memory.limit_in_bytes", memory.map(|bytes| bytes.to_string()));
                set(pids, "pids.max", processes.map(|count| count.to_string()));
            }
            _ => {}
        }
        files
    }

    /// Whether the kernel has killed a process in the group of this one.
    pub(crate) fn own_ran_out_of_memory(&self) -> bool {
        self.memory_group_of("self").is_some_and(|group| self.oom_kills(&group) > 0)
    }

    /// `process` is a name in `/proc`.
    fn memory_group_of(&self, process: &str) -> Option<PathBuf> {
        let marker = if matches!(self, Self::Unified(_)) { "0::/" } else { ":memory:/" };
        let groups = fs::read_to_string(format!("/proc/{process}/cgroup")).ok()?;
        groups.lines().find_map(|line| line.split_once(marker)).map(|(_, path)| self.group("memory", path))
    }

    fn oom_kills(&self, group: &Path) -> u64 {
        let file =
            group.join(if matches!(self, Self::Unified(_)) { "memory.events" } else { "memory.oom_control" });
        read_sum(&file, &["oom_kill"])
    }
}

/// Whatever the node's umask is, runtimes such as the JVM can read their limits, and nobody can list the organizations.
fn create_group(group: &Path) -> io::Result<()> {
    fs::create_dir_all(group).and_then(|()| fs::set_permissions(group, fs::Permissions::from_mode(0o711)))
}

fn read_number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Adds up some of the values in a file with a name and a number on each line.
fn read_sum(file: &Path, names: &[&str]) -> u64 {
    let text = fs::read_to_string(file).unwrap_or_default();
    let pairs = text.lines().filter_map(|line| line.split_once(' ')).filter(|(name, _)| names.contains(name));
    pairs.filter_map(|(_, value)| value.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn below(root: &Path) -> OrgCgroups {
        Cgroups { hierarchy: Hierarchy::below(root), name: TOP.to_owned() }.of_org(&OrgName::default_org())
    }

    #[test]
    fn a_limit_of_memory_leaves_no_swap() {
        let limits = Resources { cpu_millis: None, memory_bytes: Some(64 << 20), processes: None };
        let (instance, folder) = (InstanceId::from_parts(1, 1), tempfile::tempdir().unwrap());
        for (at, name, value) in [(1, "memory.memsw.limit_in_bytes", "67108864"), (0, "memory.swap.max", "0")]
        {
            let cgroups = below(folder.path());
            let file = cgroups.make(&instance, &limits).unwrap()[at].join(name);
            fs::File::create_new(&file).expect("a kernel without the file is left alone");
            cgroups.make(&instance, &limits).unwrap();
            assert_eq!(fs::read_to_string(file).unwrap(), value);
            fs::write(folder.path().join("cgroup.controllers"), "cpu memory pids").unwrap();
        }
    }

    #[test]
    fn both_versions_get_the_same_limits() {
        let limits = Resources { cpu_millis: Some(1_500), memory_bytes: Some(64 << 20), processes: Some(9) };
        let instance = InstanceId::from_parts(1, 1);
        let folder = tempfile::tempdir().unwrap();
        let values = |cgroups: OrgCgroups| {
            let groups = cgroups.make(&instance, &limits).unwrap();
            let read = |(file, _): (PathBuf, String)| {
                (file.file_name().unwrap().to_str().unwrap().to_owned(), fs::read_to_string(file).unwrap())
            };
            cgroups.tree.hierarchy.settings(&groups, &limits).into_iter().map(read).collect::<Vec<_>>()
        };
        let own = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect::<Vec<_>>()
        };
        let separate = own(&[
            ("cpu.cfs_period_us", "100000"),
            ("cpu.cfs_quota_us", "150000"),
            ("memory.limit_in_bytes", "67108864"),
            ("pids.max", "9"),
        ]);
        assert_eq!(values(below(folder.path())), separate);
        fs::write(folder.path().join("cgroup.controllers"), "cpu memory pids").unwrap();
        let unified = own(&[("cpu.max", "150000 100000"), ("memory.max", "67108864"), ("pids.max", "9")]);
        assert_eq!(values(below(folder.path())), unified);
    }
}
