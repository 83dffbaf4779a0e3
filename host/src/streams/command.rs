//! Commands beside an instance.

use super::copy::copy;
use super::terminal::{Size, Terminal};
use super::{ExecContext, Isolation};
use crate::container::{Engine, ExecSession};
use crate::family::ProcessFamily;
use crate::process::{ExitInfo, Process};
use crate::program;
use atoll_model::ServiceSpec;
use atoll_process::files::blocking;
use atoll_streams::{Channel, Frame, LinkReceiver, LinkSender, WindowSize};
use atoll_wire::node::RunCommand;
use rustix::process::Signal;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout};
use tokio_util::sync::CancellationToken;

/// How long a command may go on without its client, after it was asked to end.
const GRACE: Duration = Duration::from_secs(5);
/// Ctrl-D, which ends the input at a terminal.
const END_OF_INPUT: u8 = 4;
/// How much of standard error is kept of a command without a client, and how long its rest may take after the exit.
const TAIL_BYTES: usize = 4 << 10;
const TAIL_TIMEOUT: Duration = Duration::from_secs(1);

type Input = Box<dyn AsyncWrite + Send + Unpin>;
type Output = Box<dyn AsyncRead + Send + Unpin>;

/// The command's process. If the host ends first, it takes the command with it: nobody else would end it.
struct KillOnDrop {
    process: CommandProcess,
    has_ended: bool,
}

enum CommandProcess {
    Local(Process),
    InContainer(ExecSession),
}

impl KillOnDrop {
    const fn new(process: CommandProcess) -> Self {
        Self { process, has_ended: false }
    }

    /// Cancel-safe.
    async fn ended(&mut self) -> ExitInfo {
        let ended = match &mut self.process {
            CommandProcess::Local(process) => process.ended().await,
            CommandProcess::InContainer(session) => session.ended().await,
        };
        self.has_ended = true;
        ended
    }

    /// Cancel-safe.
    async fn group_ended(&mut self) -> ExitInfo {
        let group = match &self.process {
            CommandProcess::Local(process) => {
                process.leader_ended().await;
                Some(process.pid())
            }
            CommandProcess::InContainer(session) => {
                session.ended().await;
                session.group()
            }
        };
        if let Some(group) = group {
            crate::process::group_ended(group).await;
        }
        self.ended().await
    }

    /// Its descendants, which shells and `timeout` put into other process groups.
    fn family(&self) -> Option<ProcessFamily> {
        let pid = match &self.process {
            _ if self.has_ended => return None,
            CommandProcess::Local(process) => process.pid(),
            CommandProcess::InContainer(session) => session.pid()?,
        };
        Some(ProcessFamily::unmarked(pid))
    }

    fn signal(&self, signal: Signal) {
        match &self.process {
            CommandProcess::Local(process) => process.signal(signal),
            CommandProcess::InContainer(session) => session.signal(signal),
        }
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if !self.has_ended {
            self.signal(Signal::KILL);
        }
    }
}

/// Changes the size of a command's terminal.
enum TerminalSize {
    Local(Size),
    InContainer(ExecSession),
}

/// A command that runs.
pub(crate) struct RunningCommand {
    process: KillOnDrop,
    input: Input,
    output: Output,
    /// A terminal has none.
    errors: Option<Output>,
    terminal: Option<TerminalSize>,
}

fn size_of(rows: u32, columns: u32) -> WindowSize {
    let cells = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
    WindowSize { rows: cells(rows), columns: cells(columns) }
}

async fn start_in_container(engine: Engine, name: &str, wish: RunCommand) -> Result<RunningCommand, String> {
    let shell = ["/bin/sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"].map(String::from);
    let words = if wish.run.is_empty() { &shell } else { wish.run.as_slice() };
    let terminal =
        wish.terminal.as_ref().map(|wanted| (wanted.kind.as_str(), size_of(wanted.rows, wanted.columns)));
    let started = ExecSession::start(engine, name, words, terminal).await;
    let (session, streams) = started.map_err(|cause| format!("its container can't be entered: {cause}"))?;
    Ok(RunningCommand {
        input: Box::new(streams.input),
        output: Box::new(streams.output),
        errors: terminal.is_none().then(|| Box::new(streams.errors) as Output),
        terminal: terminal.map(|_| TerminalSize::InContainer(session.clone())),
        process: KillOnDrop::new(CommandProcess::InContainer(session)),
    })
}

