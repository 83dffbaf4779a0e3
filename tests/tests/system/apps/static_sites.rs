//! Static sites, which edges serve from their disks.

use atoll_testkit::{CurlAnswer, Options, Platform, require, wait_until};
use rustix::process::Signal;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
const SITE: &str = "manifest = 1\napp = \"site\"\n[service.web]\nstatic = \"dist\"\npublic = true\n";
/// The same site with a program beside it, and once more below a prefix.
const MIXED: &str = r#"spa = true
[service.api]
run = ["python3", "-m", "http.server", "$PORT", "-b", "127.0.0.1"]
regions = { cdg = { min = 1 } }
min_healthy_time = "0s"
[[host]]
[[host.route]]
match = { path = "/atoll.toml" }
to = "api"
[[host.route]]
match = { path = "/v2/**" }
rewrite = { path = "/{rest}" }
to = "web"
"#;

struct Site {
    platform: Platform,
    folder: PathBuf,
}

impl Site {
    fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.folder.join("dist").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn ask(&self, edge: usize, path: &str, arguments: &[&str]) -> CurlAnswer {
        self.platform
            .curl(&self.platform.edges()[edge], "site", path)
            .arguments(arguments.iter().copied())
            .run()
    }

    /// The status and the body, which are the same at every edge.
    fn get(&self, path: &str) -> (u16, String) {
        let [first, second] =
            [0, 1].map(|edge| self.ask(edge, path, &[])).map(|answer| (answer.status, answer.text()));
        assert_eq!(first, second, "{path}");
        first
    }
}

fn ok(text: &str) -> (u16, String) {
    (200, text.to_owned())
}

fn video() -> Vec<u8> {
    (0..(9_u32 << 20) / 4).flat_map(u32::to_be_bytes).collect()
}

#[test]
fn edges_serve_a_site_without_instances() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let site = Site { folder: platform.manifest("site", SITE), platform };
    let unbuilt = site.platform.atoll().run_in(&site.folder, &["deploy"]).expect_code(2);
    assert!(unbuilt.stderr.contains("there is no folder `dist`"), "{unbuilt:?}");
    for (path, text) in [
        ("index.html", "one"),
        ("docs/index.html", "docs"),
        ("404.html", "lost"),
        ("assets/one.js", &"let a = 1;\n".repeat(500)),
        ("notes.txt", "withdrawn later"),
        ("cold/a.txt", "cold"),
        ("cold/b.txt", "damaged"),
        (".env", "SECRET=1"),
        ("_redirects", "/old/* /docs/:splat 302\nhttps://site.localhost/own /docs/"),
        ("packed/one.js", &"let a = 1;\n".repeat(500)),
        (
            "_headers",
            "/assets/*\n  Cache-Control: max-age=31536000, immutable\n/packed/*\n  Content-Encoding: gzip",
        ),
    ] {
        site.write(path, text);
    }
    std::os::unix::fs::symlink("docs", site.folder.join("dist/latest")).unwrap();
    site.write("video.mp4", video());
    site.platform.deploy(&site.folder);
    assert!(site.platform.instances("site").is_empty());
    let _healthy = site.platform.atoll().run(&["status", "site"]).expect_code(0);
    let explained = site.platform.atoll().run(&["explain", "https://site.localhost/"]).expect_code(0);
    assert!(explained.stdout.contains("answers from the files of a static site"), "{explained:?}");
    let job = site.platform.atoll().run(&["run", "site/web", "--", "ls"]);
    assert!(job.code != 0 && job.stderr.contains("is a static site"), "{job:?}");

    files_are_served_as_by_a_web_server(&site);
    a_bad_rule_changes_nothing(&site);
    a_deploy_keeps_the_assets_of_open_pages(&site);
    control_is_not_needed(&site);
    a_damaged_file_is_fetched_again(&site);
    routes_mix_files_and_services(&site);
}

fn files_are_served_as_by_a_web_server(site: &Site) {
    for (path, status, text) in
        [("/", 200, "one"), ("/docs/", 200, "docs"), ("/.env", 404, "lost"), ("/assets/", 404, "lost")]
    {
        assert_eq!(site.get(path), (status, text.to_owned()), "{path}");
    }
    for path in ["/old/", "/own", "//docs//", "/latest/"] {
        assert_eq!(site.ask(0, path, &["-L"]).text(), "docs", "{path}");
    }
    assert_eq!(site.ask(0, "/", &["-d", "a"]).status, 405);
    let missing = site.ask(0, "/assets/none.js", &["-H", "range: bytes=0-1"]);
    assert_eq!(
        (missing.status, missing.text().as_str(), missing.header("cache-control")),
        (404, "lost", Some("no-cache"))
    );

    let script = site.ask(0, "/assets/one.js", &[]);
    assert_eq!(script.header("content-type"), Some("text/javascript; charset=utf-8"));
    assert_eq!(script.header("cache-control"), Some("max-age=31536000, immutable"));
    wait_until("it is compressed", SOON, || {
        let answer = site.ask(0, "/assets/one.js", &["--compressed"]);
        assert!(answer.body == script.body && answer.header("age").is_none(), "{answer:?}");
        answer.header("content-encoding").is_some()
    });
    // The cache now has a compressed copy of this content.
    let packed = site.ask(0, "/packed/one.js", &["-H", "accept-encoding: gzip, br, zstd"]);
    assert!(packed.body == script.body && packed.header("content-encoding") == Some("gzip"), "{packed:?}");
    assert_eq!(site.ask(0, "/packed/none.js", &["--compressed"]).text(), "lost");
    // One is in the cache, and the other too large for it.
    for (path, whole) in [("/assets/one.js", script.body.clone()), ("/video.mp4", video())] {
        let answer = site.ask(0, path, &[]);
        assert!(answer.body == whole, "{path}");
        let tag = answer.header("etag").unwrap();
        assert_eq!(site.ask(1, path, &["-H", &format!("if-none-match: {tag}")]).status, 304, "{path}");
        assert_eq!(site.ask(1, path, &["-H", "if-match: \"other\""]).status, 412, "{path}");
        let part = site.ask(1, path, &["-r", "1000-1999", "-H", &format!("if-range: {tag}")]);
        assert!(part.status == 206 && part.body == whole[1000..2000], "{path}");
        assert_eq!(site.ask(1, path, &["-r", "99999999-"]).status, 416, "{path}");
        let head = site.ask(0, path, &["--head"]);
        assert_eq!(head.header("content-length"), Some(whole.len().to_string().as_str()), "{path}");
    }
}

