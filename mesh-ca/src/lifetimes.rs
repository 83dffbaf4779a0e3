//! How long the CA's certificates are valid.

use crate::error::CaError;
use std::time::Duration;

/// How long certificates are valid, in whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetimes {
    /// A node's TLS certificate.
    pub node: Duration,
    /// A workload's TLS certificate.
    pub workload: Duration,
    /// The API's server certificate.
    pub server: Duration,
    /// The intermediate. A new one replaces it after half of this time.
    pub intermediate: Duration,
    /// The root.
    pub root: Duration,
}

impl Default for Lifetimes {
    fn default() -> Self {
        Self {
            // Both are renewed at about half of this time, so traffic outlasts seven days without control.
            node: 16 * DAY,
            workload: 16 * DAY,
            server: 7 * DAY,
            intermediate: 5 * 365 * DAY,
            root: 10 * 365 * DAY,
        }
    }
}

impl Lifetimes {
    /// Checks that certificates expire before their issuer does.
    pub(crate) fn check(&self) -> Result<(), CaError> {
        let leaf = self.node.max(self.workload).max(self.server);
        let shortest = self.node.min(self.workload).min(self.server);
        if shortest < Duration::from_secs(1) {
            return Err(CaError::Lifetimes("a certificate must be valid for at least a second"));
        }
        if leaf * 2 > self.intermediate {
            return Err(CaError::Lifetimes("the intermediate must last twice as long as what it issues"));
        }
        if self.intermediate > self.root {
            return Err(CaError::Lifetimes("the root must last as long as the intermediate"));
        }
        Ok(())
    }
}

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
