#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::state::admin_token::AdminTokenFile;
use crate::state::store::objects::ApiToken;
use crate::state::store::seal::Sealer;
use crate::tasks::ca::SEAL_KEY_FILE;
use crate::tasks::ca::{CaKeys, open_ca};
use atoll_mesh_ca::{Lifetimes, MeshCa, Step};
use std::sync::Arc;

fn ca_in(folder: &Path) -> MeshCa {
    open_ca(folder, "test.atoll".parse().unwrap(), Lifetimes::default(), unix_ms()).unwrap()
}

/// Takes the steps at the control node in `folder`, and returns a backup of it.
async fn backup_after(folder: &Path, steps: &[Step]) -> Vec<u8> {
    let sealer = Sealer::open_or_create(&folder.join(SEAL_KEY_FILE)).unwrap();
    let keys = CaKeys::new(Arc::new(ca_in(folder)), sealer, folder);
    let (store, _feed) = Store::open(folder, unix_ms()).unwrap();
    for &step in steps {
        let own = keys.clone();
        store.change(move |change| own.step(change, &own.ca.state(), step, unix_ms())).await.unwrap();
        keys.follow(store.get(SealedCa::TAIL).unwrap()).await;
    }
    store.close().await;
    let mut backup = Vec::new();
    write(&Config::default(), folder, None, false, &mut backup).await.unwrap();
    backup
}

#[tokio::test]
async fn a_backup_has_the_new_root_and_an_older_one_does_not_undo_it() {
    let (folder, empty) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let before = backup_after(folder.path(), &[]).await;
    let after = backup_after(folder.path(), &[Step::Start, Step::Switch, Step::Finish]).await;
    let roots = ca_in(folder.path()).roots();
    for (folder, backup, keys_only) in [(folder.path(), before, false), (empty.path(), after, true)] {
        read(&Config::default(), folder, &backup[..], keys_only).await.unwrap().apply().await.unwrap();
        assert_eq!(ca_in(folder).roots(), roots);
        for file in std::fs::read_dir(folder.join(CA_FOLDER)).unwrap() {
            assert!(!std::fs::read_to_string(file.unwrap().path()).unwrap().contains("PRIVATE KEY"));
        }
    }
    let (store, _feed) = Store::open(folder.path(), unix_ms()).unwrap();
    assert_eq!(store.get::<SealedCa>(SealedCa::TAIL).unwrap().generation, 3);
}

#[tokio::test]
async fn a_backup_that_does_not_fit_is_refused_and_nothing_is_touched() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (own, foreign) = (backup_after(folder.path(), &[]).await, backup_after(other.path(), &[]).await);
    let mut newer = zstd::decode_all(&own[..]).unwrap();
    let format = newer.windows(10).position(|text| text == b"\"format\":1").unwrap();
    newer[format + 9] = b'2';
    let newer = zstd::encode_all(&newer[..], 0).unwrap();
    let content = || {
        let files = ["control.redb", SEAL_KEY_FILE, "mesh-ca/root.pem"];
        (
            files.map(|name| std::fs::read(folder.path().join(name)).unwrap()),
            folder.path().read_dir().unwrap().count(),
        )
    };
    let before = content();
    for (backup, why) in [
        (&foreign[..], "another platform"),
        (&newer, "does not know"),
        (&own[..own.len() / 2], "cannot unpack"),
    ] {
        let refusal = read(&Config::default(), folder.path(), backup, false).await.unwrap_err().to_string();
        assert!(refusal.contains(why), "{refusal}");
        assert!(content() == before, "{why}");
    }
}

#[tokio::test]
async fn restored_files_belong_to_the_owner_of_the_data_folder() {
    let folder = tempfile::tempdir().unwrap();
    let backup = backup_after(folder.path(), &[]).await;
    // Root restores for the unit's user. Anybody else can only restore for themselves.
    if rustix::process::geteuid().is_root() {
        lchown(folder.path(), Some(65_534), Some(65_534)).unwrap();
    }
    let restoration = read(&Config::default(), folder.path(), &backup[..], false).await.unwrap();
    let before = restoration.apply().await.unwrap();
    let owner = |path: &Path| path.metadata().unwrap().uid();
    for path in ["control.redb", SEAL_KEY_FILE, "mesh-ca/root.pem"].map(|name| folder.path().join(name)) {
        assert_eq!((owner(&path), owner(&before)), (owner(folder.path()), owner(folder.path())), "{path:?}");
    }
}

#[tokio::test]
async fn a_restore_does_not_bring_a_replaced_admin_token_back() {
    let folder = tempfile::tempdir().unwrap();
    let start = async || {
        let sealer = Sealer::open_or_create(&folder.path().join(SEAL_KEY_FILE)).unwrap();
        let (store, _feed) = Store::open(folder.path(), unix_ms()).unwrap();
        let token =
            AdminTokenFile::new(folder.path(), sealer).reconcile(&store, "a", unix_ms()).await.unwrap();
        let valid: Vec<String> = store.list::<ApiToken>("").into_iter().map(|token| token.hash).collect();
        store.close().await;
        (token, valid)
    };
    let first = start().await;
    let backup = backup_after(folder.path(), &[]).await;
    std::fs::remove_file(folder.path().join(crate::ADMIN_TOKEN_FILE)).unwrap();
    let second = start().await;
    assert_ne!(first, second);
    read(&Config::default(), folder.path(), &backup[..], false).await.unwrap().apply().await.unwrap();
    assert_eq!(start().await, second);
}
