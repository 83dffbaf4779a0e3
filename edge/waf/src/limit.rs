//! The bounds of an inspection.

use std::cell::Cell;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

pub(crate) const BODY_BYTES_MAX: usize = 1 << 20;
pub(crate) const HEAD_BYTES_MAX: usize = 256 << 10;
/// Of header fields, and of cookies.
pub(crate) const FIELDS_MAX: usize = 512;
/// Of a query, and of a form.
pub(crate) const ARGUMENTS_MAX: usize = 4096;
pub(crate) const VALUES_MAX: usize = 100_000;
pub(crate) const DEPTH_MAX: usize = 128;
/// Of what is taken from a request, and of what rules keep. Each value in JSON repeats the keys above it.
pub(crate) const STORED_BYTES_MAX: usize = 8 << 20;
/// Of transformed values and scans that are kept for later rules. Beyond it, each rule does its own work.
const MEMO_BYTES_MAX: usize = 2 << 20;
const UNCHECKED_WORK_MAX: usize = 512;
/// The largest step that a brief inspection takes although it can't be stopped, in bytes read.
const BRIEF_STEP_MAX: usize = 16 << 10;

/// Why a request could not be inspected in full. Each has the id of a rule, by which it can be excepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u32)]
pub enum Limit {
    Arguments = 800_001,
    Fields,
    Depth,
    Size,
    Malformed,
    Compressed,
    /// 250 ms of the processor, and 2 ms for each KiB of the body.
    Time,
    Fault,
}

impl Limit {
    pub const fn rule(self) -> u32 {
        self as u32
    }
}

/// The CPU time of one inspection. By the wall's clock, a busy machine would block ordinary requests.
pub(crate) struct Budget {
    allowed: Duration,
    started: Instant,
    /// `None` for a brief inspection. That goes by the wall's clock, as running out of time blocks no request.
    thread_time_before: Option<Duration>,
    work_unchecked: Cell<usize>,
    is_spent: Cell<bool>,
    memo_bytes_left: Cell<usize>,
}

impl Budget {
    pub(crate) fn new(body_bytes: usize) -> Self {
        let allowed = Duration::from_millis(250 + 2 * (body_bytes.min(BODY_BYTES_MAX) as u64 >> 10));
        let allowed = if cfg!(debug_assertions) { allowed * 4 } else { allowed };
        Self { thread_time_before: Some(thread_time()), ..Self::brief(allowed) }
    }

    pub(crate) fn brief(allowed: Duration) -> Self {
        Self {
            allowed,
            started: Instant::now(),
            thread_time_before: None,
            work_unchecked: Cell::new(0),
            is_spent: Cell::new(false),
            memo_bytes_left: Cell::new(MEMO_BYTES_MAX),
        }
    }

    /// Whether any work was refused.
    pub(crate) fn is_spent(&self) -> bool {
        self.is_spent.get()
    }

    /// Whether so many more bytes may be memoized.
    pub(crate) fn reserve_memo(&self, bytes: usize) -> bool {
        self.memo_bytes_left.get().checked_sub(bytes).map(|left| self.memo_bytes_left.set(left)).is_some()
    }

    /// Comes before work that can't be stopped. Only a brief inspection refuses it.
    pub(crate) fn allow_step(&self, bytes: usize) -> Result<(), Limit> {
        if bytes > BRIEF_STEP_MAX && self.thread_time_before.is_none() { self.refuse() } else { Ok(()) }
    }

    /// Takes note of work on so many bytes, and looks at the clock now and then.
    #[inline]
    pub(crate) fn spend(&self, bytes: usize) -> Result<(), Limit> {
        let work = self.work_unchecked.get() + bytes + 1;
        if work < UNCHECKED_WORK_MAX {
            self.work_unchecked.set(work);
            return Ok(());
        }
        self.check_clock()
    }

    #[cold]
    fn check_clock(&self) -> Result<(), Limit> {
        self.work_unchecked.set(0);
        // The thread's clock takes a system call, and can't be ahead of the other.
        let is_spent = self.started.elapsed() > self.allowed
            && self
                .thread_time_before
                .is_none_or(|before| thread_time().saturating_sub(before) > self.allowed);
        if is_spent { self.refuse() } else { Ok(()) }
    }

    fn refuse(&self) -> Result<(), Limit> {
        self.is_spent.set(true);
        // Not every caller can pass the error on, so the next one checks again.
        self.work_unchecked.set(UNCHECKED_WORK_MAX);
        Err(Limit::Time)
    }
}

fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
