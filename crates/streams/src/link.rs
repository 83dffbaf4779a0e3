//! Carries frames between control and a host, over a pair of message streams of a gRPC call.
//!
//! All calls of a host share one HTTP/2 connection, and data that nobody reads would use up that connection's window. So
//! each end always reads, and each end sends only what the other has room for: [`WINDOW`], and then what it gets credit
//! for as its frames are taken.

use atoll_wire::node::{StreamPiece, stream_piece::What};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinHandle;

/// What one end may send before the other has taken any of it.
pub const WINDOW: usize = 512 * 1024;
/// The window for bulk data: more than the 6 MiB up to which Linux grows that of TCP.
pub const BULK_WINDOW: u32 = 8 << 20;
/// The largest HTTP/2 frame for bulk data. With the default of 16 KiB, each message would be cut up and joined again.
pub const BULK_FRAME: u32 = 256 << 10;
/// Credit is given back in parts of this size, because each is a message.
const CREDIT: usize = WINDOW / 4;
/// Added to the size of each frame: memory that even an empty one uses.
const OVERHEAD: usize = 64;

/// The other end is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the other end of the stream is gone")]
pub struct LinkClosed;

/// Sends frames to the other end.
#[derive(Debug)]
pub struct LinkSender {
    outgoing: mpsc::Sender<StreamPiece>,
    credit: Arc<Semaphore>,
    /// Never changes; closed when reading ends.
    is_read: watch::Receiver<()>,
}

/// Receives frames from the other end. If it is dropped, the link ends.
#[derive(Debug)]
pub struct LinkReceiver {
    frames: mpsc::UnboundedReceiver<Bytes>,
    outgoing: mpsc::Sender<StreamPiece>,
    /// What the other end may still send.
    room: Arc<AtomicUsize>,
    /// The size of the frame that is being processed.
    taken: usize,
    /// What was processed, and the other end does not know yet.
    owed: usize,
    reading: ReadTask,
}

/// The task that reads; it ends when this is dropped.
#[derive(Debug)]
struct ReadTask(JoinHandle<()>);

impl Drop for ReadTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn size(frame: &Bytes) -> usize {
    frame.len() + OVERHEAD
}

/// Makes the two halves of one end. `outgoing` leads to the other end; its capacity may be small.
pub fn link<E: 'static>(
    incoming: impl Stream<Item = Result<StreamPiece, E>> + Send + Unpin + 'static,
    outgoing: mpsc::Sender<StreamPiece>,
) -> (LinkSender, LinkReceiver) {
    // `room` bounds it: who sends more is cut off.
    let (queue, frames) = mpsc::unbounded_channel();
    let credit = Arc::new(Semaphore::new(WINDOW));
    let room = Arc::new(AtomicUsize::new(WINDOW));
    let (reads, is_read) = watch::channel(());
    let (their_credit, our_room) = (Arc::clone(&credit), Arc::clone(&room));
    let reading = tokio::spawn(async move {
        read(incoming, queue, their_credit, our_room).await;
        drop(reads);
    });
    let sender = LinkSender { outgoing: outgoing.clone(), credit, is_read };
    (sender, LinkReceiver { frames, outgoing, room, taken: 0, owed: 0, reading: ReadTask(reading) })
}

/// Reads until the other end stops, or breaks the rules.
async fn read<E>(
    mut incoming: impl Stream<Item = Result<StreamPiece, E>> + Send + Unpin,
    frames: mpsc::UnboundedSender<Bytes>,
    credit: Arc<Semaphore>,
    room: Arc<AtomicUsize>,
) {
    let mut window = WINDOW;
    while let Some(Ok(piece)) = incoming.next().await {
        let is_allowed = match piece.what {
            Some(What::Frame(frame)) => {
                let less = |room: usize| room.checked_sub(size(&frame));
                let has_room = room.try_update(Ordering::AcqRel, Ordering::Acquire, less).is_ok();
                // Nobody may want it any more; what is read is then thrown away.
                let _unwanted = has_room && frames.send(frame).is_err();
                has_room
            }
            Some(What::Credit(more)) => {
                let more = more as usize;
                let is_plausible = credit.available_permits().saturating_add(more) <= window;
                if is_plausible {
                    credit.add_permits(more);
                }
                is_plausible
            }
            Some(What::WindowIncrement(increment)) => {
                let increment = (increment as usize).min(BULK_WINDOW as usize - window);
                window += increment;
                credit.add_permits(increment);
                true
            }
            Some(What::Ticket(_)) | None => true,
        };
        if !is_allowed {
            break;
        }
    }
    credit.close();
}

