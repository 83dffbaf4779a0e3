//! Builds with the host's toolchains: checks the runtimes, installs or restores dependencies, and runs the command.
//!
//! All builds of an app on a host run at the same path, so that compilers' caches and installed scripts stay valid.

use super::step::{self, StepError, announce};
use super::{BuilderTask, TASK_VARIABLE};
use atoll_bundle::{Digest, PackedBundle, pack_filtered, pack_relocatable, remove_tree};
use atoll_model::build::SOURCE_FOLDER;
use atoll_model::runtime::{Runtime, VersionRange};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::SystemTime;

/// Results of `install` that are kept for an app.
const INSTALLS_KEPT: usize = 3;
/// Bundles have no times. With a fixed one, Python checks its compiled files by their hashes, and uses them at run time.
const PYTHON_VARIABLES: [(&str, &str); 2] =
    [("SOURCE_DATE_EPOCH", "315532800"), ("PYTHONDONTWRITEBYTECODE", "1")];
const COMMAND_CHARS_SHOWN: usize = 200;

/// Builds in `work`, which does not exist yet.
pub(super) fn build(task: &BuilderTask, work: &Path) -> Result<PackedBundle, StepError> {
    let (recipe, source) = (&task.order.recipe, task.source.join(SOURCE_FOLDER));
    fs::create_dir(work)?;
    let shell = BuildShell { work, variables: variables(task, work)? };
    let runtimes = recipe.runtime.iter().map(|(name, range)| shell.check_runtime(name, range));
    let runtimes = runtimes.collect::<Result<Vec<_>, _>>()?;
    let has_snapshot = !recipe.install_files.is_empty();
    if let Some(install) = recipe.install.as_ref().filter(|_| has_snapshot) {
        install_or_restore(task, &shell, install, &runtimes)?;
    }
    copy(&source, work)?;
    if let Some(install) = recipe.install.as_ref().filter(|_| !has_snapshot) {
        shell.run("install", install)?;
    }
    if let Some(command) = &recipe.command {
        shell.run("command", command)?;
    }
    match &recipe.site {
        Some(folder) => pack_site(work, folder),
        None => Ok(pack_relocatable(work, &task.cache)?),
    }
}

fn variables(task: &BuilderTask, work: &Path) -> io::Result<BTreeMap<String, String>> {
    let (recipe, home) = (&task.order.recipe, task.cache.join("home"));
    fs::create_dir_all(&home)?;
    let mut variables = task.environment.clone();
    if recipe.runtime.is_empty() || recipe.runtime.contains_key("python") {
        variables.extend(PYTHON_VARIABLES.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    variables.insert("HOME".to_owned(), home.display().to_string());
    variables.extend(recipe.args.clone());
    if recipe.runtime.is_empty() || recipe.runtime.contains_key("java") {
        // Java takes its home from the user database, so Maven and Gradle would share a cache between apps, or have none.
        let options = variables.entry("JAVA_TOOL_OPTIONS".to_owned()).or_default();
        *options = format!("-Duser.home=\"{}\" {options}", home.display());
    }
    for name in recipe.secrets.keys() {
        variables.insert(name.clone(), fs::read_to_string(task.secrets.join(name))?);
    }
    let rest = variables.remove("PATH").or_else(|| std::env::var("PATH").ok());
    let folders = recipe.path.iter().map(|folder| work.join(folder).display().to_string());
    variables.insert("PATH".to_owned(), folders.chain(rest).collect::<Vec<_>>().join(":"));
    Ok(variables)
}

/// Runs programs in the build's folder, with its variables.
struct BuildShell<'a> {
    work: &'a Path,
    variables: BTreeMap<String, String>,
}

impl BuildShell<'_> {
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.work).env_remove(TASK_VARIABLE).envs(&self.variables).stdin(Stdio::null());
        command
    }

    fn run(&self, key: &str, script: &str) -> Result<(), StepError> {
        announce(format_args!("{key}: {script}"));
        let shown: String = script.trim().replace('\n', "; ").chars().take(COMMAND_CHARS_SHOWN).collect();
        step::run(&format!("the step `{key}` ({shown})"), self.command("/bin/sh").args(["-ec", script]))
    }

    /// Returns what the runtime says about its version.
    fn check_runtime(&self, name: &str, range: &str) -> Result<String, StepError> {
        let runtime = Runtime::named(name).ok_or_else(|| io::Error::other("the runtime is unknown"))?;
        let output = self.command(runtime.program).arg(runtime.version_argument).output();
        let output = output.ok().filter(|output| output.status.success());
        let text = output
            .map(|output| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned());
        let (text, version) =
            (text.clone().unwrap_or_default(), text.and_then(|text| runtime.version_in(&text)));
        let shown = version.iter().flatten().map(u32::to_string).collect::<Vec<_>>().join(".");
        let found = match version {
            Some(version) if range.parse::<VersionRange>().is_ok_and(|range| range.contains(&version)) => {
                announce(format_args!("runtime: {name} {shown}"));
                return Ok(text);
            }
            Some(_) => format!("the host has {shown}"),
            None => format!("the host has no working `{}` in PATH", runtime.program),
        };
        Err(StepError::Runtime {
            name: name.to_owned(),
            range: range.to_owned(),
            found,
            packages: runtime.packages,
        })
    }
}

