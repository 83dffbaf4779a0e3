//! Shares a worker between new connections and established ones. When hundreds of clients connect at once, none of their
//! steps takes long, but a request that waits for a step of each one takes as long as all of their handshakes. And when
//! established connections keep the worker busy, one step in each round of its scheduler would starve the new ones.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Steps of a new connection that wait for their turn. They suffice for its handshake and its first request.
const STEPS: u32 = 12;
/// New connections get a third of the time that all else has taken in the last round: a quarter of a busy worker.
const OTHER_WORK_PER_SHARE: u32 = 3;
/// Most steps of one round. It limits the harm of a wrong estimate.
const STEPS_PER_ROUND_MAX: u32 = 256;

/// Makes the new connections of a worker take turns: some of their steps, then whatever else is ready. Clones share the
/// turns.
#[derive(Debug, Clone, Default)]
pub struct HandshakeThrottle(Rc<RefCell<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    /// Connections that have had a step. They come first: their work is lost if their handshake's time runs out.
    begun: VecDeque<oneshot::Sender<()>>,
    fresh: VecDeque<oneshot::Sender<()>>,
    /// Whether a task gives out turns.
    is_served: bool,
    share: StepBudget,
}

/// Decides how many steps a round has.
#[derive(Debug, Default)]
struct StepBudget {
    /// Moving average of the time of a step.
    step: Duration,
    /// Time of this round's steps.
    spent: Duration,
    /// Time that all else has taken in the last round.
    other_work: Duration,
}

impl StepBudget {
    fn steps(&self) -> u32 {
        let steps = (self.other_work / OTHER_WORK_PER_SHARE).as_nanos().checked_div(self.step.as_nanos());
        steps.unwrap_or(1).clamp(1, STEPS_PER_ROUND_MAX.into()) as u32
    }

    fn note_step(&mut self, took: Duration) {
        self.step = if self.step.is_zero() { took } else { (self.step * 15 + took) / 16 };
        self.spent += took;
    }

    fn end_round(&mut self, took: Duration) {
        self.other_work = took.saturating_sub(std::mem::take(&mut self.spent));
    }
}

impl HandshakeThrottle {
    /// Serves a connection from its start to its end.
    pub async fn serve<F: Future>(&self, mut connection: Pin<&mut F>) -> F::Output {
        for number in 0..STEPS {
            let _stopping = self.turn(number > 0).await;
            let began = Instant::now();
            let step = poll_fn(|context| Poll::Ready(connection.as_mut().poll(context))).await;
            self.0.borrow_mut().share.note_step(began.elapsed());
            if let Poll::Ready(output) = step {
                return output;
            }
            woken().await;
        }
        connection.await
    }

    fn turn(&self, has_begun: bool) -> oneshot::Receiver<()> {
        let (give, turn) = oneshot::channel();
        let mut queue = self.0.borrow_mut();
        if has_begun { &mut queue.begun } else { &mut queue.fresh }.push_back(give);
        if !std::mem::replace(&mut queue.is_served, true) {
            // The first of a burst has its turn at once.
            queue.share.other_work = Duration::ZERO;
            queue.give_turns();
            tokio::task::spawn_local(self.clone().run_rounds());
        }
        turn
    }

    async fn run_rounds(self) {
        loop {
            let began = Instant::now();
            // Returns when the worker has looked for new events, and has run the tasks that were ready.
            tokio::task::yield_now().await;
            let mut queue = self.0.borrow_mut();
            queue.share.end_round(began.elapsed());
            queue.is_served = queue.give_turns();
            if !queue.is_served {
                return;
            }
        }
    }
}

impl Queue {
    /// Returns whether any connection was waiting.
    fn give_turns(&mut self) -> bool {
        let next = std::iter::from_fn(|| self.begun.pop_front().or_else(|| self.fresh.pop_front()));
        next.filter_map(|give| give.send(()).ok()).take(self.share.steps() as usize).count() > 0
    }
}

/// Resolves when this task is woken for whatever reason.
async fn woken() {
    let mut was_polled = false;
    poll_fn(|_| if std::mem::replace(&mut was_polled, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::pin::pin;
    use tokio::task::{LocalSet, yield_now};

    #[test]
    fn new_connections_get_a_quarter_of_a_busy_worker_and_one_step_at_a_time_of_a_quiet_one() {
        let (mut share, step) = (StepBudget::default(), Duration::from_micros(200));
        for (other_work_us, expected) in [(0, 1), (30_000, 50), (30_000, 50), (500, 1), (60_000_000, 256)] {
            let steps = share.steps();
            (0..steps).for_each(|_| share.note_step(step));
            share.end_round(step * steps + Duration::from_micros(other_work_us));
            assert_eq!(share.steps(), expected);
        }
    }

    #[test]
    fn handshakes_that_have_begun_come_first() {
        let mut queue = Queue::default();
        let [(fresh, mut later), (begun, mut first)] = [(); 2].map(|()| oneshot::channel());
        let gone = oneshot::channel().0;
        queue.fresh.push_back(fresh);
        queue.begun.extend([gone, begun]);
        assert!(queue.give_turns() && first.try_recv().is_ok() && later.try_recv().is_err());
        assert!(queue.give_turns() && later.try_recv().is_ok() && !queue.give_turns());
    }

    #[tokio::test]
    async fn others_run_between_the_steps_of_new_connections() {
        let steps = Rc::new(RefCell::new(Vec::new()));
        let work = LocalSet::new();
        let newcomers = HandshakeThrottle::default();
        // Beside such steps, whatever else this test does is nothing.
        newcomers.0.borrow_mut().share.step = Duration::from_secs(3600);
        for name in ["new", "new"] {
            let (steps, newcomers) = (Rc::clone(&steps), newcomers.clone());
            work.spawn_local(async move {
                let connection = pin!(async {
                    for _ in 0..5 {
                        steps.borrow_mut().push(name);
                        yield_now().await;
                    }
                });
                newcomers.serve(connection).await;
            });
        }
        let noted = Rc::clone(&steps);
        work.spawn_local(async move {
            while noted.borrow().iter().filter(|step| **step == "new").count() < 10 {
                noted.borrow_mut().push("old");
                yield_now().await;
            }
        });
        work.await;
        let steps = steps.take();
        assert!(!steps.windows(2).any(|pair| pair == ["new", "new"]), "{steps:?}");
    }

    #[tokio::test]
    async fn a_panic_ends_the_turn_and_long_connections_leave_the_queue() {
        let work = LocalSet::new();
        let newcomers = HandshakeThrottle::default();
        let served = newcomers.clone();
        let panicked =
            work.spawn_local(async move { served.serve(pin!(async { panic!("at its first step") })).await });
        let served = newcomers.clone();
        let long = work.spawn_local(async move {
            let connection = pin!(async {
                for _ in 0..10 * STEPS {
                    yield_now().await;
                }
                "served"
            });
            served.serve(connection).await
        });
        work.await;
        assert!(panicked.await.unwrap_err().is_panic());
        assert_eq!(long.await.unwrap(), "served");
    }
}
