//! The output of an instance's program, and its export to collectors.

use super::{HostContext, Instance};
use crate::logs::{LogFile, LogPosition};
use crate::telemetry::Source;
use atoll_wire::sidecar::SidecarState;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The file's name within the instance's folder.
pub(super) const FILE: &str = "output.log";

/// Where the program's output goes.
pub(super) struct Output {
    pub(super) log: Arc<LogFile>,
    /// The end of the output before the current start of the program.
    pub(super) mark: LogPosition,
    pub(super) telemetry: Source,
    /// Has one task while a collector wants the output.
    pub(super) exporting: JoinSet<()>,
}

impl Output {
    pub(super) fn new(context: &HostContext, folder: &Path, sidecar: &watch::Receiver<SidecarState>) -> Self {
        Self {
            log: context.open_log(folder.join(FILE)),
            mark: LogPosition::default(),
            telemetry: Source::new(&context.reporting.telemetry, sidecar),
            exporting: JoinSet::new(),
        }
    }
}

impl Instance {
    /// Keeps the output beyond the instance's folder.
    pub(super) async fn retire_output(&self) {
        let (logs, log) = (self.context.reporting.retired_logs.clone(), Arc::clone(&self.output.log));
        let instance = self.saved.instance.clone();
        if let Ok(Err(cause)) = tokio::task::spawn_blocking(move || logs.keep(&instance, &log)).await {
            tracing::warn!(instance = %self.saved.instance, %cause, "its output could not be kept");
        }
    }

    /// Begins or ends the export of the output, as collectors want it.
    pub(super) fn follow_collectors(&mut self) {
        if !self.output.telemetry.wants_output() {
            self.output.exporting = JoinSet::new();
        } else if self.output.exporting.is_empty() {
            self.output
                .exporting
                .spawn(self.output.telemetry.clone().export_output(Arc::clone(&self.output.log)));
        }
    }
}
