//! What a route changes about a request and its response, besides where it goes.
//!
//! Everything is worked out before the request leaves, because its templates are about the request alone.

use super::edge_reply;
use super::read_your_writes::RegionCookie;
use super::route::{RequestFacts, RouteMatch, RouteTarget, with_path};
use super::sticky::StickyCookie;
use atoll_model::Reason;
use atoll_model::route::{HeaderChanges, RouteSpec, Sticky, StickyBy, Template};
use atoll_process::clock::unix_ms;
use atoll_proxy::Body;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_routing::condition::RequestAttributes;
use atoll_routing::fields::are_alike;
use atoll_routing::path::normalize;
use atoll_routing::routes::{Action, PREFLIGHT_STATUS, Route, TemplateContext, cors_fields, restored};
use http::header::{HeaderMap, HeaderName, HeaderValue, LOCATION, SET_COOKIE, VARY};
use http::{Response, StatusCode, header, request};
use std::sync::Arc;

/// Changes of header fields.
#[derive(Debug, Clone, Default)]
pub(crate) struct FieldEdits {
    remove: Vec<HeaderName>,
    set: Vec<(HeaderName, HeaderValue)>,
    add: Vec<(HeaderName, HeaderValue)>,
}

impl FieldEdits {
    fn of(changes: &HeaderChanges, fill: impl Fn(&Template) -> String) -> Self {
        let filled = |(name, template): (&String, &Template)| {
            // A name was checked; a value that no field may have is left out.
            Some((HeaderName::try_from(name).ok()?, headers::text_value(&fill(template))?))
        };
        Self {
            remove: changes.remove.iter().filter_map(|name| HeaderName::try_from(name).ok()).collect(),
            set: changes.set.iter().filter_map(filled).collect(),
            add: changes.add.iter().filter_map(filled).collect(),
        }
    }

    /// Applies what has the same effect however often it is applied.
    fn replace(&self, fields: &mut HeaderMap) {
        self.remove_aliases(fields);
        for name in &self.remove {
            fields.remove(name);
        }
        for (name, value) in &self.set {
            fields.insert(name.clone(), value.clone());
        }
    }

    /// Removes fields that differ only in `_` for `-`: programs that get fields as environment variables can't tell them apart.
    fn remove_aliases(&self, fields: &mut HeaderMap) {
        let own = || self.remove.iter().chain(self.set.iter().map(|(name, _)| name));
        let is_alias = |name: &&HeaderName| {
            let text = name.as_str();
            text.contains('_') && own().any(|own| own != *name && are_alike(own.as_str(), text))
        };
        let found: Vec<HeaderName> = fields.keys().filter(is_alias).cloned().collect();
        for name in found {
            fields.remove(name);
        }
    }

    fn apply(&self, fields: &mut HeaderMap) {
        self.replace(fields);
        for (name, value) in &self.add {
            fields.append(name.clone(), value.clone());
        }
    }
}

/// Changes of a request on its way to the instance.
#[derive(Debug, Clone, Default)]
pub(crate) struct RequestEdits {
    fields: FieldEdits,
    path: Option<String>,
    host: Option<HeaderValue>,
}

impl RequestEdits {
    /// Changes the fields of the client's request, before the cache looks at them: a response may vary by what is set here, and
    /// no client may ask for another one's by setting it itself.
    pub(super) fn apply_fields(&self, fields: &mut HeaderMap) {
        self.fields.apply(fields);
    }

    /// Changes the request for the instance, once the edge has removed and set the fields that describe the client.
    pub(super) fn finish(self, head: &mut request::Parts) -> Result<(), LocalReply> {
        self.fields.replace(&mut head.headers);
        for (name, value) in &self.fields.add {
            // Applied before, but some fields were removed since.
            if !head.headers.get_all(name).iter().any(|known| known == value) {
                head.headers.append(name.clone(), value.clone());
            }
        }
        if let Some(host) = self.host {
            head.headers.insert(header::HOST, host);
        }
        let Some(path) = self.path else { return Ok(()) };
        let wrong = |_| edge_reply(Reason::AmbiguousPath);
        let path = normalize(&path).map_err(wrong)?;
        if !path.has_same_segments() {
            // A part of the client's path would lead out of the place that the route names.
            return Err(edge_reply(Reason::AmbiguousPath));
        }
        head.uri = with_path(&head.uri, path.as_str()).ok_or(edge_reply(Reason::AmbiguousPath))?;
        head.headers.remove(headers::PATH);
        Ok(())
    }
}

