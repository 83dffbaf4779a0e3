//! Installs packages of conda-forge into the app's cache, with micromamba. That runs as a part of the build, so packages'
//! scripts have only the tenant's rights.

use super::shell::PYTHON_VARIABLES;
use super::step::{mark_used, remove_oldest};
use super::{BuilderTask, TASK_VARIABLE};
use atoll_bundle::{Digest, remove_tree};
use atoll_http_client::{Client, Limits, ProxySettings};
use bytes::Bytes;
use serde::Deserialize;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The package that a host without micromamba gets, and for each processor its folder in the channel and its SHA-256.
const MICROMAMBA: &str = "micromamba-2.9.0-0.tar.bz2";
const MICROMAMBA_BUILDS: [(&str, &str, &str); 2] = [
    ("x86_64", "linux-64", "8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd"),
    ("aarch64", "linux-aarch64", "e705ffeed90ce0659eb546e4b1e1028c9eaf0bc9cc854867b19ac5ce0ba5852f"),
];
const DOWNLOAD_LIMITS: Limits = Limits { timeout: Duration::from_secs(300), body_bytes_max: 32 << 20 };
/// Within an environment: each package's name, version, build and SHA-256. It is written last.
const LOCK_FILE: &str = "packages.lock";
/// Environments that are kept for an app. A build has up to two.
const ENVIRONMENTS_KEPT: usize = 6;
const UNUSED_FOLDERS: [&str; 5] = ["conda-meta", "man", "share/man", "share/doc", "share/info"];
const TERMINALS: [&str; 7] = ["ansi", "dumb", "linux", "screen", "tmux", "vt100", "xterm"];
/// Lets `ctypes` find the packages' libraries from a virtual environment too. Then compiles the standard library again: the
/// package's files would be checked by their times, which a bundle lacks.
const PREPARE_PYTHON: &str = r#"import compileall, ctypes.util, pathlib, re, sysconfig
util = pathlib.Path(ctypes.util.__file__)
util.write_text(util.read_text().replace("join(sys.prefix, 'lib', fullname)", "join(sys.base_prefix, 'lib', fullname)"))
compileall.compile_dir(sysconfig.get_path("stdlib"), force=True, quiet=2, rx=re.compile("/(site-packages|idlelib|tests?)/"))"#;

/// Why packages are not installed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CondaError {
    #[error("the host provides none (`host.builds.conda_channel` is empty)")]
    Disabled,
    #[error("micromamba can't be downloaded from {url} (`host.builds.conda_channel`): {cause}")]
    Download { url: String, cause: String },
    #[error("{channel} (`host.builds.conda_channel`) can't be read: {cause:.200}")]
    Index { channel: String, cause: String },
    #[error("micromamba has failed; the build's output has the cause")]
    Install,
    #[error("the installer has failed: {0}")]
    Io(#[from] io::Error),
}

/// A folder with installed packages.
pub(super) struct Environment {
    pub(super) folder: PathBuf,
    /// The text of its [`LOCK_FILE`].
    pub(super) lock: String,
}

impl Environment {
    pub(super) fn version_of(&self, package: &str) -> Option<&str> {
        self.lock.lines().find_map(|line| line.strip_prefix(package)?.strip_prefix(' ')?.split(' ').next())
    }
}

#[derive(Deserialize)]
struct PackageRecord {
    name: String,
    version: String,
    build: String,
    #[serde(default)]
    sha256: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SearchOutput {
    result: SearchResult,
    log_history: Vec<LogRecord>,
}

#[derive(Deserialize)]
struct LogRecord {
    message: String,
}

#[derive(Default, Deserialize)]
struct SearchResult {
    pkgs: Vec<PackageRecord>,
}

/// The installer of one build.
pub(super) struct Conda<'a> {
    task: &'a BuilderTask,
    /// The folder of micromamba's downloads. They are larger than the environments, and are removed afterwards.
    scratch: PathBuf,
    program: Option<PathBuf>,
}

impl<'a> Conda<'a> {
    pub(super) fn new(task: &'a BuilderTask) -> Self {
        Self { task, scratch: task.cache.join("conda"), program: None }
    }

    fn environments(&self) -> PathBuf {
        self.task.cache.join("runtimes")
    }

    fn folder(&self, wanted: &str, prefix: Option<&Path>) -> PathBuf {
        let key = serde_json::json!([wanted, prefix.is_some(), self.task.conda_channel]).to_string();
        self.environments().join(&Digest::of(key.as_bytes()).to_string()[..16])
    }

    /// The environment that an earlier build has made for the same requirements.
    pub(super) fn cached(&self, wanted: &str, prefix: Option<&Path>) -> Option<Environment> {
        let folder = self.folder(wanted, prefix);
        let lock = fs::read_to_string(folder.join(LOCK_FILE)).ok().filter(|_| !self.task.order.is_fresh)?;
        mark_used(&folder).ok().map(|()| Environment { folder, lock })
    }

    /// The released versions of a package, in ascending order.
    pub(super) fn versions(&mut self, package: &str) -> Result<Vec<Vec<u32>>, CondaError> {
        let output =
            self.micromamba("search")?.args(["--json", package]).stderr(Stdio::inherit()).output()?;
        let SearchOutput { result, log_history } = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let numbers =
            |record: &PackageRecord| record.version.split('.').map(|part| part.parse().ok()).collect();
        let mut versions: Vec<Vec<u32>> = result.pkgs.iter().filter_map(numbers).collect();
        versions.sort_unstable();
        // An unreachable channel looks like an empty one.
        if versions.is_empty() {
            let cause = log_history
                .into_iter()
                .next()
                .map_or_else(|| format!("it has no `{package}`"), |log| log.message);
            Err(CondaError::Index { channel: self.task.conda_channel.clone(), cause })
        } else {
            Ok(versions)
        }
    }

