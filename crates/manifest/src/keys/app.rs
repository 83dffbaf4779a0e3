//! The keys of the manifest's top level, and of its tables that belong to no service or host.

use super::{KeyTable, key_table};

pub(crate) const ROOT: KeyTable = key_table! {
    "The app";
    "manifest" {
        example: "manifest = 2",
        default: "required",
        text: "The version of this format, 1 or 2. With 2, services have a [network \
            identity](../guides/traffic/private-networks.md#network-identity)",
    }
    "app" {
        example: r#"app = "shop""#,
        default: "required",
        text: "The app's name, unique on the platform",
    }
    "regions" {
        example: "[regions]",
        default: "required, here or in each service",
        text: "Where the services run, and how many instances of each",
    }
    "traffic" {
        example: "[traffic]",
        default: "the nearest region, with spillover",
        text: "Which region gets a request",
    }
    "telemetry" {
        example: "[telemetry]",
        default: "none",
        text: "The app's own OpenTelemetry collector",
    }
    "env" {
        example: "[env]",
        default: "none",
        text: "Environment variables for every service",
    }
    "secrets" {
        example: "[secrets]",
        default: "none",
        text: "[Generated secrets](../guides/apps/secrets.md#generate-a-secret), such as `db-password = { generate = \
            true, length = 32 }`",
    }
    "service" {
        example: "[service.NAME]",
        default: "required",
        text: "A program. The [primary](../guides/apps/deploys.md#addresses) public service is served at \
            `<app>.<zone>`; others at `<service>--<app>.<zone>`",
    }
    "allow" {
        example: "[[allow]]",
        default: "every service is open to its own app",
        text: "Who may call a service",
    }
    "host" {
        example: "[[host]]",
        default: "responses decide how they are cached",
        text: "Virtual hosts: domains, TLS, routes, cache rules and protections",
    }
    "tcp" {
        example: "[[tcp]]",
        default: "none",
        text: "Public TCP ports at the edges",
    }
    "udp" {
        example: "[[udp]]",
        default: "none",
        text: "Public UDP ports at the edges",
    }
};

pub(crate) const REGION: KeyTable = key_table! {
    "`[regions]`";
    "min" {
        example: "min = 2",
        default: "required",
        text: "The minimum number of instances of each service. With 0, a service [scales to \
            zero](../guides/apps/scaling.md#scale-to-zero) there while it is idle",
    }
    "max" {
        example: "max = 6",
        default: "as `min`",
        text: "The maximum number, for [autoscaling](../guides/apps/scaling.md) and for `atoll scale`. With `min = \
            0` and `max = 0` in a service's own `regions`, the service does not run in that region",
    }
};

pub(crate) const TRAFFIC: KeyTable = key_table! {
    "`[traffic]`";
    "policy" {
        example: r#"policy = "spread""#,
        default: r#"`"waterfall"`"#,
        text: "`\"waterfall\"`: the nearest region, with spillover to the next. `\"nearest\"`: the nearest healthy \
            region. `\"spread\"`: each region, by its number of healthy instances. `\"local-only\"`: only the region \
            of the edge that got the request; for edges elsewhere, the nearest. `\"fixed\"`: each region, by its \
            weight",
    }
    "spill_at" {
        example: r#"spill_at = "90%""#,
        default: r#"`"80%"`"#,
        text: "The share of a region's capacity above which the excess spills over. The capacity is the sum of \
            `concurrency.soft` over the healthy instances; without that, nothing spills over",
    }
    "return_at" {
        example: r#"return_at = "70%""#,
        default: r#"`"65%"`"#,
        text: "The share below which requests return",
    }
    "order" {
        example: r#"order = { sin = ["was", "fra"] }"#,
        default: "the nearest first",
        text: "The failover order of regions, for the edges of each region",
    }
    "fixed" {
        example: "fixed = { fra = 90, was = 10 }",
        default: "none",
        text: r#"The weights of `policy = "fixed"`. A region without one gets requests only if no other can serve"#,
    }
};

