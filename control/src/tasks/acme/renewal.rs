//! Asks the ACME CA when it wants its certificates to be renewed (RFC 9773), and stores what it says. A CA that has to
//! revoke certificates names an earlier time.

use super::Orders;
use crate::domains::certificates::overdue_ms;
use crate::state::store::objects::{Domain, KeyKind, StoredCertificate, ZoneCertificate};
use crate::state::store::{Change, StoreError};
use atoll_acme::{OrderSchedule, Renewal, RenewalAdvice, renew_at_ms};
use atoll_process::clock::unix_ms;
use data_encoding::BASE64;

impl Orders {
    /// A certificate that our CA has issued for this name.
    fn certificate_at(&self, tail: &str) -> Option<StoredCertificate> {
        if let Some(name) = self.public_name_at(tail) {
            return self.public_certificate(&name);
        }
        let certificate = match tail == self.zone_tail() {
            true => self.zone_certificate()?.certificate,
            false => self.store.get::<Domain>(tail).filter(|domain| !domain.shared)?.certificate,
        };
        Some(certificate).filter(|certificate| self.is_ours(certificate))
    }

    /// Whether our CA has issued it.
    pub(super) fn is_ours(&self, certificate: &StoredCertificate) -> bool {
        certificate.issuer.as_deref() == Some(self.directory())
    }

    /// The certificate that a new one of this kind would replace, DER.
    pub(super) fn replaced(&self, tail: &str, kind: KeyKind) -> Option<Vec<u8>> {
        let certificate = match kind {
            KeyKind::Ecdsa => self.certificate_at(tail),
            KeyKind::Rsa => self.store.get::<Domain>(tail)?.rsa.filter(|rsa| self.is_ours(rsa)),
        };
        BASE64.decode(certificate?.chain.first()?.as_bytes()).ok()
    }

    /// Asks the CA about a certificate's renewal.
    pub(super) async fn ask(&self, tail: &str) -> Option<RenewalAdvice> {
        let leaf = self.replaced(tail, KeyKind::Ecdsa)?;
        let ca = self.ca().await.ok()?;
        let said = ca.renewal(&leaf).await;
        said.inspect_err(|error| tracing::debug!(domain = tail, %error, "the CA says no time for a renewal"))
            .ok()?
    }

    /// Stores when the CA wants a certificate to be renewed.
    pub(super) async fn advised(
        &self,
        agenda: &mut OrderSchedule,
        tail: String,
        advice: Option<RenewalAdvice>,
    ) {
        let Some(certificate) = self.certificate_at(&tail) else {
            return agenda.watch(&tail, false, unix_ms(), 0.0);
        };
        let Some(advice) = advice else { return };
        let known = certificate.renewal;
        let Some(renewal) = agenda.advised(&tail, advice, known, unix_ms(), rand::random()) else { return };
        let is_of_platform = tail == self.zone_tail() || self.public_name_at(&tail).is_some();
        let fingerprint = certificate.fingerprint;
        let stored = self.store.change(move |change| match is_of_platform {
            true => note_for_zone(change, &tail, &fingerprint, renewal),
            false => note(change, &tail, &fingerprint, renewal),
        });
        if let Err(error) = stored.await {
            tracing::error!(%error, "the time of a certificate's renewal could not be stored");
        }
    }
}

/// Notes a renewal, unless the certificate was replaced meanwhile.
fn note(change: &mut Change<'_>, tail: &str, fingerprint: &str, renewal: Renewal) -> Result<(), StoreError> {
    let Some(mut domain) = change.get::<Domain>(tail) else { return Ok(()) };
    if domain.certificate.fingerprint != fingerprint {
        return Ok(());
    }
    domain.certificate.renewal = Some(renewal);
    change.put(&domain)
}

fn note_for_zone(
    change: &mut Change<'_>,
    tail: &str,
    fingerprint: &str,
    renewal: Renewal,
) -> Result<(), StoreError> {
    let wildcard = tail.split_once('/').map_or(tail, |(_, wildcard)| wildcard);
    let Some(mut zone) = change.get::<ZoneCertificate>(wildcard) else { return Ok(()) };
    if zone.certificate.fingerprint != fingerprint {
        return Ok(());
    }
    zone.certificate.renewal = Some(renewal);
    change.put(&zone)
}

/// When a certificate of the ACME CA is renewed: when the CA wants it, but never too late for a second attempt. Without a
/// wish, the fingerprint spreads the renewals of certificates of one day.
pub(crate) fn renewal_ms(certificate: &StoredCertificate) -> u64 {
    if let Some(renewal) = certificate.renewal {
        return renewal.at_ms.min(overdue_ms(certificate));
    }
    let digits = certificate.fingerprint.get(..4).and_then(|digits| u16::from_str_radix(digits, 16).ok());
    let spread = f64::from(digits.unwrap_or(0)) / f64::from(u16::MAX);
    renew_at_ms(certificate.issued_ms, certificate.not_after_ms, spread)
}
