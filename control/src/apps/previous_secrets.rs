//! Keeps a secret's previous value until its users run with the new one, so that a failed rotation can be undone.

use super::object_id;
use super::pending::replacing_instances;
use super::secret_users::running_revisions;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    Deploy, InstanceGeneration, Placement, PlacementState, PreviousSecret, PreviousSecretUse, Revision,
    Secret, Service,
};
use crate::state::store::{Change, StoreError};
use atoll_api_types::apps::ServiceView;
use atoll_model::{AppName, ClusterName, OrgName, RevisionId, SecretName};
use std::collections::BTreeSet;

/// The previous values of an organization and of its apps.
#[derive(Debug, Default)]
pub(crate) struct PreviousSecrets(Vec<PreviousSecret>);

impl PreviousSecrets {
    pub(crate) fn read(store: &Change<'_>, org: &OrgName) -> Self {
        Self(store.list(&format!("{org}/")))
    }

    fn uses(&self) -> impl Iterator<Item = (&PreviousSecretUse, &Secret)> {
        self.0.iter().flat_map(|previous| previous.uses.iter().map(|usage| (usage, &previous.secret)))
    }

    /// The secrets that these instances get in place of the present ones.
    pub(crate) fn of(&self, generation: &InstanceGeneration) -> Vec<&Secret> {
        let uses = self.uses().filter(|(usage, _)| usage.user == *generation && usage.staged_ms.is_none());
        uses.map(|(_, secret)| secret).collect()
    }

    /// Whether a service has not yet changed to the present value of a secret.
    pub(super) fn is_behind(&self, cluster: &ClusterName, name: &SecretName) -> bool {
        self.uses().any(|(usage, secret)| usage.user.cluster == *cluster && secret.name == *name)
    }

    /// The same, for any secret.
    pub(super) fn is_behind_any(&self, cluster: &ClusterName) -> bool {
        self.uses().any(|(usage, _)| usage.user.cluster == *cluster)
    }

    /// Whether all of the app's instances have a staged value. Until then, its schedules may have to return with them.
    fn is_superseded(&self, store: &Change<'_>, usage: &PreviousSecretUse) -> bool {
        !self.uses().any(|(other, _)| {
            (&other.user.cluster.app, other.staged_ms) == (&usage.user.cluster.app, usage.staged_ms)
                && is_in_effect(store, other)
        })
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
        // After a failed or staged rotation, the value that works is the one from before that.
        users.retain(|user| {
            !self.uses().any(|(usage, earlier)| usage.user == *user && earlier.name == secret.name)
        });
        if users.is_empty() {
            return Ok(());
        }
        let uses = users.into_iter().map(|user| PreviousSecretUse { user, staged_ms: None }).collect();
        change.put(&PreviousSecret { id: object_id(now_ms), secret, uses })
    }
}

