//! Reads a repository back, and checks it against its hashes.

use super::{BackupError, Repository};
use crate::source::FirstReadError;
use rustic_core::{CheckOptions, CheckResults, Credentials};

impl Repository {
    /// Checks that the backup `id` exists, and that every file of every backup can be read and decrypted.
    ///
    /// # Errors
    /// The first fault that it has found.
    pub fn verify(&self, id: &str) -> Result<(), BackupError> {
        self.check_exists(id)?;
        let repository =
            self.connect(FirstReadError::default())?.open(&Credentials::password(&self.password))?;
        let CheckResults(findings) = repository.check(CheckOptions::default().read_data(true))?;
        // The library does not export a finding's level. Warnings are about the leftovers of interrupted backups.
        let mut findings = findings.into_iter().map(|finding| CheckResults(vec![finding]));
        let Some(fault) = findings.find(|finding| finding.is_ok().is_err()) else { return Ok(()) };
        let text = fault.0[0].1.to_string();
        // The rest is advice for users of its command line.
        let summary = text.split(" To repair").flat_map(|part| part.split(" : ")).next().unwrap_or_default();
        Err(BackupError::Storage(summary.to_owned()))
    }
}
