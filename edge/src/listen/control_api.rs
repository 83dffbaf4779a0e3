//! Passes connections to the API's public name on to control, without decrypting them (decision 80). Each gets a
//! connection of its own to the node plane, so that a slow client holds up neither others nor the edge's own calls.

use crate::state::EdgeState;
use atoll_proxy::net::activity::Activity;
use atoll_wire::node::ApiBytes;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use futures_util::stream;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};
use tracing::debug;

const BUFFER_BYTES: usize = 32 * 1024;
/// Each attempt goes to the next control node.
const ATTEMPTS: usize = 5;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The API's streams send something more often.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Carries a connection to control and back, until control closes it.
pub(crate) async fn forward(shared: &EdgeState, client: TcpStream, peer: SocketAddr) {
    let api = &shared.control_api;
    let Some(_permit) = api.admit(peer.ip()) else { return };
    let (up, down) = match open(shared).await {
        Ok(opened) => opened,
        Err(status) => {
            api.failed.inc();
            return debug!(%peer, %status, "a connection to the API could not be passed on");
        }
    };
    let (activity, (read, write)) = (Activity::begin(), client.into_split());
    let upload = async {
        upload(read, up, &activity).await;
        std::future::pending().await
    };
    tokio::select! {
        () = upload => {}
        () = download(down, write, &activity) => {}
        () = activity.silent(IDLE_TIMEOUT) => {}
        // Browsers keep their connections for minutes, and clients of the API connect again.
        () = async { shared.drain.draining().await; activity.silent(Duration::from_secs(1)).await } => {}
        () = shared.drain.forced() => {}
    }
}

async fn open(shared: &EdgeState) -> Result<(mpsc::Sender<ApiBytes>, Streaming<ApiBytes>), Status> {
    let mut control = NodePlaneClient::new((shared.control_api.dialer.0)());
    let mut failure = Status::deadline_exceeded("control does not answer");
    for _ in 0..ATTEMPTS {
        let (up, mut sent) = mpsc::channel(1);
        match timeout(
            ATTEMPT_TIMEOUT,
            control.forward_api(stream::poll_fn(move |context| sent.poll_recv(context))),
        )
        .await
        {
            Ok(Ok(down)) => return Ok((up, down.into_inner())),
            Ok(Err(status)) if matches!(status.code(), Code::ResourceExhausted | Code::Unimplemented) => {
                return Err(status);
            }
            Ok(Err(status)) => failure = status,
            Err(_elapsed) => {}
        }
    }
    Err(failure)
}

async fn upload(mut client: OwnedReadHalf, control: mpsc::Sender<ApiBytes>, activity: &Activity) {
    loop {
        let mut data = Vec::with_capacity(BUFFER_BYTES);
        if !client.read_buf(&mut data).await.is_ok_and(|count| count > 0)
            || control.send(ApiBytes { data }).await.is_err()
        {
            return;
        }
        activity.note();
    }
}

async fn download(mut control: Streaming<ApiBytes>, mut client: OwnedWriteHalf, activity: &Activity) {
    while let Ok(Some(ApiBytes { data })) = control.message().await {
        if client.write_all(&data).await.is_err() {
            return;
        }
        activity.note();
    }
}
