//! Has the kernel divide the time of the data folder's disks among control groups (decision 130).
//!
//! Groups have equal weights of I/O, but a disk ignores them until its controller `io.cost` is on. That admits only as many
//! requests as the disk completes within a latency target, so a synced write does not wait behind a neighbour's flood.

use super::{Cgroups, Hierarchy};
use rustix::fs::{major, minor};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// The speed that the kernel assumes at first: that of a slow cloud disk. It learns a faster one within seconds, whereas
/// too high a start would let the first flood fill the disk's queue. Its own choice for most virtual disks has 370 IOPS.
const MODEL: &str = "ctrl=user model=linear rbps=120000000 rseqiops=3000 rrandiops=3000 wbps=60000000 \
                     wseqiops=3000 wrandiops=3000";
/// The bounds within which the kernel scales that model, in percent. They also mark the settings as Atoll's.
const SCALE: &str = "min=24.00 max=10000.00";

impl Cgroups {
    /// Turns the controller on with this target, or off with zero. A disk for which somebody else has turned it on stays as
    /// it is. Blocks.
    pub(super) fn adjust_io_cost(&self, data_dir: &Path, target: Duration) {
        let Hierarchy::Unified(root) = &self.hierarchy else { return };
        let Ok(settings) = fs::read_to_string(root.join("io.cost.qos")) else { return };
        for disk in disks_of(data_dir) {
            let present = settings.lines().find_map(|line| line.strip_prefix(&disk)?.strip_prefix(' '));
            let Some(qos) = next_qos(present, target) else { continue };
            let result = fs::write(root.join("io.cost.model"), format!("{disk} {MODEL}"))
                .and_then(|()| fs::write(root.join("io.cost.qos"), format!("{disk} {qos}")));
            match result {
                Ok(()) => tracing::info!(disk, qos, "changed the sharing of the disk's bandwidth"),
                Err(cause) => tracing::debug!(disk, %cause, "the disk's bandwidth can't be divided"),
            }
        }
    }
}

/// The line to write for a disk, in the kernel's own spelling; `None` if it needs no change.
fn next_qos(present: Option<&str>, target: Duration) -> Option<String> {
    let (enabled, us) = (present.filter(|line| line.starts_with("enable=1")), target.as_micros());
    let wanted =
        (us > 0).then(|| format!("enable=1 ctrl=user rpct=95.00 rlat={us} wpct=95.00 wlat={us} {SCALE}"));
    let is_foreign = enabled.is_some_and(|line| !line.ends_with(SCALE));
    (!is_foreign && enabled != wanted.as_deref()).then(|| wanted.unwrap_or_else(|| "enable=0".to_owned()))
}

/// The device numbers of the disks below a folder's file system.
fn disks_of(folder: &Path) -> Vec<String> {
    let Ok(device) = folder.metadata().map(|metadata| metadata.dev()) else { return Vec::new() };
    disks_below(&Path::new("/sys/dev/block").join(format!("{}:{}", major(device), minor(device))))
}

/// Follows partitions, LVM, dm-crypt and RAID, of which none has a queue of its own.
fn disks_below(device: &Path) -> Vec<String> {
    let device = device.join(if device.join("partition").exists() { ".." } else { "." });
    let members = Vec::from_iter(fs::read_dir(device.join("slaves")).into_iter().flatten().flatten());
    if members.is_empty() {
        return Vec::from_iter(fs::read_to_string(device.join("dev")).map(|number| number.trim().to_owned()));
    }
    members.iter().flat_map(|member| disks_below(&member.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn only_settings_of_its_own_are_changed() {
        let [off, short, long] = [0, 5, 50].map(Duration::from_millis);
        let own = next_qos(None, short).unwrap();
        assert_eq!(
            own,
            "enable=1 ctrl=user rpct=95.00 rlat=5000 wpct=95.00 wlat=5000 min=24.00 max=10000.00"
        );
        assert_eq!([next_qos(Some(&own), short), next_qos(None, off)], [None, None]);
        assert!(next_qos(Some(&own), long).unwrap().contains("wlat=50000"));
        assert_eq!(next_qos(Some(&own), off).unwrap(), "enable=0");
        assert_eq!(next_qos(Some(&own.replace("enable=1", "enable=0")), short), Some(own));
        let foreign = "enable=1 ctrl=user rpct=0.00 rlat=900 wpct=0.00 wlat=900 min=60.00 max=100.00";
        assert_eq!([short, off].map(|target| next_qos(Some(foreign), target)), [None, None]);
    }

    #[test]
    fn a_raid_of_partitions_leads_to_their_disks() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::create_dir_all(path("md0/slaves")).unwrap();
        for (disk, number) in [("sda", "8:0\n"), ("sdb", "8:16\n")] {
            fs::create_dir_all(path(disk).join("part")).unwrap();
            fs::write(path(disk).join("dev"), number).unwrap();
            fs::write(path(disk).join("part/partition"), "1").unwrap();
            symlink(path(disk).join("part"), path("md0/slaves").join(disk)).unwrap();
        }
        let mut disks = disks_below(&path("md0"));
        disks.sort();
        assert_eq!(disks, ["8:0", "8:16"]);
    }
}
