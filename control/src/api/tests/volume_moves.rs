//! Moves of volumes, step by step.

use super::tenant::Tenant;
use crate::apps::records;
use crate::apps::volume_moves::{self, MoveEvent};
use crate::state::store::StoreError;
use crate::state::store::objects::{MovePhase, Placement, VolumeLocation, VolumeSet};
use crate::testing::shop;
use http::Method;
use serde_json::json;

#[tokio::test]
async fn a_member_of_a_cluster_keeps_running_while_another_stops() {
    for (is_peer_stopping, expected) in [(false, MovePhase::Switching), (true, MovePhase::Copying)] {
        let tenant = Tenant::start().await;
        let mut app = shop(&[("fra", 2)]);
        app["services"]["web"]["volumes"] = json!([{ "name": "data" }]);
        app["services"]["web"]["network_identity"] = json!(true);
        tenant.apply(Method::PUT, "shop", app).await;
        let context = tenant.platform.parts.context.clone();
        let phase = tenant.platform.store.change(move |change| {
            let set = change.list::<VolumeSet>("").remove(0);
            let mut placements = change.list::<Placement>("").into_iter();
            let peer = placements.find(|one| one.volumes.as_ref() != Some(&set.id)).unwrap();
            if is_peer_stopping {
                records::drain(change, peer, 1)?;
            }
            let to = VolumeLocation { host: "other".parse().unwrap(), ..set.location() };
            let mut set = volume_moves::request(change, set, to, 1)?;
            for event in [MoveEvent::Began, MoveEvent::CaughtUp] {
                set = volume_moves::advance(change, &context, set, event)?;
            }
            Ok::<_, StoreError>(set.latest_move.unwrap().phase)
        });
        assert_eq!(phase.await.unwrap().0, expected);
    }
}