/// Changes of a response on its way to the client.
#[derive(Debug, Default)]
pub(crate) struct ResponseEdits {
    fields: FieldEdits,
    /// Whether the response depends on `Origin`.
    varies_by_origin: bool,
    restore: Option<ReverseRewrite>,
    cookie: Option<StickyCookie>,
    region_cookie: Option<RegionCookie>,
    /// Answers errors with the app's own pages.
    pub(crate) route: Option<Arc<Route>>,
}

/// Undoes the change of path and host in what a response says about them.
#[derive(Debug)]
struct ReverseRewrite {
    route: Arc<Route>,
    /// The host as the client wrote it.
    outside: String,
    /// The host that the instance sees.
    inside: String,
    /// Whether the client uses TLS.
    is_secure: bool,
    /// The request's `Cookie` fields.
    sent: Vec<HeaderValue>,
    /// Whether the request is for the prefix without its slash.
    is_bare: bool,
}

impl ResponseEdits {
    /// `answered` are the response's internal fields.
    pub(crate) fn apply(&self, fields: &mut HeaderMap, answered: &HeaderMap) {
        if let Some(restore) = &self.restore {
            restore.apply(fields);
        }
        self.fields.apply(fields);
        if let Some(cookie) = self.cookie.as_ref().and_then(|cookie| cookie.value(answered)) {
            fields.append(SET_COOKIE, cookie);
        }
        let written = self.region_cookie.as_ref().filter(|_| answered.contains_key(headers::REGION));
        if let Some(cookie) = written.and_then(|cookie| cookie.value(unix_ms())) {
            fields.append(SET_COOKIE, cookie);
        }
        if self.varies_by_origin {
            fields.append(VARY, HeaderValue::from_static("Origin"));
        }
    }
}

impl ReverseRewrite {
    fn path(&self, path: &str) -> Option<String> {
        restored(self.route.spec.as_deref()?, path)
    }

    fn apply(&self, fields: &mut HeaderMap) {
        let location = fields.get(LOCATION).and_then(|value| self.location(text_of(value)?));
        if let Some(location) = location.as_deref().and_then(headers::text_value) {
            fields.insert(LOCATION, location);
        }
        let cookies: Vec<HeaderValue> =
            fields.get_all(SET_COOKIE).iter().flat_map(|cookie| self.cookies(cookie)).collect();
        for (number, cookie) in cookies.into_iter().enumerate() {
            match number {
                0 => drop(fields.insert(SET_COOKIE, cookie)),
                _ => drop(fields.append(SET_COOKIE, cookie)),
            }
        }
    }

    /// The place as the client sees it. `None` if it leads elsewhere.
    fn location(&self, location: &str) -> Option<String> {
        let (before, target) = if location.starts_with('/') && !location.starts_with("//") {
            (String::new(), location)
        } else {
            let (scheme, rest) = location.split_once("://")?;
            let (host, _) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
            if host != self.inside && host != self.outside {
                return None;
            }
            // The inner host's `http` describes the instance's own port, not the one in the client's authority.
            let scheme =
                if self.is_secure && scheme == "http" && host != self.outside { "https" } else { scheme };
            (format!("{scheme}://{}", self.outside), &rest[host.len()..])
        };
        let (path, more) = target.split_at(target.find(['?', '#']).unwrap_or(target.len()));
        let path = self.path(if path.is_empty() { "/" } else { path }).unwrap_or_else(|| path.to_owned());
        // `//host` would lead elsewhere.
        let path = if before.is_empty() { format!("/{}", path.trim_start_matches('/')) } else { path };
        Some(format!("{before}{path}{more}"))
    }

