//! Another control node copies the bundles and the history of the one that leads.

use super::*;
use crate::config::BundlesConfig;
use crate::standby::{copy_bundles, with_each_leader};
use crate::state::store::Leader;
use atoll_wire::node::WatchBundlesRequest;
use atoll_wire::stats::{HistoryInventory, HistorySegmentName};
use tokio::sync::watch;

fn list(contents: &[&[u8]]) -> List {
    let entry = |(n, bytes): (usize, &&[u8])| Entry::File {
        path: format!("f{n}"),
        executable: false,
        size: bytes.len() as u64,
        sha256: Digest::of(bytes),
    };
    List::new(contents.iter().enumerate().map(entry).collect()).unwrap()
}

async fn upload(bundles: &Bundles, org: &OrgName, contents: &[&[u8]]) -> Digest {
    for bytes in contents {
        let body = futures_util::stream::iter([Ok::<_, ()>(bytes::Bytes::copy_from_slice(bytes))]);
        bundles.receive(org, Digest::of(bytes), body).await.unwrap();
    }
    let offer = bundles.offer(org, &list(contents)).unwrap();
    assert!(offer.missing.is_empty());
    offer.digest
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(30), waiting).await.is_ok(), "{what}");
}

#[tokio::test]
async fn another_control_node_copies_what_there_is_and_what_comes() {
    let plane = Plane::start().await;
    // It has its certificate from its own copy of the CA, and has never led.
    let second = renew_locally(&plane.ca, &subject("second", Role::Control), unix_ms()).unwrap();
    let policy = PeerPolicy::NodeWithAny(Roles::NONE.with(Role::Control));
    let tls = Identity::new(second).unwrap().client_config(&[b"h2"], policy);
    let reach = |address| {
        Endpoint::from_static("http://mesh.atoll")
            .connect_with_connector_lazy(Dial { address, tls: TlsConnector::from(Arc::clone(&tls)) })
    };
    let folder = tempfile::tempdir().unwrap();
    let plain = BundlesConfig { keep_free_bytes: 0, ..BundlesConfig::default() };
    let copies = Bundles::new(folder.path(), plain, &Metrics::new());
    let (own, acme): (OrgName, OrgName) = (OrgName::default_org(), "acme".parse().unwrap());
    let large = vec![7_u8; 600_000];
    let early = upload(&plane.bundles, &own, &[b"hello", &large, b""]).await;
    let gone = upload(&copies, &"gone".parse().unwrap(), &[b"old"]).await;
    let only_here = upload(&copies, &own, &[b"from when it led"]).await;

    let missed = upload(&copies, &own, &[b"while the leader was away", b""]).await;
    let bundle = Some(Bundle { digest: missed.to_string(), size: 25 });
    let revision = Revision {
        id: RevisionId::from_parts(1, 1),
        cluster: "default/shop/web".parse().unwrap(),
        number: 1,
        spec: atoll_model::ServiceSpec { bundle, ..Default::default() },
        created_ms: 0,
        failed: false,
        reverted: false,
        public_ports: None,
        by: String::new(),
    };
    plane.store.change(move |change| change.put(&revision)).await.unwrap();

    let leader = watch::Sender::new(None);
    let copying =
        with_each_leader(leader.subscribe(), |leader| copy_bundles(&copies, reach(leader.node_plane)));
    let checks = async {
        let at = plane.address;
        leader.send_replace(Some(Leader {
            name: "control".to_owned(),
            api: at,
            node_plane: at,
            advertised_ip: None,
        }));
        until("what there was", || copies.list(&own, &early).is_some()).await;
        assert_eq!(copies.content(&own, &Digest::of(&large)).unwrap().metadata().unwrap().len(), 600_000);
        until("an organization that is gone", || copies.list(&"gone".parse().unwrap(), &gone).is_none())
            .await;
        assert!(copies.list(&own, &only_here).is_some());

        let late = upload(&plane.bundles, &acme, &[b"hello", b"world"]).await;
        until("what came", || copies.list(&acme, &late).is_some()).await;
        assert!(plane.bundles.list(&own, &missed).is_some());
        let needed = upload(&plane.bundles, &own, &[b"of a deploy"]).await;
        for (digest, exists) in [(needed, true), (Digest::of(b"no list"), false)] {
            assert_eq!(
                plane.bundles.wait_for_copy(&own, digest, vec!["second".parse().unwrap()]).await,
                exists
            );
            assert_eq!(copies.list(&own, &digest).is_some(), exists);
        }
        plane.bundles.set_aside(&acme).unwrap();
        until("what went", || copies.list(&acme, &late).is_none()).await;
        assert!(copies.list(&own, &early).is_some());
    };
    tokio::select! {
        never = copying => match never {},
        () = checks => {}
    }
}

