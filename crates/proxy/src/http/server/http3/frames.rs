//! Frames of HTTP/3 (RFC 9114, section 7) on one stream.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use quinn::{RecvStream, VarInt};

/// Error codes (RFC 9114, section 8.1; RFC 9204, section 6).
pub(super) mod code {
    pub(in super::super) const NO_ERROR: u32 = 0x100;
    pub(in super::super) const INTERNAL_ERROR: u32 = 0x102;
    pub(in super::super) const STREAM_CREATION_ERROR: u32 = 0x103;
    pub(in super::super) const CLOSED_CRITICAL_STREAM: u32 = 0x104;
    pub(in super::super) const FRAME_UNEXPECTED: u32 = 0x105;
    pub(in super::super) const FRAME_ERROR: u32 = 0x106;
    pub(in super::super) const EXCESSIVE_LOAD: u32 = 0x107;
    pub(in super::super) const ID_ERROR: u32 = 0x108;
    pub(in super::super) const SETTINGS_ERROR: u32 = 0x109;
    pub(in super::super) const MISSING_SETTINGS: u32 = 0x10a;
    pub(in super::super) const REQUEST_REJECTED: u32 = 0x10b;
    pub(in super::super) const REQUEST_CANCELLED: u32 = 0x10c;
    pub(in super::super) const QPACK_DECOMPRESSION_FAILED: u32 = 0x200;
    pub(in super::super) const QPACK_ENCODER_STREAM_ERROR: u32 = 0x201;
    pub(in super::super) const QPACK_DECODER_STREAM_ERROR: u32 = 0x202;
}

pub(super) const DATA: u64 = 0x00;
pub(super) const HEADERS: u64 = 0x01;
pub(super) const CANCEL_PUSH: u64 = 0x03;
pub(super) const SETTINGS: u64 = 0x04;
pub(super) const PUSH_PROMISE: u64 = 0x05;
pub(super) const GOAWAY: u64 = 0x07;
pub(super) const MAX_PUSH_ID: u64 = 0x0d;
/// For a request, and for a push (RFC 9218, section 7.2).
pub(super) const PRIORITY_UPDATE: u64 = 0xf0700;
pub(super) const PUSH_PRIORITY_UPDATE: u64 = 0xf0701;

/// Frames that HTTP/3 defines only for the control stream, or for responses.
const NOT_IN_REQUESTS: [u64; 7] =
    [CANCEL_PUSH, SETTINGS, PUSH_PROMISE, GOAWAY, MAX_PUSH_ID, PRIORITY_UPDATE, PUSH_PRIORITY_UPDATE];
/// Frames of HTTP/2 that HTTP/3 forbids.
const OF_HTTP2: [u64; 4] = [0x02, 0x06, 0x08, 0x09];
/// Most frames in a row that carry nothing.
const EMPTY_MAX: usize = 1_000;

/// Why a stream can't be read on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadError {
    /// The client has reset the stream, or the connection is gone.
    Gone,
    /// The client has violated the protocol: the connection ends with this code.
    Violation(u32),
}

/// The bytes of a stream, in the pieces in which they arrive.
pub(super) trait Chunks {
    /// `None` at the end of the stream.
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, ReadError>;
}

impl Chunks for RecvStream {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, ReadError> {
        let chunk = self.read_chunk(usize::MAX, true).await.map_err(|_| ReadError::Gone)?;
        Ok(chunk.map(|chunk| chunk.bytes))
    }
}

/// A stream that has arrived, in pieces of this size.
#[cfg(any(test, feature = "fuzz"))]
pub(super) struct ReceivedChunks(pub(super) Bytes, pub(super) usize);

#[cfg(any(test, feature = "fuzz"))]
impl Chunks for ReceivedChunks {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, ReadError> {
        let Self(left, size) = self;
        Ok((!left.is_empty()).then(|| left.split_to(left.len().min(*size))))
    }
}

/// Reads one stream.
pub(super) struct Reader<S = RecvStream> {
    stream: S,
    /// Was read, but not taken yet.
    read: Bytes,
    /// Rest of the current DATA frame.
    data_left: u64,
    empty: usize,
}

/// What comes next on a request stream.
#[derive(Debug)]
pub(super) enum Part {
    /// A field section of this length follows.
    Fields(u64),
    /// Content.
    Data(Bytes),
}

