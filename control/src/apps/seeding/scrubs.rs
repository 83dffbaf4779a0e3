//! Plans the runs of a preview's scrub commands, and checks that they can reach its data.

use crate::apps::databases::is_stock_database;
use crate::apps::fault::Fault;
use crate::apps::start_order;
use crate::state::store::objects::{Scrub, SeededVolumes};
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, OrgName, ServiceName, ServiceSpec};
use std::collections::{BTreeSet, VecDeque};

/// The runs of the scrub commands: one for each, or one for each set of volumes that it gets. That of a database is its
/// client, and gets none.
pub(super) fn plan(org: &OrgName, app: &CompiledApp, restores: &[SeededVolumes]) -> VecDeque<Scrub> {
    let all = start_order::Unavailable::of_new(app);
    let is_server = |(name, spec): &(&ServiceName, &ServiceSpec)| {
        spec.is_database() && (spec.scrub_command.is_empty() || is_scrubbed_by_client(app, name, spec))
    };
    let databases = || app.services.iter().filter(is_server).map(|(name, _)| name.clone());
    let mut scrubs = VecDeque::new();
    for (service, spec) in app.services.iter().filter(|(_, spec)| !spec.scrub_command.is_empty()) {
        let called = start_order::needs(org, app, &[service.clone()].into(), &all).into_values().flatten();
        let scrub =
            Scrub { service: service.clone(), needs: called.chain(databases()).collect(), volumes: None };
        let own: Vec<_> = restores
            .iter()
            .filter(|volumes| volumes.service == *service && !is_scrubbed_by_client(app, service, spec))
            .collect();
        scrubs.extend(own.iter().map(|volumes| Scrub { volumes: Some((*volumes).clone()), ..scrub.clone() }));
        scrubs.extend(own.is_empty().then_some(scrub));
    }
    scrubs
}

/// Finds the commands that would succeed without scrubbing their data, or could not run.
pub(super) fn faults(org: &OrgName, preview: &CompiledApp, scrubs: &VecDeque<Scrub>) -> Vec<Fault> {
    let mut faults = scrubs_in_use(org, preview, scrubs);
    faults.extend(preview.services.keys().filter_map(|service| unscrubbed_share(preview, service)));
    faults.extend(
        preview.services.iter().filter_map(|(service, spec)| client_with_files(preview, service, spec)),
    );
    faults
}

/// Names the data of `from` that may stay as it is.
pub(super) fn warnings(preview: &CompiledApp, from: &AppName, scrubs: &VecDeque<Scrub>) -> Vec<String> {
    let mut warnings = Vec::new();
    if scrubs.is_empty() {
        warnings.push(format!(
            "no service has a `scrub_command`, so the preview serves the data of {from} as it is"
        ));
    }
    let keeps_dump = |(name, spec): &(&ServiceName, &ServiceSpec)| {
        let has_own_scrub = !spec.scrub_command.is_empty() && !is_scrubbed_by_client(preview, name, spec);
        !scrubs.is_empty() && spec.backup.has_dump() && !spec.backup.exclude.is_empty() && !has_own_scrub
    };
    warnings.extend(preview.services.iter().filter(keeps_dump).map(|(name, _)| {
        format!("`{name}` starts from its backup's dump, which is not scrubbed: let its `run` delete that once it is loaded")
    }));
    let is_doubtful = |(name, spec): &(&ServiceName, &ServiceSpec)| {
        let names_server = spec
            .scrub_command
            .iter()
            .any(|word| word.split([' ', '=', '@', ':', '/']).any(|part| part == name.as_str()));
        !spec.scrub_command.is_empty() && is_scrubbed_by_client(preview, name, spec) && !names_server
    };
    warnings.extend(preview.services.iter().filter(is_doubtful).map(|(name, _)| {
        format!("`{name}` counts as a database, so its scrub command sees none of its files: it must connect to `{name}`")
    }));
    warnings
}

