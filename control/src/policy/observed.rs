//! The traffic of an app within a window of time.

use atoll_api_types::policy::TrafficWindow;
use atoll_model::ClusterName;
use atoll_stats::connections::{ConnectionLink, LinkProtocol, Peer};
use atoll_stats::history::{HOUR_MS, ObservedSeconds, hour_of};
use atoll_wire::stats::ConnectionCounts;
use std::collections::{BTreeMap, BTreeSet};

/// The method under which connections and flows are counted.
const STREAM_METHOD: &str = "CONNECT";

#[derive(Debug, Default)]
pub(crate) struct ObservedTraffic {
    pub window: TrafficWindow,
    /// From and to the app's services.
    pub calls: Vec<ObservedCalls>,
    pub connections: Vec<(ConnectionLink, ConnectionCounts)>,
    /// By caller, the first hour with an external connection. It may be before the window.
    pub first_external_hours: BTreeMap<String, u32>,
}

/// The requests of one caller to one endpoint.
#[derive(Debug)]
pub(crate) struct ObservedCalls {
    /// `None`: clients of the edges.
    pub caller: Option<ClusterName>,
    pub service: ClusterName,
    pub method: &'static str,
    /// Empty: the paths have no template.
    pub template: String,
    pub count: u64,
    /// Those with a status of 500 or above.
    pub failures: u64,
}

impl ObservedCalls {
    pub(super) fn is_stream(&self) -> bool {
        self.method == STREAM_METHOD
    }

    /// `None` for methods that are counted together.
    pub(super) fn known_method(&self) -> Option<&'static str> {
        Some(self.method).filter(|method| *method != "_OTHER")
    }
}

impl ObservedTraffic {
    /// Adds the streams that were opened before the window and are open in it, such as those of a database's pool.
    pub(crate) fn add_older_streams(&mut self) {
        let streams = self.calls.iter().filter(|calls| calls.is_stream());
        let mut known: BTreeSet<_> =
            streams.map(|calls| (calls.caller.clone(), calls.service.clone())).collect();
        for (link, counts) in self.connections.iter().filter(|(link, _)| link.protocol != LinkProtocol::Http)
        {
            if let Peer::Service(service) = &link.peer
                && let (Ok(caller), Ok(service)) =
                    (link.caller.parse::<ClusterName>(), service.parse::<ClusterName>())
                && known.insert((Some(caller.clone()), service.clone()))
            {
                let (method, count) = (STREAM_METHOD, counts.opened.max(1));
                self.calls.push(ObservedCalls {
                    caller: Some(caller),
                    service,
                    method,
                    template: String::new(),
                    count,
                    failures: 0,
                });
            }
        }
    }

    /// Says if external connections are known for a part of the window only, as after an upgrade of their hosts.
    pub(super) fn late_egress_note(&self, service: &ClusterName) -> Option<String> {
        let first = *self.first_external_hours.get(&service.to_string())?;
        let hours = hour_of(self.window.until_ms).saturating_sub(first) + 1;
        (first > hour_of(self.window.since_ms) + 1).then(|| {
            format!("all counted external connections of `{}` are from the last {hours}h", service.service)
        })
    }

    /// The connections of a service to destinations outside the platform.
    pub(super) fn egress_of(
        &self,
        service: &ClusterName,
    ) -> impl Iterator<Item = &(ConnectionLink, ConnectionCounts)> {
        let name = service.to_string();
        self.connections
            .iter()
            .filter(move |(link, _)| link.caller == name && !matches!(link.peer, Peer::Service(_)))
    }
}

/// The part of the time since `first_hour` in which the app existed and control took reports.
pub(crate) fn window_of(
    observed: &ObservedSeconds,
    first_hour: u32,
    created_ms: u64,
    until_ms: u64,
) -> TrafficWindow {
    let hours = observed.range(first_hour.max(hour_of(created_ms))..);
    let first_hour = hours.clone().next().map_or_else(|| hour_of(until_ms), |(hour, _)| *hour);
    let since_ms = (u64::from(first_hour) * HOUR_MS).max(created_ms);
    let observed_s = hours.map(|(_, seconds)| u64::from(*seconds)).sum::<u64>();
    TrafficWindow { since_ms, until_ms, observed_s: observed_s.min(until_ms.saturating_sub(since_ms) / 1000) }
}

/// `app/service`.
pub(super) fn short_name(cluster: &ClusterName) -> String {
    format!("{}/{}", cluster.app, cluster.service)
}

#[cfg(test)]
pub(super) mod fixtures {
    use super::*;
    use atoll_model::app::CompiledApp;

    /// The app `shop` with `web`, `api` and `db`. `web_keys` and `tables` complete its manifest.
    pub(in crate::policy) fn shop(web_keys: &str, tables: &str) -> CompiledApp {
        let text = format!(
            "manifest = 1\napp = \"shop\"\n[regions]\nfra = {{ min = 1 }}\n[service.api]\nrun = [\"a\"]\n\
             [service.db]\nrun = [\"d\"]\nprotocol = \"tcp\"\n[service.web]\nrun = [\"w\"]\npublic = true\n{web_keys}\n{tables}"
        );
        atoll_manifest::parse(&text, "atoll.toml", std::path::Path::new("/")).unwrap().compile()
    }

    /// Reads lines such as `shop/web api GET /users/{id}`, and destinations of `web` with whether they were refused.
    pub(in crate::policy) fn traffic(
        calls: &[&'static str],
        egress: &[(&str, u16, bool)],
    ) -> ObservedTraffic {
        let calls = calls.iter().map(|line| {
            let words: Vec<_> = line.split(' ').collect();
            ObservedCalls {
                caller: format!("o/{}", words[0]).parse().ok(),
                service: format!("o/shop/{}", words[1]).parse().unwrap(),
                method: words[2],
                template: words.get(3).copied().unwrap_or_default().to_owned(),
                count: 1,
                failures: 0,
            }
        });
        let connections = egress.iter().map(|&(host, port, is_refused)| {
            let protocol = if port == 0 { LinkProtocol::Dns } else { LinkProtocol::Tcp };
            let link = ConnectionLink {
                caller: "o/shop/web".to_owned(),
                peer: Peer::external(host, port),
                protocol,
            };
            (
                link,
                ConnectionCounts {
                    opened: (!is_refused).into(),
                    refused: is_refused.into(),
                    ..Default::default()
                },
            )
        });
        ObservedTraffic { calls: calls.collect(), connections: connections.collect(), ..Default::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_that_begin_late_in_the_window_are_noted() {
        let note = |first_hour| {
            let traffic = ObservedTraffic {
                window: TrafficWindow { since_ms: 10 * HOUR_MS, until_ms: 100 * HOUR_MS, observed_s: 0 },
                first_external_hours: [("o/shop/web".to_owned(), first_hour)].into(),
                ..ObservedTraffic::default()
            };
            traffic.late_egress_note(&"o/shop/web".parse().unwrap())
        };
        assert_eq!(note(11), None);
        assert!(note(99).unwrap().ends_with("the last 2h"));
    }

    #[test]
    fn a_window_has_no_time_before_the_app_or_without_control() {
        let observed = ObservedSeconds::from([(10, 3600), (12, 1800)]);
        let window = |created_ms| {
            let window = window_of(&observed, 0, created_ms, 12 * HOUR_MS + 1_800_000);
            (window.since_ms, window.observed_s)
        };
        assert_eq!(window(0), (10 * HOUR_MS, 5400));
        assert_eq!(window(12 * HOUR_MS + 1_740_000), (12 * HOUR_MS + 1_740_000, 60));
    }
}
