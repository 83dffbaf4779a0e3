//! CI jobs deploy without a stored token: a provider of the test's own signs who they are.

use atoll_testkit::{Atoll, CliOutput, Options, Platform, require, wait_for};
use atoll_tests::certificates::Ca;
use atoll_tests::shop_manifest;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// An issuer as GitHub's: its keys over HTTPS, and, over HTTP, a token for whoever has the job's secret.
const PROVIDER: &str = r#"
import base64, http.server, json, ssl, subprocess, sys, threading, time, urllib.parse
chain, key, signing = sys.argv[1:]
def part(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
def openssl(*arguments, **options):
    return subprocess.run(["openssl", *arguments], check=True, capture_output=True, **options).stdout
modulus = bytes.fromhex(openssl("rsa", "-in", signing, "-noout", "-modulus").decode().strip().split("=")[1])
class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass
    def answer(self, status, body):
        body = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
class Keys(Handler):
    def do_GET(self):
        if self.path == "/.well-known/openid-configuration":
            return self.answer(200, {"issuer": issuer, "jwks_uri": issuer + "/keys"})
        self.answer(200, {"keys": [
            {"kty": "OKP", "crv": "unheard-of", "kid": "new", "x": "AA"},
            {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "one", "n": part(modulus), "e": "AQAB"}]})
class Tokens(Handler):
    def do_GET(self):
        if self.headers["authorization"] != "Bearer of-the-job":
            return self.answer(401, {})
        asked = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
        claims = {"iss": issuer, "aud": asked["audience"], "exp": int(time.time()) + 300, "repository_id": "7", "event_name": "push",
                  "repository": "acme/shop", "ref": "refs/heads/main"} | json.loads(asked.get("with", "{}"))
        text = part(b'{"alg":"RS256","kid":"one"}') + "." + part(json.dumps(claims).encode())
        signature = openssl("dgst", "-sha256", "-sign", signing, input=text.encode())
        self.answer(200, {"value": text + "." + part(signature)})
keys = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Keys)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(chain, key)
keys.socket = context.wrap_socket(keys.socket, server_side=True)
issuer = f"https://localhost:{keys.server_port}"
tokens = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Tokens)
threading.Thread(target=keys.serve_forever, daemon=True).start()
print(json.dumps({"issuer": issuer, "tokens": f"http://127.0.0.1:{tokens.server_port}/token?api=2"}), flush=True)
tokens.serve_forever()
"#;

struct Provider {
    process: Child,
    tokens: String,
}

impl Drop for Provider {
    fn drop(&mut self) {
        let _ended = self.process.kill();
        let _reaped = self.process.wait();
    }
}

