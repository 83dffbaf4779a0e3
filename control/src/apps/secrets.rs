//! Sets and removes secrets, and restarts the services that use them.

use super::pending::{removal, unfinished};
use super::previous_secrets::{self, PreviousSecrets};
use super::rejection::DeployRejection;
use super::secret_users::{UsedBy, manifest_table};
use super::secret_values::{limit_reached, open, purpose};
use super::start::{DeployWork, begin, restart};
use super::{Context, records};
use crate::state::caller::Caller;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{
    App, Backups, Deploy, DeployState, Secret, Service, ServiceChange, VolumeSet,
};
use crate::state::store::{Change, StoreError};
use atoll_model::secret::SECRET_BYTES_MAX;
use atoll_model::{AppName, ClusterName, ObjectId, OrgName, SecretName, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// Why a secret was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretRefusal {
    #[error("the value of `{0}` has {1} bytes; a secret has at most {most} KiB", most = SECRET_BYTES_MAX / 1024)]
    TooLong(SecretName, usize),
    #[error("{0}")]
    TooMany(String),
    #[error(
        "the value of `{0}` is no text, and {1} has it in an environment variable: write `as = \"file\"` beside the secret there"
    )]
    NotText(SecretName, ClusterName),
    #[error("{app} has `{name}` in a `[[{table}]]`, and edges can't use this value: {why}")]
    NotForEdges { app: AppName, name: SecretName, table: &'static str, why: String },
    #[error("there is no secret `{0}`; `atoll secrets list --all` shows those there are")]
    None(SecretName),
    #[error(
        "the app has no variable `{0}`; `atoll env` lists them, and those of the manifest are removed there"
    )]
    NoVariable(String),
    #[error("`{name}` is used by {users}: deploy them without it first, or run `atoll env unset`", users = users.join(", "))]
    InUse { name: SecretName, users: Vec<String> },
    #[error("{0} is a preview, whose secrets are removed with it: set another value, or delete the preview")]
    OfPreview(AppName),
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

/// Secrets that were set or removed.
#[derive(Debug)]
pub(crate) struct SecretChange {
    pub secrets: Vec<Secret>,
    /// The deploys that restart their users, by app.
    pub restarts: BTreeMap<AppName, ObjectId>,
}

/// Sets secrets of an app, or of the organization. With `restarts`, each service that uses a changed one gets new
/// instances, once.
pub(crate) fn set(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: Option<&AppName>,
    values: &BTreeMap<SecretName, Vec<u8>>,
    restarts: bool,
) -> Result<SecretChange, SecretRefusal> {
    let (org, sealer) = (&caller.org, context.certificates.sealer());
    let new =
        values.keys().filter(|name| change.get::<Secret>(&Secret::tail(org, app, name)).is_none()).count();
    if new > 0
        && let Some(limit) = limit_reached(change, org, app, new)
    {
        return Err(SecretRefusal::TooMany(limit));
    }
    if let Some(limit) = super::secret_values::size_exceeded(change, sealer, (org, app), values) {
        return Err(SecretRefusal::TooMany(limit));
    }
    let (users, mut secrets, mut affected) =
        (UsedBy::read(change, org), Vec::new(), SecretConsumers::default());
    // A removal that is under way takes the present values with it, so an equal one is stored anew.
    let stored_app = app.and_then(|app| change.get::<App>(AppKey(org, app)));
    let is_deleted = stored_app.is_some_and(|app| removal(change, &app).is_some());
    let previous = PreviousSecrets::read(change, org);
    for (name, value) in values {
        if value.len() > SECRET_BYTES_MAX {
            return Err(SecretRefusal::TooLong(name.clone(), value.len()));
        }
        let known = change.get::<Secret>(&Secret::tail(org, app, name));
        // A value that can't be opened any more counts as another one.
        let is_same =
            |known: &Secret| !is_deleted && open(sealer, known).is_ok_and(|before| before == *value);
        if let Some(known) = known.clone().filter(is_same) {
            let services = users.services(&known).into_iter();
            for (user, _) in services.filter(|(user, _)| previous.is_behind(user, name)) {
                affected.services.entry(user.app).or_default().insert(user.service);
            }
            secrets.push(known);
            continue;
        }
        let replaced = known.clone().or_else(|| change.get::<Secret>(&Secret::tail(org, None, name)));
        let secret = Secret {
            org: org.clone(),
            app: app.cloned(),
            name: name.clone(),
            version: known.as_ref().map_or(0, |known| known.version) + 1,
            variable_for: known.and_then(|known| known.variable_for),
            sealed: sealer.seal(&purpose(org, app, name), value).map_err(SecretRefusal::Seal)?,
            is_text: is_text(value),
            is_generated: false,
            outlived_app: false,
            set_ms: context.now_ms,
            by: caller.name.clone(),
        };
        let restarted = affected.add(&users, &secret, value)?;
        if let Some(replaced) = replaced {
            previous.keep(change, replaced, &restarted, context.now_ms)?;
        }
        change.put(&secret)?;
        let app = app.map(AppName::as_str);
        tracing::info!(%org, app, secret = %name, version = secret.version, by = caller.name, "secret set");
        secrets.push(secret);
    }
    if !restarts {
        for app in std::mem::take(&mut affected.services).keys() {
            previous_secrets::stage(change, (org, app), |name| values.contains_key(name), context.now_ms)?;
        }
    }
    Ok(SecretChange { secrets, restarts: affected.update(change, context, caller)? })
}

