//! Limits of a service: Compose has them as keys of the service and below `deploy`.

use super::keys;
use crate::amount::{bytes, cpu_millis};
use crate::app::{Limits, Service};
use crate::notes::Notes;
use crate::tree::Fields;
use atoll_model::Resources;
use atoll_model::container::ContainerSpec;

pub(super) fn read(fields: &mut Fields, deploy: &mut Fields, service: &mut Service, notes: &mut Notes) {
    let mut resources = deploy.table("resources", notes);
    let mut limits = resources.table("limits", notes);
    let size = |text: &str| bytes(text, 1);
    let count = |text: &str| if text == "-1" { Some(0) } else { text.parse::<u32>().ok() };
    let cpu = (limits.parsed("cpus", notes, cpu_millis), fields.parsed("cpus", notes, cpu_millis));
    let memory = (limits.parsed("memory", notes, size), fields.parsed("mem_limit", notes, size));
    let processes = (limits.parsed("pids", notes, count), fields.parsed("pids_limit", notes, count));
    // 0 means no limit.
    let found = Resources {
        cpu_millis: cpu.0.or(cpu.1).filter(|limit| *limit > 0),
        memory_bytes: memory.0.or(memory.1).filter(|limit| *limit > 0),
        processes: processes.0.or(processes.1).filter(|limit| *limit > 0),
    };
    if !found.is_default() {
        service.limits = Some(Limits { line: fields.line, key: fields.path.clone(), resources: found });
    }
    limits.finish_except("x-", &[], notes);
    let mut reservations = resources.table("reservations", notes);
    reservations.refuse(&[("devices", keys::DEVICES), ("generic_resources", keys::DEVICES)], notes);
    let unreserved = [("cpus", "processors are not reserved for a service"), ("memory", keys::MEMORY)];
    reservations.finish_except("x-", &unreserved, notes);
    resources.finish_except("x-", &[], notes);

    let (least, most) = ContainerSpec::SIZE_BYTES.into_inner();
    let size = |text: &str| size(text).map(|bytes| bytes.clamp(least, most));
    service.settings.shm_bytes = fields.parsed("shm_size", notes, size);
    let mut storage = fields.table("storage_opt", notes);
    service.settings.disk_bytes = storage.parsed("size", notes, size);
    storage.finish(&[], notes);
}
