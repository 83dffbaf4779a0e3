//! Shows the metrics that filters define among the edge's own.

use super::activity::Apps;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::collections::HashMap;
use std::sync::Arc;

/// Tenants choose the names, so their number is bounded. `atoll protection` shows all.
const ORG_SERIES_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct FilterMetrics(pub(super) Arc<Apps>);

impl Collector for FilterMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let help = "The value of a metric that a WebAssembly filter defines.";
        let mut family =
            encoder.encode_descriptor("atoll_edge_filter_metric", help, None, MetricType::Gauge)?;
        let (apps, mut shown) = (self.0.all(), HashMap::<&str, usize>::new());
        for app in &apps {
            let (org, name) = app.name.split_once('/').unwrap_or_default();
            let shown = shown.entry(org).or_default();
            for (filter, telemetry) in app.filters() {
                for (metric, value) in telemetry.metrics().into_iter().take(ORG_SERIES_MAX - *shown) {
                    family
                        .encode_family(&[
                            ("org", org),
                            ("app", name),
                            ("filter", &filter),
                            ("name", &metric),
                        ])?
                        .encode_gauge(&value)?;
                    *shown += 1;
                }
            }
        }
        Ok(())
    }
}
