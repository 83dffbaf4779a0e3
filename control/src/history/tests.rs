use super::retention::{RetentionPolicy, by_hour};
use super::segment::{HOUR_MS, SERIES_MAX, Segment, Slice};
use super::*;
use crate::config::Config;
use atoll_stats::Tally;
use proptest::prelude::*;
use std::collections::BTreeMap;

const DAY_MS: u64 = 24 * HOUR_MS;
const MIDNIGHT: u64 = 20_000 * DAY_MS;

struct Fixture {
    folder: tempfile::TempDir,
    archive: Archive,
}

fn responses(status: u16, ms: u64, count: u64) -> Tally {
    let mut tally = Tally::default();
    (0..count).for_each(|_| tally.count(status, Duration::from_millis(ms)));
    tally
}

fn resources(minute: &mut OpenMinute, host: &str, cluster: &str, cpu_ms: u64, memory_bytes: u64) {
    let stats = ResourceStats { cluster: cluster.to_owned(), cpu_ms, memory_bytes };
    assert!(minute.add_resources(&host.parse().unwrap(), &host[..3], &stats));
}

/// Apps are named by their hash.
fn hash_of(app: &str) -> Option<AppHash> {
    app.split_once('/')?.1.parse().ok().map(AppHash)
}

impl Fixture {
    fn new() -> Self {
        let (folder, mut config) = (tempfile::tempdir().unwrap(), Config::default());
        config.bundles.keep_free_bytes = 0;
        Self { archive: Archive::new(folder.path(), &config, &Metrics::new()), folder }
    }

    fn record(&self, from_ms: u64, for_ms: u64, fill: impl Fn(&mut OpenMinute)) -> SegmentId {
        let mut minute = OpenMinute::new(from_ms);
        fill(&mut minute);
        let id = SegmentId::Minute { minute: minute.number(), writer: from_ms as u32 };
        self.archive.write(id, &minute.seal(from_ms + for_ms, hash_of).encode()).unwrap();
        id
    }

    fn record_requests(&self, from_ms: u64, for_ms: u64, count: u64) -> SegmentId {
        self.record(from_ms, for_ms, |minute| {
            assert!(minute.add_requests("o/1/web", "fra", &responses(200, 10, count)))
        })
    }

    fn query(&self, app: u64, query: HistoryQuery, now_ms: u64) -> Result<HistoryView, QueryError> {
        let query = HistoryQuery { since_ms: MIDNIGHT, until_ms: now_ms, ..query };
        query.run(&self.archive.list().unwrap(), Slice::default(), now_ms, |id| {
            self.archive.slice(id, AppHash(app))
        })
    }

    /// The step, and the requests of each.
    fn requests(&self, step_ms: u64, now_ms: u64) -> (u64, Vec<Option<u64>>) {
        let view = self.query(1, HistoryQuery { step_ms, ..HistoryQuery::default() }, now_ms).unwrap();
        (view.step_ms, view.series[0].points.iter().map(|point| Some(point.as_ref()?.requests)).collect())
    }
}

#[test]
fn a_gap_differs_from_a_quiet_minute_and_a_restart_adds_up() {
    let fixture = Fixture::new();
    fixture.record_requests(MIDNIGHT, 20_000, 3);
    fixture.record_requests(MIDNIGHT + 30_000, 30_000, 4);
    fixture.record(MIDNIGHT + 2 * MINUTE_MS, MINUTE_MS, |_| {});
    assert_eq!(fixture.requests(0, MIDNIGHT + 3 * MINUTE_MS - 1), (MINUTE_MS, vec![Some(7), None, Some(0)]));
    let view = fixture.query(1, HistoryQuery::default(), MIDNIGHT).unwrap();
    assert_eq!(view.series[0].points[0].as_ref().unwrap().observed_ms, 50_000);
}

