//! Closes a PostgreSQL or Redis connection between two transactions when its hop's drain nears the deadline.
//!
//! A reset at the deadline would leave the client in doubt whether its last commit has happened.

use crate::forward::request::ClusterRules;
use crate::http::body::Body;
use crate::http::body_error::BodyError;
use crate::http::headers;
use atoll_process::Drain;
use atoll_protocols::database::{Observer, Sender};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use http::Request;
use http_body::{Body as HttpBody, Frame};
use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

type PolledFrame = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// Follows both directions of one connection. The observer is gone once the connection is closed.
#[derive(Debug, Clone)]
pub struct DatabaseConnection(Rc<RefCell<Option<Observer>>>);

impl DatabaseConnection {
    /// Follows the request's body, if it is a TCP connection to the main port of a database.
    #[inline]
    pub fn follow(request: &mut Request<Body>, rules: &ClusterRules) -> Option<Self> {
        let (protocol, fields) = (rules.app_protocol?, request.headers());
        if fields.get(headers::PROTOCOL)? != "tcp" || fields.contains_key(headers::PORT) {
            return None;
        }
        let connection = Self(Rc::new(RefCell::new(Some(Observer::new(protocol)))));
        let inner = std::mem::take(request.body_mut());
        *request.body_mut() = Body::boxed(Upload { inner, connection: connection.clone() });
        Some(connection)
    }

    /// Returns the database's bytes, which end at the first idle moment after `drain` has announced its deadline.
    #[must_use]
    pub fn download(self, inner: Body, drain: Drain) -> Body {
        let closing = Some(async move { drain.closing().await }.boxed_local());
        Body::boxed(Download { inner, connection: self, closing })
    }

    /// Returns `false` if the connection is closed.
    fn observe(&self, sender: Sender, frame: &Frame<Bytes>) -> bool {
        let mut observer = self.0.borrow_mut();
        if let Some((observer, data)) = observer.as_mut().zip(frame.data_ref()) {
            observer.observe(sender, data, Instant::now(), &mut |_| {});
        }
        observer.is_some()
    }

    /// Returns whether the connection is closed now.
    fn close_if_idle(&self) -> bool {
        let mut observer = self.0.borrow_mut();
        observer.take_if(|observer| observer.is_idle());
        observer.is_none()
    }
}

struct Upload {
    inner: Body,
    connection: DatabaseConnection,
}

impl HttpBody for Upload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> PolledFrame {
        match ready!(Pin::new(&mut self.inner).poll_frame(context)) {
            // A command that crosses the close must not run: its client would get no reply.
            Some(Ok(frame)) if !self.connection.observe(Sender::Client, &frame) => Poll::Ready(None),
            polled => Poll::Ready(polled),
        }
    }
}

struct Download {
    inner: Body,
    connection: DatabaseConnection,
    /// `None` once it has resolved.
    closing: Option<LocalBoxFuture<'static, ()>>,
}

impl HttpBody for Download {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> PolledFrame {
        self.closing.take_if(|closing| closing.poll_unpin(context).is_ready());
        if self.closing.is_none() && self.connection.close_if_idle() {
            return Poll::Ready(None);
        }
        let polled = ready!(Pin::new(&mut self.inner).poll_frame(context));
        if let Some(Ok(frame)) = &polled {
            self.connection.observe(Sender::Server, frame);
        }
        Poll::Ready(polled)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::http::body::pipe::pipe;
    use atoll_model::AppProtocol;
    use http_body_util::BodyExt as _;

    #[tokio::test]
    async fn a_transaction_ends_before_the_close_and_no_command_runs_after_it() {
        let ((client, upload), (server, download)) = (pipe(), pipe());
        let mut request =
            Request::post("/").header(headers::PROTOCOL, "tcp").body(Body::boxed(upload)).unwrap();
        let rules = ClusterRules { app_protocol: Some(AppProtocol::Redis), ..ClusterRules::default() };
        let (trigger, drain) = atoll_process::drain::channel();
        let connection = DatabaseConnection::follow(&mut request, &rules).unwrap();
        let (mut upload, mut download) =
            (request.into_body(), connection.download(Body::boxed(download), drain));
        trigger.start();
        for (command, reply) in
            [("PING", "+PONG"), ("MULTI", "+OK"), ("INCR a", "+QUEUED"), ("EXEC", "*1\r\n:1")]
        {
            let (_, sent) = tokio::join!(client.send(format!("{command}\r\n").into()), upload.frame());
            let (_, received) = tokio::join!(server.send(format!("{reply}\r\n").into()), download.frame());
            assert!(sent.is_some() && received.is_some(), "{command}");
            if command == "MULTI" {
                trigger.announce_deadline();
            }
        }
        assert!(download.frame().await.is_none());
        assert!(tokio::join!(client.send("INCR a\r\n".into()), upload.frame()).1.is_none());
    }
}
