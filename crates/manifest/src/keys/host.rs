//! The keys of a virtual host, its routes and its cache rules.

use super::{KeyTable, key_table};

pub(crate) const HOST: KeyTable = key_table! {
    "`[[host]]`";
    "domains" {
        example: r#"domains = ["shop.example.com"]"#,
        default: "all of the app's",
        text: "The domains to which the settings below apply. [Custom domains](../guides/traffic/domains.md) that \
            the app lacks are added. One with a port, such as `\"shop.example.com:8443\"`, is for routes alone",
    }
    "advertise" {
        example: r#"advertise = { region = "fra" }"#,
        default: r#"`"public"`"#,
        text: "The edges that serve the domains: those of a `site`, of a `region`, or of a `virtual_site` such as \
            `\"region in (fra, was), tier = gold\"`, which also selects by [labels](node-configuration.md), or their \
            addresses in a [`network`](../guides/traffic/tcp-and-udp.md#private-networks). DNS names only them, and \
            others return 404 `unknown-host`. A deploy is refused if no edge matches",
    }
    "https" {
        example: r#"https = "optional""#,
        default: r#"`"required"`"#,
        text: "Whether plain HTTP is served too, instead of being redirected",
    }
    "http3" {
        example: "http3 = false",
        default: "announced",
        text: "Whether edges announce [HTTP/3](../guides/traffic/websockets-and-http3.md#http3) on these domains",
    }
    "tls" {
        example: r#"tls = { cert = "auto" }"#,
        default: "the same",
        text: "The platform gets the [certificates](../guides/traffic/domains.md#automatic-certificates-acme). \
            Upload your own with `atoll domains add --cert`",
    } {
        example: r#"tls = { challenge = "dns-01" }"#,
        default: "as the domains' DNS allows",
        text: "How the CA [validates](../guides/traffic/domains.md#automatic-certificates-acme) these domains: \
            `\"http-01\"`, `\"tls-alpn-01\"` or `\"dns-01\"`",
    } {
        example: "tls = { rsa = true }",
        default: "ECDSA only",
        text: "Whether these domains also have an RSA certificate, for old clients",
    } {
        example: r#"tls = { min = "1.3" }"#,
        default: "TLS 1.2",
        text: "The minimum TLS version that these domains accept",
    } {
        example: r#"tls = { client = { ca = "clients.pem" } }"#,
        default: "clients need none",
        text: "The CA whose [client certificates](../guides/traffic/domains.md#client-certificates-mtls) are \
            accepted; `mode = \"optional\"` also lets clients without one in",
    }
    "route" {
        example: "[[host.route]]",
        default: "the domain's service gets all requests",
        text: "A route; the first that matches decides",
    }
    "cache" {
        example: "[[host.cache]]",
        default: "responses decide how they are cached",
        text: "A cache rule; the first that matches decides",
    }
    "access" {
        example: "[[host.access]]",
        default: "requests may come from anywhere",
        text: "An IP allow or deny rule; each rule that matches applies",
    }
    "limit" {
        example: "[[host.limit]]",
        default: "no limit",
        text: "A rate limit; each that matches applies",
    }
    "auth" {
        example: "[[host.auth]]",
        default: "no authentication",
        text: "An authentication rule; the first that matches decides",
    }
    "filter" {
        example: "[[host.filter]]",
        default: "none",
        text: "WebAssembly filters; each one that matches runs",
    }
    "firewall" {
        example: "[[host.firewall]]",
        default: "nothing is inspected",
        text: "The WAF's settings; the first that match apply",
    }
    "adaptive" {
        example: "adaptive = true",
        default: "`false`",
        text: "DDoS protection: sheds unusual requests during an HTTP flood; `[host.adaptive]` has the settings",
    }
};

