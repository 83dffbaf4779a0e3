//! Decides how much content a peer may send on a stream (decision 55).

use std::cell::Cell;
use std::rc::Rc;

/// How much more than its reader takes a window allows that follows the reader. Without it the sender could not tell that
/// it has more.
pub const SLACK_BYTES: u32 = 2 * 1024;
/// The window of a stream whose client has no budget left.
const SHARED_BYTES_MIN: u32 = 8 * 1024;
/// What the first stream of a client borrows. The k-th borrows a k-th of it, so that 128 borrow less than 1.4 MiB.
const FIRST_SHARE_BYTES: u32 = 256 * 1024;
/// A reader that has taken less may only have filled the buffers of its socket.
const PROVEN_BYTES: u32 = 256 * 1024;

/// Bytes by which several windows may grow, all in all. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct WindowBudget(Rc<Ledger>);

#[derive(Debug, Default)]
struct Ledger {
    left: Cell<u32>,
    loans: Cell<u32>,
}

impl WindowBudget {
    /// Creates a budget of so many bytes.
    #[must_use]
    pub fn new(bytes: u32) -> Self {
        Self(Rc::new(Ledger { left: Cell::new(bytes), loans: Cell::new(0) }))
    }

    /// Bytes that no window has borrowed.
    #[must_use]
    pub fn left(&self) -> u32 {
        self.0.left.get()
    }

    pub(crate) fn set(&self, bytes: u32) {
        self.0.left.set(bytes);
    }
}

/// A window's part of a budget. Dropping it gives that back.
#[derive(Debug)]
struct Loan {
    budget: WindowBudget,
    bytes: u32,
}

impl Loan {
    fn new(budget: &WindowBudget) -> Self {
        budget.0.loans.update(|loans| loans + 1);
        Self { budget: budget.clone(), bytes: 0 }
    }

    /// Borrows as much of `wanted` as is left, and returns how much.
    fn extend(&mut self, wanted: u32) -> u32 {
        let more = wanted.min(self.budget.left());
        self.budget.set(self.budget.left() - more);
        self.bytes += more;
        more
    }

    /// Gives back `most` bytes at most, and returns how many.
    fn repay(&mut self, most: u32) -> u32 {
        let less = most.min(self.bytes);
        self.budget.set(self.budget.left() + less);
        self.bytes -= less;
        less
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.repay(self.bytes);
        self.budget.0.loans.update(|loans| loans - 1);
    }
}

/// What the reader of a body can pass on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    /// The credit that the reader's own peer has given it.
    pub bytes: u32,
    /// Whether other streams come first on the reader's connection. More content would then only wait.
    pub is_backlogged: bool,
}

impl Demand {
    /// The demand of a reader that says nothing.
    pub const UNLIMITED: Self = Self { bytes: u32::MAX, is_backlogged: false };
}

/// How a response's window is sized.
#[derive(Debug, Clone, Copy)]
pub enum WindowPolicy<'b> {
    /// It begins with so many bytes.
    Own(u32),
    /// It shares a budget with the other responses to the same client connection.
    Shared(&'b WindowBudget),
    /// It allows what the reader can pass on. That suits a short line, where more can be asked for at once.
    Following {
        /// The reader's first [`Demand::bytes`].
        demand: u32,
        /// The largest window.
        most: u32,
    },
}

/// The receiver's side of one stream's flow control. Content counts until the reader comes back for more, so the window
/// also bounds the piece that the reader holds.
#[derive(Debug)]
pub struct ReceiveWindow {
    /// The window in full.
    size: u32,
    /// The part of `size` that is not borrowed.
    own: u32,
    /// How much more content the peer may send.
    open: u32,
    /// The piece that the reader took last.
    held: u32,
    /// Content that has left, and that the peer may send again.
    owed: u32,
    /// Content that was read so far.
    read: u32,
    /// The largest size, if the window follows `demand`.
    following: Option<u32>,
    demand: Demand,
    /// Whether the reader had nothing to read at some time since the last credit.
    has_waited: bool,
    /// Borrowed from the client connection that the content is for.
    shared: Option<Loan>,
    /// Borrowed from the connection that the content arrives on.
    spare: Option<Loan>,
}

impl Default for ReceiveWindow {
    fn default() -> Self {
        Self::new(0)
    }
}

impl ReceiveWindow {
    /// Creates a window of the size that the peer knows from the connection's settings.
    #[must_use]
    pub const fn new(size: u32) -> Self {
        Self {
            size,
            own: size,
            open: size,
            held: 0,
            owed: 0,
            read: 0,
            following: None,
            demand: Demand::UNLIMITED,
            has_waited: false,
            shared: None,
            spare: None,
        }
    }

