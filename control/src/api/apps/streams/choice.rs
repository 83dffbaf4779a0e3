//! Chooses the instance of a stream.

use crate::api::{Api, Problem};
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Placement, Revision};
use crate::state::world::InstanceState;
use atoll_model::{ClusterName, Protocol};
use atoll_wire::node::InstancePort;
use std::num::NonZeroU16;

/// The named instance, or else the healthy one that is there longest: a client that connects often then gets the same.
/// A service's only instance may also fail its checks, which is when people need to look into it.
pub(super) fn choose(
    cluster: &ClusterName,
    mut placements: Vec<Placement>,
    state: impl Fn(&Placement) -> Option<InstanceState>,
    named: Option<&str>,
) -> Result<Placement, Problem> {
    let service = format!("{}/{}", cluster.app, cluster.service);
    if let Some(named) = named {
        let found = placements.into_iter().find(|placement| placement.instance.as_str() == named);
        return found.ok_or_else(|| {
            Problem::not_found(format!("{service} has no instance `{}`", named.escape_debug()))
        });
    }
    placements.sort_by(|a, b| (a.placed_ms, &a.instance).cmp(&(b.placed_ms, &b.instance)));
    let count = placements.len();
    let advice = match placements.iter().any(|placement| placement.volumes.is_some()) {
        true => ". The volumes guide says how to repair the files of a service that crashes",
        false => "",
    };
    let is_eligible = |placement: &Placement| match state(placement) {
        Some(InstanceState::Unhealthy) => count == 1,
        state => state == Some(InstanceState::Healthy),
    };
    placements.into_iter().find(is_eligible).ok_or_else(|| {
        let detail = match count {
            0 => format!("{service} has no instance now"),
            _ => format!(
                "none of the {count} instances of {service} is healthy; `atoll instances` lists them, and \
                 `--instance` picks one{advice}"
            ),
        };
        Problem::conflict("no-instance", "There is no instance", detail)
    })
}

/// The port to connect to. Only an instance with a network identity has others than its main one, which it may lack.
pub(super) fn port(
    api: &Api,
    placement: &Placement,
    number: Option<NonZeroU16>,
) -> Result<InstancePort, Problem> {
    let spec =
        api.store.get::<Revision>(RevisionKey(&placement.cluster, &placement.revision)).map(|it| it.spec);
    if let Some(number) = number.filter(|_| spec.as_ref().is_some_and(|spec| spec.network_identity)) {
        return Ok(InstancePort { number: number.get().into() });
    }
    if let Some(protocol) = spec.map(|spec| spec.protocol).filter(|protocol| !protocol.accepts_connections())
    {
        let ClusterName { app, service, .. } = &placement.cluster;
        let why = match protocol {
            Protocol::Udp => "takes datagrams only: its manifest says `protocol = \"udp\"`",
            _ => "listens on no port: its manifest says `port = false`",
        };
        return Err(Problem::conflict("no-port", "There is no port", format!("{app}/{service} {why}")));
    }
    Ok(InstancePort::default())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::state::store::objects::PlacementState;
    use atoll_model::{InstanceId, RevisionId};

    fn placed(at_ms: u64) -> Placement {
        Placement {
            instance: InstanceId::from_parts(at_ms, 1),
            cluster: "default/shop/web".parse().unwrap(),
            revision: RevisionId::from_parts(1, 1),
            region: "fra".parse().unwrap(),
            host: "fra1-host".parse().unwrap(),
            state: PlacementState::Run,
            placed_ms: at_ms,
            state_ms: at_ms,
            restart: None,
            volumes: None,
        }
    }

    #[test]
    fn the_oldest_healthy_one_unless_another_is_named() {
        let cluster = "default/shop/web".parse().unwrap();
        let all = || vec![placed(3), placed(2), placed(1)];
        let state = |placement: &Placement| {
            Some(if placement.placed_ms == 1 { InstanceState::Starting } else { InstanceState::Healthy })
        };
        let chosen = |named: Option<&str>| choose(&cluster, all(), state, named).map(|one| one.placed_ms);
        assert_eq!(chosen(None).unwrap(), 2);
        assert_eq!(chosen(Some(placed(1).instance.as_str())).unwrap(), 1);
        assert_eq!(chosen(Some("i-absent")).unwrap_err().status(), 404);
        let none = choose(&cluster, all(), |_| None, None).unwrap_err();
        assert!(format!("{none:?}").contains("none of the 3 instances"));
        let unhealthy = |all| choose(&cluster, all, |_| Some(InstanceState::Unhealthy), None).is_ok();
        assert_eq!([vec![placed(1)], all()].map(unhealthy), [true, false]);
    }
}
