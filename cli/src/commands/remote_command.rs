//! Runs a command beside an instance, without the user's terminal.

use crate::api::{Api, FrameSender};
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_streams::{Channel, CommandExit, DATA_BYTES_MAX, Frame, Request, Target};
use bytes::Bytes;
use tokio::sync::mpsc;

/// How much of a command's messages is kept, from their end.
const MESSAGES_BYTES_MAX: usize = 4 << 10;

/// The input of a command. It ends when all senders are gone.
pub(super) type Input = mpsc::Receiver<Bytes>;

/// Where a command's standard output goes.
pub(super) enum Output<'a> {
    /// To its messages, like its standard error.
    Messages,
    Writer(&'a mut (dyn FnMut(&[u8]) -> Outcome + Send)),
}

/// Returns how the command has ended, and the last lines of its messages.
pub(super) async fn run(
    api: &Api,
    (app, service): (&str, &str),
    run: Vec<String>,
    input: Option<Input>,
    mut output: Output<'_>,
) -> Outcome<(CommandExit, Vec<String>)> {
    let request = Request { instance: None, to: Target::Command { run, terminal: None }, dry_run: false };
    let (sender, mut receiver) = api.open_stream(app, service, &request).await?.split();
    let mut messages = Vec::new();
    let receive = async {
        loop {
            match (receiver.next().await?, &mut output) {
                (Some(Frame::Data(Channel::Output, data)), Output::Writer(write)) => write(&data)?,
                (Some(Frame::Data(_, data)), _) => {
                    messages.extend_from_slice(&data);
                    messages.drain(..messages.len().saturating_sub(MESSAGES_BYTES_MAX));
                }
                (Some(Frame::Ended(exit)), _) => return Ok(exit),
                (Some(Frame::Close(_) | Frame::WindowSize(_)), _) => {}
                (None, _) => return Err(Failure::failed(format!("the host of {app}/{service} went away"))),
            }
        }
    };
    let exit = tokio::select! {
        exit = receive => exit,
        never = send(sender, input) => match never {},
    };
    let exit = api.check_token_after(exit).await?;
    Ok((exit, String::from_utf8_lossy(&messages).lines().map(out::harmless).collect()))
}

/// Never returns: after a failure, the other direction finds out why.
async fn send(mut sender: FrameSender, input: Option<Input>) -> ! {
    let (mut input, mut is_open) = (input.unwrap_or_else(|| mpsc::channel(1).1), true);
    let mut ping = tokio::time::interval(FrameSender::PING_EVERY);
    let mut pending = Bytes::new();
    loop {
        let sent = match pending.len().min(DATA_BYTES_MAX) {
            0 => tokio::select! {
                data = input.recv(), if is_open => {
                    is_open = data.is_some();
                    pending = data.unwrap_or_default();
                    if is_open { Ok(()) } else { sender.send(&Frame::Close(Channel::Input)).await }
                }
                _ = ping.tick() => sender.ping().await,
            },
            length => sender.send(&Frame::Data(Channel::Input, pending.split_to(length))).await,
        };
        if sent.is_err() {
            std::future::pending::<!>().await;
        }
    }
}
