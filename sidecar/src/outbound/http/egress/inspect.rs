//! Serves a connection to an inspected host as HTTP, so that none of its bytes leave unchecked.

use super::lookup::without_brackets;
use super::requests::{self, split_authority};
use crate::outbound::http::Caller;
use atoll_model::Reason;
use atoll_process::drain;
use atoll_proxy::http::exchange::ConnectionInfo;
use atoll_proxy::http::server::{HttpVersion, ServerLimits, serve_connection};
use atoll_proxy::{Body, Exchange, Handler};
use http::Response;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::debug;

/// Time limit for the first bytes, and for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// The first byte of a TLS connection. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// The destination that a connection was opened to. All of its requests go there.
#[derive(Debug)]
pub(crate) struct Inspection {
    caller: Rc<Caller>,
    /// In lower case, and without a final dot.
    host: String,
    port: u16,
    has_tls: bool,
}

impl Inspection {
    /// `None` unless an inspected rule covers the destination, and the operator allows it.
    pub(crate) fn of(caller: &Rc<Caller>, host: &str, port: u16) -> Option<Self> {
        let egress = caller.egress.borrow();
        let rule = egress.inspected(host, port).filter(|_| !egress.is_denied(host, port))?;
        let (host, has_tls) = (host.trim_end_matches('.').to_ascii_lowercase(), rule.to.tls_port().is_some());
        Some(Self { caller: Rc::clone(caller), host, port, has_tls })
    }

    /// Serves the connection to its end, with TLS if the program begins with that.
    pub(crate) async fn serve(self, stream: TcpStream, limits: &ServerLimits) {
        let (Ok(peer), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else { return };
        let mut first = [0; 4];
        let Ok(Ok(1..)) = timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await else { return };
        let info = Arc::new(ConnectionInfo { peer, local, tls: None, identity: None });
        let version = |is_http2| if is_http2 { HttpVersion::H2 } else { HttpVersion::H1 };
        // Like a byte stream, it lasts until the program or the sidecar ends.
        let ((_trigger, never), metrics) = (drain::channel(), self.caller.metrics.clone());
        let end = if first[0] == TLS_HANDSHAKE {
            let stream = match Box::pin(self.accept(stream)).await {
                Ok(stream) => stream,
                Err(why) => return self.note(&why),
            };
            let version = version(stream.get_ref().1.alpn_protocol() == Some(b"h2"));
            serve_connection(stream, version, info, limits, Rc::new(self), &metrics, never).await
        } else {
            serve_connection(stream, version(first == *b"PRI "), info, limits, Rc::new(self), &metrics, never)
                .await
        };
        debug!(?end, "an inspected connection ended");
    }

    /// The certificate has the destination's name, whichever the client asks for.
    async fn accept(&self, stream: TcpStream) -> Result<TlsStream<TcpStream>, String> {
        if !self.has_tls {
            return Err("the program began TLS, and the rule is for plain HTTP: write `https://`".to_owned());
        }
        let config = self.caller.egress.borrow().certificates.server_config(without_brackets(&self.host));
        let accepting = TlsAcceptor::from(config.map_err(|error| error.to_string())?).accept(stream);
        let accepted = timeout(HANDSHAKE_TIMEOUT, accepting).await.unwrap_or_else(|late| Err(late.into()));
        accepted.map_err(|cause| {
            format!("the program's TLS handshake failed ({cause}): it must trust the CA in $ATOLL_EGRESS_CA")
        })
    }

    fn note(&self, why: &str) {
        self.caller.refusals.note(&format!("{}:{}", self.host, self.port), why);
    }
}

impl Handler for Inspection {
    async fn handle(&self, exchange: Exchange) -> Response<Body> {
        // A server with several names would take the request for another one.
        let (host, port) = split_authority(exchange.authority(), self.port);
        if port != self.port || !host.trim_end_matches('.').eq_ignore_ascii_case(&self.host) {
            self.note(&format!("a request names another host, {:.300}", exchange.authority()));
            return requests::refuse(&self.caller, Reason::EgressRefused, exchange.request.headers());
        }
        requests::forward_to(&self.caller, exchange, &self.host, self.port).await
    }

    fn refused(&self, exchange: Exchange, reason: Reason) -> Option<Response<Body>> {
        self.note(&format!(
            "a {:.32} request is not forwarded ({})",
            exchange.request.method().as_str(),
            reason.code()
        ));
        None
    }
}
