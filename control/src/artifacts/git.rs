//! Takes pushes of apps: `git push` to control deploys them, where the operator turns that on.
//!
//! The program `git` speaks the protocol. Its hook is `atoll received`, which deploys with the token of whoever pushes, and
//! whose messages git shows to them.

pub(crate) mod credentials;
pub(crate) mod fetch;
pub(crate) mod url;

use crate::state::store::Store;
use crate::state::store::objects::{App, Org};
use atoll_model::{AppName, OrgName};
use atoll_process::files::{private_dir, write_atomic};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::process::{Child, Command};

/// The folder with the repositories, in control's data folder.
const FOLDER: &str = "git";
/// The file in a repository with the id of its organization.
const OWNER: &str = "atoll-org";
const HOOKS: &str = "hooks";
/// The folder with the files of the syncs that run.
const SYNCS: &str = "syncs";
/// What the folders with the files of a push begin with, in its repository.
const CHECKOUT: &str = "pushed-";
/// Earlier versions ignore settings in the environment.
const GIT_LEAST: (u32, u32) = (2, 31);
/// Maximum size of one push.
const PUSH_BYTES_MAX: u64 = 1 << 30;
/// How long a repository is kept without its app: the first push creates both.
const WITHOUT_APP: Duration = Duration::from_secs(24 * 3_600);

/// The repositories of apps. Clones share the locks.
#[derive(Debug, Clone)]
pub(crate) struct Repositories {
    folder: PathBuf,
    /// The path of the `atoll` executable.
    program: PathBuf,
    /// The API's address, as `ATOLL_API`, and its CA, if it speaks TLS.
    api: String,
    ca: Option<PathBuf>,
    /// The locks of the repositories that requests are preparing.
    locks: Arc<Mutex<BTreeMap<PathBuf, Weak<tokio::sync::Mutex<()>>>>>,
}

/// A request of git, and who sent it.
#[derive(Debug)]
pub(crate) struct Call<'a> {
    pub org: &'a OrgName,
    /// The stored organization; `None` for `default`, which is never removed.
    pub owner: Option<&'a Org>,
    pub app: &'a AppName,
    /// The token's name.
    pub by: &'a str,
    pub token: &'a str,
    pub is_post: bool,
    /// What follows the repository in the URL: `info/refs` or `git-receive-pack`.
    pub what: &'a str,
    pub query: &'a str,
    pub content_type: &'a str,
    pub content_encoding: &'a str,
    pub protocol: &'a str,
}

impl Repositories {
    /// Prepares the folder and the hook. The error is for the operator.
    pub(crate) fn open(data_dir: &Path, api: SocketAddr, roots_pem: Option<String>) -> io::Result<Self> {
        check_version()?;
        let folder = data_dir.join(FOLDER);
        private_dir(&folder.join(HOOKS))?;
        // An earlier process may still be writing there, while it drains.
        let _is_gone = std::fs::remove_dir_all(folder.join(SYNCS)).is_ok();
        let program = std::env::current_exe()?;
        let quoted = program.display().to_string().replace('\'', r"'\''");
        write_atomic(
            &folder.join(HOOKS).join("pre-receive"),
            format!("#!/bin/sh\nexec '{quoted}' received\n").as_bytes(),
            0o700,
        )?;
        let ca = folder.join("ca.pem");
        let (scheme, ca) = match roots_pem {
            Some(roots) => {
                write_atomic(&ca, roots.as_bytes(), 0o600)?;
                ("https", Some(ca))
            }
            None => ("http", None),
        };
        // The API's certificate has this name, too.
        let host = if api.ip().is_unspecified() {
            "localhost".to_owned()
        } else {
            SocketAddr::new(api.ip(), 0).ip().to_string()
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let api = format!("{scheme}://{host}:{}", api.port());
        Ok(Self { folder, program, api, ca, locks: Arc::default() })
    }

    /// Replaces the roots by which the hook verifies the API.
    pub(crate) fn trust(&self, roots_pem: &str) -> io::Result<()> {
        self.ca.as_ref().map_or(Ok(()), |path| atoll_process::files::keep(path, roots_pem.as_bytes(), 0o600))
    }

    /// Starts git for a request, as a web server does (RFC 3875): the body goes to its input, and the answer is its output.
    pub(crate) async fn serve(&self, call: &Call<'_>) -> io::Result<Child> {
        let above = self.folder.join("apps").join(call.org.as_str());
        let name = format!("{}.git", call.app);
        self.prepare(&above.join(&name), call.owner).await?;
        let mut git = self.git();
        git.arg("http-backend").env("GIT_PROJECT_ROOT", &above).env("GIT_HTTP_EXPORT_ALL", "1");
        git.env("PATH_INFO", format!("/{name}/{}", call.what)).env("QUERY_STRING", call.query);
        git.env("REQUEST_METHOD", if call.is_post { "POST" } else { "GET" });
        git.env("REMOTE_USER", call.by).env("REMOTE_ADDR", "").env("CONTENT_TYPE", call.content_type);
        git.env("HTTP_CONTENT_ENCODING", call.content_encoding).env("GIT_PROTOCOL", call.protocol);
        // For the hook.
        self.sign_in(&mut git, call.token).env("ATOLL_PUSHED_APP", call.app.as_str());
        git.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true).spawn()
    }