#[test]
fn series_add_up_and_memory_is_the_peak() {
    let fixture = Fixture::new();
    for (at, memory) in [(0, 500), (1, 100)] {
        fixture.record(MIDNIGHT + at * MINUTE_MS, MINUTE_MS, |minute| {
            minute.add_requests("o/1/web", "fra", &Tally { cache_hits: 40, ..responses(200, 10, 95) });
            minute.add_requests("o/1/web", "was", &responses(503, 1000, 5));
            minute.add_requests("o/2/web", "fra", &responses(200, 1, 1000));
            resources(minute, "fra1", "o/1/web", 15_000, memory);
            resources(minute, "fra1", "o/1/web", 15_000, 50);
            resources(minute, "fra2", "o/1/web", 30_000, 20);
            resources(minute, "was1", "o/1/db", 30_000, 3);
        });
    }
    let of =
        |query| fixture.query(1, HistoryQuery { step_ms: 2 * MINUTE_MS, ..query }, MIDNIGHT).unwrap().series;
    let all = of(HistoryQuery::default())[0].points[0].clone().unwrap();
    assert_eq!((all.requests, all.errors, all.cache_hits), (200, 10, 80));
    assert_eq!((all.cpu_cores, all.memory_bytes), (Some(1.5), Some(523)));
    assert!(
        (9.0..11.0).contains(&all.p50_ms.unwrap()) && (900.0..1100.0).contains(&all.p99_ms.unwrap()),
        "{all:?}"
    );
    let web = of(HistoryQuery {
        service: Some("web".to_owned()),
        by: Some(Grouping::Region),
        ..HistoryQuery::default()
    });
    let memory =
        web.iter().map(|one| (one.region.as_deref().unwrap(), one.points[0].as_ref().unwrap().memory_bytes));
    assert_eq!(memory.collect::<Vec<_>>(), [("fra", Some(520)), ("was", None)]);
}

#[test]
fn hours_outlast_their_minutes_and_take_in_late_ones() {
    let fixture = Fixture::new();
    fixture.record_requests(MIDNIGHT, MINUTE_MS, 1);
    fixture.record_requests(MIDNIGHT + HOUR_MS, MINUTE_MS, 20);
    let now_ms = MIDNIGHT + HOUR_MS + MINUTE_MS;
    fixture.archive.compact(now_ms);
    // From a control node that was away.
    fixture.record_requests(MIDNIGHT + MINUTE_MS, MINUTE_MS, 2);
    assert_eq!(fixture.requests(HOUR_MS, now_ms).1, [Some(3), Some(20)]);
    fixture.archive.compact(MIDNIGHT + 2 * DAY_MS);
    assert_eq!(fixture.requests(0, MIDNIGHT + 2 * DAY_MS).1[..3], [Some(1), Some(2), None]);

    fixture.archive.compact(MIDNIGHT + 30 * DAY_MS);
    assert_eq!(fixture.archive.list().unwrap().len(), 2);
    let (step_ms, requests) = fixture.requests(0, MIDNIGHT + 30 * DAY_MS);
    assert_eq!((step_ms, &requests[..3]), (HOUR_MS, &[Some(3), Some(20), None][..]));
    fixture.archive.compact(MIDNIGHT + 31 * DAY_MS);
    assert!(fixture.archive.list().unwrap().is_empty());
}

#[test]
fn a_damaged_segment_is_a_gap_and_is_copied_again() {
    let fixture = Fixture::new();
    let id = fixture.record_requests(MIDNIGHT, MINUTE_MS, 1);
    assert_eq!(fixture.archive.wanted(&[id.into()], MIDNIGHT).unwrap(), []);
    let bytes = fixture.archive.read(id).unwrap().unwrap();
    assert!((0..bytes.len()).all(|length| fixture.archive.write(id, &bytes[..length]).is_err()));
    std::fs::write(fixture.folder.path().join(format!("history/{:016x}", u64::from(id))), &bytes[..20])
        .unwrap();
    assert_eq!(fixture.requests(0, MIDNIGHT).1, [None]);
    assert_eq!(fixture.archive.wanted(&[id.into()], MIDNIGHT).unwrap(), [id]);
}

#[test]
fn series_and_points_are_bounded() {
    let (mut minute, one) = (OpenMinute::new(MIDNIGHT), responses(200, 1, 1));
    let taken =
        (0..SERIES_MAX).filter(|n| minute.add_requests(&format!("large/1/s{n}"), "fra", &one)).count();
    assert!(taken < SERIES_MAX && minute.add_requests("small/2/web", "fra", &one));

    let fixture = Fixture::new();
    fixture.record(MIDNIGHT, MINUTE_MS, |minute| {
        assert!((0..40).all(|n| minute.add_requests(&format!("o/1/s{n}"), "fra", &one)))
    });
    let query = HistoryQuery { by: Some(Grouping::Service), ..HistoryQuery::default() };
    assert!(matches!(fixture.query(1, query, MIDNIGHT + DAY_MS), Err(QueryError::TooLarge)));
}

