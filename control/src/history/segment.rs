//! The format of a segment, version 1. Numbers are big-endian.
//!
//! | part | content |
//! | --- | --- |
//! | header | `ATH1`, the ms during which control took reports (u32), the number of apps (u32) |
//! | index | for each app, sorted: the hash of its id (u64), the offset and the length of its block (u32 each) |
//! | blocks | a `HistoryBlock` for each app |

use atoll_bundle::Digest;
use atoll_model::ObjectId;
use atoll_stats::Tally;
use atoll_stats::paths::Merge;
use atoll_wire::Message;
use atoll_wire::stats::{HistoryBlock, HistoryRow};
use bytes::{Buf, BufMut};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

pub(super) const MINUTE_MS: u64 = 60_000;
pub(super) const HOUR_MS: u64 = 60 * MINUTE_MS;
/// Pairs of service and region in one minute. An hour may have twice as many.
pub(super) const SERIES_MAX: usize = 50_000;
/// No row takes a kibibyte.
pub(super) const SEGMENT_BYTES_MAX: usize = 2 * SERIES_MAX * 1024;

const MAGIC: &[u8; 4] = b"ATH1";
const HEADER_BYTES: usize = 12;
const ENTRY_BYTES: usize = 16;

/// Names a segment, on disk and between control nodes. Minutes and hours are counted since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SegmentId {
    /// `writer` is random: a minute with a restart or a failover has several segments, which add up.
    Minute { minute: u32, writer: u32 },
    /// Made of so many segments of minutes. It replaces those of the same hour with fewer.
    Hour { hour: u32, parts: u32 },
}

impl SegmentId {
    const HOUR_BIT: u32 = 1 << 31;

    pub(super) fn start_ms(self) -> u64 {
        match self {
            Self::Minute { minute, .. } => u64::from(minute) * MINUTE_MS,
            Self::Hour { hour, .. } => u64::from(hour) * HOUR_MS,
        }
    }

    pub(super) const fn hour(self) -> u32 {
        match self {
            Self::Minute { minute, .. } => minute / 60,
            Self::Hour { hour, .. } => hour,
        }
    }

    pub(super) const fn is_hour(self) -> bool {
        matches!(self, Self::Hour { .. })
    }
}

impl From<SegmentId> for u64 {
    fn from(id: SegmentId) -> Self {
        let (high, low) = match id {
            SegmentId::Minute { minute, writer } => (minute, writer),
            SegmentId::Hour { hour, parts } => (hour | SegmentId::HOUR_BIT, parts),
        };
        Self::from(high) << 32 | Self::from(low)
    }
}

impl From<u64> for SegmentId {
    fn from(number: u64) -> Self {
        match ((number >> 32) as u32, number as u32) {
            (minute @ ..Self::HOUR_BIT, writer) => Self::Minute { minute, writer },
            (high, parts) => Self::Hour { hour: high - Self::HOUR_BIT, parts },
        }
    }
}

/// Stands for an app's id. Unlike its name, that never passes to another app or organization.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AppHash(pub u64);

impl AppHash {
    pub(super) fn of(app: &ObjectId) -> Self {
        Self(Digest::of(app.as_str().as_bytes()).as_bytes().get_u64())
    }
}

/// What a series has counted in some time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Amounts {
    pub tally: Tally,
    pub cpu_ms: u64,
    /// The peak; `None` if no host has reported.
    pub memory_bytes: Option<u64>,
}

impl Amounts {
    /// Adds another time of the same series.
    pub(super) fn add_period(&mut self, other: &Self) {
        self.tally.merge(&other.tally);
        self.cpu_ms = self.cpu_ms.saturating_add(other.cpu_ms);
        self.memory_bytes = self.memory_bytes.max(other.memory_bytes);
    }

    /// Adds another series at the same time.
    pub(super) fn add_series(&mut self, other: &Self) {
        let memory_bytes =
            self.memory_bytes.into_iter().chain(other.memory_bytes).reduce(u64::saturating_add);
        self.add_period(other);
        self.memory_bytes = memory_bytes;
    }
}

/// The series of one app, by service and region.
pub(super) type Rows = BTreeMap<(String, String), Amounts>;

/// One app's part of a segment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Slice {
    pub start_ms: u64,
    pub observed_ms: u32,
    pub rows: Rows,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Segment {
    pub observed_ms: u32,
    /// By app, service and region.
    pub rows: BTreeMap<(AppHash, (String, String)), Amounts>,
}

