//! `concurrency = "auto"`: `docs/guides/traffic/load-balancing.md`. `tests/bench/overload.py` measures it.

use atoll_testkit::{Options, Platform, require, wait_until};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const CLIENTS: u32 = 40;
const STREAMS: usize = 12;

/// Works on one request at a time, and says how many it has. `/events` and uploads stay open without the worker.
const APP: &str = r#"
import os, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

worker, present = threading.Lock(), set()

class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_): pass
    def stay(self):
        time.sleep(0.2)
        if os.environ["ATOLL_REGION"] == "cdg":
            open(os.path.join(os.environ["OPENED"], str(id(self))), "w").close()
        self.rfile.read()
    do_PUT = stay
    def do_GET(self):
        self.send_response(200)
        if self.path == "/events":
            time.sleep(0.2)
            self.end_headers()
            return self.stay()
        present.add(self)
        with worker:
            time.sleep(0.2)
        self.send_header("X-Present", len(present))
        self.send_header("Content-Length", "0")
        present.discard(self)
        self.end_headers()

ThreadingHTTPServer.request_queue_size = 256
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

const MANIFEST: &str = r#"manifest = 1
app = "busy"
[regions]
cdg = { min = 1 }
was = { min = 1 }
[service.web]
run = ["python3", "app.py"]
public = true
concurrency = "auto"
env = { OPENED = "$OPENED" }
"#;

#[test]
fn the_excess_goes_to_another_region_and_then_is_shed() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let opened = platform.scratch("opened");
    let folder = platform.manifest("busy", &MANIFEST.replace("$OPENED", &opened.display().to_string()));
    std::fs::write(folder.join("app.py"), APP).unwrap();
    platform.deploy(&folder);
    let (edge, host) = (&platform.edges()[0], platform.node("cdg1", "host"));
    let ask = || platform.curl(edge, "busy", "/").header("Cache-Control: no-store").run();

    // Streams and paused uploads, many more than the limit, take no room from requests.
    let mut held = Vec::new();
    for count in 1..=STREAMS {
        let mut curl = Command::new("curl");
        curl.args(["-sk", "--noproxy", "*", "--connect-to", &format!("::{}", edge.https)]);
        curl.args(["-H", "Cache-Control: no-store", "https://busy.localhost/events"]);
        curl.args(if count % 2 == 0 { &["-T", "-"][..] } else { &[] }).stdin(Stdio::piped());
        held.push(crate::external::services::Server(curl.spawn().unwrap()));
        wait_until("the nearest region has it", SOON, || opened.read_dir().unwrap().count() == count);
    }
    assert_eq!(ask().header("atoll-region"), Some("cdg"));

    let (is_over, [far, shed, most]) = (AtomicBool::new(false), [(); 3].map(|()| AtomicU32::new(0)));
    let client = || {
        while !is_over.load(Ordering::Relaxed) {
            let answer = ask();
            if answer.status == 200 {
                most.fetch_max(answer.header("x-present").unwrap().parse().unwrap(), Ordering::Relaxed);
                far.fetch_add(u32::from(answer.header("atoll-region") == Some("was")), Ordering::Relaxed);
            } else {
                assert!(answer.header("proxy-status").unwrap().contains("instance-full"), "{answer:?}");
                shed.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        (0..CLIENTS).for_each(|_| drop(scope.spawn(client)));
        let _end = EndOnDrop(&is_over);
        wait_until("both regions serve, and the rest is shed", SOON, || {
            far.load(Ordering::Relaxed) >= 20 && shed.load(Ordering::Relaxed) >= 20
        });
    });
    let most = most.into_inner();
    assert!(most < CLIENTS / 4, "an instance had {most} requests at a time");
    let limit = platform.metric(&host, "atoll_host_concurrency_limit");
    assert!((1.0..f64::from(CLIENTS / 4)).contains(&limit), "{limit}");
    assert!(platform.metric(&host, "atoll_host_concurrency_refused_total") > 0.0);
    wait_until("requests are served again", SOON, || ask().status == 200);
}

/// Stops the clients, also if the test fails.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
