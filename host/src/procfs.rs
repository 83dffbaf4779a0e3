//! Reads `/proc`: which processes run, and where they listen.

use atoll_process::Stat;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

/// Maximum addresses to show for a program that listens elsewhere.
const SHOWN_MAX: usize = 4;

/// Whether the process with this pid has this start time and is still running.
#[must_use]
pub(crate) fn is_alive(pid: u32, start_time: u64) -> bool {
    Stat::of(pid).is_some_and(|stat| stat.start_time == start_time && !stat.ended)
}

/// A listening socket of a process. While the descriptor refers to the same socket, the process still listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listener {
    descriptor: PathBuf,
    socket: String,
}

impl Listener {
    /// Whether the process still has the socket open.
    #[must_use]
    pub(crate) fn still_open(&self) -> bool {
        fs::read_link(&self.descriptor).is_ok_and(|target| target.as_os_str() == self.socket.as_str())
    }
}

/// Why an instance's port can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotOurs {
    /// Nothing listens on the port.
    #[error("nothing listens on 127.0.0.1:{0} yet")]
    Nobody(u16),
    /// The program listens on other ports. `atoll launch` reads them from this message.
    #[error("it listens on {}, not on 127.0.0.1:{port}: pass it $PORT, or set `port = {first}` (in a Compose file, `expose: [{first}]`)", listed(at), first = at.first().map_or(0, SocketAddr::port))]
    Elsewhere {
        /// The port that the instance was given.
        port: u16,
        /// Where its program listens instead.
        at: Vec<SocketAddr>,
    },
    /// A process outside of the instance holds the port.
    #[error("port {0} belongs to another program")]
    Other(u16),
    #[error("cannot tell who listens on port {0}: {1}")]
    Unknown(u16, String),
}

fn listed(addresses: &[SocketAddr]) -> String {
    let shown: Vec<String> = addresses.iter().take(SHOWN_MAX).map(ToString::to_string).collect();
    let more = if addresses.len() > SHOWN_MAX { " and others" } else { "" };
    format!("{}{more}", shown.join(", "))
}

/// Finds the socket that accepts connections to `port` on the loopback address. A process in `members` must hold it,
/// and no other process may share the port.
pub(crate) fn listener_on(port: u16, members: impl FnOnce() -> BTreeSet<u32>) -> Result<Listener, NotOurs> {
    let sockets = listening().map_err(|cause| NotOurs::Unknown(port, cause.to_string()))?;
    let mut wanted: BTreeSet<&String> =
        sockets.iter().filter(|(_, at)| is_own(**at, port)).map(|(socket, _)| socket).collect();
    if wanted.is_empty() {
        return Err(NotOurs::Nobody(port));
    }
    let mut found = None;
    for (descriptor, socket) in members().into_iter().flat_map(sockets_of) {
        if wanted.remove(&socket) {
            found = Some(Listener { descriptor, socket });
        }
        if wanted.is_empty() {
            break;
        }
    }
    found.filter(|_| wanted.is_empty()).ok_or(NotOurs::Other(port))
}

/// Addresses on which the processes listen, sorted.
#[must_use]
pub(crate) fn addresses_of(members: BTreeSet<u32>) -> Vec<SocketAddr> {
    // They may have a network of their own.
    let listening =
        members.iter().find_map(|pid| listening_beside(&pid.to_string()).ok()).unwrap_or_default();
    let held = members.into_iter().flat_map(sockets_of);
    let addresses: BTreeSet<SocketAddr> =
        held.filter_map(|(_, socket)| listening.get(&socket).copied()).collect();
    addresses.into_iter().collect()
}

/// Whether any socket accepts connections to this port on the loopback address.
#[must_use]
pub(crate) fn is_taken(port: u16) -> bool {
    listening().is_ok_and(|all| all.values().any(|at| is_own(*at, port)))
}

/// How many connections to a port wait for their `accept`, in the network of a process or else in the host's.
#[must_use]
pub(crate) fn backlog(process: Option<u32>, port: u16) -> u32 {
    let process = process.map_or_else(|| "self".to_owned(), |pid| pid.to_string());
    let sockets = sockets_beside(&process).unwrap_or_default();
    sockets.iter().filter(|socket| socket.address.port() == port).map(|socket| socket.backlog).sum()
}

/// The open sockets of a process, each with its descriptor; none if the process has ended.
fn sockets_of(pid: u32) -> impl Iterator<Item = (PathBuf, String)> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    descriptors.filter_map(|descriptor| {
        let target = fs::read_link(descriptor.path()).ok()?.into_os_string().into_string().ok()?;
        target.starts_with("socket:").then(|| (descriptor.path(), target))
    })
}

/// Whether a socket bound to `at` accepts connections to `port` on a loopback address.
#[must_use]
pub(crate) fn is_own(at: SocketAddr, port: u16) -> bool {
    let ip = at.ip();
    at.port() == port && (ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST)
}

