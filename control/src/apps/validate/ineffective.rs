//! Refuses settings that would have no effect. Stored revisions may have some, so this is only for what is submitted.

use super::Faults;
use crate::apps::fault::Fault;
use atoll_model::HostSpec;
use atoll_model::app::CompiledApp;

const HOSTS_ARE_FOR_HTTP: &str =
    "`[[host]]` applies to HTTP requests at the edges, and never to the ports of `[[tcp]]` and `[[udp]]`";

fn has_settings(host: &HostSpec) -> bool {
    *host != HostSpec { domains: host.domains.clone(), ..HostSpec::default() }
}

/// Warns of hosts that apply to nothing for now. That is no error: somebody may have taken the app offline.
pub(crate) fn unused_hosts(app: &CompiledApp) -> Option<String> {
    let is_routed =
        app.hosts.iter().flat_map(|host| &host.routes).any(|route| route.targets().next().is_some());
    let is_served = is_routed || app.services.values().any(|spec| spec.public);
    (!is_served && app.hosts.iter().any(has_settings))
        .then(|| format!("no service is public: {HOSTS_ARE_FOR_HTTP}"))
}

pub(crate) fn ineffective_settings(app: &CompiledApp) -> Vec<Fault> {
    let mut faults = Faults::default();
    for (name, spec) in &app.services {
        for (key, why) in spec.ineffective_keys() {
            faults.add(format!("services.{name}.{key}"), why);
        }
        super::egress::check_matches(name, spec, &mut faults);
    }
    if !app.services.values().any(|spec| spec.protocols().any(atoll_model::Protocol::is_http))
        && let Some(i) = app.hosts.iter().position(has_settings)
    {
        faults.add(format!("hosts[{i}].domains"), format!("no service speaks HTTP: {HOSTS_ARE_FOR_HTTP}"));
    }
    faults.0
}
