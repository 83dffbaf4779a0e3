//! Tunnels: warm, measured, told of headroom and drain, and never trusted when they are dead.

use super::support::*;
use atoll_identity::Identity;
use atoll_model::Role;
use atoll_proxy::forward::tunnel::{
    ControlStream, Tunnel, TunnelActivity, TunnelConfig, is_control_stream, serve_control_stream,
};
use atoll_proxy::http::client::{
    Attempt, Failover, MeshConnector, MeshPeer, MeshPeerConfig, SendError, SendFault, SendTimeouts,
};
use atoll_proxy::http::server::ServerLimits;
use atoll_proxy::net::silence::SilenceTimers;
use atoll_proxy::{Body, Downstream, ProxyMetrics};
use atoll_wire::tunnel::ClusterHeadroom;
use http::Response;
use http_body_util::BodyExt as _;
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

/// Takes three seconds on the slow link.
const LARGE_BYTES: usize = 480 * 1024;

async fn gateway(identity: &Identity, drain: atoll_process::Drain) -> Served {
    let used = ClusterHeadroom { cluster: "default/shop/web".to_owned(), healthy: 3, in_flight: 1 };
    gateway_with(identity, drain, vec![used]).await
}

async fn gateway_with(
    identity: &Identity,
    drain: atoll_process::Drain,
    headroom: Vec<ClusterHeadroom>,
) -> Served {
    let control = ControlStream {
        node: "fra1-gateway".to_owned(),
        region: "fra".to_owned(),
        headroom: Rc::new(move || headroom.clone()),
        drain,
        metrics: ProxyMetrics::unregistered(),
    };
    let handler = handler(move |exchange| {
        let control = control.clone();
        async move {
            if is_control_stream(&exchange) {
                return serve_control_stream(exchange, control);
            }
            if exchange.request.uri().path() == "/slow" {
                return std::future::pending().await;
            }
            if exchange.request.uri().path() == "/download" {
                return Response::new(Body::full(vec![0; LARGE_BYTES]));
            }
            if exchange.request.uri().path() == "/upload" {
                let received = exchange.request.into_body().collect().await.unwrap().to_bytes();
                return Response::new(Body::full(received.len().to_string()));
            }
            Response::new(Body::full("ok"))
        }
    });
    mesh_server(identity, ServerLimits::tunnel(), handler).await
}

fn tunnel(ca: &Ca, address: SocketAddr, delay: Duration) -> Tunnel {
    tunnel_with(ca, address, delay, TunnelActivity::default())
}

fn tunnel_with(ca: &Ca, address: SocketAddr, delay: Duration, activity: TunnelActivity) -> Tunnel {
    let connector =
        MeshConnector::new(&ca.node("fra1-edge", Role::Edge), policy(Role::Gateway)).with_read_delay(delay);
    let config = TunnelConfig {
        peer: MeshPeerConfig { connections: 2, ..MeshPeerConfig::far(address) },
        node: "fra1-edge".to_owned(),
        region: "fra".to_owned(),
        activity,
    };
    Tunnel::open(config, connector, ProxyMetrics::unregistered())
}

#[test]
fn a_tunnel_is_warm_measures_and_hears_of_headroom() {
    run_over_both(|| async {
        let ca = Ca::new();
        let (_trigger, drain) = atoll_process::drain::channel();
        let server = gateway(&ca.node("fra1-gateway", Role::Gateway), drain).await;
        let delay = Duration::from_millis(60);
        let tunnel = tunnel(&ca, server.address, delay);
        until("it is connected", || tunnel.state().connected).await;
        until("headroom is known", || !tunnel.state().headroom.is_empty()).await;
        let state = tunnel.state();
        assert_eq!(state.headroom["default/shop/web"].healthy, 3);
        let rtt = state.rtt.unwrap();
        assert!(rtt >= delay && rtt < delay * 4, "{rtt:?}");
        let response = tunnel.send(get("/"), SendTimeouts::default(), &Downstream::default()).await.unwrap();
        assert_eq!(read_all(response.into_body()).await.unwrap(), "ok");
    });
}

