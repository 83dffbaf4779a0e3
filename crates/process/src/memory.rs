//! Reads how much memory there is and how much of it is in use, from what Linux reports for the cgroup and the machine.
//!
//! Any level above the process's own cgroup may have a limit, so all are read. The one that is nearest to being full
//! counts. On other systems there is nothing to read.

use std::fs::File;
use std::hint::black_box;
use std::io::Read;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

/// Maximum bytes read of a file. The longest one, `memory.stat`, has some 2 KiB.
const BYTES_MAX: u64 = 64 * 1024;
/// Maximum levels of cgroups that are read.
const LEVELS_MAX: usize = 64;

/// Returns memory to the system that an idle process has just freed. mimalloc does so a second after it was freed, but
/// only while a thread frees pages of its own, and only for some of its arenas at a time.
pub async fn return_freed() {
    for _ in 0..8 {
        tokio::time::sleep(Duration::from_secs(2)).await;
        drop(black_box(Vec::<u8>::with_capacity(16 * 1024 * 1024)));
    }
}

/// The memory of a cgroup, a machine or a process, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Memory in use, without what the kernel can reclaim at once.
    pub used: u64,
    /// The limit of the cgroup or process, or the machine's memory.
    pub limit: u64,
}

impl MemoryUsage {
    /// Whether a larger part of this limit is in use.
    fn is_fuller_than(self, other: Self) -> bool {
        u128::from(self.used) * u128::from(other.limit) > u128::from(other.used) * u128::from(self.limit)
    }
}

/// Reads the memory of the whole machine. Blocks for some microseconds.
#[must_use]
pub fn of_machine() -> Option<MemoryUsage> {
    Files::at("/").machine()
}

/// Reads the memory that limits this process. Blocks for some microseconds.
#[must_use]
pub fn read() -> Option<MemoryUsage> {
    Files::at("/").read()
}

/// The same, unless the process has a limit of its own, in bytes: then reads what the process uses of that.
#[must_use]
pub fn read_with(limit: Option<u64>) -> Option<MemoryUsage> {
    let Some(limit) = limit else { return read() };
    Some(MemoryUsage { used: Files::at("/").process()?, limit })
}

/// The folder with the system's files; tests have their own.
#[derive(Debug)]
struct Files {
    root: PathBuf,
    sysinfo: fn() -> Sysinfo,
}

/// The machine's memory according to sysinfo(2), in bytes.
#[derive(Debug, Clone, Copy)]
struct Sysinfo {
    total: u64,
    free: u64,
}

fn sysinfo() -> Sysinfo {
    let info = rustix::system::sysinfo();
    let bytes = |count: u64| count.saturating_mul(info.mem_unit.max(1).into());
    Sysinfo { total: bytes(info.totalram), free: bytes(info.freeram) }
}

impl Files {
    fn at(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into(), sysinfo }
    }

    fn read(&self) -> Option<MemoryUsage> {
        let cgroups = self.text("proc/self/cgroup").unwrap_or_default();
        let unified = Cgroup::unified(&cgroups).map(|cgroup| self.tightest(&cgroup));
        let legacy = Cgroup::legacy(&cgroups).map(|cgroup| self.tightest(&cgroup));
        [unified.flatten(), legacy.flatten(), self.machine()].into_iter().flatten().reduce(fuller)
    }

    fn machine(&self) -> Option<MemoryUsage> {
        let Some(text) = self.text("proc/meminfo") else { return self.machine_without_proc() };
        let limit = field(&text, "MemTotal:")?;
        Some(MemoryUsage { used: limit.saturating_sub(field(&text, "MemAvailable:")?), limit })
    }

    /// For a `/proc` that shows only processes (systemd's `ProcSubset=pid`): uses the system call, and subtracts what
    /// the kernel can reclaim, such as file pages. Only the topmost cgroup reports that.
    fn machine_without_proc(&self) -> Option<MemoryUsage> {
        let reclaimable = |names: &CgroupFileNames| {
            let stat = self.text(Path::new(names.mount).join("memory.stat"))?;
            Some(names.reclaimable.iter().filter_map(|name| field(&stat, name)).sum::<u64>())
        };
        let reclaimable = reclaimable(&UNIFIED).or_else(|| reclaimable(&LEGACY))?;
        let Sysinfo { total, free } = (self.sysinfo)();
        Some(MemoryUsage { used: total.saturating_sub(free).saturating_sub(reclaimable), limit: total })
    }

    /// The memory that this process uses, in bytes.
    fn process(&self) -> Option<u64> {
        field(&self.text("proc/self/status")?, "VmRSS:")
    }

    /// The reading of the fullest level, of a cgroup and those above it.
    fn tightest(&self, cgroup: &Cgroup) -> Option<MemoryUsage> {
        let levels = cgroup.path.ancestors().take(LEVELS_MAX);
        levels.filter_map(|level| self.level(cgroup.names, level)).reduce(fuller)
    }

    fn level(&self, names: &CgroupFileNames, level: &Path) -> Option<MemoryUsage> {
        let folder = Path::new(names.mount).join(level);
        let text = |name| self.text(folder.join(name));
        let limit = names.limits.iter().filter_map(|name| number(&text(*name)?)).min()?;
        let used = number(&text(names.used)?)?;
        let inactive = text("memory.stat").and_then(|stat| field(&stat, names.inactive)).unwrap_or(0);
        // Version 1 writes a number near 2^63 if there is no limit.
        (limit < 1 << 60).then_some(MemoryUsage { used: used.saturating_sub(inactive), limit })
    }

    fn text(&self, path: impl AsRef<Path>) -> Option<String> {
        let mut text = String::new();
        File::open(self.root.join(path)).ok()?.take(BYTES_MAX).read_to_string(&mut text).ok()?;
        Some(text)
    }
}

