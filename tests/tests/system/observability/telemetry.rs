//! What the platform tells about requests: to collectors that read it with OpenTelemetry's own classes, and to
//! `atoll explain` and `atoll endpoints`. The operator's collector speaks gRPC, the app's HTTP.

mod explain;
mod otlp;

use atoll_testkit::{CurlAnswer, Options, Platform, require, wait_for};
use atoll_tests::python_with_grpc;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

const SHOP: &str = r#"manifest = 1
app = "shop"

[telemetry]
endpoint = "$COLLECTOR"
headers = { secret = "otlp" }
sample = "0%"
slow = "2s"

[service.web]
run = ["$SHOP", "web", "--listen", "127.0.0.1:$PORT"]
regions = { cdg = { min = 1 } }
public = true
calls = ["api"]

[service.api]
run = ["$SHOP", "api", "--listen", "127.0.0.1:$PORT"]
regions = { was = { min = 1 } }

[[host]]
[[host.route]]
name = "late"
match = { path = "/headers" }
to = "web"
fault = { delay = "2500ms" }
"#;

struct Observed {
    platform: Platform,
    /// What the collectors have got.
    file: PathBuf,
}

#[test]
fn requests_can_be_followed_counted_and_explained() {
    require!("basics", "grpc");
    let Some(python) = python_with_grpc() else { return };
    let folder = tempfile::tempdir().unwrap();
    let (file, script) =
        (folder.path().join("otlp"), Path::new(env!("CARGO_MANIFEST_DIR")).join("grpc/collector.py"));
    let mut collector = Command::new(python)
        .arg(script)
        .arg(&file)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let ports = BufReader::new(collector.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let (grpc, http) = ports.split_once(' ').unwrap();
    let platform = Platform::start(Options::regions(&["cdg", "was"]).arguments(&[
        "--otlp",
        &format!("http://127.0.0.1:{grpc}"),
        "--otlp-grpc",
    ]));
    let manifest =
        platform.manifest("shop", &SHOP.replace("$COLLECTOR", &format!("http://127.0.0.1:{http}/otlp")));
    let _set = platform.atoll().run_with(&["secrets", "set", "otlp"], b"x-api-key=wrong").expect_code(0);
    platform.deploy(&manifest);
    let seen = Observed { platform, file };

    otlp::a_wrong_key_is_shown_and_mended_without_a_restart(&seen);
    otlp::a_trace_passes_all_hops(&seen);
    explain::each_fault_is_found_at_its_place(&seen);
    otlp::failed_and_slow_requests_are_traced_without_being_sampled(&seen);
    otlp::output_arrives_although_the_collector_was_down(&seen);
    otlp::metrics_come_from_every_node_and_an_app_gets_its_own(&seen);
    explain::others_see_nothing(&seen);
    explain::endpoints_and_the_graph_come_from_requests(&seen);
    otlp::the_operator_chooses_what_edges_tell(&seen);
    explain::a_lost_gateway_is_the_tunnel_s_fault(&seen);
    drop(seen);
    // Closes its input, by which it ends.
    collector.wait().unwrap();
}

impl Observed {
    /// Asks the first edge, with a request id.
    fn ask(&self, id: &str, path: &str, arguments: &[&str]) -> CurlAnswer {
        let curl = self.platform.curl(&self.platform.edges()[0], "shop", path);
        curl.header(&format!("x-request-id: {id}")).arguments(arguments.iter().copied()).run()
    }

    #[track_caller]
    fn atoll(&self, line: &str) -> String {
        self.platform.atoll().run(&line.split(' ').collect::<Vec<_>>()).expect_code(0).stdout
    }

    /// The items that have all these values.
    fn items(&self, wanted: &[(&str, &str)]) -> Vec<Value> {
        let text = std::fs::read_to_string(&self.file).unwrap();
        let likely = text.lines().filter(|line| wanted.iter().all(|(_, value)| line.contains(value)));
        let all = likely.filter_map(|line| serde_json::from_str::<Value>(line).ok());
        all.filter(|item| {
            wanted
                .iter()
                .all(|(path, value)| item.pointer(&format!("/{path}")).is_some_and(|found| found == value))
        })
        .collect()
    }

    #[track_caller]
    fn at_least(&self, count: usize, wanted: &[(&str, &str)]) -> Vec<Value> {
        wait_for(&format!("{count} items with {wanted:?}"), SOON, || {
            Some(self.items(wanted)).filter(|items| items.len() >= count)
        })
    }
}
