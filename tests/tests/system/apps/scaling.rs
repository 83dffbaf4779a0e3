//! Services that sleep without requests and grow with their load, with requests coming all the time.

use atoll_testkit::{Edge, Load, Options, Platform, require, wait_for, wait_until};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

/// Answers after the time that the path names, in seconds.
const APP: &str = r#"
import os, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_): pass
    def do_GET(self):
        time.sleep(float(self.path.split("?")[0].strip("/") or 0))
        text = b"%d" % os.getpid()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(text)

class Server(ThreadingHTTPServer):
    request_queue_size = 256
    daemon_threads = True

Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

const MANIFEST: &str = r#"manifest = 1
app = "naps"

[regions]
cdg = { min = 0, max = 4 }

[service.web]
run = ["$PYTHON", "app.py"]
public = true
min_healthy_time = "1s"
concurrency = { soft = 5 }
sleep = { after = "2s" }

[service.worker]
run = ["sleep", "100000"]
port = false
min_healthy_time = "1s"
regions = { cdg = { min = 1, max = 3 } }
scale = { queue = { length = ["cat", "$QUEUE"], each = 10 } }
"#;

#[test]
fn services_sleep_and_grow_by_themselves() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let python = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().unwrap();
    let python = String::from_utf8(python.stdout).unwrap();
    let queue = platform.scratch("queue").join("length");
    fs::write(&queue, "3\n").unwrap();
    let text = MANIFEST.replace("$PYTHON", python.trim()).replace("$QUEUE", queue.to_str().unwrap());
    let folder = platform.manifest("naps", &text);
    fs::write(folder.join("app.py"), APP).unwrap();
    platform.deploy(&folder);
    let edge = platform.edges().remove(0);
    let app = Napping { platform: &platform, edge, queue };
    app.sleeps_and_wakes();
    app.a_burst_wakes_it();
    app.sleeps_on_while_the_host_restarts();
    app.follows_its_queue();
}

struct Napping<'p> {
    platform: &'p Platform,
    edge: Edge,
    queue: PathBuf,
}

impl Napping<'_> {
    fn instances(&self, service: &str) -> Vec<Value> {
        let mut all = self.platform.instances("naps");
        all.retain(|instance| instance["service"] == service && instance["draining"] == false);
        all
    }

    fn wait_for_sleep(&self) {
        wait_until("every instance sleeps", PATIENCE, || {
            let all = self.instances("web");
            !all.is_empty()
                && all.iter().all(|one| one["state"] == "healthy" && one["asleep"] == true && one["pid"] == 0)
        });
    }

    fn sleeps_and_wakes(&self) {
        self.wait_for_sleep();
        let begun = Instant::now();
        let answer = self.platform.curl(&self.edge, "naps", "/0").run();
        eprintln!("the first request after a sleep took {:?}", begun.elapsed());
        assert_eq!(answer.status, 200, "{answer:?}");
        let all = self.instances("web");
        assert_eq!((all.len(), all[0]["restarts"].as_u64()), (1, Some(0)), "{all:?}");
    }

    /// Forty requests at a time, where an instance carries five: none fails, and more instances start.
    fn a_burst_wakes_it(&self) {
        self.wait_for_sleep();
        // Long enough that control sees them all at once, also on a busy machine.
        let curl = || self.platform.curl(&self.edge, "naps", "/5").run();
        thread::scope(|scope| {
            let all: Vec<_> = (0..40).map(|_| scope.spawn(curl)).collect();
            let failed: Vec<_> = all
                .into_iter()
                .map(|one| one.join().unwrap())
                .filter(|answer| answer.status != 200)
                .collect();
            assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), failed[0]);
        });
        wait_until("all four instances run", PATIENCE, || self.instances("web").len() == 4);
        let load = Load::start(self.platform.load_targets("naps", "/0.05"), 50);
        load.wait_for_more(200);
        load.stop().expect_no_failure("more instances start");
    }

    fn sleeps_on_while_the_host_restarts(&self) {
        self.wait_for_sleep();
        let host = self.platform.node("cdg1", "host");
        let before = self.instances("web").len();
        let status = Command::new("kill").args(["-KILL", &host.pid.to_string()]).status().unwrap();
        assert!(status.success());
        wait_until("the host is back", PATIENCE, || self.platform.node("cdg1", "host").pid != host.pid);
        self.wait_for_sleep();
        assert_eq!(self.instances("web").len(), before);
        assert_eq!(self.platform.curl(&self.edge, "naps", "/0").run().status, 200);
    }

    fn follows_its_queue(&self) {
        assert_eq!(self.instances("worker").len(), 1);
        write(&self.queue, "25\n");
        let workers = || Some(self.instances("worker").len()).filter(|count| *count == 3);
        wait_for("three workers", PATIENCE, workers);
    }
}

/// Replaces a file at once, so that nobody reads half of it.
fn write(path: &Path, text: &str) {
    let new = path.with_extension("new");
    fs::write(&new, text).unwrap();
    fs::rename(new, path).unwrap();
}
