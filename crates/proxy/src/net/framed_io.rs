//! Moves the bytes of a connection whose framing does no I/O: Atoll's own, or the server's end of HTTP/2.

use crate::net::keep_alive::Traffic;
use atoll_mux::{ProtocolViolation, Settings};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufRead, AsyncWrite};
use tokio_rustls::rustls::ConnectionCommon;

/// Most data read in one turn. Between turns, the worker's other tasks run.
const READ_BYTES_MAX: usize = 128 * 1024;

/// Most data that waits in TLS for the socket.
const WRITE_BYTES_MAX: usize = 112 * 1024;

/// One end of a connection, as its driver sees it. The connections' own methods say what each does.
pub(crate) trait Framing {
    fn begin_turn(&self, context: &Context<'_>);
    fn end_turn(&self);
    fn wants_input(&self) -> bool;
    fn receive(&self, input: &[u8], now: Instant) -> Result<(), ProtocolViolation>;
    fn write(&self, write: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>) -> io::Result<bool>;
    fn note_flush(&self, is_flushed: bool);
    fn is_done(&self) -> bool;
    fn end(&self, violation: Option<ProtocolViolation>);
}

impl Framing for atoll_mux::Connection {
    fn begin_turn(&self, context: &Context<'_>) {
        self.begin_turn(context);
    }

    fn end_turn(&self) {
        self.end_turn();
    }

    /// Both ends are hops, which always read. If one waited for the other to read first, both might.
    fn wants_input(&self) -> bool {
        true
    }

    fn receive(&self, input: &[u8], _now: Instant) -> Result<(), ProtocolViolation> {
        self.receive(input)
    }

    fn write(&self, write: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>) -> io::Result<bool> {
        self.write(write)
    }

    /// Streams between hops have no priorities, so it does not matter where their content waits.
    fn note_flush(&self, _is_flushed: bool) {}

    fn is_done(&self) -> bool {
        self.is_done()
    }

    fn end(&self, violation: Option<ProtocolViolation>) {
        self.end(violation);
    }
}

impl Framing for atoll_http2::Connection {
    fn begin_turn(&self, context: &Context<'_>) {
        self.begin_turn(context);
    }

    fn end_turn(&self) {
        self.end_turn();
    }

    fn wants_input(&self) -> bool {
        self.wants_input()
    }

    fn receive(&self, input: &[u8], now: Instant) -> Result<(), ProtocolViolation> {
        self.receive(input, now)
    }

    fn write(&self, write: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>) -> io::Result<bool> {
        self.write(write)
    }

    fn note_flush(&self, is_flushed: bool) {
        self.note_flush(is_flushed);
    }

    fn is_done(&self) -> bool {
        self.is_done()
    }

    fn end(&self, violation: Option<ProtocolViolation>) {
        self.end(violation);
    }
}

/// A transport and the connection that it carries. When this is dropped the connection ends, so that no stream waits
/// for its peer any more.
#[derive(Debug)]
pub(crate) struct FramedIo<I, F: Framing> {
    io: I,
    pub(crate) framing: F,
    /// Whether anything was read since the last call of [`Self::traffic`].
    heard: bool,
    /// Bytes written since the connection began.
    pub(crate) written: u64,
    /// Bytes read since then.
    pub(crate) received: u64,
}

/// What this end of Atoll's own framing tells its peer. Heads may have twice the limit: one beyond it then reaches our code,
/// which answers, logs and counts it.
pub(crate) fn mux_settings(streams_max: usize, stream_window: u32, head_bytes_max: usize) -> Settings {
    Settings {
        streams_max: u16::try_from(streams_max).unwrap_or(u16::MAX),
        stream_window,
        head_bytes_max: u32::try_from(head_bytes_max.saturating_mul(2)).unwrap_or(u32::MAX),
    }
}

/// How much of `spare_window` a connection needs whose `handshake` took so long: what a line of 1 Gbit/s carries in that
/// time, which is at least a round trip. On a short line, more would only wait in memory for a slow reader.
pub(crate) fn spare_for_line(spare_window: u32, handshake: Duration) -> u32 {
    const BYTES_PER_MICROSECOND: u128 = 125;
    u32::try_from(handshake.as_micros() * BYTES_PER_MICROSECOND)
        .map_or(spare_window, |line| line.min(spare_window))
}

/// Lets TLS take all that one turn writes. Its default would leave a few bytes over for a record and a system call of their
/// own.
pub fn widen_writes<D>(tls: &mut ConnectionCommon<D>) {
    tls.set_buffer_limit(Some(WRITE_BYTES_MAX));
}

/// Returns how the peer has broken the protocol, if that is why a connection ended.
pub(crate) fn violation_of(error: &io::Error) -> Option<&ProtocolViolation> {
    error.get_ref()?.downcast_ref()
}

impl<I: AsyncBufRead + AsyncWrite + Unpin, F: Framing> FramedIo<I, F> {
    pub(crate) const fn new(io: I, framing: F) -> Self {
        Self { io, framing, heard: false, written: 0, received: 0 }
    }

