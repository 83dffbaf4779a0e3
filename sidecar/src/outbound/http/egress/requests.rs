//! Forwards HTTP requests to external hosts: checks them against their rule, and adds its secrets.

use super::backends::BackendKey;
use super::lookup::without_brackets;
use super::{Egress, permits};
use crate::outbound::http::Caller;
use atoll_model::external::EgressRule;
use atoll_model::{Hop, Reason};
use atoll_proxy::http::answer::{self, LocalReply};
use atoll_proxy::http::headers::{self, set};
use atoll_proxy::http::upgrade::Upgrade;
use atoll_proxy::{Body, Exchange, UpstreamRequest};
use atoll_stats::connections::LinkProtocol;
use http::header::{ALT_SVC, HeaderMap};
use http::request::Parts;
use http::{Request, Response};
use std::sync::Arc;

/// Forwards a request for `http://…` to the host that it names.
pub(crate) async fn forward(caller: &Caller, exchange: Exchange) -> Response<Body> {
    let authority = exchange.authority().to_owned();
    let (host, port) = split_authority(&authority, 80);
    forward_to(caller, exchange, host, port).await
}

pub(super) async fn forward_to(
    caller: &Caller,
    mut exchange: Exchange,
    host: &str,
    port: u16,
) -> Response<Body> {
    let (fields, egress) = (exchange.request.headers().clone(), caller.egress.borrow().clone());
    let (meter, body) =
        (caller.telemetry.meter_egress(host, port, LinkProtocol::Http), exchange.request.body_mut());
    *body = meter.upload(std::mem::take(body));
    match leave(caller, &egress, exchange, host, port).await {
        Ok(mut response) => {
            Upgrade::complete(&mut response);
            headers::strip_internal(response.headers_mut());
            if egress.inspected(host, port).is_some() {
                // Clients would try HTTP/3, which is refused.
                response.headers_mut().remove(ALT_SVC);
            }
            response.map(|body| meter.opened(body))
        }
        Err(LocalReply { hop, reason, .. }) => {
            meter.failed(reason);
            caller.metrics.failed(hop, reason);
            answer::error_page(hop, reason, &fields, "")
        }
    }
}

/// Counts a refusal, and returns its response.
pub(super) fn refuse(caller: &Caller, reason: Reason, fields: &HeaderMap) -> Response<Body> {
    caller.metrics.failed(Hop::Sidecar, reason);
    answer::error_page(Hop::Sidecar, reason, fields, "")
}

pub(super) fn split_authority(authority: &str, default_port: u16) -> (&str, u16) {
    let with_port = authority.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    with_port.unwrap_or((authority, default_port))
}

async fn leave(
    caller: &Caller,
    egress: &Egress,
    exchange: Exchange,
    host: &str,
    port: u16,
) -> Result<Response<Body>, LocalReply> {
    let made = |reason| LocalReply { hop: Hop::Sidecar, reason, sent: false };
    let admission = caller.admissions.take().ok_or_else(|| made(Reason::InstanceFull))?;
    let (mut head, body) = exchange.request.into_parts();
    let rule = authorize(caller, egress, &mut head, host, port).map_err(made)?;
    headers::leave_mesh(&mut head);
    for (_, field, value) in egress.fields.iter().filter(|(to, ..)| to == rule) {
        head.headers.insert(field, value.clone());
    }
    let (port, has_tls) = (rule.tls_port().unwrap_or(port), rule.tls_port().is_some());
    if egress.by_gateway {
        let scheme = if has_tls { "https://" } else { "" };
        set(&mut head.headers, headers::EGRESS, &format!("{scheme}{host}:{port}"));
        Upgrade::announce(&head.extensions, &mut head.headers);
    }
    let mut outgoing = UpstreamRequest::new(head, body, Arc::clone(&egress.own), exchange.interim);
    let response = match egress.by_gateway {
        true => egress.leave_by_gateway(caller, &mut outgoing, host, port).await?,
        false => send(caller, egress, &outgoing, (host, port), has_tls).await.map_err(made)?,
    };
    Ok(response.map(|body| body.holding(admission)))
}

/// Returns the rule that permits the request.
fn authorize<'a>(
    caller: &Caller,
    egress: &'a Egress,
    head: &mut Parts,
    host: &str,
    port: u16,
) -> Result<&'a EgressRule, Reason> {
    let rule = egress.rule(host, port, &caller.refusals)?;
    let server_port = rule.tls_port().unwrap_or(port);
    egress.check_deny_list(host, server_port, &caller.refusals)?;
    if let Some(Err(denial)) = egress.inspected(host, port).map(|rule| permits::authorize(rule, head)) {
        // Without the query, which often has credentials.
        let request = format!("{} {host}:{server_port}{:.200}", head.method, head.uri.path());
        caller.refusals.note(&request, &denial.to_string());
        return Err(Reason::EgressRefused);
    }
    Ok(rule)
}

/// Sends a request from this host, to the first address that takes it.
async fn send(
    caller: &Caller,
    egress: &Egress,
    outgoing: &UpstreamRequest,
    (host, port): (&str, u16),
    has_tls: bool,
) -> Result<Response<Body>, Reason> {
    let (protocol, name) = (headers::egress_protocol(&outgoing.head.headers), without_brackets(host));
    let mut has_tls_failed = false;
    for address in egress.addresses(host, port, &caller.refusals).await? {
        let key = BackendKey { address, protocol, tls_name: has_tls.then(|| name.to_owned()) };
        let Some(backend) = egress.backends.get(key, &caller.metrics) else { break };
        let Some(body) = outgoing.body.body() else { break };
        let upgrade = outgoing.head.extensions.get::<Upgrade>().cloned();
        let request = Request::from_parts(outgoing.head.clone(), body);
        match backend.send(request, upgrade, &outgoing.limits, &outgoing.interim, ()).await {
            Ok(response) => {
                outgoing.body.release();
                return Ok(response);
            }
            // The host may have it.
            Err(failed) if failed.sent => break,
            Err(unsent) => has_tls_failed |= unsent.reason == Reason::EndpointTls,
        }
    }
    if has_tls_failed {
        let why = "the TLS handshake failed: the server needs a certificate for this name, from a CA that the host trusts";
        caller.refusals.note(&format!("{host}:{port}"), why);
    }
    Err(Reason::EgressUnreachable)
}
