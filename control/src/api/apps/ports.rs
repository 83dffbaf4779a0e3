//! Checks a deploy's named ports against what runs.

use crate::state::store::Store;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Revision, Service};
use atoll_model::app::CompiledApp;
use atoll_model::{ClusterName, OrgName, PortName, ServiceName};
use std::collections::BTreeSet;

/// Warns of routes and listeners for a port that the running revision lacks: they apply before its instances are gone.
pub(super) fn missing_at_present(store: &Store, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let mut used: BTreeSet<(&ServiceName, &PortName)> = BTreeSet::new();
    for route in app.hosts.iter().flat_map(|host| &host.routes) {
        used.extend(route.targets().filter_map(|(service, _)| Some((service, route.port.as_ref()?))));
    }
    for (service, spec) in &app.services {
        used.extend(
            spec.listeners.iter().filter_map(|listener| Some((service, listener.target_port.as_ref()?))),
        );
    }
    let warning = |(service, port): (&ServiceName, &PortName)| {
        let cluster = ClusterName { org: org.clone(), app: app.app.clone(), service: service.clone() };
        let current = store.get::<Service>(&cluster)?.current?;
        let running = store.get::<Revision>(RevisionKey(&cluster, &current))?;
        (!running.spec.ports.contains_key(port)).then(|| {
            format!(
                "the running instances of `{service}` have no port `{port}`, and refuse its traffic until they are \
                 replaced, also during a canary; to avoid that, deploy the port before what leads to it"
            )
        })
    };
    used.into_iter().filter_map(warning).collect()
}
