//! Listening sockets that outlive a process. Its successor takes them over, so that clients are never refused.

use rustix::net::sockopt::{socket_acceptconn, socket_type};
use rustix::net::{SocketType, getsockname};
use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The sockets that this process has inherited, and copies of its own for a successor. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Sockets {
    state: Arc<Mutex<State>>,
    /// The part of the process that opens sockets through this handle.
    owner: &'static str,
}

#[derive(Debug, Default)]
struct State {
    inherited: Handover,
    /// `None` if the process has no successor: a copy would keep a closed port open.
    own: Option<Handover>,
    /// The owner of each copy in `own`.
    owners: HashMap<RawFd, &'static str>,
}

/// What one process hands to the next.
#[derive(Debug, Default)]
pub struct Handover {
    /// Listening TCP sockets, and UDP sockets.
    pub sockets: Vec<OwnedFd>,
    /// Connections to this process or earlier ones, each with the name that its users have agreed on.
    pub links: Vec<(String, OwnedFd)>,
}

impl Handover {
    fn copy(&self) -> io::Result<Self> {
        let sockets = self.sockets.iter().map(OwnedFd::try_clone).collect::<io::Result<_>>()?;
        let links = self.links.iter().map(|(name, link)| Ok((name.clone(), link.try_clone()?)));
        Ok(Self { sockets, links: links.collect::<io::Result<_>>()? })
    }
}

impl Sockets {
    /// Creates the sockets of a process that has inherited some, and that a successor may follow.
    #[must_use]
    pub fn new(inherited: Handover, may_have_successor: bool) -> Self {
        let own = may_have_successor.then(Handover::default);
        Self { state: Arc::new(Mutex::new(State { inherited, own, owners: HashMap::new() })), owner: "" }
    }

    /// Whether a supervisor starts another process when this one asks for a restart.
    #[must_use]
    pub fn may_have_successor(&self) -> bool {
        self.state().own.is_some()
    }

    /// A handle whose copies [`Self::forget_owned`] closes.
    #[must_use]
    pub fn owned_by(&self, owner: &'static str) -> Self {
        Self { state: Arc::clone(&self.state), owner }
    }

    /// Closes the copies of this handle's owner, which has failed to start or starts anew. Nobody would accept connections on them.
    pub fn forget_owned(&self) {
        if let State { own: Some(own), owners, .. } = &mut *self.state() {
            own.sockets.retain(|socket| owners.get(&socket.as_raw_fd()) != Some(&self.owner));
        }
    }

    /// Takes the inherited listeners on `address`, one for each worker of the process before.
    #[must_use]
    pub fn take_tcp(&self, address: SocketAddr) -> Vec<TcpListener> {
        self.take(address, SocketType::STREAM).into_iter().map(TcpListener::from).collect()
    }

    /// Takes the inherited UDP socket on `address`.
    #[must_use]
    pub fn take_udp(&self, address: SocketAddr) -> Option<UdpSocket> {
        self.take(address, SocketType::DGRAM).pop().map(UdpSocket::from)
    }

    fn take(&self, address: SocketAddr, kind: SocketType) -> Vec<OwnedFd> {
        self.state().inherited.sockets.extract_if(.., |socket| is_on(socket, address, kind)).collect()
    }

    /// Whether a listener on `address` was inherited and not taken yet.
    #[must_use]
    pub fn has_tcp(&self, address: SocketAddr) -> bool {
        self.state().inherited.sockets.iter().any(|socket| is_on(socket, address, SocketType::STREAM))
    }

    /// Takes the inherited links whose names begin with `prefix`.
    #[must_use]
    pub fn take_links(&self, prefix: &str) -> Vec<(String, OwnedFd)> {
        self.state().inherited.links.extract_if(.., |(name, _)| name.starts_with(prefix)).collect()
    }

    /// Takes the inherited listener on `address`, or opens one; keeps a copy for the successor.
    ///
    /// # Errors
    /// The address can't be listened on.
    pub fn listen(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let listener = match self.take_tcp(address).pop() {
            Some(listener) => listener,
            None => TcpListener::bind(address)?,
        };
        listener.set_nonblocking(true)?;
        self.keep(&listener)?;
        Ok(listener)
    }

