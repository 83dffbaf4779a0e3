//! Warns of changes that move clients from one service to another while a deploy can still fail.

use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Revision, Service};
use atoll_model::app::CompiledApp;
use atoll_model::{ClusterName, Listener, OrgName, ServiceName, ServiceSpec};
use std::collections::{BTreeMap, BTreeSet};

type Services = BTreeMap<ServiceName, ServiceSpec>;

/// The warnings for a deploy of the whole app.
pub(super) fn warnings(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let spec_of = |service: Service| {
        let spec = change.get::<Revision>(RevisionKey(&service.cluster, service.target.as_ref()?))?.spec;
        Some((service.cluster.service, spec))
    };
    let old =
        change.list::<Service>(&format!("{org}/{}/", app.app)).into_iter().filter_map(spec_of).collect();
    moves(&old, &app.services).chain(lost_access(org, app, &old)).collect()
}

/// An edge port of a service that another one has in `new`, with that service.
pub(super) fn moved_port<'a>(
    name: &ServiceName,
    old: &ServiceSpec,
    new: &'a Services,
) -> Option<(u16, &'a ServiceName)> {
    let is_alike = |a: &Listener, b: &Listener| {
        (a.port, a.udp) == (b.port, b.udp)
            && (a.sni == b.sni || a.sni.iter().any(|name| b.sni.contains(name)))
    };
    old.listeners.iter().find_map(|listener| {
        let mut others = new.iter().filter(|(other, _)| *other != name);
        let (owner, _) =
            others.find(|(_, spec)| spec.listeners.iter().any(|other| is_alike(listener, other)))?;
        Some((listener.port, owner))
    })
}

fn moves<'a>(old: &'a Services, new: &'a Services) -> impl Iterator<Item = String> + 'a {
    old.iter().flat_map(move |(name, spec)| {
        let port = moved_port(name, spec, new).map(|(port, to)| (format!("port {port} of the edges"), to));
        let has_data = !spec.volumes.is_empty() || spec.is_external();
        let alias = spec.aliases.iter().filter(|_| has_data).find_map(|alias| {
            let (to, _) = new.iter().find(|(to, other)| *to != name && (other.aliases.contains(alias) || to.as_str() == alias))?;
            Some((format!("the name `{alias}`"), to))
        });
        port.into_iter().chain(alias).map(move |(what, to)| {
            format!(
                "{what} moves from `{name}` to `{to}` before the deploy is done. If that fails, it moves back, and what \
                 clients have written meanwhile stays in `{to}`: make the move a deploy of its own, once `{to}` is healthy"
            )
        })
    })
}

/// Names the callers that a rule stops admitting while their instances, which the deploy replaces, still serve.
fn lost_access(org: &OrgName, app: &CompiledApp, old: &Services) -> Vec<String> {
    let callers = |spec: &ServiceSpec| -> BTreeSet<ServiceName> {
        let listed = spec.allow.iter().flat_map(|rule| &rule.from).map(|from| from.cluster(org, &app.app));
        let is_own = |caller: &ClusterName| caller.app == app.app;
        listed.filter(is_own).map(|caller| caller.service).collect()
    };
    let is_replaced = |caller: &&ServiceName| {
        old.get(*caller).is_some_and(|old| app.services.get(*caller).is_none_or(|new| !new.runs_like(old)))
    };
    let of_service = |(name, new): (&ServiceName, &ServiceSpec)| {
        // Without rules, all services of the app may call.
        let (before, after) = (callers(old.get(name).filter(|_| !new.allow.is_empty())?), callers(new));
        let caller = before.difference(&after).find(is_replaced)?;
        Some(format!(
            "`{name}` refuses the calls of `{caller}` as soon as the deploy starts, while the present instances of \
             `{caller}` still serve. To avoid that, keep `{caller}` and its `[[allow]]` in this deploy, and remove them in the next"
        ))
    };
    app.services.iter().filter_map(of_service).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn app(tables: &str) -> CompiledApp {
        let text = format!("manifest = 2\napp = \"shop\"\nregions.fra = {{ min = 1, max = 1 }}\n{tables}");
        let services =
            atoll_manifest::parse(&text, "atoll.toml", std::path::Path::new("/")).unwrap().services;
        let empty = serde_json::from_value(serde_json::json!({ "app": "shop", "services": {} })).unwrap();
        CompiledApp { services, ..empty }
    }

    #[test]
    fn a_port_or_a_database_s_name_that_moves_is_named() {
        let with_owner = |owner: &str| {
            let service = |name: &str| {
                let aliases = if name == owner { "aliases = ['main']" } else { "" };
                format!(
                    "[service.{name}]\nrun = ['a']\nprotocol = 'tcp'\nvolume = [{{ name = 'data' }}]\n{aliases}\n"
                )
            };
            app(&format!("{}{}[[tcp]]\nlisten = 20020\nto = '{owner}'", service("one"), service("two")))
                .services
        };
        let (old, new) = (with_owner("one"), with_owner("two"));
        let texts = Vec::from_iter(moves(&old, &new));
        assert!(texts[0].starts_with("port 20020 of the edges moves from `one` to `two`"), "{texts:?}");
        assert!(texts[1].starts_with("the name `main` moves") && moves(&old, &old).next().is_none());
    }

    #[test]
    fn a_renamed_caller_loses_its_access_while_it_serves() {
        let with_caller = |name: &str| {
            app(&format!(
                "service.db.run = ['a']\nservice.{name}.run = ['a']\n[[allow]]\nfrom = ['{name}']\nto = 'db'"
            ))
        };
        let (org, old) = (OrgName::default_org(), with_caller("web"));
        assert!(lost_access(&org, &with_caller("site"), &old.services)[0].contains("the calls of `web`"));
        assert!(lost_access(&org, &old, &old.services).is_empty());
    }
}
