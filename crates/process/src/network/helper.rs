//! A process that makes sockets in the network of a container whose engine runs without root.
//!
//! Such a container has a user namespace, which gives its owner the right to enter its network. Only a process with a
//! single thread can enter a user namespace, and it never gets out again. So this program starts itself anew for it.

use super::SocketKind;
use crate::Stat;
use rustix::cmsg_space;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// How long a socket may take. The first one waits for the helper's start.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// What the helper is asked for.
const KINDS: [(u8, SocketKind); 7] = [
    (b'4', SocketKind::Tcp4),
    (b'6', SocketKind::Tcp6),
    (b'u', SocketKind::Udp4),
    (b'i', SocketKind::Raw4),
    (b'r', SocketKind::Route),
    (b'n', SocketKind::Netfilter),
    (b'd', SocketKind::Diag),
];
/// The first argument with which `atoll` and `atoll-sidecar` act as the helper.
pub(super) const ARGUMENT: &str = "container-network";

/// The helper for one container. It starts with its first socket, and ends when this value is dropped.
#[derive(Debug)]
pub(super) struct Helper {
    pid: u32,
    start_time: u64,
    running: Mutex<Option<HelperProcess>>,
}

#[derive(Debug)]
struct HelperProcess {
    stream: UnixStream,
    child: Child,
}

impl Drop for HelperProcess {
    fn drop(&mut self) {
        // It has nothing to finish.
        let _ended = (self.child.kill(), self.child.wait());
    }
}

impl Helper {
    /// The helper that everybody in this process shares.
    pub(super) fn of_process(pid: u32, start_time: u64) -> Arc<Self> {
        static ALL: Mutex<Vec<Weak<Helper>>> = Mutex::new(Vec::new());
        let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|helper| helper.strong_count() > 0);
        let is_its = |helper: &Arc<Self>| (helper.pid, helper.start_time) == (pid, start_time);
        if let Some(helper) = all.iter().filter_map(Weak::upgrade).find(is_its) {
            return helper;
        }
        let helper = Arc::new(Self { pid, start_time, running: Mutex::new(None) });
        all.push(Arc::downgrade(&helper));
        helper
    }

    pub(super) fn is_running(&self) -> bool {
        self.running().is_some()
    }

    fn running(&self) -> MutexGuard<'_, Option<HelperProcess>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a socket in the container's network.
    pub(super) fn socket(&self, kind: SocketKind) -> io::Result<OwnedFd> {
        let mut running = self.running();
        let helper = match running.take() {
            Some(helper) => helper,
            None => self.start()?,
        };
        // One that fails is dropped, and the next socket starts another.
        let socket = ask(&helper.stream, kind)?;
        *running = Some(helper);
        Ok(socket)
    }

    fn start(&self) -> io::Result<HelperProcess> {
        let (stream, its) = UnixStream::pair()?;
        stream.set_read_timeout(Some(ANSWER_WAIT))?;
        // Also right if the program's file was replaced meanwhile.
        let mut command = Command::new("/proc/self/exe");
        command.arg(ARGUMENT).arg("--pid").arg(self.pid.to_string());
        command.arg("--start-time").arg(self.start_time.to_string());
        let child = command.stdin(OwnedFd::from(its)).stdout(Stdio::null()).spawn()?;
        Ok(HelperProcess { stream, child })
    }
}

fn ask(mut stream: &UnixStream, kind: SocketKind) -> io::Result<OwnedFd> {
    let wanted = KINDS.iter().find(|(_, known)| *known == kind).map_or(0, |(wanted, _)| *wanted);
    stream.write_all(&[wanted])?;
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut text = [0];
    recvmsg(stream, &mut [IoSliceMut::new(&mut text)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
    let sockets = ancillary.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(sockets) => Some(sockets),
        _ => None,
    });
    sockets.flatten().next().ok_or_else(|| {
        let what =
            "the network of a container can't be entered: run the host as root, or as the engine's user";
        io::Error::new(io::ErrorKind::PermissionDenied, what)
    })
}

/// Moves this process, which must have a single thread, into the network of another one.
pub(super) fn enter(pid: u32, start_time: u64) -> io::Result<()> {
    let open = |name: &str| File::open(format!("/proc/{pid}/ns/{name}"));
    let (user, network) = (open("user")?, open("net")?);
    if Stat::of(pid).is_none_or(|stat| stat.start_time != start_time) {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the process has ended"));
    }
    let enter_network = || move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network));
    // Root needs no other user namespace, and would have no right to this network in that of a microVM.
    if enter_network().is_ok() {
        return Ok(());
    }
    // The kernel refuses to enter the user namespace that a process is in.
    if user.metadata()?.ino() != std::fs::metadata("/proc/self/ns/user")?.ino() {
        move_into_link_name_space(user.as_fd(), Some(LinkNameSpaceType::User))?;
    }
    Ok(enter_network()?)
}

/// Enters the network of a process, and makes a socket for each byte on standard input, which is a unix socket.
pub(super) fn serve(pid: u32, start_time: u64) -> io::Result<()> {
    enter(pid, start_time)?;
    let mut stream = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut wanted = [0];
    while stream.read(&mut wanted)? > 0 {
        let Some((_, kind)) = KINDS.iter().find(|(known, _)| [*known] == wanted) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let socket = kind.make()?;
        let sockets = [socket.as_fd()];
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        if !ancillary.push(SendAncillaryMessage::ScmRights(&sockets)) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        sendmsg(&stream, &[IoSlice::new(&wanted)], &mut ancillary, SendFlags::NOSIGNAL)?;
    }
    Ok(())
}
