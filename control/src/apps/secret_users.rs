//! Finds what uses each secret. An app with a secret of its own does not use the organization's of the same name.

use super::edge_secrets::{self, EdgeUsers};
use crate::state::store::objects::{Revision, Secret, Service};
use crate::state::store::{Change, Store};
use atoll_model::protection::SecretFormat;
use atoll_model::spec::secrets::SecretField;
use atoll_model::{AppName, ClusterName, OrgName, RevisionId, SecretName};
use std::collections::{BTreeMap, BTreeSet};

/// How a service uses a secret.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    /// It needs text, not a file.
    pub needs_text: bool,
    /// A new value needs new instances. Nodes fetch the secret of a collector again by themselves.
    pub restarts: bool,
}

type ServiceUsers = BTreeMap<SecretName, BTreeMap<ClusterName, Usage>>;

/// All that use the secrets of an organization and of its apps.
#[derive(Debug, Default)]
pub(crate) struct UsedBy {
    services: ServiceUsers,
    edges: EdgeUsers,
    /// The apps that have a secret of their own, by its name.
    owners: BTreeMap<SecretName, BTreeSet<AppName>>,
}

impl UsedBy {
    pub(crate) fn read(change: &Change<'_>, org: &OrgName) -> Self {
        let prefix = format!("{org}/");
        Self {
            services: service_users(change.list(&prefix), |tail| change.get_raw(tail)),
            edges: edge_secrets::users(change.list(&prefix), |tail| change.get_raw(tail)),
            owners: owners(change.list(&prefix)),
        }
    }

    /// The same, outside of a change.
    pub(crate) fn read_store(store: &Store, org: &OrgName) -> Self {
        let prefix = format!("{org}/");
        Self {
            services: service_users(store.list(&prefix), |tail| store.get_raw(tail)),
            edges: edge_secrets::users(store.list(&prefix), |tail| store.get_raw(tail)),
            owners: owners(store.list(&prefix)),
        }
    }

    /// Whether the app gets this secret when it names it.
    fn is_for(&self, secret: &Secret, app: &AppName) -> bool {
        match &secret.app {
            Some(owner) => owner == app,
            None => self.owners.get(&secret.name).is_none_or(|owners| !owners.contains(app)),
        }
    }

    pub(crate) fn services(&self, secret: &Secret) -> Vec<(ClusterName, Usage)> {
        let named = self.services.get(&secret.name).into_iter().flatten();
        let users = named.filter(|(user, _)| self.is_for(secret, &user.app));
        users.map(|(user, usage)| (user.clone(), *usage)).collect()
    }

    /// The apps that have it in a `[[host.auth]]` or a `[[host.filter]]`, and as what.
    pub(crate) fn edges(&self, secret: &Secret) -> Vec<(AppName, SecretFormat)> {
        let named = self.edges.get(&secret.name).into_iter().flatten();
        named.filter(|(app, _)| self.is_for(secret, app)).cloned().collect()
    }

    /// Names the users of a secret: `app/service`, `app/host.auth` or `app/host.filter`.
    pub(crate) fn names(&self, secret: &Secret) -> Vec<String> {
        let services =
            self.services(secret).into_iter().map(|(user, _)| format!("{}/{}", user.app, user.service));
        let rules =
            self.edges(secret).into_iter().map(|(app, format)| format!("{app}/{}", manifest_table(format)));
        services.chain(rules).collect()
    }

    /// The apps that get new instances when it changes.
    pub(crate) fn apps_to_restart(&self, secret: &Secret) -> BTreeSet<AppName> {
        self.services(secret)
            .into_iter()
            .filter(|(_, usage)| usage.restarts)
            .map(|(user, _)| user.app)
            .collect()
    }
}

fn owners(secrets: Vec<Secret>) -> BTreeMap<SecretName, BTreeSet<AppName>> {
    let mut owners = BTreeMap::<SecretName, BTreeSet<AppName>>::new();
    for secret in secrets {
        owners.entry(secret.name).or_default().extend(secret.app);
    }
    owners
}

pub(super) fn running_revisions(service: &Service) -> BTreeSet<&RevisionId> {
    let released = service.release.as_ref().map(|release| &release.revision);
    service.target.iter().chain(&service.current).chain(released).chain(&service.kept).collect()
}

/// Finds the services that name secrets, by the revisions that run.
fn service_users(services: Vec<Service>, find: impl Fn(&str) -> Option<Revision>) -> ServiceUsers {
    let mut users = ServiceUsers::new();
    for service in services {
        let running = running_revisions(&service);
        let revisions = running.into_iter().filter_map(|id| find(&Revision::tail(&service.cluster, id)));
        for Revision { spec, .. } in revisions {
            for (field, name) in spec.secret_references() {
                let usage =
                    users.entry(name.clone()).or_default().entry(service.cluster.clone()).or_default();
                usage.needs_text |= field != SecretField::File;
                usage.restarts |= field != SecretField::Collector;
            }
        }
    }
    users
}

/// Where a manifest names a secret of this format.
pub(super) const fn manifest_table(format: SecretFormat) -> &'static str {
    match format {
        SecretFormat::Passwords | SecretFormat::ApiKeys | SecretFormat::ClientSecret => "host.auth",
        SecretFormat::Text => "host.filter",
    }
}
