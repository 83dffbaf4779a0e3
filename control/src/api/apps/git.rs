//! `/git/APP`: a remote for `git push`. Its clients are git's own, so it signs them in by HTTP's basic scheme, and answers errors
//! as text, which git shows.

use crate::api::Api;
use crate::api::auth::token_of;
use crate::artifacts::git::Call;
use crate::people::ClientKind;
use crate::state::attach::RequestPool;
use crate::state::store::objects::Org;
use atoll_api_types::tokens::TokenRole;
use axum::body::{Body, Bytes};
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use data_encoding::BASE64;
use futures_util::StreamExt;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout};

const PIECE: usize = 16 * 1024;
/// Maximum lines before the answer's body.
const FIELDS_MAX: usize = 32;
/// A client that sends nothing for this long is given up.
const STALLED: Duration = Duration::from_secs(60);
const PUSH: &str = "git-receive-pack";

/// Answers a request below `/git`.
pub(in crate::api) async fn serve(
    State(api): State<Api>,
    Path((app, what)): Path<(String, String)>,
    request: Request,
) -> Response {
    match answer(&api, &app, &what, request).await {
        Ok(response) => response,
        Err((status, text)) => {
            let mut response = (status, format!("{text}\n")).into_response();
            if status == StatusCode::UNAUTHORIZED {
                let scheme = HeaderValue::from_static("Basic realm=\"Atoll\"");
                response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
            }
            response
        }
    }
}

type Refusal = (StatusCode, String);

async fn answer(api: &Api, app: &str, what: &str, request: Request) -> Result<Response, Refusal> {
    let refuse = |status: StatusCode, text: &str| Err((status, text.to_owned()));
    let Some(repositories) = &api.git else {
        return refuse(
            StatusCode::NOT_FOUND,
            "this platform takes no pushes: its operator can set `control.git`",
        );
    };
    let query = request.uri().query().unwrap_or_default().to_owned();
    let is_post = match (request.method(), what) {
        (&Method::GET, "info/refs") if query == format!("service={PUSH}") => false,
        (&Method::POST, PUSH) => true,
        (_, "info/refs" | "git-upload-pack") => {
            return refuse(
                StatusCode::FORBIDDEN,
                "this remote only takes pushes: fetch from where your code is",
            );
        }
        _ => return refuse(StatusCode::NOT_FOUND, "there is nothing here"),
    };
    let Some(text) = password(request.headers()) else {
        return refuse(StatusCode::UNAUTHORIZED, "sign in with an API token as the password");
    };
    let Some(token) = token_of(api, &text).filter(|token| token.client == ClientKind::Program) else {
        api.metrics.unauthorized.inc();
        return refuse(StatusCode::UNAUTHORIZED, "this token is not valid, or not any more");
    };
    let Ok(app) = app.trim_end_matches(".git").parse::<atoll_model::AppName>() else {
        return refuse(StatusCode::NOT_FOUND, "the URL ends with the name of the app: /git/APP");
    };
    if token.role < TokenRole::Deploy || !(token.apps.is_empty() || token.apps.contains(&app)) {
        api.metrics.forbidden.inc();
        let (org, by, token) = (&token.org, &token.name, token.id());
        tracing::warn!(%org, %app, by, token, "a push was refused: the token may not deploy this app");
        return Err((StatusCode::FORBIDDEN, format!("the token `{by}` may not deploy {app}")));
    }
    if let Err(refusal) = api.store.read(|store| crate::apps::suspension::check(store, &token.org)) {
        return refuse(StatusCode::FORBIDDEN, &refusal.to_string());
    }
    let Ok(place) = api.attached.admit(RequestPool::Pushes, &token.org) else {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "too many pushes at this moment: try again");
    };
    let (head, body) = request.into_parts();
    let field = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let owner = api.store.get::<Org>(token.org.as_str());
    let call = Call {
        org: &token.org,
        owner: owner.as_ref(),
        app: &app,
        by: &token.name,
        token: &text,
        is_post,
        what,
        query: &query,
        content_type: field("content-type"),
        content_encoding: field("content-encoding"),
        protocol: field("git-protocol"),
    };
    let failed = |cause: io::Error| {
        tracing::error!(%app, %cause, "a push could not be taken");
        (StatusCode::INTERNAL_SERVER_ERROR, "control could not run git".to_owned())
    };
    let mut git = repositories.serve(&call).await.map_err(failed)?;
    let (Some(input), Some(output)) = (git.stdin.take(), git.stdout.take()) else {
        return Err(failed(io::Error::other("no pipes")));
    };
    tokio::spawn(feed(body, input));
    let mut output = BufReader::new(output);
    let (status, fields) = read_head(&mut output).await.map_err(failed)?;
    // git ends with the response, or with its client.
    let rest = stream::unfold((output, git, place), |(mut output, git, place)| async move {
        let mut piece = vec![0; PIECE];
        match output.read(&mut piece).await {
            Ok(0) => None,
            Ok(count) => {
                piece.truncate(count);
                Some((Ok(Bytes::from(piece)), (output, git, place)))
            }
            Err(cause) => Some((Err(cause), (output, git, place))),
        }
    });
    let mut response = Response::new(Body::from_stream(rest.boxed()));
    *response.status_mut() = status;
    *response.headers_mut() = fields;
    Ok(response)
}

/// The password of basic authentication. The user's name does not matter.
fn password(fields: &HeaderMap) -> Option<String> {
    let value = fields.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = value.split_once(' ')?;
    let decoded =
        BASE64.decode(encoded.trim().as_bytes()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    String::from_utf8(decoded).ok()?.split_once(':').map(|(_, password)| password.to_owned())
}

/// Passes the request's body on.
async fn feed(body: Body, mut input: ChildStdin) {
    let mut pieces = body.into_data_stream();
    while let Ok(Some(Ok(piece))) = tokio::time::timeout(STALLED, pieces.next()).await {
        if input.write_all(&piece).await.is_err() {
            return;
        }
    }
}

/// Reads the fields before the answer's body (RFC 3875, 6).
async fn read_head(output: &mut BufReader<ChildStdout>) -> io::Result<(StatusCode, HeaderMap)> {
    let (mut status, mut fields) = (StatusCode::OK, HeaderMap::new());
    for _ in 0..FIELDS_MAX {
        let mut line = String::new();
        if output.read_line(&mut line).await? == 0 {
            break;
        }
        let line = line.trim_end();
        if line.is_empty() {
            return Ok((status, fields));
        }
        let Some((name, value)) = line.split_once(':') else { break };
        if name.eq_ignore_ascii_case("status") {
            let code = value.trim().split(' ').next().unwrap_or_default();
            status = code.parse().map_err(io::Error::other)?;
        } else if let (Ok(name), Ok(value)) = (name.parse::<header::HeaderName>(), value.trim().parse()) {
            fields.append(name, value);
        }
    }
    Err(io::Error::other("git gave no answer"))
}