fn fuller(one: MemoryUsage, other: MemoryUsage) -> MemoryUsage {
    if one.is_fuller_than(other) { one } else { other }
}

/// The file names of a cgroup version.
#[derive(Debug)]
struct CgroupFileNames {
    mount: &'static str,
    limits: &'static [&'static str],
    used: &'static str,
    /// The line of `memory.stat` for file pages that were not used for a while, which the kernel reclaims first.
    inactive: &'static str,
    /// The lines of `memory.stat` for all memory that the kernel may reclaim.
    reclaimable: &'static [&'static str],
}

const UNIFIED: CgroupFileNames = CgroupFileNames {
    mount: "sys/fs/cgroup",
    limits: &["memory.max", "memory.high"],
    used: "memory.current",
    inactive: "inactive_file",
    reclaimable: &["inactive_file", "active_file", "slab_reclaimable"],
};
const LEGACY: CgroupFileNames = CgroupFileNames {
    mount: "sys/fs/cgroup/memory",
    limits: &["memory.limit_in_bytes"],
    used: "memory.usage_in_bytes",
    inactive: "total_inactive_file",
    reclaimable: &["total_inactive_file", "total_active_file"],
};

/// A process's cgroup.
#[derive(Debug)]
struct Cgroup {
    names: &'static CgroupFileNames,
    /// The path below the mount; empty for the topmost cgroup.
    path: PathBuf,
}

impl Cgroup {
    /// Finds the cgroup of version 2 in the text of `/proc/self/cgroup`.
    fn unified(text: &str) -> Option<Self> {
        let path = text.lines().find_map(|line| line.strip_prefix("0::"))?;
        Some(Self { names: &UNIFIED, path: below_mount(path) })
    }

    /// Finds the cgroup of version 1.
    fn legacy(text: &str) -> Option<Self> {
        let path = text.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|controller| controller == "memory").then_some(path)
        })?;
        Some(Self { names: &LEGACY, path: below_mount(path) })
    }
}

/// A cgroup's path without the leading slash. A path that leads out of the visible part counts as the topmost cgroup.
fn below_mount(path: &str) -> PathBuf {
    let path = Path::new(path);
    let path = path.strip_prefix("/").unwrap_or(path);
    if path.components().all(|part| matches!(part, Component::Normal(_))) {
        path.into()
    } else {
        PathBuf::new()
    }
}

