//! The instance's datagrams. Those between one source and one destination are a flow.

use super::addresses::Target;
use super::{CapturedNetwork, FlowKey, OriginalDestination, bodies, packet, resolver};
use crate::outbound::tcp;
use atoll_model::Protocol;
use atoll_process::network::capture::receive_datagram;
use atoll_proxy::Body;
use atoll_proxy::http::datagrams::{self, DATAGRAM_BYTES_MAX, Datagrams};
use atoll_proxy::net::activity::Activity;
use atoll_proxy::net::workers::spawn_task;
use atoll_stats::connections::LinkProtocol;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::rc::Rc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Datagrams of a flow that may wait. Further ones are dropped.
const QUEUE: usize = 64;
/// Most flows. Fewer than connections, since each may have a full queue.
const FLOWS_MAX: usize = 1024;

type FlowTable = Rc<RefCell<HashMap<FlowKey, (mpsc::Sender<Bytes>, Activity)>>>;

pub(super) async fn serve(network: Rc<CapturedNetwork>, socket: UdpSocket) {
    let (flows, mut buffer) = (FlowTable::default(), vec![0; DATAGRAM_BYTES_MAX]);
    loop {
        let received = socket.async_io(Interest::READABLE, || receive_datagram(&socket, &mut buffer)).await;
        let Ok((length, source, destination)) = received else { continue };
        let (key, datagram) = ((source, destination), &buffer[..length]);
        if !flows.borrow().contains_key(&key) {
            match network.destination(destination) {
                OriginalDestination::Resolver => answer(&network, key, datagram.to_vec()),
                OriginalDestination::Target(target) => begin(&network, &flows, key, target),
            }
        }
        if let Some((queue, activity)) = flows.borrow().get(&key) {
            activity.note();
            let _dropped = queue.try_send(datagrams::frame(datagram));
        }
    }
}

fn answer(network: &Rc<CapturedNetwork>, (client, server): FlowKey, query: Vec<u8>) {
    let (metrics, network) = (&network.caller.metrics, Rc::clone(network));
    // The client asks again.
    let Some(permit) = network.queries.admit(metrics) else { return };
    spawn_task("DNS query", metrics, async move {
        if let Some(response) = resolver::answer(&network, &query, resolver::Transport::Udp).await {
            network.inject(&packet::datagram(server, client, &response));
        }
        drop(permit);
    });
}

fn begin(network: &Rc<CapturedNetwork>, flows: &FlowTable, key: FlowKey, target: Target) {
    let ((source, destination), caller) = (key, &network.caller);
    if flows.borrow().len() >= FLOWS_MAX {
        caller.refusals.note("a datagram", "the instance has too many UDP flows");
        return network.inject(&packet::port_unreachable(source, destination));
    }
    let ((queue, up), activity) = (bodies::queued(QUEUE), Activity::begin());
    flows.borrow_mut().insert(key, (queue, activity.clone()));
    let (network, flows) = (Rc::clone(network), Rc::clone(flows));
    spawn_task("captured flow", &caller.metrics, async move {
        let replies = async {
            let Some(mut down) = open(&network, &target, destination.port(), up).await else {
                return network.inject(&packet::port_unreachable(source, destination));
            };
            let mut datagrams = Datagrams::default();
            while let Some(Ok(frame)) = down.frame().await {
                datagrams.push(&frame.into_data().unwrap_or_default());
                while let Some(datagram) = datagrams.next_whole() {
                    network.inject(&packet::datagram(destination, source, &datagram));
                    activity.note();
                }
            }
        };
        tokio::select! {
            () = replies => {}
            () = activity.silent(IDLE_TIMEOUT) => {}
        }
        flows.borrow_mut().remove(&key);
    });
}

/// Sends the datagrams of `up`, and returns the replies.
async fn open(network: &CapturedNetwork, target: &Target, port: u16, up: Body) -> Option<Body> {
    let caller = &network.caller;
    let host = match target {
        Target::Service(name) => {
            let found = caller.mesh.lookup_port(name.clone(), port).await?;
            return tcp::open(caller, &found.target, Protocol::Udp, up).await.ok();
        }
        Target::Host(host) => host,
    };
    let egress = caller.egress.borrow().clone();
    let meter = caller.telemetry.meter_egress(host, port, LinkProtocol::Udp);
    let addresses = egress.datagram_addresses(host, port, &caller.refusals).await;
    let addresses = addresses.inspect_err(|reason| meter.failed(*reason)).ok()?;
    // No handshake shows whether IPv6 works.
    let address = *addresses.iter().min_by_key(|address| address.is_ipv6())?;
    let any =
        if address.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await.ok()?;
    socket.connect(address).await.ok()?;
    Some(meter.opened(datagrams::exchange(meter.upload(up), socket, IDLE_TIMEOUT, &caller.metrics, ())))
}
