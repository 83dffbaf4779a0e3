//! A stream about volumes, for a thread that blocks.

use atoll_streams::{LinkReceiver, LinkSender};
use atoll_wire::Message;
use atoll_wire::node::volume_frame::What;
use atoll_wire::node::{VolumeCommand, VolumeFrame, VolumeReply};
use bytes::{Buf, Bytes};
use prometheus_client::metrics::counter::Counter;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// The most data in a frame. Several fit into a link's window.
pub(super) const DATA_BYTES_MAX: usize = atoll_streams::WINDOW / 8;
/// Control gives up a move whose host is silent for several of these.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(1);

/// Reads and writes the other host's data, and control's commands between them.
pub(super) struct Connection {
    sender: Arc<LinkSender>,
    receiver: LinkReceiver,
    unread: Bytes,
    runtime: Handle,
    pub(super) stop: CancellationToken,
    moved_bytes: Counter,
}

impl Connection {
    pub(super) fn new(
        sender: Arc<LinkSender>,
        receiver: LinkReceiver,
        stop: CancellationToken,
        moved_bytes: Counter,
    ) -> Self {
        Self { sender, receiver, unread: Bytes::new(), runtime: Handle::current(), stop, moved_bytes }
    }

    /// `None` once the stream has ended.
    pub(super) fn next_command(&mut self) -> Option<VolumeCommand> {
        match self.receive()? {
            What::Command(command) => Some(command),
            _ => None,
        }
    }

    pub(super) fn reply(&self, reply: VolumeReply) -> io::Result<()> {
        self.send(What::Reply(reply))
    }

    /// Waits for something, unless the stream ends first.
    pub(super) fn wait<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        self.runtime.block_on(self.stop.run_until_cancelled(future))
    }

    fn receive(&mut self) -> Option<What> {
        let frame = self.runtime.block_on(self.stop.run_until_cancelled(self.receiver.next()))??;
        VolumeFrame::decode(frame).ok()?.what
    }

    fn send(&self, what: What) -> io::Result<()> {
        let frame = VolumeFrame { what: Some(what) }.encode_to_vec();
        self.wait(self.sender.send(frame.into()))
            .and_then(Result::ok)
            .ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(What::Data(data)) = self.receive() else { return Ok(0) };
            self.moved_bytes.inc_by(data.len() as u64);
            self.unread = data;
        }
        let count = buffer.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl Write for Connection {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let data = &data[..data.len().min(DATA_BYTES_MAX)];
        self.send(What::Data(Bytes::copy_from_slice(data)))?;
        self.moved_bytes.inc_by(data.len() as u64);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sends empty frames until control is gone.
pub(super) async fn keep_alive(sender: &LinkSender) {
    while tokio::time::timeout(KEEP_ALIVE_EVERY, sender.gone()).await.is_err()
        && sender.send(Bytes::new()).await.is_ok()
    {}
}
