//! Gives a control node the etcd that it runs as a child.

use super::apt;
use super::step::{Journal, Step};
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_control::{EtcdProgramError, check_etcd};

const PACKAGE: &str = "etcd-server";
/// Says that etcd's own unit was masked for Atoll.
pub(super) const MASKED: &str = "/etc/atoll/etcd-unit-masked";

/// Refuses an etcd of another minor version than the leader's, whose member would never start.
pub(super) async fn check_version(of_leader: &str, journal: &Journal) -> Outcome {
    let candidate = || apt::candidate(PACKAGE, journal).map(|(major, minor)| format!("{major}.{minor}"));
    // COMPAT(3a0bc0ae): a leader of an earlier version names none.
    let own =
        check_etcd().await.ok().or_else(candidate).filter(|own| !of_leader.is_empty() && own != of_leader);
    let (Some(own), wanted) = (own, out::harmless(of_leader)) else { return Ok(()) };
    Err(Failure::failed(format!("this server's etcd is {own}, and the control nodes run {wanted}; nothing was changed")).fix(format!(
        "use a server with their system, put etcd {wanted} into /usr/local/bin, or join without the role control"
    )))
}

/// Installs etcd, unless there is one. Returns why control can't use it.
pub(super) async fn install(journal: &mut Journal) -> Outcome<Option<String>> {
    if matches!(check_etcd().await, Err(EtcdProgramError::Missing(_))) && apt::exists() {
        // The package would start an etcd of its own, which anybody on the machine could use.
        journal.take([Step::write(MASKED, "", 0o644), Step::run("systemctl mask etcd.service")])?;
        if let Err(failure) = apt::install(&[PACKAGE], journal) {
            return Ok(Some(format!(
                "apt can't install {PACKAGE}: {}",
                failure.details.last().unwrap_or(&failure.what)
            )));
        }
        if journal.is_dry_run {
            return Ok(None);
        }
    }
    Ok(check_etcd().await.err().map(|error| error.to_string()))
}
