//! Measures the load of instances, for `atoll top`.

use super::HostView;
use atoll_process::usage::{self, Usage};
use atoll_wire::node::{InstanceStats, ProcessStats};
use atoll_wire::sidecar::SidecarStatus;
use std::sync::PoisonError;

impl HostView {
    /// The load of each running instance whose cluster's name starts with `prefix`: its program and its sidecar, each
    /// with its whole process group. Reads `/proc`, so it can block for some milliseconds.
    #[must_use]
    pub fn usage(&self, prefix: &str) -> Vec<InstanceStats> {
        let pids: Vec<(String, u32, u32, SidecarStatus, Option<u64>)> = {
            let board = self.board.lock().unwrap_or_else(PoisonError::into_inner);
            let wanted =
                board.iter().filter(|(_, shown)| shown.saved.cluster.to_string().starts_with(prefix));
            let pids = wanted.map(|(id, shown)| {
                let said = shown.sidecar.borrow().clone();
                // Not the process that stands for a container, but what runs in it.
                let container = shown.saved.container.as_ref().map(|process| process.pid);
                let program = container.filter(|_| shown.view.pid > 0).unwrap_or(shown.view.pid);
                (id.to_string(), program, shown.view.sidecar_pid, said, shown.queue.length())
            });
            pids.filter(|(_, program, sidecar, ..)| *program > 0 || *sidecar > 0).collect()
        };
        let groups = pids.iter().flat_map(|(_, program, sidecar, ..)| [*program, *sidecar]);
        let used = usage::of_groups(&groups.filter(|group| *group > 0).collect());
        let stats = |group: u32| used.get(&group).map(stats_of);
        pids.into_iter()
            .map(|(instance, program, sidecar, said, queue_length)| InstanceStats {
                instance,
                program: stats(program),
                sidecar: stats(sidecar),
                requests: said.requests,
                failures: said.failures,
                latency: said.latency,
                stalls: said.stalls,
                cohorts: said.cohorts,
                busy_ms: said.busy_ms,
                queue_length,
                present: said.present,
            })
            .collect()
    }
}

fn stats_of(usage: &Usage) -> ProcessStats {
    ProcessStats { cpu_ms: usage.cpu_ms, memory_bytes: usage.memory_bytes }
}
