//! Restores of volumes, without a host.

use crate::state::store::objects::{Event, RestoreInProgress, VolumeSet};
use crate::testing::Platform;
use atoll_model::ObjectId;
use http::Method;
use serde_json::Value;

#[tokio::test]
async fn a_cancelled_restore_leaves_an_event() {
    let platform = Platform::start().await;
    let (cluster, region, host) =
        ("default/shop/db".parse().unwrap(), "fra".parse().unwrap(), "fra1-a".parse().unwrap());
    let set = VolumeSet::existing(ObjectId::from_parts(1, 1), (&cluster, &region, &host), Vec::new(), 0);
    let restore = RestoreInProgress {
        until_ms: None,
        of: set.id.clone(),
        source: None,
        backup: "4f1c".to_owned(),
        failure: String::new(),
    };
    let path = format!("/v1/volumes/{}", set.id);
    platform
        .store
        .change(move |change| change.put(&VolumeSet { restoring: Some(restore), ..set }))
        .await
        .unwrap();
    assert_eq!(platform.call(Method::DELETE, &path, None, Value::Null).await.0, 200);
    let events = platform.store.list::<Event>("default/shop/");
    assert!(
        matches!(&events[..], [event] if event.message.starts_with("backup 4f1c was not restored")),
        "{events:?}"
    );
}
