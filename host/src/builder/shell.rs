//! The folder and the variables in which a build's commands run.

use super::step::{self, StepError, announce};
use super::{BuilderTask, TASK_VARIABLE};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Bundles have no times. With a fixed one, Python checks its compiled files by their hashes, and uses them at run time.
pub(super) const PYTHON_VARIABLES: [(&str, &str); 2] =
    [("SOURCE_DATE_EPOCH", "315532800"), ("PYTHONDONTWRITEBYTECODE", "1")];
const COMMAND_CHARS_SHOWN: usize = 200;

/// Runs programs in the build's folder, with its variables.
pub(super) struct BuildShell<'a> {
    pub(super) work: &'a Path,
    pub(super) variables: BTreeMap<String, String>,
    /// The length of the part of `PATH` that has the recipe's own folders.
    own_path_bytes: usize,
}

impl<'a> BuildShell<'a> {
    pub(super) fn new(task: &BuilderTask, work: &'a Path) -> io::Result<Self> {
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
        let rest = variables.remove("PATH").or_else(|| std::env::var("PATH").ok()).unwrap_or_default();
        variables.insert("PATH".to_owned(), rest);
        let mut shell = Self { work, variables, own_path_bytes: 0 };
        shell.own_path_bytes = shell.add_to_path(recipe.path.iter().map(|folder| work.join(folder)));
        Ok(shell)
    }

    /// Puts folders behind the recipe's own, and before the rest of `PATH`. Returns the length of their text.
    pub(super) fn add_to_path(&mut self, folders: impl IntoIterator<Item = PathBuf>) -> usize {
        let text: String = folders.into_iter().map(|folder| folder.display().to_string() + ":").collect();
        self.variables.entry("PATH".to_owned()).or_default().insert_str(self.own_path_bytes, &text);
        text.len()
    }

    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.work).env_remove(TASK_VARIABLE).envs(&self.variables).stdin(Stdio::null());
        command
    }

    pub(super) fn run(&self, key: &str, script: &str) -> Result<(), StepError> {
        announce(format_args!("{key}: {script}"));
        let shown: String = script.trim().replace('\n', "; ").chars().take(COMMAND_CHARS_SHOWN).collect();
        step::run(&format!("the step `{key}` ({shown})"), self.command("/bin/sh").args(["-ec", script]))
    }

    pub(super) fn succeeds(&self, script: &str) -> bool {
        self.command("/bin/sh").args(["-c", script]).output().is_ok_and(|output| output.status.success())
    }
}
