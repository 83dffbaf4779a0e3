//! Sets and removes secrets, and finds the services that use them.

use super::pending::unfinished;
use super::rejection::DeployRejection;
use super::secret_values::{open, purpose};
use super::start::{DeployWork, begin, restart};
use super::{Context, edge_secrets, records};
use crate::state::caller::Caller;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Deploy, DeployState, Revision, Secret, Service, ServiceChange};
use crate::state::store::{Change, StoreError};
use atoll_model::secret::SECRET_BYTES_MAX;
use atoll_model::{AppName, ClusterName, ObjectId, OrgName, SecretName, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum secrets of an organization.
const SECRETS_MAX: usize = 1_000;

/// Why a secret was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretRefusal {
    #[error("the value has {0} bytes; a secret has at most {most} KiB", most = SECRET_BYTES_MAX / 1024)]
    TooLong(usize),
    #[error("an organization has at most {SECRETS_MAX} secrets: remove some that nothing uses")]
    TooMany,
    #[error(
        "the value is no text, and {0} has it in an environment variable: write `as = \"file\"` beside the secret there"
    )]
    NotText(ClusterName),
    #[error("{app} has the secret in a `[[host.auth]]`, and edges can't use this value: {why}")]
    NotForEdges { app: AppName, why: String },
    #[error("there is no secret `{0}`; `atoll secrets list` shows those there are")]
    None(SecretName),
    #[error("`{name}` is used by {users}: deploy them without it first", users = users.join(", "))]
    InUse { name: SecretName, users: Vec<String> },
    #[error("the value could not be sealed")]
    Seal(#[source] std::io::Error),
    #[error(transparent)]
    Deploy(#[from] DeployRejection),
}

impl From<StoreError> for SecretRefusal {
    fn from(error: StoreError) -> Self {
        Self::Deploy(error.into())
    }
}

/// A secret that was set.
#[derive(Debug)]
pub(crate) struct SecretSet {
    pub secret: Secret,
    /// The deploys that restart its users, by app.
    pub restarts: BTreeMap<AppName, ObjectId>,
}

/// Sets a secret. With `restarts`, the services that use it get new instances if the value has changed.
pub(crate) fn set(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    name: &SecretName,
    value: &[u8],
    restarts: bool,
) -> Result<SecretSet, SecretRefusal> {
    let (org, sealer) = (&caller.org, context.certificates.sealer());
    if value.len() > SECRET_BYTES_MAX {
        return Err(SecretRefusal::TooLong(value.len()));
    }
    let known = change.get::<Secret>(&Secret::tail(org, name));
    if known.is_none() && change.list::<Secret>(&format!("{org}/")).len() >= SECRETS_MAX {
        return Err(SecretRefusal::TooMany);
    }
    // A value that can't be opened any more counts as another one.
    if let Some(secret) = &known
        && open(sealer, secret).is_ok_and(|before| before == value)
    {
        return Ok(SecretSet { secret: secret.clone(), restarts: BTreeMap::new() });
    }
    let users = users(change.list(&format!("{org}/")), |tail| change.get_raw(tail));
    let users = users.get(name).cloned().unwrap_or_default();
    let is_text = std::str::from_utf8(value).is_ok_and(|text| !text.contains('\0'));
    if !is_text && let Some((user, _)) = users.iter().find(|(_, in_variable)| **in_variable) {
        return Err(SecretRefusal::NotText(user.clone()));
    }
    let secret = Secret {
        org: org.clone(),
        name: name.clone(),
        version: known.map_or(0, |known| known.version) + 1,
        sealed: sealer.seal(&purpose(org, name), value).map_err(SecretRefusal::Seal)?,
        is_text,
        set_ms: context.now_ms,
        by: caller.name.clone(),
    };
    change.put(&secret)?;
    let at_edges =
        edge_secrets::users(change.list(&format!("{org}/")), |tail| change.get_raw(tail)).remove(name);
    for (app, format) in at_edges.unwrap_or_default() {
        atoll_auth::check_secret(format, value)
            .and_then(|text| atoll_auth::refuse_hashes(format, &text))
            .map_err(|why| SecretRefusal::NotForEdges { app: app.clone(), why })?;
        records::publish(change, context, org, &app)?;
    }
    tracing::info!(%org, secret = %name, version = secret.version, by = caller.name, "secret set");
    let mut by_app = BTreeMap::<AppName, BTreeSet<ServiceName>>::new();
    for cluster in running_with(change, org, name).filter(|_| restarts) {
        by_app.entry(cluster.app).or_default().insert(cluster.service);
    }
    let mut restarts = BTreeMap::new();
    for (app, services) in by_app {
        let deploy = renew(change, context, caller, &app, &services)?;
        restarts.extend(deploy.map(|deploy| (app, deploy)));
    }
    Ok(SecretSet { secret, restarts })
}

/// The services whose instances depend on a secret. Nodes fetch that of a collector again by themselves.
fn running_with(change: &Change<'_>, org: &OrgName, name: &SecretName) -> impl Iterator<Item = ClusterName> {
    let without_collector = |tail: &str| {
        let mut revision = change.get_raw::<Revision>(tail)?;
        revision.spec.telemetry = None;
        Some(revision)
    };
    users(change.list(&format!("{org}/")), without_collector).remove(name).unwrap_or_default().into_keys()
}

/// Removes a secret that no running service uses.
pub(crate) fn remove(
    change: &mut Change<'_>,
    org: &OrgName,
    name: &SecretName,
) -> Result<Secret, SecretRefusal> {
    let tail = Secret::tail(org, name);
    let secret = change.get::<Secret>(&tail).ok_or_else(|| SecretRefusal::None(name.clone()))?;
    let users = UsedBy::read(change, org).names(name);
    if !users.is_empty() {
        return Err(SecretRefusal::InUse { name: name.clone(), users });
    }
    change.remove::<Secret>(&tail);
    tracing::info!(%org, secret = %name, "secret removed");
    Ok(secret)
}

/// The services that use each secret, and whether they have it in a variable rather than in a file.
pub(crate) type Users = BTreeMap<SecretName, BTreeMap<ClusterName, bool>>;

/// All that use an organization's secrets.
#[derive(Debug, Default)]
pub(crate) struct UsedBy {
    pub services: Users,
    pub edges: edge_secrets::EdgeUsers,
}

impl UsedBy {
    pub(crate) fn read(change: &Change<'_>, org: &OrgName) -> Self {
        let prefix = format!("{org}/");
        Self {
            services: users(change.list(&prefix), |tail| change.get_raw(tail)),
            edges: edge_secrets::users(change.list(&prefix), |tail| change.get_raw(tail)),
        }
    }

    /// Names the users of a secret: `app/service`, or `app/host.auth`.
    pub(crate) fn names(&self, secret: &SecretName) -> Vec<String> {
        let services = self.services.get(secret).into_iter().flat_map(BTreeMap::keys);
        let edges = self.edges.get(secret).into_iter().flatten().map(|(app, _)| format!("{app}/host.auth"));
        services.map(|user| format!("{}/{}", user.app, user.service)).chain(edges).collect()
    }
}

/// Finds the services that use secrets, by the revisions that run.
pub(crate) fn users(services: Vec<Service>, find: impl Fn(&str) -> Option<Revision>) -> Users {
    let mut users = Users::new();
    for service in services {
        let released = service.release.as_ref().map(|release| &release.revision);
        let running = service.target.iter().chain(&service.current).chain(released).chain(&service.kept);
        let running: BTreeSet<_> = running.collect();
        for revision in running.into_iter().filter_map(|id| find(&Revision::tail(&service.cluster, id))) {
            let further: Vec<_> = revision
                .spec
                .further_secrets()
                .chain(revision.spec.collector_secret())
                .map(|(_, secret)| (secret.clone(), true))
                .collect();
            let used = revision.spec.variable_secrets().map(|(secret, is_text)| (secret.clone(), is_text));
            for (secret, is_text) in used.chain(further) {
                let of = users.entry(secret).or_default().entry(service.cluster.clone()).or_default();
                *of |= is_text;
            }
        }
    }
    users
}

/// Replaces the instances of services whose secrets have changed. A deploy that is replacing instances does that too.
/// Returns the deploy; `None` if the app is being removed.
fn renew(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    services: &BTreeSet<ServiceName>,
) -> Result<Option<ObjectId>, DeployRejection> {
    let org = &caller.org;
    let stored = change.get::<App>(AppKey(org, app));
    let running = stored.and_then(|stored| unfinished(change, org, &stored.deploy));
    if running.as_ref().is_some_and(|running| running.delete) {
        return Ok(None);
    }
    let running = match running {
        // What it changed runs. It only waits for edges, and would not look at the new instances.
        Some(serving) if serving.state == DeployState::Serving => {
            change.put(&Deploy { state: DeployState::Done, state_ms: context.now_ms, ..serving })?;
            None
        }
        running => running,
    };
    let mut work = DeployWork::default();
    for name in services {
        let tail = format!("{org}/{app}/{name}");
        let Some(target) = change.get_raw::<Service>(&tail).map(|service| service.target) else { continue };
        work.restart_before.insert(name.clone(), restart(change, context, &tail)?);
        work.services.insert(name.clone(), ServiceChange { from: target.clone(), to: target });
    }
    let Some(mut running) = running else {
        return Ok(Some(begin(change, context, caller, app, work)?.deploy));
    };
    for (name, before) in work.restart_before {
        running.restart_before.entry(name).or_insert(before);
    }
    for (name, same) in work.services {
        running.services.entry(name).or_insert(same);
    }
    change.put(&running)?;
    records::publish(change, context, org, app)?;
    Ok(Some(running.id))
}
