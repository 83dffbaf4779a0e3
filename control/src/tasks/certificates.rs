//! Renews the certificates of the built-in public CA, and warns of uploaded ones that expire.

use crate::apps::records;
use crate::domains::certificates::{Certificates, EXPIRING_MS, is_due};
use crate::state::store::objects::Domain;
use crate::state::store::{Store, StoreError};

/// Renews every certificate that is due; returns their number.
pub(crate) async fn renew_due(
    store: &Store,
    certificates: &Certificates,
    now_ms: u64,
) -> Result<usize, StoreError> {
    let acme = certificates.has_acme();
    let due: Vec<Domain> = store.select(move |domain: &Domain| is_due(domain, acme, now_ms)).await;
    let count = due.len();
    for domain in due {
        let certificates = certificates.clone();
        let renew = move |change: &mut crate::state::store::Change<'_>| {
            let tail = format!("{}/{}", domain.org, domain.domain);
            // The domain may have been removed or renewed since it was selected.
            let Some(stored) = change.get::<Domain>(&tail).filter(|stored| is_due(stored, acme, now_ms))
            else {
                return Ok(());
            };
            let issued = certificates
                .issue(&stored.cluster, &stored.domain, now_ms)
                .map_err(|error| StoreError::Broken(error.to_string()))?;
            let renewed = Domain { certificate: issued.certificate, shared: false, ..stored };
            change.put(&renewed)?;
            records::certificate_version(change, &renewed);
            Ok::<_, StoreError>(())
        };
        store.change(renew).await?;
    }
    Ok(count)
}

/// Logs domains whose uploaded certificates have expired or will soon. Only their owners can renew them.
pub(crate) async fn warn_of_expiry(store: &Store, now_ms: u64) {
    let left_ms = move |domain: &Domain| {
        let usual = domain.is_uploaded().then_some(&domain.certificate);
        let uploaded = usual.into_iter().chain(domain.sites.values());
        let first_ms = uploaded.map(|certificate| certificate.not_after_ms).min().unwrap_or(u64::MAX);
        first_ms.saturating_sub(now_ms)
    };
    let ends = move |domain: &Domain| left_ms(domain) < EXPIRING_MS;
    for domain in store.select(ends).await {
        tracing::warn!(
            domain = domain.domain,
            org = %domain.org,
            app = %domain.cluster.app,
            days_left = left_ms(&domain) / (24 * 3_600 * 1_000),
            "an own domain's certificate runs out: its owner has to bring a new one"
        );
    }
}
