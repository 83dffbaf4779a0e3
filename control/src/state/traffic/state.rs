//! The statistics of all links, within their bounds. Pure.

use super::connections::ConnectionLinks;
use super::live::{LiveRates, RequestCounts, Sample};
use atoll_model::{AppProtocol, ClusterName, NodeName, SiteName};
use atoll_stats::history::{HOURS_KEPT, History, ObservedSeconds, hour_of};
use atoll_stats::paths::{PathLookup, Paths};
use atoll_stats::{Tally, has_room, org_of};
use atoll_wire::stats::{CollectorError, LinkStats};
use std::collections::{BTreeMap, BTreeSet};

/// How long a link stays in the graph without requests.
const SHOWN_MS: u64 = 3_600_000;
/// How long a node counts as one that reports, and a collector's error holds.
const FRESH_MS: u64 = 90_000;
/// Commands of one link that have a live rate.
const COMMANDS_MAX: usize = 128;
const ERROR_CHARS_MAX: usize = 500;
/// Links of all organizations; each takes about 500 bytes without its endpoints.
const LINKS_MAX: usize = 200_000;

/// The requests of one caller to one service: an edge of the service graph.
#[derive(Debug, Default)]
pub(crate) struct Link {
    pub live: LiveRates,
    /// The same by command, if the service is a database.
    pub commands: BTreeMap<String, LiveRates>,
    pub endpoints: Paths<History>,
}

impl Link {
    pub(crate) const fn is_shown(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.live.used_ms) < SHOWN_MS
    }

    /// Paths without a template take as much as one with.
    fn size(&self) -> usize {
        self.endpoints.nodes() + usize::from(!self.endpoints.is_empty())
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    links: usize,
    segments: usize,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// By service and caller; the caller of public requests is empty.
    links: BTreeMap<(String, String), Link>,
    by_org: BTreeMap<String, Usage>,
    segments: usize,
    segments_max: usize,
    pub connections: ConnectionLinks,
    pub observed: ObservedSeconds,
    reporters: BTreeMap<NodeName, u64>,
    /// By `org/app`, with their time.
    collector_errors: BTreeMap<String, (CollectorError, u64)>,
    expired_hour: u32,
}

impl State {
    pub(super) fn new(segments_max: usize) -> Self {
        Self { segments_max, ..Self::default() }
    }

