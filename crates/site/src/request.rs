//! The parts of a request that a site's files and rules depend on.

use http::{HeaderMap, header};

/// A GET or HEAD.
#[derive(Debug, Clone, Copy)]
pub struct SiteRequest<'a> {
    /// Normalized, with its escapes.
    pub path: &'a str,
    pub query: Option<&'a str>,
    pub headers: &'a HeaderMap,
    /// Whether its scheme is `https`.
    pub is_secure: bool,
}

impl SiteRequest<'_> {
    /// The domain in `Host`.
    pub(crate) fn domain(&self) -> &str {
        let authority =
            self.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        authority.split(':').next().unwrap_or_default().trim_end_matches('.')
    }
}
