//! Checks the health of an instance.

mod client;

use crate::family::ProcessFamily;
use crate::process::first::FirstProcess;
use crate::process::signal_group;
use crate::procfs::{self, Listener, NotOurs};
use atoll_model::CheckKind;
use atoll_process::network::{PortBinding, connect};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

/// How long after its start a program is not yet reported to listen on another port: it may open other ports first.
const ELSEWHERE_AFTER: Duration = Duration::from_secs(1);
/// How often to look for such ports. Each look reads all of `/proc`.
const ELSEWHERE_EVERY: Duration = Duration::from_secs(1);
/// The limits of the pause between two looks at a backlog.
const BACKLOG_PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

/// Characters that are shown of a command's output.
const EXEC_LINE_MAX: usize = 200;

/// A program's port, and the last observation of its listener.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    port: u16,
    family: ProcessFamily,
    /// Its own network, if it has one. Nobody else is in there.
    network: Option<FirstProcess>,
    is_container: bool,
    is_named: bool,
    awaits_accept: bool,
    seen: Arc<Mutex<ObservedPorts>>,
}

#[derive(Debug)]
struct ObservedPorts {
    // Finding the listener takes a walk through `/proc`; whether it is still open takes one call.
    listener: Option<Listener>,
    /// Other addresses where the program listens, and the time to look for them again.
    elsewhere: Vec<SocketAddr>,
    elsewhere_due: Instant,
    /// The address that accepted the last connection.
    ip: IpAddr,
    /// The length of the main port's backlog; `None` once the program has accepted a connection.
    backlog: Option<u32>,
}

/// Why a check failed, in one line.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckError {
    /// The port does not belong to the instance.
    #[error(transparent)]
    Port(#[from] NotOurs),
    /// The port does not accept connections.
    #[error("cannot connect to port {0}: {1}")]
    Connect(u16, io::Error),
    /// The program in the container has no listener that the host can see.
    #[error(
        "nothing listens on port {0} of the container yet; if its program uses another, pass it $PORT, or set `port`"
    )]
    InContainer(u16),
    /// The program has not bound its UDP port.
    #[error(
        "nothing receives IPv4 datagrams on UDP port {0} yet: bind it to 0.0.0.0 or 127.0.0.1, without a peer or a device"
    )]
    Unbound(u16),
    /// The kernel completes handshakes, but the program does not take the connections.
    #[error("port {0} is open, but the program has not accepted a connection yet")]
    NotAccepted(u16),
    /// The request got no HTTP response.
    #[error("GET {path} on port {port} got no answer: {cause}")]
    Http { path: String, port: u16, cause: hyper::Error },
    /// The response's status is not a good one.
    #[error("GET {path} on port {port} answered {status}")]
    Status { path: String, port: u16, status: u16 },
    /// The response's body lacks what is expected.
    #[error("GET {path} on port {port} answered without the text \"{text}\"")]
    Body { path: String, port: u16, text: String },
    /// The configured path is not valid.
    #[error("`{0}` is no path for a check")]
    Path(String),
    /// gRPC's health service did not answer.
    #[error("the gRPC health service on port {0} got no answer: {1}")]
    NoGrpc(u16, hyper::Error),
    /// gRPC's health service says something else than that it serves.
    #[error("the gRPC health service on port {0} {1}")]
    Grpc(u16, String),
    /// The command could not be run, or exited with a failure.
    #[error("{0}")]
    Exec(String),
    /// The command did not end in time.
    #[error("`{0}` did not end within {1} ms")]
    ExecTimeout(String, u64),
    #[error("no answer on port {0} within {1} ms")]
    Timeout(u16, u64),
}

impl CheckError {
    /// A command that exited with a failure, with the last line that has `error:`, or else the last one.
    /// Tools such as pg_basebackup report their clean-up after the cause.
    pub(crate) fn failed(name: &str, status: &str, errors: &[u8]) -> Self {
        let text = String::from_utf8_lossy(errors);
        let cause =
            text.lines().rfind(|line| line.contains("error:")).or_else(|| text.trim_end().lines().last());
        let last: String = cause.unwrap_or_default().chars().take(EXEC_LINE_MAX).collect();
        let sep = if last.is_empty() { "" } else { ": " };
        Self::Exec(format!("`{name}` says {status}{sep}{last}"))
    }
}

