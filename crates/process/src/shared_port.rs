//! One TCP port for all sidecars of a host, so that a firewall needs no others.
//!
//! A client begins with a preface that names the sidecar's own port. The host reads it, and passes the socket to that
//! sidecar, which makes the TLS handshake. From then on, the host has no part in the connection.

use rustix::cmsg_space;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::os::fd::{BorrowedFd, OwnedFd};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UnixStream};

/// The port follows, big-endian.
const MAGIC: [u8; 6] = *b"atoll1";

/// Connects to the sidecar at `address` by its host's shared port.
///
/// # Errors
/// There is no connection.
pub async fn connect(address: SocketAddr, shared_port: NonZeroU16) -> io::Result<TcpStream> {
    let mut stream = match TcpStream::connect((address.ip(), shared_port.get())).await {
        // Sidecars outlive their host's process.
        Err(cause) if cause.kind() == ErrorKind::ConnectionRefused => {
            return TcpStream::connect(address).await;
        }
        connected => connected?,
    };
    stream.write_all(&[&MAGIC[..], &address.port().to_be_bytes()].concat()).await?;
    Ok(stream)
}

/// Returns the port that the client asks for. Reads no byte beyond the preface.
///
/// # Errors
/// The client sends something else.
pub async fn read_preface(stream: &mut TcpStream) -> io::Result<u16> {
    let mut preface = [0; 8];
    stream.read_exact(&mut preface).await?;
    match preface {
        [magic @ .., high, low] if magic == MAGIC => Ok(u16::from_be_bytes([high, low])),
        _ => Err(io::Error::new(ErrorKind::InvalidData, "it does not begin with the preface")),
    }
}

/// Passes a socket to a sidecar, as a message of length 0.
///
/// # Errors
/// The link is broken.
pub async fn send_socket(link: &UnixStream, socket: BorrowedFd<'_>) -> io::Result<()> {
    let (sockets, length) = ([socket], 0_u32.to_be_bytes());
    let send = || {
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        if !ancillary.push(SendAncillaryMessage::ScmRights(&sockets)) {
            return Err(ErrorKind::InvalidInput.into());
        }
        Ok(sendmsg(link, &[IoSlice::new(&length)], &mut ancillary, SendFlags::NOSIGNAL)?)
    };
    match link.async_io(Interest::WRITABLE, send).await? {
        sent if sent == length.len() => Ok(()),
        _ => Err(ErrorKind::WriteZero.into()),
    }
}

/// Reads the length of the host's next message, and the socket that comes with it. The kernel closes the socket if
/// this process has too many open files.
///
/// # Errors
/// The link is closed or broken.
pub async fn receive_length(link: &UnixStream) -> io::Result<(u32, Option<OwnedFd>)> {
    let (mut length, mut filled, mut socket) = ([0; 4], 0, None);
    while filled < length.len() {
        let receive = || {
            let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
            let mut ancillary = RecvAncillaryBuffer::new(&mut space);
            let mut parts = [IoSliceMut::new(&mut length[filled..])];
            let received = recvmsg(link, &mut parts, &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
            if let Some(RecvAncillaryMessage::ScmRights(mut sockets)) = ancillary.drain().next() {
                socket = sockets.next();
            }
            Ok(received.bytes)
        };
        match link.async_io(Interest::READABLE, receive).await? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            count => filled += count,
        }
    }
    Ok((u32::from_be_bytes(length), socket))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;
    use tokio::net::{TcpListener, TcpSocket};

    #[tokio::test]
    async fn sockets_stay_apart_from_the_messages_around_them() {
        let (mut host, mut sidecar) = UnixStream::pair().unwrap();
        let (_other_end, passed) = UnixStream::pair().unwrap();
        for _ in 0..2 {
            host.write_all(&[0, 0, 0, 1, 7]).await.unwrap();
            send_socket(&host, passed.as_fd()).await.unwrap();
        }
        drop(host);
        for _ in 0..2 {
            assert!(matches!(receive_length(&sidecar).await, Ok((1, None))));
            assert_eq!(sidecar.read_u8().await.unwrap(), 7);
            assert!(matches!(receive_length(&sidecar).await, Ok((0, Some(_)))));
        }
        assert!(receive_length(&sidecar).await.is_err());
    }

    #[tokio::test]
    async fn without_the_host_the_sidecar_is_tried_directly() {
        let sidecar = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, closed) = (sidecar.local_addr().unwrap(), TcpSocket::new_v4().unwrap());
        closed.bind(SocketAddr::new(address.ip(), 0)).unwrap();
        let port = NonZeroU16::new(closed.local_addr().unwrap().port()).unwrap();
        assert_eq!(connect(address, port).await.unwrap().peer_addr().unwrap(), address);
    }
}
