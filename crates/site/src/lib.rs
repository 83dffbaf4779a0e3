//! Static sites: which file of a bundle answers a request, by the conventions of Netlify and Cloudflare Pages.
//!
//! No I/O. Control builds a [`Site`] to check a deploy, and edges build one to serve it.

mod files;
mod headers;
mod pattern;
mod publish;
mod redirects;
mod request;
mod resolve;
mod rule_file;

pub use files::{Assets, SiteFile};
pub use publish::published;
pub use request::SiteRequest;
pub use resolve::Resolution;
pub use rule_file::RuleFaults;

use atoll_bundle::{Digest, Entry, List};
use files::FileIndex;
use headers::HeaderRules;
use http::HeaderMap;
use redirects::Redirects;
use std::io;

/// Maximum size of `_redirects` and of `_headers`.
pub const RULES_BYTES_MAX: u64 = 1 << 20;

/// Why a bundle can't be served.
#[derive(Debug, thiserror::Error)]
pub enum SiteError {
    #[error("{0}")]
    Rules(RuleFaults),
    #[error("{file} can't be read: {cause}")]
    Unreadable { file: &'static str, cause: String },
    #[error("`{}` is a symbolic link, and its target is not below the site's folder or is hidden: put a copy in its place", .0.escape_debug())]
    Link(String),
    #[error("it has no files to serve")]
    Empty,
    #[error("`spa` needs an index.html at the top of its folder")]
    NoIndex,
    #[error(transparent)]
    List(#[from] atoll_bundle::ListError),
}

/// One revision of a site.
#[derive(Debug)]
pub struct Site {
    files: FileIndex,
    redirects: Redirects,
    headers: HeaderRules,
    is_spa: bool,
}

impl Site {
    /// `read` returns a content of the bundle, of at most [`RULES_BYTES_MAX`].
    ///
    /// # Errors
    /// The faults, worded for the site's developer.
    pub fn new(
        list: &List,
        is_spa: bool,
        read: impl Fn(&Digest) -> io::Result<Vec<u8>>,
    ) -> Result<Self, SiteError> {
        let text = |file: &'static str| {
            let unreadable = |cause: String| SiteError::Unreadable { file, cause };
            match list.entries().iter().find(|entry| entry.path() == file) {
                Some(Entry::File { size, .. }) if *size > RULES_BYTES_MAX => {
                    Err(unreadable("it has more than 1 MiB".to_owned()))
                }
                Some(Entry::File { sha256, .. }) => {
                    let bytes = read(sha256).map_err(|cause| unreadable(cause.to_string()))?;
                    atoll_os::text::decode(bytes).map_err(|cause| unreadable(cause.to_string()))
                }
                _ => Ok(String::new()),
            }
        };
        let files = FileIndex::new(list)?;
        if is_spa && files.get("/index.html").is_none() {
            return Err(SiteError::NoIndex);
        }
        let mut faults = RuleFaults::default();
        let redirects = Redirects::parse(&text(redirects::FILE)?, &mut faults);
        let headers = HeaderRules::parse(&text(headers::FILE)?, &mut faults);
        if faults.is_empty() {
            Ok(Self { files, redirects, headers, is_spa })
        } else {
            Err(SiteError::Rules(faults))
        }
    }

    /// Whether `_headers` has any rule.
    #[must_use]
    pub fn has_header_rules(&self) -> bool {
        !self.headers.is_empty()
    }

    /// Applies `_headers` to the response for a request.
    pub fn apply_headers(&self, request: SiteRequest<'_>, fields: &mut HeaderMap) {
        if self.has_header_rules() {
            self.headers.apply(request, fields);
        }
    }

    /// Whether `_headers` decides the response's `Content-Encoding`, so that the file must be sent as it is.
    #[must_use]
    pub fn sets_coding(&self, request: SiteRequest<'_>) -> bool {
        self.headers.sets_coding(request)
    }
}

#[cfg(test)]
mod tests;
