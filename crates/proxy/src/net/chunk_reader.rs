//! Reads a byte stream in chunks that are passed on as they are.

use bytes::{BufMut as _, Bytes};
use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// Makes whole frames for the next hop.
const CHUNK_BYTES_MAX: usize = 4 * atoll_mux::DATA_BYTES_MAX;

thread_local! {
    /// Shared by a worker's connections, so that a silent one has no buffer.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Reads what has arrived; nothing at the end of the stream. A chunk occupies at most twice its length.
pub(crate) fn poll_chunk(
    reader: &mut (impl AsyncRead + Unpin),
    context: &mut Context<'_>,
) -> Poll<io::Result<Bytes>> {
    let mut buffer = BUFFER.take();
    buffer.clear();
    buffer.reserve_exact(CHUNK_BYTES_MAX);
    let read = pin!(reader.read_buf(&mut (&mut buffer).limit(CHUNK_BYTES_MAX))).poll(context);
    if buffer.len() >= CHUNK_BYTES_MAX / 2 {
        return Poll::Ready(Ok(buffer.into()));
    }
    let chunk = Bytes::copy_from_slice(&buffer);
    BUFFER.set(buffer);
    Poll::Ready(ready!(read).map(|_| chunk))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::future::poll_fn;

    #[tokio::test]
    async fn streams_that_share_the_buffer_get_their_own_bytes() {
        let sent = [vec![1; 3], vec![2; 2 * CHUNK_BYTES_MAX + 5], vec![], vec![4; CHUNK_BYTES_MAX / 2]];
        let mut streams = sent.each_ref().map(|bytes| (&bytes[..], Vec::new()));
        for _ in 0..4 {
            for (reader, chunks) in &mut streams {
                chunks.push(poll_fn(|context| poll_chunk(reader, context)).await.unwrap());
            }
        }
        let lengths: Vec<_> = streams[1].1.iter().map(Bytes::len).collect();
        assert_eq!(lengths, [CHUNK_BYTES_MAX, CHUNK_BYTES_MAX, 5, 0]);
        assert!(streams.map(|(_, chunks)| chunks.concat()) == sent);
    }
}
