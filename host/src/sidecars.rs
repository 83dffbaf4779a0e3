//! The socket through which sidecars receive their state and report their status.
//!
//! The kernel identifies the peer (SO_PEERCRED): a connection belongs to the instance whose sidecar's process group
//! contains the peer. So no process can request the key of another instance.

pub(crate) mod shared_port;

use self::shared_port::{Route, Routes};
use crate::metrics::HostMetrics;
use crate::telemetry::Source;
use atoll_model::InstanceId;
use atoll_process::Stat;
use atoll_process::clock::unix_ms;
use atoll_process::files::private_dir;
use atoll_process::shared_port::send_socket;
use atoll_wire::Message;
use atoll_wire::sidecar::{SidecarState, SidecarStatus};
use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tracing::{debug, warn};

/// Maximum length of a unix socket's path that every system accepts, in bytes.
const SOCKET_PATH_MAX: usize = 100;
/// Maximum size of a sidecar's message with its telemetry, in bytes.
const STATUS_BYTES_MAX: u32 = 4 << 20;
/// How long to wait for an unknown peer's registration: a sidecar may connect before the host has recorded its pid.
const UNKNOWN_PATIENCE: Duration = Duration::from_secs(2);
const LOOK_AGAIN: Duration = Duration::from_millis(20);
const CONNECTIONS_MAX: usize = 4_096;
/// Connections from the shared port that wait for one sidecar.
const PASSING_MAX: usize = 256;

/// The channels of one sidecar.
#[derive(Debug, Clone)]
pub(crate) struct Slot {
    /// The instance that the sidecar belongs to.
    pub instance: InstanceId,
    /// The state to send. Nothing is sent before it contains a certificate.
    pub state: watch::Receiver<SidecarState>,
    /// Receives the sidecar's status; only the latest one counts.
    pub said: watch::Sender<SidecarStatus>,
    /// Takes the sidecar's spans and counts.
    pub telemetry: Source,
}

/// The sidecars that may connect, by process group.
#[derive(Debug)]
pub(crate) struct Sidecars {
    path: PathBuf,
    slots: Mutex<HashMap<u32, Slot>>,
    pub routes: Routes,
    metrics: HostMetrics,
}

