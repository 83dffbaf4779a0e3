//! The leader's loop for the mesh CA. It compares what is with what the store says, so that another leader goes on
//! wherever this one ends.

use super::survey::CertificateStatus;
use super::{KeysError, LeadingCa, revocation, stale_signers};
use crate::artifacts::git::Repositories;
use crate::metrics::CaMetrics;
use crate::state::attach::AskError;
use crate::state::steady_clock::SteadyClock;
use crate::state::store::objects::{Placement, Revocation, SealedCa, SigningMarker};
use crate::tasks::publisher::SignAgain;
use atoll_gossip::{Gossip, Owner};
use atoll_identity::crypto_provider;
use atoll_identity::fingerprint_hex;
use atoll_identity::material::pem_certificates;
use atoll_mesh_ca::Step;
use atoll_model::NodeName;
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use atoll_process::text::chain;
use atoll_wire::node::{CertificatesAnswer, CheckCertificates};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rustls::pki_types::{CertificateDer, ServerName};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tokio_rustls::TlsConnector;

const LOOK_EVERY: Duration = Duration::from_millis(500);
const AGAIN_AFTER_ERROR: Duration = Duration::from_secs(5);
/// Nodes that are asked at a time. After a step each of them renews, so this also paces the CA.
const ASKED_MAX: usize = 32;
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// Failures in a row after which the log names a node. A few are usual, as when an instance ends meanwhile.
const FAILURES_LOGGED: u32 = 6;

#[derive(Debug)]
pub(crate) struct CaUpkeep {
    pub ca: LeadingCa,
    pub gossip: Gossip,
    pub regions: crate::apps::regions::Regions,
    pub sign_again: mpsc::Sender<SignAgain>,
    /// Where the API listens, if it has a certificate.
    pub api_tls: Option<SocketAddr>,
    pub git: Option<Repositories>,
    pub metrics: CaMetrics,
    /// Revocations expire by it.
    pub clock: SteadyClock,
}

impl CaUpkeep {
    pub(crate) async fn run(self, drain: Drain) {
        // Apart, so that certificates are tried while the store takes no changes.
        tokio::select! {
            () = drain.draining() => {}
            never = self.ask_nodes() => match never {},
            never = self.change_store() => match never {},
        }
    }

