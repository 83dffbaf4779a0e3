//! Tries the ports of other nodes, for doctor.

use atoll_process::address::unspecified_like;
use atoll_wire::node::path_results::Outcome;
use atoll_wire::node::{PathResults, PathTarget, ProbePaths};
use futures_util::future::join_all;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const TARGETS_MAX: usize = 64;
/// Long enough for a lost packet to be sent again, and shorter than a server waits for a handshake.
const STEP_TIMEOUT: Duration = Duration::from_millis(2_500);
/// More than a jumbo frame.
const LARGE_BYTES: u16 = 10_000;
const SMALL_BYTES: u16 = 64;
const DATAGRAMS: u32 = 5;

pub(crate) async fn paths(ProbePaths { targets }: ProbePaths) -> PathResults {
    let outcomes = join_all(targets.iter().take(TARGETS_MAX).map(probe)).await;
    PathResults { outcomes: outcomes.into_iter().map(i32::from).collect() }
}

async fn probe(target: &PathTarget) -> Outcome {
    let Ok(address) = target.address.parse() else { return Outcome::Refused };
    if target.quic {
        return probe_quic(address).await.unwrap_or(Outcome::Refused);
    }
    match timeout(STEP_TIMEOUT, TcpStream::connect(address)).await {
        Err(_elapsed) => Outcome::TimedOut,
        Ok(Err(error)) if error.kind() == ErrorKind::TimedOut => Outcome::TimedOut,
        Ok(Err(_)) => Outcome::Refused,
        Ok(Ok(_)) if !target.large => Outcome::Open,
        // Two large ones, so that a lossy link is not taken for a black hole.
        Ok(Ok(_)) => {
            match join_all([SMALL_BYTES, LARGE_BYTES, LARGE_BYTES].map(|bytes| arrives(address, bytes))).await
                [..]
            {
                [true, false, false] => Outcome::BlackHole,
                _ => Outcome::Open,
            }
        }
    }
}

/// A QUIC server answers a packet of a reserved version with Version Negotiation (RFC 9000, 6 and 15).
async fn probe_quic(address: SocketAddr) -> io::Result<Outcome> {
    let socket = UdpSocket::bind((unspecified_like(address.ip()), 0)).await?;
    socket.connect(address).await?;
    // The long header, the version, and a connection ID of 8 bytes. Servers ignore a smaller datagram.
    let mut packet = vec![0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 8];
    packet.resize(1200, 0);
    for _ in 0..DATAGRAMS {
        socket.send(&packet).await?;
        if let Ok(received) = timeout(2 * STEP_TIMEOUT / DATAGRAMS, socket.recv(&mut [0; 64])).await {
            return received.map(|_| Outcome::Open);
        }
    }
    Ok(Outcome::TimedOut)
}

/// Sends an invalid ClientHello. A TLS server refuses it only once all of it has arrived.
async fn arrives(address: SocketAddr, bytes: u16) -> bool {
    let ([high, low], [body_high, body_low]) = (bytes.to_be_bytes(), (bytes - 4).to_be_bytes());
    let mut record = vec![22, 3, 1, high, low, 1, 0, body_high, body_low];
    record.resize(5 + usize::from(bytes), 0);
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(&record).await?;
        stream.read(&mut [0]).await.map(drop)
    };
    let ended: Result<io::Result<()>, _> = timeout(STEP_TIMEOUT, exchange).await;
    ended.is_ok()
}
