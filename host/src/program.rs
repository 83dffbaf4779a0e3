//! Builds the command of a program from its specification: the file to run, its arguments and its environment.

use crate::expand::{ExpandError, expand};
use atoll_model::ServiceSpec;
use atoll_process::deferred_env::deferred_name;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Variables of the node's own environment that instances and sidecars inherit.
const KEPT: [&str; 4] = ["PATH", "HOME", "LANG", "TMPDIR"];
const PATH_DEFAULT: &str = "/usr/local/bin:/usr/bin:/bin";

/// Why a program can't be started. The messages are for the app's developer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramError {
    /// A word of `run` can't be expanded.
    #[error(transparent)]
    Expand(#[from] ExpandError),
    #[error(
        "`${0}` is a secret, and everybody on the host can read a command line: let the program read the variable"
    )]
    Secret(String),
    #[error("`run` is empty; it must name a program")]
    Empty,
    /// The working directory does not exist.
    #[error("the working directory {} does not exist on this host; list what the service needs under `files`, and a deploy brings it here", .0.display())]
    WorkingDir(PathBuf),
    /// No folder in PATH has the program.
    #[error("program `{0}` was not found in PATH ({1})")]
    NotInPath(String, String),
    /// The path does not lead to a file.
    #[error("program {} does not exist on this host; `files` in the manifest says what a deploy brings here", .0.display())]
    NoFile(PathBuf),
    #[error("program {} is not executable; try chmod +x", .0.display())]
    NotExecutable(PathBuf),
    /// Commands can't get to where the program is.
    #[error("{0}")]
    Enclosed(String),
}

/// The basic environment of every process that the host starts. Reads this process's environment.
#[must_use]
pub(crate) fn base_environment() -> BTreeMap<String, String> {
    let kept = KEPT.iter().filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?)));
    let mut base: BTreeMap<String, String> = kept.collect();
    base.entry("PATH".to_owned()).or_insert_with(|| PATH_DEFAULT.to_owned());
    base
}

/// The folders of a PATH to which every user of the host gets.
pub(crate) fn open_to_all(path: &str) -> String {
    let is_open = |folder: &Path| folder.metadata().is_ok_and(|data| data.permissions().mode() & 0o001 != 0);
    let folders = path.split(':').filter(|folder| Path::new(folder).ancestors().all(is_open));
    let path = folders.collect::<Vec<_>>().join(":");
    if path.is_empty() { PATH_DEFAULT.to_owned() } else { path }
}

/// Additional variables that sidecars inherit: the log level, where the machine's CAs are, and those that the operator
/// lists in `ATOLL_SIDECAR_ENV`, separated by commas. An example is a library to preload into sidecars as into the
/// node.
#[must_use]
pub(crate) fn sidecar_environment() -> BTreeMap<String, String> {
    let named = std::env::var("ATOLL_SIDECAR_ENV").unwrap_or_default();
    let names = named.split(',').map(str::trim).filter(|name| !name.is_empty());
    let known = names
        .chain(["ATOLL_LOG", "SSL_CERT_FILE", "SSL_CERT_DIR"])
        .filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?)));
    known.collect()
}

/// Where a command's program is searched for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookup {
    Host,
    /// The launcher searches, with the service's user and view of the files. The host would do it as root, and its
    /// errors would tell a tenant which files exist.
    Sandbox,
}

/// Builds the command that runs `spec` in `folder`. `environment` also provides the variables in `run`.
pub(crate) fn command(
    spec: &ServiceSpec,
    folder: &Path,
    environment: &BTreeMap<String, String>,
    lookup: Lookup,
) -> Result<Command, ProgramError> {
    let public = environment.iter().filter(|(name, _)| !spec.is_secret_value(name));
    let public = public.map(|(name, value)| (name.clone(), value.clone())).collect();
    let words = spec.run.iter().map(|word| expand(word, &public)).collect::<Result<Vec<_>, _>>();
    let words = words.map_err(|error| match error {
        ExpandError::Unknown { name, .. } if spec.is_secret_value(&name) => ProgramError::Secret(name),
        error => error.into(),
    })?;
    let (name, arguments) = words.split_first().ok_or(ProgramError::Empty)?;
    if !folder.is_dir() {
        return Err(ProgramError::WorkingDir(folder.to_owned()));
    }
    let mut command = Command::new(match lookup {
        Lookup::Host => find(name, folder, environment.get("PATH").map(String::as_str))?,
        Lookup::Sandbox => name.into(),
    });
    command.args(arguments).env_clear().envs(environment).current_dir(folder);
    Ok(command)
}

/// An environment variable of every process of an instance. Its value is the instance's id.
pub(crate) const INSTANCE_VARIABLE: &str = "ATOLL_INSTANCE";
/// Makes the kernel kill an app before the node or etcd, when the machine runs out of memory.
pub(crate) const OOM_SCORE_ADJUST: i32 = 500;

/// Wraps a command: `launcher` runs first, with these words, and then becomes the command.
pub(crate) fn launched(command: &Command, launcher: &Path, words: &[&str]) -> Command {
    let mut wrapped = Command::new(launcher);
    wrapped.args(words).arg("--").arg(command.get_program()).args(command.get_args()).env_clear();
    // The sandbox looks for QEMU there.
    wrapped.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    for (name, value) in command.get_envs().filter_map(|(name, value)| Some((name, value?))) {
        // By this one, the host finds a launcher that was left behind.
        let name = if name == INSTANCE_VARIABLE { name.to_owned() } else { deferred_name(name) };
        wrapped.env(name, value);
    }
    if let Some(folder) = command.get_current_dir() {
        wrapped.current_dir(folder);
    }
    wrapped
}

