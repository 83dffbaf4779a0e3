//! Lets the responses of a connection take turns at its send window.
//!
//! quinn wakes all blocked writers when there is room, and the first of them takes it. So writers that have to wait leave
//! their bytes here, and one task writes for all of them, in order.

use crate::metrics::ProxyMetrics;
use crate::net::stall_timer::StallTimer;
use crate::net::workers::spawn_task;
use atoll_http2::Priority;
use atoll_mux::{Demand, StarvationGuard, wait, wake};
use bytes::Bytes;
use foldhash::HashMap;
use quinn::{SendStream, VarInt};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tracing::debug;

/// The responses of one connection.
pub(super) struct Sender {
    streams: RefCell<HashMap<u64, Weak<ResponseStream>>>,
    /// The latest PRIORITY_UPDATE for a stream that was not opened yet.
    early_priority: Cell<Option<(u64, Priority)>>,
    queue: RefCell<Queue>,
    /// Counts turns and arrivals in the queue.
    clock: Cell<u64>,
    /// Bytes that were written so far.
    written: Cell<u64>,
    metrics: ProxyMetrics,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Weak<ResponseStream>>,
    turns: StarvationGuard,
    is_for_oldest: bool,
    /// Whether the task that writes exists.
    is_served: bool,
    task: Option<Waker>,
}

/// The client has stopped the stream, is gone, or has taken nothing for too long.
#[derive(Debug)]
pub(super) struct WriteFailed;

/// The sending half of a request's stream.
pub(super) struct ResponseStream {
    sender: Rc<Sender>,
    id: u64,
    stream: RefCell<SendStream>,
    priority: Cell<Option<Priority>>,
    /// What is left of the frame that is being written.
    unwritten: RefCell<[Bytes; 2]>,
    has_failed: Cell<bool>,
    /// When it last had a turn, or began to wait, by [`Sender::clock`].
    waits_since: Cell<u64>,
    /// Whether it waits for its own window: it could not write although a stream after it could.
    is_shut: Cell<bool>,
    writer: RefCell<Option<Waker>>,
}

impl Sender {
    pub(super) fn new(metrics: &ProxyMetrics) -> Rc<Self> {
        Rc::new(Self {
            streams: RefCell::default(),
            early_priority: Cell::default(),
            queue: RefCell::default(),
            clock: Cell::default(),
            written: Cell::default(),
            metrics: metrics.clone(),
        })
    }

    pub(super) fn open(self: &Rc<Self>, stream: SendStream) -> Rc<ResponseStream> {
        let id = VarInt::from(stream.id()).into_inner();
        let opened = Rc::new(ResponseStream {
            sender: Rc::clone(self),
            id,
            stream: RefCell::new(stream),
            priority: Cell::default(),
            unwritten: RefCell::default(),
            has_failed: Cell::default(),
            waits_since: Cell::default(),
            is_shut: Cell::default(),
            writer: RefCell::default(),
        });
        if let Some((_, priority)) = self.early_priority.get().filter(|(early, _)| *early == id) {
            opened.set_priority(priority);
        }
        self.streams.borrow_mut().insert(id, Rc::downgrade(&opened));
        opened
    }

    /// Applies a PRIORITY_UPDATE frame (RFC 9218, section 7.2).
    pub(super) fn update_priority(&self, id: u64, priority: Priority) {
        let stream = self.streams.borrow().get(&id).and_then(Weak::upgrade);
        match stream {
            Some(stream) => stream.set_priority(priority),
            None => self.early_priority.set(Some((id, priority))),
        }
    }

    fn tick(&self) -> u64 {
        self.clock.replace(self.clock.get() + 1)
    }

    fn enqueue(self: &Rc<Self>, stream: &Rc<ResponseStream>) {
        stream.waits_since.set(self.tick());
        let mut queue = self.queue.borrow_mut();
        queue.waiting.push(Rc::downgrade(stream));
        wake(&mut queue.task);
        if !std::mem::replace(&mut queue.is_served, true) {
            let sender = Rc::clone(self);
            spawn_task("HTTP/3 sender", &self.metrics, poll_fn(move |context| sender.poll_queue(context)));
        }
    }

    /// Writes for the streams that wait. Ready when none does.
    fn poll_queue(&self, context: &mut Context<'_>) -> Poll<()> {
        let queue = &mut *self.queue.borrow_mut();
        let mut streams: Vec<_> = queue.waiting.drain(..).filter_map(|stream| stream.upgrade()).collect();
        streams
            .sort_by_key(|stream| ((!queue.is_for_oldest).then(|| stream.rank()), stream.waits_since.get()));
        let before = self.written.get();
        self.take_turns(&streams, context);
        if self.written.get() != before {
            queue.is_for_oldest = queue.turns.is_for_oldest();
        }
        queue.waiting.extend(streams.iter().filter(|stream| stream.is_waiting()).map(Rc::downgrade));
        queue.is_served = !queue.waiting.is_empty();
        wait(&mut queue.task, context);
        if queue.is_served { Poll::Pending } else { Poll::Ready(()) }
    }

