//! Runs inside a microVM, as the service's user: starts the program, and the commands of `exec`, checks and backups. So
//! only the guest's kernel writes the volumes, and none of the service's code runs on the host's.

use crate::container::oci_process::OciUser;
use crate::ports::AGENT_PORT;
use crate::process::{ExitInfo, Process};
use crate::program::start_fault;
use crate::sandbox::vm::transport::{self, AgentConfig, ExecRequest};
use crate::sandbox::vm::{GUEST_BUSYBOX, block_on, exit_code, export, from_inside};
use crate::streams::{ExecContext, Isolation, command};
use atoll_streams::{Channel, CommandExit, Frame};
use atoll_wire::node::{RunCommand, Terminal};
use rustix::process::{Gid, Pid, Signal, Uid, chdir, chroot, kill_process};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use std::fs::File;
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;

/// More than the host opens streams and checks.
const CONNECTIONS_MAX: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The host ends the machine at the service's `stop_timeout`, which is shorter.
const STOP_TIMEOUT: Duration = Duration::from_secs(86_400);
const WRITEBACK_INTERVAL: Duration = Duration::from_secs(5);
/// The status of a command that can't be started, as in a shell.
const NOT_STARTED: i32 = 127;

/// Reads and removes the configuration, and runs until the program has ended. Returns its exit status.
///
/// # Errors
/// Why the program does not run, for the app's developer.
pub fn run(file: &Path) -> io::Result<u8> {
    let config: AgentConfig = serde_json::from_slice(&std::fs::read(file)?)?;
    std::fs::remove_file(file)?;
    config.image_user.iter().try_for_each(enter_image)?;
    // All volumes are in one file system.
    if let Some(volume) = config.volumes.iter().find_map(|path| File::open(path).ok()) {
        std::thread::Builder::new().spawn(move || write_back(&volume))?;
    }
    block_on(supervise(Arc::new(config)))
}

/// Keeps writing the volumes' cache out, and reports errors in the program's output: 9p gives those only to `fsync`.
fn write_back(volume: &File) {
    loop {
        std::thread::sleep(WRITEBACK_INTERVAL);
        if let Err(cause) = rustix::fs::syncfs(volume) {
            let _no_reader = writeln!(io::stderr(), "atoll: writes to a volume were lost: {cause}");
        }
    }
}

/// Makes the image the root of this process, which has loaded its libraries and still has a single thread.
fn enter_image(user: &OciUser) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));
    chroot(export::IMAGE).and_then(|()| chdir("/"))?;
    set_thread_groups(&Vec::from_iter(user.additional_gids.iter().copied().map(Gid::from_raw)))?;
    set_thread_res_gid(gid, gid, gid)?;
    Ok(set_thread_res_uid(uid, uid, uid)?)
}

/// Gives a command the terminal on its standard input. An image lacks the libraries for this program's own launcher.
fn in_session(command: &Command) -> Command {
    let mut session = Command::new(GUEST_BUSYBOX);
    session.args(["setsid", "-c"]).arg(command.get_program()).args(command.get_args());
    session.env_clear().envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    session.current_dir(command.get_current_dir().unwrap_or_else(|| Path::new("/")));
    session
}

async fn supervise(config: Arc<AgentConfig>) -> io::Result<u8> {
    let mut stop = signal(SignalKind::terminate())?;
    // A shell's background jobs ignore these. With a handler here, children get the default action again.
    let _handlers = (signal(SignalKind::interrupt())?, signal(SignalKind::quit())?);
    tokio::spawn(accept(TcpListener::bind((Ipv4Addr::LOCALHOST, AGENT_PORT)).await?, Arc::clone(&config)));
    let (program, arguments) = config.command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(&config.environment).current_dir(&config.folder);
    let (mut process, _) = Process::spawn(&mut command)
        .map_err(|cause| io::Error::other(start_fault(program.as_ref(), &cause)))?;
    let exit = tokio::select! {
        exit = process.ended() => exit,
        _ = stop.recv() => {
            let signal = Signal::from_named_raw(config.stop_signal).unwrap_or(Signal::TERM);
            stop_program(&mut process, signal, config.image_user.is_some()).await
        }
    };
    Ok(exit_code(exit.status, exit.signal))
}

/// As under a container engine, only the first process of an image gets the signal.
async fn stop_program(process: &mut Process, signal: Signal, is_image: bool) -> ExitInfo {
    match Pid::from_raw(process.pid().cast_signed()).filter(|_| is_image) {
        Some(pid) => drop(kill_process(pid, signal)),
        None => process.signal(signal),
    }
    process.ended_by((!is_image).then(|| Instant::now() + STOP_TIMEOUT)).await
}

async fn accept(listener: TcpListener, config: Arc<AgentConfig>) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let Ok((connection, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let config = Arc::clone(&config);
        tokio::spawn(async move {
            serve(connection, &config).await;
            drop(permit);
        });
    }
}

async fn serve(connection: TcpStream, config: &AgentConfig) -> Option<()> {
    let (sender, mut receiver) = transport::link(connection);
    sender.send(bytes::Bytes::new()).await.ok()?;
    let request = tokio::time::timeout(REQUEST_TIMEOUT, receiver.next()).await.ok()??;
    let request = serde_json::from_slice::<ExecRequest>(&request)
        .ok()
        .filter(|request| request.token == config.token)?;
    let params = RunCommand {
        run: request.command.iter().map(|word| from_inside(word, &config.calls)).collect(),
        terminal: request.terminal.map(|(kind, size)| Terminal {
            kind,
            rows: size.rows.into(),
            columns: size.columns.into(),
        }),
    };
    let context = ExecContext {
        folder: config.folder.clone(),
        environment: config.environment.clone(),
        enclosure: Isolation::None,
    };
    match command::start(context, params, in_session).await {
        Ok(command) => command.serve((sender, receiver)).await,
        Err(cause) => {
            sender
                .send(Frame::Data(Channel::Error, format!("error: {cause}\n").into()).encode())
                .await
                .ok()?;
            sender.send(Frame::Ended(CommandExit { status: NOT_STARTED, signal: 0 }).encode()).await.ok()?;
            receiver.finish(sender).await;
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_needs_the_token() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let config = AgentConfig {
            token: u128::MAX,
            command: Vec::new(),
            environment: [("CODE".to_owned(), "7".to_owned())].into(),
            folder: "/".into(),
            image_user: None,
            stop_signal: 0,
            calls: Vec::new(),
            volumes: Vec::new(),
        };
        tokio::spawn(accept(listener, Arc::new(config)));
        for (token, expected) in [(1, None), (u128::MAX, Some(7))] {
            let (sender, mut receiver) = transport::link(TcpStream::connect(address).await.unwrap());
            let command = ["sh", "-c", "exit $CODE"].map(String::from).into();
            sender
                .send(serde_json::to_vec(&ExecRequest { token, command, terminal: None }).unwrap().into())
                .await
                .unwrap();
            let mut status = None;
            while let Some(frame) = receiver.next().await {
                if let Ok(Frame::Ended(exit)) = Frame::decode(frame) {
                    status = Some(exit.status);
                }
            }
            assert_eq!(status, expected);
        }
    }
}
