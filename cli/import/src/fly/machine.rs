//! What `fly.toml` says about machines: their sizes, and the volumes that they mount.

use super::{groups, names};
use crate::amount::{MIB, bytes, cpu_millis};
use crate::app::{Limits, Mount, Service, Volume};
use crate::folder::{is_within, join};
use crate::notes::Notes;
use crate::tree::Fields;
use atoll_model::Resources;

const UNSIZED: &str = "a volume has no size of its own: it can fill its host's disk";
const BACKUPS: &str = "volumes are backed up daily if the platform keeps backups; `backup` changes that";
const MOUNT_KEYS: &[(&str, &str)] = &[
    ("initial_size", UNSIZED),
    ("auto_extend_size_threshold", UNSIZED),
    ("auto_extend_size_increment", UNSIZED),
    ("auto_extend_size_limit", UNSIZED),
    ("snapshot_retention", BACKUPS),
    ("scheduled_snapshots", BACKUPS),
];
const SIZE_KEYS: &[(&str, &str)] = &[
    ("cpu_kind", "instances share the processors of their host"),
    ("persist_rootfs", "files outside of volumes are lost when an instance is replaced"),
    ("host_dedication_id", "the operator decides which hosts a region has"),
    ("kernel_args", "containers use the kernel of their host, as it is"),
    ("max_memory_mb", "an instance's memory limit does not grow"),
];
const GPU: &str = "instances get no GPUs";

/// `[[files]]`. One that names no process group is for all.
pub(super) fn files(root: &mut Fields, services: &mut [Service], notes: &mut Notes) {
    let essential = [
        (
            "secret_name",
            "a secret can't be put at a path: write `NAME = { secret = \"…\", as = \"file\" }` under `env`",
        ),
        ("raw_value", "the manifest holds no files: save this one, and add a `[[service.NAME.mount]]`"),
    ];
    for mut file in root.tables("files", notes) {
        let names = names(&mut file);
        file.refuse(&essential, notes);
        let (path, source) = (file.text("guest_path"), file.text("local_path"));
        file.finish(&[], notes);
        let Some((path, source)) = path.zip(source) else { continue };
        let mount = Mount { source: join(".", &source.text), path: join("/", &path.text) };
        if !is_within(&mount.source, ".") {
            notes.todo(
                source.line,
                "files.local_path",
                "only files in the app's folder can be mounted: move it there",
            );
            continue;
        }
        let users = services.iter_mut().filter(|service| names.is_empty() || names.contains(&service.name));
        users.for_each(|service| service.settings.mounts.push(mount.clone()));
    }
}

/// `[mounts]`
pub(super) fn mounts(root: &mut Fields, services: &mut [Service], default: usize, notes: &mut Notes) {
    for key in ["mounts", "mount"] {
        for mut mount in root.tables(key, notes) {
            let names = names(&mut mount);
            let mut text = |key: &str| mount.text(key).map(|said| said.text).unwrap_or_default();
            let (name, path) = (text("source"), text("destination"));
            let volume = Volume { line: mount.line, key: key.to_owned(), name, path, ..Volume::default() };
            mount.finish(MOUNT_KEYS, notes);
            for at in groups(&names, services, default) {
                services[at].volumes.push(volume.clone());
            }
        }
    }
}

/// `[[vm]]`. One that names no process group is for those without one of their own.
pub(super) fn sizes(root: &mut Fields, services: &mut [Service], notes: &mut Notes) {
    let mut common = None;
    for key in ["vm", "compute"] {
        for mut machine in root.tables(key, notes) {
            let names = names(&mut machine);
            let limits =
                Limits { line: machine.line, key: key.to_owned(), resources: size(&mut machine, notes) };
            machine.refuse(&[("gpus", GPU), ("gpu_kind", GPU)], notes);
            machine.finish(SIZE_KEYS, notes);
            if names.is_empty() {
                common.get_or_insert(limits);
                continue;
            }
            for service in services.iter_mut().filter(|service| names.contains(&service.name)) {
                service.limits = Some(limits.clone());
            }
        }
    }
    for service in services.iter_mut().filter(|service| service.limits.is_none()) {
        service.limits.clone_from(&common);
    }
}

fn size(machine: &mut Fields, notes: &mut Notes) -> Resources {
    let named = machine.parsed("size", notes, named_size);
    let cpus = machine.parsed("cpus", notes, cpu_millis);
    let mut memory = |key: &str| machine.parsed(key, notes, |memory| bytes(memory, MIB));
    let (memory, memory_mb) = (memory("memory"), memory("memory_mb"));
    Resources {
        cpu_millis: cpus.or_else(|| named.map(|(cpu_millis, _)| cpu_millis)),
        memory_bytes: memory.or(memory_mb).or_else(|| named.map(|(_, bytes)| bytes)),
        ..Resources::default()
    }
}

/// The processors, in thousandths, and the memory of a size such as `shared-cpu-2x`.
fn named_size(size: &str) -> Option<(u32, u64)> {
    let (kind, count) = size.rsplit_once('-')?;
    let count: u16 = count.strip_suffix('x')?.parse().ok()?;
    let memory = match kind {
        "shared-cpu" => 256 * MIB,
        "performance" => 2_048 * MIB,
        _ => return None,
    };
    Some((u32::from(count) * 1_000, u64::from(count) * memory))
}
