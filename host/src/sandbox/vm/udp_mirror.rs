//! Mirrors a guest's UDP sockets in the instance's namespace, where the sidecar and the health checks look for them.
//! The placeholders receive nothing, because [routing rules](super::tap) send those packets to the guest.

use atoll_process::network::PortBinding;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::net::{Ipv4Addr, UdpSocket};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(200);
/// The guest writes the table, so its size needs a limit.
const TABLE_BYTES_MAX: u64 = 64 << 10;

/// Follows `table`, the guest's lines of `/proc/net/udp` for `ports`, for as long as the machine runs.
pub(super) async fn run(address: Ipv4Addr, ports: &[u16], table: &Path) -> io::Result<()> {
    let mut placeholders = BTreeMap::new();
    loop {
        let text = read(table).unwrap_or_default();
        let wanted = Vec::from_iter(ports.iter().filter_map(|&port| {
            match PortBinding::in_table(&text, address, port) {
                PortBinding::Unbound => None,
                PortBinding::Loopback => Some((Ipv4Addr::LOCALHOST, port)),
                PortBinding::Open => Some((address, port)),
            }
        }));
        for at in &wanted {
            if !placeholders.contains_key(at) {
                placeholders.extend(UdpSocket::bind(at).map(|socket| (*at, socket)));
            }
        }
        placeholders.retain(|at, _| wanted.contains(at));
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The guest could also have put a named pipe or a symbolic link there.
fn read(table: &Path) -> io::Result<String> {
    let flags = (rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::NOFOLLOW).bits().cast_signed();
    io::read_to_string(File::options().read(true).custom_flags(flags).open(table)?.take(TABLE_BYTES_MAX))
}
