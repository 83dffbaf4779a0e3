//! One end of a connection: it takes frames apart, keeps both ends' limits, and says what to send.

pub(crate) mod stream;

use crate::code;
use crate::connection::stream::{Fault, Inner, Stream};
use crate::frame::{DATA_BYTES_MAX, HEADER_BYTES, Header, PAYLOAD_BYTES_MAX, StreamId, kind};
use crate::head::{AddedFields, Writer, read_request};
use crate::outbox::Outbox;
use crate::send_queue::SendQueue;
use crate::settings::Settings;
use crate::wakes::WakeTracker;
use crate::window::WindowBudget;
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, request};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::io::IoSlice;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

/// Which end of a connection this is. Only clients open streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Sends requests.
    Client,
    /// Answers them.
    Server,
}

/// How a peer broke the protocol. The connection can't go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct ProtocolViolation {
    /// One of [`code`].
    pub code: u32,
    /// What the peer has done.
    pub what: &'static str,
}

impl ProtocolViolation {
    pub(crate) const TOO_MUCH: Self =
        violation(code::FLOW_CONTROL_ERROR, "a peer has sent or allowed more content than there may be");
}

const fn violation(code: u32, what: &'static str) -> ProtocolViolation {
    ProtocolViolation { code, what }
}

/// Why a request was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The peer takes no more streams at a time.
    #[error("the connection has its most streams")]
    Full,
    /// The connection takes no new streams.
    #[error("the connection is closing")]
    GoingAway,
    /// The peer takes no head of that length.
    #[error("the request's head is larger than the peer takes")]
    HeadTooLarge,
}

/// A request that has arrived.
#[derive(Debug)]
pub struct IncomingRequest {
    /// Its head.
    pub head: request::Parts,
    /// Its body, and the way back.
    pub stream: Stream,
}

/// One end of a connection. Clones share it. Whoever drives the connection calls [`Self::receive`] with what has
/// arrived, and writes what [`Self::write`] has. What others do meanwhile wakes that task.
#[derive(Clone)]
pub struct Connection(Rc<Shared>);

pub(crate) struct Shared {
    core: RefCell<Core>,
    pub(crate) role: Role,
    /// Whether only the fields for hops are read.
    pub(crate) passes_fields: bool,
    /// How much windows may still grow, all in all.
    pub(crate) spare_window: WindowBudget,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let core = self.0.core.borrow();
        f.debug_struct("Connection").field("role", &self.0.role).field("streams", &core.live).finish()
    }
}

pub(crate) struct Core {
    own: Settings,
    /// `None` until the peer has sent its own.
    peer: Option<Settings>,
    places: Vec<StreamSlot>,
    /// Places that a client can use again.
    free: Vec<u16>,
    /// Streams whose messages have not both ended.
    live: usize,
    input: Input,
    pub(crate) out: Outbox,
    writer: Writer,
    head: BytesMut,
    requests: VecDeque<(Rc<Inner>, Bytes)>,
    /// Streams that wait for room in `out`.
    senders: SendQueue<Inner>,
    /// Whether this end has said that there will be no new streams.
    said_last: bool,
    /// Whether the peer has.
    heard_last: bool,
    pings: Pings,
    is_over: bool,
    wakes: WakeTracker,
}

#[derive(Debug, Default)]
struct StreamSlot {
    uses: u16,
    /// Whether a stream has it. Its user may be gone already.
    is_taken: bool,
    stream: Weak<Inner>,
}

#[derive(Debug, Default)]
struct Pings {
    sent: u64,
    answered: u64,
    /// The peer's last ping, while much waits to be written.
    unanswered: Option<[u8; 8]>,
}

/// The frame that is being received.
#[derive(Debug, Default)]
struct Input {
    /// Its start, if it has come in part; of a frame of content only the header.
    partial: Vec<u8>,
    /// A frame of content, and as much of it as has come. It is handed on whole: otherwise each hop would cut the frames
    /// of a download into more and shorter ones.
    data: Option<(Header, Vec<u8>)>,
}

