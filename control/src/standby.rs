//! A control node that does not lead: passes connections on to the one that does, and copies its bundles and
//! the CA's keys. TLS goes through, so that the leader sees who calls.

mod copies;

pub(crate) use copies::copy_bundles;

use crate::ca::CaKeys;
use crate::store::{CaReader, Leader};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Most connections at a time, for each of the two listeners.
const CONNECTIONS_MAX: usize = 4_096;
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
const FOLLOW_CA_EVERY: Duration = Duration::from_secs(1);

/// Keeps this node's CA the same as the leader's. It reads etcd, and does not ask the leader: after a rotation that this
/// node has missed, the leader would refuse its certificate.
pub(crate) async fn follow_ca(
    mut reader: CaReader,
    keys: &CaKeys,
    mut leader: watch::Receiver<Option<Leader>>,
) -> Infallible {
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

/// Passes connections on until it is dropped, and then ends them: their callers connect again.
pub(crate) async fn pass_on(
    listener: &TcpListener,
    mut leader: watch::Receiver<Option<Leader>>,
    place: fn(&Leader) -> SocketAddr,
) -> Infallible {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((mut stream, _)) if connections.len() < CONNECTIONS_MAX => {
                    let leader = leader.borrow().as_ref().map(place);
                    connections.spawn(async move {
                        // Without a leader, the connection is closed: the caller tries another node, or again.
                        let Some(leader) = leader else { return };
                        if let Ok(Ok(mut to)) = timeout(CONNECT_WITHIN, TcpStream::connect(leader)).await {
                            let _either_end_has_closed = copy_bidirectional(&mut stream, &mut to).await;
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
