//! Shows a request, with the beginning of its body, to the firewall's rules.

use super::auth::AuthenticatedUser;
use super::check::{CheckContext, CheckResult, Refusal};
use crate::protection::firewall::Firewall;
use crate::protection::offload::NO_TURN;
use crate::protection::rules::{HostRules, Rule};
use crate::request::buffer::{BodyPrefix, peek};
use crate::request::context::RequestContext;
use crate::request::route::target_of;
use atoll_model::Reason;
use atoll_proxy::Exchange;
use atoll_waf::Request;
use std::borrow::Cow;
use std::sync::Arc;

pub(crate) async fn inspect(
    check: &CheckContext<'_>,
    rules: &HostRules,
    exchange: &mut Exchange,
    context: &mut RequestContext,
) -> CheckResult {
    let deciding: Vec<_> = rules
        .firewall
        .deciding(check.domain, &check.facts(exchange))
        .filter(|rule| rule.does.is_on())
        .collect();
    for rule in deciding {
        let body =
            peek((check.worker, check.org), exchange, rule.does.body_bytes(), rule.does.blocks()).await;
        let body = body.map_err(|reason| Refusal::new(reason, &rule.name, "the body can't be read"))?;
        if let Err(refusal) = judge(check, rule, exchange, body).await {
            check.enforce(refusal, !rule.does.blocks(), exchange, context)?;
        }
    }
    Ok(())
}

async fn judge(
    check: &CheckContext<'_>,
    rule: &Rule<Firewall>,
    exchange: &Exchange,
    body: Option<BodyPrefix>,
) -> CheckResult {
    let body = body
        .ok_or_else(|| Refusal::new(Reason::EdgeFull, &rule.name, "the edge has no memory for the body"))?;
    let (request, client) = (&exchange.request, check.worker.shared.client_of(exchange));
    let (method, version, mut headers) =
        (request.method(), request.version(), Cow::Borrowed(request.headers()));
    if let Some(known) = request.extensions().get::<AuthenticatedUser>() {
        known.hide_credentials(headers.to_mut());
    }
    let (authority, target, is_body_whole) = (exchange.authority(), target_of(exchange), body.is_whole);
    let request = Request {
        method,
        version,
        authority,
        target,
        headers: &headers,
        client,
        body: &body.bytes,
        is_body_whole,
    };
    if let Some(result) = judge_inline(check, rule, &request) {
        return result;
    }
    let (method, headers) = (method.clone(), headers.into_owned());
    let (authority, target) = (authority.to_owned(), target.to_owned());
    let (engine, firewall) = (Arc::clone(&check.own.firewall), rule.does.clone());
    let work = move || {
        let (method, authority, target, headers) = (&method, authority.as_str(), target.as_str(), &headers);
        let request =
            Request { method, version, authority, target, headers, client, body: &body.bytes, is_body_whole };
        engine.rules().map(|rules| firewall.objection(rules, &request))
    };
    match check.own.inspecting.run(check.org, work).await {
        Ok(Ok(None)) => Ok(()),
        Ok(Ok(Some(why))) => Err(Refusal::new(Reason::FirewallBlocked, &rule.name, why)),
        Ok(Err(why)) => Err(Refusal::new(Reason::CheckUnavailable, &rule.name, why)),
        Err(reason) => Err(Refusal::new(reason, &rule.name, NO_TURN)),
    }
}

/// Most requests take less time to inspect than to hand to another thread. Returns `None` for the others.
fn judge_inline(
    check: &CheckContext<'_>,
    rule: &Rule<Firewall>,
    request: &Request<'_>,
) -> Option<CheckResult> {
    let rules = check.own.firewall.loaded().ok().filter(|_| request.is_small())?;
    let work = |time_max| rule.does.try_objection(rules, request, time_max);
    let objection = check.own.inspecting.try_inline(check.org, work)?;
    Some(objection.map_or(Ok(()), |why| Err(Refusal::new(Reason::FirewallBlocked, &rule.name, why))))
}
