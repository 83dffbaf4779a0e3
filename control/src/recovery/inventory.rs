//! Compares a backup of control with the bucket, which may have newer backups of its volumes, or lack some.

use crate::apps::recovery::{NEWER_BACKUP, unknown_service_warning};
use crate::apps::volumes::newest_backup;
use crate::state::store::objects::{
    App, Backup, Backups, LostVolumes, Node, Org, Revision, Service, VolumeSet,
};
use crate::state::store::snapshot::Snapshot;
use crate::tasks::backups::{ListingError, Repositories, repository};
use atoll_api_types::recovery::LostVolumesView;
use atoll_api_types::states::LostVolumesState;
use atoll_model::{ClusterName, ObjectId, OrgName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The apps, regions and volumes in a backup of control.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// The id of control's backup.
    pub backup: String,
    /// Its time, ms since 1970.
    pub backup_ms: u64,
    /// The regions of the nodes and the services.
    pub regions: BTreeSet<String>,
    /// As `org/app`.
    pub apps: Vec<String>,
    /// Each instance's volumes, with their newest backup.
    pub volumes: Vec<LostVolumesView>,
    /// Data that would not come back by itself, or may be inconsistent.
    pub warnings: Vec<String>,
}

impl Inventory {
    /// Also updates the snapshot's lists of backups, and marks its volumes as lost.
    pub(super) async fn take(
        repositories: &Repositories,
        backup: &Backup,
        snapshot: &mut Snapshot,
    ) -> Result<Self, ListingError> {
        let mut inventory = Self {
            backup: backup.id.clone(),
            backup_ms: backup.at_ms,
            regions: snapshot
                .list::<Node>("")
                .iter()
                .filter(|node| !node.removed)
                .map(|node| node.region.to_string())
                .collect(),
            apps: snapshot.list::<App>("").iter().map(|app| format!("{}/{}", app.org, app.app)).collect(),
            ..Self::default()
        };
        // A platform that was lost during its own recovery has regions without a node.
        for service in snapshot.list::<Service>("") {
            let revisions = snapshot.list::<Revision>(&format!("{}/", service.cluster)).into_iter();
            let current = revisions.filter(|revision| service.current.as_ref() == Some(&revision.id));
            let regions = current.flat_map(|revision| revision.spec.regions.into_keys());
            inventory
                .regions
                .extend(regions.chain(service.region_map.keys().cloned()).map(|region| region.to_string()));
        }
        for cluster in BTreeSet::from_iter(snapshot.list::<VolumeSet>("").into_iter().map(|set| set.cluster))
        {
            inventory.add_service(repositories, &cluster, snapshot).await?;
        }
        let orgs = snapshot.list::<Org>("").into_iter().map(|stored| stored.org);
        for org in BTreeSet::from_iter(orgs.chain([OrgName::default_org()])) {
            for cluster in repositories.services(&org).await? {
                inventory.add_unknown_service(repositories, &cluster, snapshot).await?;
            }
        }
        Ok(inventory)
    }

    /// Lists the backups of a service that has got its first volumes after control's backup.
    async fn add_unknown_service(
        &mut self,
        repositories: &Repositories,
        cluster: &ClusterName,
        snapshot: &mut Snapshot,
    ) -> Result<(), ListingError> {
        let prefix = format!("{cluster}/");
        let has_volumes = !snapshot.list::<VolumeSet>(&prefix).is_empty();
        let Some(node) = snapshot.list::<Node>("").pop().filter(|_| !has_volumes) else { return Ok(()) };
        let known = snapshot.list::<Backups>(&prefix);
        for id in repositories.of_service(cluster).await? {
            if known.iter().any(|backups| backups.set == id) {
                continue;
            }
            let listing = match repositories.listing(&repository(cluster, &id), &[]).await {
                // Another platform may have used the prefix.
                Err(ListingError::Locked(_)) => continue,
                listing => listing?,
            };
            if listing.has_damaged {
                self.warnings.push(format!("{cluster} has a damaged backup, which may be its newest"));
            }
            let kept = listing.kept;
            // Older ones may be those of an earlier organization of this name.
            if kept.last().is_some_and(|newest| newest.at_ms > self.backup_ms) {
                let backups = Backups { kept, ..Backups::without_region(cluster, id, &node) };
                self.warnings.extend(unknown_service_warning(&backups));
                snapshot.put(&backups);
            }
        }
        Ok(())
    }

