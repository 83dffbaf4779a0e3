//! What a browser's session may ask of the API (decision 88). Control applies this under its public name, and
//! `atoll dashboard` on its loopback port. The session's role applies as well.

use crate::tokens::TokenRole;

/// A page can't set `Authorization` on a WebSocket, so it offers its token as a subprotocol with this prefix.
const BEARER_PROTOCOL_PREFIX: &str = "atoll.bearer.";

/// Whether the request is a read, or a change that the dashboard offers. `path` may be a route's template.
#[must_use]
pub fn may_request(method: &str, path: &str) -> bool {
    let Some(path) = path.strip_prefix("/v1/") else { return false };
    let segments: Vec<&str> = path.split('/').collect();
    matches!(
        (method, segments.as_slice()),
        ("GET", _)
            | ("PUT" | "DELETE", ["apps" | "domains", _] | ["apps", _, "secrets", _] | ["apps", _, "source"])
            | ("POST", ["apps", _, "source", "syncs"])
            | ("POST", ["apps", _, "rollback" | "cancel" | "purges" | "restart"])
            | ("POST", ["apps", _, "services", _, "release" | "jobs" | "backups"])
            | ("PATCH", ["apps", _, "variables"] | ["apps", _, "services", _, "scale"])
            | ("DELETE", ["jobs" | "volumes" | "members" | "nodes" | "undeployed-apps", _])
            | ("POST", ["backups", _, "restore"] | ["volumes", _, "use"])
            | ("POST", ["invitations"] | ["members", _, "unblock"])
            | ("PUT" | "DELETE", ["nodes" | "regions", _, "drain"])
    )
}

/// An invited admin could create tokens, and so do everything that [`may_request`] keeps from a browser.
#[must_use]
pub fn may_invite(role: TokenRole) -> bool {
    role < TokenRole::Admin
}

/// Finds the token in a value of `Sec-WebSocket-Protocol`.
#[must_use]
pub fn websocket_bearer(protocols: &str) -> Option<&str> {
    protocols.split(',').find_map(|protocol| protocol.trim().strip_prefix(BEARER_PROTOCOL_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_browser_manages_apps_but_not_credentials() {
        assert!(may_request("PUT", "/v1/apps/{app}/secrets/{name}"));
        assert!(may_request("DELETE", "/v1/apps/shop"));
        for path in ["/v1/tokens/api", "/v1/tokens/join", "/v1/ci/trusts", "/v1/ca/revoke", "/v1/orgs"] {
            assert!(!may_request("POST", path), "{path}");
        }
        assert!(!may_request("PUT", "/v1/apps/../secrets"));
        assert!(may_invite(TokenRole::Deploy) && !may_invite(TokenRole::Admin));
    }

    #[test]
    fn the_token_is_one_of_the_subprotocols() {
        assert_eq!(websocket_bearer("atoll.stream.v1, atoll.bearer.abc"), Some("abc"));
        assert_eq!(websocket_bearer("atoll.stream.v1"), None);
    }
}
