//! The quotas of volumes and backups.

use super::tenant::Tenant;
use crate::apps::quotas::{backups, volumes};
use crate::apps::restores;
use crate::state::store::objects::{Backup, Backups, Node, OrgQuotas, VolumeLocation, VolumeSet};
use crate::testing::shop;
use atoll_model::{ObjectId, OrgName, Roles};
use http::Method;
use serde_json::{Value, json};

const MIB: u64 = 1 << 20;

fn app(name: &str, volume: &str, mebibytes: Option<u64>) -> Value {
    let mut app = shop(&[("fra", 1)]);
    app["app"] = json!(name);
    app["services"]["web"]["volumes"] =
        json!([{ "name": volume, "size_bytes": mebibytes.map(|size| size * MIB) }]);
    app
}

async fn set(tenant: &Tenant, quotas: Value) {
    assert_eq!(tenant.platform.call(Method::PUT, "/v1/orgs/acme/quotas", None, quotas).await.0, 200);
}

async fn used(tenant: &Tenant) -> Value {
    tenant.call(Method::GET, "/v1/quotas", Value::Null).await.1["used"].take()
}

#[tokio::test]
async fn volumes_count_until_they_are_removed() {
    let tenant = Tenant::start().await;
    set(&tenant, json!({ "volume_bytes": 100 * MIB })).await;
    let refusal = async |name: &str, volume, size| {
        tenant.call(Method::PUT, &format!("/v1/apps/{name}"), app(name, volume, size)).await.1["detail"]
            .to_string()
    };
    assert!(refusal("shop", "data", None).await.contains("each volume needs a `size`"));
    tenant.apply(Method::PUT, "shop", app("shop", "data", Some(64))).await;
    assert!(refusal("shop", "renamed", Some(64)).await.contains("--volumes 128MiB"));
    tenant.apply(Method::DELETE, "shop", Value::Null).await;
    assert!(refusal("blog", "data", Some(64)).await.contains("--volumes 128MiB"));
    set(&tenant, json!({ "volume_bytes": MIB })).await;
    tenant.apply(Method::PUT, "shop", app("shop", "data", Some(64))).await;
    assert_eq!(used(&tenant).await["volume_bytes"], 64 * MIB);

    let store = &tenant.platform.store;
    let original = store.list::<VolumeSet>("").remove(0);
    for (number, is_allowed) in [(1, true), (2, false)] {
        let copy = VolumeSet { id: ObjectId::from_parts(number, 0), replaced: true, ..original.clone() };
        store.change(move |change| change.put(&copy)).await.unwrap();
        assert_eq!(store.read(|store| volumes::check_restore(store, &original.cluster)).is_ok(), is_allowed);
    }
    let host = Node {
        org: OrgName::default_org(),
        name: original.host,
        site: "fra1".parse().unwrap(),
        region: original.region,
        roles: Roles::NONE,
        epoch: 1,
        joined_ms: 1,
        removed: true,
    };
    store.change(move |change| change.put(&host)).await.unwrap();
    assert_eq!(used(&tenant).await["volume_bytes"], 64 * MIB, "the copies have left with their host");
}

#[tokio::test]
async fn a_volume_that_has_left_the_manifest_counts_after_a_restore() {
    let tenant = Tenant::start().await;
    tenant.apply(Method::PUT, "shop", app("shop", "data", Some(1))).await;
    let (store, context) = (&tenant.platform.store, tenant.platform.parts.context());
    let mut original = store.list::<VolumeSet>("").remove(0);
    original.sizes.insert("former".parse().unwrap(), Some(64 * MIB));
    let location = VolumeLocation {
        host: original.host.clone(),
        region: original.region.clone(),
        manifest_region: None,
    };
    let restore = store.change(move |change| {
        change.put(&original)?;
        restores::start(change, &context, Backups::of(original), "backup".to_owned(), location)
    });
    restore.await.unwrap();
    assert_eq!(used(&tenant).await["volume_bytes"], 130 * MIB);
}

#[tokio::test]
async fn the_default_size_is_only_for_new_volumes() {
    let tenant = Tenant::start().await;
    tenant.apply(Method::PUT, "shop", app("shop", "data", None)).await;
    for default in [64, 32] {
        set(&tenant, json!({ "default_volume_bytes": default * MIB })).await;
        for name in ["shop", "blog"] {
            tenant.apply(Method::PUT, name, app(name, "data", None)).await;
            tenant.apply(Method::DELETE, name, Value::Null).await;
        }
        assert_eq!(used(&tenant).await["volume_bytes"], 64 * MIB);
    }
}

#[tokio::test]
async fn a_full_quota_allows_only_a_backup_that_leaves_fewer() {
    let tenant = Tenant::start().await;
    tenant.apply(Method::PUT, "shop", app("shop", "data", None)).await;
    let store = &tenant.platform.store;
    let volumes = store.list::<VolumeSet>("").remove(0);
    let kept = [1, 2, 3].map(|at_ms| Backup { bytes: 100, added_bytes: 10, ..Backup::at(at_ms) });
    let entry = Backups { kept: kept.into(), ..Backups::of(volumes.clone()) };
    store.change(move |change| change.put(&entry)).await.unwrap();
    for (quota, keep, is_allowed) in [(121, 7, true), (120, 3, false), (120, 2, true)] {
        set(&tenant, json!({ "backup_bytes": quota })).await;
        assert_eq!(store.read(|store| backups::check(store, &volumes, keep)).is_ok(), is_allowed);
    }
    let only = Backups { kept: vec![Backup { bytes: 200, ..Backup::at(4) }], ..Backups::of(volumes.clone()) };
    store.change(move |change| change.put(&only)).await.unwrap();
    assert_eq!(
        [1, 2].map(|keep| store.read(|store| backups::check(store, &volumes, keep)).is_ok()),
        [true, false]
    );
}

#[test]
fn stored_quotas_of_a_later_version_can_be_read() {
    let stored: OrgQuotas = serde_json::from_str(r#"{ "org": "acme", "apps": 1, "later": 2 }"#).unwrap();
    assert_eq!(stored.quotas.apps, Some(1));
}

#[tokio::test]
async fn a_quota_of_disk_needs_a_limit_for_each_service() {
    let tenant = Tenant::start().await;
    let refusal = async |name: &str| {
        let (_, problem) =
            tenant.call(Method::PUT, &format!("/v1/apps/{name}"), app(name, "data", None)).await;
        problem["detail"].to_string()
    };
    set(&tenant, json!({ "disk_bytes": 100 * MIB })).await;
    assert!(refusal("shop").await.contains("each service needs `resources.disk`"));
    set(&tenant, json!({ "disk_bytes": 100 * MIB, "default_disk_bytes": 64 * MIB })).await;
    tenant.apply(Method::PUT, "shop", app("shop", "data", None)).await;
    assert_eq!(used(&tenant).await["disk_bytes"], 64 * MIB);
    assert!(refusal("blog").await.contains("--disk 128MiB"));
}

#[tokio::test]
async fn a_volume_from_before_the_quota_is_named_as_unlimited() {
    let tenant = Tenant::start().await;
    let outside =
        async || tenant.call(Method::GET, "/v1/quotas", Value::Null).await.1["outside_disk_quotas"].take();
    tenant.apply(Method::PUT, "shop", app("shop", "data", None)).await;
    assert_eq!(outside().await, json!([]));
    set(&tenant, json!({ "volume_bytes": 100 * MIB, "default_volume_bytes": 32 * MIB })).await;
    tenant.apply(Method::PUT, "blog", app("blog", "data", None)).await;
    assert_eq!(outside().await, json!(["shop/web"]));
}
