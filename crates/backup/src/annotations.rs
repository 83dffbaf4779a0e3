//! A backup's metadata, and the tags and warnings that follow from it.

/// Begins the warning of a backup that lacks a part. Control and the CLI get only that text.
const INCOMPLETE: &str = "it lacks ";

/// Metadata that is stored with a backup.
#[derive(Debug, Clone, Default)]
pub struct Annotations {
    /// The version of the files, if their owner counts versions. No clock affects that.
    pub generation: Option<u64>,
    /// The outcome of the `before` command.
    pub dump: DumpState,
    /// The volumes whose earlier data is not in this backup.
    pub empty_volumes: Vec<String>,
}

impl Annotations {
    /// Whether a backup with this warning lacks its dump, or the data of a volume.
    #[must_use]
    pub fn is_incomplete(warning: &str) -> bool {
        warning.starts_with(INCOMPLETE)
    }

    /// A tag for each part that the backup lacks. The newest backup without that tag does not expire.
    pub(crate) fn gap_tags(&self) -> impl Iterator<Item = String> {
        let dump = (self.dump == DumpState::Skipped).then(|| "no-dump".to_owned());
        dump.into_iter().chain(self.empty_volumes.iter().map(|name| format!("empty={name}")))
    }

    /// The backup's warning, given that about changes of its files.
    pub(crate) fn warning(&self, inconsistency: Option<String>) -> Option<String> {
        let dump = (self.dump == DumpState::Skipped)
            .then(|| format!("{INCOMPLETE}a new dump, because the service did not run"));
        let volumes = (!self.empty_volumes.is_empty()).then(|| {
            let names = self.empty_volumes.join("`, `");
            format!(
                "{INCOMPLETE}the data of volume `{names}`, whose files were all deleted, emptied or excluded"
            )
        });
        let inconsistency = inconsistency.map(|cause| match self.dump {
            DumpState::InOwnFolder => format!("{cause}; the dump in `atoll-dump` is not affected"),
            DumpState::Unknown | DumpState::Skipped => cause,
        });
        [dump, volumes, inconsistency].into_iter().flatten().reduce(|first, next| format!("{first}; {next}"))
    }
}

/// Whether a backup has a dump.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DumpState {
    /// There is no command, or it writes where it likes.
    #[default]
    Unknown,
    /// The command has ended, and nothing else writes to its folder.
    InOwnFolder,
    /// The command could not run.
    Skipped,
}
