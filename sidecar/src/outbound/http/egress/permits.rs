//! Decides whether an inspected rule permits a request.

use atoll_model::egress::InspectedEgress;
use atoll_model::mesh::HttpPermit;
use atoll_model::pattern::PathPattern;
use atoll_proxy::http::upgrade::Upgrade;
use atoll_routing::path::normalize;
use http::request::Parts;

/// Fields from which some servers take the method.
const METHOD_OVERRIDES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];
/// Fields from which some servers take the path.
const PATH_OVERRIDES: [&str; 2] = ["x-original-url", "x-rewrite-url"];

/// Why a request is refused. The texts are for the app's developer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Denial {
    #[error("the rule's `http` does not list this method and path")]
    NotListed,
    #[error("servers read this path in different ways, and the rule's `http` limits paths")]
    AmbiguousPath,
    #[error("a header field overrides its method with one that the rule's `http` does not list")]
    MethodOverride,
    #[error("an upgrade, such as to WebSocket, needs an entry with the method `*` in the rule's `http`")]
    Upgrade,
}

/// Checks a request. If its path was matched without dot segments, the server gets it without them too.
pub(super) fn authorize(rule: &InspectedEgress, head: &mut Parts) -> Result<(), Denial> {
    if !rule.is_limited() {
        return Ok(());
    }
    let is_overridden = PATH_OVERRIDES.iter().any(|name| head.headers.contains_key(*name));
    let path = normalize(head.uri.path()).ok().filter(|path| !path.is_ambiguous() && !is_overridden);
    let any_path = PathPattern::any();
    let has_path = |permit: &&HttpPermit| {
        permit.path == any_path || path.as_ref().is_some_and(|path| permit.path.matches(path.as_str()))
    };
    let permits = |method: &[u8]| {
        let mut permits = rule.http.iter().filter(has_path);
        permits.any(|permit| permit.method.as_ref().is_none_or(|own| own.as_bytes() == method))
    };
    if !permits(head.method.as_str().as_bytes()) {
        return Err(if path.is_some() { Denial::NotListed } else { Denial::AmbiguousPath });
    }
    let mut overrides = METHOD_OVERRIDES.iter().flat_map(|name| head.headers.get_all(*name));
    if !overrides.all(|method| permits(method.as_bytes())) {
        return Err(Denial::MethodOverride);
    }
    // What follows an upgrade has no methods, and can do more than its GET suggests.
    if head.extensions.get::<Upgrade>().is_some() && !permits(b"*") {
        return Err(Denial::Upgrade);
    }
    if let Some(path) = path.filter(|path| !path.has_same_segments()) {
        let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        head.uri = format!("{}{query}", path.as_str()).parse().map_err(|_| Denial::AmbiguousPath)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use http::{HeaderValue, Request};

    /// Returns the target that the server gets.
    fn decide(line: &str, change: impl FnOnce(&mut Parts)) -> Result<String, Denial> {
        let http = ["GET /v1/**", "POST /v1/items/*", "* /socket", "HEAD /**"];
        let http = http.iter().map(|permit| permit.parse().unwrap()).collect();
        let rule = InspectedEgress { to: "https://a.example".parse().unwrap(), http };
        let (method, target) = line.split_once(' ').unwrap();
        let mut head = Request::builder().method(method).uri(target).body(()).unwrap().into_parts().0;
        change(&mut head);
        authorize(&rule, &mut head).map(|()| head.uri.to_string())
    }

    #[test]
    fn the_server_gets_the_path_that_was_matched() {
        for (line, expected) in [
            ("GET /v1/a?b=/../c", Ok("/v1/a?b=/../c")),
            ("GET /admin/../v1/a?b", Ok("/v1/a?b")),
            ("GET /%761/%7e", Ok("/%761/%7e")),
            ("HEAD /a%2Fb", Ok("/a%2Fb")),
            ("POST /v1/items/7", Ok("/v1/items/7")),
            ("POST /v1/items/7/refund", Err(Denial::NotListed)),
            ("get /v1/a", Err(Denial::NotListed)),
            ("GET /v1/../admin", Err(Denial::NotListed)),
            ("GET /v1/%2e%2E/admin", Err(Denial::NotListed)),
            ("GET /v1/..%2Fadmin", Err(Denial::AmbiguousPath)),
            ("GET /v1/..;/admin", Err(Denial::AmbiguousPath)),
            ("GET /v1/%252e%252e/admin", Err(Denial::AmbiguousPath)),
            ("POST /v1/items/7%2Frefund", Err(Denial::AmbiguousPath)),
            ("OPTIONS *", Err(Denial::AmbiguousPath)),
        ] {
            assert_eq!(decide(line, |_| ()), expected.map(str::to_owned), "{line}");
        }
    }

    #[test]
    fn fields_and_upgrades_do_not_widen_a_permit() {
        let with = |name: &'static str, value| {
            decide("POST /v1/items/7", |head| {
                drop(head.headers.insert(name, HeaderValue::from_static(value)))
            })
        };
        assert!(with("x-http-method-override", "GET").is_ok());
        assert_eq!(with("x-http-method-override", "DELETE"), Err(Denial::MethodOverride));
        assert_eq!(with("x-original-url", "/admin"), Err(Denial::AmbiguousPath));
        let upgrade =
            |head: &mut Parts| drop(head.extensions.insert(Upgrade(HeaderValue::from_static("websocket"))));
        assert_eq!(decide("GET /v1/a", upgrade), Err(Denial::Upgrade));
        assert!(decide("GET /socket", upgrade).is_ok());
    }
}
