//! `atoll builder`, the program of a build job. It runs the steps, and leaves the result in the app's cache folder, from
//! where [the host](crate::builds) uploads it.
//!
//! For commands it runs in the sandbox, as the tenant. For an image it starts as root, and [isolates](isolation) itself
//! before it reads anything of the tenant.

mod commands;
mod conda;
mod image;
mod isolation;
mod lowering;
mod program;
mod registries;
mod rootfs;
mod runtimes;
mod shell;
mod step;
mod system_tools;

pub(crate) use program::BuildProgram;
pub use program::{BUILDAH_FOLDER, podman_version};

use crate::cgroups::{Hierarchy, OrgCgroups};
use atoll_bundle::{Entry, remove_tree};
use atoll_model::build::BuildOrder;
use atoll_model::size::format_size;
use atoll_model::{Check, Resources};
use atoll_process::files::write_atomic;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use step::{StepError, announce};

/// The variable with the builder's [`BuilderTask`], as JSON.
const TASK_VARIABLE: &str = "ATOLL_BUILD";
/// The value of that variable for the isolated builder, which reads its task from standard input.
const TASK_ON_STDIN: &str = "-";
/// The variables by which a build's tools find a file of CAs.
pub(crate) const CA_VARIABLES: [&str; 7] = [
    "SSL_CERT_FILE",
    "PIP_CERT",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
    "GIT_SSL_CAINFO",
    "CARGO_HTTP_CAINFO",
];
/// Within the cache folder: the result's files, their list, and the [`BuilderOutcome`].
pub(crate) const WORK_FOLDER: &str = "work";
pub(crate) const LIST_FILE: &str = "result.list";
pub(crate) const OUTCOME_FILE: &str = "outcome.json";
/// Exists in the cache folder while that has writes which may not be on disk.
const UNSYNCED_FILE: &str = "unsynced";

/// What the host tells the builder.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BuilderTask {
    pub(crate) job: String,
    pub(crate) order: BuildOrder,
    /// The unpacked source bundle.
    pub(crate) source: PathBuf,
    /// The folder with a file for each secret variable.
    pub(crate) secrets: PathBuf,
    pub(crate) cache: PathBuf,
    /// The node's data folder, which an image's build must not see. A host of an earlier version does not name it.
    pub(crate) data_dir: Option<PathBuf>,
    /// The first of the host's user ids that an image's build gets. `None`: the spare range.
    pub(crate) first_user_id: Option<u32>,
    /// The operator's variables.
    pub(crate) environment: BTreeMap<String, String>,
    /// The URL of the channel with runtimes and packages. Empty: none are provided.
    #[serde(default)]
    pub(crate) conda_channel: String,
    /// The limits for the steps of an image. Commands have those of their sandbox.
    pub(crate) resources: Resources,
    /// The control groups of its organization. A host of an earlier version does not name them.
    pub(crate) cgroups: Option<OrgCgroups>,
    /// Whether it is the host's probe, which throws its cache away and reads errors from stderr.
    #[serde(default)]
    pub(crate) is_probe: bool,
}

impl BuilderTask {
    /// The command that runs this task. `launcher` is the program `atoll`.
    pub(crate) fn command(
        &self,
        launcher: &Path,
        environment: &BTreeMap<String, String>,
    ) -> io::Result<Command> {
        let mut command = Command::new(launcher);
        command.arg("builder").current_dir(&self.source).env_clear().envs(environment);
        command.env(TASK_VARIABLE, serde_json::to_string(self)?);
        if self.order.recipe.makes_image {
            let inherited = ["CONTAINERS_CONF", crate::systemd::UNIT_VARIABLE];
            command.envs(inherited.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        }
        Ok(command)
    }
}

/// What the builder tells the host.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BuilderOutcome {
    pub(crate) job: String,
    /// Why there is no result.
    pub(crate) error: Option<String>,
    pub(crate) healthcheck: Option<Check>,
    /// Whether a step of an image has exceeded the memory limit.
    #[serde(default)]
    pub(crate) is_out_of_memory: bool,
}

/// Runs the build that the environment describes. Returns whether it has a result. The process must have a single thread.
///
/// # Errors
/// It was not started by a host, or can't write into the cache folder.
pub fn run() -> io::Result<bool> {
    let task = std::env::var(TASK_VARIABLE).map_err(|_| io::Error::other("only hosts start the builder"))?;
    if task == TASK_ON_STDIN {
        return run_task(isolation::enter()?);
    }
    let mut task: BuilderTask = serde_json::from_str(&task)?;
    task.cache = task.cache.canonicalize()?;
    if task.order.recipe.makes_image { isolation::run(&task) } else { run_task(task) }
}

fn run_task(mut task: BuilderTask) -> io::Result<bool> {
    // A build that was cancelled may still be ending.
    let lock = File::create(task.cache.join("lock"))?;
    lock.lock()?;
    // After a power cut, cached layers and dependencies may have empty files.
    let marker = task.cache.join(UNSYNCED_FILE);
    task.order.is_fresh |= marker.exists();
    if marker.exists() {
        announce(format_args!("the cache is not used, because the previous build was interrupted"));
        remove_tree(&task.cache.join(program::TEMPORARY_FOLDER))?;
    }
    write_atomic(&marker, b"", 0o600)?;
    let (error, healthcheck) = match build(&task) {
        Ok(healthcheck) => (None, healthcheck),
        Err(error) => (Some(error.to_string()), None),
    };
    if !task.is_probe {
        rustix::fs::syncfs(&lock)?;
    }
    fs::remove_file(marker)?;
    if let Some(error) = error.as_ref().filter(|_| task.is_probe) {
        writeln!(io::stderr(), "{error}")?;
    }
    let is_limited = task.order.recipe.makes_image && task.resources.memory_bytes.is_some();
    let is_out_of_memory = error.is_some() && is_limited && Hierarchy::find().own_ran_out_of_memory();
    let outcome = BuilderOutcome { job: task.job, error, healthcheck, is_out_of_memory };
    fs::write(task.cache.join(OUTCOME_FILE), serde_json::to_vec(&outcome)?)?;
    Ok(outcome.error.is_none())
}

fn build(task: &BuilderTask) -> Result<Option<Check>, StepError> {
    let work = task.cache.join(WORK_FOLDER);
    remove_tree(&work)?;
    let (packed, healthcheck) = match task.order.recipe.makes_image {
        true => image::build(task, &work)?,
        false => (commands::build(task, &work)?, None),
    };
    fs::write(task.cache.join(LIST_FILE), packed.list.text())?;
    let files = packed.list.entries().iter().filter(|entry| matches!(entry, Entry::File { .. })).count();
    let unit = if files == 1 { "file" } else { "files" };
    announce(format_args!("result: {files} {unit}, {}", format_size(packed.list.size())));
    Ok(healthcheck)
}