/// The capacity guide has these sizes; `--nocapture` prints them.
#[test]
#[allow(clippy::print_stdout, reason = "a measurement")]
fn ten_thousand_busy_services_fit_the_default_budget() {
    let size_of = |minutes: u64| {
        // 100 requests a second, from 3 to 100 ms.
        let mut tally = Tally {
            classes: [0, 5_800, 100, 90, 10].map(|count| count * minutes),
            cache_hits: 2_000 * minutes,
            edge_errors: 0,
            sum_us: minutes << 27,
            ..Tally::default()
        };
        (20..40).for_each(|bucket| tally.latency.add(bucket, 300 * minutes));
        let fixture = Fixture::new();
        let id = fixture.record(MIDNIGHT, MINUTE_MS, |minute| {
            for cluster in (0..10_000).map(|app| format!("o/{app}/web")) {
                minute.add_requests(&cluster, "fra", &tally);
                resources(minute, "fra1", &cluster, 20_000 * minutes, 300 << 20);
            }
        });
        for app in [0, 1, 4_999, 9_999, 10_000] {
            assert_eq!(
                fixture.archive.slice(id, AppHash(app)).unwrap().unwrap().rows.len(),
                usize::from(app < 10_000)
            );
        }
        fixture.archive.read(id).unwrap().unwrap().len() as u64
    };
    let (minute, hour) = (size_of(1), size_of(60));
    let total = minute * 49 * 60 + hour * 720;
    println!("a minute: {minute} bytes; an hour: {hour}; all: {total}");
    assert!(total <= Config::default().history_bytes_max);
}

proptest! {
    #[test]
    fn the_newest_segments_stay_within_the_budget_and_others_are_not_copied_back(
        segments in prop::collection::vec((any::<bool>(), 0..5_000_u32, 1..100_u64), 0..200),
        bytes_max in 0..8_000_u64,
    ) {
        let id = |is_hour, age: u32| match is_hour {
            true => SegmentId::Hour { hour: (MIDNIGHT / HOUR_MS) as u32 - age / 5, parts: 56 + age % 5 },
            false => SegmentId::Minute { minute: (MIDNIGHT / MINUTE_MS) as u32 - age, writer: 1 },
        };
        let mut sizes: BTreeMap<_, _> = segments.into_iter().map(|(is_hour, age, bytes)| (id(is_hour, age), bytes)).collect();
        let mut policy = RetentionPolicy::new(bytes_max);
        let (removed, _) = policy.sweep(&mut sizes, MIDNIGHT);
        prop_assert!(sizes.values().sum::<u64>() <= bytes_max);
        let hours = by_hour(sizes.keys().copied());
        prop_assert!(removed.iter().all(|id| !policy.wants(*id, &hours, MIDNIGHT)));
        prop_assert!(sizes.keys().all(|id| policy.wants(*id, &hours, MIDNIGHT) && SegmentId::from(u64::from(*id)) == *id));
    }

    #[test]
    fn any_range_has_a_bounded_answer(since_ms: u64, until_ms: u64, step_ms: u64, shifts in [0..64_u32, 0..64, 0..64]) {
        let query = HistoryQuery { since_ms: since_ms >> shifts[0], until_ms: until_ms >> shifts[1], step_ms: step_ms >> shifts[2], ..HistoryQuery::default() };
        let view = query.run(&[].into(), Slice::default(), MIDNIGHT, |_| Ok(None)).unwrap();
        prop_assert!(view.series[0].points.len() <= 49 * 60);
    }

    #[test]
    fn a_changed_byte_causes_no_panic(at: prop::sample::Index, byte: u8) {
        let mut minute = OpenMinute::new(MIDNIGHT);
        minute.add_requests("o/1/web", "fra", &responses(200, 10, 3));
        let (mut bytes, mut merged) = (minute.seal(MIDNIGHT, hash_of).encode(), Segment::default());
        *at.get_mut(&mut bytes) = byte;
        prop_assert!(merged.add_period(&bytes).is_err() || merged.rows.len() <= 2);
    }
}
