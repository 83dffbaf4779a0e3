//! Writes the head of a response, and decides how its content ends (RFC 9112, sections 6 and 9.3).

use super::request::ResponseOptions;
use crate::http::headers::CheckedFields;
use crate::http::http1::{Encoder, Length, Sink, content_length, has_token};
use crate::http::server::date::today;
use atoll_head::ReasonPhrase;
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, HeaderMap, TRAILER, TRANSFER_ENCODING};
use http::{Response, StatusCode, Version};

/// Writes the head of a final response, whose body has `exact` bytes if that is known. Returns the encoder of its content,
/// and whether another request may follow.
pub(super) fn write_head<B>(
    out: &mut impl Sink,
    response: &Response<B>,
    exact: Option<u64>,
    wants: ResponseOptions,
) -> (Encoder, bool) {
    let (status, fields) = (response.status(), response.headers());
    write_status(out, wants.version, status, response.extensions().get());
    let may_have_length =
        !status.is_informational() && !matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let has_content = may_have_length && !wants.is_head;
    let may_chunk = has_content && wants.version == Version::HTTP_11;
    let (mut stated, mut has_date, mut says_close, mut has_trailers) = (None, false, false, false);
    out.push_checked(response.extensions());
    for (name, value) in fields {
        match *name {
            CONTENT_LENGTH => {
                stated = stated.or_else(|| content_length(value.as_bytes()));
                continue;
            }
            TRANSFER_ENCODING => continue,
            TRAILER => {
                has_trailers = true;
                continue;
            }
            CONNECTION => says_close |= has_token(value.as_bytes(), "close"),
            DATE => has_date = true,
            _ => {}
        }
        out.push_field(name, value.as_bytes());
    }
    if !has_date && !CheckedFields::have_date(response.extensions()) {
        today(|date| out.push_field(&DATE, date.as_bytes()));
    }
    let told = match exact {
        // The length is that of a GET. A body that is empty does not tell it.
        _ if wants.is_head => stated.or_else(|| exact.filter(|exact| *exact > 0 && may_have_length)),
        _ if !may_have_length => None,
        Some(0) => Some(0),
        // Only chunks have room for trailers. A client that has not asked for them is better served by the length.
        _ if has_trailers && wants.trailers && may_chunk => None,
        _ => stated.or(exact),
    };
    let length = match told {
        _ if !has_content => Length::Known(0),
        Some(length) => Length::Known(length),
        None if may_chunk => Length::Chunked,
        None => Length::UntilClose,
    };
    if let Some(told) = told {
        out.push_field(&CONTENT_LENGTH, itoa::Buffer::new().format(told).as_bytes());
    } else if length == Length::Chunked {
        out.push(b"transfer-encoding: chunked\r\n");
        if has_trailers {
            fields.get_all(TRAILER).iter().for_each(|names| out.push_field(&TRAILER, names.as_bytes()));
        }
    }
    let is_switch = status.is_informational();
    let keeps_alive = wants.keep_alive && !says_close && !is_switch && length != Length::UntilClose;
    match (keeps_alive, wants.version) {
        (true, Version::HTTP_10) => out.push(b"connection: keep-alive\r\n"),
        (false, Version::HTTP_11) if !says_close && !is_switch => out.push(b"connection: close\r\n"),
        _ => {}
    }
    out.push(b"\r\n");
    (Encoder::new(length), keeps_alive)
}

/// Writes an interim response, which only clients of HTTP/1.1 get.
pub(super) fn write_interim(out: &mut impl Sink, status: StatusCode, fields: &HeaderMap) {
    write_status(out, Version::HTTP_11, status, None);
    for (name, value) in fields {
        out.push_field(name, value.as_bytes());
    }
    out.push(b"\r\n");
}

fn write_status(out: &mut impl Sink, version: Version, status: StatusCode, phrase: Option<&ReasonPhrase>) {
    out.push(if version == Version::HTTP_10 { b"HTTP/1.0 " } else { b"HTTP/1.1 " });
    out.push(status.as_str().as_bytes());
    out.push(b" ");
    match phrase.and_then(|phrase| phrase.text_for(status)) {
        Some(own) => out.push(own.as_bytes()),
        None => out.push(status.canonical_reason().unwrap_or("").as_bytes()),
    }
    out.push(b"\r\n");
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    const GET: ResponseOptions = ResponseOptions {
        version: Version::HTTP_11,
        is_head: false,
        keep_alive: true,
        trailers: false,
        continues: false,
    };
    const HEAD: ResponseOptions = ResponseOptions { is_head: true, ..GET };
    const OLD: ResponseOptions = ResponseOptions { version: Version::HTTP_10, ..GET };
    const TE: ResponseOptions = ResponseOptions { trailers: true, ..GET };
    const LAST: ResponseOptions = ResponseOptions { keep_alive: false, ..GET };

    #[test]
    fn a_head_says_once_where_its_content_ends() {
        for (wants, status, given, exact, said, has_content, keeps_alive) in [
            (GET, 200, "", Some(3), "content-length: 3", true, true),
            (GET, 200, "", Some(0), "content-length: 0", false, true),
            (GET, 200, "", None, "transfer-encoding: chunked", true, true),
            (GET, 200, "content-length: 3|content-length: 3", None, "content-length: 3", true, true),
            (GET, 200, "content-length: +3", None, "transfer-encoding: chunked", true, true),
            (GET, 200, "transfer-encoding: chunked", Some(3), "content-length: 3", true, true),
            (GET, 200, "connection: Close", Some(0), "connection: Close|content-length: 0", false, false),
            (GET, 204, "content-length: 3", Some(3), "", false, true),
            (GET, 304, "content-length: 3|trailer: a", None, "", false, true),
            (GET, 200, "trailer: a", None, "transfer-encoding: chunked|trailer: a", true, true),
            (GET, 200, "trailer: a", Some(3), "content-length: 3", true, true),
            (TE, 200, "trailer: a", Some(3), "transfer-encoding: chunked|trailer: a", true, true),
            (GET, 101, "connection: Upgrade", Some(0), "connection: Upgrade", false, false),
            (HEAD, 200, "content-length: 3", Some(0), "content-length: 3", false, true),
            (HEAD, 200, "", Some(3), "content-length: 3", false, true),
            (HEAD, 200, "", Some(0), "", false, true),
            (HEAD, 200, "", None, "", false, true),
            (OLD, 200, "", Some(3), "content-length: 3|connection: keep-alive", true, true),
            (OLD, 200, "trailer: a", None, "", true, false),
            (LAST, 200, "", Some(3), "content-length: 3|connection: close", true, false),
        ] {
            let pairs = given.split('|').filter_map(|field| field.split_once(": "));
            let mut response = Response::builder().status(status).body(()).unwrap();
            *response.headers_mut() =
                pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            let mut out = Vec::new();
            let (encoder, kept) = write_head(&mut out, &response, exact, wants);
            let text = String::from_utf8(out).unwrap();
            let lines = text.strip_suffix("\r\n\r\n").unwrap().split("\r\n").skip(1);
            let (dates, others): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("date: "));
            assert_eq!(
                (&*others.join("|"), dates.len(), !encoder.has_ended(), kept),
                (said, 1, has_content, keeps_alive),
                "{wants:?} {status} {given} {exact:?}"
            );
        }
    }
}
