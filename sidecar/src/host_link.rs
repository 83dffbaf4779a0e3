//! The link to the host: states arrive, and statuses are sent, each preceded by its length.

use crate::telemetry::Telemetry;
use atoll_model::InstanceId;
use atoll_process::clock::unix_ms;
use atoll_process::shared_port::receive_length;
use atoll_routing::Backoff;
use atoll_wire::Message as _;
use atoll_wire::sidecar::{SidecarState, SidecarStatus};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;
use tracing::{debug, info, warn};

/// Most bytes of a state, which holds a few certificates and a key.
const STATE_BYTES_MAX: usize = 1024 * 1024;
/// Smaller differences between two readings of one clock are the time between them.
const CLOCK_STEP_MIN_MS: u64 = 5_000;
const STATUS_EVERY: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Keeps the link up for ever: a host that restarts finds its sidecars again.
pub(crate) async fn keep_linked(
    socket: &Path,
    instance: &InstanceId,
    states: watch::Sender<Option<SidecarState>>,
    connections: mpsc::Sender<OwnedFd>,
    mut statuses: watch::Receiver<SidecarStatus>,
    telemetry: &Telemetry,
) {
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    let mut told = false;
    loop {
        match UnixStream::connect(socket).await {
            Ok(stream) => {
                info!("linked to the host");
                told = false;
                let (reader, writer) = stream.into_split();
                let ended = tokio::select! {
                    ended = read_states(reader, instance, &states, &connections, &mut backoff, telemetry) => ended,
                    ended = write_statuses(writer, &mut statuses, telemetry) => ended,
                };
                telemetry.host_left();
                if let Err(error) = ended {
                    debug!(%error, "the line to the host broke");
                }
                info!("the host is away; serving goes on");
            }
            Err(error) if !told => {
                told = true;
                warn!(%error, socket = %socket.display(), "can't reach the host; trying again");
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.without_jitter()).await;
    }
}

async fn read_states(
    mut reader: OwnedReadHalf,
    instance: &InstanceId,
    states: &watch::Sender<Option<SidecarState>>,
    connections: &mpsc::Sender<OwnedFd>,
    backoff: &mut Backoff,
    telemetry: &Telemetry,
) -> io::Result<()> {
    loop {
        let (length, connection) = receive_length(reader.as_ref()).await?;
        if length == 0 {
            if let Some(connection) = connection {
                // Nobody receives only if the sidecar ends.
                let _ending = connections.send(connection).await;
            }
            continue;
        }
        let length = length as usize;
        if length > STATE_BYTES_MAX {
            return Err(invalid(format!("a state of {length} bytes")));
        }
        let mut bytes = vec![0; length];
        reader.read_exact(&mut bytes).await?;
        let mut state = SidecarState::decode(bytes.as_slice()).map_err(|error| invalid(error.to_string()))?;
        if state.instance != instance.as_str() {
            return Err(invalid(format!("a state of instance {:?}", state.instance)));
        }
        state.clock_correction_ms = own_correction(&state, unix_ms());
        backoff.reset();
        telemetry.update(&state);
        states.send_replace(Some(state));
    }
}

/// Returns the correction for this process's clock. It differs from the host's when the machine's clock was set between
/// its last look and now.
fn own_correction(state: &SidecarState, now_ms: u64) -> i64 {
    let host_ahead_ms = i64::try_from(state.host_clock_ms).unwrap_or(0).saturating_sub_unsigned(now_ms);
    match state.host_clock_ms {
        0 => state.clock_correction_ms,
        _ if host_ahead_ms.unsigned_abs() < CLOCK_STEP_MIN_MS => state.clock_correction_ms,
        _ => state.clock_correction_ms.saturating_add(host_ahead_ms),
    }
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

async fn write_statuses(
    mut writer: OwnedWriteHalf,
    statuses: &mut watch::Receiver<SidecarStatus>,
    telemetry: &Telemetry,
) -> io::Result<()> {
    let mut ticks = tokio::time::interval(STATUS_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        // The first tick is immediate, so the host gets a status as soon as it is there.
        tokio::select! {
            _ = ticks.tick() => {}
            () = telemetry.filled.notified() => {}
            changed = statuses.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
            }
        }
        let message = SidecarStatus { telemetry: telemetry.take(), ..statuses.borrow_and_update().clone() }
            .encode_to_vec();
        let length = u32::try_from(message.len()).map_err(|_large| invalid("a status".to_owned()))?;
        let bytes = [&length.to_be_bytes()[..], &message].concat();
        tokio::time::timeout(WRITE_TIMEOUT, writer.write_all(&bytes)).await??;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_correction_is_for_the_clock_that_is_read() {
        let state = |host_clock_ms, clock_correction_ms| SidecarState {
            host_clock_ms,
            clock_correction_ms,
            ..SidecarState::default()
        };
        assert_eq!(own_correction(&state(0, 5), 1_000_000), 5);
        assert_eq!(own_correction(&state(999_000, 70_000), 1_000_000), 70_000);
        // The host still has the time before the machine's clock was set right.
        assert_eq!(own_correction(&state(100_000, 900_000), 1_000_000), 0);
    }
}
