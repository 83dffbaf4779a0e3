//! Keeps deploys from losing the writes of Redis servers that a Sentinel watches.

use super::quorum::{ServerKind, command_line, targets};
use crate::state::store::Change;
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, OrgName, ServiceName, ServiceSpec};
use std::collections::BTreeMap;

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
    let servers = watched_servers(services);
    let replaced =
        Vec::from_iter(servers.iter().filter(|name| is_replaced(name)).map(|name| &services[name]));
    let instances: u64 = replaced.iter().map(|spec| super::quotas::most_instances(spec)).sum();
    let delay_ms = replaced.iter().filter_map(|spec| spec.min_healthy_ms).min().filter(|_| instances > 1);
    let delay = delay_ms.map(|ms| {
        format!(
            "the Redis servers are replaced {} s apart, and Sentinel loses writes if one has not synced by then: for \
             large data sets, raise `min_healthy_time`, or deploy one at a time with `--service`",
            ms / 1_000
        )
    });
    fixed_role_warning(services).into_iter().chain(delay).collect()
}

/// The warning for a restart of an app that is deployed.
pub(crate) fn restart_warning(store: &Change<'_>, org: &OrgName, app: &AppName) -> Option<String> {
    fixed_role_warning(
        &targets(store, org, app).into_iter().map(|(name, target)| (name, target.spec)).collect(),
    )
}

/// Warns of a Redis whose command line makes it a replica, although a Sentinel may have made it the master.
fn fixed_role_warning(services: &BTreeMap<ServiceName, ServiceSpec>) -> Option<String> {
    services.iter().find(|service| is_sentinel(*service))?;
    let (replica, _) = services.iter().find(|(_, spec)| mentions(spec, &["--replicaof", "--slaveof"]))?;
    Some(format!(
        "`{replica}` has its role on its command line, so after a Sentinel's failover, a deploy or a restart loses \
         writes: fail back first, and then keep the role in a configuration file in its volume, which Sentinel rewrites"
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
        assert!(warnings(&watched, |_| true)[0].contains("30 s apart"));
        assert!(warnings(&watched, |name| name.as_str() != "b").is_empty());
    }
}
