//! Reads a repository back, and checks it against its hashes.

use super::{BackupError, Repository};
use crate::source::FirstReadError;
use rustic_core::{CheckOptions, CheckResults, OpenStatus, ReadSubsetOption, Repository as Restic, TreeId};

const SAMPLE_BYTES: u64 = 64 << 20;

/// The part of a new backup that is read before it counts. Providers charge for downloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadBack {
    /// Its folders, and the sizes of all packs.
    Structure,
    /// Also 64 MiB of its contents, from packs that are drawn at random.
    Sample,
    /// Everything.
    All,
}

impl Repository {
    /// Checks that the backup `id` exists, and that every file of every backup can be read and decrypted.
    ///
    /// # Errors
    /// The first fault that it has found, and whether that backup has it.
    pub fn verify(&self, id: &str) -> Result<(), BackupError> {
        self.check_exists(id)?;
        let restic = self.open(FirstReadError::default())?;
        let all = restic.get_all_snapshots().map_err(BackupError::from);
        let trees = all.map(|all| all.iter().map(|snapshot| snapshot.tree).collect());
        let Err(fault) = trees.and_then(|trees| check(&restic, trees, ReadBack::All)) else { return Ok(()) };
        let newest = restic.get_snapshot_from_str(id, |_| true).map_err(BackupError::from);
        Err(BackupError::Failed(
            match newest.and_then(|newest| check(&restic, vec![newest.tree], ReadBack::All)) {
                Ok(()) => format!("backup {id:.8} is whole, but an earlier one is not: {fault}"),
                Err(fault) => format!("{fault}; make a new backup, which stores damaged parts again"),
            },
        ))
    }
}

/// Checks the backups with these root folders. A fault is a [`BackupError::Storage`].
pub(super) fn check(
    restic: &Restic<OpenStatus>,
    trees: Vec<TreeId>,
    extent: ReadBack,
) -> Result<(), BackupError> {
    let subset =
        if extent == ReadBack::Sample { ReadSubsetOption::Size(SAMPLE_BYTES) } else { ReadSubsetOption::All };
    let options = CheckOptions::default().read_data(extent != ReadBack::Structure).read_data_subset(subset);
    let CheckResults(findings) = restic.check_with_trees(options, trees)?;
    // The library does not export a finding's level. Warnings are about the leftovers of interrupted backups.
    let mut findings = findings.into_iter().map(|finding| CheckResults(vec![finding]));
    let Some(fault) = findings.find(|finding| finding.is_ok().is_err()) else { return Ok(()) };
    let text = fault.0[0].1.to_string();
    // The rest is advice for users of its command line.
    let summary = text.split(" To repair").flat_map(|part| part.split(" : ")).next().unwrap_or_default();
    Err(BackupError::Storage(summary.trim_end_matches('.').to_owned()))
}
