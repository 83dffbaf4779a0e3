//! Decides which services a deploy starts before its release commands: a migration needs the app's new database.

use super::fault::Fault;
use atoll_model::app::CompiledApp;
use atoll_model::{OrgName, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

type Services = BTreeSet<ServiceName>;

/// The services that are unavailable to their dependents until a deploy has updated them.
#[derive(Debug)]
pub(super) struct Unavailable {
    /// The services that are new, or allow other callers.
    pub callees: Services,
    /// The services that get a new volume.
    pub owners: Services,
}

impl Unavailable {
    pub(super) fn of_new(app: &CompiledApp) -> Self {
        let all: Services = app.services.keys().cloned().collect();
        Self { callees: all.clone(), owners: all }
    }
}

/// For each release command, the services that must serve before it starts; and the same for those of them that have a
/// `release_after`. `commands` are the services whose command runs.
pub(super) fn needs(
    org: &OrgName,
    app: &CompiledApp,
    commands: &Services,
    unavailable: &Unavailable,
) -> BTreeMap<ServiceName, Services> {
    let to_start = |name: &ServiceName| {
        let shared = app.services.get(name).and_then(|spec| spec.shared_volumes.first());
        let owner = shared.map(|shared| &shared.from).filter(|owner| unavailable.owners.contains(*owner));
        listed(app, name).into_iter().chain(owner.cloned()).collect()
    };
    let (mut needs, mut open) = (BTreeMap::new(), Vec::from_iter(commands.iter().cloned()));
    while let Some(next) = open.pop() {
        if needs.contains_key(&next) {
            continue;
        }
        let mut needed = reached(&next, |name| listed(app, name));
        if commands.contains(&next) {
            let called = called_first(org, app, (&next, &needed), commands);
            needed.extend(called.intersection(&unavailable.callees).cloned());
            needed.extend(needed.clone().iter().flat_map(|name| reached(name, to_start)));
        } else {
            // An owner can't wait for a service that mounts its new volume.
            needed.retain(|name| !reached(name, to_start).contains(&next));
        }
        open.extend(needed.iter().cloned());
        needs.insert(next, needed);
    }
    needs.retain(|_, needed| !needed.is_empty());
    needs
}

/// Finds a release command that would wait for itself: what it needs mounts a volume that comes only after it.
pub(super) fn deadlock(needs: &BTreeMap<ServiceName, Services>, commands: &Services) -> Option<Fault> {
    let awaited = |name: &ServiceName| needs.get(name).cloned().unwrap_or_default();
    let name = commands.iter().find(|name| reached(name, awaited).contains(*name))?;
    let message = format!(
        "the release command of `{name}` waits for a service that mounts a new volume, whose owner starts only after \
         that command: deploy once without the command"
    );
    Some(Fault { field: format!("services.{name}.release_after"), message })
}

/// A service whose `release_after` or `depends_on` leads back to it, and that key.
pub(super) fn in_cycle(app: &CompiledApp) -> Option<(&ServiceName, &'static str)> {
    let dependencies = |name: &ServiceName| {
        app.services.get(name).into_iter().flat_map(|spec| &spec.depends_on).cloned().collect()
    };
    app.services.keys().find_map(|start| match reached(start, |name| listed(app, name)).contains(start) {
        true => Some((start, "release_after")),
        false => reached(start, dependencies).contains(start).then_some((start, "depends_on")),
    })
}

/// The services that a command or its `prerequisites` call, directly or not, and that can start before it.
///
/// An HTTP service that calls what the command calls, or the command's own service, is left out: it is likely to need
/// what the command does, such as the tables of a shared database. A prerequisite serves before the command has run, so
/// it needs all that it calls.
fn called_first(
    org: &OrgName,
    app: &CompiledApp,
    (owner, prerequisites): (&ServiceName, &Services),
    commands: &Services,
) -> Services {
    let called = |name: &ServiceName| calls(org, app, name);
    let direct = called(owner);
    let of_prerequisites: Services = prerequisites.iter().flat_map(|name| reached(name, called)).collect();
    let goes_first = |name: &ServiceName| {
        let further = reached(name, called);
        let is_http = app.services.get(name).is_some_and(|spec| spec.protocol.is_http());
        let shares = further.contains(owner) || !further.is_disjoint(&direct);
        // Two services must not wait for each other.
        let may_wait = commands.contains(name) || !listed(app, name).is_empty();
        let is_cycle = may_wait && reached(name, |next| &called(next) | &listed(app, next)).contains(owner);
        name != owner && (!(is_http && shares) || of_prerequisites.contains(name)) && !is_cycle
    };
    (&reached(owner, called) | &of_prerequisites).into_iter().filter(goes_first).collect()
}

/// The services of the app that one has in `release_after`.
fn listed(app: &CompiledApp, service: &ServiceName) -> Services {
    let names = app.services.get(service).into_iter().flat_map(|spec| &spec.release_after);
    names.filter(|name| app.services.contains_key(*name)).cloned().collect()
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

/// The services to which one or more steps lead.
fn reached(start: &ServiceName, step: impl Fn(&ServiceName) -> Services) -> Services {
    let (mut found, mut open) = (Services::new(), vec![start.clone()]);
    while let Some(next) = open.pop() {
        open.extend(step(&next).into_iter().filter(|name| found.insert(name.clone())));
    }
    found
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::{Protocol, ServiceSpec};

    fn names(text: &str) -> Services {
        text.split(',').filter_map(|name| name.parse().ok()).collect()
    }

    /// `graph` has `caller>called,called/after,after@owner` for each service. Those whose name begins with `db` speak TCP.
    fn app(graph: &str) -> CompiledApp {
        let service = |text: &str| {
            let (text, owner) = text.split_once('@').unwrap_or((text, ""));
            let shared =
                |from| serde_json::from_value(serde_json::json!({ "from": from, "name": "data" })).unwrap();
            let shared_volumes = names(owner).into_iter().map(shared).collect();
            let (text, after) = text.split_once('/').unwrap_or((text, ""));
            let release_after = Vec::from_iter(names(after));
            let (name, called) = text.split_once('>').unwrap_or((text, ""));
            let calls = names(called).iter().map(|name| name.as_str().parse().unwrap()).collect();
            let protocol = if name.starts_with("db") { Protocol::Tcp } else { Protocol::Http };
            (
                name.parse().unwrap(),
                ServiceSpec { calls, protocol, release_after, shared_volumes, ..ServiceSpec::default() },
            )
        };
        let services = graph.split(' ').map(service).collect();
        CompiledApp {
            app: "shop".parse().unwrap(),
            services,
            hosts: Vec::new(),
            generated_secrets: BTreeMap::new(),
        }
    }

    fn needed(graph: &str, commands: &str, unreachable: &str) -> String {
        let unavailable = Unavailable { callees: names(unreachable), owners: names(unreachable) };
        let needs = needs(&OrgName::default_org(), &app(graph), &names(commands), &unavailable);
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

    #[test]
    fn listed_services_go_first_also_if_they_serve_already() {
        assert_eq!(needed("web/db db", "web", ""), "web>db");
        assert_eq!(needed("web/db db", "", ""), "", "no command runs");
        assert_eq!(needed("seed>db/web web>api api>db db", "seed", "api"), "seed>api seed>web");
        assert_eq!(needed("web/gone", "web", ""), "");
        assert_eq!(
            needed("seed/web web/migrate migrate/db db", "seed,migrate", ""),
            "migrate>db seed>db seed>migrate seed>web web>db web>migrate"
        );
        let mut app = app("a b/c c/b");
        let cycle = |app: &CompiledApp| in_cycle(app).map(|(name, key)| format!("{name}.{key}"));
        assert_eq!(cycle(&app).unwrap(), "b.release_after");
        app.services.values_mut().for_each(|spec| spec.depends_on = std::mem::take(&mut spec.release_after));
        assert_eq!(cycle(&app).unwrap(), "b.depends_on");
    }

    #[test]
    fn the_owner_of_a_new_volume_goes_first_with_its_sharer() {
        assert_eq!(needed("job/db db@backup backup", "job", "backup"), "job>backup job>db");
        assert_eq!(needed("job/db db@backup backup", "job", ""), "job>db", "the volume is there");
        assert_eq!(needed("job/web web/api api@web", "job", "web"), "job>api job>web");
        let (app, commands) = (app("job/api api@web web/job"), names("job"));
        let needs = needs(&OrgName::default_org(), &app, &commands, &Unavailable::of_new(&app));
        assert_eq!(deadlock(&needs, &commands).unwrap().field, "services.job.release_after");
    }

    #[test]
    fn no_three_services_wait_for_each_other() {
        const NAMES: [&str; 3] = ["db1", "db2", "db3"];
        let subset =
            |bits: u32| Vec::from_iter((0..3).filter(|at| bits >> at & 1 == 1).map(|at| NAMES[at])).join(",");
        // Two bits choose among the other services.
        let others = |at: usize, bits: u32| subset(((bits & 3) << (at + 1)) % 7);
        for edges in 0..1 << 12 {
            let service = |at: usize| {
                let bits = edges >> (4 * at);
                format!("{}>{}/{}", NAMES[at], others(at, bits), others(at, bits >> 2))
            };
            let app = app(&[0, 1, 2].map(service).join(" "));
            for commands in (1..8).filter(|_| in_cycle(&app).is_none()) {
                let needs = needs(
                    &OrgName::default_org(),
                    &app,
                    &names(&subset(commands)),
                    &Unavailable::of_new(&app),
                );
                let awaited = |name: &ServiceName| needs.get(name).cloned().unwrap_or_default();
                assert!(needs.keys().all(|name| !reached(name, awaited).contains(name)), "{needs:?}");
            }
        }
    }
}
