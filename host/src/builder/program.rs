//! The program that builds images, and the commands in which the two candidates differ.

use super::lowering::Dialect;
use super::{BuilderTask, TASK_VARIABLE, rootfs};
use atoll_model::Check;
use atoll_model::container::ImageHealthcheck;
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The folder into which `atoll setup` puts a current buildah, and the libraries that the system lacks for it.
pub const BUILDAH_FOLDER: &str = "/usr/lib/atoll/buildah";
/// The program's temporary state and its home folder, in the build's [root folder](rootfs).
pub(super) const RUN_FOLDER: &str = "/run/containers";
/// The program's `TMPDIR` in the cache folder, where it keeps cache mounts.
pub(super) const TEMPORARY_FOLDER: &str = "tmp";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BuildProgram {
    Buildah,
    /// The system's podman, which contains an older buildah.
    Podman,
}

impl BuildProgram {
    /// Returns the best one that is installed.
    pub(crate) fn find() -> Option<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        if rootfs::has_program(&Path::new(BUILDAH_FOLDER).join("buildah")) {
            return Some(Self::Buildah);
        }
        std::env::split_paths(&path)
            .any(|folder| rootfs::has_program(&folder.join("podman")))
            .then_some(Self::Podman)
    }

    /// The app's images and layers. The two programs compute cache keys differently, so they share none.
    pub(super) fn store(self, task: &BuilderTask) -> PathBuf {
        task.cache.join(if self == Self::Buildah { "buildah" } else { "storage" })
    }

    pub(super) fn command(self, task: &BuilderTask) -> Command {
        let folder = Path::new(RUN_FOLDER);
        let mut command = Command::new(if self == Self::Buildah {
            Path::new(BUILDAH_FOLDER).join("buildah")
        } else {
            "podman".into()
        });
        command
            .env_remove(TASK_VARIABLE)
            .envs(&task.environment)
            .stdin(Stdio::null())
            .stderr(Stdio::inherit());
        match self {
            Self::Buildah => {
                command.env("LD_LIBRARY_PATH", BUILDAH_FOLDER).env("CONTAINERS_HELPER_BINARY_DIR", folder)
            }
            Self::Podman => command.arg("--events-backend=none").arg("--tmpdir").arg(folder.join("libpod")),
        };
        command.arg("--cgroup-manager=cgroupfs").arg("--root").arg(self.store(task));
        command.arg("--runroot").arg(folder.join("storage"));
        command
            .env("TMPDIR", task.cache.join(TEMPORARY_FOLDER))
            .env("HOME", folder)
            .env("XDG_RUNTIME_DIR", folder);
        command.env("REGISTRY_AUTH_FILE", folder.join("auth.json"));
        command.env("CONTAINERS_REGISTRIES_CONF", folder.join("registries.conf"));
        // It would otherwise create a user namespace within the build's.
        command.env("_CONTAINERS_USERNS_CONFIGURED", "done");
        command
    }

    pub(super) fn dialect(self, task: &BuilderTask) -> io::Result<Dialect> {
        if self == Self::Buildah {
            return Ok(Dialect::Buildah);
        }
        let output = self.command(task).arg("--version").output()?;
        let version = podman_version(&String::from_utf8_lossy(&output.stdout));
        version.map(Dialect::Podman).ok_or_else(|| io::Error::other("`podman --version` prints no version"))
    }

    pub(super) fn healthcheck(self, task: &BuilderTask, image: &str) -> io::Result<Option<Check>> {
        let output = self.command(task).args(["inspect", "--type=image", image]).output()?;
        let facts: Value = serde_json::from_slice(&output.stdout)?;
        let places = [&facts["Docker"]["config"], &facts[0]["Config"], &facts[0]];
        let check = |place: &Value| {
            serde_json::from_value::<ImageHealthcheck>(place["Healthcheck"].clone()).ok()?.check()
        };
        Ok(places.into_iter().find_map(check))
    }

    /// The command that writes an image as an OCI layout.
    pub(super) fn save(self, task: &BuilderTask, image: &str, folder: &Path) -> Command {
        let mut command = self.command(task);
        match self {
            Self::Buildah => command.args([
                "push",
                "--quiet",
                "--disable-compression=false",
                image,
                &format!("oci:{}", folder.display()),
            ]),
            Self::Podman => {
                command.args(["save", "--quiet", "--format=oci-dir", "--output"]).arg(folder).arg(image)
            }
        };
        command
    }
}

/// The major and minor version in the output of `podman --version`.
#[must_use]
pub fn podman_version(output: &str) -> Option<(u32, u32)> {
    let mut numbers = output.split([' ', '.']).filter_map(|number| number.parse().ok());
    numbers.next().zip(numbers.next())
}
