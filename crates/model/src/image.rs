//! Container images, what an instance may use of its host, and the folders that outlive it.

use crate::names::{SecretName, VolumeName};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// A container image.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Image {
    /// `registry/name:tag` or `registry/name@sha256:…`. A deploy pins a tag to its digest. Empty: the service's bundle is
    /// the image, as an OCI layout.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reference: String,
    /// The user at the registry; empty: nobody signs in.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The secret with the user's password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<SecretName>,
    /// The port on which its program listens, which it also gets as `PORT`. Default: the image's `EXPOSE`, or 8080.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl Image {
    /// The port of programs in images that name none.
    pub const PORT_DEFAULT: u16 = 8080;
    /// Maximum length of a reference, in bytes.
    pub const REFERENCE_BYTES_MAX: usize = 512;

    /// Completes a name without a registry as Docker does: `postgres:17` is `docker.io/library/postgres:17`.
    #[must_use]
    pub fn qualified(text: &str) -> String {
        match text.split_once('/') {
            _ if text.is_empty() => String::new(),
            Some((first, _)) if is_registry(first) => text.to_owned(),
            Some(_) => format!("docker.io/{text}"),
            None => format!("docker.io/library/{text}"),
        }
    }

    /// What is wrong with a reference, if anything.
    #[must_use]
    pub fn reference_fault(text: &str) -> Option<String> {
        let shown: String = text.escape_debug().take(80).collect();
        let known = |b: u8| b.is_ascii_alphanumeric() || b"._-/:@+".contains(&b);
        let is_shaped = text.bytes().all(known) && text.starts_with(|c: char| c.is_ascii_alphanumeric());
        let has_parts = text.split('/').all(|part| !part.is_empty());
        (text.len() > Self::REFERENCE_BYTES_MAX || !is_shaped || !has_parts).then(|| {
            format!("`{shown}` names no image; write for example \"postgres:17\" or \"ghcr.io/acme/web:v3\"")
        })
    }
}

fn is_registry(first_part: &str) -> bool {
    first_part.contains(['.', ':']) || first_part == "localhost"
}

/// What an instance may use of its host. Default: as much as is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Resources {
    /// Processors, in thousandths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_millis: Option<u32>,
    /// Memory, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Processes and threads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processes: Option<u32>,
}

impl Resources {
    /// The valid range of [`Self::cpu_millis`].
    pub const CPU_MILLIS: RangeInclusive<u32> = 10..=1_024_000;
    /// The valid range of [`Self::memory_bytes`].
    pub const MEMORY_BYTES: RangeInclusive<u64> = 4 << 20..=64 << 40;
    /// The valid range of [`Self::processes`].
    pub const PROCESSES: RangeInclusive<u32> = 1..=1_000_000;

    /// Whether nothing is limited.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Lists the values that are out of range, each with the name of its field and what is valid.
    #[must_use]
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let cpu = self.cpu_millis.is_some_and(|value| !Self::CPU_MILLIS.contains(&value));
        let memory = self.memory_bytes.is_some_and(|value| !Self::MEMORY_BYTES.contains(&value));
        let processes = self.processes.is_some_and(|value| !Self::PROCESSES.contains(&value));
        let all = [
            (cpu, "cpu_millis", "expected 10 to 1024000"),
            (memory, "memory_bytes", "expected 4 MiB to 64 TiB"),
            (processes, "processes", "expected 1 to 1000000"),
        ];
        all.into_iter().filter(|(wrong, ..)| *wrong).map(|(_, name, what)| (name, what.to_owned())).collect()
    }
}

/// A folder that stays on its host when the instance is replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Volume {
    /// Its name, unique in the service.
    pub name: VolumeName,
    /// Where a container sees it, absolute; or for another program, the folder of its files that it replaces, relative.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The most that it may hold. A program that writes more is killed, and does not start until there is room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// The volume or folder that it stands for in a Compose file, by which the next deploy of that file recognizes it.
    /// Hosts don't get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

impl Volume {
    /// A volume with nothing but a name.
    #[must_use]
    pub const fn named(name: VolumeName) -> Self {
        Self { name, path: None, size_bytes: None, source: None }
    }

    /// What is wrong with its size, if anything.
    #[must_use]
    pub fn size_fault(bytes: u64) -> Option<&'static str> {
        (bytes < 1 << 20).then_some("a volume has at least 1 MiB")
    }

    /// Maximum volumes of a service.
    pub const COUNT_MAX: usize = 16;

    /// The variable with the volume's path: `VOLUME_DATA` for `data`.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("VOLUME_{}", self.name.as_str().to_uppercase().replace('-', "_"))
    }

    /// Where a container sees it.
    #[must_use]
    pub fn path_in_container(&self) -> String {
        self.path.clone().unwrap_or_else(|| format!("/volumes/{}", self.name))
    }

    /// The folder of a program's files that it replaces.
    #[must_use]
    pub fn path_in_app(&self) -> Option<&str> {
        self.path.as_deref().filter(|path| !path.starts_with('/'))
    }

    /// The validation error of a mount path: absolute in a container, and otherwise relative.
    #[must_use]
    pub fn path_fault_for(path: &str, is_container: bool) -> Option<&'static str> {
        if is_container {
            return Self::path_fault(path);
        }
        (path.contains(char::is_control) || Self::path_fault(&format!("/{path}")).is_some())
            .then_some("without a container, it is a folder among the app's files, such as \"media\"")
    }

    /// The validation error of a mount path in a container.
    #[must_use]
    pub fn path_fault(path: &str) -> Option<&'static str> {
        let is_clean = path.split('/').skip(1).all(|part| !matches!(part, "" | "." | ".."));
        let is_path =
            path.starts_with('/') && path.len() <= 1024 && is_clean && !path.contains([':', ',', '\0']);
        (!is_path).then_some("it is an absolute path in the container, such as \"/var/lib/postgresql/data\"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_without_a_registry_is_on_docker_hub() {
        for text in ["ghcr.io/acme/web:v3", "localhost:5000/web", "docker.io/library/redis@sha256:00"] {
            assert_eq!((Image::reference_fault(text), Image::qualified(text).as_str()), (None, text));
        }
        assert_eq!(Image::qualified("postgres:17.2"), "docker.io/library/postgres:17.2");
        assert_eq!(Image::qualified("grafana/loki:3.1"), "docker.io/grafana/loki:3.1");
        for text in ["", "ghcr.io/", "a b/c", "-x.y/z", "http://a.b/c"] {
            assert!(Image::reference_fault(text).is_some(), "{text}");
        }
    }

    #[test]
    fn volumes_have_a_variable_and_a_clean_path() {
        let volume = Volume::named("pg-data".parse().expect("a name"));
        assert_eq!(
            (volume.variable().as_str(), volume.path_in_container().as_str()),
            ("VOLUME_PG_DATA", "/volumes/pg-data")
        );
        assert_eq!(Volume::path_fault("/var/lib/x"), None);
        for path in ["", "/", "data", "/a/../b", "/a//b", "/a:b"] {
            assert!(Volume::path_fault(path).is_some(), "{path}");
        }
    }
}