impl Target {
    /// A check succeeds only while a process of `family`, which has just been started, listens on `port`.
    #[must_use]
    pub(crate) fn new(port: u16, family: ProcessFamily) -> Self {
        let seen = ObservedPorts {
            listener: None,
            elsewhere: Vec::new(),
            elsewhere_due: Instant::now() + ELSEWHERE_AFTER,
            ip: Ipv4Addr::LOCALHOST.into(),
            backlog: Some(0),
        };
        Self {
            port,
            family,
            network: None,
            is_container: false,
            is_named: false,
            awaits_accept: false,
            seen: Arc::new(Mutex::new(seen)),
        }
    }

    /// Reaches the program in its container.
    #[must_use]
    pub(crate) fn in_container(self, first: FirstProcess) -> Self {
        Self { is_container: true, ..self.in_network(first) }
    }

    /// Reaches the program in its own network.
    #[must_use]
    pub(crate) fn in_network(self, first: FirstProcess) -> Self {
        Self { network: Some(first), ..self }
    }

    /// Another port of the same program. The sidecar reaches it at the address of the main one.
    #[must_use]
    pub(crate) fn at_named_port(&self, port: u16) -> Self {
        Self { port, is_named: true, ..self.clone() }
    }

    /// Lets a TCP check pass only once the program has accepted a connection. Servers such as gunicorn open their port
    /// before they load the app, which may take long, and fail.
    #[must_use]
    pub(crate) fn awaiting_accept(self) -> Self {
        Self { awaits_accept: true, ..self }
    }

    /// Sets the address through which an earlier run of the host reached the program. Its backlog may be one of load.
    #[must_use]
    pub(crate) fn reached_at(self, ip: IpAddr) -> Self {
        self.seen().ip = ip;
        self.seen().backlog = None;
        self
    }

    #[must_use]
    pub(crate) fn family(&self) -> &ProcessFamily {
        &self.family
    }

    /// The address that accepted the last connection: 127.0.0.1, or else `::1` or the instance's own.
    #[must_use]
    pub(crate) fn ip(&self) -> IpAddr {
        self.seen().ip
    }

    fn seen(&self) -> MutexGuard<'_, ObservedPorts> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the check once.
    pub(crate) async fn check(self, kind: CheckKind, timeout_ms: u64) -> Result<(), CheckError> {
        let (port, mut late) = (self.port, CheckError::Timeout(self.port, timeout_ms));
        let asked = async {
            if self.network.is_none() {
                self.is_own().await?;
            }
            let mut stream = match self.connect().await {
                Ok(stream) => stream,
                Err(cause) => return Err(self.refused(cause).await),
            };
            match kind {
                CheckKind::Http(check) => client::http(stream, port, &check).await,
                CheckKind::Grpc { service } => client::grpc(stream, port, service).await,
                CheckKind::Tcp if self.awaits_accept => {
                    late = CheckError::NotAccepted(port);
                    // With `TCP_DEFER_ACCEPT`, as Unicorn sets it, a silent connection does not enter the backlog.
                    let _reset = stream.shutdown().await;
                    self.until_accept().await;
                    Ok(())
                }
                // A command does its own request: see `exec`.
                CheckKind::Tcp | CheckKind::Exec { .. } => Ok(()),
            }
        };
        let outcome = tokio::time::timeout(Duration::from_millis(timeout_ms), asked).await;
        outcome.map_err(|_| late)?
    }

    /// Looks for the UDP port among the sockets of the program's network, since UDP has no handshake. It blocks.
    pub(crate) fn check_udp_binding(&self) -> Result<(), CheckError> {
        let binding =
            |first: &FirstProcess| Some(first.network().ok()?.udp_binding(first.address, self.port));
        let is_bound =
            self.network.as_ref().and_then(binding).is_some_and(|found| found != PortBinding::Unbound);
        is_bound.ok_or(CheckError::Unbound(self.port))
    }

