//! Whether changed `[[allow]]` rules and `egress` lists would have refused what the present ones allow.

use super::verdict::{Effect, Verdict};
use crate::policy::observed::ObservedCalls;
use crate::policy::templates::{any, as_authorized, both, matches};
use atoll_model::{AllowRule, ClusterName, ServiceSpec};
use atoll_routing::condition::Outcome;
use atoll_stats::connections::{ConnectionLink, LinkProtocol, Peer};
use atoll_stats::paths::known_method;
use atoll_wire::stats::ConnectionCounts;

pub(super) fn judge_calls(
    old: &[AllowRule],
    new: &[AllowRule],
    caller: &ClusterName,
    calls: &ObservedCalls,
) -> Option<Verdict> {
    let (before, after) = (Grants::of(old, caller, calls), Grants::of(new, caller, calls));
    // What still has all of its permits loses nothing, even if its paths are not known.
    if before.possible.iter().all(|permit| after.possible.contains(permit)) {
        return None;
    }
    match after.outcome {
        Outcome::Holds => None,
        Outcome::Fails if after.is_listed => {
            Some(Effect::Refused.because("no [[allow]] rule of the caller permits it"))
        }
        Outcome::Fails => Some(Effect::Refused.because("no [[allow]] rule names the caller")),
        Outcome::Depends => Some(
            Effect::Unknown
                .because("[[allow]] may refuse some: their exact paths or methods are not recorded"),
        ),
    }
}

/// What a service's rules say about some calls. It is `routing::authorize` for templates in place of paths.
struct Grants {
    is_listed: bool,
    /// The methods and path patterns that may match.
    possible: Vec<(Option<String>, String)>,
    outcome: Outcome,
}

impl Grants {
    fn of(rules: &[AllowRule], caller: &ClusterName, calls: &ObservedCalls) -> Self {
        let ClusterName { org, app, .. } = &calls.service;
        let own: Vec<_> = rules
            .iter()
            .filter(|rule| rule.from.iter().any(|from| from.cluster(org, app) == *caller))
            .collect();
        let is_open = (rules.is_empty() && caller.app == *app)
            || own.iter().any(|rule| rule.http.is_empty() && rule.grpc.is_empty());
        if is_open {
            return Self {
                is_listed: true,
                possible: vec![(None, "/**".to_owned())],
                outcome: Outcome::Holds,
            };
        }
        let http = own
            .iter()
            .flat_map(|rule| &rule.http)
            .map(|permit| (permit.method.clone(), permit.path.to_string()));
        let grpc = own
            .iter()
            .flat_map(|rule| &rule.grpc)
            .map(|permit| (Some("POST".to_owned()), format!("/{permit}")));
        let template = as_authorized(&calls.template);
        let test = |(method, pattern): &(Option<String>, String)| {
            let by_method = match method {
                _ if calls.is_stream() => Outcome::Fails,
                Some(method) if known_method(method) != calls.method => Outcome::Fails,
                Some(_) if calls.known_method().is_none() => Outcome::Depends,
                _ => Outcome::Holds,
            };
            both(by_method, template.as_ref().map_or(Outcome::Fails, |template| matches(pattern, template)))
        };
        let possible: Vec<_> = http.chain(grpc).filter(|permit| test(permit).may_hold()).collect();
        Self { is_listed: !own.is_empty(), outcome: any(possible.iter().map(test)), possible }
    }
}

/// Whether no attempt got through. A link without any counts has a connection that was only open.
pub(super) fn was_always_refused(counts: &ConnectionCounts) -> bool {
    counts.refused > 0
        && *counts == ConnectionCounts { refused: counts.refused, ..ConnectionCounts::default() }
}

pub(super) fn judge_egress(old: &ServiceSpec, new: &ServiceSpec, link: &ConnectionLink) -> Option<Verdict> {
    if new.egress.is_empty() {
        let may_use_proxy = new.proxy_env && link.protocol == LinkProtocol::Http;
        return may_use_proxy.then(|| {
            Effect::Unknown.because("without `egress`, the proxy of `proxy_env` refuses external hosts")
        });
    }
    let Peer::External { host, port } = &link.peer else {
        return Some(Effect::Unknown.because("these destinations are not recorded one by one"));
    };
    let allows = |spec: &ServiceSpec| {
        spec.egress.is_empty() || spec.egress_destinations().any(|rule| rule.allows(host, *port))
    };
    if !allows(old) {
        return None;
    }
    if !allows(new) {
        return Some(Effect::Refused.because("it is not in `egress`"));
    }
    let [before, after] =
        [old, new].map(|spec| spec.egress_inspected.iter().find(|rule| rule.to.allows(host, *port)));
    let after =
        after.filter(|after| before.is_none_or(|before| after.is_limited() && before.http != after.http))?;
    Some(match link.protocol {
        LinkProtocol::Udp => Effect::Refused.because("an inspected rule takes no datagrams"),
        _ if after.is_limited() => {
            Effect::Unknown.because("the methods and paths of egress requests are not recorded")
        }
        _ => return None,
    })
}
