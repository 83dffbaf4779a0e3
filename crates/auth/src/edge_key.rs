//! Seals secrets for edges. Gateways relay the records, and must not read them.

use crate::cipher::{Block, Cipher};
use std::fmt;

/// The key that control gives to edges only.
#[derive(Debug)]
pub struct EdgeKey(Cipher);

/// A secret, as edges get it for one app.
#[derive(Clone, PartialEq, Eq)]
pub struct OpenedSecret {
    /// The value in the clear, which is never written to disk.
    pub text: String,
    /// Encrypts sessions. It changes with the secret's version, and can't be derived from the text.
    pub session_key: Block,
}

impl fmt::Debug for OpenedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenedSecret").finish_non_exhaustive()
    }
}

impl EdgeKey {
    /// Uses these bytes as the key.
    #[must_use]
    pub fn new(key: &Block) -> Self {
        Self(Cipher::new(key))
    }

    /// Seals a secret for the record with this key.
    #[must_use]
    pub fn seal(&self, record: &str, secret: &OpenedSecret) -> Vec<u8> {
        self.0.seal(record, [&secret.session_key, secret.text.as_bytes()].concat())
    }

    /// Opens a record's secret; `None` if it was sealed with another key, or for another record.
    #[must_use]
    pub fn open(&self, record: &str, sealed: &[u8]) -> Option<OpenedSecret> {
        let plain = self.0.open(record, sealed.to_vec())?;
        let (session_key, text) = plain.split_first_chunk()?;
        Some(OpenedSecret { text: str::from_utf8(text).ok()?.to_owned(), session_key: *session_key })
    }
}