    /// The prefix that the client sees, with its slash; `None` if it is the root.
    fn prefix(&self) -> Option<&str> {
        Some(self.route.spec.as_deref()?.prefixes()?.0).filter(|prefix| *prefix != "/")
    }

    /// Browsers send a cookie with `Path=/app/` to `/app/x`, but not to `/app` (RFC 6265, section 5.1.4).
    fn cookie_path(&self, path: &str) -> Option<String> {
        let path = self.path(path)?;
        Some(if Some(&*path) == self.prefix() { path.trim_end_matches('/').to_owned() } else { path })
    }

    /// What the client gets for one `Set-Cookie`. It may have this cookie with `Path=/app/` from an earlier version, and
    /// would send that one first. So that one is removed, before clients that go by names alone get the new one.
    fn cookies(&self, cookie: &HeaderValue) -> impl Iterator<Item = HeaderValue> + use<> {
        let restored = self.cookie(cookie);
        let removal = || {
            let (prefix, (name, rest)) = (self.prefix()?, text_of(&restored)?.split_once('=')?);
            let attributes = || rest.split(';').skip(1).map(str::trim);
            attributes().find(|part| part.strip_prefix("Path=") == prefix.strip_suffix('/'))?;
            let mut sent = self.sent.iter().flat_map(|field| field.as_bytes().split(|byte| *byte == b';'));
            let has_it = sent.any(|pair| {
                pair.trim_ascii().split(|byte| *byte == b'=').next() == Some(name.trim().as_bytes())
            });
            let identifies = |part: &&str| {
                let name = part.split('=').next().unwrap_or_default();
                ["domain", "secure", "partitioned", "samesite"]
                    .iter()
                    .any(|known| name.eq_ignore_ascii_case(known))
            };
            let same: String = attributes().filter(identifies).flat_map(|part| ["; ", part]).collect();
            let removal = headers::text_value(&format!("{name}=; Path={prefix}; Max-Age=0{same}"));
            removal.filter(|_| has_it || self.is_bare)
        };
        removal().into_iter().chain([restored])
    }

    fn cookie(&self, cookie: &HeaderValue) -> HeaderValue {
        let Some(text) = text_of(cookie) else { return cookie.clone() };
        // Browsers drop such a cookie with any other path than `/` (RFC 6265bis, section 4.1.3.2).
        let keeps_path =
            text.get(.."__Host-".len()).is_some_and(|start| start.eq_ignore_ascii_case("__Host-"));
        let attribute = |part: &str| {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            match name.trim().to_ascii_lowercase().as_str() {
                "path" if !keeps_path => self.cookie_path(value.trim()).map(|path| format!(" Path={path}")),
                // A browser refuses a cookie for a host that it doesn't know.
                "domain"
                    if value.trim().trim_start_matches('.') == host_of(&self.inside)
                        && self.inside != self.outside =>
                {
                    Some(String::new())
                }
                _ => None,
            }
        };
        let mut parts = text.split(';');
        let first = parts.next().unwrap_or_default().to_owned();
        let rest = parts
            .map(|part| attribute(part).unwrap_or_else(|| part.to_owned()))
            .filter(|part| !part.is_empty());
        let restored: Vec<String> = std::iter::once(first).chain(rest).collect();
        headers::text_value(&restored.join(";")).unwrap_or_else(|| cookie.clone())
    }
}

/// Unlike `HeaderValue::to_str`, this takes text beyond ASCII, which apps write into cookies and locations.
fn text_of(value: &HeaderValue) -> Option<&str> {
    str::from_utf8(value.as_bytes()).ok()
}

fn host_of(authority: &str) -> &str {
    authority.rsplit_once(':').map_or(authority, |(host, _)| host)
}

/// What a route changes.
#[derive(Debug, Default)]
pub(crate) struct Edits {
    pub(super) request: Option<Box<RequestEdits>>,
    pub(super) response: Option<Box<ResponseEdits>>,
}

