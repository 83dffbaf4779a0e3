//! Decides which route of a virtual host takes a request, and where it goes.
//!
//! Routes are tried in this order: those whose `[[host]]` names the domain with the request's port, then those that name the
//! domain, then those of every domain; among them in the manifest's order. The first one that matches decides.

mod cors;
mod fill;
mod split;

pub use cors::{PREFLIGHT_STATUS, Preflight, RoutingView, cors_fields, preflight};
pub use fill::{TemplateContext, restored};
pub use split::{Seed, Split, Target};

use crate::condition::{self, RequestAttributes};
use crate::matcher::Matcher;
use crate::path::{as_read, has_other_readings};
use atoll_model::condition::Expression;
use atoll_model::route::{Cors, DirectResponse, PathRegex, Redirect, RoutePath, RouteSpec};
use atoll_model::{RegionName, Selector, ServiceName};
use std::fmt;
use std::sync::Arc;

/// The revisions that a route selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subset {
    /// The service.
    pub service: ServiceName,
    /// What selects them.
    pub select: Selector,
    /// Ids of the revisions, separated by commas.
    pub revisions: Arc<str>,
    /// The regions where they run.
    pub regions: Vec<RegionName>,
}

/// The routes of a virtual host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Routes {
    /// Routes for some domains, in the order in which they are tried.
    scopes: Box<[Scope]>,
    /// Routes for every domain. They come last.
    everywhere: Box<[Candidate]>,
    has_read_your_writes: bool,
}

/// A domain for which the routes of a `[[host]]` are.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Scope {
    domain: Box<str>,
    /// `None`: every port.
    port: Option<u16>,
    routes: Arc<[Candidate]>,
}

impl Scope {
    /// Parses a domain that may have a port.
    fn of(domain: &str, routes: Arc<[Candidate]>) -> Self {
        let (name, port) = match domain.rsplit_once(':') {
            Some((name, port)) => (name, port.parse().ok()),
            None => (domain, None),
        };
        Self { domain: name.into(), port, routes }
    }
}

/// A route beside the start of the paths that it takes. Most routes don't take a request, and their memory is then not read: with
/// many hosts, waiting for it would be most of a decision's time.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Candidate {
    start: [u8; START_BYTES],
    start_len: u8,
    /// Whether the route takes every path that is or is below the start.
    is_prefix: bool,
    route: Arc<Route>,
}

/// With its length and the route's address, a candidate has 24 bytes.
const START_BYTES: usize = 14;

/// Whether a route takes a path, as far as the start of its own says.
enum PrefixMatch {
    No,
    Maybe,
    Yes,
}

impl Candidate {
    fn new(route: Route) -> Self {
        // A refusal also takes paths that start in another case.
        let path = route.path.as_ref().filter(|_| route.refusal.is_none()).map_or("", RoutePath::as_str);
        // `/a/**` also takes `/a`.
        let fixed = path.split(['*', '{']).next().unwrap_or_default().trim_end_matches('/').as_bytes();
        let is_whole =
            route.path.is_none() || path.len() == fixed.len() + "/**".len() && path.ends_with("/**");
        let is_prefix = is_whole && route.regex.is_none() && fixed.len() <= START_BYTES;
        let fixed = &fixed[..fixed.len().min(START_BYTES)];
        let mut start = [0; START_BYTES];
        start[..fixed.len()].copy_from_slice(fixed);
        // A length of 0 fits every path.
        Self { start, start_len: u8::try_from(fixed.len()).unwrap_or(0), is_prefix, route: Arc::new(route) }
    }

    /// `has_readings`: instances may read the path in several ways.
    fn fits(&self, path: &str, has_readings: bool) -> PrefixMatch {
        if has_readings {
            return PrefixMatch::Maybe;
        }
        match path.as_bytes().strip_prefix(&self.start[..usize::from(self.start_len)]) {
            None => PrefixMatch::No,
            Some([] | [b'/', ..]) if self.is_prefix => PrefixMatch::Yes,
            Some(_) if self.is_prefix => PrefixMatch::No,
            Some(_) => PrefixMatch::Maybe,
        }
    }
}