    /// Returns the activity since the last call.
    pub(crate) fn traffic(&mut self) -> Traffic {
        Traffic { heard: std::mem::take(&mut self.heard), written: self.written }
    }

    /// Runs one turn: takes what has arrived, lets `work` go on, and sends what waits. `work` is told when something
    /// arrived in this turn, if it did. Ready when the connection has ended.
    pub(crate) fn poll_turn(
        &mut self,
        context: &mut Context<'_>,
        work: impl FnOnce(&mut Context<'_>, &F, Option<Instant>),
    ) -> Poll<io::Result<()>> {
        self.framing.begin_turn(context);
        let (reads, mut arrived) = (self.framing.wants_input(), None);
        let read = if reads { self.poll_read(context, &mut arrived) } else { Poll::Pending };
        work(context, &self.framing, arrived);
        let written = self.poll_write(context);
        self.framing.end_turn();
        if let Poll::Ready(ended) = read {
            return Poll::Ready(ended);
        }
        if !reads && self.framing.wants_input() {
            context.waker().wake_by_ref();
        }
        if ready!(written?).is_done {
            return Pin::new(&mut self.io).poll_shutdown(context);
        }
        Poll::Pending
    }

    /// Ends the connection at once, and tells the peer why if it still reads.
    pub(crate) fn abort(&mut self, context: &mut Context<'_>, violation: ProtocolViolation) {
        self.framing.end(Some(violation));
        let _told = self.poll_write(context);
    }

    /// Ready when the peer sends nothing more.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        arrived: &mut Option<Instant>,
    ) -> Poll<io::Result<()>> {
        let mut read = 0;
        while read < READ_BYTES_MAX {
            let data = ready!(Pin::new(&mut self.io).poll_fill_buf(context))?;
            if data.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let now = *arrived.get_or_insert_with(Instant::now);
            let (length, received) = (data.len(), self.framing.receive(data, now));
            Pin::new(&mut self.io).consume(length);
            self.heard = true;
            self.received += length as u64;
            read += length;
            if let Err(violation) = received {
                self.abort(context, violation);
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, violation)));
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Ready when all is written.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<WriteProgress>> {
        let Self { io, framing, written, .. } = self;
        let is_all = framing.write(|slices| {
            let count = ready!(Pin::new(&mut *io).poll_write_vectored(context, slices))?;
            *written += count as u64;
            Poll::Ready(if count == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(count) })
        })?;
        // The TLS library may hold the rest of what it has taken.
        let is_flushed = Pin::new(io).poll_flush(context)?.is_ready() && is_all;
        framing.note_flush(is_flushed);
        if is_flushed { Poll::Ready(Ok(WriteProgress { is_done: framing.is_done() })) } else { Poll::Pending }
    }
}

impl<I, F: Framing> Drop for FramedIo<I, F> {
    fn drop(&mut self) {
        self.framing.end(None);
    }
}

struct WriteProgress {
    /// Whether nothing more will be sent.
    is_done: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_grow_as_far_as_the_line_is_long() {
        let spare = [1, 80, 200, u64::MAX].map(|ms| spare_for_line(16 << 20, Duration::from_millis(ms)));
        assert_eq!(spare, [125_000, 10_000_000, 16 << 20, 16 << 20]);
    }
}