/// Works out what a route changes about a request that it forwards, and its response.
pub(super) fn of_match(
    (routed, route_match): (&RouteTarget, &RouteMatch),
    facts: &RequestFacts<'_>,
    authority: &str,
    is_secure: bool,
) -> Edits {
    let Some(spec) = route_match.route.spec.as_deref() else { return Edits::default() };
    let filled = TemplateContext::new(&route_match.route, facts, request_id(facts));
    let mut response = response_edits(&route_match.route, spec, &filled, facts);
    let may_change = |sticky: &&Sticky| {
        sticky.by == StickyBy::Cookie && (sticky.instance || !route_match.session.is_known)
    };
    let key = || routed.host.settings().map(|settings| settings.cookie_key.clone()).unwrap_or_default();
    response.region_cookie = spec
        .region
        .clone()
        .zip(spec.read_your_writes_ms)
        .map(|(region, lifetime_ms)| RegionCookie { region, lifetime_ms, key: key(), is_secure });
    response.cookie = spec.sticky.as_ref().filter(may_change).map(|sticky| StickyCookie {
        sticky: sticky.clone(),
        key: key(),
        session: route_match.session.clone(),
        target: route_match.target(&routed.cluster.to.text),
        is_secure,
    });
    let rewrite = spec.rewrite.as_ref();
    let host = rewrite.and_then(|rewrite| rewrite.host.as_deref());
    if rewrite.is_some_and(|rewrite| rewrite.restore) {
        let (outside, inside) = (authority.to_owned(), host.unwrap_or(authority).to_owned());
        let sent = facts.request.headers().get_all(header::COOKIE).iter().cloned().collect();
        let is_bare =
            spec.prefixes().is_some_and(|(prefix, _)| prefix.strip_suffix('/') == Some(facts.path()));
        response.restore = Some(ReverseRewrite {
            route: Arc::clone(&route_match.route),
            outside,
            inside,
            is_secure,
            sent,
            is_bare,
        });
    }
    let request = RequestEdits {
        fields: FieldEdits::of(&spec.request_headers, |template| filled.fill(template)),
        path: rewrite.and_then(|rewrite| rewrite.path.as_ref()).map(|path| filled.fill_uri(path)),
        host: host.and_then(|host| HeaderValue::try_from(host).ok()),
    };
    Edits { request: Some(Box::new(request)), response: Some(Box::new(response)) }
}

fn request_id<'f>(facts: &'f RequestFacts<'_>) -> &'f str {
    let id = facts.header("x-request-id").next();
    id.and_then(|id| std::str::from_utf8(id).ok()).unwrap_or_default()
}

fn response_edits(
    route: &Arc<Route>,
    spec: &RouteSpec,
    filled: &TemplateContext<'_, RequestFacts<'_>>,
    facts: &RequestFacts<'_>,
) -> ResponseEdits {
    with_cors(route, spec, FieldEdits::of(&spec.response_headers, |template| filled.fill(template)), facts)
}

/// What a protection's refusal gets of the route: its error pages, and CORS, without which a page can't read the status.
pub(super) fn of_refusal(route: &Arc<Route>, facts: &RequestFacts<'_>) -> Option<Box<ResponseEdits>> {
    Some(Box::new(with_cors(route, route.spec.as_deref()?, FieldEdits::default(), facts)))
}

fn with_cors(
    route: &Arc<Route>,
    spec: &RouteSpec,
    mut fields: FieldEdits,
    facts: &RequestFacts<'_>,
) -> ResponseEdits {
    if let Some(cors) = &spec.cors {
        // The instance's own idea of other origins would contradict this one.
        const OWN: [HeaderName; 3] = [
            header::ACCESS_CONTROL_ALLOW_ORIGIN,
            header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
        ];
        fields.remove.extend(OWN);
        let set = cors_fields(cors, facts, None).into_iter();
        let set = set
            .filter_map(|(name, value)| Some((HeaderName::from_static(name), headers::text_value(&value)?)));
        fields.set.extend(set);
    }
    ResponseEdits {
        fields,
        varies_by_origin: spec.cors.is_some(),
        restore: None,
        cookie: None,
        region_cookie: None,
        route: (!spec.errors.is_empty()).then(|| Arc::clone(route)),
    }
}

