//! Reads request bodies before an instance gets the request, where a route or the firewall wants that. A slow
//! upload then keeps no instance busy.

use super::edge_reply;
use super::route::RouteTarget;
use crate::state::{BufferBudget, Worker};
use atoll_model::Reason;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::body::replay::MemoryReservation;
use atoll_proxy::http::upgrade::Upgrade;
use atoll_proxy::{Body, BodyError, BodyFault, Exchange};
use atoll_routing::limit::Tenant;
use bytes::Bytes;
use http::Request;
use http::header::CONTENT_TYPE;
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::BodyExt as _;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Most bytes that a worker reads ahead for one organization; for all it is twice that.
/// Above that, bodies are passed on as they arrive.
const HELD_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// A body of this size is read even then, so that slow uploads keep no form out.
const SMALL_BYTES_MAX: u64 = 16 * 1024;
/// How long the firewall waits for the beginning of a body.
const PEEK_TIME_MAX: Duration = Duration::from_secs(60);
/// The same if it only detects.
const GLANCE_TIME_MAX: Duration = Duration::from_secs(1);

/// What was read of a body, and the rest.
struct BufferedBody {
    read: VecDeque<Frame<Bytes>>,
    /// Bytes in `read`.
    length: u64,
    rest: Body,
}

impl HttpBody for BufferedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        if let Some(frame) = this.read.pop_front() {
            this.length -= length_of(&frame);
            return Poll::Ready(Some(Ok(frame)));
        }
        Pin::new(&mut this.rest).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.read.is_empty() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.size_hint();
        let mut hint = SizeHint::new();
        hint.set_lower(rest.lower().saturating_add(self.length));
        if let Some(upper) = rest.upper() {
            hint.set_upper(upper.saturating_add(self.length));
        }
        hint
    }
}

fn length_of(frame: &Frame<Bytes>) -> u64 {
    frame.data_ref().map_or(0, |data| data.len() as u64)
}

/// The memory that a body holds.
#[derive(Debug)]
pub(super) struct BufferPermit {
    budget: Rc<RefCell<BufferBudget>>,
    org: Tenant,
    bytes: u64,
}

impl BufferPermit {
    pub(super) fn new(budget: &Rc<RefCell<BufferBudget>>, org: &str) -> Self {
        Self { budget: Rc::clone(budget), org: Tenant::named(org), bytes: 0 }
    }
}

impl MemoryReservation for BufferPermit {
    /// An organization may take as much as it leaves to the others.
    fn grow(&mut self, bytes: u64) -> bool {
        let BufferBudget { all, by_org } = &mut *self.budget.borrow_mut();
        let own = by_org.entry(self.org).or_default();
        (self.bytes, *all, *own) = (self.bytes + bytes, *all + bytes, *own + bytes);
        *all + *own <= 2 * HELD_BYTES_MAX || self.bytes <= SMALL_BYTES_MAX
    }
}

impl Drop for BufferPermit {
    fn drop(&mut self) {
        let mut buffered = self.budget.borrow_mut();
        buffered.all -= self.bytes;
        buffered.by_org.entry(self.org).and_modify(|own| *own -= self.bytes);
    }
}

/// Reads the request's body up to the size that its route says.
pub(super) async fn read_ahead(
    worker: &Rc<Worker>,
    routed: &RouteTarget,
    exchange: &mut Exchange,
) -> Result<(), LocalReply> {
    let spec = routed.route_match.as_ref().and_then(|route_match| route_match.route.spec.as_deref());
    let Some(bytes_max) = spec.and_then(|spec| spec.buffer_bytes) else { return Ok(()) };
    // Nothing comes before the instance has switched protocols.
    if exchange.request.extensions().get::<Upgrade>().is_some() || is_rpc_stream(&exchange.request) {
        return Ok(());
    }
    let body = exchange.request.body_mut();
    let size = body.size_hint();
    if body.is_end_stream() || size.lower() > bytes_max {
        return Ok(());
    }
    // Boxed: the future of every forwarded request would have its size.
    if Box::pin(read((worker, routed.host.org()), body, bytes_max, Duration::MAX))
        .await
        .map_err(edge_reply)?
        .1
        == BufferEnd::NoRoom
    {
        worker.shared.observe.routes.buffers_left_out.inc();
    }
    Ok(())
}

/// Whether the client may wait for the instance's messages before it sends more.
pub(super) fn is_rpc_stream(request: &Request<Body>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE).map(|kind| kind.as_bytes()).unwrap_or_default();
    let is_rpc = kind.starts_with(b"application/grpc") || kind.starts_with(b"application/connect+");
    is_rpc && request.body().size_hint().exact().is_none()
}

