//! The steps that wait: forwards a routed request to the regions, through the cache or past it.

use super::context::RequestContext;
use super::denial::until_denied;
use super::edits::RequestEdits;
use super::normalize::{WrittenPath, normalize_accept_encoding};
use super::origin::RegionalOrigin;
use super::protect::auth::AuthenticatedUser;
use super::route::{RouteTarget, key_hosts};
use super::{
    CacheLookup, ClientRequests, PendingRequest, buffer, describe_client, edge_reply, events, mirror, query,
};
use crate::tls::host_settings::VerifiedClient;
use atoll_cache::fetch::{CacheRequest, OriginResponse};
use atoll_cache::key::Key;
use atoll_cache::object::Resource;
use atoll_cache::rfc9111::app_rules;
use atoll_cache::rfc9111::invalidation::invalidated;
use atoll_cache::serve::{CacheResponse, respond};
use atoll_cache::status::{CacheStatus, ForwardReason};
use atoll_cache::{Cache, tags};
use atoll_model::{CacheRule, Reason};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers::{self, ClientFacts};
use atoll_proxy::http::upgrade::Upgrade;
use atoll_proxy::{Body, Exchange};
use atoll_routing::path::normalize;
use atoll_routing::tier::TierRequester;
use http::header::{ACCEPT, HOST, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use std::rc::Rc;
use std::sync::Arc;

impl ClientRequests {
    pub(super) async fn slow_path(
        &self,
        exchange: &mut Exchange,
        pending: PendingRequest,
        mut context: Box<RequestContext>,
    ) -> Response<Body> {
        // Decides the format of an error page. The rest of the head goes upstream.
        let accept: Vec<HeaderValue> = exchange.request.headers().get_all(ACCEPT).iter().cloned().collect();
        let event_ping = pending.routed.cluster.to.rules.limits.event_ping();
        match self.respond(exchange, pending, &mut context).await {
            Ok(response) => context.answer(events::keep_alive(response, event_ping)),
            Err(refusal) => {
                context.refuse(refusal, &accept.into_iter().map(|value| (ACCEPT, value)).collect())
            }
        }
    }

    /// Like [`Self::slow_path`], for a caller that goes on with the response. The exchange keeps what it takes to refuse
    /// the request afterwards.
    pub(super) async fn respond_in_place(
        &self,
        exchange: &mut Exchange,
        pending: PendingRequest,
        context: &mut RequestContext,
    ) -> Result<Response<Body>, LocalReply> {
        let request = &exchange.request;
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let kept = [ACCEPT, http::header::ORIGIN]
            .map(|name| request.headers().get(&name).cloned().map(|value| (name, value)));
        let event_ping = pending.routed.cluster.to.rules.limits.event_ping();
        let answered = self.respond(exchange, pending, context).await;
        (*exchange.request.method_mut(), *exchange.request.uri_mut()) = (method, uri);
        exchange.request.headers_mut().extend(kept.into_iter().flatten());
        answered.map(|response| events::keep_alive(response, event_ping))
    }

    /// Takes the exchange by reference, as the steps below do, because each future that has it makes all around it
    /// larger.
    async fn respond(
        &self,
        exchange: &mut Exchange,
        PendingRequest { host, routed, lookup, edits, delay }: PendingRequest,
        context: &mut RequestContext,
    ) -> Result<Response<Body>, LocalReply> {
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        if let Some(slot) = &routed.cluster.site {
            return Box::pin(self.site_slow_path(slot, exchange, (&routed, edits), context)).await;
        }
        let Some(cache) = &self.worker.shared.cache.store else {
            return self.bypass_cache(exchange, &host, routed, edits, context).await;
        };
        if let Some(lookup) = lookup {
            return self.through_cache(cache, exchange, &host, routed, (lookup, edits), context).await;
        }
        let Some(lookup) = query::lookup(&self.worker.shared, exchange, &routed, &host).await? else {
            return self.bypass_cache(exchange, &host, routed, edits, context).await;
        };
        match self.cached(cache, exchange, routed.rule.as_deref(), &lookup, context) {
            Some(response) => Ok(response),
            None => self.through_cache(cache, exchange, &host, routed, (lookup, edits), context).await,
        }
    }

    /// Responds from the cache, which fetches what it lacks.
    async fn through_cache(
        &self,
        cache: &Arc<Cache>,
        exchange: &mut Exchange,
        host: &str,
        routed: RouteTarget,
        (CacheLookup { key, accepted, query }, edits): (CacheLookup, Option<Box<RequestEdits>>),
        context: &mut RequestContext,
    ) -> Result<Response<Body>, LocalReply> {
        let shared = &self.worker.shared;
        let resource = routed.resource_of(exchange, host);
        self.prepare(exchange, &routed, edits, context).await?;
        normalize_accept_encoding(exchange.request.headers_mut(), accepted);
        context.pass_trace_on(exchange.request.headers_mut());
        let tries = Rc::clone(context.tries());
        let mut origin = RegionalOrigin::new(
            &self.worker,
            &routed,
            tries,
            TierRequester::Client,
            exchange.interim.clone(),
        );
        origin.query = query;
        let rule = routed.rule;
        let cache_request = CacheRequest {
            head: std::mem::take(&mut exchange.request).into_parts().0,
            resource,
            key,
            rule: rule.clone(),
            accepted,
            is_edge: false,
        };
        context.note_cache_wait();
        let CacheResponse { mut response, hop_fields, status } =
            respond(cache, &origin, cache_request, &shared.metrics).await?;
        context.note_cache(status);
        context.note_answer(hop_fields);
        strip_cache_fields(response.headers_mut(), rule.as_deref());
        Ok(response)
    }

    /// Forwards the request without looking into the cache.
    async fn bypass_cache(
        &self,
        exchange: &mut Exchange,
        host: &str,
        routed: RouteTarget,
        edits: Option<Box<RequestEdits>>,
        context: &mut RequestContext,
    ) -> Result<Response<Body>, LocalReply> {
        let shared = &self.worker.shared;
        let changes = !matches!(*exchange.request.method(), Method::GET | Method::HEAD);
        let client = context.client();
        let changed = changes.then(|| routed.resource_of(exchange, host));
        self.prepare(exchange, &routed, edits, context).await?;
        context.pass_trace_on(exchange.request.headers_mut());
        let (tries, interim) = (Rc::clone(context.tries()), exchange.interim.clone());
        let origin = RegionalOrigin::new(&self.worker, &routed, tries, TierRequester::Client, interim);
        let stream_client = exchange.request.extensions().get::<Upgrade>().map(|_| client);
        let screened = |body| match stream_client {
            Some(client) => until_denied(body, &self.worker, &routed.cluster, client, None),
            None => body,
        };
        let outgoing = {
            let (head, body) = std::mem::take(&mut exchange.request).map(screened).into_parts();
            origin.outgoing(head, body)
        };
        let OriginResponse { mut response, hop_fields, .. } = origin.forward(&outgoing).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            response = response.map(screened);
        }
        context.note_answer(hop_fields);
        if let Some(cache) = &shared.cache.store {
            context.note_cache(CacheStatus::forwarded(if changes {
                ForwardReason::Method
            } else {
                ForwardReason::Bypass
            }));
            if let Some(resource) = &changed {
                invalidate(cache, &routed, resource, &outgoing.head.method, &response);
            }
        }
        strip_cache_fields(response.headers_mut(), routed.rule.as_deref());
        Ok(response)
    }

    /// Turns the request into the upstream one: removes fields that clients may not set, adds the edge's own, and makes a copy if
    /// the route wants one.
    async fn prepare(
        &self,
        exchange: &mut Exchange,
        routed: &RouteTarget,
        edits: Option<Box<RequestEdits>>,
        context: &mut RequestContext,
    ) -> Result<(), LocalReply> {
        let shared = &self.worker.shared;
        let client = shared.client_of(exchange);
        let host = exchange.request.headers().get(HOST).cloned();
        let scheme = if exchange.connection.tls.is_some() { "https" } else { "http" };
        let started = exchange.started;
        let reads = async {
            buffer::read_ahead(&self.worker, routed, exchange).await?;
            mirror::copy_of(routed, exchange).await
        };
        let total = routed.total();
        context.note_total(total);
        let copy = match total {
            None => reads.await?,
            Some(total) => {
                let late = |_| edge_reply(Reason::DeadlineExceeded);
                tokio::time::timeout(total.saturating_sub(started.elapsed()), reads).await.map_err(late)??
            }
        };
        let (mut head, body) = std::mem::take(&mut exchange.request).into_parts();
        let fields = &mut head.headers;
        describe_client(
            shared,
            ClientFacts {
                ip: client,
                scheme,
                authority: host.as_ref().and_then(|host| host.to_str().ok()).unwrap_or(""),
            },
            head.version,
            &routed.cluster,
            fields,
        )?;
        Upgrade::announce(&head.extensions, fields);
        if let Some(client) = head.extensions.remove::<VerifiedClient>() {
            client.describe(fields);
        }
        if let Some(user) = head.extensions.remove::<AuthenticatedUser>() {
            user.describe(fields);
        }
        if let Some(WrittenPath(path)) = head.extensions.remove() {
            fields.insert(headers::PATH, path);
        }
        if let Some(route_match) = &routed.route_match {
            route_match.announce(fields);
        }
        routed.announce_revisions(fields);
        if let Some(track) = routed.track_key(client, fields) {
            if let Some(cohort) = track.cohort {
                fields.insert(headers::COHORT, cohort.into());
            }
            context.note_track(track);
        }
        if let Some(edits) = edits {
            edits.finish(&mut head)?;
        }
        if let Some(copy) = copy {
            mirror::send(&self.worker, copy, &head);
        }
        routed.announce_affinity(&mut head.headers);
        exchange.request = Request::from_parts(head, body);
        Ok(())
    }
}