/// Answers the question of a browser that comes before a request from another origin. `None` if it is none, or the instance is to
/// answer.
pub(super) fn answer_preflight(route: &Route, facts: &RequestFacts<'_>) -> Option<Response<Body>> {
    let (cors, asked) = route.own_preflight(facts)?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::from_u16(PREFLIGHT_STATUS).ok()?;
    for (name, value) in cors_fields(cors, facts, Some(asked)) {
        headers::set(response.headers_mut(), HeaderName::from_static(name), &value);
    }
    let varies =
        HeaderValue::from_static("Origin, Access-Control-Request-Method, Access-Control-Request-Headers");
    response.headers_mut().insert(VARY, varies);
    Some(response)
}

/// Answers as the route says, without an instance.
pub(super) fn answer(route: &Arc<Route>, facts: &RequestFacts<'_>) -> (Response<Body>, Edits) {
    let filled = TemplateContext::new(route, facts, request_id(facts));
    let mut response = Response::new(Body::empty());
    match &route.action {
        Action::Redirect(redirect) => {
            *response.status_mut() =
                StatusCode::from_u16(redirect.code).unwrap_or(StatusCode::PERMANENT_REDIRECT);
            headers::set(response.headers_mut(), LOCATION, &filled.location(redirect));
        }
        Action::Respond(respond) => {
            *response.status_mut() = StatusCode::from_u16(respond.status).unwrap_or(StatusCode::OK);
            if !respond.body.is_empty() {
                let kind = respond.content_type.as_deref().unwrap_or_else(|| media_type(&respond.body));
                headers::set(response.headers_mut(), header::CONTENT_TYPE, kind);
                *response.body_mut() = Body::full(respond.body.clone());
            }
        }
        Action::Forward(_) | Action::Split(_) => {}
    }
    let edits = route.spec.as_deref().map(|spec| Box::new(response_edits(route, spec, &filled, facts)));
    (response, Edits { request: None, response: edits })
}

