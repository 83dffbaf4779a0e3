//! Limits of processors, memory and processes, by control groups of either version.

use atoll_model::{InstanceId, Resources};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ROOT: &str = "/sys/fs/cgroup";
/// The group above those of instances.
const OURS: &str = "atoll";
/// The period in which CPU time is counted, in microseconds.
const PERIOD_US: u64 = 100_000;
/// How often to try to remove a group, and the wait between.
const TRIES: u32 = 20;
const PAUSE: Duration = Duration::from_millis(50);
/// The controllers that limits need.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// Where the kernel has the groups.
#[derive(Debug, Clone)]
pub(crate) enum Cgroups {
    /// One tree with all controllers (version 2).
    Unified(PathBuf),
    /// A tree for each controller (version 1).
    Separate(PathBuf),
}

impl Cgroups {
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

    /// The instance's group in each tree.
    fn groups(&self, instance: &InstanceId) -> Vec<PathBuf> {
        let group = |tree: PathBuf| tree.join(OURS).join(instance.as_str());
        match self {
            Self::Unified(root) => vec![group(root.clone())],
            Self::Separate(root) => CONTROLLERS.iter().map(|name| group(root.join(name))).collect(),
        }
    }

    /// Makes the groups of an instance, with its limits. Returns those that its processes have to join.
    pub(crate) fn make(&self, instance: &InstanceId, limits: &Resources) -> Result<Vec<PathBuf>, String> {
        let groups = self.groups(instance);
        let failed = |what: &Path, cause: io::Error| {
            format!(
                "this host can't limit what a program uses ({}: {cause}): run the service in a container, or leave out \
                 `resources`",
                what.display()
            )
        };
        if let Self::Unified(root) = self {
            for folder in [root.clone(), root.join(OURS)] {
                fs::create_dir_all(&folder).map_err(|cause| failed(&folder, cause))?;
                // One that is on already, or that this kernel lacks, shows below.
                for controller in CONTROLLERS {
                    let _is_on =
                        fs::write(folder.join("cgroup.subtree_control"), format!("+{controller}")).is_err();
                }
            }
        }
        for group in &groups {
            fs::create_dir_all(group).map_err(|cause| failed(group, cause))?;
        }
        for (file, value) in self.settings(&groups, limits) {
            fs::write(&file, value).map_err(|cause| failed(&file, cause))?;
        }
        // Only a kernel that accounts for swap has the file.
        if let Some((file, value)) = self.no_swap(&groups, limits).filter(|(file, _)| file.exists()) {
            fs::write(&file, value).map_err(|cause| failed(&file, cause))?;
        }
        Ok(groups)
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
            (Self::Separate(_), [cpu, of_memory, pids]) => {
                set(cpu, "cpu.cfs_period_us", quota.map(|_| PERIOD_US.to_string()));
                set(cpu, "cpu.cfs_quota_us", quota.map(|quota| quota.to_string()));
                set(of_memory, "memory.limit_in_bytes", memory.map(|bytes| bytes.to_string()));
                set(pids, "pids.max", processes.map(|count| count.to_string()));
            }
            _ => {}
        }
        files
    }

    /// Whether the kernel has killed a process of the instance because of its limit.
    pub(super) fn ran_out_of_memory(&self, instance: &InstanceId) -> bool {
        let groups = self.groups(instance);
        self.has_oom_kill(&groups[usize::from(matches!(self, Self::Separate(_)))])
    }

    /// The same for the group of this process.
    pub(crate) fn own_ran_out_of_memory(&self) -> bool {
        let (tree, marker) = match self {
            Self::Unified(root) => (root.clone(), "0::/"),
            Self::Separate(root) => (root.join("memory"), ":memory:/"),
        };
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        groups
            .lines()
            .find_map(|line| line.split_once(marker))
            .is_some_and(|(_, path)| self.has_oom_kill(&tree.join(path)))
    }

    fn has_oom_kill(&self, group: &Path) -> bool {
        let file =
            group.join(if matches!(self, Self::Unified(_)) { "memory.events" } else { "memory.oom_control" });
        let text = fs::read_to_string(file).unwrap_or_default();
        let killed = text.lines().filter_map(|line| line.strip_prefix("oom_kill "));
        killed.filter_map(|count| count.trim().parse::<u64>().ok()).any(|count| count > 0)
    }

    /// The groups that an instance has.
    pub(super) fn existing(&self, instance: &InstanceId) -> Vec<PathBuf> {
        self.groups(instance).into_iter().filter(|group| group.is_dir()).collect()
    }

    /// Removes the groups of an instance whose processes have ended. Blocks until the kernel has noticed that.
    pub(super) fn remove(&self, instance: &InstanceId) {
        for group in self.existing(instance) {
            let mut tries = 0;
            while let Err(cause) = fs::remove_dir(&group) {
                tries += 1;
                if tries == TRIES {
                    tracing::warn!(group = %group.display(), %cause, "a control group could not be removed");
                    break;
                }
                std::thread::sleep(PAUSE);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_limit_of_memory_leaves_no_swap() {
        let limits = Resources { cpu_millis: None, memory_bytes: Some(64 << 20), processes: None };
        let (instance, folder) = (InstanceId::from_parts(1, 1), tempfile::tempdir().unwrap());
        for (at, name, value) in [(1, "memory.memsw.limit_in_bytes", "67108864"), (0, "memory.swap.max", "0")]
        {
            let cgroups = Cgroups::below(folder.path());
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
        let values = |cgroups: Cgroups| {
            let groups = cgroups.make(&instance, &limits).unwrap();
            let read = |(file, _): (PathBuf, String)| {
                (file.file_name().unwrap().to_str().unwrap().to_owned(), fs::read_to_string(file).unwrap())
            };
            cgroups.settings(&groups, &limits).into_iter().map(read).collect::<Vec<_>>()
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
        assert_eq!(values(Cgroups::below(folder.path())), separate);
        fs::write(folder.path().join("cgroup.controllers"), "cpu memory pids").unwrap();
        let unified = own(&[("cpu.max", "150000 100000"), ("memory.max", "67108864"), ("pids.max", "9")]);
        assert_eq!(values(Cgroups::below(folder.path())), unified);
    }
}
