//! A client that sends whatever it is told to.

use atoll_http2::{Connection, Defaults, IncomingRequest, Settings, Stream};
use http::{HeaderMap, StatusCode};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const PRIORITY: u8 = 2;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;
pub(crate) const END_STREAM: u8 = 1;
pub(crate) const ACK: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;
pub(crate) const PADDED: u8 = 8;

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(crate) const LIMITS: Settings = Settings {
    streams_max: 8,
    stream_window: 65_535,
    connection_window: 4 * 65_535,
    frame_bytes_max: 16_384,
    head_bytes_max: 32_768,
    extended_connect: true,
    is_trusted: false,
};

pub(crate) type Fields<'f> = &'f [(&'f str, &'f str)];

pub(crate) const GET: Fields<'static> =
    &[(":method", "GET"), (":scheme", "https"), (":authority", "a.example"), (":path", "/x?y")];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
    pub(crate) payload: Vec<u8>,
}

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Frame {
    Frame { kind, flags, stream, payload: payload.to_vec() }
}

/// A frame whose payload is one number: RST_STREAM or WINDOW_UPDATE.
pub(crate) fn number(kind: u8, stream: u32, number: u32) -> Frame {
    frame(kind, 0, stream, &number.to_be_bytes())
}

pub(crate) fn setting(id: u16, value: u32) -> Frame {
    frame(SETTINGS, 0, 0, &[&id.to_be_bytes()[..], &value.to_be_bytes()].concat())
}

pub(crate) fn headers(stream: u32, fields: Fields<'_>, ends: bool) -> Frame {
    frame(HEADERS, END_HEADERS | u8::from(ends), stream, &block(fields))
}

/// Encodes fields without any table.
pub(crate) fn block(fields: Fields<'_>) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        block.push(0);
        for text in [name, value] {
            match text.len().checked_sub(127) {
                None => block.push(text.len() as u8),
                Some(rest) => {
                    block.extend([127, rest as u8 | 0x80, (rest >> 7) as u8 | 0x80, (rest >> 14) as u8])
                }
            }
            block.extend(text.as_bytes());
        }
    }
    block
}

impl Frame {
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let length = (self.payload.len() as u32).to_be_bytes();
        [&length[1..], &[self.kind, self.flags], &self.stream.to_be_bytes(), &self.payload].concat()
    }

    pub(crate) fn number(&self) -> u32 {
        u32::from_be_bytes(*self.payload.first_chunk().unwrap())
    }
}

pub(crate) fn context() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

pub(crate) struct Client {
    pub(crate) server: Connection,
    pub(crate) now: Instant,
}

impl Client {
    pub(crate) fn new() -> Self {
        Self::with(LIMITS)
    }

    pub(crate) fn with(settings: Settings) -> Self {
        let client = Self { server: Connection::new(settings), now: Instant::now() };
        client.server.receive(PREFACE, client.now).unwrap();
        client.send(&[frame(SETTINGS, 0, 0, &[])]).unwrap();
        assert_eq!(client.read().last(), Some(&frame(SETTINGS, ACK, 0, &[])));
        client
    }

    /// The error is the code with which the connection ends.
    pub(crate) fn send(&self, frames: &[Frame]) -> Result<(), u32> {
        let bytes: Vec<u8> = frames.iter().flat_map(Frame::bytes).collect();
        self.server.receive(&bytes, self.now).map_err(|violation| violation.code)
    }

    pub(crate) fn request(&self, stream: u32, fields: Fields<'_>, ends: bool) -> IncomingRequest {
        self.send(&[headers(stream, fields, ends)]).unwrap();
        self.server.next_request().unwrap()
    }

    /// Takes all that the server has to send.
    pub(crate) fn read(&self) -> Vec<Frame> {
        let mut bytes = Vec::new();
        let all = self.server.write::<!>(|slices| {
            slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
            Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
        });
        assert_eq!(all, Ok(true));
        self.server.note_flush(true);
        let (mut rest, mut frames) = (&bytes[..], Vec::new());
        while let Some((&[high, middle, low, kind, flags, a, b, c, d], after)) = rest.split_first_chunk() {
            let payload;
            (payload, rest) = after.split_at(u32::from_be_bytes([0, high, middle, low]) as usize);
            assert!(payload.len() <= 16_384);
            frames.push(frame(kind, flags, u32::from_be_bytes([a, b, c, d]), payload));
        }
        frames
    }
}

pub(crate) fn respond(stream: &Stream, ends: bool) -> bool {
    stream.send_response(StatusCode::OK, &HeaderMap::new(), Defaults::default(), ends)
}

/// Reads all content that has arrived.
pub(crate) fn content(stream: &Stream) -> Vec<u8> {
    let mut all = Vec::new();
    while let Poll::Ready(Some(Ok(data))) = stream.poll_data(&context()) {
        all.extend_from_slice(&data);
    }
    all
}
