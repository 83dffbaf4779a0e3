//! grpcio and Envoy find services by the sidecar's xDS server.

use atoll_testkit::{Load, Options, Platform, require, wait_until};
use atoll_tests::python_with_grpc;
use std::path::Path;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const APP: &str = r#"manifest = 1
app = "mesh"
regions.cdg.min = 1
[service.web]
run = [PYTHON, "xds_app.py"]
files = ["xds_app.py", "envoy.yaml", "start-envoy"]
public = true
xds = true
calls = ["api"]
[service.api]
run = [PYTHON, "server.py"]
files = ["server.py"]
protocol = "grpc"
drain = "5s"
# The command alone would pass before the server listens.
check = [{ kind = "tcp" }, { kind = "exec", run = ["test", "!", "-e", "sick"], every = "1s", timeout = "1s" }]
[service.far]
run = [PYTHON, "server.py"]
files = ["server.py"]
protocol = "grpc"
regions = { cdg = { min = 0, max = 0 }, was = { min = 1 } }
[[allow]]
from = ["web"]
to = "api"
grpc = ["test.v1.Kinds/Unary"]
"#;

#[test]
fn clients_follow_health_and_outlast_a_deploy_and_the_server() {
    require!("basics", "grpc");
    let Some(python) = python_with_grpc() else { return };
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let folder = platform.manifest("mesh", &APP.replace("PYTHON", &format!("{python:?}")));
    for file in
        ["grpc/xds_app.py", "grpc/server.py", "../examples/xds/envoy.yaml", "../examples/xds/start-envoy"]
    {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        std::fs::copy(&source, folder.join(source.file_name().unwrap())).unwrap();
    }
    platform.deploy(&folder);
    let atoll = |words: &[&str]| drop(platform.atoll().run(words).expect_code(0));
    let until = |path: &str, expected: &str| {
        wait_until(&format!("{path} says {expected}"), SOON, || {
            let said = platform.curl(&platform.edges()[0], "mesh", path).run().text();
            println!("{path}: {said:.200}");
            said.contains(expected)
        });
    };
    let calls =
        ["/direct/api/Unary", "/envoy/api/Unary", "/direct/far.mesh.internal/Unary", "/direct/far/Unary"];
    calls.iter().for_each(|path| until(path, "hello!"));
    until("/direct/api/Up", "PERMISSION_DENIED");
    until("/envoy/api/Up", "PERMISSION_DENIED");

    atoll(&["exec", "mesh/api", "--", "touch", "sick"]);
    until("/clusters", "failed_eds_health");
    until("/direct/api/Unary", "UNAVAILABLE");
    atoll(&["restart", "mesh/api"]);
    calls.iter().for_each(|path| until(path, "hello!"));

    let load = Load::start(calls.iter().flat_map(|path| platform.load_targets("mesh", path)).collect(), 10);
    atoll(&["restart", "mesh/api"]);
    until("/cut", "cut");
    atoll(&["restart", "mesh/api"]);
    load.wait_for_more(30);
    load.stop().expect_no_failure("deploys, with and without the xDS server");
}
