//! The transport that hyper reads from.

use super::HeadLimits;
use super::head::{self, Content, Refused};
use atoll_model::Reason;
use http::HeaderMap;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// What is known of the heads that hyper was given. Clones share it.
#[derive(Debug, Clone, Default)]
pub(in crate::server) struct Heads(Rc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Accepted heads whose requests hyper has still to deliver, each with the fields that were taken out of it.
    taken: RefCell<VecDeque<Option<Box<HeaderMap>>>>,
    /// The last head, if it was refused.
    refused: RefCell<Option<Refused>>,
    /// Whether a message has begun, and its end was not read.
    is_midway: Cell<bool>,
    /// Whether data is passed on unchecked.
    is_over: Cell<bool>,
    /// Whether the last request to switch protocols was answered, and HTTP goes on.
    stays_http: Cell<bool>,
}

impl Heads {
    /// Adds the fields that were taken out of the head that hyper delivers now. Returns why that head was refused; `None`
    /// if it was accepted.
    pub(in crate::server) fn take_rejection(&self, fields: &mut HeaderMap) -> Option<Refused> {
        let Some(taken_out) = self.0.taken.borrow_mut().pop_front() else { return self.0.refused.take() };
        if let Some(taken_out) = taken_out {
            fields.extend(*taken_out);
        }
        None
    }

    /// Whether the client may still be sending a message.
    pub(in crate::server) fn is_midway(&self) -> bool {
        self.0.is_midway.get()
    }

    /// Notes that the connection stays with HTTP after a response. Data that was held behind a request to switch
    /// protocols is the next head then.
    pub(in crate::server) fn stay_http(&self) {
        // A pipelined request may already have asked for another switch.
        if self.0.taken.borrow().is_empty() {
            self.0.stays_http.set(true);
        }
    }

