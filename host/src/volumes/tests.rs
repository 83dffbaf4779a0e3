#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use std::fs;

fn volume(name: &str) -> Volume {
    Volume::named(name.parse().unwrap())
}

fn claim(number: u64, is_new: bool) -> Claim {
    Claim {
        set: ObjectId::from_parts(number, 1),
        cluster: "default/shop/db".parse().unwrap(),
        volumes: vec![volume("data")],
        is_new,
        access: VolumeAccess::Owner,
    }
}

fn is_missing<T>(result: Result<T, VolumeError>) -> bool {
    matches!(result, Err(VolumeError::Missing { .. }))
}

#[tokio::test]
async fn one_instance_has_a_volume_at_a_time_and_data_stays() {
    let data_dir = tempfile::tempdir().unwrap();
    let (volumes, claim) = (Volumes::new(data_dir.path()), claim(1, true));
    let (set, rows) = (&claim.set, volumes.path(&claim.set, &volume("data")).join("rows"));
    let first = volumes.hold(set).await;
    volumes.provide(&claim).unwrap();
    fs::write(&rows, "1").unwrap();
    let backup = volumes.removal_of(set);
    assert!(volumes.remove(set, Duration::ZERO).unwrap_err().contains("uses it"));
    assert!(!backup.is_cancelled());
    assert!(volumes.try_hold(set).is_none());
    let (next, ()) = tokio::join!(volumes.hold(set), async { drop(first) });
    volumes.provide(&claim).unwrap();
    assert_eq!(fs::read_to_string(&rows).unwrap(), "1");
    drop(next);
    volumes.remove(set, Duration::ZERO).unwrap();
    assert!(backup.is_cancelled());
    assert!(!volumes.folder_of(set).exists());
    volumes.remove(set, Duration::ZERO).unwrap();
}

#[test]
fn volumes_without_their_identity_are_neither_used_nor_backed_up() {
    let data_dir = tempfile::tempdir().unwrap();
    let (volumes, existing) = (Volumes::new(data_dir.path()), claim(1, false));
    let (folder, data) = (volumes.folder_of(&existing.set), volumes.path(&existing.set, &volume("data")));
    assert!(is_missing(volumes.provide(&existing)) && !folder.exists(), "a new machine");
    fs::create_dir_all(&data).unwrap();
    assert!(is_missing(volumes.provide(&existing)), "a mount point without its disk");
    assert!(is_missing(volumes.check_for_backup(&existing.set, false, &[])));
    assert_eq!(volumes.list().unwrap(), []);

    volumes.provide(&claim(1, true)).unwrap();
    volumes.provide(&Claim { volumes: vec![volume("data"), volume("added")], ..claim(1, false) }).unwrap();
    assert_eq!(volumes.list().unwrap()[0].names, ["added", "data"]);
    fs::remove_dir(&data).unwrap();
    assert!(is_missing(volumes.provide(&existing)), "one volume of the set is gone");

    fs::rename(&folder, volumes.folder_of(&claim(2, false).set)).unwrap();
    assert!(is_missing(volumes.provide(&claim(2, true))), "the data of another set");
}

#[test]
fn volumes_of_the_previous_version_get_their_identity_once() {
    let data_dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(data_dir.path());
    let folder_of = |number| volumes.path(&claim(number, false).set, &volume("data"));
    fs::create_dir_all(folder_of(1)).unwrap();
    volumes.upgrade();
    fs::create_dir_all(folder_of(2)).unwrap();
    let restarted = Volumes::new(data_dir.path());
    restarted.provide(&claim(1, false)).unwrap();
    assert!(is_missing(restarted.provide(&claim(2, false))));
}

#[test]
fn emptied_volumes_do_not_push_out_backups() {
    let data_dir = tempfile::tempdir().unwrap();
    let (volumes, claim) = (Volumes::new(data_dir.path()), claim(1, true));
    let rows = volumes.path(&claim.set, &volume("data")).join("rows");
    volumes.provide(&claim).unwrap();
    // Their backups are as empty as they are.
    volumes.check_for_backup(&claim.set, true, &[]).unwrap();
    fs::write(&rows, "1").unwrap();
    volumes.check_for_backup(&claim.set, true, &[]).unwrap();
    fs::remove_file(&rows).unwrap();
    volumes.provide(&claim).unwrap();
    assert!(matches!(volumes.check_for_backup(&claim.set, true, &[]), Err(VolumeError::Emptied(_))));
    // The owner has removed the backups.
    volumes.check_for_backup(&claim.set, false, &[]).unwrap();
    volumes.check_for_backup(&claim.set, true, &[]).unwrap();

    let live = volumes.folder_of(&claim.set).join("data/live");
    let check = |exclude: &[String]| volumes.check_for_backup(&claim.set, true, exclude).is_ok();
    fs::create_dir(&live).and_then(|()| fs::write(live.join("rows"), "1")).unwrap();
    assert!(check(&[]) && !check(&["data/live".to_owned()]));
    fs::write(live.join("rows"), "").unwrap();
    std::os::unix::fs::symlink("rows", live.join("current")).unwrap();
    assert!(!check(&[]), "empty files, folders and links are no data");
}

