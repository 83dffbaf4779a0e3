//! The process that stands for a container: it writes the container's output, passes signals on to it, and ends with its
//! status.
//!
//! To the host it is a program like any other. It goes on when the host restarts, so that no output is lost.

mod signals;

use super::diagnosis::{diagnose, diagnose_start};
use super::disk;
use super::engine::{Engine, EngineError};
use super::frames::Frames;
use atoll_http_client::Body;
use atoll_model::size::format_size;
use http::Method;
use http_body_util::BodyExt;
use serde_json::Value;
use signals::SignalRelay;
use std::cell::RefCell;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

/// How long the last output may take after the end of the container.
const LAST_OUTPUT: Duration = Duration::from_secs(5);
/// Pause before the engine is asked again, after it went away.
const AGAIN: Duration = Duration::from_millis(500);
/// How much of the last output is kept, to explain a failure.
const TAIL_BYTES: usize = 2 << 10;
/// The status if the container can't be started, as a shell has it for a command that it can't run.
pub(crate) const NOT_STARTED: u8 = 126;
/// The status of a program that was killed.
const KILLED: u8 = 128 + 9;
/// The status if the engine has not told it.
const UNKNOWN: u8 = u8::MAX;

/// Which container to stand for.
#[derive(Debug, Clone)]
pub struct CarrierConfig {
    /// The engine's unix socket.
    pub engine: PathBuf,
    /// The container's name. It exists, and has not been started.
    pub container: String,
    /// Its limit of memory, to explain its end; `None` without one.
    pub memory_bytes: Option<u64>,
    /// How much it may write outside its volumes; `None` without a limit.
    pub disk_bytes: Option<u64>,
    /// The signal that stops it; `None`: the image's.
    pub stop_signal: Option<String>,
    /// The file to which a kill at the memory limit is reported.
    pub oom_file: Option<PathBuf>,
}

/// Starts a container, and waits for its end. Returns its exit status.
///
/// # Errors
/// When the process can't be set up. What the engine refuses is written to standard error instead, since the app's
/// developer reads it there.
pub fn carry_container(config: &CarrierConfig) -> io::Result<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let status = runtime.block_on(async {
        let carrier =
            ContainerShim { engine: Engine::new(config.engine.clone()), config, tail: RefCell::default() };
        carrier.run().await
    })?;
    // What still waits for the engine is not waited for.
    runtime.shutdown_background();
    Ok(status)
}

struct ContainerShim<'a> {
    engine: Engine,
    config: &'a CarrierConfig,
    tail: RefCell<Vec<u8>>,
}

