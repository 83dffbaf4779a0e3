//! The keys of a service. The manual's table, the JSON Schema, the parser's list of keys, the plan, the choice between
//! a restart and an adjustment, and the check for older nodes all read this table (decision 101).

use super::key::{Requirement, Scope, ServiceKey, fields, service_keys};
use crate::feature::Feature;
use crate::protocol::AppProtocol;
use std::collections::BTreeSet;

/// The keys of `[service.NAME]`, in the manual's order.
#[allow(clippy::needless_update, reason = "a row may set every field")]
pub static OF_TABLE: &[ServiceKey] = service_keys! {
    "run" {
        example: r#"run = ["./web", "--port", "$PORT"]"#,
        default: "required",
        text: "The program and its arguments. No shell is involved; `$NAME` and `${NAME}` are replaced by \
            variables, `$$` by a `$`. The program must listen on `$PORT`, which the host picks for each instance",
        restarts: fields!(run),
    }
    "image" {
        example: r#"image = "ghcr.io/acme/web:v3""#,
        default: "it runs on the host",
        text: "The [container image](../guides/apps/images.md) in which it runs. `run` is then optional",
        restarts: fields!(image),
    }
    "build" {
        example: r#"build = ".""#,
        default: "none",
        text: "The folder of a `Dockerfile` or `Containerfile`, or a [table](#servicenamebuild): a deploy [builds \
            the service](../guides/apps/builds.md)",
        restarts: fields!(built),
    }
    "database" {
        example: "[service.NAME.database]",
        default: "none",
        text: "Makes it a PostgreSQL, Redis or MySQL [database](../guides/apps/databases.md), in place of `run`",
    }
    "entrypoint" {
        example: r#"entrypoint = ["/entry"]"#,
        default: "the image's",
        text: "Replaces `ENTRYPOINT`, and drops `CMD`. Not with `run`, which replaces both",
        restarts: fields!(container.entrypoint),
    }
    "args" {
        example: r#"args = ["serve", "-v"]"#,
        default: "the image's",
        text: "Replaces `CMD`, and keeps `ENTRYPOINT`. Not with `run`",
        restarts: fields!(container.args),
    }
    "user" {
        example: r#"user = "1000:1000""#,
        default: "the image's",
        text: "Replaces `USER`",
        restarts: fields!(container.user),
    }
    "working_dir" {
        example: r#"working_dir = "/app""#,
        default: "the image's",
        text: "Replaces `WORKDIR`",
        restarts: fields!(container.working_dir),
    }
    "stop_signal" {
        example: r#"stop_signal = "SIGQUIT""#,
        default: "the image's `STOPSIGNAL`, or SIGTERM",
        text: "The signal that asks it to stop: SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2, SIGWINCH or \
            SIGKILL",
        restarts: fields!(stop_signal, container.stop_signal),
        needs: &[Requirement {
            feature: Feature("program-stop-signal"),
            scope: Scope::OwnHosts,
            field: "stop_signal",
            is_used: |spec| spec.stop_signal.is_some(),
        }],
    }
    "init" {
        example: "init = false",
        default: "it has one, unless its command is `init`, `s6-svscan` or `systemd`",
        text: "Whether an init process reaps the container's orphans and passes signals on",
        restarts: fields!(container.init),
    }
    "read_only" {
        example: "read_only = true",
        default: "`false`",
        text: "A [read-only container](../guides/apps/images.md#read-only-containers) without capabilities",
        restarts: fields!(container.read_only => |spec| {
            // A program counts as writable, so that a change to an image does not name this key.
            if spec.image.is_some() { spec.container.read_only } else { Some(false) }
        }),
    }
    "tmpfs" {
        example: r#"tmpfs = ["/run"]"#,
        default: "none",
        text: "Folders of a container that are in memory and start empty, also with `read_only`. Each is as large as \
            `resources.memory`, or 1 GiB",
        restarts: fields!(container.tmpfs),
        needs: &[Requirement {
            feature: Feature("container-tmpfs"),
            scope: Scope::OwnHosts,
            field: "tmpfs",
            is_used: |spec| !spec.container.tmpfs.is_empty(),
        }],
    }
    "static" {
        example: r#"static = "dist""#,
        default: "none",
        text: "The folder of a [static site](../guides/apps/static-sites.md), which the edges serve. The service \
            has no instances, and none of their keys",
        restarts: fields!(site => |spec| spec.site.is_some()),
        needs: &[Requirement {
            feature: Feature::STATIC_SITES,
            scope: Scope::Edges,
            field: "static",
            is_used: |spec| spec.site.is_some(),
        }],
    }
    "spa" {
        example: "spa = true",
        default: "`false`",
        text: "With `static`: a page that has no file gets `index.html`",
        restarts: fields!(site => |spec| spec.site.is_some_and(|site| site.spa)),
    }
    "keep_assets" {
        example: r#"keep_assets = "1h""#,
        default: "a day",
        text: "With `static`: how long the scripts, styles, fonts and images of a replaced revision are still \
            served",
        restarts: fields!(site => |spec| spec.site.and_then(|site| site.keep_assets_ms)),
    }
    "port" {
        example: "port = false",
        default: "it listens on `$PORT`",
        text: "The service does not listen: it is healthy while it runs, and can be neither public nor called. A \
            number such as `5432` is the port on which it listens; without an image, that needs a [private \
            network](../guides/traffic/private-networks.md)",
        restarts: fields!(port),
    }
    "ports" {
        example: r#"ports = { ssh = 2222, admin = { port = 9000, protocol = "http" } }"#,
        default: "none",
        text: "[Further ports](../guides/traffic/private-networks.md#several-ports) by name, at most eight. The \
            protocol is `\"tcp\"` unless it is given",
        restarts: fields!(ports),
        needs: &[Requirement {
            feature: Feature::NAMED_PORTS,
            scope: Scope::DataPlane,
            field: "ports",
            is_used: |spec| !spec.ports.is_empty(),
        }],
    }
    "files" {
        example: r#"files = ["./", "!*.log"]"#,
        default: "it runs in the manifest's folder, which must exist on each host",
        text: "Files to copy to the hosts; `!` excludes files. With `[]`, it needs none: it runs in `/`, or has only \
            the packages of its `build`. See [bundles](../guides/apps/bundles.md)",
        restarts: fields!(bundle),
    }
    "public" {
        example: "public = true",
        default: "`false`",
        text: "Whether edges serve it",
        adjusts: fields!(public),
    }
    "primary" {
        example: "primary = true",
        default: "[`web`, or the only public service](../guides/apps/deploys.md#addresses)",
        text: "With `public`: it is served at `<app>.<zone>`",
        adjusts: fields!(primary),
    }
    "protocol" {
        example: r#"protocol = "grpc""#,
        default: r#"`"http"`"#,
        text: "The protocol that it speaks: `\"http\"`, `\"http2\"`, `\"grpc\"`, `\"tcp\"`, or `\"udp\"` if it \
            accepts no connections. `\"redis\"` and `\"postgres\"` are TCP with [statistics by \
            command](../guides/observe/database-commands.md)",
        restarts: fields!(protocol, app_protocol),
        needs: &[Requirement {
            feature: Feature::APP_PROTOCOLS,
            scope: Scope::Hosts,
            field: "protocol",
            is_used: |spec| spec.app_protocol.is_some(),
        }, Requirement {
            feature: Feature::APP_PROTOCOLS,
            scope: Scope::Edges,
            field: "protocol",
            is_used: |spec| {
                spec.app_protocol == Some(AppProtocol::Postgres) && spec.listeners.iter().any(|one| !one.sni.is_empty())
            },
        }],
    }
    "calls" {
        example: r#"calls = ["api"]"#,
        default: "none",
        text: "Services that it calls; each sets a variable, here `$API_URL`. See [service-to-service \
            calls](../guides/traffic/service-calls.md)",
        restarts: fields!(calls),
    }
    "xds" {
        example: "xds = true",
        default: "`false`",
        text: "The sidecar [serves xDS](../guides/traffic/xds.md) to the instance",
        restarts: fields!(xds),
        needs: &[Requirement {
            feature: Feature::XDS,
            scope: Scope::Hosts,
            field: "xds",
            is_used: |spec| spec.xds,
        }],
    }
    "proxy_env" {
        example: "proxy_env = true",
        default: "`false`",
        text: "Sets `http_proxy`, a proxy to names such as `api.shop.internal`, for instances without a network identity",
        restarts: fields!(proxy_env),
    }
    "egress" {
        example: r#"egress = ["api.stripe.com:443", "*.example.com:443"]"#,
        default: "none",
        text: "External hosts that it may connect to through its sidecar, optionally with limits on methods and \
            paths, and a credential that the sidecar adds. See [egress](../guides/traffic/egress.md)",
        restarts: fields!(egress, egress_inspected, egress_fields),
        needs: &[Requirement {
            feature: Feature::EGRESS_INSPECTION,
            scope: Scope::OwnHosts,
            field: "egress",
            is_used: |spec| !spec.egress_inspected.is_empty(),
        }],
    }
    "egress_via" {
        example: r#"egress_via = "gateway""#,
        default: r#"`"host"`"#,
        text: "Routes egress through the region's gateways, for a static source address",
        restarts: fields!(egress_by_gateway),
    }
    "drain" {
        example: r#"drain = "10s""#,
        default: "30 s; with `manifest = 2`, 5 s if it has a volume or the strategy `immediate`",
        text: "How long an old instance has to finish its requests; at most an hour",
        restarts: fields!(drain_ms),
    }
    "stop_timeout" {
        example: r#"stop_timeout = "2m""#,
        default: "5 s, or 10 s for an image with a network identity; without a port, `drain` if you set that",
        text: "Time between SIGTERM and SIGKILL, after the drain; at most an hour. Give a worker the time that its \
            longest job needs. `atoll logs` and `atoll status` report a kill. The operator can change the \
            default (`host.stop_grace_ms`)",
        restarts: fields!(stop_timeout_ms),
    }
    "restart" {
        example: r#"restart = "on-failure""#,
        default: r#"`"always"`"#,
        text: "With `port = false`: the [restart policy](../guides/apps/deploys.md#programs-that-exit). \
            `\"on-failure\"` leaves a program stopped that has exited with status 0, and `\"never\"` any that has exited",
        restarts: fields!(restart),
        needs: &[Requirement {
            feature: Feature("restart-policy"),
            scope: Scope::OwnHosts,
            field: "restart",
            is_used: |spec| !spec.restart.is_always(),
        }],
    }
    "min_healthy_time" {
        example: r#"min_healthy_time = "10s""#,
        default: "6 s",
        text: "How long the first new instance must be healthy before an old one is stopped, and before a deploy is \
            done; at most ten minutes",
        adjusts: fields!(min_healthy_ms),
    }
    "rejoin_time" {
        example: r#"rejoin_time = "30s""#,
        default: "none; 20 s for Redis beside a Sentinel",
        text: "How long an instance that has taken over volumes gets calls only from the members of its \
            [cluster](../guides/apps/volumes.md#clusters), once its checks pass. Other callers wait. At most two minutes",
        adjusts: fields!(rejoin_ms),
        needs: &[Requirement {
            feature: Feature("rejoin-time"),
            scope: Scope::OwnHosts,
            field: "rejoin_ms",
            is_used: |spec| spec.rejoin_ms.is_some(),
        }],
    }
    "rejoin_peers" {
        example: r#"rejoin_peers = ["api"]"#,
        default: "its cluster's members; for Redis, the Sentinels",
        text: "The app's other services that reach it during its `rejoin_time`",
        adjusts: fields!(rejoin_peers),
    }
    "env" {
        example: r#"env = { LOG = "debug", DB_URL = { secret = "db-url" } }"#,
        default: "none",
        text: "Environment variables, in addition to those in `[env]`; they override those of the same name. A \
            value can come from a [secret](../guides/apps/secrets.md), or contain the \
            [references](../guides/apps/secrets.md#use-a-secret-inside-a-value) `${secret:NAME}` and \
            `${var:NAME}`",
        restarts: fields!(env, secrets, templates, mounted_secrets),
        needs: &[Requirement {
            feature: Feature("mounted-secrets"),
            scope: Scope::OwnHosts,
            field: "mounted_secrets",
            is_used: |spec| !spec.mounted_secrets.is_empty(),
        }],
    }
    "labels" {
        example: r#"labels = { team = "shop" }"#,
        default: "none",
        text: "Labels for its revisions",
        restarts: fields!(labels),
    }
    "regions" {
        example: "regions = { was = { min = 3 } }",
        default: "as `[regions]`",
        text: "Overrides the app's numbers for the regions that it names",
        adjusts: fields!(regions),
    }
    "region" {
        example: r#"region = "was""#,
        default: "as `regions`",
        text: "Runs one instance, in this region only, whatever `[regions]` says. For \
            [databases](../guides/apps/databases.md)",
    }
    "schedule" {
        example: r#"schedule = "*/5 * * * *""#,
        default: "it runs all the time",
        text: "Runs it as a [cron job](../guides/apps/jobs.md) at these times: minute, hour, day of the month, \
            month, weekday",
        restarts: fields!(schedule => |spec| spec.schedule.is_some()),
        adjusts: fields!(schedule),
    }
    "release_command" {
        example: r#"release_command = ["./migrate"]"#,
        default: "none",
        text: "Runs once before instances of a new revision start. If it fails, so does the deploy. See \
            [jobs](../guides/apps/jobs.md#release-commands)",
        adjusts: fields!(release_command),
    }
    "release_after" {
        example: r#"release_after = ["api"]"#,
        default: "none",
        text: "The services that a deploy updates before it runs this one's release command. See \
            [jobs](../guides/apps/jobs.md#order-release-commands)",
        adjusts: fields!(release_after),
    }
    "depends_on" {
        example: r#"depends_on = ["api"]"#,
        default: "none",
        text: "The services whose instances are [replaced before](../guides/apps/deploys.md#the-order-of-services) its own",
        adjusts: fields!(depends_on),
    }
    "scrub_command" {
        example: r#"scrub_command = ["./anonymize"]"#,
        default: "none",
        text: "Runs once in a [preview that is restored from backups](../guides/apps/previews.md#scrub-the-data), \
            before it gets any traffic",
        adjusts: fields!(scrub_command),
    }
    "time_zone" {
        example: r#"time_zone = "Europe/Berlin""#,
        default: r#"`"UTC"`"#,
        text: "The time zone of `schedule`",
    }
    "timeout" {
        example: "[service.NAME.timeout]",
        default: "see below",
        text: "How long requests may take",
        adjusts: fields!(
            limits.connect_ms, limits.headers_ms, limits.total_ms, limits.idle_ms, limits.websocket_ms,
            limits.event_ping_ms
        ),
    }
    "limits" {
        example: "[service.NAME.limits]",
        default: "none",
        text: "How large requests may be",
        adjusts: fields!(limits.request_body_bytes),
    }
    "concurrency" {
        example: "[service.NAME.concurrency]",
        default: "none",
        text: "How many requests an instance gets at a time",
        adjusts: fields!(limits.concurrency),
    }
    "balance" {
        example: r#"balance = "least-request""#,
        default: r#"`"auto"`"#,
        text: "Which instance gets a request: `\"auto\"`, `\"round-robin\"`, `\"random\"`, `\"least-request\"` \
            (also `\"p2c\"`), `\"peak-ewma\"`, `\"ring-hash\"`, `\"maglev\"` or `\"source\"`. [Load \
            balancing](../guides/traffic/load-balancing.md) compares them",
        adjusts: fields!(balance.algorithm),
    }
    "endpoints" {
        example: r#"endpoints = ["10.1.0.5:5432"]"#,
        default: "Atoll runs it",
        text: "Its addresses, if Atoll does not run it: IP addresses or names with ports, or `https://…`. See \
            [external services](../guides/traffic/external-services.md)",
        adjusts: fields!(endpoints),
    }
    "discover" {
        example: r#"discover = { dns = "_pg._tcp.example.com" }"#,
        default: "none",
        text: "Discovers its endpoints from DNS, from a `file` at the gateways, or from `kubernetes`, `consul` or \
            `etcd`. See [service discovery](../guides/traffic/external-services.md#service-discovery). Sources \
            can be combined",
        adjusts: fields!(catalogs),
    }
    "tls" {
        example: r#"tls = { ca = { secret = "db-ca" } }"#,
        default: "as each endpoint says",
        text: "The gateways reach all of its endpoints over TLS. See \
            [certificates](../guides/traffic/external-services.md#tls-and-mtls)",
        adjusts: fields!(endpoint_tls),
    }
    "where" {
        example: r#"where = "region = fra""#,
        default: "all of the app's regions",
        text: "The regions whose gateways reach its `endpoints`. It may also select them by `site` and \
            [labels](node-configuration.md), as they are at the deploy; all gateways of a region must then \
            match, or none",
        adjusts: fields!(gateway_selector),
    }
    "slow_start" {
        example: r#"slow_start = "30s""#,
        default: "none",
        text: "The time over which a new instance's traffic ramps up to that of the others; at most an hour",
        adjusts: fields!(balance.slow_start_ms),
    }
    "outlier" {
        example: "[service.NAME.outlier]",
        default: "see below",
        text: "Outlier detection: when an instance is ejected because of its responses",
        adjusts: fields!(balance.outlier),
    }
    "breaker" {
        example: "[service.NAME.breaker]",
        default: "none",
        text: "The circuit breaker: limits on the service's concurrent load",
        adjusts: fields!(balance.breaker),
    }
    "scale" {
        example: "[service.NAME.scale]",
        default: "requests decide",
        text: "Additional autoscaling signals",
        restarts: fields!(scaling => |spec| spec.scaling.queue.as_ref().map(|queue| &queue.length)),
        adjusts: fields!(scaling),
    }
    "sleep" {
        example: "[service.NAME.sleep]",
        default: "see below",
        text: "Scale to zero",
        adjusts: fields!(sleep_after_ms, limits.hold_ms),
    }
    "resources" {
        example: "[service.NAME.resources]",
        default: "what the host has",
        text: "CPU, memory and process limits of an instance",
        restarts: fields!(resources, container.disk_bytes, container.shm_bytes),
        needs: &[Requirement {
            feature: Feature("program-disk-limit"),
            scope: Scope::OwnHosts,
            field: "resources.disk",
            is_used: |spec| spec.program_disk_bytes().is_some(),
        }],
    }
    "network_identity" {
        example: "network_identity = false",
        default: "on with `manifest = 2`",
        text: "Whether each instance has [a hostname and an address](../guides/traffic/private-networks.md#network-identity), \
            and sees those of its callers. Without it, visitors and callers come from 127.0.0.1",
        restarts: fields!(network_identity),
        needs: &[Requirement {
            feature: Feature("network-identity"),
            scope: Scope::DataPlane,
            field: "network_identity",
            is_used: |spec| spec.network_identity,
        }],
    }
    "hostname" {
        example: r#"hostname = "broker""#,
        default: "the service's name if it has a volume, or else the instance's id",
        text: "The hostname of its instances. It needs `network_identity`",
        restarts: fields!(hostname),
    }
    "aliases" {
        example: r#"aliases = ["my_db", "db.local"]"#,
        default: "none",
        text: "[Further names](../guides/traffic/private-networks.md#aliases) by which the app's services reach it",
        adjusts: fields!(aliases),
        needs: &[Requirement {
            feature: Feature("service-aliases"),
            scope: Scope::Hosts,
            field: "aliases",
            is_used: |spec| !spec.aliases.is_empty(),
        }],
    }
    "port_variable" {
        example: "port_variable = false",
        default: "`true`",
        text: "Whether the platform sets `PORT`. Without that, the program must listen on `port` by itself, and `env` may \
            have a `PORT`",
        restarts: fields!(omits_port_variable),
        needs: &[Requirement {
            feature: Feature("port-variable"),
            scope: Scope::OwnHosts,
            field: "port_variable",
            is_used: |spec| spec.omits_port_variable,
        }],
    }
    "microvm" {
        example: "microvm = true",
        default: "`false`, unless the organization must use them",
        text: "Whether each instance and job runs in a [microVM](../guides/apps/microvms.md), with a kernel of its own",
        restarts: fields!(microvm),
    }
    "host_selector" {
        example: r#"host_selector = "disk = nvme""#,
        default: "any host",
        text: "The [hosts](../operate/scheduling.md#select-hosts) on which its instances and jobs may run, by their labels",
        restarts: fields!(host_selector),
    }
    "mount" {
        example: "[[service.NAME.mount]]",
        default: "none",
        text: "A [file or folder](../guides/apps/images.md#configuration-files) that the deploy uploads for a \
            container",
        restarts: fields!(container.mounts),
    }
    "volume" {
        example: "[[service.NAME.volume]]",
        default: "none",
        text: "A [folder](../guides/apps/volumes.md) that outlives the instance",
        restarts: fields!(volumes, shared_volumes),
        needs: &[Requirement {
            feature: Feature::VOLUME_SIZES,
            scope: Scope::OwnHosts,
            field: "volumes",
            is_used: |spec| spec.volumes.iter().any(|volume| volume.size_bytes.is_some()),
        }, Requirement {
            feature: Feature("shared-volumes"),
            scope: Scope::OwnHosts,
            field: "shared_volumes",
            is_used: |spec| !spec.shared_volumes.is_empty(),
        }, Requirement {
            feature: Feature("volumes-in-app-folder"),
            scope: Scope::OwnHosts,
            field: "volumes",
            is_used: |spec| spec.mounted_volumes().any(|volume| volume.path_in_app().is_some()),
        }],
    }
    "backup" {
        example: "backup = false",
        default: "daily, if the platform keeps backups",
        text: "Whether its volumes are backed up, or `[service.NAME.backup]`",
        adjusts: fields!(backup),
        needs: &[Requirement {
            feature: Feature::BACKUP_EXCLUDE,
            scope: Scope::OwnHosts,
            field: "backup.exclude",
            is_used: |spec| !spec.backup.exclude.is_empty(),
        }, Requirement {
            feature: Feature::BACKUP_ARCHIVE,
            scope: Scope::OwnHosts,
            field: "backup.archive",
            is_used: |spec| spec.backup.archive.is_some(),
        }, Requirement {
            feature: Feature("backup-snapshots"),
            scope: Scope::OwnHosts,
            field: "backup.max_pause_ms",
            is_used: |spec| spec.backup.max_pause_ms.is_some(),
        }],
    }
    "release" {
        example: "[service.NAME.release]",
        default: "new instances replace old ones, one by one",
        text: "The release strategy: rolling, canary or blue-green",
        adjusts: fields!(release),
    }
    "check" {
        example: "[[service.NAME.check]]",
        default: "it is healthy once its port accepts connections",
        text: "A health check",
        restarts: fields!(checks, container.healthcheck),
    }
};

