//! How the volumes of a service are backed up.

use crate::image::Volume;
use crate::schedule::Schedule;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

const DAY_MS: u64 = 24 * 3_600_000;

/// When backups are made, and how many are kept. Without any setting: daily, if the platform has a place for them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupSpec {
    /// Whether there are none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub off: bool,
    /// When they are made. Default: a day after the previous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
    /// How many are kept. Default: 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<u32>,
    /// A command that runs beside the instance before each backup, such as one that writes a database's dump into the volume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<String>,
    /// Files and folders that are left out, each as `VOLUME/PATH`, such as the files of a database that `before` copies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// A folder, as `VOLUME/PATH`, whose files are moved to the backup storage continuously, such as a database's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<String>,
    /// How long the service may be paused for a snapshot of its files in use. Default: 2 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_pause_ms: Option<u64>,
}

impl BackupSpec {
    /// The variable with the folder for the dump of `before`.
    pub const DUMP_VARIABLE: &str = "ATOLL_DUMP_DIR";

    /// Whether `before` writes to the folder for a dump.
    #[must_use]
    pub fn has_dump(&self) -> bool {
        self.before.iter().any(|word| word.contains(Self::DUMP_VARIABLE))
    }

    /// The dump tool that this `before` runs, if its dump goes to the standard output, and so nowhere.
    #[must_use]
    pub fn discarded_dump(before: &[String]) -> Option<&str> {
        let mut words = before.iter().flat_map(|word| word.split_whitespace());
        let has_output = words.clone().any(|word| {
            word.contains(['>', '|'])
                || ["-f", "--file", "-r", "--result-file", "-T", "--tab"]
                    .iter()
                    .any(|option| word.starts_with(option))
        });
        let is_tool = |name: &&str| matches!(*name, "pg_dump" | "pg_dumpall" | "mysqldump" | "mariadb-dump");
        words.find_map(|word| word.rsplit('/').next().filter(is_tool)).filter(|_| !has_output)
    }

    /// Whether this `before` may write a dump, beside which the files in use don't matter.
    #[must_use]
    pub fn may_dump(before: &[String]) -> bool {
        !before.is_empty() && Self::discarded_dump(before).is_none()
    }

    /// The default of [`Self::max_pause_ms`]. Most database drivers give up after 5 s.
    pub const MAX_PAUSE_MS_DEFAULT: u64 = 2_000;
    /// The maximum of [`Self::max_pause_ms`].
    pub const MAX_PAUSE_MS_MAX: u64 = 60_000;
    /// How many backups are kept by default.
    pub const KEEP_DEFAULT: u32 = 7;
    /// Maximum entries of [`Self::exclude`].
    pub const EXCLUDE_MAX: usize = 32;
    /// The valid range of [`Self::keep`].
    pub const KEEP: RangeInclusive<u32> = 1..=365;

    /// Whether nothing is set.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// What is wrong with an entry of [`Self::exclude`].
    #[must_use]
    pub fn exclude_fault(path: &str, volumes: &[Volume]) -> Option<&'static str> {
        let mut parts = path.split('/');
        if !parts.next().is_some_and(|first| volumes.iter().any(|volume| volume.name.as_str() == first)) {
            return Some("a path begins with the name of a volume of the service, such as \"data/cache\"");
        }
        let is_plain = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(['*', '?', '\0']);
        (path.len() > 255 || !parts.all(is_plain))
            .then_some("a path has at most 255 bytes, and no wildcards, `.`, `..` or `/` at its end")
    }

    /// Validates [`Self::archive`], and returns the error message.
    #[must_use]
    pub fn archive_fault(path: &str, volumes: &[Volume]) -> Option<&'static str> {
        let is_volume = !path.contains('/');
        Self::exclude_fault(path, volumes)
            .or_else(|| is_volume.then_some("name a folder within the volume, such as \"data/archive\""))
    }

    /// When the next backup is due after one that was begun at `after_ms`, ms since 1970; `None`: never.
    #[must_use]
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        match &self.schedule {
            _ if self.off => None,
            Some(schedule) => schedule.next_after(after_ms),
            None => Some(after_ms.saturating_add(DAY_MS)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_needs_a_file() {
        for (before, is_kept) in [
            (&["pg_dumpall", "-U", "postgres"][..], false),
            (&["sh", "-c", "/usr/bin/mysqldump --all-databases"], false),
            (&["pg_dump", "shop", "-f", "dump.sql"], true),
            (&["sh", "-c", "mariadb-dump shop >dump.sql"], true),
            (&["./dump"], true),
            (&[], false),
        ] {
            let before = Vec::from_iter(before.iter().map(ToString::to_string));
            assert_eq!(BackupSpec::may_dump(&before), is_kept, "{before:?}");
        }
    }
}
