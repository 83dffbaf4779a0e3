//! Reads and changes the settings that all control nodes share.

mod storage_move;

use crate::api::apps::bundles::blocking;
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::config::{BackupsConfig, Config};
use crate::people::IdentityProvider;
use crate::settings::checks::{CHECK_TIMEOUT, check_acme, check_ca, check_registry};
use crate::settings::sections::redacted;
use crate::state::store::objects::{Backups, Domain, Node, StoredSettings};
use crate::tasks::backups::Repositories;
use crate::tasks::catalog_export::Publication;
use crate::tasks::dns_updates;
use atoll_api_types::settings::{SettingsChange, SettingsPatch, SettingsView};
use atoll_model::{Feature, Role};
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;

/// The platform's settings, without their secrets
#[utoipa::path(get, path = "/v1/platform/settings", responses((status = 200, body = SettingsView)))]
pub(in crate::api) async fn show(State(api): State<Api>) -> Result<Json<SettingsView>, Problem> {
    blocking(move || api.settings.view().map(Json).map_err(|error| Problem::internal(error.to_string())))
        .await
}

/// Changes settings for all control nodes. The leader then restarts to apply them
#[utoipa::path(post, path = "/v1/platform/settings", request_body = SettingsPatch,
    params(("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = SettingsChange), (status = 409, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn update(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let patch: SettingsPatch = decode(&request.body)?;
    if patch.set.keys().chain(&patch.reset).any(|name| name == "backups") {
        crate::api::apps::backups::check_writable(&api)?;
    }
    let (settings, copy) = (Arc::clone(&api.settings), patch.clone());
    let mut candidate =
        blocking(move || settings.candidate(&copy).map_err(|why| Problem::invalid("set", why))).await?;
    let (base_version, sealed_sections) = (candidate.base_version, candidate.sealed_sections.take());
    check_control_nodes(&api)?;
    for name in patch.set.keys().chain(&patch.reset) {
        let checked = tokio::time::timeout(CHECK_TIMEOUT, check_section(&api, name, &candidate.config)).await;
        let checked = checked.unwrap_or_else(|_| Err("its server does not answer control".to_owned()));
        checked.map_err(|why| Problem::invalid(name, why))?;
    }
    if !patch.confirm && sealed_sections.is_some() {
        check_backups_stay(&api, &candidate.config)?;
    }
    let set = redacted(patch.set).into_iter().map(|(key, value)| format!("{key} = {value}"));
    request
        .caller
        .asked
        .note(&Vec::from_iter(set.chain(patch.reset.iter().map(|name| format!("reset {name}")))).join(", "));
    let [before, after] =
        [&*api.config, &candidate.config].map(|config| config.backups.as_ref().map(BackupsConfig::location));
    let moves_storage = sealed_sections.is_some() && before != after;
    let next = after.unwrap_or_else(|| "no storage".to_owned());
    let needs_note = moves_storage
        && storage_move::check(&api, &next, candidate.config.backups.as_ref()).await.map_err(conflict)?;
    // Control restarts as soon as the change is stored, and can't reach the former bucket then.
    let mut warnings = Vec::new();
    if needs_note {
        warnings.extend(storage_move::announce(&api, Some(next.clone())).await);
    }
    let (settings, now_ms) = (Arc::clone(&api.settings), api.context().now_ms);
    let unmarked =
        if warnings.is_empty() { None } else { blocking(move || Ok(settings.seal_storage())).await? };
    // A store that follows a note catches up with the changes that it has lost.
    let noted_changes =
        api.backups.as_ref().and_then(|storage| Some(storage.storage_move().as_ref()?.1.storage_changes));
    let result = change(&api, request.with_secret(), move |change| {
        let mut stored: StoredSettings = change.get(StoredSettings::TAIL).unwrap_or_default();
        if stored.version != base_version {
            return Err(conflict("somebody has changed the settings meanwhile: try again".to_owned()));
        }
        let changed = sealed_sections.is_some();
        let version = base_version + u64::from(changed);
        if changed {
            if let Some(sealed_storage) = unmarked {
                stored.add_unmarked(sealed_storage, next, now_ms);
            }
            if moves_storage {
                stored.storage_changes = stored.storage_changes.max(noted_changes.unwrap_or(0)) + 1;
            }
            change.put(&StoredSettings { version, sealed_sections, ..stored })?;
        }
        Ok((StatusCode::OK, SettingsChange { version, changed, warnings }))
    })
    .await;
    if needs_note && result.is_err() {
        storage_move::announce(&api, None).await;
    }
    result
}

fn conflict(detail: String) -> Problem {
    Problem::conflict("settings-conflict", "The settings were not changed", detail)
}

/// COMPAT(3a0bc0ae): refuses while a control node of an earlier version could become the leader, which would ignore
/// the store's settings.
fn check_control_nodes(api: &Api) -> Result<(), Problem> {
    let world = api.world();
    let is_old = |node: &Node| {
        world.nodes.get(&node.name).is_some_and(|seen| !seen.facts.has(Feature::PLATFORM_SETTINGS))
    };
    match api
        .store
        .list::<Node>("")
        .iter()
        .find(|node| !node.removed && node.roles.has(Role::Control) && is_old(node))
    {
        Some(node) => {
            Err(conflict(format!("{} is too old for stored settings: upgrade it first", node.name)))
        }
        None => Ok(()),
    }
}

fn check_backups_stay(api: &Api, config: &Config) -> Result<(), Problem> {
    let [before, after] =
        [&*api.config, config].map(|config| config.backups.as_ref().map(BackupsConfig::location));
    let count: usize = api.store.list::<Backups>("").iter().map(|backups| backups.kept.len()).sum();
    let Some(before) = before.filter(|before| count > 0 && Some(before) != after.as_ref()) else {
        return Ok(());
    };
    Err(conflict(format!(
        "the existing backups ({count}) stay in {before}, from where Atoll can't restore them after this change: copy them to the \
         new storage first if you need them, and confirm with --yes"
    )))
}

/// Opens what a section names as the next start will, and tries the servers without which data or access would be lost.
async fn check_section(api: &Api, name: &str, config: &Config) -> Result<(), String> {
    let text = |error: std::io::Error| error.to_string();
    match (name, config) {
        ("backups", Config { backups: Some(backups), .. }) => {
            Repositories::probe(backups, &api.settings.data_dir).await
        }
        ("oidc", Config { oidc: Some(oidc), .. }) => {
            let provider = IdentityProvider::open(oidc, false).map_err(text)?;
            provider
                .ask(|client| client.authorization_url("", "", ""))
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        }
        ("dns_update", Config { dns_update: Some(update), zone, .. }) => {
            dns_updates::server(update, zone).map(drop).map_err(text)
        }
        ("publish", Config { publish: Some(publish), .. }) => {
            Publication::open(publish).map(drop).map_err(text)
        }
        ("public_name", Config { public_name: Some(name), .. }) => {
            let is_taken =
                api.store.tails::<Domain>("").iter().any(|tail| tail.rsplit('/').next() == Some(name));
            if is_taken { Err("an app has this domain: choose another name".to_owned()) } else { Ok(()) }
        }
        ("alerts", Config { alerts, .. }) => {
            if let Some(file) = &alerts.webhook_file {
                crate::config::alerts::parse_webhook(&std::fs::read_to_string(file).map_err(text)?)?;
            }
            check_ca(alerts.webhook_ca.as_deref())
        }
        ("acme", Config { acme: Some(acme), .. }) => check_acme(acme).await,
        ("ci_issuers", _) => config.ci_issuers.iter().try_for_each(|issuer| check_ca(issuer.ca.as_deref())),
        ("registry_ca", _) => check_ca(config.registry_ca.as_deref()),
        ("registries", _) => config.registries.iter().try_for_each(|registry| check_registry(registry)),
        ("docker_hub_mirror", _) => config.docker_hub_mirror.as_deref().map_or(Ok(()), check_registry),
        _ => Ok(()),
    }
}
