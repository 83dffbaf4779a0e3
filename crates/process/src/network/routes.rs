//! Gives an instance's namespace its address, and routes all others to `lo`. The numbers are those of `linux/rtnetlink.h`.

use super::inbound::IPV6_SOURCES;
use super::netlink::{ACKED, CREATE, IPV4, IPV6, REPLACE, attribute, message, nested, request, text};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;

const NEW_LINK: u16 = 16;
const NEW_ADDRESS: u16 = 20;
const NEW_ROUTE: u16 = 24;
const LOOPBACK_INDEX: u32 = 1;
/// Above those of the tunnel devices that some kernel modules add to every namespace.
const ETHERNET_INDEX: u32 = 64;

/// It can be repeated.
pub(super) fn install(socket: &OwnedFd, own: Ipv4Addr, has_identity: bool) -> io::Result<()> {
    let (send, own) = (|message: Vec<u8>| request(socket, &message, 1), own.octets());
    send(message(NEW_LINK, ACKED, &link_up(LOOPBACK_INDEX)))?;
    // Programs that look for their address skip `lo`. Any device without a peer will do, if the kernel has one.
    let has_ethernet = has_identity
        && [
            message(NEW_LINK, ACKED, &link_up(ETHERNET_INDEX)),
            new_ethernet("dummy"),
            new_ethernet("bridge"),
        ]
        .into_iter()
        .any(|message| send(message).is_ok());
    let index = if has_ethernet { ETHERNET_INDEX } else { LOOPBACK_INDEX };
    let address = [&[IPV4, 32, 0, 0][..], &index.to_ne_bytes(), &attribute(2, &own), &attribute(1, &own)];
    send(message(NEW_ADDRESS, REPLACE, &address.concat()))?;
    if has_identity {
        let _lacks_ipv6 =
            send(local_route(IPV6, 96, LOOPBACK_INDEX, &attribute(1, &IPV6_SOURCES.octets()))).is_err();
    }
    if has_ethernet {
        // A socket with `SO_BINDTODEVICE` uses only the routes of its device. The metric leaves all others to `lo`.
        let attributes = [attribute(7, &own), attribute(6, &1_u32.to_ne_bytes())].concat();
        send(local_route(IPV4, 0, ETHERNET_INDEX, &attributes))?;
    }
    send(local_route(IPV4, 0, LOOPBACK_INDEX, &attribute(7, &own)))
}

fn link_up(index: u32) -> Vec<u8> {
    let up = 1_u32.to_ne_bytes();
    [[0; 4], index.to_ne_bytes(), up, up].concat()
}

/// `ip link add eth0 up type KIND`
fn new_ethernet(kind: &str) -> Vec<u8> {
    message(
        NEW_LINK,
        CREATE,
        &[link_up(ETHERNET_INDEX), text(3, "eth0"), nested(18, &[text(1, kind)])].concat(),
    )
}

/// `ip route replace local PREFIX dev DEVICE table main`
fn local_route(family: u8, prefix_bits: u8, device: u32, attributes: &[u8]) -> Vec<u8> {
    // The main table, a static route, the scope of the host, the type `local`.
    let header = [family, prefix_bits, 0, 0, 254, 4, 254, 2, 0, 0, 0, 0];
    message(NEW_ROUTE, REPLACE, &[&header[..], &attribute(4, &device.to_ne_bytes()), attributes].concat())
}
