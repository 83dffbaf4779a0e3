//! Stands in on the host for a command in a microVM, with its standard streams and its exit status. The agent ends the
//! command when this process ends.

use super::exit_code;
use super::transport::{self, AgentEndpoint, ExecRequest, REQUEST_BYTES_MAX};
use crate::ports::AGENT_PORT;
use atoll_process::deferred_env::next_environment;
use atoll_streams::{Channel, DATA_BYTES_MAX, Frame, LinkReceiver, LinkSender, WindowSize};
use bytes::Bytes;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

/// How long a command waits for a machine that boots.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// A guest that boots loses packets, and the kernel's own retries would come ever later.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_BACKOFF: Duration = Duration::from_millis(200);

/// Returns the command's exit status.
pub(crate) fn run(agent: &AgentEndpoint, command: &[OsString]) -> io::Result<u8> {
    let kind =
        next_environment().remove(OsStr::new("TERM")).unwrap_or_default().to_string_lossy().into_owned();
    let command = command.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let terminal = window_size().map(|size| (kind, size));
    let request = serde_json::to_vec(&ExecRequest { token: agent.token, command, terminal })?;
    if request.len() > REQUEST_BYTES_MAX {
        return Err(io::ErrorKind::ArgumentListTooLong.into());
    }
    super::block_on(async {
        let mut resizes = signal(SignalKind::window_change())?;
        let link = timeout(CONNECT_TIMEOUT, connect(agent)).await;
        let (sender, receiver) =
            link.map_err(|_| io::Error::other("it does not answer: see `atoll logs`"))?;
        sender.send(request.into()).await.map_err(io::Error::other)?;
        let resize = async {
            while let Some(size) = resizes.recv().await.and_then(|()| window_size())
                && sender.send(Frame::WindowSize(size).encode()).await.is_ok()
            {}
        };
        let send = async {
            tokio::join!(send_input(&sender), resize);
            std::future::pending().await
        };
        tokio::select! {
            status = receive(receiver) => status,
            never = send => never,
        }
    })
}

/// QEMU accepts connections before the guest does, so only the agent's first frame counts.
async fn connect(agent: &AgentEndpoint) -> (LinkSender, LinkReceiver) {
    loop {
        if let Ok(Ok(connection)) = timeout(ATTEMPT_TIMEOUT, TcpStream::connect((agent.ip, AGENT_PORT))).await
            && let (sender, mut receiver) = transport::link(connection)
            && receiver.next().await.is_some()
        {
            return (sender, receiver);
        }
        sleep(CONNECT_BACKOFF).await;
    }
}

fn window_size() -> Option<WindowSize> {
    let size = rustix::termios::tcgetwinsize(io::stdin()).ok()?;
    Some(WindowSize { rows: size.ws_row, columns: size.ws_col })
}

async fn send_input(sender: &LinkSender) -> Option<()> {
    let (mut input, mut buffer) = (open(io::stdin()).ok()?, vec![0; DATA_BYTES_MAX]);
    while let Ok(count @ 1..) = input.read(&mut buffer).await {
        sender
            .send(Frame::Data(Channel::Input, Bytes::copy_from_slice(&buffer[..count])).encode())
            .await
            .ok()?;
    }
    sender.send(Frame::Close(Channel::Input).encode()).await.ok()
}

async fn receive(mut receiver: LinkReceiver) -> io::Result<u8> {
    let (mut output, mut errors) = (open(io::stdout())?, open(io::stderr())?);
    while let Some(frame) = receiver.next().await {
        match Frame::decode(frame).map_err(io::Error::other)? {
            Frame::Data(Channel::Error, data) => write(&mut errors, &data).await?,
            Frame::Data(_, data) => write(&mut output, &data).await?,
            Frame::Ended(exit) => return Ok(exit_code(exit.status, exit.signal)),
            Frame::Close(_) | Frame::WindowSize(_) => {}
        }
    }
    Err(io::Error::other("it has stopped before the command ended"))
}

fn open(stream: impl AsFd) -> io::Result<File> {
    Ok(File::from_std(stream.as_fd().try_clone_to_owned()?.into()))
}

async fn write(stream: &mut File, data: &[u8]) -> io::Result<()> {
    stream.write_all(data).await?;
    stream.flush().await
}
