//! How busy the instance says it is, in a report of the ORCA format: a response field, or a trailer of gRPC's servers.

use atoll_proxy::{Body, BodyError};
use atoll_wire::Message as _;
use atoll_wire::sidecar::LoadReport;
use bytes::Bytes;
use data_encoding::{BASE64, BASE64_NOPAD};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body as HttpBody, Frame, SizeHint};
use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

const REPORT: HeaderName = HeaderName::from_static("endpoint-load-metrics");
/// The same in Protobuf alone, as gRPC writes it.
const REPORT_BIN: HeaderName = HeaderName::from_static("endpoint-load-metrics-bin");

/// How long a report counts.
const COUNTS_FOR: Duration = Duration::from_secs(60);

/// The last report, from 0 for idle to 1 for fully used, and its time. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Utilization(Rc<Cell<Option<(f64, Instant)>>>);

impl Utilization {
    /// Takes a report from fields or trailers, if there is one.
    pub(super) fn take(&self, fields: &HeaderMap) {
        let binary = || fields.get(REPORT_BIN).and_then(|value| of_protobuf(value.as_bytes()));
        let said = fields.get(REPORT).and_then(|value| read(value.to_str().ok()?)).or_else(binary);
        if let Some(said) = said.filter(|said| said.is_finite()) {
            // More than 1 is overload.
            self.0.set(Some((said.clamp(0.0, 1.0), Instant::now())));
        }
    }

    /// What the hops before read, in percent.
    pub(super) fn to_value(&self) -> Option<HeaderValue> {
        let (said, _) = self.0.get().filter(|(_, at)| at.elapsed() < COUNTS_FOR)?;
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is at most 100")]
        Some(HeaderValue::from((said * 100.0).round() as u16))
    }

    /// Looks for a report in the trailers of `body`.
    pub(super) fn watch(&self, body: Body) -> Body {
        Body::boxed(UtilizationBody { body, said: self.clone() })
    }
}

/// Reads `TEXT a=1,b=2`, `JSON {…}` or `BIN …`.
fn read(text: &str) -> Option<f64> {
    let (format, report) = text.split_once(' ')?;
    match format {
        "TEXT" => {
            let entries = || report.split(',').filter_map(|entry| entry.split_once(['=', ':']));
            let number = |name: &str| {
                let (_, value) = entries().find(|(key, _)| key.trim() == name)?;
                value.trim().parse().ok().filter(|value| *value > 0.0)
            };
            number("application_utilization").or_else(|| number("cpu_utilization"))
        }
        "JSON" => {
            let report: serde_json::Value = serde_json::from_str(report).ok()?;
            let number = |names: [&str; 2]| {
                let value = names.into_iter().find_map(|name| report.get(name))?.as_f64()?;
                (value > 0.0).then_some(value)
            };
            number(["application_utilization", "applicationUtilization"])
                .or_else(|| number(["cpu_utilization", "cpuUtilization"]))
        }
        "BIN" => of_protobuf(report.as_bytes()),
        _ => None,
    }
}

fn of_protobuf(text: &[u8]) -> Option<f64> {
    // gRPC's clients and servers may leave out the padding.
    let report = BASE64.decode(text).or_else(|_| BASE64_NOPAD.decode(text)).ok()?;
    let report = LoadReport::decode(&report[..]).ok()?;
    [report.application_utilization, report.cpu_utilization].into_iter().find(|value| *value > 0.0)
}

/// A response's body, whose trailers are read on their way.
struct UtilizationBody {
    body: Body,
    said: Utilization,
}

impl HttpBody for UtilizationBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let frame = std::task::ready!(Pin::new(&mut this.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(trailers) = frame.trailers_ref()
        {
            this.said.take(trailers);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_read_in_every_format() {
        let binary = LoadReport { cpu_utilization: 0.25, application_utilization: 0.0 }.encode_to_vec();
        let (padded, bare) = (BASE64.encode(&binary), BASE64_NOPAD.encode(&binary));
        for (name, value, expected) in [
            (REPORT, "TEXT cpu_utilization=0.3,application_utilization=0.7,eps=2", Some(70)),
            (REPORT, "TEXT cpu_utilization:0.3, named_metrics.a:1", Some(30)),
            (REPORT, r#"JSON {"cpu_utilization": 0.5}"#, Some(50)),
            (REPORT, r#"JSON {"applicationUtilization": 1.5, "cpuUtilization": 0.1}"#, Some(100)),
            (REPORT, &format!("BIN {padded}"), Some(25)),
            (REPORT_BIN, &*bare, Some(25)),
            (REPORT, "TEXT eps=2", None),
            (REPORT, "TEXT cpu_utilization=NaN", None),
            (REPORT, "XML <a/>", None),
            (REPORT, "JSON {", None),
            (REPORT_BIN, "!", None),
        ] {
            let said = Utilization::default();
            let mut fields = HeaderMap::new();
            fields.insert(name, HeaderValue::from_str(value).expect("it is a value"));
            said.take(&fields);
            assert_eq!(said.to_value(), expected.map(|percent: u16| percent.into()), "{value}");
        }
    }
}
