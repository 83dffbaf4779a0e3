//! Restores on a bad day: the storage, a host or control's store is gone.

use crate::data::backups::newest;
use crate::data::volumes::{deploy_diary, visit};
use atoll_testkit::{Options, Platform, require, wait_until};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::Signal;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Backs the diary up, and returns the backup's id.
fn back_up(platform: &Platform) -> String {
    let _output = platform.atoll().run(&["backups", "create", "diary/web"]).expect_code(0);
    newest(platform)["id"].as_str().unwrap().to_owned()
}

/// The folder with the diary's repositories.
fn storage(platform: &Platform) -> PathBuf {
    PathBuf::from(platform.setting("cdg1-control", "control.backups", "folder")).join("globex/diary")
}

#[test]
fn a_restore_that_fails_changes_nothing_and_can_be_repeated() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (manifest, _) = deploy_diary(&platform);
    let edge = platform.edges().remove(0);
    let run = |words: &[&str], code| platform.atoll().run(words).expect_code(code);
    assert_eq!(visit(&platform, &edge), "1");
    let (backup, aside) = (back_up(&platform), platform.scratch("aside").join("file"));

    // A file takes the storage's place, because control would fill a gap with a new repository.
    fs::write(&aside, "").unwrap();
    let swap = || renameat_with(CWD, storage(&platform), CWD, &aside, RenameFlags::EXCHANGE).unwrap();
    swap();
    assert!(run(&["backups", "restore", &backup], 1).stderr.contains("keeps its present data"));
    swap();
    assert_eq!(visit(&platform, &edge), "2");
    run(&["backups", "restore", &backup], 0);
    assert_eq!(visit(&platform, &edge), "2");
    let events = run(&["events", "diary"], 0).stdout;
    assert!(events.contains("was not restored") && events.contains("is restored into"), "{events}");

    let shell = |script| run(&["exec", "diary/web", "--", "sh", "-c", script], 0);
    shell("yes | head -c 2000000 >$VOLUME_DATA/large");
    let large = back_up(&platform);
    shell("rm $VOLUME_DATA/large");
    platform.deploy(&platform.manifest("diary", &format!("{manifest}size = \"1MiB\"\n")));
    let instances = platform.instance_ids("diary");
    assert!(run(&["backups", "restore", &large], 1).stderr.contains("more than its `size`"));
    assert_eq!((visit(&platform, &edge), platform.instance_ids("diary")), ("3".to_owned(), instances));
}

#[test]
fn restored_volumes_name_what_they_lack_and_stay_backed_up() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (manifest, _) = deploy_diary(&platform);
    let run = |words: &[&str]| platform.atoll().run(words).expect_code(0);
    assert_eq!(visit(&platform, &platform.edges()[0]), "1");
    let earlier = back_up(&platform);
    platform.deploy(
        &platform.manifest("diary", &format!("{manifest}[[service.web.volume]]\nname = \"uploads\"\n")),
    );
    let later = back_up(&platform);

    let warning = "before the service had `uploads`";
    let output = run(&["backups", "restore", &earlier]);
    assert!(
        output.stderr.contains(warning) && run(&["events", "diary"]).stdout.contains(warning),
        "{output:?}"
    );
    let output = run(&["backups", "restore", &later]);
    assert!(!output.stderr.contains(warning), "{output:?}");

    // These volumes have only the backup with which they began, and an empty storage lacks it.
    fs::rename(storage(&platform), platform.scratch("aside")).unwrap();
    platform.restart("cdg1-control", Signal::TERM);
    wait_until("they get their own", PATIENCE, || {
        let all = platform.api("/v1/volumes");
        all.as_array().unwrap().iter().any(|set| set["state"] == "used" && !set["backup_ms"].is_null())
    });
}

#[test]
fn a_backup_of_a_lost_region_is_restored_in_another() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "yyz"]));
    let (manifest, _) = deploy_diary(&platform);
    let edge = platform.edges().remove(1);
    let run = |words: &[&str], code| platform.atoll().run(words).expect_code(code);
    assert_eq!(visit(&platform, &edge), "1");
    let backup = back_up(&platform);
    assert_eq!(visit(&platform, &edge), "2");

    let _host = platform.hold_down("cdg1-host", Signal::TERM);
    wait_until("control misses the host", PATIENCE, || platform.api("/v1/volumes")[0]["host_lost"] == true);
    let _output = platform.operator().run(&["nodes", "remove", "cdg1-host", "--yes"]).expect_code(0);
    assert!(run(&["backups", "restore", &backup], 1).stderr.contains("with `--to`: yyz"));
    run(&["backups", "restore", &backup, "--region", "yyz"], 0);
    assert_eq!(visit(&platform, &edge), "2");

    // A deploy and a second restore both follow the data.
    platform.deploy(&platform.manifest("diary", &manifest.replace("PAGE = \"1\"", "PAGE = \"2\"")));
    assert_eq!(visit(&platform, &edge), "3");
    run(&["backups", "restore", &backup], 0);
    assert_eq!(visit(&platform, &edge), "2");
}

