//! CONNECT to a service. gRPC clients send it for every name while proxy variables are set.

use super::http::egress::EgressConnection;
use super::http::egress::tunnel::{ESTABLISHED, HEAD_TIMEOUT, peek_target, read_target, refuse};
use super::http::{CallHandler, Caller};
use super::mesh::ServicePort;
use super::tcp;
use atoll_model::{Hop, Protocol, Reason};
use atoll_proxy::Side;
use atoll_proxy::http::bytes::from_socket;
use atoll_proxy::http::limits::STREAM_SILENCE_MAX;
use atoll_proxy::net::activity::Activity;
use std::rc::Rc;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The port of a service that a CONNECT of an isolated instance names, if any. The bytes stay unread.
pub(crate) async fn service_of(caller: &Caller, stream: &TcpStream) -> Option<ServicePort> {
    if !caller.egress.borrow().is_isolated() {
        return None;
    }
    let (target, _) = timeout(HEAD_TIMEOUT, peek_target(stream)).await.ok()??;
    let (host, port) = target.rsplit_once(':')?;
    caller.mesh.lookup_port(caller.mesh_name(host)?, port.parse().ok()?, Protocol::Tcp).await
}

/// Answers the CONNECT, and carries a byte stream to its end. For a service that speaks HTTP, returns the connection
/// and the handler of its requests instead.
pub(crate) async fn accept(
    caller: &Rc<Caller>,
    mut stream: TcpStream,
    ServicePort { target, protocol, is_open }: ServicePort,
) -> Option<(TcpStream, CallHandler)> {
    read_target(&mut stream).await?;
    if protocol.is_http() && is_open {
        stream.write_all(ESTABLISHED).await.ok()?;
        return Some((stream, CallHandler { caller: Rc::clone(caller), target }));
    }
    let (activity, (read, mut write)) = (Activity::begin(), stream.into_split());
    if protocol != Protocol::Tcp {
        refuse(write, Hop::Sidecar, Reason::NoInstance).await;
        return None;
    }
    let up = from_socket(read, Side::Client, &activity, STREAM_SILENCE_MAX);
    match tcp::open(caller, &target, protocol, up).await {
        Ok(down) => {
            write.write_all(ESTABLISHED).await.ok()?;
            EgressConnection { up: None, down }.carry(write, &activity).await;
        }
        Err(reply) => refuse(write, reply.hop, reply.reason).await,
    }
    None
}
