//! Instances that have just started, and edges.

use super::client::{get, http, https};
use super::sidecar::{Answer, stalled};
use super::world::{DOMAIN, World, say, until};
use atoll_model::Role;
use atoll_wire::record::instance::State;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_requests_wait_for_a_sidecar_that_stands_still() {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
    expect_posts_to_wait(Duration::from_millis(1300), &CONNECTIONS, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_sidecar_is_not_left_for_one_that_drains() {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
    // Without `listen`, it refuses connections, as a sidecar does at the end of its drain.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    expect_posts_to_wait(Duration::from_secs(4), &CONNECTIONS, closed.local_addr().ok()).await;
}

/// Sends POSTs to a new instance whose sidecar answers after `pause`. `draining` is its predecessor's sidecar.
async fn expect_posts_to_wait(
    pause: Duration,
    connections: &'static AtomicU64,
    draining: Option<SocketAddr>,
) {
    let mut world = World::new().await;
    let edge = world.edge("fra1-edge").await;
    let _gateway = world.gateway("fra1-gateway", "fra").await;
    let host = world.join("fra1-host", "fra", Role::Host).await;
    world.deploy(&["fra"]).await;
    if let Some(address) = draining {
        world.place(&host, "fra", "i-0", address).await;
        say(&host, "fra", "i-0", address, State::Draining);
    }
    let sidecar = stalled(world.sidecar(Answer::Echo("i-1")), pause, connections).await;
    world.place(&host, "fra", "i-1", sidecar).await;
    until("the gateway connects before anybody asks", async || match connections.load(Ordering::Relaxed) {
        0 => Err("not yet".to_owned()),
        _ => Ok(()),
    })
    .await;
    until("served", async || edge.serving.can_serve(DOMAIN, world.heard_revision(), false)).await;
    // None may be repeated once it was sent, and all wait for the same connection.
    let post =
        format!("POST / HTTP/1.1\r\nHost: {DOMAIN}\r\nContent-Length: 1\r\nConnection: close\r\n\r\nx");
    let asked = std::array::from_fn::<_, 8, _>(|_| https(&edge, DOMAIN, &post));
    for answer in futures_util::future::join_all(asked).await {
        assert!(answer.as_ref().unwrap().starts_with("HTTP/1.1 200"), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_that_knows_nothing_yet_says_that_it_is_not_ready() {
    let world = World::new().await;
    let edge = world.edge_alone("fra1-edge").await;
    assert!(edge.serving.ready().unwrap_err().contains("does not know yet"));
    let answer = http(&edge, &get(DOMAIN, "")).await;
    assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("not-ready"), "{answer}");
    assert!(answer.to_ascii_lowercase().contains("retry-after: 1"), "{answer}");

    let edge = world.edge("fra2-edge").await;
    until("told that there is nothing", async || {
        let answer = http(&edge, &get(DOMAIN, "")).await;
        if answer.starts_with("HTTP/1.1 404") { Ok(()) } else { Err(answer) }
    })
    .await;
}
