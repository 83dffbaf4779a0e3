//! Reads what control says about mesh certificates.

use crate::node::CheckCertificates;
use crate::record::Denial;
use crate::sidecar::Denied;

impl CheckCertificates {
    /// Whether a chain, leaf first, comes from the intermediate that issues, and its holder trusts exactly the roots.
    #[must_use]
    pub fn is_met_by<C: AsRef<[u8]>>(&self, chain: &[C], roots: &[C]) -> bool {
        chain.get(1).is_some_and(|issuer| issuer.as_ref() == self.issuer)
            && roots.len() == self.roots.len()
            && self.roots.iter().all(|wanted| roots.iter().any(|root| root.as_ref() == wanted))
    }
}

impl Denial {
    /// The SPIFFE id of the node or service.
    #[must_use]
    pub fn id(&self) -> &str {
        if self.workload_id.is_empty() { &self.spiffe_id } else { &self.workload_id }
    }
}

impl Denied {
    /// The SPIFFE id of the node or service.
    #[must_use]
    pub fn id(&self) -> &str {
        if self.workload_id.is_empty() { &self.spiffe_id } else { &self.workload_id }
    }
}