impl Connection {
    /// Begins a connection, and tells the peer `settings`. If `passes_fields`, messages have a [`crate::PassedFields`]
    /// in place of the fields that hops don't decide by.
    #[must_use]
    pub fn new(role: Role, settings: Settings, passes_fields: bool) -> Self {
        let mut core = Core {
            own: settings,
            peer: None,
            places: Vec::new(),
            free: Vec::new(),
            live: 0,
            input: Input::default(),
            out: Outbox::default(),
            writer: Writer::default(),
            head: BytesMut::new(),
            requests: VecDeque::new(),
            senders: SendQueue::default(),
            said_last: false,
            heard_last: false,
            pings: Pings::default(),
            is_over: false,
            wakes: WakeTracker::default(),
        };
        core.frame(kind::SETTINGS, StreamId::default(), &settings.write());
        Self(Rc::new(Shared {
            core: RefCell::new(core),
            role,
            passes_fields,
            spare_window: WindowBudget::default(),
        }))
    }

    /// Lets the windows of streams grow by so many bytes, all in all. They do where the peer waits for our reader's
    /// credit although the reader waits for the peer: on a high-latency link.
    #[must_use]
    pub fn with_spare_window(self, bytes: u32) -> Self {
        self.0.spare_window.set(bytes);
        self
    }

    /// The bytes of [`Self::with_spare_window`] that no stream has borrowed.
    #[inline]
    #[must_use]
    pub fn spare_window_left(&self) -> u32 {
        self.0.spare_window.left()
    }

    /// Takes what has arrived.
    ///
    /// # Errors
    /// When the peer has broken the protocol. [`Self::end`] must follow.
    pub fn receive(&self, input: &[u8]) -> Result<(), ProtocolViolation> {
        self.0.with(|core| core.receive(&self.0, input))
    }

    /// The next request that has arrived.
    #[must_use]
    pub fn next_request(&self) -> Option<IncomingRequest> {
        loop {
            let (inner, head) = self.0.core.borrow_mut().requests.pop_front()?;
            let stream = Stream::new(inner);
            match read_request(head, self.0.passes_fields) {
                Ok(head) => return Some(IncomingRequest { head, stream }),
                // Dropping the stream would say that nobody wants it.
                Err(_malformed) => stream.reset(code::PROTOCOL_ERROR),
            }
        }
    }

    /// Sends a request.
    ///
    /// # Errors
    /// Why it was not sent.
    pub fn open(&self, head: &request::Parts, ends: bool) -> Result<Stream, OpenError> {
        self.open_with(head, &[], ends)
    }

    /// Like [`Self::open`], with more fields than the head has.
    ///
    /// # Errors
    /// Why it was not sent.
    pub fn open_with(
        &self,
        head: &request::Parts,
        added: AddedFields<'_>,
        ends: bool,
    ) -> Result<Stream, OpenError> {
        let inner = self.0.with(|core| core.open(&self.0, head, added, ends))?;
        Ok(Stream::new(inner))
    }

    /// Whether the peer has told its settings. Requests can be sent then.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.core.borrow().peer.is_some()
    }

    /// Most streams that the peer takes at a time.
    #[must_use]
    pub fn streams_max(&self) -> usize {
        self.0.core.borrow().peer.unwrap_or_default().streams_max.into()
    }

    /// Number of streams whose messages have not both ended.
    #[must_use]
    pub fn streams(&self) -> usize {
        self.0.core.borrow().live
    }

    /// Begins a turn of the task that drives the connection: until [`Self::end_turn`], it need not be woken.
    pub fn begin_turn(&self, context: &Context<'_>) {
        self.0.core.borrow_mut().wakes.begin_turn(context);
    }

    /// Ends the turn. Whoever has something to send from now on wakes the driver.
    pub fn end_turn(&self) {
        let mut core = self.0.core.borrow_mut();
        core.wakes.end_turn();
        core.out.rest();
    }

    /// Writes what waits, by means of `write`, which returns how much it has taken. Returns whether all was written.
    ///
    /// # Errors
    /// That of `write`.
    pub fn write<E>(
        &self,
        mut write: impl FnMut(&[IoSlice<'_>]) -> Poll<Result<usize, E>>,
    ) -> Result<bool, E> {
        self.0.with(|core| {
            let mut is_all = core.out.write(&mut write)?;
            if is_all && let Some(number) = core.pings.unanswered.take() {
                core.frame(kind::PONG, StreamId::default(), &number);
                is_all = core.out.write(write)?;
            }
            core.senders.admit(core.out.room(), Inner::admit);
            Ok(is_all)
        })
    }

    /// Says that no new streams will be opened, or taken. Streams that the peer has opened by then are still served.
    pub fn go_away(&self) {
        self.0.with(|core| core.say_last(code::NO_ERROR));
    }

    /// Whether the peer opens, or takes, no new streams.
    #[must_use]
    pub fn is_going_away(&self) -> bool {
        let core = self.0.core.borrow();
        core.heard_last || core.is_over
    }

    /// Whether nothing more will happen on this connection: there are no streams, and there will be none.
    #[must_use]
    pub fn is_done(&self) -> bool {
        let core = self.0.core.borrow();
        let is_last = match self.0.role {
            Role::Client => core.said_last || core.heard_last,
            Role::Server => core.heard_last,
        };
        core.is_over || (is_last && core.live == 0 && core.requests.is_empty())
    }

    /// Asks the peer for a sign of life.
    pub fn ping(&self) {
        self.0.with(|core| {
            core.pings.sent += 1;
            let number = core.pings.sent.to_be_bytes();
            core.frame(kind::PING, StreamId::default(), &number);
        });
    }

    /// Whether the peer has answered the last ping.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        let core = self.0.core.borrow();
        core.pings.answered == core.pings.sent
    }

    /// Ends the connection: all streams fail. If the peer has broken the protocol, it is told so.
    pub fn end(&self, violation: Option<ProtocolViolation>) {
        let (streams, requests) = self.0.with(|core| {
            if let Some(ProtocolViolation { code, .. }) = violation {
                core.said_last = false;
                core.say_last(code);
            }
            core.is_over = true;
            core.live = 0;
            core.input = Input::default();
            let places = std::mem::take(&mut core.places);
            let streams: Vec<_> = places.into_iter().filter_map(|place| place.stream.upgrade()).collect();
            (streams, std::mem::take(&mut core.requests))
        });
        for stream in &streams {
            stream.fail(Fault::Lost);
        }
        // Not before they know that they have failed.
        drop(requests);
    }
}

