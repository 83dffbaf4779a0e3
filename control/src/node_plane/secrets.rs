//! Opens secrets for the nodes that need them.

use super::placed::placed_on;
use crate::apps::previous_secrets::PreviousSecrets;
use crate::apps::secret_values::{missing, open};
use crate::state::store::Store;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{InstanceGeneration, Job, Node, Placement, Revision, Secret, Service};
use crate::state::store::seal::Sealer;
use atoll_model::{ClusterName, RegionName, Role, SecretName, TelemetrySpec};
use std::collections::BTreeMap;
use tonic::Status;

/// Returns the values that the instance's revision and its image use, by the secrets' names.
pub(super) fn of_instance(
    store: &Store,
    sealer: &Sealer,
    placement: &Placement,
) -> Result<BTreeMap<String, Vec<u8>>, Status> {
    let cluster = &placement.cluster;
    let job = store.get::<Job>(&format!("{cluster}/{}", placement.instance));
    if let Some(build) = job.as_ref().and_then(|job| job.build.as_ref()) {
        return values(store, sealer, cluster, build.order.recipe.secrets.values(), &[]);
    }
    let revision = store.get::<Revision>(RevisionKey(cluster, &placement.revision));
    let revision =
        revision.ok_or_else(|| Status::not_found("the instance's revision is not kept any more"))?;
    // A job gets the values that a new instance of its service would get.
    let service = job.and_then(|_| store.get::<Service>(cluster));
    let restart = service.map_or_else(|| placement.restart.clone(), |service| service.restart);
    let generation = InstanceGeneration { cluster: cluster.clone(), revision: revision.id.clone(), restart };
    let previous = store.read(|store| PreviousSecrets::read(store, &cluster.org));
    // The host alone has the password of its image's registry, and the sidecar what it adds to requests.
    values(store, sealer, cluster, revision.spec.instance_secrets(), &previous.of(&generation))
}

/// Returns the values with which the gateways of a region reach an external service.
pub(super) fn of_gateway(
    store: &Store,
    sealer: &Sealer,
    cluster: &ClusterName,
    region: &RegionName,
) -> Result<BTreeMap<String, Vec<u8>>, Status> {
    let service = store.get::<Service>(cluster);
    let revision = service.and_then(|service| service.target);
    let revision = revision.and_then(|id| store.get::<Revision>(RevisionKey(cluster, &id)));
    match revision.filter(|revision| revision.spec.regions.contains_key(region)) {
        Some(revision) => values(store, sealer, cluster, revision.spec.gateway_secrets(), &[]),
        None => Err(Status::permission_denied("the gateways of that region do not reach the service")),
    }
}

/// The service's collector, if it is at `endpoint` and the node has something to send there.
pub(super) fn collector_of(
    store: &Store,
    node: &Node,
    cluster: &ClusterName,
    endpoint: &str,
) -> Option<TelemetrySpec> {
    let target = store.get::<Service>(cluster)?.target?;
    let spec = *store.get::<Revision>(RevisionKey(cluster, &target))?.spec.telemetry?;
    let is_concerned = node.roles.has(Role::Edge)
        || node.roles.has(Role::Gateway)
        || !placed_on(store, node, cluster).is_empty();
    (is_concerned && spec.endpoint == endpoint).then_some(spec)
}

/// Returns the header fields for an app's collector.
pub(super) fn of_collector(
    store: &Store,
    sealer: &Sealer,
    node: &Node,
    cluster: &ClusterName,
    endpoint: &str,
) -> Result<BTreeMap<String, Vec<u8>>, Status> {
    let spec = collector_of(store, node, cluster, endpoint)
        .ok_or_else(|| Status::permission_denied("this node has nothing for that collector"))?;
    values(store, sealer, cluster, spec.headers.iter(), &[])
}

fn values<'a>(
    store: &Store,
    sealer: &Sealer,
    cluster: &ClusterName,
    names: impl Iterator<Item = &'a SecretName>,
    overrides: &[&Secret],
) -> Result<BTreeMap<String, Vec<u8>>, Status> {
    let ClusterName { org, app, .. } = cluster;
    let value = |name: &SecretName| {
        let secret = overrides.iter().copied().find(|secret| secret.name == *name).cloned();
        let secret = secret.or_else(|| Secret::of_app(org, app, name, |tail| store.get_raw(tail)));
        let secret = secret.ok_or_else(|| Status::not_found(missing(app, name)))?;
        let value = open(sealer, &secret).map_err(|error| {
            tracing::error!(%org, secret = %name, %error, "a secret cannot be opened");
            Status::data_loss(format!("control cannot open the secret `{name}`: set it again"))
        })?;
        Ok((name.to_string(), value))
    };
    names.map(value).collect()
}
