//! Opens and closes the sockets of the ports for services without HTTP.

use crate::config::Config;
use crate::state::EdgeState;
use crate::state::views::ports::Port;
use atoll_model::Listener;
use atoll_process::Sockets;
use atoll_proxy::net::listen::{bind_udp, bind_workers};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// The backoff for a port that could not be opened. It starts short, because a worker may still be closing that port.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// A socket for one worker. It is closed when `closed` is cancelled.
#[derive(Debug)]
pub(crate) struct WorkerSocket {
    pub(crate) port: u16,
    pub(crate) socket: Socket,
    pub(crate) closed: CancellationToken,
}

#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpListener),
    Udp(UdpSocket),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Transport {
    Tcp,
    Udp,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

/// Opens and closes sockets as the ports change.
pub(crate) struct PortBinder {
    pub(crate) shared: Arc<EdgeState>,
    /// The edge's own addresses.
    pub(crate) addresses: BTreeSet<IpAddr>,
    pub(crate) sockets: Sockets,
    pub(crate) workers: Vec<UnboundedSender<WorkerSocket>>,
    open: BTreeMap<(Transport, SocketAddr), CancellationToken>,
}

impl PortBinder {
    pub(crate) fn new(
        shared: Arc<EdgeState>,
        addresses: BTreeSet<IpAddr>,
        sockets: Sockets,
        workers: Vec<UnboundedSender<WorkerSocket>>,
    ) -> Self {
        Self { shared, addresses, sockets, workers, open: BTreeMap::new() }
    }

    /// Follows the ports; never returns.
    pub(crate) async fn run(mut self) {
        let mut changes = self.shared.views.port_changes();
        let mut backoff = RETRY_MIN;
        loop {
            let failed = self.update();
            tokio::select! {
                // The sender lives as long as the edge.
                Ok(()) = changes.changed() => backoff = RETRY_MIN,
                () = tokio::time::sleep(backoff), if failed => backoff = (backoff * 10).min(RETRY_MAX),
            }
        }
    }

    /// Opens what is missing, and closes what nobody wants any more. Returns whether a port could not be opened.
    pub(crate) fn update(&mut self) -> bool {
        let snapshot = Arc::clone(&*self.shared.views.load());
        // Those for HTTPS are open already.
        let tcp = snapshot.ports.tcp.keys().filter(|port| **port != Listener::HTTPS);
        let udp = snapshot.ports.udp.keys().map(|port| (Transport::Udp, port));
        let ports = tcp.map(|port| (Transport::Tcp, port)).chain(udp);
        let places = &self.shared.site.labels;
        let at = |(transport, port): (Transport, &u16)| {
            let port = *port;
            let rules = match transport {
                Transport::Tcp => snapshot.ports.tcp.get(&port).map(Port::rules).unwrap_or_default(),
                Transport::Udp => snapshot.ports.udp.get(&port).into_iter().collect(),
            };
            let is_wanted = |ip: &&IpAddr| rules.iter().any(|rule| rule.is_for(places, **ip));
            let addresses: Vec<IpAddr> = self.addresses.iter().filter(is_wanted).copied().collect();
            addresses.into_iter().map(move |ip| (transport, SocketAddr::new(ip, port)))
        };
        let wanted: BTreeSet<(Transport, SocketAddr)> = ports.flat_map(at).collect();
        let old = self.open.extract_if(.., |port, _| !wanted.contains(port));
        for ((transport, address), closed) in old {
            info!(%address, %transport, "the edge closes a port");
            closed.cancel();
            match transport {
                Transport::Tcp => self.sockets.forget_tcp(address),
                Transport::Udp => self.sockets.forget_udp(address),
            }
        }
        let mut errors = Vec::new();
        for (transport, address) in wanted {
            if self.open.contains_key(&(transport, address)) {
                continue;
            }
            match self.open(transport, address) {
                Ok(closed) => {
                    info!(%address, %transport, "the edge opens a port");
                    self.open.insert((transport, address), closed);
                }
                Err(error) => {
                    warn!(%address, %transport, %error, "a port can't be opened: its services are not reached here");
                    let what = format!("{address} ({transport}): {error}");
                    errors.push((format!("port/{}", address.port()), what));
                }
            }
        }
        let failed = !errors.is_empty();
        self.shared.listeners.port_errors.store(Arc::new(errors));
        failed
    }

    fn open(&self, transport: Transport, address: SocketAddr) -> io::Result<CancellationToken> {
        let (port, closed) = (address.port(), CancellationToken::new());
        let give = |worker: &UnboundedSender<WorkerSocket>, socket: Socket| {
            // Fails only for a worker that has ended.
            let _gone = worker.send(WorkerSocket { port, socket, closed: closed.clone() });
        };
        match transport {
            Transport::Tcp => {
                let (_, sockets) = bind_workers(&self.sockets, address, self.workers.len())?;
                Config::prepare(&self.shared.listeners.tcp, &sockets)?;
                self.workers
                    .iter()
                    .zip(sockets)
                    .for_each(|(worker, socket)| give(worker, Socket::Tcp(socket)));
            }
            Transport::Udp => {
                // One worker has all flows of a port, so that a restart moves none of them between sockets.
                let worker = usize::from(port) % self.workers.len().max(1);
                give(&self.workers[worker], Socket::Udp(bind_udp(&self.sockets, address)?));
            }
        }
        Ok(closed)
    }
}
