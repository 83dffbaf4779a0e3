//! Keeps a secret's previous value until its users run with the new one, so that a failed rotation can be undone.

use super::object_id;
use super::pending::replacing_instances;
use super::secret_users::running_revisions;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    InstanceGeneration, Placement, PlacementState, PreviousSecret, Revision, Secret, Service,
};
use crate::state::store::{Change, StoreError};
use atoll_model::{AppName, ClusterName, OrgName, RevisionId, SecretName};
use std::collections::BTreeSet;

/// The previous values of an organization and of its apps.
#[derive(Debug, Default)]
pub(crate) struct PreviousSecrets(Vec<PreviousSecret>);

impl PreviousSecrets {
    pub(crate) fn read(store: &Change<'_>, org: &OrgName) -> Self {
        Self(store.list(&format!("{org}/")))
    }

    fn uses(&self) -> impl Iterator<Item = (&InstanceGeneration, &Secret)> {
        self.0.iter().flat_map(|previous| previous.users.iter().map(|user| (user, &previous.secret)))
    }

    /// The secrets that these instances get in place of the present ones.
    pub(crate) fn of(&self, generation: &InstanceGeneration) -> Vec<&Secret> {
        self.uses().filter(|(user, _)| *user == generation).map(|(_, secret)| secret).collect()
    }

    /// Whether a service has not yet changed to the present value of a secret.
    pub(super) fn is_behind(&self, cluster: &ClusterName, name: &SecretName) -> bool {
        self.uses().any(|(user, secret)| user.cluster == *cluster && secret.name == *name)
    }

    /// Keeps a value for the instances to which a failed restart of these services would return.
    pub(super) fn keep(
        &self,
        change: &mut Change<'_>,
        secret: Secret,
        services: &[ClusterName],
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let mut users = Vec::new();
        for service in services.iter().filter_map(|cluster| change.get::<Service>(cluster)) {
            let cluster = &service.cluster;
            let app = change.get(AppKey(&cluster.org, &cluster.app));
            let deploy = app.and_then(|app| replacing_instances(change, &cluster.org, &app));
            let before = deploy.as_ref().and_then(|deploy| deploy.restart_before.get(&cluster.service));
            let names_it = |id: &&RevisionId| {
                let revision = change.get::<Revision>(RevisionKey(cluster, id));
                revision
                    .is_some_and(|revision| revision.spec.instance_secrets().any(|name| *name == secret.name))
            };
            users.extend(running_revisions(&service).into_iter().filter(names_it).map(|id| {
                InstanceGeneration {
                    cluster: cluster.clone(),
                    revision: id.clone(),
                    restart: before.unwrap_or(&service.restart).clone(),
                }
            }));
        }
        // After one failed rotation, the value that works is the one from before that.
        users.retain(|user| self.of(user).iter().all(|earlier| earlier.name != secret.name));
        if users.is_empty() {
            return Ok(());
        }
        change.put(&PreviousSecret { id: object_id(now_ms), secret, users })
    }

    /// Ends some uses, and removes the values that have none left.
    pub(super) fn release(
        self,
        change: &mut Change<'_>,
        is_over: impl Fn(&Change<'_>, &InstanceGeneration, &SecretName) -> bool,
    ) -> Result<(), StoreError> {
        for mut previous in self.0 {
            let count = previous.users.len();
            previous.users.retain(|user| !is_over(change, user, &previous.secret.name));
            if previous.users.is_empty() {
                change.remove::<PreviousSecret>(&previous.tail());
            } else if previous.users.len() < count {
                change.put(&previous)?;
            }
        }
        Ok(())
    }
}

fn is_running(store: &Change<'_>, user: &InstanceGeneration) -> bool {
    let service = store.get::<Service>(&user.cluster).filter(|service| service.restart == user.restart);
    // Instances outlast their revision if the next one runs the same.
    let is_of_it = |one: &Placement| one.revision == user.revision && one.state == PlacementState::Run;
    service.is_some_and(|service| {
        running_revisions(&service).contains(&user.revision)
            || store.list(&format!("{}/", user.cluster)).iter().any(is_of_it)
    })
}

/// Removes the values that an app without an unfinished deploy does not run with.
pub(super) fn collect(change: &mut Change<'_>, org: &OrgName, app: &AppName) -> Result<(), StoreError> {
    PreviousSecrets::read(change, org)
        .release(change, |store, user, _| user.cluster.app == *app && !is_running(store, user))
}

/// Names the services of an app that have returned to a previous value.
pub(crate) fn warnings(store: &Change<'_>, org: &OrgName, app: &AppName) -> Vec<String> {
    let previous = PreviousSecrets::read(store, org);
    let uses = previous.uses().filter(|(user, _)| user.cluster.app == *app && is_running(store, user));
    let warnings = uses.map(|(user, Secret { name, version, .. })| {
        format!(
            "`{}` still has a previous value of the secret `{name}` (version {version}), because its restart was \
             undone; `atoll restart {app}` tries the present one again",
            user.cluster.service
        )
    });
    BTreeSet::from_iter(warnings).into_iter().collect()
}
