//! The instance's TCP connections. The handshake with the instance follows the connection to the destination, so a
//! client sees a refusal where there is nobody.

use super::addresses::Target;
use super::packet::Syn;
use super::{CapturedNetwork, FlowKey, OriginalDestination, bodies, resolver};
use crate::outbound::http::egress::{self, EgressConnection, Inspection};
use crate::outbound::http::{CallHandler, ProxyHandler};
use crate::outbound::listeners::serve as serve_http;
use crate::outbound::mesh::ServicePort;
use crate::outbound::names::CallTarget;
use crate::outbound::tcp;
use atoll_model::{Hop, Protocol, Reason};
use atoll_process::drain;
use atoll_process::network::capture::logged_packets;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::bytes::{abort, from_socket};
use atoll_proxy::http::limits::STREAM_SILENCE_MAX;
use atoll_proxy::net::activity::Activity;
use atoll_proxy::net::workers::spawn_task;
use atoll_proxy::{Body, Side};
use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::oneshot;
use tracing::{debug, warn};

/// How long a client may take to finish its handshake. One that has given up meanwhile never does.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The connections that are being opened, each with the task that waits for it.
type PendingConnections = Rc<RefCell<HashMap<FlowKey, oneshot::Sender<TcpStream>>>>;

/// What serves a connection.
enum Upstream {
    Resolver,
    /// Each request is balanced on its own.
    HttpService(CallTarget),
    /// Plain requests for a host to which the sidecar originates TLS.
    HttpEgress,
    Inspected(Inspection),
    Stream(EgressConnection),
}

pub(super) async fn serve(network: Rc<CapturedNetwork>, syn_log: UdpSocket, listener: TcpListener) {
    let (pending, mut buffer) = (PendingConnections::default(), vec![0; 8192]);
    loop {
        tokio::select! {
            // After an overflow, clients send their SYNs again.
            logged = syn_log.recv(&mut buffer) => {
                for syn in logged_packets(&buffer[..logged.unwrap_or(0)]).filter_map(Syn::parse) {
                    begin(&network, &pending, syn);
                }
            }
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => hand_over(&pending, stream, peer),
                Err(error) => {
                    warn!(%error, "can't accept a connection of the instance");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            },
        }
    }
}

fn begin(network: &Rc<CapturedNetwork>, pending: &PendingConnections, syn: Syn) {
    let (key, caller) = ((syn.source, syn.destination), &network.caller);
    if pending.borrow().contains_key(&key) || network.bypass(&syn) {
        return;
    }
    let Some(permit) = network.connections.admit(&caller.metrics) else {
        caller.refusals.note("a connection", "the instance has too many connections open");
        return network.inject(&syn.reset());
    };
    let (sender, accepted) = oneshot::channel();
    pending.borrow_mut().insert(key, sender);
    let (network, pending) = (Rc::clone(network), Rc::clone(pending));
    spawn_task("captured connection", &caller.metrics, async move {
        let (activity, (upload, up)) = (Activity::begin(), bodies::deferred());
        let upstream = Box::pin(open(&network, &syn, up, &activity)).await;
        network.inject(&if upstream.is_ok() { syn.replay() } else { syn.reset() });
        let accepted = match upstream {
            Ok(upstream) => tokio::time::timeout(HANDSHAKE_TIMEOUT, accepted).await.ok().zip(Some(upstream)),
            Err(_refused) => None,
        };
        match accepted {
            Some((Ok(stream), upstream)) => carry(&network, stream, upstream, upload, &activity).await,
            _ => drop(pending.borrow_mut().remove(&key)),
        }
        drop(permit);
    });
}

fn hand_over(pending: &PendingConnections, stream: TcpStream, peer: SocketAddr) {
    let (SocketAddr::V4(source), Ok(SocketAddr::V4(destination))) = (peer, stream.local_addr()) else {
        return;
    };
    // Fails only for a socket that is gone, which its first use will show.
    let _gone = stream.set_nodelay(true);
    match pending.borrow_mut().remove(&(source, destination)) {
        Some(waiting) => drop(waiting.send(stream)),
        None => abort(&stream),
    }
}

async fn open(
    network: &CapturedNetwork,
    syn: &Syn,
    up: Body,
    activity: &Activity,
) -> Result<Upstream, LocalReply> {
    let (caller, port) = (&network.caller, syn.destination.port());
    if !network.locate(*syn.destination.ip()).await {
        return Err(LocalReply { hop: Hop::Sidecar, reason: Reason::NoInstance, sent: false });
    }
    match network.destination(syn.destination) {
        OriginalDestination::Resolver => Ok(Upstream::Resolver),
        OriginalDestination::Target(Target::Service(name)) => {
            if let Some(identity) = &network.identity {
                identity.wait_for_service(network, &name, port).await;
            }
            match caller.mesh.lookup_port(name.clone(), port, Protocol::Tcp).await {
                Some(ServicePort { target, protocol: Protocol::Tcp, .. }) => {
                    let down = tcp::open(caller, &target, Protocol::Tcp, up).await?;
                    Ok(Upstream::Stream(EgressConnection { up: None, down }))
                }
                Some(ServicePort { target, protocol, is_open: true }) if protocol.is_http() => {
                    Ok(Upstream::HttpService(target))
                }
                _ => {
                    let reply = LocalReply { hop: Hop::Sidecar, reason: Reason::NoInstance, sent: false };
                    caller.failed(&reply, &name.cluster, "");
                    Err(reply)
                }
            }
        }
        OriginalDestination::Target(Target::Host(host)) => {
            if let Some(inspection) = Inspection::of(caller, &host, port) {
                return Ok(Upstream::Inspected(inspection));
            }
            if caller.egress.borrow().originates_tls(&host, port) {
                return Ok(Upstream::HttpEgress);
            }
            let opened = egress::open(caller, &host, port, up, activity).await;
            opened
                .map(Upstream::Stream)
                .inspect_err(|reply| debug!(host, port, %reply.reason, "no egress connection"))
        }
    }
}

async fn carry(
    network: &CapturedNetwork,
    stream: TcpStream,
    upstream: Upstream,
    upload: oneshot::Sender<Body>,
    activity: &Activity,
) {
    let Ok(peer) = stream.peer_addr() else { return };
    let (caller, metrics) = (Rc::clone(&network.caller), &network.caller.metrics);
    // These connections end with the program, which the sidecar outlives.
    let (_trigger, never) = drain::channel();
    match upstream {
        Upstream::Resolver => Box::pin(resolver::serve_stream(network, stream)).await,
        Upstream::HttpService(target) => {
            Box::pin(serve_http(
                stream,
                peer,
                CallHandler { caller, target },
                &network.limits,
                metrics,
                never,
            ))
            .await;
        }
        Upstream::HttpEgress => {
            Box::pin(serve_http(stream, peer, ProxyHandler { caller }, &network.limits, metrics, never))
                .await;
        }
        Upstream::Inspected(inspection) => Box::pin(inspection.serve(stream, &network.limits)).await,
        Upstream::Stream(connection) => {
            let (read, write) = stream.into_split();
            // The destination may have ended already. Its response says how.
            let _ended = upload.send(from_socket(read, Side::Client, activity, STREAM_SILENCE_MAX));
            connection.carry(write, activity).await;
        }
    }
}
