//! Runs a command in a container for a client, with its input, its output and perhaps a terminal.

use super::engine::{Engine, EngineError};
use super::exec;
use super::frames::Frames;
use crate::process::{ExitInfo, SavedProcess};
use atoll_streams::WindowSize;
use http::Method;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use rustix::process::Signal;
use serde_json::json;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How much output may wait for the client.
const BUFFER_BYTES: usize = 32 << 10;
/// How long to look often for the status of a command whose output has ended, and the pause after that.
const STATUS_WAIT: Duration = Duration::from_secs(1);
/// How often to ask for the process of a command that is being started.
const PROCESS_EVERY: Duration = Duration::from_millis(50);
/// Engines end a session at these keys, podman even in piped data. The default, Ctrl-P Ctrl-Q, is two bytes that any
/// large dump has.
const DETACH_KEYS: &str = "ctrl-^,q,ctrl-_,z,ctrl-\\,j,ctrl-^,x,ctrl-],k,ctrl-_,v";

type Connection = TokioIo<Upgraded>;

/// A command that runs in a container. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct ExecSession {
    engine: Engine,
    id: String,
    output_ended: CancellationToken,
    process: Arc<OnceLock<SavedProcess>>,
}

/// The command's standard streams. With a terminal, all it writes is in `output`.
pub(crate) struct SessionStreams {
    pub input: WriteHalf<Connection>,
    pub output: DuplexStream,
    pub errors: DuplexStream,
}

impl ExecSession {
    /// Starts `words` as the container's user and with its environment. `terminal` has the value of `TERM`.
    pub(crate) async fn start(
        engine: Engine,
        container: &str,
        words: &[String],
        terminal: Option<(&str, WindowSize)>,
    ) -> Result<(Self, SessionStreams), EngineError> {
        let (has_terminal, size) = (terminal.is_some(), terminal.map(|(_, size)| size));
        let kind = terminal.map(|(kind, _)| kind).filter(|kind| !kind.is_empty());
        let environment: Vec<String> = kind.iter().map(|kind| format!("TERM={kind}")).collect();
        let wanted = json!({
            "AttachStdin": true, "AttachStdout": true, "AttachStderr": true, "Tty": has_terminal, "Cmd": words,
            "Env": environment, "DetachKeys": DETACH_KEYS,
        });
        let id = exec::create(&engine, container, &wanted).await?;
        let mut start = json!({ "Detach": false, "Tty": has_terminal });
        if let Some(WindowSize { rows, columns }) = size {
            // Docker reads the first, and podman the others.
            (start["ConsoleSize"], start["h"], start["w"]) =
                (json!([rows, columns]), json!(rows), json!(columns));
        }
        let (from, input) = tokio::io::split(engine.upgrade(&format!("/exec/{id}/start"), &start).await?);
        let ((to_output, output), (to_errors, errors)) =
            (tokio::io::duplex(BUFFER_BYTES), tokio::io::duplex(BUFFER_BYTES));
        let session = Self { engine, id, output_ended: CancellationToken::new(), process: Arc::default() };
        tokio::spawn(session.clone().find_process());
        let ended = session.output_ended.clone().drop_guard();
        tokio::spawn(async move {
            let _client_or_command_is_gone = demultiplex(from, has_terminal, to_output, to_errors).await;
            drop(ended);
        });
        if let Some(size) = size {
            session.resize(size).await;
        }
        Ok((session, SessionStreams { input, output, errors }))
    }

    /// The engine starts the command after it has answered.
    async fn find_process(self) {
        while let Ok(facts) = exec::ended(&self.engine, &self.id, Instant::now()).await {
            if let Some(process) = exec::process(&facts) {
                self.process.get_or_init(|| process);
                return;
            }
            if tokio::time::timeout(PROCESS_EVERY, self.output_ended.cancelled()).await.is_ok() {
                return;
            }
        }
    }

    pub(crate) async fn resize(&self, size: WindowSize) {
        let path = format!("/exec/{}/resize?h={}&w={}", self.id, size.rows, size.columns);
        if let Err(cause) = self.engine.ask(Method::POST, &path, None).await {
            tracing::debug!(%cause, "a terminal was not resized");
        }
    }

    /// `None` unless the command runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        let SavedProcess { pid, start_time } = self.process.get()?;
        (atoll_process::Stat::of(*pid)?.start_time == *start_time).then_some(*pid)
    }

    /// Its process group, which may outlive it.
    pub(crate) fn group(&self) -> Option<u32> {
        let SavedProcess { pid, start_time } = self.process.get()?;
        atoll_process::Stat::of(*pid).is_none_or(|stat| stat.start_time == *start_time).then_some(*pid)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process.get().into_iter().for_each(|process| exec::signal(process, signal));
    }

    /// Waits for the command's end. If the engine has lost it, as when the container ends, it counts as killed.
    /// Cancel-safe.
    pub(crate) async fn ended(&self) -> ExitInfo {
        self.output_ended.cancelled().await;
        while let Ok(facts) = exec::ended(&self.engine, &self.id, Instant::now() + STATUS_WAIT).await {
            if facts["Running"] != true {
                let status = facts["ExitCode"].as_i64().and_then(|status| i32::try_from(status).ok());
                return ExitInfo { status: status.filter(|status| *status >= 0).unwrap_or(126), signal: 0 };
            }
            tokio::time::sleep(STATUS_WAIT).await;
        }
        ExitInfo { status: -1, signal: Signal::KILL.as_raw() }
    }
}

async fn demultiplex(
    mut from: ReadHalf<Connection>,
    has_terminal: bool,
    mut output: DuplexStream,
    mut errors: DuplexStream,
) -> io::Result<()> {
    if has_terminal {
        return tokio::io::copy(&mut from, &mut output).await.map(drop);
    }
    let (mut frames, mut buffer) = (Frames::default(), vec![0; BUFFER_BYTES]);
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return Ok(());
        }
        let mut pieces = [Vec::new(), Vec::new()];
        frames
            .take(&buffer[..count], |is_error, piece| pieces[usize::from(is_error)].extend_from_slice(piece));
        output.write_all(&pieces[0]).await?;
        errors.write_all(&pieces[1]).await?;
    }
}
