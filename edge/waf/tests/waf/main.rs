//! Most of these tests need Debian's `modsecurity-crs`.
#![expect(clippy::single_range_in_vec_init, reason = "exceptions are lists of ranges")]
#![expect(clippy::unwrap_used, reason = "tests")]

mod bodies;
mod bounds;
mod detection;
mod loading;
mod ordinary;
mod probes;
mod sample;
mod shortcuts;
mod verdicts;

use std::path::PathBuf;
use std::sync::LazyLock;

use atoll_waf::{LoadError, RuleSet, Verdict};

/// `CRS_CHECKOUT` names another version than Debian's.
static CORE: LazyLock<RuleSet> = LazyLock::new(|| RuleSet::load(checkout().as_deref()).unwrap());

fn checkout() -> Option<PathBuf> {
    std::env::var_os("CRS_CHECKOUT").map(PathBuf::from)
}

fn folder(files: &[(&str, &str)]) -> Result<RuleSet, LoadError> {
    let folder = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, text)| std::fs::write(folder.path().join(name), text).unwrap());
    RuleSet::load(Some(folder.path()))
}

fn own(rules: &str) -> RuleSet {
    folder(&[("own.conf", rules)]).unwrap()
}

fn ids(verdict: &Verdict) -> Vec<u32> {
    verdict.findings.iter().map(|finding| finding.rule).collect()
}
