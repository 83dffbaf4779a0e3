//! The metrics by app, service, region, route and caller. Tenants choose these names, so their number is bounded.

use atoll_stats::paths::Merge;
use atoll_stats::{Tally, has_room, latency, org_of};
use atoll_wire::stats::LinkStats;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use std::collections::BTreeMap;
use std::fmt;

/// How long a series is shown without requests.
const KEPT_MS: u64 = 3_600_000;
/// The last of the fine buckets in each bucket that is shown: from 0.8 ms to 26 s, in powers of two.
const FIRST_BUCKET: usize = 11;
const BUCKET_STEP: usize = 4;
const OTHER: &str = "_other/_other/_other";

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    cluster: String,
    caller: String,
    region: String,
    route: String,
}

/// Requests since the start of the process, each series with the time of its last ones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Series {
    rows: BTreeMap<Key, (Tally, u64)>,
    by_org: BTreeMap<String, usize>,
}

impl Series {
    /// Adds requests. Returns how many of them found no room among `max` label sets, and were counted as `_other`.
    pub(crate) fn add(&mut self, link: &LinkStats, max: usize, now_ms: u64) -> u64 {
        let mut overflow = 0_u64;
        for route in &link.routes {
            let tally = Tally::from(route.tally.clone());
            let mut key = Key {
                cluster: link.cluster.clone(),
                caller: link.caller.clone(),
                region: route.region.clone(),
                route: route.route.clone(),
            };
            if !self.rows.contains_key(&key) {
                let org = org_of(&link.cluster);
                if has_room(self.rows.len(), self.by_org.get(org).copied().unwrap_or(0), max) {
                    *self.by_org.entry(org.to_owned()).or_default() += 1;
                } else {
                    overflow = overflow.saturating_add(tally.requests());
                    key = Key { cluster: OTHER.to_owned(), ..Key::default() };
                }
            }
            let (sum, used_ms) = self.rows.entry(key).or_default();
            sum.merge(&tally);
            *used_ms = now_ms;
        }
        overflow
    }

    /// Removes the series that have been idle for long, such as those of deleted apps.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        for (key, _) in self.rows.extract_if(.., |_, (_, used_ms)| now_ms.abs_diff(*used_ms) >= KEPT_MS) {
            self.by_org.get_mut(org_of(&key.cluster)).into_iter().for_each(|count| *count -= 1);
        }
        self.by_org.retain(|_, count| *count > 0);
    }

    /// Divides the series by the service whose collector gets them: for calls, that is the caller.
    pub(crate) fn by_service(self) -> BTreeMap<String, Self> {
        let mut all = BTreeMap::<String, Self>::new();
        for (key, row) in self.rows {
            let service = if key.caller.is_empty() { &key.cluster } else { &key.caller };
            all.entry(service.clone()).or_default().rows.insert(key, row);
        }
        all
    }
}

impl Key {
    fn labels(&self) -> Vec<(&'static str, &str)> {
        let caller = self.caller.split_once('/').map_or("", |(_org, rest)| rest);
        let names = ["org", "app", "service"].into_iter().zip(self.cluster.split('/'));
        names.chain([("region", &*self.region), ("route", &self.route), ("caller", caller)]).collect()
    }
}

impl Collector for Series {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        if self.rows.is_empty() {
            return Ok(());
        }
        let help = "Requests to apps by status class: public ones at edges, calls at the caller's host.";
        let mut requests =
            encoder.encode_descriptor("atoll_app_requests", help, None, MetricType::Counter)?;
        for (key, (tally, _)) in &self.rows {
            let classes = ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(tally.classes);
            // A rate needs the zero before the first failure.
            for (class, count) in classes.filter(|(class, count)| *count > 0 || *class == "5xx") {
                let labels = [key.labels(), vec![("class", class)]].concat();
                requests.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
            }
        }
        let help = "From the head of a request to an app to the head of its response.";
        let mut times = encoder.encode_descriptor(
            "atoll_app_response_head_seconds",
            help,
            None,
            MetricType::Histogram,
        )?;
        for (key, (tally, _)) in &self.rows {
            let (labels, sum) = (key.labels(), tally.sum_us as f64 / 1e6);
            times.encode_family(&labels)?.encode_histogram::<NoLabelSet>(
                sum,
                tally.requests(),
                &buckets(tally),
                None,
            )?;
        }
        Ok(())
    }
}

fn buckets(tally: &Tally) -> Vec<(f64, u64)> {
    let ends = (FIRST_BUCKET..latency::BUCKETS - 1)
        .step_by(BUCKET_STEP)
        .map(|last| (latency::end_ms(last) * 10.0).round() / 1e4);
    let mut buckets: Vec<(f64, u64)> = ends.chain([f64::INFINITY]).map(|end| (end, 0)).collect();
    for (fine, count) in tally.latency.counts().iter().enumerate() {
        let (_, sum) = &mut buckets[fine.saturating_sub(FIRST_BUCKET).div_ceil(BUCKET_STEP)];
        *sum = sum.saturating_add(*count);
    }
    buckets
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Period, translate};
    use atoll_process::Metrics;
    use atoll_wire::otlp::KeyValue;
    use atoll_wire::otlp::metric::Data;
    use atoll_wire::stats::RouteStats;
    use std::time::Duration;

    fn link(cluster: &str, route: &str) -> LinkStats {
        let mut tally = Tally::default();
        [0, 1, 100_000].into_iter().for_each(|ms| tally.count(200, Duration::from_millis(ms)));
        let routes =
            vec![RouteStats { region: String::new(), route: route.to_owned(), tally: Some((&tally).into()) }];
        LinkStats { cluster: cluster.to_owned(), routes, ..LinkStats::default() }
    }

    #[test]
    fn one_organization_can_t_take_all_series() {
        let mut series = Series::default();
        let overflow: u64 = (0..200).map(|n| series.add(&link("big/a/web", &n.to_string()), 100, 0)).sum();
        assert_eq!((series.rows.len(), overflow), (76, 125 * 3));
        assert_eq!(series.add(&link("small/a/web", ""), 100, 1), 0);
        series.expire(KEPT_MS);
        assert_eq!((series.rows.len(), series.by_org.len()), (1, 1));
    }

    proptest::proptest! {
        #[test]
        fn any_name_of_a_route_stays_text_in_both_formats(route in "([\"\\\\\n{},= né]|# HELP ){1,12}") {
            let (mut series, metrics) = (Series::default(), Metrics::new());
            series.add(&link("o/a/web", &route), 100, 0);
            metrics.register_collector(series);
            let all = translate(&metrics.encode(), Period { start_ns: 1, now_ns: 2 });
            let [Some(Data::Sum(sum)), Some(Data::Histogram(times))] = [&all[0].data, &all[1].data] else { panic!("{all:?}") };
            assert_eq!((sum.data_points[0].as_double, &sum.data_points[0].attributes[3]), (Some(3.0), &KeyValue::new("route", route)));
            let point = &times.data_points[0];
            assert_eq!((&point.explicit_bounds[..2], point.explicit_bounds.len()), (&[0.0008, 0.0016][..], 16));
            assert_eq!((&point.bucket_counts[..3], point.bucket_counts[16], point.count), (&[1, 1, 0][..], 1, 3));
        }
    }
}
