//! Generates the secrets that a manifest declares, at the first deploy that uses them. They belong to the app.

use super::Context;
use super::fault::Fault;
use super::rejection::DeployRejection;
use super::secret_users::UsedBy;
use super::secret_values::{limit_reached, purpose};
use crate::state::caller::Caller;
use crate::state::store::objects::Secret;
use crate::state::store::seal::random;
use crate::state::store::{Change, StoreError};
use atoll_model::app::CompiledApp;
use atoll_model::secret::GeneratedSecret;
use atoll_model::{OrgName, SecretName};
use std::collections::BTreeSet;
use std::io;

/// The declared secrets that variables use, and that the app does not have yet.
pub(super) fn pending<'a>(
    change: &Change<'_>,
    org: &OrgName,
    app: &'a CompiledApp,
) -> Vec<(&'a SecretName, &'a GeneratedSecret)> {
    let used: BTreeSet<&SecretName> =
        app.services.values().flat_map(atoll_model::ServiceSpec::variable_secrets).collect();
    let is_missing =
        |name: &SecretName| change.get::<Secret>(&Secret::tail(org, Some(&app.app), name)).is_none();
    app.generated_secrets.iter().filter(|(name, _)| used.contains(name) && is_missing(name)).collect()
}

/// Finds the secrets that can't be generated.
pub(super) fn faults(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<Fault> {
    let pending = pending(change, org, app);
    if pending.is_empty() {
        return Vec::new();
    }
    if let Some(message) = limit_reached(change, org, Some(&app.app), pending.len()) {
        return vec![Fault { field: "generated_secrets".to_owned(), message }];
    }
    let (users, own) = (UsedBy::read(change, org), &app.app);
    // A database that runs with the organization's password would not know the new one.
    let is_in_use = |shared: Secret| {
        users.services(&shared).iter().any(|(user, _)| user.app == *own)
            || users.edges(&shared).iter().any(|(user, _)| user == own)
    };
    let faults = pending.into_iter().filter_map(|(name, generated)| {
        let message = if !GeneratedSecret::LENGTH.contains(&generated.length) {
            let (least, most) = GeneratedSecret::LENGTH.into_inner();
            format!("its length must be from {least} to {most}")
        } else if change.get::<Secret>(&Secret::tail(org, None, name)).is_some_and(is_in_use) {
            format!(
                "{own} runs with the organization's secret `{name}`, and a generated value would replace it: choose \
                 another name, or set the app's value first with `atoll secrets set {name} --app {own}`"
            )
        } else {
            return None;
        };
        Some(Fault { field: format!("generated_secrets.{name}"), message })
    });
    faults.collect()
}

/// Stores a random value for each pending secret.
pub(super) fn generate(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &CompiledApp,
) -> Result<(), DeployRejection> {
    let org = &caller.org;
    for (name, generated) in pending(change, org, app) {
        let purpose = purpose(org, Some(&app.app), name);
        let sealed = random_text(generated.length)
            .and_then(|value| context.certificates.sealer().seal(&purpose, &value))
            .map_err(|cause| {
                StoreError::Damaged(format!("the secret `{name}` was not generated: {cause}"))
            })?;
        change.put(&Secret {
            org: org.clone(),
            app: Some(app.app.clone()),
            name: name.clone(),
            version: 1,
            sealed,
            is_text: true,
            is_generated: true,
            outlived_app: false,
            variable_for: None,
            set_ms: context.now_ms,
            by: caller.name.clone(),
        })?;
        tracing::info!(%org, app = %app.app, secret = %name, "secret generated");
    }
    Ok(())
}

/// Letters and digits, which need no escapes in URLs, shells or SQL. Other bytes are dropped, so that all are equally
/// likely.
fn random_text(length: u32) -> io::Result<Vec<u8>> {
    let (mut text, mut bytes) = (Vec::new(), [0; 256]);
    while text.len() < length as usize {
        random(&mut bytes)?;
        text.extend(bytes.into_iter().filter(u8::is_ascii_alphanumeric));
    }
    text.truncate(length as usize);
    Ok(text)
}