/// Removes fields that are meant for caches. Responses from the store were sent without them already.
fn strip_cache_fields(fields: &mut HeaderMap, rule: Option<&CacheRule>) {
    fields.remove(headers::CDN_CACHE_CONTROL);
    if !rule.is_some_and(|rule| rule.show_tags) {
        tags::strip(fields, app_rules::tag_field(rule).as_ref());
    }
}

/// Removes the stored responses that a successful change invalidates.
fn invalidate(
    cache: &Cache,
    routed: &RouteTarget,
    resource: &Resource,
    method: &Method,
    response: &Response<Body>,
) {
    let Resource { authority, target, .. } = resource;
    for target in invalidated(method, "https", authority, target, response.status(), response.headers()) {
        // Normalize the target in the same way as a request's.
        let (path, query) =
            target.split_once('?').map_or((&*target, None), |(path, query)| (path, Some(query)));
        let Ok(normal) = normalize(path) else { continue };
        let path = normal.as_str();
        let target = query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
        let rule = routed.host.cache_rule(&resource.host, path);
        let target = app_rules::target(&target, rule.map(|rule| &**rule));
        for first in key_hosts(routed, authority, &resource.host, path) {
            let key = Key::resource(&first, authority, &target);
            // Note the change first: a request that arrives between the two steps then makes other edges validate their
            // copy.
            cache.changed.note(key.ring_position());
            cache.index.remove(&key);
        }
    }
}
