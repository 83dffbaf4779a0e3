//! gRPC of all four kinds, by a client and a server that nobody here wrote, in the region and beyond.

use atoll_testkit::{Options, Platform, probe_words, require, wait_until, write_probe};
use atoll_tests::python_with_grpc;
use std::fs;
use std::path::Path;
use std::time::Duration;

#[test]
fn grpc_of_all_four_kinds_passes() {
    require!("basics", "grpc");
    let Some(python) = python_with_grpc() else { return };
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    deploy(&platform, &python, "");
    for variable in ["NEAR_URL", "FAR_URL"] {
        assert_eq!(run(&platform, &python, variable), "all four; else: UNIMPLEMENTED", "{variable}");
    }
    // Who may call which method is decided by name; a refusal is one that clients of gRPC understand.
    let rule = |to: &str| {
        format!(
            "\n[[allow]]\nfrom = [\"web\"]\nto = \"{to}\"\ngrpc = [\"test.v1.Kinds/Unary\", \"test.v1.Kinds/Down\", \"test.v1.Kinds/Up\", \"test.v1.Kinds/Both\"]\n"
        )
    };
    deploy(&platform, &python, &(rule("near") + &rule("far")));
    for variable in ["NEAR_URL", "FAR_URL"] {
        wait_until("the method that no rule lists is refused", Duration::from_secs(30), || {
            run(&platform, &python, variable) == "all four; else: PERMISSION_DENIED"
        });
    }
}

fn deploy(platform: &Platform, python: &Path, rules: &str) {
    let server = |name: &str, region: &str, other: &str| {
        format!(
            "\n[service.{name}]\nrun = [{python:?}, \"server.py\"]\nprotocol = \"grpc\"\ndrain = \"1s\"\n\
             check = [{{ kind = \"grpc\", service = \"test.v1.Kinds\" }}]\n\
             regions = {{ {region} = {{ min = 1, max = 3 }}, {other} = {{ min = 0, max = 0 }} }}\n"
        )
    };
    let text = format!(
        "manifest = 1\napp = \"kinds\"\n[service.web]\nrun = {}\npublic = true\ncalls = [\"near\", \"far\"]\n\
         regions = {{ cdg = {{ min = 1 }}, was = {{ min = 0, max = 0 }} }}\n{}{}{rules}",
        probe_words(),
        server("near", "cdg", "was"),
        server("far", "was", "cdg"),
    );
    let folder = platform.manifest("kinds", &text);
    write_probe(&folder);
    for name in ["server.py", "client.py"] {
        fs::copy(Path::new(env!("CARGO_MANIFEST_DIR")).join("grpc").join(name), folder.join(name)).unwrap();
    }
    platform.deploy(&folder);
}

fn run(platform: &Platform, python: &Path, variable: &str) -> String {
    let line = format!("{} client.py {variable}", python.display());
    let ran = platform.run_in(&platform.edges()[0], "kinds", &line);
    if ran.code != 0 {
        println!("{variable}: {ran:?}");
    }
    ran.out.trim().to_owned()
}
