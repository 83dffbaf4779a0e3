//! Counts a request when its response begins. Makes its span, its log entry and its record when it has ended.

use super::{Head, RequestContext};
use crate::observe::access_log::Entry;
use crate::observe::record::{Record, Text};
use atoll_model::{Hop, Reason, Signal, TelemetrySpec};
use atoll_process::clock::unix_ms;
use atoll_proxy::http::headers::{self, HopTimings};
use atoll_proxy::http::trace::{Span, SpanFacts, SpanKind};
use atoll_proxy::{ByteCount, Side};
use atoll_stats::CountedRequest;
use atoll_stats::diagnosis::{CANCELLED_STALL, EdgeTimings, Outcome, Place};
use atoll_stats::paths::known_method;
use atoll_telemetry::Subject;
use atoll_wire::otlp::KeyValue;
use atoll_wire::stats::UsageAmounts;
use std::time::Duration;

/// Whether a response is a page or a result. Other types may be streams or downloads, which clients end as they please.
pub(super) fn is_document(fields: &http::HeaderMap) -> bool {
    let content_type = fields.get(http::header::CONTENT_TYPE).map_or(&[][..], http::HeaderValue::as_bytes);
    matches!(
        content_type.split(|byte| *byte == b';').next(),
        Some(b"text/html" | b"application/json" | b"text/plain")
    )
}

impl RequestContext {
    pub(super) fn spec(&self) -> Option<&TelemetrySpec> {
        self.routing.cluster.as_ref()?.to.rules.telemetry.as_deref()
    }