    /// Sizes a new window. Returns the credit that the peer gets for that.
    pub fn apply(&mut self, policy: WindowPolicy<'_>) -> u32 {
        let own = match policy {
            WindowPolicy::Own(bytes) => bytes,
            WindowPolicy::Shared(budget) => {
                self.shared.insert(Loan::new(budget)).extend(FIRST_SHARE_BYTES / budget.0.loans.get());
                SHARED_BYTES_MIN
            }
            WindowPolicy::Following { demand, most } => {
                self.following = Some(most);
                demand.saturating_add(SLACK_BYTES).min(most)
            }
        };
        self.own = self.own.max(own);
        self.resize(self.own + self.shared.as_ref().map_or(0, |loan| loan.bytes))
    }

    /// Notes content that has arrived. Returns false if the peer was not allowed to send it.
    pub fn receive(&mut self, bytes: u32) -> bool {
        self.open.checked_sub(bytes).map(|open| self.open = open).is_some()
    }

    /// Notes content that the reader has taken.
    pub const fn take(&mut self, bytes: u32) {
        self.held += bytes;
        self.read = self.read.saturating_add(bytes);
    }

    /// Notes content that nobody reads, such as padding. Returns the credit that is due, if any.
    pub fn discard(&mut self, bytes: u32) -> u32 {
        self.owed += bytes;
        if self.owed >= self.size / 2 { self.resize(self.size) } else { 0 }
    }

    /// Notes that the reader waits for content.
    pub const fn note_wait(&mut self) {
        self.has_waited = true;
    }

    /// Notes what the reader can pass on.
    pub const fn set_demand(&mut self, demand: Demand) {
        self.demand = demand;
    }

    /// Whether content that nobody has read yet may leave the window's count: it is within what nobody else can borrow.
    #[must_use]
    pub const fn is_within_own(&self) -> bool {
        self.size - self.open - self.owed <= self.own
    }

    /// Notes that the reader is back for more. Returns the credit that is due, if any.
    #[inline]
    pub fn resume(&mut self) -> u32 {
        self.owed += std::mem::take(&mut self.held);
        let wanted = self.wanted();
        if self.size - self.owed > wanted / 2 {
            return 0;
        }
        let less = if std::mem::take(&mut self.has_waited) { 0 } else { self.narrow() };
        self.resize(wanted - less)
    }

    /// Like [`Self::resume`], where the peer does not say when it waits for credit. The window grows fourfold from
    /// `spare` whenever the reader has kept up.
    pub fn resume_growing(&mut self, spare: &WindowBudget) -> u32 {
        let has_kept_up = self.has_waited && !self.demand.is_backlogged;
        match self.resume() {
            credit @ 1.. if has_kept_up => {
                let wanted = self.size.saturating_mul(3).min(spare.left() / 2);
                let more = self.spare.get_or_insert_with(|| Loan::new(spare)).extend(wanted);
                credit + self.resize(self.size + more)
            }
            credit => credit,
        }
    }

    /// Widens the window, and returns all credit that there is: the peer waits for the reader, which waits for the peer.
    pub fn widen(&mut self, spare: &WindowBudget) -> u32 {
        if self.demand.is_backlogged || self.following.is_some() {
            return self.resize(self.wanted());
        }
        let leap = self.size.saturating_mul(7);
        let shared = self.shared.as_mut().map_or(0, |loan| loan.extend(leap.min(loan.budget.left() / 2)));
        let wanted = self.growth_on_long_line(spare.left()).saturating_sub(shared);
        let more = self.spare.get_or_insert_with(|| Loan::new(spare)).extend(wanted);
        self.resize(self.size + shared + more)
    }

    /// On a high-latency link a window grows eightfold, and at once. BBR leaves startup when the rate has not grown for
    /// three round trips, and on a lossy link it then needs seconds to find the real one. Such a leap leaves half of `spare`
    /// to other streams. Otherwise the window doubles, but not for readers that have only begun: many of them stall soon.
    fn growth_on_long_line(&self, spare: u32) -> u32 {
        if self.shared.is_some() && self.read < PROVEN_BYTES {
            return self.size.min(self.read.saturating_sub(self.spare.as_ref().map_or(0, |loan| loan.bytes)));
        }
        let leap = self.size.saturating_mul(7);
        match self.read / self.own.max(1) {
            1.. if leap <= spare / 2 => leap,
            2.. => self.size,
            _ => 0,
        }
    }

    fn wanted(&self) -> u32 {
        self.following.map_or(self.size, |most| self.demand.bytes.saturating_add(SLACK_BYTES).min(most))
    }

    /// Gives back what only waits in memory, for a reader that has not had to wait since the last credit. Returns how much.
    fn narrow(&mut self) -> u32 {
        let unread = self.size - self.open - self.owed;
        let excess = unread.saturating_sub(self.own).min(self.owed);
        let spare = self.spare.as_mut().map_or(0, |loan| loan.repay(excess));
        // A wide window saves frames, so it stays while a new stream would get its share.
        let shared = self.shared.as_mut().filter(|loan| loan.budget.left() < FIRST_SHARE_BYTES);
        spare + shared.map_or(0, |loan| loan.repay(excess - spare))
    }

