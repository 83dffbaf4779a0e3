//! Resets open connections: those of a caller that the policy no longer allows, since a pool would keep its access for
//! good, and UDP flows that would hold up a drain, or whose program is gone.

use atoll_model::ClusterName;
use atoll_proxy::{Body, BodyError, Side};
use atoll_routing::authorize::{AuthorizationPolicy, Caller, Operation, authorize};
use atoll_routing::path::normalize;
use bytes::Bytes;
use http::Method;
use http_body::{Body as HttpBody, Frame};
use slab::Slab;
use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Byte streams, UDP flows and upgraded connections. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct OpenConnections(Rc<RefCell<Slab<Connection>>>);

#[derive(Debug)]
struct Connection {
    scope: GrantScope,
    is_revoked: bool,
    reader: Waker,
}

/// What a connection's grant depends on.
#[derive(Debug)]
pub(super) enum GrantScope {
    /// The policy, which allows another service's call.
    Caller {
        caller: ClusterName,
        /// The method and path of the request that was upgraded.
        request: Option<(Method, String)>,
        ends_at_drain: bool,
    },
    /// The program that runs now. Unlike a TCP connection, a flow does not notice its end.
    Program,
}

/// A connection's entry, until it is dropped.
pub(super) struct Grant {
    connections: OpenConnections,
    key: usize,
}

impl OpenConnections {
    pub(super) fn register(&self, scope: GrantScope) -> Grant {
        let connection = Connection { scope, is_revoked: false, reader: Waker::noop().clone() };
        Grant { connections: self.clone(), key: self.0.borrow_mut().insert(connection) }
    }

    /// Revokes those that `policy` refuses, and returns their number.
    pub(super) fn enforce(&self, policy: &AuthorizationPolicy) -> u64 {
        self.revoke(|connection| !connection.is_allowed_by(policy))
    }

    /// Revokes those for which a drain does not wait.
    pub(super) fn drain(&self) {
        self.revoke(|connection| matches!(connection.scope, GrantScope::Caller { ends_at_drain: true, .. }));
    }

    /// Revokes the flows to a program that has ended. The client's next datagram begins another one.
    pub(super) fn end_flows(&self) {
        self.revoke(|connection| matches!(connection.scope, GrantScope::Program));
    }

    fn revoke(&self, is_selected: impl Fn(&Connection) -> bool) -> u64 {
        let mut count = 0;
        for (_, connection) in self.0.borrow_mut().iter_mut() {
            if !connection.is_revoked && is_selected(connection) {
                connection.is_revoked = true;
                connection.reader.wake_by_ref();
                count += 1;
            }
        }
        count
    }
}

impl Connection {
    fn is_allowed_by(&self, policy: &AuthorizationPolicy) -> bool {
        let GrantScope::Caller { caller, request, .. } = &self.scope else { return true };
        let path = request.as_ref().and_then(|(_, path)| normalize(path).ok());
        let operation = request.as_ref().map_or(Operation::Bytes, |(method, _)| Operation::Http {
            method: method.as_str(),
            path: path.as_ref(),
        });
        authorize(Some(policy), Caller::Service(caller), operation).is_ok()
    }
}

impl Grant {
    /// Fails a response's body when the grant is revoked, which resets both directions.
    pub(super) fn guard(self, body: Body) -> Body {
        Body::boxed(RevocableBody { grant: self, body })
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.connections.0.borrow_mut().remove(self.key);
    }
}

struct RevocableBody {
    grant: Grant,
    body: Body,
}

impl HttpBody for RevocableBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self { grant, body } = self.get_mut();
        let mut connections = grant.connections.0.borrow_mut();
        let connection = &mut connections[grant.key];
        if connection.is_revoked {
            let error =
                BodyError::new(Side::Local, "the sidecar has ended the connection", BodyError::CANCEL);
            return Poll::Ready(Some(Err(error)));
        }
        connection.reader.clone_from(context.waker());
        drop(connections);
        Pin::new(body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
