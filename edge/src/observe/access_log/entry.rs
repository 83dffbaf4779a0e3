//! The fields of the access log, in a line of JSON and in a log record of OTLP.

use crate::observe::record::{Record, Text};
use atoll_model::SiteName;
use atoll_wire::Message;
use atoll_wire::otlp::log_record::Severity;
use atoll_wire::otlp::{KeyValue, LogRecord};
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};
use std::borrow::Cow;
use std::io;
use std::sync::Arc;

/// What only the access log says about a request.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    pub(crate) user_agent: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) protection: Vec<String>,
}

/// What is known of one request at its end.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) record: Record,
    pub(crate) notes: Option<Box<Notes>>,
    pub(crate) edge: SiteName,
    pub(crate) cluster: Option<Arc<str>>,
    pub(crate) request_bytes: u64,
    pub(crate) response_bytes: u64,
    pub(crate) head_us: Option<u64>,
    /// At gateway, sidecar and instance.
    pub(crate) behind_us: [Option<u64>; 3],
}

#[derive(Serialize)]
#[serde(untagged)]
enum Value<'a> {
    Text(Cow<'a, str>),
    Number(u64),
    List(&'a [String]),
}

fn text<'a>(text: impl Into<Cow<'a, str>>) -> Option<Value<'a>> {
    Some(Value::Text(text.into()))
}

fn known(value: &str) -> Option<Value<'_>> {
    text(value).filter(|_| !value.is_empty())
}

fn number<'a>(number: impl Into<u64>) -> Option<Value<'a>> {
    Some(Value::Number(number.into()))
}

/// Lists each field with its attribute in OTLP, and its value; one without a value is left out.
macro_rules! fields {
    (|$entry:ident, $record:ident| $($field:ident, $attribute:literal => $value:expr;)+) => {
        /// A field of the access log. `docs/guides/observe/telemetry.md` explains them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Field { $($field,)+ }

        impl Field {
            pub(crate) const ALL: &[Self] = &[$(Self::$field,)+];

            /// Empty for what a log record has a place of its own for.
            const fn attribute(self) -> &'static str {
                match self { $(Self::$field => $attribute,)+ }
            }

            fn value(self, $entry: &Entry) -> Option<Value<'_>> {
                let $record = &$entry.record;
                match self { $(Self::$field => $value,)+ }
            }
        }
    };
}

fields! { |entry, record|
    TimeMs, "" => number(record.began_ms());
    RequestId, "atoll.request_id" => text(record.texts.get(Text::Id));
    ClientIp, "client.address" => text(record.client.to_string());
    Protocol, "atoll.protocol" => text(record.protocol());
    Method, "http.request.method" => text(record.texts.get(Text::Method));
    Host, "server.address" => text(record.texts.get(Text::Host));
    Path, "url.path" => text(record.texts.get(Text::Path));
    Status, "http.response.status_code" => number(record.outcome.status);
    DurationUs, "atoll.duration_us" => number(record.duration_us);
    RequestBytes, "http.request.body.size" => number(entry.request_bytes);
    ResponseBytes, "http.response.body.size" => number(entry.response_bytes);
    Edge, "" => text(entry.edge.as_str());
    Cluster, "atoll.cluster" => text(entry.cluster.as_deref()?);
    Route, "http.route" => text(record.route.as_deref()?);
    Region, "atoll.region" => text(record.region.as_ref()?.as_str());
    Instance, "atoll.instance" => known(record.texts.get(Text::Instance));
    Revision, "atoll.revision" => known(record.texts.get(Text::Revision));
    Cache, "atoll.cache" => text(record.cache);
    Reason, "atoll.reason" => text(record.refused?.1.code());
    Hop, "atoll.hop" => text(record.refused?.0.as_str());
    Tries, "atoll.tries" => number(record.tries);
    Replay, "atoll.replay" => text(record.replay_target.as_deref()?);
    Relay, "atoll.relay" => text(record.relay.as_ref()?.as_str());
    HeadUs, "atoll.head_us" => number(entry.head_us?);
    GatewayUs, "atoll.gateway_us" => number(entry.behind_us[0]?);
    SidecarUs, "atoll.sidecar_us" => number(entry.behind_us[1]?);
    AppUs, "atoll.app_us" => number(entry.behind_us[2]?);
    UserAgent, "user_agent.original" => text(entry.notes.as_ref()?.user_agent.as_deref()?);
    TraceId, "" => text(record.trace?.trace_id_text());
    User, "user.id" => text(entry.notes.as_ref()?.user.as_deref()?);
    Protection, "atoll.protection" => Some(&*entry.notes.as_ref()?.protection).filter(|all| !all.is_empty()).map(Value::List);
}

impl Entry {
    /// JSON escapes quotes and control characters, so a line stays a line.
    pub(super) fn write_line(&self, fields: &[Field], mut to: impl io::Write) -> io::Result<()> {
        serde_json::Serializer::new(&mut to)
            .collect_map(fields.iter().filter_map(|field| Some((field, field.value(self)?))))?;
        to.write_all(b"\n")
    }

    pub(crate) fn to_otlp(&self, fields: &[Field]) -> Bytes {
        let attribute = |field: &Field| {
            let key = Some(field.attribute()).filter(|key| !key.is_empty())?;
            Some(match field.value(self)? {
                Value::Text(text) => KeyValue::new(key, text.into_owned()),
                Value::Number(number) => KeyValue::new(key, number),
                Value::List(texts) => KeyValue::new(key, texts.join("; ")),
            })
        };
        let Record { texts, outcome, trace, .. } = &self.record;
        let path = if fields.contains(&Field::Path) { texts.get(Text::Path) } else { "-" };
        let record = LogRecord {
            time_unix_nano: self.record.began_ms().saturating_mul(1_000_000),
            observed_time_unix_nano: self.record.ended_ms.saturating_mul(1_000_000),
            severity_number: if outcome.failed_at().is_some() { Severity::Error } else { Severity::Info }
                .into(),
            event_name: "atoll.access".to_owned(),
            body: Some(format!("{} {path} {}", texts.get(Text::Method), outcome.status).into()),
            attributes: fields.iter().filter_map(attribute).collect(),
            trace_id: trace.map(|trace| trace.trace_id.to_vec()).unwrap_or_default(),
            span_id: trace.map(|trace| trace.span_id.to_vec()).unwrap_or_default(),
        };
        record.encode_to_vec().into()
    }
}
