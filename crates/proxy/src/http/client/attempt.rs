//! One attempt to send a request. The head stays with the caller, who may need it for the next one.

use crate::http::body::{Body, ByteCount};
use crate::http::headers::{LAST_RESORT, TRIES, number};
use atoll_routing::retry::Delivery;
use http::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use http::{Method, Request, request};
use http_body::Body as _;

/// Says whether a request can leave a silent peer for another path. Otherwise it waits for that peer.
#[derive(Clone, Copy)]
pub struct Failover<'a>(pub &'a dyn Fn(Delivery) -> bool);

impl Failover<'_> {
    /// For requests whose caller always has another way.
    pub const ALWAYS: Self = Self(&|_| true);
    /// How often a request that waits asks again.
    pub(super) const CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);
}

impl std::fmt::Debug for Failover<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Failover")
    }
}

/// A request as it is sent to one peer.
#[derive(Debug)]
pub struct Attempt<'h> {
    /// The head, in the form of [`Exchange`](crate::http::exchange::Exchange).
    pub head: &'h request::Parts,
    /// The body, from its start.
    pub body: Body,
    /// See [`TRIES`].
    pub tries: Option<u8>,
    /// See [`LAST_RESORT`].
    pub is_last_resort: bool,
    /// Asked if the peer is silent before the response begins.
    pub failover: Failover<'h>,
}

impl<'h> Attempt<'h> {
    /// An attempt that adds nothing to the head.
    #[must_use]
    pub const fn new(head: &'h request::Parts, body: Body) -> Self {
        Self { head, body, tries: None, is_last_resort: false, failover: Failover::ALWAYS }
    }

    /// Counts the body if there is one, so that an upload in progress is not taken for a peer that does not respond.
    pub(super) fn count_upload(&mut self) -> Option<ByteCount> {
        (!self.body.is_end_stream()).then(|| self.body.counted())
    }

    /// The fields of this attempt alone, and the length that the request should state.
    pub(super) fn added_fields(&self) -> [Option<(HeaderName, HeaderValue)>; 3] {
        let is_stated = |length: &u64| {
            (*length > 0 || matches!(self.head.method, Method::POST | Method::PUT | Method::PATCH))
                && !self.head.headers.contains_key(CONTENT_LENGTH)
        };
        [
            self.tries.map(|tries| (TRIES, number(tries.into()))),
            self.is_last_resort.then(|| (LAST_RESORT, number(1))),
            self.body.size_hint().exact().filter(is_stated).map(|length| (CONTENT_LENGTH, number(length))),
        ]
    }

    /// Takes the body, and makes a request of its own with a copy of the head.
    pub(super) fn take_request(&mut self) -> Request<Body> {
        let mut head = self.head.clone();
        for (name, value) in self.added_fields().into_iter().flatten() {
            head.headers.insert(name, value);
        }
        Request::from_parts(head, std::mem::take(&mut self.body))
    }
}
