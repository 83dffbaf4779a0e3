//! Binds listening sockets and accepts connections.

use crate::metrics::ProxyMetrics;
use crate::net::handshake_throttle::HandshakeThrottle;
use crate::net::overload::{Overload, OverloadAction};
use crate::net::shedding::IdleShedder;
use crate::net::socket_options::TcpInfo;
use crate::net::workers::spawn_task;
use atoll_process::{Drain, Sockets};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio_util::task::TaskTracker;
use tracing::{debug, error, warn};

const BACKLOG: i32 = 1024;
/// The kernel's states of a connection that its peer has reset, or closed.
const TCP_CLOSE: u8 = 7;
const TCP_CLOSE_WAIT: u8 = 8;
/// Most connections that are accepted in one round of the scheduler.
const ACCEPT_BATCH: u32 = 32;
/// A connection that has waited longer for its first turn is closed: its handshake would only delay newer ones.
const ACCEPT_WAIT_MAX: Duration = Duration::from_secs(10);
const UDP_BUFFER_BYTES: usize = 2 * 1024 * 1024;
/// Detects a peer that vanished silently after about two minutes.
const KEEP_ALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(15))
    .with_retries(4);
/// Most unsent data that the kernel takes. More would hide how fast a peer reads, and cost memory for each slow one.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;
/// The same where streams have priorities: an urgent response can't overtake what the kernel has.
const UNSENT_BYTES_MAX_WITH_PRIORITIES: u32 = 32 * 1024;

/// Binds one listening socket for each of `count` workers, all on one address. Port 0 picks a free port. Takes the
/// sockets of the process before this one, if there are any.
///
/// # Errors
/// When the address can't be bound. An address that another process listens on is an error although
/// `SO_REUSEPORT` would allow it to the same user.
pub fn bind_workers(
    sockets: &Sockets,
    address: SocketAddr,
    count: usize,
) -> io::Result<(SocketAddr, Vec<TcpListener>)> {
    let mut listeners = sockets.take_tcp(address);
    listeners.truncate(count.max(1));
    if listeners.is_empty() {
        if address.port() != 0 {
            drop(bind(address, false)?);
        }
        listeners.push(bind(address, true)?);
    }
    let bound = listeners[0].local_addr()?;
    while listeners.len() < count {
        listeners.push(bind(bound, true)?);
    }
    listeners.iter().try_for_each(|listener| sockets.keep(listener))?;
    Ok((bound, listeners))
}

/// Binds a listening socket that shares its address with others (`SO_REUSEPORT`).
///
/// # Errors
/// When the address can't be bound.
pub fn bind_reuseport(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address, true)
}

/// Binds a listening socket that does not share its address.
///
/// # Errors
/// When the address can't be bound.
pub fn bind_alone(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address, false)
}

/// The same with a socket that was made elsewhere, such as in another network.
///
/// # Errors
/// When the address can't be bound.
pub fn bind_socket(socket: OwnedFd, address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::from(socket);
    listen(&socket, address, false)?;
    Ok(socket.into())
}

fn bind(address: SocketAddr, share: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    listen(&socket, address, share)?;
    Ok(socket.into())
}

fn listen(socket: &Socket, address: SocketAddr, share: bool) -> io::Result<()> {
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    // Accepted connections inherit these options.
    socket.set_tcp_keepalive(&KEEP_ALIVE)?;
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    if share {
        socket.set_reuse_port(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)
}

/// Applies [`UNSENT_BYTES_MAX`] to a socket that no listener has accepted.
pub(super) fn limit_unsent_bytes<S: AsFd>(socket: &S) {
    // Fails only for a socket that is gone.
    let _gone = SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
}

/// Sends keepalive probes on a connection that may be idle for long, so that a NAT keeps it and a lost peer is noticed.
pub fn set_keepalive<S: AsFd>(socket: &S) {
    let _gone = SockRef::from(socket).set_tcp_keepalive(&KEEP_ALIVE);
}

/// Checks that a TLS client still waits for its handshake. After a pause of this process, its queue is full of
/// connections that their clients have given up, and new ones would wait for all of those handshakes.
///
/// # Errors
/// When the client has closed the connection already.
pub fn check_established(stream: &TcpStream) -> io::Result<()> {
    // Tokio learns of a close only in its next round, so this asks the kernel. The state is the first byte.
    match nix::sys::socket::getsockopt(stream, TcpInfo).map(|[first, ..]| first.to_ne_bytes()[0]) {
        Ok(TCP_CLOSE | TCP_CLOSE_WAIT) => {
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, "closed before the handshake"))
        }
        _ => Ok(()),
    }
}

