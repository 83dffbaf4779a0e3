//! Streams between clients and instances: commands, and connections to ports. The client's end is a WebSocket (decision
//! 24). Its first message says what it wants; [`atoll_streams`] has the format.

mod choice;
mod relay;

use crate::api::app_filter::app_name;
use crate::api::{Api, Problem, auth};
use crate::state::attach::{AskError, Link, RequestPool};
use crate::state::caller::Caller;
use crate::state::store::objects::{Placement, Service};
use atoll_model::{ClusterName, NameError, ServiceName};
use atoll_process::clock::unix_ms;
use atoll_process::fair_share::FairPermit;
use atoll_streams::websocket::{self, Message, PROTOCOL, Role, WebSocketStream};
use atoll_streams::{Request as Wish, StreamInfo, Target};
use atoll_wire::node::{InstancePort, RunCommand, Terminal, open_stream::To};
use aws_lc_rs::digest::{SHA256, digest};
use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use data_encoding::HEXLOWER;
use futures_util::{SinkExt, StreamExt};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use std::time::Duration;

/// How long a client may take to say what it wants.
const WISH_WAIT: Duration = Duration::from_secs(10);
/// Maximum bytes of a command in the audit log.
const NOTED_BYTES_MAX: usize = 800;
/// Maximum words of a command, and their total length in bytes.
const WORDS_MAX: usize = 256;

const COMMAND_BYTES_MAX: usize = 16 * 1024;
/// Clients such as connection pools connect often. So many connections of a token to an instance are one entry in the
/// audit log, by time.
const PORT_NOTED_EVERY_MS: u64 = 600 * 1_000;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// A stream to an instance of a service, over a WebSocket
#[utoipa::path(get, path = "/v1/apps/{app}/services/{service}/stream",
    params(("app" = String, Path,), ("service" = String, Path,)),
    responses(
        (status = 101, description =
            "a WebSocket with the subprotocol `atoll.stream.v1`. A browser offers its token as a second one, \
             `atoll.bearer.TOKEN`. The client's first message is text: \
             `{\"to\": {\"command\": {\"run\": [\"ls\"], \"terminal\": {\"kind\": \"xterm\", \"rows\": 24, \"columns\": 80}}}}` \
             runs a command beside an instance, or a shell if `run` is empty, with pipes if there is no `terminal`; `{\"to\": {\"port\": {}}}` connects to \
             its main port, or to the one that `port.number` names. `instance` picks one; with `\"dry_run\": true`, nothing is opened. The answer is `{\"instance\", \
             \"host\"}`, or a problem. After that, messages are binary. Their first byte says what they are: 0 standard \
             input, 1 standard output, 2 standard error, 3 `{\"status\", \"signal\"}` at the end of the command, 4 \
             `{\"rows\", \"columns\"}` of the client's terminal, 255 the end of the channel that the second byte names"),
        (status = 404, body = Problem), (status = 422, body = Problem),
        (status = 426, body = Problem, description = "the request does not ask for a WebSocket"),
        (status = 429, body = Problem)))]
pub(in crate::api) async fn open(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path((app, service)): Path<(String, String)>,
    mut request: Request,
) -> Result<Response, Problem> {
    let service: ServiceName =
        service.parse().map_err(|error: NameError| Problem::invalid("service", error.to_string()))?;
    let cluster = ClusterName { org: caller.org.clone(), app: app_name(&app)?, service };
    if api.store.get::<Service>(&cluster).is_none() {
        return Err(Problem::not_found(format!("there is no service {}/{}", cluster.app, cluster.service)));
    }
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let (upgrade, accept) = upgrade.zip(handshake(request.headers())).ok_or_else(no_websocket)?;
    let place =
        api.attached.admit(RequestPool::Streams, &caller.org).map_err(crate::api::problem::too_many)?;
    tokio::spawn(async move {
        match upgrade.await {
            Ok(upgraded) => {
                let socket = websocket::speak(TokioIo::new(upgraded), Role::Server).await;
                serve(&api, &caller, &cluster, socket, place).await;
            }
            Err(error) => tracing::debug!(%error, "a client left before its stream began"),
        }
    });
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(PROTOCOL));
    Ok(response)
}

