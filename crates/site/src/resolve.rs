//! Decides what answers a request.

use crate::pattern::decode;
use crate::redirects::IN_PATH;
use crate::{Assets, Site, SiteFile};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use percent_encoding::utf8_percent_encode;

/// Maximum folders that are searched for a `404.html`.
const DEPTH_MAX: usize = 16;

/// A GET or HEAD.
#[derive(Debug, Clone, Copy)]
pub struct SiteRequest<'a> {
    /// Normalized, with its escapes.
    pub path: &'a str,
    pub query: Option<&'a str>,
    pub headers: &'a HeaderMap,
}

/// What answers a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resolution<'a> {
    File(StatusCode, &'a SiteFile),
    Redirect(StatusCode, HeaderValue),
    /// The site has no page for that either.
    NotFound,
}

impl Site {
    /// `earlier` has the assets of earlier revisions, newest first.
    pub fn resolve<'a>(
        &'a self,
        request: SiteRequest<'_>,
        mut earlier: impl Iterator<Item = &'a Assets>,
    ) -> Resolution<'a> {
        let Some(path) = decode(request.path) else { return self.not_found("/") };
        let file = self.page(&path).or_else(|| earlier.find_map(|assets| assets.0.get(&path)));
        let canonical = file.is_none().then(|| self.canonical(&path)).flatten();
        if let Some((rule, target)) = self.redirects.find(&path, file.is_some() || canonical.is_some()) {
            if rule.status.is_redirection() {
                return redirect(rule.status, &target, request.query);
            }
            let target = decode(target.split(['?', '#']).next().unwrap_or_default());
            let file =
                target.and_then(|target| self.page(&target).or_else(|| self.page(&format!("{target}/"))));
            return file.map_or_else(|| self.not_found(&path), |file| Resolution::File(rule.status, file));
        }
        if let Some(location) = canonical {
            // Not permanent: browsers would remember it after a deploy has turned the folder into a page.
            return redirect(StatusCode::TEMPORARY_REDIRECT, &location, request.query);
        }
        let is_route = || self.is_spa && is_navigation(&path, request.headers);
        match file.or_else(|| self.files.get("/index.html").filter(|_| is_route())) {
            Some(file) => Resolution::File(StatusCode::OK, file),
            None => self.not_found(&path),
        }
    }

    /// The file of that name, the folder's index, or the page with a clean URL.
    fn page(&self, path: &str) -> Option<&SiteFile> {
        match path.ends_with('/') {
            true => self.files.get(&format!("{path}index.html")),
            false => self.files.get(path).or_else(|| self.files.get(&format!("{path}.html"))),
        }
    }

    /// Where the page is if the path has a slash too many or too few, which would break its relative links. The location
    /// is relative too: a route may have removed a prefix.
    fn canonical(&self, path: &str) -> Option<String> {
        let name = |path: &str| {
            utf8_percent_encode(path.rsplit('/').next().unwrap_or_default(), IN_PATH).to_string()
        };
        match path.strip_suffix('/') {
            Some(page) => self.files.get(&format!("{page}.html")).map(|_| format!("../{}", name(page))),
            None => self.files.get(&format!("{path}/index.html")).map(|_| format!("./{}/", name(path))),
        }
    }

    /// The nearest `404.html`.
    fn not_found(&self, path: &str) -> Resolution<'_> {
        let folders = path.match_indices('/').take(DEPTH_MAX).map(|(at, _)| &path[..at]);
        let page = folders.filter_map(|folder| self.files.get(&format!("{folder}/404.html"))).last();
        page.map_or(Resolution::NotFound, |page| Resolution::File(StatusCode::NOT_FOUND, page))
    }
}

/// Whether the client wants a page. A missing script must get 404, not the app's HTML.
fn is_navigation(path: &str, headers: &HeaderMap) -> bool {
    if path.contains("/.") {
        return false;
    }
    let accepts_html =
        headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"));
    let has_extension = path.rsplit('/').next().is_some_and(|name| name.contains('.'));
    accepts_html || !has_extension
}

/// The request's query is passed on, unless the target has one.
fn redirect(status: StatusCode, target: &str, query: Option<&str>) -> Resolution<'static> {
    let (url, fragment) = target.split_at(target.find('#').unwrap_or(target.len()));
    let location = match query.filter(|_| !url.contains('?')) {
        Some(query) => format!("{url}?{query}{fragment}"),
        None => target.to_owned(),
    };
    location.parse().map_or(Resolution::NotFound, |location| Resolution::Redirect(status, location))
}
