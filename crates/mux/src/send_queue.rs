//! Lets streams take turns at sending content.

use std::collections::VecDeque;
use std::rc::{Rc, Weak};

/// Streams that wait for room on their connection, in order.
#[derive(Debug)]
pub struct SendQueue<S> {
    /// Each with the bytes that it has to send.
    waiting: VecDeque<(Weak<S>, usize)>,
    /// Length at which streams that are gone are removed.
    sweep_at: usize,
}

/// Shorter queues are not worth a sweep.
const SWEEP_MIN: usize = 64;

impl<S> Default for SendQueue<S> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), sweep_at: SWEEP_MIN }
    }
}

impl<S> SendQueue<S> {
    /// Whether no stream waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a stream that has `wanted` bytes to send. One that `had_turn` and found no room stays the first.
    pub fn wait(&mut self, stream: &Rc<S>, wanted: usize, had_turn: bool) {
        // A peer that takes no content can reset streams and open new ones for ever.
        if self.waiting.len() >= self.sweep_at {
            self.waiting.retain(|(stream, _)| stream.strong_count() > 0);
            self.sweep_at = SWEEP_MIN.max(2 * self.waiting.len());
        }
        let entry = (Rc::downgrade(stream), wanted);
        if had_turn { self.waiting.push_front(entry) } else { self.waiting.push_back(entry) }
    }

    /// Gives turns to as many streams as have `room`. The last one may want more than is left.
    pub fn admit(&mut self, mut room: usize, mut admit: impl FnMut(&S)) {
        while room > 0
            && let Some((stream, wanted)) = self.waiting.pop_front()
        {
            if let Some(stream) = stream.upgrade() {
                admit(&stream);
                room = room.saturating_sub(wanted);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_short_messages_or_few_long_ones_get_a_turn() {
        for (wanted, expected) in [(1_000, 64), (16_000, 4), (1_000_000, 1)] {
            let (mut queue, streams) = (SendQueue::default(), (0..100).map(Rc::new).collect::<Vec<_>>());
            streams.iter().for_each(|stream| queue.wait(stream, wanted, false));
            let mut admitted = Vec::new();
            queue.admit(64_000, |stream| admitted.push(*stream));
            assert_eq!(admitted, (0..expected).collect::<Vec<_>>());
        }
    }

    #[test]
    fn streams_that_are_gone_do_not_pile_up() {
        let mut queue = SendQueue::default();
        (0..10_000).for_each(|stream| queue.wait(&Rc::new(stream), 1, false));
        assert!(queue.waiting.len() <= SWEEP_MIN);
    }
}
