//! Programs without a container: a user, files and limits of their own, where the host runs as root.

use atoll_testkit::{Options, Platform, require, wait_until};
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

const MANIFEST: &str = r#"manifest = 1
app = "apart"

[regions]
cdg = { min = 1 }

[service.web]
run    = ["busybox", "httpd", "-f", "-p", "127.0.0.1:$PORT", "-h", "."]
files  = ["page"]
public = true
drain  = "1s"
env    = { KEY = { secret = "key", as = "file" } }

[service.web.resources]
cpu       = 0.5
memory    = "64MiB"
processes = 20

[[service.web.volume]]
name = "data"

[service.other]
run   = ["sleep", "1000"]
files = ["page"]
port  = false

[service.preloaded]
run   = ["busybox", "sleep", "1000"]
files = ["page"]
port  = false
env   = { LD_PRELOAD = "./absent.so" }
"#;

#[test]
fn programs_are_separated_from_each_other_and_from_the_host() {
    require!("basics", "namespaces", "busybox");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--sandbox"]));
    let run = |words: &[&str], code: i32| platform.atoll().run(words).expect_code(code);
    let key = platform.scratch("apart").join("key");
    fs::write(&key, "hidden").unwrap();
    let mut set = platform.atoll().command();
    assert!(
        set.args(["secrets", "set", "key"]).stdin(fs::File::open(&key).unwrap()).status().unwrap().success()
    );
    let folder = platform.manifest("apart", MANIFEST);
    fs::write(folder.join("page"), "hello").unwrap();
    platform.deploy(&folder);
    let edge = platform.edges().remove(0);
    assert_eq!(platform.curl(&edge, "apart", "/page").run().text(), "hello");
    errors_do_not_reveal_the_host_s_files(&platform);

    let beside = |service: &str, script: &str| {
        let output = run(&["exec", &format!("apart/{service}"), "--", "sh", "-c", script], 0);
        output.stdout.trim().to_owned()
    };
    // The loader complains in each process that gets the variable, and busybox has no loader. Launchers are root's.
    let preloaded = run(&["exec", "apart/preloaded", "--", "busybox", "env"], 0);
    assert!(
        preloaded.stdout.contains("\nLD_PRELOAD=./absent.so\n") && preloaded.stderr.is_empty(),
        "{preloaded:?}"
    );
    assert!(
        !preloaded.stdout.contains("DEFERRED")
            && !run(&["logs", "apart/preloaded"], 0).stdout.contains("absent.so")
    );

    let web = |script: &str| beside("web", script);
    let (user, other) = (web("id -u"), beside("other", "id -u"));
    assert!(user != "0" && other != "0" && user != other, "{user} {other}");
    assert_eq!(web("whoami"), "web");
    let writes = "echo x > $VOLUME_DATA/x && echo x > /tmp/x && echo x > own";
    assert_eq!(web(&format!("cat $KEY && echo && {writes} && ls")), "hidden\nown\npage");
    // The node's folder has nothing but what belongs to the instance. Neither do other processes show.
    let nodes = platform.data().join("nodes");
    let seen =
        web(&format!("cd {}; find . -name '*.log' -o -name '*.pem' -o -name '*.redb'; ls", nodes.display()));
    assert_eq!(seen, "cdg1-host");
    // Only this platform's count: those of other tests give their services the same user ids.
    let visible = web("ps ax -o pid=");
    let is_visible = |pid: &u32| visible.split_whitespace().any(|own| own == pid.to_string());
    let names =
        platform.processes().into_iter().filter(is_visible).map(atoll_testkit::processes::command_line);
    let names = Vec::from_iter(names);
    assert!(
        matches!(&names[..], [only] if only.starts_with("busybox httpd") || only.contains("/busybox httpd")),
        "{names:?}"
    );
    assert_eq!(
        web("unshare -U true 2>/dev/null && echo may; grep CapEff /proc/self/status | cut -f2"),
        "0".repeat(16)
    );
    let note = run(&["status", "apart"], 0).stderr;
    assert!(note.contains("a user and files of its own"), "{note}");

    // A deploy names a folder, and does not get into it where other users of the host don't.
    let private = platform.scratch("private");
    fs::set_permissions(&private, fs::Permissions::from_mode(0o700)).unwrap();
    let named = "manifest = 1\napp = \"named\"\n[regions]\ncdg = { min = 1 }\n[service.web]\n\
                 run = [\"busybox\", \"httpd\", \"-f\", \"-p\", \"127.0.0.1:$PORT\"]\n";
    let inside = platform.manifest("private/page", named);
    let deploy =
        |folder: &Path, code| run(&["deploy", "-f", folder.join("atoll.toml").to_str().unwrap()], code);
    let refused = deploy(&inside, 3).stderr;
    assert!(refused.contains("the service's user can't get to"), "{refused}");
    fs::set_permissions(&private, fs::Permissions::from_mode(0o755)).unwrap();
    let _deployed = deploy(&inside, 0);

    // The next host finds the program, and knows where it is.
    platform.restart("cdg1-host", Signal::TERM);
    wait_until("the host answers", Duration::from_secs(20), || {
        platform.atoll().run(&["exec", "apart/web", "--", "id", "-u"]).stdout.trim() == user
    });

    // 64 MiB are not enough for this one.
    let greedy = MANIFEST.replace(
        r#"["busybox", "httpd", "-f", "-p", "127.0.0.1:$PORT", "-h", "."]"#,
        r#"["sh", "-c", "x=$$(head -c 100000000 /dev/zero | tr '\\0' x); sleep 100"]"#,
    );
    drop(platform.manifest("apart", &greedy));
    let failed = deploy(&folder, 3);
    assert!(failed.stderr.contains("it needed more than its limit of 64 MiB"), "{failed:?}");
    wait_until("the timeline has the OOM kill", Duration::from_secs(30), || {
        platform
            .api("/v1/apps/apart/events")
            .as_array()
            .unwrap()
            .iter()
            .any(|event| event["kind"] == "oom-kill")
    });

    // The program that still serves outlives a process of its own.
    assert_eq!(web("dd if=/dev/zero of=/dev/null bs=100M count=1; echo $?"), "137");
    wait_until("its status warns", Duration::from_secs(30), || {
        platform.instances("apart").iter().any(|instance| instance.to_string().contains("lack of memory"))
    });

    // A program that waits for its data has not started, and is no less separated.
    let processes = platform.instance_processes("apart");
    let held = platform.hold_down("cdg1-host", Signal::KILL);
    processes.into_iter().for_each(atoll_testkit::processes::kill);
    for name in ["volumes", "instances"] {
        fs::rename(nodes.join("cdg1-host").join(name), private.join(name)).unwrap();
    }
    drop(held);
    wait_until("the data is missed", Duration::from_secs(60), || {
        let said = run(&["status", "apart"], 0).stderr;
        said.contains("waits for its data") && said.contains("a user and files of its own")
    });
}

