//! Where changed routes would have sent public requests, of which only service, method and path template are known.

use super::verdict::{Effect, Verdict};
use crate::policy::observed::ObservedCalls;
use crate::policy::templates::{both, is_literal, matches};
use atoll_model::app::CompiledApp;
use atoll_model::route::{RouteMatch, RouteSpec};
use atoll_model::{Selector, ServiceName};
use atoll_routing::condition::Outcome;
use std::collections::BTreeSet;

/// The routes of an app before and after a deploy.
pub(super) struct RouteChange<'a> {
    /// One for each set of domains that are routed alike.
    scopes: Vec<Scope<'a>>,
}

struct Scope<'a> {
    /// Empty: the domains that no `[[host]]` names.
    domain: &'a str,
    old: RouteTable<'a>,
    new: RouteTable<'a>,
}

#[derive(PartialEq)]
struct RouteTable<'a> {
    routes: Vec<&'a RouteSpec>,
    /// Gets what no route takes. `None`: the app has several public services, and the domain decides.
    only_public: Option<&'a ServiceName>,
}

/// A route that may take some requests; without one, they go to the domain's own service.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    route: Option<&'a RouteSpec>,
    fallback: Option<&'a ServiceName>,
}

impl<'a> RouteChange<'a> {
    /// `None` if the routes stay as they are.
    pub(super) fn between(old: &'a CompiledApp, new: &'a CompiledApp) -> Option<Self> {
        let routed = old.hosts.iter().chain(&new.hosts).filter(|host| !host.routes.is_empty());
        let domains: BTreeSet<&str> =
            routed.flat_map(|host| &host.domains).map(String::as_str).chain([""]).collect();
        let mut scopes = Vec::<Scope<'_>>::new();
        for domain in domains {
            let (old, new) = (RouteTable::of(old, domain), RouteTable::of(new, domain));
            if !scopes.iter().any(|known| known.old == old && known.new == new) {
                scopes.push(Scope { domain, old, new });
            }
        }
        scopes.iter().any(|scope| scope.old.routes != scope.new.routes).then_some(Self { scopes })
    }

    pub(super) fn judge(&self, calls: &ObservedCalls) -> Option<Verdict> {
        let mut verdicts = Vec::new();
        for scope in &self.scopes {
            let before = scope.old.candidates(calls);
            // Otherwise the requests were for another domain, or are older than the present routes.
            if before.iter().any(|candidate| candidate.may_reach(&calls.service.service)) {
                verdicts.push((scope.domain, compare(&before, &scope.new.candidates(calls), calls)));
            }
        }
        let (domain, verdict) =
            verdicts.iter().find_map(|(domain, verdict)| Some((*domain, verdict.as_ref()?)))?;
        if verdicts.iter().all(|(_, other)| other.as_ref() == Some(verdict)) {
            return Some(verdict.clone());
        }
        let domain = if domain.is_empty() { "domains without routes of their own" } else { domain };
        Some(Effect::Unknown.because(format!("for {domain}: {}; domains are not recorded", verdict.detail)))
    }
}

fn compare(before: &[Candidate<'_>], after: &[Candidate<'_>], calls: &ObservedCalls) -> Option<Verdict> {
    let service = &calls.service.service;
    let decision =
        |candidate: &Candidate<'_>| (candidate.route.map(|route| route.matched.clone()), candidate.action());
    if before.iter().map(decision).eq(after.iter().map(decision)) {
        return None;
    }
    let reached = before.iter().filter(|candidate| candidate.may_reach(service));
    let was: BTreeSet<String> = reached.map(|candidate| candidate.or_to(service).action()).collect();
    let will: BTreeSet<String> = after.iter().map(Candidate::action).collect();
    if was == will && was.len() == 1 {
        return None;
    }
    let first =
        after.iter().find(|candidate| !was.contains(&candidate.action())).or_else(|| after.first())?;
    let detail = match first.route {
        Some(route) => format!("route `{}` {}", route.shown_name(), first.action()),
        None => format!("no route matches, so the edge {}", first.action()),
    };
    if will.len() == 1 && was.is_disjoint(&will) && (first.route.is_some() || first.fallback.is_some()) {
        let is_refusal =
            first.route.and_then(|route| route.respond.as_ref()).is_some_and(|respond| respond.status >= 400);
        return Some(if is_refusal { Effect::Refused } else { Effect::Rerouted }.because(detail));
    }
    let mut routes = after.iter().chain(before).filter_map(|candidate| candidate.route);
    let unknown = if routes.any(|route| has_conditions(&route.matched)) {
        "headers, queries and clients"
    } else {
        "exact paths and domains"
    };
    Some(Effect::Unknown.because(format!(
        "{detail}; which of these that changes depends on {unknown}, which are not recorded"
    )))
}