fn a_bad_rule_changes_nothing(site: &Site) {
    site.write("index.html", "two");
    site.write("_redirects", "# api\n/api/* https://api.example/:splat 200");
    let refused = site.platform.atoll().run_in(&site.folder, &["deploy"]).expect_code(2);
    assert!(refused.stderr.contains("_redirects:2: a site can't proxy"), "{refused:?}");
    assert_eq!(site.get("/"), ok("one"));
    site.write("_redirects", "");
}

fn a_deploy_keeps_the_assets_of_open_pages(site: &Site) {
    fs::rename(site.folder.join("dist/assets/one.js"), site.folder.join("dist/assets/two.js")).unwrap();
    fs::remove_file(site.folder.join("dist/notes.txt")).unwrap();
    site.platform.deploy(&site.folder);
    assert_eq!(site.get("/"), ok("two"));
    assert_eq!((site.get("/assets/one.js").0, site.get("/notes.txt").0), (200, 404));
    let _back = site.platform.atoll().run(&["rollback", "site"]).expect_code(0);
    assert_eq!((site.get("/"), site.get("/assets/two.js").0), (ok("one"), 200));
    site.platform.deploy(&site.folder);
}

fn control_is_not_needed(site: &Site) {
    let down = site.platform.hold_down("cdg1-control", Signal::TERM);
    site.platform.restart("was1-edge", Signal::KILL);
    wait_until("the edge is back", SOON, || site.ask(1, "/", &[]).status == 200);
    assert_eq!((site.get("/cold/a.txt"), site.get("/assets/one.js").0), (ok("cold"), 200));
    drop(down);
    wait_until("control is back", SOON, || site.platform.atoll().run(&["status", "site"]).code == 0);
}

fn a_damaged_file_is_fetched_again(site: &Site) {
    let copies = files_with(&site.platform.data(), b"damaged").into_iter();
    let copies: Vec<PathBuf> = copies.filter(|path| path.to_string_lossy().contains("/sites/")).collect();
    assert_eq!(copies.len(), 2);
    for copy in &copies {
        // Stored files are read-only.
        fs::remove_file(copy).unwrap();
        fs::write(copy, "garbage").unwrap();
    }
    wait_until("the edge has it again", SOON, || {
        let answer = site.ask(0, "/cold/b.txt", &[]);
        assert!(answer.status == 503 || answer.text() == "damaged", "{answer:?}");
        answer.status == 200
    });
}

fn files_with(path: &Path, content: &[u8]) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files_with(&entry.path(), content)).collect(),
        Err(_) if path.is_file() && fs::read(path).is_ok_and(|found| found == content) => {
            vec![path.to_owned()]
        }
        Err(_) => Vec::new(),
    }
}

fn routes_mix_files_and_services(site: &Site) {
    fs::write(site.folder.join("atoll.toml"), format!("{SITE}{MIXED}")).unwrap();
    site.platform.deploy(&site.folder);
    assert!(site.get("/atoll.toml").1.starts_with("manifest = 1"));
    assert_eq!((site.get("/orders/7"), site.get("/v2/cold/a.txt")), (ok("two"), ok("cold")));
    assert_eq!(site.ask(0, "/v2/docs", &["-L"]).text(), "docs");

    // The files change together with the app's other services, or not at all.
    site.write("index.html", "three");
    fs::write(site.folder.join("atoll.toml"), format!("{SITE}{}", MIXED.replace("http.server", "none")))
        .unwrap();
    let mut failing = site.platform.atoll().start(&site.folder, &["deploy"]);
    wait_until("the deploy fails", Duration::from_secs(90), || {
        assert_eq!(site.get("/"), ok("two"));
        failing.try_wait().unwrap().is_some()
    });
    assert_eq!((failing.wait().unwrap().code(), site.get("/")), (Some(3), ok("two")));
}

#[test]
fn a_site_and_an_external_service_convert_to_version_2() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let external = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let manifest = format!(
        "{SITE}[service.api]\nendpoints = [\"127.0.0.1:{}\"]\n[regions]\ncdg.min = 1\n",
        external.local_addr().unwrap().port()
    );
    let site = Site { folder: platform.manifest("site", &manifest), platform };
    site.write("index.html", "one");
    site.platform.deploy(&site.folder);
    let advice = site.platform.atoll().run_in(&site.folder, &["convert"]).expect_code(0).stderr;
    assert!(!advice.contains("127.0.0.1") && !advice.contains("network_identity"), "{advice}");
    site.write("index.html", "two");
    site.platform.deploy(&site.folder);
    assert_eq!(site.get("/"), ok("two"));
}
