//! Translates the registry's text into metrics of OTLP, as OpenTelemetry's rules for Prometheus say. So both ways show
//! the same, and a new metric needs nothing here.

use atoll_wire::otlp::metric::Data;
use atoll_wire::otlp::{Gauge, Histogram, HistogramPoint, KeyValue, Metric, NumberPoint, Sum, Temporality};

/// A metric with more points is sent in parts, each of which fits into any queue.
const POINTS_MAX: usize = 32;

/// When the counting began, and when the values were read; ns since 1970.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Period {
    pub(crate) start_ns: u64,
    pub(crate) now_ns: u64,
}

/// One line with a value.
struct Sample<'a> {
    /// What follows the family's name, such as `_total`.
    suffix: &'a str,
    labels: Vec<(&'a str, String)>,
    value: f64,
}

/// Reads what `Metrics::encode` has written.
pub(crate) fn translate(text: &str, period: Period) -> Vec<Metric> {
    let families = text.strip_prefix("# HELP ").unwrap_or_default().split("\n# HELP ");
    families.filter_map(|family| of_family(family, period)).flatten().collect()
}

fn of_family(text: &str, period: Period) -> Option<Vec<Metric>> {
    let mut lines = text.lines();
    let (name, help) = lines.next()?.split_once(' ')?;
    let kind = lines.next()?.rsplit(' ').next()?;
    let samples: Vec<_> = lines.filter_map(|line| Sample::parse(line.strip_prefix(name)?)).collect();
    let aggregation_temporality = Temporality::Cumulative.into();
    let numbers = |samples: &[Sample<'_>]| samples.iter().map(|sample| sample.number(period)).collect();
    let parts: Vec<Data> = match kind {
        "counter" => samples
            .chunks(POINTS_MAX)
            .map(|part| {
                Data::Sum(Sum { data_points: numbers(part), aggregation_temporality, is_monotonic: true })
            })
            .collect(),
        "histogram" => histograms(&samples, period)
            .chunks(POINTS_MAX)
            .map(|part| Data::Histogram(Histogram { data_points: part.to_vec(), aggregation_temporality }))
            .collect(),
        _ => {
            samples.chunks(POINTS_MAX).map(|part| Data::Gauge(Gauge { data_points: numbers(part) })).collect()
        }
    };
    let unit = match name.rsplit('_').next() {
        Some("seconds") => "s",
        Some("bytes") => "By",
        _ => "",
    };
    let metric = |data| Metric {
        name: name.to_owned(),
        description: help.to_owned(),
        unit: unit.to_owned(),
        data: Some(data),
    };
    Some(parts.into_iter().map(metric).collect())
}

/// Each histogram begins with its sum. Its buckets include the earlier ones, which those of OTLP don't.
fn histograms(samples: &[Sample<'_>], period: Period) -> Vec<HistogramPoint> {
    let mut points: Vec<HistogramPoint> = Vec::new();
    for sample in samples {
        match (sample.suffix, points.last_mut()) {
            ("_sum", _) => points.push(HistogramPoint {
                start_time_unix_nano: period.start_ns,
                time_unix_nano: period.now_ns,
                sum: Some(sample.value),
                attributes: sample.attributes(),
                ..HistogramPoint::default()
            }),
            ("_bucket", Some(point)) => {
                point.bucket_counts.push((sample.value as u64).saturating_sub(point.count));
                point.count = point.count.max(sample.value as u64);
                let bound = sample
                    .labels
                    .iter()
                    .find(|(name, _)| *name == "le")
                    .and_then(|(_, bound)| bound.parse().ok());
                point.explicit_bounds.extend(bound.filter(|bound: &f64| bound.is_finite()));
            }
            _ => {}
        }
    }
    points
}

impl<'a> Sample<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (series, value) = line.rsplit_once(' ')?;
        let (suffix, mut rest) = series.split_once('{').unwrap_or((series, ""));
        let mut labels = Vec::new();
        while let Some((name, quoted)) = rest.trim_start_matches(',').split_once("=\"") {
            let (mut letters, mut text) = (quoted.chars(), String::new());
            loop {
                match letters.next()? {
                    '"' => break,
                    '\\' => {
                        text.push(letters.next().map(|letter| if letter == 'n' { '\n' } else { letter })?)
                    }
                    letter => text.push(letter),
                }
            }
            labels.push((name, text));
            rest = letters.as_str();
        }
        Some(Self { suffix, labels, value: value.parse().ok()? })
    }

    /// To Prometheus, an empty label is none.
    fn attributes(&self) -> Vec<KeyValue> {
        self.labels
            .iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| KeyValue::new(*name, value.as_str()))
            .collect()
    }

    fn number(&self, period: Period) -> NumberPoint {
        NumberPoint {
            start_time_unix_nano: period.start_ns,
            time_unix_nano: period.now_ns,
            as_double: Some(self.value),
            attributes: self.attributes(),
        }
    }
}