#[test]
fn the_storage_says_which_backups_there_are() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    deploy_diary(&platform);
    let edge = platform.edges().remove(0);
    let run = |words: &[&str]| platform.atoll().run(words).expect_code(0);
    let listed = || {
        let backups = run(&["backups", "-o", "json"]).json();
        Vec::from_iter(backups.as_array().unwrap().iter().map(|one| one["id"].as_str().unwrap().to_owned()))
    };
    assert_eq!(visit(&platform, &edge), "1");
    let (first, aside) = (back_up(&platform), platform.scratch("aside"));
    let volumes = newest(&platform)["volumes_id"].as_str().unwrap().to_owned();

    fs::rename(storage(&platform), &aside).unwrap();
    platform.restart("cdg1-control", Signal::TERM);
    wait_until(
        "the empty storage has a new backup",
        PATIENCE,
        || matches!(&listed()[..], [only] if *only != first),
    );

    // The store forgets the volumes and their backups, as one from before them would.
    run(&["backups", "restore", &listed()[0]]);
    run(&["backups", "remove", &volumes]);
    run(&["volumes", "remove", &volumes]);
    let (folder, repository) = (storage(&platform), format!("web/{volumes}"));
    wait_until("both are gone", PATIENCE, || {
        platform.api("/v1/volumes").as_array().unwrap().len() == 1 && !folder.join(&repository).exists()
    });
    assert_eq!(visit(&platform, &edge), "2");
    let control = platform.hold_down("cdg1-control", Signal::TERM);
    fs::rename(aside.join(&repository), folder.join(&repository)).unwrap();
    drop(control);
    wait_until("the first backup is found", PATIENCE, || {
        platform.atoll().run(&["backups"]).stdout.contains(&first[..8])
    });
    wait_until("its host takes it", PATIENCE, || {
        platform.atoll().run(&["backups", "restore", &first]).code == 0
    });
    assert_eq!(visit(&platform, &edge), "2");
}

#[test]
fn the_volumes_of_a_further_instance_are_named_and_serve_only_on_request() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (manifest, folder) = deploy_diary(&platform);
    let (edge, file) = (platform.edges().remove(0), folder.join("atoll.toml"));
    let run = |words: &[&str], code| platform.atoll().run(words).expect_code(code);
    let deploy = |options: &[&str], code| {
        run(&[&["deploy", "-f", file.to_str().unwrap()], options].concat(), code).stderr
    };
    let free = || {
        let all = platform.api("/v1/volumes");
        all.as_array()
            .unwrap()
            .iter()
            .find(|set| set["state"] == "free")
            .map(|set| set["id"].as_str().unwrap().to_owned())
    };
    assert_eq!(visit(&platform, &edge), "1");
    back_up(&platform);

    fs::write(&file, manifest.replace("min = 1", "min = 2")).unwrap();
    assert!(deploy(&[], 0).contains("with empty volumes"));
    fs::write(&file, &manifest).unwrap();
    assert!(deploy(&[], 1).contains("fewer instances"));
    deploy(&["--leave-data"], 0);
    wait_until("the second instance has stopped", PATIENCE, || free().is_some());
    let surplus = free().unwrap();
    assert!(
        run(&["status", "diary"], 0).stderr.contains(&surplus)
            && run(&["events", "diary"], 0).stdout.contains(&surplus)
    );

    back_up(&platform);
    let backups = platform.api("/v1/backups");
    let backup = backups.as_array().unwrap().iter().find(|backup| backup["volumes_id"] == *surplus).unwrap();
    assert!(
        run(&["backups", "restore", backup["id"].as_str().unwrap()], 0)
            .stderr
            .contains("only with 2 instances")
    );
    assert_eq!(visit(&platform, &edge), "2");
    run(&["volumes", "use", &free().unwrap()], 0);
    assert_eq!(visit(&platform, &edge), "1");
}
