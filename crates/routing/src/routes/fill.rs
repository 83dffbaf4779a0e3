//! Fills the templates of a route with what is known about a request.

use super::Route;
use crate::condition::RequestAttributes;
use atoll_model::route::{Part, Redirect, RouteSpec, Template, Variable};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::borrow::Cow;

/// Escaped in every component, as is all that is not ASCII. `%` is not: paths and queries have their escapes already.
const NOT_IN_URI: &AsciiSet = &CONTROLS.add(b' ');
/// What is plain text in a path, and has a meaning in a query.
const NOT_IN_PARAMETER: &AsciiSet = &NOT_IN_URI.add(b'&').add(b'+').add(b'=').add(b';').add(b'#');

/// A request, as the templates of the route that takes it see it.
#[derive(Debug, Clone)]
pub struct TemplateContext<'a, F> {
    facts: &'a F,
    request_id: &'a str,
    captures: Vec<(&'a str, &'a str)>,
}

impl<'a, F: RequestAttributes> TemplateContext<'a, F> {
    /// Reads what the route's path names.
    #[must_use]
    pub fn new(route: &'a Route, facts: &'a F, request_id: &'a str) -> Self {
        Self { facts, request_id, captures: route.captures(facts.path()) }
    }

    /// Replaces the variables of a template.
    #[must_use]
    pub fn fill(&self, template: &Template) -> String {
        template.fill(|variable| self.value(variable))
    }

    fn value(&self, variable: &Variable) -> Cow<'a, str> {
        let facts = self.facts;
        match variable {
            Variable::ClientIp => Cow::Owned(facts.client().to_canonical().to_string()),
            Variable::EdgeRegion => facts.edge_region().into(),
            Variable::EdgeSite => facts.edge_site().into(),
            Variable::RequestId => self.request_id.into(),
            Variable::RequestHost => facts.host().into(),
            Variable::RequestPath => facts.path().into(),
            Variable::RequestQuery => facts.query().into(),
            Variable::Capture(name) => {
                let known = self.captures.iter().find(|(known, _)| *known == &**name);
                known.map(|(_, value)| *value).unwrap_or_default().into()
            }
        }
    }

    /// Where a redirect leads. The request's query is kept, unless the redirect has one.
    #[must_use]
    pub fn location(&self, redirect: &Redirect) -> String {
        let mut location = self.fill_uri(&redirect.to);
        // `//host` would lead to another host than the one that was meant.
        if redirect.to.as_str().starts_with('/') {
            let path = location.trim_start_matches('/').len();
            location.replace_range(..location.len() - path, "/");
        }
        let query = self.facts.query();
        if !is_in_query(before_fragment(redirect.to.as_str())) && !query.is_empty() {
            let query = format!("?{}", utf8_percent_encode(query, NOT_IN_URI));
            location.insert_str(before_fragment(&location).len(), &query);
        }
        location
    }

    /// Like [`Self::fill`], and escapes each value for the component of the URI in which it lands.
    #[must_use]
    pub fn fill_uri(&self, template: &Template) -> String {
        let mut uri = String::new();
        for part in template.parts() {
            let (text, escaped) = match part {
                Part::Text(text) => (Cow::Borrowed(&**text), NOT_IN_URI),
                Part::Variable(query @ Variable::RequestQuery) => (self.value(query), NOT_IN_URI),
                Part::Variable(other) if is_in_query(&uri) => (self.value(other), NOT_IN_PARAMETER),
                Part::Variable(other) => (self.value(other), NOT_IN_URI),
            };
            uri.extend(utf8_percent_encode(&text, escaped));
        }
        uri
    }
}

fn before_fragment(uri: &str) -> &str {
    uri.split_once('#').map_or(uri, |(before, _)| before)
}

/// Whether the start of a URI ends within a query. Single-page apps have one in the fragment, too.
fn is_in_query(start: &str) -> bool {
    start.rsplit('#').next().is_some_and(|component| component.contains('?'))
}

/// The place in the client's eyes of what an instance calls `path`, if the route replaces one prefix by another.
#[must_use]
pub fn restored(spec: &RouteSpec, path: &str) -> Option<String> {
    let (outside, inside) = spec.prefixes()?;
    let rest = path.strip_prefix(inside).or_else(|| (path == inside.trim_end_matches('/')).then_some(""))?;
    Some(format!("{outside}{rest}"))
}
