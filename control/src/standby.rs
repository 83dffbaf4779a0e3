//! A control node that does not lead: passes connections on to the one that does, and copies its bundles, its backups and
//! the CA's keys. TLS goes through, so that the leader sees who calls.

mod backups;
mod copies;

pub(crate) use backups::copy_backups;
pub(crate) use copies::copy_bundles;

use crate::direct::Accept;
use crate::state::store::{CaReader, Leader};
use crate::tasks::ca::CaKeys;
use futures_util::future::OptionFuture;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Most connections at a time, for each of the two listeners.
const CONNECTIONS_MAX: usize = 4_096;
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// The head start of each address of the leader over the next: the Connection Attempt Delay of RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// A TLS record with the fatal alert `internal_error` (RFC 8446, section 6).
const INTERNAL_ERROR_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 80];
const FOLLOW_CA_EVERY: Duration = Duration::from_secs(1);

/// Runs `work` with each leader, for as long as that one leads.
pub(crate) async fn with_each_leader<F: Future<Output = !>>(
    mut leader: watch::Receiver<Option<Leader>>,
    work: impl Fn(&Leader) -> F,
) -> ! {
    loop {
        let working = OptionFuture::from(leader.borrow_and_update().as_ref().map(&work));
        tokio::select! {
            Some(never) = working => never,
            Ok(()) = leader.changed() => {}
            else => std::future::pending().await,
        }
    }
}

/// Keeps this node's CA the same as the leader's. It reads etcd, and does not ask the leader: after a rotation that this
/// node has missed, the leader would refuse its certificate.
pub(crate) async fn follow_ca(
    mut reader: CaReader,
    keys: &CaKeys,
    mut leader: watch::Receiver<Option<Leader>>,
) -> ! {
    // By then it is known that the store is this platform's.
    let _has_ended = leader.wait_for(Option::is_some).await.is_err();
    loop {
        match reader.read().await {
            Ok(Some(stored)) => keys.follow(stored).await,
            Ok(None) => {}
            // The election warns of it already.
            Err(error) => tracing::debug!(%error, "cannot read the mesh CA's keys"),
        }
        tokio::time::sleep(FOLLOW_CA_EVERY).await;
    }
}

/// Where a listener of the leader may be reached: at its own address, or else at the one that the leader advertises.
/// Machines behind different NATs can have the same private address, so `own`, this node's listener, is left out.
pub(crate) fn addresses(leader: &Leader, listener: SocketAddr, own: SocketAddr) -> Vec<SocketAddr> {
    let advertised = leader.advertised_ip.map(|ip| SocketAddr::new(ip, listener.port()));
    let mut all: Vec<_> =
        [listener].into_iter().chain(advertised).filter(|address| *address != own).collect();
    all.dedup();
    all
}

/// Connects to the address that accepts first. A private address in another network does not even refuse.
async fn connect_first(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut attempts = JoinSet::new();
    for (turn, address) in (0..).zip(addresses.iter().copied()) {
        attempts.spawn(async move {
            if turn > 0 {
                tokio::time::sleep(ATTEMPT_DELAY * turn).await;
            }
            TcpStream::connect(address).await
        });
    }
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    while let Some(attempt) = attempts.join_next().await {
        match attempt? {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Tells a TLS client that no leader can be reached. After an HTTP response, it would not try other control nodes.
async fn refuse(mut stream: TcpStream) -> io::Result<()> {
    stream.write_all(&INTERNAL_ERROR_ALERT).await?;
    stream.shutdown().await?;
    // A close with unread data would reset the connection, and could discard the alert.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

/// Passes connections on until it is dropped, and then ends them: their callers connect again. Without a leader, they
/// are closed, and the callers try another node.
pub(crate) async fn pass_on(
    listener: &mut impl Accept,
    mut leader: watch::Receiver<Option<Leader>>,
    place: fn(&Leader) -> SocketAddr,
    sends_alert: bool,
) -> ! {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((mut stream, _)) if connections.len() < CONNECTIONS_MAX => {
                    let own = stream.local_addr().ok();
                    let leader = leader.borrow().as_ref().zip(own).map(|(leader, own)| addresses(leader, place(leader), own));
                    connections.spawn(async move {
                        match timeout(CONNECT_WITHIN, connect_first(&leader.unwrap_or_default())).await {
                            Ok(Ok(mut to)) => drop(copy_bidirectional(&mut stream, &mut to).await),
                            _ if sends_alert => drop(timeout(CONNECT_WITHIN, refuse(stream)).await),
                            _ => {}
                        }
                    });
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection for the leading control node");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
            // A leader that was paused would keep them waiting.
            Ok(()) = leader.changed() => connections.abort_all(),
            Some(_) = connections.join_next() => {}
        }
    }
}
