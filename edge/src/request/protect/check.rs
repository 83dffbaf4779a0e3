//! What every check of a request works with: its context, and the refusal that it may return.

use crate::protection::Protections;
use crate::protection::activity::Event;
use crate::protection::rules::HostRules;
use crate::request::context::RequestContext;
use crate::request::route::RequestFacts;
use crate::state::views::Snapshot;
use crate::state::{EdgeState, Worker};
use atoll_model::Reason;
use atoll_process::clock::unix_ms;
use atoll_proxy::http::headers::text_value;
use atoll_proxy::{Body, Exchange};
use atoll_routing::hosts::HostMatch;
use http::{HeaderName, HeaderValue, Response};
use std::rc::Rc;
use std::time::Duration;

/// What a step decides. Refusals are rare, and large.
pub(crate) type CheckResult<T = ()> = Result<T, Box<Refusal>>;

/// Why a request goes no further, and what its client is told.
#[derive(Debug, Default)]
pub(crate) struct Refusal {
    /// `None` if the edge only takes a step of a sign-in.
    pub(crate) reason: Option<Reason>,
    /// In place of the reason's page.
    pub(crate) response: Option<Response<Body>>,
    pub(crate) fields: Vec<(HeaderName, HeaderValue)>,
    pub(crate) tarpit: Option<Duration>,
    /// The rule, and what it objects to. For the app's owner, never for the client.
    pub(crate) rule: String,
    pub(crate) detail: String,
}

impl Refusal {
    pub(crate) fn new(reason: Reason, rule: &str, detail: impl Into<String>) -> Box<Self> {
        Box::new(Self {
            reason: Some(reason),
            rule: rule.to_owned(),
            detail: detail.into(),
            ..Self::default()
        })
    }

    /// Adds a field to the response, unless no field can have the value.
    pub(crate) fn with(mut self: Box<Self>, name: HeaderName, value: impl ToString) -> Box<Self> {
        self.fields.extend(text_value(&value.to_string()).map(|value| (name, value)));
        self
    }

    /// Holds the refusal back if its rule wants that, and there is room.
    pub(crate) async fn linger(&self, shared: &EdgeState, org: &str) {
        let Some(time) = self.tarpit else { return };
        if !shared.protections.tarpit.hold(org, tokio::time::timeout(time, shared.drain.draining())).await {
            shared.protections.metrics.tarpit_full.inc();
        }
    }
}

/// What the steps know about a request beside the request itself.
#[derive(Debug)]
pub(crate) struct CheckContext<'a> {
    pub(crate) worker: &'a Rc<Worker>,
    pub(crate) own: &'a Protections,
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) org: &'a str,
    pub(super) host: &'a HostMatch<'a>,
    /// The domain of the virtual host that the request's host falls under.
    pub(super) domain: &'a str,
    pub(super) rules: Option<&'a HostRules>,
    /// Whether the request is a CORS preflight that a route answers.
    pub(crate) is_answered_preflight: bool,
}

impl<'a> CheckContext<'a> {
    pub(crate) fn new(worker: &'a Rc<Worker>, snapshot: &'a Snapshot, host: &'a HostMatch<'a>) -> Self {
        let rules = snapshot.protection.hosts.get(&host.virtual_host().id).map(|rules| &**rules);
        Self {
            worker,
            own: &worker.shared.protections,
            snapshot,
            org: host.virtual_host().org(),
            host,
            domain: host.domain(),
            rules,
            is_answered_preflight: false,
        }
    }

    pub(crate) fn facts<'e>(&'e self, exchange: &'e Exchange) -> RequestFacts<'e> {
        RequestFacts::of(&self.worker.shared, exchange, self.host)
    }

    /// Refuses the request, or in a dry run only notes that.
    pub(crate) fn enforce(
        &self,
        refusal: Box<Refusal>,
        is_dry: bool,
        exchange: &Exchange,
        context: &mut RequestContext,
    ) -> CheckResult {
        if !is_dry {
            return Err(refusal);
        }
        self.note(&refusal, false, exchange, context);
        Ok(())
    }

    pub(super) fn note(
        &self,
        refusal: &Refusal,
        refused: bool,
        exchange: &Exchange,
        context: &mut RequestContext,
    ) {
        let Refusal { reason: Some(reason), rule, detail, .. } = refusal else { return };
        if !refused {
            self.own.metrics.noted.get_or_create(&[("reason", reason.code())]).inc();
        }
        context.note_protection(&format!("{rule}{}: {detail}", if refused { "" } else { " (not enforced)" }));
        if let Some(rules) = self.rules {
            let request = &exchange.request;
            let event = Event {
                at_ms: unix_ms(),
                request_id: context.request_id().to_owned(),
                client: context.client(),
                request: format!("{:.20} {:.200}", request.method().as_str(), request.uri().path()),
                refused,
                detail: detail.clone(),
            };
            rules.app.record(rule, event);
        }
    }
}
