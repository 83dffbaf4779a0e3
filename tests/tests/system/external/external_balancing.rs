//! The endpoints of an external service are balanced like instances: `docs/guides/traffic/external-services.md`.

use atoll_testkit::{CurlAnswer, Options, Platform, require, wait_until};
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// A server that answers with its port. It never answers `/held`.
#[derive(Default)]
struct Server {
    port: u16,
    status: AtomicU16,
    held: AtomicU32,
}

fn serve() -> Arc<Server> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = Arc::new(Server { port, status: 200.into(), ..Server::default() });
    let own = Arc::clone(&server);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let own = Arc::clone(&own);
            std::thread::spawn(move || {
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                while let Some(first) = lines.next() {
                    lines.find(String::is_empty);
                    if first.contains("/held") {
                        own.held.fetch_add(1, Ordering::Relaxed);
                        continue;
                    }
                    let status = own.status.load(Ordering::Relaxed);
                    let response = format!("HTTP/1.1 {status} -\r\nContent-Length: 5\r\n\r\n{port:05}");
                    let _gone = (&stream).write_all(response.as_bytes());
                }
            });
        }
    });
    server
}

#[test]
fn settings_for_instances_apply_to_endpoints() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (first, second) = (serve(), serve());
    let service = |name: &str, keys: &str| {
        let (a, b) = (first.port, second.port);
        format!(
            "[service.{name}]\npublic = true\nendpoints = [\"127.0.0.1:{a}\", \"127.0.0.1:{b}\"]\n{keys}\n"
        )
    };
    let manifest = [
        "manifest = 1\napp = \"old\"\n[regions]\ncdg = { min = 1 }\n",
        &service("web", "balance = \"round-robin\"\noutlier = { consecutive_errors = 2 }"),
        &service("paths", "balance = \"ring-hash\""),
        &service("narrow", "concurrency = { hard = 1 }"),
        &service("plain", "balance = \"random\"\noutlier = { consecutive_errors = 0 }"),
        r#"[[host]]
[[host.route]]
match = { path = "/sticky" }
to = "plain"
sticky = { by = "cookie", name = "__v", instance = true }
[[host.route]]
match = { path = "/retried" }
to = "plain"
retry = { on = ["503"], backoff = "1ms" }
"#,
    ];
    platform.deploy(&platform.manifest("old", &manifest.concat()));
    let curl = |label: &str, path: &str| platform.curl(&platform.edges()[0], label, path);
    let ports = |ask: &dyn Fn() -> CurlAnswer| (0..16).map(|_| ask().text()).collect::<BTreeSet<_>>().len();
    for label in ["old", "paths--old", "narrow--old", "plain--old"] {
        wait_until("it is served", SOON, || curl(label, "/").run().status == 200);
    }
    assert_eq!(ports(&|| curl("old", "/").run()), 2);
    assert_eq!(ports(&|| curl("paths--old", "/a").run()), 1);
    let cookie =
        curl("old", "/sticky").run().header("set-cookie").unwrap().split(';').next().unwrap().to_owned();
    assert_eq!(ports(&|| curl("old", "/sticky").header(&format!("Cookie: {cookie}")).run()), 1);

    let held = || first.held.load(Ordering::Relaxed) + second.held.load(Ordering::Relaxed);
    let edge = &platform.edges()[0];
    let holders = [1, 2].map(|count| {
        let mut command = std::process::Command::new("curl");
        command.args(["-sk", "--noproxy", "*", "--connect-to", &format!("::{}", edge.https)]);
        let holder = command.arg(format!("https://narrow--old.localhost/held{count}")).spawn().unwrap();
        wait_until("an endpoint has it", SOON, || held() == count);
        crate::external::services::Server(holder)
    });
    let refused = curl("narrow--old", "/").run();
    assert!(refused.header("proxy-status").is_some_and(|why| why.contains("instance-full")), "{refused:?}");
    drop(holders);
    wait_until("there is room again", SOON, || curl("narrow--old", "/").run().status == 200);

    first.status.store(503, Ordering::Relaxed);
    (0..10).for_each(|_| assert_eq!(curl("old", "/retried").run().status, 200));
    let gateway = platform.node("cdg1", "gateway");
    wait_until("the endpoint is ejected for this client", SOON, || {
        let _any = curl("old", "/").run();
        platform.metric(&gateway, "atoll_gateway_client_ejections_total") > 0.0
    });
}
