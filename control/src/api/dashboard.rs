//! Serves the dashboard's files, which are built from `dashboard/` and embedded. They need no token: they hold no data,
//! and the page gets all that it shows from `/v1`.

use super::auth::hash;
use axum::Router;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{HeaderMap, StatusCode};

/// Nothing from other origins, nothing inline, and no way from a string to markup but the framework's own templates.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types svelte-trusted-html";

struct File {
    path: &'static str,
    content_type: &'static str,
    content: &'static [u8],
}

macro_rules! embed {
    ($name:literal, $media_type:literal) => {
        File {
            path: concat!("/", $name),
            content_type: concat!($media_type, "; charset=utf-8"),
            content: include_bytes!(concat!("../../../dashboard/dist/", $name)),
        }
    };
}

static FILES: [File; 6] = [
    File { path: "/", ..embed!("index.html", "text/html") },
    embed!("assets/index.js", "text/javascript"),
    embed!("assets/terminal.js", "text/javascript"),
    embed!("assets/index.css", "text/css"),
    embed!("assets/icon.svg", "image/svg+xml"),
    embed!("assets/licenses.txt", "text/plain"),
];

pub(super) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    FILES.iter().fold(Router::new(), |router, file| {
        let etag = format!("\"{}\"", hash(file.content));
        router.route(file.path, get(move |request: HeaderMap| async move { respond(file, &etag, &request) }))
    })
}

fn respond(file: &File, etag: &str, request: &HeaderMap) -> Response {
    let fields = [
        ("content-type", file.content_type),
        ("etag", etag),
        // The names stay the same when control is upgraded.
        ("cache-control", "no-cache"),
        ("content-security-policy", POLICY),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "no-referrer"),
        ("x-content-type-options", "nosniff"),
    ];
    match request.get("if-none-match").is_some_and(|known| known == etag) {
        true => (StatusCode::NOT_MODIFIED, fields).into_response(),
        false => (fields, file.content).into_response(),
    }
}
