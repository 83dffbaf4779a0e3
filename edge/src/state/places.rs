//! Where an edge is, and in which networks: `advertise` selects by both.

use atoll_model::{RegionName, Selector, SiteName};
use std::collections::BTreeMap;
use std::net::IpAddr;

type Labels = BTreeMap<String, String>;

/// What selectors say something about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EdgeLabels {
    /// Of addresses in no network that has a name.
    base: Labels,
    networks: Vec<(Vec<IpAddr>, Labels)>,
}

impl EdgeLabels {
    pub(crate) fn new(
        region: &RegionName,
        site: &SiteName,
        of_site: &Labels,
        networks: &BTreeMap<String, Vec<IpAddr>>,
    ) -> Self {
        let labels = |more: Option<&String>| {
            let own = [("region", region.as_str()), ("site", site.as_str())];
            let all = own.into_iter().chain(more.map(|network| ("network", network.as_str())));
            let all = all.map(|(label, value)| (label.to_owned(), value.to_owned()));
            of_site.clone().into_iter().chain(all).collect()
        };
        let networks = networks.iter().map(|(name, addresses)| (addresses.clone(), labels(Some(name))));
        Self { base: labels(None), networks: networks.collect() }
    }

    /// Whether any address of the edge is selected.
    pub(crate) fn has_any(&self, selector: &Selector) -> bool {
        selector.selects(&self.base) || self.networks.iter().any(|(_, labels)| selector.selects(labels))
    }

    /// Whether every address of the edge is selected.
    pub(crate) fn has_all(&self, selector: &Selector) -> bool {
        selector.selects(&self.base) && self.networks.iter().all(|(_, labels)| selector.selects(labels))
    }

    /// Whether one address is selected. An unspecified one stands for all.
    pub(crate) fn has(&self, selector: &Selector, address: IpAddr) -> bool {
        let address = address.to_canonical();
        if address.is_unspecified() {
            return self.has_any(selector);
        }
        let network = self.networks.iter().find(|(addresses, _)| addresses.contains(&address));
        selector.selects(network.map_or(&self.base, |(_, labels)| labels))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn networks_are_selected_by_name() {
        let networks = [("office".to_owned(), vec!["10.0.0.5".parse().unwrap()])].into();
        let labels = [("tier".to_owned(), "gold".to_owned())].into();
        let places = EdgeLabels::new(&"fra".parse().unwrap(), &"fra1".parse().unwrap(), &labels, &networks);
        let [office, public, any] = ["10.0.0.5", "192.0.2.1", "::"].map(|ip| ip.parse().unwrap());
        for (selector, expected) in [
            ("region = fra", [true, true, true]),
            ("network = office", [true, false, true]),
            ("network = office, region = was", [false, false, false]),
            ("tier = gold, network", [true, false, true]),
            ("tier != gold", [false, false, false]),
            ("!network", [false, true, true]),
        ] {
            let selector = selector.parse().unwrap();
            assert_eq!([office, public, any].map(|ip| places.has(&selector, ip)), expected, "{selector}");
            assert_eq!(places.has_any(&selector), expected.contains(&true));
            assert_eq!(places.has_all(&selector), !expected.contains(&false));
        }
    }
}
