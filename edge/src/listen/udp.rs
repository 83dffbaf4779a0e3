//! Datagrams to services. Those of one client are a flow, which is a stream through the region's gateway, and so stays
//! with one instance.

use super::stream::{admit, open};
use crate::state::Worker;
use crate::state::views::ports::Rule;
use atoll_model::{Listener, Reason};
use atoll_proxy::http::datagrams::{DATAGRAM_BYTES_MAX, Datagrams, frame};
use atoll_proxy::net::activity::Activity;
use atoll_proxy::net::udp_options::allow_fragmentation;
use atoll_proxy::net::workers::spawn_task;
use atoll_proxy::{Body, BodyError};
use bytes::Bytes;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

/// Most flows of one port.
const FLOWS_MAX: usize = 10_000;
/// Datagrams of one flow that wait for the tunnel. Further ones are dropped.
const WAITING_MAX: usize = 64;
/// Bytes of all of a port's flows that wait for tunnels.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// Datagrams that are received at a time.
const BATCH: usize = 16;
/// How long a flow may be silent once the edge is to stop: long enough for an answer that is under way.
const LAST_ANSWER: Duration = Duration::from_secs(1);

/// How long the instances have after room was made, until they are taken to be full again.
const ROOM_WAIT: Duration = Duration::from_millis(100);

/// A client, and the address that it has sent to.
type Flow = (SocketAddr, Option<IpAddr>);

/// A datagram that waits for the tunnel.
struct Waiting {
    datagram: Bytes,
    bytes: usize,
    /// The bytes of all that wait.
    all: Rc<Cell<usize>>,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.all.set(self.all.get() - self.bytes);
    }
}

/// The way into a flow.
#[derive(Clone)]
struct FlowSender {
    datagrams: mpsc::Sender<Waiting>,
    activity: Activity,
    /// Ends the flow to make room for others.
    end: CancellationToken,
}

/// A UDP port on one of the edge's addresses.
struct Port {
    number: u16,
    socket: UdpSocket,
    state: UdpSocketState,
    flows: RefCell<HashMap<Flow, FlowSender>>,
    waiting: Rc<Cell<usize>>,
    /// When room was made last.
    made_room: Cell<Option<Instant>>,
    running: TaskTracker,
}

/// Serves a port until it is closed, or the drain starts. `running` counts its flows.
pub(crate) async fn serve_port(
    worker: Rc<Worker>,
    number: u16,
    socket: std::net::UdpSocket,
    closed: CancellationToken,
    running: TaskTracker,
) {
    let port = match Port::new(number, socket, running) {
        Ok(port) => Rc::new(port),
        Err(error) => return warn!(port = number, %error, "a UDP port can't be served"),
    };
    let drain = worker.shared.drain.clone();
    tokio::select! {
        error = port.receive(&worker) => warn!(port = number, %error, "a UDP port has failed"),
        () = closed.cancelled() => {}
        () = drain.draining() => return,
    }
    // Its flows share the socket, which could not be bound again while one of them lasts.
    port.flows.take().values().for_each(|flow| flow.end.cancel());
}

