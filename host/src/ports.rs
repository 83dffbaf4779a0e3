//! Finds free ports for instances.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};
use std::sync::{Mutex, PoisonError};

pub(crate) const AGENT_PORT: u16 = atoll_model::ServiceSpec::VM_AGENT_PORT;

/// The lowest port to use. Well-known services use those below.
const LOWEST: u16 = 20_000;
const TRIES: usize = 64;

/// Ports of this host's instances and their sidecars, whether they listen already or not.
#[derive(Debug, Default)]
pub(crate) struct Ports {
    held: Mutex<BTreeMap<String, u16>>,
}

impl Ports {
    /// Finds an unused port on 127.0.0.1 for `holder`: an instance, or `INSTANCE#WHAT`. Releases the holder's previous
    /// port.
    ///
    /// Prefers ports below the ephemeral range. A program may open its port late, and on a busy machine an outgoing
    /// connection could have taken an ephemeral one by then.
    pub(crate) fn take(&self, holder: &str) -> io::Result<u16> {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        held.remove(holder);
        let below = lowest_ephemeral();
        for attempt in 0..TRIES {
            let wanted =
                if below > LOWEST && attempt < TRIES / 2 { rand::random_range(LOWEST..below) } else { 0 };
            let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, wanted)) else { continue };
            let port = listener.local_addr()?.port();
            // A service can take datagrams on the same port.
            if is_taken_on_ipv6(port) || UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_err() {
                continue;
            }
            if !held.values().any(|other| *other == port) {
                held.insert(holder.to_owned(), port);
                return Ok(port);
            }
        }
        Err(io::Error::new(io::ErrorKind::AddrNotAvailable, "no free port on 127.0.0.1"))
    }

    /// Reserves a port that `holder` has from an earlier run.
    pub(crate) fn hold(&self, holder: &str, port: u16) {
        self.held.lock().unwrap_or_else(PoisonError::into_inner).insert(holder.to_owned(), port);
    }

    /// Releases all ports of an instance.
    pub(crate) fn release(&self, instance: &str) {
        let is_its = |holder: &str| holder.split('#').next() == Some(instance);
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        held.retain(|holder, _| !is_its(holder));
    }
}

/// Some programs listen only on IPv6.
fn is_taken_on_ipv6(port: u16) -> bool {
    let bound = TcpListener::bind((Ipv6Addr::LOCALHOST, port));
    bound.is_err_and(|cause| cause.kind() == io::ErrorKind::AddrInUse)
}

fn lowest_ephemeral() -> u16 {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    text.split_ascii_whitespace().next().and_then(|low| low.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_instances_share_a_port() {
        let ports = Ports::default();
        let taken: std::collections::BTreeSet<u16> =
            (0..50).map(|i| ports.take(&i.to_string()).unwrap()).collect();
        assert_eq!(taken.len(), 50);
        ports.take("1#API_URL").unwrap();
        ports.release("1");
        assert_eq!(ports.held.lock().unwrap().len(), 49);
    }
}
