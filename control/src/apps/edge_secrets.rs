//! The secrets by which edges authenticate clients: who uses them, and their sealed records.

use super::routes::Hosts;
use crate::state::store::Change;
use crate::state::store::objects::{App, Deploy, Secret};
use crate::state::store::seal::Sealer;
use atoll_auth::{EdgeKey, OpenedSecret, check_secret};
use atoll_model::protection::SecretFormat;
use atoll_model::{AppName, HostSpec, Kind, OrgName, SecretName};
use atoll_wire::record::EdgeSecret;
use std::collections::{BTreeMap, BTreeSet};

/// The apps that use each secret, and as what.
pub(crate) type EdgeUsers = BTreeMap<SecretName, BTreeSet<(AppName, SecretFormat)>>;

/// The key that opens the records. Only edges get it.
pub(crate) fn key(sealer: &Sealer) -> [u8; 32] {
    sealer.derive("edge secrets")
}

fn named<'h>(hosts: impl Iterator<Item = &'h HostSpec>) -> BTreeSet<(&'h SecretName, SecretFormat)> {
    hosts.flat_map(|host| host.protection.secrets()).collect()
}

pub(crate) fn users(apps: Vec<App>, find: impl Fn(&str) -> Option<Deploy>) -> EdgeUsers {
    let mut users = EdgeUsers::new();
    for app in apps {
        for (name, format) in named(Hosts::of(&app, &find).all()) {
            users.entry(name.clone()).or_default().insert((app.app.clone(), format));
        }
    }
    users
}

/// Opens a secret for an app's edges. The error says why they can't use it.
pub(super) fn open(
    change: &Change<'_>,
    sealer: &Sealer,
    (org, app): (&OrgName, &AppName),
    (name, format): (&SecretName, SecretFormat),
) -> Result<OpenedSecret, String> {
    let secret = Secret::of_app(org, app, name, |tail| change.get_raw(tail))
        .ok_or_else(|| super::secret_values::missing(app, name))?;
    let value = super::secret_values::open(sealer, &secret).map_err(|error| error.to_string());
    let text = value
        .and_then(|value| check_secret(format, &value))
        .map_err(|why| format!("the secret `{name}`: {why}"))?;
    let session_key =
        sealer.derive(&format!("sessions {org}/{app}/{name} {} {}", secret.version, secret.set_ms));
    Ok(OpenedSecret { text, session_key })
}

/// Publishes the secrets that hosts name. Returns their newest version, and the keys of the app's other ones, which are
/// to be removed after the rules that name them.
pub(super) fn publish<'h>(
    change: &mut Change<'_>,
    sealer: &Sealer,
    (org, app): (&OrgName, &AppName),
    hosts: impl Iterator<Item = &'h HostSpec>,
) -> (u64, Vec<String>) {
    let (mut newest, mut unused) = (0, change.desired_keys(Kind::EDGE_SECRET, "", &format!("{org}/{app}/")));
    for (name, format) in named(hosts) {
        let record = format!("{org}/{app}/{name}");
        match open(change, sealer, (org, app), (name, format)) {
            Ok(secret) => {
                let body = EdgeSecret { sealed: EdgeKey::new(&key(sealer)).seal(&record, &secret) };
                newest = newest.max(change.desire(Kind::EDGE_SECRET, "", &record, &body));
                unused.retain(|other| *other != record);
            }
            Err(why) => tracing::error!(%org, %app, why, "edges let nobody in by this secret"),
        }
    }
    (newest, unused)
}
