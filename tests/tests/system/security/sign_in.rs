//! People sign in: with an invitation, and with Chromium at npm's `oidc-provider`.

mod public_name;

use atoll_testkit::{Atoll, CliOutput, Curl, Options, Platform, require, wait_for, wait_until};
use atoll_tests::certificates::Ca;
use atoll_tests::{client_script, node_with_packages, shop_manifest};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const CONTROL: &str = "cdg1-control";
const SHORT_TOKENS: &str = "\n[control.sessions]\ntoken_ms = 3000\n";

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

struct Provider {
    _process: KillOnDrop,
    packages: PathBuf,
    state: PathBuf,
    /// The sections for control's configuration.
    config: String,
}

impl Provider {
    fn start(platform: &Platform, packages: PathBuf, callbacks: &[&str]) -> Self {
        let ca = Ca::new(platform.scratch("provider"));
        let made = ca.make("provider", &["localhost"], "ec -pkeyopt ec_paramgen_curve:P-256", "1");
        let (state, secret) = (ca.folder.join("state.json"), ca.folder.join("secret"));
        fs::write(&secret, "a secret+/:%\n").unwrap();
        let mut node = script(&packages, "provider.js");
        node.args([&made.chain, &made.key, &state])
            .args(callbacks)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = KillOnDrop(node.stderr(Stdio::null()).spawn().unwrap());
        let issuer = BufReader::new(process.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let config = format!(
            r#"
            [control.oidc]
            prompt_consent = true
            device_client_id = 'atoll-device'
            issuer = "{issuer}"
            client_id = "atoll"
            client_secret_file = {secret:?}
            ca = {:?}
            redirect_port = 0
            roles = [
                {{ group = "ops", role = "operator" }},
                {{ group = "dev", org = "acme", role = "deploy" }},
                {{ group = "audit", org = "acme", role = "read" }},
            ]
            "#,
            ca.root()
        );
        Self { _process: process, packages, state, config }
    }

    fn set(&self, state: &Value) {
        let next = self.state.with_extension("next");
        fs::write(&next, state.to_string()).unwrap();
        fs::rename(next, &self.state).unwrap();
    }

    /// Runs `atoll login`, and signs in at the page that it names.
    fn login(&self, atoll: &Atoll, arguments: &[&str], name: &str) -> CliOutput {
        let said = self.state.with_extension("said");
        let mut login = atoll.command();
        login.arg("login").args(arguments).env_remove("BROWSER").env_remove("DISPLAY");
        let mut login = KillOnDrop(login.stderr(fs::File::create(&said).unwrap()).spawn().unwrap());
        let url = wait_for("the page's address", SOON, || {
            let text = fs::read_to_string(&said).unwrap();
            assert!(!text.contains("error"), "{text}");
            Some(text.strip_prefix("open ")?.split_once('\n')?.0.to_owned())
        });
        let page = CliOutput::from(script(&self.packages, "person.js").args([&url, name]).output().unwrap());
        let stdout = page.expect_code(0).stdout;
        let code = wait_for("the command ends", SOON, || login.0.try_wait().unwrap()).code().unwrap();
        CliOutput { code, stdout, stderr: fs::read_to_string(&said).unwrap() }
    }
}

fn script(packages: &Path, name: &str) -> Command {
    let mut node = Command::new("node");
    node.arg(client_script(&format!("node/team/{name}"))).env("NODE_PATH", packages);
    node
}

fn configure(platform: &Platform, sections: &str) {
    let config = platform.data().join(format!("nodes/{CONTROL}.toml"));
    fs::write(&config, fs::read_to_string(&config).unwrap() + sections).unwrap();
    platform.restart(CONTROL, Signal::TERM);
}

/// A person's machine, and the file of their session there.
fn laptop(platform: &Platform, name: &str) -> (Atoll, PathBuf) {
    let home = platform.scratch(name);
    (Atoll::new(&home), home.join("config/atoll/sessions/127.0.0.1.json"))
}

fn stored(session: &Path) -> Value {
    serde_json::from_slice(&fs::read(session).unwrap()).unwrap()
}

fn status_with(platform: &Platform, token: &Value) -> u16 {
    let url = format!("{}/v1/whoami", platform.dev_json()["api"].as_str().unwrap());
    Curl::new(url).header(&format!("authorization: Bearer {}", token.as_str().unwrap())).run().status
}

fn wait_until_expired(platform: &Platform, session: &Path) {
    let token = stored(session)["access_token"].clone();
    wait_until("the token expires", SOON, || status_with(platform, &token) == 401);
}

/// Commands that all find the token expired.
fn many_at_once(platform: &Platform, atoll: &Atoll, session: &Path) {
    wait_until_expired(platform, session);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| atoll.run(&["whoami"]).expect_code(0));
        }
    });
}

