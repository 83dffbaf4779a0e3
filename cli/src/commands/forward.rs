//! `atoll forward`

use super::{api, ids, interrupted};
use crate::api::{Api, FrameReceiver, FrameSender};
use crate::args::{ForwardArgs, Global};
use crate::failure::{self, Exit, Failure, Outcome};
use crate::out::{self, Format};
use atoll_streams::{Channel, DATA_BYTES_MAX, Frame, Request, StreamInfo, Target};
use bytes::BytesMut;
use serde_json::json;
use std::net::Ipv4Addr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Maximum connections at a time. Further ones wait.
const CONNECTIONS_MAX: usize = 128;
/// Pause after a connection that could not be accepted.
const PAUSE: Duration = Duration::from_millis(100);

/// What connections lead to.
struct ForwardTarget {
    api: Api,
    app: String,
    service: String,
    instance: Option<String>,
    port: Option<NonZeroU16>,
}

/// Carries connections to an instance's port, until Ctrl-C.
pub(super) async fn run(args: ForwardArgs, global: &Global) -> Outcome {
    let of = super::service_selection::resolve(Some(&args.of), global).await?;
    let (app, service) = super::support::app_and_service(&of)?;
    let (port, remote) = parse_ports(&args.port)?;
    let api = api(global)?;
    let instance = match &args.instance {
        Some(begins) => Some(ids::instance(&api, begins).await?),
        None => None,
    };
    let mut target =
        ForwardTarget { api, app: app.to_owned(), service: service.to_owned(), instance, port: remote };
    // A mistake shows now, and not with the first connection.
    let opened = match target.dry_run().await {
        // COMPAT(3a0bc0ae): control refuses the number, and its instances have only their main port.
        Err(failure)
            if failure.details.iter().chain([&failure.what]).any(|line| line.contains("unknown field")) =>
        {
            target.port = None;
            target.dry_run().await?
        }
        result => result?,
    };
    let target = Arc::new(target);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
        failure::io(format!("cannot listen on 127.0.0.1:{port}"), &error)
            .fix(format!("choose another port, such as `atoll forward {app}/{service} 0`"))
    })?;
    let address = listener.local_addr().map_err(|error| failure::io("cannot listen", &error))?;
    match global.output {
        Format::Json => out::json(&json!({
            "address": address, "app": app, "service": service, "instance": opened.instance, "host": opened.host,
        })),
        Format::Table => out::data(&address.to_string()),
    }
    out::note(&format!("leads to {app}/{service} until Ctrl-C"));
    tokio::select! {
        failure = accept(&listener, &target) => Err(failure),
        _ = tokio::signal::ctrl_c() => Err(interrupted()),
    }
}

/// Reads `[LOCAL:]PORT`. The instance's port is `None` for its main one.
fn parse_ports(text: &str) -> Outcome<(u16, Option<NonZeroU16>)> {
    let (local, port) = text.split_once(':').unwrap_or((text, text));
    let parsed = local.parse::<u16>().ok().zip(port.parse::<u16>().ok());
    parsed.map(|(local, port)| (local, NonZeroU16::new(port))).ok_or_else(|| {
        Failure::usage(format!("`{}` is no port", out::harmless(text)))
            .fix("write a port such as 5432, or 15432:5432 to listen on another one than the service's clients know")
    })
}

impl ForwardTarget {
    fn request(&self, dry_run: bool) -> Request {
        Request { instance: self.instance.clone(), to: Target::Port { number: self.port }, dry_run }
    }

    async fn dry_run(&self) -> Outcome<StreamInfo> {
        Ok(self.api.open_stream(&self.app, &self.service, &self.request(true)).await?.opened)
    }
}

/// Returns when control refuses the token, since no later connection could succeed.
async fn accept(listener: &TcpListener, target: &Arc<ForwardTarget>) -> Failure {
    let mut connections = JoinSet::new();
    let mut refusal = None;
    loop {
        // An open connection resets its client when control ends its stream.
        if let Some(failure) = refusal.take_if(|_| connections.is_empty()) {
            return failure;
        }
        tokio::select! {
            accepted = listener.accept(), if refusal.is_none() && connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((connection, _)) => {
                    let target = Arc::clone(target);
                    connections.spawn(async move { carry(connection, &target).await });
                }
                Err(error) => {
                    out::note(&format!("a connection was not accepted: {error}"));
                    tokio::time::sleep(PAUSE).await;
                }
            },
            Some(outcome) = connections.join_next() => match outcome {
                Ok(Err(failure)) if failure.exit == Exit::NotAuthorized => refusal = Some(failure),
                Ok(Err(failure)) => failure.print(),
                Ok(Ok(())) | Err(_) => {}
            },
        }
    }
}

async fn carry(mut connection: TcpStream, way: &ForwardTarget) -> Outcome {
    // It only costs speed.
    let _slower = connection.set_nodelay(true).is_err();
    let opened = way.api.open_stream(&way.app, &way.service, &way.request(false)).await;
    let carried = match opened {
        Ok(stream) => {
            let (outgoing, incoming) = stream.split();
            let (from, to) = connection.split();
            tokio::select! {
                failure = up(from, outgoing) => Err(failure),
                carried = down(to, incoming) => carried,
            }
        }
        Err(failure) => Err(failure),
    };
    if carried.is_err() {
        // The client must not take what it got for everything.
        let _gone = connection.set_zero_linger().is_err();
    }
    carried
}

/// Carries what the local client sends. Returns only if that fails: after the end of the data, pings go on.
async fn up(mut from: impl AsyncRead + Unpin, mut to: FrameSender) -> Failure {
    let (mut buffer, mut is_open) = (BytesMut::new(), true);
    let mut ping = tokio::time::interval(FrameSender::PING_EVERY);
    loop {
        buffer.reserve(DATA_BYTES_MAX);
        let mut room = (&mut from).take(DATA_BYTES_MAX as u64);
        let sent = tokio::select! {
            count = room.read_buf(&mut buffer), if is_open => match count {
                Ok(0) => {
                    is_open = false;
                    to.send(&Frame::Close(Channel::Input)).await
                }
                Ok(_) => to.send(&Frame::Data(Channel::Input, buffer.split().freeze())).await,
                Err(error) => return failure::io("a client's connection broke", &error),
            },
            _ = ping.tick() => to.ping().await,
        };
        if sent.is_err() {
            // The other direction finds out why, and may still have data.
            return std::future::pending().await;
        }
    }
}

/// Carries what the instance sends. Returns when the host has ended the stream, which it does after both directions.
async fn down(mut to: impl AsyncWrite + Unpin, mut from: FrameReceiver) -> Outcome {
    let broke = |error| failure::io("a client's connection broke", &error);
    let mut is_whole = false;
    loop {
        match from.next().await? {
            Some(Frame::Data(Channel::Output, data)) => to.write_all(&data).await.map_err(broke)?,
            Some(Frame::Close(Channel::Output)) => {
                is_whole = true;
                // It fails if the client has left already, with all that it wanted.
                let _gone = to.shutdown().await.is_err();
            }
            Some(_) => {}
            None if is_whole => return Ok(()),
            None => return Err(Failure::failed("the instance's connection broke")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_port_comes_first() {
        assert_eq!(parse_ports("5432"), Ok((5432, NonZeroU16::new(5432))));
        assert_eq!(parse_ports("15432:5432"), Ok((15432, NonZeroU16::new(5432))));
        assert_eq!(parse_ports("0"), Ok((0, None)));
        for wrong in ["", ":", "a", "5432:", "1:2:3", "65536"] {
            assert!(parse_ports(wrong).is_err(), "{wrong}");
        }
    }
}
