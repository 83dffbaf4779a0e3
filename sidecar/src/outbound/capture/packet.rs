//! Reads and builds the few IPv4 packets that the sidecar sends into an instance's network.

use std::net::{Ipv4Addr, SocketAddrV4};

const ICMP: u8 = 1;
const TCP: u8 = 6;
const UDP: u8 = 17;
const HEADER_BYTES: usize = 20;

/// The first segment of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Syn {
    pub(super) source: SocketAddrV4,
    pub(super) destination: SocketAddrV4,
    /// The TCP header with its options.
    header: Vec<u8>,
}

impl Syn {
    pub(super) fn parse(packet: &[u8]) -> Option<Self> {
        let segment = packet.get(usize::from(packet.first()? & 0xf) * 4..)?;
        let header =
            segment.get(..usize::from(segment.get(12)? >> 4) * 4).filter(|header| header.len() >= 20)?;
        let port = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
        Some(Self {
            source: SocketAddrV4::new(address_at(packet, 12)?, port(0)),
            destination: SocketAddrV4::new(destination(packet)?, port(2)),
            header: header.to_vec(),
        })
    }

    /// The SYN again. The client repeats data that it had in it (RFC 7413).
    pub(super) fn replay(&self) -> Vec<u8> {
        tcp(*self.source.ip(), *self.destination.ip(), self.header.clone())
    }

    /// The reset with which a closed port answers (RFC 9293, section 3.10.7.1).
    pub(super) fn reset(&self) -> Vec<u8> {
        let sequence = self.header[4..].first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
        let (ports, acknowledged) =
            (ports(self.destination, self.source), sequence.wrapping_add(1).to_be_bytes());
        let header = [&ports[..], &[0; 4], &acknowledged, &[5 << 4, 0x14], &[0; 6]].concat();
        tcp(*self.destination.ip(), *self.source.ip(), header)
    }
}

pub(super) fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    address_at(packet, 16)
}

/// A datagram without a checksum, which IPv4 allows.
pub(super) fn datagram(from: SocketAddrV4, to: SocketAddrV4, payload: &[u8]) -> Vec<u8> {
    let datagram = [&ports(from, to)[..], &length(8 + payload.len()), &[0; 2], payload].concat();
    ip(*from.ip(), *to.ip(), UDP, &datagram)
}

/// Tells the sender of a datagram that the port is unreachable (RFC 792).
pub(super) fn port_unreachable(source: SocketAddrV4, destination: SocketAddrV4) -> Vec<u8> {
    let mut message = [&[3, 3, 0, 0, 0, 0, 0, 0][..], &datagram(source, destination, &[])].concat();
    let sum = checksum(&message);
    message[2..4].copy_from_slice(&sum);
    ip(*destination.ip(), *source.ip(), ICMP, &message)
}

fn tcp(from: Ipv4Addr, to: Ipv4Addr, mut header: Vec<u8>) -> Vec<u8> {
    // On `lo`, the kernel leaves the checksum incomplete.
    header[16..18].fill(0);
    let sum =
        checksum(&[&from.octets()[..], &to.octets(), &[0, TCP], &length(header.len()), &header].concat());
    header[16..18].copy_from_slice(&sum);
    ip(from, to, TCP, &header)
}

/// The kernel fills in the id and the checksum.
fn ip(from: Ipv4Addr, to: Ipv4Addr, protocol: u8, payload: &[u8]) -> Vec<u8> {
    let total = length(HEADER_BYTES + payload.len());
    [&[0x45, 0][..], &total, &[0, 0, 0, 0, 64, protocol, 0, 0], &from.octets(), &to.octets(), payload]
        .concat()
}

fn address_at(packet: &[u8], at: usize) -> Option<Ipv4Addr> {
    packet.get(at..)?.first_chunk::<4>().copied().map(Ipv4Addr::from)
}

fn ports(from: SocketAddrV4, to: SocketAddrV4) -> [u8; 4] {
    (u32::from(from.port()) << 16 | u32::from(to.port())).to_be_bytes()
}

fn length(bytes: usize) -> [u8; 2] {
    u16::try_from(bytes).unwrap_or(u16::MAX).to_be_bytes()
}

/// RFC 1071, of an even number of bytes.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let add = |sum: u16, word: &[u8; 2]| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    };
    (!bytes.as_chunks().0.iter().fold(0, add)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_checksum_is_that_of_the_rfc_s_example() {
        assert_eq!(checksum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]), [!0xdd, !0xf2]);
    }

    #[test]
    fn a_reset_answers_its_syn_and_a_cut_one_is_not_read() {
        let (from, to): (SocketAddrV4, SocketAddrV4) =
            ("198.18.0.1:40000".parse().unwrap(), "198.19.1.2:5432".parse().unwrap());
        let header =
            [&ports(from, to)[..], &[0xff; 4], &[0; 4], &[6 << 4, 0x02], &[0; 6], &[2, 4, 5, 180]].concat();
        let packet = tcp(*from.ip(), *to.ip(), header);
        let syn = Syn::parse(&packet).unwrap();
        assert_eq!((syn.source, syn.destination, syn.replay()), (from, to, packet.clone()));
        let reset = Syn::parse(&syn.reset()).unwrap();
        assert_eq!(
            (reset.source, reset.destination, &reset.header[8..14]),
            (to, from, &[0, 0, 0, 0, 0x50, 0x14][..])
        );
        assert!((0..packet.len()).all(|cut| Syn::parse(&packet[..cut]).is_none()));
    }
}
