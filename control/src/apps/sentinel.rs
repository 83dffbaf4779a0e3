//! Keeps deploys from losing the writes of Redis servers that a Sentinel watches.

use super::quorum::{ServerKind, command_line, targets};
use super::quotas::most_instances;
use crate::state::store::Change;
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, OrgName, Protocol, ServiceName, ServiceSpec};
use std::collections::BTreeMap;
use std::path::Path;

const REDIS_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;
/// A former master starts as a master. Sentinel makes it a replica at its second `INFO`, 10 s after the first or after the
/// end of a failover. No check can wait for that: a master without a replica must stay healthy.
const REJOIN_MS: u64 = 20_000;
/// Redis waits 5 s before it sends its data to a new replica.
const SYNC_MS: u64 = 15_000;

fn mentions(spec: &ServiceSpec, signs: &[&str]) -> bool {
    command_line(spec).any(|word| signs.iter().any(|sign| word.contains(sign)))
}

/// An image that the platform builds has no name, and its command is in the image.
fn runs_redis(spec: &ServiceSpec) -> bool {
    let image = spec.image.as_ref().map_or("", |image| &image.reference);
    spec.fixed_port() == Some(REDIS_PORT)
        || image.contains("redis")
        || image.contains("valkey")
        || mentions(spec, &["redis-server", "valkey-server"])
}

fn has_sentinel_name(name: &ServiceName) -> bool {
    name.as_str().trim_end_matches(|last: char| last.is_ascii_digit() || last == '-').ends_with("sentinel")
}

/// Whether a Sentinel runs beside the server. Its port is a further one, at which clients don't wait.
fn has_both_roles(spec: &ServiceSpec) -> bool {
    spec.fixed_port() == Some(REDIS_PORT) && spec.ports.values().any(|named| named.port == SENTINEL_PORT)
}

/// A client must not count, whatever its image, its name or its options: it would reach a server before that has its role.
/// `redis-sentinel` is a common name of a host too, but only the program is followed by a file.
fn is_sentinel((name, spec): (&ServiceName, &ServiceSpec)) -> bool {
    let words = Vec::from_iter(command_line(spec).flat_map(|argument| argument.split_whitespace()));
    let is_program = |pair: &[&str]| {
        matches!(pair[0].rsplit('/').next(), Some("redis-sentinel" | "valkey-sentinel"))
            && pair[1].contains(".conf")
    };
    // Redis takes its file first, and any options after that.
    let has_option = runs_redis(spec)
        && (words.iter().skip_while(|word| !word.contains(".conf")))
            .take_while(|word| !["&&", ";", "&"].contains(word))
            .any(|word| word.starts_with("--sentinel"));
    let listens = spec.fixed_port() == Some(SENTINEL_PORT)
        || (has_sentinel_name(name) && spec.protocol == Protocol::Tcp && runs_redis(spec));
    let has_label = spec.labels.get("role").is_some_and(|role| role == "sentinel");
    has_label
        || has_both_roles(spec)
        || words.windows(2).any(is_program)
        || has_option
        || (listens && !mentions(spec, &["redis-cli", "valkey-cli"]))
}

fn sentinels(services: &BTreeMap<ServiceName, ServiceSpec>) -> impl Iterator<Item = &ServiceName> {
    services.iter().filter(|service| is_sentinel(*service)).map(|(name, _)| name)
}

/// The services that may be Redis servers with data. Clients with their image are among them.
fn servers(
    services: &BTreeMap<ServiceName, ServiceSpec>,
) -> impl Iterator<Item = (&ServiceName, &ServiceSpec)> {
    let has_data = |spec: &ServiceSpec| ServerKind::of(spec).is_some() && runs_redis(spec);
    services
        .iter()
        .filter(move |service| has_data(service.1) && (has_both_roles(service.1) || !is_sentinel(*service)))
}

/// The Redis servers of an app that has a Sentinel.
fn watched_servers(services: &BTreeMap<ServiceName, ServiceSpec>) -> Vec<ServiceName> {
    let has_sentinel = sentinels(services).next().is_some();
    servers(services).filter(|_| has_sentinel).map(|(name, _)| name.clone()).collect()
}

/// Lets only the Sentinels reach a replaced server until it has its role, and gives it the time to sync before the next one
/// is replaced. Its replicas can wait like any client. The manifest's own settings take precedence.
pub(crate) fn apply(app: &mut CompiledApp) {
    let (servers, sentinels) =
        (watched_servers(&app.services), Vec::from_iter(sentinels(&app.services).cloned()));
    for (_, spec) in app.services.iter_mut().filter(|(name, _)| servers.contains(name)) {
        if spec.rejoin_peers.is_empty() {
            spec.rejoin_peers.clone_from(&sentinels);
        }
        spec.rejoin_ms.get_or_insert(REJOIN_MS);
        spec.min_healthy_ms.get_or_insert(SYNC_MS);
    }
}

