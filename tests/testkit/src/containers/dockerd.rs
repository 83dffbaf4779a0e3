//! A Docker daemon of the test's own, in namespaces that keep it away from the machine's network and settings.

use crate::{processes, wait_until, watchdog};
use rustix::process::Signal;
use std::process::{Child, Command};
use std::time::Duration;
use tempfile::TempDir;

/// dockerd writes to /etc/docker, /opt and /run, whatever its options. Its containers reach its name server by iptables.
const START: &str = "mkdir upper work; echo {} >daemon.json
    mount -t overlay etc -o lowerdir=/etc,upperdir=upper,workdir=work /etc
    mount -t tmpfs none /opt; mount -t tmpfs none /run
    ln -s $(command -v iptables-nft) iptables; PATH=$PWD:$PATH
    exec dockerd --config-file daemon.json -H unix://$PWD/s.sock --data-root $PWD/data --exec-root $PWD/x \\
        --iptables=false --bridge=none --exec-opt native.cgroupdriver=cgroupfs --default-ulimit nofile=1024:1024 \\
        --log-level error";

/// The daemon. It ends with this value, as do its containers.
#[derive(Debug)]
pub struct Dockerd {
    folder: TempDir,
    daemon: Child,
}

impl Dockerd {
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start() -> Self {
        let folder = tempfile::Builder::new().prefix("atoll-").tempdir_in("/tmp").unwrap();
        watchdog::watch(folder.path());
        let mut command = Command::new("unshare");
        command.args(["--mount", "--net", "--propagation=slave", "sh", "-ec", START]).current_dir(&folder);
        let dockerd = Self { daemon: command.spawn().unwrap(), folder };
        wait_until("dockerd answers", Duration::from_secs(60), || {
            let mut ping = Command::new("curl");
            ping.args(["-fm5", "--unix-socket", "s.sock", "http://localhost/_ping"])
                .current_dir(&dockerd.folder);
            ping.output().unwrap().status.success()
        });
        dockerd
    }

    /// The daemon's address, for `[host] engine`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("unix://{}/s.sock", self.folder.path().display())
    }
}

impl Drop for Dockerd {
    fn drop(&mut self) {
        processes::signal(self.daemon.id(), Signal::TERM);
        let _status = self.daemon.wait();
    }
}
