//! One attempt to get a domain's certificate.

use super::{OrderError, Orders};
use crate::apps::{Context, domains, records};
use crate::domains::domain_dns::key_of;
use crate::domains::zones;
use crate::state::store::objects::{CertificateOrder, Domain, DomainClaim, KeyKind, RetainedCertificate};
use crate::state::store::{Store, StoreError};
use crate::state::world::{NodeSeen, World};
use atoll_acme::names::plain;
use atoll_acme::{Challenge, ChallengeKind, Failure, Order, OrderHooks, new_key, new_rsa_key, texts_at};
use atoll_dns::challenge_label;
use atoll_model::{Kind, NodeName, Role};
use atoll_process::clock::unix_ms;
use atoll_wire::record;
use std::net::SocketAddr;
use std::time::Duration;

/// How long edges and name servers may take to learn a challenge's answer.
const SPREAD_WAIT: Duration = Duration::from_secs(15);
/// How long nodes may take to be seen after control has started.
const JOIN_WAIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);
/// After so many failures in a row, a name of the zone waits for its address: once both challenges have failed, for
/// about six hours. The CA is asked again then, since it may see records that control's resolver does not.
const ADDRESS_WAIT_FAILURES: std::ops::Range<u32> = 2..80;
const DNS_PORT: u16 = 53;

fn purpose(tail: &str) -> String {
    format!("ordered-key {tail}")
}

/// A certificate to order.
pub(super) struct CertificateRequest<'w> {
    pub domain: &'w str,
    pub kind: KeyKind,
    pub way: ChallengeKind,
}

impl Orders {
    /// Gets the certificate of a domain, or of the zone, if it still needs one.
    #[tracing::instrument(name = "acme_order", skip_all, fields(domain = tail))]
    pub(super) async fn order(&self, tail: &str) -> Result<(), OrderError> {
        if tail == self.zone_tail() {
            return self.order_for_zone(tail).await;
        }
        if let Some(name) = self.public_name_at(tail) {
            return self.order_for_public_name(tail, name).await;
        }
        let (zone, domain) = (self.zone_certificate(), self.store.get::<Domain>(tail));
        let needed = domain.and_then(|domain| Some((self.needed(&domain, zone.as_ref())?, domain)));
        let Some((kind, domain)) = needed else { return Ok(()) };
        let key = key_of(&self.store, &domain.org).await?;
        let ways = match domain.own {
            true => self.prove(&key, &domain).await?,
            false if kind == KeyKind::Ecdsa && self.share_with(&domain).await? => return Ok(()),
            false => {
                self.check_address(&key, &domain).await?;
                vec![ChallengeKind::Http01, ChallengeKind::TlsAlpn01]
            }
        };
        if self.restore(&domain).await? {
            return Ok(());
        }
        // One of the ports may be closed, so attempts take turns.
        let order = self.store.get::<CertificateOrder>(tail).filter(|order| !order.before_ca);
        let failures = order.map_or(0, |order| order.failures);
        let way = usize::try_from(failures).ok().and_then(|n| ways.get(n.checked_rem(ways.len())?));
        let Some(way) = way.copied() else {
            return Err(OrderError::BeforeCa(format!("{} can't be validated", domain.domain)));
        };
        let wanted = CertificateRequest { domain: &domain.domain, kind, way };
        let (chain, private) = self.issue(tail, wanted, challenge_label(&key, plain(&domain.domain))).await?;
        self.keep(tail.to_owned(), kind, chain, private).await
    }

    /// Fails while a name of the zone has no address. Each failure at the CA would lengthen the pause, up to hours.
    async fn check_address(&self, key: &str, domain: &Domain) -> Result<(), OrderError> {
        let order = self.store.get::<CertificateOrder>(&domain.tail());
        let has_failed = order.is_some_and(|order| ADDRESS_WAIT_FAILURES.contains(&order.failures));
        if has_failed && !self.is_ours(&domain.certificate) {
            let facts = self.dns.look(key, &domain.domain, None, Default::default()).await.facts;
            if facts.failed.is_none() && facts.addresses.is_empty() {
                let zone = &self.context.zone;
                return Err(OrderError::BeforeCa(format!(
                    "it has no address: the operator must point `*.{zone}` at the edges"
                )));
            }
        }
        Ok(())
    }

    /// Gives a domain the certificates that it had before its app was deleted. Returns false if there are none.
    pub(super) async fn restore(&self, domain: &Domain) -> Result<bool, OrderError> {
        let (context, tail) = (self.now(), domain.tail());
        if self.is_ours(&domain.certificate) || self.store.get::<RetainedCertificate>(&tail).is_none() {
            return Ok(false);
        }
        let restored = self.store.change(move |change| {
            let domain = change.get::<Domain>(&tail).filter(|domain| !domain.is_uploaded());
            let restored =
                domain.and_then(|domain| context.certificates.restore(change, &domain, context.now_ms));
            let Some(domain) = restored else { return Ok(false) };
            change.remove::<CertificateOrder>(&tail);
            change.put(&domain)?;
            records::publish(change, &context, &domain.org, &domain.cluster.app).map(|_| true)
        });
        Ok(restored.await.map_err(OrderError::Store)?.0)
    }

