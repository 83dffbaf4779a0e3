//! Both ends of a connection in one thread, with a wire that carries a few bytes at a time.
#![allow(clippy::unwrap_used, missing_docs, reason = "tests")]

use atoll_mux::{Connection, Fault, IncomingRequest, OpenError, Role, Settings, Stream, code};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, request};
use proptest::prelude::*;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

const SETTINGS: Settings = Settings { streams_max: 8, stream_window: 20_000, head_bytes_max: 4096 };
/// How much windows may grow, all in all.
const SPARE: u32 = 100_000;

struct Wire {
    client: Connection,
    server: Connection,
    /// How many bytes go at a time; used in turn.
    pieces: Vec<usize>,
    turn: usize,
}

fn context() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

impl Wire {
    fn new(pieces: Vec<usize>) -> Self {
        Self::with_spare(pieces, SPARE)
    }

    fn with_spare(pieces: Vec<usize>, spare: u32) -> Self {
        let mut wire = Self {
            client: Connection::new(Role::Client, SETTINGS, false).with_spare_window(spare),
            server: Connection::new(Role::Server, SETTINGS, false).with_spare_window(spare),
            pieces,
            turn: 0,
        };
        wire.settle();
        assert!(wire.client.is_ready());
        wire
    }

    /// Carries some bytes each way. Returns whether there were any.
    fn carry(&mut self) -> bool {
        let mut carried = false;
        for (from, to) in [(&self.client, &self.server), (&self.server, &self.client)] {
            self.turn += 1;
            let mut left = self.pieces[self.turn / 2 % self.pieces.len()];
            let mut sent = Vec::new();
            let all = from.write::<!>(|slices| {
                let now: Vec<u8> = slices.iter().flat_map(|slice| slice.to_vec()).take(left).collect();
                left -= now.len();
                sent.extend_from_slice(&now);
                if now.is_empty() { Poll::Pending } else { Poll::Ready(Ok(now.len())) }
            });
            carried |= !sent.is_empty() || !all.unwrap();
            to.receive(&sent).unwrap();
        }
        carried
    }

    fn settle(&mut self) {
        while self.carry() {}
    }
}

fn post(number: usize) -> request::Parts {
    let mut head = Request::post(format!("/{number}")).body(()).unwrap().into_parts().0;
    head.headers.insert("host", HeaderValue::from_static("shop.example"));
    head.headers.insert("accept", HeaderValue::from_static("*/*"));
    head
}

fn content(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251) as u8).collect()
}

/// Sends a message as far as there is room for it, and reads the other way.
struct End {
    stream: Stream,
    unsent: Bytes,
    trailers: bool,
    is_sent: bool,
    read: Vec<u8>,
    read_trailers: Option<HeaderMap>,
    is_read: bool,
}

impl End {
    fn new(stream: Stream, length: usize, trailers: bool) -> Self {
        let unsent = content(length).into();
        Self { stream, unsent, trailers, is_sent: false, read: vec![], read_trailers: None, is_read: false }
    }

