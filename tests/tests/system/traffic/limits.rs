//! The limits that an app sets for its requests, held against programs and clients that reach them.

use atoll_testkit::{Curl, CurlAnswer, Edge, Options, Platform, require, wait_for, wait_until};
use std::fs;
use std::process::Command;
use std::thread;
use std::time::Duration;

/// Answers late, slowly or not at all, as the path says. `/busy` reports how many requests it has had at a time.
const APP: &str = r#"
import os, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

lock, busy, most = threading.Lock(), 0, 0

class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_): pass
    def head(self, **fields):
        self.send_response(200)
        for name, value in {"Cache-Control": "no-store", **fields}.items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
    def whole(self, text):
        self.head(Content_Length=len(text))
        self.wfile.write(text)
    def chunk(self, text):
        self.wfile.write(b"%x\r\n%s\r\n" % (len(text), text))
    def do_POST(self):
        size = 0
        if "Content-Length" in self.headers:
            size = len(self.rfile.read(int(self.headers["Content-Length"])))
        else:
            while length := int(self.rfile.readline(), 16):
                size += len(self.rfile.read(length + 2)) - 2
            self.rfile.readline()
        self.whole(b"read %d" % size)
    def do_GET(self):
        global busy, most
        self.path = "/" + self.path.split("/")[1]
        if self.path == "/late":
            time.sleep(30)
        elif self.path == "/work":
            with lock:
                busy += 1
                most = max(most, busy)
            time.sleep(0.4)
            with lock: busy -= 1
            self.whole(b"done")
        elif self.path == "/most":
            self.whole(b"%d" % most)
        elif self.path == "/drip":
            self.head(Transfer_Encoding="chunked")
            for _ in range(100):
                self.chunk(b"drop")
                time.sleep(0.1)
        elif self.path == "/silent":
            self.head(Transfer_Encoding="chunked")
            self.chunk(b"first")
            time.sleep(30)
        elif self.path == "/events":
            self.head(Transfer_Encoding="chunked", Content_Type="text/event-stream")
            self.chunk(b"data: first\n\n")
            time.sleep(2.5)
            self.chunk(b"data: last\n\n")
            self.chunk(b"")
        else:
            self.whole(b"ok")

class Server(ThreadingHTTPServer):
    request_queue_size = 64
    daemon_threads = True

Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

const MANIFEST: &str = r#"manifest = 1
app = "limits"

[regions]
cdg = { min = 1 }

[service.web]
run = ["$PYTHON", "app.py"]
public = true
timeout = { headers = "600ms", idle = "1s" }
limits = { request_body = "64KiB" }

[service.short]
run = ["$PYTHON", "app.py"]
public = true
timeout = { total = "700ms" }

[service.narrow]
run = ["$PYTHON", "app.py"]
public = true
concurrency = { hard = 2, queue = { max = 2, wait = "10s" } }

[service.wide]
run = ["$PYTHON", "app.py"]
public = true
regions = { was = { min = 1 } }
concurrency = { soft = 1 }
timeout = { event_ping = "1s" }
"#;

#[test]
fn an_app_limits_its_requests() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let python = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().unwrap();
    let python = String::from_utf8(python.stdout).unwrap();
    let folder = platform.manifest("limits", &MANIFEST.replace("$PYTHON", python.trim()));
    fs::write(folder.join("app.py"), APP).unwrap();
    platform.deploy(&folder);
    let edge = platform.edges().into_iter().find(|edge| edge.name.starts_with("cdg")).unwrap();
    let limited = Limited { edge, platform: &platform };
    limited.times();
    limited.sizes();
    limited.events_stay_alive();
    limited.instances_get_what_they_can_carry();
    limited.the_excess_goes_to_another_region();
    limited.new_limits_replace_no_instance(&folder);
}

struct Limited<'a> {
    edge: Edge,
    platform: &'a Platform,
}