impl Shared {
    /// Runs `change`, and then wakes the driver if there is something to send.
    #[inline]
    pub(crate) fn with<R>(&self, change: impl FnOnce(&mut Core) -> R) -> R {
        let mut core = self.core.borrow_mut();
        let result = change(&mut core);
        if !core.out.is_empty() {
            core.wakes.wake_driver();
        }
        result
    }
}

impl Core {
    pub(crate) fn frame(&mut self, kind: u8, stream: StreamId, payload: &[u8]) {
        self.out.push(&Header { kind, ends: false, length: payload.len(), stream }.write());
        self.out.push(payload);
    }

    /// Sends a frame that `write` fills. Nothing is sent if it is longer than the peer takes.
    fn head(
        &mut self,
        kind: u8,
        ends: bool,
        stream: StreamId,
        write: impl FnOnce(&mut Writer, &mut BytesMut),
    ) -> bool {
        self.head.clear();
        write(&mut self.writer, &mut self.head);
        let most = self.peer.unwrap_or_default().head_bytes_max as usize;
        if self.head.len() > most.min(PAYLOAD_BYTES_MAX) {
            return false;
        }
        self.out.push(&Header { kind, ends, length: self.head.len(), stream }.write());
        self.out.push(&self.head);
        true
    }

    pub(crate) fn send_response<B>(
        &mut self,
        kind: u8,
        ends: bool,
        stream: StreamId,
        head: &http::Response<B>,
    ) -> bool {
        self.head(kind, ends, stream, |writer, out| writer.response(out, head))
    }

    pub(crate) fn send_trailers(&mut self, stream: StreamId, trailers: &HeaderMap) -> bool {
        self.head(kind::TRAILERS, true, stream, |writer, out| writer.fields(out, trailers, None))
    }

    /// Sends content in frames that fill a TLS record.
    pub(crate) fn send_data(&mut self, stream: StreamId, mut data: Bytes, ends: bool) {
        loop {
            let part = data.split_to(data.len().min(DATA_BYTES_MAX));
            let ends = ends && data.is_empty();
            self.out.push(&Header { kind: kind::DATA, ends, length: part.len(), stream }.write());
            self.out.push_data(part);
            if data.is_empty() {
                return;
            }
        }
    }

