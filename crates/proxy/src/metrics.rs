//! Metrics of the data path. Labels are closed sets.

use atoll_model::{Hop, Reason};
use atoll_process::Metrics;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

/// Labels of a failed request: where and why it failed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct FailureLabels {
    hop: &'static str,
    reason: &'static str,
}

/// Label of a connection that the server closed because of its client: the error code of HTTP/2 (RFC 9113, section 7).
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ConnectionLabels {
    code: u32,
}

/// Label of a response: the class of its status.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct StatusLabels {
    /// Class such as `2xx`.
    class: &'static str,
}

const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// The metrics of one role in one process. Clones share them.
#[derive(Debug, Clone)]
pub struct ProxyMetrics {
    /// Connections accepted. Minus `connections_closed`: those open.
    pub connections_opened: Counter,
    /// Connections that have ended.
    pub connections_closed: Counter,
    /// Connections refused at the cap, or because of overload.
    pub connections_refused: Counter,
    /// HTTP/2 connections closed because their client broke the protocol or sent too much of something.
    pub connection_errors: Family<ConnectionLabels, Counter>,
    /// What the process refuses because of overload: 0 nothing, 1 new connections, 2 also new requests.
    pub overload: Gauge,
    /// Handshakes that failed.
    pub handshake_errors: Counter,
    /// Errors of `accept`.
    pub accept_errors: Counter,
    /// Requests in flight.
    pub in_flight: Gauge,
    /// Panics that were contained.
    pub panics: Counter,
    /// Connections cut at a drain's deadline or after a denial.
    pub connections_cut: Counter,
    /// Connections closed because their peer did not read its responses.
    pub connections_stalled: Counter,
    /// Connections made to the next hop.
    pub upstream_connects: Counter,
    /// Connections to the next hop that could not be made.
    pub upstream_connect_errors: Counter,
    /// Connections to the next hop that took no more requests because it fell silent.
    pub upstream_suspects: Counter,
    /// Unsent requests that wait for a silent path.
    pub requests_held: Gauge,
    /// Requests that could not wait, because too many did.
    pub hold_overflows: Counter,
    /// Tunnels whose requests go through a relay, over all workers.
    pub tunnels_relayed: Gauge,
    /// Tunnel connections whose sending rate the queue limiter caps.
    pub tunnels_rate_capped: Gauge,
    /// Requests sent again because a reused connection had gone stale.
    pub stale_retries: Counter,
    /// Attempts sent to an unhealthy instance because none is healthy.
    pub unhealthy_picks: Counter,
    /// Instances that got no requests for a while because of their responses.
    pub ejections: Counter,
    /// The same, if only the one or two clients that got the errors avoid the instance.
    pub client_ejections: Counter,
    /// Access log lines dropped because the writer was too far behind.
    pub access_log_dropped: Counter,
    /// Time from a TCP connection's `accept` to the first step of its handshake.
    pub accept_wait_seconds: Histogram,
    /// Time from a request's head to its response's head.
    pub head_seconds: Histogram,
    /// Responses by class of status, from `1xx` to `5xx`.
    statuses: [Counter; CLASSES.len()],
    failures: Family<FailureLabels, Counter>,
}

impl ProxyMetrics {
    /// Registers the metrics as `atoll_<role>_…`. Once for each role in a process.
    #[must_use]
    pub fn register(metrics: &Metrics, role: &str) -> Self {
        let counter = |name: &str, help: &str| metrics.counter(&format!("atoll_{role}_{name}"), help);
        let statuses: Family<StatusLabels, Counter> =
            metrics.counters(&format!("atoll_{role}_responses"), "Answers by status class");
        Self {
            connections_opened: counter("connections_opened", "Connections taken"),
            connections_closed: counter("connections_closed", "Connections that have ended"),
            connections_refused: counter(
                "connections_refused",
                "Connections refused at the cap or because of overload",
            ),
            connection_errors: metrics.counters(
                &format!("atoll_{role}_connection_errors"),
                "HTTP/2 connections closed because of their client, by error code (RFC 9113, section 7)",
            ),
            overload: metrics.gauge(
                &format!("atoll_{role}_overload"),
                "What is refused because of overload: 0 nothing, 1 new connections, 2 also new requests",
            ),
            handshake_errors: counter("handshake_errors", "TLS handshakes that failed"),
            accept_errors: counter("accept_errors", "Errors of accept"),
            in_flight: metrics.gauge(&format!("atoll_{role}_requests_in_flight"), "Requests in flight"),
            panics: counter("panics", "Panics that were contained"),
            connections_cut: counter("connections_cut", "Connections cut by deadline or denial"),
            connections_stalled: counter(
                "connections_stalled",
                "Connections whose peer took nothing for too long",
            ),
            upstream_connects: counter("upstream_connects", "Connections made to the next hop"),
            upstream_connect_errors: counter(
                "upstream_connect_errors",
                "Connections to the next hop that could not be made",
            ),
            upstream_suspects: counter(
                "upstream_suspects",
                "Connections that took no more requests because the next hop fell silent",
            ),
            requests_held: metrics
                .gauge(&format!("atoll_{role}_requests_held"), "Unsent requests that wait for a silent path"),
            hold_overflows: counter(
                "hold_overflows",
                "Requests that could not wait for a silent path, because too many did",
            ),
            tunnels_relayed: metrics.gauge(
                &format!("atoll_{role}_tunnels_relayed"),
                "Tunnels that go through a relay, over all workers",
            ),
            tunnels_rate_capped: metrics.gauge(
                &format!("atoll_{role}_tunnels_rate_capped"),
                "Tunnel connections whose sending rate the queue limiter caps",
            ),
            ejections: counter(
                "ejections",
                "Instances that got no requests for a while because of their responses",
            ),
            client_ejections: counter(
                "client_ejections",
                "Instances that one or two clients avoided for a while because of the responses that they got",
            ),
            unhealthy_picks: counter(
                "unhealthy_picks",
                "Tries that went to an instance that is not healthy, because none is",
            ),
            stale_retries: counter("stale_retries", "Requests sent again on a fresh connection"),
            access_log_dropped: counter("access_log_dropped", "Access log lines dropped"),
            accept_wait_seconds: metrics.seconds(
                &format!("atoll_{role}_accept_wait_seconds"),
                "From a TCP connection's accept to the first step of its handshake",
            ),
            head_seconds: metrics.seconds(
                &format!("atoll_{role}_response_head_seconds"),
                "From a request's head to its answer's head",
            ),
            statuses: CLASSES.map(|class| statuses.get_or_create(&StatusLabels { class }).clone()),
            failures: metrics
                .counters(&format!("atoll_{role}_failures"), "Answers that Atoll made, by reason"),
        }
    }

    /// Creates metrics that are not exported.
    #[must_use]
    pub fn unregistered() -> Self {
        Self::register(&Metrics::new(), "unregistered")
    }

    /// Counts a response by its status.
    pub fn answered(&self, status: u16) {
        let class = usize::from(status / 100).clamp(1, CLASSES.len());
        self.statuses[class - 1].inc();
    }

    /// Counts an HTTP/2 connection that was closed because of its client.
    pub fn connection_failed(&self, code: u32) {
        // Codes that don't exist can't be sent by the server.
        self.connection_errors.get_or_create(&ConnectionLabels { code }).inc();
    }

    /// Counts a failed request.
    pub fn failed(&self, hop: Hop, reason: Reason) {
        self.failures.get_or_create(&FailureLabels { hop: hop.as_str(), reason: reason.code() }).inc();
    }
}
