//! The connections of all services hour by hour, within their bounds. Pure.

use super::live::{INTERVAL_MS_MAX, WINDOW_MS};
use atoll_model::NodeName;
use atoll_stats::connections::{ConnectionLink, DESTINATIONS_MAX, Peer};
use atoll_stats::history::{HOURS_KEPT, hour_of};
use atoll_stats::paths::Merge;
use atoll_stats::{has_room, org_of};
use atoll_wire::stats::{ConnectionCounts, SavedConnections};
use std::collections::{BTreeMap, BTreeSet};

/// Links of all organizations, besides those to [`Peer::Other`]. One that is used in every hour takes about 14 KiB.
const LINKS_MAX: usize = 20_000;

/// What one node has reported about one link.
#[derive(Debug)]
pub(super) struct ConnectionSample<'a> {
    pub node: &'a NodeName,
    pub counts: ConnectionCounts,
    pub active: u64,
    pub at_ms: u64,
    pub interval_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ConnectionHistory {
    /// An hour in which a connection was only open has an entry too.
    hours: BTreeMap<u32, ConnectionCounts>,
    /// The open connections of each node, and until when that holds without another report.
    active: BTreeMap<NodeName, (u64, u64)>,
}

impl ConnectionHistory {
    /// The counts of an hour and all later ones; `None` if the link was not used.
    pub(crate) fn since(&self, hour: u32) -> Option<ConnectionCounts> {
        self.hours.range(hour..).map(|(_, counts)| *counts).reduce(|mut sum, counts| {
            sum.merge(&counts);
            sum
        })
    }

    pub(crate) fn active(&self, now_ms: u64) -> u64 {
        let fresh = self.active.values().filter(|(_, until_ms)| now_ms < *until_ms);
        fresh.map(|(count, _)| *count).fold(0, u64::saturating_add)
    }

    fn add_hours(&mut self, hours: impl IntoIterator<Item = (u32, ConnectionCounts)>) {
        hours.into_iter().for_each(|(hour, counts)| self.hours.entry(hour).or_default().merge(&counts));
    }

    pub(crate) fn first_hour(&self) -> u32 {
        self.hours.first_key_value().map_or(0, |(hour, _)| *hour)
    }

    fn last_hour(&self) -> u32 {
        self.hours.last_key_value().map_or(0, |(hour, _)| *hour)
    }
}

type CallerLinks = BTreeMap<ConnectionLink, ConnectionHistory>;

#[derive(Debug, Default)]
pub(crate) struct ConnectionLinks {
    by_caller: BTreeMap<String, CallerLinks>,
    by_org: BTreeMap<String, usize>,
    links: usize,
}

