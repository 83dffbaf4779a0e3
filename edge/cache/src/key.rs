//! Cache keys.

use aws_lc_rs::digest;
use std::fmt;
use std::sync::Arc;

/// A cache key: the virtual host, the authority, and the normalized path with query. The key of a variant is a digest
/// of these and of the request's values for the fields in `Vary`.
///
/// The method is not part of it: only responses to GET are stored, and they answer HEAD too. Nor is the scheme: edges
/// cache only what they serve over HTTPS. Clones share the bytes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Key(Arc<[u8]>);

impl Key {
    /// The key of a resource. `host` is the virtual host's id, so that two virtual hosts never share an entry.
    /// `authority` is as the client wrote it, because the instance sees it and may respond by it.
    #[must_use]
    pub fn resource(host: &str, authority: &str, path_and_query: &str) -> Self {
        Self::of_parts(&[host.as_bytes(), authority.as_bytes(), path_and_query.as_bytes()])
    }

    /// A key whose first part is no virtual host's id, for responses that the edge makes itself.
    #[must_use]
    pub fn of_parts(parts: &[&[u8]]) -> Self {
        Self(parts.join(&0).into())
    }

    /// The key of one variant of the resource. `variant` comes from [`super::rfc9111::vary::variant`]. Only its digest
    /// is kept, so that long request fields take no memory.
    #[must_use]
    pub(crate) fn variant(&self, variant: &[u8]) -> Self {
        let mut digest = digest::Context::new(&digest::SHA256);
        digest.update(&(self.0.len() as u64).to_be_bytes());
        digest.update(&self.0);
        digest.update(variant);
        Self(digest.finish().as_ref().into())
    }

    /// The key for what is known about requests with `Authorization`.
    #[must_use]
    pub(crate) fn with_authorization(&self) -> Self {
        self.variant(b"authorization")
    }

    /// The key's position on the hash ring by which edges share their caches. It is the same on all edges.
    #[must_use]
    pub fn ring_position(&self) -> u64 {
        atoll_routing::tier::place(&self.0)
    }

    /// The key for people: its parts separated by spaces, with a question mark for all but visible ASCII.
    #[must_use]
    pub(crate) fn to_text(&self) -> String {
        let shown = |byte: &u8| match byte {
            0 => ' ',
            0x20..=0x7e => char::from(*byte),
            _ => '?',
        };
        self.0.iter().map(shown).collect()
    }

    /// The key's length, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.0.escape_ascii())
    }
}
