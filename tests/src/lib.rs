//! Whole-system tests: each file of `tests/` starts `atoll dev` on free ports and uses real clients.
//! A start takes seconds, so that each file has one platform and one test, whose steps say what they
//! show. What the files share with other tests is in `atoll-testkit`.

pub mod certificates;

use atoll_testkit::require;
use std::path::{Path, PathBuf};

/// A manifest of the example's web service: an app's name, and instances by region. `$SHOP` stands for
/// the program.
#[must_use]
pub fn shop_manifest(app: &str, regions: &[(&str, u32)]) -> String {
    let regions: String = regions
        .iter()
        .map(|(region, min)| format!("{region} = {{ min = {min}, max = {} }}\n", min + 4))
        .collect();
    format!(
        r#"manifest = 1
app = "{app}"

[regions]
{regions}
[service.web]
run = ["$SHOP", "web", "--listen", "127.0.0.1:$PORT"]
public = true
drain = "5s"

[[service.web.check]]
kind = "http"
path = "/healthz"
every = "200ms"
timeout = "1s"
down = 2
"#
    )
}

/// The same with a private service `api` beside it.
#[must_use]
pub fn shop_manifest_with_api(app: &str, regions: &[(&str, u32)]) -> String {
    shop_manifest(app, regions)
        + r#"
[service.api]
run = ["$SHOP", "api", "--listen", "127.0.0.1:$PORT"]
public = false
"#
}

/// A manifest of any public program in one region, healthy once its port accepts.
#[must_use]
pub fn program_manifest(app: &str, region: &str, run: &[&str]) -> String {
    let run: Vec<String> = run.iter().map(|word| format!("{word:?}")).collect();
    format!(
        r#"manifest = 1
app = "{app}"

[regions]
{region} = {{ min = 1 }}

[service.web]
run = [{}]
public = true
drain = "1s"
"#,
        run.join(", ")
    )
}

/// The interpreter of an environment with clients and servers of HTTP/2, HTTP/3 and WebSockets. `None`, with the reason
/// in the output, if it is not installed.
#[must_use]
pub fn python_with_clients() -> Option<PathBuf> {
    Some(folder_of("clients", "clients")?.join("bin/python"))
}

/// The same with grpcio and the messages of OTLP.
#[must_use]
pub fn python_with_grpc() -> Option<PathBuf> {
    Some(folder_of("grpc", "grpcio")?.join("bin/python"))
}

/// The folder of the Node packages in `tests/clients/node`. `None` if Node is missing or they are not installed.
#[must_use]
pub fn node_with_packages() -> Option<PathBuf> {
    Some(folder_of("node-clients", "clients-node")?.join("node_modules"))
}

/// The program that calls every operation of the API by its description.
#[must_use]
pub fn schemathesis() -> Option<PathBuf> {
    Some(folder_of("schemathesis", "schemathesis")?.join("bin/schemathesis"))
}

/// The folder of `target` into which `tests/tools` has installed a need's packages.
fn folder_of(need: &str, name: &str) -> Option<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target").join(name);
    require::all(&[need]).then(|| folder.canonicalize().expect("the need's probe has found it"))
}

/// A file of `tests/clients`.
#[must_use]
pub fn client_script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(name)
}
