//! What a test needs beyond Rust and a C compiler: tools, packages and root. `tests/needs` lists them by name.
//!
//! A test whose need is not met is skipped, and says so in the output of a plain `cargo test`. With
//! `ATOLL_TEST_STRICT=1`, which `tests/run` sets, it fails instead. Only the lack of root is a reason to skip even then.

use crate::table;
use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::{LazyLock, Mutex, PoisonError};

/// A shell function for the probes: whether all of these programs are in the `PATH`.
const HAS: &str = r#"has() { for program; do command -v "$program" || return 1; done; }"#;

/// Returns from the test unless all these needs of `tests/needs` are met. It must be the test's first statement, where
/// `tests/run` looks for the tools to provide.
///
/// ```no_run
/// atoll_testkit::require!("basics", "etcd", "root");
/// ```
#[macro_export]
macro_rules! require {
    ($($need:literal),+) => {
        if !$crate::require::all(&[$($need),+]) {
            return;
        }
    };
}

/// A row of `tests/needs`.
#[derive(Debug, Clone, Copy)]
struct Need {
    name: &'static str,
    /// Empty for what only root has.
    packages: &'static str,
    probe: &'static str,
}

fn needs() -> impl Iterator<Item = Need> {
    static ROWS: LazyLock<Vec<Vec<String>>> = LazyLock::new(|| table::rows("needs", 3));
    ROWS.iter().map(|row| match row.as_slice() {
        [name, packages, probe] => Need { name, packages, probe },
        _ => panic!("tests/needs: not three columns: {row:?}"),
    })
}

impl Need {
    fn named(name: &str) -> Self {
        needs().find(|need| need.name == name).unwrap_or_else(|| panic!("tests/needs has no `{name}`"))
    }

    fn is_met(self) -> bool {
        static PROBED: Mutex<BTreeMap<&str, bool>> = Mutex::new(BTreeMap::new());
        let mut included = self.packages.split(' ').filter_map(|source| source.strip_prefix('+'));
        if !included.all(|name| Self::named(name).is_met()) {
            return false;
        }
        *PROBED.lock().unwrap_or_else(PoisonError::into_inner).entry(self.name).or_insert_with(|| {
            let mut shell = Command::new("/bin/sh");
            shell.current_dir(table::ROOT).args(["-c", &format!("{HAS}; {}", self.probe)]);
            shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            shell.status().is_ok_and(|status| status.success())
        })
    }
}

/// Whether all these needs are met. If not, it reports the skip as [`unmet`] does.
///
/// # Panics
/// In strict mode, when one is not met; and when `tests/needs` lacks a name.
#[must_use]
pub fn all(names: &[&str]) -> bool {
    let needs: Vec<Need> = names.iter().map(|name| Need::named(name)).collect();
    if needs.iter().any(|need| need.packages.is_empty()) && !rustix::process::geteuid().is_root() {
        report_skip("root");
        return false;
    }
    let describe = |need: Need| match need.packages {
        "" => format!("{} (`{}` fails)", need.name, need.probe),
        _ => format!("{} (`tests/run` provides it)", need.name),
    };
    let missing: Vec<String> = needs.into_iter().filter(|need| !need.is_met()).map(describe).collect();
    if !missing.is_empty() {
        unmet(&missing.join(", "));
    }
    missing.is_empty()
}

/// Reports that the calling test, or its remainder, can't run because it needs `what`.
///
/// # Panics
/// In strict mode.
pub fn unmet(what: &str) {
    let is_strict = std::env::var_os("ATOLL_TEST_STRICT").is_some_and(|value| value == "1");
    assert!(!is_strict, "this test needs {what}");
    report_skip(what);
}

fn report_skip(what: &str) {
    let line = format!("skipped: {} needs {what}\n", std::thread::current().name().unwrap_or("a test"));
    // The harness captures `eprintln!`, and hides it if the test passes. It does not capture the stream itself.
    let _closed = std::io::stderr().write_all(line.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    const INNER: &str = "ATOLL_TEST_REQUIRE_INNER";

    #[test]
    fn a_missing_tool_is_a_visible_skip_and_fails_in_strict_mode() {
        if std::env::var_os(INNER).is_some() {
            require!("etcd");
            panic!("there is no etcd in this PATH");
        }
        let test = std::thread::current().name().unwrap().to_owned();
        let run = |strict| {
            let mut command = Command::new(std::env::current_exe().unwrap());
            command.args(["--exact", &test]).env_clear().env(INNER, "1").env("PATH", "/nonexistent");
            command.env("ATOLL_TEST_STRICT", strict).output().unwrap()
        };
        let (plain, strict) = (run("0"), run("1"));
        assert!(plain.status.success(), "{plain:?}");
        let expected = format!("skipped: {test} needs etcd (`tests/run` provides it)\n");
        assert_eq!(String::from_utf8_lossy(&plain.stderr), expected);
        assert!(!strict.status.success());
        assert!(String::from_utf8_lossy(&strict.stdout).contains("this test needs etcd"), "{strict:?}");
    }

    #[test]
    fn each_need_has_one_row_and_a_probe() {
        for need in needs() {
            assert!(!need.probe.is_empty(), "{need:?}");
            assert_eq!(needs().filter(|other| other.name == need.name).count(), 1, "{need:?}");
        }
    }
}