    /// Has the CA issue a certificate. Returns its chain and its key. For `dns-01`, the CA finds the answer at this label of
    /// the zone.
    pub(super) async fn issue(
        &self,
        tail: &str,
        CertificateRequest { domain, kind, way }: CertificateRequest<'_>,
        label: String,
    ) -> Result<(Vec<Vec<u8>>, Vec<u8>), OrderError> {
        let ca = self.ca().await?;
        let (order, private) = self.begin(tail, kind).await?;
        let steps = ChallengeSolver { orders: self, tail, label };
        let (url, replaces) = (order.url.as_deref(), self.replaced(tail, kind));
        let wanted = Order { domain, key: &private, url, way, replaces: replaces.as_deref() };
        let issued = self.within_limits(tail, domain, ca.issue(&wanted, &steps)).await?;
        self.metrics.issued.inc();
        tracing::info!(domain, %way, "the CA has issued a certificate");
        Ok((issued.0, private))
    }

    /// Looks whether a custom domain is this organization's, and claims it then. Returns how the CA can validate it.
    async fn prove(&self, key: &str, domain: &Domain) -> Result<Vec<ChallengeKind>, OrderError> {
        let is_held =
            crate::apps::domain_ownership::is_claimed(domain, |tail| self.store.get::<DomainClaim>(tail));
        let standing = zones::standing(&self.store, &domain.org, &domain.domain, is_held);
        let look = self.dns.look(key, &domain.domain, domain.wanted_way(), standing).await;
        let problem = look.verdict.problem.as_ref().map(ToString::to_string).unwrap_or_default();
        if !is_held {
            if !look.verdict.is_proven {
                return Err(OrderError::BeforeCa(problem));
            }
            let (context, claimed) = (self.now(), domain.clone());
            self.store
                .change(move |change| {
                    domains::claim(change, &context, &claimed)?;
                    records::publish(change, &context, &claimed.org, &claimed.cluster.app).map(|_| ())
                })
                .await?;
        }
        if look.verdict.ways.is_empty() {
            return Err(OrderError::BeforeCa(problem));
        }
        Ok(look.verdict.ways)
    }

    /// Returns the order with the certificate's private key. Both are stored before the CA hears of them, so that an
    /// issued certificate never lacks its key.
    async fn begin(&self, tail: &str, kind: KeyKind) -> Result<(CertificateOrder, Vec<u8>), OrderError> {
        let directory = self.directory().to_owned();
        let known = self.store.get::<CertificateOrder>(tail).filter(|order| order.directory == directory);
        let begun = known.as_ref().filter(|order| order.kind == kind);
        let key =
            begun.and_then(|order| self.sealer.unseal(&purpose(tail), order.sealed_key.as_deref()?).ok());
        if let Some((key, order)) = key.zip(begun) {
            return Ok((order.clone(), key));
        }
        let key = match kind {
            KeyKind::Ecdsa => new_key()?,
            KeyKind::Rsa => new_rsa_key()?,
        };
        let sealed = self.sealer.seal(&purpose(tail), &key);
        let sealed = sealed.map_err(|error| StoreError::Broken(error.to_string()))?;
        let order = known.or_else(|| CertificateOrder::new(tail, directory));
        let order = order.ok_or_else(|| StoreError::Broken(format!("`{tail}` is no domain's key")))?;
        let order = CertificateOrder { sealed_key: Some(sealed), kind, url: None, ..order };
        let stored = order.clone();
        self.store.change(move |change| change.put(&stored)).await?;
        Ok((order, key))
    }

    /// Stores an issued certificate, and tells the edges.
    async fn keep(
        &self,
        tail: String,
        kind: KeyKind,
        chain: Vec<Vec<u8>>,
        key: Vec<u8>,
    ) -> Result<(), OrderError> {
        let (context, directory) = (self.now(), self.directory().to_owned());
        let kept = self.store.change(move |change| {
            change.undesire(Kind::CHALLENGE, "", &tail);
            change.remove::<CertificateOrder>(&tail);
            // It may have been removed, or got an uploaded certificate, while the CA was busy.
            let Some(domain) = change.get::<Domain>(&tail).filter(|domain| !domain.is_uploaded()) else {
                return Ok(());
            };
            let kept = context.certificates.keep(&domain.domain, &directory, &chain, key, context.now_ms);
            let certificate = kept.map_err(|error| StoreError::Broken(error.to_string()))?;
            let kept = match kind {
                KeyKind::Ecdsa => Domain { certificate, shared: false, ..domain },
                KeyKind::Rsa => Domain { rsa: Some(certificate), ..domain },
            };
            change.put(&kept)?;
            records::publish(change, &context, &kept.org, &kept.cluster.app).map(|_| ())
        });
        kept.await.map(|_| ()).map_err(OrderError::Store)
    }

    fn now(&self) -> Context {
        Context { now_ms: unix_ms(), ..self.context.clone() }
    }
}

