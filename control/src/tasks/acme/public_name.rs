//! The certificate of the API's public name. It never shares the zone's, whose key edges have, and with which browsers
//! would send requests for apps to control.

use super::order::CertificateRequest;
use super::{OrderError, Orders, renewal_ms};
use crate::domains::public_name::{current, order_tail};
use crate::state::store::StoreError;
use crate::state::store::objects::{CertificateOrder, KeyKind, StoredCertificate, ZoneCertificate};
use atoll_acme::{ChallengeKind, OrderSchedule};
use atoll_model::Kind;
use atoll_process::clock::unix_ms;

impl Orders {
    /// The public name, if this is its place on the agenda.
    pub(super) fn public_name_at(&self, tail: &str) -> Option<String> {
        current(&self.store).filter(|name| order_tail(name) == tail)
    }

    /// Its certificate, if our CA has issued it.
    pub(super) fn public_certificate(&self, name: &str) -> Option<StoredCertificate> {
        self.store
            .get::<ZoneCertificate>(name)
            .map(|known| known.certificate)
            .filter(|known| self.is_ours(known))
    }

    pub(super) fn put_public_name(&self, agenda: &mut OrderSchedule) {
        let Some(name) = current(&self.store) else { return };
        let (tail, certificate) = (order_tail(&name), self.public_certificate(&name));
        agenda.set(&tail, Some(certificate.as_ref().map_or(0, renewal_ms).max(self.paused_until_ms(&tail))));
        agenda.watch(&tail, certificate.is_some(), unix_ms(), rand::random());
    }

    pub(super) async fn order_for_public_name(&self, tail: &str, domain: String) -> Result<(), OrderError> {
        if self.public_certificate(&domain).is_some_and(|known| renewal_ms(&known) > unix_ms()) {
            return Ok(());
        }
        // One of the ports may be closed, so attempts take turns.
        let order = self.store.get::<CertificateOrder>(tail).filter(|order| !order.before_ca);
        let is_even = order.is_none_or(|order| order.failures % 2 == 0);
        let way = if is_even { ChallengeKind::Http01 } else { ChallengeKind::TlsAlpn01 };
        let wanted = CertificateRequest { domain: &domain, kind: KeyKind::Ecdsa, way };
        let (chain, key) = self.issue(tail, wanted, String::new()).await?;
        let (certificates, directory) = (self.context.certificates.clone(), self.directory().to_owned());
        let tail = tail.to_owned();
        let kept = self.store.change(move |change| {
            change.undesire(Kind::CHALLENGE, "", &tail);
            change.remove::<CertificateOrder>(&tail);
            let kept = certificates.keep(&domain, &directory, &chain, key, unix_ms());
            let certificate = kept.map_err(|error| StoreError::Broken(error.to_string()))?;
            change.put(&ZoneCertificate { domain, certificate })
        });
        Ok(kept.await.map(|_| ())?)
    }
}
