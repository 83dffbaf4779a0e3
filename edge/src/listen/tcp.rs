//! Connections to services without HTTP: each one becomes a byte stream through the region's gateway.

use super::ports::{Socket, WorkerSocket};
use super::postgres::{self, FirstMessage, UpstreamNegotiation};
use super::proxy_protocol::client_behind;
use super::stream::{admit, failed, open};
use super::{proxy_protocol, udp};
use crate::request::edge_reply;
use crate::state::Worker;
use crate::state::places::EdgeLabels;
use crate::state::views::ports::{Port, Rule};
use crate::tls::challenges::is_validation;
use atoll_model::{Listener, Reason};
use atoll_proxy::Side;
use atoll_proxy::http::bytes::{abort, from_socket, into_socket, reset};
use atoll_proxy::net::activity::Activity;
use atoll_proxy::net::listen::serve_all;
use atoll_routing::Backoff;
use rustls::server::Acceptor;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use tracing::debug;

/// Longest wait for the name that a client asks for.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Room for the beginning of a connection. Most clients' first message fits in.
const HELLO_ROOM: usize = 4 * 1024;
/// Longest first message of a client (RFC 8446, section 4.1.2 has no limit of its own; rustls reads no more either).
const HELLO_BYTES_MAX: usize = 64 * 1024;

/// Serves the ports that are opened, for as long as the worker runs.
pub(crate) async fn serve_ports(
    worker: &Rc<Worker>,
    mut ports: UnboundedReceiver<WorkerSocket>,
    connections: &TaskTracker,
) {
    let drain = worker.shared.drain.clone();
    loop {
        let opened = tokio::select! {
            Some(opened) = ports.recv() => opened,
            () = drain.draining() => return,
        };
        let (worker, connections) = (Rc::clone(worker), connections.clone());
        tokio::task::spawn_local(async move {
            let WorkerSocket { port, socket, closed } = opened;
            let socket = match socket {
                Socket::Tcp(socket) => socket,
                Socket::Udp(socket) => {
                    return udp::serve_port(worker, port, socket, closed, connections).await;
                }
            };
            let shared = Arc::clone(&worker.shared);
            let (cap, drain) = (shared.capacity.connections.clone(), shared.drain.clone());
            let serve = |stream, peer| serve(Rc::clone(&worker), port, stream, peer);
            let accept =
                serve_all(socket, "tcp connection", cap, &shared.metrics, drain, &connections, serve);
            tokio::select! {
                () = accept => {}
                // Open connections go on.
                () = closed.cancelled() => {}
            }
        });
    }
}

async fn serve(worker: Rc<Worker>, port: u16, mut stream: TcpStream, peer: SocketAddr) {
    worker.shared.listeners.prepare(&stream, peer.ip());
    let Some(peer) = client_behind(&worker, &mut stream, peer).await else { return };
    let Ok(local) = stream.local_addr() else { return };
    let (ports, places) = (Arc::clone(&worker.shared.views.load().ports), &worker.shared.site.labels);
    let Some(rules) = ports.tcp.get(&port) else { return abort(&stream) };
    let rest = rules.rest().filter(|rule| rule.is_for(places, local.ip()));
    let mut first_message = FirstMessage::Other;
    let named = async {
        if !rules.asks_names() {
            return None;
        }

        // A service that gets all other connections answers for itself, unless a database needs the name.
        let is_shared = || rest.is_none() || has_postgres(&worker, rules);
        first_message = postgres::negotiate(&mut stream, is_shared).await.ok()?;
        by_name(rules, places, &stream, local.ip()).await
    };
    let named = timeout(HELLO_TIMEOUT, named).await.ok().flatten();
    let rule = named.or_else(|| rest.cloned());
    drop(ports);
    if let Some(rule) = rule {
        return carry(&worker, &rule, stream, peer, first_message).await;
    }
    worker.shared.metrics.handshake_errors.inc();
    debug!(%peer, port, "a client asks for no name, or for one that nobody has here");
    match first_message {
        FirstMessage::Other => abort(&stream),
        first_message => drop(timeout(HELLO_TIMEOUT, postgres::refuse(&mut stream, first_message)).await),
    }
}

fn has_postgres(worker: &Worker, port: &Port) -> bool {
    let snapshot = worker.shared.views.load();
    port.rules()
        .iter()
        .any(|rule| snapshot.clusters.get(&rule.cluster).is_some_and(|cluster| cluster.is_postgres))
}

/// Finds the rule for the name that a TLS client asks for at `local`. Takes nothing from the connection.
pub(crate) async fn by_name(
    port: &Port,
    places: &EdgeLabels,
    stream: &TcpStream,
    local: IpAddr,
) -> Option<Arc<Rule>> {
    if !port.asks_names() {
        return None;
    }
    let name = timeout(HELLO_TIMEOUT, asked_name(stream)).await.ok()??;
    port.of_name(&name).filter(|rule| rule.is_for(places, local)).cloned()
}

/// Whether a client asks for this name, other than to validate it; `None` if it says nothing in time.
pub(crate) async fn asks_for(stream: &TcpStream, name: &str) -> Option<bool> {
    let hello = timeout(HELLO_TIMEOUT, peek_hello(stream)).await.ok()?;
    Some(matches!(hello, Some(Hello::Name(asked)) if asked == name))
}

