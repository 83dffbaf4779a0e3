//! Decides how a release goes on: the new revision is judged beside the old one, by what both did at the same time and in the same
//! regions. Pure.
//!
//! A client chooses its requests, and so perhaps errors and slow responses. Where chance decides about the revision,
//! both get those alike. All other requests are counted by cohorts of clients, and no single cohort ends a release.

mod stalls;

pub(super) use stalls::AppStalls;

use crate::apps::revision_shares::share_of;
use crate::state::store::objects::Release;
use atoll_model::Share;
use atoll_model::release::{AbortRule, Limit, ReleaseSpec};
use atoll_stats::latency;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Requests that the new revision must have had in a step before it is judged to be good.
pub(crate) const REQUESTS_MIN: u64 = 50;
/// Requests that must have failed before a revision is judged to be worse.
pub(super) const FAILURES_MIN: u64 = 5;
/// A release with this error rate at the edges does not go on by itself, whatever the cause.
pub(super) const DOUBTFUL_ERROR_RATE: f64 = 0.1;
/// A higher error rate is excused only if it is the usual one.
pub(super) const HEALTHY_ERROR_RATE: f64 = 0.01;
/// Responses of each revision that are needed to compare times.
const RESPONSES_MIN: u64 = 500;
/// Most measurements that are kept, which suffices for the longest rule.
const SAMPLES_MAX: usize = 400;

/// Counts of requests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Counts {
    pub requests: u64,
    /// Requests that were answered with a status of 500 or above, or not at all.
    pub failures: u64,
    /// Requests that have waited long for the instance, by a hash of their path. They are among `requests` only if their
    /// response has begun.
    pub stalls: Vec<u64>,
    /// Responses by the time to their head.
    pub latency: Vec<u64>,
    /// The part of these from each cohort of clients whose revision was not drawn at random.
    pub cohorts: BTreeMap<u32, Self>,
}

impl Counts {
    pub(crate) fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.failures += other.failures;
        for (sums, counts) in [(&mut self.stalls, &other.stalls), (&mut self.latency, &other.latency)] {
            sums.resize(sums.len().max(counts.len()), 0);
            sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
        for (cohort, counts) in &other.cohorts {
            self.cohorts.entry(*cohort).or_default().add(counts);
        }
    }

    /// What came on top since `before`. An instance that counts anew has fewer than before.
    pub(crate) fn since(&self, before: &Self) -> Self {
        if self.requests < before.requests {
            return self.clone();
        }
        let grown = |(cohort, now): (&u32, &Self)| {
            (*cohort, before.cohorts.get(cohort).map_or_else(|| now.clone(), |old| now.since(old)))
        };
        Self { cohorts: self.cohorts.iter().map(grown).collect(), ..self.minus(before) }
    }

    /// The totals without those of a cohort.
    fn without(&self, cohort: Option<u32>) -> Self {
        let nothing = Self::default();
        self.minus(cohort.and_then(|cohort| self.cohorts.get(&cohort)).unwrap_or(&nothing))
    }

    pub(super) fn minus(&self, before: &Self) -> Self {
        let difference = |now: &[u64], old: &[u64]| {
            now.iter()
                .zip(old.iter().chain(std::iter::repeat(&0)))
                .map(|(now, old)| now.saturating_sub(*old))
                .collect()
        };
        Self {
            requests: self.requests.saturating_sub(before.requests),
            failures: self.failures.saturating_sub(before.failures),
            stalls: difference(&self.stalls, &before.stalls),
            latency: difference(&self.latency, &before.latency),
            cohorts: BTreeMap::new(),
        }
    }

    pub(crate) fn failed_share(&self) -> f64 {
        if self.requests == 0 { 0.0 } else { self.failures as f64 / self.requests as f64 }
    }

    /// The time that `percent` of the responses stayed below, ms. Buckets that grow by 19 % limit the precision.
    fn percentile_ms(&self, percent: u8) -> f64 {
        latency::percentile_ms(&self.latency, f64::from(percent) / 100.0)
            .unwrap_or_else(|| latency::end_ms(0))
    }
}

/// What both revisions have done since the current step began.
#[derive(Debug, Clone, Default)]
pub(crate) struct Record {
    pub new: Counts,
    pub old: Counts,
    /// All requests that the instances of the old revision have had.
    pub old_lifetime: Counts,
    /// Whether all instances serve that the new revision needs now.
    pub is_placed: bool,
    /// The counts of the new and the old revision at earlier times, ms, the oldest first.
    samples: VecDeque<(u64, Counts, Counts)>,
}