/// The media type of a page without one.
pub(crate) fn media_type(page: &str) -> &'static str {
    match page.trim_start().starts_with('<') {
        true => "text/html; charset=utf-8",
        false => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_routing::routes::Routes;

    fn restore(inside: &str) -> ReverseRewrite {
        let json =
            r#"{"match":{"path":"/shop/**"},"to":"web","rewrite":{"path":"/v2/{rest}","restore":true}}"#;
        let specs = vec![serde_json::from_str(json).unwrap()];
        let routes = Routes::new("default/shop", [(Vec::new(), specs)], &[]).unwrap();
        let route = Arc::clone(routes.of("a", None).next().unwrap());
        ReverseRewrite {
            route,
            outside: "shop.example:8443".to_owned(),
            inside: inside.to_owned(),
            is_secure: true,
            sent: Vec::new(),
            is_bare: false,
        }
    }

    #[test]
    fn places_fit_what_the_client_sees() {
        let restore = restore("web.internal");
        for (inside, outside) in [
            ("/v2/cart?x=1#a", Some("/shop/cart?x=1#a")),
            ("/login", Some("/login")),
            ("http://web.internal/v2/a", Some("https://shop.example:8443/shop/a")),
            ("https://shop.example:8443/v2", Some("https://shop.example:8443/shop/")),
            ("https://else.example/v2/a", None),
            ("//else.example/v2/a", None),
            ("a", None),
        ] {
            assert_eq!(restore.location(inside).as_deref(), outside, "{inside}");
        }
        for (inside, outside) in [
            ("a=b=c; Path=/v2/x; Secure", "a=b=c; Path=/shop/x; Secure"),
            ("a=b; path=/other; Domain=web.internal; HttpOnly", "a=b; path=/other; HttpOnly"),
            ("a=Zoë; Path=/v2/x", "a=Zoë; Path=/shop/x"),
            ("a=b; Domain=example.com", "a=b; Domain=example.com"),
            ("__Host-a=b; Path=/v2/; Secure", "__Host-a=b; Path=/v2/; Secure"),
        ] {
            assert_eq!(restore.cookie(&headers::text_value(inside).unwrap()), outside);
        }
    }

    #[test]
    fn a_cookie_covers_the_bare_prefix_and_replaces_one_that_does_not() {
        let set = |restore: &ReverseRewrite, cookie| {
            restore.cookies(&HeaderValue::from_static(cookie)).collect::<Vec<_>>()
        };
        let mut restore = restore("web.internal");
        assert_eq!(set(&restore, "sid=2; path=/v2/; Secure"), ["sid=2; Path=/shop; Secure"]);
        restore.sent.push(HeaderValue::from_static("a=b; sid=1"));
        let both = ["sid=; Path=/shop/; Max-Age=0; Secure", "sid=2; Path=/shop; Max-Age=9; Secure"];
        assert_eq!(set(&restore, "sid=2; Path=/v2/; Max-Age=9; Secure"), both);
        assert_eq!(set(&restore, "sid=2; Path=/v2/x/"), ["sid=2; Path=/shop/x/"]);
        assert_eq!(set(&restore, "id=2; Path=/v2").len(), 1);
        restore.is_bare = true;
        assert_eq!(set(&restore, "id=2; Path=/v2").len(), 2, "the request could not show it");
    }

    #[test]
    fn no_place_leads_to_another_host() {
        let json = r#"{"match":{"path":"/**"},"to":"web","rewrite":{"path":"/v2/{rest}","restore":true}}"#;
        let specs = vec![serde_json::from_str(json).unwrap()];
        let routes = Routes::new("default/shop", [(Vec::new(), specs)], &[]).unwrap();
        let route = Arc::clone(routes.of("a", None).next().unwrap());
        let restore = ReverseRewrite { route, ..restore("web.internal") };
        assert_eq!(restore.location("/v2//evil.example/").as_deref(), Some("/evil.example/"));
    }

    fn head(fields: &[(&'static str, &'static str)]) -> request::Parts {
        let mut head = http::Request::new(()).into_parts().0;
        for (name, value) in fields {
            head.headers.append(*name, HeaderValue::from_static(value));
        }
        head
    }

    #[test]
    fn the_instance_gets_the_routes_fields_and_no_aliases() {
        let field = |name, value| (HeaderName::from_static(name), HeaderValue::from_static(value));
        let fields = FieldEdits {
            remove: vec![HeaderName::from_static("x-gone")],
            set: vec![field("x-role", "guest")],
            add: vec![field("x-real-ip", "192.0.2.7")],
        };
        let edits = RequestEdits { fields, path: None, host: None };
        let mut head = head(&[("x_role", "admin"), ("x-role", "admin"), ("x_gone", "1"), ("x_other", "1")]);
        edits.apply_fields(&mut head.headers);
        // The edge removes what names the client, and only then are the edits finished.
        head.headers.remove("x-real-ip");
        edits.finish(&mut head).unwrap();
        let all: Vec<_> =
            head.headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        assert_eq!(all.len(), 3, "{all:?}");
        for expected in [("x-role", "guest"), ("x-real-ip", "192.0.2.7"), ("x_other", "1")] {
            assert!(all.contains(&expected), "{all:?}");
        }
    }

    #[test]
    fn no_text_of_a_client_leads_out_of_the_routes_path() {
        let finish = |path: &str| {
            let edits = RequestEdits { path: Some(path.to_owned()), ..RequestEdits::default() };
            let mut head = head(&[]);
            edits.finish(&mut head).map(|()| head.uri.path().to_owned()).map_err(|refusal| refusal.reason)
        };
        assert_eq!(finish("/products/7"), Ok("/products/7".to_owned()));
        assert_eq!(finish("/products/../admin/users"), Err(Reason::AmbiguousPath));
    }
}
