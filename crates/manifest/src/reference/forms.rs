//! The schemas of keys whose example does not show them: inline tables, choices, and keys with several forms.

use crate::keys::Row;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Keys whose row in the manual names all their values.
const CHOICES: &[&str] = &[
    "traffic.policy",
    "telemetry.protocol",
    "service.protocol",
    "service.balance",
    "service.egress_via",
    "service.restart",
    "service.check.kind",
    "service.database.engine",
    "service.database.runtime",
    "service.concurrency.unit",
    "service.outlier.when_all_bad",
    "service.release.strategy",
    "service.release.promote",
    "tcp.proxy_protocol",
    "host.https",
    "host.limit.scope",
    "host.firewall.mode",
];

/// `section` returns the schema of the manual's table with this heading.
pub(super) fn of(path: &str, row: &Row, section: impl Fn(&str) -> Value) -> Option<Value> {
    if CHOICES.contains(&path) {
        let cells = [row.example, row.default, row.text];
        let quoted: BTreeSet<&str> =
            cells.iter().flat_map(|cell| cell.split('"').skip(1).step_by(2)).collect();
        return Some(choice(&Vec::from_iter(quoted)));
    }
    Some(match path {
        "manifest" => json!({ "type": "integer", "enum": Vec::from_iter(1..=crate::VERSION) }),
        "regions" | "service.regions" => map(section("[regions]")),
        "service" => map(section("[service.NAME]")),
        "service.build" => either(string(), section("[service.NAME.build]")),
        "service.stop_signal" => choice(&atoll_model::ContainerSpec::STOP_SIGNALS),
        "service.backup" => either(boolean(), section("[service.NAME.backup]")),
        "service.concurrency" => either(choice(&["auto"]), section("[service.NAME.concurrency]")),
        "service.egress" => list(either(string(), section("[[service.NAME.egress]]"))),
        "host.adaptive" => either(boolean(), section("[host.adaptive]")),
        "env" | "service.env" => map(either(
            string(),
            table(&[
                ("secret", string(), "The secret's name"),
                (
                    "as",
                    choice(&["file", "mount"]),
                    "The value is in a file. With `file`, the variable holds its path",
                ),
            ]),
        )),
        "secrets" => map(table(&[
            ("generate", boolean(), "The platform generates the value"),
            ("length", integer(), "The number of characters"),
        ])),
        "telemetry.headers" => secret(),
        "udp.flow" => table(&[
            ("idle", string(), "The idle timeout of a flow"),
            ("key", list(choice(&["source"])), "What identifies a flow"),
        ]),
        "tcp.advertise" | "udp.advertise" | "host.advertise" => either(
            choice(&["public"]),
            table(&[
                ("on", choice(&["public"]), "All edges"),
                ("site", string(), "The edges of this site"),
                ("region", string(), "The edges of this region"),
                ("virtual_site", string(), "A selector of regions, sites and labels"),
                ("network", string(), "The edges' listeners in this network"),
            ]),
        ),
        _ => {
            return match path.split_once('.')? {
                ("service", key) => of_service(key),
                ("host", key) => of_host(key),
                _ => None,
            };
        }
    })
}

fn of_service(key: &str) -> Option<Value> {
    Some(match key {
        "image" => either(
            string(),
            table(&[
                ("name", string(), "The image's name"),
                ("user", string(), "The user at its registry"),
                ("password", secret(), "That user's password"),
            ]),
        ),
        "port" => either(boolean(), integer()),
        "ports" => map(either(
            integer(),
            table(&[
                ("port", integer(), "The port's number"),
                ("protocol", string(), "The protocol that it speaks"),
            ]),
        )),
        "build.runtime" => table(
            &["python", "node", "go", "rust", "ruby", "php", "java"]
                .map(|name| (name, string(), "A version's prefix, a range, or `*`")),
        ),
        "check.status" => either(integer(), list(integer())),
        "egress.bearer" => secret(),
        "egress.headers" => map(secret()),
        "concurrency.queue" => table(&[
            ("max", integer(), "How many requests may wait"),
            ("wait", string(), "How long each may wait"),
        ]),
        "scale.queue" => table(&[
            ("length", list(string()), "A command that prints the queue's length"),
            ("each", integer(), "The target length per instance"),
        ]),
        "outlier.success_rate" => either(
            json!({ "type": "boolean", "enum": [false] }),
            table(&[
                ("below_mean_by_sigma", json!({ "type": "number" }), "Standard deviations below the mean"),
                ("min_requests", integer(), "The responses that a verdict needs"),
            ]),
        ),
        "tls" => table(&[
            ("ca", secret(), "The CA of the endpoints' certificates"),
            ("cert", secret(), "The client certificate"),
            ("key", secret(), "Its private key"),
            ("name", string(), "The server name"),
            ("alpn", string(), "The protocol to offer by ALPN"),
        ]),
        "discover" => discover(),
        _ => return None,
    })
}

