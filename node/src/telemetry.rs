//! Starts the node's telemetry.

use crate::config::NodeConfig;
use crate::context::NodeContext;
use atoll_gossip::Scope;
use atoll_model::{Kind, Role};
use atoll_routing::guard::SsrfGuard;
use atoll_telemetry::{Exporter, NodeFacts, Stats, Telemetry, Upkeep, UsageReporter, UsageSource};
use atoll_wire::record::{Cluster, RegionCluster};
use tonic::transport::Channel;

/// It runs as long as the data path, so that requests are still told of while a restarted node drains.
pub(crate) fn start(context: &NodeContext, node_plane: Channel) -> anyhow::Result<Telemetry> {
    let NodeContext { config, metrics, data_path, .. } = context;
    let node = NodeFacts {
        name: config.name.to_string(),
        site: config.site.to_string(),
        region: config.region.to_string(),
    };
    let exporter =
        Exporter::start(config.telemetry.clone(), node, guard(config), node_plane.clone(), metrics)
            .map_err(anyhow::Error::msg)?;
    let stats = Stats::register(metrics, config.telemetry.app_series_max);
    let usage = UsageReporter::new(&config.data_dir, node_plane.clone(), metrics);
    if config.roles.has(Role::Edge) {
        let stats = stats.clone();
        let end = data_path.drain.clone();
        let counting =
            usage.clone().run(UsageSource::Edge, move |ledger, now_ms| stats.take_usage(ledger, now_ms), end);
        data_path.tasks.spawn("usage", counting);
    }
    let telemetry = Telemetry { exporter, stats, usage: Some(usage) };
    let (gossip, region) = (context.gossip.clone(), Scope::Region(config.region.clone()));
    let spec_of = move |cluster: &str| {
        let record = match gossip.get(Kind::CLUSTER, &Scope::Global, cluster) {
            Some(entry) => entry.decode::<Cluster>().ok()?.telemetry,
            None => {
                gossip.get(Kind::REGION_CLUSTER, &region, cluster)?.decode::<RegionCluster>().ok()?.telemetry
            }
        };
        record.as_ref().map(Into::into)
    };
    let upkeep = Upkeep { telemetry: telemetry.clone(), metrics: metrics.clone(), node_plane, spec_of };
    data_path.tasks.spawn("telemetry", upkeep.run(context.drain.clone(), data_path.drain.clone()));
    Ok(telemetry)
}

/// An app's collector may be wherever one of the node's roles lets apps connect.
fn guard(NodeConfig { edge, gateway, host, .. }: &NodeConfig) -> SsrfGuard {
    let of_host = host.egress_networks.iter().filter_map(|network| network.parse().ok());
    SsrfGuard {
        networks: edge
            .outside_networks
            .iter()
            .chain(&gateway.outside_networks)
            .copied()
            .chain(of_host)
            .collect(),
        loopback: edge.outside_loopback || gateway.outside_loopback || host.egress_loopback,
        own: [&edge.outside_refused[..], &gateway.outside_refused, &host.egress_refused].concat(),
    }
}