impl<'a> RouteTable<'a> {
    /// In the order of `routing::routes`: the domain with its port, the domain, every domain.
    fn of(app: &'a CompiledApp, domain: &str) -> Self {
        let named = [Some(domain), domain.rsplit_once(':').map(|(name, _)| name)].into_iter().flatten();
        let own = named
            .flat_map(|name| app.hosts.iter().filter(move |host| host.domains.iter().any(|own| own == name)));
        let hosts = own.chain(app.hosts.iter().filter(|host| host.domains.is_empty()));
        let mut public = app.services.iter().filter(|(_, spec)| spec.public).map(|(name, _)| name);
        Self {
            routes: hosts.flat_map(|host| &host.routes).collect(),
            only_public: public.next().filter(|_| public.next().is_none()),
        }
    }

    /// The routes that may take the requests, up to the first one that takes all that are left.
    fn candidates(&self, calls: &ObservedCalls) -> Vec<Candidate<'a>> {
        let mut candidates = Vec::new();
        for route in &self.routes {
            let outcome = takes(&route.matched, calls);
            candidates.extend(outcome.may_hold().then_some(Candidate { route: Some(route), fallback: None }));
            if outcome.must_hold() {
                return candidates;
            }
        }
        candidates.push(Candidate { route: None, fallback: self.only_public });
        candidates
    }
}

impl<'a> Candidate<'a> {
    /// What the edge answers itself is counted for the domain's own service, which may be any.
    fn may_reach(&self, service: &ServiceName) -> bool {
        match self.route {
            Some(route) if route.respond.is_some() || route.redirect.is_some() => true,
            Some(route) => route.targets().any(|(to, _)| to == service),
            None => self.fallback.is_none_or(|own| own == service),
        }
    }

    fn or_to(self, service: &'a ServiceName) -> Self {
        Self { fallback: self.fallback.or(Some(service)), ..self }
    }

    /// Says where requests go. Equal texts are equal destinations.
    fn action(&self) -> String {
        let target = |to: Option<&ServiceName>, select: Option<&Selector>| {
            let to = to.map_or("the domain's own service", ServiceName::as_str);
            select.map_or_else(|| to.to_owned(), |select| format!("{to} ({select})"))
        };
        match self.route {
            None => format!("sends to {}", target(self.fallback, None)),
            Some(RouteSpec { redirect: Some(redirect), .. }) => format!("redirects to {}", redirect.to),
            Some(RouteSpec { respond: Some(respond), .. }) => format!("responds with {}", respond.status),
            Some(RouteSpec { to, select, split, .. }) if split.is_empty() => {
                format!("sends to {}", target(to.as_ref(), select.as_ref()))
            }
            Some(RouteSpec { to, split, .. }) => {
                let parts = split.iter().map(|part| {
                    let condition =
                        part.when.as_ref().map(|when| format!(" and when {when}")).unwrap_or_default();
                    let to = target(part.to.as_ref().or(to.as_ref()), part.select.as_ref());
                    format!("{to} with weight {}{condition}", part.weight)
                });
                format!("splits among {}", parts.collect::<Vec<_>>().join(", "))
            }
        }
    }
}

fn takes(wanted: &RouteMatch, calls: &ObservedCalls) -> Outcome {
    let by_path = match &wanted.regex {
        _ if is_literal(&calls.template) => wanted.takes_path(&calls.template).into(),
        Some(_) => Outcome::Depends,
        None => matches(wanted.path_text(), &calls.template),
    };
    let by_method = match calls.known_method() {
        _ if wanted.methods.is_empty() => Outcome::Holds,
        Some(method) => {
            wanted.methods.iter().any(|own| own == method || (own == "GET" && method == "HEAD")).into()
        }
        None => Outcome::Depends,
    };
    both(both(by_path, by_method), if has_conditions(wanted) { Outcome::Depends } else { Outcome::Holds })
}

/// Whether more than path and method decides.
fn has_conditions(wanted: &RouteMatch) -> bool {
    !RouteMatch { path: None, regex: None, methods: Vec::new(), ..wanted.clone() }.is_default()
}
