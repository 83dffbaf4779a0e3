//! Signs in with a browser on this machine: the provider sends it back to a port on loopback (RFC 8252).

use super::{begin, random_text};
use crate::api::Api;
use crate::commands::open;
use crate::failure::{self, Exit, Failure, Outcome};
use crate::out::{self, harmless};
use atoll_api_types::decode;
use atoll_api_types::people::{AuthorizationPage, AuthorizationRequest, SignInProof};
use atoll_model::OrgName;
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64URL_NOPAD;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const SIGN_IN_WAIT: Duration = Duration::from_secs(600);
const HEAD_WAIT: Duration = Duration::from_secs(10);
const HEAD_BYTES_MAX: u64 = 64 * 1024;
/// Browsers open connections in advance, on which they may never send anything.
const CONNECTIONS_MAX: usize = 32;
const OTHER_MACHINE: &str = "`atoll login --device` signs in with a browser on any machine";

type Parameters = BTreeMap<String, String>;

/// Returns the session's tokens.
pub(super) async fn sign_in(api: &Api, port: u16, org: Option<OrgName>) -> Outcome<Value> {
    let cannot_listen = |error| {
        failure::io(
            format!("cannot listen on 127.0.0.1:{port}, where the provider sends the browser"),
            &error,
        )
        .fix(format!("end the program that has the port; or {OTHER_MACHINE}"))
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(cannot_listen)?;
    let port = listener.local_addr().map_err(cannot_listen)?.port();
    let (state, code_verifier) = (random_text(), random_text());
    let code_challenge = BASE64URL_NOPAD.encode(digest(&SHA256, code_verifier.as_bytes()).as_ref());
    let request = json!(AuthorizationRequest { port, state: state.clone(), code_challenge });
    let AuthorizationPage { url } =
        decode(&api.change(Method::POST, "/v1/sign-in/browser", Some(&request)).await?)?;
    // The desktop would open anything else with some other program.
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return Err(Failure::failed(format!("the provider's page `{}` is no web page", harmless(&url))));
    }
    out::note(&format!("open {}\nin a browser on this machine; {OTHER_MACHINE}", harmless(&url)));
    open::in_browser(&url);
    let late = |_| Failure::new(Exit::TimedOut, "no browser has come back in 10 minutes").fix(OTHER_MACHINE);
    let (browser, mut parameters) = timeout(SIGN_IN_WAIT, callback(&listener, &state)).await.map_err(late)?;
    let begun = if let Some(code) = parameters.remove("code") {
        begin(
            api,
            SignInProof::AuthorizationCode { code, issuer: parameters.remove("iss"), port, code_verifier },
            org,
        )
        .await
    } else {
        let [error, more] =
            ["error", "error_description"].map(|name| parameters.remove(name).unwrap_or_default());
        Err(Failure::new(Exit::NotAuthorized, harmless(&format!("the provider says `{error}`: {more}"))))
    };
    match &begun {
        Ok(_) => respond(browser, "200 OK", "You are signed in to Atoll. You can close this tab.").await,
        Err(failure) => {
            respond(browser, "403 Forbidden", &format!("You are not signed in: {}", failure.what)).await
        }
    }
    begun
}

/// Waits for the request that has `state`. Every program and every open page can send others.
async fn callback(listener: &TcpListener, state: &str) -> (TcpStream, Parameters) {
    let mut requests = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if requests.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => requests.push(timeout(HEAD_WAIT, read_request(stream))),
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            },
            Some(request) = requests.next() => match request.ok().flatten() {
                Some(found) if found.1.get("state").is_some_and(|brought| brought == state) => return found,
                Some((stream, _)) => respond(stream, "404 Not Found", "This is not the sign-in that Atoll waits for.").await,
                None => {}
            },
        }
    }
}

async fn read_request(mut stream: TcpStream) -> Option<(TcpStream, Parameters)> {
    let mut lines = BufReader::new((&mut stream).take(HEAD_BYTES_MAX)).lines();
    let parameters = parameters_of(&lines.next_line().await.ok()??);
    // With unread fields, closing the socket would reset it before the browser has the response.
    while !lines.next_line().await.ok()??.is_empty() {}
    Some((stream, parameters))
}

fn parameters_of(request_line: &str) -> Parameters {
    let query = request_line.strip_prefix("GET /callback?").and_then(|rest| rest.split(' ').next());
    let text =
        |encoded: &str| percent_decode_str(&encoded.replace('+', " ")).decode_utf8_lossy().into_owned();
    let pairs = query.unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (text(name), text(value))).collect()
}

async fn respond(mut browser: TcpStream, status: &str, text: &str) {
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/plain; charset=utf-8\r\nx-content-type-options: nosniff\r\n\
         cache-control: no-store\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{text}",
        text.len()
    );
    // The terminal says the same.
    let _has_left = timeout(HEAD_WAIT, browser.write_all(response.as_bytes())).await;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test]
    async fn silent_connections_and_other_requests_do_not_end_the_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut clients = Vec::new();
        for target in [None, Some("/callback?code=a&state=other"), Some("/callback?code=b%2Fc&state=own")] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            if let Some(target) = target {
                client
                    .write_all(format!("GET {target} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes())
                    .await
                    .unwrap();
            }
            clients.push(client);
        }
        assert_eq!(callback(&listener, "own").await.1["code"], "b/c");
    }
}
