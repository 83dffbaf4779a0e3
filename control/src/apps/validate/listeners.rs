//! Checks the ports of the edges that an app wants: its own, and those that others have.

use super::Faults;
use crate::apps::Context;
use crate::apps::effect::standing;
use crate::apps::fault::Fault;
use crate::state::store::Change;
use crate::state::store::objects::Service;
use atoll_model::app::CompiledApp;
use atoll_model::listener::LISTENERS_MAX;
use atoll_model::{Listener, OrgName, ServiceName, ServiceSpec};

/// Adds the faults of one service's ports.
pub(super) fn check(name: &ServiceName, spec: &ServiceSpec, faults: &mut Faults) {
    let at = |field: &str| format!("services.{name}.listeners{field}");
    if spec.listeners.len() > LISTENERS_MAX {
        faults.add(at(""), format!("a service has at most {LISTENERS_MAX} ports"));
    }
    for (index, listener) in spec.listeners.iter().enumerate() {
        let protocol = spec.protocol_at(listener.target_port.as_ref());
        if let Err(why) = &protocol {
            faults.add(at(&format!("[{index}].target_port")), why.clone());
        }
        if protocol.is_ok_and(|protocol| !listener.suits(protocol)) {
            let what = match listener.udp {
                true => {
                    "only a service with the protocol `udp` or `tcp` has ports for datagrams at the edges"
                }
                false => "only a service with the protocol `tcp` has ports of its own at the edges",
            };
            faults.add(at(&format!("[{index}]")), what);
        }
        if listener.udp && spec.is_external() {
            faults.add(at(&format!("[{index}]")), "external endpoints get no datagrams");
        }
        for (field, what) in listener.faults() {
            faults.add(at(&format!("[{index}].{field}")), what);
        }
    }
}

/// Finds ports that another service has already. Its name is said only within the organization.
pub(super) fn taken(change: &Change<'_>, context: &Context, org: &OrgName, app: &CompiledApp) -> Vec<Fault> {
    let wanted =
        || app.services.iter().flat_map(|(name, spec)| spec.listeners.iter().map(move |one| (name, one)));
    if wanted().next().is_none() {
        return Vec::new();
    }
    let mut others: Vec<(String, Listener)> = Vec::new();
    for service in change.list::<Service>("") {
        if service.cluster.org == *org && service.cluster.app == app.app {
            continue;
        }
        let spec = standing(change, &service, None).map(|revision| revision.spec);
        let is_ours = service.cluster.org == *org;
        let whose = if is_ours { service.cluster.to_string() } else { "another organization".to_owned() };
        others.extend(
            spec.into_iter().flat_map(|spec| spec.listeners).map(|listener| (whose.clone(), listener)),
        );
    }
    let mut faults = Vec::new();
    for (at, (name, listener)) in wanted().enumerate() {
        let mut fault = |message| faults.push(Fault { field: format!("services.{name}.listeners"), message });
        if let Some((whose, _)) = others.iter().find(|(_, other)| other.conflicts(listener)) {
            fault(format!("port {} of the edges belongs to {whose}: choose another one", listener.port));
        }
        if let Some((other, _)) = wanted().take(at).find(|(_, other)| other.conflicts(listener)) {
            fault(format!("port {} of the edges belongs to `{other}` already", listener.port));
        }
        for domain in listener.sni.iter().filter(|domain| domain.ends_with(&format!(".{}", context.zone))) {
            let own = format!("{name}--{}.{}", app.app, context.zone);
            if *domain != own {
                fault(format!("`{domain}` is not this service's: in the platform's zone, it has `{own}`"));
            }
        }
    }
    faults
}
