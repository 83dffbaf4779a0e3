//! Builds get the runtimes and packages that their host lacks from conda-forge.

use atoll_testkit::{CliOutput, Options, Platform, require};
use std::fs;
use std::path::PathBuf;

const HEAD: &str = "manifest = 2\napp = 'shop'\nregions = { cdg.min = 1, was.min = 1 }\n[service.web]\npublic = true\ndrain = '0s'\n";
/// Answers with its version, and with whether its libraries find their files in this instance's folder.
const PYTHON_SERVER: &str = r#"import ctypes.util, http.server as h, os, ssl, sys
here = os.getcwd()
paths = [sys.base_prefix, ssl.get_default_verify_paths().openssl_cafile, ctypes.util.find_library("pq") or here]
text = "%d.%d %s" % (*sys.version_info[:2], all(path.startswith(here) and os.path.exists(path) for path in paths))
open("index.html", "w").write(text)
h.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), h.SimpleHTTPRequestHandler).serve_forever()
"#;
const GO_SERVER: &str = r#"package main
import ("net/http"; "os"; "runtime")
func main() {
    http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
        w.Write([]byte(runtime.Version()))
    }))
}
"#;

struct App {
    platform: Platform,
    folder: PathBuf,
}

impl App {
    fn start(arguments: &[&str]) -> Self {
        let platform = Platform::start(Options::regions(&["cdg", "was"]).arguments(arguments));
        let folder = platform.manifest("shop", HEAD);
        for (name, text) in [("serve.py", PYTHON_SERVER), ("main.go", GO_SERVER), ("requirements.txt", "")] {
            fs::write(folder.join(name), text).unwrap();
        }
        Self { platform, folder }
    }

    fn run(&self, words: &[&str]) -> CliOutput {
        self.platform.atoll().run_in(&self.folder, words)
    }

    fn deploy(&self, service: &str, build: &str) -> CliOutput {
        let manifest = format!("{HEAD}{service}\n[service.web.build]\n{build}\n");
        fs::write(self.folder.join("atoll.toml"), manifest).unwrap();
        self.run(&["deploy"])
    }

    fn deploy_python(&self, version: &str, packages: &str) -> CliOutput {
        let install =
            "install = 'python3 -m venv .venv'\ninstall_files = ['requirements.txt']\npath = ['.venv/bin']";
        self.deploy(
            "run = ['python', 'serve.py']",
            &format!("runtime.python = '{version}'\n{packages}\n{install}"),
        )
    }

    fn assert_page(&self, beginning: &str) {
        for edge in &self.platform.edges() {
            let page = String::from_utf8(self.platform.curl(edge, "shop", "/").run().body).unwrap();
            assert!(page.starts_with(beginning), "{page}");
        }
    }
}

#[test]
fn a_revision_keeps_its_python_and_its_libraries() {
    require!("basics", "root", "namespaces", "conda-forge");
    let app = App::start(&["--sandbox"]);
    let first = app.deploy_python("3.13", "packages = ['libpq']").expect_code(0);
    assert!(first.stderr.contains("runtime: python 3.13.") && first.stderr.contains("getting"), "{first:?}");
    app.assert_page("3.13 True");
    let commands = "pg_config --version; pip --version; grep '^libpq ' .atoll-runtime/packages.lock";
    let output = app.run(&["exec", "shop/web", "--", "sh", "-ec", commands]).expect_code(0).stdout;
    assert!(
        output.contains("python 3.13") && output.split_whitespace().last().unwrap().len() == 64,
        "{output}"
    );

    fs::write(app.folder.join("change"), "").unwrap();
    let second = app.deploy_python("3.13", "packages = ['libpq']").expect_code(0);
    assert!(second.stderr.contains("install: unchanged") && !second.stderr.contains("getting"), "{second:?}");
    for (version, packages, texts) in [
        ("2.5", "", ["needs python 2.5, and the host has 3.", "no such version"]),
        (
            "3.13",
            "packages = ['no-such-package']",
            ["no-such-package, pip can't be provided", "does not exist"],
        ),
    ] {
        let failed = app.deploy_python(version, packages).expect_code(3);
        assert!(texts.iter().all(|text| failed.stderr.contains(text)), "{failed:?}");
    }

    let _newer = app.deploy_python("3.14", "packages = ['libpq']").expect_code(0);
    app.assert_page("3.14 True");
    let _rolled_back = app.run(&["rollback"]).expect_code(0);
    app.assert_page("3.13 True");
}

#[test]
fn compilers_and_the_tools_of_sites_stay_out_of_the_result() {
    require!("basics", "conda-forge");
    let app = App::start(&[]);
    let _built = app
        .deploy("run = ['./web']", "runtime.go = '1.23.11'\ncommand = 'go build -o web main.go'")
        .expect_code(0);
    app.assert_page("go1.23.11");
    let _is_absent = app.run(&["exec", "shop/web", "--", "test", "!", "-e", ".atoll-runtime"]).expect_code(0);
    let build =
        "runtime.node = '25'\ncommand = 'mkdir dist; npm --version; node --version > dist/index.html'";
    let _deleted = app.run(&["delete", "shop", "--yes"]).expect_code(0);
    let manifest =
        format!("{}static = 'dist'\n[service.web.build]\n{build}", HEAD.replace("drain = '0s'\n", ""));
    fs::write(app.folder.join("atoll.toml"), manifest).unwrap();
    let site = app.run(&["deploy"]).expect_code(0);
    assert!(site.stderr.contains("result: 1 file,"), "{site:?}");
    app.assert_page("v25.");
}

#[test]
fn php_comes_with_its_web_server() {
    require!("basics", "root", "namespaces", "conda-forge");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--sandbox"]));
    let folder = platform.scratch("php");
    let page = "<?php $db = new PDO('sqlite:visits.db'); $db->exec('CREATE TABLE IF NOT EXISTS v (n)');
        if ($_POST) $db->exec('INSERT INTO v VALUES (1)');
        echo PHP_SAPI, ' ', ini_get('post_max_size'), ' ', $db->query('SELECT count(*) FROM v')->fetchColumn();";
    let composer = r#"{"require": {"php": ">=8.5"}}"#;
    fs::create_dir(folder.join("vendor")).unwrap();
    for (name, text) in [("index.php", page), ("composer.json", composer), ("vendor/autoload.php", "")] {
        fs::write(folder.join(name), text).unwrap();
    }
    let run = |words: &[&str]| platform.atoll().run_in(&folder, words);
    let launched = run(&["launch", "shop", "--yes"]).expect_code(0);
    assert!(launched.stderr.contains("runtime: php 8."), "{launched:?}");
    let curl = |path: &str| platform.curl(&platform.edges()[0], "shop", path);
    assert_eq!(curl("/").arguments(["-d", "a=b"]).run().text(), "cgi-fcgi 64M 1");
    let _restarted = run(&["restart", "shop"]).expect_code(0);
    assert_eq!(curl("/").run().text(), "cgi-fcgi 64M 1");
    for path in ["/visits.db", "/.atoll-runtime/packages.lock"] {
        assert_eq!(curl(path).run().status, 404, "{path}");
    }

    let manifest = fs::read_to_string(folder.join("atoll.toml")).unwrap();
    fs::write(folder.join("atoll.toml"), manifest.replace(">=8.5", "1")).unwrap();
    let failed = run(&["deploy"]).expect_code(3);
    let texts = ["needs php 1, and the host has", "no such version", "apt install"];
    assert!(texts.iter().all(|text| failed.stderr.contains(text)), "{failed:?}");
}
