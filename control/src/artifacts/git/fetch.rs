//! Fetches one commit of a tenant's repository. Git connects only to an address that the SSRF guard has accepted.

use super::credentials::DeployKey;
use super::url::{RepositoryUrl, Transport};
use super::{PUSH_BYTES_MAX, Repositories, installed_version};
use atoll_process::files::{private_dir, write_atomic};
use atoll_routing::guard::SsrfGuard;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};

/// Earlier versions ignore `http.curloptResolve`, and would resolve the name again.
const GIT_MIN: (u32, u32) = (2, 37);
const TIMEOUT: Duration = Duration::from_secs(10 * 60);
const OUTPUT_BYTES_MAX: u64 = 8 << 10;
const KEY_FILE: &str = "deploy-key";
const HOSTS_FILE: &str = "known-hosts";

/// Why a repository was not fetched. The text is for the tenant.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("control needs git {}.{} or later to fetch a repository: ask the operator", GIT_MIN.0, GIT_MIN.1)]
    OldGit,
    #[error("{host} can't be resolved: {cause}")]
    Resolve { host: String, cause: io::Error },
    #[error("{0} is not on the internet: the operator can allow it with `control.git_servers`")]
    Denied(String),
    #[error("plain HTTP is only for the servers of `control.git_servers`: use the repository's HTTPS URL")]
    Plaintext,
    #[error("the repository has no `{0}`: name one of its branches")]
    NoBranch(String),
    #[error("the repository can't be read: {advice}")]
    Git { output: String, advice: &'static str },
    #[error("git has not finished within {} minutes", TIMEOUT.as_secs() / 60)]
    Timeout,
    #[error("control could not run git: {0}")]
    Io(#[from] io::Error),
}

/// A temporary folder of a sync. It is removed with this value.
#[derive(Debug)]
pub(crate) struct SyncFolder(PathBuf);

impl SyncFolder {
    pub(crate) fn create(repositories: &Repositories) -> io::Result<Self> {
        let folder = repositories.syncs().join(format!("{:016x}", rand::random::<u64>()));
        private_dir(&folder).map(|()| Self(folder))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for SyncFolder {
    fn drop(&mut self) {
        let folder = std::mem::take(&mut self.0);
        // What stays is removed at control's next start.
        drop(tokio::task::spawn_blocking(move || std::fs::remove_dir_all(folder)));
    }
}

/// A child process with its own children, such as git's `ssh`. They are killed with this value.
#[derive(Debug)]
pub(crate) struct ProcessGroup(pub Child);

impl ProcessGroup {
    pub(crate) fn spawn(command: &mut Command) -> io::Result<Self> {
        command.process_group(0).kill_on_drop(true).spawn().map(Self)
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // It has no id once it was waited for, when the id may be another process's.
        let id = self.0.id().and_then(|id| rustix::process::Pid::from_raw(id.try_into().ok()?));
        let _is_gone = id.map(|id| rustix::process::kill_process_group(id, rustix::process::Signal::KILL));
    }
}

/// A branch of a repository at a checked address.
#[derive(Debug)]
pub(crate) struct Remote<'a> {
    repositories: &'a Repositories,
    folder: &'a Path,
    url: RepositoryUrl,
    address: IpAddr,
    reference: String,
}

impl<'a> Remote<'a> {
    /// `allowed` has the servers that need not be on the internet, as `host` or `host:port`.
    pub(crate) async fn resolve(
        repositories: &'a Repositories,
        folder: &'a SyncFolder,
        (url, branch): (RepositoryUrl, Option<&str>),
        allowed: &[String],
    ) -> Result<Self, FetchError> {
        let installed = tokio::task::spawn_blocking(installed_version).await.ok().flatten();
        if installed.is_none_or(|version| version < GIT_MIN) {
            return Err(FetchError::OldGit);
        }
        let names = [url.host.clone(), format!("{}:{}", url.host, url.port)];
        let is_allowed = allowed.iter().any(|server| names.contains(&server.to_ascii_lowercase()));
        if url.transport == Transport::Http && !is_allowed {
            return Err(FetchError::Plaintext);
        }
        let found = tokio::net::lookup_host((url.host.as_str(), url.port)).await;
        let found = found.map_err(|cause| FetchError::Resolve { host: url.host.clone(), cause })?;
        let accepted = found.filter(|address| is_allowed || SsrfGuard::default().check(*address).is_ok());
        // Not every server has a route for IPv6.
        let address = accepted.map(|address| address.ip()).min_by_key(IpAddr::is_ipv6);
        let address = address.ok_or_else(|| FetchError::Denied(url.host.clone()))?;
        let reference = branch.map_or_else(|| "HEAD".to_owned(), |branch| format!("refs/heads/{branch}"));
        let remote = Self { repositories, folder: folder.path(), url, address, reference };
        remote.git(&["init", "--quiet", "--bare", "--template="]).await?;
        Ok(remote)
    }

    /// Gives ssh its key, and the server's key if that is known.
    pub(crate) fn authenticate(&self, key: &DeployKey, host_key: &str) -> io::Result<()> {
        write_atomic(&self.folder.join(KEY_FILE), key.private_text().as_bytes(), 0o600)?;
        write_atomic(&self.folder.join(HOSTS_FILE), host_key.as_bytes(), 0o600)
    }

    /// The SSH server's key, after a connection.
    pub(crate) fn host_key(&self) -> String {
        std::fs::read_to_string(self.folder.join(HOSTS_FILE)).unwrap_or_default()
    }

    /// The branch's newest commit.
    pub(crate) async fn head(&self) -> Result<String, FetchError> {
        let listed = self.git(&["ls-remote", "--", &self.url.to_string(), &self.reference]).await?;
        let found =
            listed.lines().filter_map(|line| line.split_once('\t')).find(|(_, name)| *name == self.reference);
        found.map(|(commit, _)| commit.to_owned()).ok_or_else(|| FetchError::NoBranch(self.reference.clone()))
    }

    /// Fetches the branch's newest commit without its history, and returns it.
    pub(crate) async fn fetch(self) -> Result<String, FetchError> {
        let url = self.url.to_string();
        self.git(&["fetch", "--quiet", "--depth=1", "--no-tags", "--", &url, &self.reference]).await?;
        let commit = self.git(&["rev-parse", "--verify", "FETCH_HEAD^{commit}"]).await?;
        // The repository's files are read next, and need no key.
        std::fs::remove_file(self.folder.join(KEY_FILE))?;
        Ok(commit.trim().to_owned())
    }

    async fn git(&self, arguments: &[&str]) -> Result<String, FetchError> {
        let Self { url: RepositoryUrl { host, port, .. }, address, .. } = self;
        let pinned = if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
        let mut git = self.repositories.command("sh");
        // With one pack file, the limit on a file's size bounds the download. The shell counts in blocks of 512 bytes.
        git.args(["-c", &format!("ulimit -f {} && exec git \"$@\"", PUSH_BYTES_MAX / 512), "git"]);
        for setting in [
            "fetch.unpackLimit=1",
            "maintenance.auto=false",
            "http.followRedirects=false",
            "http.lowSpeedLimit=1000",
            "http.lowSpeedTime=60",
            &format!("http.curloptResolve={host}:{port}:{pinned}"),
        ] {
            git.args(["-c", setting]);
        }
        let ssh = format!(
            "ssh -F /dev/null -i {KEY_FILE} -o IdentitiesOnly=yes -o BatchMode=yes -o ConnectTimeout=30 -o LogLevel=ERROR \
             -o ServerAliveInterval=20 -o HostName={address} -o HostKeyAlias={host} -o UserKnownHostsFile={HOSTS_FILE} \
             -o GlobalKnownHostsFile=/dev/null -o StrictHostKeyChecking=accept-new"
        );
        git.args(arguments).current_dir(self.folder).env("GIT_DIR", ".").env("GIT_TERMINAL_PROMPT", "0");
        git.env("GIT_ALLOW_PROTOCOL", "https:http:ssh")
            .env("GIT_SSH_COMMAND", ssh)
            .env("GIT_SSH_VARIANT", "ssh");
        let mut git =
            ProcessGroup::spawn(git.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
        let (stdout, stderr) = (git.0.stdout.take(), git.0.stderr.take());
        let ended = async { tokio::try_join!(beginning(stdout), beginning(stderr), git.0.wait()) };
        let (stdout, stderr, status) =
            tokio::time::timeout(TIMEOUT, ended).await.map_err(|_elapsed| FetchError::Timeout)??;
        if status.success() {
            return Ok(stdout);
        }
        Err(FetchError::Git {
            advice: advice(&stderr, self.url.is_ssh()),
            output: stderr.trim_end().to_owned(),
        })
    }
}

/// Reads the beginning of a process's output, and discards the rest.
async fn beginning(output: Option<impl AsyncRead + Unpin>) -> io::Result<String> {
    let (Some(mut output), mut bytes) = (output, Vec::new()) else { return Ok(String::new()) };
    (&mut output).take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await?;
    tokio::io::copy(&mut output, &mut tokio::io::sink()).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Git reports its causes only as text. It runs without a locale, so that is English.
fn advice(output: &str, is_ssh: bool) -> &'static str {
    let has = |text: &str| output.contains(text);
    match is_ssh {
        _ if has("signal 25") || has("File too large") => "its newest commit has more than 1 GiB",
        true if has("ssh: not found") => "control has no `ssh`; the operator can install openssh-client",
        true if has("Host key verification failed") => {
            "the server's host key has changed; if that is expected, set the source again"
        }
        _ if has("error: 5") || has("Failed to connect") || has("Connection refused") || has("timed out") => {
            "its server is unavailable; deploy again later"
        }
        false if has("error: 30") => {
            "the server redirects; use the URL that it gives for cloning, with `.git`"
        }
        true => "check the URL, and add the source's deploy key to the repository",
        false => "check the URL; a private repository needs its SSH URL and a deploy key",
    }
}