/// All listening TCP sockets, named as in `/proc/<pid>/fd`, with their addresses.
fn listening() -> io::Result<BTreeMap<String, SocketAddr>> {
    listening_beside("self")
}

/// The same in the network of a process.
fn listening_beside(process: &str) -> io::Result<BTreeMap<String, SocketAddr>> {
    Ok(sockets_beside(process)?.into_iter().map(|socket| (socket.name, socket.address)).collect())
}

/// A listening socket's line in `/proc/net/tcp`.
struct ListeningSocket {
    name: String,
    address: SocketAddr,
    backlog: u32,
}

fn sockets_beside(process: &str) -> io::Result<Vec<ListeningSocket>> {
    let mut sockets = listening_in(&format!("/proc/{process}/net/tcp"))?;
    // The file is missing if IPv6 is disabled.
    sockets.extend(listening_in(&format!("/proc/{process}/net/tcp6")).unwrap_or_default());
    Ok(sockets)
}

/// The kernel lists listening sockets first (Documentation/networking/proc_net_tcp.rst). The rest is left unread: it has a
/// line for every connection of the machine.
fn listening_in(path: &str) -> io::Result<Vec<ListeningSocket>> {
    let mut sockets = Vec::new();
    for line in BufReader::new(fs::File::open(path)?).lines().skip(1) {
        let line = line?;
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let [_, local, _, state, queues, _, _, _, _, inode, ..] = fields[..] else { continue };
        // A listener's receive queue is its backlog.
        let backlog = queues.split_once(':').and_then(|(_, length)| u32::from_str_radix(length, 16).ok());
        let socket = |address| ListeningSocket {
            name: format!("socket:[{inode}]"),
            address,
            backlog: backlog.unwrap_or(0),
        };
        match state {
            "0A" => sockets.extend(parse_address(local).map(socket)),
            // A listener that closes just now, or a connection that it has not accepted yet.
            "07" | "03" => {}
            _ => break,
        }
    }
    Ok(sockets)
}

fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    Some(SocketAddr::new(parse_ip(ip)?, u16::from_str_radix(port, 16).ok()?))
}

/// Parses an address. The kernel prints it as 32-bit numbers in native byte order.
fn parse_ip(text: &str) -> Option<IpAddr> {
    let word = |at: usize| Some(u32::from_str_radix(text.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    match text.len() {
        8 => Some(IpAddr::from(word(0)?)),
        32 => {
            let words = [word(0)?, word(8)?, word(16)?, word(24)?];
            let bytes: [u8; 16] = words.concat().try_into().ok()?;
            Some(Ipv6Addr::from(bytes).to_canonical())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::time::{Duration, Instant};

    #[test]
    fn a_port_belongs_to_who_listens() {
        let own = || BTreeSet::from([std::process::id()]);
        for address in ["127.0.0.1", "0.0.0.0", "::", "::1"] {
            // Port 0 could give a port that another program has in the other address family.
            let Ok(listener) = TcpListener::bind((address, atoll_testkit::free_port())) else { continue };
            let at = listener.local_addr().unwrap();
            let _connected = std::net::TcpStream::connect(at).unwrap();
            let held = listener_on(at.port(), own).unwrap();
            assert!(held.still_open(), "{address}");
            assert!(addresses_of(own()).contains(&at), "{address}");
            assert_eq!(listener_on(at.port(), BTreeSet::new), Err(NotOurs::Other(at.port())), "{address}");
            drop(listener);
            assert!(!held.still_open());
            // A process that another test starts just now has a copy of the socket until it runs its program.
            let until = Instant::now() + Duration::from_secs(10);
            while listener_on(at.port(), own) == Err(NotOurs::Other(at.port())) && Instant::now() < until {
                std::thread::yield_now();
            }
            assert_eq!(listener_on(at.port(), own), Err(NotOurs::Nobody(at.port())), "{address}");
        }
    }

    #[test]
    fn addresses_are_read_as_the_kernel_prints_them() {
        let ip = |text: &str| parse_ip(text).map(|ip| ip.to_string());
        if cfg!(target_endian = "little") {
            assert_eq!(ip("0100007F").as_deref(), Some("127.0.0.1"));
            assert_eq!(ip("00000000000000000000000001000000").as_deref(), Some("::1"));
            assert_eq!(ip("0000000000000000FFFF00000100007F").as_deref(), Some("127.0.0.1"));
        }
        assert_eq!(ip("00000000000000000000000000000000").as_deref(), Some("::"));
        assert_eq!(ip("x"), None);
        let elsewhere = NotOurs::Elsewhere { port: 9, at: vec!["[::]:5000".parse().unwrap()] };
        assert_eq!(
            elsewhere.to_string(),
            "it listens on [::]:5000, not on 127.0.0.1:9: pass it $PORT, or set `port = 5000` (in a Compose file, `expose: [5000]`)"
        );
    }
}
