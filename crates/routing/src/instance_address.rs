//! The addresses of instances and services. Every node derives them from names, so they must not change between versions.

use crate::hashing::key_of;
use crate::mix::spread;
use std::net::Ipv4Addr;

/// 240.0.0.0/5 is not routed on the internet (RFC 1112), and is large enough for hashes to differ.
const NETWORK: u32 = 240 << 24;
const HOST_MASK: u32 = u32::MAX >> 5;

/// The address of the instance with this [hostname](atoll_model::InstanceSelector::hostname).
#[must_use]
pub fn instance_address(cluster: &str, region: &str, hostname: &str) -> Ipv4Addr {
    address_of(&format!("{cluster}/{region}/{hostname}"))
}

/// The address to which a service's name resolves. A [single instance](atoll_model::ServiceSpec::has_service_address)
/// has it as its own.
#[must_use]
pub fn service_address(cluster: &str) -> Ipv4Addr {
    address_of(cluster)
}

fn address_of(name: &str) -> Ipv4Addr {
    let hash = spread(key_of(name));
    // Some programs take addresses that end in 0 or 255 for networks.
    let last_octet = 1 + (hash >> 32) as u32 % 254;
    Ipv4Addr::from_bits(NETWORK | (hash as u32 & HOST_MASK & !0xff) | last_octet)
}

/// Whether an instance or a service can have this address.
#[must_use]
pub const fn is_instance_address(address: Ipv4Addr) -> bool {
    address.to_bits() & !HOST_MASK == NETWORK
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn addresses_are_stable_and_distinct() {
        let address = |number| instance_address("acme/shop/db", "cdg", &format!("o-{number}"));
        assert_eq!(address(0).to_string(), "243.206.212.86");
        let all = BTreeSet::from_iter((0..1_000).map(address));
        assert_eq!(all.len(), 1_000);
        assert!(all.iter().all(|one| is_instance_address(*one) && !matches!(one.octets()[3], 0 | 255)));
    }
}
