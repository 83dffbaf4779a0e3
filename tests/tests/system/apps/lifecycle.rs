//! Seeded sequences of commands and crashes, with real processes. After each step, what clients see must agree with the
//! reference model, against which control's unit tests run many more sequences in virtual time.

use atoll_testkit::lifecycle::{Manifest, Model, Web};
use atoll_testkit::{Options, Platform, require, wait_until};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);
/// The chance that so many requests miss one of two versions with equal shares is below 1 in 100,000.
const SAMPLES: usize = 18;

/// With a volume, each request is a write.
const APP: &str = r#"
import json, os, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

if os.environ.get("CRASHES"): sys.exit(1)
class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_GET(self):
        said = {"version": int(os.environ["VERSION"]), "key": os.environ.get("KEY")}
        if "VOLUME_DATA" in os.environ:
            with open(os.environ["VOLUME_DATA"] + "/writes", "ab") as file:
                file.write(b".")
                said["writes"] = file.tell()
        text = json.dumps(said).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.send_header("Cache-Control", "max-age=3600" if self.path == "/cached" else "no-store")
        self.end_headers()
        self.wfile.write(text)

ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

#[derive(Debug, Clone, Copy)]
enum Event {
    DeployCode,
    DeployRoutes,
    DeployFailing,
    Canary,
    Abort,
    Promote,
    Rollback,
    RollbackWeb,
    Scale,
    SetSecret,
    /// The node with this role is killed, and starts again.
    Crash(&'static str),
}

/// Every sequence has all of these, in another order. A canary is followed at once by what ends it.
const STEPS: &[&[Event]] = &[
    &[Event::DeployCode],
    &[Event::DeployRoutes],
    &[Event::DeployFailing],
    &[Event::Canary, Event::Abort],
    &[Event::Canary, Event::Promote],
    &[Event::Rollback],
    &[Event::Rollback],
    &[Event::RollbackWeb],
    &[Event::Scale],
    &[Event::SetSecret],
    &[Event::Crash("control")],
    &[Event::Crash("host")],
];

fn text(manifest: Manifest, crashes: bool) -> String {
    let Manifest { web, db, route } = manifest;
    let common =
        "run = [\"python3\", \"app.py\"]\nfiles = [\"app.py\"]\ndrain = \"1s\"\nmin_healthy_time = \"0s\"";
    let canary = "release = { strategy = \"canary\", steps = [\"50% 1h\"], promote = \"manual\" }";
    format!(
        "manifest = 1\napp = \"shop\"\n\
         [service.web]\n{common}\npublic = true\nregions = {{ cdg = {{ min = 1, max = 2 }} }}\n{}\n\
         env = {{ VERSION = \"{}\", KEY = {{ secret = \"KEY\" }}{} }}\n\
         [service.db]\n{common}\nregions = {{ cdg = {{ min = 1 }} }}\nenv = {{ VERSION = \"{db}\" }}\n\
         volume = [{{ name = \"data\" }}]\n\
         [[host]]\n[[host.route]]\nmatch = {{ path = \"/db\" }}\nto = \"db\"\nset_response_headers = {{ x-route = \"{route}\" }}\n",
        if web.is_canary { canary } else { "" },
        web.version,
        if crashes { ", CRASHES = \"1\"" } else { "" },
    )
}

struct Trial {
    platform: Platform,
    model: Model,
    /// The last number that was given to a version, a route or the secret.
    counter: u32,
    secret: u32,
    acknowledged: u64,
}

impl Trial {
    fn start() -> Self {
        let first = Manifest { web: Web { version: 1, is_canary: false }, db: 1, route: 1 };
        let platform = Platform::start(Options::regions(&["cdg"]));
        let mut trial = Self { platform, model: Model::new(first), counter: 1, secret: 0, acknowledged: 0 };
        trial.happen(Event::SetSecret);
        trial.submit(first, false);
        trial
    }

    fn run(&self, arguments: &[&str], succeeds: bool) {
        let output = self.platform.atoll().run(arguments);
        assert_eq!(output.code == 0, succeeds, "{arguments:?}: {output:?}");
    }

    fn submit(&self, new: Manifest, crashes: bool) {
        let folder = self.platform.manifest("shop", &text(new, crashes));
        std::fs::write(folder.join("app.py"), APP).unwrap();
        drop(self.platform.atoll().run_in(&folder, &["deploy"]).expect_code(if crashes { 3 } else { 0 }));
    }

