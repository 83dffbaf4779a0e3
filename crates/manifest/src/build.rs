//! Parses `build` of a service.

mod dockerfile;

use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::SecretName;
use atoll_model::build::{BuildRecipe, PACKAGE_RULE, PATH_RULE, VARIABLE_RULE, is_inside, is_package};
use atoll_model::runtime::{Runtime, VersionRange};
use atoll_model::spec::BuiltFiles;
use atoll_model::variable::is_variable;
use std::collections::BTreeMap;

/// With one of these keys, the manifest describes the build. Without any, a Dockerfile does.
const COMMAND_KEYS: &[&str] = &["runtime", "packages", "install", "command"];
/// The working directory of an image that is built from commands.
pub(super) const APP_FOLDER: &str = "/app";
const ARGUMENTS_MAX: usize = 256;
const SECRETS_MAX: usize = 32;
const PATHS_MAX: usize = 64;
const PACKAGES_MAX: usize = 64;

/// How a service is built from its source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Build {
    /// The folder of the source, relative to the manifest's. Without [`Self::dockerfile`], it can be a Dockerfile
    /// instead, whose folder is then the context.
    pub context: String,
    /// The Dockerfile, relative to the context.
    pub dockerfile: Option<String>,
    /// Variables of the build, which are the values of a Dockerfile's `ARG` instructions.
    pub args: BTreeMap<String, String>,
    /// The stage to build instead of the last one.
    pub target: Option<String>,
    /// The secrets that the build can read, by their variables.
    pub secrets: BTreeMap<String, SecretName>,
    /// The required version of each runtime, such as `python` and `3.12`.
    pub runtime: BTreeMap<String, String>,
    /// The packages of conda-forge that the app needs, such as `libpq`.
    pub packages: Vec<String>,
    /// The shell command that installs dependencies.
    pub install: Option<String>,
    /// The files and folders that [`Self::install`] reads. Empty: the whole source.
    pub install_files: Vec<String>,
    /// The shell command that builds the app.
    pub command: Option<String>,
    /// Folders of the result that come first in `PATH`.
    pub path: Vec<String>,
    /// The base image in which the commands run. Default: they run in the sandbox.
    pub image: Option<String>,
    /// Whether the service has `files = []`: it gets its runtimes and packages, and none of the app's files.
    pub omits_source: bool,
}

impl Build {
    /// Whether the manifest describes the build, rather than a Dockerfile.
    #[must_use]
    pub fn has_commands(&self) -> bool {
        self.install.is_some()
            || self.command.is_some()
            || !self.runtime.is_empty()
            || !self.packages.is_empty()
    }

    /// Whether the result is a container image, rather than a folder.
    #[must_use]
    pub fn makes_image(&self) -> bool {
        self.image.is_some() || !self.has_commands()
    }

    /// What a host needs besides the source. The commands for an image are in its [`Self::dockerfile`].
    #[must_use]
    pub fn recipe(&self) -> BuildRecipe {
        let Self { args, target, secrets, runtime, packages, install, install_files, command, path, .. } =
            self.clone();
        let variables = BuildRecipe { args, secrets, ..BuildRecipe::default() };
        match self.makes_image() {
            true => BuildRecipe { makes_image: true, target, ..variables },
            false => BuildRecipe { runtime, packages, install, install_files, command, path, ..variables },
        }
    }

    /// What instances must know of the result, unless that is an image.
    pub(super) fn built_files(&self) -> Option<BuiltFiles> {
        (!self.makes_image()).then(|| BuiltFiles { path: self.path.clone() })
    }
}

/// Whether the service has a `build` whose result is a container image.
pub(super) fn makes_image(service: &Section<'_, '_>) -> bool {
    service.get("build").is_some_and(|build| {
        build.get_ref().as_table().is_none_or(|table| {
            table.get("image").is_some() || COMMAND_KEYS.iter().all(|key| table.get(*key).is_none())
        })
    })
}

/// Whether the service's commands are built into an image, whose files are then in [`APP_FOLDER`].
pub(super) fn has_base_image(service: &Section<'_, '_>) -> bool {
    service.get("build").and_then(|build| build.get_ref().as_table()?.get("image")).is_some()
}