impl Port {
    fn new(number: u16, socket: std::net::UdpSocket, running: TaskTracker) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        allow_fragmentation(&socket)?;
        let socket = UdpSocket::from_std(socket)?;
        let (flows, waiting, made_room) = (RefCell::default(), Rc::default(), Cell::default());
        Ok(Self { number, socket, state, flows, waiting, made_room, running })
    }

    async fn receive(self: &Rc<Self>, worker: &Rc<Worker>) -> io::Error {
        let mut buffers = vec![vec![0; DATAGRAM_BYTES_MAX]; BATCH];
        let mut metas = [RecvMeta::default(); BATCH];
        loop {
            let received = self.socket.async_io(Interest::READABLE, || {
                let mut slices: Vec<IoSliceMut<'_>> =
                    buffers.iter_mut().map(|buffer| IoSliceMut::new(buffer)).collect();
                self.state.recv((&self.socket).into(), &mut slices, &mut metas)
            });
            let count = match received.await {
                Ok(count) => count,
                // An earlier answer came back, because its client is gone.
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => continue,
                Err(error) => return error,
            };
            for (meta, buffer) in metas.iter().zip(&buffers).take(count) {
                let flow = (meta.addr, meta.dst_ip);
                if meta.len == 0 {
                    self.take(worker, flow, frame(&[]));
                }
                // The kernel can put datagrams of one client together, all as long as the first.
                for datagram in buffer[..meta.len].chunks(meta.stride.max(1)) {
                    self.take(worker, flow, frame(datagram));
                }
            }
        }
    }

    /// Adds a datagram to its flow, or begins one.
    fn take(self: &Rc<Self>, worker: &Rc<Worker>, flow: Flow, datagram: Bytes) {
        let bytes = datagram.len();
        if self.waiting.get() + bytes > WAITING_BYTES_MAX {
            worker.shared.observe.flows.datagrams_dropped.inc();
            return;
        }
        self.waiting.set(self.waiting.get() + bytes);
        let datagram = Waiting { datagram, bytes, all: Rc::clone(&self.waiting) };
        let known = self.flows.borrow().get(&flow).cloned();
        let Some(known) = known else { return self.begin(worker, flow, datagram) };
        match known.datagrams.try_send(datagram) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => {
                worker.shared.observe.flows.datagrams_dropped.inc();
            }
            // The flow has just ended.
            Err(mpsc::error::TrySendError::Closed(datagram)) => self.begin(worker, flow, datagram),
        }
    }

    fn begin(self: &Rc<Self>, worker: &Rc<Worker>, flow: Flow, datagram: Waiting) {
        let Some(rule) = worker.shared.views.load().ports.udp.get(&self.number).cloned() else { return };
        // The socket may be for all addresses, and the port only for some.
        if !flow.1.is_none_or(|asked| rule.is_for(&worker.shared.site.labels, asked)) {
            return;
        }
        if self.flows.borrow().len() >= FLOWS_MAX {
            self.make_room(worker);
        }
        let (sender, datagrams) = mpsc::channel(WAITING_MAX);
        // There is room for the first one.
        let _sent = sender.try_send(datagram);
        let entrance =
            FlowSender { datagrams: sender, activity: Activity::begin(), end: CancellationToken::new() };
        self.flows.borrow_mut().insert(flow, entrance.clone());
        let (port, follower, token) = (Rc::clone(self), Rc::clone(worker), self.running.token());
        spawn_task("udp flow", &worker.shared.metrics, async move {
            tokio::select! {
                () = port.carry(&follower, &rule, flow, &entrance.activity, datagrams) => {}
                () = entrance.end.cancelled() => {}
            }
            // Another flow of the same client may have begun meanwhile.
            let mut flows = port.flows.borrow_mut();
            if flows.get(&flow).is_some_and(|current| current.datagrams.same_channel(&entrance.datagrams)) {
                flows.remove(&flow);
            }
            drop(token);
        });
    }

    /// Ends the eighth of the flows that has been silent for longest. Clients that come once would otherwise keep
    /// others out until their flows are idle.
    fn make_room(&self, worker: &Worker) {
        self.made_room.set(Some(Instant::now()));
        let mut flows = self.flows.borrow_mut();
        let mut by_age: Vec<_> = flows.iter().map(|(flow, known)| (known.activity.last(), *flow)).collect();
        let count = by_age.len().div_ceil(8);
        if count < by_age.len() {
            by_age.select_nth_unstable_by_key(count, |(last, _)| *last);
        }
        for (_, flow) in &by_age[..count] {
            if let Some(old) = flows.remove(flow) {
                old.end.cancel();
                worker.shared.observe.flows.ended_early.inc();
            }
        }
    }

    async fn carry(
        &self,
        worker: &Rc<Worker>,
        rule: &Rule,
        flow: Flow,
        activity: &Activity,
        mut datagrams: mpsc::Receiver<Waiting>,
    ) {
        let shared = &worker.shared;
        let Some((cluster, held)) = admit(worker, rule, flow.0.ip()) else {
            shared.observe.flows.refused.inc();
            return;
        };
        let idle_ms = rule.listener.idle_ms.unwrap_or(Listener::FLOW_IDLE_DEFAULT_MS);
        let noted = activity.clone();
        let up = futures_util::stream::poll_fn(move |context| {
            datagrams.poll_recv(context).map(|datagram| {
                noted.note();
                datagram.map(|waiting| Ok::<_, BodyError>(Frame::data(waiting.datagram.clone())))
            })
        });
        let up = Body::boxed(StreamBody::new(up)).holding(Rc::clone(&held));
        let mut down = match open(worker, rule, &cluster, flow.0.ip(), up, idle_ms).await {
            Ok(down) => down,
            Err(reason) => {
                let may_help = self.made_room.get().is_none_or(|made| made.elapsed() > ROOM_WAIT);
                if reason == Reason::InstanceFull && may_help {
                    // For the client's next datagram.
                    self.make_room(worker);
                }
                return;
            }
        };
        let answers = async {
            let mut arrived = Datagrams::default();
            while let Some(Ok(frame)) = down.frame().await {
                let Ok(data) = frame.into_data() else { continue };
                arrived.push(&data);
                while let Some(datagram) = arrived.next_whole() {
                    activity.note();
                    if let Err(error) = self.send(flow, &datagram).await {
                        shared.observe.flows.datagrams_dropped.inc();
                        debug!(client = %flow.0, %error, "a datagram could not be sent");
                    }
                }
            }
        };
        let last_answer = async {
            shared.drain.draining().await;
            activity.silent(LAST_ANSWER).await;
        };
        tokio::select! {
            () = answers => {}
            () = activity.silent(Duration::from_millis(idle_ms)) => {}
            () = last_answer => {}
            () = shared.drain.forced() => {}
        }
        drop(held);
    }

    /// Answers a client, from the address that it has asked.
    async fn send(&self, (client, own): Flow, datagram: &[u8]) -> io::Result<()> {
        let transmit =
            Transmit { destination: client, ecn: None, contents: datagram, segment_size: None, src_ip: own };
        self.socket
            .async_io(Interest::WRITABLE, || self.state.try_send((&self.socket).into(), &transmit))
            .await
    }
}
