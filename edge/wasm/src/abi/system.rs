//! Host functions for logs, metrics, properties, the clock and randomness, with those of WASI that SDKs need.

use super::guest::{CallResult, Guest, NOT_FOUND, OK, charge, enter, give, range_mut, read, write};
use crate::telemetry::Metric;
use wasmi::Error;

const INFO: u32 = 2;
const ERROR: u32 = 4;
const HISTOGRAM: u32 = 2;
const STDOUT: u32 = 1;
const IOVECS_MAX: u32 = 16;

pub(super) fn log(mut guest: Guest<'_>, level: u32, at: u32, length: u32) -> CallResult {
    let (memory, host) = enter(&mut guest, length as usize)?;
    host.log(level, read(memory, at, length)?);
    Ok(OK)
}

pub(super) fn get_log_level(mut guest: Guest<'_>, at: u32) -> CallResult {
    write(enter(&mut guest, 0)?.0, at, &INFO.to_le_bytes())
}

pub(super) fn get_time(mut guest: Guest<'_>, at: u32) -> CallResult {
    let (memory, host) = enter(&mut guest, 0)?;
    write(memory, at, &(host.time().as_nanos() as u64).to_le_bytes())
}

pub(super) fn get_property(
    mut guest: Guest<'_>,
    at: u32,
    length: u32,
    address_at: u32,
    length_at: u32,
) -> CallResult {
    let (memory, host) = enter(&mut guest, length as usize)?;
    let value = host.property(read(memory, at, length)?);
    give(&mut guest, value, address_at, length_at)
}

pub(super) fn set_effective_context(mut guest: Guest<'_>, id: u32) -> CallResult {
    let is_own = enter(&mut guest, 0)?.1.context_id == id;
    if is_own {
        Ok(OK)
    } else {
        Err(Error::new("it switches to another context, which Atoll does not support"))
    }
}

pub(super) fn continue_stream(mut guest: Guest<'_>, _stream: u32) -> CallResult {
    enter(&mut guest, 0)?.1.has_resumed = true;
    Ok(OK)
}

pub(super) fn define_metric(
    mut guest: Guest<'_>,
    kind: u32,
    name: u32,
    length: u32,
    id_at: u32,
) -> CallResult {
    let (memory, host) = enter(&mut guest, length as usize)?;
    let id = host.plugin.telemetry.define(read(memory, name, length)?, kind == HISTOGRAM);
    write(memory, id_at, &id.ok_or_else(|| Error::new("it defines more than 32 metrics"))?.to_le_bytes())
}

fn change_metric(mut guest: Guest<'_>, id: u32, change: impl FnOnce(&mut Metric)) -> CallResult {
    let (_, host) = enter(&mut guest, 0)?;
    Ok(if host.is_muted || host.plugin.telemetry.with_metric(id, change).is_some() { OK } else { NOT_FOUND })
}

pub(super) fn increment_metric(guest: Guest<'_>, id: u32, offset: i64) -> CallResult {
    change_metric(guest, id, |metric| metric.value = metric.value.saturating_add(offset))
}

pub(super) fn record_metric(guest: Guest<'_>, id: u32, value: i64) -> CallResult {
    change_metric(guest, id, |metric| match &mut metric.count {
        Some(count) => (metric.value, *count) = (metric.value.saturating_add(value), *count + 1),
        None => metric.value = value,
    })
}

pub(super) fn get_metric(mut guest: Guest<'_>, id: u32, at: u32) -> CallResult {
    let (memory, host) = enter(&mut guest, 0)?;
    let value = host.plugin.telemetry.with_metric(id, |metric| metric.value);
    value.map_or(Ok(NOT_FOUND), |value| write(memory, at, &value.to_le_bytes()))
}

pub(super) fn random_get(mut guest: Guest<'_>, at: u32, length: u32) -> CallResult {
    charge(&mut guest, length.into())?;
    let (memory, host) = enter(&mut guest, 0)?;
    host.fill_random(range_mut(memory, at, length as usize)?);
    Ok(OK)
}

pub(super) fn fd_write(
    mut guest: Guest<'_>,
    fd: u32,
    iovecs: u32,
    count: u32,
    written_at: u32,
) -> CallResult {
    let (memory, host) = enter(&mut guest, 4_096)?;
    let mut written = 0_u32;
    for [at, length] in read(memory, iovecs, 8 * count.min(IOVECS_MAX))?.as_chunks().0.as_chunks().0 {
        let [at, length] = [*at, *length].map(u32::from_le_bytes);
        host.log(if fd == STDOUT { INFO } else { ERROR }, read(memory, at, length)?);
        written += length;
    }
    write(memory, written_at, &written.to_le_bytes())
}

/// There are no arguments and no environment variables.
pub(super) fn zero_sizes(mut guest: Guest<'_>, count_at: u32, bytes_at: u32) -> CallResult {
    let (memory, _) = enter(&mut guest, 0)?;
    write(memory, count_at, &[0; 4])?;
    write(memory, bytes_at, &[0; 4])
}
