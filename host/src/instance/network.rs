//! The network of an isolated instance. Each start of its program has a new one, which the sidecar sets up.

use super::Instance;
use crate::network::NetworkLauncher;
use crate::process::{Process, SavedProcess};
use crate::program::start_fault;
use crate::runtime_class::RuntimeClass;
use crate::streams::Isolation;
use atoll_wire::sidecar::SidecarStatus;
use rustix::process::Signal;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// How long the launcher and the sidecar may take together.
const SET_UP_TIMEOUT: Duration = Duration::from_secs(20);

impl Instance {
    /// Whether the program is reached only in the network of its first process.
    pub(super) fn has_own_network(&self) -> bool {
        self.has_image() || self.saved.is_isolated
    }

    /// `None` unless it is an isolated program without a container.
    pub(super) fn network_launcher(&self) -> Option<NetworkLauncher> {
        let launcher = || NetworkLauncher::new(&self.context.runtime.helper_program, &self.folder);
        (self.saved.is_isolated && self.saved.runtime_class() != RuntimeClass::Container).then(launcher)
    }

    /// Where commands beside the program run.
    pub(super) fn enclosure(&self) -> Isolation {
        if self.saved.build.is_some() {
            // That of an image has no sandbox.
            return Isolation::Lost("no command can run beside a build".to_owned());
        }
        self.driver().exec_isolation(self)
    }

    /// Lets a launcher become `program`, once the sidecar serves its network. Ends it if that fails.
    pub(super) async fn finish_launch(
        &mut self,
        mut process: Process,
        launcher: std::os::unix::net::UnixStream,
        program: &Path,
    ) -> Result<Process, String> {
        let first = SavedProcess { pid: process.pid(), start_time: process.start_time() };
        let launched = tokio::time::timeout(SET_UP_TIMEOUT, self.hand_over(first, launcher)).await;
        let why = match launched {
            Ok(Ok(None)) => return Ok(process),
            Ok(Ok(Some(cause))) => start_fault(program, &cause),
            Ok(Err(cause)) => format!("its network can't be set up: {cause}"),
            Err(_late) => "its sidecar did not set up its network in time".to_owned(),
        };
        process.signal(Signal::KILL);
        process.ended().await;
        self.leave_network();
        Err(why)
    }

    /// Returns why the program could not be run, if so.
    async fn hand_over(
        &mut self,
        first: SavedProcess,
        launcher: std::os::unix::net::UnixStream,
    ) -> io::Result<Option<io::Error>> {
        launcher.set_nonblocking(true)?;
        let (mut launcher, pid) = (UnixStream::from_std(launcher)?, first.pid);
        // Until then, its network is the host's.
        launcher.read_u8().await.map_err(|_| io::Error::other("its output says why"))?;
        self.program.container.set(Some(first));
        self.tell_container();
        let mut status = self.sidecar.status.clone();
        let is_done = |status: &SidecarStatus| status.network_pid == pid;
        let error = status.wait_for(is_done).await.map_err(io::Error::other)?.network_error.clone();
        if !error.is_empty() {
            return Err(io::Error::other(error));
        }
        launcher.write_u8(0).await?;
        Ok(launcher.read_i32().await.ok().map(io::Error::from_raw_os_error))
    }

    /// Lets the kernel remove the network of a program that has ended.
    pub(super) fn leave_network(&self) {
        if self.network_launcher().is_some() {
            self.program.container.set(None);
            self.tell_container();
        }
    }
}
