//! Keeps the limits of organizations' control groups up to date.

use crate::capacity::tenant_memory_bytes;
use crate::cgroups::cpu_weights::CpuHistory;
use crate::cgroups::shares::SharedResources;
use crate::instance::HostContext;
use crate::runtime_class::RuntimeClass;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
/// The kernel's own value for an ordinary SSD. A lower one would slow down disks that are attached by a network.
const DISK_LATENCY_TARGET_MS: u16 = 25;

/// Runs until it is dropped.
pub(super) async fn run(context: Arc<HostContext>) {
    let mut history = CpuHistory::default();
    loop {
        let context = Arc::clone(&context);
        let adjustment = tokio::task::spawn_blocking(move || {
            adjust(&context, &mut history);
            history
        });
        history = adjustment.await.unwrap_or_default();
        tokio::time::sleep(INTERVAL).await;
    }
}

fn adjust(context: &HostContext, history: &mut CpuHistory) {
    let (sandboxes, mut reservations) = (&context.runtime.sandboxes, BTreeMap::<_, u64>::new());
    let board = context.reporting.board.lock().unwrap_or_else(PoisonError::into_inner);
    let instances = board.values().map(|shown| &shown.saved);
    for instance in instances.filter(|instance| sandboxes.class_of(&instance.spec) != RuntimeClass::Process) {
        // The scheduler reserves nothing for jobs.
        let bytes = instance.spec.resources.memory_bytes.filter(|_| !instance.is_job);
        let total = reservations.entry(instance.cluster.org.clone()).or_default();
        *total = total.saturating_add(bytes.unwrap_or(0));
    }
    drop(board);
    if !reservations.is_empty()
        && let Some(memory) = atoll_process::memory::of_machine()
    {
        let memory_bytes = tenant_memory_bytes(&context.config, memory.limit);
        // Half of the reserve stays for the page cache, without which every program would wait for its own code.
        let cache_bytes = (memory.limit - memory_bytes) / 2;
        let default_ms = context.config.hard_disk_limits.then_some(DISK_LATENCY_TARGET_MS);
        let target_ms = context.config.disk_latency_target_ms.or(default_ms);
        let resources = SharedResources {
            memory_bytes,
            spare_memory_bytes: memory.limit.saturating_sub(memory.used + cache_bytes),
            data_dir: &context.storage.data_dir,
            disk_latency_target: target_ms.map(|ms| Duration::from_millis(ms.into())),
        };
        sandboxes.cgroups.adjust_shares(history, resources, &reservations);
    }
}