impl ConnectionLinks {
    /// The links of the services with a prefix.
    pub(crate) fn of_callers<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a ConnectionLink, &'a ConnectionHistory)> {
        let from = self.by_caller.range(prefix.to_owned()..);
        from.take_while(move |(caller, _)| caller.starts_with(prefix)).flat_map(|(_, links)| links)
    }

    /// Returns whether the link has an entry of its own.
    pub(super) fn add(&mut self, link: ConnectionLink, sample: &ConnectionSample<'_>) -> bool {
        let hour = hour_of(sample.at_ms);
        let Some(link) = self.admit(link, hour) else { return false };
        let is_own = link.peer != Peer::Other;
        let history = self.history(link);
        history.add_hours([(hour, sample.counts)]);
        let until_ms = sample.at_ms + sample.interval_ms.min(INTERVAL_MS_MAX) + WINDOW_MS;
        history.active.insert(sample.node.clone(), (sample.active, until_ms));
        is_own
    }

    /// Returns the link under which `link` is counted.
    fn admit(&mut self, link: ConnectionLink, hour: u32) -> Option<ConnectionLink> {
        let links = self.by_caller.entry(link.caller.clone()).or_default();
        if link.peer == Peer::Other || links.contains_key(&link) {
            return Some(link);
        }
        let is_external = |link: &ConnectionLink| matches!(link.peer, Peer::External { .. });
        let of_org = self.by_org.entry(org_of(&link.caller).to_owned()).or_default();
        let is_full =
            is_external(&link) && links.keys().filter(|link| is_external(link)).count() >= DESTINATIONS_MAX;
        if !is_full && has_room(self.links, *of_org, LINKS_MAX) {
            *of_org += 1;
            self.links += 1;
            return Some(link);
        }
        // Otherwise one burst of destinations would hide all new ones for a week.
        let idle = links.iter().filter(|(link, history)| is_external(link) && history.last_hour() + 1 < hour);
        let oldest = idle.min_by_key(|(_, history)| history.last_hour()).map(|(link, _)| link.clone());
        let Some((evicted, history)) = oldest.and_then(|oldest| links.remove_entry(&oldest)) else {
            return is_external(&link).then_some(ConnectionLink { peer: Peer::Other, ..link });
        };
        self.history(ConnectionLink { peer: Peer::Other, ..evicted }).add_hours(history.hours);
        Some(link)
    }

    fn history(&mut self, link: ConnectionLink) -> &mut ConnectionHistory {
        self.by_caller.entry(link.caller.clone()).or_default().entry(link).or_default()
    }

    /// All services that call or are called.
    pub(super) fn services(&self) -> impl Iterator<Item = &String> {
        self.by_caller.keys().chain(self.of_callers("").filter_map(|(link, _)| called_service(link)))
    }

    /// Forgets what is old, and the links of services that are `gone`.
    pub(super) fn sweep(&mut self, gone: &BTreeSet<String>, now_ms: u64) {
        let hour = hour_of(now_ms);
        self.by_org.clear();
        self.by_caller.retain(|caller, links| {
            links.retain(|link, history| {
                history.active.retain(|_, (_, until_ms)| now_ms < *until_ms);
                // Only the oldest hours are looked at, since this runs every few seconds.
                while history
                    .hours
                    .first_key_value()
                    .is_some_and(|(first, _)| first.abs_diff(hour) >= HOURS_KEPT)
                {
                    history.hours.pop_first();
                }
                let is_gone =
                    gone.contains(caller) || called_service(link).is_some_and(|name| gone.contains(name));
                !is_gone && !history.hours.is_empty()
            });
            let own = links.keys().filter(|link| link.peer != Peer::Other).count();
            *self.by_org.entry(org_of(caller).to_owned()).or_default() += own;
            !links.is_empty()
        });
        self.links = self.by_org.values().sum();
    }

    pub(super) fn save(&self, caller: &str) -> Vec<SavedConnections> {
        let saved = |(link, history): (&ConnectionLink, &ConnectionHistory)| SavedConnections {
            link: Some(link.report(None, 0)),
            hours: history.hours.clone(),
        };
        self.by_caller.get(caller).into_iter().flatten().map(saved).collect()
    }

    pub(super) fn load(&mut self, saved: SavedConnections) {
        let link = saved.link.as_ref().and_then(ConnectionLink::of);
        if let Some(link) = link.and_then(|link| self.admit(link, 0)) {
            self.history(link).add_hours(saved.hours);
        }
    }
}

const fn called_service(link: &ConnectionLink) -> Option<&String> {
    match &link.peer {
        Peer::Service(name) => Some(name),
        Peer::External { .. } | Peer::Other => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_stats::connections::LinkProtocol;
    use atoll_stats::history::HOUR_MS;

    fn add(links: &mut ConnectionLinks, caller: &str, port: u16, at_ms: u64) -> bool {
        let peer = Peer::external("example.com", port);
        let link = ConnectionLink { caller: caller.to_owned(), peer, protocol: LinkProtocol::Tcp };
        let (node, counts) =
            (&"host1".parse().unwrap(), ConnectionCounts { opened: 1, ..Default::default() });
        links.add(link, &ConnectionSample { node, counts, active: 1, at_ms, interval_ms: 2000 })
    }

    fn opened(links: &ConnectionLinks, prefix: &str) -> (usize, u64) {
        let counts: Vec<_> = links.of_callers(prefix).filter_map(|(_, history)| history.since(0)).collect();
        (counts.len(), counts.iter().map(|counts| counts.opened).sum())
    }

    #[test]
    fn destinations_are_bounded_and_idle_ones_make_room() {
        let mut links = ConnectionLinks::default();
        assert_eq!((1..=300).filter(|port| add(&mut links, "o/a/web", *port, 0)).count(), DESTINATIONS_MAX);
        assert!(add(&mut links, "other/a/web", 1, 0));
        assert!(add(&mut links, "o/a/web", 999, 2 * HOUR_MS));
        assert_eq!(opened(&links, "o/"), (DESTINATIONS_MAX + 1, 301));
        links.sweep(&["o/a/web".to_owned()].into(), 0);
        assert_eq!((opened(&links, ""), links.links), ((1, 1), 1));
        links.sweep(&BTreeSet::new(), 9 * 24 * HOUR_MS);
        assert!(links.by_caller.is_empty());
    }

    #[test]
    fn counts_outlive_a_restart_and_open_connections_need_reports() {
        let (mut links, mut loaded) = (ConnectionLinks::default(), ConnectionLinks::default());
        add(&mut links, "o/a/web", 443, 0);
        let active = |now_ms| links.of_callers("o/").map(|(_, history)| history.active(now_ms)).sum::<u64>();
        assert_eq!((active(2000), active(60_000)), (1, 0));
        links.save("o/a/web").into_iter().for_each(|saved| loaded.load(saved));
        assert_eq!(opened(&loaded, "o/"), (1, 1));
    }
}