    /// Keeps a copy of an open socket for the successor.
    ///
    /// # Errors
    /// There are too many open files.
    pub fn keep(&self, socket: impl AsFd) -> io::Result<()> {
        if let State { own: Some(own), owners, .. } = &mut *self.state() {
            let copy = socket.as_fd().try_clone_to_owned()?;
            owners.insert(copy.as_raw_fd(), self.owner);
            own.sockets.push(copy);
        }
        Ok(())
    }

    /// Closes the copies of the listeners on `address`, whose port is closed for good.
    pub fn forget_tcp(&self, address: SocketAddr) {
        self.forget(address, SocketType::STREAM);
    }

    /// Closes the copy of the UDP socket on `address`, whose port is closed for good.
    pub fn forget_udp(&self, address: SocketAddr) {
        self.forget(address, SocketType::DGRAM);
    }

    fn forget(&self, address: SocketAddr, kind: SocketType) {
        if let Some(own) = &mut self.state().own {
            own.sockets.retain(|socket| !is_on(socket, address, kind));
        }
    }

    /// Keeps a link for the successor. Returns false if none can come.
    pub fn keep_link(&self, name: String, link: OwnedFd) -> bool {
        let mut state = self.state();
        state.own.as_mut().map(|own| own.links.push((name, link))).is_some()
    }

    /// Copies what the successor gets.
    ///
    /// # Errors
    /// There are too many open files.
    pub fn for_successor(&self) -> io::Result<Handover> {
        self.state().own.as_ref().map_or_else(|| Ok(Handover::default()), Handover::copy)
    }

    /// Closes the inherited sockets that nobody has taken: they belong to addresses that are no longer configured.
    /// Links stay, because a role takes them only when it runs.
    pub fn close_unused(&self) {
        self.state().inherited.sockets.clear();
    }

    /// Closes the copies. Without a successor, a port closes only then.
    pub fn close(&self) {
        self.state().own = None;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_on(socket: &OwnedFd, address: SocketAddr, kind: SocketType) -> bool {
    let listens = || kind != SocketType::STREAM || socket_acceptconn(socket).unwrap_or(false);
    let bound = || getsockname(socket).ok().and_then(|bound| SocketAddr::try_from(bound).ok());
    socket_type(socket).is_ok_and(|is| is == kind) && listens() && bound() == Some(address)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::io::ErrorKind;
    use std::net::TcpStream;

    #[test]
    fn a_successor_accepts_what_was_queued_before_it_came() {
        let any = "127.0.0.1:0".parse().unwrap();
        let before = Sockets::new(Handover::default(), true);
        let listener = before.listen(any).unwrap();
        let address = listener.local_addr().unwrap();
        let _client = TcpStream::connect(address).unwrap();
        let after = Sockets::new(before.for_successor().unwrap(), true);
        drop((listener, before));
        assert!(after.has_tcp(address));
        assert!(after.take_udp(address).is_none(), "it is no UDP socket");
        let listener = after.listen(address).unwrap();
        assert!(!after.has_tcp(address), "taken");
        listener.accept().unwrap();
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    #[test]
    fn a_process_without_a_successor_closes_its_ports() {
        let alone = Sockets::default();
        let address = alone.listen("127.0.0.1:0".parse().unwrap()).unwrap().local_addr().unwrap();
        assert!(alone.for_successor().unwrap().sockets.is_empty());
        assert!(TcpStream::connect(address).is_err());
        let stopping = Sockets::new(Handover::default(), true);
        let address = stopping.listen(address).unwrap().local_addr().unwrap();
        assert!(TcpStream::connect(address).is_ok());
        stopping.forget_tcp(address);
        assert!(TcpStream::connect(address).is_err());
        let address = stopping.listen(address).unwrap().local_addr().unwrap();
        stopping.close();
        assert!(TcpStream::connect(address).is_err());
    }

    #[test]
    fn a_part_that_failed_leaves_no_port_open() {
        let all = Sockets::new(Handover::default(), true);
        let (edge, gateway) = (all.owned_by("edge"), all.owned_by("gateway"));
        let open =
            |sockets: &Sockets| sockets.listen(([127, 0, 0, 1], 0).into()).unwrap().local_addr().unwrap();
        let (of_edge, of_gateway) = (open(&edge), open(&gateway));
        edge.forget_owned();
        let successor = Sockets::new(all.for_successor().unwrap(), false);
        assert!(!successor.has_tcp(of_edge) && successor.has_tcp(of_gateway));
    }
}
