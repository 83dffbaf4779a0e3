//! Tells a revision that hangs from one with long polls or slow reports: its predecessor has those too.

use super::{Counts, DOUBTFUL_ERROR_RATE, FAILURES_MIN, REQUESTS_MIN, ReleaseStep, is_clearly_higher};

/// The stalls of some paths, and the responses of all.
#[derive(Clone, Copy)]
struct Sample {
    stalls: u64,
    requests: u64,
}

/// The objection to the new revision by its stalls, in all or of one bucket of paths. `old` is of the same time, which
/// after a switch of all requests is too short to have any.
pub(super) fn judge(new: &Counts, old: &Counts, old_lifetime: &Counts) -> Option<ReleaseStep> {
    gravest([new, old, old_lifetime], |new, old| {
        format!(
            "{} of its requests have stalled, and {} responses have begun; the old one has {} such stalls in {} responses",
            new.stalls, new.requests, old.stalls, old.requests
        )
    })
}

/// The requests of all of an app's instances. Routes and filters apply to all of them, and so are compared with the time
/// before their deploy.
#[derive(Debug, Default)]
pub(crate) struct AppStalls {
    /// From the instances' start until the deploy.
    pub before: Counts,
    /// Since the first step: of the instances that a promotion replaces, and of all others.
    pub replaced: Counts,
    pub remaining: Counts,
}

impl AppStalls {
    /// The objection to the deploy's settings. Paths that stall only at the previous revision are left out: a promotion
    /// ends that, and an abort may not.
    pub(crate) fn judge(&self) -> Option<ReleaseStep> {
        let mut all = self.remaining.clone();
        all.requests += self.replaced.requests;
        for (stalls, of_replaced) in all.stalls.iter_mut().zip(&self.replaced.stalls) {
            *stalls += if *stalls >= FAILURES_MIN { *of_replaced } else { 0 };
        }
        gravest([&all, &Counts::default(), &self.before], |now, before| {
            format!(
                "with its deploy's routes and filters, {} of the app's requests have stalled, and {} responses have \
                 begun; before, there were {} such stalls in {} responses",
                now.stalls, now.requests, before.stalls, before.requests
            )
        })
    }
}

/// Describes a sample beside its baseline.
type Description = fn(Sample, Sample) -> String;

fn gravest(sides: [&Counts; 3], describe: Description) -> Option<ReleaseStep> {
    let of_bucket = |bucket: Option<usize>| {
        let sample = |Counts { stalls, requests, .. }: &Counts| Sample {
            stalls: bucket
                .map_or_else(|| stalls.iter().sum(), |bucket| stalls.get(bucket).copied().unwrap_or(0)),
            requests: *requests,
        };
        compare(sides.map(sample), describe)
    };
    let buckets = std::iter::once(None).chain((0..sides[0].stalls.len()).map(Some));
    buckets.filter_map(of_bucket).min_by_key(|step| !matches!(step, ReleaseStep::Abort(_)))
}

fn compare([new, old, old_lifetime]: [Sample; 3], describe: Description) -> Option<ReleaseStep> {
    let rate = |counts: Sample| counts.stalls as f64 / counts.requests.max(1) as f64;
    let baseline =
        if old.requests >= REQUESTS_MIN && rate(old) > rate(old_lifetime) { old } else { old_lifetime };
    // The mix of requests changes with the time of day.
    if new.stalls < FAILURES_MIN || rate(new) <= 2.0 * rate(baseline) + 0.005 {
        return None;
    }
    let finding = describe(new, baseline);
    let share = |counts: Sample| (counts.stalls, counts.requests + counts.stalls);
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
    fn long_polls_do_not_hide_the_hang_of_another_path() {
        let new = Counts { stalls: vec![30, 12], requests: 100, ..Counts::default() };
        let old = Counts { stalls: vec![150, 0], requests: 500, ..Counts::default() };
        assert!(matches!(judge(&new, &old, &old), Some(ReleaseStep::Abort(_))));
    }

    #[test]
    fn settings_are_blamed_for_new_stalls_that_a_promotion_would_keep() {
        let counts =
            |stalls: [u64; 2], requests| Counts { stalls: stalls.into(), requests, ..Counts::default() };
        for (case, replaced, remaining, expected) in [
            ("another service's usual long polls", [0, 0], [100, 0], "None"),
            ("a route to a service that hangs", [0, 0], [100, 30], "Some(Abort"),
            ("a rewrite that hangs in both revisions", [0, 95], [100, 5], "Some(Abort"),
            ("the repair of a hang", [0, 300], [100, 1], "None"),
        ] {
            let [before, replaced, remaining] =
                [counts([100, 0], 1_000), counts(replaced, 850), counts(remaining, 150)];
            let verdict = AppStalls { before, replaced, remaining }.judge();
            assert!(format!("{verdict:?}").starts_with(expected), "{case}: {verdict:?}");
        }
    }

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
            let [new, old, lifetime] = sides.map(|(stalls, requests)| Counts {
                stalls: vec![stalls],
                requests,
                ..Counts::default()
            });
            let verdict = judge(&new, &old, &lifetime);
            assert!(format!("{verdict:?}").starts_with(expected), "{sides:?}: {verdict:?}");
        }
    }
}
