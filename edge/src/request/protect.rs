//! The part of a request's path that its host's protections add.

mod adaptive;
pub(super) mod auth;
mod check;
mod filters;
mod firewall;
mod limits;
mod steps;

use super::context::RequestContext;
use super::route::{self, RequestFacts, RouteDecision};
use super::{ClientRequests, FastPath, edge_reply, edits};
use crate::protection::HostRules;
use crate::state::views::Snapshot;
use atoll_model::Reason;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::in_place::boxed;
use atoll_proxy::net::admission::Admission;
use atoll_proxy::net::admission::OrgSlot;
use atoll_proxy::{Body, Exchange};
use atoll_routing::hosts::{HostMatch, VirtualHost};
use atoll_routing::routes::{Route, preflight};
use check::{CheckContext, CheckResult, Refusal};
use filters::FilterChain;
use http::{Method, Response};
use std::sync::Arc;
use steps::ScreeningResult;

/// A request that is refused, or whose checks have to wait.
pub(super) struct Interception {
    /// The request is routed by the same records by which it is checked.
    snapshot: Arc<Snapshot>,
    virtual_host: Arc<VirtualHost>,
    host: String,
    refusal: Option<Box<Refusal>>,
    /// The response, if the request is a preflight that its route answers.
    preflight: Option<Response<Body>>,
}

impl ClientRequests {
    /// Takes the steps that never wait; `None` if the request has passed all.
    pub(super) fn screen(
        &self,
        snapshot: &Arc<Snapshot>,
        host: &HostMatch<'_>,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> Option<Box<Interception>> {
        let mut check = CheckContext::new(&self.worker, snapshot, host);
        let is_options = exchange.request.method() == Method::OPTIONS;
        let preflight = is_options.then(|| self.answer_preflight(snapshot, host, exchange)).flatten();
        check.is_answered_preflight = preflight.is_some();
        let refusal = match check.screen(exchange, context) {
            Ok(ScreeningResult::Passes) => return None,
            other => other.err(),
        };
        Some(Box::new(Interception {
            snapshot: Arc::clone(snapshot),
            virtual_host: Arc::clone(host.virtual_host()),
            host: host.name().to_owned(),
            refusal,
            preflight,
        }))
    }

    fn route_of(&self, snapshot: &Snapshot, host: &HostMatch<'_>, exchange: &Exchange) -> Option<Arc<Route>> {
        match route::decide(&self.worker.shared, snapshot, host, exchange).ok()? {
            RouteDecision::Answer(route) => Some(route),
            RouteDecision::Forward(routed) => routed.route_match.map(|route_match| route_match.route),
        }
    }

    /// The response to a preflight, if the request is one and its route answers it.
    fn answer_preflight(
        &self,
        snapshot: &Snapshot,
        host: &HostMatch<'_>,
        exchange: &Exchange,
    ) -> Option<Response<Body>> {
        let facts = RequestFacts::of(&self.worker.shared, exchange, host);
        preflight(&facts)?;
        edits::answer_preflight(&*self.route_of(snapshot, host, exchange)?, &facts)
    }

    pub(super) async fn protected_path(
        &self,
        mut exchange: Exchange,
        stopped: Interception,
        mut context: Box<RequestContext>,
    ) -> Response<Body> {
        match self.examine(stopped, &mut exchange, &mut context).await {
            Ok(FastPath::Done(response)) => context.answer(response),
            Ok(FastPath::Pending(pending)) => Box::pin(self.slow_path(&mut exchange, pending, context)).await,
            // Routing stops no request.
            Ok(FastPath::Stopped(_)) => {
                context.refuse(edge_reply(Reason::Internal), exchange.request.headers())
            }
            Err(refusal) => context.refuse(refusal, exchange.request.headers()),
        }
    }

    /// Refuses the request, or takes the remaining steps and routes it.
    async fn examine(
        &self,
        stopped: Interception,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> Result<FastPath, LocalReply> {
        let Interception { snapshot, virtual_host, host, refusal, preflight } = stopped;
        let shared = &self.worker.shared;
        let host = HostMatch::new(&virtual_host, host);
        context.note_host(&host);
        context.note_owner(&virtual_host);
        let mut refusal = if let Some(refusal) = refusal {
            refusal
        } else {
            // Browsers send no credentials with a preflight, and one that a route answers reaches no instance.
            if let Some(response) = preflight {
                return Ok(FastPath::Done(response));
            }
            let admission = self.admit(OrgSlot::of(virtual_host.org()))?;
            let check = CheckContext::new(&self.worker, &snapshot, &host);
            let examined = check.examine(exchange, context).await;
            let has_filters =
                check.rules.is_some_and(|rules| rules.filters.of(check.domain).next().is_some());
            let filtered = match examined {
                Ok(()) if has_filters => boxed(|| self.filtered(&check, admission, exchange, context)).await,
                Ok(()) => {
                    drop(admission);
                    return self.route(&snapshot, host, exchange, context);
                }
                Err(refusal) => Err(refusal),
            };
            match filtered {
                Ok(answered) => return answered.map(FastPath::Done),
                Err(refusal) => refusal,
            }
        };
        context.note_edits(
            self.route_of(&snapshot, &host, exchange)
                .and_then(|route| edits::of_refusal(&route, &RequestFacts::of(shared, exchange, &host))),
        );
        context.note_fields(refusal.fields.drain(..));
        drop(snapshot);
        refusal.linger(shared, virtual_host.org()).await;
        answer(*refusal, context).map(FastPath::Done)
    }

    /// Serves a request between its filters' callbacks. The cache is inside: it sees the request as the filters have
    /// left it, and the response before they get it.
    async fn filtered(
        &self,
        check: &CheckContext<'_>,
        admission: Admission,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> CheckResult<Result<Response<Body>, LocalReply>> {
        let stand_in = check.rules.and_then(HostRules::stand_in);
        let mut chain = FilterChain::new(check, exchange);
        let reply = chain.on_request(stand_in.as_deref().or(check.rules), exchange, context).await?;
        let routed = match reply {
            Some(reply) => {
                context.admit(admission);
                Ok(FastPath::Done(reply))
            }
            None => {
                drop(admission);
                self.route(check.snapshot, check.host.clone(), exchange, context)
            }
        };
        let response = match routed {
            Ok(FastPath::Done(response)) => Ok(response),
            Ok(FastPath::Pending(pending)) => {
                boxed(|| self.respond_in_place(exchange, pending, context)).await
            }
            Ok(FastPath::Stopped(_)) => Err(edge_reply(Reason::Internal)),
            Err(refusal) => Err(refusal),
        };
        match response {
            Ok(response) => chain.on_response(response, exchange, context).await.map(Ok),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

fn answer(
    Refusal { reason, response, .. }: Refusal,
    context: &mut RequestContext,
) -> Result<Response<Body>, LocalReply> {
    let response = response.ok_or_else(|| edge_reply(reason.unwrap_or(Reason::Internal)))?;
    if let Some(reason) = reason {
        context.note_refusal(edge_reply(reason));
    }
    Ok(response)
}