    fn subject(&self) -> Subject<'_> {
        let owner = || self.routing.virtual_host.as_ref().map_or("", |virtual_host| virtual_host.owner());
        Subject {
            cluster: self.routing.cluster.as_ref().map_or_else(owner, |cluster| &cluster.to.text),
            spec: self.spec(),
        }
    }

    pub(super) fn start_span(&mut self) {
        let exporter = &self.worker.shared.observe.telemetry.exporter;
        self.log.span = exporter.sampling(self.spec()).map(|sampling| {
            let decide = || sampling.share.includes(rand::random());
            let parent = self
                .log
                .parent
                .map(|parent| if exporter.config().parent_based { parent } else { parent.sampled(decide()) });
            Span::start(parent, sampling)
        });
    }

    /// Gives a request that was not routed to the service of its domain, so that the app's owner sees it.
    fn find_owner(&mut self) {
        let snapshot = self.worker.shared.views.load();
        if self.routing.virtual_host.is_none() {
            self.routing.virtual_host = snapshot.hosts.find(self.log.texts.get(Text::Host)).cloned();
        }
        if let Some(virtual_host) = &self.routing.virtual_host {
            self.routing.cluster = snapshot.clusters.get(virtual_host.owner()).cloned();
        }
        self.start_span();
    }

    /// Notes and counts that the response begins, or that the client has given up before.
    pub(super) fn note_head(&mut self, status: u16) -> Head {
        if self.routing.cluster.is_none() {
            self.find_owner();
        }
        let took = self.request.started.elapsed();
        let is_from_app = self.source.refused.is_none()
            && (self.source.cache.is_some() || !self.source.hop_fields.is_empty());
        // Attempts for a stale hit go on in the background.
        let is_hit = self.source.cache.is_some_and(|cache| cache.forwarded.is_none());
        let mut remote = if is_hit { Default::default() } else { self.source.tries.remote.take() };
        let HopTimings { gateway_us, sidecar_us, app_us } = HopTimings::of(&self.source.hop_fields);
        let is_collapsed = self
            .source
            .cache
            .map_or(self.source.awaits_cache && status == Reason::ClientGone.status(), |cache| {
                cache.collapsed
            })
            || matches!(self.source.refused, Some((_, Reason::FetchFailed)));
        if remote.has_open_attempt() {
            self.source.tries.spend(1);
        }
        let lost = remote.lost().or_else(|| is_collapsed.then_some((Place::Instance, took)));
        let measured = EdgeTimings {
            head_us: micros(took),
            upload_us: self.log.uploaded.as_ref().map_or(0, |count| micros(count.starved_for())),
            download_us: 0,
            lost: lost.map(|(place, time)| (place, micros(time))),
            attempt_us: remote.answered.map(micros),
            behind_us: [gateway_us, sidecar_us, app_us],
        };
        let region = remote.region.or_else(|| self.hop_field(&headers::REGION)?.parse().ok());
        let cluster = self.subject().cluster;
        if !cluster.is_empty() {
            let (method, path) = (self.log.texts.get(Text::Method), self.log.texts.get(Text::Path));
            let (region, route) = (
                region.as_ref().map_or("", |region| region.as_str()),
                self.routing.route.as_deref().unwrap_or(""),
            );
            self.worker.recorder.count(&CountedRequest {
                cluster,
                region,
                route,
                method,
                path,
                status,
                is_from_app,
                is_cache_hit: is_hit,
                is_edge_error: self.is_edge_error(status, took),
                track: self.routing.track.as_ref().filter(|_| !is_hit),
                took,
            });
        }
        Head {
            status,
            measured,
            region,
            is_from_app,
            found_no_tunnel: remote.found_no_tunnel,
            replay_target: remote.replay_target,
            relay: remote.relay,
        }
    }

    /// Whether the app's settings have made the edge fail the request, which no sidecar counts.
    fn is_edge_error(&self, status: u16, took: Duration) -> bool {
        match self.source.refused {
            Some((_, Reason::FilterFailed | Reason::FilterLimit | Reason::CheckUnavailable)) => true,
            // The instance's response asks for the replay, and is a success to its sidecar.
            Some((
                _,
                Reason::ReplayInvalid
                | Reason::ReplayUnknownTarget
                | Reason::ReplayDenied
                | Reason::ReplayLoop,
            )) => true,
            Some((_, Reason::DeadlineExceeded)) => self.is_app_late(took, Duration::ZERO),
            // Its client has given up.
            None if self.source.awaits_authentication => took >= CANCELLED_STALL,
            // A filter that answers 503 closes the app on purpose, as for maintenance.
            _ => self.source.is_from_filter && status >= 500 && status != 503,
        }
    }

    /// Whether a missed deadline is the app's fault. A client can miss one at will: by a shorter one of its own, or by a
    /// slow upload or download.
    fn is_app_late(&self, took: Duration, download: Duration) -> bool {
        let upload = self.log.uploaded.as_ref().map(ByteCount::starved_for).unwrap_or_default();
        self.routing.total.is_some_and(|total| took >= total && upload + download <= total / 2)
    }

    /// Counts a response that began well, and that its deadline has cut off. To the sidecar, the client has left.
    #[cold]
    fn count_cut_response(&self, head: &Head, download_us: u64) {
        if self.source.refused.is_none()
            && self.is_app_late(self.request.started.elapsed(), Duration::from_micros(download_us))
        {
            let region = head.region.as_ref().map_or("", |region| region.as_str());
            let (route, track) = (self.routing.route.as_deref().unwrap_or(""), self.routing.track.clone());
            self.worker.recorder.count_late_error(self.subject().cluster, (region, route), track);
        }
    }

    /// Who has refused the request, or has broken its response off.
    fn ending(&self) -> Option<(Hop, Reason)> {
        let client_gone = Some((Hop::Edge, Reason::ClientGone));
        let Some(count) = &self.log.downloaded else { return client_gone };
        match count.failed() {
            // The edge has reset the stream itself, as after a WebSocket that ends without `close_notify`.
            Some(Side::Upstream)
                if self.log.uploaded.as_ref().and_then(ByteCount::failed) == Some(Side::Client)
                    && count.blame().is_none_or(|(_, reason)| reason == Reason::TunnelLost) =>
            {
                client_gone
            }
            Some(Side::Upstream) if self.source.refused.is_none() => {
                Some(count.blame().unwrap_or((Hop::Edge, Reason::TunnelLost)))
            }
            Some(Side::Client) => client_gone,
            None if !count.ended() => client_gone,
            _ => self.source.refused,
        }
    }

    fn record(&mut self, head: Head) -> Record {
        let (refused, duration_us) = (self.ending(), micros(self.request.started.elapsed()));
        let starved_us = self.log.downloaded.as_ref().map_or(0, |count| micros(count.starved_for()));
        let mut measured = EdgeTimings {
            download_us: duration_us.saturating_sub(head.measured.head_us + starved_us),
            ..head.measured
        };
        if self.log.awaits_document
            && matches!(refused, Some((_, Reason::ClientGone)))
            && measured.lost.is_none()
        {
            measured.head_us += starved_us;
            measured.lost = Some((Place::Instance, starved_us));
        }
        if matches!(refused, Some((_, Reason::DeadlineExceeded))) {
            self.count_cut_response(&head, measured.download_us);
        }
        // A client that leaves during an error page does not hide the error.
        let reason = self.source.refused.or(refused).map(|(hop, reason)| {
            (if head.found_no_tunnel { Place::Tunnel } else { Place::blamed(hop, reason) }, reason)
        });
        let slow = self.worker.shared.observe.telemetry.exporter.slow(self.spec());
        let mut texts = std::mem::take(&mut self.log.texts);
        if !self.source.hop_fields.is_empty() {
            texts.append(
                Text::Instance,
                &[headers::INSTANCE, headers::REVISION].map(|name| self.hop_field(&name).unwrap_or("")),
            );
        }
        Record {
            texts,
            ended_ms: unix_ms(),
            duration_us,
            client: self.request.client,
            version: self.request.version,
            route: self.routing.route.take(),
            region: head.region,
            cache: if self.source.refused.is_some() || self.log.downloaded.is_none() {
                ""
            } else {
                self.cache_status().word()
            },
            refused,
            tries: self.source.tries.used(),
            replay_target: head.replay_target,
            relay: head.relay,
            trace: self.log.span.map(|span| span.context).or(self.log.parent),
            outcome: Outcome {
                status: head.status,
                reason,
                is_from_route: !head.is_from_app,
                has_waited_in_vain: self.cache_status().has_waited_in_vain(),
                times: measured.into(),
                slow,
            },
        }
    }

    fn export_span(&self, span: Span, record: &Record, head_us: u64) {
        let facts = SpanFacts {
            kind: SpanKind::Server,
            started: self.request.started,
            method: known_method(record.texts.get(Text::Method)),
            route: record.route.as_deref().unwrap_or(""),
            host: record.texts.get(Text::Host),
            path: record.texts.get(Text::Path),
            request_id: record.texts.get(Text::Id),
            cluster: self.subject().cluster,
            head: (record.outcome.status, Duration::from_micros(head_us)),
            reason: record.outcome.reason.map(|(_, reason)| reason),
            tries: record.tries,
        };
        let of_edge = |attributes: &mut Vec<KeyValue>| {
            let texts = [
                ("url.scheme", if self.request.is_secure { "https" } else { "http" }),
                ("network.protocol.version", record.protocol().trim_start_matches("HTTP/")),
                ("client.address", &record.client.to_string()),
                ("atoll.cache", record.cache),
                ("atoll.region", record.region.as_ref().map_or("", |region| region.as_str())),
            ];
            attributes.extend(
                texts
                    .into_iter()
                    .filter(|(_, text)| !text.is_empty())
                    .map(|(key, text)| KeyValue::new(key, text)),
            );
        };
        if let Some(span) = span.finish(&facts, of_edge) {
            let shared = &self.worker.shared;
            shared.observe.telemetry.exporter.export(
                Signal::Traces,
                self.subject(),
                &shared.observe.resource,
                span,
            );
        }
    }

    /// Whether a file or a collector wants the service's access log.
    pub(super) fn is_logged(&self) -> bool {
        let shared = &self.worker.shared;
        shared.observe.access_log.is_some()
            || shared.observe.telemetry.exporter.wants(Signal::AccessLogs, self.spec())
    }

    fn write_entry(&mut self, record: &Record, measured: &EdgeTimings) {
        let (notes, shared) = (self.log.notes.take(), &self.worker.shared);
        let entry = Entry {
            record: record.clone(),
            notes,
            edge: shared.site.name.clone(),
            cluster: self.routing.cluster.as_ref().map(|cluster| cluster.to.text.clone()),
            request_bytes: self.log.uploaded.as_ref().map_or(0, ByteCount::bytes),
            response_bytes: self.log.downloaded.as_ref().map_or(0, ByteCount::bytes),
            head_us: self.log.downloaded.as_ref().map(|_| measured.head_us),
            behind_us: measured.behind_us,
        };
        let exporter = &shared.observe.telemetry.exporter;
        if exporter.wants(Signal::AccessLogs, self.spec()) {
            exporter.export(
                Signal::AccessLogs,
                self.subject(),
                &shared.observe.resource,
                entry.to_otlp(&shared.observe.access_log_fields),
            );
        }
        if let Some(log) = &shared.observe.access_log {
            log.write(entry);
        }
    }
}

impl Drop for RequestContext {
    fn drop(&mut self) {
        let head = self.log.head.take().unwrap_or_else(|| self.note_head(Reason::ClientGone.status()));
        let measured = head.measured;
        let record = self.record(head);
        if let Some(span) = self.log.span {
            self.export_span(span, &record, measured.head_us);
        }
        if self.is_logged()
            && (self.worker.shared.observe.access_log_sample.includes(rand::random())
                || record.outcome.is_problem())
        {
            self.write_entry(&record, &measured);
        }
        let cluster = self.subject().cluster;
        if !cluster.is_empty() {
            let [received_bytes, sent_bytes] = [&self.log.uploaded, &self.log.downloaded]
                .map(|count| count.as_ref().map_or(0, ByteCount::bytes));
            let amounts = UsageAmounts { requests: 1, received_bytes, sent_bytes, ..UsageAmounts::default() };
            self.worker.recorder.count_usage(cluster, &amounts);
        }
        self.worker.shared.observe.recent.push(self.worker.index, cluster, record);
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
