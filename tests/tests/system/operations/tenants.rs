//! An operator suspends an organization, and limits what it stores.

use atoll_testkit::{Atoll, Options, Platform, require, wait_until};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// `web` adds a line to its page at each start.
const SHOP: &str = r#"manifest = 1
app = "shop"

[regions]
cdg = { min = 1 }

[service.web]
run = ["/bin/sh", "-c", "cd $VOLUME_DATA && seq 999 > filler && echo start >> index.html && exec python3 -m http.server -b 127.0.0.1 $PORT"]
public = true
drain = "1s"
env = { KEY = { secret = "key" } }

[[service.web.volume]]
name = "data"
"#;

fn with_shop() -> Platform {
    let platform = Platform::start(Options::regions(&["cdg"]));
    set_key(&platform, "old");
    platform.deploy(&platform.manifest("shop", SHOP));
    platform
}

fn set_key(platform: &Platform, value: &str) {
    let _set = platform.atoll().run_with(&["secrets", "set", "key"], value.as_bytes()).expect_code(0);
}

fn site(platform: &Platform, app: &str, page: &str) -> PathBuf {
    let manifest =
        format!("manifest = 1\napp = \"{app}\"\n[service.web]\nstatic = \"dist\"\npublic = true\n");
    let folder = platform.manifest(app, &manifest);
    fs::create_dir_all(folder.join("dist")).unwrap();
    fs::write(folder.join("dist/index.html"), page).unwrap();
    folder
}

#[track_caller]
fn expect(cli: &Atoll, command: &str, code: i32, text: &str) {
    let output = cli.run(&Vec::from_iter(command.split(' '))).expect_code(code);
    println!("$ atoll {command}\n{}{}", output.stdout, output.stderr);
    assert!(output.stdout.contains(text) || output.stderr.contains(text), "{output:?}");
}

#[test]
fn a_suspension_stops_everything_and_keeps_the_data() {
    require!("basics");
    let platform = with_shop();
    let (tenant, operator, edge) = (platform.atoll(), platform.operator(), &platform.edges()[0]);
    platform.deploy(&site(&platform, "docs", "hello"));
    expect(&tenant, "run shop/web --detach -- sleep 600", 0, "");
    let pid = platform.instances("shop")[0]["pid"].clone();
    let statuses = || ["shop", "docs"].map(|app| platform.curl(edge, app, "/").run().status);

    expect(&operator, "delete shop", 1, "--org globex");
    expect(&operator, "orgs suspend globex", 0, "globex is suspended");
    assert!(!fs::exists(format!("/proc/{pid}")).unwrap());
    assert_eq!(statuses(), [404; 2]);
    expect(&operator, "orgs suspend globex", 0, "shop/web has its writes only on");
    let volumes = tenant.run(&["volumes", "-o", "json"]).json();
    expect(
        &platform.admin(),
        &format!("volumes remove {}", volumes[0]["id"].as_str().unwrap()),
        1,
        "would start empty",
    );
    expect(&operator, "orgs list", 0, "suspended");
    expect(&tenant, "status shop", 0, "state   suspended");
    expect(&tenant, "jobs shop -o json", 0, "the organization was suspended");
    expect(&tenant, "restart shop", 1, "atoll orgs resume globex");
    expect(&tenant, "backups create shop/web", 0, "done");
    expect(&tenant, "doctor", 0, "");
    set_key(&platform, "replaced");

    expect(&operator, "orgs resume globex", 0, "active");
    wait_until("both apps serve", SOON, || statuses() == [200; 2]);
    assert_eq!(platform.curl(edge, "shop", "/").run().body, b"start\nstart\n");
    expect(&tenant, "exec shop/web -- printenv KEY", 0, "replaced");
}

#[test]
fn full_quotas_say_so_and_deleting_frees_room() {
    require!("basics");
    let platform = with_shop();
    let tenant = platform.atoll();
    expect(&platform.operator(), "orgs quota globex --backups 1KiB --bundles 1MiB --volumes 1GiB", 0, "");
    expect(&tenant, "backups create shop/web", 0, "done");
    expect(&tenant, "backups create shop/web", 1, "quota of backups");
    for command in ["volumes", "doctor", "usage"] {
        expect(&tenant, command, 0, "quota of backups");
    }

    let [docs, blog] = ["docs", "blog"].map(|app| site(&platform, app, &app.repeat(150_000)));
    platform.deploy(&docs);
    assert!(tenant.run_in(&blog, &["deploy"]).stderr.contains("its quota"));
    expect(&tenant, "delete docs", 0, "");
    platform.deploy(&blog);

    // One instance's dump hangs, and the other's backup waits for it.
    expect(&platform.operator(), "orgs quota globex --backups none --volumes none", 0, "");
    let manifest = SHOP.replace("shop", "slow").replace("min = 1", "min = 2")
        + "[service.web.backup]\nbefore = [\"sleep\", \"600\"]\n";
    platform.deploy(&platform.manifest("slow", &manifest));
    let mut backup = tenant.command().args(["backups", "create", "slow/web"]).spawn().unwrap();
    wait_until("a backup is queued", SOON, || {
        tenant.run(&["volumes"]).stderr.contains("queued: its host is working on")
    });
    backup.kill().and_then(|()| backup.wait()).unwrap();
}