/// The answer to the handshake of RFC 6455; `None` if the request is no handshake for our subprotocol.
fn handshake(headers: &HeaderMap) -> Option<HeaderValue> {
    let has = |name, wanted: &str| {
        let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|value| value.trim().eq_ignore_ascii_case(wanted))
    };
    let is_ours = has(header::UPGRADE, "websocket")
        && has(header::SEC_WEBSOCKET_VERSION, "13")
        && has(header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL);
    let key = headers.get(header::SEC_WEBSOCKET_KEY).filter(|_| is_ours)?;
    HeaderValue::from_str(&websocket::accept_of(key.as_bytes())).ok()
}

fn no_websocket() -> Problem {
    let detail = format!("this path serves WebSockets (version 13) with the subprotocol `{PROTOCOL}`");
    Problem::new(StatusCode::UPGRADE_REQUIRED, "upgrade-required", "A WebSocket is needed", detail)
}

/// Serves a client from its first message to the end.
async fn serve(api: &Api, caller: &Caller, cluster: &ClusterName, mut socket: Socket, _place: FairPermit) {
    let opened = match tokio::time::timeout(WISH_WAIT, socket.next()).await {
        Ok(Some(Ok(Message::Text(input)))) => connect(api, caller, cluster, input.as_str()).await,
        Ok(Some(Ok(_))) => Err(Problem::bad_request("the first message must be text: what the client wants")),
        Ok(Some(Err(_)) | None) | Err(_) => return,
    };
    let link = match opened {
        Ok((opened, link)) => {
            if tell(&mut socket, &opened).await.is_err() {
                return;
            }
            link
        }
        Err(problem) => {
            api.metrics.streams_failed.inc();
            let _gone = tell(&mut socket, &problem).await.is_err();
            None
        }
    };
    let Some(link) = link else { return relay::close(socket, relay::End::Done).await };
    api.metrics.streams_opened.inc();
    api.metrics.streams.inc();
    let end =
        relay::run(&mut socket, link, &relay::Limits::default(), || auth::is_good(&api.store, caller)).await;
    api.metrics.streams.dec();
    tracing::debug!(%cluster, ?end, "a stream to an instance ended");
    relay::close(socket, end).await;
}

async fn tell(socket: &mut Socket, message: &impl Serialize) -> Result<(), websocket::Error> {
    let text = serde_json::to_string(message).unwrap_or_default();
    socket.send(Message::text(text)).await
}

/// Opens the stream that a client wants; without a link if it only asked.
async fn connect(
    api: &Api,
    caller: &Caller,
    cluster: &ClusterName,
    input: &str,
) -> Result<(StreamInfo, Option<Link>), Problem> {
    let input: Wish = crate::api::changes::decode(input.as_bytes())?;
    let placements = api.store.list::<Placement>(&format!("{cluster}/"));
    let world = api.world();
    let state = |placement: &Placement| {
        world
            .instances
            .get(&placement.instance)
            .filter(|_| world.hears_from(&placement.host))
            .map(|seen| seen.state)
    };
    let placement = choice::choose(cluster, placements, state, input.instance.as_deref())?;
    let to = match input.to {
        Target::Command { run, terminal } => {
            check(&run)?;
            let terminal = terminal.map(|terminal| Terminal {
                kind: terminal.kind,
                rows: terminal.rows.into(),
                columns: terminal.columns.into(),
            });
            To::Command(RunCommand { run, terminal })
        }
        Target::Port { number } => To::Port(choice::port(api, &placement, number)?),
    };
    let opened = StreamInfo { instance: placement.instance.to_string(), host: placement.host.to_string() };
    if !api.attached.is_attached(&placement.host) {
        return Err(not_opened(&placement, &AskError::NotAttached(placement.host.clone())));
    }
    if input.dry_run {
        return Ok((opened, None));
    }
    // The token may have been revoked since the handshake.
    if !auth::is_good(&api.store, caller) {
        return Err(Problem::unauthorized());
    }
    // Before the command runs: nothing runs that is not in the log.
    note(api, caller, &placement, &to).await?;
    let link = api.attached.open_stream(&placement.host, &placement.instance, to).await;
    Ok((opened, Some(link.map_err(|error| not_opened(&placement, &error))?)))
}