    fn open(
        &mut self,
        shared: &Rc<Shared>,
        head: &request::Parts,
        added: AddedFields<'_>,
        ends: bool,
    ) -> Result<Rc<Inner>, OpenError> {
        let settings = self.peer.filter(|_| !(self.is_over || self.said_last || self.heard_last));
        let settings = settings.ok_or(OpenError::GoingAway)?;
        let place = match self.free.pop() {
            Some(place) => place,
            None => {
                let next = u16::try_from(self.places.len()).ok().filter(|next| *next < settings.streams_max);
                let next = next.ok_or(OpenError::Full)?;
                self.places.push(StreamSlot::default());
                next
            }
        };
        let taken = &mut self.places[usize::from(place)];
        taken.uses = taken.uses.wrapping_add(1);
        let id = StreamId::new(place, taken.uses);
        if !self.head(kind::HEAD, ends, id, |writer, out| writer.request(out, head, added)) {
            self.free.push(place);
            return Err(OpenError::HeadTooLarge);
        }
        let inner = Inner::new(shared, id, self.own.stream_window, settings.stream_window, false, ends);
        let taken = &mut self.places[usize::from(place)];
        (taken.is_taken, taken.stream) = (true, Rc::downgrade(&inner));
        self.live += 1;
        Ok(inner)
    }

    /// Frees the place of a stream whose messages have both ended.
    pub(crate) fn release(&mut self, role: Role, id: StreamId) {
        let Some(place) = self.places.get_mut(usize::from(id.place())) else { return };
        if place.is_taken && place.uses == id.uses() {
            (place.is_taken, place.stream) = (false, Weak::new());
            self.live -= 1;
            if role == Role::Client {
                self.free.push(id.place());
            }
            // The driver may have waited for the last stream.
            if self.live == 0 && (self.said_last || self.heard_last) {
                self.wakes.wake_driver();
            }
        }
    }

    /// The stream that a frame is for; `None` if it has ended here, and the peer did not know that yet.
    fn stream(&self, id: StreamId) -> Option<Rc<Inner>> {
        let place = self.places.get(usize::from(id.place()))?;
        if place.is_taken && place.uses == id.uses() { place.stream.upgrade() } else { None }
    }

    fn say_last(&mut self, code: u32) {
        if !std::mem::replace(&mut self.said_last, true) {
            self.frame(kind::GO_AWAY, StreamId::default(), &code.to_be_bytes());
        }
    }

    /// Whether a stream may add content to what waits to be written. If not, it is woken when it is its turn.
    pub(crate) fn has_room(&mut self, stream: &Rc<Inner>, wanted: usize, has_turn: bool) -> bool {
        if has_turn || (self.senders.is_empty() && self.out.room() > 0) {
            return true;
        }
        self.senders.wait(stream, wanted, false);
        self.wakes.wake_driver();
        false
    }

    fn receive(&mut self, shared: &Rc<Shared>, mut input: &[u8]) -> Result<(), ProtocolViolation> {
        loop {
            if let Some((header, mut data)) = self.input.data.take() {
                let part;
                (part, input) = input.split_at(input.len().min(header.length - data.len()));
                data.extend_from_slice(part);
                if data.len() < header.length {
                    self.input.data = Some((header, data));
                    return Ok(());
                }
                if let Some(stream) = self.stream(header.stream) {
                    stream.receive_data(self, data.into(), header.ends)?;
                }
            }
            if !self.input.partial.is_empty() {
                input = self.complete(input);
                let partial = std::mem::take(&mut self.input.partial);
                if self.take(shared, &partial)? < partial.len() {
                    self.input.partial = partial;
                    return Ok(());
                }
                continue;
            }
            let taken = self.take(shared, input)?;
            input = &input[taken..];
            if self.input.data.is_none() {
                self.input.partial.extend_from_slice(input);
                return Ok(());
            }
        }
    }