    fn deploy(&mut self, new: Manifest, crashes: bool) {
        self.submit(new, crashes);
        self.model.begin(new);
        if !crashes {
            self.model.deployed(new);
        }
    }

    fn roll_back(&mut self, what: &str, expected: Option<Model>) {
        self.run(&["rollback", what], expected.is_some());
        self.model = expected.unwrap_or_else(|| self.model.clone());
    }

    fn happen(&mut self, event: Event) {
        self.counter += 1;
        let (old, next) = (self.model.manifest(), self.counter);
        let web = |is_canary| Web { version: next, is_canary };
        match event {
            Event::DeployCode => self.deploy(Manifest { web: web(false), db: next, ..old }, false),
            Event::DeployRoutes => self.deploy(Manifest { route: next, ..old }, false),
            Event::DeployFailing => self.deploy(Manifest { web: web(false), db: next, route: next }, true),
            Event::Canary => self.deploy(Manifest { web: web(true), ..old }, false),
            Event::Abort => {
                self.run(&["release", "abort", "shop/web"], true);
                self.model.canary = None;
                self.wait_for_release();
            }
            Event::Promote => {
                self.run(&["release", "promote", "shop/web"], true);
                self.model.promote();
                self.wait_for_release();
            }
            Event::Rollback => self.roll_back("shop", self.model.rolled_back()),
            Event::RollbackWeb => self.roll_back("shop/web", self.model.web_rolled_back()),
            Event::Scale => self.run(&["scale", "shop/web", "cdg=2"], true),
            Event::SetSecret => {
                let arguments = ["secrets", "set", "KEY"];
                drop(self.platform.atoll().run_with(&arguments, next.to_string().as_bytes()).expect_code(0));
                self.secret = next;
            }
            Event::Crash(role) => {
                let nodes = self.platform.nodes();
                let node = nodes.iter().find(|node| node.roles.iter().any(|one| one == role)).unwrap();
                self.platform.restart(&node.name, Signal::KILL);
                wait_until("the app answers", SOON, || {
                    let edge = &self.platform.edges()[0];
                    self.platform.curl(edge, "shop", "/").run().status == 200
                });
            }
        }
    }

    /// `atoll release` returns when control has the order.
    fn wait_for_release(&self) {
        wait_until("one version is left", SOON, || {
            let deploy = &self.platform.api("/v1/status/shop")["deploy"];
            deploy["state"] == "done" && self.versions("/") == [self.model.now.web.version].into()
        });
    }

    fn ask(&self, path: &str) -> (Value, Option<String>) {
        let answer = self.platform.curl(&self.platform.edges()[0], "shop", path).run();
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
        (answer.json(), answer.header("x-route").map(str::to_owned))
    }

    fn versions(&self, path: &str) -> BTreeSet<u32> {
        let samples = if self.model.canary.is_some() { SAMPLES } else { SAMPLES / 3 };
        (0..samples).map(|_| self.ask(path).0["version"].as_u64().unwrap().try_into().unwrap()).collect()
    }

    fn check(&mut self) {
        let model = &self.model;
        let expected: BTreeSet<u32> =
            model.canary.into_iter().chain([model.now.web]).map(|web| web.version).collect();
        assert_eq!(self.versions("/"), expected, "versions of web");
        let is_allowed = |version: &u32| {
            expected.contains(version) || model.lineage.iter().any(|web| web.version == *version)
        };
        let stored = self.versions("/cached");
        assert!(stored.iter().all(is_allowed), "the cache has responses of {stored:?}");
        assert_eq!(self.ask("/").0["key"], self.secret.to_string());
        let (db, route) = self.ask("/db");
        self.acknowledged += 1;
        assert_eq!(route, Some(model.now.route.to_string()), "the route");
        assert_eq!(db["version"], model.now.db, "version of db");
        assert_eq!(db["writes"], self.acknowledged, "the data");
    }
}

fn follow(seed: u64) {
    let mut steps = STEPS.to_vec();
    steps.shuffle(&mut StdRng::seed_from_u64(seed));
    let mut trial = Trial::start();
    trial.check();
    for event in steps.concat() {
        println!("{event:?}");
        trial.happen(event);
        trial.check();
    }
}

#[test]
fn clients_see_what_the_model_says_with_seed_1() {
    require!("basics");
    follow(1);
}

#[test]
fn clients_see_what_the_model_says_with_seed_2() {
    require!("basics");
    follow(2);
}