/// Prepares the socket of an HTTP/2 client.
pub fn prepare_for_priorities<S: AsFd>(socket: &S) {
    let _gone = SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX_WITH_PRIORITIES);
}

/// Sets how a socket, or all that a listener will accept, reacts to lost packets. A kernel without it keeps its own
/// choice.
pub fn set_congestion_control<S: AsFd>(socket: &S, name: &str) {
    if let Err(error) = SockRef::from(socket).set_tcp_congestion(name.as_bytes()) {
        debug!(%error, name, "the kernel does not have this congestion control: lost packets will slow down connections");
    }
}

/// Binds a UDP socket whose buffers hold the packets of a busy moment. The kernel may grant smaller ones. Takes the
/// socket of the process before this one, if there is one.
///
/// # Errors
/// When the address can't be bound.
pub fn bind_udp(sockets: &Sockets, address: SocketAddr) -> io::Result<UdpSocket> {
    if let Some(socket) = sockets.take_udp(address) {
        sockets.keep(&socket)?;
        return Ok(socket);
    }
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_recv_buffer_size(UDP_BUFFER_BYTES)?;
    socket.set_send_buffer_size(UDP_BUFFER_BYTES)?;
    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    sockets.keep(&socket)?;
    Ok(socket.into())
}

/// Limits the open connections of a listener, over all of its workers. Clones share the count.
#[derive(Debug, Clone)]
pub struct ConnectionCap {
    open: Arc<AtomicUsize>,
    max: usize,
    overload: Overload,
    shedding: IdleShedder,
}

/// Counts as one open connection until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    open: Arc<AtomicUsize>,
    metrics: ProxyMetrics,
}

impl ConnectionCap {
    /// Allows `max` open connections.
    #[must_use]
    pub fn new(max: usize) -> Self {
        Self { open: Arc::default(), max, overload: Overload::default(), shedding: IdleShedder::default() }
    }

    /// Allows no new connections while the process is overloaded.
    #[must_use]
    pub fn unless(self, overload: &Overload) -> Self {
        Self { overload: overload.clone(), ..self }
    }

    /// Asks the listener's idle connections to close when there are as many as there may be.
    #[must_use]
    pub fn shedding(&self) -> IdleShedder {
        self.shedding.clone()
    }

    /// Number of open connections.
    #[must_use]
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Counts another connection; `None` when there are as many as there may be, or the process is overloaded.
    #[must_use]
    pub fn admit(&self, metrics: &ProxyMetrics) -> Option<ConnectionPermit> {
        if self.overload.refuses(OverloadAction::Connections) {
            metrics.connections_refused.inc();
            return None;
        }
        if self.open.fetch_add(1, Ordering::Relaxed) >= self.max {
            self.open.fetch_sub(1, Ordering::Relaxed);
            metrics.connections_refused.inc();
            self.shedding.ask(Instant::now());
            return None;
        }
        metrics.connections_opened.inc();
        Some(ConnectionPermit { open: Arc::clone(&self.open), metrics: metrics.clone() })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
        self.metrics.connections_closed.inc();
    }
}

/// Accepts connections until `drain` starts, then those already queued: closing a socket that shares its address drops
/// its queue. Hands each connection to `on_connection`.
pub async fn accept_loop<F>(
    listener: TcpListener,
    cap: ConnectionCap,
    metrics: ProxyMetrics,
    drain: Drain,
    mut on_connection: F,
) -> io::Result<()>
where
    F: FnMut(TcpStream, SocketAddr, ConnectionPermit),
{
    let listening = drain.listener();
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let mut take = |stream: TcpStream, peer: SocketAddr| {
        if let Err(error) = stream.set_nodelay(true) {
            debug!(%error, "can't turn off Nagle's algorithm: the peer is gone already");
        }
        // Over the cap the connection is closed at once: waiting would only fill the backlog.
        if let Some(permit) = cap.admit(&metrics) {
            on_connection(stream, peer, permit);
        }
    };
    let mut accepted_count = 0;
    loop {
        tokio::select! {
            biased;
            () = drain.draining() => break,
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => {
                    take(stream, peer);
                    // Established connections are served in between: many may have come at once.
                    accepted_count = (accepted_count + 1) % ACCEPT_BATCH;
                    if accepted_count == 0 {
                        tokio::task::yield_now().await;
                    }
                }
                Err(error) => accept_failed(&error, &metrics).await,
            },
        }
    }
    drop(listening);
    if drain.has_successor() {
        return Ok(());
    }
    // Asks the kernel directly: tokio may not know yet of queued connections.
    let listener = listener.into_std()?;
    loop {
        match listener.accept() {
            Ok((stream, peer)) => {
                stream.set_nonblocking(true)?;
                take(TcpStream::from_std(stream)?, peer);
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(_empty) => return Ok(()),
        }
    }
}

