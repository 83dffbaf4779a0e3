//! Links a certificate to a trusted root.
//!
//! Anyone who can reach a listener can send a chain. webpki tries every order of certificates that name each other as
//! issuers, so a crafted chain could take seconds of CPU time. Chains of Atoll's CA leave no choice: this module
//! selects one path by names alone, and only that one is verified.

use crate::trust::TrustError;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

/// Maximum certificates after the leaf. The CA sends an intermediate, a cross certificate once its root was rotated,
/// and up to two roots to joining nodes.
const INTERMEDIATES_MAX: usize = 4;
/// Maximum size of a certificate. The CA's have under 1 KiB.
const CERTIFICATE_BYTES_MAX: usize = 8 * 1024;

/// Checks the number and size of the certificates, before any of them is parsed.
pub(crate) fn check_size(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Result<(), TrustError> {
    let too_long = |certificate: &CertificateDer<'_>| certificate.len() > CERTIFICATE_BYTES_MAX;
    if intermediates.len() > INTERMEDIATES_MAX || too_long(leaf) || intermediates.iter().any(too_long) {
        return Err(TrustError::TooLong);
    }
    Ok(())
}

/// Verifies that `leaf` links to one of `anchors` and permits this usage.
pub(crate) fn verify(
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    anchors: &[TrustAnchor<'_>],
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    at: UnixTime,
    usage: &impl ExtendedKeyUsageValidator,
) -> Result<(), TrustError> {
    check_size(leaf, intermediates)?;
    let end_entity = EndEntityCert::try_from(leaf).map_err(TrustError::Chain)?;
    let path = path(leaf, intermediates);
    end_entity
        .verify_for_usage(algorithms, anchors, &path, at, usage, None, None)
        .map_err(TrustError::Chain)?;
    Ok(())
}

/// Collects the issuer of `leaf`, the issuer's issuer, and so on. Uses the first certificate of each name, and none
/// twice. Skips certificates that can't be parsed.
fn path<'a>(leaf: &CertificateDer<'_>, sent: &[CertificateDer<'a>]) -> Vec<CertificateDer<'a>> {
    let names = |certificate: &CertificateDer<'_>| {
        let (_, read) = X509Certificate::from_der(certificate).ok()?;
        Some((read.subject().as_raw().to_vec(), read.issuer().as_raw().to_vec()))
    };
    let read: Vec<_> = sent.iter().map(names).collect();
    let mut path = Vec::new();
    let mut taken: Vec<&[u8]> = Vec::new();
    let mut wanted = names(leaf).map(|(_, issuer)| issuer).unwrap_or_default();
    while !taken.contains(&wanted.as_slice()) {
        let found = read.iter().zip(sent).find_map(|(names, certificate)| {
            let (subject, issuer) = names.as_ref()?;
            (*subject == wanted).then_some((subject, issuer, certificate))
        });
        let Some((subject, issuer, certificate)) = found else { break };
        path.push(certificate.clone());
        taken.push(subject);
        wanted.clone_from(issuer);
    }
    path
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::provider::crypto_provider;
    use crate::testing::{EDGE, TestCa, node};
    use crate::trust::{AnyUse, anchors};
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
    use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature};
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Counts the signatures that are checked.
    #[derive(Debug)]
    struct Counting(&'static dyn SignatureVerificationAlgorithm, &'static AtomicUsize);

    impl SignatureVerificationAlgorithm for Counting {
        fn verify_signature(
            &self,
            key: &[u8],
            message: &[u8],
            signature: &[u8],
        ) -> Result<(), InvalidSignature> {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.verify_signature(key, message, signature)
        }
        fn public_key_alg_id(&self) -> AlgorithmIdentifier {
            self.0.public_key_alg_id()
        }
        fn signature_alg_id(&self) -> AlgorithmIdentifier {
            self.0.signature_alg_id()
        }
    }

    /// What becomes of the chain, and how many signatures it took.
    fn checked(
        ca: &TestCa,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
    ) -> (Result<(), TrustError>, usize) {
        let count: &'static AtomicUsize = Box::leak(Box::default());
        let all = crypto_provider().signature_verification_algorithms.all;
        let counting: Vec<Counting> = all.iter().map(|algorithm| Counting(*algorithm, count)).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            counting.iter().map(|each| each as &dyn SignatureVerificationAlgorithm).collect();
        let anchors = anchors(&ca.roots()).unwrap();
        let result = verify(&algorithms, &anchors, leaf, sent, UnixTime::now(), &AnyUse);
        (result, count.load(Ordering::Relaxed))
    }

    /// A leaf, and so many CAs that all have the name of a root that is trusted, and name it as their issuer.
    fn of_one_name(name: &str, count: usize) -> (CertificateDer<'static>, Vec<CertificateDer<'static>>) {
        let named = |is_ca| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = is_ca;
            params
        };
        let ca = || {
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
            let params = named(IsCa::Ca(BasicConstraints::Unconstrained));
            (params.self_signed(&key).unwrap().der().clone(), Issuer::new(params, key))
        };
        let (first, issuer) = ca();
        let leaf = named(IsCa::NoCa)
            .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &issuer)
            .unwrap();
        let rest = (1..count).map(|_| ca().0);
        (leaf.der().clone(), std::iter::once(first).chain(rest).collect())
    }

    #[test]
    fn what_a_stranger_sends_costs_a_few_signatures_at_most() {
        let ca = TestCa::new();
        for name in ["root", "intermediate", "nobody"] {
            let (leaf, many) = of_one_name(name, 30);
            let (result, signatures) = checked(&ca, &leaf, &many);
            assert!(matches!(result, Err(TrustError::TooLong)), "{name}: {result:?}");
            assert_eq!(signatures, 0, "{name}");
            let (result, signatures) = checked(&ca, &leaf, &many[..INTERMEDIATES_MAX]);
            assert!(matches!(result, Err(TrustError::Chain(_))), "{name}: {result:?}");
            assert!(signatures <= 2, "{name}: {signatures} signatures were checked");
            assert!(path(&leaf, &many).len() <= 1, "{name}");
        }
        let long = CertificateDer::from(vec![0x30; CERTIFICATE_BYTES_MAX + 1]);
        assert!(matches!(checked(&ca, &long, &[]), (Err(TrustError::TooLong), 0)));
    }

    #[test]
    fn a_chain_is_found_in_any_order_and_with_its_root() {
        let ca = TestCa::new();
        let holder = ca.holder(&node(EDGE, "edge"));
        let (leaf, intermediate) = (&holder.chain[0], holder.chain[1].clone());
        let (_, others) = of_one_name("nobody", 2);
        let root = ca.roots().remove(0);
        for sent in [vec![intermediate.clone()], vec![root, others[0].clone(), intermediate]] {
            let (result, signatures) = checked(&ca, leaf, &sent);
            assert!(result.is_ok(), "{result:?}");
            assert_eq!(signatures, 2);
        }
        assert!(checked(&ca, leaf, &[]).0.is_err());
    }
}
