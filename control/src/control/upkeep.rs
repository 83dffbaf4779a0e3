//! Periodic work: renews certificates and keys, and removes what has expired.

use crate::api;
use crate::apps::undeployed::REMAINS_KEPT_MS;
use crate::artifacts::bundles::Bundles;
use crate::artifacts::git;
use crate::config::Config;
use crate::domains::certificates::Certificates;
use crate::domains::public_name;
use crate::state::steady_clock::SteadyClock;
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::{App, Deploy, JoinToken};
use crate::state::store::{Store, StoreError};
use crate::tasks::certificates::{renew_due, warn_of_expiry};
use crate::tasks::ticket_keys;
use crate::usage::Accounts;
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use std::sync::Arc;
use std::time::Duration;

/// Time between two removals of expired objects.
const SWEEP_EVERY: Duration = Duration::from_secs(600);

/// How often the age of ticket keys is checked.
const TICKET_KEYS_EVERY: Duration = Duration::from_secs(600);

/// Time between two warnings about expiring uploaded certificates.
const WARN_EVERY: Duration = Duration::from_secs(24 * 3_600);

/// Renews public certificates and removes expired objects.
pub(super) async fn run(
    store: Store,
    certificates: Certificates,
    accounts: Accounts,
    config: Arc<Config>,
    clock: SteadyClock,
    drain: Drain,
) {
    let check = Duration::from_millis(config.timing.certificate_check_ms.max(100));
    let mut certificate_check = tokio::time::interval(check);
    let mut sweep_check = tokio::time::interval(SWEEP_EVERY);
    let mut expiry_check = tokio::time::interval(WARN_EVERY);
    let mut ticket_key_check = tokio::time::interval(TICKET_KEYS_EVERY);
    loop {
        tokio::select! {
            () = drain.draining() => return,
            _ = expiry_check.tick() => warn_of_expiry(&store, unix_ms()).await,
            _ = ticket_key_check.tick() => {
                if let Err(error) = ticket_keys::rotate(&store, certificates.sealer(), clock.now_ms()).await {
                    tracing::error!(%error, "the keys for TLS session tickets could not be replaced");
                }
            }
            _ = certificate_check.tick() => {
                if let Err(error) = renew_due(&store, &certificates, clock.now_ms()).await {
                    tracing::error!(%error, "public certificates could not be renewed");
                }
                if let Err(error) = public_name::apply(&store, &config, &certificates).await {
                    tracing::error!(%error, "`control.public_name` could not be applied");
                }
            }
            _ = sweep_check.tick() => {
                let now_ms = clock.earliest_ms();
                if let Err(error) = sweep(&store, now_ms).await.and(accounts.sweep(&store, now_ms).await) {
                    tracing::warn!(%error, "the store could not be swept");
                }
            }
        }
    }
}

/// Removes unused bundles, and what was pushed of apps that are gone.
pub(super) async fn sweep_files(
    bundles: Bundles,
    git: Option<git::Repositories>,
    store: Store,
    clock: SteadyClock,
    drain: Drain,
) {
    let mut check = tokio::time::interval(bundles.sweep_every());
    loop {
        tokio::select! {
            () = drain.draining() => return,
            _ = check.tick() => {}
        }
        let (bundles, git, store) = (bundles.clone(), git.clone(), store.clone());
        let now = std::time::UNIX_EPOCH + Duration::from_millis(clock.earliest_ms());
        let swept = tokio::task::spawn_blocking(move || {
            git.map_or(Ok(()), |git| git.sweep(&store))?;
            bundles.sweep(&store, now)
        });
        if let Ok(Err(error)) = swept.await {
            tracing::warn!(%error, "unused files could not be removed");
        }
    }
}

/// Removes expired objects. Selects them outside of the change, since a change blocks all others.
async fn sweep(store: &Store, now_ms: u64) -> Result<(), StoreError> {
    let old = move |ended_ms: u64| now_ms.saturating_sub(ended_ms) > REMAINS_KEPT_MS;
    let ended = move |deploy: &Deploy| deploy.state.is_final() && old(deploy.state_ms);
    let deploys = store.select(ended).await;
    crate::domains::certificates::retained::sweep(store, now_ms).await?;
    let swept = store.change(move |change| {
        api::sweep(change, now_ms)?;
        crate::apps::addresses::sweep(change, now_ms)?;
        crate::tasks::acme::sweep_usage(change, now_ms);
        for token in change.list::<JoinToken>("") {
            let ended_ms = token.record.used_by.as_ref().map_or(token.record.expires_ms, |used| used.at_ms);
            if old(ended_ms) {
                change.remove::<JoinToken>(&format!("{}/{}", token.org, token.record.id));
            }
        }
        for deploy in deploys {
            let app = change.get::<App>(AppKey(&deploy.org, &deploy.app));
            if !app.is_some_and(|app| app.deploy == deploy.id || app.past.contains(&deploy.id)) {
                change.remove::<Deploy>(DeployKey(&deploy.org, &deploy.id));
            }
        }
        Ok::<_, StoreError>(())
    });
    swept.await.map(|_| ())
}

/// Keeps the addresses of all control nodes in the API's certificate: followers pass TLS through to this node.
pub(super) async fn name_control_nodes(
    tls: Arc<api::ServerTls>,
    mut world: tokio::sync::watch::Receiver<Arc<crate::state::world::World>>,
    drain: Drain,
) {
    loop {
        let addresses = world.borrow_and_update().control_nodes().map(|(_, found)| found.api.ip()).collect();
        tls.set_other_addresses(addresses);
        tokio::select! {
            () = drain.draining() => return,
            Ok(()) = world.changed() => {}
        }
    }
}

/// Takes part in the gossip of each region that is added. Followers do too, so that they know what runs when they lead.
pub(super) async fn join_regions(gossip: atoll_gossip::Gossip) {
    let mut records = gossip.subscribe(&[atoll_model::Kind::REGION]);
    while let Some(entries) = records.next().await {
        let regions =
            entries.iter().filter(|entry| !entry.deleted).filter_map(|entry| entry.key.parse().ok());
        regions.for_each(|region| gossip.join_region(region));
    }
}
