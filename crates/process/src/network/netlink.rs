//! The framing of netlink messages (RFC 3549).

use rustix::net::{RecvFlags, SendFlags, recv, send};
use std::io;
use std::os::fd::OwnedFd;

const HEADER_BYTES: usize = 16;
/// `NLM_F_REQUEST | NLM_F_ACK`, and the same with `NLM_F_CREATE` and `NLM_F_REPLACE` or `NLM_F_APPEND`.
pub(super) const ACKED: u16 = 0x5;
pub(super) const CREATE: u16 = 0x405;
pub(super) const REPLACE: u16 = 0x505;
pub(super) const APPEND: u16 = 0xc05;
/// `AF_INET` and `AF_INET6`.
pub(super) const IPV4: u8 = 2;
pub(super) const IPV6: u8 = 10;
const NESTED: u16 = 0x8000;
const ERROR: u16 = 2;
const DONE: u16 = 3;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 0x301;

pub(super) fn message(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADER_BYTES + body.len()).unwrap_or(u32::MAX);
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], body].concat()
}

pub(super) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
    let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

pub(super) fn nested(kind: u16, parts: &[Vec<u8>]) -> Vec<u8> {
    attribute(kind | NESTED, &parts.concat())
}

pub(super) fn be32(kind: u16, value: u32) -> Vec<u8> {
    attribute(kind, &value.to_be_bytes())
}

pub(super) fn text(kind: u16, value: &str) -> Vec<u8> {
    attribute(kind, &[value.as_bytes(), &[0]].concat())
}

/// The type and body of each message.
pub(super) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let [a, b, c, d, e, f] = *bytes.first_chunk()?;
        let length = u32::from_ne_bytes([a, b, c, d]) as usize;
        let body = bytes.get(HEADER_BYTES..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((u16::from_ne_bytes([e, f]), body))
    })
}

/// The type and value of each attribute.
pub(super) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let [a, b, c, d] = *bytes.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = bytes.get(4..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((u16::from_ne_bytes([c, d]) & !NESTED, value))
    })
}

/// Sends messages, and reads `count` acknowledgements. The kernel has queued them when `send` returns.
pub(super) fn request(socket: &OwnedFd, bytes: &[u8], mut count: usize) -> io::Result<()> {
    send(socket, bytes, SendFlags::empty())?;
    let mut buffer = [0; 4096];
    while count > 0 {
        let (length, _) = recv(socket, &mut buffer, RecvFlags::empty())?;
        for (_, body) in messages(&buffer[..length]).filter(|(kind, _)| *kind == ERROR) {
            status(body)?;
            count = count.saturating_sub(1);
        }
    }
    Ok(())
}

/// Requests a list, and passes the body of each entry to `visit`. The kernel queues a batch when the last one is read.
pub(super) fn dump(socket: &OwnedFd, kind: u16, body: &[u8], mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    send(socket, &message(kind, DUMP, body), SendFlags::empty())?;
    let mut buffer = [0; 8192];
    loop {
        let (length, _) = recv(socket, &mut buffer, RecvFlags::empty())?;
        for (kind, body) in messages(&buffer[..length]) {
            match kind {
                DONE | ERROR => return status(body),
                _ => visit(body),
            }
        }
    }
}

fn status(body: &[u8]) -> io::Result<()> {
    match body.first_chunk().copied().map(i32::from_ne_bytes) {
        Some(0) => Ok(()),
        code => Err(io::Error::from_raw_os_error(-code.unwrap_or(-1))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn attributes_are_read_as_written(values in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9), 0..5)) {
            let body: Vec<u8> = values.iter().flat_map(|value| attribute(7, value)).collect();
            let two = [message(1, 0, &body), message(2, 0, &[])].concat();
            let read: Vec<_> = messages(&two).collect();
            prop_assert_eq!(&read, &[(1, &body[..]), (2, &[][..])]);
            prop_assert_eq!(attributes(read[0].1).map(|(_, value)| value.to_vec()).collect::<Vec<_>>(), values);
        }
    }
}
