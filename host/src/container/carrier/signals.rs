//! Passes signals on to a container: through its engine, or directly while that is down.

use super::tell;
use crate::container::engine::Engine;
use crate::container::first_process;
use crate::process::{SavedProcess, parse_signal};
use atoll_process::stat::Stat;
use http::Method;
use rustix::process::{Pid, kill_process};
use serde_json::Value;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// How long a signal waits for the engine. That time is missing from the program's `stop_timeout`.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct SignalRelay {
    engine: Engine,
    container: String,
    /// The signal that the container gets in place of SIGTERM.
    stop_signal: String,
    first_process: OnceLock<SavedProcess>,
    is_stopped: AtomicBool,
}

impl SignalRelay {
    /// Listens for the signals that ask a program to do something.
    pub(super) fn start(engine: &Engine, container: &str, stop: &Value) -> io::Result<Arc<Self>> {
        let relay = Arc::new(Self {
            engine: engine.clone(),
            container: container.to_owned(),
            stop_signal: stop_signal(stop),
            first_process: OnceLock::new(),
            is_stopped: AtomicBool::new(false),
        });
        for (kind, name) in [
            (SignalKind::terminate(), relay.stop_signal.as_str()),
            (SignalKind::interrupt(), "SIGINT"),
            (SignalKind::hangup(), "SIGHUP"),
            (SignalKind::user_defined1(), "SIGUSR1"),
            (SignalKind::user_defined2(), "SIGUSR2"),
        ] {
            let (mut heard, relay, name) = (signal(kind)?, Arc::clone(&relay), name.to_owned());
            tokio::spawn(async move {
                while heard.recv().await.is_some() {
                    relay.is_stopped.fetch_or(kind == SignalKind::terminate(), Ordering::Relaxed);
                    relay.send(&name).await;
                }
            });
        }
        Ok(relay)
    }

    /// Finds the started container's process, and repeats a stop that came before there was one.
    pub(super) async fn note_start(&self) {
        if self.is_stopped() {
            self.send(&self.stop_signal).await;
        }
        if let Ok(Some(process)) = first_process(&self.engine, &self.container).await {
            self.first_process.get_or_init(|| process);
        }
    }

    /// Whether the container was asked to end.
    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Whether the container was asked to end, and has done so.
    pub(super) fn has_stopped(&self) -> bool {
        self.is_stopped() && self.first_process.get().is_some() && self.running_pid().is_none()
    }

    fn running_pid(&self) -> Option<Pid> {
        let SavedProcess { pid, start_time } = *self.first_process.get()?;
        Stat::of(pid).filter(|stat| stat.start_time == start_time && !stat.ended)?;
        Pid::from_raw(pid.try_into().ok()?)
    }

    /// Tests the engine first: a slow one would deliver a second signal, which many programs take for "quit now".
    async fn send(&self, name: &str) {
        let test = tokio::time::timeout(ENGINE_TIMEOUT, first_process(&self.engine, &self.container));
        if !matches!(test.await, Ok(Ok(_)))
            && let Some((pid, signal)) = self.running_pid().zip(parse_signal(name))
            && kill_process(pid, signal).is_ok()
        {
            return;
        }
        let path = format!("/containers/{}/kill?signal={name}", self.container);
        if let Err(error) = self.engine.ask(Method::POST, &path, None).await {
            tell(&format!("a signal did not reach the container: {error}"));
        }
    }
}

/// The image's signal for a stop, as it goes into a query: a name such as `SIGRTMIN+3`, or a number.
fn stop_signal(named: &Value) -> String {
    let name = named
        .as_u64()
        .map_or_else(|| named.as_str().unwrap_or_default().to_owned(), |number| number.to_string());
    let is_valid = name.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-".contains(&b));
    if is_valid && !matches!(name.as_str(), "" | "0") {
        name.replace('+', "%2B")
    } else {
        "SIGTERM".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_stop_signal_is_the_image_s_in_any_form() {
        for (named, expected) in [
            (json!("SIGQUIT"), "SIGQUIT"),
            (json!("SIGRTMIN+3"), "SIGRTMIN%2B3"),
            (json!("3"), "3"),
            (json!(3), "3"),
            (json!("0"), "SIGTERM"),
            (json!(null), "SIGTERM"),
            (json!("a&b"), "SIGTERM"),
        ] {
            assert_eq!(stop_signal(&named), expected);
        }
    }
}
