//! Finds changes that can't be made in one deploy without cutting off what still serves.

use super::effect::is_released;
use super::host_names::Specs;
use super::records::cutover::may_keep;
use super::records::target_of;
use super::routes::hosts_of;
use crate::state::store::Change;
use crate::state::store::objects::Service;
use atoll_model::app::CompiledApp;
use atoll_model::route::RouteSpec;
use atoll_model::{AllowRule, ClusterName, HostSpec, OrgName, ServiceName, ServiceSpec};

/// Describes each interruption that the deploy of `app` would cause, and the two deploys that avoid it.
pub(super) fn of_deploy(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let (mut present, mut released) = (Specs::new(), Vec::new());
    for service in change.list::<Service>(&format!("{org}/{}/", app.app)) {
        let (name, Some(revision)) = (&service.cluster.service, target_of(change, &service)) else {
            continue;
        };
        if app.services.get(name).is_some_and(|next| is_released(&service, &revision.spec, next)) {
            released.push(service.cluster.clone());
        }
        present.insert(name.clone(), revision.spec);
    }
    let revoked =
        released.iter().filter_map(|caller| revoked_access(caller, &released, (&present, &app.services)));
    revoked.chain(closed_port(&released, &present, &app.services)).collect()
}

/// Describes a route that selects an earlier revision of a service whose revisions can't run side by side.
pub(super) fn kept_predecessor(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Option<String> {
    let routing = hosts_of(change, org, &app.app).routing;
    let targets = |hosts| Vec::from_iter(routes_of(hosts).flat_map(RouteSpec::targets));
    // The present routes apply until the new instances serve.
    let is_replaced = |name: &ServiceName| {
        let service = change.get_raw::<Service>(&format!("{org}/{}/{name}", app.app));
        let present = service.and_then(|service| target_of(change, &service));
        present.zip(app.services.get(name)).is_some_and(|(present, next)| !present.spec.runs_like(next))
    };
    let present = targets(&routing).into_iter().filter(|(name, _)| is_replaced(name));
    present.chain(targets(&app.hosts)).find_map(|(name, select)| {
        let (select, next) = (select?, app.services.get(name)?);
        (only.is_none_or(|only| only == name)
            && next.stops_before_successor()
            && !select.selects(&next.labels))
        .then(|| {
            format!(
                "the route with `select = \"{}\"` needs another revision of `{name}`, which must stop before \
                 this one starts. Remove that `select` in a deploy of its own first",
                select.as_str()
            )
        })
    })
}

fn routes_of(hosts: &[HostSpec]) -> impl Iterator<Item = &RouteSpec> {
    hosts.iter().flat_map(|host| &host.routes)
}

/// A caller's present revision serves through its release, and after an abort. The rules of others change at once.
fn revoked_access(
    caller: &ClusterName,
    released: &[ClusterName],
    (present, next): (&Specs, &Specs),
) -> Option<String> {
    let everything = AllowRule { from: Vec::new(), http: Vec::new(), grpc: Vec::new() };
    let access = |spec: &ServiceSpec| {
        let lists_caller = |rule: &&AllowRule| {
            rule.from.iter().any(|from| from.cluster(&caller.org, &caller.app) == *caller)
        };
        Vec::from_iter(
            spec.allow
                .iter()
                .filter(lists_caller)
                .chain(spec.allow.is_empty().then_some(&everything))
                .cloned(),
        )
    };
    let (called, _) = present
        .iter()
        .filter(|(name, _)| released.iter().all(|one| one.service != **name))
        .find(|(name, spec)| {
            next.get(*name)
                .is_some_and(|next| !access(spec).iter().all(|rule| is_within(rule, &access(next))))
        })?;
    let caller = &caller.service;
    Some(format!(
        "the present revision of `{caller}` serves until its release is promoted, but would lose access to `{called}` at once. \
         Change `[[allow]]` in a deploy of its own: afterwards, or first if that revision makes no such calls"
    ))
}

fn is_within(rule: &AllowRule, rules: &[AllowRule]) -> bool {
    let is_unrestricted = |rule: &AllowRule| rule.http.is_empty() && rule.grpc.is_empty();
    rules.iter().any(is_unrestricted)
        || (!is_unrestricted(rule)
            && rule.http.iter().all(|one| rules.iter().any(|other| other.http.contains(one)))
            && rule.grpc.iter().all(|one| rules.iter().any(|other| other.grpc.contains(one))))
}

/// An edge port that would be closed on its way to another service.
fn closed_port(released: &[ClusterName], present: &Specs, next: &Specs) -> Option<String> {
    let mut listeners =
        present.iter().flat_map(|(name, spec)| spec.listeners.iter().map(move |one| (name, one)));
    listeners.find_map(|(from, listener)| {
        let mut others = next.iter().filter(|(name, _)| *name != from);
        let (to, moved) = others
            .find_map(|(name, spec)| Some((name, spec.listeners.iter().find(|one| one.conflicts(listener))?)))?;
        let port = listener.port;
        // A released service keeps its present ports until its promotion, and after an abort.
        if let Some(ClusterName { service, .. }) = released.iter().find(|one| [from, to].contains(&&one.service)) {
            return Some(format!(
                "port {port} of the edges can't pass from `{from}` to `{to}` during a release of `{service}`. Move it in \
                 a deploy of its own"
            ));
        }
        let former = next.get(from).filter(|spec| !may_keep(&present[from], spec, listener))?;
        if former.can_serve(listener) {
            return Some(format!(
                "port {port} of the edges would be closed until the deploy ends, because `{from}` loses it and gets other \
                 settings. Move it first, and change `{from}` in the next deploy"
            ));
        }
        present.get(to).is_none_or(|spec| !spec.can_serve(moved)).then(|| {
            format!(
                "port {port} of the edges would be closed until `{to}` is healthy, because `{from}` stops serving it. Keep the \
                 `ports` and `protocol` of `{from}` in the deploy that moves it, and change them in the next one"
            )
        })
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::path::Path;

    fn services(text: &str) -> Specs {
        let text = format!("manifest = 2\napp = 'shop'\nregions.ams.min = 1\n{text}");
        atoll_manifest::parse(&text, "atoll.toml", Path::new("/app")).unwrap().compile().services
    }

    #[test]
    fn a_released_caller_must_keep_all_its_access() {
        let with_rule = |rule: &str| {
            let rule = Some(rule)
                .filter(|rule| !rule.is_empty())
                .map(|rule| format!("[[allow]]\nto = 'api'\n{rule}"));
            services(&format!(
                "service.api.run = ['a']\nservice.web.run = ['a']\nservice.job.run = ['a']\n{}",
                rule.unwrap_or_default()
            ))
        };
        let (web, narrow) =
            (["default/shop/web".parse::<ClusterName>().unwrap()], "from = ['web']\nhttp = ['GET /a']");
        for (before, after, is_revoked) in [
            ("from = ['web']", "from = ['job']", true),
            ("", "from = ['job']", true),
            ("from = ['web']", narrow, true),
            (narrow, "from = ['web']\nhttp = ['GET /b', 'GET /a']", false),
            ("from = ['web', 'job']", "from = ['web']", false),
            (narrow, "", false),
        ] {
            let found = revoked_access(&web[0], &web, (&with_rule(before), &with_rule(after)));
            assert_eq!(found.is_some(), is_revoked, "{before} to {after}");
        }
    }

    #[test]
    fn a_port_needs_a_service_throughout_its_move() {
        let (api, raw) = ("[service.api]\nrun = ['a']\nport = 80\n", "ports = { raw = 7001 }\n");
        let db = "[service.db]\nrun = ['a']\nprotocol = 'tcp'\n";
        let (at_api, at_db) =
            ("[[tcp]]\nlisten = 20001\nto = 'api'\nport = 'raw'", "[[tcp]]\nlisten = 20001\nto = 'db'");
        let is_closed = |before: &[&str], after: &[&str]| {
            closed_port(&[], &services(&before.concat()), &services(&after.concat())).is_some()
        };
        assert!(is_closed(&[api, raw, at_api], &[api, db, at_db]));
        assert!(
            !is_closed(&[api, raw, at_api], &[api, raw, db, at_db])
                && !is_closed(&[api, raw, at_api], &[db, at_db])
        );
        assert!(!is_closed(&[api, raw, db, at_api], &[api, db, at_db]));
    }

    #[test]
    fn a_port_moves_neither_with_a_release_nor_with_new_settings_of_its_service() {
        let with_port = |owner: &str, argument: &str| {
            services(&format!(
                "service.a = {{ run = ['a', '{argument}'], protocol = 'tcp' }}\nservice.b = {{ run = ['b'], protocol = 'tcp' }}\n\
                 [[tcp]]\nlisten = 7000\nto = '{owner}'"
            ))
        };
        let (before, after) = (with_port("a", "1"), with_port("b", "1"));
        assert_eq!(closed_port(&[], &before, &after), None);
        assert!(closed_port(&[], &before, &with_port("b", "2")).unwrap().contains("other settings"));
        for released in ["default/shop/a", "default/shop/b"] {
            let released = [released.parse().unwrap()];
            assert!(closed_port(&released, &before, &after).unwrap().contains("during a release"));
            assert_eq!(closed_port(&released, &before, &before), None);
        }
    }
}
