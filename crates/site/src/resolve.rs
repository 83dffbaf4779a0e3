//! Decides what answers a request.

use crate::pattern::decode;
use crate::redirects::IN_PATH;
use crate::request::SiteRequest;
use crate::{Assets, Site, SiteFile};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use percent_encoding::utf8_percent_encode;

/// Maximum folders that are searched for a `404.html`.
const DEPTH_MAX: usize = 16;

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
        let Some(path) = decode(request.path) else { return self.route(request) };
        let file = self.page(&path).or_else(|| earlier.find_map(|assets| assets.0.get(&path)));
        let canonical = file.is_none().then(|| self.canonical(&path)).flatten();
        let rule = self.redirects.find(&request, &path, file.is_some() || canonical.is_some());
        if let Some((rule, target)) = rule.as_ref().filter(|(rule, _)| rule.status.is_redirection()) {
            return redirect(rule.status, target, request.query);
        }
        let has_routes = self.is_spa || rule.as_ref().is_some_and(|(rule, _)| rule.status.is_success());
        if file.is_none() && path.contains("//") && !(has_routes && is_navigation(&path, request.headers)) {
            // A redirect, so that routes and protections see the path that is served.
            return redirect(StatusCode::TEMPORARY_REDIRECT, &merge_slashes(request.path), request.query);
        }
        if let Some((rule, target)) = rule {
            return self.rewrite(&path, rule.status, &target);
        }
        if let Some(location) = canonical {
            // Not permanent: browsers would remember it after a deploy has turned the folder into a page.
            return redirect(StatusCode::TEMPORARY_REDIRECT, &location, request.query);
        }
        file.map_or_else(
            || self.fallback(&path, request.headers),
            |file| Resolution::File(StatusCode::OK, file),
        )
    }

    /// Answers a path that no file can have, such as one with an escaped slash. It may be a route of the app.
    fn route(&self, request: SiteRequest<'_>) -> Resolution<'_> {
        match self.redirects.find(&request, request.path, false) {
            Some((rule, target)) if !rule.status.is_redirection() => {
                self.rewrite(request.path, rule.status, &target)
            }
            _ => self.fallback(request.path, request.headers),
        }
    }

    /// Serves a rule's target in place of `path`.
    fn rewrite(&self, path: &str, status: StatusCode, target: &str) -> Resolution<'_> {
        let target = decode(target.split(['?', '#']).next().unwrap_or_default());
        let file = target.and_then(|target| self.page(&target).or_else(|| self.page(&format!("{target}/"))));
        file.map_or_else(|| self.not_found(path), |file| Resolution::File(status, file))
    }

    /// Answers a path that has neither a file nor a rule.
    fn fallback(&self, path: &str, headers: &HeaderMap) -> Resolution<'_> {
        match self.files.get("/index.html").filter(|_| self.is_spa && is_navigation(path, headers)) {
            Some(index) => Resolution::File(StatusCode::OK, index),
            None => self.not_found(path),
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
    if path.starts_with("/.") {
        return false;
    }
    let accepts_html =
        headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"));
    let has_extension = path.rsplit('/').next().is_some_and(|name| name.contains('.'));
    accepts_html || !(has_extension || path.contains("/."))
}

/// The location of a path without its empty segments. It is relative, because a route may have removed a prefix.
fn merge_slashes(path: &str) -> String {
    let segments = path.split_inclusive('/').filter(|segment| *segment != "/");
    path.matches('/').skip(1).map(|_| "../").chain(segments).collect()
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
