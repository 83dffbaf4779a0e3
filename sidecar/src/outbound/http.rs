//! HTTP calls of the instance: through a listener for each service, and through a forward proxy for names.

pub(super) mod egress;

use super::mesh::SharedMesh;
use super::names::{CallTarget, MeshName};
use crate::refusals::RefusalLog;
use crate::telemetry::Telemetry;
use atoll_model::{ClusterName, Hop, Reason};
use atoll_proxy::http::answer::{self, LocalReply};
use atoll_proxy::http::exchange::host_of as without_port;
use atoll_proxy::http::headers::{self, set};
use atoll_proxy::http::trace::{HopSpan, SpanKind, TraceContext};
use atoll_proxy::http::upgrade::Upgrade;
use atoll_proxy::net::admission::Admissions;
use atoll_proxy::sample::LogSampler;
use atoll_proxy::{AttemptCounter, Body, Exchange, Handler, ProxyMetrics, UpstreamRequest};
use egress::Egress;
use http::header::{HOST, HeaderMap};
use http::{Method, Response, StatusCode};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;
use tracing::warn;

/// State shared by all calls of an instance.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) mesh: SharedMesh,
    /// Service of the instance.
    pub(crate) own: ClusterName,
    /// The value of [`headers::CALLER_ADDRESS`].
    pub(crate) address: OnceCell<http::HeaderValue>,
    /// The same with each number that has been called. Those are only declared ones.
    pub(crate) addresses_by_number: RefCell<BTreeMap<u16, http::HeaderValue>>,
    /// The service of each alias in the instance's app.
    pub(crate) aliases: OnceCell<BTreeMap<String, String>>,
    /// Limits concurrent calls, and with them the memory of their bodies.
    pub(crate) admissions: Admissions,
    pub(crate) metrics: ProxyMetrics,
    pub(crate) telemetry: Rc<Telemetry>,
    /// Selects the failed calls that are logged.
    pub(crate) failures: LogSampler,
    pub(crate) refusals: RefusalLog,
    /// Where the instance may go outside of the platform.
    pub(crate) egress: RefCell<Rc<Egress>>,
}

/// Handles requests on the listener of one service.
#[derive(Debug)]
pub(crate) struct CallHandler {
    pub(crate) caller: Rc<Caller>,
    pub(crate) target: CallTarget,
}

/// Handles requests on the forward proxy, which accepts any name of the mesh.
#[derive(Debug)]
pub(crate) struct ProxyHandler {
    pub(crate) caller: Rc<Caller>,
}

impl Handler for CallHandler {
    async fn handle(&self, exchange: Exchange) -> Response<Body> {
        self.caller.call(&self.target, exchange).await
    }
}

impl Handler for ProxyHandler {
    async fn handle(&self, exchange: Exchange) -> Response<Body> {
        let port = exchange.authority().rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        match self.caller.proxied_target(exchange.host(), port.unwrap_or(80)).await {
            Some(target) => self.caller.call(&target, exchange).await,
            None => egress::forward(&self.caller, exchange).await,
        }
    }

    fn refused(&self, exchange: Exchange, _reason: Reason) -> Option<Response<Body>> {
        (*exchange.request.method() == Method::CONNECT).then(|| not_internal(exchange.request.headers()))
    }
}

pub(super) fn not_internal(fields: &HeaderMap) -> Response<Body> {
    answer::error_page(Hop::Sidecar, Reason::NotInternal, fields, "")
}

impl Caller {
    /// Tells the called instance where the call comes from, and to which number it goes.
    pub(super) fn announce(&self, target: &CallTarget, fields: &mut HeaderMap) {
        let Some(address) = self.address.get() else { return };
        let with_number = |number| {
            let text = format!("{} {number}", address.to_str().unwrap_or_default());
            text.try_into().unwrap_or_else(|_| address.clone())
        };
        let value = match target.number {
            Some(number) => self
                .addresses_by_number
                .borrow_mut()
                .entry(number)
                .or_insert_with(|| with_number(number))
                .clone(),
            None => address.clone(),
        };
        fields.insert(headers::CALLER_ADDRESS, value);
    }

    /// The service that a host is an alias of, also with the search domain after it.
    pub(crate) fn alias_target(&self, host: &str) -> Option<MeshName> {
        let aliases = self.aliases.get().filter(|aliases| !aliases.is_empty())?;
        let (host, domain) = (host.to_ascii_lowercase(), format!(".{}.internal", self.own.app));
        let host = host.strip_suffix('.').unwrap_or(&host);
        // With dots before the search domain, it is the name of a region or an instance.
        let bare = host.strip_suffix(&domain).filter(|bare| !bare.contains('.'));
        MeshName::sibling(aliases.get(bare.unwrap_or(host))?, &self.own)
    }

    /// The mesh name that the instance means by a host, if any. Clouds have names under `.internal` too, so `egress`
    /// can claim all but `SERVICE.APP.internal`.
    pub(crate) fn mesh_name(&self, host: &str) -> Option<MeshName> {
        if let Some(name) = self.alias_target(host) {
            return Some(name);
        }
        let (egress, full) = (self.egress.borrow(), MeshName::parse(host, &self.own));
        match full {
            Some(MeshName { selector: None, .. }) => full,
            _ if egress.lists(host) => None,
            // Some resolvers know no search domains, and proxies get names as they were written.
            _ => full.or_else(|| MeshName::sibling(host, &self.own).filter(|_| egress.is_isolated())),
        }
    }

