//! Restores the volumes of a platform that was rebuilt from its bucket, as soon as their regions have hosts.

use crate::apps::recovery::{self, NEWER_BACKUP, VolumeProgress, has_host};
use crate::apps::{Context, restores};
use crate::state::attach::AttachedNodes;
use crate::state::store::objects::{LostVolumes, Node, Recovery, VolumeSet};
use crate::state::store::{Change, Store, StoreError};
use crate::state::world::World;
use atoll_gossip::Gossip;
use atoll_identity::TrustDomain;
use atoll_model::{NodeName, OrgName};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use std::collections::BTreeSet;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum restores at a time, each on another host. One that waited in a queue would miss its deadline.
const RESTORES_MAX: usize = 16;

/// Takes the lost nodes out of a store that has just come from the bucket.
pub(crate) async fn begin(
    store: &Store,
    gossip: &Gossip,
    context: &Context,
    (own, trust_domain): (&NodeName, &TrustDomain),
) -> Result<(), StoreError> {
    let Some(state) = store.get::<Recovery>(Recovery::TAIL).filter(|state| !state.has_begun) else {
        return Ok(());
    };
    let (now, own, trust_domain) =
        (Context { now_ms: unix_ms(), ..context.clone() }, own.clone(), trust_domain.clone());
    store.change(move |change| recovery::begin(change, &now, state, (&own, &trust_domain))).await?;
    context.regions.all().iter().for_each(|region| gossip.join_region(region.clone()));
    Ok(())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Survival {
    Lost,
    Current,
    /// Their host has since given the service volumes that are unknown, or replaced, in control's backup.
    Superseded,
}

#[derive(Debug)]
pub(crate) struct RecoveryLoop {
    pub store: Store,
    pub attached: AttachedNodes,
    pub context: Context,
}

impl RecoveryLoop {
    /// Runs until the drain starts.
    pub(crate) async fn run(self, drain: Drain) {
        let steps = async {
            while let Some(state) = self.store.get::<Recovery>(Recovery::TAIL) {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if let Err(error) = self.step(&state).await {
                    tracing::error!(%error, "a step of the recovery can't be stored; trying again");
                }
            }
            drain.draining().await;
        };
        tokio::select! {
            () = drain.draining() => {}
            () = steps => {}
        }
    }

    async fn step(&self, state: &Recovery) -> Result<(), StoreError> {
        let world = self.context.world.borrow().clone();
        let mut tails = Vec::new();
        for tail in self.store.tails::<LostVolumes>("") {
            tails.extend(self.survival(&tail, &world).await.map(|survival| (tail, survival)));
        }
        if tails.is_empty() && !state.region_map.keys().any(|region| has_host(&world, region)) {
            return Ok(());
        }
        let context = Context { now_ms: unix_ms(), ..self.context.clone() };
        self.store.change(move |change| advance(change, &context, &world, &tails)).await.map(drop)
    }

    /// Whether the volumes' host has joined again with their data, which is newer than any backup. `None`: it has not
    /// said yet.
    async fn survival(&self, tail: &str, world: &World) -> Option<Survival> {
        let Some(set) = self.store.get::<VolumeSet>(tail).filter(VolumeSet::is_usable) else {
            return Some(Survival::Lost);
        };
        let host = self.store.get::<Node>(&format!("{}/{}", OrgName::default_org(), set.host));
        if host.is_none_or(|host| host.removed) {
            return Some(Survival::Lost);
        }
        world.hears_from(&set.host).then_some(())?;
        let listing = self.attached.list_volumes(&set.host, ANSWER_TIMEOUT).await.ok()?;
        let Some(position) = listing.iter().position(|volumes| volumes.set == set.id.as_str()) else {
            return Some(Survival::Lost);
        };
        let mut used_later =
            listing[..position].iter().filter(|other| other.cluster == set.cluster.to_string());
        let is_in_use = |id| {
            self.store
                .get_raw::<VolumeSet>(&format!("{}/{id}", set.cluster))
                .is_some_and(|set| set.is_usable())
        };
        Some(if used_later.all(|other| is_in_use(&other.set)) {
            Survival::Current
        } else {
            Survival::Superseded
        })
    }
}

fn advance(
    change: &mut Change<'_>,
    context: &Context,
    world: &World,
    tails: &[(String, Survival)],
) -> Result<(), StoreError> {
    let Some(mut state) = change.get::<Recovery>(Recovery::TAIL) else { return Ok(()) };
    let sets = change.list::<VolumeSet>("").into_iter();
    let mut busy_hosts = BTreeSet::from_iter(sets.filter(VolumeSet::is_being_restored).map(|set| set.host));
    for (tail, survival) in tails {
        let Some(lost) = change.get::<LostVolumes>(tail) else { continue };
        match recovery::progress(change, world, &state.region_map, &lost) {
            progress if *survival != Survival::Lost => {
                let attempt = lost
                    .attempt
                    .as_ref()
                    .and_then(|id| change.get::<VolumeSet>(&VolumeSet::tail(&lost.cluster, id)));
                attempt
                    .filter(VolumeSet::is_being_restored)
                    .map(|set| crate::apps::volumes::give_up(change, set))
                    .transpose()?;
                let is_doubtful = matches!(progress, VolumeProgress::Failed(cause)
                    if cause == NEWER_BACKUP || cause == LostVolumes::CONFLICT);
                if *survival == Survival::Current && !is_doubtful {
                    change.remove::<LostVolumes>(tail);
                } else if lost.failure != LostVolumes::CONFLICT {
                    change.put(&LostVolumes {
                        attempt: None,
                        failure: LostVolumes::CONFLICT.to_owned(),
                        ..lost
                    })?;
                }
            }
            VolumeProgress::Done => change.remove::<LostVolumes>(tail),
            VolumeProgress::Ready(backups, backup, location)
                if busy_hosts.len() < RESTORES_MAX && !busy_hosts.contains(&location.host) =>
            {
                let set = restores::start(change, context, *backups, backup, location)?;
                busy_hosts.insert(set.host);
                change.put(&LostVolumes { attempt: Some(set.id), ..lost })?;
            }
            // The volumes of a failed restore are removed soon, with the cause.
            VolumeProgress::Failed(failure) if lost.attempt.is_some() => {
                change.put(&LostVolumes { attempt: None, failure, ..lost })?
            }
            _ => {}
        }
    }
    let mappings = state.region_map.len();
    state.region_map.retain(|region, _| !has_host(world, region));
    if state.region_map.len() < mappings { recovery::set_region_map(change, context, state) } else { Ok(()) }
}