/// The settings that a service gets from other tables of the manifest, or from the deploy.
pub static INHERITED: &[ServiceKey] = service_keys! {
    "folder" { restarts: fields!(working_dir), }
    "program" { restarts: fields!(program), }
    "app variables" { restarts: fields!(app_variables), }
    "app aliases" { restarts: fields!(app_aliases), }
    "cluster peers" { adjusts: fields!(cluster_peers), }
    "manifest" { adjusts: fields!(manifest_version), }
    "compose inputs" { adjusts: fields!(compose_inputs), }
    "allow" { adjusts: fields!(allow), }
    "tcp" { adjusts: fields!(listeners => |spec| spec.listeners.iter().filter(|one| !one.udp).collect::<Vec<_>>()), }
    "udp" { adjusts: fields!(listeners => |spec| spec.listeners.iter().filter(|one| one.udp).collect::<Vec<_>>()), }
    "traffic" { adjusts: fields!(traffic), }
    "telemetry" { adjusts: fields!(telemetry), }
};

/// Both kinds of keys.
pub fn all() -> impl Iterator<Item = &'static ServiceKey> {
    OF_TABLE.iter().chain(INHERITED)
}

/// The features of this version.
#[must_use]
pub fn features() -> BTreeSet<Feature> {
    all().flat_map(|key| key.needs).map(|need| need.feature).chain(Feature::OTHERS).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::balance::BalanceSpec;
    use crate::{ContainerSpec, RequestLimits, ServiceSpec};
    use utoipa::PartialSchema;

    fn fields_of<T: PartialSchema>(prefix: &str) -> Vec<String> {
        let schema = serde_json::to_value(T::schema()).unwrap();
        schema["properties"].as_object().unwrap().keys().map(|name| format!("{prefix}{name}")).collect()
    }

    #[test]
    fn every_field_of_a_service_belongs_to_a_key() {
        let mut fields = fields_of::<ServiceSpec>("");
        fields.retain(|name| !["container", "limits", "balance"].contains(&name.as_str()));
        fields.extend(fields_of::<ContainerSpec>("container."));
        fields.extend(fields_of::<RequestLimits>("limits."));
        fields.extend(fields_of::<BalanceSpec>("balance."));
        let described: BTreeSet<String> = all().flat_map(ServiceKey::fields).map(str::to_owned).collect();
        assert_eq!(
            BTreeSet::from_iter(fields),
            described,
            "left the fields, right those that spec/keys.rs names"
        );
    }

    #[test]
    fn a_change_is_named_and_restarts_only_if_instances_depend_on_it() {
        let old = ServiceSpec::default();
        let public = ServiceSpec { public: true, ..old.clone() };
        assert_eq!((public.changed_keys(&old), public.runs_like(&old)), (vec!["public"], true));
        let slower = ServiceSpec { drain_ms: 1, ..public };
        assert_eq!((slower.changed_keys(&old), slower.runs_like(&old)), (vec!["public", "drain"], false));
    }
}
