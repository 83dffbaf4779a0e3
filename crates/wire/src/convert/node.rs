//! Reads where a node can be reached, and which features it has.

use crate::record::NodeFacts;
use atoll_model::{Feature, Role};
use std::net::{IpAddr, SocketAddr};

/// Maximum addresses that are accepted for one node.
const ADDRESSES_MAX: usize = 8;

impl NodeFacts {
    /// Whether the node's version has a feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        // COMPAT(3a0bc0ae): its nodes announce these features by fields of their own.
        let has_field = match feature {
            Feature::PROTECTIONS => self.edge_protection.is_some(),
            Feature::NAMED_PORTS => self.named_ports,
            Feature::STATIC_SITES => self.static_sites,
            Feature::EGRESS_INSPECTION => self.host_egress.is_some(),
            Feature::BACKUP_EXCLUDE => self.host_features.is_some(),
            Feature::VOLUME_SIZES => self.host_features.is_some_and(|host| host.volume_moves),
            _ => false,
        };
        has_field || self.features.iter().any(|name| name == feature.0)
    }

    /// Whether the node has started a role. Its certificate may permit more.
    #[must_use]
    pub fn runs(&self, role: Role) -> bool {
        self.roles.is_empty() || self.roles.iter().any(|name| name == role.as_str())
    }

    /// The addresses where clients reach an edge. Edges of earlier versions only report where they listen for HTTPS.
    #[must_use]
    pub fn public_ips(&self) -> Vec<IpAddr> {
        if !self.public_addresses.is_empty() {
            return addresses(&self.public_addresses);
        }
        let listens = self.edge_https_address.parse::<SocketAddr>().ok();
        listens.map(|address| address.ip()).filter(|ip| !ip.is_unspecified()).into_iter().collect()
    }

    /// An edge's addresses in networks that have a name.
    #[must_use]
    pub fn networks(&self) -> Vec<(String, Vec<IpAddr>)> {
        self.edge_networks
            .iter()
            .map(|network| (network.name.clone(), addresses(&network.addresses)))
            .collect()
    }

    /// The addresses where the node answers DNS queries.
    #[must_use]
    pub fn dns_ips(&self) -> Vec<IpAddr> {
        addresses(&self.dns_addresses)
    }
}

fn addresses(texts: &[String]) -> Vec<IpAddr> {
    let parsed = texts.iter().filter_map(|text| text.parse::<IpAddr>().ok());
    let usable = parsed.filter(|address| !address.is_unspecified() && !address.is_multicast());
    usable.take(ADDRESSES_MAX).collect()
}
