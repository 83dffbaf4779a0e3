//! Counts the calls that an edge's worker makes for services, such as replays.

use atoll_stats::{CountedRequest, Table, has_room, org_of};
use atoll_wire::stats::LinkStats;
use std::collections::BTreeMap;

/// The callers that a worker counts, and the size of the table of each.
const CALLERS_MAX: usize = 256;
const TABLE_SIZE_MAX: usize = 256;

/// A table for each caller, by `org/app/service`.
#[derive(Debug, Default)]
pub(crate) struct CallTables(BTreeMap<String, Table>);

impl CallTables {
    /// Returns whether the call has found room.
    pub(crate) fn count(&mut self, caller: &str, request: &CountedRequest<'_>) -> bool {
        if let Some(table) = self.0.get_mut(caller) {
            return table.count(request);
        }
        let own = self.0.keys().filter(|other| org_of(other) == org_of(caller)).count();
        has_room(self.0.len(), own, CALLERS_MAX)
            && self.0.entry(caller.to_owned()).or_insert_with(|| Table::new(TABLE_SIZE_MAX)).count(request)
    }

    /// Takes the counts, and forgets callers that have been idle for long.
    pub(crate) fn take(&mut self, now_ms: u64) -> Vec<LinkStats> {
        let mut links = Vec::new();
        self.0.retain(|caller, table| {
            links.extend(
                table.take(now_ms).into_iter().map(|link| LinkStats { caller: caller.clone(), ..link }),
            );
            !table.is_empty()
        });
        links
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn one_organization_does_not_keep_the_calls_of_others_out() {
        let request = CountedRequest {
            cluster: "team/shop/admin",
            region: "cdg",
            route: "",
            method: "GET",
            path: "/",
            status: 200,
            is_from_app: true,
            is_cache_hit: false,
            is_edge_error: false,
            track: None,
            took: Duration::ZERO,
        };
        let mut tables = CallTables::default();
        let counted = (0..CALLERS_MAX).filter(|n| tables.count(&format!("big/app{n}/web"), &request)).count();
        assert!(counted < CALLERS_MAX, "{counted}");
        assert!(tables.count("team/shop/web", &request));
        assert!(tables.take(0).iter().any(|link| link.caller == "team/shop/web"));
    }
}
