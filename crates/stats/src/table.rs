//! What the first hop of a request counts: an edge's worker, or the caller's sidecar. Only this hop sees cache hits, and
//! requests that reach nobody.

use crate::paths::{Merge, PathLookup, Paths};
use crate::tracks::{TrackKey, TrackTallies};
use crate::{Tally, latency};
use atoll_wire::stats::{EndpointStats, LinkStats, RouteStats};
use foldhash::HashMap;
use std::time::Duration;

/// Maximum pairs of region and route for one service between two reports. Further ones lose their route.
const ROUTES_MAX: usize = 256;
/// How long a template is kept without requests, and how long while the table is crowded.
const KEPT_MS: u64 = 3_600_000;
const KEPT_CROWDED_MS: u64 = 10_000;
/// A service may have this many segments also while the table is crowded.
const NODES_GRANTED: usize = 32;

/// A request whose response has begun.
#[derive(Debug, Clone, Copy)]
pub struct CountedRequest<'a> {
    /// `org/app/service`.
    pub cluster: &'a str,
    /// The region that was asked last; empty if none was.
    pub region: &'a str,
    /// The name of the app's route; empty without one.
    pub route: &'a str,
    /// Any method; unknown ones are counted together.
    pub method: &'a str,
    /// Without the query; empty for a byte stream.
    pub path: &'a str,
    /// The status that the client gets.
    pub status: u16,
    /// Whether the app made the response, now or before it was cached. Only then does it show that the path exists.
    pub is_from_app: bool,
    /// Whether the edge answered from its cache.
    pub is_cache_hit: bool,
    /// Whether the edge failed it because of the app's settings, as when a filter traps or a route's deadline passes.
    pub is_edge_error: bool,
    /// The side of a release to which an edge has sent it.
    pub track: Option<&'a TrackKey>,
    /// The time to the response's head.
    pub took: Duration,
}

/// Requests since the last report, by service.
#[derive(Debug)]
pub struct Table {
    services: HashMap<Box<str>, Service>,
    /// Services and the segments of their templates, together.
    size: usize,
    size_max: usize,
}

#[derive(Debug, Default)]
struct Service {
    routes: Vec<(String, String, Tally)>,
    tracks: TrackTallies,
    paths: Paths<Endpoint>,
    used_ms: u64,
}

#[derive(Debug, Default)]
struct Endpoint {
    tally: Tally,
    used_ms: u64,
}

impl Merge for Endpoint {
    fn merge(&mut self, other: &Self) {
        self.tally.merge(&other.tally);
        self.used_ms = self.used_ms.max(other.used_ms);
    }
}

impl Table {
    /// Creates a table for at most `size_max` services and segments of templates, about 250 bytes each.
    #[must_use]
    pub fn new(size_max: usize) -> Self {
        Self { services: HashMap::default(), size: 0, size_max }
    }

    /// Whether it knows no service.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Counts a request. Returns `false` if there is no room for its service.
    pub fn count(&mut self, request: &CountedRequest<'_>) -> bool {
        let service = match self.services.get_mut(request.cluster) {
            Some(service) => service,
            None if self.size >= self.size_max => return false,
            None => {
                self.size += 1;
                self.services.entry(request.cluster.into()).or_default()
            }
        };
        let CountedRequest { method, path, status, took, .. } = *request;
        let bucket = latency::bucket(took);
        let of_route = service.route(request.region, request.route);
        of_route.count_in(bucket, status, took);
        of_route.cache_hits += u64::from(request.is_cache_hit);
        of_route.edge_errors += u64::from(request.is_edge_error);
        if let Some(of_track) = request.track.and_then(|key| service.tracks.tally(key.clone())) {
            of_track.count_in(bucket, status, took);
            of_track.edge_errors += u64::from(request.is_edge_error);
        }
        let nodes = service.paths.nodes();
        let has_room =
            self.size < if nodes < NODES_GRANTED { self.size_max / 4 * 3 } else { self.size_max / 2 };
        // Scanners get client errors, whatever they ask for.
        let may_learn = has_room && request.is_from_app && !(400..500).contains(&status);
        let visit = PathLookup { method, path, is_template: false, may_learn, requests: 1 };
        service.paths.update(visit, |endpoint| endpoint.tally.count_in(bucket, status, took));
        self.size = self.size + service.paths.nodes() - nodes;
        true
    }