pub(crate) const ROUTE: KeyTable = key_table! {
    "`[[host.route]]`";
    "name" {
        example: r#"name = "checkout""#,
        default: "the path",
        text: "A name for messages",
    }
    "match" {
        example: r#"match = { path = "/api/**", methods = ["GET"] }"#,
        default: "every request",
        text: "The requests that the route matches: also `regex`, `headers`, `query`, `cookies`, `clients`, `tags`, \
            `edge_regions`, `when`",
    }
    "to" {
        example: r#"to = "api""#,
        default: "needed, unless the route redirects or responds",
        text: "The service that gets them",
    }
    "port" {
        example: r#"port = "admin""#,
        default: "the main port",
        text: "The one of the service's `ports` that gets them",
    }
    "select" {
        example: r#"select = "version = v10""#,
        default: "what was deployed last",
        text: "The revisions that get them, by their `labels`",
    }
    "split" {
        example: r#"split = [{ select = "version = v10", weight = 9 }, { to = "api", weight = 1 }]"#,
        default: "no split",
        text: "[Splits](../guides/traffic/routes.md#traffic-splits) the traffic by weight",
    }
    "sticky" {
        example: r#"sticky = { by = "cookie", name = "__v", instance = true }"#,
        default: "no affinity",
        text: "Keeps a client at its part of the split, or at its instance; also `ttl` and `same_site`. See [sticky \
            sessions](../guides/traffic/routes.md#sticky-sessions)",
    }
    "redirect" {
        example: r#"redirect = "https://example.com/{rest}""#,
        default: "no redirect",
        text: "Redirects the client",
    }
    "respond" {
        example: r#"respond = { status = 503, body = "soon" }"#,
        default: "instances respond",
        text: "A direct response from the edge",
    }
    "rewrite" {
        example: r#"rewrite = { path = "/{rest}" }"#,
        default: "as the client wrote it",
        text: "The path or the host that the instance sees",
    }
    "set_request_headers" {
        example: r#"set_request_headers = { x-region = "{edge.region}" }"#,
        default: "unchanged",
        text: "Request headers to set, replacing existing values",
    }
    "add_request_headers" {
        example: r#"add_request_headers = { x-tag = "a" }"#,
        default: "none",
        text: "Request headers to append",
    }
    "remove_request_headers" {
        example: r#"remove_request_headers = ["cookie"]"#,
        default: "none",
        text: "Request headers to remove",
    }
    "set_response_headers" {
        example: r#"set_response_headers = { x-frame-options = "DENY" }"#,
        default: "unchanged",
        text: "Response headers to set, replacing existing values",
    }
    "add_response_headers" {
        example: r#"add_response_headers = { link = "</a.css>; rel=preload" }"#,
        default: "none",
        text: "Response headers to append",
    }
    "remove_response_headers" {
        example: r#"remove_response_headers = ["server"]"#,
        default: "none",
        text: "Response headers to remove",
    }
    "timeout" {
        example: r#"timeout = { total = "5m" }"#,
        default: "the service's",
        text: "`headers`, `total` and `idle`, as for a [service](#servicenametimeout)",
    }
    "limits" {
        example: r#"limits = { request_body = "1GiB" }"#,
        default: "the service's",
        text: "The maximum size of a body",
    }
    "retry" {
        example: r#"retry = { on = ["503"], tries = 2 }"#,
        default: "requests without a response are [retried](../guides/traffic/routes.md#retries)",
        text: "Which requests are retried at another instance",
    }
    "region" {
        example: r#"region = "fra""#,
        default: "the nearest healthy one",
        text: "The [only region](../guides/traffic/primary-region.md) that gets the requests",
    }
    "read_your_writes" {
        example: r#"read_your_writes = "30s""#,
        default: "off",
        text: "For how long the client's other requests then go to `region` too, at most `1h`",
    }
    "buffer" {
        example: r#"buffer = "1MiB""#,
        default: "bodies are streamed",
        text: "Buffers request bodies up to this size before it forwards them",
    }
    "cors" {
        example: r#"cors = ["https://app.example.com"]"#,
        default: "the instance decides",
        text: "Origins whose pages may use the responses",
    }
    "mirror" {
        example: r#"mirror = { to = "api", share = "1%" }"#,
        default: "no mirroring",
        text: "Mirrors a share of the requests to another service",
    }
    "fault" {
        example: r#"fault = { delay = "2s", share = "1%" }"#,
        default: "no faults",
        text: "Fault injection",
    }
    "errors" {
        example: r#"errors = { 5xx = "sorry.html" }"#,
        default: "Atoll's own",
        text: "Custom pages for errors that Atoll generates",
    }
};

pub(crate) const CACHE: KeyTable = key_table! {
    "`[[host.cache]]`";
    "match" {
        example: r#"match = { path = "/assets/**" }"#,
        default: "required",
        text: "The paths to which the rule applies",
    }
    "off" {
        example: "off = true",
        default: "`false`",
        text: "Turns the cache off",
    }
    "ttl" {
        example: r#"ttl = "1d""#,
        default: r#"`"origin"`"#,
        text: "How long a response is fresh",
    }
    "force" {
        example: "force = true",
        default: "`false`",
        text: "Also stores responses that forbid it; needs a `ttl`",
    }
    "browser_ttl" {
        example: r#"browser_ttl = "1h""#,
        default: "what the response says",
        text: "How long browsers may cache the response",
    }
    "key" {
        example: r#"key = { query = ["v"] }"#,
        default: "all parameters",
        text: "The query parameters that are part of the cache key",
    }
    "tags" {
        example: r#"tags = "Surrogate-Key""#,
        default: "`Cache-Tag` and `Surrogate-Key`",
        text: "The response header with the tags for purges",
    }
    "stale_while_revalidate" {
        example: r#"stale_while_revalidate = "60s""#,
        default: "what the response says",
        text: "How long a stale response is sent while a new one is fetched",
    }
    "stale_if_error" {
        example: r#"stale_if_error = "1h""#,
        default: "what the response says",
        text: "How long a stale response is sent if the instance fails",
    }
    "tier" {
        example: r#"tier = "regional""#,
        default: r#"`"local"`"#,
        text: "Tiered caching: which other edges are tried before the origin",
    }
    "bypass" {
        example: r#"bypass = 'request.cookies["session"] != ""'"#,
        default: "none",
        text: "Requests that bypass the cache",
    }
    "compress" {
        example: "compress = false",
        default: "`true`",
        text: "Whether responses are compressed",
    }
    "heuristic" {
        example: "heuristic = true",
        default: "`false`; `true` with `manifest = 1`",
        text: "Whether responses [without caching instructions](../guides/traffic/caching.md#what-is-cached) are stored",
    }
};
