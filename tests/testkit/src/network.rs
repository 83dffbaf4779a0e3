//! A network that a test may break: a namespace of the test's own, in which packets can be dropped.

use crate::Turn;
use std::process::{Command, Stdio};

/// Environment variable of the process that runs in its own namespace.
const INSIDE: &str = "ATOLL_TEST_OWN_NETWORK";
/// With a /run/netns of its own, a test neither meets the machine's named namespaces nor leaves any when it is killed.
const SET_UP: &str =
    "ip link set lo up && mkdir -p /run/netns && mount -t tmpfs tmpfs /run/netns && exec \"$@\"";

/// Runs the calling test again, alone, in its own network namespace with nothing but loopback, and fails if that run
/// fails. Returns true inside the namespace, where the test must go on, and false outside. Where namespaces or nft are
/// not available, the test is skipped with the reason.
///
/// ```no_run
/// # use atoll_testkit::network;
/// if !network::inside_own() {
///     return;
/// }
/// ```
///
/// # Panics
/// When the test fails in its namespace.
#[must_use]
pub fn inside_own() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    if !crate::require::all(&["namespaces", "ip", "nft"]) {
        return false;
    }
    // The other process knows nothing of the tests that run beside it.
    let _turn = Turn::wait();
    // The thread of a test has the test's whole name.
    let test = std::thread::current().name().expect("a test's thread").to_owned();
    let executable = std::env::current_exe().unwrap();
    let mut command = Command::new("unshare");
    command
        .args(["--net", "--mount", "sh", "-c", SET_UP, "sh"])
        .arg(executable)
        .args(["--exact", &test, "--include-ignored", "--nocapture", "--test-threads=1"])
        .env(INSIDE, "1");
    let ended = command.stderr(Stdio::inherit()).output().unwrap();
    let said = String::from_utf8_lossy(&ended.stdout);
    println!("{said}");
    // A name that no test has would pass, too.
    assert!(said.contains("test result: ok. 1 passed"), "{test} failed in its own network: {}", ended.status);
    false
}

/// Drops packets from and to some ports, until this value is dropped: there is no response and no reset.
#[derive(Debug)]
pub struct BlackHole {
    _private: (),
}

impl BlackHole {
    /// Drops every TCP and UDP packet from and to these ports. Works only inside [`inside_own`].
    ///
    /// # Panics
    /// Outside of that namespace, and when nft fails.
    #[must_use]
    pub fn around(ports: &[u16]) -> Self {
        assert!(std::env::var_os(INSIDE).is_some(), "this would break the machine's network");
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        let ports = ports.join(", ");
        nft(&format!(
            "add table inet atoll_hole\n\
             add chain inet atoll_hole in {{ type filter hook input priority 0; }}\n\
             add rule inet atoll_hole in meta l4proto {{ tcp, udp }} th dport {{ {ports} }} drop\n\
             add rule inet atoll_hole in meta l4proto {{ tcp, udp }} th sport {{ {ports} }} drop"
        ));
        Self { _private: () }
    }

    /// Drops the TCP packets that processes of one group send to a port. Others still reach it, as when one
    /// link is cut.
    ///
    /// # Panics
    /// As [`Self::around`].
    #[must_use]
    pub fn between(group: u32, port: u16) -> Self {
        assert!(std::env::var_os(INSIDE).is_some(), "this would break the machine's network");
        nft(&format!(
            "add table inet atoll_hole\n\
             add chain inet atoll_hole out {{ type filter hook output priority 0; }}\n\
             add rule inet atoll_hole out meta skgid {group} tcp dport {port} drop"
        ));
        Self { _private: () }
    }
}

impl Drop for BlackHole {
    fn drop(&mut self) {
        nft("delete table inet atoll_hole");
    }
}

fn nft(rules: &str) {
    let done = Command::new("nft").arg(rules).output().unwrap();
    let said = String::from_utf8_lossy(&done.stderr).into_owned();
    assert_eq!(done.status.code(), Some(0), "nft {rules}: {said}");
}
