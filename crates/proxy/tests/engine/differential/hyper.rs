//! HTTP/1.1, beside hyper.

use super::{Difference, Record, is_listed};
use crate::support::run;
use atoll_proxy::Body;
use atoll_proxy::http::server::HttpVersion;
use http::{Request, Response};
use hyper_util::rt::TokioIo;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// What hyper accepts. Two readers could find the end of such a request in different places.
const ONLY_WE_REFUSE: &[Difference<str>] = &[
    ("a line that ends in LF alone", |input| input.replace("\r\n", "").contains('\n')),
    ("Content-Length beside Transfer-Encoding", |input| {
        input
            .split("\r\n\r\n")
            .any(|head| head.contains("Content-Length:") && head.contains("Transfer-Encoding:"))
    }),
];

/// What hyper refuses, and nginx serves.
const ONLY_WE_ACCEPT: &[Difference<str>] = &[
    ("a target that lacks escapes", |input| input.contains(['<', '"'])),
    ("a later minor version", |input| input.contains("HTTP/1.2")),
];

const REQUESTS: &[&str] = &[
    "GET /a?b HTTP/1.1\r\nHost: a\r\nX: y z\r\n\r\n",
    "GET http://b/ HTTP/1.1\r\nHost: a\r\nConnection: x\r\nX: y\r\n\r\n",
    "PUT /b HTTP/1.1\r\nHost: a\r\nContent-Length: 05\r\n\r\n0\r\n\r\n",
    "PUT /c HTTP/1.0\r\nHost: a\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\nab",
    "POST /d HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2;a\r\nab\r\n2\r\n\r\n\r\n0\r\nt: 1\r\n\r\n",
];
const INSERTED: &[&str] = &[
    "",
    " ",
    "\t",
    "\r",
    "\n",
    "\r\n",
    "\0",
    "\x0b",
    ";",
    ":",
    ",",
    "+",
    "0",
    "1",
    "2",
    "f",
    "<",
    "\"",
    "#",
    "\u{e4}",
    "\r\nContent-Length: 2",
    "\r\nTransfer-Encoding: chunked",
];

/// Pipelined requests with some bytes inserted, dropped or replaced.
fn damaged_requests() -> impl Strategy<Value = String> {
    let damages = prop::collection::vec((any::<Index>(), 0_usize..3, select(INSERTED)), 0..3);
    (prop::collection::vec(select(REQUESTS), 1..4), damages).prop_map(|(requests, damages)| {
        let mut input: Vec<char> = requests.concat().chars().collect();
        for (at, dropped, inserted) in damages {
            let at = at.index(input.len());
            input.splice(at..input.len().min(at + dropped), inserted.chars());
        }
        input.into_iter().collect()
    })
}

async fn feed_both(input: &str, ours: &Record, theirs: &Record) {
    let ((near, _trigger), (other, far)) = (ours.serve(HttpVersion::H1), tokio::io::duplex(64 * 1024));
    let theirs = theirs.clone();
    let noting = hyper::service::service_fn(move |request: Request<_>| {
        let (record, (head, body)) = (theirs.clone(), request.into_parts());
        async move {
            let goes_on = record.note(head.clone(), body).await || !ends_connection(head);
            let response = Response::builder().header("connection", if goes_on { "x" } else { "close" });
            Ok::<_, !>(response.body(Body::empty()).unwrap())
        }
    });
    let mut server = hyper::server::conn::http1::Builder::new();
    tokio::task::spawn_local(server.half_close(true).serve_connection(TokioIo::new(far), noting));
    for mut client in [near, other] {
        client.write_all(input.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        client.read_to_end(&mut Vec::new()).await.unwrap();
    }
}

fn ends_connection(mut head: http::request::Parts) -> bool {
    atoll_proxy::http::server::check_head(&mut head).is_err_and(|refusal| refusal.close)
}

proptest! {
    #![proptest_config(super::config())]

    #[test]
    fn hyper_finds_the_same_requests(input in damaged_requests()) {
        let (ours, theirs) = (Record::default(), Record::default());
        run(feed_both(&input, &ours, &theirs));
        let (ours, theirs) = (ours.0.take(), theirs.0.take());
        // A CR that ends some content is no part of the next line, which is then an LF alone.
        let follows_cr = ours.last().is_some_and(|last| last.content.ends_with(b"\r"));
        let is_expected = ours == theirs
            || (theirs.starts_with(&ours) && (follows_cr || is_listed(ONLY_WE_REFUSE, &*input)))
            || (ours.starts_with(&theirs) && is_listed(ONLY_WE_ACCEPT, &*input));
        prop_assert!(is_expected, "{input:?}\nours: {ours:?}\nhyper's: {theirs:?}");
    }
}
