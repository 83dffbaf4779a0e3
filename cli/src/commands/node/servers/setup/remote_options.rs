//! The options of `atoll setup`, for the same command on the server.

use crate::args::SetupArgs;
use std::path::Path;

impl SetupArgs {
    pub(super) fn words(&self) -> Vec<String> {
        let Self { bucket, recovery, .. } = self;
        let options = [
            ("zone", self.zone.clone()),
            ("region", self.region.as_ref().map(ToString::to_string)),
            ("site", self.site.as_ref().map(ToString::to_string)),
            ("acme", self.acme.clone()),
            ("public-name", self.public_name.clone()),
            ("email", self.email.clone()),
            ("reached-at", self.reached_at.map(|ip| ip.to_string())),
            ("backups", bucket.backups.clone()),
            ("restore", bucket.restore.clone()),
            ("s3-endpoint", bucket.s3_endpoint.clone()),
            ("s3-region", bucket.s3_region.clone()),
            ("control-backup", recovery.control_backup.clone()),
        ];
        let flags = [
            ("yes", self.yes),
            ("delegate", self.delegate),
            ("rehearsal", recovery.rehearsal),
            ("skip-damaged-files", recovery.skip_damaged_files),
            ("over-ssh", bucket.restore.is_some()),
        ];
        let mut words = vec!["setup".to_owned()];
        words
            .extend(options.into_iter().filter_map(|(option, value)| Some(format!("--{option}={}", value?))));
        words.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| format!("--{flag}")));
        words.extend(
            recovery.map_region.iter().map(|(lost, substitute)| format!("--map-region={lost}={substitute}")),
        );
        words.extend(self.machine.words());
        words
    }

    /// The options that name a file of this machine.
    pub(super) fn files(&self) -> Vec<(&'static str, &Path)> {
        let files = [
            ("--acme-root", &self.acme_root),
            ("--s3-credentials", &self.bucket.s3_credentials),
            ("--s3-ca", &self.bucket.s3_ca),
            ("--recovery-key", &self.recovery.recovery_key),
        ];
        files.into_iter().filter_map(|(option, file)| Some((option, file.as_deref()?))).collect()
    }
}
