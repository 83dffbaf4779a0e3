//! Public domains: their certificates, their DNS, and the zones that are delegated to the platform.

pub(crate) mod certificates;
pub(crate) mod domain_dns;
pub(crate) mod public_name;
pub(crate) mod zones;