#[test]
fn an_invited_person_works_until_they_are_removed() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]).as_operator());
    // A stream ends if a refresh is late by a third of this.
    configure(&platform, "\n[control.sessions]\ntoken_ms = 6000\n");
    let (operator, (ann, session)) = (platform.atoll(), laptop(&platform, "ann"));
    let invite = |role| operator.run(&["invite", "ann@example.com", "--role", role]).expect_code(0).stdout;
    let api = platform.dev_json()["api"].as_str().unwrap().to_owned();
    assert!(ann.run(&["login", &api]).expect_code(1).stderr.contains("atoll invite"));
    let link = invite("deploy");
    assert!(ann.run(&["login", &link[..link.len() - 9]]).expect_code(2).stderr.contains("incomplete"));
    assert_eq!(ann.run(&["login", &link, "-o", "json"]).expect_code(0).json()["role"], "deploy");
    assert!(laptop(&platform, "eve").0.run(&["login", &link]).expect_code(7).stderr.contains("used already"));

    // A deploy takes longer than a token lasts.
    let shop = platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)]));
    let _deployed = ann.run_in(&shop, &["deploy"]).expect_code(0);
    let audit = operator.run(&["audit", "--app", "shop", "-o", "json"]).expect_code(0).json();
    assert!(audit[0]["by"] == "ann@example.com" && audit[0]["member"].is_string(), "{audit}");
    many_at_once(&platform, &ann, &session);
    let password = ann.run_with(&["credential", "get"], b"").expect_code(0).stdout;
    assert_eq!(status_with(&platform, &json!(password.trim().rsplit('=').next())), 200);

    let mut shell = KillOnDrop(ann.start(&shop, &["exec", "shop/web", "--", "sleep", "600"]));
    for _ in 0..2 {
        wait_until_expired(&platform, &session);
    }
    assert!(shell.0.try_wait().unwrap().is_none(), "a stream outlives the token that has opened it");
    assert_eq!(operator.run(&["members", "-o", "json"]).expect_code(0).json()[0]["sessions"], 1);
    let _removed = operator.run(&["members", "remove", "ann@example.com"]).expect_code(0);
    assert!(ann.run(&["apps"]).expect_code(7).stderr.contains("atoll login"));
    wait_until("the stream ends", SOON, || shell.0.try_wait().unwrap().is_some());
    assert_eq!(shell.0.wait().unwrap().code(), Some(7));

    let _again = ann.run(&["login", &invite("read")]).expect_code(0);
    let copy = fs::read(&session).unwrap();
    let _out = ann.run(&["logout"]).expect_code(0);
    assert!(!session.exists());
    fs::write(&session, copy).unwrap();
    assert!(ann.run(&["whoami"]).expect_code(7).stderr.contains("the session has ended"));
}

#[test]
fn the_provider_decides_who_has_which_role() {
    require!("basics", "chromium", "node-clients");
    let Some(packages) = node_with_packages() else { return };
    let platform = Platform::start(Options::regions(&["cdg"]).as_operator());
    let provider = Provider::start(&platform, packages, &[]);
    provider.set(&json!({ "groups": { "ann": ["dev", "ops"], "bob": ["dev"], "eve": ["sales"] } }));
    configure(&platform, &format!("{SHORT_TOKENS}{}", provider.config));
    let (operator, api) = (platform.atoll(), platform.dev_json()["api"].as_str().unwrap().to_owned());
    let _created = operator.run(&["orgs", "create", "acme"]).expect_code(0);
    let ((ann, ann_session), (bob, bob_session)) = (laptop(&platform, "ann"), laptop(&platform, "bob"));

    let refused = provider.login(&ann, &[&api], "eve").expect_code(7);
    assert!(
        refused.stderr.contains("groups: sales") && refused.stdout.contains("not signed in"),
        "{refused:?}"
    );
    let said = provider.login(&ann, &[&api], "ann").expect_code(0).stderr;
    assert!(
        said.contains("as ann, operator in default") && said.contains("also have a role in acme"),
        "{said}"
    );
    assert!(
        provider.login(&bob, &[&api, "--device"], "bob").expect_code(0).stderr.contains("deploy in acme")
    );
    // The provider ends a grant whose refresh token it sees twice.
    many_at_once(&platform, &bob, &bob_session);
    platform.restart(CONTROL, Signal::KILL);
    many_at_once(&platform, &bob, &bob_session);

    provider.set(&json!({ "down": true }));
    wait_until_expired(&platform, &bob_session);
    assert!(bob.run(&["whoami"]).expect_code(6).stderr.contains("can't ask the OpenID provider"));
    provider.set(&json!({ "groups": { "bob": ["audit"] } }));
    assert_eq!(bob.run(&["whoami", "-o", "json"]).expect_code(0).json()["role"], "read");
    wait_until_expired(&platform, &ann_session);
    assert!(ann.run(&["whoami"]).expect_code(7).stderr.contains("the provider has ended it"));

    let _removed = operator.run(&["members", "remove", "bob", "--org", "acme"]).expect_code(0);
    let _ended = bob.run(&["whoami"]).expect_code(7);
    assert!(provider.login(&bob, &[], "bob").expect_code(7).stderr.contains("was removed from `acme`"));
    let _unblocked = operator.run(&["members", "unblock", "bob", "--org", "acme"]).expect_code(0);
    let _again = provider.login(&bob, &[], "bob").expect_code(0);
    provider.set(&json!({ "groups": { "bob": [] } }));
    wait_until_expired(&platform, &bob_session);
    assert!(bob.run(&["whoami"]).expect_code(7).stderr.contains("no longer gives you a role"));
    assert_eq!(platform.api("/v1/members?org=acme"), json!([]));
}