/// The first bytes of a body.
#[derive(Debug)]
pub(crate) struct BodyPrefix {
    pub(crate) bytes: Bytes,
    pub(crate) is_whole: bool,
}

/// Returns the first bytes of a request's body, which keeps them; `None` if there is no room. The client of a stream may
/// wait for the instance before it sends more, so nothing of it is read.
/// Unless the bytes are `needed`, a slow client does not wait.
pub(crate) async fn peek(
    of: (&Rc<Worker>, &str),
    exchange: &mut Exchange,
    bytes_max: u64,
    needed: bool,
) -> Result<Option<BodyPrefix>, Reason> {
    let request = &mut exchange.request;
    let has_none = request.body().is_end_stream() || request.extensions().get::<Upgrade>().is_some();
    if has_none || bytes_max == 0 || is_rpc_stream(request) {
        return Ok(Some(BodyPrefix { bytes: Bytes::new(), is_whole: has_none }));
    }
    let time_max = if needed { PEEK_TIME_MAX } else { GLANCE_TIME_MAX };
    // One byte more shows whether the body goes on.
    let (mut bytes, stop) = read(of, request.body_mut(), bytes_max + 1, time_max).await?;
    bytes.truncate(bytes_max as usize);
    match stop {
        BufferEnd::NoRoom => Ok(None),
        BufferEnd::Late if needed => Err(Reason::RequestTimeout),
        stop => Ok(Some(BodyPrefix { bytes, is_whole: stop == BufferEnd::Ended })),
    }
}

/// Returns all of a body, which keeps it.
pub(super) async fn whole(of: (&Rc<Worker>, &str), body: &mut Body, bytes_max: u64) -> Result<Bytes, Reason> {
    if body.size_hint().lower() > bytes_max {
        return Err(Reason::BodyTooLarge);
    }
    match read(of, body, bytes_max + 1, PEEK_TIME_MAX).await? {
        (bytes, BufferEnd::Ended) => Ok(bytes),
        (_, BufferEnd::Enough) => Err(Reason::BodyTooLarge),
        (_, BufferEnd::NoRoom) => Err(Reason::EdgeFull),
        (_, BufferEnd::Late) => Err(Reason::RequestTimeout),
    }
}

/// Why no more of a body was read.
#[derive(Debug, PartialEq, Eq)]
enum BufferEnd {
    Ended,
    Enough,
    NoRoom,
    Late,
}

/// Reads the beginning of a body, and puts it back. Room is taken as bytes arrive: a client that only announces a body
/// takes none from others.
async fn read(
    (worker, org): (&Rc<Worker>, &str),
    body: &mut Body,
    bytes_max: u64,
    time_max: Duration,
) -> Result<(Bytes, BufferEnd), Reason> {
    let mut held = BufferPermit::new(&worker.buffered, org);
    let (mut rest, mut data, mut trailers) = (std::mem::take(body), Vec::new(), None);
    let reading = async {
        while held.bytes < bytes_max {
            let Some(frame) = rest.frame().await else { return Ok(BufferEnd::Ended) };
            let frame = frame.map_err(|error| reason_of(error.fault))?;
            let has_room = held.grow(length_of(&frame));
            match frame.into_data() {
                Ok(bytes) => data.extend_from_slice(&bytes),
                Err(other) => trailers = Some(other),
            }
            if !has_room {
                return Ok(BufferEnd::NoRoom);
            }
        }
        Ok::<_, Reason>(BufferEnd::Enough)
    };
    let stop = tokio::time::timeout(time_max, reading).await.unwrap_or(Ok(BufferEnd::Late))?;
    let data = Bytes::from(data.into_boxed_slice());
    let read = (!data.is_empty()).then(|| Frame::data(data.clone())).into_iter().chain(trailers).collect();
    let rest = if stop == BufferEnd::Ended { Body::empty().holding(rest) } else { rest };
    *body = Body::boxed(BufferedBody { read, length: held.bytes, rest }).holding(held);
    Ok((data, stop))
}

/// The reason for a request whose body can't be read to its end.
pub(super) const fn reason_of(fault: BodyFault) -> Reason {
    match fault {
        BodyFault::Malformed => Reason::BadRequest,
        BodyFault::Timeout => Reason::RequestTimeout,
        BodyFault::Broken | BodyFault::TooLarge => Reason::ClientGone,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_of_unknown_length_may_be_a_stream() {
        let is_stream = |kind, body| {
            Request::post("/")
                .header(CONTENT_TYPE, kind)
                .body(body)
                .is_ok_and(|request| is_rpc_stream(&request))
        };
        let open_ended = || Body::empty().after("message");
        assert!(is_stream("application/grpc+proto", open_ended()));
        assert!(
            !is_stream("application/grpc", Body::full("message")) && !is_stream("text/plain", open_ended())
        );
    }
}
