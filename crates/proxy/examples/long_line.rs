//! What a tunnel gets out of a high-latency link, beside plain TCP and QUIC on the same line.
//!
//! `infra/lab/long-line` makes the line and runs this. Arguments: the network namespaces of the two ends, the address
//! of the first one, seconds for each measurement, and what the names of the wanted measurements begin with.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::print_stdout,
    reason = "a measurement stops at the first fault"
)]

#[path = "../tests/engine/support.rs"]
#[allow(dead_code, reason = "shared with the tests")]
mod support;

use atoll_identity::Identity;
use atoll_identity::{ClientAuth, PeerPolicy};
use atoll_model::Role;
use atoll_proxy::http::client::{MeshConnector, MeshPeer, MeshPeerConfig, SendTimeouts};
use atoll_proxy::http::server::ServerLimits;
use atoll_proxy::{Body, Downstream, ProxyMetrics};
use bytes::Bytes;
use http::Response;
use http_body_util::{BodyExt as _, StreamBody};
use quinn::congestion::{BbrConfig, ControllerFactory, CubicConfig};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use socket2::SockRef;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};
use support::{Ca, get, handler, policy, run_within, serve_mesh};

const PIECE: &[u8] = &[7; 64 * 1024];
/// Holds nothing back on a line of 200 Mbit/s and 80 ms. With 32 MiB, quinn gives up a connection that has many gaps.
const QUIC_WINDOW: u32 = 8 << 20;

struct Line {
    far: String,
    near: String,
    address: IpAddr,
    lasts: Duration,
    only: String,
}

/// What one measurement has found.
struct Found {
    bytes: u64,
    /// How long each small request took.
    waits: Vec<Duration>,
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [far, near, address, seconds, only] = &arguments[..] else {
        panic!("usage: long_line NAMESPACE NAMESPACE ADDRESS SECONDS ONLY");
    };
    let line = Line {
        far: far.clone(),
        near: near.clone(),
        address: address.parse().unwrap(),
        lasts: Duration::from_secs(seconds.parse().unwrap()),
        only: only.clone(),
    };
    for congestion in ["cubic", "bbr"] {
        line.measure(&format!("TCP, {congestion}"), |at, up| tcp_server(at, congestion, up), tcp_client);
    }
    let ca = Ca::new();
    let (gateway, edge) = (ca.node("far-gateway", Role::Gateway), ca.node("near-edge", Role::Edge));
    for congestion in ["cubic", "bbr"] {
        let (gateway, edge) = (gateway.clone(), edge.clone());
        let server = move |at, up| quic_server(at, &gateway, congestion, up);
        line.measure(&format!("QUIC, {congestion}"), server, move |to, lasts| quic_client(to, &edge, lasts));
    }
    for (what, has_transfer) in [("tunnel", true), ("idle tunnel", false)] {
        let (gateway, edge) = (gateway.clone(), edge.clone());
        let server = move |at, up| gateway_end(at, &gateway, up);
        line.measure(what, server, move |to, lasts| edge_end(to, &edge, lasts, has_transfer));
    }
}

impl Line {
    /// Runs a server at the far end of the line and a client at the near one.
    fn measure(
        &self,
        what: &str,
        server: impl FnOnce(SocketAddr, Sender<SocketAddr>) + Send + 'static,
        client: impl FnOnce(SocketAddr, Duration) -> Found + Send + 'static,
    ) {
        if !what.starts_with(&self.only) {
            return;
        }
        let (up, is_up) = channel();
        let (far, near) = (self.far.clone(), self.near.clone());
        let (at, lasts) = (SocketAddr::new(self.address, 0), self.lasts);
        thread::spawn(move || {
            enter(&far);
            server(at, up);
        });
        let to = is_up.recv().unwrap();
        let before = cpu_time();
        let client = thread::spawn(move || {
            enter(&near);
            client(to, lasts)
        });
        let mut found = client.join().unwrap();
        // Each client counts bytes for this long, from its request on a connection that is open.
        let took = lasts.as_secs_f64();
        #[allow(clippy::cast_precision_loss, reason = "a figure for people")]
        let bytes = found.bytes as f64;
        let cpu = (cpu_time() - before).as_secs_f64() * f64::from(1 << 30) / bytes;
        print!("{what:<12}");
        if found.bytes > 0 {
            print!(" {:>6.1} Mbit/s {cpu:>6.2} s of CPU a GiB", bytes * 8.0 / took / 1e6);
        }
        found.waits.sort_unstable();
        let percentile = |percent| found.waits.get(found.waits.len() * percent / 100);
        if let (Some(p50), Some(p99)) = (percentile(50), percentile(99)) {
            print!("   {} small requests: p50 {p50:.0?}, p99 {p99:.0?}", found.waits.len());
        }
        println!();
    }
}

/// Moves this thread to another network.
fn enter(namespace: &str) {
    let file = File::open(format!("/run/netns/{namespace}")).expect("no such namespace");
    move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
        .expect("can't enter the namespace");
}

/// CPU time of this process so far.
fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    let ticks = |at: usize| fields[at].parse::<u64>().unwrap();
    Duration::from_millis((ticks(11) + ticks(12)) * 10)
}

