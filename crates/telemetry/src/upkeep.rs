//! What a node does at intervals: it reports its statistics to control, and exports its metrics.

use crate::metrics::{Period, translate};
use crate::report::requests_of;
use crate::{Subject, Telemetry};
use atoll_model::{Signal, TelemetrySpec};
use atoll_process::clock::unix_ms;
use atoll_process::{Drain, Metrics};
use atoll_wire::Message;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::stats::Report;
use atoll_wire::stats::report::What;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tracing::debug;

/// Time between two reports. A busy control asks for more.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the end of a node waits for collectors, and for control.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const LAST_REPORT_TIMEOUT: Duration = Duration::from_millis(200);

/// The periodic work of a node's telemetry.
#[derive(Debug)]
pub struct Upkeep<F> {
    /// What the roles write to.
    pub telemetry: Telemetry,
    /// The node's registry.
    pub metrics: Metrics,
    /// The connection to control.
    pub node_plane: Channel,
    /// Finds the collector of a service's app.
    pub spec_of: F,
}

impl<F: Fn(&str) -> Option<TelemetrySpec> + Send + Sync + 'static> Upkeep<F> {
    /// Runs until the data path has ended, and then sends what is left. Metrics end with `released` already: from then
    /// on, the next process of the node may send the same series.
    pub async fn run(self, released: Drain, data_path: Drain) {
        let (this, start_ms) = (Arc::new(self), unix_ms());
        let exports = async {
            loop {
                sleep(Duration::from_millis(this.telemetry.exporter.config().metrics_interval_ms)).await;
                if !released.is_draining() {
                    let this = Arc::clone(&this);
                    let _done = spawn_blocking(move || this.export_metrics(start_ms)).await;
                }
            }
        };
        let reports = async {
            let (mut since, mut pause) = (Instant::now(), Duration::ZERO);
            loop {
                sleep(PAUSE_MIN).await;
                if since.elapsed() < pause {
                    this.telemetry.stats.collect();
                } else {
                    let interval = std::mem::replace(&mut since, Instant::now()).elapsed();
                    pause = this.report(interval, REPORT_TIMEOUT).await.min(PAUSE_MAX);
                }
            }
        };
        tokio::select! {
            () = exports => {}
            () = reports => {}
            () = data_path.forced() => {}
        }
        tokio::join!(
            this.report(PAUSE_MIN, LAST_REPORT_TIMEOUT),
            this.telemetry.exporter.flush(FLUSH_TIMEOUT)
        );
    }

    /// Returns the pause that control asks for. A report is not sent twice: control may have counted a part of it.
    async fn report(&self, interval: Duration, within: Duration) -> Duration {
        let Telemetry { exporter, stats, .. } = &self.telemetry;
        stats.collect();
        let links: Vec<_> = stats.take_pending().into_links().collect();
        let requests = links.iter().map(requests_of).fold(0, u64::saturating_add);
        let all = links
            .into_iter()
            .map(What::Link)
            .chain(stats.take_connections().into_iter().map(What::Connections))
            .chain(stats.take_resources().into_iter().map(What::Resources))
            .chain(exporter.sweep().into_iter().map(What::CollectorError));
        let reports: Vec<_> =
            all.map(|what| Report { what: Some(what), interval_ms: interval.as_millis() as u64 }).collect();
        if reports.is_empty() {
            return Duration::ZERO;
        }
        let mut control = NodePlaneClient::new(self.node_plane.clone());
        match timeout(within, control.report_stats(futures_util::stream::iter(reports))).await {
            Ok(Ok(reply)) => Duration::from_millis(reply.get_ref().pause_ms),
            failed => {
                debug!(?failed, "control has not taken the statistics");
                stats.lost(requests);
                Duration::ZERO
            }
        }
    }

    fn export_metrics(&self, start_ms: u64) {
        let Telemetry { exporter, stats, .. } = &self.telemetry;
        let period = Period {
            start_ns: start_ms.saturating_mul(1_000_000),
            now_ns: unix_ms().saturating_mul(1_000_000),
        };
        let resource = exporter.resource("atoll-node");
        let items = |metrics: &Metrics| {
            translate(&metrics.encode(), period).into_iter().map(|metric| metric.encode_to_vec().into())
        };
        if exporter.wants(Signal::Metrics, None) {
            items(&self.metrics)
                .for_each(|item| exporter.export(Signal::Metrics, Subject::default(), &resource, item));
        }
        for (cluster, series) in stats.series().by_service() {
            let Some(spec) = (self.spec_of)(&cluster) else { continue };
            let (own, subject) = (Metrics::new(), Subject { cluster: &cluster, spec: Some(&spec) });
            own.register_collector(series);
            items(&own).for_each(|item| exporter.export_to_app(Signal::Metrics, subject, &resource, &item));
        }
    }
}
