//! Decides which services a deploy starts before its release commands: a migration needs the app's new database.

use atoll_model::app::CompiledApp;
use atoll_model::{OrgName, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

type Services = BTreeSet<ServiceName>;

/// For each release command, the services that must serve before it starts. `commands` are the services whose command
/// runs; `unreachable` are those that it could not call as they are now, because they are new or allow other callers.
///
/// An HTTP service that calls what the command calls, or the command's own service, is left out: it is likely to need
/// what the command does, such as the tables of a shared database.
pub(super) fn needs(
    org: &OrgName,
    app: &CompiledApp,
    commands: &Services,
    unreachable: &Services,
) -> BTreeMap<ServiceName, Services> {
    let of_command = |owner: &ServiceName| {
        let direct = calls(org, app, owner);
        let goes_first = |name: &ServiceName| {
            let further = reached(org, app, name);
            let is_http = app.services.get(name).is_some_and(|spec| spec.protocol.is_http());
            let shares = further.contains(owner) || !further.is_disjoint(&direct);
            // Two commands must not wait for each other.
            let is_circle = further.contains(owner) && commands.contains(name);
            name != owner && unreachable.contains(name) && !(is_http && shares) && !is_circle
        };
        (owner.clone(), reached(org, app, owner).into_iter().filter(goes_first).collect::<Services>())
    };
    commands.iter().map(of_command).filter(|(_, needed)| !needed.is_empty()).collect()
}

/// The services of the app that one calls.
fn calls(org: &OrgName, app: &CompiledApp, caller: &ServiceName) -> Services {
    let called = app.services.get(caller).into_iter().flat_map(|spec| &spec.calls);
    let called = called.map(|target| target.cluster(org, &app.app));
    called
        .filter(|cluster| cluster.org == *org && cluster.app == app.app)
        .map(|cluster| cluster.service)
        .collect()
}

/// The same, with those that they call in turn.
fn reached(org: &OrgName, app: &CompiledApp, caller: &ServiceName) -> Services {
    let (mut found, mut open) = (Services::new(), vec![caller.clone()]);
    while let Some(next) = open.pop() {
        open.extend(calls(org, app, &next).into_iter().filter(|name| found.insert(name.clone())));
    }
    found
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::{Protocol, ServiceSpec};

    /// `graph` has `caller>called,called` for each service. Those whose name begins with `db` speak TCP.
    fn needed(graph: &str, commands: &str, unreachable: &str) -> String {
        let names = |text: &str| text.split(',').filter_map(|name| name.parse().ok()).collect::<Services>();
        let service = |text: &str| {
            let (name, called) = text.split_once('>').unwrap_or((text, ""));
            let calls = names(called).iter().map(|name| name.as_str().parse().unwrap()).collect();
            let protocol = if name.starts_with("db") { Protocol::Tcp } else { Protocol::Http };
            (name.parse().unwrap(), ServiceSpec { calls, protocol, ..ServiceSpec::default() })
        };
        let services = graph.split(' ').map(service).collect();
        let app = CompiledApp {
            app: "shop".parse().unwrap(),
            services,
            hosts: Vec::new(),
            generated_secrets: BTreeMap::new(),
        };
        let needs = needs(&OrgName::default_org(), &app, &names(commands), &names(unreachable));
        let pairs =
            needs.iter().flat_map(|(owner, needed)| needed.iter().map(move |name| format!("{owner}>{name}")));
        pairs.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_command_waits_for_what_it_could_not_reach() {
        assert_eq!(needed("web>db db other", "web", "web,db,other"), "web>db");
        assert_eq!(needed("web>db db", "web", ""), "", "the database serves already");
        assert_eq!(needed("web>db-pool db-pool>db db", "web", "db-pool,db"), "web>db web>db-pool");
        assert_eq!(needed("web>api,db api>db db", "web", "api,db"), "web>db", "`api` needs the tables");
        assert_eq!(needed("web>api api>db db", "web,api", "api,db"), "api>db web>api web>db");
        assert_eq!(needed("db1>db2 db2>db1", "db1,db2", "db1,db2"), "", "neither can wait for the other");
    }
}