/// Reads `build = "PATH"`, or the table.
pub(super) fn read(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Build> {
    if !service.is_absent_or_table("build") {
        return service.string("build", problems).map(|(context, _)| Build { context, ..Build::default() });
    }
    let has_no_files =
        service.get("files").and_then(|files| files.get_ref().as_array()).is_some_and(|all| all.is_empty());
    let table = service.table("build", problems)?;
    table.check_keys(keys::service::BUILD.names, problems);
    check_combination(&table, problems);
    for key in ["context", "install_files"].into_iter().filter(|_| has_no_files) {
        if let Some(at) = table.span_of(key) {
            problems.add(at, &table.path_of(key), "with `files = []`, the build has no source");
        }
    }
    let [context, dockerfile, target, install, command, image] =
        ["context", "dockerfile", "target", "install", "command", "image"].map(|key| {
            let (text, at) = table.string(key, problems)?;
            if text.is_empty() {
                problems.add(at, &table.path_of(key), "it is empty; leave it out");
            } else if let Some(what) = atoll_model::Image::reference_fault(&text).filter(|_| key == "image") {
                problems.add(at, &table.path_of(key), what);
            }
            Some(text)
        });
    let [args, secrets, runtime] = ["args", "secrets", "runtime"].map(|key| table.table(key, problems));
    Some(Build {
        context: context.unwrap_or_else(|| ".".to_owned()),
        dockerfile,
        args: args.map(|args| read_args(&args, problems)).unwrap_or_default(),
        target,
        secrets: secrets.map(|secrets| read_secrets(&secrets, problems)).unwrap_or_default(),
        runtime: runtime.map(|runtime| read_runtime(&runtime, problems)).unwrap_or_default(),
        packages: read_packages(&table, problems),
        install,
        install_files: read_paths(&table, "install_files", problems),
        command,
        path: read_paths(&table, "path", problems),
        image,
        omits_source: has_no_files && !makes_image(service),
    })
}

/// Reports keys that would have no effect.
fn check_combination(table: &Section<'_, '_>, problems: &mut Problems<'_>) {
    let mut refuse = |keys: &[&str], what: &str| {
        for (key, at) in keys.iter().filter_map(|key| Some((key, table.span_of(key)?))) {
            problems.add(at, &table.path_of(key), what);
        }
    };
    if COMMAND_KEYS.iter().any(|key| table.get(key).is_some()) {
        let what = "it is for a Dockerfile, and this build has `install`, `command` or `runtime`";
        refuse(&["dockerfile", "target"], what);
    } else {
        refuse(&["path", "image"], "it needs `install`, `command` or `runtime`");
    }
    if table.get("image").is_some() {
        refuse(&["packages"], "it is for a build without `image`: let `install` add packages to the image");
    }
    if table.get("install").is_none() {
        refuse(&["install_files"], "it belongs to `install`, which is missing");
    }
}

fn read_runtime(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> BTreeMap<String, String> {
    let names = Runtime::ALL.map(|runtime| runtime.name);
    table.check_keys(&names, problems);
    if table.is_empty() {
        problems.add(table.span(), table.path(), "it names no runtime, such as `python = \"3.12\"`");
    }
    let version = |name: &str| {
        let (range, at) = table.string(name, problems)?;
        if let Err(error) = range.parse::<VersionRange>() {
            problems.add(at, &table.path_of(name), error.to_string());
        }
        Some((name.to_owned(), range))
    };
    names.into_iter().filter_map(version).collect()
}

fn read_packages(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Vec<String> {
    let listed = table.list::<String>("packages", PACKAGES_MAX, problems);
    if let Some(at) = table.span_of("packages").filter(|_| listed.is_empty()) {
        problems.add(at, &table.path_of("packages"), "it names no package; leave it out");
    }
    let checked = |(package, at): (String, _)| {
        if !is_package(&package) {
            problems.add(at, &table.path_of("packages"), PACKAGE_RULE);
        }
        package
    };
    listed.into_iter().map(checked).collect()
}

/// Reads paths inside the context.
fn read_paths(table: &Section<'_, '_>, key: &str, problems: &mut Problems<'_>) -> Vec<String> {
    let listed = table.list::<String>(key, PATHS_MAX, problems);
    let inside = |(text, at): (String, _)| {
        let path = text.strip_prefix("./").unwrap_or(&text).trim_end_matches('/');
        if !is_inside(path) {
            problems.add(at, &table.path_of(key), PATH_RULE);
        }
        path.to_owned()
    };
    listed.into_iter().map(inside).collect()
}

fn read_secrets(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> BTreeMap<String, SecretName> {
    if table.len() > SECRETS_MAX {
        problems.add(table.span(), table.path(), format!("a build has at most {SECRETS_MAX} secrets"));
        return BTreeMap::new();
    }
    let secret = |(name, at): (&str, _)| {
        if !is_variable(name) {
            problems.add(at, &table.path_of(name), VARIABLE_RULE);
            return None;
        }
        let (text, at) = table.string(name, problems)?;
        // The text may be the secret's value, which an error must not repeat.
        let what = "expected the name of a secret, which `atoll secrets set NAME` stores";
        let secret = text.parse().map_err(|_| problems.add(at, &table.path_of(name), what)).ok()?;
        Some((name.to_owned(), secret))
    };
    table.keys_with_spans().filter_map(secret).collect()
}

fn read_args(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> BTreeMap<String, String> {
    if table.len() > ARGUMENTS_MAX {
        problems.add(table.span(), table.path(), format!("a build has at most {ARGUMENTS_MAX} arguments"));
        return BTreeMap::new();
    }
    let argument = |(name, at): (&str, _)| {
        if name.is_empty() || name.contains(|char: char| char == '=' || char.is_control()) {
            problems.add(at, &table.path_of(name), "the name of an argument can't be empty or contain `=`");
            return None;
        }
        let (value, at) = table.string(name, problems)?;
        if value.contains("${secret:") {
            let what = "arguments can end up in the result: name secrets under `secrets`";
            problems.add(at, &table.path_of(name), what);
        }
        Some((name.to_owned(), value))
    };
    table.keys_with_spans().filter_map(argument).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn build(value: &str) -> Result<Build, String> {
        let text = format!(
            "manifest = 1\napp = \"shop\"\nregions.fra.min = 1\n[service.web]\nrun = [\"a\"]\nbuild = {value}\n"
        );
        match crate::parse(&text, "atoll.toml", Path::new("/")) {
            Ok(manifest) => Ok(manifest.builds.into_values().next().unwrap()),
            Err(errors) => Err(errors[0].to_string()),
        }
    }

    #[test]
    fn a_build_is_a_path_or_a_table() {
        assert_eq!(build("{}"), build("\".\""));
        let read = build(r#"{ context = "a", dockerfile = "b/File", args = { V = "$1" }, target = "c" }"#);
        let expected = Build {
            context: "a".to_owned(),
            dockerfile: Some("b/File".to_owned()),
            args: [("V".to_owned(), "$1".to_owned())].into(),
            target: Some("c".to_owned()),
            ..Build::default()
        };
        assert_eq!(read, Ok(expected));
    }

    #[test]
    fn commands_make_an_image_only_with_a_base_image() {
        let read = build(r#"{ install = "a", install_files = ["./b/"], path = ["c/d"] }"#).unwrap();
        assert_eq!((&read.install_files[0][..], &read.path[0][..], read.makes_image()), ("b", "c/d", false));
        assert!(build(r#"{ command = "a", image = "node:22" }"#).unwrap().makes_image());
    }

    #[test]
    fn faults_name_their_key() {
        for (value, error) in [
            ("1", "service.web.build: expected a string"),
            (r#"{ dockerfil = "a" }"#, "did you mean `dockerfile`"),
            (r#"{ target = "" }"#, "build.target: it is empty"),
            ("{ args = { A = 1 } }", "build.args.A: expected a string"),
            (r#"{ args = { "A=B" = "c" } }"#, "contain `=`"),
            (r#"{ args = { A = "${secret:a}" } }"#, "name secrets under `secrets`"),
            (r#"{ secrets = { "1" = "a" } }"#, "letters, digits"),
            (r#"{ secrets = { A = "Hunter 2" } }"#, "expected the name of a secret"),
            (r#"{ runtime = { pyton = "3" } }"#, "did you mean `python`"),
            (r#"{ runtime = { node = "lts" } }"#, "runtime.node: expected a version"),
            (r#"{ install = "a", target = "b" }"#, "build.target: it is for a Dockerfile"),
            (r#"{ packages = ["libPQ >1"] }"#, "build.packages: expected a package of conda-forge"),
            (r#"{ packages = ["libpq"], image = "b" }"#, "build.packages: it is for a build without `image`"),
            (r#"{ image = "python" }"#, "build.image: it needs `install`"),
            (r#"{ command = "a", install_files = ["b"] }"#, "belongs to `install`"),
            (r#"{ command = "a", path = ["../b"] }"#, "inside the context"),
            (r#"{ command = "a", path = ["/b"] }"#, "inside the context"),
            ("{ packages = ['a'], context = 'b' }\nfiles = []", "the build has no source"),
            ("{ packages = ['a'] }\nfiles = ['b']", "its files are the result of `build`"),
        ] {
            let found = build(value).unwrap_err();
            assert!(found.contains(error), "{value}: {found}");
        }
    }
}
