//! What a deploy reports of things that are not its own instances: edges, external services, and release commands.

use crate::traffic::routes::APP;
use atoll_testkit::containers::{Engine, REGISTRY_PASSWORD, REGISTRY_USER};
use atoll_testkit::{Options, Platform, require, wait_until};
use atoll_tests::program_manifest;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

fn folder(platform: &Platform, app: &str, more: &str) -> PathBuf {
    let manifest =
        program_manifest(app, "cdg", &["python3", "app.py"]) + "min_healthy_time = \"0s\"\n" + more;
    let folder = platform.manifest(app, &manifest);
    std::fs::write(folder.join("app.py"), APP).unwrap();
    folder
}

#[test]
fn a_deploy_says_what_is_so() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    a_migration_finds_the_new_database(&platform);
    advertise_must_select_an_edge(&platform);
    unreachable_endpoints_are_named(&platform);
    a_preview_shows_the_app_and_not_a_side_domain(&platform);
}

#[test]
fn a_plan_names_a_region_without_a_container_engine() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::start() else { return };
    let image = engine.push("shop/web:v1", "amd64", &[("start", "")]);
    let platform = Platform::start(
        Options::regions(&["cdg"])
            .arguments(&["--engine", "unix:///nonexistent/podman.sock", "--registry", &engine.registry()])
            .arguments(&["--registry-ca", engine.registry_ca().to_str().unwrap()]),
    );
    drop(
        platform
            .atoll()
            .run_with(&["secrets", "set", "registry"], REGISTRY_PASSWORD.as_bytes())
            .expect_code(0),
    );
    let manifest = format!(
        "manifest = 1\napp = \"shop\"\nregions.cdg.min = 1\n[service.web]\n\
         image = {{ name = {image:?}, user = {REGISTRY_USER:?}, password = {{ secret = \"registry\" }} }}"
    );
    for (keys, code) in [("", 0), ("schedule = \"0 3 * * *\"", 2), ("release.strategy = \"immediate\"", 2)] {
        let folder = platform.manifest("shop", &format!("{manifest}\n{keys}"));
        wait_until(&format!("a plan with `{keys}` names it"), Duration::from_secs(60), || {
            let plan = platform.atoll().run_in(&folder, &["plan"]);
            plan.code == code && plan.stderr.contains("no host in cdg has a container engine")
        });
    }
}

fn a_migration_finds_the_new_database(platform: &Platform) {
    let more = "release_command = [\"python3\", \"migrate.py\", \"$DB_URL\"]\ncalls = [\"db\"]\n\
                [service.db]\nrun = [\"python3\", \"app.py\"]\nprotocol = \"tcp\"\nmin_healthy_time = \"0s\"\n";
    let folder = folder(platform, "first", more);
    let script = "import sys, urllib.request\nurllib.request.urlopen(sys.argv[1].replace('tcp:', 'http:') + '/migrate')\n";
    std::fs::write(folder.join("migrate.py"), script).unwrap();
    let said = platform.deploy(&folder).stderr;
    assert!(said.contains("first/db  starts first"), "{said}");
    let again = platform.deploy(&folder).stderr;
    assert!(again.contains("warning: first/web has no `files`"), "{again}");
}

fn advertise_must_select_an_edge(platform: &Platform) {
    for selector in ["site = \"cdg9\"", "virtual_site = \"tier = gold\""] {
        let folder = folder(platform, "nowhere", &format!("[[host]]\nadvertise = {{ {selector} }}\n"));
        let refused = platform.atoll().run_in(&folder, &["deploy"]).expect_code(2).stderr;
        assert!(refused.contains("host.advertise") && refused.contains("cdg1 in cdg"), "{refused}");
    }
}

fn unreachable_endpoints_are_named(platform: &Platform) {
    let listening = TcpListener::bind("127.0.0.1:0").unwrap();
    // Bound and not listening: connections are refused, and no other test gets the port.
    let closed =
        rustix::net::socket(rustix::net::AddressFamily::INET, rustix::net::SocketType::STREAM, None).unwrap();
    rustix::net::bind(&closed, &"127.0.0.1:0".parse::<std::net::SocketAddrV4>().unwrap()).unwrap();
    let refusing = std::net::SocketAddr::try_from(rustix::net::getsockname(&closed).unwrap()).unwrap();
    let manifest = format!(
        "manifest = 1\napp = \"ext\"\n[regions]\ncdg = {{ min = 1 }}\n\
         [service.up]\nendpoints = [\"{}\"]\n[service.down]\nendpoints = [\"{refusing}\"]\n",
        listening.local_addr().unwrap()
    );
    let said = platform.deploy(&platform.manifest("ext", &manifest)).stderr;
    assert!(said.contains("ext/up  1/1 endpoints reachable") && !said.contains("0/0"), "{said}");
    assert!(
        said.contains("warning: no endpoint of ext/down is reachable") && said.contains("refused"),
        "{said}"
    );
    let status = platform.atoll().run(&["status", "ext"]).expect_code(0).stdout;
    assert!(
        status.contains("0/1 endpoints") && status.contains("unhealthy") && !status.contains("0/0"),
        "{status}"
    );
}

fn a_preview_shows_the_app_and_not_a_side_domain(platform: &Platform) {
    let more = "[service.api]\nrun = [\"python3\", \"app.py\"]\nmin_healthy_time = \"0s\"\n\
                [[host]]\ndomains = [\"old.shop.test\"]\n[[host.route]]\nrespond = 410\n\
                [[host]]\ndomains = [\"api.shop.test\"]\n[[host.route]]\nmatch = { path = \"/**\" }\nto = \"api\"\n\
                [[host]]\ndomains = [\"shop.test\"]\n[[host.route]]\nmatch = { path = \"/api/**\" }\nto = \"api\"\n";
    let folder = folder(platform, "shop", more);
    let _deployed = platform.atoll().run_in(&folder, &["deploy", "--preview", "pr"]).expect_code(0);
    let service = |path| platform.curl(&platform.edges()[0], "shop-pr", path).run().json()["service"].clone();
    assert_eq!([service("/"), service("/api/x")], ["web", "api"]);
}

/// The CLI chooses its advice by control's words, so only a real control shows that the two still agree.
#[test]
fn a_failed_deploy_gets_the_advice_for_its_cause() {
    require!("basics");
    let platform = &Platform::start(Options::regions(&["cdg"]));
    let check = "[[service.web.check]]\nkind = \"tcp\"\ngrace = \"1s\"\n";
    let cases = [
        ("ends", "true", "", "in the foreground"),
        ("fails", "false", "", "`[service.web]`"),
        ("missing", "no-such-program", "", "`service.web.run`"),
        ("module", "python3 -c 'import no_such_module'", "", "`service.web.build.install`"),
        ("deaf", "sleep 600", check, "listen on $PORT and pass its check"),
        ("migrates", "sleep 600", "release_command = [\"false\"]\n", "`service.web.release_command`"),
    ];
    std::thread::scope(|scope| {
        for (app, script, keys, advice) in cases {
            scope.spawn(move || {
                let manifest = program_manifest(app, "cdg", &["sh", "-c", script]) + keys;
                let output = platform.atoll().run_in(&platform.manifest(app, &manifest), &["deploy"]);
                assert!(output.code != 0 && output.stderr.contains(advice), "{app}: {output:?}");
            });
        }
    });
}