impl Sidecars {
    /// Listens in `data_dir`. If that path is too long for a socket, uses a private folder whose name stays the same
    /// after restarts.
    pub(crate) fn bind(data_dir: &Path, metrics: HostMetrics) -> io::Result<(Arc<Self>, UnixListener)> {
        let path = socket_path(data_dir)?;
        match std::fs::remove_file(&path) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(cause),
            _ => {}
        }
        let listener = UnixListener::bind(&path)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
        Ok((Arc::new(Self { path, slots: Mutex::default(), routes: Routes::default(), metrics }), listener))
    }

    /// The socket's path.
    #[must_use]
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Allows the sidecar that leads `group` to connect.
    pub(crate) fn register(&self, group: u32, slot: Slot) {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner).insert(group, slot);
    }

    /// Removes a sidecar that has ended.
    pub(crate) fn forget(&self, group: u32) {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner).remove(&group);
    }

    /// Accepts connections until it is dropped.
    pub(crate) async fn serve(self: Arc<Self>, listener: UnixListener) {
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let Ok(place) = Arc::clone(&room).acquire_owned().await else { return };
            match listener.accept().await {
                Ok((stream, _)) => {
                    let sidecars = Arc::clone(&self);
                    tokio::spawn(async move {
                        if let Err(cause) = sidecars.connection(stream).await {
                            debug!(%cause, "a sidecar's connection ended");
                        }
                        drop(place);
                    });
                }
                Err(cause) => {
                    warn!(%cause, "cannot take sidecars' connections");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    async fn connection(&self, stream: UnixStream) -> io::Result<()> {
        let slot = self.slot_of(&stream).await.inspect_err(|cause| {
            self.metrics.sidecar_refusals.inc();
            warn!(%cause, "a connection to the sidecars' socket was refused");
        })?;
        let (reader, writer) = stream.into_split();
        let (pass, passed) = mpsc::channel(PASSING_MAX);
        let mut routed = None;
        let on_status = |status: &SidecarStatus| {
            if let (None, Ok(address)) = (&routed, status.address.parse::<SocketAddr>()) {
                let route =
                    if status.takes_connections { Route::Pass(pass.clone()) } else { Route::Relay(address) };
                routed = Some(self.routes.add(address.port(), route));
            }
        };
        tokio::select! {
            ended = tell(writer, slot.state.clone(), passed) => ended,
            ended = listen(reader, &slot, &self.metrics, on_status) => ended,
        }
    }

    async fn slot_of(&self, stream: &UnixStream) -> io::Result<Slot> {
        let peer = stream.peer_cred()?;
        let refuse = |why: String| Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        if peer.uid() != rustix::process::geteuid().as_raw() {
            return refuse(format!("the peer is of user {}", peer.uid()));
        }
        let Some(pid) = peer.pid().and_then(|pid| u32::try_from(pid).ok()) else {
            return refuse("the peer's pid is not known".to_owned());
        };
        let find = async {
            loop {
                let group = Stat::of(pid).map_or(0, |stat| stat.group);
                let slot = self.slots.lock().unwrap_or_else(PoisonError::into_inner).get(&group).cloned();
                if let Some(slot) = slot {
                    return slot;
                }
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        };
        match tokio::time::timeout(UNKNOWN_PATIENCE, find).await {
            Ok(slot) => Ok(slot),
            Err(_) => refuse(format!("process {pid} is no sidecar of this host")),
        }
    }
}

/// Sends the state now and after each change, and the connections from the shared port.
async fn tell(
    mut writer: OwnedWriteHalf,
    mut state: watch::Receiver<SidecarState>,
    mut passed: mpsc::Receiver<TcpStream>,
) -> io::Result<()> {
    loop {
        let bytes = {
            let state = state.borrow_and_update();
            if state.chain.is_empty() {
                Vec::new()
            } else {
                SidecarState { host_clock_ms: unix_ms(), ..state.clone() }.encode_to_vec()
            }
        };
        if !bytes.is_empty() {
            let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
            writer.write_all(&[&length.to_be_bytes()[..], &bytes].concat()).await?;
        }
        loop {
            tokio::select! {
                changed = state.changed() => match changed {
                    Ok(()) => break,
                    Err(_) => return Ok(()),
                },
                Some(connection) = passed.recv() => send_socket(writer.as_ref(), connection.as_fd()).await?,
            }
        }
    }
}

/// Passes on changes in the sidecar's status.
async fn listen(
    mut reader: OwnedReadHalf,
    Slot { instance, state, said, telemetry }: &Slot,
    metrics: &HostMetrics,
    mut on_status: impl FnMut(&SidecarStatus),
) -> io::Result<()> {
    let mut counted: Option<SidecarStatus> = None;
    let mut limit = None;
    loop {
        let length = reader.read_u32().await?;
        if length > STATUS_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a message of {length} bytes")));
        }
        let mut bytes = vec![0; length as usize];
        reader.read_exact(&mut bytes).await?;
        let mut status = SidecarStatus::decode(bytes.as_slice()).map_err(io::Error::other)?;
        if status.instance != instance.as_str() {
            let why = format!("it is the sidecar of {instance}, and speaks of {:?}", status.instance);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        on_status(&status);
        if let Some(sent) = status.telemetry.take() {
            telemetry.take(sent);
        }
        // The first status on a connection repeats what was counted before, so it only sets the baseline.
        metrics.called(counted.as_ref().unwrap_or(&status), &status);
        if status.concurrency_limit > 0 || limit.is_some() {
            let gauge = || metrics.concurrency_limit(state.borrow().cluster.clone(), instance.to_string());
            limit.get_or_insert_with(gauge).set(status.concurrency_limit);
        }
        counted = Some(status.clone());
        said.send_if_modified(|before| {
            let changed = without_counts(before) != without_counts(&status);
            *before = status;
            changed
        });
    }
}

/// Removes the counters, which change with each request and don't concern the instance.
fn without_counts(status: &SidecarStatus) -> SidecarStatus {
    SidecarStatus {
        in_flight: 0,
        calls_near: 0,
        calls_by_gateway: 0,
        calls_failed: 0,
        calls_refused: 0,
        egress_refused: 0,
        egress_certificates: 0,
        name_evictions: 0,
        requests: 0,
        failures: 0,
        stalls: Vec::new(),
        latency: Vec::new(),
        cohorts: Vec::new(),
        concurrency_limit: 0,
        concurrency_refused: 0,
        busy_ms: 0,
        present: 0,
        ..status.clone()
    }
}

fn socket_path(data_dir: &Path) -> io::Result<PathBuf> {
    let data_dir = std::path::absolute(data_dir)?;
    let run = data_dir.join("run");
    let path = run.join("sidecars.sock");
    if path.as_os_str().len() <= SOCKET_PATH_MAX {
        private_dir(&run)?;
        return Ok(path);
    }
    let own = rustix::process::geteuid().as_raw();
    let short =
        |base: &Path| base.join(format!("atoll-{own}-{:016x}", fnv(data_dir.as_os_str().as_encoded_bytes())));
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|dir| dir.is_dir());
    let folder = runtime
        .map(|base| short(&base))
        .filter(|folder| folder.as_os_str().len() + 14 <= SOCKET_PATH_MAX)
        .unwrap_or_else(|| short(Path::new("/tmp")));
    private_dir(&folder)?;
    // If everyone may write to the parent folder, another user may have created this one.
    let found = std::fs::symlink_metadata(&folder)?;
    if !found.is_dir() || found.uid() != own {
        let why = format!("{} is not a folder of ours; remove it", folder.display());
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    Ok(folder.join("sidecars.sock"))
}

/// FNV-1a. Unlike the standard library's hash, it is the same in every build.
fn fnv(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_process::Metrics;

    #[test]
    fn a_long_folder_gets_a_short_socket() {
        let folder = tempfile::tempdir().unwrap();
        let long = folder.path().join("x".repeat(120));
        let path = socket_path(&long).unwrap();
        assert!(path.as_os_str().len() <= SOCKET_PATH_MAX, "{path:?}");
        assert_eq!(socket_path(&long).unwrap(), path);
        std::fs::remove_dir(path.parent().unwrap()).unwrap();
        assert!(socket_path(folder.path()).unwrap().starts_with(folder.path()));
    }

    #[tokio::test]
    async fn only_the_registered_process_is_served() {
        let folder = tempfile::tempdir().unwrap();
        let (sidecars, listener) = Sidecars::bind(folder.path(), HostMetrics::new(&Metrics::new())).unwrap();
        let served = tokio::spawn(Arc::clone(&sidecars).serve(listener));
        let mut stranger = UnixStream::connect(sidecars.path()).await.unwrap();
        assert!(stranger.read_u32().await.is_err(), "closed without a word");

        let instance = InstanceId::from_parts(1, 1);
        let (state, receiver) = watch::channel(SidecarState::default());
        let (said, mut heard) = watch::channel(SidecarStatus::default());
        let own_group = Stat::of(std::process::id()).unwrap().group;
        let telemetry = Source::new(&atoll_telemetry::Telemetry::default(), &receiver);
        sidecars.register(own_group, Slot { instance: instance.clone(), state: receiver, said, telemetry });
        let mut stream = UnixStream::connect(sidecars.path()).await.unwrap();
        let status = SidecarStatus {
            instance: instance.to_string(),
            address: "127.0.0.1:9".to_owned(),
            ..Default::default()
        };
        let bytes = status.encode_to_vec();
        for _ in 0..2 {
            stream.write_u32(u32::try_from(bytes.len()).unwrap()).await.unwrap();
            stream.write_all(&bytes).await.unwrap();
        }
        heard.changed().await.unwrap();
        assert_eq!(heard.borrow_and_update().address, "127.0.0.1:9");

        // Nothing is sent before there is a certificate.
        state.send_modify(|state| state.instance_port = 1);
        state.send_modify(|state| state.chain = vec![vec![1]]);
        let mut frame = vec![0; stream.read_u32().await.unwrap() as usize];
        stream.read_exact(&mut frame).await.unwrap();
        let got = SidecarState::decode(frame.as_slice()).unwrap();
        assert_eq!((got.instance_port, got.chain.len()), (1, 1));
        assert!(!heard.has_changed().unwrap(), "said twice, passed on once");
        served.abort();
    }
}