/// Answers the CA's challenges at every edge and name server.
struct ChallengeSolver<'a> {
    orders: &'a Orders,
    tail: &'a str,
    /// Where the CA looks for `dns-01`, below the zone.
    label: String,
}

impl OrderHooks for ChallengeSolver<'_> {
    async fn ordered(&self, url: &str) -> Result<(), Failure> {
        let (tail, url) = (self.tail.to_owned(), url.to_owned());
        let stored = self.orders.store.change(move |change| {
            let Some(order) = change.get::<CertificateOrder>(&tail) else { return Ok(()) };
            change.put(&CertificateOrder { url: Some(url), ..order })
        });
        stored.await.map(|_| ()).map_err(not_ready)
    }

    async fn answer(&self, challenge: Challenge) -> Result<(), Failure> {
        let is_dns = challenge.way == ChallengeKind::Dns01;
        let label = if is_dns { self.label.clone() } else { String::new() };
        let value = if is_dns { challenge.txt.clone() } else { String::new() };
        let body = record::Challenge {
            domain: challenge.domain,
            r#type: challenge.way.as_str().to_owned(),
            token: challenge.token,
            key_authorization: challenge.key_authorization,
            dns_label: label.clone(),
            dns_value: value.clone(),
        };
        let tail = self.tail.to_owned();
        let version = publish(&self.orders.store, tail, body).await.map_err(not_ready)?;
        let mut world = self.orders.world.clone();
        let started = self.orders.started;
        let outside = self.orders.outside.filter(|_| is_dns);
        let behind = |world: &World| match outside {
            // The CA asks that server. Whether it has the record is looked up below.
            Some(_) => Vec::new(),
            None => behind(world, version, is_dns, started.elapsed() < JOIN_WAIT),
        };
        let known = async {
            loop {
                if behind(&world.borrow_and_update()).is_empty() {
                    return true;
                }
                // What counts as behind also depends on the time.
                let _changed = tokio::time::timeout(PAUSE, world.changed()).await;
            }
        };
        if !tokio::time::timeout(SPREAD_WAIT, known).await.unwrap_or(false) {
            let late = behind(&self.orders.world.borrow()).join(", ");
            return Err(Failure::not_ready(format!(
                "not every node can answer the CA yet ({late}): `atoll nodes` shows what is wrong"
            )));
        }
        if is_dns {
            let name = self.orders.dns.challenge_name(&label);
            let servers = match outside {
                Some(server) => vec![("of the operator".to_owned(), server)],
                None => name_servers(&self.orders.world.borrow()),
            };
            for (node, server) in servers {
                has_text(&node, server, &name, &value).await?;
            }
        }
        Ok(())
    }
}

fn not_ready(error: StoreError) -> Failure {
    Failure::not_ready(error.to_string())
}

async fn publish(store: &Store, tail: String, body: record::Challenge) -> Result<u64, StoreError> {
    let published =
        store.change(move |change| Ok::<_, StoreError>(change.desire(Kind::CHALLENGE, "", &tail, &body)));
    published.await.map(|(version, _)| version)
}

/// Nodes where a CA may look that don't know this version of the desired state. Lost ones count only while nodes may
/// still come back after a restart of the platform (`may_join`).
fn behind(world: &World, version: u64, is_dns: bool, may_join: bool) -> Vec<String> {
    let is_asked = |seen: &NodeSeen| match is_dns {
        true => !seen.facts.dns_addresses.is_empty(),
        false => seen.roles.has(Role::Edge) && !seen.has_failed(Role::Edge),
    };
    let asked: Vec<(&NodeName, &NodeSeen)> = world.nodes.iter().filter(|(_, seen)| is_asked(seen)).collect();
    if !asked.iter().any(|(_, seen)| seen.alive) {
        return vec![if is_dns { "no live name server" } else { "no live edge" }.to_owned()];
    }
    let is_behind = |seen: &NodeSeen| match seen.alive {
        true => seen.facts.applied_version < version,
        false => may_join,
    };
    asked.iter().filter(|(_, seen)| is_behind(seen)).map(|(name, _)| name.to_string()).collect()
}

/// Where each live node answers DNS.
fn name_servers(world: &World) -> Vec<(String, SocketAddr)> {
    let of = |(name, seen): (&NodeName, &NodeSeen)| {
        let port = u16::try_from(seen.facts.dns_port).ok().filter(|port| *port > 0).unwrap_or(DNS_PORT);
        let addresses = seen.facts.dns_ips().into_iter();
        let name = name.to_string();
        addresses.map(move |ip| (name.clone(), SocketAddr::new(ip, port))).collect::<Vec<_>>()
    };
    world.nodes.iter().filter(|(_, seen)| seen.alive).flat_map(of).collect()
}

/// Waits until a name server gives the TXT record.
async fn has_text(node: &str, server: SocketAddr, name: &str, value: &str) -> Result<(), Failure> {
    let found = async {
        loop {
            if texts_at(server, name).await.is_ok_and(|texts| texts.iter().any(|text| text == value)) {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    let late =
        |_| Failure::not_ready(format!("the name server {node} ({server}) has no TXT record for the CA"));
    tokio::time::timeout(SPREAD_WAIT, found).await.map_err(late)
}
