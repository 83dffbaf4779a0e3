//! Volumes: data outlives instances, deploys and the app, until somebody removes it.

use atoll_testkit::{Edge, Options, Platform, require, wait_until};
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Adds a line to a file in its volume with each request, and returns how many there are.
const APP: &str = r#"
import os
from http.server import BaseHTTPRequestHandler, HTTPServer

path = os.path.join(os.environ["VOLUME_DATA"], "visits")
class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_GET(self):
        with open(path, "a") as file: file.write("visit\n")
        text = b"%d" % len(open(path).readlines())
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(text)

HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

const MANIFEST: &str = r#"manifest = 1
app = "diary"

[regions]
cdg = { min = 1 }

[service.web]
run = ["$PYTHON", "app.py"]
public = true
drain = "1s"
min_healthy_time = "1s"
env = { PAGE = "1" }

[[service.web.volume]]
name = "data"
"#;

/// Deploys the app `diary`. Returns its manifest and its folder.
pub(crate) fn deploy_diary(platform: &Platform) -> (String, PathBuf) {
    let python = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().unwrap();
    let python = String::from_utf8(python.stdout).unwrap();
    let manifest = MANIFEST.replace("$PYTHON", python.trim());
    let folder = platform.manifest("diary", &manifest);
    fs::write(folder.join("app.py"), APP).unwrap();
    platform.deploy(&folder);
    (manifest, folder)
}

#[test]
fn data_outlives_instances_deploys_and_the_app() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (manifest, folder) = deploy_diary(&platform);
    let edge = platform.edges().remove(0);
    let write = |text: &str| drop(platform.manifest("diary", text));
    let run = |arguments: &[&str], code: i32| platform.atoll().run(arguments).expect_code(code).stderr;
    assert_eq!([visit(&platform, &edge), visit(&platform, &edge)], ["1", "2"]);

    // Out and back, as the manual says.
    let exec = |script: &str, input: &[u8]| {
        let mut command = platform.atoll().command();
        command.args(["exec", "diary/web", "--", "sh", "-c", script]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    let copy = exec("tar -c -C \"$VOLUME_DATA\" .", b"");
    assert_eq!(visit(&platform, &edge), "3");
    exec("tar -x -C \"$VOLUME_DATA\"", &copy);

    write(&manifest.replace("PAGE = \"1\"", "PAGE = \"2\""));
    platform.deploy(&folder);
    assert_eq!(visit(&platform, &edge), "3", "a new revision has the data of the one before");
    // One that does not start gives way to the one before, with its data.
    write(&manifest.replace("app.py", "absent.py"));
    run(&["deploy", "-f", folder.join("atoll.toml").to_str().unwrap()], 3);
    wait_until("the previous revision is back", PATIENCE, || {
        platform.curl(&edge, "diary", "/").run().status == 200
    });

    let volumes = || platform.api("/v1/volumes").as_array().unwrap().clone();
    let id = volumes()[0]["id"].as_str().unwrap().to_owned();
    let refused = run(&["volumes", "remove", &id], 1);
    assert!(refused.contains("uses them"), "{refused:?}");
    run(&["delete", "diary", "--yes"], 0);
    assert_eq!((volumes().len(), &volumes()[0]["instance"]), (1, &serde_json::Value::Null));
    write(&manifest);
    platform.deploy(&folder);
    assert_eq!(visit(&platform, &edge), "5", "the app is back, and its data was never away");

    run(&["delete", "diary", "--yes"], 0);
    wait_until("nobody uses the volume", PATIENCE, || volumes()[0]["instance"].is_null());
    run(&["volumes", "remove", &id[..16]], 0);
    wait_until("the data is gone", PATIENCE, || volumes().is_empty());
    platform.deploy(&folder);
    assert_eq!(visit(&platform, &edge), "1");
}

/// Adds a line to the diary. Returns how many it has.
pub(crate) fn visit(platform: &Platform, edge: &Edge) -> String {
    let answer = platform.curl(edge, "diary", "/").run();
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.text()
}