    /// Waits until the backlog is empty or has shrunk. Only `accept` removes a connection from it, even a closed one.
    async fn until_accept(&self) {
        let (process, port) =
            (self.network.as_ref().and_then(FirstProcess::get).map(|first| first.pid), self.port);
        let mut pause = BACKLOG_PAUSES.0;
        while self.seen().backlog.is_some() {
            let length =
                tokio::task::spawn_blocking(move || procfs::backlog(process, port)).await.unwrap_or(0);
            let before = self.seen().backlog;
            let backlog = before.filter(|before| length >= *before.max(&1)).map(|_| length);
            self.seen().backlog = backlog;
            if backlog.is_some() {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(BACKLOG_PAUSES.1);
            }
        }
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let (v4, v6) = (IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST));
        let network = self.network.as_ref().map(FirstProcess::network).transpose()?;
        let to = async |ip| connect(network.as_ref(), SocketAddr::new(ip, self.port)).await;
        // Some programs bind `localhost` only to `::1`, and some bind their hostname.
        let own = self.network.as_ref().and_then(|first| first.address).map(IpAddr::from);
        let loopback = match self.is_named {
            true => vec![if self.ip().is_ipv6() { v6 } else { v4 }],
            false => vec![v4, v6],
        };
        let mut first_cause = None;
        for ip in loopback.into_iter().chain(own) {
            match to(ip).await {
                Ok(stream) if self.is_named => return Ok(stream),
                Ok(stream) => {
                    self.seen().ip = ip;
                    return Ok(stream);
                }
                Err(cause) => first_cause = first_cause.or(Some(cause)),
            }
        }
        Err(first_cause.unwrap_or_else(|| io::ErrorKind::ConnectionRefused.into()))
    }

    async fn refused(&self, cause: io::Error) -> CheckError {
        match cause.kind() {
            _ if self.is_named => CheckError::Connect(self.port, cause),
            io::ErrorKind::ConnectionRefused if self.is_container => match self.is_own().await {
                Err(elsewhere @ CheckError::Port(NotOurs::Elsewhere { .. })) => elsewhere,
                _ => CheckError::InContainer(self.port),
            },
            io::ErrorKind::ConnectionRefused if self.network.is_some() => {
                self.is_own().await.err().unwrap_or(CheckError::Connect(self.port, cause))
            }
            _ => CheckError::Connect(self.port, cause),
        }
    }

    async fn is_own(&self) -> Result<(), CheckError> {
        let target = self.clone();
        let looked = tokio::task::spawn_blocking(move || target.look());
        let failed = |cause: tokio::task::JoinError| NotOurs::Unknown(self.port, cause.to_string());
        Ok(looked.await.map_err(failed)??)
    }

    /// A container's processes are its engine's children, and so not of the family.
    fn processes(&self) -> BTreeSet<u32> {
        match self.network.as_ref().filter(|_| self.is_container).and_then(FirstProcess::get) {
            Some(first) => ProcessFamily::unmarked(first.pid).members(),
            None => self.family.members(),
        }
    }

    fn look(&self) -> Result<(), NotOurs> {
        let mut seen = self.seen();
        if seen.listener.as_ref().is_some_and(Listener::still_open) {
            return Ok(());
        }
        seen.listener = None;
        let found = match self.network {
            // There, this only explains a refused connection.
            Some(_) => Err(NotOurs::Nobody(self.port)),
            None => procfs::listener_on(self.port, || self.family.members()),
        };
        match found {
            Ok(listener) => seen.listener = Some(listener),
            Err(NotOurs::Nobody(port)) => {
                if seen.elsewhere_due <= Instant::now() {
                    seen.elsewhere = procfs::addresses_of(self.processes());
                    seen.elsewhere.retain(|address| address.port() != crate::ports::AGENT_PORT);
                    // The program may have opened its port just now.
                    if seen.elsewhere.iter().any(|at| procfs::is_own(*at, self.port)) {
                        seen.elsewhere.clear();
                    }
                    seen.elsewhere_due = Instant::now() + ELSEWHERE_EVERY;
                }
                return Err(match seen.elsewhere.as_slice() {
                    [] => NotOurs::Nobody(port),
                    others => NotOurs::Elsewhere { port, at: others.to_vec() },
                });
            }
            Err(why) => return Err(why),
        }
        Ok(())
    }
}

