//! Gets certificates from the ACME CA: for custom domains, and for the zone's names.
//!
//! The store has the account, and the order of each domain with its state. A control node that ends in the midst of an
//! order continues it after its restart. [`atoll_acme::OrderSchedule`] decides whose turn it is.

mod order;
mod public_name;
mod renewal;
mod usage;
mod zone;

pub(crate) use renewal::renewal_ms;
pub(crate) use usage::sweep as sweep_usage;

use crate::apps::Context;
use crate::config::AcmeConfig;
use crate::domains::certificates::{is_overdue, overdue_ms};
use crate::domains::domain_dns::DomainDns;
use crate::metrics::AcmeMetrics;
use crate::state::store::objects::{AcmeAccount, CertificateOrder, Domain, KeyKind, ZoneCertificate};
use crate::state::store::seal::Sealer;
use crate::state::store::{Store, StoreError};
use crate::state::world::World;
use atoll_acme::{Ca, ExternalAccount, Failure, FailureKind, OrderSchedule, Settings};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use data_encoding::BASE64URL_NOPAD;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

/// Maximum orders at a time. Every edge keeps the challenge of each.
const ORDERS_MAX: usize = 8;
/// Maximum questions about renewals at a time.
const QUESTIONS_MAX: usize = 4;
/// Domains that are read at a time: other tasks wait for so many.
const LOOK_PAGE: usize = 100;
/// Maximum wait between two looks at the agenda: the clock may be set.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time between two counts of certificates that were not renewed.
const OVERDUE_EVERY: Duration = Duration::from_secs(600);
/// Maximum length of the file with an external account's key.
const KEY_BYTES_MAX: u64 = 16 * 1024;
const ACCOUNT: &str = "acme account";

/// Asks for another attempt before its time. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct RetryTriggers(Arc<Nudged>);

#[derive(Debug, Default)]
struct Nudged {
    tails: Mutex<BTreeSet<String>>,
    changed: Notify,
}

impl RetryTriggers {
    /// Asks for a domain's certificate now, because its DNS has changed.
    pub(crate) fn add(&self, domain: &Domain) {
        self.0.tails.lock().unwrap_or_else(PoisonError::into_inner).insert(domain.tail());
        self.0.changed.notify_one();
    }

    fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut *self.0.tails.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Orders certificates at the ACME CA, a few at a time.
#[derive(Debug, Clone)]
pub(crate) struct Orders {
    pub store: Store,
    pub world: watch::Receiver<Arc<World>>,
    pub context: Context,
    pub config: Arc<AcmeConfig>,
    pub dns: DomainDns,
    pub sealer: Sealer,
    pub metrics: AcmeMetrics,
    /// When this process began to follow the edges.
    pub started: Instant,
    /// The operator's name server, if it has the platform's zone.
    pub outside: Option<SocketAddr>,
    /// The account, once it was used.
    pub ca: Arc<tokio::sync::Mutex<Option<Arc<Ca>>>>,
}

/// Why an attempt did not end with a certificate.
#[derive(Debug, thiserror::Error)]
enum OrderError {
    #[error(transparent)]
    Ca(#[from] Failure),
    /// Nothing was asked of the CA.
    #[error("{0}")]
    BeforeCa(String),
    /// The CA gives no account to this configuration.
    #[error("the CA gives no account: {0}")]
    Account(Failure),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl OrderError {
    fn failure(self) -> (Failure, bool) {
        match self {
            Self::Ca(failure) if failure.kind == FailureKind::Deferred => (failure, true),
            Self::Ca(failure) => (failure, false),
            Self::BeforeCa(text) => (Failure::not_ready(text), true),
            Self::Account(failure) => {
                let text = format!("the CA gives the platform no account: {}", failure.text);
                (Failure { text, ..failure }, false)
            }
            Self::Store(error) => (Failure::not_ready(error.to_string()), false),
        }
    }
}

impl Orders {
    fn directory(&self) -> &str {
        self.config.directory.url()
    }

    /// Orders what is due, until the drain starts. Orders in progress end then, and continue after the restart.
    pub(crate) async fn run(self, nudges: RetryTriggers, drain: Drain) {
        let mut revisions = self.store.revisions();
        let (mut agenda, mut seen) = (OrderSchedule::default(), None);
        let mut overdue_check = tokio::time::interval(OVERDUE_EVERY);
        let (mut orders, mut questions) = (JoinSet::new(), JoinSet::new());
        self.forget_account_failures().await;
        loop {
            seen = Some(self.look(&mut agenda, seen).await);
            for tail in nudges.take() {
                agenda.set(&tail, Some(0));
            }
            let now_ms = unix_ms();
            for tail in agenda.start(now_ms, ORDERS_MAX) {
                let orders_of = self.clone();
                orders.spawn(async move {
                    let outcome = orders_of.order(&tail).await;
                    (tail, outcome)
                });
            }
            for tail in agenda.questions(now_ms, QUESTIONS_MAX - questions.len()) {
                let questions_of = self.clone();
                questions.spawn(async move { (questions_of.ask(&tail).await, tail) });
            }
            // What is due and was not started waits for the end of another order.
            let next_ms = [agenda.wakes_at_ms(), agenda.asks_at_ms()].into_iter().flatten();
            let next_ms = next_ms.filter(|at_ms| *at_ms > now_ms).min();
            let wait = next_ms.map_or(WAIT_MAX, |at_ms| Duration::from_millis(at_ms - now_ms).min(WAIT_MAX));
            tokio::select! {
                () = drain.draining() => return,
                Some(ended) = orders.join_next() => match ended {
                    Ok((tail, outcome)) => self.ended(&mut agenda, &tail, outcome).await,
                    Err(error) => tracing::error!(%error, "an order has failed in an unexpected way"),
                },
                Some(answer) = questions.join_next() => if let Ok((advice, tail)) = answer {
                    self.advised(&mut agenda, tail, advice).await;
                },
                _ = overdue_check.tick() => {
                    let now_ms = unix_ms();
                    let overdue = self.store.select(move |domain: &Domain| is_overdue(domain, now_ms)).await;
                    self.metrics.overdue.set(i64::try_from(overdue.len()).unwrap_or(i64::MAX));
                }
                _ = revisions.changed() => {}
                () = nudges.0.changed.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Ends the pauses that a refused account has caused: the configuration may be another one since the last start.
    async fn forget_account_failures(&self) {
        let paused = self.store.select(|order: &CertificateOrder| order.of_account).await;
        let ended = self.store.change(move |change| {
            paused.into_iter().try_for_each(|order| {
                change.put(&CertificateOrder { failures: 0, next_ms: 0, of_account: false, ..order })
            })
        });
        if let Err(error) = ended.await {
            tracing::error!(%error, "orders that wait for an account could not be continued");
        }
    }

    /// Puts domains that have changed since a revision on the agenda; all of them if that is not known.
    async fn look(&self, agenda: &mut OrderSchedule, since: Option<u64>) -> u64 {
        let (revision, changed) = self.store.changed_since(since.unwrap_or(0));
        let zone = self.zone_certificate();
        match changed.filter(|_| since.is_some()) {
            Some(keys) => {
                for key in &keys {
                    match key.split_once('/') {
                        Some(("zone-certificate", _)) => {
                            self.put_zone(agenda, zone.as_ref());
                            self.put_public_name(agenda);
                        }
                        Some(("domain" | "certificate-order", tail)) => self.put(agenda, tail, zone.as_ref()),
                        _ => {}
                    }
                }
            }
            None => self.put_all(agenda, zone.as_ref()).await,
        }
        self.metrics.waiting.set(i64::try_from(agenda.len()).unwrap_or(i64::MAX));
        revision
    }

    async fn put_all(&self, agenda: &mut OrderSchedule, zone: Option<&ZoneCertificate>) {
        agenda.clear();
        self.put_public_name(agenda);
        self.put_zone(agenda, zone);
        let mut after = None;
        loop {
            let page = self.store.page::<Domain>("", after.as_deref(), LOOK_PAGE);
            for domain in &page.items {
                self.put_domain(agenda, &domain.tail(), Some(domain), zone);
            }
            after = page.next;
            if after.is_none() {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Puts what has this key on the agenda, or takes it off.
    fn put(&self, agenda: &mut OrderSchedule, tail: &str, zone: Option<&ZoneCertificate>) {
        match tail == self.zone_tail() {
            true => self.put_zone(agenda, zone),
            false if self.public_name_at(tail).is_some() => self.put_public_name(agenda),
            false => self.put_domain(agenda, tail, self.store.get(tail).as_ref(), zone),
        }
    }

    fn put_domain(
        &self,
        agenda: &mut OrderSchedule,
        tail: &str,
        domain: Option<&Domain>,
        zone: Option<&ZoneCertificate>,
    ) {
        let has_own = |domain: &Domain| !domain.shared && self.is_ours(&domain.certificate);
        agenda.set(tail, domain.and_then(|domain| self.due_ms(domain, zone)));
        agenda.watch(tail, domain.is_some_and(has_own), unix_ms(), rand::random());
    }

    fn put_zone(&self, agenda: &mut OrderSchedule, zone: Option<&ZoneCertificate>) {
        let tail = self.zone_tail();
        agenda.set(&tail, self.zone_due_ms(zone));
        agenda.watch(&tail, zone.is_some(), unix_ms(), rand::random());
    }

    /// When a domain's certificate is due; `None` if it does not come from the ACME CA.
    fn due_ms(&self, domain: &Domain, zone: Option<&ZoneCertificate>) -> Option<u64> {
        if domain.is_uploaded() || domain.is_of_self_test() {
            return None;
        }
        let wanted_ms = self.wanted_ms(domain, zone).min(self.rsa_wanted_ms(domain));
        Some(wanted_ms.max(self.paused_until_ms(&domain.tail())))
    }

    /// The certificate that a domain needs now.
    fn needed(&self, domain: &Domain, zone: Option<&ZoneCertificate>) -> Option<KeyKind> {
        let now_ms = unix_ms();
        match domain {
            uploaded if uploaded.is_uploaded() => None,
            domain if self.wanted_ms(domain, zone) <= now_ms => Some(KeyKind::Ecdsa),
            domain if self.rsa_wanted_ms(domain) <= now_ms => Some(KeyKind::Rsa),
            _ => None,
        }
    }

    /// When a domain needs another RSA certificate: never if its app wants none.
    fn rsa_wanted_ms(&self, domain: &Domain) -> u64 {
        match &domain.rsa {
            _ if !domain.wish.rsa => u64::MAX,
            Some(rsa) if self.is_ours(rsa) => renewal_ms(rsa),
            _ => 0,
        }
    }

    /// Until when a failure has paused the orders of a name.
    fn paused_until_ms(&self, tail: &str) -> u64 {
        // A pause that another CA has caused is no reason to wait.
        let order = self.store.get::<CertificateOrder>(tail);
        order.filter(|order| order.directory == self.directory()).map_or(0, |order| order.next_ms)
    }

    /// When a domain needs another certificate: at once if it has none of our CA.
    fn wanted_ms(&self, domain: &Domain, zone: Option<&ZoneCertificate>) -> u64 {
        let certificate = &domain.certificate;
        if !self.is_ours(certificate) {
            return 0;
        }
        match domain.shared {
            false => renewal_ms(certificate),
            // The zone's certificate is renewed for all. If that fails for long, each name gets its own.
            true if zone.is_some_and(|zone| zone::uses(domain, zone)) => overdue_ms(certificate),
            true => 0,
        }
    }

    /// Stores the outcome of an attempt.
    async fn ended(&self, agenda: &mut OrderSchedule, tail: &str, outcome: Result<(), OrderError>) {
        let now_ms = unix_ms();
        let Err(error) = outcome else {
            agenda.ended(tail, None, 0, now_ms, 0.0);
            // It may have needed nothing, and then no change of the store brings it back.
            return self.put(agenda, tail, self.zone_certificate().as_ref());
        };
        let of_account = matches!(error, OrderError::Account(_));
        let (failure, before_ca) = error.failure();
        let order = self.store.get::<CertificateOrder>(tail);
        let order = order.filter(|order| order.directory == self.directory());
        // A long wait for DNS or for a rate limit does not lengthen the pause after the CA's first refusal.
        let failures =
            order.filter(|order| before_ca || !order.before_ca).map_or(0, |order| order.failures) + 1;
        let next_ms = agenda.ended(tail, Some(&failure), failures, now_ms, rand::random());
        if failure.kind == FailureKind::Deferred {
            self.metrics.deferred.inc();
        }
        if before_ca {
            tracing::debug!(domain = tail, %failure, "a certificate can't be ordered yet");
        } else {
            self.metrics.failed.inc();
            let wait_s = next_ms.saturating_sub(now_ms) / 1_000;
            tracing::warn!(domain = tail, %failure, wait_s, "the CA issued no certificate; trying again later");
        }
        if failure.kind == FailureKind::NoAccount {
            self.forget_account().await;
        }
        let (directory, tail) = (self.directory().to_owned(), tail.to_owned());
        let is_of_platform = tail == self.zone_tail() || self.public_name_at(&tail).is_some();
        let stored = self.store.change(move |change| {
            change.undesire(atoll_model::Kind::CHALLENGE, "", &tail);
            if !is_of_platform && change.get::<Domain>(&tail).is_none() {
                return Ok(());
            }
            let known = change.get::<CertificateOrder>(&tail).filter(|order| order.directory == directory);
            let Some(order) = known.or_else(|| CertificateOrder::new(&tail, directory)) else {
                return Ok(());
            };
            let error = Some(failure.text);
            change.put(&CertificateOrder { failures, next_ms, error, before_ca, of_account, ..order })
        });
        if let Err(error) = stored.await {
            tracing::error!(%error, "the state of a certificate's order could not be stored");
        }
    }

    /// The account at the CA. Creates it at the first use.
    async fn ca(&self) -> Result<Arc<Ca>, OrderError> {
        let mut open = self.ca.lock().await;
        if let Some(ca) = &*open {
            return Ok(Arc::clone(ca));
        }
        let settings = self.settings()?;
        let known = self.store.get::<AcmeAccount>(self.directory());
        let known = known.and_then(|account| self.sealer.unseal(ACCOUNT, &account.sealed).ok());
        let ca = match known.and_then(|bytes| String::from_utf8(bytes).ok()) {
            Some(credentials) => Ca::open(&settings, &credentials).await?,
            None => {
                let (ca, credentials) = Ca::create(&settings).await.map_err(OrderError::Account)?;
                let sealed = self.sealer.seal(ACCOUNT, credentials.as_bytes());
                let sealed = sealed.map_err(|error| StoreError::Broken(error.to_string()))?;
                let account = AcmeAccount { directory: self.directory().to_owned(), sealed };
                self.store.change(move |change| change.put(&account)).await?;
                tracing::info!(directory = self.directory(), "created an account at the ACME CA");
                ca
            }
        };
        self.dns.set_issuers(ca.issuers());
        Ok(Arc::clone(open.insert(Arc::new(ca))))
    }

    async fn forget_account(&self) {
        *self.ca.lock().await = None;
        let directory = self.directory().to_owned();
        let removed = self.store.change(move |change| {
            change.remove::<AcmeAccount>(&directory);
            Ok::<_, StoreError>(())
        });
        if let Err(error) = removed.await {
            tracing::error!(%error, "an account that the CA does not know could not be removed");
        }
    }

    fn settings(&self) -> Result<Settings, OrderError> {
        let config = &self.config;
        let external_account = match (&config.external_account_id, &config.external_account_key_file) {
            (Some(id), Some(path)) => {
                let text = atoll_process::text::read_file(path, KEY_BYTES_MAX).map_err(|error| {
                    OrderError::BeforeCa(format!("the external account's key {}: {error}", path.display()))
                })?;
                let key = BASE64URL_NOPAD.decode(text.trim().trim_end_matches('=').as_bytes());
                let key = key.map_err(|_| {
                    OrderError::BeforeCa(format!("{} is no key in base64url", path.display()))
                })?;
                Some(ExternalAccount { id: id.clone(), key })
            }
            _ => None,
        };
        Ok(Settings {
            directory: config.directory.clone(),
            contact: config.contact.clone(),
            external_account,
            root: config.root.clone(),
            profile: config.profile.clone(),
        })
    }
}

#[cfg(test)]
mod tests;