/// Finds a program as a shell in `folder` with this PATH would.
pub(crate) fn find(name: &str, folder: &Path, path: Option<&str>) -> Result<PathBuf, ProgramError> {
    if name.is_empty() {
        return Err(ProgramError::Empty);
    }
    if name.contains('/') {
        let path = folder.join(name);
        if !path.is_file() {
            return Err(ProgramError::NoFile(path));
        }
        return if is_executable(&path) { Ok(path) } else { Err(ProgramError::NotExecutable(path)) };
    }
    let path = path.unwrap_or(PATH_DEFAULT);
    // As in a shell, an empty entry in PATH means the working directory, and relative ones start there.
    std::env::split_paths(path)
        .map(|entry| folder.join(entry).join(name))
        .find(|file| file.is_file() && is_executable(file))
        .ok_or_else(|| ProgramError::NotInPath(name.to_owned(), path.to_owned()))
}

/// Explains to the app's developer why the system could not run an existing file.
#[must_use]
pub(crate) fn start_fault(program: &Path, cause: &io::Error) -> String {
    let mut head = [0; 256];
    let read = File::open(program).and_then(|mut file| file.read(&mut head)).unwrap_or(0);
    let line = head[..read].split(|byte| *byte == b'\n').next().unwrap_or_default();
    let interpreter = line.strip_prefix(b"#!").map(|line| String::from_utf8_lossy(line).trim().to_owned());
    let why = match (cause.kind(), interpreter) {
        (io::ErrorKind::NotFound, Some(interpreter)) => {
            format!("its first line names `{interpreter}`, which is not on this host")
        }
        (io::ErrorKind::NotFound, None) => {
            "a library that it needs to start is not on this host; was it built for another system?"
                .to_owned()
        }
        _ if cause.raw_os_error() != Some(Errno::NOEXEC.raw_os_error()) => cause.to_string(),
        _ if head.starts_with(b"\x7fELF") => "it is built for another kind of machine".to_owned(),
        _ => "it is no program; a script needs a first line that says what runs it, such as `#!/bin/sh`"
            .to_owned(),
    };
    format!("cannot start {}: {why}", program.display())
}

fn is_executable(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|data| data.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::SecretUse;

    fn spec(folder: &Path, run: &[&str]) -> ServiceSpec {
        ServiceSpec {
            run: run.iter().map(|word| (*word).to_owned()).collect(),
            working_dir: folder.to_str().unwrap().to_owned(),
            env: BTreeMap::new(),
            labels: BTreeMap::new(),
            protocol: atoll_model::Protocol::Http,
            public: false,
            drain_ms: 0,
            checks: Vec::new(),
            regions: BTreeMap::new(),
            ..ServiceSpec::default()
        }
    }

    #[test]
    fn closed_folders_leave_path() {
        let folder = tempfile::tempdir().unwrap();
        let closed = folder.path().join("bin");
        std::fs::create_dir(&closed).unwrap();
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o700)).unwrap();
        assert_eq!(open_to_all(&format!("{}:/usr/bin", closed.display())), "/usr/bin");
        assert_eq!(open_to_all(&closed.display().to_string()), PATH_DEFAULT);
    }

    #[test]
    fn a_file_that_the_system_does_not_run_is_explained() {
        let folder = tempfile::tempdir().unwrap();
        for (text, says) in [
            ("echo hello\n", "a script needs a first line"),
            ("#!/no/such/shell -x\n", "`/no/such/shell -x`, which is not on this host"),
            ("\x7fELF\x01", "built for another kind of machine"),
        ] {
            let file = folder.path().join("web");
            std::fs::write(&file, text).unwrap();
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
            // Another test's child may hold the file open for a moment.
            let cause = loop {
                match Command::new(&file).spawn().unwrap_err() {
                    busy if busy.kind() == io::ErrorKind::ExecutableFileBusy => {}
                    cause => break cause,
                }
            };
            let why = start_fault(&file, &cause);
            assert!(why.contains(says), "{why}");
        }
    }

    #[test]
    fn a_program_is_found_as_a_person_would() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("web");
        std::fs::write(&file, "#!/bin/sh\n").unwrap();
        let base = base_environment();
        let why = |run: &[&str]| {
            command(&spec(folder.path(), run), folder.path(), &base, Lookup::Host).unwrap_err().to_string()
        };
        assert!(why(&["./web"]).contains("not executable"));
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
        let found = command(&spec(folder.path(), &["./web"]), folder.path(), &base, Lookup::Host).unwrap();
        assert_eq!(Path::new(found.get_program()), folder.path().join("./web"));
        assert!(
            command(&spec(folder.path(), &["sh"]), folder.path(), &base, Lookup::Host)
                .unwrap()
                .get_program()
                .to_str()
                .unwrap()
                .ends_with("/sh")
        );
        assert!(why(&["web"]).contains("not found in PATH"));
        assert!(why(&["./absent"]).contains("does not exist"));
        assert!(why(&["sh", "$ABSENT"]).contains("$ABSENT"));
        let used = SecretUse { secret: "db".parse().unwrap(), file: false };
        let spec = ServiceSpec {
            secrets: [("HOME".to_owned(), used)].into(),
            ..spec(folder.path(), &["sh", "-c", "echo $HOME"])
        };
        let refused = command(&spec, folder.path(), &base, Lookup::Host).unwrap_err().to_string();
        assert!(refused.contains("`$HOME` is a secret"), "{refused}");
        assert!(why(&[]).contains("empty"));
    }
}
