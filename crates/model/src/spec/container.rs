//! How the container of a service is set up, and which defaults its image gives.

use super::{Check, CheckKind};
use crate::image::Volume;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// The settings of a container. What is not set comes from its image.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ContainerSpec {
    /// Whether it has a read-only root and no capabilities. A deploy sets it to false if it is missing; revisions that were
    /// stored without it are read-only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
    /// Replaces the image's `ENTRYPOINT`, and drops its `CMD`. Variables are expanded as in `run`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's `CMD`. Variables are expanded as in `run`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub args: Option<Vec<String>>,
    /// Replaces the image's `USER`: `NAME`, `UID` or `UID:GID`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Replaces the image's `WORKDIR`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// Replaces the image's `STOPSIGNAL`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Whether process 1 is an init. Default: true, unless it is read-only or the image brings its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    /// How much it may write outside its volumes, in bytes. Default: 8 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
    /// The size of `/dev/shm`, in bytes. Default: its memory limit, or 1 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shm_bytes: Option<u64>,
    /// Folders that are in memory and start empty. Each is as large as its memory limit, or 1 GiB.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tmpfs: Vec<String>,
    /// Files of its bundle that it can read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<FileMount>,
    /// The `HEALTHCHECK` of an image that the deploy has built: podman drops it from an OCI layout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Check>,
}

/// A file or folder that a deploy uploads, and that is mounted read-only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FileMount {
    /// Its path below the manifest's folder, and below `mounts/` in the bundle.
    pub source: String,
    /// Its absolute path in the container.
    pub path: String,
}

impl FileMount {
    /// Maximum mounts of a service.
    pub const COUNT_MAX: usize = 32;
    /// The bundle's folder with the sources.
    pub const FOLDER: &str = "mounts";

    /// What is wrong with a source, if anything.
    #[must_use]
    pub fn source_fault(source: &str) -> Option<&'static str> {
        let is_below = source == "." || source.split('/').all(|part| !matches!(part, "" | "." | ".."));
        let is_plain = !source.contains(['*', '?', ':', ',']) && !source.contains(char::is_control);
        (!is_below || !is_plain || source.len() > 1024)
            .then_some("it is one file or folder below the manifest's folder, such as \"./nginx.conf\"")
    }
}

impl ContainerSpec {
    /// The default of [`Self::disk_bytes`].
    pub const DISK_BYTES_DEFAULT: u64 = 8 << 30;
    /// The default of [`Self::shm_bytes`] without a memory limit.
    pub const SHM_BYTES_DEFAULT: u64 = 1 << 30;
    /// The valid range of [`Self::disk_bytes`] and [`Self::shm_bytes`].
    pub const SIZE_BYTES: RangeInclusive<u64> = 1 << 20..=64 << 40;
    /// The valid values of [`Self::stop_signal`].
    pub const STOP_SIGNALS: [&str; 8] =
        ["SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH", "SIGKILL"];

    /// Whether nothing is set.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it runs as under `docker run`.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.read_only == Some(false)
    }

    /// Whether it has a setting that a release without this type would drop. Such a release runs every container
    /// read-only, and without its `HEALTHCHECK`.
    #[must_use]
    pub fn has_overrides(&self) -> bool {
        !Self { read_only: None, healthcheck: None, ..self.clone() }.is_default()
    }

    /// Whether its command is given in two parts, so that a job replaces only the arguments.
    #[must_use]
    pub fn has_entrypoint_or_args(&self) -> bool {
        self.entrypoint.is_some() || self.args.is_some()
    }

    /// How much it may write outside its volumes; a read-only one has no default, and writes only to its image's `VOLUME`s.
    #[must_use]
    pub fn disk_limit_bytes(&self) -> Option<u64> {
        self.disk_bytes.or_else(|| self.is_writable().then_some(Self::DISK_BYTES_DEFAULT))
    }

    /// Why a folder can't be a `tmpfs`.
    #[must_use]
    pub fn tmpfs_fault(path: &str) -> Option<&'static str> {
        let is_of_kernel = matches!(path.split('/').nth(1), Some("dev" | "proc" | "sys"));
        Volume::path_fault(path)
            .or_else(|| is_of_kernel.then_some("`/dev`, `/proc` and `/sys` belong to the engine"))
    }

    /// All its strings.
    pub fn texts(&self) -> impl Iterator<Item = &String> {
        let words = self.entrypoint.iter().chain(&self.args).flatten();
        let mounts = self.mounts.iter().flat_map(|mount| [&mount.source, &mount.path]);
        let check = self.healthcheck.iter().flat_map(|check| match &check.kind {
            CheckKind::Exec { run } => run.as_slice(),
            _ => &[],
        });
        words.chain(&self.user).chain(&self.working_dir).chain(&self.tmpfs).chain(mounts).chain(check)
    }

    /// What is wrong with it, each with its key in a manifest.
    #[must_use]
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let is_name = |name: &str| {
            (1..=64).contains(&name.len())
                && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
        };
        let is_size = |bytes: Option<u64>| bytes.is_none_or(|bytes| Self::SIZE_BYTES.contains(&bytes));
        let is_folder = |path: &str| path == "/" || Volume::path_fault(path).is_none();
        let is_check = |check: &Check| {
            let is_timed =
                Check::EVERY_MS.contains(&check.every_ms) && Check::TIMEOUT_MS.contains(&check.timeout_ms);
            is_timed
                && Check::GRACE_MS.contains(&check.grace_ms)
                && matches!(check.kind, CheckKind::Exec { .. })
        };
        let signals = format!("expected one of {}", Self::STOP_SIGNALS.join(", "));
        let mounts = format!("a service has at most {} mounts", FileMount::COUNT_MAX);
        let rules = [
            (
                self.user.as_ref().is_none_or(|user| user.splitn(2, ':').all(is_name)),
                "user",
                "expected a user's name or id, with an optional group, such as \"1000:1000\"",
            ),
            (
                self.working_dir.as_deref().is_none_or(is_folder),
                "working_dir",
                "expected an absolute path, such as \"/app\"",
            ),
            (
                self.stop_signal.as_deref().is_none_or(|name| Self::STOP_SIGNALS.contains(&name)),
                "stop_signal",
                &signals,
            ),
            (is_size(self.disk_bytes), "resources.disk", "expected 1 MiB to 64 TiB"),
            (is_size(self.shm_bytes), "resources.shm", "expected 1 MiB to 64 TiB"),
            (
                self.entrypoint
                    .as_ref()
                    .is_none_or(|words| words.len() + self.args.iter().flatten().count() > 0),
                "entrypoint",
                "it is empty and drops the image's `CMD`, so `args` must name the program",
            ),
            (self.mounts.len() <= FileMount::COUNT_MAX, "mount", &mounts),
            (self.tmpfs.len() <= FileMount::COUNT_MAX, "tmpfs", &mounts),
            (
                self.healthcheck.as_ref().is_none_or(is_check),
                "healthcheck",
                "expected a valid check of kind \"exec\"",
            ),
        ];
        let broken = rules.into_iter().filter(|(holds, ..)| !holds).map(|(_, key, what)| (key, what));
        let of_mounts = self.mounts.iter().take(FileMount::COUNT_MAX).filter_map(|mount| {
            Some((
                "mount",
                FileMount::source_fault(&mount.source).or_else(|| Volume::path_fault(&mount.path))?,
            ))
        });
        let of_tmpfs = self.tmpfs.iter().find_map(|path| Some(("tmpfs", Self::tmpfs_fault(path)?)));
        broken.chain(of_mounts).chain(of_tmpfs).map(|(key, what)| (key, what.to_owned())).collect()
    }
}

