//! What the edge keeps of a request.

use atoll_model::{Hop, Reason, RegionName};
use atoll_proxy::http::trace::{TraceContext, clipped};
use atoll_stats::diagnosis::{Outcome, RecentRequest};
use http::Version;
use std::net::IpAddr;
use std::sync::Arc;

/// The texts of a record, in the order in which they become known.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Text {
    Id,
    Method,
    Host,
    Path,
    Instance,
    Revision,
}

/// Room for the ids of an instance and its revision.
const IDS_BYTES: usize = 56;

/// Copies of a request's texts in one allocation. The originals would keep their connection's buffers alive.
#[derive(Debug, Clone, Default)]
pub(crate) struct Texts {
    all: String,
    /// Where each text begins, and the last one ends.
    bounds: [u16; 7],
}

impl Texts {
    /// Takes the texts up to the path.
    pub(crate) fn new(texts: [&str; 4]) -> Self {
        let length: usize = texts.iter().map(|text| clipped(text).len()).sum();
        let mut new = Self { all: String::with_capacity(length + IDS_BYTES), bounds: [0; 7] };
        new.append(Text::Id, &texts);
        new
    }

    /// Adds the texts from `first` on.
    pub(crate) fn append(&mut self, first: Text, texts: &[&str]) {
        for (end, text) in self.bounds[first as usize + 1..].iter_mut().zip(texts) {
            self.all.push_str(clipped(text));
            *end = self.all.len() as u16;
        }
    }

    /// Empty if it is not known.
    pub(crate) fn get(&self, text: Text) -> &str {
        self.all.get(self.bounds[text as usize].into()..self.bounds[text as usize + 1].into()).unwrap_or("")
    }
}

/// A request that has ended.
#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub(crate) texts: Texts,
    /// When it ended, ms since 1970.
    pub(crate) ended_ms: u64,
    pub(crate) duration_us: u64,
    pub(crate) client: IpAddr,
    pub(crate) version: Version,
    pub(crate) route: Option<Arc<str>>,
    pub(crate) region: Option<RegionName>,
    /// Empty if the platform refused the request.
    pub(crate) cache: &'static str,
    /// The hop that made the response or broke it off, and why.
    pub(crate) refused: Option<(Hop, Reason)>,
    pub(crate) tries: u8,
    /// The service to which its first instance has had it replayed.
    pub(crate) replay_target: Option<Arc<str>>,
    /// The region that relayed its last attempt.
    pub(crate) relay: Option<RegionName>,
    pub(crate) trace: Option<TraceContext>,
    pub(crate) outcome: Outcome,
}

impl Record {
    pub(crate) const fn began_ms(&self) -> u64 {
        self.ended_ms.saturating_sub(self.duration_us / 1000)
    }

    pub(crate) fn protocol(&self) -> &'static str {
        match self.version {
            Version::HTTP_10 => "HTTP/1.0",
            Version::HTTP_2 => "HTTP/2",
            Version::HTTP_3 => "HTTP/3",
            _ => "HTTP/1.1",
        }
    }

    /// The request as the API shows it. Control names the edge.
    pub(crate) fn describe(&self, cluster: &str) -> RecentRequest {
        let known = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let [id, method, host, path] =
            [Text::Id, Text::Method, Text::Host, Text::Path].map(|text| self.texts.get(text).to_owned());
        let mut names = cluster.split('/').skip(1);
        RecentRequest {
            id,
            at_ms: self.began_ms(),
            edge: String::new(),
            site: String::new(),
            app: names.next().unwrap_or("").to_owned(),
            service: names.next().and_then(known),
            route: self.route.as_deref().and_then(known),
            method,
            host,
            path,
            protocol: self.protocol().to_owned(),
            client: self.client.to_string(),
            status: self.outcome.status,
            reason: self.refused.map(|(_, reason)| reason.code().to_owned()),
            cache: known(self.cache),
            region: self.region.as_ref().map(ToString::to_string),
            instance: known(self.texts.get(Text::Instance)),
            revision: known(self.texts.get(Text::Revision)),
            tries: self.tries,
            replay: self.replay_target.as_deref().and_then(|cluster| known(cluster.split_once('/')?.1)),
            relay: self.relay.as_ref().map(ToString::to_string),
            trace_id: self.trace.as_ref().map(TraceContext::trace_id_text),
            duration_ms: self.duration_us as f64 / 1e3,
            hops: self.outcome.times.listed(),
            verdict: self.outcome.verdict(),
        }
    }

    #[cfg(test)]
    pub(crate) fn sample(id: &str, path: &str, status: u16) -> Self {
        let times = atoll_stats::diagnosis::EdgeTimings::default().into();
        Self {
            texts: Texts::new([id, "GET", "a.example", path]),
            ended_ms: 0,
            duration_us: 0,
            client: [192, 0, 2, 1].into(),
            version: Version::HTTP_2,
            route: None,
            region: None,
            cache: "",
            refused: None,
            tries: 1,
            replay_target: None,
            relay: None,
            trace: None,
            outcome: Outcome {
                status,
                reason: None,
                is_from_route: false,
                has_waited_in_vain: false,
                times,
                slow: std::time::Duration::MAX,
            },
        }
    }
}
