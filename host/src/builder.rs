//! `atoll builder`, the program of a build job. It runs the steps, and leaves the result in the app's cache folder, from
//! where [the host](crate::builds) uploads it.
//!
//! For commands it runs in the sandbox, as the tenant. For an image it is root, and only podman runs the tenant's code.

mod commands;
mod image;
mod rootfs;
mod step;

pub(crate) use image::makes_images;

use atoll_bundle::{Entry, remove_tree};
use atoll_model::build::BuildOrder;
use atoll_model::size::format_size;
use atoll_model::{Check, Resources};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use step::{StepError, announce};

/// The variable with the builder's [`BuilderTask`], as JSON.
pub(crate) const TASK_VARIABLE: &str = "ATOLL_BUILD";
/// Within the cache folder: the result's files, their list, and the [`BuilderOutcome`].
pub(crate) const WORK_FOLDER: &str = "work";
pub(crate) const LIST_FILE: &str = "result.list";
pub(crate) const OUTCOME_FILE: &str = "outcome.json";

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
    /// The node's data folder, which podman must not see. A host of an earlier version does not name it.
    pub(crate) data_dir: Option<PathBuf>,
    /// The operator's variables.
    pub(crate) environment: BTreeMap<String, String>,
    /// The limits for the steps of an image. Commands have those of their sandbox.
    pub(crate) resources: Resources,
}

/// What the builder tells the host.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BuilderOutcome {
    pub(crate) job: String,
    /// Why there is no result.
    pub(crate) error: Option<String>,
    pub(crate) healthcheck: Option<Check>,
}

/// Runs the build that the environment describes. Returns whether it has a result. The process must have a single thread.
///
/// # Errors
/// It was not started by a host, or can't write into the cache folder.
pub fn run() -> io::Result<bool> {
    let task = std::env::var(TASK_VARIABLE).map_err(|_| io::Error::other("only hosts start the builder"))?;
    let mut task: BuilderTask = serde_json::from_str(&task)?;
    task.cache = task.cache.canonicalize()?;
    // A build that was cancelled may still be ending.
    let lock = File::create(task.cache.join("lock"))?;
    lock.lock()?;
    let (error, healthcheck) = match build(&task) {
        Ok(healthcheck) => (None, healthcheck),
        Err(error) => (Some(error.to_string()), None),
    };
    let outcome = BuilderOutcome { job: task.job, error, healthcheck };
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