    fn step(&mut self) {
        while !self.is_sent {
            if self.unsent.is_empty() && self.trailers {
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", HeaderValue::from_static("0"));
                assert!(self.stream.send_trailers(&trailers));
                self.is_sent = true;
                break;
            }
            let Poll::Ready(room) = self.stream.poll_room(&context()) else { break };
            let part = self.unsent.split_to(room.unwrap().min(self.unsent.len()));
            self.is_sent = self.unsent.is_empty() && !self.trailers;
            self.stream.send_data(part, self.is_sent);
        }
        while !self.is_read
            && let Poll::Ready(data) = self.stream.poll_data(&context())
        {
            match data {
                Some(data) => self.read.extend_from_slice(&data.unwrap()),
                None => {
                    self.read_trailers = self.stream.take_trailers().unwrap();
                    self.is_read = true;
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Whatever the wire does, each message arrives whole, and all places are free in the end.
    #[test]
    fn messages_arrive_whole(
        requests in proptest::collection::vec((0_usize..50_000, 0_usize..50_000, any::<bool>()), 1..20),
        pieces in proptest::collection::vec(prop_oneof![1_usize..100, 5_000_usize..30_000], 2..6)
            .prop_filter("it takes too long", |pieces| pieces.iter().any(|piece| *piece > 5_000)),
    ) {
        let mut wire = Wire::new(pieces);
        let (mut asking, mut answering): (Vec<(usize, End)>, Vec<End>) = (vec![], vec![]);
        let (mut next, mut done, mut steps) = (0, 0, 0);
        while done < requests.len() {
            steps += 1;
            prop_assert!(steps < 20_000, "nothing goes on: {:?} {:?}", wire.client, wire.server);
            if let Some((upload, _, trailers)) = requests.get(next).copied() {
                match wire.client.open(&post(next), false) {
                    Ok(stream) => {
                        asking.push((next, End::new(stream, upload, trailers)));
                        next += 1;
                    }
                    Err(why) => prop_assert_eq!(why, OpenError::Full),
                }
            }
            wire.carry();
            while let Some(IncomingRequest { head, stream }) = wire.server.next_request() {
                let number: usize = head.uri.path()[1..].parse().unwrap();
                prop_assert_eq!(&head.headers["host"], "shop.example");
                prop_assert!(stream.send_response(&Response::builder().status(201).body(()).unwrap(), false));
                let (_, length, trailers) = requests[number];
                answering.push(End::new(stream, length, trailers));
            }
            answering.iter_mut().for_each(End::step);
            answering.retain(|end| !(end.is_sent && end.is_read));
            for (_, end) in &mut asking {
                end.step();
            }
            asking.retain(|(number, end)| {
                let whole = end.is_sent && end.is_read;
                if whole {
                    let Poll::Ready(Ok(response)) = end.stream.poll_response(&context()) else { panic!("no head") };
                    assert_eq!(response.status(), 201);
                    let (_, length, trailers) = requests[*number];
                    assert!(end.read == content(length) && end.read_trailers.is_some() == trailers);
                    done += 1;
                }
                !whole
            });
        }
        drop((asking, answering));
        wire.settle();
        prop_assert_eq!((wire.client.streams(), wire.server.streams()), (0, 0));
    }

    /// Requests that are given up at any moment, at either end, leave nothing behind, and harm no other.
    #[test]
    fn what_is_given_up_leaves_nothing(
        steps in proptest::collection::vec((0_u8..6, any::<prop::sample::Index>()), 1..300),
        pieces in proptest::collection::vec(1_usize..9_000, 1..6),
    ) {
        let mut wire = Wire::new(pieces);
        let (mut asking, mut answering) = (vec![], vec![]);
        for (number, (step, at)) in steps.into_iter().enumerate() {
            match step {
                0 | 1 => {
                    if let Ok(stream) = wire.client.open(&post(number), false) {
                        asking.push(End::new(stream, 30_000, number % 2 == 0));
                    }
                }
                2 if !asking.is_empty() => drop(asking.swap_remove(at.index(asking.len()))),
                3 if !answering.is_empty() => drop(answering.swap_remove(at.index(answering.len()))),
                _ => _ = wire.carry(),
            }
            while let Some(IncomingRequest { stream, .. }) = wire.server.next_request() {
                let _sent = stream.send_response(&Response::new(()), false);
                answering.push(End::new(stream, 30_000, false));
            }
            for ends in [&mut asking, &mut answering] {
                ends.retain(|end: &End| end.stream.poll_reset(&context()).is_pending());
                ends.iter_mut().for_each(End::step);
            }
        }
        drop((asking, answering));
        wire.settle();
        while wire.server.next_request().is_some() {}
        wire.settle();
        prop_assert_eq!((wire.client.streams(), wire.server.streams()), (0, 0));
        // The places serve again.
        for number in 0..SETTINGS.streams_max {
            prop_assert!(wire.client.open(&post(number.into()), true).is_ok());
        }
    }

    #[test]
    fn no_bytes_make_it_panic(
        pieces in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..60), 0..20),
        kinds in proptest::collection::vec((0_u8..11, any::<bool>(), 0_u8..30, 0_u8..4), 0..20),
    ) {
        for role in [Role::Client, Role::Server] {
            let end = Connection::new(role, SETTINGS, false);
            let _outcome = pieces.iter().try_for_each(|piece| end.receive(piece));
            let end = Connection::new(role, SETTINGS, false);
            let _opened = end.receive(&[0; 8]).map(|()| end.open(&post(0), false));
            for (kind, ends, length, stream) in &kinds {
                let header = [kind | if *ends { 0x80 } else { 0 }, 0, 0, *length, 0, 0, 0, *stream];
                let frame = [&header[..], &vec![1; usize::from(*length)]].concat();
                if end.receive(&frame).is_err() {
                    break;
                }
            }
            while end.next_request().is_some() {}
            end.end(None);
        }
    }
}

fn exchange(pieces: Vec<usize>) -> (Wire, Stream, Stream) {
    let mut wire = Wire::new(pieces);
    let asked = wire.client.open(&post(0), false).unwrap();
    wire.settle();
    let answered = wire.server.next_request().unwrap().stream;
    (wire, asked, answered)
}

#[test]
fn a_connection_begins_with_settings_and_has_them_once() {
    let (settings, ping) = ([0; 8], [7, 0, 0, 8, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8]);
    for role in [Role::Client, Role::Server] {
        let end = Connection::new(role, SETTINGS, false);
        assert_eq!(end.receive(&ping).unwrap_err().code, code::PROTOCOL_ERROR);
        let end = Connection::new(role, SETTINGS, false);
        end.receive(&settings).unwrap();
        end.receive(&ping).unwrap();
        assert_eq!(end.receive(&settings).unwrap_err().code, code::PROTOCOL_ERROR);
    }
}

#[test]
fn who_sends_more_than_the_window_loses_the_connection() {
    let (wire, asked, _answered) = exchange(vec![1000]);
    asked.send_data(vec![7; SETTINGS.stream_window as usize + 1].into(), false);
    let mut sent = Vec::new();
    let _all = wire.client.write::<!>(|slices| {
        let now: Vec<u8> = slices.iter().flat_map(|slice| slice.to_vec()).collect();
        sent.extend_from_slice(&now);
        Poll::Ready(Ok(now.len()))
    });
    assert_eq!(wire.server.receive(&sent).unwrap_err().code, code::FLOW_CONTROL_ERROR);
}

#[test]
fn a_drain_refuses_nothing_that_is_on_its_way() {
    let (mut wire, asked, answered) = exchange(vec![1000]);
    let late = wire.client.open(&post(1), true).unwrap();
    wire.server.go_away();
    wire.settle();
    assert!(wire.client.is_going_away() && !wire.server.is_done());
    assert_eq!(wire.client.open(&post(2), true).unwrap_err(), OpenError::GoingAway);
    let also = wire.server.next_request().unwrap().stream;
    for stream in [&answered, &also] {
        assert!(stream.send_response(&Response::new(()), true));
    }
    asked.send_data(Bytes::new(), true);
    wire.settle();
    assert!(wire.client.is_done() && wire.server.is_done());
    for stream in [asked, late] {
        assert!(stream.poll_response(&context()).is_ready());
    }
}

#[test]
fn an_early_response_stops_the_upload() {
    let (mut wire, asked, answered) = exchange(vec![1000]);
    assert!(answered.send_response(&Response::new(()), true));
    drop(answered);
    wire.settle();
    assert!(matches!(asked.poll_response(&context()), Poll::Ready(Ok(_))));
    assert!(matches!(asked.poll_data(&context()), Poll::Ready(None)), "the response is whole");
    assert_eq!(asked.poll_reset(&context()), Poll::Ready(Fault::Reset(code::NO_ERROR)));
    assert_eq!(wire.client.streams(), 0);
}

/// A hop changes interim responses, so it needs to read them.
#[test]
fn what_comes_before_a_response_has_all_fields() {
    let client = Connection::new(Role::Client, SETTINGS, true);
    let server = Connection::new(Role::Server, SETTINGS, true);
    let mut wire = Wire { client, server, pieces: vec![1000], turn: 0 };
    wire.settle();
    let asked = wire.client.open(&post(0), true).unwrap();
    wire.settle();
    let IncomingRequest { head, stream } = wire.server.next_request().unwrap();
    assert!(!head.headers.contains_key("accept"));
    let hints = Response::builder().status(103).header("link", "</a.css>").body(()).unwrap();
    stream.send_interim(&hints);
    assert!(stream.send_response(&Response::builder().header("link", "</b.css>").body(()).unwrap(), true));
    wire.settle();
    let next = || match asked.poll_response(&context()) {
        Poll::Ready(Ok(response)) => (response.status().as_u16(), response.headers().contains_key("link")),
        other => panic!("{other:?}"),
    };
    assert_eq!([next(), next()], [(103, true), (200, false)]);
}

#[test]
fn when_the_connection_is_lost_all_streams_are() {
    let (wire, asked, answered) = exchange(vec![1000]);
    wire.client.end(None);
    wire.server.end(None);
    assert!(matches!(asked.poll_response(&context()), Poll::Ready(Err(Fault::Lost))));
    assert_eq!(answered.poll_reset(&context()), Poll::Ready(Fault::Lost));
    assert_eq!(wire.client.open(&post(1), true).unwrap_err(), OpenError::GoingAway);
}

/// One that reads nothing must not hold up the others, and one that sends much must not, either.
#[test]
fn streams_take_turns() {
    let settings = Settings { streams_max: 8, stream_window: 1 << 20, head_bytes_max: 4096 };
    let client = Connection::new(Role::Client, settings, false);
    let server = Connection::new(Role::Server, settings, false);
    let mut wire = Wire { client, server, pieces: vec![16 * 1024], turn: 0 };
    wire.settle();
    let mut ends: Vec<End> = (0..4)
        .map(|number| End::new(wire.client.open(&post(number), false).unwrap(), 1 << 20, false))
        .collect();
    let mut came = [0_usize; 4];
    let mut reading = Vec::new();
    for _ in 0..200 {
        ends.iter_mut().for_each(End::step);
        wire.carry();
        while let Some(IncomingRequest { stream, .. }) = wire.server.next_request() {
            reading.push(stream);
        }
        for (stream, came) in reading.iter().zip(&mut came) {
            while let Poll::Ready(Some(Ok(data))) = stream.poll_data(&context()) {
                *came += data.len();
            }
        }
    }
    let (least, most) = (came.iter().min().unwrap(), came.iter().max().unwrap());
    assert!(*least * 2 > *most, "{came:?}");
}

/// Sends on `stream` until there is no credit. Returns how much.
fn fill(wire: &mut Wire, stream: &Stream) -> usize {
    let mut sent = 0;
    loop {
        while let Poll::Ready(room) = stream.poll_room(&context()) {
            let room = room.unwrap();
            assert!(stream.send_data(vec![7; room].into(), false));
            sent += room;
        }
        if !wire.carry() {
            return sent;
        }
    }
}

/// A reader that keeps up with a high-latency link gets a wider window, from which others lack nothing, and one that stops
/// reading leaves no more than the first window unread from then on.
#[test]
fn windows_grow_for_who_waits_for_a_long_line() {
    let (mut wire, asked, answered) = exchange(vec![2000]);
    assert!(answered.send_response(&Response::new(()), false));
    let read = |most: usize| {
        let mut read = 0;
        while read < most
            && let Poll::Ready(data) = asked.poll_data(&context())
        {
            read += data.unwrap().unwrap().len();
        }
        read
    };
    let windows: Vec<usize> = (0..8)
        .map(|_| {
            let sent = fill(&mut wire, &answered);
            assert_eq!(read(usize::MAX), sent);
            wire.settle();
            sent
        })
        .collect();
    let (first, last) = (SETTINGS.stream_window as usize, windows[7]);
    assert_eq!(windows[..2], [first, first], "short messages get no more");
    assert_eq!(last, first + SPARE as usize, "{windows:?}");
    // The reader slows down.
    let mut unread = fill(&mut wire, &answered);
    for _ in 0..100 {
        unread -= read(first / 4);
        wire.settle();
        unread += fill(&mut wire, &answered);
    }
    assert!(unread <= 2 * first, "{unread} bytes are unread");
    let other = wire.client.open(&post(1), false).unwrap();
    assert_eq!(fill(&mut wire, &other), first);
}

/// A rate that stays the same for some round trips would end BBR's search for the line's.
#[test]
fn on_a_very_long_line_windows_grow_with_the_first_round_trip_and_leave_some_to_others() {
    let first = SETTINGS.stream_window as usize;
    let mut wire = Wire::with_spare(vec![2000], 32 * SETTINGS.stream_window);
    let mut streams = Vec::new();
    let mut second_window = || {
        let asked = wire.client.open(&post(0), false).unwrap();
        wire.settle();
        let answered = wire.server.next_request().unwrap().stream;
        assert!(answered.send_response(&Response::new(()), false));
        assert_eq!(fill(&mut wire, &answered), first);
        while asked.poll_data(&context()).is_ready() {}
        wire.settle();
        let window = fill(&mut wire, &answered);
        streams.push((asked, answered));
        window / first
    };
    assert_eq!([(); 5].map(|()| second_window()), [8, 8, 8, 1, 1]);
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_reset_by_one_handle_wakes_who_waits_with_another() {
    let (_wire, asked, _answered) = exchange(vec![100]);
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(Arc::clone(&woken));
    assert!(asked.poll_response(&Context::from_waker(&waker)).is_pending());
    asked.clone().reset(code::CANCEL);
    assert!(woken.0.load(Ordering::Relaxed));
    assert_eq!(
        asked.poll_response(&context()).map(Result::err),
        Poll::Ready(Some(Fault::Reset(code::CANCEL)))
    );
}
