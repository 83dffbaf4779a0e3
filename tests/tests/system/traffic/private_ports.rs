//! Visitors never fall back to an instance whose revision keeps the port private.

use atoll_testkit::{Options, Platform, require, wait_until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Answers with its version at both ports. A request for `/admin/close` closes them, and leaves the program running.
const SERVICE: &str = r#"
[service.web]
run = ["python3", "-c", """import http.server, threading, time
closes = threading.Event()
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200); self.end_headers(); self.wfile.write(b'VERSION')
        if self.path == '/admin/close': closes.set()
servers = [http.server.HTTPServer(('', port), Handler) for port in (8000, 9000)]
for server in servers: threading.Thread(target=server.serve_forever).start()
closes.wait()
for server in servers: server.shutdown(); server.server_close()
time.sleep(600)"""]
files = []
public = true
port = 8000
ports.admin = { port = 9000, protocol = "http" }
labels.v = "VERSION"
min_healthy_time = "0s"
"#;

const ADMIN_ROUTE: &str = r#"
[[host]]
[[host.route]]
match = { path = "/admin/**" }
to = "web"
port = "admin"
"#;

fn deploy(platform: &Platform, version: &str, rest: &str) {
    let service = SERVICE.replace("VERSION", version);
    let text = format!("manifest = 2\napp = \"shop\"\nregions.cdg.min = 1\n{service}{rest}");
    platform.deploy(&platform.manifest("shop", &text));
}

#[test]
fn a_revision_that_a_route_keeps_serves_only_its_public_ports() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let get = |path| platform.curl(&platform.edges()[0], "shop", path).run();
    let keeps_first = "[[host.route]]\nmatch = { path = \"/old\" }\nto = \"web\"\nselect = \"v = 1\"\n";
    deploy(&platform, "1", "");
    deploy(&platform, "2", &format!("{ADMIN_ROUTE}{keeps_first}"));
    assert_eq!([get("/old").text(), get("/admin/close").text()], ["1", "2"]);

    wait_until("the first revision refuses a visitor", SOON, || {
        let answer = get("/admin/users");
        assert_ne!(answer.text(), "1");
        answer.status == 503
            && answer.header("proxy-status").is_some_and(|status| status.contains("port-private"))
    });
    assert_eq!(get("/old").text(), "1");
}