/// Warns of a service that only its name or its options mark as a Sentinel or as its client.
fn unrecognized_warning(services: &BTreeMap<ServiceName, ServiceSpec>) -> Option<String> {
    let (server, _) = servers(services).find(|(_, spec)| spec.rejoin_peers.is_empty())?;
    let (name, _) =
        services.iter().find(|(name, spec)| has_sentinel_name(name) || mentions(spec, &["sentinel"]))?;
    Some(format!(
        "`{name}` mentions a Sentinel, but none was recognized. If one watches `{server}`, a deploy can lose writes: let it \
         listen on port {SENTINEL_PORT}, or give each server `rejoin_time = \"20s\"` and the Sentinels as `rejoin_peers`"
    ))
}

/// Warns of a replaced service that may be a master under a Sentinel, and has no time to rejoin. A script in an image can
/// hide either of them, so this asks for no sign of a Sentinel.
fn unprotected_warning(
    services: &BTreeMap<ServiceName, ServiceSpec>,
    is_replaced: impl Fn(&ServiceName) -> bool,
) -> Option<String> {
    let is_exposed = |(name, spec): &(&ServiceName, &ServiceSpec)| {
        is_replaced(name) && spec.rejoin_ms.is_none() && ServerKind::of(spec).is_some()
    };
    let members = Vec::from_iter(servers(services).filter(|(_, spec)| !spec.labels.contains_key("database")));
    if servers(services).next().is_none() {
        let (name, _) = services.iter().filter(|service| is_sentinel(*service)).find(is_exposed)?;
        return Some(format!(
            "`{name}` is a Sentinel, but the app has no Redis server that is recognized. If one runs beside it, replacing \
             it can lose writes: give the service the port {REDIS_PORT}, and {SENTINEL_PORT} as a further one (in a Compose \
             file, `expose: [{REDIS_PORT}, {SENTINEL_PORT}]`)"
        ));
    }
    let may_be_replica = |spec: &ServiceSpec| {
        spec.image.as_ref().is_none_or(|image| image.reference.is_empty() || spec.built.is_some())
            || mentions(spec, &["replicaof", "slaveof", ".conf", ".sh"])
            || spec.env.keys().any(|name| name.contains("REPLICA") || name.contains("MASTER"))
    };
    let is_group = members.iter().map(|(_, spec)| most_instances(spec)).sum::<u64>() > 1
        && members.iter().any(|(_, spec)| may_be_replica(spec) && !mentions(spec, &["cluster-enabled"]));
    let (name, _) = members.into_iter().filter(|_| is_group).find(is_exposed)?;
    Some(format!(
        "`{name}` may be one of several Redis servers that replicate, and no Sentinel was recognized. If one watches it, \
         replacing it can lose writes: give the Sentinels the port {SENTINEL_PORT}, or names such as `sentinel-1`. For one \
         in its container, a Compose file needs `expose: [{REDIS_PORT}, {SENTINEL_PORT}]`. If none does, `rejoin_time = \"0s\"` says so"
    ))
}

/// The warning for the services that a deploy adds. At their first replacement, it would come too late.
pub(crate) fn warning_for_new(
    services: &BTreeMap<ServiceName, ServiceSpec>,
    is_new: impl Fn(&ServiceName) -> bool,
) -> Option<String> {
    unprotected_warning(services, is_new).filter(|_| unrecognized_warning(services).is_none())
}

/// The warnings for a change that replaces these services of an app.
pub(crate) fn warnings(
    services: &BTreeMap<ServiceName, ServiceSpec>,
    is_replaced: impl Fn(&ServiceName) -> bool,
) -> Vec<String> {
    let servers = watched_servers(services);
    let rejoin_ms = |name: &ServiceName| services[name].rejoin_ms.unwrap_or(0);
    // Any deploy gets this one: a new value of a secret replaces a server too, and so does a drain.
    let stale_master = servers.iter().find(|name| rejoin_ms(name) < REJOIN_MS).map(|name| {
        format!(
            "`{name}` can return as a master after a failover, and what it accepts until Sentinel demotes it is lost: \
             deploy it with a `rejoin_time` of at least {} s",
            REJOIN_MS / 1_000
        )
    });
    let replaced = servers.iter().filter(|name| is_replaced(name) && rejoin_ms(name) > 0);
    let pause = replaced.max_by_key(|name| rejoin_ms(name)).map(|name| {
        format!(
            "the clients of a Redis server that is replaced wait for {} s more, so that Sentinel can give it its role \
             (`rejoin_time`). Only these don't wait, and must be its Sentinels (`rejoin_peers`): {}",
            rejoin_ms(name) / 1_000,
            Vec::from_iter(services[name].rejoin_peers.iter().map(ServiceName::as_str)).join(", ")
        )
    });
    let unprotected = unrecognized_warning(services).or_else(|| unprotected_warning(services, &is_replaced));
    [fixed_role_warning(services), unprotected, stale_master, pause].into_iter().flatten().collect()
}

