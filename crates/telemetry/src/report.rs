//! Counts that wait for control.

use atoll_stats::Tally;
use atoll_stats::paths::Merge;
use atoll_stats::tracks::TrackTallies;
use atoll_wire::stats::{EndpointStats, LinkStats, RouteStats};
use std::collections::BTreeMap;

/// Maximum rows of a report, about 400 bytes each. Beyond half of them, requests lose their templates.
const ROWS_MAX: usize = 65_536;
/// Maximum templates of one link, so that it fits into a message.
const ENDPOINTS_MAX: usize = 1024;

/// The sum of what workers and sidecars have counted, by caller and service.
#[derive(Debug, Default)]
pub(crate) struct PendingReport {
    links: BTreeMap<(String, String), Link>,
    rows: usize,
}

#[derive(Debug, Default)]
struct Link {
    /// Control has no use for routes.
    regions: BTreeMap<String, Tally>,
    endpoints: BTreeMap<(String, String), Tally>,
    tracks: TrackTallies,
}

impl PendingReport {
    /// Returns the number of requests that found no room.
    pub(crate) fn add(&mut self, stats: LinkStats) -> u64 {
        let key = (stats.caller.clone(), stats.cluster.clone());
        if self.rows >= ROWS_MAX && !self.links.contains_key(&key) {
            return requests_of(&stats);
        }
        let link = self.links.entry(key).or_default();
        let before = link.regions.len() + link.endpoints.len();
        for RouteStats { region, tally, .. } in stats.routes {
            link.regions.entry(region).or_default().merge(&tally.into());
        }
        for EndpointStats { method, path, tally } in stats.endpoints {
            let mut key = (method, path);
            if (self.rows >= ROWS_MAX / 2 || link.endpoints.len() >= ENDPOINTS_MAX)
                && !link.endpoints.contains_key(&key)
            {
                key.1.clear();
            }
            link.endpoints.entry(key).or_default().merge(&tally.into());
        }
        link.tracks.add(stats.tracks);
        self.rows += link.regions.len() + link.endpoints.len() - before;
        0
    }

    pub(crate) fn into_links(self) -> impl Iterator<Item = LinkStats> {
        self.links.into_iter().map(|((caller, cluster), link)| {
            let route = |(region, tally): (_, Tally)| RouteStats {
                region,
                route: String::new(),
                tally: Some((&tally).into()),
            };
            let endpoint = |((method, path), tally): (_, Tally)| EndpointStats {
                method,
                path,
                tally: Some((&tally).into()),
            };
            LinkStats {
                caller,
                cluster,
                routes: link.regions.into_iter().map(route).collect(),
                endpoints: link.endpoints.into_iter().map(endpoint).collect(),
                tracks: link.tracks.into_rows(),
            }
        })
    }
}

pub(crate) fn requests_of(link: &LinkStats) -> u64 {
    let tallies = link.routes.iter().filter_map(|route| route.tally.as_ref());
    tallies.flat_map(|tally| &tally.classes).copied().fold(0, u64::saturating_add)
}