/// An image's `HEALTHCHECK`, as engines report it. Times are in nanoseconds, and 0 means Docker's default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageHealthcheck {
    test: Option<Vec<String>>,
    interval: i64,
    timeout: i64,
    start_period: i64,
    retries: i64,
}

impl ImageHealthcheck {
    /// The check that it stands for; `None` if it is turned off.
    #[must_use]
    pub fn check(&self) -> Option<Check> {
        let words = match self.test.as_deref()? {
            [kind, words @ ..] if kind == "CMD" && !words.is_empty() => words.to_vec(),
            [kind, words @ ..] if kind == "CMD-SHELL" && !words.is_empty() => {
                vec!["/bin/sh".to_owned(), "-c".to_owned(), words.join(" ")]
            }
            _ => return None,
        };
        let within = |value: u64, range: RangeInclusive<u64>| value.clamp(*range.start(), *range.end());
        let ms = |ns: i64, default: u64| {
            u64::try_from(ns).ok().filter(|ns| *ns > 0).map_or(default, |ns| ns / 1_000_000)
        };
        let every_ms = within(ms(self.interval, 30_000), Check::EVERY_MS);
        let down =
            u32::try_from(self.retries).ok().filter(|count| *count > 0).unwrap_or(3).min(*Check::TIMES.end());
        Some(Check {
            // Only the image's shell expands its variables.
            kind: CheckKind::Exec { run: words.iter().map(|word| word.replace('$', "$$")).collect() },
            port: None,
            every_ms,
            timeout_ms: within(ms(self.timeout, 30_000), Check::TIMEOUT_MS),
            // Docker gives up on a start after the start period and all retries.
            grace_ms: within(ms(self.start_period, 0) + every_ms * u64::from(down), Check::GRACE_MS),
            up: 1,
            down,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn check(json: &str) -> Option<Check> {
        serde_json::from_str::<ImageHealthcheck>(json).unwrap().check()
    }

    #[test]
    fn a_healthcheck_has_docker_s_defaults() {
        let shell = check(r#"{"Test":["CMD-SHELL","pg_isready -U $USER"]}"#).unwrap();
        assert_eq!(
            shell.kind,
            CheckKind::Exec { run: ["/bin/sh", "-c", "pg_isready -U $$USER"].map(String::from).into() }
        );
        assert_eq!(
            (shell.every_ms, shell.timeout_ms, shell.grace_ms, shell.down),
            (30_000, 30_000, 90_000, 3)
        );
        let odd = check(
            r#"{"Test":["CMD","x"],"Interval":1,"Timeout":9223372036854775807,"StartPeriod":-1,"Retries":999}"#,
        );
        assert!(ContainerSpec { healthcheck: odd, ..ContainerSpec::default() }.faults().is_empty());
        for off in ["{}", r#"{"Test":null}"#, r#"{"Test":["NONE"]}"#, r#"{"Test":["CMD"]}"#] {
            assert_eq!(check(off), None, "{off}");
        }
    }

    #[test]
    fn a_mount_s_source_stays_in_the_bundle() {
        for source in ["nginx.conf", "conf/a b", "."] {
            assert_eq!(FileMount::source_fault(source), None, "{source}");
        }
        for source in ["", "/etc", "../x", "a/../../x", "a/*", "a\n"] {
            assert!(FileMount::source_fault(source).is_some(), "{source}");
        }
    }
}