    /// Passes on unchecked whatever comes from now on.
    pub(in crate::server) fn end(&self) {
        self.0.is_over.set(true);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum At {
    Head,
    /// This many bytes of content, or of a chunk.
    Skip {
        left: u64,
        is_chunk: bool,
    },
    ChunkSize,
    Trailers,
    /// After a request to switch protocols. Data is held until the response says which protocol it belongs to.
    Upgrade,
    /// Content that can't be followed: hyper refuses it, or every head after it is refused.
    Lost,
    /// A head was refused, which ends the connection.
    Refused,
}

/// Most bytes that are held for another protocol before the response has switched to it.
const HELD_BYTES_MAX: usize = 64 * 1024;
/// Longest line within chunked content. hyper refuses longer ones, too.
const LINE_BYTES_MAX: usize = 16 * 1024;

/// Follows the messages that a client sends.
#[derive(Debug)]
struct Follower {
    heads: Heads,
    limits: HeadLimits,
    at: At,
    /// A head that has not arrived completely.
    begun: Vec<u8>,
    /// How much of it was searched for its end.
    searched: usize,
    /// The current line within chunked content.
    line: Vec<u8>,
    /// What hyper gets in place of the next head, and the length of that head.
    instead: Option<(Vec<u8>, usize)>,
}

impl Follower {
    fn new(heads: Heads, limits: HeadLimits) -> Self {
        Self { heads, limits, at: At::Head, begun: Vec::new(), searched: 0, line: Vec::new(), instead: None }
    }

    /// Whether a head has begun; an empty line before it does not count.
    fn has_begun(&self) -> bool {
        self.begun.len() > 2 && self.at != At::Upgrade
    }

    /// Follows `bytes`, which start with the incomplete head of before, if there is one. Returns how many of them hyper
    /// gets unchanged.
    fn follow(&mut self, bytes: &[u8]) -> usize {
        let mut done = 0;
        while done < bytes.len() {
            let rest = &bytes[done..];
            done += match self.at {
                At::Head => match self.read_head(rest) {
                    Some(length) => length,
                    None => break,
                },
                At::Skip { left, is_chunk } => {
                    let skipped = usize::try_from(left).unwrap_or(usize::MAX).min(rest.len());
                    self.at = match (left - skipped as u64, is_chunk) {
                        (0, false) => At::Head,
                        (0, true) => At::ChunkSize,
                        (left, _) => At::Skip { left, is_chunk },
                    };
                    skipped
                }
                At::ChunkSize | At::Trailers => self.read_line(rest),
                At::Lost => rest.len(),
                At::Upgrade | At::Refused => break,
            };
        }
        done
    }

    /// Returns the length of the head; `None` when it is incomplete, refused or to be replaced.
    fn read_head(&mut self, bytes: &[u8]) -> Option<usize> {
        let from = std::mem::take(&mut self.searched);
        match head::end(bytes, from) {
            None if bytes.len() > self.limits.wire_bytes() => {
                let is_target = !bytes[2.min(bytes.len())..].contains(&b'\n');
                self.refuse(if is_target { Reason::UriTooLong } else { Reason::HeadTooLarge }, bytes);
                None
            }
            None => {
                // The end of the head may have arrived in part.
                self.searched = bytes.len().saturating_sub(2);
                None
            }
            Some(end) => {
                let escaped = head::escaped(&bytes[..end]);
                match head::read(escaped.as_deref().unwrap_or(&bytes[..end]), self.limits) {
                    Err(reason) => {
                        self.refuse(reason, &bytes[..end]);
                        None
                    }
                    Ok(content) => {
                        let (short, taken_out) =
                            head::shortened(escaped.as_deref().unwrap_or(&bytes[..end])).unzip();
                        self.enter(content, taken_out);
                        self.instead = short.or(escaped).map(|instead| (instead, end));
                        self.instead.is_none().then_some(end)
                    }
                }
            }
        }
    }

    /// Notes that a head was accepted, and turns to its content.
    fn enter(&mut self, content: Content, taken_out: Option<HeaderMap>) {
        self.heads.0.taken.borrow_mut().push_back(taken_out.map(Box::new));
        self.at = match content {
            Content::Sized(0) => At::Head,
            Content::Sized(left) => At::Skip { left, is_chunk: false },
            Content::Chunked => At::ChunkSize,
            Content::Upgrade => {
                self.heads.0.stays_http.set(false);
                At::Upgrade
            }
        };
    }

    fn refuse(&mut self, reason: Reason, text: &[u8]) {
        self.at = At::Refused;
        *self.heads.0.refused.borrow_mut() = Some(Refused::new(reason, text));
    }

    /// Reads a line of chunked content, or part of one. Returns how many bytes that were.
    fn read_line(&mut self, bytes: &[u8]) -> usize {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let piece = &bytes[..end.unwrap_or(bytes.len())];
        if self.line.len() + piece.len() > LINE_BYTES_MAX {
            self.lose();
            return bytes.len();
        }
        self.line.extend_from_slice(piece);
        let Some(end) = end else { return bytes.len() };
        let line = std::mem::take(&mut self.line);
        match line.strip_suffix(b"\r") {
            // A bare LF: hyper may take this line for the end of something, or not.
            None => self.lose(),
            // An empty line follows the content of a chunk.
            Some(b"") if self.at == At::ChunkSize => {}
            Some(b"") => self.at = At::Head,
            Some(line) if self.at == At::ChunkSize => match chunk_size(line) {
                Some(0) => self.at = At::Trailers,
                Some(left) => self.at = At::Skip { left, is_chunk: true },
                None => self.lose(),
            },
            Some(_trailer) => {}
        }
        end + 1
    }

    fn lose(&mut self) {
        self.at = At::Lost;
        // For a head that hyper may find in what follows.
        *self.heads.0.refused.borrow_mut() = Some(Refused::new(Reason::BadRequest, b""));
    }
}

fn chunk_size(line: &[u8]) -> Option<u64> {
    let digits = line.split(|byte| *byte == b';').next()?.trim_ascii();
    u64::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

/// Lets hyper read only heads that were accepted, and their content.
#[derive(Debug)]
pub(in crate::server) struct Gate<I> {
    io: I,
    follower: Follower,
    /// What hyper gets before anything else.
    ready: Vec<u8>,
    /// How many bytes of `ready` hyper has read.
    gone: usize,
    /// Time limit for the rest of a head that has begun.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<I> Gate<I> {
    pub(in crate::server) fn new(io: I, limits: HeadLimits) -> (Self, Heads) {
        let heads = Heads::default();
        let follower = Follower::new(heads.clone(), limits);
        (Self { io, follower, ready: Vec::new(), gone: 0, timer: None }, heads)
    }

    /// Checks the data that has just arrived, which `buffer` holds after its first `before` bytes. Leaves there what
    /// hyper may see.
    fn take(&mut self, buffer: &mut ReadBuf<'_>, before: usize) {
        let new = &buffer.filled()[before..];
        if self.follower.begun.is_empty() {
            let passed = self.follower.follow(new);
            self.go_on(&new[passed..]);
            buffer.set_filled(before + passed);
        } else {
            let mut all = std::mem::take(&mut self.follower.begun);
            all.extend_from_slice(new);
            let passed = self.follower.follow(&all);
            if passed == 0 && self.follower.at == At::Head && self.follower.instead.is_none() {
                // Still the same incomplete head.
                self.follower.begun = all;
            } else {
                self.ready.extend_from_slice(&all[..passed]);
                self.go_on(&all[passed..]);
            }
            buffer.set_filled(before);
        }
        self.note_progress();
    }

    /// Handles what hyper does not get unchanged: replaces a head, and keeps the start of the next one.
    fn go_on(&mut self, mut rest: &[u8]) {
        while let Some((head, length)) = self.follower.instead.take() {
            self.ready.extend_from_slice(&head);
            rest = &rest[length..];
            let passed = self.follower.follow(rest);
            self.ready.extend_from_slice(&rest[..passed]);
            rest = &rest[passed..];
        }
        if matches!(self.follower.at, At::Head | At::Upgrade) {
            self.follower.begun.extend_from_slice(rest);
        }
    }

    fn note_progress(&mut self) {
        let follower = &self.follower;
        let shared = &follower.heads.0;
        shared.is_midway.set(!matches!(follower.at, At::Head | At::Upgrade) || follower.has_begun());
        if !follower.has_begun() {
            self.timer = None;
        }
        if follower.at == At::Refused
            && let Some(refused) = &*shared.refused.borrow()
            && !shared.is_over.get()
        {
            self.ready.extend_from_slice(refused.substitute());
            shared.is_over.set(true);
        }
    }

    /// Ready when there is something for hyper to read: `false` at the end of the connection. Keeps what has arrived.
    pub(in crate::server) fn poll_arrived(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>>
    where
        I: AsyncRead + Unpin,
    {
        let mut bytes = [0; 1024];
        let mut buffer = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut *self).poll_read(context, &mut buffer))?;
        let gone = std::mem::take(&mut self.gone);
        self.ready.splice(..gone, buffer.filled().iter().copied());
        Poll::Ready(Ok(!buffer.filled().is_empty()))
    }

    /// Handles the data that was held behind a request to switch protocols, once that is answered.
    fn release_held(&mut self) {
        if self.follower.at != At::Upgrade {
            return;
        }
        if self.follower.heads.0.is_over.get() {
            self.follower.at = At::Lost;
            self.ready.append(&mut self.follower.begun);
        } else if self.follower.heads.0.stays_http.get() {
            self.follower.at = At::Head;
            let held = std::mem::take(&mut self.follower.begun);
            let passed = self.follower.follow(&held);
            self.ready.extend_from_slice(&held[..passed]);
            self.go_on(&held[passed..]);
            self.note_progress();
        }
    }

    /// Ready when a head that has begun took too long.
    fn poll_late(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if !self.follower.has_begun() {
            return Poll::Pending;
        }
        let within = self.follower.limits.within;
        let timer =
            self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(Instant::now() + within)));
        timer.as_mut().poll(context)
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Gate<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            this.release_held();
            if this.gone < this.ready.len() {
                let part = &this.ready[this.gone..];
                let part = &part[..part.len().min(buffer.remaining())];
                buffer.put_slice(part);
                this.gone += part.len();
                if this.gone == this.ready.len() {
                    (this.ready, this.gone) = (Vec::new(), 0);
                }
                return Poll::Ready(Ok(()));
            }
            if this.follower.heads.0.is_over.get() {
                return Pin::new(&mut this.io).poll_read(context, buffer);
            }
            // hyper reads again once it has written the response.
            if this.follower.at == At::Upgrade && this.follower.begun.len() >= HELD_BYTES_MAX {
                return Poll::Pending;
            }
            let before = buffer.filled().len();
            match Pin::new(&mut this.io).poll_read(context, buffer) {
                Poll::Ready(Ok(())) if buffer.filled().len() > before => this.take(buffer, before),
                Poll::Pending if this.poll_late(context).is_ready() => {
                    let begun = std::mem::take(&mut this.follower.begun);
                    this.follower.refuse(Reason::RequestTimeout, &begun);
                    this.note_progress();
                }
                other => return other,
            }
            if buffer.filled().len() > before {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Gate<I> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
