//! Passes on what belongs to one instance: its sidecar's spans and counts, and its output.

use crate::logs::{self, LogFile};
use atoll_model::{Signal, TelemetrySpec};
use atoll_process::clock::unix_ms;
use atoll_stats::org_of;
use atoll_telemetry::{Resource, Subject, Telemetry};
use atoll_wire::Message;
use atoll_wire::node::{LogLines, ReadLogs};
use atoll_wire::otlp::LogRecord;
use atoll_wire::sidecar::{SidecarState, SidecarTelemetry};
use atoll_wire::stats::{ConnectionStats, LinkStats};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio_stream::StreamExt;
use tracing::debug;

/// The pause after the output could not be read.
const PAUSE: Duration = Duration::from_secs(1);
/// Lines that are queued at once.
const LINES_MAX: usize = 256;

/// An instance as a source of telemetry.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    telemetry: Telemetry,
    /// Has the app's collector as it is now.
    state: watch::Receiver<SidecarState>,
    cluster: String,
    resource: Resource,
}

/// The collector in a sidecar's state.
pub(crate) fn spec_of(state: &SidecarState) -> Option<TelemetrySpec> {
    state.policy.as_ref()?.telemetry.as_ref().map(TelemetrySpec::from)
}

impl Source {
    pub(crate) fn new(telemetry: &Telemetry, state: &watch::Receiver<SidecarState>) -> Self {
        let SidecarState { cluster, instance, revision, .. } = &*state.borrow();
        let resource = telemetry.exporter.resource_of_instance(cluster, instance, revision);
        Self { telemetry: telemetry.clone(), state: state.clone(), cluster: cluster.clone(), resource }
    }

    /// Takes what the sidecar has sent. The host names the caller, so a sidecar speaks only for its own instance.
    pub(crate) fn take(&self, sent: SidecarTelemetry) {
        let Telemetry { exporter, stats, .. } = &self.telemetry;
        for link in sent
            .links
            .into_iter()
            .filter(|link| link.cluster.split('/').next() == self.cluster.split('/').next())
        {
            stats.add(LinkStats { caller: self.cluster.clone(), ..link });
        }
        for mut link in sent.commands {
            link.routes.iter_mut().for_each(|route| route.region.clone_from(&self.state.borrow().region));
            if link.caller.is_empty() || org_of(&link.caller) == org_of(&self.cluster) {
                stats.add(LinkStats { cluster: self.cluster.clone(), ..link });
            }
        }
        let instance = self.state.borrow().instance.clone();
        for link in sent.connections {
            stats.add_connections(&instance, ConnectionStats { caller: self.cluster.clone(), ..link });
        }
        exporter.lost(Signal::Traces, sent.spans_dropped);
        let spec = spec_of(&self.state.borrow());
        for span in sent.spans {
            exporter.export(
                Signal::Traces,
                Subject { cluster: &self.cluster, spec: spec.as_ref() },
                &self.resource,
                span,
            );
        }
    }

    /// Whether a collector wants what the instance writes.
    pub(crate) fn wants_output(&self) -> bool {
        self.telemetry.exporter.wants(Signal::Logs, spec_of(&self.state.borrow()).as_ref())
    }

    /// Exports the output until the file is closed. A file beside it says where a restarted host goes on.
    pub(crate) async fn export_output(self, log: Arc<LogFile>) {
        let mark = log.path().with_extension("exported");
        let mut position =
            tokio::fs::read_to_string(&mark).await.ok().and_then(|text| text.parse().ok()).unwrap_or(0);
        let read =
            |after| logs::read(&log, ReadLogs { follow: true, after: Some(after), ..ReadLogs::default() });
        let mut answers = read(position);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(answer) => {
                    self.export_lines(&answer).await;
                    if let Some(last) = answer.lines.last() {
                        position = last.position;
                        // Without the mark, a restart repeats lines.
                        let _noted = note(&mark, position).await;
                    }
                }
                Err(cause) => {
                    debug!(%cause, "an instance's output can't be read for its collector");
                    tokio::time::sleep(PAUSE).await;
                    answers = read(position);
                }
            }
        }
    }

    async fn export_lines(&self, answer: &LogLines) {
        let (exporter, spec) = (&self.telemetry.exporter, spec_of(&self.state.borrow()));
        let subject = Subject { cluster: &self.cluster, spec: spec.as_ref() };
        exporter.lost(Signal::Logs, answer.lost);
        for lines in answer.lines.chunks(LINES_MAX) {
            exporter.make_room(Signal::Logs, subject).await;
            let observed_time_unix_nano = unix_ms().saturating_mul(1_000_000);
            for line in lines {
                let record = LogRecord {
                    time_unix_nano: line.at_ms.saturating_mul(1_000_000),
                    observed_time_unix_nano,
                    body: Some(line.text.as_str().into()),
                    ..LogRecord::default()
                };
                exporter.export(Signal::Logs, subject, &self.resource, record.encode_to_vec().into());
            }
        }
    }
}

/// Overwrites the position in place, so that a host that is killed leaves no empty file.
async fn note(mark: &Path, position: u64) -> std::io::Result<()> {
    let mut file = tokio::fs::OpenOptions::new().write(true).create(true).truncate(false).open(mark).await?;
    file.write_all(format!("{position:020}").as_bytes()).await?;
    file.flush().await
}