/// Whether a service's scrub command runs beside its server, without the volumes. On a wrong guess such a command finds no
/// files and may succeed, while a client that lacks its server fails. So only known databases count.
/// COMPAT(3a0bc0ae): before `manifest = 2`, so does any TCP service that does not share its volumes.
fn is_scrubbed_by_client(app: &CompiledApp, name: &ServiceName, spec: &ServiceSpec) -> bool {
    let mut shared = app.services.values().flat_map(|other| &other.shared_volumes);
    let is_legacy = !spec.network_identity && shared.all(|shared| shared.from != *name);
    spec.is_database() && (is_stock_database(spec) || is_legacy)
}

/// Finds a database's scrub command that names the volumes, which it does not get. `rm -f` would succeed.
/// COMPAT(3a0bc0ae): before `manifest = 2`, that is accepted.
fn client_with_files(app: &CompiledApp, service: &ServiceName, spec: &ServiceSpec) -> Option<Fault> {
    let names = |text: &String| {
        let is_within =
            |part: &str| std::path::Path::new(part).starts_with(text) || part.contains(&format!("${text}"));
        spec.scrub_command.iter().flat_map(|word| word.split([' ', '=', '"', '\''])).any(is_within)
    };
    let path =
        spec.volumes.iter().flat_map(|volume| [volume.path_in_container(), volume.variable()]).find(names)?;
    (spec.network_identity && is_scrubbed_by_client(app, service, spec)).then(|| Fault {
        field: format!("services.{service}.scrub_command"),
        message: format!(
            "a database's command runs as a client, and does not see `{path}`: let it connect to `{service}` instead"
        ),
    })
}

/// Finds a scrub command that seems to cover a shared volume. It gets an empty one, and would succeed.
fn unscrubbed_share(app: &CompiledApp, service: &ServiceName) -> Option<Fault> {
    let has_scrub = |name| app.services.get(name).is_some_and(|spec| !spec.scrub_command.is_empty());
    let owner = &app.services.get(service)?.shared_volumes.first()?.from;
    (has_scrub(service) && !has_scrub(owner)).then(|| Fault {
        field: format!("services.{service}.scrub_command"),
        message: format!(
            "it does not see the volumes of `{owner}`: give `{owner}` a `scrub_command` for their files, or `[\"true\"]` if \
             they need none"
        ),
    })
}

