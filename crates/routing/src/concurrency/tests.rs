//! The limit in front of simulated apps, in virtual time.

#![allow(clippy::cast_precision_loss, reason = "the numbers are small")]

use super::*;
use crate::mix::{share_of, spread};

const STEP: Duration = Duration::from_millis(1);
const SEEDS: std::ops::Range<u64> = 0..5;

/// The work of a request in ms, by a random share and the time in seconds.
type Work = fn(f64, u64) -> f64;

#[derive(Clone, Copy)]
struct App {
    name: &'static str,
    workers: usize,
    /// Whether all requests share the workers, as threads share processors. Otherwise, they wait in order.
    is_shared: bool,
    work: Work,
    /// Requests a second, by the time in seconds.
    rate: fn(u64) -> f64,
    /// Long polls a second. Each takes 20 s, and no worker.
    polls: f64,
}

const ONE_WORKER: App =
    App { name: "one worker", workers: 1, is_shared: false, work: |_, _| 25.0, rate: |_| 120.0, polls: 0.0 };
const FOUR_WORKERS: App = App { name: "four workers", workers: 4, work: |_, _| 100.0, ..ONE_WORKER };
const MIXED: App =
    App { name: "mixed", work: |share, _| if share < 0.8 { 20.0 } else { 420.0 }, ..FOUR_WORKERS };

/// Each of these serves 40 requests a second.
const APPS: [App; 8] = [
    ONE_WORKER,
    FOUR_WORKERS,
    MIXED,
    App { name: "exponential", work: |share, _| -(1.0 - share).ln() * 100.0, ..FOUR_WORKERS },
    App { name: "mixed, one worker", work: |share, _| if share < 0.9 { 5.0 } else { 205.0 }, ..ONE_WORKER },
    App {
        name: "mixed, threads",
        is_shared: true,
        work: |share, _| if share < 0.9 { 5.0 } else { 205.0 },
        ..ONE_WORKER
    },
    App { name: "threads", is_shared: true, ..ONE_WORKER },
    App { name: "long polls", polls: 1.0, ..FOUR_WORKERS },
];

struct Request {
    arrived: Duration,
    /// Work that is left, ms.
    left: f64,
    is_poll: bool,
    deadline: Duration,
}

/// What became of the requests that arrived after the warm-up, without long polls.
#[derive(Debug, Default)]
struct Outcome {
    served: Vec<Duration>,
    shed: Vec<Duration>,
    /// The share of the time in which workers were busy.
    utilization: f64,
}

fn percentile(times: &[Duration], percent: usize) -> Duration {
    let mut times = times.to_vec();
    times.sort_unstable();
    times.get(times.len() * percent / 100).copied().unwrap_or_default()
}

fn run(app: App, seconds: std::ops::Range<u64>, seed: u64) -> Outcome {
    let mut draws = (1..).map(|n| share_of(spread(spread(seed + 1).wrapping_add(n))));
    let mut random = move || draws.next().unwrap_or_default();
    let (mut limiter, mut outcome) = (AdaptiveLimiter::default(), Outcome::default());
    let (mut running, mut now, mut next_arrival) = (Vec::new(), Duration::ZERO, 0.0);
    let counts = |request: &Request| !request.is_poll && request.arrived.as_secs() >= seconds.start;
    while now.as_secs() < seconds.end {
        while let Some(late) = limiter.waiting.front().filter(|oldest: &&Request| oldest.deadline < now) {
            outcome.shed.extend(counts(late).then(|| now - late.arrived));
            limiter.waiting.pop_front();
            limiter.timed_out();
        }
        running.extend(std::iter::from_fn(|| limiter.admit_next(now, |_| false)));
        while next_arrival <= now.as_secs_f64() {
            let rate = (app.rate)(now.as_secs()) + app.polls;
            next_arrival -= (1.0 - random()).ln() / rate;
            let is_poll = random() < app.polls / rate;
            let left = if is_poll { 20_000.0 } else { (app.work)(random(), now.as_secs()) };
            let request = Request { arrived: now, left, is_poll, deadline: now + limiter.wait_max() };
            match limiter.try_admit(now) {
                Some(ticket) => running.push((request, ticket)),
                None => outcome
                    .shed
                    .extend(limiter.enqueue(request).filter(counts).map(|shed| now - shed.arrived)),
            }
        }
        now += STEP;
        let working = running.iter().filter(|(request, _)| !request.is_poll).count();
        let busy = working.min(app.workers) as f64;
        if seconds.contains(&now.as_secs()) {
            outcome.utilization += busy / app.workers as f64 / ((seconds.end - seconds.start) * 1000) as f64;
        }
        let mut free = app.workers;
        running.retain_mut(|(request, ticket)| {
            request.left -= match (request.is_poll, app.is_shared) {
                (true, _) => 1.0,
                (false, true) => busy / working as f64,
                (false, false) => f64::from(free > 0),
            };
            free = free.saturating_sub(usize::from(!request.is_poll));
            if request.left <= 0.0 {
                limiter.complete(now, *ticket, Completion::Answered);
                outcome.served.extend(counts(request).then(|| now - request.arrived));
            }
            request.left > 0.0
        });
    }
    outcome
}