impl<S: Chunks> Reader<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, read: Bytes::new(), data_left: 0, empty: 0 }
    }

    /// Returns false at the end of the stream.
    async fn fill(&mut self) -> Result<bool, ReadError> {
        while self.read.is_empty() {
            let Some(chunk) = self.stream.next_chunk().await? else { return Ok(false) };
            self.read = chunk;
        }
        Ok(true)
    }

    /// Reads a variable-length integer (RFC 9000, section 16); `None` at the end of the stream.
    pub(super) async fn integer(&mut self) -> Result<Option<u64>, ReadError> {
        if !self.fill().await? {
            return Ok(None);
        }
        let first = self.read.get_u8();
        let mut value = u64::from(first & 0x3f);
        for _ in 1..1_u8 << (first >> 6) {
            if !self.fill().await? {
                return Err(ReadError::Violation(code::FRAME_ERROR));
            }
            value = value << 8 | u64::from(self.read.get_u8());
        }
        Ok(Some(value))
    }

    /// Reads type and length of the next frame; `None` at the end of the stream.
    pub(super) async fn frame(&mut self) -> Result<Option<(u64, u64)>, ReadError> {
        let Some(kind) = self.integer().await? else { return Ok(None) };
        let length = self.integer().await?.ok_or(ReadError::Violation(code::FRAME_ERROR))?;
        if OF_HTTP2.contains(&kind) {
            return Err(ReadError::Violation(code::FRAME_UNEXPECTED));
        }
        Ok(Some((kind, length)))
    }

    /// Reads exactly `length` bytes, which the caller has limited.
    pub(super) async fn take(&mut self, length: usize) -> Result<Bytes, ReadError> {
        if length == 0 || (self.fill().await? && self.read.len() >= length) {
            return Ok(self.read.split_to(length));
        }
        let mut all = BytesMut::new();
        while all.len() < length {
            if !self.fill().await? {
                return Err(ReadError::Violation(code::FRAME_ERROR));
            }
            let more = self.read.len().min(length - all.len());
            all.put(self.read.split_to(more));
        }
        Ok(all.freeze())
    }

    /// Reads over `length` bytes.
    pub(super) async fn skip(&mut self, mut length: u64) -> Result<(), ReadError> {
        while length > 0 {
            if !self.fill().await? {
                return Err(ReadError::Violation(code::FRAME_ERROR));
            }
            let more = usize::try_from(length).unwrap_or(usize::MAX).min(self.read.len());
            self.read.advance(more);
            length -= more as u64;
        }
        Ok(())
    }

    /// Returns what comes next in a request; `None` at its end.
    pub(super) async fn next(&mut self) -> Result<Option<Part>, ReadError> {
        loop {
            if self.data_left > 0 {
                if !self.fill().await? {
                    return Err(ReadError::Violation(code::FRAME_ERROR));
                }
                let piece = usize::try_from(self.data_left).unwrap_or(usize::MAX).min(self.read.len());
                self.data_left -= piece as u64;
                self.empty = 0;
                return Ok(Some(Part::Data(self.read.split_to(piece))));
            }
            match self.frame().await? {
                None => return Ok(None),
                Some((HEADERS, length)) => return Ok(Some(Part::Fields(length))),
                Some((DATA, length)) => self.data_left = length,
                Some((kind, _)) if NOT_IN_REQUESTS.contains(&kind) => {
                    return Err(ReadError::Violation(code::FRAME_UNEXPECTED));
                }
                // Of an extension that this server does not know, or grease.
                Some((_, length)) => self.skip(length).await?,
            }
            self.empty += 1;
            if self.empty > EMPTY_MAX {
                return Err(ReadError::Violation(code::EXCESSIVE_LOAD));
            }
        }
    }
}

impl Reader {
    /// Asks the client to send no more.
    pub(super) fn stop(&mut self, code: u32) {
        // Fails when the stream has ended.
        let _over = self.stream.stop(VarInt::from_u32(code));
    }
}

/// Reads a variable-length integer from bytes that are complete.
pub(super) fn integer_of(bytes: &mut Bytes) -> Option<u64> {
    let length = 1_usize << (bytes.first()? >> 6);
    if bytes.len() < length {
        return None;
    }
    let read = bytes.split_to(length);
    let value = read[1..].iter().fold(u64::from(read[0] & 0x3f), |value, byte| value << 8 | u64::from(*byte));
    Some(value)
}

/// Returns type and length of a frame, as they are sent.
pub(super) fn frame_head(kind: u64, length: usize) -> Bytes {
    let mut head = BytesMut::with_capacity(16);
    put_integer(&mut head, kind);
    put_integer(&mut head, length as u64);
    head.freeze()
}

/// Writes a variable-length integer.
pub(super) fn put_integer(output: &mut BytesMut, value: u64) {
    match value {
        0..=0x3f => output.put_u8(value as u8),
        0x40..=0x3fff => output.put_u16(0x4000 | value as u16),
        0x4000..=0x3fff_ffff => output.put_u32(0x8000_0000 | value as u32),
        _ => output.put_u64(0xc000_0000_0000_0000 | value),
    }
}