fn errors_do_not_reveal_the_host_s_files(platform: &Platform) {
    fs::write(platform.data().join("marker"), "").unwrap();
    for command in ["exec", "run"] {
        let [present, absent] = ["marker", "absent"].map(|name| {
            let path = platform.data().join(name);
            let output =
                platform.atoll().run(&[command, "apart/web", "--", path.to_str().unwrap()]).expect_code(1);
            let error = output.stdout.lines().chain(output.stderr.lines()).find(|line| line.contains(name));
            error.unwrap_or_else(|| panic!("{output:?}")).replace(name, "FILE")
        });
        assert_eq!(present, absent);
    }
}

#[test]
fn a_volume_within_the_app_keeps_its_absolute_path() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--sandbox"]));
    let manifest = "manifest = 2\napp = 'album'\nregions.cdg.min = 1\n[service.web]\nrun = ['sleep', '600']\n\
                    build.command = 'pwd >root'\nport = false\n";
    platform.deploy(&platform.manifest("album", manifest));
    let inside =
        |script| platform.atoll().run(&["exec", "album/web", "--", "sh", "-c", script]).expect_code(0).stdout;
    inside(
        "mkdir media; echo picture >media/one; realpath media/one >media/index; echo $(cat root)/media/one >>media/index",
    );
    let with_volume = format!("{manifest}volume = [{{ name = 'media', path = 'media' }}]\n");
    platform.deploy(&platform.manifest("album", &with_volume));
    let _done = platform.atoll().run(&["restart", "album/web"]).expect_code(0);
    assert_eq!(inside("cat $(cat ~/media/index) $VOLUME_MEDIA/one"), "picture\n".repeat(3));
}

#[test]
fn a_path_from_before_a_conversion_outlasts_restores() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--sandbox"]));
    let manifest = "app = 'album'\nregions.cdg.min = 1\n[service.web]\nrun = ['sleep', '600']\nfiles = ['atoll.toml']\n\
                    port = false\nvolume = [{ name = 'data' }]\n";
    let atoll = |arguments: &[&str]| platform.atoll().run(arguments).expect_code(0).stdout;
    let inside = |script| atoll(&["exec", "album/web", "--", "sh", "-c", script]);
    platform.deploy(&platform.manifest("album", &format!("manifest = 1\n{manifest}")));
    inside("echo first >$VOLUME_DATA/one; echo $VOLUME_DATA/one >$VOLUME_DATA/index");
    platform.deploy(&platform.manifest("album", &format!("manifest = 2\n{manifest}")));
    atoll(&["backups", "create", "album/web"]);
    let backups = platform.api("/v1/backups?app=album");
    for _ in 0..2 {
        inside("echo second >$VOLUME_DATA/one");
        atoll(&["backups", "restore", backups[0]["id"].as_str().unwrap()]);
        assert_eq!(inside("cat $(cat $VOLUME_DATA/index)"), "first\n");
    }
    let reverted = platform.manifest("album", &format!("manifest = 1\n{manifest}"));
    for command in [&["plan"][..], &["rollback", "--dry-run"]] {
        let output = platform.atoll().run_in(&reverted, command);
        assert!(format!("{output:?}").contains("paths that it has stored stop working"), "{output:?}");
    }
}