impl ContainerShim<'_> {
    async fn run(&self) -> io::Result<u8> {
        let name = &self.config.container;
        let facts = self.inspect().await.unwrap_or_default();
        let chosen = self.config.stop_signal.clone().map(Value::from);
        let stop = chosen.as_ref().unwrap_or_else(|| &facts["Config"]["StopSignal"]);
        let mut is_over_disk = false;
        let signals = SignalRelay::start(&self.engine, name, stop)?;
        let status = match self.start().await {
            Ok(output) => {
                signals.note_start().await;
                tokio::select! {
                    status = self.follow(output, &signals) => status,
                    never = self.limit_disk(&facts, &mut is_over_disk) => match never {},
                }
            }
            Err(error) => {
                tell(&format!("the container can't be started: {error}"));
                diagnose_start(&error.to_string()).iter().for_each(|cause| tell(cause));
                NOT_STARTED
            }
        };
        match self.config.disk_bytes.filter(|_| is_over_disk) {
            Some(limit) => tell(&format!(
                "it was killed: it wrote more than its limit of {} outside its volumes; add a volume, or raise `resources.disk`",
                format_size(limit)
            )),
            None if status == KILLED => self.explain().await,
            None if status == 0 || signals.is_stopped() => {}
            None => {
                let is_writable = facts["HostConfig"]["ReadonlyRootfs"] != true;
                diagnose(&String::from_utf8_lossy(&self.tail.take()), is_writable)
                    .iter()
                    .for_each(|cause| tell(cause));
            }
        }
        // The host removes the container, once it has retained the data among its files.
        Ok(status)
    }

    /// Kills the container whenever it is found over its limit.
    async fn limit_disk(&self, facts: &Value, is_over: &mut bool) -> ! {
        let Some(limit) = self.config.disk_bytes else { std::future::pending::<!>().await };
        let name = &self.config.container;
        loop {
            disk::exceeded(&self.engine, name, facts, limit).await;
            *is_over = true;
            let _gone = self.engine.kill(name).await;
        }
    }

    /// Listens to the output before there is any.
    async fn start(&self) -> Result<Body, EngineError> {
        let output = self.attach().await?;
        let path = format!("/containers/{}/start", self.config.container);
        self.engine.ask(Method::POST, &path, None).await?;
        Ok(output)
    }

    async fn attach(&self) -> Result<Body, EngineError> {
        let path = format!("/containers/{}/attach?stream=1&stdout=1&stderr=1", self.config.container);
        Ok(self.engine.open(Method::POST, &path, None).await?.into_body())
    }

    async fn inspect(&self) -> Result<Value, EngineError> {
        self.engine.ask(Method::GET, &format!("/containers/{}/json", self.config.container), None).await
    }

    /// Copies the output until the container has ended. If the engine restarts meanwhile, its container may go on.
    async fn follow(&self, mut output: Body, signals: &SignalRelay) -> u8 {
        loop {
            let mut copying = Box::pin(copy(output, &self.tail));
            let ended = tokio::select! {
                status = self.wait() => status.map(|status| (status, true)),
                () = &mut copying => self.wait().await.map(|status| (status, false)),
            };
            if let Ok((status, has_more)) = ended {
                if has_more {
                    let _late = tokio::time::timeout(LAST_OUTPUT, copying).await;
                }
                return status;
            }
            if matches!(ended, Err(EngineError::Away { .. })) {
                tell("the container engine does not answer, so output is lost until it does");
            }
            match self.attach_again(signals).await {
                Ok(next) => output = next,
                Err(status) => return status,
            }
        }
    }

    /// Waits for the engine. An error is the status of a container that has ended.
    async fn attach_again(&self, signals: &SignalRelay) -> Result<Body, u8> {
        loop {
            tokio::time::sleep(AGAIN).await;
            match self.inspect().await {
                Ok(facts) if facts["State"]["Running"] == true => {
                    if let Ok(output) = self.attach().await {
                        return Ok(output);
                    }
                }
                Ok(facts) => return Err(status(&facts["State"]["ExitCode"])),
                Err(error) if error.is_not_found() => return Err(KILLED),
                Err(_away) if signals.has_stopped() => return Err(UNKNOWN),
                Err(_away) => {}
            }
        }
    }

    async fn wait(&self) -> Result<u8, EngineError> {
        self.engine.wait(&self.config.container).await.map(|code| status(&code.into()))
    }

    /// Says why the program was killed, as far as that is known.
    async fn explain(&self) {
        let is_certain = self.inspect().await.is_ok_and(|facts| facts["State"]["OOMKilled"] == true);
        let likely = if is_certain { "" } else { "most likely " };
        let cause = match self.config.memory_bytes {
            Some(limit) => over_memory(likely, limit),
            None if is_certain => crate::cgroups::HOST_OUT_OF_MEMORY.to_owned(),
            None => return,
        };
        if let Some(file) = &self.config.oom_file {
            let _the_output_has_it = tokio::fs::write(file, &cause).await;
        }
        tell(&format!("it was killed: {cause}"));
    }
}

/// Why a program was killed. `likely` comes before what is not certain.
pub(crate) fn over_memory(likely: &str, limit: u64) -> String {
    format!("{likely}it needed more than its limit of {} of memory", format_size(limit))
}

async fn copy(mut output: Body, tail: &RefCell<Vec<u8>>) {
    let mut frames = Frames::default();
    while let Some(Ok(frame)) = output.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        frames.take(&data, |is_error, piece| {
            let mut tail = tail.borrow_mut();
            tail.extend_from_slice(&piece[piece.len().saturating_sub(TAIL_BYTES)..]);
            let surplus = tail.len().saturating_sub(TAIL_BYTES);
            tail.drain(..surplus);
            // A full disk must not end the program.
            let _dropped =
                if is_error { io::stderr().write_all(piece) } else { io::stdout().lock().write_all(piece) };
        });
        let _dropped = io::stdout().flush();
    }
}

fn tell(what: &str) {
    let _dropped = writeln!(io::stderr(), "atoll: {what}");
}

fn status(said: &Value) -> u8 {
    said.as_i64().and_then(|status| u8::try_from(status).ok()).unwrap_or(UNKNOWN)
}