#[test]
fn a_drain_is_heard_and_what_is_in_flight_goes_on() {
    run_over_both(|| async {
        let ca = Ca::new();
        let (trigger, drain) = atoll_process::drain::channel();
        let server = gateway(&ca.node("fra1-gateway", Role::Gateway), drain).await;
        let tunnel = tunnel(&ca, server.address, Duration::ZERO);
        until("it is connected", || tunnel.state().connected && tunnel.peer().connected() == 2).await;
        let sent = tunnel.clone();
        let slow = tokio::task::spawn_local(async move {
            sent.send(get("/slow"), SendTimeouts::default(), &Downstream::default()).await.map(drop)
        });
        until("it is under way", || tunnel.peer().in_flight() == 1).await;
        trigger.start();
        until("the drain is heard", || !tunnel.state().connected).await;
        assert!(!slow.is_finished());
    });
}

#[test]
fn a_gateway_that_falls_silent_is_left_within_seconds() {
    run_over_both(|| async {
        let ca = Ca::new();
        let (_trigger, drain) = atoll_process::drain::channel();
        let server = gateway(&ca.node("fra1-gateway", Role::Gateway), drain).await;
        let (relay, silence) = relay_to(server.address).await;
        let tunnel = tunnel(&ca, relay, Duration::ZERO);
        until("it is connected", || tunnel.state().connected).await;
        let sent = tunnel.clone();
        let slow = tokio::task::spawn_local(async move {
            sent.send(get("/slow"), SendTimeouts::default(), &Downstream::default()).await.map(drop)
        });
        until("it is under way", || tunnel.peer().in_flight() == 1).await;
        silence.send_replace(true);
        let started = Instant::now();
        let error = slow.await.unwrap().unwrap_err();
        assert_eq!((error.fault, error.sent), (SendFault::Reset, true));
        assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());
        until("it is known to be dead", || !tunnel.state().connected).await;
        assert!(tunnel.state().rtt.is_some(), "the last known distance is kept");
    });
}

/// Sends a request that has no other path.
async fn without_failover(peer: &MeshPeer, path: &str, body: Body) -> Result<Response<Body>, SendError> {
    let (mut head, _) = get(path).into_parts();
    head.method = http::Method::POST;
    let attempt = Attempt { failover: Failover(&|_| false), ..Attempt::new(&head, body) };
    peer.forward(attempt, SendTimeouts::default(), &Downstream::default()).await
}

#[test]
fn requests_without_another_path_outlast_a_silence_until_the_peer_is_dead() {
    run_over_both(|| async {
        let ca = Ca::new();
        let (_trigger, drain) = atoll_process::drain::channel();
        let server = gateway(&ca.node("fra1-gateway", Role::Gateway), drain).await;
        let ((relay, silence), metrics) = (relay_to(server.address).await, ProxyMetrics::unregistered());
        let open = |dead| {
            let connector = MeshConnector::new(&ca.node("fra1-edge", Role::Edge), policy(Role::Gateway));
            let timers = SilenceTimers { dead: Duration::from_secs(dead), ..SilenceTimers::default() };
            MeshPeer::open(
                MeshPeerConfig { timers, ..MeshPeerConfig::near(relay) },
                connector,
                metrics.clone(),
            )
        };
        let (tunnel, peer, impatient) = (tunnel(&ca, relay, Duration::ZERO), open(90), open(3));
        until("it is connected", || tunnel.state().connected).await;
        assert!(peer.ready(Duration::from_secs(5)).await && impatient.ready(Duration::from_secs(5)).await);
        silence.send_replace(true);
        let upload = async |peer| {
            let response = without_failover(peer, "/upload", Body::full(vec![0; LARGE_BYTES])).await.unwrap();
            assert_eq!(read_all(response.into_body()).await.unwrap(), LARGE_BYTES.to_string());
        };
        let held = async {
            until("it is suspect", || peer.connected() == 0).await;
            upload(&peer).await;
        };
        let heal = async {
            let error = without_failover(&impatient, "/", Body::empty()).await.unwrap_err();
            assert_eq!((error.fault, error.sent), (SendFault::Reset, true));
            until("a request is held", || metrics.requests_held.get() == 1 && !tunnel.state().connected)
                .await;
            silence.send_replace(false);
        };
        tokio::join!(upload(tunnel.peer()), upload(&peer), held, heal);
    });
}