    async fn ask_nodes(&self) -> ! {
        let (mut answers, mut asked) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            {
                let (nodes, now_ms) = (self.ca.attached.names(), unix_ms());
                let (_, survey) = self.ca.survey();
                let failing = nodes.iter().filter(|node| survey.is_failing(node)).count();
                self.metrics.failing.set(failing.try_into().unwrap_or(i64::MAX));
                for node in nodes {
                    if asked.len() < ASKED_MAX && survey.is_due(&node, now_ms) && asked.insert(node.clone()) {
                        answers.push(self.ask(node, survey.question()));
                    }
                }
            }
            tokio::select! {
                Some(node) = answers.next() => drop(asked.remove(&node)),
                () = sleep(LOOK_EVERY) => {}
            }
            while let Some(Some(node)) = answers.next().now_or_never() {
                asked.remove(&node);
            }
        }
    }

    async fn ask(&self, node: NodeName, (round, question): (u64, CheckCertificates)) -> NodeName {
        let answered = |answer| CertificateStatus::Answered { at_ms: unix_ms(), answer };
        let standing = match self.ca.attached.check_certificates(&node, question, ANSWER_WITHIN).await {
            Ok(mut answer) => {
                if let Some(api) = self.api_tls.filter(|_| node == self.ca.own) {
                    let failed = try_certificate(api, self.ca.keys.ca.roots()).await.err();
                    answer.problems.extend(failed.map(|why| format!("the API's certificate: {why}")));
                    answer.handshakes += 1;
                }
                answered(answer)
            }
            Err(AskError::TooOld(_)) => CertificateStatus::Outdated,
            Err(AskError::NotAttached(_) | AskError::Gone) => CertificateStatus::Pending,
            Err(error) => answered(CertificatesAnswer {
                problems: vec![error.to_string()],
                ..CertificatesAnswer::default()
            }),
        };
        let why = standing.obstacle(&[]).filter(|_| standing.is_failing());
        let failures = self.ca.survey().1.hear(node.clone(), round, standing, unix_ms());
        if let Some(why) = why.filter(|_| failures == FAILURES_LOGGED) {
            tracing::warn!(%node, why, "a mesh certificate fails, or will within a day");
        }
        node
    }

    async fn change_store(&self) -> ! {
        let mut settled = None;
        loop {
            self.ca.follow_store().await;
            let generation = Some(self.ca.keys.ca.state().generation());
            if settled != generation && self.settle().await {
                settled = generation;
            }
            if let Err(error) = self.follow_revocations().await.and(self.keep_keys().await) {
                tracing::warn!(error = chain(&error), "cannot store a change of the mesh CA; trying again");
                sleep(AGAIN_AFTER_ERROR).await;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Replaces the intermediate when it is due, and the store's keys if they come from an older backup.
    async fn keep_keys(&self) -> Result<(), KeysError> {
        let (keys, now_ms) = (self.ca.keys.clone(), self.ca.clock.now_ms());
        let state = keys.ca.state();
        let generation = state.generation();
        let is_behind =
            move |stored: Option<SealedCa>| stored.map_or(0, |stored| stored.generation) < generation;
        if state.is_intermediate_due(now_ms) {
            self.ca.store.change(move |change| keys.step(change, &state, Step::Intermediate, now_ms)).await?;
            tracing::info!("the mesh CA has a new intermediate");
        } else if is_behind(self.ca.store.get(SealedCa::TAIL)) {
            let sealed = keys.seal(&state)?;
            self.ca
                .store
                .change(
                    move |change| {
                        if is_behind(change.get(SealedCa::TAIL)) { change.put(&sealed) } else { Ok(()) }
                    },
                )
                .await?;
        }
        Ok(())
    }

    /// Brings what else depends on the keys up to date. Returns whether nothing is left to do.
    async fn settle(&self) -> bool {
        let (state, own) = {
            let (state, survey) = self.ca.survey();
            (state, survey.standing(&self.ca.own, true, unix_ms()))
        };
        let root_ends_s = self.ca.keys.ca.status().root_not_after_ms / 1_000;
        self.metrics.root_not_after.set(root_ends_s.try_into().unwrap_or(i64::MAX));
        // Until then, this node would sign with its old record certificate.
        if !own.has_followed() {
            return false;
        }
        if let Some(Err(error)) = self.git.as_ref().map(|git| git.trust(&pem_certificates(&state.roots()))) {
            tracing::warn!(%error, "cannot write the roots for deploys by `git push`");
        }
        let root = fingerprint_hex(state.root());
        let signed_under = self
            .ca
            .store
            .get::<SigningMarker>(SigningMarker::TAIL)
            .map_or_else(|| state.platform(), |signing| signing.root);
        let is_stale =
            || stale_signers(&self.gossip, state.root()).iter().any(|owner| owner == Owner::Control.as_str());
        if signed_under == root && (state.generation() == 0 || !is_stale()) {
            return true;
        }
        let (done, is_done) = oneshot::channel();
        self.sign_again.send(SignAgain { root, done }).await.is_ok() && is_done.await.is_ok()
    }

    async fn follow_revocations(&self) -> Result<(), KeysError> {
        let lifetime = self.ca.keys.ca.lifetimes().workload;
        for revoked in self.ca.store.list::<Revocation>("") {
            let hosts_renewed = !revoked.denied && self.have_hosts_renewed(&revoked);
            let Some(next) = revocation::next(&revoked, hosts_renewed, lifetime, self.clock.earliest_ms())
            else {
                continue;
            };
            let (ca, regions) = (Arc::clone(&self.ca.keys.ca), self.regions.clone());
            self.ca
                .store
                .change(move |change| revocation::apply(change, &ca, &regions.all(), revoked, next))
                .await?;
        }
        Ok(())
    }

    fn have_hosts_renewed(&self, revoked: &Revocation) -> bool {
        let placed = self.ca.store.list::<Placement>(&format!("{}/", revoked.cluster));
        let (_, survey) = self.ca.survey();
        let mut hosts =
            placed.iter().map(|placed| &placed.host).filter(|host| self.ca.attached.is_attached(host));
        hosts.all(|host| survey.standing(host, true, unix_ms()).has_followed())
    }
}

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Shakes hands with the API, as a client that pins these roots.
pub(crate) async fn try_certificate(api: SocketAddr, roots: Vec<CertificateDer<'static>>) -> io::Result<()> {
    let mut pinned = rustls::RootCertStore::empty();
    pinned.add_parsable_certificates(roots);
    let config = rustls::ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(pinned)
        .with_no_client_auth();
    let name = ServerName::try_from("localhost").map_err(io::Error::other)?;
    let handshake =
        async { TlsConnector::from(Arc::new(config)).connect(name, TcpStream::connect(api).await?).await };
    tokio::time::timeout(PROBE_TIMEOUT, handshake).await?.map(drop)
}
