//! Apps of `clients/scripted_server.py`.

use atoll_testkit::{CurlAnswer, Platform};
use atoll_tests::client_script;
use std::path::PathBuf;

/// Writes a manifest in which `SERVER` stands for the keys that run the script.
pub(crate) fn app(platform: &Platform, name: &str, rest: &str) -> PathBuf {
    let keys = "run = [\"python3\", \"server.py\", \"$PORT\"]\nfiles = [\"server.py\"]";
    let folder =
        platform.manifest(name, &format!("manifest = 1\napp = \"{name}\"\n{}", rest.replace("SERVER", keys)));
    std::fs::copy(client_script("scripted_server.py"), folder.join("server.py")).unwrap();
    folder
}

#[track_caller]
pub(crate) fn assert_reason(answer: &CurlAnswer, reason: &str) {
    assert!(
        answer.header("proxy-status").is_some_and(|status| status.contains(reason)),
        "not {reason}: {:?} {}",
        answer.headers,
        answer.text()
    );
}

pub(crate) fn is_hit(answer: &CurlAnswer) -> bool {
    answer.headers.iter().any(|(name, value)| name == "cache-status" && value.contains("; hit"))
}