/// Removes a secret that nothing uses, or an app's secret whose users can return to the organization's.
pub(crate) fn remove(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: Option<&AppName>,
    name: &SecretName,
) -> Result<SecretChange, SecretRefusal> {
    let (org, tail) = (&caller.org, Secret::tail(&caller.org, app, name));
    let secret = change.get::<Secret>(&tail).ok_or_else(|| SecretRefusal::None(name.clone()))?;
    // Its revisions would get the organization's secret of that name, which is for the real app.
    let stored = app.and_then(|app| change.get::<App>(AppKey(org, app)));
    if let Some(preview) = stored.filter(|stored| stored.expires_ms.is_some()) {
        return Err(SecretRefusal::OfPreview(preview.app));
    }
    let (users, mut affected) = (UsedBy::read(change, org), SecretConsumers::default());
    let shared = app.and_then(|_| change.get::<Secret>(&Secret::tail(org, None, name)));
    match shared.and_then(|shared| open(context.certificates.sealer(), &shared).ok()) {
        Some(value) => {
            let restarted = affected.add(&users, &secret, &value)?;
            PreviousSecrets::read(change, org).keep(change, secret.clone(), &restarted, context.now_ms)?;
        }
        None if users.names(&secret).is_empty() => {}
        None => return Err(SecretRefusal::InUse { name: name.clone(), users: users.names(&secret) }),
    }
    change.remove::<Secret>(&tail);
    tracing::info!(%org, app = app.map(AppName::as_str), secret = %name, "secret removed");
    Ok(SecretChange { secrets: vec![secret], restarts: affected.update(change, context, caller)? })
}

/// Removes the secrets of an app that is deleted. They stay if its volumes or backups do, whose data may need them.
pub(super) fn forget_app(
    change: &mut Change<'_>,
    (org, app): (&OrgName, &AppName),
    is_preview: bool,
    deleted_ms: u64,
) -> Result<(), StoreError> {
    let prefix = format!("{org}/{app}/");
    let has_data =
        !change.list::<VolumeSet>(&prefix).is_empty() || !change.list::<Backups>(&prefix).is_empty();
    if is_preview || !has_data {
        // One that was set while the removal waited for a host is for the next deploy.
        forget(change, (org, app), |secret| secret.set_ms <= deleted_ms);
        return Ok(());
    }
    change
        .list::<Secret>(&prefix)
        .into_iter()
        .try_for_each(|secret| change.put(&Secret { outlived_app: true, ..secret }))
}

/// Removes the secrets that were generated for an app.
pub(super) fn forget_generated(change: &mut Change<'_>, app: &App) {
    forget(change, (&app.org, &app.app), |secret| secret.is_generated);
}

fn forget(change: &mut Change<'_>, (org, app): (&OrgName, &AppName), is_meant: impl Fn(&Secret) -> bool) {
    for secret in change.list::<Secret>(&format!("{org}/{app}/")).into_iter().filter(is_meant) {
        change.remove::<Secret>(&Secret::tail(org, Some(app), &secret.name));
    }
}

fn is_text(value: &[u8]) -> bool {
    std::str::from_utf8(value).is_ok_and(|text| !text.contains('\0'))
}

/// What gets new values.
#[derive(Debug, Default)]
struct SecretConsumers {
    services: BTreeMap<AppName, BTreeSet<ServiceName>>,
    /// The apps whose edges get one.
    edges: BTreeSet<AppName>,
}

impl SecretConsumers {
    /// Adds the users of a secret, and returns those that restart. Fails if one of them can't use the value.
    fn add(
        &mut self,
        users: &UsedBy,
        secret: &Secret,
        value: &[u8],
    ) -> Result<Vec<ClusterName>, SecretRefusal> {
        let mut restarted = Vec::new();
        for (user, usage) in users.services(secret) {
            if usage.needs_text && !is_text(value) {
                return Err(SecretRefusal::NotText(secret.name.clone(), user));
            }
            if usage.restarts {
                restarted.push(user.clone());
                self.services.entry(user.app).or_default().insert(user.service);
            }
        }
        for (app, format) in users.edges(secret) {
            atoll_auth::check_secret(format, value)
                .and_then(|text| atoll_auth::refuse_hashes(format, &text))
                .map_err(|why| SecretRefusal::NotForEdges {
                    app: app.clone(),
                    name: secret.name.clone(),
                    table: manifest_table(format),
                    why,
                })?;
            self.edges.insert(app);
        }
        Ok(restarted)
    }

    /// Hands out the values that are in the store now. Returns the deploys, by app.
    fn update(
        self,
        change: &mut Change<'_>,
        context: &Context,
        caller: &Caller,
    ) -> Result<BTreeMap<AppName, ObjectId>, SecretRefusal> {
        for app in &self.edges {
            records::publish(change, context, &caller.org, app)?;
        }
        let mut deploys = BTreeMap::new();
        for (app, services) in self.services {
            let deploy = renew(change, context, caller, &app, &services)?;
            deploys.extend(deploy.map(|deploy| (app, deploy)));
        }
        Ok(deploys)
    }
}

/// Replaces the instances of services whose secrets have changed. A deploy that is replacing instances does that too.
/// Returns the deploy; `None` if the app is being removed, or is suspended.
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
            let done = Deploy { state: DeployState::Done, state_ms: context.now_ms, ..serving };
            change.put(&done)?;
            super::end_handover(change, context, &done)?;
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
    if super::suspension::is_suspended(change, org) {
        // A leaked secret can be replaced before anything runs again.
        records::publish(change, context, org, app)?;
        return Ok(None);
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