    /// The time of the newest backup of volumes that the service has got after control's backup. Only its owner knows
    /// whose place they took.
    async fn newest_of_others(
        &self,
        repositories: &Repositories,
        cluster: &ClusterName,
        snapshot: &Snapshot,
    ) -> Result<Option<u64>, ListingError> {
        let prefix = format!("{cluster}/");
        let (sets, known) = (snapshot.list::<VolumeSet>(&prefix), snapshot.list::<Backups>(&prefix));
        let mut newest_ms = None;
        for id in repositories.of_service(cluster).await? {
            if sets.iter().any(|set| set.id == id && set.is_usable()) {
                continue;
            }
            let kept = known
                .iter()
                .find(|backups| backups.set == id)
                .map(|backups| &backups.kept[..])
                .unwrap_or_default();
            match repositories.listing(&repository(cluster, &id), kept).await {
                // Another platform may have used the prefix.
                Err(ListingError::Locked(_)) => {}
                listing => {
                    // Nothing repairs the repository of volumes that were replaced, so its damage may be old.
                    let is_new = id > ObjectId::from_parts(self.backup_ms, 0)
                        || sets.iter().any(|set| set.id == id && set.is_being_restored());
                    let mut listing = listing?;
                    listing.has_damaged &= is_new;
                    newest_ms = newest_ms.max(listing.newest_ms(self.backup_ms));
                }
            }
        }
        Ok(newest_ms.filter(|at_ms| *at_ms > self.backup_ms))
    }

