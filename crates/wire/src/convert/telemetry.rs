//! An app's own collector.

use crate::record;
use atoll_model::{OtlpProtocol, Share, TelemetrySpec};

impl From<&TelemetrySpec> for record::Telemetry {
    fn from(spec: &TelemetrySpec) -> Self {
        Self {
            endpoint: spec.endpoint.clone(),
            grpc: spec.protocol == OtlpProtocol::Grpc,
            headers: spec.headers.as_ref().map(ToString::to_string).unwrap_or_default(),
            signals: spec.signals.iter().map(|signal| signal.as_str().to_owned()).collect(),
            sample: spec.sample.map(|share| share.hundredths().into()),
            slow_ms: spec.slow_ms,
        }
    }
}

/// Leaves out signals that this version does not know.
impl From<&record::Telemetry> for TelemetrySpec {
    fn from(record: &record::Telemetry) -> Self {
        Self {
            endpoint: record.endpoint.clone(),
            protocol: if record.grpc { OtlpProtocol::Grpc } else { OtlpProtocol::Http },
            headers: record.headers.parse().ok(),
            signals: record.signals.iter().filter_map(|name| name.parse().ok()).collect(),
            sample: record
                .sample
                .map(|share| u16::try_from(share).map_or(Share::ALL, Share::from_hundredths)),
            slow_ms: record.slow_ms,
        }
    }
}