/// A route, in the form in which it is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    test: Option<Expression>,
    /// What becomes of the requests.
    pub action: Action,
    /// Everything that few routes have; `None` if this one has none of it.
    pub spec: Option<Box<RouteSpec>>,
    path: Option<RoutePath>,
    regex: Option<Box<PathRegex>>,
    /// Set if the route refuses requests: it then reads paths as access rules do.
    refusal: Option<Box<Matcher>>,
    /// Tells routes of an app apart, also those with the same name. Changes with what the route says.
    pub id: u64,
    /// Where copies of the requests go.
    pub mirror: Option<Box<Target>>,
    /// The name that people read.
    pub name: Arc<str>,
}

/// What becomes of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// A service gets it.
    Forward(Target),
    /// One of several services or revisions gets it.
    Split(Split),
    /// The client is sent elsewhere.
    Redirect(Box<Redirect>),
    /// The edge answers.
    Respond(Box<DirectResponse>),
}

/// Why a route does not take a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MismatchReason<'r> {
    /// The path does not match.
    Path,
    /// The path matches, but this does not hold.
    Test(&'r Expression),
}

impl fmt::Display for MismatchReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path => f.write_str("the path does not match"),
            Self::Test(test) => write!(f, "this does not hold: {test}"),
        }
    }
}

/// A route can't be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// It says nothing about what to do.
    #[error("route `{0}` has no action")]
    Action(String),
    /// The revisions that it selects are not known.
    #[error("route `{route}` selects `{select}` of {service}, which no revision has")]
    Subset {
        /// The route's name.
        route: String,
        /// The service.
        service: ServiceName,
        /// What selects the revisions.
        select: String,
    },
}

impl Routes {
    /// Prepares the routes of an app, `org/app`, for some of its domains. Each section has the domains, perhaps with a port, for
    /// which its routes are; none for all.
    ///
    /// # Errors
    /// When a route has no action or selects unknown revisions.
    pub fn new(
        app: &str,
        sections: impl IntoIterator<Item = (Vec<String>, Vec<RouteSpec>)>,
        subsets: &[Subset],
    ) -> Result<Self, RouteError> {
        let (mut scopes, mut everywhere, mut has_read_your_writes) = (Vec::new(), Vec::new(), false);
        for (domains, specs) in sections {
            has_read_your_writes |= specs.iter().any(|spec| spec.read_your_writes_ms.is_some());
            let routes = specs.into_iter().map(|spec| Route::new(app, spec, subsets));
            let routes = routes.collect::<Result<Vec<_>, _>>()?.into_iter().map(Candidate::new);
            if domains.is_empty() {
                everywhere.extend(routes);
            } else {
                let routes: Arc<[_]> = routes.collect();
                scopes.extend(domains.iter().map(|domain| Scope::of(domain, Arc::clone(&routes))));
            }
        }
        scopes.sort_by_key(|scope| scope.port.is_none());
        Ok(Self { scopes: scopes.into(), everywhere: everywhere.into(), has_read_your_writes })
    }

    /// Whether a route keeps clients in its region.
    #[must_use]
    pub const fn has_read_your_writes(&self) -> bool {
        self.has_read_your_writes
    }