fn check(run: &[String]) -> Result<(), Problem> {
    if run.len() > WORDS_MAX || run.iter().map(String::len).sum::<usize>() > COMMAND_BYTES_MAX {
        let most = COMMAND_BYTES_MAX / 1024;
        return Err(Problem::invalid("run", format!("at most {WORDS_MAX} words and {most} KiB")));
    }
    if run.first().is_some_and(String::is_empty) || run.iter().any(|word| word.contains('\0')) {
        return Err(Problem::invalid("run", "the program's name is empty, or a word has a NUL byte"));
    }
    Ok(())
}

fn not_opened(placement: &Placement, error: &AskError) -> Problem {
    let (code, detail) = match error {
        AskError::NotAttached(host) => (
            "host-away",
            format!("its host {host} is not connected to control; `--instance` picks another one"),
        ),
        AskError::TooOld(_) => ("host-too-old", error.to_string()),
        AskError::Node(why) => ("not-opened", why.clone()),
        error => ("host-away", format!("its host {}: {error}", placement.host)),
    };
    Problem::conflict(
        code,
        "The stream could not be opened",
        format!("instance {}: {detail}", placement.instance),
    )
}

/// Writes the use to the audit log.
async fn note(api: &Api, caller: &Caller, placement: &Placement, to: &To) -> Result<(), Problem> {
    let what = match to {
        To::Volumes(set) => format!("volumes {set}"),
        To::RetainedData(id) => format!("retained data {id}"),
        To::Command(command) if command.run.is_empty() => "a shell".to_owned(),
        To::Command(command) => shortened(words(&command.run)),
        To::Port(InstancePort { number }) => {
            let (key, now_ms) = (format!("{} {} {number}", caller.hash, placement.instance), unix_ms());
            let is_recent = |at_ms: &u64| now_ms.saturating_sub(*at_ms) < PORT_NOTED_EVERY_MS;
            if !api.ports_noted.first(&key, now_ms, is_recent) {
                return Ok(());
            }
            if *number == 0 { "its port".to_owned() } else { format!("its port {number}") }
        }
    };
    caller.asked.note(&format!("instance {}: {what}", placement.instance));
    let caller = caller.clone();
    let written = api.store.change(move |change| {
        crate::api::audit_calls::of_call(
            change,
            &caller,
            StatusCode::SWITCHING_PROTOCOLS,
            &serde_json::Value::Null,
        )
    });
    written.await.map(|_revision| ()).map_err(Problem::from)
}

/// The audit log has no room for a very long command: its hash then tells which one it was.
fn shortened(words: String) -> String {
    if words.len() <= NOTED_BYTES_MAX {
        return words;
    }
    let start: String = words.chars().take(NOTED_BYTES_MAX / 4).collect();
    let hash = HEXLOWER.encode(digest(&SHA256, words.as_bytes()).as_ref());
    format!("{start}… ({} bytes, SHA-256 {hash})", words.len())
}

/// The words as one line from which each can be told.
fn words(run: &[String]) -> String {
    let is_plain = |word: &str| {
        !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "-_./:=,@%+".contains(c))
    };
    let quoted = run.iter().map(|word| match is_plain(word) {
        true => word.clone(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    });
    quoted.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_handshake_names_our_subprotocol() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("upgrade", "WebSocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
            ("sec-websocket-protocol", "other, atoll.stream.v1"),
        ] {
            assert_eq!(handshake(&headers), None);
            headers.insert(name, value.parse().unwrap());
        }
        assert_eq!(handshake(&headers).unwrap(), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn words_can_be_told_apart() {
        let run = ["sh", "-c", "echo it's"].map(str::to_owned);
        assert_eq!(words(&run), r"sh -c 'echo it'\''s'");
    }
}