/// One direction of a link that carries 160 KiB a second, behind the sockets' buffers.
async fn slow_link(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> std::io::Result<()> {
    let mut packet = [0; 8192];
    while let length @ 1.. = from.read(&mut packet).await? {
        to.write_all(&packet[..length]).await?;
        tokio::time::sleep(Duration::from_micros(6 * length as u64)).await;
    }
    Ok(())
}

#[test]
fn pings_that_wait_behind_data_on_a_slow_link_do_not_end_the_tunnel() {
    run_over_both(|| async {
        let ca = Ca::new();
        let (_trigger, drain) = atoll_process::drain::channel();
        let server = gateway(&ca.node("fra1-gateway", Role::Gateway), drain).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (tunnel, gateway) = (tunnel(&ca, listener.local_addr().unwrap(), Duration::ZERO), server.address);
        tokio::task::spawn_local(async move {
            while let Ok((near, _)) = listener.accept().await {
                let (near, far) =
                    (near.into_split(), TcpStream::connect(gateway).await.unwrap().into_split());
                tokio::task::spawn_local(slow_link(near.0, far.1));
                tokio::task::spawn_local(slow_link(far.0, near.1));
            }
        });
        until("it is connected", || tunnel.state().connected).await;
        let exchange = async |request| {
            let response = tunnel.send(request, SendTimeouts::default(), &Downstream::default()).await;
            response.unwrap().into_body().collect().await.unwrap().to_bytes()
        };
        assert_eq!(exchange(get("/download")).await.len(), LARGE_BYTES);
        let mut upload = get("/upload").map(|_| Body::full(vec![0; LARGE_BYTES]));
        *upload.method_mut() = http::Method::POST;
        assert_eq!(exchange(upload).await, LARGE_BYTES.to_string());
    });
}

/// One direction of a link that notes when it last carried something.
async fn watched_link(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    last: Rc<Cell<Instant>>,
) -> std::io::Result<()> {
    let mut packet = [0; 8192];
    while let length @ 1.. = from.read(&mut packet).await? {
        last.set(Instant::now());
        to.write_all(&packet[..length]).await?;
    }
    Ok(())
}

/// Opens a tunnel, and waits until both ends have been silent for longer than those of an active one ever are.
async fn paused_tunnel(ca: &Ca, gateway: SocketAddr) -> (Tunnel, TunnelActivity) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // By then the gateway has sent its first headroom.
    let activity = TunnelActivity::new(Duration::from_secs(2));
    let tunnel = tunnel_with(ca, listener.local_addr().unwrap(), Duration::ZERO, activity.clone());
    let last = Rc::new(Cell::new(Instant::now()));
    let noted = Rc::clone(&last);
    tokio::task::spawn_local(async move {
        while let Ok((near, _)) = listener.accept().await {
            let (near, far) = (near.into_split(), TcpStream::connect(gateway).await.unwrap().into_split());
            tokio::task::spawn_local(watched_link(near.0, far.1, Rc::clone(&noted)));
            tokio::task::spawn_local(watched_link(far.0, near.1, Rc::clone(&noted)));
        }
    });
    until("it pauses", || tunnel.state().connected && last.get().elapsed() > Duration::from_secs(1)).await;
    (tunnel, activity)
}

/// How long a paused tunnel takes to notice that its gateway has fallen silent.
async fn detection_time(is_worker_used: bool) -> Duration {
    let ca = Ca::new();
    let (_trigger, drain) = atoll_process::drain::channel();
    let server = gateway_with(&ca.node("fra1-gateway", Role::Gateway), drain, Vec::new()).await;
    let (relay, silence) = relay_to(server.address).await;
    let (tunnel, activity) = paused_tunnel(&ca, relay).await;
    silence.send_replace(true);
    let started = Instant::now();
    if is_worker_used {
        activity.note_use();
    }
    until("it is known to be dead", || !tunnel.state().connected).await;
    started.elapsed()
}

#[test]
fn an_idle_tunnel_pauses_until_its_worker_uses_any_tunnel() {
    run_over_both(|| async {
        let (used, idle) = tokio::join!(detection_time(true), detection_time(false));
        assert!(used < Duration::from_secs(3) && idle < Duration::from_secs(7), "{used:?} {idle:?}");
    });
}

#[test]
fn a_paused_tunnel_hears_of_a_drain_at_once() {
    run(async {
        let ca = Ca::new();
        let (trigger, drain) = atoll_process::drain::channel();
        let server = gateway_with(&ca.node("fra1-gateway", Role::Gateway), drain, Vec::new()).await;
        let (tunnel, _activity) = paused_tunnel(&ca, server.address).await;
        trigger.start();
        let started = Instant::now();
        until("the drain is heard", || !tunnel.state().connected).await;
        assert!(started.elapsed() < Duration::from_secs(2), "{:?}", started.elapsed());
    });
}