    /// Whether there is no route.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.everywhere.is_empty() && self.scopes.iter().all(|scope| scope.routes.is_empty())
    }

    /// The routes for a domain of the virtual host and the port that the request names, in the order in which they are tried.
    pub fn of<'r>(&'r self, domain: &'r str, port: Option<u16>) -> impl Iterator<Item = &'r Arc<Route>> {
        self.candidates(domain, port).map(|candidate| &candidate.route)
    }

    fn candidates<'r>(&'r self, domain: &'r str, port: Option<u16>) -> impl Iterator<Item = &'r Candidate> {
        let is_for = move |scope: &&Scope| {
            *scope.domain == *domain && scope.port.is_none_or(|known| port == Some(known))
        };
        self.scopes.iter().filter(is_for).flat_map(|scope| &*scope.routes).chain(&self.everywhere)
    }

    /// Finds the route that takes a request. Tells `missed` about each one that was tried before.
    pub fn find<'r>(
        &'r self,
        domain: &'r str,
        port: Option<u16>,
        facts: &impl RequestAttributes,
        mut missed: impl FnMut(&'r Route, MismatchReason<'r>),
    ) -> Option<&'r Arc<Route>> {
        let path = facts.path();
        let has_readings = has_other_readings(path);
        let found = self.candidates(domain, port).find(|candidate| {
            let why = match candidate.fits(path, has_readings) {
                PrefixMatch::No => Some(MismatchReason::Path),
                PrefixMatch::Maybe => candidate.route.misses(facts),
                PrefixMatch::Yes => candidate.route.fails_test(facts),
            };
            why.map(|why| missed(&candidate.route, why)).is_none()
        });
        found.map(|candidate| &candidate.route)
    }

    /// Every cluster that the routes name, some of them several times.
    pub fn clusters(&self) -> impl Iterator<Item = &Arc<str>> {
        self.scopes
            .iter()
            .flat_map(|scope| &*scope.routes)
            .chain(&self.everywhere)
            .flat_map(|candidate| match &candidate.route.action {
                Action::Forward(target) => std::slice::from_ref(target).iter(),
                Action::Split(split) => split.targets().iter(),
                Action::Redirect(_) | Action::Respond(_) => [].iter(),
            })
            .map(|target| &target.cluster)
    }
}

impl Route {
    fn new(app: &str, spec: RouteSpec, subsets: &[Subset]) -> Result<Self, RouteError> {
        let name: Arc<str> = spec.shown_name().into();
        let target = |service: &ServiceName, select: Option<&Selector>| {
            let of = |select: &Selector| {
                let is_it = |subset: &&Subset| subset.service == *service && subset.select == *select;
                let missing = || RouteError::Subset {
                    route: name.to_string(),
                    service: service.clone(),
                    select: select.to_string(),
                };
                subsets.iter().find(is_it).cloned().map(Arc::new).ok_or_else(missing)
            };
            Ok(Target { cluster: format!("{app}/{service}").into(), subset: select.map(of).transpose()? })
        };
        let action = if let Some(redirect) = &spec.redirect {
            Action::Redirect(Box::new(redirect.clone()))
        } else if let Some(respond) = &spec.respond {
            Action::Respond(Box::new(respond.clone()))
        } else if !spec.split.is_empty() {
            Action::Split(Split::new(&spec, target)?)
        } else if let Some(to) = &spec.to {
            Action::Forward(target(to, spec.select.as_ref())?)
        } else {
            return Err(RouteError::Action(name.to_string()));
        };
        let mirror = spec.mirror.as_ref().and_then(|mirror| {
            let to = mirror.to.as_ref().or(spec.to.as_ref())?;
            Some(target(to, mirror.select.as_ref()).map(Box::new))
        });
        let mirror = mirror.transpose()?;
        let test = spec.matched.test();
        let (path, regex) = (spec.matched.path.clone(), spec.matched.regex.clone().map(Box::new));
        let plain = RouteSpec {
            name: spec.name.clone(),
            matched: spec.matched.clone(),
            to: spec.to.clone(),
            select: spec.select.clone(),
            ..RouteSpec::default()
        };
        let has_more = spec != plain && !matches!(action, Action::Redirect(_) | Action::Respond(_))
            || !spec.response_headers.is_empty()
            || spec.cors.is_some();
        let refuses = spec.respond.as_ref().is_some_and(|respond| matches!(respond.status, 401 | 403 | 404));
        let refusal = refuses.then(|| Box::new(Matcher::new(&spec.matched)));
        let id = Seed::of(serde_json::to_string(&spec).unwrap_or_default().as_bytes()).0;
        Ok(Self {
            id,
            name,
            path,
            regex,
            refusal,
            test,
            action,
            mirror,
            spec: has_more.then(|| Box::new(spec)),
        })
    }

