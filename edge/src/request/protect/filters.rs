//! Shows a request to the filters that match it, and its response to the same ones in reverse order.

mod bodies;

use super::auth::{self, AuthenticatedUser};
use super::check::{CheckContext, CheckResult, Refusal};
use crate::protection::filters::Filter;
use crate::protection::rules::{HostRules, Rule};
use crate::request::context::RequestContext;
use crate::request::normalize::{WrittenPath, normalize_path};
use atoll_model::Reason;
use atoll_proxy::http::headers::CheckedFields;
use atoll_proxy::{Body, Exchange, WrittenTarget};
use atoll_routing::fields::{are_alike, may_override_method};
use atoll_wasm::{Changes, ClientInfo, FilterError, Message, Plugin, StartLine, Stream};
use aws_lc_rs::digest;
use bodies::{BodyBuffer, BufferError};
use data_encoding::BASE64URL_NOPAD;
use http::{HeaderMap, HeaderName, Response};
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for a module: after a restart of the edge, or at a filter's first deploy.
const LOAD_WAIT: Duration = Duration::from_secs(5);

/// The filters of one request.
pub(super) struct FilterChain<'a> {
    check: &'a CheckContext<'a>,
    bodies: BodyBuffer<'a>,
    /// Those that wait for the response.
    streams: Vec<(&'a Rule<Filter>, Stream)>,
    /// What they have written to the request's fields.
    written: Vec<u8>,
}

impl<'a> FilterChain<'a> {
    pub(super) fn new(check: &'a CheckContext<'a>, exchange: &Exchange) -> Self {
        Self {
            check,
            bodies: BodyBuffer::new(check.worker, check.org, &exchange.request),
            streams: Vec::new(),
            written: Vec::new(),
        }
    }

    /// Changes the request, or returns a filter's own response to it.
    pub(super) async fn on_request(
        &mut self,
        rules: Option<&'a HostRules>,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> CheckResult<Option<Response<Body>>> {
        let (check, Some(rules)) = (self.check, rules) else { return Ok(None) };
        for rule in rules.filters.of(check.domain) {
            if !rule.may_match(&check.facts(exchange)) {
                continue;
            }
            let mut stream = match self.show_request(rules, rule, exchange, context).await {
                Ok(stream) => stream,
                Err(refusal) => {
                    self.enforce(rule, refusal, exchange, context)?;
                    continue;
                }
            };
            // A request that is half changed can't go on, not even with `fail_open`.
            let reply = self
                .change_request(rule, stream.changes(), exchange)
                .inspect_err(|refusal| check.note(refusal, true, exchange, context))?;
            self.streams.push((rule, stream));
            if reply.is_some() {
                context.note_filter_reply();
                return Ok(reply);
            }
        }
        if !self.written.is_empty() {
            auth::scrub(check.rules.unwrap_or(rules), check.domain, exchange.request.headers_mut());
            // The instance may respond by these fields without saying so in `Vary`.
            context.filter_variant = Some(
                BASE64URL_NOPAD.encode(&digest::digest(&digest::SHA256, &self.written).as_ref()[..18]).into(),
            );
        }
        if self.streams.iter().any(|(rule, _)| rule.does.spec.response_body_bytes.is_some()) {
            bodies::ask_for_readable(exchange.request.headers_mut());
        }
        Ok(None)
    }

    async fn show_request(
        &self,
        rules: &HostRules,
        rule: &Rule<Filter>,
        exchange: &mut Exchange,
        context: &RequestContext,
    ) -> CheckResult<Stream> {
        let plugin = self
            .plugin(rules, &rule.does)
            .await
            .map_err(|why| Refusal::new(Reason::FilterUnavailable, &rule.name, why))?;
        let content = self
            .bodies
            .of_request(&rule.does.spec, &mut exchange.request)
            .await
            .map_err(|error| unreadable(rule, error))?;
        let (request, scheme) =
            (&exchange.request, if exchange.connection.tls.is_some() { "https" } else { "http" });
        let (mut fields, known) =
            (request.headers().clone(), request.extensions().get::<AuthenticatedUser>());
        known.inspect(|known| known.hide_credentials(&mut fields));
        let user = known.and_then(|known| Some(known.user.as_ref()?.text("sub")?.to_string()));
        let message = Message::new(
            StartLine::Request(request.method().clone(), request.uri().clone(), scheme),
            fields,
            content,
        );
        let shown = self.check.worker.filters.on_request(
            plugin,
            ClientInfo { address: context.client(), user },
            message,
        );
        shown.await.map_err(|error| failed(rule, &error))
    }

    async fn plugin(&self, rules: &HostRules, filter: &Filter) -> Result<Arc<Plugin>, String> {
        if filter.module.get().is_err() {
            let _late = Box::pin(tokio::time::timeout(LOAD_WAIT, filter.module.loaded())).await;
        }
        let CheckContext { snapshot, own, org, .. } = self.check;
        filter.plugin(org, |name| {
            Ok(snapshot.protection.secret(own, &rules.app.name, name)?.plain.text.as_str())
        })
    }

