//! Keeps deploys from losing the writes of Redis servers that a Sentinel watches.

use super::quorum::{ServerKind, command_line, targets};
use crate::state::store::Change;
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, OrgName, ServiceName, ServiceSpec};
use std::collections::BTreeMap;
use std::path::Path;

const SENTINEL_PORT: u16 = 26379;
/// A former master starts as a master. Sentinel makes it a replica after some 10 s, and its sync begins 5 s later. No check
/// can wait for that: a master without a replica must stay healthy.
const REJOIN_MS: u64 = 30_000;

fn mentions(spec: &ServiceSpec, signs: &[&str]) -> bool {
    command_line(spec).any(|word| signs.iter().any(|sign| word.contains(sign)))
}

fn is_sentinel((name, spec): (&ServiceName, &ServiceSpec)) -> bool {
    name.as_str().contains("sentinel")
        || spec.fixed_port() == Some(SENTINEL_PORT)
        || mentions(spec, &["sentinel"])
}

/// The services with the data, if the app has a Sentinel.
fn watched_servers(services: &BTreeMap<ServiceName, ServiceSpec>) -> Vec<ServiceName> {
    const SIGNS: [&str; 2] = ["redis", "valkey"];
    let is_redis = |spec: &ServiceSpec| match ServerKind::of(spec) {
        Some(ServerKind::Image(image)) if SIGNS.iter().any(|sign| image.contains(sign)) => true,
        kind => kind.is_some() && mentions(spec, &["redis-server", "valkey-server"]),
    };
    let has_sentinel = services.iter().any(is_sentinel);
    let servers =
        services.iter().filter(|service| has_sentinel && is_redis(service.1) && !is_sentinel(*service));
    servers.map(|(name, _)| name.clone()).collect()
}

/// Gives each server the time to rejoin before the next one is replaced, unless its manifest sets another.
pub(crate) fn delay_turns(app: &mut CompiledApp) {
    let servers = watched_servers(&app.services);
    for (_, spec) in app.services.iter_mut().filter(|(name, _)| servers.contains(name)) {
        spec.min_healthy_ms.get_or_insert(REJOIN_MS);
    }
}

/// The warnings for a change that replaces these services of an app.
pub(crate) fn warnings(
    services: &BTreeMap<ServiceName, ServiceSpec>,
    is_replaced: impl Fn(&ServiceName) -> bool,
) -> Vec<String> {
    let mut replaced = watched_servers(services);
    // Any deploy gets this one: a new value of a secret replaces a server too, and the first is the time to prepare.
    let stale_master = (!replaced.is_empty()).then(|| {
        "a Redis master that is replaced returns as a master, and if Sentinel has failed over meanwhile, what it accepts \
         in the next 10 s is lost. `min-replicas-to-write 1` narrows that to a moment; to lose nothing, replace only \
         replicas, and switch with `CLIENT PAUSE 20000 WRITE` on the master and then `SENTINEL FAILOVER`"
            .to_owned()
    });
    replaced.retain(is_replaced);
    let specs = replaced.iter().map(|name| &services[name]);
    let instances: u64 = specs.clone().map(super::quotas::most_instances).sum();
    let delay = specs.filter_map(|spec| spec.min_healthy_ms).min().filter(|_| instances > 1).map(|ms| {
        format!(
            "the Redis servers are replaced {} s apart: raise `min_healthy_time` if one needs longer to load and sync",
            ms / 1_000
        )
    });
    [fixed_role_warning(services), stale_master, delay].into_iter().flatten().collect()
}

/// The warnings for a restart of each service of an app that is deployed.
pub(crate) fn restart_warnings(
    store: &Change<'_>,
    org: &OrgName,
    app: &AppName,
) -> BTreeMap<String, Vec<String>> {
    let services = targets(store, org, app).into_iter().map(|(name, target)| (name, target.spec)).collect();
    let of_server = |server: ServiceName| (server.to_string(), warnings(&services, |name| *name == server));
    watched_servers(&services).into_iter().map(of_server).collect()
}

/// Warns of a Redis that would start in its first role, although a Sentinel may have given it another.
fn fixed_role_warning(services: &BTreeMap<ServiceName, ServiceSpec>) -> Option<String> {
    services.iter().find(|service| is_sentinel(*service))?;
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
            ("--replicaof", "run = ['redis-sentinel']", true),
            ("--slaveof", "run = ['./start']\nport = 26379", true),
            ("--replicaof", "run = ['redis-server']", false),
            ("--dir", "run = ['redis-sentinel']", false),
        ] {
            let app = app(&format!("service.r.run = ['redis-server', '{option}']\n[service.s]\n{other}"));
            assert_eq!(fixed_role_warning(&app.services).is_some(), is_warned, "{option} {other}");
        }
    }

    #[test]
    fn watched_servers_get_the_time_to_rejoin() {
        let delayed = |last: &str| {
            let services = [
                ("a", "image = 'redis:7'"),
                ("b", "run = ['sh', '-c', 'exec valkey-server a.conf'], min_healthy_time = '2m'"),
                ("c", "image = 'postgres:17'"),
                (last, "image = 'redis:7'"),
            ];
            let text =
                |(name, keys)| format!("service.{name} = {{ {keys}, volume = [{{ name = 'data' }}] }}\n");
            let mut app = app(&services.map(text).concat());
            delay_turns(&mut app);
            app.services
        };
        let (watched, unwatched) = (delayed("sentinel"), delayed("d"));
        let times =
            [&watched, &unwatched].map(|all| Vec::from_iter(all.values().map(|one| one.min_healthy_ms)));
        assert_eq!(times, [[Some(30_000), Some(120_000), None, None], [None, Some(120_000), None, None]]);
        assert!(warnings(&watched, |_| true)[1].contains("30 s apart"));
        assert!(
            matches!(&warnings(&watched, |name| name.as_str() == "a")[..], [one] if one.contains("min-replicas-to-write"))
        );
        assert_eq!([&watched, &unwatched].map(|all| warnings(all, |_| false).len()), [1, 0]);
    }

    #[test]
    fn a_role_in_a_mounted_file_gets_a_warning() {
        for (command, is_warned) in [
            ("redis-server /conf/redis.conf", true),
            ("/conf/redis.conf", true),
            ("cp -n /conf/redis.conf /data; redis-server /data/redis.conf", false),
        ] {
            let mut app = app(
                "service.r = { image = 'redis', volume = [{ name = 'data' }] }\nservice.sentinel.run = ['a']",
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
