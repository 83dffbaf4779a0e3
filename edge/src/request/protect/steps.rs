//! The order of the checks: lists and access rules, rate limits, the adaptive defense, authentication, limits by claims,
//! the organization's quota, the firewall. Cheap checks come first. Filters follow them all.

use super::auth::{self, sign_in};
use super::check::{CheckContext, CheckResult, Refusal};
use crate::protection::addresses::objection;
use crate::protection::{Client, HostRules};
use crate::request::context::RequestContext;
use crate::request::route::RequestFacts;
use atoll_model::Reason;
use atoll_proxy::Exchange;
use atoll_routing::condition::RequestAttributes;

/// The result of the steps that never wait.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ScreeningResult {
    Passes,
    /// [`CheckContext::examine`] has to follow.
    Waits,
}

impl CheckContext<'_> {
    /// Takes the steps that never wait.
    pub(crate) fn screen(
        &self,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> CheckResult<ScreeningResult> {
        self.quick_steps(exchange, context).inspect_err(|refusal| self.note(refusal, true, exchange, context))
    }

    /// Takes the steps that may wait: for a provider, a service, the body, or a processor.
    pub(crate) async fn examine(&self, exchange: &mut Exchange, context: &mut RequestContext) -> CheckResult {
        self.slow_steps(exchange, context)
            .await
            .inspect_err(|refusal| self.note(refusal, true, exchange, context))
    }

    fn quick_steps(
        &self,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> CheckResult<ScreeningResult> {
        let facts = self.facts(exchange);
        let client = Client::new(&self.snapshot.protection, self.own, self.org, facts.client);
        if let Some(why) = client.denial() {
            return Err(Refusal::new(Reason::AddressDenied, "addresses", why));
        }
        if let Some(rules) = self.rules {
            for rule in rules.access.matching(self.domain, &facts) {
                objection(&rule.does, &facts)
                    .map_or(Ok(()), |why| Err(Refusal::new(Reason::AddressDenied, &rule.name, why)))?;
            }
            let waits = self.waits(rules, &facts);
            // A refused preflight hides the 429 from the page, and an answered one reaches no instance.
            if !self.is_answered_preflight {
                super::limits::count(
                    self,
                    rules,
                    |limit| !(waits && limit.needs_claims()),
                    None,
                    exchange,
                    context,
                )?;
            }
            super::adaptive::admit(self, rules, &client, exchange, context)?;
            if waits {
                return Ok(ScreeningResult::Waits);
            }
            auth::scrub(rules, self.domain, exchange.request.headers_mut());
        }
        super::limits::count_quota(self).map(|()| ScreeningResult::Passes)
    }

    fn waits(&self, rules: &HostRules, facts: &RequestFacts<'_>) -> bool {
        rules.authenticates(self.domain, facts)
            || rules.firewall.deciding(self.domain, facts).any(|rule| rule.does.is_on())
            || sign_in::is_step(rules, self.domain, facts.path())
            || rules.filters.matching(self.domain, facts).next().is_some()
    }

    async fn slow_steps(&self, exchange: &mut Exchange, context: &mut RequestContext) -> CheckResult {
        let Some(rules) = self.rules else { return Ok(()) };
        if sign_in::is_step(rules, self.domain, exchange.request.uri().path()) {
            return Err(sign_in::take_step(self, rules, exchange).await);
        }
        let authenticated = auth::authenticate(self, rules, exchange, context).await?;
        let user = authenticated.as_ref().and_then(|known| known.user.as_deref());
        context.note_user(user);
        super::limits::count(self, rules, |limit| limit.needs_claims(), user, exchange, context)?;
        super::limits::count_quota(self)?;
        auth::scrub(rules, self.domain, exchange.request.headers_mut());
        if let Some(authenticated) = authenticated {
            exchange.request.extensions_mut().insert(authenticated);
        }
        super::firewall::inspect(self, rules, exchange, context).await
    }
}
