//! A TCP stream whose pacing rate a [`QueueLimiter`] caps, if it uses BBR on a high-latency link.

use super::queue_limiter::{IN_FLIGHT_BYTES_MIN, QueueLimiter, TcpSample};
use super::socket_options::{BbrBandwidth, MaxPacingRate, TcpInfo};
use super::wan::WanOptions;
use nix::sys::socket::{getsockopt, setsockopt};
use prometheus_client::metrics::gauge::Gauge;
use socket2::SockRef;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tracing::debug;

/// On a shorter link, scheduling delays are as long as the queueing delays that the limiter looks for.
const RTT_MIN: Duration = Duration::from_millis(30);

/// The transport of a mesh connection.
#[derive(Debug)]
pub(crate) struct PacedStream {
    stream: TcpStream,
    pacer: Option<Pacer>,
}

/// The task that samples the socket. It sleeps while little is written.
#[derive(Debug)]
struct Pacer {
    task: AbortHandle,
    wake: Arc<Notify>,
    /// Bytes written since the task was last woken.
    written: u64,
}

impl Drop for Pacer {
    fn drop(&mut self) {
        // Its descriptor keeps the connection open.
        self.task.abort();
    }
}

impl Pacer {
    fn start(stream: &TcpStream, rtt_min: Duration, gauge: &Gauge) -> Option<Self> {
        let algorithm = SockRef::from(stream).tcp_congestion().ok()?;
        if !algorithm.starts_with(b"bbr\0") {
            return None;
        }
        let rtt = sample(stream).ok().filter(|sample| sample.rtt >= rtt_min)?.rtt;
        let (socket, wake) = (stream.as_fd().try_clone_to_owned().ok()?, Arc::default());
        let count = CappedCount { gauge: gauge.clone(), is_capped: false };
        let task =
            tokio::spawn(pace(socket, QueueLimiter::new(rtt), Arc::clone(&wake), count)).abort_handle();
        Some(Self { task, wake, written: 0 })
    }
}

/// Counts a connection in a gauge while its rate is capped.
struct CappedCount {
    gauge: Gauge,
    is_capped: bool,
}

impl CappedCount {
    fn set(&mut self, is_capped: bool) {
        let was_capped = std::mem::replace(&mut self.is_capped, is_capped);
        self.gauge.inc_by(i64::from(is_capped) - i64::from(was_capped));
    }
}

impl Drop for CappedCount {
    fn drop(&mut self) {
        self.set(false);
    }
}

async fn pace(socket: OwnedFd, mut limiter: QueueLimiter, wake: Arc<Notify>, mut count: CappedCount) {
    let mut applied = None;
    loop {
        let sample = sample(&socket).ok().filter(|sample| sample.rtt >= RTT_MIN / 2);
        let cap = sample.and_then(|sample| limiter.on_sample(sample, Instant::now()));
        count.set(cap.is_some());
        // The highest value means no limit.
        let rate = cap.and_then(|cap| u32::try_from(cap).ok()).unwrap_or(u32::MAX);
        if applied.replace(rate) != Some(rate)
            && let Err(error) = setsockopt(&socket, MaxPacingRate, &rate)
        {
            return debug!(%error, "a tunnel's pacing rate can't be limited");
        }
        if cap.is_none() && sample.is_none_or(|sample| sample.in_flight_bytes < IN_FLIGHT_BYTES_MIN) {
            wake.notified().await;
        }
        tokio::time::sleep(limiter.interval()).await;
    }
}

/// The socket must use BBR.
fn sample(socket: &impl AsFd) -> nix::Result<TcpSample> {
    let [_, _, _rto, _ato, send_mss, _receive_mss, unacked, _sacked, lost, .., rtt_us] =
        getsockopt(socket, TcpInfo)?.map(u64::from);
    let [low, high] = getsockopt(socket, BbrBandwidth)?.map(u64::from);
    Ok(TcpSample {
        rtt: Duration::from_micros(rtt_us),
        in_flight_bytes: unacked * send_mss,
        bandwidth: high << 32 | low,
        has_loss: lost > 0,
    })
}

impl PacedStream {
    /// Wraps a stream whose congestion control is set for good.
    pub(crate) fn new(stream: TcpStream, options: &WanOptions) -> Self {
        let pacer = options.queue_limiter.as_ref().and_then(|gauge| Pacer::start(&stream, RTT_MIN, gauge));
        Self { pacer, stream }
    }

    #[inline]
    fn count(&mut self, polled: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Some(pacer), Poll::Ready(Ok(bytes))) = (&mut self.pacer, &polled) {
            pacer.written += *bytes as u64;
            if pacer.written >= IN_FLIGHT_BYTES_MIN {
                pacer.written = 0;
                pacer.wake.notify_one();
            }
        }
        polled
    }
}

impl AsyncRead for PacedStream {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, out)
    }
}

impl AsyncWrite for PacedStream {
    #[inline]
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.count(polled)
    }

    #[inline]
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.count(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    #[inline]
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn only_bbr_is_paced_and_a_dropped_stream_closes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for algorithm in ["reno", "bbr"] {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut peer, _) = listener.accept().await.unwrap();
            let is_set = SockRef::from(&stream).set_tcp_congestion(algorithm.as_bytes()).is_ok();
            let mut stream =
                PacedStream { pacer: Pacer::start(&stream, Duration::ZERO, &Gauge::default()), stream };
            assert_eq!(stream.pacer.is_some(), is_set && algorithm == "bbr");
            tokio::spawn(async move { stream.write_all(&vec![0; 1 << 20]).await });
            let read = tokio::time::timeout(Duration::from_secs(30), peer.read_to_end(&mut Vec::new())).await;
            assert_eq!(read.unwrap().unwrap(), 1 << 20);
        }
    }
}