    /// Sets the size as far as credit that was given allows, and returns the credit that fills the window up.
    fn resize(&mut self, size: u32) -> u32 {
        let credit = size.saturating_sub(self.size - self.owed);
        self.size = self.size - std::mem::take(&mut self.owed) + credit;
        self.open += credit;
        credit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BUDGET: u32 = 1536 * 1024;
    const SPARE: u32 = 16 << 20;

    fn window(policy: WindowPolicy<'_>) -> ReceiveWindow {
        let mut window = ReceiveWindow::new(SLACK_BYTES);
        window.apply(policy);
        window
    }

    /// The peer uses all of its credit and says so, and the reader takes it all. Returns the next window.
    fn round_trip(window: &mut ReceiveWindow, spare: &WindowBudget) -> u32 {
        let sent = window.open;
        assert!(window.receive(sent));
        window.take(sent);
        window.resume();
        window.note_wait();
        window.widen(spare);
        window.open
    }

    #[test]
    fn the_first_streams_of_a_client_get_the_most_and_all_fit_into_its_budget() {
        let budget = WindowBudget::new(BUDGET);
        let windows: Vec<_> = (0..128).map(|_| window(WindowPolicy::Shared(&budget))).collect();
        assert_eq!([0, 1, 7, 127].map(|k| windows[k].open / 1024), [264, 136, 40, 10]);
        assert!(budget.left() > 0);
        drop(windows);
        assert_eq!(budget.left(), BUDGET);
    }

    #[test]
    fn a_stream_grows_on_a_long_line_although_others_hold_the_whole_budget() {
        let (spent, spare) = (WindowBudget::new(0), WindowBudget::new(SPARE));
        let mut window = window(WindowPolicy::Shared(&spent));
        let sizes = [(); 7].map(|()| round_trip(&mut window, &spare) / 1024);
        assert_eq!(sizes, [16, 32, 64, 128, 256, 2048, 4096]);
    }

    #[test]
    fn a_window_does_not_grow_while_the_client_is_the_bottleneck() {
        let (budget, spare) = (WindowBudget::new(BUDGET), WindowBudget::new(SPARE));
        let mut window = window(WindowPolicy::Shared(&budget));
        window.set_demand(Demand { is_backlogged: true, ..Demand::UNLIMITED });
        let first = window.open;
        assert_eq!([(); 3].map(|()| round_trip(&mut window, &spare)), [first; 3]);
    }

    #[test]
    fn a_following_window_allows_what_its_reader_can_pass_on() {
        let spare = WindowBudget::new(SPARE);
        let mut window = window(WindowPolicy::Following { demand: 10_000, most: 100_000 });
        assert_eq!(window.open, 10_000 + SLACK_BYTES);
        for (bytes, expected) in
            [(0, SLACK_BYTES), (50_000, 50_000 + SLACK_BYTES), (1 << 30, 100_000), (0, SLACK_BYTES)]
        {
            window.set_demand(Demand { bytes, is_backlogged: false });
            assert_eq!(round_trip(&mut window, &spare), expected);
        }
    }

    proptest! {
        /// Whatever peer and reader do: the peer's credit and what is kept stay within what was borrowed, a reader that has
        /// taken everything leaves the peer credit, and all loans come back.
        #[test]
        fn windows_are_bounded_and_never_stay_shut(
            kind in 0..4_u8,
            steps in proptest::collection::vec((0..5_u8, 0..400_000_u32), 1..200),
        ) {
            let (budget, spare) = (WindowBudget::new(BUDGET), WindowBudget::new(SPARE));
            let mut window = ReceiveWindow::new(SLACK_BYTES);
            let mut credit = SLACK_BYTES + window.apply(match kind {
                0 => WindowPolicy::Shared(&budget),
                1 => WindowPolicy::Following { demand: 0, most: 65_536 },
                _ => WindowPolicy::Own(65_536),
            });
            let resume = |window: &mut ReceiveWindow| if kind == 3 { window.resume_growing(&spare) } else { window.resume() };
            let (mut unread, mut held) = (0, 0);
            for (step, bytes) in steps {
                match step {
                    0 | 1 => {
                        let sent = bytes.min(credit);
                        prop_assert!(window.receive(sent));
                        (credit, unread) = (credit - sent, unread + sent);
                    }
                    2 => window.set_demand(Demand { bytes: bytes / 4, is_backlogged: bytes % 3 == 0 }),
                    _ => {
                        credit += resume(&mut window);
                        held = unread.min(bytes.max(1));
                        window.take(held);
                        unread -= held;
                        if held == 0 {
                            prop_assert!(credit > 0);
                            window.note_wait();
                            credit += if step == 4 && kind != 3 { window.widen(&spare) } else { 0 };
                        }
                    }
                }
                let borrowed = BUDGET - budget.left() + SPARE - spare.left();
                let own = if kind == 0 { SHARED_BYTES_MIN } else { 65_536 };
                prop_assert!(credit + unread + held <= own + borrowed);
            }
            prop_assert!(!window.receive(credit + 1));
            drop(window);
            prop_assert_eq!((budget.left(), spare.left()), (BUDGET, SPARE));
        }
    }
}
