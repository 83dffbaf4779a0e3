#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::testing::{Platform, shop};
use atoll_model::{InstanceId, ObjectId, RevisionId, Roles};
use http::Method;

fn host(name: &str, epoch: u64) -> Node {
    Node {
        org: OrgName::default_org(),
        name: name.parse().unwrap(),
        site: "fra1".parse().unwrap(),
        region: "fra".parse().unwrap(),
        roles: Roles::NONE.with(Role::Host),
        epoch,
        joined_ms: 1,
        removed: false,
    }
}

fn running(number: u64, cluster: &str, volumes: Option<&ObjectId>) -> record::Placement {
    let volume_set = volumes.map(ToString::to_string).unwrap_or_default();
    record::Placement {
        instance: InstanceId::from_parts(number, 1).to_string(),
        host: "fra1-host".to_owned(),
        cluster: cluster.to_owned(),
        revision: RevisionId::from_parts(number, 1).to_string(),
        spec: Some(record::Spec { volume_set, ..record::Spec::default() }),
        ..record::Placement::default()
    }
}

async fn adopt_in(platform: &Platform, remains: ObservedState) {
    let context = platform.parts.context.clone();
    platform.store.change(move |change| adopt(change, &context, remains)).await.unwrap();
}

#[tokio::test]
async fn what_runs_takes_the_place_of_what_the_backup_has() {
    let platform = Platform::start().await;
    platform.call(Method::PUT, "/v1/apps/shop", None, shop(&[("fra", 1), ("was", 1)])).await;
    let [fra, was]: [RegionName; 2] = ["fra", "was"].map(|name| name.parse().unwrap());
    let stored = [(&fra, 1), (&was, 2)]
        .map(|(region, number)| placement_of(region, &running(number, "default/shop/web", None), 1).unwrap());
    let unheard_of = stored[1].instance.clone();
    platform.store.change(move |change| stored.iter().try_for_each(|one| change.put(one))).await.unwrap();

    let set = ObjectId::from_parts(9, 9);
    let placements = vec![
        (fra.clone(), running(3, "default/shop/web", None)),
        (fra.clone(), running(4, "default/younger/db", Some(&set))),
    ];
    adopt_in(&platform, ObservedState { regions: [fra].into(), placements, ..ObservedState::default() })
        .await;
    let placed: Vec<_> = platform.store.list::<Placement>("").into_iter().map(|one| one.instance).collect();
    assert_eq!(placed, [unheard_of, InstanceId::from_parts(3, 1)]);
    let published = platform.store.desired().into_iter().filter(|record| record.kind == Kind::PLACEMENT);
    assert!(published.map(|record| record.key).eq([format!("fra1-host/{}", placed[1])]));
    let (_, volumes) = platform.get("/v1/volumes").await;
    assert_eq!((&volumes[0]["id"], &volumes[0]["state"]), (&set.as_str().into(), &"free".into()));
}

#[tokio::test]
async fn nodes_that_joined_stay_and_removed_ones_stay_out() {
    let platform = Platform::start().await;
    let known = [host("removed", 1), host("replaced", 1)];
    platform.store.change(move |change| known.iter().try_for_each(|one| change.put(one))).await.unwrap();
    let denial = |name: &str, before_epoch| {
        (name.parse().unwrap(), record::Denial { before_epoch, ..record::Denial::default() })
    };
    let nodes = vec![host("later", 1), host("removed", 1), host("replaced", 2)];
    let denials = vec![denial("removed", 0), denial("replaced", 2)];
    adopt_in(&platform, ObservedState { nodes, denials, ..ObservedState::default() }).await;
    let expected = [host("later", 1), Node { removed: true, ..host("removed", 1) }, host("replaced", 2)];
    assert_eq!(platform.store.list::<Node>(""), expected);
    assert_eq!(platform.store.desired().iter().filter(|record| record.kind == Kind::DENIAL).count(), 2);
    assert_eq!(platform.call(Method::DELETE, "/v1/nodes/later", None, serde_json::Value::Null).await.0, 200);
}

#[tokio::test]
async fn a_service_stays_with_data_that_has_gone_to_another_region() {
    let [old, new] = [1, 2].map(|number| ObjectId::from_parts(number, 1));
    let [fra, was]: [RegionName; 2] = ["fra", "was"].map(|name| name.parse().unwrap());
    // After a move, and after a restore.
    for current in [&old, &new] {
        let platform = Platform::start().await;
        platform.call(Method::PUT, "/v1/apps/shop", None, shop(&[("fra", 1)])).await;
        for (number, region, set) in [(1, &fra, &old), (2, &was, current)] {
            let body = record::Placement {
                host: format!("{region}1-host"),
                ..running(number, "default/shop/web", Some(set))
            };
            let (regions, placements) = ([fra.clone(), was.clone()].into(), vec![(region.clone(), body)]);
            adopt_in(&platform, ObservedState { regions, placements, ..ObservedState::default() }).await;
        }
        let usable = platform.store.list::<VolumeSet>("").into_iter().filter(VolumeSet::is_usable);
        let usable = Vec::from_iter(usable.map(|set| (set.id, set.region, set.manifest_region)));
        assert_eq!(usable, [(current.clone(), was.clone(), Some(fra.clone()))]);
        let clusters = platform.store.read(|store| store.desired_keys(Kind::REGION_CLUSTER, "was", ""));
        assert_eq!(clusters, ["default/shop/web"]);
    }
}
