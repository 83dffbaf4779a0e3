//! Builds on the platform: what a client asks for, what a host is told, and what comes of it.

use crate::names::SecretName;
use crate::runtime::{Runtime, VersionRange};
use crate::spec::{Bundle, Check};
use crate::variable::is_variable;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The service to which an app's build jobs belong. A build has none of the rights of the service that it builds.
pub const SERVICE: &str = "atoll-build";
/// The folder of a source bundle with the build's context.
pub const SOURCE_FOLDER: &str = "source";
/// The file of a source bundle that describes the build of an image.
pub const DOCKERFILE: &str = "Dockerfile";
/// The named build context with the host's `sh` and `busybox`, from which self-tests make their images.
pub const SYSTEM_TOOLS: &str = "atoll-system-tools";
/// The app whose previews are the platform's self-tests.
pub const SELF_TEST_APP: &str = "atoll-self-test";

/// How a source is built. A host refuses fields that it does not know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BuildRecipe {
    /// Whether the source bundle's `Dockerfile` is built. Otherwise the commands run in the sandbox.
    pub makes_image: bool,
    /// The Dockerfile's stage to build. Default: the last one.
    pub target: Option<String>,
    /// Variables of the build.
    pub args: BTreeMap<String, String>,
    /// Variables of the build, each with the name of its secret.
    #[schema(value_type = BTreeMap<String, String>)]
    pub secrets: BTreeMap<String, SecretName>,
    /// The range of versions that it needs of each runtime.
    pub runtime: BTreeMap<String, String>,
    /// Packages of conda-forge that the app needs, as `name` or `name=version`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub packages: Vec<String>,
    /// The shell command that installs dependencies.
    pub install: Option<String>,
    /// What `install` sees of the source. Empty: all.
    pub install_files: Vec<String>,
    /// The shell command that builds the app.
    pub command: Option<String>,
    /// Folders that come first in `PATH`.
    pub path: Vec<String>,
    /// For a static site, the only folder that is kept of the result.
    pub site: Option<String>,
}

impl BuildRecipe {
    /// The longest recipe as JSON, in bytes. It travels in a record.
    pub const BYTES_MAX: usize = 32 * 1024;

    /// The first field that is wrong, and why.
    #[must_use]
    pub fn fault(&self) -> Option<(&'static str, &'static str)> {
        let is_range = |(name, range): (&String, &String)| {
            Runtime::named(name).is_some() && range.parse::<VersionRange>().is_ok()
        };
        let is_argument = |name: &String| !name.is_empty() && !name.contains(['=', '\0']);
        let json = serde_json::to_string(self).unwrap_or_default();
        let all = [
            (json.len() <= Self::BYTES_MAX, "recipe", "a build's settings have at most 32 KiB together"),
            (self.runtime.iter().all(is_range), "runtime", "expected known runtimes with ranges of versions"),
            (self.packages.iter().all(|package| is_package(package)), "packages", PACKAGE_RULE),
            (self.args.keys().all(is_argument), "args", "a name can't be empty or contain `=`"),
            (self.secrets.keys().all(|name| is_variable(name)), "secrets", VARIABLE_RULE),
            (self.install_files.iter().all(|path| is_inside(path)), "install_files", PATH_RULE),
            (self.path.iter().all(|path| is_inside(path)), "path", PATH_RULE),
            (self.site.iter().all(|path| path == "." || is_inside(path)), "site", PATH_RULE),
        ];
        all.into_iter().find(|(holds, ..)| !holds).map(|(_, field, why)| (field, why))
    }
}

/// What [`is_inside`] asks for.
pub const PATH_RULE: &str =
    "expected a path inside the context, without `..`, `:`, `$`, quotes and wildcards";
/// What [`is_variable`] asks for.
pub const VARIABLE_RULE: &str = "a variable's name has letters, digits and `_`";

/// The error message for a name that [`is_package`] refuses.
pub const PACKAGE_RULE: &str = "expected a package of conda-forge, such as `libpq` or `ffmpeg=7`";

/// Whether this is a package's name, with an optional prefix of its version. It can't be an option, a URL or a channel.
#[must_use]
pub fn is_package(package: &str) -> bool {
    let is_word = |word: &str| {
        word.starts_with(|char: char| char.is_ascii_alphanumeric())
            && word.chars().all(|char| matches!(char, 'a'..='z' | '0'..='9' | '.' | '_' | '-'))
    };
    package.splitn(2, '=').all(is_word)
}

/// Whether a path stays inside its folder, and needs no escapes in `PATH` and in a Dockerfile.
#[must_use]
pub fn is_inside(path: &str) -> bool {
    !path.contains(|char: char| char.is_control() || ":*$\"\\".contains(char))
        && path.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

/// What control tells the host of a build.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BuildOrder {
    /// How to build.
    pub recipe: BuildRecipe,
    /// The name of the app's cache, in hex. A later organization of the same name has other ones.
    pub cache: String,
    /// Whether installed dependencies, layers and base images of earlier builds are ignored.
    pub is_fresh: bool,
    /// The registry that replaces Docker Hub.
    pub docker_hub_mirror: Option<String>,
}

/// What a build has made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BuildResult {
    /// The files, or the image as an OCI layout.
    pub bundle: Bundle,
    /// The image's `HEALTHCHECK`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Check>,
}

/// Whether a Dockerfile has a `RUN --mount` of the type `bind`, which is the default.
///
/// Podman leaves the mounted files out of a layer's cache key, so with its cache such a step would keep old sources.
#[must_use]
pub fn has_bind_mount(dockerfile: &str) -> bool {
    let instructions = dockerfile.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut mounts =
        instructions.flat_map(str::split_whitespace).filter_map(|word| word.strip_prefix("--mount="));
    mounts.any(|mount| {
        let kind = mount.split([',', '"', '\'']).find_map(|option| option.strip_prefix("type="));
        !matches!(kind, Some("cache" | "secret" | "ssh" | "tmpfs"))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_mount_without_a_type_is_a_bind_mount() {
        assert!(has_bind_mount("RUN --mount=target=. make"));
        assert!(has_bind_mount(
            "RUN --mount=type=cache,target=/c \\\r\n  --mount=source=a,type=bind,target=/a make"
        ));
        assert!(!has_bind_mount("# RUN --mount=target=. make\nRUN --mount=id=A,type=secret make"));
    }

    #[test]
    fn a_recipe_names_nothing_outside_its_folders() {
        let fault = |json| serde_json::from_str::<BuildRecipe>(json).unwrap().fault().map(|(field, _)| field);
        assert_eq!(fault(r#"{ "path": [".venv/bin"], "site": ".", "runtime": { "go": "*" } }"#), None);
        assert_eq!(fault(r#"{ "secrets": { "../a": "b" } }"#), Some("secrets"));
        assert_eq!(fault(r#"{ "install_files": ["/etc/passwd"] }"#), Some("install_files"));
        assert_eq!(fault(r#"{ "packages": ["libpq", "ffmpeg=7.1"] }"#), None);
        assert_eq!(fault(r#"{ "packages": ["--file=a"] }"#), Some("packages"));
        assert_eq!(fault(r#"{ "packages": ["other::a"] }"#), Some("packages"));
        assert_eq!(fault(r#"{ "site": "a/../.." }"#), Some("site"));
        assert_eq!(fault(r#"{ "runtime": { "perl": "5" } }"#), Some("runtime"));
    }
}
