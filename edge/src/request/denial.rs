//! Ends WebSockets and other byte streams whose client a list has denied, or whose port has moved, since they began.

use crate::protection::Client;
use crate::state::Worker;
use crate::state::views::Cluster;
use crate::state::views::ports::Rule;
use atoll_model::{Hop, Reason};
use atoll_proxy::{Body, BodyError, Side};
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// One direction of a stream. The lists are read for each piece, so that a silent stream costs nothing.
struct ScreenedStream {
    body: Body,
    worker: Rc<Worker>,
    cluster: Arc<Cluster>,
    client: IpAddr,
    /// Set for a connection or flow of a TCP or UDP port.
    rule: Option<Rule>,
}

/// Fails the body at its first piece after the client was denied, or after the port of `rule` went to another service.
pub(crate) fn until_denied(
    body: Body,
    worker: &Rc<Worker>,
    cluster: &Arc<Cluster>,
    client: IpAddr,
    rule: Option<&Rule>,
) -> Body {
    let (worker, cluster) = (Rc::clone(worker), Arc::clone(cluster));
    Body::boxed(ScreenedStream { body, worker, cluster, client, rule: rule.cloned() })
}

impl HttpBody for ScreenedStream {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        let shared = &this.worker.shared;
        let (snapshot, org) = (shared.views.load(), this.cluster.to.name.org.as_str());
        let client = Client::new(&snapshot.protection, &shared.protections, org, this.client);
        if matches!(frame, Some(Ok(_))) && !snapshot.protection.is_empty() && client.denial().is_some() {
            shared.metrics.failed(Hop::Edge, Reason::AddressDenied);
            let denied = BodyError::new(Side::Client, "the client's address is denied", BodyError::CANCEL);
            return Poll::Ready(Some(Err(denied)));
        }
        // A client's pool would otherwise keep writing to the former database, while new connections reach another.
        if matches!(frame, Some(Ok(_)))
            && this.rule.as_ref().is_some_and(|rule| snapshot.ports.has_moved(rule))
        {
            let moved =
                BodyError::new(Side::Client, "the port has moved to another service", BodyError::CANCEL);
            return Poll::Ready(Some(Err(moved)));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