/// Finds scrub commands whose volumes an instance would have already, because another command calls the service.
fn scrubs_in_use(org: &OrgName, app: &CompiledApp, scrubs: &VecDeque<Scrub>) -> Vec<Fault> {
    let all = start_order::Unavailable::of_new(app);
    let releasing = app.services.iter().filter(|(_, spec)| !spec.release_command.is_empty());
    let of_releases = start_order::needs(org, app, &releasing.map(|(name, _)| name.clone()).collect(), &all);
    let started: BTreeSet<&ServiceName> =
        of_releases.values().chain(scrubs.iter().map(|scrub| &scrub.needs)).flatten().collect();
    let with_volumes: BTreeSet<&ServiceName> =
        scrubs.iter().filter(|scrub| scrub.volumes.is_some()).map(|scrub| &scrub.service).collect();
    let is_shared =
        |name| app.services.values().flat_map(|spec| &spec.shared_volumes).any(|shared| shared.from == name);
    let fault = |service: &&ServiceName| Fault {
        field: format!("services.{service}.scrub_command"),
        message: format!(
            "it needs the volumes before `{service}` starts, but another service's release or scrub command needs \
             `{service}` running: deploy the preview from a manifest without that `calls` or `release_after`{alternative}",
            alternative =
                if is_shared((*service).clone()) { "" } else { ", or scrub the data from that service" },
        ),
    };
    with_volumes.intersection(&started).map(fault).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::apps::object_id;
    use atoll_model::{Protocol, Volume};
    use std::collections::BTreeMap;

    fn service(protocol: Protocol, has_volume: bool, calls: &[&str]) -> ServiceSpec {
        let volume: Volume = serde_json::from_str(r#"{ "name": "data" }"#).unwrap();
        ServiceSpec {
            protocol,
            volumes: has_volume.then_some(volume).into_iter().collect(),
            calls: calls.iter().map(|name| name.parse().unwrap()).collect(),
            scrub_command: vec!["scrub".to_owned()],
            ..ServiceSpec::default()
        }
    }

    #[test]
    fn only_its_owner_scrubs_a_shared_volume() {
        let (owner, mut sharer) = (service(Protocol::None, true, &[]), service(Protocol::Http, false, &[]));
        sharer.shared_volumes.push(serde_json::from_str(r#"{ "from": "store", "name": "data" }"#).unwrap());
        let is_refused = |owner: ServiceSpec| {
            let app = serde_json::json!({ "app": "shop-pr", "services": { "store": owner, "web": sharer } });
            unscrubbed_share(&serde_json::from_value(app).unwrap(), &"web".parse().unwrap()).is_some()
        };
        assert!(!is_refused(owner.clone()) && is_refused(ServiceSpec { scrub_command: Vec::new(), ..owner }));
    }

    #[test]
    fn a_tcp_service_s_files_are_scrubbed_unless_it_is_a_known_database() {
        let is_client = |spec: ServiceSpec, is_shared: bool| {
            let mut web = service(Protocol::Http, false, &[]);
            let shared = serde_json::from_str(r#"{ "from": "store", "name": "data" }"#).unwrap();
            web.shared_volumes.extend(is_shared.then_some(shared));
            let app = serde_json::json!({ "app": "shop-pr", "services": { "store": spec, "web": web } });
            is_scrubbed_by_client(&serde_json::from_value(app).unwrap(), &"store".parse().unwrap(), &spec)
        };
        let earlier = service(Protocol::Tcp, true, &[]);
        let current = ServiceSpec { network_identity: true, ..earlier.clone() };
        assert!(is_client(earlier.clone(), false) && !is_client(earlier, true));
        assert!(
            !is_client(current.clone(), false)
                && is_client(ServiceSpec { port: Some(5432), ..current }, false)
        );
    }

    #[test]
    fn a_database_s_command_must_not_name_its_files() {
        let is_refused = |command: &str| {
            let spec = ServiceSpec {
                network_identity: true,
                port: Some(6379),
                scrub_command: vec![command.to_owned()],
                ..service(Protocol::Tcp, true, &[])
            };
            let app = serde_json::json!({ "app": "shop-pr", "services": { "db": spec } });
            client_with_files(&serde_json::from_value(app).unwrap(), &"db".parse().unwrap(), &spec).is_some()
        };
        let commands = [
            "rm -f /volumes/data/dump.rdb",
            "rm $VOLUME_DATA/x",
            "redis-cli -u redis://db/volumes/data flushall",
        ];
        assert_eq!(commands.map(is_refused), [true, true, false]);
    }

    #[test]
    fn a_database_is_scrubbed_by_a_client_and_files_once_in_each_region() {
        let planned = |calls: &[&str]| {
            let services = [
                ("db", service(Protocol::Tcp, true, &[])),
                ("web", service(Protocol::Http, false, calls)),
                ("wiki", service(Protocol::Http, true, &[])),
            ];
            let app = CompiledApp {
                app: "shop-pr".parse().unwrap(),
                services: services.map(|(name, spec)| (name.parse().unwrap(), spec)).into(),
                hosts: Vec::new(),
                generated_secrets: BTreeMap::new(),
            };
            let restores =
                [("db", "fra"), ("wiki", "fra"), ("wiki", "was")].map(|(service, region)| SeededVolumes {
                    id: object_id(1),
                    service: service.parse().unwrap(),
                    region: region.parse().unwrap(),
                    host: "host".parse().unwrap(),
                });
            let scrubs = plan(&OrgName::default_org(), &app, &restores);
            (scrubs_in_use(&OrgName::default_org(), &app, &scrubs), scrubs)
        };
        let (faults, scrubs) = planned(&[]);
        let runs: Vec<_> = scrubs
            .iter()
            .map(|scrub| {
                (scrub.service.as_str(), scrub.volumes.as_ref().map(|volumes| volumes.region.as_str()))
            })
            .collect();
        assert_eq!(runs, [("db", None), ("web", None), ("wiki", Some("fra")), ("wiki", Some("was"))]);
        assert!(
            faults.is_empty() && scrubs.iter().all(|scrub| scrub.needs == ["db".parse().unwrap()].into())
        );
        assert_eq!(planned(&["wiki"]).0[0].field, "services.wiki.scrub_command");
    }
}