impl Segment {
    pub(super) fn encode(self) -> Vec<u8> {
        let mut blocks = BTreeMap::<AppHash, HistoryBlock>::new();
        for ((app, (service, region)), Amounts { tally, cpu_ms, memory_bytes }) in self.rows {
            let tally = (tally.requests() > 0).then(|| (&tally).into());
            blocks.entry(app).or_default().rows.push(HistoryRow {
                service,
                region,
                tally,
                cpu_ms,
                memory_bytes,
            });
        }
        let (mut head, mut body) = (MAGIC.to_vec(), Vec::new());
        head.put_u32(self.observed_ms);
        head.put_u32(blocks.len() as u32);
        let body_offset = HEADER_BYTES + blocks.len() * ENTRY_BYTES;
        for (app, block) in blocks {
            let block = block.encode_to_vec();
            head.put_u64(app.0);
            head.put_u32((body_offset + body.len()) as u32);
            head.put_u32(block.len() as u32);
            body.extend_from_slice(&block);
        }
        [head, body].concat()
    }

    /// Adds an encoded segment of another time.
    pub(super) fn add_period(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (observed_ms, _) = header(bytes)?;
        for (app, block) in blocks(bytes)? {
            for (series, amounts) in rows(block)? {
                let key = (app, series);
                if self.rows.len() < 2 * SERIES_MAX || self.rows.contains_key(&key) {
                    self.rows.entry(key).or_default().add_period(&amounts);
                }
            }
        }
        self.observed_ms = self.observed_ms.saturating_add(observed_ms);
        Ok(())
    }
}

/// The block of each app. Fails unless the segment is complete.
pub(super) fn blocks(bytes: &[u8]) -> io::Result<Vec<(AppHash, &[u8])>> {
    let (_, apps) = header(bytes)?;
    let index = bytes[HEADER_BYTES..].as_chunks().0.get(..apps).ok_or_else(damaged)?;
    let block = |(app, offset, length)| Some((app, bytes.get(offset..)?.get(..length)?));
    index.iter().map(entry).map(block).collect::<Option<_>>().ok_or_else(damaged)
}

/// Reads one app's part, by a binary search of the index.
pub(super) fn read_slice(file: &File, id: SegmentId, app: AppHash) -> io::Result<Slice> {
    let mut head = [0; HEADER_BYTES];
    file.read_exact_at(&mut head, 0)?;
    let (observed_ms, apps) = header(&head)?;
    let (mut slice, mut range) = (Slice { start_ms: id.start_ms(), observed_ms, rows: Rows::new() }, 0..apps);
    while !range.is_empty() {
        let (middle, mut bytes) = (range.start.midpoint(range.end), [0; ENTRY_BYTES]);
        file.read_exact_at(&mut bytes, (HEADER_BYTES + middle * ENTRY_BYTES) as u64)?;
        let (found, offset, length) = entry(&bytes);
        match found.cmp(&app) {
            Ordering::Less => range.start = middle + 1,
            Ordering::Greater => range.end = middle,
            Ordering::Equal if length > SEGMENT_BYTES_MAX => return Err(damaged()),
            Ordering::Equal => {
                let mut block = vec![0; length];
                file.read_exact_at(&mut block, offset as u64)?;
                slice.rows = rows(&block)?.collect();
                break;
            }
        }
    }
    Ok(slice)
}

fn header(bytes: &[u8]) -> io::Result<(u32, usize)> {
    let mut rest = bytes.get(..HEADER_BYTES).and_then(|head| head.strip_prefix(MAGIC)).ok_or_else(damaged)?;
    Ok((rest.get_u32(), rest.get_u32() as usize))
}

fn entry(bytes: &[u8; ENTRY_BYTES]) -> (AppHash, usize, usize) {
    let mut bytes = &bytes[..];
    (AppHash(bytes.get_u64()), bytes.get_u32() as usize, bytes.get_u32() as usize)
}

fn rows(block: &[u8]) -> io::Result<impl Iterator<Item = ((String, String), Amounts)>> {
    let row = |HistoryRow { service, region, tally, cpu_ms, memory_bytes }| {
        ((service, region), Amounts { tally: tally.into(), cpu_ms, memory_bytes })
    };
    Ok(HistoryBlock::decode(block)?.rows.into_iter().map(row))
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the segment is damaged")
}
