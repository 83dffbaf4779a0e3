//! Real record keys with certificates of plain text, so that tests need no CA.

use crate::batch::BatchSigner;
use crate::core::Core;
use crate::records::Limits;
use crate::scope::Scope;
use crate::signers::{CertificateCheck, RecordSigner, test_signer};
use crate::stats::Stats;
use atoll_identity::RecordKey;
use atoll_model::{Role, Roles};
use atoll_process::metrics::Metrics;
use std::sync::Arc;

/// A node's record key; its "certificate" is what a certificate would say, as text.
pub(crate) struct TestNode {
    pub(crate) name: String,
    pub(crate) roles: Roles,
    pub(crate) region: String,
    key: RecordKey,
}

impl TestNode {
    pub(crate) fn new(name: &str, region: &str, roles: &[Role]) -> Self {
        let roles = roles.iter().copied().collect();
        Self { name: name.into(), roles, region: region.into(), key: RecordKey::generate().unwrap() }
    }

    pub(crate) fn signer(&self) -> BatchSigner {
        let key = self.key.public_key().map(|byte| format!("{byte:02x}")).concat();
        let text = format!("{}|{}|{}|{key}", self.name, self.region, self.roles);
        BatchSigner::for_tests(RecordKey::from_pkcs8(&self.key.to_pkcs8()).unwrap(), text.into_bytes())
    }
}

struct TextCheck;

impl CertificateCheck for TextCheck {
    fn check(&self, chain: &[Vec<u8>]) -> Result<RecordSigner, String> {
        let text = std::str::from_utf8(&chain[0]).map_err(|why| why.to_string())?;
        let parts: Vec<&str> = text.split('|').collect();
        let [name, region, roles, key] = parts[..] else { return Err("not four parts".into()) };
        let roles: Roles = roles.split(',').map(|role| role.parse::<Role>().unwrap()).collect();
        let mut signer = test_signer(name, region, &roles);
        for (n, byte) in signer.public_key.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&key[2 * n..2 * n + 2], 16).unwrap();
        }
        Ok(signer)
    }
}

fn scopes(node: &TestNode) -> Vec<Scope> {
    let all = ["", "fra", "was", "sin"].map(|name| Scope::parse(name).unwrap());
    let region = node.region.parse().unwrap();
    all.into_iter().filter(|scope| scope.admits(node.roles, Some(&region))).collect()
}

pub(crate) fn core_for(node: &TestNode, limits: Limits, next_version: u64) -> Core {
    let stats = Arc::new(Stats::new(&Metrics::new()));
    let name = node.name.parse().unwrap();
    Core::new(name, scopes(node), node.signer(), Box::new(TextCheck), stats, limits, next_version).unwrap()
}