fn tcp_server(at: SocketAddr, congestion: &str, up: Sender<SocketAddr>) {
    let listener = TcpListener::bind(at).unwrap();
    SockRef::from(&listener).set_tcp_congestion(congestion.as_bytes()).unwrap();
    up.send(listener.local_addr().unwrap()).unwrap();
    let (mut stream, _) = listener.accept().unwrap();
    while stream.write_all(PIECE).is_ok() {}
}

fn tcp_client(to: SocketAddr, lasts: Duration) -> Found {
    let mut stream = TcpStream::connect(to).unwrap();
    let (begun, mut bytes, mut buffer) = (Instant::now(), 0, vec![0; PIECE.len()]);
    while begun.elapsed() < lasts {
        bytes += stream.read(&mut buffer).unwrap() as u64;
    }
    Found { bytes, waits: Vec::new() }
}

fn transport(congestion: &str) -> Arc<quinn::TransportConfig> {
    let factory: Arc<dyn ControllerFactory + Send + Sync> =
        if congestion == "bbr" { Arc::new(BbrConfig::default()) } else { Arc::new(CubicConfig::default()) };
    let mut config = quinn::TransportConfig::default();
    config.congestion_controller_factory(factory).send_window(QUIC_WINDOW.into());
    config.stream_receive_window(QUIC_WINDOW.into()).receive_window(QUIC_WINDOW.into());
    Arc::new(config)
}

fn quic_server(at: SocketAddr, identity: &Identity, congestion: &str, up: Sender<SocketAddr>) {
    let tls = identity.server_config(&[b"test"], PeerPolicy::AnyNode, ClientAuth::Required);
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).unwrap()));
    config.transport_config(transport(congestion));
    run_within(Duration::from_secs(600), async move {
        let endpoint = quinn::Endpoint::server(config, at).unwrap();
        up.send(endpoint.local_addr().unwrap()).unwrap();
        let connection = endpoint.accept().await.unwrap().await.unwrap();
        let (mut send, _receive) = connection.accept_bi().await.unwrap();
        while send.write_all(PIECE).await.is_ok() {}
    });
}

fn quic_client(to: SocketAddr, identity: &Identity, lasts: Duration) -> Found {
    let tls = identity.client_config(&[b"test"], PeerPolicy::AnyNode);
    let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    config.transport_config(transport("cubic"));
    let mut bytes = 0;
    run_within(Duration::from_secs(600), async {
        let endpoint = quinn::Endpoint::client(SocketAddr::from(([0, 0, 0, 0], 0))).unwrap();
        let connection = endpoint.connect_with(config, to, "mesh.atoll").unwrap().await.unwrap();
        let (mut send, mut receive) = connection.open_bi().await.unwrap();
        send.write_all(b"go").await.unwrap();
        let end = tokio::time::Instant::now() + lasts;
        while let Ok(piece) = tokio::time::timeout_at(end, receive.read_chunk(usize::MAX, true)).await {
            bytes += piece.unwrap().unwrap().bytes.len() as u64;
        }
        connection.close(0_u32.into(), b"");
        endpoint.wait_idle().await;
    });
    Found { bytes, waits: Vec::new() }
}

fn gateway_end(at: SocketAddr, identity: &Identity, up: Sender<SocketAddr>) {
    run_within(Duration::from_secs(600), async {
        let pieces =
            || futures_util::stream::repeat_with(|| Ok(http_body::Frame::data(Bytes::from_static(PIECE))));
        let answer = handler(move |exchange| async move {
            Response::new(match exchange.request.uri().path() {
                "/small" => Body::full(&PIECE[..1024]),
                _ => Body::boxed(StreamBody::new(pieces())),
            })
        });
        let listener = atoll_proxy::net::listen::bind_alone(at).unwrap();
        atoll_proxy::net::wan::WanOptions::default().apply(&listener);
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let served = serve_mesh(listener, policy(Role::Edge), identity, ServerLimits::tunnel(), answer);
        up.send(served.address).unwrap();
        std::future::pending::<()>().await;
    });
}

fn edge_end(to: SocketAddr, identity: &Identity, lasts: Duration, has_transfer: bool) -> Found {
    let mut found = Found { bytes: 0, waits: Vec::new() };
    run_within(Duration::from_secs(600), async {
        let connector = MeshConnector::new(identity, policy(Role::Gateway));
        let peer = MeshPeer::open(MeshPeerConfig::far(to), connector, ProxyMetrics::unregistered());
        let interim = Downstream::default();
        let send = |path: &'static str| peer.send(get(path), SendTimeouts::default(), &interim);
        send("/small").await.unwrap().into_body().collect().await.unwrap();
        let end = tokio::time::Instant::now() + lasts;
        let mut bulk = send(if has_transfer { "/bulk" } else { "/small" }).await.unwrap().into_body();
        let transfer = async {
            while has_transfer && let Ok(frame) = tokio::time::timeout_at(end, bulk.frame()).await {
                found.bytes += frame.unwrap().unwrap().into_data().unwrap().len() as u64;
            }
        };
        let small = async {
            while tokio::time::Instant::now() < end {
                let asked = Instant::now();
                send("/small").await.unwrap().into_body().collect().await.unwrap();
                found.waits.push(asked.elapsed());
            }
        };
        tokio::join!(transfer, small);
    });
    found
}