#[test]
fn a_backup_names_each_volume_whose_data_it_lacks() {
    let data_dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(data_dir.path());
    let claim = Claim { volumes: ["data", "media", "unused"].map(volume).into(), ..claim(1, true) };
    volumes.provide(&claim).unwrap();
    let write = |path: &str, text: &str| fs::write(volumes.folder_of(&claim.set).join(path), text).unwrap();
    let check = |has_backups, exclude: &str| {
        let exclude = Vec::from_iter(exclude.split_whitespace().map(str::to_owned));
        volumes.check_for_backup(&claim.set, has_backups, &exclude).map(|names| names.join(" "))
    };
    write("data/rows", "1");
    assert!(matches!(check(false, "data media unused"), Err(VolumeError::AllExcluded)));
    assert_eq!(check(false, "data/rows").unwrap(), "data");
    write("media/photo", "1");
    assert_eq!(check(true, "data/rows").unwrap(), "");
    write("media/photo", "");
    assert_eq!(["", "media", ""].map(|exclude| check(true, exclude).unwrap()), ["media", "", "media"]);
    write("media/index", "new");
    assert_eq!(check(true, "").unwrap(), "media");
    assert_eq!(check(false, "").unwrap(), "", "the owner has removed the backups");

    volumes.identify_restored(&claim.set).unwrap();
    write("data/rows", "");
    assert_eq!([false, true].map(|has_backups| check(has_backups, "").unwrap()), ["data", "data"]);
    fs::create_dir(volumes.folder_of(&claim.set).join("data/atoll-dump")).unwrap();
    write("data/atoll-dump/all.sql", "-- no tables");
    assert_eq!(check(true, "").unwrap(), "data");
}

#[test]
fn an_earlier_copy_of_the_disk_stays_outdated_until_its_owner_decides() {
    use atoll_wire::node::LatestBackup;
    let data_dir = tempfile::tempdir().unwrap();
    let (volumes, claim) = (Volumes::new(data_dir.path()), claim(1, true));
    let (set, file) = (&claim.set, volumes.folder_of(&claim.set).join(identity::FILE));
    let latest =
        |generation| LatestBackup { generation, id: "ab".to_owned(), is_scanned: true, ..Default::default() };
    let is_outdated = |latest| volumes.check_generation(set, &latest).is_err();
    volumes.provide(&claim).unwrap();
    let (snapshot, listing) = (fs::read(&file).unwrap(), volumes.list().unwrap());
    assert_eq!(volumes.next_generation(set, &LatestBackup::default()), None);
    assert_eq!(volumes.next_generation(set, &latest(0)), Some(1));
    assert_eq!(volumes.list().unwrap(), listing, "a backup is no use");
    assert!(!is_outdated(latest(1)) && !is_outdated(latest(0)), "the backup may have failed");
    assert!(is_outdated(LatestBackup { is_of_successor: true, ..latest(1) }));

    fs::write(&file, snapshot).unwrap();
    assert!(!is_outdated(LatestBackup::default()), "apps start without control");
    assert!(is_outdated(latest(1)));
    volumes.provide(&claim).unwrap();
    assert!(is_outdated(LatestBackup::default()), "control is away again");
    assert!(is_outdated(latest(0)), "another storage");
    assert!(!is_outdated(LatestBackup { is_waived: true, ..latest(1) }) && !is_outdated(latest(1)));

    fs::write(&file, format!(r#"{{"set": "{set}"}}"#)).unwrap();
    volumes.provide(&claim).unwrap();
    assert!(!is_outdated(latest(5)), "an earlier version has written it");
    assert_eq!(volumes.next_generation(set, &latest(5)), Some(6));
}

#[test]
fn an_interrupted_switch_to_an_image_loses_nothing() {
    let data_dir = tempfile::tempdir().unwrap();
    let (volumes, claim) = (Volumes::new(data_dir.path()), claim(1, true));
    volumes.provide(&claim).unwrap();
    let (image, rows) =
        (volumes.image_of(&claim.set), volumes.path(&claim.set, &claim.volumes[0]).join("rows"));
    fs::write(&rows, "1").unwrap();
    let (replaced, staging) =
        (image.folder.with_extension("replaced"), image.file.with_file_name(".staging-1.img"));
    fs::write(&staging, "").and_then(|()| fs::rename(&image.folder, &replaced)).unwrap();
    volumes.attach_all();
    assert!(rows.exists() && !staging.exists());

    fs::write(&image.file, "").unwrap();
    assert!(volumes.provide(&claim).unwrap_err().to_string().contains("both have data"));
    fs::rename(&image.folder, &replaced).unwrap();
    volumes.attach_all();
    assert!(matches!(volumes.provide(&claim), Err(VolumeError::Missing { .. })), "it can't be mounted");
    assert!(replaced.exists() && !rows.parent().unwrap().exists());
}