async fn asked_name(stream: &TcpStream) -> Option<String> {
    match peek_hello(stream).await? {
        Hello::Name(name) | Hello::Validation(name) => Some(name),
        Hello::None | Hello::Unfinished => None,
    }
}

async fn peek_hello(stream: &TcpStream) -> Option<Hello> {
    let (mut seen, mut before) = (vec![0; HELLO_ROOM], 0);
    let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
    loop {
        let count = stream.peek(&mut seen).await.ok().filter(|count| *count > 0)?;
        if count > before {
            match read_name(&seen[..count]) {
                Hello::Unfinished => {}
                hello => return Some(hello),
            }
            before = count;
            backoff.reset();
        }
        if count == seen.len() {
            if count >= HELLO_BYTES_MAX {
                return None;
            }
            seen.resize(count * 4, 0);
            continue;
        }
        // The bytes that are there keep the socket readable, so nothing signals the arrival of the rest.
        tokio::time::sleep(backoff.without_jitter()).await;
    }
}

/// What the beginning of a connection says.
#[derive(Debug, PartialEq, Eq)]
enum Hello {
    Name(String),
    /// A CA asks for the certificate that proves this name.
    Validation(String),
    /// It asks for no name, or is no TLS.
    None,
    /// There is more to come.
    Unfinished,
}

fn read_name(mut bytes: &[u8]) -> Hello {
    let mut acceptor = Acceptor::default();
    while !bytes.is_empty() {
        if acceptor.read_tls(&mut bytes).is_err() {
            return Hello::None;
        }
        match acceptor.accept() {
            Ok(None) => {}
            Ok(Some(accepted)) => {
                let name = accepted.client_hello().server_name().map(str::to_ascii_lowercase);
                let named =
                    if is_validation(&accepted.client_hello()) { Hello::Validation } else { Hello::Name };
                return name.map_or(Hello::None, named);
            }
            Err(_malformed) => return Hello::None,
        }
    }
    Hello::Unfinished
}

/// Carries a connection to the service and back, until both directions have ended.
pub(crate) async fn forward(worker: &Rc<Worker>, rule: &Rule, stream: TcpStream, peer: SocketAddr) {
    carry(worker, rule, stream, peer, FirstMessage::Other).await;
}

async fn carry(
    worker: &Rc<Worker>,
    rule: &Rule,
    stream: TcpStream,
    peer: SocketAddr,
    first_message: FirstMessage,
) {
    let (Ok(local), Some((cluster, held))) = (stream.local_addr(), admit(worker, rule, peer.ip())) else {
        return abort(&stream);
    };
    let idle_ms = rule.listener.idle_ms.unwrap_or(Listener::IDLE_DEFAULT_MS);
    let (activity, idle) = (Activity::begin(), Duration::from_millis(idle_ms));
    let (read, write) = stream.into_split();
    let mut up = from_socket(read, Side::Client, &activity, idle).holding(Rc::clone(&held));
    let negotiation =
        (first_message == FirstMessage::SslRequest).then(|| UpstreamNegotiation::begin(&mut up));
    if let Some(version) = rule.listener.proxy_protocol {
        up = up.after(proxy_protocol::write(version, peer, local));
    }
    let Ok(mut down) = open(worker, rule, &cluster, peer.ip(), up, idle_ms).await else {
        return reset(write);
    };
    if let Some(negotiation) = negotiation
        && timeout(HELLO_TIMEOUT, negotiation.finish(&mut down)).await != Ok(true)
    {
        failed(worker, rule, &edge_reply(Reason::EndpointTls));
        return reset(write);
    }
    tokio::select! {
        whole = into_socket(down, write, &activity) => {
            debug!(cluster = %rule.cluster, %peer, whole, "a connection's bytes for the client ended");
        }
        () = activity.silent(idle) => debug!(cluster = %rule.cluster, %peer, "a connection was silent for too long"),
        () = worker.shared.drain.forced() => {}
    }
    drop(held);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use rustls::ClientConnection;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    fn hello(name: &str) -> Vec<u8> {
        let config =
            atoll_identity::ExternalTlsClient { ca: Some(CA), ..Default::default() }.config().unwrap();
        let mut client =
            ClientConnection::new(Arc::new(config), name.to_owned().try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();
        hello
    }

    /// Nothing is verified, but there has to be one.
    const CA: &[u8] = include_bytes!("../../tests/some-ca.pem");

    #[test]
    fn a_name_is_read_as_soon_as_it_is_there() {
        let hello = hello("db.example.com");
        assert!(hello.len() > 1200, "with a key share of the post-quantum kind");
        assert_eq!(read_name(&hello), Hello::Name("db.example.com".to_owned()));
        for until in [1, 5, 100, hello.len() - 1] {
            assert_eq!(read_name(&hello[..until]), Hello::Unfinished);
        }
        assert_eq!(read_name(b"GET / HTTP/1.1\r\n\r\n"), Hello::None);
    }

    #[tokio::test]
    async fn a_name_may_come_in_many_pieces() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.set_nodelay(true).unwrap();
        let (server, _) = listener.accept().await.unwrap();
        let send = async {
            for piece in hello("db.example.com").chunks(150) {
                client.write_all(piece).await.unwrap();
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
        };
        let (name, ()) = tokio::join!(asked_name(&server), send);
        assert_eq!(name.as_deref(), Some("db.example.com"));
    }
}
