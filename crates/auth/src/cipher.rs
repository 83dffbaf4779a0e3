//! Encrypts and authenticates with AES-256-GCM-SIV (RFC 8452) and a fixed nonce.
//!
//! That reveals whether two messages are equal, and nothing else. In return all edges can use one key without a count of
//! nonces, and control publishes a secret again only if it has changed.

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{Context, SHA256};
use aws_lc_rs::hmac;

/// A key, or a SHA-256.
pub(crate) type Block = [u8; 32];

#[derive(Debug)]
pub(crate) struct Cipher(LessSafeKey);

impl Cipher {
    pub(crate) fn new(key: &Block) -> Self {
        Self(LessSafeKey::new(UnboundKey::new(&AES_256_GCM_SIV, key).expect("the key has 32 bytes")))
    }

    pub(crate) fn seal(&self, purpose: &str, mut message: Vec<u8>) -> Vec<u8> {
        let sealed = self.0.seal_in_place_append_tag(nonce(), Aad::from(purpose), &mut message);
        sealed.expect("messages are far shorter than 64 GiB");
        message
    }

    pub(crate) fn open(&self, purpose: &str, mut sealed: Vec<u8>) -> Option<Vec<u8>> {
        let length = self.0.open_in_place(nonce(), Aad::from(purpose), &mut sealed).ok()?.len();
        sealed.truncate(length);
        Some(sealed)
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// The SHA-256 of the parts, one after the other.
pub(crate) fn hash(parts: &[&[u8]]) -> Block {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// Derives a key for one purpose.
pub(crate) fn derive(key: &Block, purpose: &str) -> Block {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), purpose.as_bytes());
    tag.as_ref().try_into().expect("a SHA-256 has 32 bytes")
}