    /// The command that deploys an app's source with this token.
    pub(crate) fn sync_command(&self, token: &str) -> Command {
        let mut command = self.command(&self.program);
        self.sign_in(&mut command, token).arg("sync-source");
        command
    }

    fn sign_in<'c>(&self, command: &'c mut Command, token: &str) -> &'c mut Command {
        command.env("ATOLL_API", &self.api).env("ATOLL_TOKEN", token);
        command.envs(self.ca.as_ref().map(|ca| ("ATOLL_CA", ca)))
    }

    fn syncs(&self) -> PathBuf {
        self.folder.join(SYNCS)
    }

    /// Creates a repository unless the organization has one. That of a removed one with the same name is replaced.
    async fn prepare(&self, repository: &Path, owner: Option<&Org>) -> io::Result<()> {
        let _only_one = self.lock_of(repository).lock_owned().await;
        if repository.exists() && owner.is_some_and(|owner| !is_of(repository, owner)) {
            tokio::fs::remove_dir_all(repository).await?;
        }
        if repository.join("HEAD").exists() {
            return Ok(());
        }
        private_dir(repository)?;
        if let Some(owner) = owner {
            write_atomic(&repository.join(OWNER), owner.id.to_string().as_bytes(), 0o600)?;
        }
        let status = self.git().args(["init", "--quiet", "--bare"]).arg(repository).status().await?;
        status.success().then_some(()).ok_or_else(|| io::Error::other("git could not make a repository"))
    }

    /// One lock for each repository: removing a large one must not delay the pushes of other tenants.
    fn lock_of(&self, repository: &Path) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(repository).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(repository.to_owned(), Arc::downgrade(&lock));
        lock
    }

    fn git(&self) -> Command {
        self.command("git")
    }

    /// A program that is or runs git, with our settings alone.
    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let settings = [
            ("core.hooksPath", self.folder.join(HOOKS).display().to_string()),
            ("receive.maxInputSize", PUSH_BYTES_MAX.to_string()),
            ("receive.fsckObjects", "true".to_owned()),
            // Old commits can't be mended without a new history.
            ("receive.fsck.zeroPaddedFilemode", "ignore".to_owned()),
            ("receive.fsck.badTimezone", "ignore".to_owned()),
            ("receive.fsck.missingSpaceBeforeDate", "ignore".to_owned()),
            ("fetch.fsckObjects", "true".to_owned()),
            ("fetch.fsck.zeroPaddedFilemode", "ignore".to_owned()),
            ("fetch.fsck.badTimezone", "ignore".to_owned()),
            ("fetch.fsck.missingSpaceBeforeDate", "ignore".to_owned()),
            ("receive.denyNonFastForwards", "false".to_owned()),
            // CI systems clone without history.
            ("receive.shallowUpdate", "true".to_owned()),
            // Nobody works in these repositories. What was deployed last is only a note.
            ("receive.denyDeleteCurrent", "ignore".to_owned()),
            ("safe.directory", "*".to_owned()),
            ("init.defaultBranch", "main".to_owned()),
        ];
        let mut git = Command::new(program);
        git.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        git.env("HOME", &self.folder).env("GIT_CONFIG_NOSYSTEM", "1");
        git.env("GIT_CONFIG_COUNT", settings.len().to_string());
        for (i, (key, value)) in settings.into_iter().enumerate() {
            git.env(format!("GIT_CONFIG_KEY_{i}"), key).env(format!("GIT_CONFIG_VALUE_{i}"), value);
        }
        git
    }

    /// Removes the repositories of apps and organizations that are gone. Blocks.
    pub(crate) fn sweep(&self, store: &Store) -> io::Result<()> {
        let Ok(orgs) = std::fs::read_dir(self.folder.join("apps")) else { return Ok(()) };
        for org in orgs {
            let org = org?;
            for repository in std::fs::read_dir(org.path())? {
                let repository = repository?;
                let names = (org.file_name(), repository.file_name());
                let (Some(org), Some(app)) = (names.0.to_str(), names.1.to_str()) else { continue };
                let app = app.trim_end_matches(".git");
                let age = repository.metadata()?.modified()?.elapsed().unwrap_or_default();
                for left in std::fs::read_dir(repository.path())? {
                    let left = left?;
                    let is_checkout = left.file_name().to_string_lossy().starts_with(CHECKOUT);
                    if is_checkout && left.metadata()?.modified()?.elapsed().unwrap_or_default() > WITHOUT_APP
                    {
                        std::fs::remove_dir_all(left.path())?;
                    }
                }
                let is_orphan = org != OrgName::default_org().as_str() && store.get::<Org>(org).is_none();
                if is_orphan || (age > WITHOUT_APP && store.get_raw::<App>(&format!("{org}/{app}")).is_none())
                {
                    std::fs::remove_dir_all(repository.path())?;
                }
            }
        }
        Ok(())
    }
}