    /// Counts an edge's error for a request whose head was counted without one.
    pub fn count_late_error(
        &mut self,
        cluster: &str,
        (region, route): (&str, &str),
        track: Option<TrackKey>,
    ) {
        let Some(service) = self.services.get_mut(cluster) else { return };
        service.route(region, route).edge_errors += 1;
        if let Some(of_track) = track.and_then(|key| service.tracks.tally(key)) {
            of_track.edge_errors += 1;
        }
    }

    /// Takes the counts out, and forgets what has been idle for long. The links name no caller.
    pub fn take(&mut self, now_ms: u64) -> Vec<LinkStats> {
        let kept_ms = if self.size >= self.size_max / 2 { KEPT_CROWDED_MS } else { KEPT_MS };
        let is_kept = |used_ms: u64| now_ms.abs_diff(used_ms) < kept_ms;
        let mut links = Vec::new();
        self.services.retain(|cluster, service| {
            if service.routes.is_empty() {
                return is_kept(service.used_ms);
            }
            service.used_ms = now_ms;
            let mut endpoints = Vec::new();
            service.paths.retain(|method, path, endpoint| {
                if endpoint.tally.requests() > 0 {
                    let tally = Some((&std::mem::take(&mut endpoint.tally)).into());
                    endpoints.push(EndpointStats { method: method.to_owned(), path: path.to_owned(), tally });
                    endpoint.used_ms = now_ms;
                }
                is_kept(endpoint.used_ms)
            });
            let routes = std::mem::take(&mut service.routes).into_iter();
            let routes = routes.map(|(region, route, tally)| RouteStats {
                region,
                route,
                tally: Some((&tally).into()),
            });
            links.push(LinkStats {
                caller: String::new(),
                cluster: cluster.to_string(),
                routes: routes.collect(),
                endpoints,
                tracks: std::mem::take(&mut service.tracks).into_rows(),
            });
            true
        });
        self.size = self.services.values().map(|service| 1 + service.paths.nodes()).sum();
        links
    }
}

impl Service {
    fn route(&mut self, region: &str, route: &str) -> &mut Tally {
        match self.routes.binary_search_by(|known| (&*known.0, &*known.1).cmp(&(region, route))) {
            Ok(index) => &mut self.routes[index].2,
            Err(_) if self.routes.len() >= ROUTES_MAX && !route.is_empty() => self.route(region, ""),
            Err(index) => {
                self.routes.insert(index, (region.to_owned(), route.to_owned(), Tally::default()));
                &mut self.routes[index].2
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get<'a>(cluster: &'a str, path: &'a str, status: u16) -> CountedRequest<'a> {
        CountedRequest {
            cluster,
            region: "fra",
            route: "",
            method: "GET",
            path,
            status,
            is_from_app: true,
            is_cache_hit: false,
            is_edge_error: false,
            track: None,
            took: Duration::ZERO,
        }
    }

    #[test]
    fn each_request_is_reported_once_and_templates_outlive_reports() {
        let mut table = Table::new(100);
        table.count(&get("o/a/web", "/users/1", 200));
        assert_eq!((table.take(0).len(), table.take(1).len()), (1, 0));
        table.count(&get("o/a/web", "/users/2", 404));
        table.count(&get("o/a/web", "/.git", 404));
        let link = table.take(2).remove(0);
        assert_eq!(link.endpoints.iter().map(|one| &one.path).collect::<Vec<_>>(), ["", "/users/{id}"]);
        assert_eq!(Tally::from(link.routes[0].tally.clone()).classes, [0, 0, 0, 2, 0]);
        table.take(2 + KEPT_MS);
        assert_eq!(table.size, 0);
    }

    #[test]
    fn a_full_table_refuses_services_until_others_are_idle() {
        let mut table = Table::new(100);
        let counted = (0..200).filter(|n| table.count(&get(&format!("o/a/s{n}"), "/a/b", 200))).count();
        assert_eq!((counted, table.size), (50, 100));
        table.take(0);
        table.take(KEPT_CROWDED_MS);
        assert!(table.count(&get("o/b/web", "/", 200)));
    }
}
