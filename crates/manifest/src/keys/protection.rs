//! The keys of a virtual host's protections.

use super::{KeyTable, key_table};

pub(crate) const ACCESS: KeyTable = key_table! {
    "`[[host.access]]`";
    "match" {
        example: r#"match = { path = "/admin/**" }"#,
        default: "every request",
        text: "The requests to which the rule applies, as for a route",
    }
    "allow" {
        example: r#"allow = ["10.0.0.0/8", "office"]"#,
        default: "all clients",
        text: "A client needs one of these tags",
    }
    "deny" {
        example: r#"deny = ["country:AQ", "as:64496"]"#,
        default: "no client",
        text: "A client with one of these tags is refused",
    }
};

pub(crate) const LIMIT: KeyTable = key_table! {
    "`[[host.limit]]`";
    "rate" {
        example: r#"rate = "50/s""#,
        default: "required",
        text: r#"The sustained rate; also `"5/15m"`, `"1000/d"`"#,
    }
    "burst" {
        example: "burst = 100",
        default: "the rate's number",
        text: "The size of a burst",
    }
    "key" {
        example: r#"key = ["client_ip", "path"]"#,
        default: "the client's address",
        text: "What is counted separately: also `header:NAME`, `cookie:NAME`, `claim:NAME`, `all`",
    }
    "ipv6_prefix" {
        example: "ipv6_prefix = 56",
        default: "64",
        text: "The prefix length that identifies an IPv6 client",
    }
    "scope" {
        example: r#"scope = "global""#,
        default: r#"`"node"`"#,
        text: r#"The edges that share the limit; also `"region"`"#,
    }
    "match" {
        example: r#"match = { path = "/login" }"#,
        default: "every request",
        text: "The requests that count, as for a route",
    }
    "name" {
        example: r#"name = "login""#,
        default: "the rate",
        text: "The name in `RateLimit` headers and logs",
    }
    "tarpit" {
        example: r#"tarpit = "10s""#,
        default: "no delay",
        text: "How long a refusal is delayed, at most `60s`",
    }
    "dry_run" {
        example: "dry_run = true",
        default: "`false`",
        text: "Only counts what would be refused",
    }
};

pub(crate) const AUTH: KeyTable = key_table! {
    "`[[host.auth]]`";
    "match" {
        example: r#"match = { path = "/admin/**" }"#,
        default: "every request",
        text: "The requests to which the rule applies, as for a route",
    }
    "open" {
        example: "open = true",
        default: "a method is required",
        text: "Requires no authentication: an exception to the rules after it",
    }
    "basic" {
        example: r#"basic = { secret = "users" }"#,
        default: "none",
        text: "Names and passwords; also `realm`",
    }
    "api_key" {
        example: r#"api_key = { secret = "keys" }"#,
        default: "none",
        text: "API keys; also `header`",
    }
    "jwt" {
        example: r#"jwt = { issuer = "https://id.example.com", audience = "shop" }"#,
        default: "none",
        text: "Signed tokens; also `claims`, `jwks`, `cookie`",
    }
    "oidc" {
        example: r#"oidc = { issuer = "https://id.example.com", client_id = "shop", secret = "oidc" }"#,
        default: "none",
        text: "Sign-in with OpenID Connect; also `claims`, `scopes`, `session`",
    }
    "client_cert" {
        example: r#"client_cert = ["CN=alice"]"#,
        default: "none",
        text: "Client certificates with these subjects; `true` for all that the host's CA has issued",
    }
    "forward" {
        example: r#"forward = "api""#,
        default: "none",
        text: "Forward auth: the service that authorizes requests; or a table with `to`, `path` and `headers`",
    }
};

pub(crate) const FIREWALL: KeyTable = key_table! {
    "`[[host.firewall]]`";
    "match" {
        example: r#"match = { path = "/api/**" }"#,
        default: "every request",
        text: "The requests to which the settings apply, as for a route",
    }
    "mode" {
        example: r#"mode = "detect""#,
        default: r#"`"block"`"#,
        text: r#"What happens to attacks; also `"off"`"#,
    }
    "paranoia" {
        example: "paranoia = 2",
        default: "`1`",
        text: "The Core Rule Set's paranoia level, up to 4",
    }
    "threshold" {
        example: "threshold = 10",
        default: "`5`",
        text: "The anomaly score from which a request is an attack",
    }
    "except" {
        example: r#"except = [942100, "941000-941999"]"#,
        default: "none",
        text: "Rules that don't apply",
    }
    "body" {
        example: r#"body = "128KiB""#,
        default: r#"`"64KiB"`"#,
        text: "How much of a body is inspected, at most `1MiB`",
    }
    "whole_body" {
        example: "whole_body = true",
        default: "`false`",
        text: "Whether a body that can't be inspected to its end counts as an attack",
    }
};

pub(crate) const FILTER: KeyTable = key_table! {
    "`[[host.filter]]`";
    "wasm" {
        example: r#"wasm = "filter.wasm""#,
        default: "required",
        text: "The module, a file in or below the manifest's folder",
    }
    "match" {
        example: r#"match = { path = "/api/**" }"#,
        default: "every request",
        text: "The requests that it gets, as for a route",
    }
    "config" {
        example: r#"config = "50""#,
        default: "none",
        text: "The plugin's configuration: a string, or a table that it gets as JSON",
    }
    "secrets" {
        example: r#"secrets = { key = "url-key" }"#,
        default: "none",
        text: "Up to 8 secrets, each under the name by which the plugin reads it",
    }
    "request_body" {
        example: r#"request_body = "64KiB""#,
        default: "it gets none",
        text: "It gets request bodies up to this size, at most `1MiB`",
    }
    "response_body" {
        example: r#"response_body = "512KiB""#,
        default: "it gets none",
        text: "The same for responses",
    }
    "response_types" {
        example: r#"response_types = ["text/html"]"#,
        default: "all but event streams and gRPC",
        text: "The media types of the responses whose bodies it gets",
    }
    "fail_open" {
        example: "fail_open = true",
        default: "`false`",
        text: "Whether a message goes on unchanged if the filter fails",
    }
};

pub(crate) const ADAPTIVE: KeyTable = key_table! {
    "`[host.adaptive]`";
    "learn" {
        example: r#"learn = "1d""#,
        default: r#"`"1h"`"#,
        text: "How long an edge learns normal traffic before it sheds anything",
    }
    "factor" {
        example: "factor = 10",
        default: "`4`",
        text: "A flood has this many times the usual peak rate",
    }
    "floor" {
        example: r#"floor = "500/s""#,
        default: r#"`"100/s"`"#,
        text: "A flood has at least this rate, at one edge",
    }
    "challenge" {
        example: "challenge = true",
        default: "`false`",
        text: "Whether browsers get a proof-of-work page in place of a refusal",
    }
    "dry_run" {
        example: "dry_run = true",
        default: "`false`",
        text: "Only counts what would be shed",
    }
};