/// Parses a file with one number; `None` for `max`.
fn number(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

/// Finds the number after a name, and converts kB to bytes.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_ascii_whitespace();
        words.next().filter(|word| *word == name)?;
        let number = words.next()?.parse::<u64>().ok()?;
        match words.next() {
            None => Some(number),
            Some("kB") => number.checked_mul(1024),
            Some(_) => None,
        }
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;
    use std::fs;
    use tempfile::TempDir;

    const MEMINFO: &str = "MemTotal:       1000 kB\nMemFree:          10 kB\nMemAvailable:    600 kB\n";

    fn machine(files: &[(&str, &str)]) -> TempDir {
        let root = TempDir::new().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        root
    }

    fn read_of(files: &[(&str, &str)]) -> Option<MemoryUsage> {
        Files::at(machine(files).path()).read()
    }

    #[test]
    fn a_machine_of_which_proc_shows_only_processes() {
        let stat = "anon 5\ninactive_file 200\nactive_file 100\nslab_reclaimable 50\n";
        let root = machine(&[("proc/self/cgroup", "0::/a.service\n"), ("sys/fs/cgroup/memory.stat", stat)]);
        let sysinfo = || Sysinfo { total: 1000, free: 250 };
        let read = Files { root: root.path().into(), sysinfo }.read();
        assert_eq!(read, Some(MemoryUsage { used: 400, limit: 1000 }));
        if cfg!(target_os = "linux") {
            let Sysinfo { total, free } = super::sysinfo();
            let seen = Files::at("/").machine().unwrap().limit;
            assert!(free > 0 && total.abs_diff(seen) < seen / 10, "{total} {seen}");
        }
    }

    #[test]
    fn a_machine_without_cgroups() {
        let whole = Some(MemoryUsage { used: 400 * 1024, limit: 1000 * 1024 });
        assert_eq!(read_of(&[("proc/meminfo", MEMINFO)]), whole);
        assert_eq!(read_of(&[("proc/meminfo", MEMINFO), ("proc/self/cgroup", "0::/none\n")]), whole);
        assert_eq!(read_of(&[("proc/meminfo", "MemTotal: x kB")]), None);
        assert_eq!(read_of(&[]), None);
    }

    #[test]
    fn limits_at_any_level_count_and_the_fullest_wins() {
        let files = [
            ("proc/meminfo", MEMINFO),
            ("proc/self/cgroup", "1:name=systemd:/x\n0::/a.slice/b.service\n"),
            ("sys/fs/cgroup/a.slice/memory.max", "max\n"),
            ("sys/fs/cgroup/a.slice/memory.high", "1000\n"),
            ("sys/fs/cgroup/a.slice/memory.current", "990\n"),
            ("sys/fs/cgroup/a.slice/memory.stat", "anon 5\ninactive_file 90\nactive_file 7\n"),
            ("sys/fs/cgroup/a.slice/b.service/memory.max", "800\n"),
            ("sys/fs/cgroup/a.slice/b.service/memory.high", "max\n"),
            ("sys/fs/cgroup/a.slice/b.service/memory.current", "600\n"),
        ];
        assert_eq!(read_of(&files), Some(MemoryUsage { used: 900, limit: 1000 }));
        let root = machine(&files);
        fs::write(root.path().join("sys/fs/cgroup/a.slice/b.service/memory.high"), "601\n").unwrap();
        assert_eq!(Files::at(root.path()).read(), Some(MemoryUsage { used: 600, limit: 601 }));
        fs::write(root.path().join("proc/meminfo"), "MemTotal: 10 kB\nMemAvailable: 0 kB\n").unwrap();
        assert_eq!(Files::at(root.path()).read(), Some(MemoryUsage { used: 10_240, limit: 10_240 }));
    }

    #[test]
    fn the_old_version() {
        let folder = "sys/fs/cgroup/memory";
        let [limit, used, stat] = ["memory.limit_in_bytes", "memory.usage_in_bytes", "memory.stat"]
            .map(|name| format!("{folder}/{name}"));
        let mut files = [
            ("proc/meminfo", MEMINFO),
            // In a container, the path is the machine's, and its folder does not exist.
            ("proc/self/cgroup", "4:cpu,memory:/docker/abc\n0::/\n"),
            (limit.as_str(), "1000\n"),
            (used.as_str(), "700\n"),
            (stat.as_str(), "inactive_file 1\ntotal_inactive_file 200\n"),
        ];
        assert_eq!(read_of(&files), Some(MemoryUsage { used: 500, limit: 1000 }));
        files[2].1 = "9223372036854771712\n";
        assert_eq!(read_of(&files).unwrap().limit, 1000 * 1024, "no limit");
    }

    #[test]
    fn a_path_never_leads_out() {
        for (path, below) in
            [("/", ""), ("/a/b", "a/b"), ("/../a", ""), ("/a/../../b", ""), ("", ""), ("a", "a")]
        {
            assert_eq!(below_mount(path), Path::new(below), "{path}");
        }
    }

    #[test]
    fn a_process_by_its_own_limit() {
        let root = machine(&[("proc/self/status", "Name:\tx\nVmHWM:\t 99 kB\nVmRSS:\t    12 kB\n")]);
        assert_eq!(Files::at(root.path()).process(), Some(12 * 1024));
        if cfg!(target_os = "linux") {
            let MemoryUsage { used, limit } = read_with(Some(7)).unwrap();
            assert!(used > 100_000 && limit == 7);
            let MemoryUsage { used, limit } = read().unwrap();
            assert!(used > 0 && limit > 1 << 20);
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read(text in "(\\PC|[:\\n0-9/. ]|0::|memory|VmRSS: ){0,60}") {
            let _ = (field(&text, "VmRSS:"), number(&text), below_mount(&text));
            let _ = (Cgroup::unified(&text), Cgroup::legacy(&text));
        }
    }
}
