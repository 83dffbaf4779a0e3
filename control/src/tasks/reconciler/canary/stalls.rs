//! Tells a revision that hangs from one with long polls or slow reports: its predecessor has those too.

use super::{Counts, DOUBTFUL_ERROR_RATE, FAILURES_MIN, REQUESTS_MIN, ReleaseStep, is_clearly_higher};

/// The objection to the new revision by its stalls. `old` is of the same time, which after a switch of all requests is
/// too short to have any.
pub(super) fn judge(new: &Counts, old: &Counts, old_lifetime: &Counts) -> Option<ReleaseStep> {
    let rate = |counts: &Counts| counts.stalls as f64 / counts.requests.max(1) as f64;
    let baseline =
        if old.requests >= REQUESTS_MIN && rate(old) > rate(old_lifetime) { old } else { old_lifetime };
    // The mix of requests changes with the time of day.
    if new.stalls < FAILURES_MIN || rate(new) <= 2.0 * rate(baseline) + 0.005 {
        return None;
    }
    let finding = format!(
        "{} of its requests have stalled, and {} responses have begun; the old one has {} stalls in {} responses",
        new.stalls, new.requests, baseline.stalls, baseline.requests
    );
    let share = |counts: &Counts| (counts.stalls, counts.requests + counts.stalls);
    if baseline.requests > 0 && is_clearly_higher(share(new), share(baseline)) {
        return Some(ReleaseStep::Abort(finding));
    }
    let doubt = ReleaseStep::Wait(format!("{finding}. Run `atoll release promote` or `abort`"));
    (rate(new) >= DOUBTFUL_ERROR_RATE).then_some(doubt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hangs_count_against_a_revision_and_long_polls_do_not() {
        for (sides, expected) in [
            ([(20, 0), (0, 0), (0, 100)], "Some(Abort"),
            ([(20, 100), (0, 100), (0, 1_000)], "Some(Abort"),
            ([(60, 100), (19, 100), (190, 1_000)], "Some(Abort"),
            ([(20, 100), (0, 10), (190, 1_000)], "None"),
            ([(20, 100), (19, 100), (19, 9_000)], "None"),
            ([(20, 100), (0, 100), (0, 0)], "Some(Wait"),
        ] {
            let [new, old, lifetime] =
                sides.map(|(stalls, requests)| Counts { stalls, requests, ..Counts::default() });
            let verdict = judge(&new, &old, &lifetime);
            assert!(format!("{verdict:?}").starts_with(expected), "{sides:?}: {verdict:?}");
        }
    }
}
