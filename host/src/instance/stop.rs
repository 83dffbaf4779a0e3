//! The time between SIGTERM and SIGKILL, and the reports of a program that hung or needed more.

use super::{INSTANCE_VARIABLE, Instance};
use crate::family::{ProcessFamily, marked};
use crate::process::{Process, SavedProcess};
use crate::state::{InstanceRecord, SavedKill};
use atoll_process::clock;
use atoll_process::stat::Stat;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;

/// How much longer a program with volumes may hang: a kill can cost it data, or a long recovery.
const VOLUME_FACTOR: u64 = 10;

/// Adopts what an earlier run of the host has left of a program. One that is stopping counts until its last process has
/// ended: a shell ends at SIGTERM, and does not wait for its children.
pub(crate) fn adopt_program(saved: &InstanceRecord) -> Option<Process> {
    let SavedProcess { pid, start_time } = *saved.program.as_ref()?;
    Process::adopt(pid, start_time).or_else(|| {
        let instance = saved.instance.as_str();
        let has_processes = match clock::unix_ms() < saved.kill_at_ms? {
            true => !ProcessFamily::new(pid, INSTANCE_VARIABLE, instance).members().is_empty(),
            // After a long time, the group's id may belong to others.
            false => !marked(INSTANCE_VARIABLE, instance).is_empty(),
        };
        let is_pid_reused = Stat::of(pid).is_some_and(|stat| stat.start_time != start_time);
        (has_processes && !is_pid_reused).then(|| Process::adopt_group(pid, start_time))
    })
}

impl Instance {
    /// How long a check may get no answer. A program with one worker answers none during a request, which may take
    /// `response_ms`. Failing instances of a service take turns, because the cause may be their database. Those of
    /// different regions differ by up to a sixth.
    pub(super) fn liveness_timeout_ms(&self, response_ms: u64) -> Option<u64> {
        let least_ms = Some(self.context.config.liveness_timeout_ms).filter(|ms| *ms > 0)?.max(response_ms);
        let jitter_ms = atoll_routing::hashing::key_of(self.saved.instance.as_str()) % (least_ms / 6 + 1);
        let factor = if self.saved.spec.volumes.is_empty() { 1 } else { VOLUME_FACTOR };
        let turn =
            1 + self.sidecar.neighbours.failing_before(&self.saved.cluster, self.saved.instance.as_str())
                as u64;
        Some(least_ms.saturating_add(jitter_ms).saturating_mul(factor).saturating_mul(turn))
    }

    /// Says in the program's output why it is stopped, if the host restarts it.
    pub(super) async fn note_restart(&mut self) {
        let Some(cause) = self.supervisor.restart_cause().map(str::to_owned) else { return };
        warn!(instance = %self.saved.instance, cluster = %self.saved.cluster, cause, "restarting a program");
        self.append_output(format!("atoll: {cause}\n")).await;
    }

    fn stop_timeout_ms(&self) -> u64 {
        let config = &self.context.config;
        let own_ms = config.stop_timeout_ms(&self.saved.spec);
        if self.halted { own_ms.min(config.exit_grace_ms) } else { own_ms }
    }

    /// Records the program's processes before it is asked to end. Some may only be recognizable as children of the
    /// program.
    pub(super) async fn note_family(&mut self) {
        if let Some(family) = self.program.target.as_ref().map(|target| target.family().clone()) {
            let _seen = tokio::task::spawn_blocking(move || family.members()).await;
        }
        self.program.stop_until = Some(Instant::now() + Duration::from_millis(self.stop_timeout_ms()));
        self.saved.kill_at_ms = Some(clock::unix_ms().saturating_add(self.stop_timeout_ms()));
    }

    /// Says in the program's output and in the instance's record that the program was killed.
    pub(super) async fn note_kill(&mut self) {
        let stop_timeout_ms = self.stop_timeout_ms();
        warn!(instance = %self.saved.instance, cluster = %self.saved.cluster, stop_timeout_ms, "program killed");
        self.saved.last_kill = Some(SavedKill { at_ms: clock::unix_ms(), stop_timeout_ms });
        let line = format!(
            "atoll: killed with SIGKILL, {} s after the stop signal; `stop_timeout` gives the program more time\n",
            Duration::from_millis(stop_timeout_ms).as_secs_f64()
        );
        self.append_output(line).await;
    }

    pub(super) async fn append_output(&mut self, line: String) {
        let log = Arc::clone(&self.output.log);
        if let Ok(Err(cause)) = tokio::task::spawn_blocking(move || log.append(&line)).await {
            warn!(instance = %self.saved.instance, %cause, "its output does not say why it has ended");
        }
    }
}
