//! Loses all hosts, and recovers the store with each possible mapping of regions. Every change is rolled back.

use super::control::Control;
use crate::apps::volume_order::VolumeOrder;
use crate::apps::{Context, DeployRejection, recovery, restores};
use crate::state::store::Change;
use crate::state::store::objects::{Backup, Backups, LostVolumes, Recovery, VolumeSet};
use crate::state::world::World;
use crate::tasks::recovery::{Survival, advance};
use crate::testing::node;
use atoll_model::{ObjectId, Role};
use std::collections::BTreeSet;
use std::sync::mpsc;

/// More than the volumes of a service, which are restored one at a time.
const STEPS_MAX: usize = 16;

/// The data of a service, by its origins.
#[derive(Debug, PartialEq, Eq)]
struct Origins {
    active: BTreeSet<ObjectId>,
    surplus: BTreeSet<ObjectId>,
}

/// Checks that instances keep their data, with one server and with all, and that no volumes are left out in the end.
/// All backups are marked, so each restore must leave a warning.
pub(super) async fn check(control: &Control, regions: [&'static str; 3], cluster: &'static str) {
    let before = control.store.read(|store| origins(store, cluster));
    for first in regions {
        let (sender, results) = mpsc::channel();
        let trial = control.command(move |change, context, _| {
            let others = regions.iter().filter(|region| **region != first);
            let region_map = others.map(|lost| (lost.parse().unwrap(), first.parse().unwrap())).collect();
            lose_everything(change, context, Recovery { region_map, ..Recovery::default() });
            let states = [&[first][..], &regions].map(|present| {
                restore_volumes(change, context, present);
                origins(change, cluster)
            });
            let warnings = recovery::warnings(change, &Recovery::default());
            sender
                .send((states, warnings, change.list::<LostVolumes>(""), change.list::<VolumeSet>("")))
                .unwrap();
            Err::<(), _>(DeployRejection::NoApp(super::shop()))
        });
        trial.await.unwrap_err();
        let (states, warnings, lost, sets) = results.try_recv().unwrap();
        for state in states {
            assert_eq!(state, before, "mapped to {first}: {sets:#?}");
        }
        assert_eq!(lost, [], "mapped to {first}");
        assert_eq!(warnings.len(), sets.iter().filter(|set| set.is_usable()).count(), "{warnings:?}");
        let ending = "may be inconsistent: `db` was written; the newest one without a warning is 0";
        assert!(warnings.iter().all(|warning| warning.ends_with(ending)), "{warnings:?}");
    }
}

fn origins(store: &Change<'_>, cluster: &str) -> Origins {
    let order = VolumeOrder::read(store, &cluster.parse().unwrap());
    let origin = |set: &VolumeSet| set.origin().clone();
    Origins { active: order.active().map(origin).collect(), surplus: order.surplus().map(origin).collect() }
}

fn lose_everything(change: &mut Change<'_>, context: &Context, state: Recovery) {
    for set in change.list::<VolumeSet>("").into_iter().filter(VolumeSet::is_usable) {
        let marked =
            Backup { id: set.id.to_string(), warning: "`db` was written".to_owned(), ..Backup::at(1) };
        let kept = vec![Backup::at(0), marked];
        change.put(&LostVolumes::of(&set, 1)).unwrap();
        change
            .put(&Backups { kept, is_region_unknown: set.restored_of.is_some(), ..Backups::of(set) })
            .unwrap();
    }
    recovery::begin(change, context, state, (&"new".parse().unwrap(), &"atoll.test".parse().unwrap()))
        .unwrap();
}

fn restore_volumes(change: &mut Change<'_>, context: &Context, regions: &[&str]) {
    let mut world = World::default();
    for region in regions {
        let (name, seen) = node(&format!("{region}-new"), region, Role::Host);
        world.nodes.insert(name, seen);
    }
    for _ in 0..STEPS_MAX {
        let lost = change.list::<LostVolumes>("").into_iter();
        let tails =
            Vec::from_iter(lost.map(|lost| (VolumeSet::tail(&lost.cluster, &lost.set), Survival::Lost)));
        advance(change, context, &world, &tails).unwrap();
        let Some(set) = change.list("").into_iter().find(VolumeSet::is_being_restored) else { return };
        restores::finish(change, &set, Ok(()), context.now_ms).unwrap();
    }
}
