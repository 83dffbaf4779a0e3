//! Gives each service a range of the host's user ids, to which the users of its containers are mapped.

use atoll_model::ClusterName;
use atoll_process::files::write_atomic;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// The number of ids in a range. Ranges start at multiples of it, so that an id says who it is in the container, on
/// whichever host a backup of its files is restored.
pub(crate) const RANGE_SIZE: u32 = 1 << 16;
/// The ids of all ranges: above those that `useradd` hands out as subordinate ids, and below those of sandboxes.
pub(super) const POOL: Range<u32> = 0x4000_0000..0x6fff_0000;
/// The first id of a range that no service gets, for the host's own probe.
pub(crate) const SPARE_RANGE: u32 = POOL.end;

/// The first id of each service's range, in a file of the data folder.
#[derive(Debug)]
pub(super) struct UserRanges {
    file: Mutex<PathBuf>,
}

impl UserRanges {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { file: Mutex::new(data_dir.join("user-ranges.json")) }
    }

    /// The first id of a service's range. `running` has the services with instances here. Blocks.
    pub(super) fn first_id(&self, cluster: &ClusterName, running: &BTreeSet<String>) -> io::Result<u32> {
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let mut ranges: BTreeMap<String, u32> = match std::fs::read(&*file) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            text => serde_json::from_slice(&text?)?,
        };
        if let Some(first) = ranges.get(&cluster.to_string()) {
            return Ok(*first);
        }
        let first =
            take_free(&mut ranges, POOL, running).ok_or_else(|| io::Error::other("all ranges are in use"))?;
        ranges.insert(cluster.to_string(), first);
        write_atomic(&file, &serde_json::to_vec(&ranges)?, 0o600)?;
        Ok(first)
    }
}

/// A range that nobody has, or else that of a service without an instance: its volumes get new owners when it returns.
fn take_free(
    ranges: &mut BTreeMap<String, u32>,
    pool: Range<u32>,
    running: &BTreeSet<String>,
) -> Option<u32> {
    let taken: BTreeSet<u32> = ranges.values().copied().collect();
    pool.step_by(RANGE_SIZE as usize).find(|first| !taken.contains(first)).or_else(|| {
        let idle = ranges.keys().find(|cluster| !running.contains(*cluster))?.clone();
        ranges.remove(&idle)
    })
}

/// Whether this process may hand out the ids of the pool. In a container of its own, it has few.
pub(super) fn is_available() -> bool {
    let covers = |map: &str| std::fs::read_to_string(map).is_ok_and(|text| text.lines().any(covers_pool));
    rustix::process::geteuid().is_root() && covers("/proc/self/uid_map") && covers("/proc/self/gid_map")
}

fn covers_pool(line: &str) -> bool {
    let numbers: Vec<u64> = line.split_whitespace().filter_map(|number| number.parse().ok()).collect();
    matches!(numbers[..], [first, _, count] if first <= POOL.start.into() && first + count >= POOL.end.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_keeps_a_range_of_its_own() {
        let folder = tempfile::tempdir().unwrap();
        let first = |name: &str| {
            UserRanges::new(folder.path()).first_id(&name.parse().unwrap(), &BTreeSet::new()).unwrap()
        };
        let ids = ["default/a/db", "default/b/db", "default/a/db"].map(first);
        assert_eq!(ids, [POOL.start, POOL.start + RANGE_SIZE, POOL.start]);
    }

    #[test]
    fn a_full_pool_takes_no_range_from_a_service_that_runs() {
        let mut ranges = BTreeMap::from([("a".to_owned(), 0), ("b".to_owned(), RANGE_SIZE)]);
        let mut running = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        assert_eq!(take_free(&mut ranges, 0..2 * RANGE_SIZE, &running), None);
        running.remove("b");
        assert_eq!(take_free(&mut ranges, 0..2 * RANGE_SIZE, &running), Some(RANGE_SIZE));
    }

    #[test]
    fn a_nested_host_has_too_few_ids() {
        assert!(covers_pool("         0          0 4294967295") && !covers_pool("0 100000 65536"));
    }
}
