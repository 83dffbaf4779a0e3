//! The rules of a virtual host, in the form in which they are applied.

use super::activity::App;
use super::adaptive::AppDefense;
use super::auth::Auth;
use super::filters::Filter;
use super::firewall::Firewall;
use super::limits::Limit;
use super::{Protections, TableError};
use arc_swap::ArcSwapOption;
use atoll_model::protection::{AccessRule, Adaptive, Protection};
use atoll_model::route::RouteMatch;
use atoll_routing::condition::{Outcome, RequestAttributes};
use atoll_routing::limit::counter_of;
use atoll_routing::matcher::{Matcher, deciding};
use atoll_wire::record::VirtualHost;
use std::sync::Arc;

/// A rule with the requests to which it applies.
#[derive(Debug)]
pub(crate) struct Rule<T> {
    /// What logs and `atoll protection` call it.
    pub(crate) name: String,
    /// Empty: all.
    domains: Vec<String>,
    matcher: Matcher,
    pub(crate) does: T,
}

impl<T> Rule<T> {
    pub(crate) fn may_match(&self, facts: &impl RequestAttributes) -> bool {
        self.matcher.test(facts).may_hold()
    }
}

/// The rules of one kind, in their order.
#[derive(Debug)]
pub(crate) struct Rules<T>(Vec<Rule<T>>);

impl<T> Rules<T> {
    fn add(&mut self, name: String, domains: &[String], matched: &RouteMatch, does: T) {
        self.0.push(Rule { name, domains: domains.to_vec(), matcher: Matcher::new(matched), does });
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rule<T>> {
        self.0.iter()
    }

    /// The rules for a domain of the virtual host, whatever the request is.
    pub(crate) fn of<'r>(&'r self, domain: &str) -> impl Iterator<Item = &'r Rule<T>> {
        self.0
            .iter()
            .filter(move |rule| rule.domains.is_empty() || rule.domains.iter().any(|own| own == domain))
    }

    fn tested<'r>(
        &'r self,
        domain: &str,
        facts: &impl RequestAttributes,
    ) -> impl Iterator<Item = (Outcome, &'r Rule<T>)> {
        self.of(domain).map(|rule| (rule.matcher.test(facts), rule))
    }

    /// Every rule that may match.
    pub(crate) fn matching<'r>(
        &'r self,
        domain: &str,
        facts: &impl RequestAttributes,
    ) -> impl Iterator<Item = &'r Rule<T>> {
        self.tested(domain, facts).filter(|(outcome, _)| outcome.may_hold()).map(|(_, rule)| rule)
    }

    /// The first rule that matches, and those before it that may.
    pub(crate) fn deciding<'r>(
        &'r self,
        domain: &str,
        facts: &impl RequestAttributes,
    ) -> impl Iterator<Item = &'r Rule<T>> {
        deciding(self.tested(domain, facts))
    }
}

/// All rules of a virtual host.
#[derive(Debug)]
pub(crate) struct HostRules {
    pub(crate) app: Arc<App>,
    pub(crate) access: Rules<AccessRule>,
    pub(crate) limits: Rules<Limit>,
    pub(crate) adaptive: Rules<(Adaptive, Arc<AppDefense>)>,
    pub(crate) auth: Rules<Auth>,
    pub(crate) firewall: Rules<Firewall>,
    pub(crate) filters: Rules<Filter>,
    /// The rules whose filters still run, until the modules of these are loaded.
    previous: ArcSwapOption<Self>,
}

impl HostRules {
    /// Prepares the rules of a record; `None` if it has none.
    pub(crate) fn of(host: &VirtualHost, protections: &Protections) -> Result<Option<Self>, TableError> {
        if host.protection.is_empty() {
            return Ok(None);
        }
        let mut rules = Self {
            app: protections.apps.of(format!("{}/{}", host.org, host.app), &host.cookie_key),
            access: Rules(Vec::new()),
            limits: Rules(Vec::new()),
            adaptive: Rules(Vec::new()),
            auth: Rules(Vec::new()),
            firewall: Rules(Vec::new()),
            filters: Rules(Vec::new()),
            previous: ArcSwapOption::empty(),
        };
        for section in &host.protection {
            let protection: Protection = serde_json::from_str(&section.rules)?;
            if let Some((field, what)) = protection.faults().first() {
                return Err(TableError::Invalid(format!("{field}: {what}")));
            }
            rules.add(&section.domains, &protection, protections);
            for rule in &protection.filters {
                let filter = Filter::new(rule, &rules.app, &protections.modules)
                    .ok_or_else(|| TableError::Invalid("a filter has no module".to_owned()))?;
                rules.filters.add(format!("filter {}", rule.name()), &section.domains, &rule.matched, filter);
            }
        }
        Ok(Some(rules))
    }

    /// Lets the filters of `before` run while new modules are fetched, so that no request waits for control. A filter
    /// for other requests may be there to keep them out, and is waited for.
    pub(crate) fn succeeding(self, before: Option<&Arc<Self>>) -> Self {
        fn scope(rule: &Rule<Filter>) -> (&[String], &RouteMatch) {
            (&rule.domains, &rule.does.spec.matched)
        }
        let before = before.filter(|before| {
            !self.has_modules() && before.filters.iter().map(scope).eq(self.filters.iter().map(scope))
        });
        self.previous.store(before.map(|before| before.stand_in().unwrap_or_else(|| Arc::clone(before))));
        self
    }

    /// The rules whose filters run in place of these.
    pub(crate) fn stand_in(&self) -> Option<Arc<Self>> {
        let previous = self.previous.load_full()?;
        if self.has_modules() {
            self.previous.store(None);
            return None;
        }
        Some(previous)
    }

    fn has_modules(&self) -> bool {
        self.filters.iter().all(|rule| rule.does.module.get().is_ok())
    }

    /// Whether a rule wants credentials of the request.
    pub(crate) fn authenticates(&self, domain: &str, facts: &impl RequestAttributes) -> bool {
        self.auth.deciding(domain, facts).any(|rule| !rule.does.spec.open)
    }

    fn add(&mut self, domains: &[String], protection: &Protection, protections: &Protections) {
        let name = |kind: &str, matched: &RouteMatch| format!("{kind} {}", matched.path_text());
        for rule in &protection.access {
            self.access.add(name("access", &rule.matched), domains, &rule.matched, rule.clone());
        }
        // A host's rule counts apart from an equal one of another host.
        let secret = counter_of(self.app.secret, domains.join(" ").as_bytes());
        for rule in &protection.limits {
            let limit = Limit::new(rule, secret, protections.region.as_str());
            self.limits.add(format!("limit {}", rule.shown_name()), domains, &rule.matched, limit);
        }
        for rule in &protection.auth {
            let auth = Auth::new(rule, &protections.providers);
            self.auth.add(name("auth", &rule.matched), domains, &rule.matched, auth);
        }
        for rule in &protection.firewall {
            let firewall = Firewall::new(rule, &protections.firewall);
            self.firewall.add(name("firewall", &rule.matched), domains, &rule.matched, firewall);
        }
        if let Some(adaptive) = &protection.adaptive {
            let learner = protections.apps.learner(&self.app, adaptive);
            self.adaptive.add(
                "adaptive".to_owned(),
                domains,
                &RouteMatch::default(),
                (adaptive.clone(), learner),
            );
        }
    }
}
