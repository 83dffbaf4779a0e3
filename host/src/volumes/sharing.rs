//! Lends a service's volumes to the other services that mount them.
//!
//! The owner's instance offers its volumes once its program has started on them. Another instance holds a lease for as
//! long as it has processes. Whatever replaces or removes the folders must first revoke the leases, and wait for them.

use atoll_model::{ClusterName, InstanceId, ObjectId, ServiceSpec, VolumeName};
use std::collections::BTreeMap;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The offers and leases of a host. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeSharing(watch::Sender<SharingState>);

#[derive(Debug, Default)]
struct SharingState {
    offers: BTreeMap<ObjectId, VolumeOffer>,
    leases: BTreeMap<InstanceId, LeaseTerms>,
}

#[derive(Debug)]
struct VolumeOffer {
    owner: ClusterName,
    names: Vec<VolumeName>,
    /// Containers and programs have other user ids, so the files get new owners when their service changes over.
    is_container: bool,
}

#[derive(Debug)]
struct LeaseTerms {
    owner: ClusterName,
    set: ObjectId,
    is_container: bool,
    revocation: CancellationToken,
}

/// Keeps a set's folders in place until it is dropped.
#[derive(Debug)]
pub(crate) struct VolumeLease {
    sharing: VolumeSharing,
    instance: InstanceId,
    pub set: ObjectId,
    /// Cancelled when the program has to stop.
    pub revocation: CancellationToken,
}

impl SharingState {
    /// While an owner runs on two sets, it is unknown which one has the valid data.
    fn offered(&self, owner: &ClusterName, sharer: &ServiceSpec) -> Option<ObjectId> {
        let mut offers = self.offers.iter().filter(|(_, offer)| offer.owner == *owner);
        let (set, offer) = offers.next().filter(|_| offers.next().is_none())?;
        let has_all = sharer.shared_volumes.iter().all(|volume| offer.names.contains(&volume.name));
        (has_all && offer.is_container == sharer.image.is_some()).then(|| set.clone())
    }

    fn revoke_superseded(&self) {
        let is_superseded = |lease: &&LeaseTerms| {
            self.offers.iter().any(|(set, offer)| {
                offer.owner == lease.owner && (*set != lease.set || offer.is_container != lease.is_container)
            })
        };
        self.leases.values().filter(is_superseded).for_each(|lease| lease.revocation.cancel());
    }
}

impl VolumeSharing {
    /// The caller must hold the set's lock.
    pub(crate) fn offer(&self, owner: &ClusterName, set: &ObjectId, spec: &ServiceSpec) {
        let (names, is_container) =
            (spec.volumes.iter().map(|volume| volume.name.clone()).collect(), spec.image.is_some());
        self.0.send_modify(|state| {
            state.offers.insert(set.clone(), VolumeOffer { owner: owner.clone(), names, is_container });
            state.revoke_superseded();
        });
    }

    /// Withdraws a set's offer, and asks the holders of its leases to stop. Returns whether none is left.
    pub(crate) fn revoke(&self, set: &ObjectId) -> bool {
        self.0.send_if_modified(|state| state.offers.remove(set).is_some());
        let state = self.0.borrow();
        let leases = Vec::from_iter(state.leases.values().filter(|lease| lease.set == *set));
        leases.iter().for_each(|lease| lease.revocation.cancel());
        leases.is_empty()
    }

    /// Revokes a set's leases, and waits for their end. The caller must hold the set's lock.
    pub(crate) async fn recall(&self, set: &ObjectId) {
        let mut changes = self.0.subscribe();
        while !self.revoke(set) && changes.changed().await.is_ok() {}
    }

    pub(crate) async fn wait_for_offer(&self, owner: &ClusterName, sharer: &ServiceSpec) {
        let _has_sender =
            self.0.subscribe().wait_for(|state| state.offered(owner, sharer).is_some()).await.is_ok();
    }

    /// `adopted` has the set on which the instance's program runs already. An instance has one lease at a time.
    pub(crate) fn lease(
        &self,
        instance: &InstanceId,
        owner: &ClusterName,
        sharer: &ServiceSpec,
        adopted: Option<ObjectId>,
    ) -> Option<VolumeLease> {
        let (mut set, revocation) = (adopted, CancellationToken::new());
        self.0.send_if_modified(|state| {
            set = set.take().or_else(|| state.offered(owner, sharer));
            let terms = set.clone().map(|set| LeaseTerms {
                owner: owner.clone(),
                set,
                is_container: sharer.image.is_some(),
                revocation: revocation.clone(),
            });
            state.leases.extend(terms.map(|terms| (instance.clone(), terms)));
            state.revoke_superseded();
            set.is_some()
        });
        set.map(|set| VolumeLease { sharing: self.clone(), instance: instance.clone(), set, revocation })
    }
}

impl Drop for VolumeLease {
    fn drop(&mut self) {
        self.sharing.0.send_modify(|state| drop(state.leases.remove(&self.instance)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::image::Image;
    use atoll_model::{SharedVolume, Volume};
    use futures_util::FutureExt;

    #[test]
    fn only_the_set_on_which_the_owner_runs_is_lent() {
        let (sharing, owner) = (VolumeSharing::default(), "acme/shop/web".parse::<ClusterName>().unwrap());
        let [old, new] = [1, 2].map(|time| ObjectId::from_parts(time, 0));
        let shared_volumes = vec![SharedVolume {
            from: owner.service.clone(),
            name: "data".parse().unwrap(),
            path: None,
            read_only: false,
            concurrent_writes: false,
        }];
        let spec = ServiceSpec {
            volumes: vec![Volume::named(shared_volumes[0].name.clone())],
            ..Default::default()
        };
        let sharer = ServiceSpec { shared_volumes, ..Default::default() };
        let lease = |adopted| sharing.lease(&InstanceId::from_parts(1, 1), &owner, &sharer, adopted);
        let offer = |set| sharing.offer(&owner, set, &spec);
        sharing.offer(&owner, &old, &ServiceSpec::default());
        assert!(lease(None).is_none(), "the owner's revision lacks the volume");
        offer(&old);
        let first = lease(None).unwrap();
        offer(&old);
        assert!(!first.revocation.is_cancelled(), "a restart of the owner disturbs nobody");
        offer(&new);
        assert!(first.revocation.is_cancelled() && sharing.recall(&old).now_or_never().is_none());
        drop(first);
        assert!(sharing.recall(&old).now_or_never().is_some());
        assert!(lease(Some(old.clone())).unwrap().revocation.is_cancelled());
        let last = lease(None).unwrap();
        assert_eq!(last.set, new);
        sharing.offer(&owner, &new, &ServiceSpec { image: Some(Image::default()), ..spec.clone() });
        assert!(last.revocation.is_cancelled() && lease(None).is_none(), "the files have other owners now");
    }
}
