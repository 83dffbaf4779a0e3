//! Ports for the programs that tests start.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};

/// A port that nobody has at the moment, neither for UDP nor for TCP. The kernel gives it to no connection, and a
/// platform takes none of this range.
///
/// # Panics
/// When there is none.
#[must_use]
pub fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Processes that start together have pids close to each other.
    let first = std::process::id() % 100 * 100;
    let next = || 10_000 + (first + NEXT.fetch_add(1, Ordering::Relaxed)) % 10_000;
    let is_free = |port: &u16| {
        let address = (Ipv4Addr::LOCALHOST, *port);
        reserve(*port) && UdpSocket::bind(address).is_ok() && TcpListener::bind(address).is_ok()
    };
    let mut ports = (0..10_000).filter_map(|_| u16::try_from(next()).ok());
    ports.find(is_free).expect("a free port")
}

/// Keeps other test processes from choosing the port, until this one ends. Like a port, an abstract socket belongs to a
/// network namespace.
fn reserve(port: u16) -> bool {
    let address = SocketAddr::from_abstract_name(format!("atoll-test-port-{port}")).unwrap();
    UnixDatagram::bind_addr(&address).map(std::mem::forget).is_ok()
}