/// Leaves the install files and what `install` makes of them in the build's folder.
fn install_or_restore(
    task: &BuilderTask,
    shell: &BuildShell<'_>,
    install: &str,
    runtimes: &[String],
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
    let key = serde_json::json!([install, inputs, runtimes, shell.variables]).to_string();
    let installs = task.cache.join("installs");
    let snapshot = installs.join(Digest::of(key.as_bytes()).to_string());
    if snapshot.is_dir() && !task.order.is_fresh {
        announce(format_args!("install: unchanged, restored from the cache"));
        File::open(&snapshot)?.set_modified(SystemTime::now())?;
        return copy(&snapshot, shell.work);
    }
    shell.run("install", install)?;
    let unfinished = task.cache.join("install.new");
    [&snapshot, &unfinished].into_iter().try_for_each(|folder| remove_tree(folder))?;
    [&installs, &unfinished].into_iter().try_for_each(fs::create_dir_all)?;
    remove_oldest(&installs, INSTALLS_KEPT - 1)?;
    copy(shell.work, &unfinished)?;
    File::open(&unfinished)?.set_modified(SystemTime::now())?;
    Ok(fs::rename(unfinished, snapshot)?)
}

fn remove_oldest(folder: &Path, kept: usize) -> io::Result<()> {
    let used = |entry: io::Result<fs::DirEntry>| {
        entry.and_then(|entry| Ok((entry.metadata()?.modified()?, entry.path())))
    };
    let mut all = fs::read_dir(folder)?.map(used).collect::<io::Result<Vec<_>>>()?;
    all.sort_unstable();
    all.iter().rev().skip(kept).try_for_each(|(_, path)| remove_tree(path))
}

/// Copies a folder's content over that of another one, with times and links.
fn copy(from: &Path, into: &Path) -> Result<(), StepError> {
    let mut command = Command::new("cp");
    command.args(["-a", "--reflink=auto", "--remove-destination", "--"]).arg(from.join(".")).arg(into);
    step::run("copying files", &mut command)
}

/// Packs only the site's folder, under its path.
fn pack_site(work: &Path, folder: &str) -> Result<PackedBundle, StepError> {
    if !work.join(folder).is_dir() {
        return Err(StepError::NoSite(folder.to_owned()));
    }
    let mut belongs = |path: &str, facts: &fs::Metadata| {
        let is_hidden = path.starts_with('.') && !path.starts_with(".well-known");
        Ok(match folder {
            "." => !is_hidden && !path.ends_with("node_modules"),
            _ => {
                Path::new(path).starts_with(folder) || (facts.is_dir() && Path::new(folder).starts_with(path))
            }
        })
    };
    Ok(pack_filtered(work, &mut belongs)?)
}
