//! Names new nodes, and removes nodes from the platform.

use super::{drains, records};
use crate::state::store::objects::{DrainMarker, Node};
use crate::state::store::{Change, StoreError};
use atoll_identity::{SpiffeId, TrustDomain};
use atoll_model::{NodeName, RegionName};
use atoll_wire::record::Denial;
use std::collections::BTreeSet;

/// Removes a node, and has all others refuse it.
pub(crate) fn expel(
    change: &mut Change<'_>,
    node: Node,
    trust_domain: &TrustDomain,
    regions: &[RegionName],
    by: &str,
) -> Result<(), StoreError> {
    drains::end(change, &DrainMarker::Node(node.name.clone()), &node.region);
    let spiffe_id = SpiffeId::node(trust_domain, &node.site, &node.name).to_string();
    let denial = Denial { spiffe_id, why: format!("removed by {by}"), ..Denial::default() };
    records::deny(change, regions, &node.name, &denial);
    tracing::warn!(node = %node.name, by, "node removed");
    change.put(&Node { removed: true, ..node })
}

/// `fra1-a`, `fra1-b`, …, then `fra1-27`. The names of removed nodes stay taken: their volumes are listed by them.
pub(crate) fn free_name(site: &str, taken: &BTreeSet<&str>) -> Option<NodeName> {
    let suffixes = ('a'..='z').map(String::from).chain((27..).map(|number: u32| number.to_string()));
    suffixes
        .map(|suffix| format!("{site}-{suffix}"))
        .find(|name| !taken.contains(name.as_str()))?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_free_name_follows_those_of_the_site() {
        assert_eq!(free_name("fra1", &["fra1-a", "was1-b"].into()).unwrap().as_str(), "fra1-b");
        let letters: Vec<String> = ('a'..='z').map(|letter| format!("fra1-{letter}")).collect();
        assert_eq!(
            free_name("fra1", &letters.iter().map(String::as_str).collect()).unwrap().as_str(),
            "fra1-27"
        );
    }
}
