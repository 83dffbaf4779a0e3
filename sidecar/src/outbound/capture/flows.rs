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
use http_body_util::BodyExt as _;
use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;

const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Most datagrams of a flow that wait, and most bytes of all flows. Further ones are dropped.
const QUEUE: usize = 1024;
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// Memory overhead of a queued datagram.
const OVERHEAD_BYTES: u32 = 64;
/// Most flows. A further one replaces the one that was idle for the longest time.
const FLOWS_MAX: usize = 1024;

struct Flow {
    queue: mpsc::Sender<bodies::QueuedPiece>,
    activity: Activity,
    task: AbortHandle,
}

type FlowTable = Rc<RefCell<HashMap<FlowKey, Flow>>>;

pub(super) async fn serve(network: Rc<CapturedNetwork>, socket: UdpSocket) {
    let (flows, mut buffer) = (FlowTable::default(), vec![0; DATAGRAM_BYTES_MAX]);
    let budget = Arc::new(Semaphore::new(QUEUED_BYTES_MAX));
    loop {
        let received = socket.async_io(Interest::READABLE, || receive_datagram(&socket, &mut buffer)).await;
        let Ok((length, source, destination)) = received else { continue };
        let (key, datagram) = ((source, destination), &buffer[..length]);
        if !flows.borrow().contains_key(&key) {
            match network.destination(destination) {
                OriginalDestination::Resolver => answer(&network, key, datagram.to_vec()),
                OriginalDestination::Target(_) => begin(&network, &flows, key),
            }
        }
        if let Some(Flow { queue, activity, .. }) = flows.borrow().get(&key) {
            activity.note();
            let permit = Arc::clone(&budget).try_acquire_many_owned(length as u32 + OVERHEAD_BYTES);
            match permit.ok().filter(|_| queue.capacity() > 0) {
                Some(permit) => drop(queue.try_send((datagrams::frame(datagram), permit))),
                None => network.caller.refusals.note("a datagram", "too many wait to be sent"),
            }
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

fn begin(network: &Rc<CapturedNetwork>, flows: &FlowTable, key: FlowKey) {
    let ((source, destination), caller) = (key, &network.caller);
    let mut table = flows.borrow_mut();
    if table.len() >= FLOWS_MAX
        && let Some(oldest) = table.iter().min_by_key(|(_, flow)| flow.activity.last()).map(|(key, _)| *key)
        && let Some(flow) = table.remove(&oldest)
    {
        flow.task.abort();
    }
    let ((queue, up), shared_activity) = (bodies::queued(QUEUE), Activity::begin());
    let (network, flows, activity) = (Rc::clone(network), Rc::clone(flows), shared_activity.clone());
    let task = spawn_task("captured flow", &caller.metrics, async move {
        let replies = async {
            let Some(mut down) = open(&network, destination, up).await else {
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
    table.insert(key, Flow { queue, activity: shared_activity, task: task.abort_handle() });
}

/// Sends the datagrams of `up`, and returns the replies.
async fn open(network: &CapturedNetwork, destination: SocketAddrV4, up: Body) -> Option<Body> {
    let (caller, port) = (&network.caller, destination.port());
    network.locate(*destination.ip()).await.then_some(())?;
    let OriginalDestination::Target(target) = network.destination(destination) else { return None };
    let host = match &target {
        Target::Service(name) => {
            let found = caller.mesh.lookup_port(name.clone(), port, Protocol::Udp).await?;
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