    fn change_request(
        &mut self,
        rule: &Rule<Filter>,
        changes: &mut Changes,
        exchange: &mut Exchange,
    ) -> CheckResult<Option<Response<Body>>> {
        if let Some(reply) = changes.reply.take() {
            return self.bodies.reply(*reply).map(Some).map_err(|error| unreadable(rule, error));
        }
        let is_retargeted = changes.path.is_some()
            || changes.fields.iter().any(|(name, _)| may_override_method(name.as_str()));
        let passed = is_retargeted.then(|| self.guards(rule, exchange));
        let request = &mut exchange.request;
        remove_aliases(changes, request.headers_mut());
        changes.apply(request.headers_mut());
        for (name, values) in &changes.fields {
            self.written.extend_from_slice(name.as_ref());
            values.iter().for_each(|value| self.written.extend([0].iter().chain(value.as_bytes())));
            self.written.push(b'\n');
        }
        if let Some(body) = changes.body.take() {
            *request.body_mut() = self
                .bodies
                .replacement(body, request.headers_mut())
                .map_err(|error| unreadable(rule, error))?;
        }
        if let Some(path) = &changes.path {
            *request.uri_mut() = path.clone().into();
            request.extensions_mut().remove::<WrittenPath>();
            request.extensions_mut().remove::<WrittenTarget>();
            normalize_path(request)
                .map_err(|reply| Refusal::new(reply.reason, &rule.name, "it writes an ambiguous path"))?;
        }
        let skipped = passed.and_then(|passed| {
            self.guards(rule, exchange)
                .into_iter()
                .find(|new| !passed.iter().any(|old| std::ptr::eq(*old, *new)))
        });
        skipped.map_or(Ok(None), |guard| {
            Err(Refusal::new(
                Reason::FilterFailed,
                &rule.name,
                format!("it rewrites the request past the rule `{guard}`"),
            ))
        })
    }

    /// The names of the rules before `filter` that decide who may make this request.
    fn guards(&self, filter: &Rule<Filter>, exchange: &Exchange) -> Vec<&'a String> {
        let (Some(rules), domain, facts) = (self.check.rules, self.check.domain, self.check.facts(exchange))
        else {
            return Vec::new();
        };
        let auth = rules.auth.deciding(domain, &facts).filter(|rule| !rule.does.spec.open);
        let earlier =
            rules.filters.of(domain).take_while(|rule| rule.does.spec.matched != filter.does.spec.matched);
        (rules.access.matching(domain, &facts).map(|rule| &rule.name))
            .chain(auth.map(|rule| &rule.name))
            .chain(
                earlier
                    .filter(|rule| !rule.does.spec.fail_open && rule.may_match(&facts))
                    .map(|rule| &rule.name),
            )
            .collect()
    }

    pub(super) async fn on_response(
        &mut self,
        mut response: Response<Body>,
        exchange: &Exchange,
        context: &mut RequestContext,
    ) -> CheckResult<Response<Body>> {
        let status = response.status();
        while let Some((rule, stream)) = self.streams.pop() {
            if let Err(refusal) = self.show_response(rule, stream, &mut response).await {
                self.enforce(rule, refusal, exchange, context)?;
            }
        }
        if response.status() != status {
            context.note_filter_reply();
        }
        Ok(response)
    }

    /// Leaves the response as it was if the filter fails.
    async fn show_response(
        &self,
        rule: &Rule<Filter>,
        stream: Stream,
        response: &mut Response<Body>,
    ) -> CheckResult {
        CheckedFields::expand(response);
        let content = self
            .bodies
            .of_response(&rule.does.spec, response)
            .await
            .map_err(|error| unreadable(rule, error))?;
        let message = Message::new(
            StartLine::Response(response.status()),
            std::mem::take(response.headers_mut()),
            content,
        );
        let (Message { fields, mut changes, .. }, result) =
            self.check.worker.filters.on_response(stream, message).await;
        *response.headers_mut() = fields;
        result.map_err(|error| failed(rule, &error))?;
        if let Some(reply) = changes.reply.take() {
            *response = self.bodies.reply(*reply).map_err(|error| unreadable(rule, error))?;
            return Ok(());
        }
        if let Some(body) = changes.body.take() {
            Box::pin(self.bodies.replace_response(body, response))
                .await
                .map_err(|error| unreadable(rule, error))?;
        }
        changes.apply(response.headers_mut());
        if let Some(status) = changes.status {
            *response.status_mut() = status;
            response.extensions_mut().remove::<atoll_proxy::ReasonPhrase>();
        }
        Ok(())
    }

    /// With `fail_open` a failure is only noted, unless the message itself has broken off.
    fn enforce(
        &self,
        rule: &Rule<Filter>,
        refusal: Box<Refusal>,
        exchange: &Exchange,
        context: &mut RequestContext,
    ) -> CheckResult {
        use Reason::{BodyTooLarge, EdgeFull, FilterFailed, FilterLimit, FilterUnavailable};
        let is_intact = matches!(
            refusal.reason,
            Some(FilterFailed | FilterLimit | FilterUnavailable | BodyTooLarge | EdgeFull)
        );
        let goes_on = rule.does.spec.fail_open && is_intact;
        self.check.note(&refusal, !goes_on, exchange, context);
        if goes_on { Ok(()) } else { Err(refusal) }
    }
}

/// Programs that get fields as environment variables can't tell a client's `x_user` from the filter's `x-user`.
fn remove_aliases(changes: &Changes, fields: &mut HeaderMap) {
    let is_alias = |name: &&HeaderName| {
        name.as_str().contains('_')
            && changes.fields.iter().any(|(own, _)| are_alike(own.as_str(), name.as_str()))
    };
    for name in fields.keys().filter(is_alias).cloned().collect::<Vec<_>>() {
        fields.remove(name);
    }
}

fn failed(rule: &Rule<Filter>, error: &FilterError) -> Box<Refusal> {
    let reason =
        if matches!(error, FilterError::Trap(_)) { Reason::FilterFailed } else { Reason::FilterLimit };
    Refusal::new(reason, &rule.name, error.to_string())
}

fn unreadable(rule: &Rule<Filter>, BufferError(reason, detail): BufferError) -> Box<Refusal> {
    Refusal::new(reason, &rule.name, detail)
}
