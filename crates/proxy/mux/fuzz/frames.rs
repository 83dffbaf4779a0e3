//! Gives a connection what a peer might send, in pieces of any size, and uses its streams meanwhile. `run` starts it.
#![no_main]

use atoll_mux::{Connection, Role, Settings};
use http::{Request, Response};
use libfuzzer_sys::fuzz_target;
use std::task::{Context, Poll, Waker};

const SETTINGS: Settings = Settings { streams_max: 4, stream_window: 2000, head_bytes_max: 500 };

fuzz_target!(|input: &[u8]| {
    let Some((&first, mut rest)) = input.split_first() else { return };
    let role = if first & 1 == 0 { Role::Client } else { Role::Server };
    let end = Connection::new(role, SETTINGS, first & 2 != 0).with_spare_window(1 << 20);
    let (request, ()) = Request::new(()).into_parts();
    let context = Context::from_waker(Waker::noop());
    let mut streams = Vec::new();
    while let Some((&length, left)) = rest.split_first() {
        let (piece, left) = left.split_at(left.len().min(length.into()));
        rest = left;
        if end.receive(piece).is_err() {
            break;
        }
        match role {
            Role::Client => streams.extend(end.open(&request, length % 2 == 0)),
            Role::Server => {
                streams.extend(std::iter::from_fn(|| end.next_request()).map(|request| request.stream))
            }
        }
        let most = if role == Role::Client { end.streams_max() } else { SETTINGS.streams_max.into() };
        assert!(end.streams() <= most, "there are more streams than were allowed");
        for stream in &streams {
            match role {
                Role::Client => _ = stream.poll_response(&context),
                Role::Server if length % 3 == 0 => _ = stream.send_response(&Response::new(()), false),
                Role::Server => {}
            }
            _ = stream.poll_data(&context);
            _ = stream.take_trailers();
            if let Poll::Ready(Ok(room)) = stream.poll_room(&context) {
                _ = stream.send_data(vec![0; room.min(length.into())].into(), length % 5 == 0);
            }
        }
        if length % 7 == 0 {
            streams.clear();
        }
        let all =
            |slices: &[std::io::IoSlice<'_>]| Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        assert_eq!(end.write::<!>(all), Ok(true));
    }
    end.end(None);
});
