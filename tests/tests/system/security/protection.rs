//! What edges keep away from apps, at two edges and with clients that nobody here wrote. Clients differ by their
//! addresses on the loopback network. Rate limits are in `rate_limits`.

mod addresses;
mod auth;
mod content;
mod quotas;

use atoll_testkit::{CliOutput, Curl, CurlAnswer, Options, Platform, require, wait_until};
use atoll_tests::{client_script, node_with_packages, program_manifest};
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

pub(crate) const SOON: Duration = Duration::from_secs(60);

/// The app `shop`, which answers with what it was asked.
pub(crate) struct Shop(pub(crate) Platform);

impl Shop {
    pub(crate) fn manifest(&self, more: &str) -> PathBuf {
        let script = client_script("node/protected.js");
        let run = ["node", script.to_str().unwrap()];
        self.0.manifest(
            "shop",
            &(program_manifest("shop", "cdg", &run) + &more.replace("$RUN", &format!("{run:?}"))),
        )
    }

    pub(crate) fn deploy(&self, more: &str) {
        self.0.deploy(&self.manifest(more));
    }

    /// Runs a command in the app's folder, and returns all that it has printed.
    #[track_caller]
    pub(crate) fn atoll(&self, line: &str, code: i32) -> String {
        let done = self.0.atoll().run_in(&self.0.scratch("shop"), &line.split(' ').collect::<Vec<_>>());
        let CliOutput { stdout, stderr, .. } = done.expect_code(code);
        stdout + &stderr
    }

    #[track_caller]
    pub(crate) fn says(&self, line: &str, code: i32, expected: &str) {
        let said = self.atoll(line, code);
        assert!(said.contains(expected), "atoll {line}:\n{said}");
    }

    pub(crate) fn curl(&self, edge: usize, path: &str, arguments: &[&str]) -> Curl {
        self.0
            .curl(&self.0.edges()[edge], "shop", path)
            .arguments(["--path-as-is"])
            .arguments(arguments.iter().copied())
    }

    /// Asks the first edge.
    pub(crate) fn ask(&self, path: &str, arguments: &[&str]) -> CurlAnswer {
        self.curl(0, path, arguments).run()
    }

    /// Checks that every edge answers like this; see [`outcome`].
    #[track_caller]
    pub(crate) fn expect(&self, path: &str, arguments: &[&str], expected: &str) {
        for edge in 0..self.0.edges().len() {
            let found = outcome(&self.curl(edge, path, arguments).run());
            assert_eq!(
                found,
                expected,
                "{path} {:.300}\n{}",
                arguments.join(" "),
                self.atoll("protection", 0)
            );
        }
    }

    /// Waits until every edge does.
    #[track_caller]
    pub(crate) fn expect_soon(&self, path: &str, arguments: &[&str], expected: &str) {
        for edge in 0..self.0.edges().len() {
            let what = format!("{path} {arguments:?} gets {expected}");
            wait_until(&what, SOON, || outcome(&self.curl(edge, path, arguments).run()) == expected);
        }
    }

    /// Changes a setting of every edge.
    fn configure(&self, key: &str, value: &str) {
        for edge in self.0.edges() {
            self.0.set(&edge.name, "edge", key, value);
            self.0.restart(&edge.name, rustix::process::Signal::KILL);
        }
    }

    pub(crate) fn origin(&self) -> String {
        format!("https://shop.localhost:{}", self.0.edges()[0].https.port())
    }

    /// Has h2load ask an edge.
    pub(crate) fn h2load(&self, edge: usize, path: &str, arguments: &str) -> Command {
        let mut command = Command::new("h2load");
        command
            .args(arguments.split(' '))
            .arg(format!("--connect-to={}", self.0.edges()[edge].https))
            .arg(self.origin() + path);
        command.stdout(std::process::Stdio::piped());
        command
    }

    /// Visits the first edge with Chromium; `None` if that is not installed.
    fn visit(&self, what: &str) -> Option<Value> {
        if !require::all(&["chromium"]) {
            return None;
        }
        let done = node("visitor.js")?.args([what, &self.origin()]).output().unwrap();
        assert!(
            done.status.success(),
            "{}\n{}",
            String::from_utf8_lossy(&done.stderr),
            self.atoll("protection", 0)
        );
        Some(serde_json::from_slice(&done.stdout).unwrap())
    }

    /// The first edge's access log, once it has this text.
    fn logged(&self, text: &str) -> String {
        let read = || std::fs::read_to_string(self.0.data().join("logs/cdg1-access.log")).unwrap();
        wait_until(&format!("the access log has {text}"), SOON, || read().contains(text));
        read()
    }
}

/// The reason code of a refusal, or else the status.
pub(crate) fn outcome(answer: &CurlAnswer) -> String {
    let said = answer.header("proxy-status").unwrap_or_default();
    let reason = atoll_model::Reason::ALL
        .iter()
        .find(|reason| reason.status() == answer.status && said.contains(reason.code()));
    reason.map_or_else(|| answer.status.to_string(), ToString::to_string)
}

fn node(script: &str) -> Option<Command> {
    let mut command = Command::new("node");
    command.arg(client_script(&format!("node/{script}"))).env("NODE_PATH", node_with_packages()?);
    Some(command)
}

/// A process that ends with the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_limit_counts_no_preflight_that_the_edge_answers() {
    require!("basics");
    let shop = Shop(Platform::start(Options::regions(&["cdg", "was"])));
    shop.deploy(
        "[[host]]\n[[host.limit]]\nmatch = { methods = [\"OPTIONS\", \"PUT\"] }\nrate = \"2/1h\"\n\
         [[host.route]]\nmatch = { path = \"/api\" }\nrespond = 200\ncors = [\"https://app.example.com\"]\n",
    );
    let origin = "origin: https://app.example.com";
    let preflight = ["-X", "OPTIONS", "-H", origin, "-H", "access-control-request-method: PUT"];
    for expected in [200, 200, 429] {
        assert_eq!(shop.ask("/api", &preflight).status, 204);
        assert_eq!(shop.ask("/api", &["-X", "PUT", "-H", origin]).status, expected);
    }
    assert_eq!(shop.ask("/other", &preflight).status, 429, "this one would reach an instance");
}