impl Limited<'_> {
    fn curl(&self, service: &str, path: &str) -> Curl {
        let label = if service == "web" { "limits".to_owned() } else { format!("{service}--limits") };
        self.platform.curl(&self.edge, &label, path)
    }

    fn expect(answer: &CurlAnswer, status: u16, reason: &str) {
        assert_eq!(answer.status, status, "{answer:?}");
        let said = answer.header("proxy-status").unwrap_or_default();
        assert!(said.ends_with(&format!("details=\"{reason}\"")), "{said}");
    }

    fn times(&self) {
        Self::expect(&self.curl("web", "/late").run(), 504, "instance-timeout");
        Self::expect(&self.curl("short", "/late").http1().run(), 504, "deadline-exceeded");
        // Both have begun: the client must see that the rest is missing.
        for (service, path, begun, reason) in
            [("short", "/drip", "drop", "deadline-exceeded"), ("web", "/silent", "first", "idle-timeout")]
        {
            for version in ["--http1.1", "--http2"] {
                let path = format!("{path}/{version}");
                let answer = self.curl(service, &path).arguments([version]).run();
                assert!(answer.text().starts_with(begun) && answer.exit != 0, "{path}: {}", answer.exit);
                let file = self.platform.data().join("logs/cdg1-access.log");
                let line = wait_for("the access log has it", Duration::from_secs(10), || {
                    let log = fs::read_to_string(&file).ok()?;
                    log.lines().find(|line| line.contains(&path)).map(str::to_owned)
                });
                assert!(line.contains(&format!("\"{reason}\"")), "{line}");
            }
        }
        assert_eq!(self.curl("web", "/").run().text(), "ok");
    }

    fn sizes(&self) {
        let (fits, large) = (self.platform.scratch("fits"), self.platform.scratch("large"));
        let (fits, large) = (fits.join("body"), large.join("body"));
        fs::write(&fits, vec![b'a'; 64 * 1024]).unwrap();
        fs::write(&large, vec![b'a'; 3 * 1024 * 1024]).unwrap();
        for chunked in [&[][..], &["-H", "Transfer-Encoding: chunked"]] {
            let post =
                |file| self.curl("web", "/").http1().post_file(file).arguments(chunked.iter().copied());
            assert_eq!(post(&fits).run().text(), "read 65536");
            Self::expect(&post(&large).run(), 413, "body-too-large");
        }
        Self::expect(&self.curl("web", "/").http2().post_file(&large).run(), 413, "body-too-large");
        assert_eq!(self.curl("narrow", "/").post_file(&large).run().text(), "read 3145728");
    }

    fn events_stay_alive(&self) {
        let events = self.curl("wide", "/events").run();
        let text = events.text();
        assert!(text.starts_with("data: first\n\n:\n") && text.ends_with("data: last\n\n"), "{text}");
    }

    /// Runs `count` requests at the same time. Their paths differ, so that the cache does not send one for all.
    fn at_once(&self, service: &str, count: usize) -> Vec<CurlAnswer> {
        thread::scope(|scope| {
            let running: Vec<_> = (0..count)
                .map(|n| scope.spawn(move || self.curl(service, &format!("/work/{n}")).run()))
                .collect();
            running.into_iter().map(|answer| answer.join().unwrap()).collect()
        })
    }

    fn instances_get_what_they_can_carry(&self) {
        let answers = self.at_once("narrow", 4);
        assert!(answers.iter().all(|answer| answer.text() == "done"), "two work and two wait");
        let answers = self.at_once("narrow", 12);
        let refused: Vec<_> = answers.iter().filter(|answer| answer.status != 200).collect();
        assert!(!refused.is_empty() && refused.len() <= 8, "{}", refused.len());
        for answer in refused {
            Self::expect(answer, 503, "instance-full");
            assert_eq!(answer.header("retry-after"), Some("1"));
        }
        assert_eq!(self.curl("narrow", "/most").run().text(), "2");
    }

    fn the_excess_goes_to_another_region(&self) {
        let region = |answer: &CurlAnswer| answer.header("atoll-region").unwrap_or_default().to_owned();
        assert_eq!(region(&self.curl("wide", "/").run()), "cdg");
        let mut regions: Vec<_> = self.at_once("wide", 2).iter().map(region).collect();
        regions.sort_unstable();
        assert_eq!(regions, ["cdg", "was"]);
        // Above the soft limit of both, nothing is refused.
        assert!(self.at_once("wide", 6).iter().all(|answer| answer.text() == "done"));
        // They come back little by little, so that regions don't swing.
        wait_until("requests come back", Duration::from_secs(30), || {
            region(&self.curl("wide", "/").run()) == "cdg"
        });
    }

    fn new_limits_replace_no_instance(&self, folder: &std::path::Path) {
        let before = self.platform.instance_ids("limits");
        let manifest = fs::read_to_string(folder.join("atoll.toml")).unwrap();
        fs::write(folder.join("atoll.toml"), manifest.replace("\"64KiB\"", "\"1KiB\"")).unwrap();
        self.platform.deploy(folder);
        let body = self.platform.scratch("fits").join("body");
        wait_until("the new limit holds", Duration::from_secs(10), || {
            self.curl("web", "/").post_file(&body).run().status == 413
        });
        assert_eq!(self.platform.instance_ids("limits"), before);
    }
}
