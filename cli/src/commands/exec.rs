//! `atoll exec`

mod streams;

use super::{api, ids};
use crate::api::{FrameReceiver, FrameSender};
use crate::args::{ExecArgs, Global};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use crate::out::terminal::{self, InputMode, InputModeGuard, ResizeEvents};
use atoll_streams::{Channel, CommandExit, Frame, Request, Target, Terminal, WindowSize};
use std::io::IsTerminal;
use std::process::ExitCode;
use streams::{Input, Output};

/// Added to a signal's number for the exit code, as shells do.
const SIGNAL_BASE: i32 = 128;

/// Runs a command beside an instance, and exits with its status.
pub(super) async fn run(args: ExecArgs, global: &Global) -> Outcome<ExitCode> {
    let of = super::service_selection::resolve(args.of.as_deref(), global).await?;
    let (app, service) = super::support::app_and_service(&of)?;
    let api = api(global)?;
    let instance = match &args.instance {
        Some(begins) => Some(ids::instance(&api, begins).await?),
        None => None,
    };
    // What goes into a file or a pipe must not pass a terminal, which changes the ends of lines.
    let size = window_size();
    let wanted = size.map(|size| Terminal {
        kind: terminal::kind().unwrap_or_default(),
        rows: size.rows,
        columns: size.columns,
    });
    let to = Target::Command { run: args.command, terminal: wanted };
    let stream = api.open_stream(app, service, &Request { instance, to, dry_run: false }).await?;
    let (outgoing, incoming) = stream.split();
    let raw = size.map(|_| InputModeGuard::enter(InputMode::Raw)).transpose();
    let raw = raw.map_err(|error| failure::io("cannot switch this terminal to raw mode", &error))?;
    let output = Output::start();
    let ended = tokio::select! {
        ended = receive(incoming, &output) => ended,
        failed = send(outgoing, raw.is_some()) => Err(failed),
        signal = terminal::ending_signal() => return Ok(code(signal)),
    };
    // All of the output comes before messages, and both before the prompt.
    let written = output.finish().await;
    drop(raw);
    let ended = api.check_token_after(ended).await?;
    written.map_err(|error| failure::io("cannot write the command's output", &error))?;
    if ended.signal != 0 {
        out::note(&format!("ended by signal {}", ended.signal));
        return Ok(code(ended.signal));
    }
    Ok(ExitCode::from(u8::try_from(ended.status).unwrap_or(1)))
}

fn code(signal: i32) -> ExitCode {
    ExitCode::from(u8::try_from(SIGNAL_BASE + signal).unwrap_or(1))
}

/// Writes what the command writes. Returns how it ended.
async fn receive(mut from: FrameReceiver, output: &Output) -> Outcome<CommandExit> {
    loop {
        match from.next().await? {
            Some(Frame::Data(channel, data)) => {
                if !output.write(channel, data).await {
                    // `finish` says why.
                    return Ok(CommandExit::default());
                }
            }
            Some(Frame::Ended(ended)) => return Ok(ended),
            Some(Frame::Close(_) | Frame::WindowSize(_)) => {}
            None => {
                return Err(Failure::failed("the command's host went away, and the command with it")
                    .fix("`atoll instances` shows what runs; try again"));
            }
        }
    }
}

/// Sends what is typed or piped, and the size of the terminal when it changes. Returns only if that fails.
async fn send(mut to: FrameSender, is_terminal: bool) -> Failure {
    let mut input = Input::start();
    let mut resized = ResizeEvents::listen();
    let mut ping = tokio::time::interval(FrameSender::PING_EVERY);
    loop {
        let sent = tokio::select! {
            data = input.next() => match data {
                Some(data) => to.send(&Frame::Data(Channel::Input, data)).await,
                None => to.send(&Frame::Close(Channel::Input)).await,
            },
            () = resized.next(), if is_terminal => match window_size() {
                Some(size) => to.send(&Frame::WindowSize(size)).await,
                None => Ok(()),
            },
            _ = ping.tick() => to.ping().await,
        };
        if sent.is_err() {
            // The other direction finds out why, and may still have output.
            return std::future::pending().await;
        }
    }
}

/// Returns the terminal's size, if both stdin and stdout are one.
fn window_size() -> Option<WindowSize> {
    let (columns, rows) = terminal::size_of(std::io::stdout()).filter(|_| std::io::stdin().is_terminal())?;
    Some(WindowSize { rows, columns })
}