    /// Why the route does not take a request; `None` if it does.
    ///
    /// Only the instance knows which value of a repeated field counts. A route that keeps requests away from instances takes a
    /// request if any choice of values matches, one that lets them in only if every choice does.
    #[must_use]
    pub fn misses(&self, facts: &impl RequestAttributes) -> Option<MismatchReason<'_>> {
        if !self.takes_path(facts.path()) {
            return Some(MismatchReason::Path);
        }
        self.fails_test(facts)
    }

    /// Like [`Self::misses`], for a path that the route takes.
    fn fails_test(&self, facts: &impl RequestAttributes) -> Option<MismatchReason<'_>> {
        let test = self.test.as_ref()?;
        let outcome = condition::test(test, facts);
        let holds = match self.action {
            Action::Forward(_) | Action::Split(_) => outcome.must_hold(),
            Action::Redirect(_) | Action::Respond(_) => outcome.may_hold(),
        };
        // The edge answers such a preflight itself, so it reaches no instance.
        let may_follow = || {
            self.spec.as_ref().is_some_and(|spec| spec.cors.is_some())
                && facts.is_preflight()
                && cors::test_announced(test, facts).may_hold()
        };
        (!holds && !may_follow()).then_some(MismatchReason::Test(test))
    }

    /// The request as a preflight that the edge answers in place of the route's action, and the policy for that answer.
    #[must_use]
    pub fn own_preflight<'f>(&self, facts: &'f impl RequestAttributes) -> Option<(&Cors, Preflight<'f>)> {
        Some((self.spec.as_ref()?.cors.as_ref()?, preflight(facts)?))
    }

    /// Whether the request is [such a preflight](Self::own_preflight).
    #[must_use]
    pub fn answers_preflight(&self, facts: &impl RequestAttributes) -> bool {
        self.own_preflight(facts).is_some()
    }

    /// The named parts of a path that the route takes.
    #[must_use]
    pub fn captures<'p>(&'p self, path: &'p str) -> Vec<(&'p str, &'p str)> {
        match (&self.path, &self.regex) {
            (None, None) => vec![(atoll_model::route::REST, path.trim_start_matches('/'))],
            (known, regex) => {
                let known = known.iter().flat_map(|known| known.captures(path));
                known.chain(regex.iter().flat_map(|regex| regex.captures(path))).collect()
            }
        }
    }

    /// Whether the route can take requests for a path. One that answers also takes what an instance may read as such a path, because
    /// it may be there to keep requests away.
    #[must_use]
    pub fn takes_path(&self, path: &str) -> bool {
        let answers = matches!(self.action, Action::Respond(_));
        self.fits_path(path)
            || answers && as_read(path).is_some_and(|read| self.fits_path(&read))
            || self.refusal.as_ref().is_some_and(|refusal| refusal.test_path(path).may_hold())
    }

    fn fits_path(&self, path: &str) -> bool {
        self.path.as_ref().is_none_or(|wanted| wanted.matches(path))
            && self.regex.as_ref().is_none_or(|regex| regex.matches(path))
    }

    /// A path that the route takes; `None` if a regular expression decides.
    #[must_use]
    pub fn sample_path(&self) -> Option<String> {
        let Some(path) = self.path.as_ref().filter(|_| self.regex.is_none()) else {
            return self.regex.is_none().then(|| "/sample".to_owned());
        };
        let segment = |text: &str| match text {
            "*" | "**" => "sample".to_owned(),
            text if text.starts_with('{') => "sample".to_owned(),
            text => text.to_owned(),
        };
        Some(path.as_str().split('/').map(segment).collect::<Vec<_>>().join("/"))
    }

    /// Whether more than host and path decides what becomes of a request.
    #[must_use]
    pub fn is_by_request(&self) -> bool {
        self.test.is_some() || matches!(self.action, Action::Split(_))
    }

    /// Number of ways that requests may take.
    #[must_use]
    pub fn ways(&self) -> usize {
        match &self.action {
            Action::Split(split) => split.targets().len(),
            _ => 1,
        }
    }

    /// The app's own page for an error that the platform makes.
    #[must_use]
    pub fn error_page(&self, status: u16) -> Option<&str> {
        let pages = &self.spec.as_ref()?.errors;
        let page = pages.get(&status.to_string()).or_else(|| pages.get(&format!("{}xx", status / 100)));
        page.map(String::as_str)
    }
}

#[cfg(test)]
mod tests;