impl Record {
    /// Starts over: each step is judged by itself. If the new revision `has_all` requests, the old one keeps its last counts.
    pub(crate) fn begin_step(&mut self, has_all: bool) {
        let before = std::mem::take(self).old;
        self.old = if has_all { before } else { Counts::default() };
    }

    /// Adds what was measured since the last time.
    pub(crate) fn add(&mut self, now_ms: u64, new: &Counts, old: &Counts) {
        self.samples.push_back((now_ms, self.new.clone(), self.old.clone()));
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.new.add(new);
        self.old.add(old);
    }

    /// The counts of the new and the old revision in a window of at least `ms` and [`REQUESTS_MIN`] new requests;
    /// `None` if the samples don't reach back that far.
    fn last(&self, now_ms: u64, ms: u64) -> Option<(Counts, Counts)> {
        let begin = now_ms.checked_sub(ms)?;
        let before = self.samples.iter().rev().find(|(at, new, _)| {
            *at <= begin && self.new.requests.saturating_sub(new.requests) >= REQUESTS_MIN
        })?;
        Some((self.new.since(&before.1), self.old.since(&before.2)))
    }
}

/// How a release goes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReleaseStep {
    /// The step is not over, or something is missing that is named here.
    Wait(String),
    /// The step is over: the instances for the next one start.
    Advance,
    /// They serve: the next step begins.
    Begin,
    /// The new revision takes over.
    Promote,
    /// The release ends, because the new revision is worse.
    Abort(String),
}

/// Decides about a release whose current step began at [`Release::step_ms`].
pub(crate) fn decide(release: &Release, spec: &ReleaseSpec, record: &Record, now_ms: u64) -> ReleaseStep {
    let Some(step) = release.step else { return ReleaseStep::Wait("its first instances start".to_owned()) };
    let steps = spec.steps();
    let ms = steps.get(step).map_or(0, |step| step.ms);
    let is_over = now_ms >= release.step_ms.saturating_add(ms);
    let (objection, left_out) = judge(spec, record, (now_ms, is_over), share_of(release, spec) == Share::ALL);
    if let Some(objection) = objection {
        return objection;
    }
    if release.paused {
        return ReleaseStep::Wait("somebody paused it".to_owned());
    }
    if release.grows {
        return match record.is_placed {
            true => ReleaseStep::Begin,
            false => ReleaseStep::Wait("the instances for its next step start".to_owned()),
        };
    }
    if !is_over {
        let note = left_out.map(|_| "it does badly for a few clients, and is judged without them");
        return ReleaseStep::Wait(note.unwrap_or_default().to_owned());
    }
    let is_last = step + 1 >= steps.len();
    let had = record.new.without(left_out).requests;
    if had < REQUESTS_MIN && ms > 0 {
        let whose = if left_out.is_some() {
            ", besides those of a few clients for which alone it does badly"
        } else {
            ""
        };
        return ReleaseStep::Wait(format!(
            "it had {had} requests in this step{whose}; {REQUESTS_MIN} are needed to judge it"
        ));
    }
    match (is_last, spec.manual) {
        (false, _) => ReleaseStep::Advance,
        (true, true) => ReleaseStep::Wait("it waits for `atoll release promote`".to_owned()),
        (true, false) => ReleaseStep::Promote,
    }
}

/// The objection to the new revision by the errors that edges have made for either revision's requests.
pub(crate) fn judge_errors(
    release: &Release,
    spec: &ReleaseSpec,
    edges: &Record,
    now_ms: u64,
) -> Option<ReleaseStep> {
    let ms = spec.steps().get(release.step?).map_or(0, |step| step.ms);
    let is_over = now_ms >= release.step_ms.saturating_add(ms);
    let has_all = share_of(release, spec) == Share::ALL;
    let spec = ReleaseSpec { abort_if: error_rules(spec).cloned().collect(), ..spec.clone() };
    let (objection, left_out) = judge(&spec, edges, (now_ms, is_over), has_all);
    let (new, old) = (edges.new.without(left_out), edges.old.without(left_out));
    let [ours, theirs] = [&new, &old].map(|counts| percent(counts.failed_share()));
    let doubt = ReleaseStep::Wait(format!("{ours} of its requests fail, {theirs} of the old one's"));
    // The previous revision's first reports may still be on their way, and show the same errors.
    let is_comparable = has_all || edges.old.requests > 0 || edges.new.requests >= REQUESTS_MIN;
    objection.filter(|_| is_comparable).or_else(|| is_doubtful(&new, &old).then_some(doubt))
}

