//! TCP calls of the instance: each connection becomes a stream of its own over the mesh, as does a flow of datagrams.

use super::http::Caller;
use super::http::egress::EgressConnection;
use super::names::{CallTarget, MeshName};
use atoll_model::{Hop, Protocol, Reason};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::bytes::{from_socket, reset};
use atoll_proxy::http::headers;
use atoll_proxy::http::limits::STREAM_SILENCE_MAX;
use atoll_proxy::net::activity::Activity;
use atoll_proxy::{AttemptCounter, Body, Downstream, Side, UpstreamRequest};
use http::Request;
use std::rc::Rc;
use tokio::net::TcpStream;

/// Serves one connection of the instance to its end. Resets it when no instance can be reached.
pub(crate) async fn carry(caller: &Caller, target: &CallTarget, stream: TcpStream) {
    let (activity, (read, write)) = (Activity::begin(), stream.into_split());
    let up = from_socket(read, Side::Client, &activity, STREAM_SILENCE_MAX);
    match open(caller, target, Protocol::Tcp, up).await {
        Ok(down) => EgressConnection { up: None, down }.carry(write, &activity).await,
        Err(_counted) => reset(write),
    }
}

/// Sends `up` to an instance of the service. Returns what that sends, once it has accepted the connection.
pub(crate) async fn open(
    caller: &Caller,
    target: &CallTarget,
    protocol: Protocol,
    up: Body,
) -> Result<Body, LocalReply> {
    let MeshName { cluster, selector } = &target.name;
    let meter = caller.telemetry.meter_service(cluster, protocol);
    let up = meter.upload(up);
    let opened = async {
        let unsent = |reason| LocalReply { hop: Hop::Sidecar, reason, sent: false };
        // Either direction may end first. The admission lasts until both have ended.
        let admission = Rc::new(caller.admissions.take().ok_or_else(|| unsent(Reason::InstanceFull))?);
        let request = Request::post("/")
            .header("host", target.name.to_string())
            .header(headers::PROTOCOL, protocol.as_str())
            .body(up.holding(Rc::clone(&admission)));
        let (mut head, body) = request.map_err(|_| unsent(Reason::BadRequest))?.into_parts();
        target.announce(&mut head.headers);
        caller.announce(target, &mut head.headers);
        let called = caller.mesh.called(cluster);
        let outgoing =
            UpstreamRequest::new(head, body, called.to.clone(), Downstream::default()).with_revisions();
        let call = caller.telemetry.call(&outgoing);
        let answered =
            caller.mesh.forward(&called, selector.as_ref(), &outgoing, &AttemptCounter::default()).await;
        call.end(&answered);
        Ok(meter.opened(answered?.into_body()).holding(admission))
    };
    opened.await.inspect_err(|made: &LocalReply| {
        meter.failed(made.reason);
        caller.failed(made, cluster, "");
    })
}
