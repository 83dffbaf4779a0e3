//! Reads how long the queue is that the service works off, for scaling.

use super::Instance;
use super::driver::ProbeCommand;
use crate::container;
use crate::process::signal_group;
use rustix::process::Signal;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tracing::warn;

/// Time between two readings.
const EVERY: Duration = Duration::from_secs(5);
/// Maximum time that the command may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of its output.
const OUTPUT_BYTES_MAX: u64 = 1_024;
const UNKNOWN: u64 = u64::MAX;

/// The queue of an instance's service.
pub(super) struct QueueState {
    pub(super) length: QueueLength,
    pub(super) poller: QueuePoller,
}

impl QueueState {
    pub(super) fn new(has_queue: bool) -> Self {
        Self { length: QueueLength::default(), poller: QueuePoller::new(has_queue) }
    }
}

/// The last length that was read.
#[derive(Debug, Clone)]
pub(crate) struct QueueLength(Arc<AtomicU64>);

impl Default for QueueLength {
    fn default() -> Self {
        Self(Arc::new(AtomicU64::new(UNKNOWN)))
    }
}

impl QueueLength {
    /// The length; `None` if it is unknown.
    #[must_use]
    pub(crate) fn length(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|length| *length != UNKNOWN)
    }
}

/// When the queue is read next.
#[derive(Debug)]
pub(super) struct QueuePoller(Option<tokio::time::Interval>);

impl QueuePoller {
    /// Readings for a service that has a queue, or none at all.
    fn new(has_queue: bool) -> Self {
        let interval = || {
            let mut interval = tokio::time::interval(EVERY);
            interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            interval
        };
        Self(has_queue.then(interval))
    }

    /// Waits for the next reading; forever if there is none. Cancel-safe.
    pub(super) async fn due(&mut self) {
        match &mut self.0 {
            Some(interval) => drop(interval.tick().await),
            None => std::future::pending().await,
        }
    }
}

impl Instance {
    /// Reads the queue in a task of its own. Returns at once.
    pub(super) fn read_queue(&mut self) {
        let Some(queue) = self.saved.spec.scaling.queue.clone().filter(|_| self.program.process.is_some())
        else {
            self.queue.length.0.store(UNKNOWN, Ordering::Relaxed);
            return;
        };
        let (instance, length) = (self.saved.instance.clone(), self.queue.length.clone());
        let command = self.driver().probe_command(self, &queue.length);
        self.tasks.spawn(async move {
            let read = match command {
                Ok(ProbeCommand::InContainer { engine, name, words }) => {
                    let timeout_ms = u64::try_from(TIMEOUT.as_millis()).unwrap_or(u64::MAX);
                    let said = container::exec(&engine, &name, &words, timeout_ms).await;
                    said.map_err(|why| why.to_string())
                        .and_then(|text| number(&String::from_utf8_lossy(&text)))
                }
                Ok(ProbeCommand::Local(command)) => read(*command).await,
                Err(why) => Err(why),
            };
            if let Err(why) = &read {
                warn!(%instance, why, "the length of the queue is unknown");
            }
            length.0.store(read.unwrap_or(UNKNOWN), Ordering::Relaxed);
            crate::supervisor::Event::Tick
        });
    }
}

async fn read(command: Command) -> Result<u64, String> {
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0);
    let mut child = command.spawn().map_err(|cause| format!("the command can't be run: {cause}"))?;
    let group = child.id().unwrap_or(0);
    let said = async {
        let mut text = String::new();
        if let Some(output) = child.stdout.take() {
            output
                .take(OUTPUT_BYTES_MAX)
                .read_to_string(&mut text)
                .await
                .map_err(|cause| cause.to_string())?;
        }
        let status = child.wait().await.map_err(|cause| cause.to_string())?;
        if !status.success() {
            return Err(format!("the command says {status}"));
        }
        number(&text)
    };
    let read = tokio::time::timeout(TIMEOUT, said).await;
    signal_group(group, Signal::KILL);
    read.unwrap_or_else(|_| Err(format!("the command did not end within {} s", TIMEOUT.as_secs())))
}

fn number(text: &str) -> Result<u64, String> {
    let shown = || text.trim().escape_debug().take(80).collect::<String>();
    text.trim().parse::<u64>().map_err(|_| format!("the command printed `{}`, which is no number", shown()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_number_is_read_and_anything_else_is_named() {
        let ask = async |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            read(command).await
        };
        assert_eq!(ask("echo ' 42 '").await, Ok(42));
        assert!(ask("echo many").await.unwrap_err().contains("`many`, which is no number"));
        assert!(ask("echo 1; exit 3").await.unwrap_err().contains('3'));
        assert!(ask("cat /dev/zero").await.is_err(), "its output has a bound");
    }
}
