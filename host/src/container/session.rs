//! Runs a command in a container for a client, with its input, its output and perhaps a terminal.

use super::engine::{Engine, EngineError};
use super::frames::Frames;
use super::session_input::SessionInput;
use super::{exec, monitor};
use crate::process::{ExitInfo, SavedProcess};
use atoll_streams::WindowSize;
use http::Method;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use rustix::process::Signal;
use serde_json::json;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::net::unix::pipe;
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

/// The status with which podman reports a failure of its own.
const ENGINE_FAILURE: i32 = 125;
const TRUNCATION_NOTICE: &str = "atoll: the end of the output may be missing, because the command left input unread; give it none, with `</dev/null`\n";

type Connection = TokioIo<Upgraded>;

/// A command that runs in a container. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct ExecSession {
    engine: Engine,
    id: String,
    output_ended: CancellationToken,
    /// Whether the engine may have dropped the end of the output.
    is_truncated: Arc<AtomicBool>,
    process: Arc<OnceLock<SavedProcess>>,
}

/// The command's standard streams. With a terminal, all it writes is in `output`.
pub(crate) struct SessionStreams {
    pub input: SessionInput<WriteHalf<Connection>>,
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
        let session = Self {
            engine,
            id,
            output_ended: CancellationToken::new(),
            is_truncated: Arc::default(),
            process: Arc::default(),
        };
        let input = SessionInput::new(input, tokio::spawn(session.clone().find_input()));
        let (ended, is_truncated) =
            (session.output_ended.clone().drop_guard(), Arc::clone(&session.is_truncated));
        tokio::spawn(async move {
            let _client_or_command_is_gone =
                demultiplex(from, has_terminal, to_output, to_errors, &is_truncated).await;
            drop(ended);
        });
        if let Some(size) = size {
            session.resize(size).await;
        }
        Ok((session, SessionStreams { input, output, errors }))
    }

    async fn find_input(self) -> Option<pipe::Sender> {
        let pid = self.find_process().await?;
        let file = tokio::task::spawn_blocking(move || monitor::open_input(pid, &self.id)).await.ok()??;
        pipe::Sender::from_file(file).ok()
    }

    /// The engine starts the command after it has answered.
    async fn find_process(&self) -> Option<u32> {
        loop {
            let facts = exec::ended(&self.engine, &self.id, Instant::now()).await.ok()?;
            if let Some(process) = exec::process(&facts) {
                return Some(self.process.get_or_init(|| process).pid);
            }
            if tokio::time::timeout(PROCESS_EVERY, self.output_ended.cancelled()).await.is_ok() {
                return None;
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
                let status = match status.filter(|status| *status >= 0).unwrap_or(126) {
                    0 if self.is_truncated.load(Ordering::Acquire) => ENGINE_FAILURE,
                    status => status,
                };
                return ExitInfo { status, signal: 0 };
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
    is_truncated: &AtomicBool,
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
        if is_attach_error(&pieces[1]) {
            is_truncated.store(true, Ordering::Release);
            errors.write_all(TRUNCATION_NOTICE.as_bytes()).await?;
        }
    }
}

/// Whether standard error ends with podman's report that its connection to conmon has broken.
fn is_attach_error(errors: &[u8]) -> bool {
    let line = String::from_utf8_lossy(
        errors.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default(),
    );
    line.contains("Error: ") && line.contains(" unixpacket @->") && line.contains("/attach: ")
}
