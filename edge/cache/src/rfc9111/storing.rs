//! Whether a shared cache may store a response, and which of its fields (RFC 9111, section 3).

use super::directives::{DirectiveScope, RequestDirectives, ResponseDirectives};
use super::freshness::is_heuristically_cacheable;
use super::vary;
use http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, ETAG, EXPIRES, HeaderMap, HeaderName, LAST_MODIFIED,
    PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, SET_COOKIE, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::{Method, StatusCode};

/// Fields that belong to one connection or one client (RFC 9111, section 3.1).
static NEVER_STORED: [HeaderName; 11] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION,
    HeaderName::from_static("proxy-authentication-info"),
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
    HeaderName::from_static("alt-svc"),
];

/// Why a response is not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum NotStored {
    /// Only responses to GET are stored.
    Method,
    /// The response is not final, a part or a 304; it is an error about how the request was put; or it has
    /// `must-understand`, and this cache does not understand the status.
    Status,
    /// The request said `no-store`.
    RequestNoStore,
    /// The response said `no-store`.
    NoStore,
    /// The response said `private`.
    Private,
    /// The request had `Authorization`, and the response does not say that it may be shared.
    Authorization,
    /// The request had a cookie, which may be a session's, and the response does not say that it may be shared.
    Cookie,
    /// The response sets a cookie, which is for one client.
    SetCookie,
    /// Its `Vary` matches no other request.
    VaryAll,
    /// The response has neither a lifetime nor a validator.
    NoUse,
    /// The body is longer than the maximum.
    TooLarge,
    /// The body ends with the connection, so nobody knows whether it is complete.
    UntilClose,
    /// An instance of another revision has responded, because none of the wanted one serves.
    StandIn,
    /// It is the response to a replay.
    Replayed,
    /// The response has too many tags: purges would miss it.
    Tags,
}

impl NotStored {
    /// Whether the reason lies in the response and not in this one request. Otherwise, other requests may get a
    /// response that can be stored.
    #[must_use]
    pub(crate) fn is_of_response(self, status: StatusCode) -> bool {
        match self {
            Self::RequestNoStore | Self::Authorization | Self::Cookie => false,
            Self::Status => !is_about_the_request(status),
            _ => true,
        }
    }

    /// The reason's name in `Cache-Status` and logs.
    #[must_use]
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Method => "method",
            Self::Status => "status",
            Self::RequestNoStore => "request-no-store",
            Self::NoStore => "no-store",
            Self::Private => "private",
            Self::Authorization => "authorization",
            Self::Cookie => "cookie",
            Self::SetCookie => "set-cookie",
            Self::VaryAll => "vary-all",
            Self::NoUse => "no-freshness",
            Self::TooLarge => "too-large",
            Self::UntilClose => "until-close",
            Self::StandIn => "other-revision",
            Self::Replayed => "replayed",
            Self::Tags => "too-many-tags",
        }
    }
}

/// The properties of a request that decide whether its response may be stored.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoringRequest<'a> {
    pub method: &'a Method,
    pub headers: &'a HeaderMap,
    /// The request's cache directives.
    pub directives: &'a RequestDirectives,
}

/// Checks whether the response may be stored.
///
/// # Errors
/// The reason why it may not be.
pub(crate) fn may_store(
    request: StoringRequest<'_>,
    status: StatusCode,
    headers: &HeaderMap,
    directives: &ResponseDirectives,
) -> Result<(), NotStored> {
    if *request.method != Method::GET {
        return Err(NotStored::Method);
    }
    let understood = is_understood(status);
    if status.is_informational()
        || matches!(status.as_u16(), 206 | 304)
        || is_about_the_request(status)
        || (directives.must_understand && !understood)
    {
        return Err(NotStored::Status);
    }
    if request.directives.no_store {
        return Err(NotStored::RequestNoStore);
    }
    // With `must-understand`, `no-store` is for caches that don't understand the status (RFC 9111, section 5.2.2.3).
    if directives.no_store && !directives.must_understand {
        return Err(NotStored::NoStore);
    }
    if directives.private.whole() {
        return Err(NotStored::Private);
    }
    let for_all = directives.public || directives.s_maxage.is_some();
    if request.headers.contains_key(AUTHORIZATION) && !(for_all || directives.must_revalidate) {
        return Err(NotStored::Authorization);
    }
    // `public` and a lifetime don't outweigh a cookie: a server in front of the program that sets sessions often adds
    // them to all responses (decision 0011). If the response limits only the cookie to one client, the rest is stored
    // without it.
    let is_named = |applies: &DirectiveScope| applies.fields().contains(&SET_COOKIE);
    if headers.contains_key(SET_COOKIE)
        && !directives.forced
        && !is_named(&directives.private)
        && !is_named(&directives.no_cache)
    {
        return Err(NotStored::SetCookie);
    }
    if vary::names(headers).is_none() {
        return Err(NotStored::VaryAll);
    }
    if directives.rule_ttl.is_some() {
        return Ok(());
    }
    let has_validator = headers.contains_key(ETAG) || headers.contains_key(LAST_MODIFIED);
    let has_cookie = request.headers.contains_key(COOKIE);
    if is_explicit(headers, directives) {
        // A bare `max-age` is often meant for the browser of a user who has signed in.
        if has_cookie && directives.no_heuristic && !for_all && !directives.targeted {
            Err(NotStored::Cookie)
        } else {
            Ok(())
        }
    } else if directives.no_heuristic || !is_heuristically_cacheable(status) || !has_validator {
        Err(NotStored::NoUse)
    } else if has_cookie {
        Err(NotStored::Cookie)
    } else {
        Ok(())
    }
}

