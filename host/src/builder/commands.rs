//! Builds without an image: gets the runtimes, installs or restores dependencies, and runs the command.
//!
//! All builds of an app on a host run at the same path, so that compilers' caches and installed scripts stay valid.

use super::BuilderTask;
use super::runtimes::Runtimes;
use super::shell::BuildShell;
use super::step::{self, StepError, announce, copy, mark_used, remove_oldest};
use atoll_bundle::{Digest, PackedBundle, RUNTIME_FOLDER, pack_filtered, pack_relocatable, remove_tree};
use atoll_model::build::SOURCE_FOLDER;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Results of `install` that are kept for an app.
const INSTALLS_KEPT: usize = 3;

/// Builds in `work`, which does not exist yet.
pub(super) fn build(task: &BuilderTask, work: &Path) -> Result<PackedBundle, StepError> {
    let (recipe, source) = (&task.order.recipe, task.source.join(SOURCE_FOLDER));
    fs::create_dir(work)?;
    let mut shell = BuildShell::new(task, work)?;
    let runtimes = Runtimes::resolve(task, &mut shell)?;
    let has_snapshot = !recipe.install_files.is_empty();
    match recipe.install.as_ref().filter(|_| has_snapshot) {
        Some(install) => install_or_restore(task, &shell, install, &runtimes)?,
        None => runtimes.copy_into(work)?,
    }
    copy(&source, work)?;
    if let Some(install) = recipe.install.as_ref().filter(|_| !has_snapshot) {
        shell.run("install", install)?;
    }
    if let Some(command) = &recipe.command {
        shell.run("command", command)?;
    }
    // Only compilers read the headers, which are most of Node's files.
    remove_tree(&work.join(RUNTIME_FOLDER).join("include"))?;
    match &recipe.site {
        Some(folder) => step::pack_site(work, folder),
        None => Ok(pack_relocatable(work, &task.cache)?),
    }
}

/// Leaves the install files and what `install` makes of them in the build's folder.
fn install_or_restore(
    task: &BuilderTask,
    shell: &BuildShell<'_>,
    install: &str,
    runtimes: &Runtimes,
) -> Result<(), StepError> {
    let (files, source) = (&task.order.recipe.install_files, task.source.join(SOURCE_FOLDER));
    if let Some(missing) = files.iter().find(|file| !source.join(file).exists()) {
        return Err(StepError::InstallFile(missing.clone()));
    }
    for file in files {
        // What a link leads to may not be listed.
        let mut command = Command::new("cp");
        command.current_dir(&source).args(["-RL", "--parents", "--", file]).arg(shell.work);
        step::run("copying `install_files`", &mut command)?;
    }
    let inputs = pack_filtered(shell.work, &mut |_, _| Ok(true))?.list.digest();
    let key = serde_json::json!([install, inputs, runtimes.versions, shell.variables]).to_string();
    let installs = task.cache.join("installs");
    let snapshot = installs.join(Digest::of(key.as_bytes()).to_string());
    if snapshot.is_dir() && !task.order.is_fresh {
        announce(format_args!("install: unchanged, restored from the cache"));
        mark_used(&snapshot)?;
        return copy(&snapshot, shell.work);
    }
    // The snapshot includes the runtime, since `pip install` and `npm install --global` write there.
    runtimes.copy_into(shell.work)?;
    shell.run("install", install)?;
    let unfinished = task.cache.join("install.new");
    [&snapshot, &unfinished].into_iter().try_for_each(|folder| remove_tree(folder))?;
    [&installs, &unfinished].into_iter().try_for_each(fs::create_dir_all)?;
    remove_oldest(&installs, INSTALLS_KEPT - 1)?;
    copy(shell.work, &unfinished)?;
    mark_used(&unfinished)?;
    Ok(fs::rename(unfinished, snapshot)?)
}