pub(crate) const TELEMETRY: KeyTable = key_table! {
    "`[telemetry]`";
    "endpoint" {
        example: r#"endpoint = "https://otlp.example.com:4318""#,
        default: "required",
        text: "The collector's base URL, without `/v1/traces`",
    }
    "protocol" {
        example: r#"protocol = "grpc""#,
        default: r#"`"http/protobuf"`"#,
        text: "The transport of OTLP",
    }
    "headers" {
        example: r#"headers = { secret = "otlp-headers" }"#,
        default: "none",
        text: "A secret with headers: `name=value,name=value`, or lines of `Name: value`",
    }
    "signals" {
        example: r#"signals = ["traces", "logs"]"#,
        default: r#"`["traces", "metrics", "access_logs", "logs"]`"#,
        text: "What the collector gets; `logs` is what instances write",
    }
    "sample" {
        example: r#"sample = "10%""#,
        default: "the platform's, usually 1 %",
        text: "The share of requests that is traced, besides failed and slow ones",
    }
    "slow" {
        example: r#"slow = "300ms""#,
        default: "the platform's, usually 1 s",
        text: "The time to the response headers above which a request counts as slow, also for `atoll explain`",
    }
};

pub(crate) const ALLOW: KeyTable = key_table! {
    "`[[allow]]`";
    "from" {
        example: r#"from = ["web"]"#,
        default: "required",
        text: r#"The callers: services of this app, or `"org/app/service"` of the same organization"#,
    }
    "to" {
        example: r#"to = "api""#,
        default: "required",
        text: "The service of this app that they may call",
    }
    "http" {
        example: r#"http = ["GET /v1/**"]"#,
        default: "everything",
        text: "Method (or `*`) and path",
    }
    "grpc" {
        example: r#"grpc = ["shop.v1.Orders/*"]"#,
        default: "everything",
        text: "Service and method",
    }
};

pub(crate) const TCP: KeyTable = key_table! {
    "`[[tcp]]`";
    "listen" {
        example: "listen = 5432",
        default: "required",
        text: "The port at the edges. Two services can't have the same one, unless they share it by `sni`",
    }
    "to" {
        example: r#"to = "db""#,
        default: "required",
        text: r#"The service, which has `protocol = "tcp"`"#,
    }
    "port" {
        example: r#"port = "ssh""#,
        default: "the main port",
        text: "The one of the service's `ports` that gets the connections",
    }
    "name" {
        example: r#"name = "pg""#,
        default: "`tcp-` and the port",
        text: "Its name in logs",
    }
    "sni" {
        example: r#"sni = ["db.example.com"]"#,
        default: "all connections",
        text: "TLS passthrough for these server names: the service, not the edge, holds the certificate. A `*` \
            stands for the first label",
    }
    "other_names" {
        example: "other_names = true",
        default: "`false`",
        text: "With `sni`: also takes connections for names that no service claims",
    }
    "idle" {
        example: r#"idle = "10m""#,
        default: r#"`"1h"`"#,
        text: "Idle timeout of a connection",
    }
    "proxy_protocol" {
        example: r#"proxy_protocol = "v2""#,
        default: "none",
        text: "Tells the service the client's address by a PROXY header, version `\"v1\"` or `\"v2\"`, before \
            anything else",
    }
    "advertise" {
        example: r#"advertise = { region = "fra" }"#,
        default: r#"`"public"`"#,
        text: "The edges that listen: those of a `site`, of a `region`, or of a `virtual_site` such as `\"region in \
            (fra, was), tier = gold\"`, which also selects by [labels](node-configuration.md). With `network = \
            \"office\"`, only at their addresses in that \
            [network](../guides/traffic/tcp-and-udp.md#private-networks)",
    }
};

pub(crate) const UDP: KeyTable = key_table! {
    "`[[udp]]`";
    "listen" {
        example: "listen = 53",
        default: "required",
        text: "The port at the edges",
    }
    "to" {
        example: r#"to = "dns""#,
        default: "required",
        text: r#"The service, which has `protocol = "udp"`, or `"tcp"` if it listens on both"#,
    }
    "port" {
        example: r#"port = "stats""#,
        default: "the main port",
        text: "The one of the service's `ports` that gets the datagrams",
    }
    "name" {
        example: r#"name = "dns""#,
        default: "`udp-` and the port",
        text: "Its name in logs",
    }
    "flow" {
        example: r#"flow = { idle = "10s" }"#,
        default: r#"`{ idle = "60s" }`"#,
        text: "Idle timeout of a flow. `key = [\"source\"]`, the only supported key, identifies a flow by the \
            client's address and port",
    }
    "advertise" {
        example: r#"advertise = { region = "fra" }"#,
        default: r#"`"public"`"#,
        text: "The edges that listen, as for [`[[tcp]]`](#tcp)",
    }
};