/// The objection to a deploy's settings. `app.old` has the minutes before the deploy, which may include an incident that
/// is over; `before_step` has the seconds before its first step.
pub(crate) fn judge_settings(
    spec: &ReleaseSpec,
    app: &Record,
    before_step: &Counts,
    now_ms: u64,
) -> Option<ReleaseStep> {
    let compared_with = |before: &Counts| {
        let before = if before.failures == 0 { "none".to_owned() } else { percent(before.failed_share()) };
        format!("{} of the requests fail; before the deploy, {before} did", percent(app.new.failed_share()))
    };
    let worse = [&app.old, before_step]
        .into_iter()
        .find(|before| before.requests > 0 && fails_more(&app.new, before));
    let broken = error_rules(spec).filter_map(|rule| {
        let window = app.last(now_ms, rule.ms).map(|(new, _)| new);
        Some(match breaks(rule, window.as_ref().unwrap_or(&app.new), &app.old)? {
            ReleaseStep::Abort(why) if window.is_some() => ReleaseStep::Abort(why),
            _ => ReleaseStep::Wait(format!("the app is above the limit of `{rule}`")),
        })
    });
    let doubt = is_doubtful(&app.new, &app.old).then(|| ReleaseStep::Wait(compared_with(&app.old)));
    let objections = worse.map(compared_with).map(ReleaseStep::Abort).into_iter().chain(broken).chain(doubt);
    objections.min_by_key(|next| !matches!(next, ReleaseStep::Abort(_)))
}

fn error_rules(spec: &ReleaseSpec) -> impl Iterator<Item = &AbortRule> {
    spec.abort_if.iter().filter(|rule| matches!(rule.limit, Limit::Errors(_)))
}

/// Whether errors are too many to go on. Doing better than during an incident is not enough, nor is a lack of
/// earlier requests to prove them new.
fn is_doubtful(new: &Counts, old: &Counts) -> bool {
    let limit =
        if old.failures == 0 || fails_more(old, new) { HEALTHY_ERROR_RATE } else { DOUBTFUL_ERROR_RATE };
    new.failures >= FAILURES_MIN && new.failed_share() >= limit
}

/// The objection to the new revision, and the cohort that was left out because only its requests do. If the new
/// revision `has_all` requests, and they all come from one cohort, that one decides.
fn judge(
    spec: &ReleaseSpec,
    record: &Record,
    (now_ms, is_over): (u64, bool),
    has_all: bool,
) -> (Option<ReleaseStep>, Option<u32>) {
    let without = |cohort: Option<u32>| {
        let (new, old) = (record.new.without(cohort), record.old.without(cohort));
        let worse = is_worse(&new, &old).map(ReleaseStep::Abort);
        let stalled = stalls::judge(&new, &old, &record.old_lifetime);
        let broken = spec.abort_if.iter().filter_map(|rule| {
            // A rule that is longer than the step is about all of it.
            let whole_step = || is_over.then(|| (record.new.clone(), record.old.clone()));
            let (new, old) = record.last(now_ms, rule.ms).or_else(whole_step)?;
            breaks(rule, &new.without(cohort), &old.without(cohort))
        });
        worse
            .into_iter()
            .chain(broken)
            .chain(stalled)
            .min_by_key(|next| !matches!(next, ReleaseStep::Abort(_)))
    };
    let Some(objection) = without(None) else { return (None, None) };
    // The successes of clients that stay with the old revision can hide errors that both revisions have.
    let hides_errors = |cohort: &&u32| record.old.without(Some(**cohort)).failures >= FAILURES_MIN;
    let cohorts = record.new.cohorts.keys().chain(record.old.cohorts.keys().filter(hides_errors));
    let cohorts = cohorts.map(|cohort| Some(*cohort));
    let cohorts = cohorts.filter(|cohort| !has_all || record.new.without(*cohort).requests > 0);
    let verdicts =
        std::iter::once((Some(objection), None)).chain(cohorts.map(|cohort| (without(cohort), cohort)));
    // The mildest one counts.
    verdicts
        .min_by_key(|(next, _)| next.as_ref().map(|next| matches!(next, ReleaseStep::Abort(_))))
        .unwrap_or_default()
}