/// Runs [`accept_loop`]. A task on this worker serves each connection, and `connections` tracks it until it ends.
pub async fn serve_all<F>(
    listener: TcpListener,
    name: &'static str,
    cap: ConnectionCap,
    metrics: &ProxyMetrics,
    drain: Drain,
    connections: &TaskTracker,
    serve: impl Fn(TcpStream, SocketAddr) -> F,
) where
    F: Future<Output = ()> + 'static,
{
    let newcomers = HandshakeThrottle::default();
    let on_connection = |stream: TcpStream, peer: SocketAddr, permit: ConnectionPermit| {
        let (token, newcomers) = (connections.token(), newcomers.clone());
        let (served, accepted) = (Box::pin(serve(stream, peer)), Instant::now());
        let (waits, refused) = (metrics.accept_wait_seconds.clone(), metrics.connections_refused.clone());
        spawn_task(name, metrics, async move {
            // Held until the connection has ended.
            let _held = (permit, token);
            let served = std::pin::pin!(async move {
                waits.observe(accepted.elapsed().as_secs_f64());
                if accepted.elapsed() > ACCEPT_WAIT_MAX {
                    refused.inc();
                    return;
                }
                served.await;
            });
            newcomers.serve(served).await;
        });
    };
    if let Err(error) = accept_loop(listener, cap, metrics.clone(), drain, on_connection).await {
        error!(%error, name, "a listener has failed");
    }
}

/// Waits when descriptors or memory have run out, rather than spin until some are free.
async fn accept_failed(error: &io::Error, metrics: &ProxyMetrics) {
    metrics.accept_errors.inc();
    match error.kind() {
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset => {}
        _ => {
            warn!(%error, "can't accept a connection; raise the limit of open files if this stays");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use atoll_process::sockets::Handover;
    use std::cell::RefCell;
    use tokio::io::AsyncReadExt as _;

    #[test]
    fn workers_share_an_address_that_nobody_else_gets() {
        let alone = Sockets::default();
        let (address, listeners) = bind_workers(&alone, "127.0.0.1:0".parse().unwrap(), 3).unwrap();
        assert_eq!(listeners.len(), 3);
        let taken = bind_workers(&alone, address, 2).unwrap_err();
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        drop(listeners);
        assert_eq!(bind_workers(&alone, address, 1).unwrap().0, address);
    }

    #[test]
    fn a_socket_keeps_its_congestion_control_if_there_is_no_such() {
        let listener = bind_alone("127.0.0.1:0".parse().unwrap()).unwrap();
        let used = || SockRef::from(&listener).tcp_congestion().unwrap();
        // Every kernel has it.
        set_congestion_control(&listener, "reno");
        assert!(used().starts_with(b"reno"));
        set_congestion_control(&listener, "none-such");
        assert!(used().starts_with(b"reno"));
    }

    #[tokio::test]
    async fn an_abandoned_connection_gets_no_handshake() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(check_established(&stream).is_ok());
        client.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        assert!(check_established(&stream).is_err());
    }

    #[test]
    fn a_successor_may_have_more_workers_or_fewer() {
        let before = Sockets::new(Handover::default(), true);
        let (address, listeners) = bind_workers(&before, "127.0.0.1:0".parse().unwrap(), 2).unwrap();
        for count in [3, 1] {
            let after = Sockets::new(before.for_successor().unwrap(), true);
            assert_eq!(bind_workers(&after, address, count).unwrap().1.len(), count);
            assert_eq!(after.for_successor().unwrap().sockets.len(), count);
        }
        drop(listeners);
    }

    #[tokio::test]
    async fn the_cap_holds_and_what_is_queued_at_a_drain_is_taken() {
        let listener = bind_reuseport("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let mut clients = Vec::new();
        for _ in 0..3 {
            clients.push(TcpStream::connect(address).await.unwrap());
        }
        let (trigger, drain) = atoll_process::drain::channel();
        trigger.start();
        let (cap, metrics) = (ConnectionCap::new(2), ProxyMetrics::unregistered());
        let taken = RefCell::new(Vec::new());
        let accepting = accept_loop(listener, cap.clone(), metrics.clone(), drain, |stream, _, permit| {
            taken.borrow_mut().push((stream, permit));
        });
        accepting.await.unwrap();
        assert_eq!((taken.borrow().len(), cap.open(), metrics.connections_refused.get()), (2, 2, 1));
        let refused = clients[2].read(&mut [0]).await;
        assert!(matches!(refused, Ok(0) | Err(_)), "closed at once");
        taken.borrow_mut().clear();
        assert_eq!((cap.open(), metrics.connections_closed.get()), (0, 2));
    }
}