    /// The links to the services with a prefix, each with service and caller.
    pub(crate) fn links<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str, &'a Link)> {
        let from = self.links.range((prefix.to_owned(), String::new())..);
        from.map(|((cluster, caller), link)| (&**cluster, &**caller, link))
            .take_while(move |(cluster, ..)| cluster.starts_with(prefix))
    }

    /// Returns the number of endpoints that met the limit.
    pub(super) fn add(&mut self, site: &SiteName, stats: LinkStats, interval_ms: u64, at_ms: u64) -> u64 {
        let key = (stats.cluster, stats.caller);
        let Some(link) = self.link(&key) else { return stats.endpoints.len() as u64 };

        for command in stats.endpoints.iter().filter(|one| AppProtocol::from_method(&one.method).is_some()) {
            let name = command.path.trim_start_matches('/');
            if link.commands.len() < COMMANDS_MAX || link.commands.contains_key(name) {
                let (site, region, tally) = (site.clone(), String::new(), command.tally.clone().into());
                link.commands.entry(name.to_owned()).or_default().add(Sample {
                    site,
                    region,
                    tally,
                    at_ms,
                    interval_ms,
                });
            }
        }
        for route in stats.routes {
            let sample = Sample {
                site: site.clone(),
                region: route.region,
                tally: route.tally.into(),
                at_ms,
                interval_ms,
            };
            if key.1.is_empty() { link.live.add_public(sample) } else { link.live.add(sample) }
        }
        stats.tracks.into_iter().for_each(|row| link.live.add_track(row, at_ms));
        let mut limited = 0;
        for endpoint in stats.endpoints {
            let tally = Tally::from(endpoint.tally);
            let add = |history: &mut History| history.add(hour_of(at_ms), &tally);
            limited +=
                u64::from(!self.update(&key, (&endpoint.method, &endpoint.path), tally.requests(), add));
        }
        limited
    }

    /// Finds a link, or makes it if there is room.
    pub(super) fn link(&mut self, key: &(String, String)) -> Option<&mut Link> {
        if !self.links.contains_key(key) {
            let usage = self.by_org.entry(org_of(&key.0).to_owned()).or_default();
            has_room(self.links.len(), usage.links, LINKS_MAX).then_some(())?;
            usage.links += 1;
            self.links.insert(key.clone(), Link::default());
        }
        self.links.get_mut(key)
    }

    /// Changes the history of a link's endpoint. Returns whether there was room for a new one.
    pub(super) fn update(
        &mut self,
        key: &(String, String),
        (method, path): (&str, &str),
        requests: u64,
        change: impl FnOnce(&mut History),
    ) -> bool {
        let (Some(link), Some(usage)) = (self.links.get_mut(key), self.by_org.get_mut(org_of(&key.0))) else {
            return false;
        };
        let (before, may_learn) = (link.size(), has_room(self.segments, usage.segments, self.segments_max));
        if may_learn || before > 0 {
            link.endpoints
                .update(PathLookup { method, path, is_template: true, may_learn, requests }, change);
        }
        for count in [&mut self.segments, &mut usage.segments] {
            *count = *count + link.size() - before;
        }
        may_learn
    }

    pub(super) fn recent(&self, now_ms: u64) -> Vec<(ClusterName, u64, u64)> {
        let mut all = BTreeMap::<&str, (u64, u64)>::new();
        for (cluster, _, link) in self.links("") {
            for RequestCounts { requests, failures, .. } in link.live.minutes(now_ms) {
                let sum = all.entry(cluster).or_default();
                *sum = (sum.0.saturating_add(requests), sum.1.saturating_add(failures));
            }
        }
        all.into_iter()
            .filter_map(|(cluster, (requests, failures))| Some((cluster.parse().ok()?, requests, failures)))
            .collect()
    }

    /// Returns the number of nodes that report.
    pub(super) fn note_reporter(&mut self, node: &NodeName, now_ms: u64) -> u64 {
        self.reporters.insert(node.clone(), now_ms);
        self.reporters.len() as u64
    }

    pub(super) fn note_collector(&mut self, cluster: &ClusterName, mut error: CollectorError, now_ms: u64) {
        error.error = error.error.chars().take(ERROR_CHARS_MAX).collect();
        self.collector_errors.insert(format!("{}/{}", cluster.org, cluster.app), (error, now_ms));
    }

    /// The latest error of the collector of `org/app`, with its time.
    pub(crate) fn collector_error(&self, app: &str) -> Option<(CollectorError, u64)> {
        self.collector_errors.get(app).cloned()
    }

    pub(super) fn observe(&mut self, hour: u32, seconds: u32) {
        let observed = self.observed.entry(hour).or_default();
        *observed = observed.saturating_add(seconds).min(3600);
    }

    /// All services that call or are called.
    pub(super) fn services(&self) -> BTreeSet<String> {
        self.links
            .keys()
            .flat_map(|(cluster, caller)| [cluster, caller])
            .filter(|name| !name.is_empty())
            .chain(self.connections.services())
            .cloned()
            .collect()
    }

    /// Forgets what is old, and the links of services that are `gone`. Returns the segments that stay.
    pub(super) fn sweep(&mut self, gone: &BTreeSet<String>, now_ms: u64) -> usize {
        let hour = hour_of(now_ms);
        let is_new_hour = std::mem::replace(&mut self.expired_hour, hour) != hour;
        self.observed.retain(|own, _| own.abs_diff(hour) < HOURS_KEPT);
        self.connections.sweep(gone, now_ms);
        self.reporters.retain(|_, at_ms| now_ms.abs_diff(*at_ms) < FRESH_MS);
        self.collector_errors.retain(|_, (_, at_ms)| now_ms.abs_diff(*at_ms) < FRESH_MS);
        self.by_org.values_mut().for_each(|usage| *usage = Usage::default());
        self.links.retain(|(cluster, caller), link| {
            link.live.expire(now_ms);
            link.commands.retain(|_, live| {
                live.expire(now_ms);
                now_ms.abs_diff(live.used_ms) < FRESH_MS
            });
            if is_new_hour {
                link.endpoints.retain(|_, _, history| history.expire(hour));
            }
            let stays = !gone.contains(cluster)
                && !gone.contains(caller)
                && (link.size() > 0 || link.is_shown(now_ms));
            if let Some(usage) = self.by_org.get_mut(org_of(cluster)).filter(|_| stays) {
                *usage = Usage { links: usage.links + 1, segments: usage.segments + link.size() };
            }
            stays
        });
        self.by_org.retain(|_, usage| usage.links > 0);
        self.segments = self.by_org.values().map(|usage| usage.segments).sum();
        self.segments
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_wire::stats::{EndpointStats, RouteStats};

    fn add(state: &mut State, cluster: &str) -> u64 {
        let tally = Some((&Tally { classes: [0, 3, 0, 0, 1], ..Tally::default() }).into());
        let routes = vec![RouteStats { tally: Option::clone(&tally), ..RouteStats::default() }];
        let endpoints =
            vec![EndpointStats { method: "GET".to_owned(), path: "/users/{id}".to_owned(), tally }];
        state.add(
            &"fra1".parse().unwrap(),
            LinkStats { cluster: cluster.to_owned(), routes, endpoints, ..LinkStats::default() },
            2000,
            0,
        )
    }

    #[test]
    fn the_limit_costs_endpoints_but_no_rates_and_spares_other_organizations() {
        let mut state = State::new(100);
        let limited: u64 = (0..100).map(|n| add(&mut state, &format!("big/a/s{n}"))).sum();
        assert_eq!((limited, add(&mut state, "small/a/web")), (75, 0));
        assert_eq!(
            state.recent(0).iter().filter(|(_, requests, failures)| (*requests, *failures) == (4, 1)).count(),
            101
        );
        assert_eq!(state.sweep(&["small/a/web".to_owned()].into(), 0), 75);
        assert_eq!(
            (state.sweep(&BTreeSet::new(), 9 * 86_400_000), state.links.len(), state.by_org.len()),
            (0, 0, 0)
        );
    }
}