/// Whether a repository is this organization's.
fn is_of(repository: &Path, org: &Org) -> bool {
    if let Ok(id) = std::fs::read_to_string(repository.join(OWNER)) {
        return id == org.id.to_string();
    }
    // COMPAT(3a0bc0ae): its repositories name no organization. `HEAD` is written only at their creation.
    let created = std::fs::metadata(repository.join("HEAD")).and_then(|head| head.modified());
    created.is_ok_and(|created| created >= std::time::UNIX_EPOCH + Duration::from_millis(org.created_ms))
}

pub(crate) fn check_version() -> io::Result<()> {
    let (major, minor) = GIT_LEAST;
    let needed = || {
        io::Error::other(format!("`control.git` needs the program `git`, version {major}.{minor} or later"))
    };
    installed_version().filter(|found| *found >= GIT_LEAST).map(drop).ok_or_else(needed)
}

fn installed_version() -> Option<(u32, u32)> {
    let output = std::process::Command::new("git").arg("--version").output().ok()?;
    version(&String::from_utf8_lossy(&output.stdout))
}

/// The version in `git version 2.39.5 (Apple Git-154)`.
fn version(said: &str) -> Option<(u32, u32)> {
    let mut parts = said.split_whitespace().nth(2)?.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::unwrap_used, reason = "tests")]
    fn a_repository_is_not_that_of_a_later_organization_with_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let org = |created_ms| Org {
            id: atoll_model::ObjectId::from_parts(created_ms, 0),
            org: "team".parse().unwrap(),
            created_ms,
            by: String::new(),
        };
        let (first, later) = (org(1), org(atoll_process::clock::unix_ms() + 60_000));
        std::fs::write(folder.path().join("HEAD"), "").unwrap();
        assert!(is_of(folder.path(), &first) && !is_of(folder.path(), &later));
        std::fs::write(folder.path().join(OWNER), first.id.to_string()).unwrap();
        assert!(is_of(folder.path(), &first) && !is_of(folder.path(), &org(2)));
    }

    #[test]
    fn versions_are_read_as_git_prints_them() {
        assert_eq!(version("git version 2.39.5 (Apple Git-154)\n"), Some((2, 39)));
        assert_eq!(version("git version 2.30.2\n"), Some((2, 30)));
        assert_eq!(version(""), None);
    }
}