fn discover() -> Value {
    let kubernetes = table(&[
        ("url", string(), "The API server"),
        ("namespace", string(), "The namespace"),
        ("service", string(), "The service's name"),
        ("selector", string(), "A label selector for endpoint slices"),
        ("port", string(), "The port's name"),
        ("token", secret(), "The bearer token"),
        ("ca", secret(), "The server's CA"),
    ]);
    let consul = table(&[
        ("url", string(), "The agent"),
        ("service", string(), "The service's name"),
        ("tag", string(), "Only instances with this tag"),
        ("token", secret(), "The ACL token"),
        ("ca", secret(), "The agent's CA"),
    ]);
    let etcd = table(&[
        ("url", string(), "The server"),
        ("prefix", string(), "The prefix of the endpoints' keys"),
        ("user", string(), "The user"),
        ("password", secret(), "That user's password"),
        ("ca", secret(), "The server's CA"),
    ]);
    table(&[
        ("dns", string(), "A name to resolve"),
        ("file", string(), "A file at the gateways"),
        ("kubernetes", kubernetes, "Endpoint slices of Kubernetes"),
        ("consul", consul, "A service in Consul"),
        ("etcd", etcd, "Keys in etcd"),
    ])
}

fn of_host(key: &str) -> Option<Value> {
    Some(match key {
        "tls" => {
            let client = table(&[
                ("ca", string(), "The file with the clients' CA"),
                ("mode", choice(&["required", "optional"]), "Whether clients need a certificate"),
            ]);
            table(&[
                ("cert", choice(&["auto"]), "The platform gets the certificates"),
                ("challenge", choice(&["http-01", "tls-alpn-01", "dns-01"]), "How the CA validates"),
                ("rsa", boolean(), "Also an RSA certificate, for old clients"),
                ("min", choice(&["1.2", "1.3"]), "The minimum TLS version"),
                ("client", client, "Client certificates"),
            ])
        }
        "cache.match" => table(&[("path", string(), "A pattern of paths")]),
        "cache.key" => table(&[
            ("query", either(choice(&["all", "none"]), list(string())), "The parameters in the key"),
            ("ignore_query", list(string()), "The parameters that are left out"),
            ("sort_query", boolean(), "Whether the order of parameters is ignored"),
        ]),
        "cache.tags" => either(
            string(),
            table(&[
                ("field", string(), "The response header with the tags"),
                ("show", boolean(), "Whether clients see it"),
            ]),
        ),
        "filter.config" => either(string(), json!({ "type": "object" })),
        "filter.secrets" => map(string()),
        "access.allow" | "access.deny" | "limit.key" | "firewall.except" | "auth.client_cert" => several(),
        _ => {
            return match key.split_once('.')? {
                (_, "match") => Some(request_match()),
                ("auth", key) => of_auth(key),
                ("route", key) => of_route(key),
                _ => None,
            };
        }
    })
}

fn request_match() -> Value {
    let values = || map(either(string(), boolean()));
    table(&[
        ("path", string(), "A pattern of paths"),
        ("regex", string(), "A regular expression for the path"),
        ("methods", list(string()), "Any of these methods"),
        ("headers", values(), "Each header's value, or whether it is there"),
        ("query", values(), "Each parameter's value, or whether it is there"),
        ("cookies", values(), "Each cookie's value, or whether it is there"),
        ("clients", list(string()), "The client's networks"),
        ("tags", list(string()), "The client's tags"),
        ("edge_regions", list(string()), "The regions of the edge"),
        ("when", string(), "A condition"),
    ])
}

fn of_auth(key: &str) -> Option<Value> {
    Some(match key {
        "basic" => table(&[
            ("secret", string(), "The secret with names and passwords"),
            ("realm", string(), "The realm"),
        ]),
        "api_key" => table(&[
            ("secret", string(), "The secret with the keys"),
            ("header", string(), "The header that has the key"),
        ]),
        "jwt" => table(&[
            ("issuer", string(), "The issuer's URL"),
            ("audience", several(), "The accepted audiences"),
            ("jwks", string(), "The URL of the issuer's keys"),
            ("cookie", string(), "A cookie that has the token"),
            ("claims", map(several()), "The required claims"),
        ]),
        "oidc" => table(&[
            ("issuer", string(), "The provider's URL"),
            ("client_id", string(), "The client's id"),
            ("secret", string(), "The secret with the client's secret"),
            ("scopes", several(), "The scopes to ask for"),
            ("session", string(), "How long a session lasts"),
            ("claims", map(several()), "The required claims"),
        ]),
        "forward" => either(
            string(),
            table(&[
                ("to", string(), "The service that authorizes"),
                ("path", string(), "The path to request there"),
                ("headers", several(), "The headers of its response to pass on"),
            ]),
        ),
        _ => return None,
    })
}

