//! Keeps the limits of organizations' control groups up to date.

use crate::capacity::tenant_memory_bytes;
use crate::instance::HostContext;
use crate::runtime_class::RuntimeClass;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until it is dropped.
pub(super) async fn run(context: Arc<HostContext>) {
    loop {
        let context = Arc::clone(&context);
        let _is_repeated = tokio::task::spawn_blocking(move || adjust(&context)).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

fn adjust(context: &HostContext) {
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
        sandboxes.cgroups.adjust_shares(tenant_memory_bytes(&context.config, memory.limit), &reservations);
    }
}
