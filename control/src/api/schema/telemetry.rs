//! An app's own collector.

use utoipa::ToSchema;

/// Where nodes send a service's telemetry over OTLP.
#[derive(ToSchema)]
pub(super) struct TelemetrySpec {
    /// The collector's base URL.
    endpoint: String,
    /// Default: `http/protobuf`.
    #[schema(required = false)]
    protocol: OtlpProtocol,
    /// The secret with the requests' header fields: `name=value,name=value`.
    headers: Option<String>,
    /// Default: all of them.
    #[schema(required = false)]
    signals: Vec<Signal>,
    /// The share of requests that is traced besides failed and slow ones, such as `5%`. Default: the platform's.
    sample: Option<String>,
    /// The time to the response's head from which a request is slow. Default: the platform's.
    slow_ms: Option<u64>,
}

#[derive(ToSchema)]
pub(super) enum OtlpProtocol {
    #[schema(rename = "http/protobuf")]
    Http,
    #[schema(rename = "grpc")]
    Grpc,
}

#[derive(ToSchema)]
#[schema(rename_all = "snake_case")]
pub(super) enum Signal {
    Traces,
    Metrics,
    AccessLogs,
    Logs,
}
