//! Plain HTTP: redirects to HTTPS unless an app wants it served, and answers CAs that validate a domain.

use super::context::RequestContext;
use super::normalize::normalize_path;
use super::route::unknown_host;
use super::{ClientRequests, FastPath};
use crate::state::{EdgeState, Worker};
use atoll_model::Reason;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::exchange::Handler;
use atoll_proxy::http::headers::text_value;
use atoll_proxy::{Body, Exchange};
use atoll_routing::hosts::{HostMatch, normalize_host};
use http::header::{self, HeaderValue};
use http::{Response, StatusCode};
use std::rc::Rc;

/// A client's connection without TLS.
#[derive(Debug)]
pub(crate) struct PlainConnection {
    pub(crate) worker: Rc<Worker>,
    /// Serves hosts that want plain HTTP served.
    pub(crate) served: ClientRequests,
}

impl Handler for PlainConnection {
    fn refused(&self, exchange: Exchange, reason: Reason) -> Option<Response<Body>> {
        Some(RequestContext::refused_by_server(&self.worker, exchange, reason))
    }

    fn handle(&self, exchange: Exchange) -> impl Future<Output = Response<Body>> {
        self.served.serve(exchange, Self::fast_path)
    }
}

impl PlainConnection {
    /// Answers a CA, redirects, or goes on as for HTTPS if the app wants plain HTTP served.
    fn fast_path(
        served: &ClientRequests,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> Result<FastPath, LocalReply> {
        let shared = &served.worker.shared;
        if let Some(answer) = shared.tls.challenges.file(exchange.authority(), exchange.request.uri().path())
        {
            let mut response = Response::new(Body::full(answer));
            let octets = HeaderValue::from_static("application/octet-stream");
            response.headers_mut().insert(header::CONTENT_TYPE, octets);
            return Ok(FastPath::Done(response));
        }
        let snapshot = shared.views.load();
        let name = normalize_host(exchange.authority()).ok_or_else(|| unknown_host(shared))?;
        let virtual_host = snapshot.hosts.find_normal(&name).ok_or_else(|| unknown_host(shared))?;
        if !virtual_host.serves_plain_http(&name) {
            context.note_owner(virtual_host);
            return to_https(shared, &name, exchange).map(FastPath::Done).ok_or_else(|| unknown_host(shared));
        }
        let host = HostMatch::new(virtual_host, name.into_owned());
        normalize_path(&mut exchange.request)?;
        served.screen_and_route(&snapshot, host, exchange, context)
    }
}

/// Redirects to the same target over HTTPS. `host` is normalized.
pub(crate) fn to_https(shared: &EdgeState, host: &str, exchange: &Exchange) -> Option<Response<Body>> {
    let port = match shared.listeners.https_port {
        443 => String::new(),
        port => format!(":{port}"),
    };
    let target = exchange.request.uri().path_and_query().map_or("/", |target| target.as_str());
    let target = if target.starts_with('/') { target } else { "/" };
    let redirect = Response::builder().status(StatusCode::PERMANENT_REDIRECT);
    redirect
        .header(header::LOCATION, text_value(&format!("https://{host}{port}{target}"))?)
        .body(Body::empty())
        .ok()
}