/// Whether the first share, of so many requests, is higher than the second one by more than chance explains.
fn is_clearly_higher((ours, new): (u64, u64), (theirs, old): (u64, u64)) -> bool {
    let both = (ours + theirs) as f64 / (new + old).max(1) as f64;
    let (new, old) = (new.max(1) as f64, old.max(1) as f64);
    // Three standard deviations: one good release in a thousand looks like this by chance.
    ours as f64 / new - theirs as f64 / old > 3.0 * (both * (1.0 - both) * (1.0 / new + 1.0 / old)).sqrt()
}

/// Whether more of the new requests fail than of the old ones, by more than chance explains.
pub(crate) fn fails_more(new: &Counts, old: &Counts) -> bool {
    let is_clear = is_clearly_higher((new.failures, new.requests), (old.failures, old.requests));
    new.failures >= FAILURES_MIN
        && new.failed_share() > old.failed_share() + 0.005
        && (is_clear || (old.requests == 0 && new.failed_share() > 0.5))
}

/// Whether the new revision fails more often than the old one, or takes longer, by more than chance explains.
fn is_worse(new: &Counts, old: &Counts) -> Option<String> {
    if fails_more(new, old) {
        let (ours, theirs) = (percent(new.failed_share()), percent(old.failed_share()));
        return Some(format!("{ours} of its requests fail, {theirs} of the old one's"));
    }
    let responses = |counts: &Counts| counts.latency.iter().sum::<u64>();
    if responses(new) >= RESPONSES_MIN && responses(old) >= RESPONSES_MIN {
        let (ours, theirs) = (new.percentile_ms(90), old.percentile_ms(90));
        if ours > theirs * 2.0 && ours > theirs + 50.0 {
            return Some(format!(
                "a tenth of its responses takes over {ours:.0} ms, of the old one's {theirs:.0} ms"
            ));
        }
    }
    None
}

/// A broken rule ends the release. If the old revision does about as badly, the release only waits.
fn breaks(rule: &AbortRule, counts: &Counts, old: &Counts) -> Option<ReleaseStep> {
    if counts.requests < REQUESTS_MIN {
        return None;
    }
    let (is_broken, found) = match rule.limit {
        Limit::Errors(share) => {
            let failed = counts.failed_share();
            (failed * 10_000.0 > f64::from(share.hundredths()), format!("{} failed", percent(failed)))
        }
        Limit::Latency { percent, ms } => {
            let took = counts.percentile_ms(percent);
            (took > ms as f64, format!("it was {took:.0} ms"))
        }
    };
    let bad = |counts: &Counts| match rule.limit {
        Limit::Errors(_) => (counts.failures, counts.requests),
        Limit::Latency { ms, .. } => {
            let slow = counts.latency.iter().skip(latency::bucket(Duration::from_millis(ms)));
            (slow.sum(), counts.requests)
        }
    };
    is_broken.then(|| match bad(old).0 == 0 || is_clearly_higher(bad(counts), bad(old)) {
        true => ReleaseStep::Abort(format!("`{rule}`: {found}")),
        false => ReleaseStep::Wait(format!("it breaks `{rule}`, but the previous revision does no better")),
    })
}

fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::RevisionId;
    use proptest::prelude::*;

    fn release(step: Option<usize>) -> Release {
        Release {
            revision: RevisionId::from_parts(1, 1),
            started_ms: 0,
            step,
            step_ms: 1_000,
            paused: false,
            grows: false,
            note: String::new(),
        }
    }

    fn spec(json: &str) -> ReleaseSpec {
        serde_json::from_str(json).unwrap()
    }

    fn counts(requests: u64, failures: u64, bucket: usize) -> Counts {
        let mut latency = vec![0; 73];
        latency[bucket] = requests;
        Counts { requests, failures, latency, ..Counts::default() }
    }

    #[test]
    fn errors_of_the_edges_count_against_the_revision_that_has_them() {
        let spec = spec(r#"{"strategy":"canary","steps":["1% 1s"],"abort_if":["errors > 5% for 1m"]}"#);
        for (new, old, expected) in [
            (50, 0, "Some(Abort"),
            (4, 0, "Some(Abort"),
            (0, 5_000, "None"),
            (1, 90, "None"),
            (20, 2_000, "Some(Wait"),
        ] {
            let edges = record(counts(50, new, 0), counts(5_000, old, 0));
            let verdict = judge_errors(&release(Some(0)), &spec, &edges, 2_000);
            assert!(format!("{verdict:?}").starts_with(expected), "{new} and {old}: {verdict:?}");
        }
    }

    fn record(new: Counts, old: Counts) -> Record {
        let mut record = Record::default();
        record.add(1_000, &new, &old);
        record
    }

    #[test]
    fn a_good_one_goes_on_step_by_step() {
        let spec = spec(r#"{"strategy":"canary","steps":["5% 1m","50% 1m","100%"]}"#);
        let good = record(counts(100, 0, 10), counts(1_900, 1, 10));
        assert_eq!(
            decide(&release(None), &spec, &good, 99_000),
            ReleaseStep::Wait("its first instances start".to_owned())
        );
        assert_eq!(decide(&release(Some(0)), &spec, &good, 60_999), ReleaseStep::Wait(String::new()));
        assert_eq!(decide(&release(Some(0)), &spec, &good, 61_000), ReleaseStep::Advance);
        assert_eq!(decide(&release(Some(1)), &spec, &good, 61_000), ReleaseStep::Promote);
        let grows = Release { grows: true, ..release(Some(0)) };
        assert!(matches!(decide(&grows, &spec, &good, 61_000), ReleaseStep::Wait(_)));
        assert_eq!(
            decide(&grows, &spec, &Record { is_placed: true, ..good.clone() }, 61_000),
            ReleaseStep::Begin
        );
        let few = record(counts(49, 0, 10), counts(1_900, 1, 10));
        let ReleaseStep::Wait(why) = decide(&release(Some(0)), &spec, &few, 99_000) else {
            panic!("it waits")
        };
        assert!(why.contains("it had 49 requests"), "{why}");
        let paused = Release { paused: true, ..release(Some(0)) };
        assert!(matches!(decide(&paused, &spec, &good, 99_000), ReleaseStep::Wait(_)));
        let manual = ReleaseSpec { manual: true, ..spec };
        assert!(matches!(decide(&release(Some(1)), &manual, &good, 99_000), ReleaseStep::Wait(_)));
    }

    #[test]
    fn blue_green_without_keep_lasts_as_long_as_its_rules() {
        let spec = spec(r#"{"strategy":"bluegreen","abort_if":["errors > 5% for 10s"]}"#);
        let good = record(counts(50, 0, 10), counts(50, 0, 10));
        let next = |now_ms| decide(&release(Some(0)), &spec, &good, now_ms);
        assert_eq!([next(10_999), next(11_000)], [ReleaseStep::Wait(String::new()), ReleaseStep::Promote]);
    }

    #[test]
    fn a_worse_one_ends() {
        let spec = spec(r#"{"strategy":"canary"}"#);
        let next = |new, old| decide(&release(Some(0)), &spec, &record(new, old), 2_000);
        let ReleaseStep::Abort(why) = next(counts(60, 6, 10), counts(1_000, 1, 10)) else {
            panic!("one in ten fails")
        };
        assert_eq!(why, "10.0 % of its requests fail, 0.1 % of the old one's");
        // The old one fails as often: the fault is elsewhere.
        assert!(matches!(next(counts(60, 6, 10), counts(1_000, 100, 10)), ReleaseStep::Wait(_)));
        assert!(
            matches!(next(counts(600, 0, 52), counts(1_000, 0, 30)), ReleaseStep::Abort(_)),
            "it is much slower"
        );
        assert!(
            matches!(next(counts(600, 0, 12), counts(1_000, 0, 4)), ReleaseStep::Wait(_)),
            "that is under 50 ms"
        );
    }

    #[test]
    fn rules_look_at_their_time() {
        let spec = spec(r#"{"strategy":"canary","abort_if":["errors > 5% for 10s"]}"#);
        let mut record = Record::default();
        let at = |record: &Record, now_ms| decide(&release(Some(0)), &spec, record, now_ms);
        record.add(1_000, &counts(60, 4, 10), &counts(100, 0, 10));
        assert!(matches!(at(&record, 5_000), ReleaseStep::Wait(_)), "it was not watched for ten seconds");
        let ReleaseStep::Abort(why) = at(&record, 11_000) else { panic!("7 % fail") };
        assert_eq!(why, "`errors > 5% for 10s`: 6.7 % failed");
        record.add(12_000, &counts(1_000, 0, 10), &counts(0, 0, 10));
        assert!(matches!(at(&record, 22_000), ReleaseStep::Wait(_)), "the last ten seconds were good");
        let mut slow = Record::default();
        (0..25).for_each(|n| slow.add(n * 2_000, &counts(2, u64::from(n % 6 == 1), 10), &counts(2, 0, 10)));
        assert_eq!(at(&slow, 50_000), ReleaseStep::Abort("`errors > 5% for 10s`: 8.0 % failed".to_owned()));
    }

    #[test]
    fn a_rule_that_is_longer_than_its_step_applies_when_that_ends() {
        let spec = spec(r#"{"strategy":"canary","steps":["50% 35s"],"abort_if":["p50 > 200ms for 1m"]}"#);
        let record = record(counts(70, 0, 60), counts(70, 0, 10));
        let at = |now_ms| decide(&release(Some(0)), &spec, &record, now_ms);
        assert!(matches!([at(35_999), at(36_000)], [ReleaseStep::Wait(_), ReleaseStep::Abort(_)]));
    }

    #[test]
    fn a_url_that_fails_or_is_slow_everywhere_ends_no_release() {
        let spec = spec(r#"{"strategy":"canary","abort_if":["errors > 1% for 10s","p99 > 800ms for 10s"]}"#);
        for (new, old) in
            [(counts(100, 52, 10), counts(900, 440, 10)), (counts(100, 0, 60), counts(900, 0, 60))]
        {
            let next = decide(&release(Some(0)), &spec, &record(new, old), 11_000);
            assert!(matches!(&next, ReleaseStep::Wait(why) if why.contains("does no better")), "{next:?}");
        }
    }

    #[test]
    fn one_cohort_of_clients_that_choose_the_canary_ends_no_release() {
        let spec =
            spec(r#"{"strategy":"canary","steps":["5% 1s","100% 1s"],"abort_if":["p99 > 800ms for 1s"]}"#);
        let next = |step, drawn: u64, chosen: &[Counts]| {
            let mut new = counts(drawn, 0, 10);
            for (cohort, counts) in (0..).zip(chosen) {
                new.add(&Counts { cohorts: [(cohort, counts.clone())].into(), ..counts.clone() });
            }
            decide(&release(Some(step)), &spec, &record(new, counts(2_000, 0, 10)), 2_000)
        };
        for bad in [counts(600, 600, 10), counts(600, 0, 60)] {
            let (one, two) = ([bad.clone()], [bad.clone(), bad.clone()]);
            assert_eq!(next(0, 100, &one), ReleaseStep::Advance);
            assert!(matches!(next(0, 0, &one), ReleaseStep::Wait(why) if why.contains("it had 0 requests")));
            assert!(matches!(next(0, 100, &two), ReleaseStep::Abort(_)));
            assert_eq!(next(1, 0, &[bad, counts(100, 0, 10)]), ReleaseStep::Promote);
            assert!(matches!(next(1, 0, &one), ReleaseStep::Abort(_)), "nobody else is served");
        }
    }

    proptest! {
        /// Two revisions that fail equally often are rarely told apart, whatever chance does.
        #[test]
        fn equal_ones_go_on(seed: u64, requests in 100_u64..5_000) {
            let mut state = seed | 1;
            let mut draw = |of: u64| (0..of).filter(|_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % 100 < 2
            }).count() as u64;
            let (new, old) = (draw(requests), draw(requests * 9));
            let deviations = {
                let (n, m) = (requests as f64, requests as f64 * 9.0);
                let both = (new + old) as f64 / (n + m);
                (new as f64 / n - old as f64 / m) / (both * (1.0 - both) * (1.0 / n + 1.0 / m)).sqrt().max(f64::MIN_POSITIVE)
            };
            prop_assume!(deviations <= 3.0);
            prop_assert_eq!(is_worse(&counts(requests, new, 3), &counts(requests * 9, old, 3)), None);
        }
    }

    #[test]
    fn a_sticky_client_of_the_old_revision_does_not_make_common_errors_look_like_the_new_ones() {
        let drawn = |requests, failures| Counts { requests, failures, ..Counts::default() };
        let verdict = |new: Counts, mut old: Counts| {
            old.add(&Counts { cohorts: [(3, drawn(300, 0))].into(), ..drawn(300, 0) });
            let spec = serde_json::from_str(r#"{"strategy": "canary"}"#).expect("a release");
            judge(&spec, &Record { new, old, ..Record::default() }, (0, false), false).0
        };
        assert_eq!(verdict(drawn(10, 10), drawn(24, 21)), None);
        for old in [drawn(0, 0), drawn(3, 0), drawn(200, 6)] {
            assert!(matches!(verdict(drawn(100, 30), old), Some(ReleaseStep::Abort(_))));
        }
    }
}