/// In most runs, more than 90 % of the capacity is used, the p99 stays below five times the unloaded one, and the excess
/// is shed within that time. No run is far from that.
fn expect_protected(app: App, seconds: std::ops::Range<u64>) {
    let unloaded = (app.work)(0.99, seconds.start) / 1000.0;
    let figures = |seed| {
        let Outcome { served, shed, utilization } = run(app, seconds.clone(), seed);
        let times = |time: Duration| time.as_secs_f64() / unloaded;
        (utilization, times(percentile(&served, 99)), times(percentile(&shed, 50)))
    };
    let runs: Vec<(f64, f64, f64)> = SEEDS.map(figures).collect();
    let good = runs.iter().filter(|(utilization, p99, shed)| *utilization > 0.9 && p99.max(*shed) < 5.0);
    assert!(good.count() * 2 > runs.len(), "{}: {runs:.2?}", app.name);
    assert!(
        runs.iter().all(|(utilization, p99, _)| *utilization > 0.8 && *p99 < 10.0),
        "{}: {runs:.2?}",
        app.name
    );
}

#[test]
fn an_overload_from_the_first_request_on_is_shed() {
    APPS.into_iter().for_each(|app| expect_protected(app, 0..60));
}

#[test]
fn a_sudden_overload_is_shed() {
    let rate = |second| if second < 30 { 15.0 } else { 120.0 };
    APPS.into_iter().for_each(|app| expect_protected(App { rate, ..app }, 30..60));
}

#[test]
fn the_limit_does_not_creep_up_in_a_long_overload() {
    [ONE_WORKER, MIXED].into_iter().for_each(|app| expect_protected(app, 240..300));
}

#[test]
fn the_limit_follows_an_app_that_becomes_slower_or_faster() {
    let slower: Work = |_, second| if second < 20 { 25.0 } else { 100.0 };
    let faster: Work = |_, second| if second < 20 { 400.0 } else { 100.0 };
    for work in [slower, faster] {
        expect_protected(App { work, workers: 16, rate: |_| 500.0, ..FOUR_WORKERS }, 45..70);
    }
}

#[test]
fn an_overloaded_app_whose_work_grows_tenfold_is_protected_again() {
    expect_protected(App { work: |_, second| if second < 20 { 5.0 } else { 50.0 }, ..ONE_WORKER }, 90..120);
}

#[test]
fn an_app_with_room_keeps_99_percent_of_its_requests() {
    let waits = App { name: "waits for a database", workers: 10_000, rate: |_| 300.0, ..MIXED };
    let slow = App { name: "takes ten seconds", work: |_, _| 10_000.0, rate: |_| 5.0, ..waits };
    let bursts =
        App { name: "bursts", rate: |second| if second % 10 == 9 { 60.0 } else { 10.0 }, ..FOUR_WORKERS };
    let half_loaded = APPS.map(|app| App { rate: |_| 20.0, ..app });
    for app in [waits, slow, bursts].into_iter().chain(half_loaded) {
        for seed in SEEDS {
            let Outcome { served, shed, .. } = run(app, 5..60, seed);
            assert!(
                shed.len() * 100 <= served.len(),
                "{}, seed {seed}: {} of {}",
                app.name,
                shed.len(),
                served.len()
            );
        }
    }
}

#[test]
fn an_idle_app_whose_requests_begin_to_wait_for_another_server_keeps_them() {
    let half: Work = |share, second| if second >= 10 && share < 0.5 { 500.0 } else { 4.0 + share * 6.0 };
    let all: Work = |share, second| if second >= 10 { 500.0 } else { 4.0 + share * 6.0 };
    let both: Work = |share, second| if second >= 20 || (second >= 10 && share < 0.5) { 500.0 } else { 5.0 };
    let shed_percent = [half, all, both].map(|work| {
        let app =
            App { workers: 10_000, work, rate: |second| if second < 10 { 10.0 } else { 30.0 }, ..MIXED };
        let outcomes = SEEDS.map(|seed| run(app, 10..50, seed));
        outcomes.map(|Outcome { served, shed, .. }| shed.len() * 100 / (shed.len() + served.len())).max()
    });
    assert!(shed_percent.iter().all(|percent| *percent < Some(5)), "{shed_percent:?}");
}

#[test]
fn the_newest_request_is_next_and_an_overload_sheds_the_oldest() {
    let mut limiter = AdaptiveLimiter::default();
    let first = limiter.try_admit(STEP).expect("there is room for one");
    assert!(limiter.try_admit(STEP).is_none());
    assert_eq!((0..10).map(|request| limiter.enqueue(request).count()).sum::<usize>(), 0, "a burst waits");
    limiter.complete(STEP * 2, first, Completion::Answered);
    assert_eq!(limiter.admit_next(STEP * 2, |request| *request == 9).map(|(request, _)| request), Some(8));
    limiter.timed_out();
    assert_eq!(limiter.enqueue(10).collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5]);
}
