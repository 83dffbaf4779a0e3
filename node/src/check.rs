//! `atoll node --check`: finds what would keep a node, or one of its roles, from starting on this machine as this user.
//! It changes nothing and contacts no other machine, so it can run beside the node.

mod listeners;

use crate::config::NodeConfig;
use crate::identity;
use anyhow::Context;
use atoll_control::Control;
use atoll_edge::Edge;
use atoll_host::Host;
use atoll_model::Role;
use atoll_process::files;
use atoll_telemetry::Exporter;

/// Returns the listeners that can't be opened, each with its remedy.
pub fn listener_problems(config: &NodeConfig) -> Vec<String> {
    listeners::check(config).iter().map(|error| atoll_process::text::chain(error)).collect()
}

/// Returns every problem, each with its remedy. Needs a Tokio runtime.
pub fn problems(config: &NodeConfig) -> Vec<String> {
    let data_dir = &config.data_dir;
    let mut results = vec![
        files::check_writable_dir(data_dir)
            .with_context(|| format!("`data_dir`: cannot write to {}", data_dir.display())),
        identity::check(config),
        Exporter::check(&config.telemetry).map_err(anyhow::Error::msg),
    ];
    results.extend(listeners::check(config).into_iter().map(|error| Err(error.into())));
    results.extend(
        config.roles.iter().map(|role| check_role(config, role).with_context(|| format!("the role {role}"))),
    );
    results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect()
}

fn check_role(config: &NodeConfig, role: Role) -> anyhow::Result<()> {
    let node_ip = config.gossip.advertise.unwrap_or(config.gossip.listen).ip();
    match role {
        Role::Control => Control::check(&config.control, &config.data_dir, node_ip)?,
        Role::Edge => Edge::check(&config.edge)?,
        Role::Host => Host::check(&config.host, &config.data_dir)?,
        // It needs only its listener.
        Role::Gateway => {}
    }
    Ok(())
}