    /// Installs `specs`, for use at `prefix` or else in place.
    pub(super) fn create(
        &mut self,
        wanted: &str,
        prefix: Option<&Path>,
        specs: &[String],
    ) -> Result<Environment, CondaError> {
        let folder = self.folder(wanted, prefix);
        remove_tree(&folder.join(LOCK_FILE))?;
        remove_tree(&folder)?;
        fs::create_dir_all(self.environments())?;
        remove_oldest(&self.environments(), ENVIRONMENTS_KEPT - 1)?;
        let mut command = self.micromamba("create")?;
        command.args(["--yes", "--no-pyc", "--prefix"]).arg(&folder);
        if let Some(prefix) = prefix {
            command.arg("--relocate-prefix").arg(prefix);
        }
        // With `--quiet`, it would not print its errors either.
        if !command.args(specs).stdout(Stdio::null()).status()?.success() {
            return Err(CondaError::Install);
        }
        let lock = list_packages(&folder)?;
        UNUSED_FOLDERS.iter().try_for_each(|unused| remove_tree(&folder.join(unused)))?;
        remove_rare_terminals(&folder.join("share/terminfo"))?;
        let mut python = Command::new(folder.join("bin/python3"));
        // Without a Python, or with an old one, there is nothing to gain.
        let _is_prepared = python.args(["-c", PREPARE_PYTHON]).envs(PYTHON_VARIABLES).output().is_ok();
        atoll_process::files::write_atomic(&folder.join(LOCK_FILE), lock.as_bytes(), 0o644)?;
        Ok(Environment { folder, lock })
    }

    fn micromamba(&mut self, subcommand: &str) -> Result<Command, CondaError> {
        let program = match self.program.take() {
            Some(program) => program,
            None => self.find_program()?,
        };
        let mut command = Command::new(self.program.insert(program));
        command.env_remove(TASK_VARIABLE).envs(&self.task.environment).env("HOME", &self.scratch);
        command.args([subcommand, "--no-rc", "--no-env", "--root-prefix"]).arg(self.scratch.join("root"));
        command.args(["--override-channels", "--channel", &self.task.conda_channel]).stdin(Stdio::null());
        if let Some(authorities) = self.task.environment.get("SSL_CERT_FILE") {
            command.args(["--ssl-verify", authorities]);
        }
        Ok(command)
    }

    fn find_program(&self) -> Result<PathBuf, CondaError> {
        if self.task.conda_channel.is_empty() {
            return Err(CondaError::Disabled);
        }
        remove_tree(&self.scratch)?;
        fs::create_dir(&self.scratch)?;
        let version = Command::new("micromamba").arg("--version").env("HOME", &self.scratch).output();
        if version.is_ok_and(|output| output.stdout.starts_with(b"2.")) {
            return Ok("micromamba".into());
        }
        let build = MICROMAMBA_BUILDS.iter().find(|(processor, ..)| *processor == std::env::consts::ARCH);
        let (_, folder, sha256) =
            build.ok_or_else(|| io::Error::other("there is none for this processor"))?;
        let url = format!("{}/{folder}/{MICROMAMBA}", self.task.conda_channel);
        let package = self.download(&url, sha256).map_err(|cause| CondaError::Download { url, cause })?;
        tar::Archive::new(bzip2::read::BzDecoder::new(&package[..])).unpack(&self.scratch)?;
        Ok(self.scratch.join("bin/micromamba"))
    }

    fn download(&self, url: &str, sha256: &str) -> Result<Bytes, String> {
        let request = http::Request::get(url).body(Bytes::new()).map_err(|error| error.to_string())?;
        let proxies = ProxySettings::from_variables(|name| self.task.environment.get(name).cloned());
        let fetch = async {
            let client = Client::builder().proxies(proxies).redirects(5).retries(2).build();
            client.fetch(request, DOWNLOAD_LIMITS).await
        };
        let executor = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let response =
            executor.map_err(|error| error.to_string())?.block_on(fetch).map_err(|error| error.cause())?;
        match response.status() {
            status if !status.is_success() => Err(status.to_string()),
            _ if Digest::of(response.body()).to_string() != sha256 => {
                Err("it has another SHA-256".to_owned())
            }
            _ => Ok(response.into_body()),
        }
    }
}

impl Drop for Conda<'_> {
    fn drop(&mut self) {
        let _is_removed_next_time = remove_tree(&self.scratch).is_err();
    }
}

/// Ncurses describes thousands of terminals, some by links whose names differ only in case, which no bundle can have.
fn remove_rare_terminals(terminfo: &Path) -> io::Result<()> {
    for group in fs::read_dir(terminfo).into_iter().flatten() {
        for entry in fs::read_dir(group?.path())? {
            let entry = entry?;
            if !TERMINALS.iter().any(|name| entry.file_name().as_encoded_bytes().starts_with(name.as_bytes()))
            {
                fs::remove_file(entry.path())?;
            }
        }
    }
    Ok(())
}

/// The text of the [`LOCK_FILE`].
fn list_packages(environment: &Path) -> io::Result<String> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(environment.join("conda-meta"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            let PackageRecord { name, version, build, sha256 } = serde_json::from_slice(&fs::read(path)?)?;
            lines.push(format!("{name} {version} {build} {sha256}\n"));
        }
    }
    lines.sort_unstable();
    Ok(lines.concat())
}