/// Starts a command in the instance's folder, with its environment. Words stay as they are. `in_session` wraps one that
/// has a terminal.
pub(crate) async fn start(
    instance: ExecContext,
    wish: RunCommand,
    in_session: impl FnOnce(&Command) -> Command + Send + 'static,
) -> Result<RunningCommand, String> {
    if let Isolation::Container { socket, name } = &instance.enclosure {
        return start_in_container(Engine::new(socket.clone()), name, wish).await;
    }
    let (terminal, theirs) = match &wish.terminal {
        None => (None, None),
        Some(terminal) => {
            let size = size_of(terminal.rows, terminal.columns);
            let opened = Terminal::open(size, instance.enclosure.has_vm())
                .map_err(|cause| format!("its host has no terminal: {cause}"))?;
            (Some(opened.0), Some(opened.1))
        }
    };
    // Nobody may wait for the process any more when it has started.
    let held = |(process, pipes)| (KillOnDrop::new(CommandProcess::Local(process)), pipes);
    let spawn = move || {
        let mut command = command(&instance, &wish)?;
        let explain =
            |command: &Command, cause| program::start_fault(Path::new(command.get_program()), &cause);
        let Some(theirs) = theirs else {
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            return Process::spawn(&mut command).map(held).map_err(|cause| explain(&command, cause));
        };
        // The terminal on its standard input controls it.
        let mut command = in_session(&command);
        let copy = || theirs.try_clone().map(Stdio::from).map_err(|cause| cause.to_string());
        command.stdin(copy()?).stdout(copy()?).stderr(copy()?);
        Process::spawn_session(&mut command).map(held).map_err(|cause| explain(&command, cause))
    };
    let spawned = tokio::task::spawn_blocking(spawn).await.map_err(|cause| cause.to_string())?;
    let (process, pipes) = spawned?;
    if let Some(Terminal { input, output, size }) = terminal {
        let (input, output) = (Box::new(input), Box::new(output));
        return Ok(RunningCommand {
            process,
            input,
            output,
            errors: None,
            terminal: Some(TerminalSize::Local(size)),
        });
    }
    let (Some(input), Some(output), Some(errors)) = pipes else {
        return Err("its host could not open pipes".to_owned());
    };
    let pipes = || -> std::io::Result<(Input, Output, Output)> {
        let (input, output) = (ChildStdin::from_std(input)?, ChildStdout::from_std(output)?);
        Ok((Box::new(input), Box::new(output), Box::new(ChildStderr::from_std(errors)?)))
    };
    let (input, output, errors) = pipes().map_err(|cause| cause.to_string())?;
    Ok(RunningCommand { process, input, output, errors: Some(errors), terminal: None })
}

/// The command, or a shell if it has no words. Words that name variables stay as they are, unlike those of a manifest.
fn command(instance: &ExecContext, wish: &RunCommand) -> Result<Command, String> {
    let mut environment = instance.environment.clone();
    if let Some(terminal) = wish.terminal.as_ref().filter(|terminal| !terminal.kind.is_empty()) {
        environment.insert("TERM".to_owned(), terminal.kind.clone());
    }
    let made = |run: Vec<String>| {
        let spec = ServiceSpec { run, ..ServiceSpec::default() };
        let command = program::command(&spec, &instance.folder, &environment, instance.enclosure.lookup());
        command.map_err(|cause| cause.to_string()).and_then(|command| instance.enclosure.around(command))
    };
    if wish.run.is_empty() {
        return made(
            ["/bin/sh", "-c", "command -v bash >/dev/null && exec bash; exec /bin/sh"]
                .map(str::to_owned)
                .into(),
        );
    }
    made(wish.run.iter().map(|word| word.replace('$', "$$")).collect())
}

impl RunningCommand {
    /// Serves the client until the command has ended and everything was sent, or until the client is gone.
    pub(crate) async fn serve(self, (sender, mut receiver): (LinkSender, LinkReceiver)) {
        let Self { mut process, input, output, errors, terminal } = self;
        let is_terminal = terminal.is_some();
        let ended = CancellationToken::new();
        let work = async {
            let errors = async {
                match errors {
                    Some(errors) => copy(errors, Channel::Error, &sender, &ended).await,
                    None => Ok(()),
                }
            };
            let end = async {
                let end = process.ended().await;
                ended.cancel();
                end
            };
            let (end, _output, _errors) =
                tokio::join!(end, copy(output, Channel::Output, &sender, &ended), errors);
            end
        };
        let end = tokio::select! {
            end = work => Some(end),
            () = feed(input, terminal, &mut receiver) => None,
            // It may be waiting for a command that reads nothing.
            () = sender.gone() => None,
        };
        match end {
            Some(ExitInfo { status, signal }) => {
                let last = Frame::Ended(atoll_streams::CommandExit { status, signal });
                let _gone = sender.send(last.encode()).await.is_err();
                receiver.finish(sender).await;
            }
            None => {
                drop((sender, receiver));
                end_process(process, is_terminal).await;
            }
        }
    }

