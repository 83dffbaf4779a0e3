//! The keys that an issuer publishes (RFC 7517).

use crate::cipher::{Block, hash};
use crate::token::{Token, TokenError};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;

/// Maximum keys of an issuer.
const KEYS_MAX: usize = 64;
/// Maximum keys that are tried for one token, which need not name its key.
const TRIED_MAX: usize = 4;
const OF_RSA: &[Algorithm] = &[
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];

/// The public keys for signatures in a JWKS.
#[derive(Debug)]
pub(crate) struct KeySet {
    /// Is the same for equal sets.
    pub(crate) digest: Block,
    keys: Vec<Key>,
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The key says which algorithms it is for; a token only chooses among them (RFC 8725, section 3.1).
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

/// Finds an algorithm with public keys by its name.
pub(crate) fn algorithm(name: &str) -> Option<Algorithm> {
    match name {
        "ES256" => Some(Algorithm::ES256),
        "ES384" => Some(Algorithm::ES384),
        "EdDSA" | "Ed25519" => Some(Algorithm::EdDSA),
        other => other.parse().ok().filter(|found| OF_RSA.contains(found)),
    }
}

impl Key {
    fn read(jwk: &Value) -> Option<Self> {
        let mut algorithms = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => OF_RSA.to_vec(),
            ("EC", Some("P-256")) => vec![Algorithm::ES256],
            ("EC", Some("P-384")) => vec![Algorithm::ES384],
            ("OKP", Some("Ed25519")) => vec![Algorithm::EdDSA],
            _ => return None,
        };
        algorithms.retain(|one| jwk["alg"].as_str().is_none_or(|named| algorithm(named) == Some(*one)));
        if algorithms.is_empty() || jwk["use"].as_str().is_some_and(|of| of != "sig") {
            return None;
        }
        // Only the key itself, and without the padding that some issuers add.
        let part = |name: &'static str| Some((name, jwk[name].as_str()?.trim_end_matches('=')));
        let bare: Jwk =
            serde_json::from_value(["kty", "crv", "n", "e", "x", "y"].into_iter().filter_map(part).collect())
                .ok()?;
        Some(Self {
            id: jwk["kid"].as_str().map(str::to_owned),
            algorithms,
            key: DecodingKey::from_jwk(&bare).ok()?,
        })
    }
}

impl KeySet {
    /// Reads a JWKS. Keys of other kinds do no harm, and an empty set withdraws all keys.
    pub(crate) fn read(jwks: &Value) -> Option<Self> {
        let keys = jwks["keys"].as_array()?.iter().filter_map(Key::read).take(KEYS_MAX).collect();
        Some(Self { digest: hash(&[jwks["keys"].to_string().as_bytes()]), keys })
    }

    /// Verifies a token's signature.
    pub(crate) fn verify(&self, token: &Token<'_>) -> Result<(), TokenError> {
        let is_meant = |key: &&Key| token.key_id.is_none() || key.id.is_none() || key.id == token.key_id;
        let mut meant = self.keys.iter().filter(is_meant).peekable();
        meant.peek().ok_or(TokenError::Key)?;
        let mut fitting =
            meant.filter(|key| key.algorithms.contains(&token.algorithm)).take(TRIED_MAX).peekable();
        fitting.peek().ok_or_else(|| TokenError::Algorithm(format!("{:?}", token.algorithm)))?;
        let has_signed = |key: &Key| {
            jsonwebtoken::crypto::verify(token.signature, token.signed.as_bytes(), &key.key, token.algorithm)
                .unwrap_or(false)
        };
        if fitting.any(has_signed) { Ok(()) } else { Err(TokenError::Signature) }
    }
}