/// Errors about how a request was put, in fields that are in no key. Another client must not get such a response
/// (cache-poisoned denial of service). 404, 405, 410 and 414 are about what the key contains.
fn is_about_the_request(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 401 | 406..=409 | 411..=413 | 415..=417 | 421..=429 | 431)
}

/// Whether the response itself says that it may be stored.
fn is_explicit(headers: &HeaderMap, directives: &ResponseDirectives) -> bool {
    directives.public
        || directives.max_age.is_some()
        || directives.s_maxage.is_some()
        || (!directives.targeted && headers.contains_key(EXPIRES))
}

/// Whether this cache understands the status: all of RFC 9110, and some of other RFCs.
fn is_understood(status: StatusCode) -> bool {
    matches!(status.as_u16(), 200..=205 | 300..=303 | 305 | 307 | 308 | 400..=417 | 421..=426 | 428 | 429 | 431 | 451 | 500..=508 | 511)
}

/// The fields that the response limits to the requesting client (RFC 9111, sections 5.2.2.4 and 5.2.2.7).
pub(crate) fn private_fields(headers: &HeaderMap, directives: &ResponseDirectives) -> HeaderMap {
    let mut private = HeaderMap::new();
    for name in directives.private.fields().iter().chain(directives.no_cache.fields()) {
        if !private.contains_key(name) {
            headers.get_all(name).iter().for_each(|value| {
                private.append(name, value.clone());
            });
        }
    }
    private
}

