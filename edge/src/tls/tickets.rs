//! TLS session tickets that every edge accepts, because control gives all of them the same keys.

use arc_swap::ArcSwap;
use atoll_process::clock::unix_ms;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::node::{FetchTicketKeysRequest, TicketKey};
use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, RandomizedNonceKey};
use rustls::server::ProducesTickets;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tonic::Code;
use tonic::transport::Channel;
use tracing::{debug, warn};

const FETCH_EVERY: Duration = Duration::from_secs(300);
const RETRY_AFTER: Duration = Duration::from_secs(10);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// A key makes no tickets before every edge has it.
const SETTLED_AFTER_MS: u64 = 2 * 300_000;
/// Length of a key's id, which begins each ticket.
const ID_BYTES: usize = 16;
/// How long clients may keep a ticket. Control's keys open tickets for at least as long.
const LIFETIME_S: u32 = 8 * 3600;

/// What a ticket is for. One for another purpose is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Tcp,
    Quic,
}

impl Purpose {
    const fn name(self) -> &'static [u8] {
        match self {
            Self::Tcp => b"atoll tcp",
            Self::Quic => b"atoll quic",
        }
    }
}

/// The current keys. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct TicketKeys(Arc<ArcSwap<Vec<Key>>>);

struct Key {
    id: [u8; ID_BYTES],
    key: RandomizedNonceKey,
    created_ms: u64,
}

impl Key {
    fn new(received: &TicketKey) -> Option<Self> {
        let key = RandomizedNonceKey::new(&AES_256_GCM, &received.key).ok()?;
        Some(Self { id: received.id.as_slice().try_into().ok()?, key, created_ms: received.created_ms })
    }
}

impl fmt::Debug for TicketKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TicketKeys").field("keys", &self.0.load().len()).finish()
    }
}

impl TicketKeys {
    /// Creates the tickets of one kind of connection. Without keys there are none, and every handshake is a full one.
    pub(crate) fn tickets(&self, purpose: Purpose) -> Arc<dyn ProducesTickets> {
        Arc::new(Tickets { keys: self.clone(), purpose })
    }

    fn set(&self, received: &[TicketKey]) {
        self.0.store(Arc::new(received.iter().filter_map(Key::new).collect()));
    }

    /// Fetches the keys from control, again and again; never returns.
    pub(crate) async fn follow(&self, node_plane: Channel) {
        loop {
            let mut client = NodePlaneClient::new(node_plane.clone());
            let reply = client.fetch_ticket_keys(FetchTicketKeysRequest {});
            let wait = match tokio::time::timeout(FETCH_TIMEOUT, reply).await {
                Ok(Ok(reply)) => {
                    let keys = reply.into_inner().keys;
                    self.set(&keys);
                    // Control has just started, and creates the first one.
                    if keys.is_empty() { RETRY_AFTER } else { FETCH_EVERY }
                }
                // COMPAT(7e089ae): control is of an earlier version.
                Ok(Err(status)) if status.code() == Code::Unimplemented => FETCH_EVERY,
                Ok(Err(status)) => {
                    debug!(message = status.message(), "control gives no ticket keys; trying again");
                    RETRY_AFTER
                }
                Err(_elapsed) => RETRY_AFTER,
            };
            tokio::time::sleep(wait).await;
        }
    }
}

#[derive(Debug)]
struct Tickets {
    keys: TicketKeys,
    purpose: Purpose,
}

impl Tickets {
    fn encrypt_at(&self, plain: &[u8], now_ms: u64) -> Option<Vec<u8>> {
        let keys = self.keys.0.load();
        let is_settled = |key: &&Key| key.created_ms.saturating_add(SETTLED_AFTER_MS) <= now_ms;
        let settled = keys.iter().filter(is_settled).max_by_key(|key| key.created_ms);
        let key = settled.or_else(|| keys.iter().min_by_key(|key| key.created_ms))?;
        let mut sealed = plain.to_vec();
        let aad = Aad::from(self.purpose.name());
        let nonce = key.key.seal_in_place_append_tag(aad, &mut sealed).ok()?;
        Some([&key.id[..], nonce.as_ref(), &sealed].concat())
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        !self.keys.0.load().is_empty()
    }

    fn lifetime(&self) -> u32 {
        LIFETIME_S
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.encrypt_at(plain, unix_ms())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let (id, rest) = ticket.split_first_chunk::<ID_BYTES>()?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_LEN>()?;
        let keys = self.keys.0.load();
        let key = keys.iter().find(|key| key.id == *id)?;
        let mut sealed = sealed.to_vec();
        let plain = key.key.open_in_place(nonce.into(), Aad::from(self.purpose.name()), &mut sealed);
        match plain {
            Ok(plain) => Some(plain.to_vec()),
            Err(_unspecified) => {
                warn!(purpose = ?self.purpose, "a session ticket is not for this kind of connection, or was changed");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn key(number: u8, created_ms: u64) -> TicketKey {
        TicketKey { id: vec![number; ID_BYTES], key: vec![number; 32], created_ms }
    }

    #[test]
    fn edges_with_the_same_keys_accept_each_others_tickets() {
        let [one, other] = [TicketKeys::default(), TicketKeys::default()];
        assert!(!one.tickets(Purpose::Tcp).enabled());
        one.set(&[key(1, 0)]);
        other.set(&[key(2, 9_000_000), key(1, 0)]);
        let ticket = one.tickets(Purpose::Tcp).encrypt(b"session").unwrap();
        assert_eq!(other.tickets(Purpose::Tcp).decrypt(&ticket).unwrap(), b"session");
        assert_eq!(other.tickets(Purpose::Quic).decrypt(&ticket), None, "for another purpose");
        other.set(&[key(2, 9_000_000)]);
        assert_eq!(other.tickets(Purpose::Tcp).decrypt(&ticket), None, "the key is gone");
        for length in 0..ticket.len() {
            assert_eq!(one.tickets(Purpose::Tcp).decrypt(&ticket[..length]), None);
        }
    }

    #[test]
    fn a_new_key_is_not_used_before_every_edge_has_it() {
        let keys = TicketKeys::default();
        let tickets = Tickets { keys: keys.clone(), purpose: Purpose::Tcp };
        let used = |now_ms| tickets.encrypt_at(b"", now_ms).unwrap()[0];
        keys.set(&[key(1, 0)]);
        assert_eq!(used(1), 1, "the only one");
        keys.set(&[key(1, 0), key(2, 1_000_000)]);
        assert_eq!(used(1_000_001), 1);
        assert_eq!(used(1_000_000 + SETTLED_AFTER_MS), 2);
    }
}
