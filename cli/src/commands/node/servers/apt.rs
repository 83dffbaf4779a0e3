//! Installs packages with apt, which unattended upgrades keep locked for minutes on a fresh server.

use super::step::{Journal, Step, output};
use crate::failure::{Failure, Outcome};
use crate::out;
use std::path::Path;
use std::sync::Once;
use std::time::{Duration, Instant};

const LOCK_TIMEOUT: Duration = Duration::from_secs(900);
const RETRY_AFTER: Duration = Duration::from_secs(3);

pub(super) fn exists() -> bool {
    Path::new("/usr/bin/apt-get").exists()
}

/// The major and minor version of the package that apt would install.
pub(super) fn candidate(package: &str, journal: &Journal) -> Option<(u32, u32)> {
    update(journal);
    parse_candidate(&output(&["apt-cache", "policy", package]).ok()?)
}

fn parse_candidate(policy: &str) -> Option<(u32, u32)> {
    let line = policy.lines().find_map(|line| line.trim().strip_prefix("Candidate: "))?;
    let mut numbers = line.rsplit(':').next()?.split(|character: char| !character.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Installs packages, and never removes one that conflicts with them.
pub(super) fn install(packages: &[&str], journal: &mut Journal) -> Outcome {
    if packages.is_empty() {
        return Ok(());
    }
    update(journal);
    let command = format!(
        "apt-get -qq install -y --no-remove --no-install-recommends -o DPkg::Options::=--force-confold {}",
        packages.join(" ")
    );
    match journal.take([Step::run(&command)]) {
        Err(failure) if is_locked(&failure) => run_when_unlocked(&command),
        result => result,
    }
}

/// Refreshes the lists of packages, once. The earlier ones may do, so a failure is only reported.
fn update(journal: &Journal) {
    static UPDATE: Once = Once::new();
    if !journal.is_dry_run && exists() {
        UPDATE.call_once(|| {
            out::note("  run apt-get update");
            if let Err(failure) = run_when_unlocked(
                "apt-get -qq -o Acquire::Retries=1 -o Acquire::http::Timeout=20 update --error-on=any",
            ) {
                out::note(&format!(
                    "    note: {}",
                    out::harmless(failure.details.first().unwrap_or(&failure.what))
                ));
            }
        });
    }
}

fn run_when_unlocked(command: &str) -> Outcome {
    let (deadline, notice) = (Instant::now() + LOCK_TIMEOUT, Once::new());
    loop {
        match output(&Vec::from_iter(command.split(' '))) {
            Err(failure) if is_locked(&failure) && Instant::now() < deadline => {
                notice.call_once(|| {
                    out::note(&format!(
                        "    another program uses apt; waiting for up to {}",
                        out::span(LOCK_TIMEOUT.as_secs())
                    ))
                });
                std::thread::sleep(RETRY_AFTER);
            }
            result => return result.map(drop),
        }
    }
}

fn is_locked(failure: &Failure) -> bool {
    failure.details.iter().any(|line| line.contains("Could not get lock"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_may_have_an_epoch_or_be_missing() {
        let parse =
            |version| parse_candidate(&format!("podman:\n  Installed: 1.0\n  Candidate: {version}\n"));
        assert_eq!(["4.3.1+ds1-8", "100:3.4~rc1", "(none)"].map(parse), [Some((4, 3)), Some((3, 4)), None]);
    }
}
