//! Gives a connection what a client might send, in pieces of any size, and uses its streams meanwhile. `run` starts it.
#![no_main]

use atoll_http2::{Connection, Defaults, Settings};
use http::StatusCode;
use libfuzzer_sys::fuzz_target;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

const SETTINGS: Settings = Settings {
    streams_max: 4,
    stream_window: 0,
    connection_window: 0,
    frame_bytes_max: 0,
    head_bytes_max: 500,
    extended_connect: true,
    is_trusted: false,
};
/// The preface, and a first request, whose stream the input can go on with.
const START: &[u8] =
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x03\x01\x04\0\0\0\x01\x83\x87\x84";

fuzz_target!(|input: &[u8]| {
    let (server, now, mut rest) = (Connection::new(SETTINGS), Instant::now(), input);
    server.receive(START, now).expect("a valid start");
    let context = Context::from_waker(Waker::noop());
    let (mut requests, mut violation) = (Vec::new(), None);
    while let Some((&length, left)) = rest.split_first().filter(|_| violation.is_none()) {
        let piece;
        (piece, rest) = left.split_at(left.len().min(length.into()));
        violation = server.receive(piece, now).err();
        requests.extend(std::iter::from_fn(|| server.next_request()));
        assert!(
            server.streams() <= SETTINGS.streams_max as usize,
            "there are more streams than were allowed"
        );
        for request in &requests {
            let (stream, fields) = (&request.stream, &request.head.headers);
            assert!(fields.values().flat_map(|value| value.as_bytes()).all(|byte| !b"\0\r\n".contains(byte)));
            match length % 11 {
                0 => _ = stream.take_whole(),
                1 => stream.abandon_request(),
                2 => stream.reset(8),
                3..6 => {
                    _ = stream.send_response(StatusCode::OK, fields, Defaults::default(), length % 2 == 0)
                }
                _ => _ = (stream.poll_data(&context), stream.take_trailers()),
            }
            if let Poll::Ready(Ok(room)) = stream.poll_room(30_000, &context) {
                stream.send_data(vec![0; room.min(usize::from(length) * 100)].into(), length % 5 == 0);
            }
        }
        match length % 7 {
            0 => requests.clear(),
            1 => server.go_away(),
            _ => {}
        }
        let all =
            |slices: &[std::io::IoSlice<'_>]| Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        assert_eq!(server.write::<!>(all), Ok(true));
        server.note_flush(length % 4 > 0);
    }
    server.end(violation);
});
