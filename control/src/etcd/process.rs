//! Runs the program `etcd`.

use super::roster::{FOLDER, MemberName, Roster};
use atoll_process::files::{self, private_dir};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The first version with learners.
const VERSION_MIN: (u32, u32) = (3, 4);
/// etcd's own files, in its folder.
pub(super) const DATA: &str = "data";
/// How long it may take to hand its leadership over.
const STOP_WITHIN: Duration = Duration::from_secs(2);
const LINE_BYTES_MAX: u64 = 4096;
const REASON_CHARS_MAX: usize = 300;

/// Why this machine can't run a member of etcd.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// It is not on the `PATH`.
    #[error("etcd can't be run ({0}): install it, as with `apt-get install etcd-server`")]
    Missing(io::Error),
    /// It has no learners.
    #[error("`etcd --version` says `{0}`: install etcd 3.4 or later")]
    Outdated(String),
}

/// Checks that this machine has an etcd that control can use. Returns its major and minor version, such as `3.5`.
///
/// # Errors
/// What to install.
pub async fn check_program() -> Result<String, ProgramError> {
    let mut command = tokio::process::Command::from(program());
    let output = timeout(Duration::from_secs(10), command.arg("--version").kill_on_drop(true).output()).await;
    let output = output.map_err(io::Error::from).flatten().map_err(ProgramError::Missing)?;
    if !output.status.success() {
        return Err(ProgramError::Missing(io::Error::other(String::from_utf8_lossy(
            output.stderr.trim_ascii(),
        ))));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next().unwrap_or_default();
    let version = version(line).filter(|version| *version >= VERSION_MIN);
    version
        .map(|(major, minor)| format!("{major}.{minor}"))
        .ok_or_else(|| ProgramError::Outdated(line.to_owned()))
}

fn version(line: &str) -> Option<(u32, u32)> {
    let mut numbers = line.strip_prefix("etcd Version: ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// etcd, killed when the thread that starts it ends. It refuses `ETCD_*` variables that repeat a flag.
fn program() -> Command {
    let mut command = Command::new("setpriv");
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    // Before 3.5, it runs on ARM only if told to.
    if cfg!(target_arch = "aarch64") {
        command.env("ETCD_UNSUPPORTED_ARCH", "arm64");
    }
    command.args(["--pdeathsig", "KILL", "etcd"]).stdin(Stdio::null());
    command
}

/// What etcd does with its folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// Goes on with its data, or gets it from the other members. It never begins an empty cluster.
    Member,
    NewCluster,
    /// Forgets the other members.
    Alone,
}

/// A running etcd. It is killed when this is dropped.
#[derive(Debug)]
pub(super) struct EtcdProcess {
    /// `None` once it has ended.
    pid: Option<Pid>,
    ended: oneshot::Receiver<String>,
}

impl EtcdProcess {
    pub(super) async fn start(
        folder: &Path,
        own: &MemberName,
        roster: &Roster,
        start: Start,
    ) -> io::Result<Self> {
        // The etcd of the node's earlier process may still be stopping, and would remove the new one's sockets.
        let lock = files::lock(&folder.join("lock")).map_err(io::Error::other)?;
        // What a killed etcd leaves keeps the next one from listening.
        for socket in [own.peer_socket(), own.client_socket()] {
            let _is_not_there = std::fs::remove_file(folder.join(socket));
        }
        let mut command = program();
        command
            .args(arguments(own, roster, start))
            .current_dir(folder)
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let ((started, pid), (end, ended)) = (oneshot::channel(), oneshot::channel());
        std::thread::Builder::new().name("etcd".to_owned()).spawn(move || match command.spawn() {
            Err(error) => drop(started.send(Err(error))),
            Ok(mut child) => {
                if started.send(Ok(Pid::from_child(&child))).is_err() {
                    let _has_ended = child.kill();
                }
                let last = child.stderr.take().map(forward_log).unwrap_or_default();
                let status = child.wait().map_or_else(|error| error.to_string(), |status| status.to_string());
                drop(lock);
                let _nobody_waits = end.send(format!("etcd has ended ({status}): {last}"));
            }
        })?;
        Ok(Self { pid: Some(pid.await.map_err(io::Error::other)??), ended })
    }

    /// Why it has ended, if it has.
    pub(super) fn end(&mut self) -> Option<String> {
        self.ended.try_recv().ok().inspect(|_| self.pid = None)
    }

    pub(super) async fn stop(mut self) {
        for signal in [Signal::TERM, Signal::KILL] {
            self.signal(signal);
            if self.pid.is_none() || timeout(STOP_WITHIN, &mut self.ended).await.is_ok() {
                self.pid = None;
            }
        }
    }

    fn signal(&mut self, signal: Signal) {
        if self.pid.is_some() && self.end().is_none() {
            let _has_ended = self.pid.map(|pid| kill_process(pid, signal));
        }
    }
}

impl Drop for EtcdProcess {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

fn arguments(own: &MemberName, roster: &Roster, start: Start) -> Vec<String> {
    let cluster: Vec<String> =
        roster.members.iter().map(|member| format!("{}={}", member.name, member.name.peer_url())).collect();
    let (peer, client) = (own.peer_url(), format!("unix://{}", own.client_socket()));
    vec![
        format!("--name={own}"),
        format!("--data-dir={DATA}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--initial-cluster={}", cluster.join(",")),
        format!("--initial-cluster-token={}", roster.generation),
        format!("--initial-cluster-state={}", if start == Start::NewCluster { "new" } else { "existing" }),
        format!("--force-new-cluster={}", start == Start::Alone),
        // For members on several continents. With pre-vote, one that comes back does not depose the leader.
        "--heartbeat-interval=200".to_owned(),
        "--election-timeout=2000".to_owned(),
        "--pre-vote=true".to_owned(),
        "--auto-compaction-retention=1h".to_owned(),
        // It keeps this many entries in memory: 100,000 by default.
        "--snapshot-count=5000".to_owned(),
        // A change is in its database before it is acknowledged. Its log does not say so soon that the change is
        // committed, and `--force-new-cluster` would drop it from the backup of a member that was killed.
        "--backend-batch-limit=1".to_owned(),
        "--enable-grpc-gateway=false".to_owned(),
        "--logger=zap".to_owned(),
        "--log-level=error".to_owned(),
    ]
}

/// Logs what etcd writes, until it ends. Returns its last message.
fn forward_log(output: impl Read) -> String {
    let (mut output, mut line, mut last) = (BufReader::new(output), Vec::new(), String::new());
    while output.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
        let message = match serde_json::from_slice::<serde_json::Value>(&line) {
            Ok(entry) => {
                Vec::from_iter(["msg", "error"].iter().filter_map(|key| entry[key].as_str())).join(": ")
            }
            Err(_) => String::from_utf8_lossy(line.trim_ascii()).into_owned(),
        };
        tracing::warn!(target: "etcd", "{message}");
        // Not the stack trace that follows a panic.
        if line.starts_with(b"{") || line.starts_with(b"panic") || last.is_empty() {
            last = message.chars().take(REASON_CHARS_MAX).collect();
        }
        line.clear();
    }
    last
}

/// An etcd on a copy of a stopped member's data, which can be read without a quorum.
#[derive(Debug)]
pub(crate) struct EtcdCopy {
    folder: PathBuf,
    socket: String,
    process: EtcdProcess,
}

impl EtcdCopy {
    /// `None` if this node has never had the data.
    pub(crate) async fn start(data_dir: &Path) -> io::Result<Option<Self>> {
        let source = data_dir.join(FOLDER).join(DATA);
        let Some(roster) = Roster::load(data_dir)?.filter(|_| source.exists()) else { return Ok(None) };
        check_program().await.map_err(io::Error::other)?;
        let folder = data_dir.join(FOLDER).join("copy");
        remove_folder(&folder)?;
        copy_folder(&source, &folder.join(DATA))?;
        let own = MemberName { node: "copy".parse().map_err(io::Error::other)?, epoch: 0 };
        let process = EtcdProcess::start(&folder, &own, &roster, Start::Alone).await?;
        Ok(Some(Self { folder, socket: own.client_socket(), process }))
    }

    /// What stands for `control.store`.
    pub(crate) fn store_url(&self) -> String {
        format!("unix:{}", self.folder.join(&self.socket).display())
    }

    pub(crate) async fn discard(self) -> io::Result<()> {
        self.process.stop().await;
        remove_folder(&self.folder)
    }
}

pub(super) fn remove_folder(folder: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    private_dir(to)?;
    from.read_dir()?.try_for_each(|entry| {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => copy_folder(&entry.path(), &to.join(entry.file_name())),
            false => std::fs::copy(entry.path(), to.join(entry.file_name())).map(drop),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        assert!(version("etcd Version: 3.3.25").unwrap() < VERSION_MIN);
        assert!(version("etcd Version: 3.10.0").unwrap() > VERSION_MIN);
        assert_eq!(version("etcd"), None);
    }

    #[test]
    fn the_reason_for_an_end_is_the_last_message() {
        let log = "{\"msg\":\"discovery failed\",\"error\":\"member has already been bootstrapped\"}\nmain.main()\n";
        assert_eq!(forward_log(log.as_bytes()), "discovery failed: member has already been bootstrapped");
    }
}