    /// Adds to a frame that has come in part what it lacks, and returns the rest.
    fn complete<'i>(&mut self, mut input: &'i [u8]) -> &'i [u8] {
        let partial = &mut self.input.partial;
        let mut add = |partial: &mut Vec<u8>, until: usize| {
            let more = until.saturating_sub(partial.len()).min(input.len());
            partial.extend_from_slice(&input[..more]);
            input = &input[more..];
        };
        add(partial, HEADER_BYTES);
        if let Some(header) = partial.first_chunk().copied().map(Header::read)
            && header.kind != kind::DATA
        {
            add(partial, HEADER_BYTES + header.length);
        }
        input
    }

    /// Takes whole frames from the start of `input`, and the header of one with content. Returns how much it has taken.
    fn take(&mut self, shared: &Rc<Shared>, input: &[u8]) -> Result<usize, ProtocolViolation> {
        let mut taken = 0;
        while let Some(header) = input[taken..].first_chunk().copied().map(Header::read) {
            let start = taken + HEADER_BYTES;
            if (header.kind == kind::SETTINGS) != self.peer.is_none() {
                return Err(violation(
                    code::PROTOCOL_ERROR,
                    "a connection must begin with settings, and has them once",
                ));
            }
            if header.kind == kind::DATA {
                if header.length > DATA_BYTES_MAX {
                    return Err(violation(code::FRAME_SIZE_ERROR, "a frame of content is too long"));
                }
                self.input.data = Some((header, Vec::with_capacity(header.length)));
                return Ok(start);
            }
            if header.length > self.longest(header.kind) {
                return Err(violation(code::FRAME_SIZE_ERROR, "a frame is too long for its kind"));
            }
            let Some(payload) = input.get(start..start + header.length) else { break };
            self.control(shared, header, payload)?;
            taken = start + header.length;
        }
        Ok(taken)
    }

    fn longest(&self, kind: u8) -> usize {
        match kind {
            kind::HEAD | kind::INTERIM | kind::TRAILERS => self.own.head_bytes_max as usize,
            // What a later version adds is short, too.
            _ => 1024,
        }
    }

    fn control(
        &mut self,
        shared: &Rc<Shared>,
        header: Header,
        payload: &[u8],
    ) -> Result<(), ProtocolViolation> {
        let Header { kind, ends, stream: id, .. } = header;
        let number = || {
            let number = payload.first_chunk().copied().map(u32::from_be_bytes);
            number.ok_or(violation(code::FRAME_SIZE_ERROR, "a frame is too short for its kind"))
        };
        match kind {
            kind::HEAD if shared.role == Role::Server => self.request(shared, id, ends, payload)?,
            kind::HEAD | kind::INTERIM => {
                if let Some(stream) = self.stream(id) {
                    stream.receive_head(self, Bytes::copy_from_slice(payload), kind == kind::INTERIM, ends);
                }
            }
            kind::TRAILERS => {
                if let Some(stream) = self.stream(id) {
                    stream.receive_trailers(self, Bytes::copy_from_slice(payload));
                }
            }
            kind::CREDIT => {
                let more = number()?;
                if let Some(stream) = self.stream(id) {
                    stream.receive_credit(more)?;
                }
            }
            kind::BLOCKED => {
                if let Some(stream) = self.stream(id) {
                    stream.receive_blocked(self);
                }
            }
            kind::RESET => {
                let code = number()?;
                if let Some(stream) = self.stream(id) {
                    stream.fail(Fault::Reset(code));
                }
                self.release(shared.role, id);
            }
            kind::PING => {
                let number = payload.first_chunk().copied().unwrap_or_default();
                // A peer that asks without reading gets one answer.
                match self.out.room() > 0 {
                    true => self.frame(kind::PONG, StreamId::default(), &number),
                    false => self.pings.unanswered = Some(number),
                }
            }
            kind::PONG => {
                let number = payload.first_chunk().copied().map(u64::from_be_bytes);
                self.pings.answered = number.unwrap_or(0).min(self.pings.sent);
            }
            kind::GO_AWAY => {
                if number()? != code::NO_ERROR {
                    return Err(violation(code::NO_ERROR, "the peer has ended the connection for an error"));
                }
                self.heard_last = true;
                if shared.role == Role::Client {
                    // The server waits for this: no request is on its way then.
                    self.say_last(code::NO_ERROR);
                }
            }
            kind::SETTINGS => {
                self.peer = Some(Settings::read(payload));
            }
            // Of a later version.
            _ => {}
        }
        Ok(())
    }

    fn request(
        &mut self,
        shared: &Rc<Shared>,
        id: StreamId,
        ends: bool,
        head: &[u8],
    ) -> Result<(), ProtocolViolation> {
        let place = usize::from(id.place());
        if place >= usize::from(self.own.streams_max) {
            return Err(violation(code::PROTOCOL_ERROR, "a request has a place beyond the last one"));
        }
        if place >= self.places.len() {
            self.places.resize_with(place + 1, StreamSlot::default);
        }
        if self.places[place].is_taken {
            return Err(violation(code::PROTOCOL_ERROR, "a request has the place of another one"));
        }
        let window = self.peer.unwrap_or_default().stream_window;
        let inner = Inner::new(shared, id, self.own.stream_window, window, ends, false);
        self.places[place] = StreamSlot { uses: id.uses(), is_taken: true, stream: Rc::downgrade(&inner) };
        self.live += 1;
        self.requests.push_back((inner, Bytes::copy_from_slice(head)));
        Ok(())
    }
}