fn of_route(key: &str) -> Option<Value> {
    let backoff = table(&[("base", string(), "The first pause"), ("max", string(), "The longest pause")]);
    Some(match key {
        "split" => list(table(&[
            ("to", string(), "The service"),
            ("select", string(), "The revisions, by their labels"),
            ("weight", integer(), "This part's weight"),
            ("when", string(), "A condition that leads requests here"),
            ("strength", string(), "The share of those requests that it leads here"),
        ])),
        "sticky" => table(&[
            ("by", choice(&["cookie", "header", "client"]), "What identifies a client"),
            ("name", string(), "The cookie's or header's name"),
            ("ttl", string(), "The cookie's lifetime"),
            ("instance", boolean(), "Whether the client also keeps its instance"),
            ("same_site", choice(&["lax", "strict", "none"]), "The cookie's SameSite"),
        ]),
        "redirect" => either(
            string(),
            table(&[("to", string(), "The new location"), ("code", integer(), "The status")]),
        ),
        "respond" => either(
            integer(),
            table(&[
                ("status", integer(), "The status"),
                ("body", string(), "The body"),
                ("file", string(), "A file with the body"),
                ("content_type", string(), "The body's media type"),
            ]),
        ),
        "rewrite" => table(&[
            ("path", string(), "The path that the instance sees"),
            ("host", string(), "The host that the instance sees"),
            ("restore", boolean(), "Whether the rewrite is undone in response headers"),
        ]),
        "timeout" => table(&[
            ("headers", string(), "Until the response begins"),
            ("total", string(), "For the whole request"),
            ("idle", string(), "While neither side sends"),
        ]),
        "limits" => table(&[("request_body", string(), "The largest request body")]),
        "retry" => table(&[
            ("on", list(string()), "The failures that are retried"),
            ("tries", integer(), "The limit of attempts"),
            ("backoff", either(string(), backoff), "The pause between attempts"),
            ("hedge", string(), "When a second attempt starts beside the first"),
        ]),
        "cors" => either(
            list(string()),
            table(&[
                ("origins", list(string()), "The allowed origins"),
                ("methods", list(string()), "The allowed methods"),
                ("headers", list(string()), "The allowed request headers"),
                ("expose", list(string()), "The response headers that scripts may read"),
                ("credentials", boolean(), "Whether requests may have credentials"),
                ("max_age", string(), "How long a preflight is cached"),
            ]),
        ),
        "mirror" => table(&[
            ("to", string(), "The service that gets the copies"),
            ("select", string(), "Its revisions, by their labels"),
            ("share", string(), "The share of requests"),
        ]),
        "fault" => table(&[
            ("delay", string(), "How long requests are delayed"),
            ("abort", integer(), "The status with which they fail"),
            ("share", string(), "The share of requests"),
        ]),
        _ => return None,
    })
}

pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// A table with these keys and no others.
pub(super) fn table(keys: &[(&str, Value, &str)]) -> Value {
    let mut schema = json!({ "type": "object", "properties": {}, "additionalProperties": false });
    for (key, form, description) in keys {
        schema["properties"][key] = form.clone();
        schema["properties"][key]["description"] = format!("{description}.").into();
    }
    schema
}

/// A table whose keys the user chooses.
pub(super) fn map(values: Value) -> Value {
    json!({ "type": "object", "additionalProperties": values })
}

pub(super) fn list(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

fn either(one: Value, other: Value) -> Value {
    json!({ "anyOf": [one, other] })
}

fn choice(values: &[&str]) -> Value {
    json!({ "type": "string", "enum": values })
}

/// One value or a list of them; numbers and booleans count as their text.
fn several() -> Value {
    let scalar = json!({ "type": ["string", "integer", "boolean"] });
    either(scalar.clone(), list(scalar))
}

fn secret() -> Value {
    table(&[("secret", string(), "The secret's name")])
}

fn string() -> Value {
    json!({ "type": "string" })
}

fn integer() -> Value {
    json!({ "type": "integer" })
}

fn boolean() -> Value {
    json!({ "type": "boolean" })
}