    async fn add_service(
        &mut self,
        repositories: &Repositories,
        cluster: &ClusterName,
        snapshot: &mut Snapshot,
    ) -> Result<(), ListingError> {
        let prefix = format!("{cluster}/");
        let (sets, known) = (snapshot.list::<VolumeSet>(&prefix), snapshot.list::<Backups>(&prefix));
        let mut damaged_ms = BTreeMap::new();
        for set in &sets {
            let entry = known
                .iter()
                .find(|backups| backups.set == set.id)
                .cloned()
                .unwrap_or_else(|| Backups::of(set.clone()));
            let listing = match repositories.listing(&repository(cluster, &set.id), &entry.kept).await {
                Err(error @ ListingError::Locked(_)) => {
                    self.warnings.push(error.to_string());
                    continue;
                }
                listing => listing?,
            };
            damaged_ms.extend(
                listing
                    .newest_ms(self.backup_ms)
                    .filter(|_| listing.has_damaged)
                    .map(|at_ms| (&set.id, at_ms)),
            );
            snapshot.put(&Backups { kept: listing.kept, ..entry });
        }
        let successor_ms = self.newest_of_others(repositories, cluster, snapshot).await?;
        let (present, earlier) = (snapshot.list::<Backups>(&prefix), snapshot.list::<LostVolumes>(&prefix));
        for set in sets.iter().filter(|set| set.is_usable()) {
            let [known_ms, present_ms] =
                [&known, &present].map(|all| newest_backup(set, all).map(|(_, backup)| backup.at_ms));
            let earlier_ms = earlier
                .iter()
                .find(|lost| lost.set == set.id && lost.backup_ms > 0)
                .map(|lost| lost.backup_ms);
            let backup_ms = known_ms
                .max(present_ms)
                .max(earlier_ms)
                .max(successor_ms)
                .max(damaged_ms.get(&set.id).copied());
            let newest = newest_backup(set, &present);
            let inconsistency = newest.and_then(|(backups, backup)| backups.inconsistency(&backup.id));
            self.warnings
                .extend(inconsistency.map(|warning| format!("{cluster} in {}: {warning}", set.region)));
            let (state, detail) = match newest {
                _ if present_ms < backup_ms => (LostVolumesState::Failed, NEWER_BACKUP),
                Some((backups, _)) if backups.set != set.id => {
                    (LostVolumesState::Waiting, "the one from which they were restored")
                }
                Some(_) => (LostVolumesState::Waiting, ""),
                None => (LostVolumesState::NoBackup, "they have no backup"),
            };
            let (id, region) = (set.id.to_string(), set.region.to_string());
            self.regions.insert(region.clone());
            self.volumes.push(LostVolumesView {
                id,
                cluster: cluster.to_string(),
                region,
                backup_ms,
                state,
                detail: detail.to_owned(),
                unused: false,
            });
            snapshot.put(&LostVolumes::of(set, backup_ms.unwrap_or(0)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::tasks::backups::RepositoryLocation;
    use crate::testing::{Platform, shop};
    use atoll_backup::{Folder, ReadBack, Repository, Retention};
    use atoll_model::Roles;
    use http::Method;
    use serde_json::json;
    use std::sync::Arc;

    #[tokio::test]
    async fn the_backups_of_a_younger_service_are_listed_and_named() {
        let [data, root] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let repositories = Repositories::with_key(RepositoryLocation::Folder(root.path().into()), "key");
        let name = repository(&"default/shop/web".parse().unwrap(), &ObjectId::from_parts(1, 1));
        let (storage, password) =
            (Arc::new(Folder::new(&root.path().join(&name))), repositories.password(&name));
        let made = Repository { storage, password }.back_up(
            data.path(),
            &[],
            Retention::last(1),
            ReadBack::Structure,
        );
        let at_ms = made.unwrap()[0].at_ms;

        let platform = Platform::start().await;
        let mut snapshot = platform.store.snapshot();
        snapshot.put(&Node {
            org: OrgName::default_org(),
            name: "cdg1-a".parse().unwrap(),
            site: "cdg1".parse().unwrap(),
            region: "cdg".parse().unwrap(),
            roles: Roles::NONE,
            epoch: 1,
            joined_ms: 1,
            removed: false,
        });
        for (control_ms, expected) in [(at_ms + 1, 0), (at_ms - 1, 1)] {
            let inventory =
                Inventory::take(&repositories, &Backup::at(control_ms), &mut snapshot).await.unwrap();
            assert_eq!((inventory.warnings.len(), snapshot.list::<Backups>("").len()), (expected, expected));
        }

        let backups = snapshot.list::<Backups>("").remove(0);
        let place = (&backups.cluster, &backups.region, &backups.host);
        snapshot.put(&VolumeSet::existing(backups.set.clone(), place, Vec::new(), 0));
        for expected in [LostVolumesState::Waiting, LostVolumesState::Failed] {
            let inventory = Inventory::take(&repositories, &Backup::at(1), &mut snapshot).await.unwrap();
            assert_eq!(inventory.volumes[0].state, expected, "a damaged backup may be the newest");
            std::fs::write(root.path().join(&name).join("snapshots").join("a".repeat(64)), [0; 200]).unwrap();
        }

        let set = |id| VolumeSet::existing(id, place, Vec::new(), 0);
        snapshot.put(&VolumeSet { replaced: true, ..set(backups.set.clone()) });
        snapshot.put(&VolumeSet {
            source_backup: Some(backups.kept[0].id.clone()),
            ..set(ObjectId::from_parts(2, 1))
        });
        let inventory = Inventory::take(&repositories, &Backup::at(at_ms + 1), &mut snapshot).await.unwrap();
        assert_eq!(
            inventory.volumes[0].state,
            LostVolumesState::Waiting,
            "its owner has chosen the older one"
        );

        platform.store.change(move |change| change.put(&backups)).await.unwrap();
        let mut app = shop(&[("fra", 1)]);
        app["services"]["web"]["volumes"] = json!([{ "name": "data" }]);
        let (_, plan) = platform.call(Method::PUT, "/v1/apps/shop?dry_run=true", None, app).await;
        assert!(plan["warnings"].to_string().contains("starts with empty volumes, though"), "{plan}");
    }
}