/// Runs a command whose exit status reports the health. Kills the processes that it leaves behind.
/// `words` are those of the manifest: `command` may begin with a launcher, which means nothing to the user.
pub(crate) async fn exec(
    command: std::process::Command,
    words: &[String],
    timeout_ms: u64,
) -> Result<(), CheckError> {
    let name = words.first().cloned().unwrap_or_default();
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).process_group(0);
    let child = command.spawn().map_err(|cause| CheckError::Exec(format!("cannot run `{name}`: {cause}")))?;
    let group = child.id().unwrap_or(0);
    let ended = tokio::time::timeout(Duration::from_millis(timeout_ms), child.wait_with_output()).await;
    signal_group(group, Signal::KILL);
    let output = ended
        .map_err(|_| CheckError::ExecTimeout(name.clone(), timeout_ms))?
        .map_err(|cause| CheckError::Exec(format!("`{name}`: {cause}")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(CheckError::failed(&name, &output.status.to_string(), &output.stderr))
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::HttpCheck;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    fn own_group() -> u32 {
        atoll_process::Stat::of(std::process::id()).unwrap().group
    }

    #[tokio::test]
    async fn a_program_on_another_port_is_told_so_and_one_on_ipv6_alone_is_reached() {
        let family = || ProcessFamily::new(own_group(), "NAME", "value");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Target::new(1, family());
        let first = target.clone().check(CheckKind::Tcp, 5_000).await;
        assert!(matches!(first, Err(CheckError::Port(NotOurs::Nobody(1)))), "it may still open it");
        target.seen().elsewhere_due = Instant::now();
        let said = target.check(CheckKind::Tcp, 5_000).await.unwrap_err().to_string();
        assert!(
            said.contains(&listener.local_addr().unwrap().to_string()) && said.contains("$PORT"),
            "{said}"
        );

        let Ok(listener) = TcpListener::bind("[::1]:0").await else { return };
        let target = Target::new(listener.local_addr().unwrap().port(), family());
        target.clone().check(CheckKind::Tcp, 5_000).await.unwrap();
        assert_eq!(target.ip(), IpAddr::from(Ipv6Addr::LOCALHOST));
    }

    #[tokio::test]
    async fn a_server_is_ready_once_it_has_accepted_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let target = Target::new(port, ProcessFamily::new(own_group(), "NAME", "value")).awaiting_accept();
        let _waiting = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let outcome = target.clone().check(CheckKind::Tcp, 1_000).await;
        assert!(matches!(outcome, Err(CheckError::NotAccepted(_) | CheckError::Timeout(..))), "{outcome:?}");
        let server = tokio::spawn(async move {
            while listener.accept().await.is_ok() {}
            listener
        });
        target.clone().check(CheckKind::Tcp, 30_000).await.unwrap();
        assert_eq!(target.seen().backlog, None, "a later backlog is one of load");
        server.abort();
    }

    #[tokio::test]
    async fn a_command_says_by_its_status_whether_it_is_well() {
        let ask = async |script: &str| {
            let mut command = std::process::Command::new("sh");
            command.args(["-c", script]);
            exec(command, &["check".to_owned()], 300).await.map_err(|error| error.to_string())
        };
        assert_eq!(ask("exit 0").await, Ok(()));
        let refused = ask("echo the queue is stuck >&2; exit 4").await.unwrap_err();
        assert!(
            refused.contains("`check` says exit status: 4") && refused.ends_with("the queue is stuck"),
            "{refused}"
        );
        assert!(ask("sleep 60").await.unwrap_err().contains("300 ms"));
    }

    async fn origin(answer: &'static str) -> (Target, tokio::task::JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let served = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = [0; 1024];
                let _count = stream.read(&mut head).await;
                let _sent = stream.write_all(answer.as_bytes()).await;
                if answer.is_empty() {
                    std::future::pending::<()>().await;
                }
            }
        });
        (Target::new(port, ProcessFamily::new(own_group(), "NAME", "value")), served)
    }

    fn path(path: &str) -> CheckKind {
        CheckKind::Http(HttpCheck::of(path))
    }

    #[tokio::test]
    async fn an_answer_below_400_is_good() {
        for (answer, good) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n", true),
            ("HTTP/1.1 302 Found\r\ncontent-length: 0\r\n\r\n", true),
            ("HTTP/1.0 204 None\r\n\r\n", true),
            ("HTTP/1.1 404 No\r\ncontent-length: 0\r\n\r\n", false),
            ("HTTP/1.1 503 No\r\ncontent-length: 0\r\n\r\n", false),
            ("nonsense\r\n\r\n", false),
        ] {
            let (target, served) = origin(answer).await;
            let outcome = target.clone().check(path("/healthz?x=1"), 5_000).await;
            assert_eq!(outcome.is_ok(), good, "{answer}: {outcome:?}");
            assert!(target.check(CheckKind::Tcp, 5_000).await.is_ok());
            served.abort();
        }
    }

    #[tokio::test]
    async fn silence_and_strangers_are_bad() {
        let (target, served) = origin("").await;
        assert!(matches!(target.clone().check(path("/"), 50).await, Err(CheckError::Timeout(_, 50))));
        let stranger = Target::new(target.port, ProcessFamily::new(u32::MAX, "NAME", "value"))
            .check(CheckKind::Tcp, 5_000)
            .await;
        assert!(matches!(stranger, Err(CheckError::Port(NotOurs::Other(_)))));
        served.abort();
    }
}