/// Removes the fields that are not stored: those of the connection, those for one client, and those that `private` and
/// `no-cache` name.
pub(crate) fn strip_unstored(headers: &mut HeaderMap, directives: &ResponseDirectives) {
    let listed: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(',').filter_map(|name| name.trim().parse().ok()))
        .collect();
    let named = directives.private.fields().iter().chain(directives.no_cache.fields());
    for name in listed.iter().chain(&NEVER_STORED).chain(named) {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn headers(text: &str) -> HeaderMap {
        let lines = text.lines().filter_map(|line| line.split_once(": "));
        lines.map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect()
    }

    fn verdict(method: &str, request: &str, status: u16, response: &str) -> Result<(), NotStored> {
        let (request, response) = (headers(request), headers(response));
        let directives = RequestDirectives::of(&request);
        let asked =
            StoringRequest { method: &method.parse().unwrap(), headers: &request, directives: &directives };
        let status = StatusCode::from_u16(status).unwrap();
        may_store(asked, status, &response, &ResponseDirectives::of(&response))
    }

    #[test]
    fn what_is_stored_and_what_is_not() {
        let get = |request, response| verdict("GET", request, 200, response);
        for (request, response) in [
            ("", "Cache-Control: max-age=1"),
            ("", "Cache-Control: public"),
            ("", "Expires: 0"),
            ("", "ETag: \"a\""),
            ("", "Last-Modified: x"),
            ("", "Cache-Control: no-cache\nETag: \"a\""),
            ("", "Cache-Control: max-age=1, private=\"x\""),
            ("", "Cache-Control: no-store, must-understand, max-age=1"),
            ("Authorization: x", "Cache-Control: s-maxage=1"),
            ("Authorization: x", "Cache-Control: public, max-age=1"),
            ("Authorization: x", "Cache-Control: must-revalidate, max-age=1"),
            ("", "Set-Cookie: a=b\nCache-Control: no-cache=\"set-cookie\", max-age=1"),
            ("", "Set-Cookie: a=b\nCache-Control: private=\"set-cookie\", max-age=1"),
            ("Cookie: a=b", "Cache-Control: max-age=1"),
            ("", "Vary: accept, x\nCache-Control: max-age=1"),
            ("", "Cache-Control: no-store\nCDN-Cache-Control: max-age=10"),
        ] {
            assert_eq!(get(request, response), Ok(()), "{request} / {response}");
        }
        for (request, response, why) in [
            ("", "", NotStored::NoUse),
            ("Cookie: a=b", "Last-Modified: x", NotStored::Cookie),
            ("", "Set-Cookie: a=b\nETag: \"a\"", NotStored::SetCookie),
            ("", "Set-Cookie: a=b\nLast-Modified: x", NotStored::SetCookie),
            ("", "Set-Cookie: a=b\nCache-Control: public, max-age=1", NotStored::SetCookie),
            ("", "Set-Cookie: a=b\nExpires: 0", NotStored::SetCookie),
            ("", "Set-Cookie: a=b\nCDN-Cache-Control: max-age=10", NotStored::SetCookie),
            ("", "Cache-Control: no-store, max-age=1", NotStored::NoStore),
            ("", "Cache-Control: private, max-age=1", NotStored::Private),
            ("", "Cache-Control: max-age=1\nCDN-Cache-Control: private", NotStored::Private),
            ("Authorization: x", "Cache-Control: max-age=1", NotStored::Authorization),
            ("Cache-Control: no-store", "Cache-Control: max-age=1", NotStored::RequestNoStore),
            ("", "Cache-Control: max-age=1\nVary: *", NotStored::VaryAll),
            ("", "Cache-Control: max-age=1\nVary: Foo, *", NotStored::VaryAll),
        ] {
            assert_eq!(get(request, response), Err(why), "{request} / {response}");
        }
        let explicit = "Cache-Control: max-age=1";
        assert_eq!(verdict("POST", "", 200, explicit), Err(NotStored::Method));
        assert_eq!(verdict("GET", "", 206, explicit), Err(NotStored::Status));
        assert_eq!(verdict("GET", "", 304, explicit), Err(NotStored::Status));
        assert_eq!(verdict("GET", "", 599, explicit), Ok(()));
        let must = "Cache-Control: max-age=1, no-store, must-understand";
        assert_eq!(verdict("GET", "", 599, must), Err(NotStored::Status));
        assert_eq!(verdict("GET", "", 500, "ETag: \"a\""), Err(NotStored::NoUse), "not by itself");
    }

    #[test]
    fn without_heuristics_a_response_to_a_cookie_must_be_meant_for_shared_caches() {
        let request = headers("Cookie: a=b");
        let directives = RequestDirectives::of(&request);
        for (response, expected) in [
            ("Cache-Control: max-age=1", Err(NotStored::Cookie)),
            ("Expires: 0", Err(NotStored::Cookie)),
            ("Cache-Control: public, max-age=1", Ok(())),
            ("Cache-Control: s-maxage=1", Ok(())),
            ("CDN-Cache-Control: max-age=1", Ok(())),
        ] {
            let asked = StoringRequest { method: &Method::GET, headers: &request, directives: &directives };
            let fields = headers(response);
            let ruled = ResponseDirectives { no_heuristic: true, ..ResponseDirectives::of(&fields) };
            assert_eq!(may_store(asked, StatusCode::OK, &fields, &ruled), expected, "{response}");
        }
    }

    #[test]
    fn fields_of_one_connection_or_client_are_left_out() {
        let mut fields = headers(
            "Connection: x-a, close\nX-A: 1\nKeep-Alive: 1\nProxy-Authenticate: x\nX-B: 1\nX-C: 1\nX-D: 1\n\
             Cache-Control: private=\"x-b\", no-cache=\"x-c\"",
        );
        let directives = ResponseDirectives::of(&fields);
        strip_unstored(&mut fields, &directives);
        let mut left: Vec<&str> = fields.keys().map(HeaderName::as_str).collect();
        left.sort_unstable();
        assert_eq!(left, ["cache-control", "x-d"]);
    }
}