    fn take_turns(&self, streams: &[Rc<ResponseStream>], context: &mut Context<'_>) {
        let mut passed_over = 0;
        for (at, stream) in streams.iter().enumerate() {
            let before = self.written.get();
            let is_over = stream.poll_write(context).is_ready();
            if self.written.get() != before {
                streams[passed_over..at].iter().for_each(|stream| stream.is_shut.set(true));
                passed_over = at + 1;
                stream.waits_since.set(self.tick());
            }
            if is_over {
                wake(&mut stream.writer.borrow_mut());
                // Its task brings the next frame before less urgent streams take the room.
                if streams.get(at + 1).is_some_and(|next| next.rank() != stream.rank()) {
                    return context.waker().wake_by_ref();
                }
            }
        }
    }
}

impl ResponseStream {
    /// Applies the request's `Priority` field, unless an update has overtaken it.
    pub(super) fn set_first_priority(&self, priority: Priority) {
        if self.priority.get().is_none() {
            self.set_priority(priority);
        }
    }

    fn set_priority(&self, priority: Priority) {
        self.priority.set(Some(priority));
        // quinn sends the highest number first, and 0 is that of a stream without a priority.
        let (urgency, order) = self.rank();
        let within = 0xff_ffff - (order / 4).min(0xff_ffff) as i32;
        let level = (i32::from(Priority::UNSTATED.urgency) - i32::from(urgency)) << 24;
        let _ended = self.stream.borrow().set_priority(level + within);
    }

    fn rank(&self) -> (u8, u64) {
        self.priority.get().unwrap_or(Priority::UNSTATED).rank(self.id)
    }

    /// What this stream can send. quinn does not tell the client's credit.
    pub(super) fn demand(&self) -> Demand {
        let queue = self.sender.queue.borrow();
        let mut waiting = queue.waiting.iter().filter_map(Weak::upgrade);
        let is_backlogged = waiting.any(|other| !other.is_shut.get() && other.rank() <= self.rank());
        Demand { is_backlogged, ..Demand::UNLIMITED }
    }

    /// Writes a frame's header and payload. `patience` limits the time in which the client takes nothing of this stream,
    /// without the time in which it takes others that come first. If the future is dropped, the stream must be reset.
    pub(super) async fn write(
        self: &Rc<Self>,
        frame: [Bytes; 2],
        patience: Duration,
    ) -> Result<(), WriteFailed> {
        *self.unwritten.borrow_mut() = frame;
        let (mut is_queued, mut timer, mut turn) = (false, StallTimer::default(), 0);
        poll_fn(|context| {
            if !is_queued {
                let is_alone = self.sender.queue.borrow().waiting.is_empty();
                is_queued = !is_alone || self.poll_write(context).is_pending();
                if is_queued {
                    self.sender.enqueue(self);
                }
            }
            if !self.is_waiting() {
                return Poll::Ready(if self.has_failed.get() { Err(WriteFailed) } else { Ok(()) });
            }
            wait(&mut self.writer.borrow_mut(), context);
            if std::mem::replace(&mut turn, self.waits_since.get()) != turn {
                timer.reset();
            }
            let progress = if self.is_shut.get() { 0 } else { self.sender.written.get() };
            ready!(timer.poll(patience, progress, context));
            debug!("an HTTP/3 client has read nothing for too long");
            Poll::Ready(Err(WriteFailed))
        })
        .await
    }

    fn is_waiting(&self) -> bool {
        !self.has_failed.get() && self.unwritten.borrow().iter().any(|part| !part.is_empty())
    }

    /// Ready when the frame is written, or never will be.
    fn poll_write(&self, context: &mut Context<'_>) -> Poll<()> {
        while self.is_waiting() {
            let (mut stream, mut unwritten) = (self.stream.borrow_mut(), self.unwritten.borrow_mut());
            match ready!(pin!(stream.write_chunks(&mut *unwritten)).poll(context)) {
                Ok(written) => {
                    self.sender.written.update(|bytes| bytes + written.bytes as u64);
                    self.is_shut.set(false);
                }
                Err(_gone) => self.has_failed.set(true),
            }
        }
        Poll::Ready(())
    }

    /// Ends the response.
    pub(super) fn finish(&self) -> Result<(), WriteFailed> {
        self.stream.borrow_mut().finish().map_err(|_reset| WriteFailed)
    }

    /// Ends the stream early.
    pub(super) fn reset(&self, code: u32) {
        self.has_failed.set(true);
        let _ended = self.stream.borrow_mut().reset(VarInt::from_u32(code));
        wake(&mut self.sender.queue.borrow_mut().task);
    }
}

impl Drop for ResponseStream {
    fn drop(&mut self) {
        self.sender.streams.borrow_mut().remove(&self.id);
    }
}
