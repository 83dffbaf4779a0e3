//! Publishes the routes of an app: with the services that they lead to, and the revisions that they select.

use super::public_ports;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{App, Deploy, DeployState, Revision, Service};
use crate::state::store::seal::random;
use crate::state::store::{Change, StoreError};
use atoll_model::{
    AppName, ClusterName, HostSpec, OrgName, RegionName, RevisionId, Selector, ServiceName, ServiceSpec,
};
use atoll_wire::record;
use data_encoding::BASE64;
use std::collections::BTreeSet;

const COOKIE_KEY_BYTES: usize = 32;

/// The settings of an app's domains.
#[derive(Debug, Default)]
pub(crate) struct Hosts {
    /// What the app wants.
    pub(crate) now: Vec<HostSpec>,
    /// The hosts whose routes apply. Until the instances of a deploy serve, these are the previous ones.
    pub(crate) routing: Vec<HostSpec>,
    /// The protections of each undone deploy whose instances have not ended, newest first.
    pub(crate) undone: Vec<Vec<HostSpec>>,
}

impl Hosts {
    /// The hosts of an app. `find` reads its deploy.
    pub(crate) fn of(app: &App, find: impl FnOnce(&str) -> Option<Deploy>) -> Self {
        let deploy = find(&format!("{}/{}", app.org, app.deploy));
        let before = deploy
            .filter(|deploy| deploy.state == DeployState::Running)
            .and_then(|deploy| deploy.hosts_before);
        let undone = app.undone_rules.iter().map(|rules| rules.hosts.clone()).collect();
        Self { routing: before.unwrap_or_else(|| app.hosts.clone()), now: app.hosts.clone(), undone }
    }

    /// The hosts of each deploy whose code may get requests, newest first.
    pub(crate) fn by_deploy(&self) -> impl Iterator<Item = &[HostSpec]> {
        let running = Some(&self.now).filter(|now| **now != self.routing);
        running.into_iter().chain(&self.undone).chain([&self.routing]).map(Vec::as_slice)
    }

    /// The hosts that apply now, or once the deploy has ended either way.
    pub(crate) fn all(&self) -> impl Iterator<Item = &HostSpec> {
        self.by_deploy().flatten()
    }

    /// Services that edges send requests to: by routes, or to ask who may come in.
    pub(crate) fn reached(&self) -> BTreeSet<ServiceName> {
        auth_services(self.all()).cloned().chain(self.published()).collect()
    }

    /// Services that routes lead to, now or once the deploy serves.
    pub(crate) fn published(&self) -> BTreeSet<ServiceName> {
        self.targets().map(|(service, _)| service.clone()).collect()
    }

    fn targets(&self) -> impl Iterator<Item = (&ServiceName, Option<&Selector>)> {
        self.all().flat_map(|host| &host.routes).flat_map(|route| route.targets())
    }
}

/// The services that edges ask whether a visitor may come in.
pub(super) fn auth_services<'h>(
    hosts: impl IntoIterator<Item = &'h HostSpec>,
) -> impl Iterator<Item = &'h ServiceName> {
    let rules = hosts.into_iter().flat_map(|host| &host.protection.auth);
    rules.filter_map(|rule| Some(&rule.forward.as_ref()?.to))
}

/// Reads an app's hosts.
pub(crate) fn hosts_of(change: &Change<'_>, org: &OrgName, app: &AppName) -> Hosts {
    let stored = change.get::<App>(AppKey(org, app));
    stored.map(|stored| Hosts::of(&stored, |tail| change.get_raw(tail))).unwrap_or_default()
}

/// The key that signs the cookies of an app's routes, and hides the keys of its limits; empty if it has neither routes nor
/// protections. It stays the same for the app's life.
pub(crate) fn cookie_key(
    change: &mut Change<'_>,
    hosts: &Hosts,
    org: &OrgName,
    app: &AppName,
) -> Result<Vec<u8>, StoreError> {
    let Some(mut stored) = change.get::<App>(AppKey(org, app)) else { return Ok(Vec::new()) };
    if stored.cookie_key.is_empty() {
        if hosts.now.iter().all(|host| host.routes.is_empty() && host.protection.is_empty()) {
            return Ok(Vec::new());
        }
        let mut key = [0; COOKIE_KEY_BYTES];
        random(&mut key).map_err(|error| StoreError::Broken(error.to_string()))?;
        stored.cookie_key = BASE64.encode(&key);
        change.put(&stored)?;
    }
    BASE64.decode(stored.cookie_key.as_bytes()).map_err(|error| StoreError::Broken(error.to_string()))
}

/// A domain of a host without its port.
pub(crate) fn without_port(domain: &str) -> &str {
    domain.rsplit_once(':').map_or(domain, |(domain, _)| domain)
}

