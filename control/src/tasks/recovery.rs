//! Restores the volumes of a platform that was rebuilt from its bucket, as soon as their regions have hosts.

use crate::apps::recovery::{self, VolumeProgress, has_host};
use crate::apps::{Context, restores};
use crate::state::attach::AttachedNodes;
use crate::state::store::objects::{LostVolumes, Node, Recovery, VolumeConflict, VolumeSet};
use crate::state::store::{Change, Store, StoreError};
use crate::state::world::World;
use crate::tasks::backups::has_archive;
use atoll_gossip::Gossip;
use atoll_identity::TrustDomain;
use atoll_model::{NodeName, ObjectId, OrgName};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use atoll_wire::node::HostVolumes;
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

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Survival {
    Lost,
    Current,
    /// Their host has since given the service these volumes, which are unknown or replaced in control's backup.
    Superseded(ObjectId),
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
        let is_in_use = |id: &ObjectId| {
            self.store.get::<VolumeSet>(&VolumeSet::tail(&set.cluster, id)).is_some_and(|set| set.is_usable())
        };
        Some(survival_in(&listing, &set, is_in_use))
    }
}

fn survival_in(listing: &[HostVolumes], set: &VolumeSet, is_in_use: impl Fn(&ObjectId) -> bool) -> Survival {
    let Some(own) = listing.iter().find(|volumes| volumes.set == set.id.as_str()) else {
        return Survival::Lost;
    };
    // COMPAT(3a0bc0ae): an earlier host sends no times, so that all other volumes count as newer.
    let newer = listing
        .iter()
        .filter(|other| other.cluster == set.cluster.to_string() && other.used_ms >= own.used_ms);
    let newer = newer.filter_map(|other| Some((other.used_ms, other.set.parse().ok()?)));
    newer.filter(|(_, id)| !is_in_use(id)).max().map_or(Survival::Current, |(_, id)| Survival::Superseded(id))
}

pub(super) fn advance(
    change: &mut Change<'_>,
    context: &Context,
    world: &World,
    tails: &[(String, Survival)],
) -> Result<(), StoreError> {
    let Some(mut state) = change.get::<Recovery>(Recovery::TAIL) else { return Ok(()) };
    let sets = change.list::<VolumeSet>("").into_iter();
    let mut busy_hosts = BTreeSet::from_iter(sets.filter(VolumeSet::is_being_restored).map(|set| set.host));
    for (tail, survival) in tails {
        let Some(mut lost) = change.get::<LostVolumes>(tail) else { continue };
        let progress = recovery::progress(change, world, &state.region_map, &lost);
        let lacks_backup = matches!(progress, VolumeProgress::NoBackup | VolumeProgress::NewerBackup);
        let obstacle =
            if let VolumeProgress::Waiting(cause) = &progress { cause.clone() } else { String::new() };
        if (lost.lacks_backup, &lost.obstacle) != (lacks_backup, &obstacle) {
            (lost.lacks_backup, lost.obstacle) = (lacks_backup, obstacle);
            change.put(&lost)?;
        }
        match progress {
            progress if *survival != Survival::Lost => {
                cancel_restore(change, &lost)?;
                let conflict = match (survival, progress) {
                    (Survival::Superseded(newer), _) => Some(VolumeConflict::NewerVolumes(newer.clone())),
                    (_, VolumeProgress::NewerBackup) => Some(VolumeConflict::NewerBackup),
                    _ => lost.conflict.clone(),
                };
                if conflict.is_none() {
                    change.remove::<LostVolumes>(tail);
                } else if conflict != lost.conflict {
                    change.put(&LostVolumes { attempt: None, conflict, ..lost })?;
                }
            }
            VolumeProgress::Done => {
                cancel_restore(change, &lost)?;
                change.remove::<LostVolumes>(tail);
            }
            VolumeProgress::Ready(backups, backup, location)
                if busy_hosts.len() < RESTORES_MAX && !busy_hosts.contains(&location.host) =>
            {
                let until_ms = has_archive(change, &backups).then_some(atoll_backup::LATEST);
                let set = restores::start(change, context, *backups, backup, location)?;
                let set = restores::set_target(change, set, until_ms)?;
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

/// Ends a restore that is no longer needed. It would replace the data that the service has got meanwhile.
fn cancel_restore(change: &mut Change<'_>, lost: &LostVolumes) -> Result<(), StoreError> {
    let attempt =
        lost.attempt.as_ref().and_then(|id| change.get::<VolumeSet>(&VolumeSet::tail(&lost.cluster, id)));
    attempt
        .filter(VolumeSet::is_being_restored)
        .map_or(Ok(()), |set| crate::apps::volumes::give_up(change, set))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn surviving_volumes_are_current_only_if_they_were_used_last() {
        let (cluster, region, host) =
            ("acme/shop/db".parse().unwrap(), "cdg".parse().unwrap(), "cdg1-a".parse().unwrap());
        let id = |number| ObjectId::from_parts(number, 0);
        let set = VolumeSet::existing(id(1), (&cluster, &region, &host), Vec::new(), 0);
        let listed = |&(number, used_ms): &(u64, u64)| HostVolumes {
            set: id(number).to_string(),
            cluster: set.cluster.to_string(),
            names: Vec::new(),
            used_ms,
        };
        // Volumes 2 are those of another instance.
        for (listing, expected) in [
            (&[(3, 5)][..], Survival::Lost),
            (&[(3, 4), (2, 6), (1, 5)], Survival::Current),
            (&[(1, 5), (3, 7), (4, 6)], Survival::Superseded(id(3))),
            (&[(1, 0), (3, 0)], Survival::Superseded(id(3))),
        ] {
            let listing = Vec::from_iter(listing.iter().map(listed));
            assert_eq!(survival_in(&listing, &set, |other| *other <= id(2)), expected);
        }
    }
}