    /// Finds the command's processes at a later time: an engine starts it with a delay.
    pub(crate) fn family_finder(&self) -> Box<dyn Fn() -> Option<ProcessFamily> + Send + Sync> {
        match &self.process.process {
            CommandProcess::Local(process) => {
                let family = ProcessFamily::unmarked(process.pid());
                Box::new(move || Some(family.clone()))
            }
            CommandProcess::InContainer(session) => {
                let session = session.clone();
                Box::new(move || session.group().map(ProcessFamily::unmarked))
            }
        }
    }

    /// Runs the command without input, until its whole process group has ended. Returns its exit and the end of its
    /// standard error.
    pub(crate) async fn wait(self) -> (ExitInfo, Vec<u8>) {
        let Self { mut process, mut input, mut output, errors, .. } = self;
        let _is_closed = input.shutdown().await;
        drop(input);
        let (mut tail, mut sink, done) = (Vec::new(), tokio::io::sink(), CancellationToken::new());
        let read_errors = async {
            let (Some(mut errors), mut buffer) = (errors, vec![0; TAIL_BYTES]) else { return };
            while let Ok(count @ 1..) = errors.read(&mut buffer).await {
                tail.extend_from_slice(&buffer[..count]);
                tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
            }
        };
        let read = async {
            tokio::select! {
                _ = async { tokio::join!(read_errors, tokio::io::copy(&mut output, &mut sink)) } => {}
                () = async { done.cancelled().await; tokio::time::sleep(TAIL_TIMEOUT).await } => {}
            }
        };
        let run = async {
            let _done = done.drop_guard_ref();
            process.group_ended().await
        };
        let (exit, ()) = tokio::join!(run, read);
        (exit, tail)
    }

    /// Ends the command, because its client did not get it.
    pub(super) async fn abandon(self) {
        let Self { process, terminal, .. } = self;
        end_process(process, terminal.is_some()).await;
    }
}

/// Passes on what the client sends. Returns when the client is gone.
async fn feed(input: Input, terminal: Option<TerminalSize>, from: &mut LinkReceiver) {
    let mut input = Some(input);
    while let Some(frame) = from.next().await {
        let written = match (Frame::decode(frame), &mut input) {
            (Ok(Frame::Data(Channel::Input, data)), Some(input)) => input.write_all(&data).await,
            (Ok(Frame::Close(Channel::Input)), Some(input)) if terminal.is_some() => {
                input.write_all(&[END_OF_INPUT]).await
            }
            (Ok(Frame::Close(Channel::Input)), _) => {
                // An engine's connection also carries the output, and stays open.
                match input.take() {
                    Some(mut input) => input.shutdown().await,
                    None => Ok(()),
                }
            }
            (Ok(Frame::WindowSize(size)), _) => {
                match &terminal {
                    Some(TerminalSize::Local(terminal)) => terminal.set(size),
                    Some(TerminalSize::InContainer(session)) => session.resize(size).await,
                    None => {}
                }
                Ok(())
            }
            // The command reads no more.
            (Ok(Frame::Data(Channel::Input, _)), None) => Ok(()),
            _ => return,
        };
        if written.is_err() {
            input = None;
        }
    }
}

/// Asks a command to end, and kills it if it goes on. At a terminal, the kernel has sent SIGHUP already.
async fn end_process(mut process: KillOnDrop, had_terminal: bool) {
    let (family, signal) = (process.family(), if had_terminal { Signal::HUP } else { Signal::TERM });
    let signal_strays = |signal| blocking(|| family.as_ref().map(|family| family.signal_strays(signal)));
    signal_strays(signal);
    process.signal(signal);
    if tokio::time::timeout(GRACE, process.ended()).await.is_err() {
        process.signal(Signal::KILL);
        let _ended = tokio::time::timeout(GRACE, process.ended()).await;
    } else if let CommandProcess::InContainer(session) = &process.process {
        // The engine leaves the command's children running.
        session.signal(Signal::KILL);
    }
    signal_strays(Signal::KILL);
}
