//! Measures what apps use of this host, for usage and history: their programs' CPU time and memory, and their volumes.

use crate::instance::HostContext;
use crate::runtime_class::RuntimeClass;
use atoll_process::Drain;
use atoll_process::stat::Stat;
use atoll_process::usage::ProcessTable;
use atoll_stats::usage::{Ledger, ProgramId, ProgramSample};
use atoll_telemetry::UsageSource;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Counts until `end` is forced.
pub(crate) async fn run(context: Arc<HostContext>, end: Drain) {
    let Some(reporter) = context.reporting.telemetry.usage.clone() else { return };
    let sample = move |ledger: &mut Ledger, now_ms| {
        count_programs(&context, ledger, now_ms);
        if let Some(sizes) = context.storage.disk.volume_sizes() {
            ledger.count_storage(sizes.iter().map(|(owner, bytes)| (owner.as_str(), *bytes)), now_ms);
        }
    };
    reporter.run(UsageSource::Host, sample, end).await;
}

fn count_programs(context: &HostContext, ledger: &mut Ledger, now_ms: u64) {
    let mut samples = context.reporting.ended_programs.take();
    let running: Vec<(String, Vec<u32>)> = {
        let board = lock(&context.reporting.board);
        let running = board.values().filter(|shown| shown.view.pid > 0).map(|shown| {
            let first = shown.saved.container.as_ref().map(|process| process.pid);
            // The process that stands for a container is not the app's.
            let own = (shown.saved.runtime_class() != RuntimeClass::Container).then_some(shown.view.pid);
            (shown.saved.cluster.to_string(), own.into_iter().chain(first).collect())
        });
        running.collect()
    };
    if !running.is_empty() {
        let table = ProcessTable::read();
        samples.extend(running.into_iter().filter_map(|(owner, roots)| {
            let pid = *roots.first()?;
            let (start_time, used) = (table.get(pid)?.start_time, table.usage_below(&roots));
            let (id, age_ms) = (ProgramId { pid, start_time }, table.age_ms(start_time));
            Some(ProgramSample { id, owner, age_ms, cpu_ms: used.cpu_ms, memory_bytes: used.memory_bytes })
        }));
    }
    let runs = |id: ProgramId| Stat::of(id.pid).is_some_and(|stat| stat.start_time == id.start_time);
    context.reporting.telemetry.stats.add_resources(ledger.count_programs(&samples, runs, now_ms));
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