#[test]
fn a_ci_job_deploys_what_its_branch_may() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let provider = provider(&platform);
    let shop = platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)]));
    let other = platform.manifest("other", &shop_manifest("other", &[("cdg", 1)]));

    let refused = job(&platform, &provider, &shop, "", &["deploy"]).expect_code(7);
    assert!(refused.stderr.contains("does not trust acme/shop"), "{refused:?}");
    let trust = ["ci", "trust", "test", "acme/shop", "--branch", "main", "--app", "shop"];
    let _added = platform.admin().run(&trust).expect_code(0);
    let _deployed = job(&platform, &provider, &shop, "", &["deploy"]).expect_code(0);
    assert_eq!(platform.answer(&platform.edges()[0], "shop").status, 200);

    for (changed, why) in [
        (r#"{"ref":"refs/heads/dev"}"#, "does not trust acme/shop on dev"),
        (r#"{"ref":"refs/pull/1/merge"}"#, "on a tag or pull request"),
        (r#"{"repository":"evil/shop"}"#, "does not trust evil/shop"),
        (r#"{"repository_id":"8"}"#, "another of the same name"),
        (r#"{"aud":"elsewhere"}"#, "for another audience"),
        (r#"{"exp":1000}"#, "it has expired"),
        (r#"{"iss":"https://localhost:1"}"#, "is not known here"),
    ] {
        let refused = job(&platform, &provider, &shop, changed, &["deploy"]).expect_code(7);
        assert!(refused.stderr.contains(why), "{changed}: {refused:?}");
    }
    the_token_is_for_its_app(&platform, &provider, &other);

    let trusts = platform.admin().run(&["ci", "list", "-o", "json"]).expect_code(0).json();
    assert_eq!((trusts[0]["app"].as_str(), trusts[0]["role"].as_str()), (Some("shop"), Some("deploy")));
    let _removed = platform.admin().run(&["ci", "remove", trusts[0]["id"].as_str().unwrap()]).expect_code(0);
    let _refused = job(&platform, &provider, &shop, "", &["status", "shop"]).expect_code(7);
    let audit =
        platform.admin().run(&["audit", "--app", "shop", "--all", "-o", "json"]).expect_code(0).json();
    let by = |entry: &Value| entry["by"] == "test:acme/shop@main" && entry["method"] == "PUT";
    assert!(audit.as_array().unwrap().iter().any(by), "{audit}");
}

fn the_token_is_for_its_app(platform: &Platform, provider: &Provider, other: &Path) {
    let run = |words: &[&str]| job(platform, provider, other, "", words);
    for words in [&["deploy"][..], &["apps"], &["secrets"], &["logs", "other"], &["tokens", "api", "list"]] {
        let refused = run(words).expect_code(7);
        assert!(
            refused.stderr.contains("only for shop") || refused.stderr.contains("needs the role"),
            "{refused:?}"
        );
    }
    for words in [&["status", "shop"][..], &["instances", "shop"], &["logs", "shop"], &["restart", "shop"]] {
        let _done = run(words).expect_code(0);
    }
    let who = run(&["whoami", "-o", "json"]).expect_code(0).json();
    assert_eq!(who["apps"], serde_json::json!(["shop"]));
}

/// Runs a command as in a CI job. `changed`: claims that differ.
fn job(platform: &Platform, provider: &Provider, folder: &Path, changed: &str, words: &[&str]) -> CliOutput {
    let atoll: Atoll = platform.anonymous();
    let encode = |text: &str| text.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>();
    let with = if changed.is_empty() { String::new() } else { format!("&with={}", encode(changed)) };
    let mut command = atoll.command();
    command.args(words).current_dir(folder).stdin(Stdio::null());
    command.env("ATOLL_API", platform.dev_json()["api"].as_str().unwrap()).env_remove("ATOLL_TOKEN");
    command.env("ACTIONS_ID_TOKEN_REQUEST_URL", format!("{}{with}", provider.tokens));
    command.env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "of-the-job").env("ATOLL_ORG", "globex");
    command.output().unwrap().into()
}

/// Starts the provider, and has control accept it.
fn provider(platform: &Platform) -> Provider {
    let ca = Ca::new(platform.scratch("provider"));
    let made = ca.make("issuer", &["localhost"], "rsa:2048", "30");
    let said = ca.folder.join("said");
    let mut command = Command::new("python3");
    command.args(["-c", PROVIDER]).arg(&made.chain).arg(&made.key).arg(ca.folder.join("root.key"));
    let process = command.stdout(fs::File::create(&said).unwrap()).spawn().unwrap();
    let about: Value = wait_for("the provider listens", SOON, || {
        serde_json::from_str(&fs::read_to_string(&said).unwrap()).ok()
    });
    let config = platform.data().join("nodes/cdg1-control.toml");
    let text = fs::read_to_string(&config).unwrap();
    let issuer = format!(
        "\n[[control.ci_issuers]]\nname = \"test\"\nkind = \"github\"\nurl = {}\nca = {:?}\n",
        about["issuer"],
        ca.root()
    );
    fs::write(&config, text + &issuer).unwrap();
    platform.restart("cdg1-control", Signal::TERM);
    Provider { process, tokens: about["tokens"].as_str().unwrap().to_owned() }
}