#[tokio::test]
async fn no_other_node_gets_all_bundles() {
    let plane = Plane::start().await;
    let digest = upload(&plane.bundles, &OrgName::default_org(), &[b"hello"]).await;
    let host = plane.join("host", Role::Host).await;
    let mut as_host = plane.as_node(&host).await;
    let refused = as_host.watch_bundles(WatchBundlesRequest {}).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    let piece = atoll_wire::node::BuildPiece { org: "default".into(), ..Default::default() };
    let refused = as_host.offer_build(futures_util::stream::iter([piece])).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    let ask = FetchBundleRequest { org: "default".into(), digest: digest.to_string(), ..Default::default() };
    assert_eq!(fetched(&mut as_host, ask.clone()).await.unwrap_err(), Code::PermissionDenied);
    assert_eq!(fetched(&mut plane.joining().await, ask.clone()).await.unwrap_err(), Code::Unauthenticated);

    // A control node that was removed.
    let removed = renew_locally(&plane.ca, &subject("second", Role::Control), unix_ms()).unwrap();
    let mut as_removed = plane.as_node(&Identity::new(removed).unwrap()).await;
    assert_eq!(fetched(&mut as_removed, ask.clone()).await.unwrap(), [list(&[b"hello"]).text().as_bytes()]);
    let stored = Node {
        org: OrgName::default_org(),
        name: "second".parse().unwrap(),
        site: "fra1".parse().unwrap(),
        region: "fra".parse().unwrap(),
        roles: Roles::NONE.with(Role::Control),
        epoch: 1,
        joined_ms: 1,
        removed: true,
    };
    plane.store.change(move |change| change.put(&stored)).await.unwrap();
    assert_eq!(fetched(&mut as_removed, ask).await.unwrap_err(), Code::PermissionDenied);
}

#[tokio::test]
async fn history_is_copied_both_ways_and_only_between_control_nodes() {
    let (plane, folder) = (Plane::start().await, tempfile::tempdir().unwrap());
    let path =
        |data_dir: &std::path::Path, minute: u64| data_dir.join(format!("history/{minute:08x}00000001"));
    // Without apps, and padded beyond the size of a message.
    let (mut segment, now) = (b"ATH1".to_vec(), unix_ms() / 60_000);
    segment.resize(1_500_000, 0);
    let places = [(plane.folder.path(), now), (folder.path(), now - 1)];
    for (data_dir, minute) in places {
        std::fs::create_dir(data_dir.join("history")).unwrap();
        std::fs::write(path(data_dir, minute), &segment).unwrap();
    }
    let second = renew_locally(&plane.ca, &subject("second", Role::Control), unix_ms()).unwrap();
    let tls = Identity::new(second).unwrap().client_config(&[b"h2"], PeerPolicy::AnyNode).into();
    let leader = Endpoint::from_static("http://mesh.atoll")
        .connect_with_connector_lazy(Dial { address: plane.address, tls });
    let has = |data_dir, minute| std::fs::read(path(data_dir, minute)).is_ok_and(|copy| copy == segment);
    let own = archive(folder.path());
    tokio::select! {
        never = crate::history::replication::follow(&own, leader) => match never {},
        () = until("both have both", || has(folder.path(), now) && has(plane.folder.path(), now - 1)) => {}
    }

    let mut as_host = plane.as_node(&plane.join("host", Role::Host).await).await;
    let refusals = [
        as_host.compare_history(HistoryInventory::default()).await.unwrap_err(),
        as_host.fetch_history(HistorySegmentName { segment: now << 32 | 1 }).await.unwrap_err(),
        as_host.upload_history(futures_util::stream::empty()).await.unwrap_err(),
    ];
    assert_eq!(refusals.map(|status| status.code()), [Code::PermissionDenied; 3]);
}
