//! Reads records from gossip, and keeps views and certificates up to date. Runs on the control runtime.

use super::EdgeState;
use super::views::ViewWriter;
use crate::tls::certificates::{DesiredCertificates, Fetcher};
use atoll_cache::rfc9111::app_rules;
use atoll_gossip::{Entry, Subscription};
use atoll_model::Kind;
use atoll_wire::record::{CertificateVersion, Challenge, Purges};
use atoll_wire::{RSA_PREFIX, SITE_PREFIX};
use std::borrow::Cow;
use std::sync::Arc;
use tracing::warn;

/// The kinds of records that the edge reads.
pub(crate) const KINDS: [Kind; 10] = [
    Kind::ADDRESSES,
    Kind::EDGE_SECRET,
    Kind::REQUEST_QUOTA,
    Kind::CLUSTER,
    Kind::VIRTUAL_HOST,
    Kind::NODE,
    Kind::SUMMARY,
    Kind::CERTIFICATE,
    Kind::PURGES,
    Kind::CHALLENGE,
];

/// Applies records as they arrive.
pub(crate) struct RecordWatcher {
    records: Subscription,
    writer: ViewWriter,
    shared: Arc<EdgeState>,
    wanted: DesiredCertificates,
}

impl RecordWatcher {
    pub(crate) fn new(records: Subscription, shared: Arc<EdgeState>, wanted: DesiredCertificates) -> Self {
        let counts = shared.cache.store.as_ref().map(|cache| cache.counts.clone()).unwrap_or_default();
        let writer = ViewWriter::new(
            shared.views.clone(),
            shared.tunnel_facts.node.clone(),
            Arc::clone(&shared.site.labels),
            shared.cache.is_shared,
            counts,
            Arc::clone(&shared.protections),
        );
        Self { records: records.on_trial(), writer, shared, wanted }
    }

    /// Applies the records that are known already, usually from disk. Must run before the first request: a host that is
    /// served would be reported as unknown.
    pub(crate) fn catch_up(&mut self) {
        while let Some(entries) = self.records.next_known() {
            self.apply(&entries);
        }
    }

    /// Applies records until there are no more.
    pub(crate) async fn run(mut self) {
        while let Some(entries) = self.records.next().await {
            self.apply(&entries);
        }
    }

    fn apply(&mut self, entries: &[Arc<Entry>]) {
        for entry in entries {
            match entry.kind {
                Kind::CERTIFICATE => certificate(entry, &self.shared, &self.wanted),
                Kind::CHALLENGE => challenge(entry, &self.shared),
                _ => {}
            }
        }
        self.writer.apply(entries, self.records.applier());
        // Purges come last, because they use the cache rules of virtual hosts.
        purges(entries, &self.shared);
        self.shared.apply_errors.store(Arc::new(self.writer.errors()));
    }
}

/// Applies purges. The marks of a deleted app stay: its name may come back while the cache still has its entries.
fn purges(entries: &[Arc<Entry>], shared: &EdgeState) {
    let Some(cache) = &shared.cache.store else { return };
    for entry in entries.iter().filter(|entry| entry.kind == Kind::PURGES && !entry.deleted) {
        match entry.decode::<Purges>() {
            Ok(received) => {
                cache.purge(&entry.key, &received, |host, target| key_target(shared, host, target))
            }
            Err(error) => warn!(app = %entry.key, %error, "purges can't be read"),
        }
    }
}

/// Maps a host's path and query to the form that the app's rules give it in cache keys. `None` if it stays the same.
fn key_target(shared: &EdgeState, host: &str, target: &str) -> Option<String> {
    let snapshot = shared.views.load();
    let path = target.split('?').next().unwrap_or(target);
    let rule = snapshot.hosts.find_normal(host)?.cache_rule(host, path)?;
    match app_rules::target(target, Some(rule)) {
        Cow::Owned(target) => Some(target),
        Cow::Borrowed(_) => None,
    }
}

fn challenge(entry: &Entry, shared: &EdgeState) {
    match entry.decode::<Challenge>() {
        Ok(challenge) => shared.tls.challenges.set(&entry.key, (!entry.deleted).then_some(challenge)),
        Err(error) => warn!(key = %entry.key, %error, "a CA's challenge can't be read"),
    }
}

fn certificate(entry: &Entry, shared: &EdgeState, wanted: &DesiredCertificates) {
    let set = |domain: &str, fingerprint: Option<&str>| {
        wanted.set(domain, fingerprint);
        if fingerprint.is_none() && shared.tls.certificates.of_domain(domain).is_some() {
            Fetcher::forget(&shared.tls.certificates, &shared.tls.changed_domains, domain);
        }
    };
    let (rsa, site) = (format!("{RSA_PREFIX}{}", entry.key), format!("{SITE_PREFIX}{}", entry.key));
    if entry.deleted {
        return [&entry.key, &*rsa, &*site].into_iter().for_each(|name| set(name, None));
    }
    match entry.decode::<CertificateVersion>() {
        Ok(version) => {
            set(&entry.key, Some(&version.fingerprint));
            set(&rsa, Some(&*version.rsa_fingerprint).filter(|fingerprint| !fingerprint.is_empty()));
            set(&site, version.site_fingerprints.get(shared.site.name.as_str()).map(String::as_str));
        }
        Err(error) => warn!(domain = %entry.key, %error, "a certificate's record can't be read"),
    }
}