/// The routes for some domains, as edges get them.
pub(crate) fn host_routes(hosts: &[HostSpec], domains: &[String]) -> Vec<record::HostRoutes> {
    let mut sections = Vec::new();
    for host in hosts.iter().filter(|host| !host.routes.is_empty()) {
        let mut named = host.domains.clone();
        named.retain(|domain| domains.iter().any(|known| known == without_port(domain)));
        if named.is_empty() && !host.domains.is_empty() {
            continue;
        }
        // Every type in a route can be written as JSON.
        let routes = host.routes.iter().filter_map(|route| serde_json::to_string(route).ok()).collect();
        sections.push(record::HostRoutes { domains: named, routes });
    }
    sections
}

/// The revisions that routes select.
pub(crate) fn subsets(
    change: &Change<'_>,
    hosts: &Hosts,
    org: &OrgName,
    app: &AppName,
) -> Vec<record::Subset> {
    let selected: BTreeSet<(&ServiceName, String)> =
        hosts.targets().filter_map(|(service, select)| Some((service, select?.to_string()))).collect();
    let subset = |(service, select): (&ServiceName, String)| {
        let cluster = ClusterName { org: org.clone(), app: app.clone(), service: service.clone() };
        let revisions =
            select.parse().map(|select| selected_by(change, &cluster, &select)).unwrap_or_default();
        let regions: BTreeSet<&RegionName> =
            revisions.iter().flat_map(|revision| revision.spec.regions.keys()).collect();
        // Instances keep their revision when a deploy need not replace them.
        let all = change.list::<Revision>(&format!("{cluster}/"));
        let ids: BTreeSet<String> = revisions
            .iter()
            .flat_map(|revision| super::revision_shares::alike(&all, revision))
            .map(ToString::to_string)
            .collect();
        record::Subset {
            service: service.to_string(),
            select,
            regions: regions.into_iter().map(ToString::to_string).collect(),
            revisions: ids.into_iter().collect(),
        }
    };
    selected.into_iter().map(subset).collect()
}

/// Notes which revisions of a service must go on beside its target, because routes select them or their pages are open.
pub(crate) fn keep_selected(
    change: &mut Change<'_>,
    hosts: &Hosts,
    (service, spec): (&mut Service, &ServiceSpec),
    now_ms: u64,
) -> Result<(), StoreError> {
    let pages_before = service.pages.len();
    // A visitor chooses among these revisions, so none may stay that was private where the service is public now.
    let was_private = |id: &RevisionId| {
        let revision = change.get::<Revision>(RevisionKey(&service.cluster, id));
        revision.is_some_and(|revision| {
            public_ports::never_public(change, &revision, (spec, &hosts.now)).is_some()
        })
    };
    service.pages.retain(|pages| pages.until_ms > now_ms && !was_private(&pages.revision));
    let selectors = hosts.targets().filter(|(name, _)| **name == service.cluster.service);
    let selectors: BTreeSet<&str> = selectors.filter_map(|(_, select)| Some(select?.as_str())).collect();
    let selected = selectors.into_iter().filter_map(|select| select.parse().ok());
    let mut kept: Vec<RevisionId> = selected
        .flat_map(|select: Selector| selected_by(change, &service.cluster, &select))
        .map(|revision| revision.id)
        .collect();
    // A rollback starts its revision while the present routes still apply, and would wait for the kept one for ever.
    if spec.is_manifest_2() && spec.stops_before_successor() {
        kept.clear();
    }
    kept.extend(service.pages.iter().map(|pages| pages.revision.clone()));
    let released = service.release.as_ref().map(|release| &release.revision);
    kept.retain(|id| Some(id) != service.target.as_ref() && Some(id) != released);
    kept.sort_unstable();
    kept.dedup();
    if kept != service.kept || pages_before != service.pages.len() {
        service.kept = kept;
        change.put(service)?;
    }
    Ok(())
}

/// The revisions of a service with some labels: those that are being deployed or replaced, or else the newest one
/// that was not rolled back.
pub(crate) fn selected_by(change: &Change<'_>, cluster: &ClusterName, select: &Selector) -> Vec<Revision> {
    let mut revisions = change.list::<Revision>(&format!("{cluster}/"));
    revisions.retain(|revision| !revision.failed && select.selects(&revision.spec.labels));
    let service = change.get::<Service>(cluster);
    let is_in_use = |revision: &Revision| {
        let used = service.iter().flat_map(|service| [&service.target, &service.current]);
        used.flatten().any(|id| *id == revision.id)
    };
    match revisions.iter().any(is_in_use) {
        true => revisions.retain(is_in_use),
        false => {
            if revisions.iter().any(|revision| !revision.reverted) {
                revisions.retain(|revision| !revision.reverted);
            }
            let newest = revisions.iter().map(|revision| revision.number).max();
            revisions.retain(|revision| Some(revision.number) == newest);
        }
    }
    revisions
}
