//! Carries records over QUIC streams: exchanges on bidirectional ones, and pushes on one unidirectional stream in each
//! direction of a connection, which keeps them in order.

use super::links::Link;
use super::{DialError, Transport, frames};
use crate::conflicts::{MemberProcess, Process};
use crate::core::exchanges::{ExchangePeer, ExchangeStart, ROUNDS_MAX, has_more, is_comparison};
use crate::protocol::{Event, Target, Version};
use crate::scope::Scope;
use atoll_identity::ClockQuery;
use atoll_process::clock::unix_ms;
use atoll_wire::gossip;
use quinn::VarInt;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum scopes that a peer's message may describe.
const KNOWN_MAX: usize = 64;

/// Why an exchange failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExchangeError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("no answer within {EXCHANGE_TIMEOUT:?}")]
    TimedOut,
    #[error("there was still more to send after {ROUNDS_MAX} rounds")]
    Endless,
    #[error(transparent)]
    Frame(#[from] frames::FrameError),
    #[error("the connection is lost: {0}")]
    Connection(#[from] quinn::ConnectionError),
    #[error("taking in what the peer sent failed")]
    Panicked,
}

fn with<'a>(link: &'a Link, scopes: &'a [Scope]) -> ExchangePeer<'a> {
    ExchangePeer { peer: &link.peer.name, scopes, now_ms: unix_ms() }
}

impl Transport {
    /// Exchanges records until both sides have all. Returns when the last round began.
    pub(crate) async fn exchange(
        self: &Arc<Self>,
        target: &Target,
        mut opening: ExchangeStart,
    ) -> Result<Instant, ExchangeError> {
        let link = self.dial(target.address, target.name.as_ref()).await?;
        let scopes = link.permitted(&target.scopes);
        for _ in 0..ROUNDS_MAX {
            let began = Instant::now();
            let round = tokio::time::timeout(EXCHANGE_TIMEOUT, self.round(&link, &scopes, opening)).await;
            match round.unwrap_or(Err(ExchangeError::TimedOut)) {
                Ok(Some(next)) => opening = next,
                Ok(None) => return Ok(began),
                Err(why) => {
                    self.stats.exchange("failed");
                    tracing::debug!(peer = %link.peer.name, "an exchange failed: {why}");
                    // A restarted peer no longer knows the connection.
                    link.connection.close(VarInt::from_u32(3), b"exchange failed");
                    return Err(why);
                }
            }
        }
        Err(ExchangeError::Endless)
    }

    /// Runs one round of an exchange, and returns how the next one opens.
    async fn round(
        &self,
        link: &Link,
        scopes: &[Scope],
        opening: ExchangeStart,
    ) -> Result<Option<ExchangeStart>, ExchangeError> {
        let (mut send, mut receive) = link.connection.open_bi().await?;
        let asked = ClockQuery::now();
        let mut request = self.core.request(with(link, scopes), &opening);
        request.sender = Some(self.introduction());
        frames::write(&mut send, &request).await?;
        if is_comparison(&request) {
            frames::finish(&mut send)?;
        }
        let answer = frames::read(&mut receive).await?;
        self.answered(link, asked, &answer);
        if is_comparison(&request) {
            let next = self.core.compare(with(link, scopes), &request, &answer);
            if next.is_none() {
                self.stats.exchange("even");
            }
            return Ok(next);
        }
        let last = self.core.lacking(with(link, scopes), &answer);
        let more = has_more(&last) || has_more(&answer);
        frames::write(&mut send, &last).await?;
        frames::finish(&mut send)?;
        let lacking = self.take(link, answer, scopes.to_vec()).await?;
        // The peer closes its side after it has applied everything.
        frames::read_end(&mut receive).await?;
        self.stats.exchange("done");
        Ok((more || !lacking.is_empty()).then_some(opening))
    }

    /// Serves one round of a peer's exchange.
    pub(super) async fn serve_round(&self, link: &Link, send: quinn::SendStream, receive: quinn::RecvStream) {
        let answered = async {
            let _own = link.served.acquire().await;
            let _all = self.served.acquire().await;
            self.answer(link, send, receive).await
        };
        match tokio::time::timeout(EXCHANGE_TIMEOUT, answered).await {
            Ok(Ok(())) => self.stats.exchange("answered"),
            Ok(Err(why)) => {
                self.stats.exchange("answer_failed");
                tracing::debug!(peer = %link.peer.name, "an exchange failed: {why}");
            }
            Err(_) => self.stats.exchange("answer_timed_out"),
        }
    }

    async fn answer(
        &self,
        link: &Link,
        mut send: quinn::SendStream,
        mut receive: quinn::RecvStream,
    ) -> Result<(), ExchangeError> {
        let request = frames::read(&mut receive).await?;
        self.introduced(link, &request);
        let theirs = crate::exchange::read_scopes(&request.scopes);
        let mut scopes = link.permitted(&self.core.scopes());
        scopes.retain(|scope| theirs.contains(scope));
        let mut answer = self.core.answer(with(link, &scopes), &request);
        (answer.sender, answer.known) = (Some(self.introduction()), self.known(link, &scopes));
        frames::write(&mut send, &answer).await?;
        if !is_comparison(&request) {
            self.take_unasked(link, frames::read(&mut receive).await?, scopes).await?;
        }
        Ok(frames::finish(&mut send)?)
    }

    /// Writes the pushes for a peer, until the connection ends.
    pub(super) async fn send_pushes(
        link: &Link,
        mut pushes: mpsc::Receiver<Box<gossip::Exchange>>,
    ) -> Result<(), ExchangeError> {
        // A peer of version 1 grants no such stream, so this waits for as long as the connection lasts.
        let mut stream = link.connection.open_uni().await?;
        while let Some(news) = pushes.recv().await {
            frames::write(&mut stream, &news).await?;
        }
        Ok(())
    }

    /// Reads the pushes of a peer, until the connection ends.
    pub(super) async fn receive_pushes(&self, link: &Link) -> Result<(), ExchangeError> {
        let mut stream = link.connection.accept_uni().await?;
        loop {
            let news = frames::read(&mut stream).await?;
            self.take_unasked(link, news, link.permitted(&self.core.scopes())).await?;
        }
    }

    /// Takes records that the peer has sent on its own, and has the driver ask for those that they need.
    async fn take_unasked(
        &self,
        link: &Link,
        message: gossip::Exchange,
        scopes: Vec<Scope>,
    ) -> Result<(), ExchangeError> {
        let peer_goes_on = has_more(&message);
        for (scope, buckets) in self.take(link, message, scopes).await? {
            if !peer_goes_on {
                self.tell(link, Event::Gap(link.address(), scope, buckets));
            }
        }
        Ok(())
    }

    /// Verifies and merges records on a blocking thread, because it takes CPU time. A panic stays contained
    /// there.
    async fn take(
        &self,
        link: &Link,
        mut message: gossip::Exchange,
        scopes: Vec<Scope>,
    ) -> Result<BTreeMap<Scope, Vec<u8>>, ExchangeError> {
        self.core.leave_out_known(&link.peer.name, &mut message);
        if message.deltas.is_empty() {
            return Ok(BTreeMap::new());
        }
        let (core, peer) = (Arc::clone(&self.core), link.peer.name.clone());
        let take =
            move || core.take(ExchangePeer { peer: &peer, scopes: &scopes, now_ms: unix_ms() }, message);
        tokio::task::spawn_blocking(take).await.map_err(|_| {
            tracing::error!(peer = %link.peer.name, "taking in a peer's records panicked; please report this");
            ExchangeError::Panicked
        })
    }

    /// Introduces this node, with its machine's current time.
    fn introduction(&self) -> gossip::Member {
        gossip::Member { now_ms: unix_ms(), ..self.sender.clone() }
    }

    /// Processes the machine time that an authenticated peer reports.
    fn hear_time(&self, link: &Link, asked: ClockQuery, now_ms: u64) {
        if now_ms == 0 || !self.identity.hear_time(&link.identity, link.since.elapsed(), asked, now_ms) {
            return;
        }
        match self.identity.clock().correction_ms() / 1000 {
            0 => tracing::info!("this machine's clock agrees with the other nodes' again"),
            seconds => tracing::error!(
                others_ahead_s = seconds,
                "this machine's clock is wrong: it differs from most nodes' clocks, by which certificates are checked until it is set right"
            ),
        }
    }

    /// Processes a sender's introduction. Returns false if its name differs from the certificate's.
    fn introduced(&self, link: &Link, message: &gossip::Exchange) -> bool {
        let Some(sender) = &message.sender else { return false };
        let Ok(address) = sender.address.parse::<SocketAddr>() else { return false };
        if sender.name != link.peer.name.as_str() {
            self.stats.packets_refused.inc();
            return false;
        }
        let process = Process { address, generation: sender.generation };
        let process = self.links.introduced(link, process);
        let version = if sender.protocol < Version::Two as u32 { Version::One } else { Version::Two };
        self.tell(link, Event::Introduced(process, version));
        true
    }

    /// Processes the introduction in an answer, with the peer's time and what it knows about this node.
    fn answered(&self, link: &Link, asked: ClockQuery, answer: &gossip::Exchange) {
        if !self.introduced(link, answer) {
            return;
        }
        self.hear_time(link, asked, answer.sender.as_ref().map_or(0, |sender| sender.now_ms));
        for known in answer.known.iter().take(KNOWN_MAX) {
            let (Ok(scope), Ok(address)) = (Scope::parse(&known.scope), known.address.parse()) else {
                continue;
            };
            let process = Process { address, generation: known.generation };
            let known = MemberProcess { process, gone: known.gone };
            self.tell(link, Event::Known(scope, known));
        }
    }

    /// What this node's membership knows about the peer.
    fn known(&self, link: &Link, scopes: &[Scope]) -> Vec<gossip::Known> {
        let roster = self.roster();
        let of = |scope: &Scope| {
            let MemberProcess { process, gone } = roster.find(scope, &link.peer.name)?;
            let (scope, address) = (scope.as_str().to_owned(), process.address.to_string());
            Some(gossip::Known { scope, address, generation: process.generation, gone })
        };
        scopes.iter().filter_map(of).collect()
    }
}
