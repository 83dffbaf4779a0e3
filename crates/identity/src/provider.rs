//! The one provider of cryptography.

use rustls::CipherSuite;
use rustls::crypto::CryptoProvider;
use std::sync::{Arc, LazyLock};

/// The cryptography provider for all TLS of Atoll (aws-lc-rs).
#[must_use]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        // Offered first, as browsers do. It has 10 rounds in place of 14, and the strength of the P-256 certificates.
        provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}