impl LinkSender {
    /// Sends a frame of at most [`FRAME_BYTES_MAX`](crate::FRAME_BYTES_MAX), once the other end has room for it.
    pub async fn send(&self, frame: Bytes) -> Result<(), LinkClosed> {
        let needed = u32::try_from(size(&frame)).map_err(|_| LinkClosed)?;
        self.credit.acquire_many(needed).await.map_err(|_| LinkClosed)?.forget();
        self.outgoing.send(StreamPiece { what: Some(What::Frame(frame)) }).await.map_err(|_| LinkClosed)
    }

    /// Waits until the other end has stopped. Frames of it may still wait in the receiver.
    pub async fn gone(&self) {
        let mut is_read = self.is_read.clone();
        while is_read.changed().await.is_ok() {}
    }
}

impl LinkReceiver {
    /// Lets the other end send up to [`BULK_WINDOW`] ahead. Call it at most once.
    pub async fn widen(&self) {
        let increment = BULK_WINDOW - WINDOW as u32;
        self.room.fetch_add(increment as usize, Ordering::AcqRel);
        let _gone =
            self.outgoing.send(StreamPiece { what: Some(What::WindowIncrement(increment)) }).await.is_err();
    }

    /// Returns the next frame; `None` once the other end has stopped. The call also says that the frame before it was
    /// processed. Cancel-safe.
    pub async fn next(&mut self) -> Option<Bytes> {
        self.owed += std::mem::take(&mut self.taken);
        if self.owed >= CREDIT {
            // If the other end is gone, there may still be frames of it.
            if let Ok(place) = self.outgoing.reserve().await {
                self.room.fetch_add(self.owed, Ordering::AcqRel);
                let credit = u32::try_from(std::mem::take(&mut self.owed)).unwrap_or(u32::MAX);
                place.send(StreamPiece { what: Some(What::Credit(credit)) });
            }
        }
        let frame = self.frames.recv().await?;
        self.taken = size(&frame);
        Some(frame)
    }

    /// Ends this direction, and waits until the other end has read everything and ended the other one. To end the call
    /// at once could discard what is still under way.
    pub async fn finish(self, sender: LinkSender) {
        let Self { outgoing, mut reading, frames, .. } = self;
        drop((sender, outgoing, frames));
        let _ended = (&mut reading.0).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::DATA_BYTES_MAX;
    use tokio_stream::wrappers::ReceiverStream;

    type End = (LinkSender, LinkReceiver);

    fn pair() -> (End, End) {
        let ((a, from_a), (b, from_b)) = (mpsc::channel(2), mpsc::channel(2));
        let stream = |receiver| ReceiverStream::new(receiver).map(Ok::<_, ()>);
        (link(stream(from_b), a), link(stream(from_a), b))
    }

    #[tokio::test]
    async fn a_slow_reader_holds_up_the_sender_and_loses_nothing() {
        let ((sender, back), (_other, mut receiver)) = pair();
        let frame = Bytes::from(vec![7; DATA_BYTES_MAX]);
        let mut sent = 0;
        while tokio::time::timeout(std::time::Duration::from_millis(50), sender.send(frame.clone()))
            .await
            .is_ok()
        {
            sent += 1;
        }
        assert_eq!(sent, WINDOW / size(&frame));
        let all = 10 * sent;
        let sending = tokio::spawn(async move {
            for _ in sent..all {
                sender.send(frame.clone()).await.unwrap();
            }
            back.finish(sender).await;
        });
        for _ in 0..all {
            assert_eq!(receiver.next().await.unwrap().len(), DATA_BYTES_MAX);
        }
        assert_eq!(receiver.next().await, None, "its end comes after everything else");
        drop((receiver, _other));
        sending.await.unwrap();
    }

    #[tokio::test]
    async fn a_wide_window_is_filled_before_anything_is_read() {
        let ((sender, _back), (_other, mut receiver)) = pair();
        let frame = Bytes::from(vec![7; DATA_BYTES_MAX]);
        let count = (BULK_WINDOW as usize - 2 * CREDIT) / size(&frame);
        receiver.widen().await;
        for _ in 0..2 {
            for _ in 0..count {
                sender.send(frame.clone()).await.unwrap();
            }
            for _ in 0..count {
                assert!(receiver.next().await.is_some());
            }
        }
    }

    #[tokio::test]
    async fn who_sends_more_than_there_is_room_for_is_cut_off() {
        let (raw, incoming) = mpsc::channel(1);
        let (outgoing, _outgoing) = mpsc::channel(1);
        let (sender, mut receiver) = link(ReceiverStream::new(incoming).map(Ok::<_, ()>), outgoing);
        let piece = || StreamPiece { what: Some(What::Frame(Bytes::from(vec![0; WINDOW / 2]))) };
        raw.send(piece()).await.unwrap();
        raw.send(piece()).await.unwrap();
        raw.closed().await;
        assert!(receiver.next().await.is_some() && receiver.next().await.is_none());
        assert_eq!(sender.send(Bytes::new()).await, Err(LinkClosed));
    }
}