    /// Where a request on the forward proxy goes; `None`: out of the mesh.
    async fn proxied_target(&self, host: &str, port: u16) -> Option<CallTarget> {
        let name = self.mesh_name(host)?;
        let is_certain = host.contains('.') && name.selector.is_none();
        if port == 80 && is_certain && !self.egress.borrow().is_isolated() {
            return Some(CallTarget { name, port: None, number: None });
        }
        match Box::pin(self.mesh.lookup(&name)).await {
            Ok(None) if !is_certain => None,
            Ok(Some(status)) => Some(Box::pin(self.mesh.proxied_port(&status, name, port)).await),
            _ => Some(CallTarget { name, port: None, number: None }),
        }
    }

    pub(super) async fn call(&self, target: &CallTarget, mut exchange: Exchange) -> Response<Body> {
        let MeshName { cluster, selector } = &target.name;
        let request_id = prepare(exchange.request.headers_mut(), target);
        let span = self.telemetry.trace(SpanKind::Client, &mut exchange);
        let (mut head, body) = exchange.request.into_parts();
        ensure_trace(&mut head.headers);
        self.announce(target, &mut head.headers);
        Upgrade::announce(&head.extensions, &mut head.headers);
        let called = self.mesh.called(cluster);
        let outgoing = UpstreamRequest::new(head, body, called.to.clone(), exchange.interim).with_revisions();
        let (call, tries, admission) =
            (self.telemetry.call(&outgoing), AttemptCounter::default(), self.admissions.take());
        let mut answered = match admission {
            Some(_) => self.mesh.forward(&called, selector.as_ref(), &outgoing, &tries).await,
            None => Err(LocalReply { hop: Hop::Sidecar, reason: Reason::InstanceFull, sent: false }),
        };
        call.end(&answered);
        HopSpan::follow(span, &mut answered, tries.used());
        match answered {
            Ok(mut response) => {
                Upgrade::complete(&mut response);
                shown(response.headers_mut());
                // Only edges replay. A caller that does not pass the field on must not take its write for done.
                if response.status().is_success() && response.headers().contains_key(headers::REPLAY) {
                    *response.status_mut() = StatusCode::CONFLICT;
                }
                response.map(|body| body.holding(admission))
            }
            Err(made) => self.refuse(made, cluster, &outgoing.head.headers, &request_id),
        }
    }

    fn refuse(
        &self,
        made: LocalReply,
        cluster: &ClusterName,
        fields: &HeaderMap,
        request_id: &str,
    ) -> Response<Body> {
        self.failed(&made, cluster, request_id);
        answer::error_page(made.hop, made.reason, fields, request_id)
    }

    /// Counts a failed call. Logs a few of them a second.
    pub(crate) fn failed(&self, made: &LocalReply, cluster: &ClusterName, request_id: &str) {
        let LocalReply { hop, reason, sent } = *made;
        self.metrics.failed(hop, reason);
        if reason == Reason::ClientGone {
            return;
        }
        if let Some(left_out) = self.failures.take(Instant::now()) {
            warn!(%hop, %reason, request_id, %cluster, own = %self.own, sent, left_out, "a call failed");
        }
    }
}

/// Prepares the head for the mesh, and returns the request's id. Keeps what the instance itself says about clients,
/// such as `X-Forwarded-For`.
fn prepare(fields: &mut HeaderMap, target: &CallTarget) -> String {
    headers::strip_hop_by_hop(fields);
    headers::strip_internal(fields);
    let request_id = headers::keep_request_id(fields, rand::random());
    headers::keep_trace_context(fields);
    let is_loopback = fields.get(HOST).and_then(|host| host.to_str().ok()).is_none_or(|host| {
        let host = without_port(host);
        host.eq_ignore_ascii_case("localhost") || host == "[::1]" || host.starts_with("127.")
    });
    if is_loopback {
        set(fields, HOST, &target.name.to_string());
    }
    target.announce(fields);
    request_id.to_str().unwrap_or("-").to_owned()
}

/// Gives a call a trace even if nobody records it, so that logs can name one.
fn ensure_trace(fields: &mut HeaderMap) {
    fields.entry(headers::TRACEPARENT).or_insert_with(|| TraceContext::root().to_value());
}

/// Removes the platform's fields from a response, except those that say who responded, or ask for a replay.
fn shown(fields: &mut HeaderMap) {
    headers::strip_hop_by_hop(fields);
    headers::strip_internal_except(fields, &[headers::REGION, headers::INSTANCE, headers::REPLAY]);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_call_leaves_with_a_mesh_name_and_ids_and_nothing_forged() {
        let target = "o/shop/api".parse::<ClusterName>().unwrap().into();
        let of = |fields: &[(&'static str, &str)]| {
            let mut map = HeaderMap::new();
            for (name, value) in fields {
                map.append(*name, value.parse().unwrap());
            }
            let id = prepare(&mut map, &target);
            ensure_trace(&mut map);
            (id, map)
        };
        let (id, made) = of(&[
            ("host", "127.0.0.1:4000"),
            ("atoll-caller", "spiffe://x"),
            ("atoll-cluster", "o/shop/db"),
            ("x-forwarded-for", "1.2.3.4"),
            ("connection", "keep-alive"),
        ]);
        assert_eq!(
            (made["host"].as_bytes(), made["atoll-cluster"].as_bytes()),
            (&b"api.shop.internal"[..], &b"o/shop/api"[..])
        );
        assert_eq!(made["x-forwarded-for"], "1.2.3.4");
        assert!(!made.contains_key("atoll-caller") && !made.contains_key("connection"));
        assert_eq!(made["x-request-id"], id.as_str());
        let mut kept = made.clone();
        headers::keep_trace_context(&mut kept);
        assert_eq!(kept["traceparent"], made["traceparent"], "what we make is valid");
        let (id, kept) = of(&[("host", "api.example"), ("x-request-id", "mine")]);
        assert_eq!((id.as_str(), kept["host"].as_bytes()), ("mine", &b"api.example"[..]));
    }
}