/// Changes the uses of an app, keeps those for which `edit` returns true, and removes the values that have none left.
fn retain(
    change: &mut Change<'_>,
    (org, app): (&OrgName, &AppName),
    edit: impl Fn(&Change<'_>, &PreviousSecrets, &mut PreviousSecretUse, &SecretName) -> bool,
) -> Result<(), StoreError> {
    let all = PreviousSecrets::read(change, org);
    for mut previous in all.0.iter().cloned() {
        let before = previous.uses.clone();
        previous.uses.retain_mut(|usage| {
            usage.user.cluster.app != *app || edit(change, &all, usage, &previous.secret.name)
        });
        if previous.uses.is_empty() {
            change.remove::<PreviousSecret>(&previous.tail());
        } else if previous.uses != before {
            change.put(&previous)?;
        }
    }
    Ok(())
}

/// Extends the uses of a deploy's previous revisions to those successors that take over their instances.
pub(super) fn inherit(change: &mut Change<'_>, deploy: &Deploy) -> Result<(), StoreError> {
    for mut previous in PreviousSecrets::read(change, &deploy.org).0 {
        let successor = |usage: &PreviousSecretUse| {
            let InstanceGeneration { cluster, revision, .. } = &usage.user;
            let service = deploy.services.get(&cluster.service).filter(|_| cluster.app == deploy.app)?;
            let next = service.to.as_ref().filter(|_| service.from.as_ref() == Some(revision))?;
            let [before, after] = [revision, next].map(|id| change.get::<Revision>(RevisionKey(cluster, id)));
            let user = InstanceGeneration { revision: next.clone(), ..usage.user.clone() };
            let is_new = previous.uses.iter().all(|other| other.user != user);
            (is_new && after?.spec.runs_like(&before?.spec)).then_some(PreviousSecretUse { user, ..*usage })
        };
        let successors = Vec::from_iter(previous.uses.iter().filter_map(successor));
        if !successors.is_empty() {
            previous.uses.extend(successors);
            change.put(&previous)?;
        }
    }
    Ok(())
}

/// Gives an app's later instances the present values of some secrets.
pub(super) fn stage(
    change: &mut Change<'_>,
    app: (&OrgName, &AppName),
    is_staged: impl Fn(&SecretName) -> bool,
    now_ms: u64,
) -> Result<(), StoreError> {
    retain(change, app, |_, _, usage, name| {
        if is_staged(name) {
            usage.staged_ms.get_or_insert(now_ms);
        }
        true
    })?;
    retain(change, app, |store, all, usage, name| !is_staged(name) || !all.is_superseded(store, usage))
}

/// Withdraws staged values from the services that an undone deploy has restarted or stopped.
pub(super) fn unstage(change: &mut Change<'_>, deploy: &Deploy) -> Result<(), StoreError> {
    let stopped = deploy.cause.iter().flat_map(|cause| &cause.stopped);
    let services = BTreeSet::from_iter(deploy.restart_before.keys().chain(stopped));
    retain(change, (&deploy.org, &deploy.app), |_, _, usage, _| {
        usage.staged_ms.take_if(|_| services.contains(&usage.user.cluster.service));
        true
    })
}

/// Removes the values that an app without an unfinished deploy does not run with.
pub(super) fn collect(change: &mut Change<'_>, org: &OrgName, app: &AppName) -> Result<(), StoreError> {
    retain(change, (org, app), |store, all, usage, _| {
        is_wanted(store, &usage.user) && !all.is_superseded(store, usage)
    })
}

/// Whether the service runs with the previous value: after an undone restart, or in an instance from before the staging.
fn is_in_effect(store: &Change<'_>, usage: &PreviousSecretUse) -> bool {
    usage.staged_ms.is_none_or(|staged_ms| {
        let placed = store.list::<Placement>(&format!("{}/", usage.user.cluster));
        placed.iter().any(|one| one.state == PlacementState::Run && one.placed_ms <= staged_ms)
    })
}

fn is_wanted(store: &Change<'_>, user: &InstanceGeneration) -> bool {
    let service = store.get::<Service>(&user.cluster);
    service.is_some_and(|service| {
        service.restart == user.restart && running_revisions(&service).contains(&user.revision)
    })
}

/// Names the secrets with whose previous value a service runs.
pub(crate) fn warnings(store: &Change<'_>, cluster: &ClusterName) -> Vec<String> {
    let previous = PreviousSecrets::read(store, &cluster.org);
    let uses = previous.uses().filter(|(usage, _)| {
        usage.user.cluster == *cluster && is_wanted(store, &usage.user) && is_in_effect(store, usage)
    });
    let was_undone = |name: &SecretName| {
        let mut of_app = previous.uses().filter(|(usage, _)| usage.user.cluster.app == cluster.app);
        of_app.any(|(usage, secret)| {
            secret.name == *name && usage.staged_ms.is_none() && is_wanted(store, &usage.user)
        })
    };
    let warnings = uses.map(|(_, Secret { name, version, .. })| {
        let app = &cluster.app;
        // A restart runs no release command, so it may succeed with the value that has failed one.
        let advice = if was_undone(name) {
            format!(
                ", because {}: set the previous value again, or correct the cause before `atoll restart {app}`",
                ServiceView::SECRET_UNDONE
            )
        } else {
            format!("; `atoll restart {app}` tries the present one")
        };
        format!("it still has a previous value of the secret `{name}` (version {version}){advice}")
    });
    BTreeSet::from_iter(warnings).into_iter().collect()
}