/// The warnings for a restart of each service of an app that is deployed.
pub(crate) fn restart_warnings(
    store: &Change<'_>,
    org: &OrgName,
    app: &AppName,
) -> BTreeMap<String, Vec<String>> {
    let services = targets(store, org, app).into_iter().map(|(name, target)| (name, target.spec)).collect();
    let watched = watched_servers(&services);
    let of_service = |service: &ServiceName| {
        let is_replaced = |name: &ServiceName| name == service;
        let all = match watched.contains(service) {
            true => warnings(&services, is_replaced),
            false => Vec::from_iter(unprotected_warning(&services, is_replaced)),
        };
        (!all.is_empty()).then(|| (service.to_string(), all))
    };
    services.keys().filter_map(of_service).collect()
}

/// Warns of a Redis that would start in its first role, although a Sentinel may have given it another.
fn fixed_role_warning(services: &BTreeMap<ServiceName, ServiceSpec>) -> Option<String> {
    sentinels(services).next()?;
    let on_command_line = services.iter().find(|(_, spec)| mentions(spec, &["--replicaof", "--slaveof"]));
    let reads_mount = |spec: &ServiceSpec| {
        let words = Vec::from_iter(command_line(spec).flat_map(|word| word.split_whitespace()));
        let mut files =
            words.windows(2).filter(|pair| pair[0].ends_with("-server")).map(|pair| Path::new(pair[1]));
        // The official images add the server's name to a command that is only a file.
        let only_file = words.first().filter(|word| word.ends_with(".conf")).map(Path::new);
        files
            .next_back()
            .or(only_file)
            .is_some_and(|file| spec.container.mounts.iter().any(|mount| file.starts_with(&mount.path)))
    };
    let (server, place) = match on_command_line {
        Some((name, _)) => (name.clone(), "on its command line"),
        None => (
            watched_servers(services).into_iter().find(|name| reads_mount(&services[name]))?,
            "in a read-only file",
        ),
    };
    Some(format!(
        "`{server}` has its role {place}, so after a Sentinel's failover, a deploy or a restart loses writes: fail back \
         first, and then keep the role in a configuration file in its volume, which Sentinel rewrites"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(services: &str) -> CompiledApp {
        let text = format!("manifest = 2\napp = 'shop'\nregions.ams.min = 1\n{services}");
        atoll_manifest::parse(&text, "atoll.toml", "/app".as_ref()).unwrap().compile()
    }

    #[test]
    fn a_role_on_the_command_line_gets_a_warning_beside_a_sentinel() {
        for (option, other, is_warned) in [
            ("--replicaof", "run = ['redis-sentinel', 's.conf']", true),
            ("--slaveof", "run = ['./start']\nport = 26379", true),
            ("--replicaof", "run = ['redis-server']", false),
            ("--dir", "run = ['redis-sentinel', 's.conf']", false),
        ] {
            let app = app(&format!("service.r.run = ['redis-server', '{option}']\n[service.s]\n{other}"));
            assert_eq!(fixed_role_warning(&app.services).is_some(), is_warned, "{option} {other}");
        }
    }

    #[test]
    fn only_sentinels_reach_a_server_that_rejoins() {
        let with = |sentinel: &str| {
            let services = [
                ("a", "run = ['./start'], port = 6379"),
                ("b", "run = ['sh', '-c', 'exec valkey-server a.conf'], rejoin_time = '5s'"),
                ("c", "image = 'postgres:17'"),
                ("sentinel-client", "run = ['python', 'client.py', '--sentinel', 'watch'], port = false"),
                ("watch", sentinel),
            ];
            let text =
                |(name, keys)| format!("service.{name} = {{ {keys}, volume = [{{ name = 'data' }}] }}\n");
            let mut app = app(&services.map(text).concat());
            apply(&mut app);
            app.services
        };
        let (watched, unwatched) =
            (with("run = ['/usr/bin/redis-sentinel', 's.conf']"), with("run = ['top']"));
        let times =
            [&watched, &unwatched].map(|all| Vec::from_iter(all.values().take(3).map(|one| one.rejoin_ms)));
        assert_eq!(times, [[Some(20_000), Some(5_000), None], [None, Some(5_000), None]]);
        let peers = &watched.values().next().unwrap().rejoin_peers;
        assert_eq!(Vec::from_iter(peers.iter().map(ServiceName::as_str)), ["watch"]);
        let all = warnings(&watched, |_| true);
        assert!(all[0].starts_with("`b` can return as a master") && all[1].contains("20 s more"), "{all:?}");
        assert_eq!(warnings(&watched, |_| false).len(), 1);
        assert!(matches!(&warnings(&unwatched, |_| true)[..], [one] if one.contains("none was recognized")));
    }

    #[test]
    fn servers_that_may_replicate_have_time_to_rejoin_or_a_warning() {
        let both = "run = ['./start'], port = 6379, ports = { watch = { port = 26379, protocol = 'tcp' } }";
        for (keys, rejoin_ms, warning) in [
            (both, Some(20_000), "20 s more"),
            ("run = ['./start'], port = 26379", None, "expose: [6379, 26379]"),
            ("run = ['./start'], port = 6379", None, "servers that replicate"),
            ("image = 'redis', args = ['/data/r.conf']", None, "servers that replicate"),
            ("run = ['./start'], port = 6379, rejoin_time = '0s'", Some(0), ""),
            ("image = 'redis', args = ['--appendonly', 'yes']", None, ""),
            ("image = 'redis', args = ['r.conf', '--cluster-enabled', 'yes']", None, ""),
        ] {
            let service = |name| format!("service.{name} = {{ {keys}, volume = [{{ name = 'data' }}] }}\n");
            let mut app = app(&["a", "b"].map(service).concat());
            apply(&mut app);
            assert_eq!(app.services.values().next().unwrap().rejoin_ms, rejoin_ms, "{keys}");
            let all = warnings(&app.services, |_| true).concat();
            assert!(all.contains(warning) && all.is_empty() == warning.is_empty(), "{keys}: {all}");
            assert!(warnings(&app.services, |_| false).is_empty(), "{keys}");
            let at_first = warning_for_new(&app.services, |_| true);
            assert_eq!(at_first, Some(all).filter(|all| rejoin_ms.is_none() && !all.is_empty()), "{keys}");
        }
    }

    #[test]
    fn a_client_is_no_sentinel() {
        for (name, keys, expected) in [
            ("s", "run = ['sh', '-c', 'cp /a/s.conf .; exec redis-sentinel s.conf']", true),
            ("s", "image = 'redis:8', args = ['/data/s.conf', '--sentinel']", true),
            ("s", "run = ['redis-server', 's.conf', '--port', '5000', '--sentinel']", true),
            ("s", "run = ['./start'], port = 26379", true),
            ("s", "run = ['./start'], labels = { role = 'sentinel' }", true),
            ("sentinel-2", "image = 'redis:8', args = ['./start'], port = 5000, protocol = 'tcp'", true),
            ("app-sentinel", "run = ['python3', 'app.py'], protocol = 'tcp'", false),
            ("w", "run = ['python3', 'app.py', '--sentinel', 'redis-sentinel'], port = false", false),
            (
                "w",
                "run = ['wait-for-it', 'redis-sentinel', '--', './app', 'app.conf'], protocol = 'tcp'",
                false,
            ),
            ("w", "image = 'redis:8', args = ['redis-cli', '-h', 'redis-sentinel'], port = 26379", false),
        ] {
            let app = app(&format!("service.{name} = {{ {keys} }}"));
            assert_eq!(sentinels(&app.services).count() == 1, expected, "{keys}");
        }
    }

    #[test]
    fn a_role_in_a_mounted_file_gets_a_warning() {
        for (command, is_warned) in [
            ("redis-server /conf/redis.conf", true),
            ("/conf/redis.conf", true),
            ("cp -n /conf/redis.conf /data; redis-server /data/redis.conf", false),
        ] {
            let mut app = app(
                "service.r = { image = 'redis', volume = [{ name = 'data' }] }\nservice.sentinel = { run = ['a'], port = 26379 }",
            );
            let server = app.services.values_mut().next().unwrap();
            server.container.args = Some(vec![command.to_owned()]);
            server
                .container
                .mounts
                .push(atoll_model::container::FileMount { source: "r".to_owned(), path: "/conf".to_owned() });
            assert_eq!(fixed_role_warning(&app.services).is_some(), is_warned, "{command}");
        }
    }
}
