//! The task that keeps the gate going, and reports what became of staged records at this node.

use crate::core::Core;
use crate::gate::STAGED;
use crate::members::Members;
use crate::quarantine::Quarantine;
use crate::scope::Scope;
use atoll_model::Kind;
use atoll_process::drain::Drain;
use atoll_wire::Message;
use atoll_wire::gossip::Trial;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum failures in a report, so that it fits into a record.
const FAILURES_MAX: usize = 100;
/// The longest and the shortest time between two reviews.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
const GATHER: Duration = Duration::from_millis(2);

pub(crate) async fn run(
    core: Arc<Core>,
    quarantine: Arc<Quarantine>,
    mut members: watch::Receiver<Arc<Members>>,
    drain: Drain,
) {
    let (started, mut report) = (Instant::now(), Trial::default());
    loop {
        let alive = Arc::clone(&members.borrow_and_update());
        turn(&core, &quarantine, started.elapsed(), &alive, &mut report);
        tokio::time::sleep(GATHER).await;
        tokio::select! {
            () = drain.forced() => return,
            () = core.review.notified() => {}
            Ok(()) = members.changed() => {}
            () = tokio::time::sleep(REVIEW_EVERY) => {}
        }
    }
}

pub(crate) fn turn(
    core: &Core,
    quarantine: &Quarantine,
    now: Duration,
    members: &Members,
    report: &mut Trial,
) {
    let reviewed = core.review(now, members);
    if !core.tries_changes.load(Ordering::Relaxed) {
        // A node without a report is not waited for.
        return core.withdraw(Kind::TRIAL, &Scope::Global, core.name.as_str());
    }
    let Some((tried, is_first)) = reviewed else { return };
    let mut failures = quarantine.failures(&STAGED);
    // Failures that don't fit must not pass for successes.
    let unlisted = failures.get(FAILURES_MAX).map(|first| (first.epoch, first.version.saturating_sub(1)));
    // Thousands of reports of success for each change would help nobody.
    if let Some(position) = unlisted.or_else(|| is_first.then_some(tried)) {
        (report.epoch, report.version) = position;
    }
    failures.truncate(FAILURES_MAX);
    (report.failures, report.more) = (failures, unlisted.is_some());
    core.publish(Kind::TRIAL, &Scope::Global, core.name.as_str(), report.encode_to_vec().into());
}
