//! The files of a site, by their paths in URLs.

use crate::{SiteError, headers, redirects};
use atoll_bundle::{Digest, Entry, List};
use http::HeaderValue;
use std::collections::HashMap;

/// Extensions of what a page loads after it has been opened.
const ASSET_EXTENSIONS: [&str; 17] = [
    "js", "mjs", "css", "wasm", "woff", "woff2", "ttf", "otf", "eot", "svg", "png", "jpg", "jpeg", "gif",
    "webp", "avif", "ico",
];

/// A file that can be served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteFile {
    pub digest: Digest,
    /// In bytes.
    pub size: u64,
    pub content_type: HeaderValue,
}

#[derive(Debug, Default)]
pub(crate) struct FileIndex(HashMap<Box<str>, SiteFile>);

impl FileIndex {
    pub(crate) fn new(list: &List) -> Result<Self, SiteError> {
        let (mut index, mut types) = (Self::default(), ContentTypes::default());
        for entry in list.entries().iter().filter(|entry| is_served(entry.path())) {
            match entry {
                Entry::Link { path, .. } => return Err(SiteError::Link(path.clone())),
                _ => index.insert(entry, &mut types),
            }
        }
        if index.0.is_empty() { Err(SiteError::Empty) } else { Ok(index) }
    }

    fn insert(&mut self, entry: &Entry, types: &mut ContentTypes) {
        if let Entry::File { path, size, sha256, .. } = entry {
            self.0.insert(
                format!("/{path}").into(),
                SiteFile { digest: *sha256, size: *size, content_type: types.of(path) },
            );
        }
    }

    pub(crate) fn get(&self, path: &str) -> Option<&SiteFile> {
        self.0.get(path)
    }
}

/// The scripts, styles, fonts and images of an earlier revision that the current one lacks. Pages that are still open
/// load them.
#[derive(Debug)]
pub struct Assets(pub(crate) FileIndex);

impl Assets {
    #[must_use]
    pub fn new(earlier: &List, current: &crate::Site) -> Self {
        let (mut index, mut types) = (FileIndex::default(), ContentTypes::default());
        let is_kept = |path: &str| {
            is_served(path)
                && ASSET_EXTENSIONS.contains(&extension(path).as_str())
                && current.files.get(&format!("/{path}")).is_none()
        };
        earlier
            .entries()
            .iter()
            .filter(|entry| is_kept(entry.path()))
            .for_each(|entry| index.insert(entry, &mut types));
        Self(index)
    }
}

pub(crate) fn is_hidden(path: &str) -> bool {
    path.strip_prefix(".well-known/").unwrap_or(path).split('/').any(|name| name.starts_with('.'))
}

fn is_served(path: &str) -> bool {
    !is_hidden(path) && ![redirects::FILE, headers::FILE].contains(&path)
}

fn extension(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or_default();
    name.rsplit_once('.').map(|(_, extension)| extension.to_ascii_lowercase()).unwrap_or_default()
}

/// Files with the same extension share one value.
#[derive(Default)]
struct ContentTypes(HashMap<String, HeaderValue>);

impl ContentTypes {
    fn of(&mut self, path: &str) -> HeaderValue {
        let known = self.0.entry(extension(path)).or_insert_with_key(|extension| {
            let essence = match extension.as_str() {
                // The library's table is older than RFC 9239, and than source maps.
                "js" | "mjs" | "cjs" => "text/javascript",
                "map" => "application/json",
                "woff" => "font/woff",
                "otf" => "font/otf",
                "xml" => "application/xml",
                "ts" => "video/mp2t",
                _ => mime_guess::from_ext(extension).first_raw().unwrap_or("application/octet-stream"),
            };
            let with_charset =
                essence.starts_with("text/").then(|| format!("{essence}; charset=utf-8").parse().ok());
            with_charset.flatten().unwrap_or_else(|| HeaderValue::from_static(essence))
        });
        known.clone()
    }
}
