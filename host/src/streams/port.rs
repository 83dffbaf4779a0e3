//! Connections to the ports of an instance.

use super::ExecTarget;
use super::copy::copy;
use atoll_process::{NetworkNamespace, network};
use atoll_streams::{Channel, Frame, LinkReceiver, LinkSender};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

const CONNECT_WAIT: Duration = Duration::from_secs(5);
/// How long the program may take to read what a client sent before it left.
const LEFTOVERS_WAIT: Duration = Duration::from_secs(2);

/// Connects to the port `number` of an instance with a network identity, and otherwise to the main one.
pub(super) async fn connect(instance: &ExecTarget, number: u32) -> Result<TcpStream, String> {
    let (network, main) = (instance.network.as_ref(), instance.address.port());
    let has_main = instance.protocol.accepts_connections();
    let number = u16::try_from(number).ok().filter(|number| *number != 0 && !(has_main && *number == main));
    if let Some((own, number)) = instance.own_address.zip(number) {
        // Without a listener, a port of loopback may lead to another service.
        let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
            .into_iter()
            .filter(|_| network.is_some_and(|network| network.has_tcp_listener(number)));
        for ip in std::iter::once(IpAddr::from(own)).chain(loopback) {
            match connect_to(network, SocketAddr::new(ip, number)).await {
                Err(cause) if cause.kind() == io::ErrorKind::ConnectionRefused => {}
                result => {
                    return result.map_err(|cause| format!("its port {number} can't be reached: {cause}"));
                }
            }
        }
        if !has_main {
            return Err(format!("nothing listens on its port {number}"));
        }
        if instance.has_fixed_port {
            return Err(format!(
                "nothing listens on its port {number}; for its main port, write `{number}:{main}`"
            ));
        }
    }
    if !has_main {
        return Err("the service accepts no connections".to_owned());
    }
    connect_to(network, instance.address).await.map_err(|cause| format!("its port can't be reached: {cause}"))
}

async fn connect_to(network: Option<&NetworkNamespace>, address: SocketAddr) -> io::Result<TcpStream> {
    let connected = tokio::time::timeout(CONNECT_WAIT, network::connect(network, address)).await;
    let connection = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
    // It only costs speed.
    let _slower = connection.set_nodelay(true).is_err();
    Ok(connection)
}

/// Carries both directions, each to its end. If the connection breaks, the client's ends without a [`Frame::Close`].
pub(super) async fn serve(mut connection: TcpStream, (sender, mut receiver): (LinkSender, LinkReceiver)) {
    let never = CancellationToken::new();
    let (from, to) = connection.split();
    let both = async {
        let up = write(to, &mut receiver);
        let down = async { copy(from, Channel::Output, &sender, &never).await.map_err(|_broken| ()) };
        tokio::try_join!(up, down)
    };
    // The program may read nothing more, and what is left would then wait forever.
    let stuck = async {
        sender.gone().await;
        tokio::time::sleep(LEFTOVERS_WAIT).await;
    };
    let is_whole = tokio::select! {
        both = both => both.is_ok(),
        () = stuck => false,
    };
    if !is_whole {
        // Tells the program that the rest will not come.
        let _gone = connection.set_zero_linger().is_err();
    }
    receiver.finish(sender).await;
}

/// Writes what the client sends, until it closes its direction. A program that reads no more may still have something to
/// say, so that is no error.
async fn write(mut to: impl AsyncWrite + Unpin, from: &mut LinkReceiver) -> Result<(), ()> {
    let mut is_read = true;
    while let Some(frame) = from.next().await {
        match Frame::decode(frame) {
            Ok(Frame::Data(Channel::Input, data)) => {
                is_read = is_read && to.write_all(&data).await.is_ok();
            }
            Ok(Frame::Close(Channel::Input)) => {
                let _gone = to.shutdown().await.is_err();
                return Ok(());
            }
            _ => return Err(()),
        }
    }
    Err(())
}
