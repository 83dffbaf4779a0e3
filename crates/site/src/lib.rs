//! Static sites: which file of a bundle answers a request, by the conventions of Netlify and Cloudflare Pages.
//!
//! No I/O. Control builds a [`Site`] to check a deploy, and edges build one to serve it.

mod files;
mod headers;
mod pattern;
mod redirects;
mod resolve;

pub use files::{Assets, SiteFile, published};
pub use resolve::{Resolution, SiteRequest};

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
    #[error("{file}:{line}: {what}")]
    Rule { file: &'static str, line: usize, what: String },
    #[error("{file} can't be read: {cause}")]
    Unreadable { file: &'static str, cause: String },
    #[error("`{}` is a symbolic link, which edges don't follow: put a copy in its place", .0.escape_debug())]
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
    /// The first fault, worded for the site's developer.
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
        let redirects = Redirects::parse(&text(redirects::FILE)?)?;
        Ok(Self { files, redirects, headers: HeaderRules::parse(&text(headers::FILE)?)?, is_spa })
    }

    /// Whether `_headers` has any rule.
    #[must_use]
    pub fn has_header_rules(&self) -> bool {
        !self.headers.is_empty()
    }

    /// Applies `_headers` to the response for a request's path.
    pub fn apply_headers(&self, path: &str, fields: &mut HeaderMap) {
        if self.has_header_rules()
            && let Some(path) = pattern::decode(path)
        {
            self.headers.apply(&path, fields);
        }
    }
}

/// The lines of a rule file that are neither empty nor comments, with their numbers.
fn rule_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(atoll_os::text::lines(text).map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

#[cfg(test)]
mod tests;
