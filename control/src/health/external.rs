//! The endpoints of external services, whether gateways reach them, and whether their service discovery works.

use crate::apps::suspension::is_suspended;
use crate::state::store::Store;
use crate::state::world::World;
use atoll_api_types::apps::{EndpointState, ExternalEndpoint};
use atoll_doctor::external::{ExternalState, RegionHealth};
use atoll_doctor::words::one_line;
use atoll_model::{ClusterName, ExternalEndpointUrl, Kind, RegionName, ServiceSpec};
use atoll_wire::record::outside_fault::Kind as FaultKind;
use atoll_wire::record::{self, OutsideAddress, OutsideFault, OutsideState};
use std::net::IpAddr;

/// Most entries for a service in one region.
const SHOWN_MAX: usize = 32;
const DETAIL_BYTES_MAX: usize = 420;
/// COMPAT(bc98f79): how a gateway of an earlier version says [`FaultKind::Pending`].
const NOT_ANSWERED: &str = "it has not answered yet";

/// An external service in one region.
#[derive(Debug)]
pub(crate) struct ExternalRegion {
    pub(crate) region: String,
    pub(crate) health: RegionHealth,
    /// Problems first.
    pub(crate) endpoints: Vec<ExternalEndpoint>,
}

/// A service in each of its regions; none if Atoll runs it, or if it is suspended.
pub(crate) fn regions_of(
    store: &Store,
    world: &World,
    cluster: &ClusterName,
    spec: &ServiceSpec,
) -> Vec<ExternalRegion> {
    if !spec.is_external() || store.read(|store| is_suspended(store, &cluster.org)) {
        return Vec::new();
    }
    let desired = store.desired_body::<record::Cluster>(Kind::CLUSTER, "", &cluster.to_string());
    let fingerprint = desired.and_then(|cluster| cluster.outside).map_or(0, |outside| outside.fingerprint());
    let catalogs = spec.catalogs.iter().map(ToString::to_string);
    let sources: Vec<String> = spec.endpoints.iter().map(ToString::to_string).chain(catalogs).collect();
    let in_region = |region: &RegionName| {
        let report = world.endpoints.get(&format!("{region}/{cluster}"));
        let report = report.filter(|report| world.is_alive(&report.gateway)).map(|report| &report.state);
        region_of(region.as_str(), &sources, fingerprint, report)
    };
    spec.regions.keys().map(in_region).collect()
}

fn region_of(
    region: &str,
    sources: &[String],
    fingerprint: u64,
    report: Option<&OutsideState>,
) -> ExternalRegion {
    let mut endpoints = Vec::new();
    for source in sources {
        let entry = |state, detail: &str| ExternalEndpoint {
            region: region.to_owned(),
            endpoint: source.clone(),
            address: None,
            state,
            detail: one_line(detail, DETAIL_BYTES_MAX),
            since_ms: None,
        };
        let Some(report) = report else {
            endpoints.push(entry(EndpointState::Unknown, "no gateway has reported it"));
            continue;
        };
        // COMPAT(bc98f79): a gateway of an earlier version does not say which settings its report is about.
        let is_earlier = report.fingerprint == 0;
        if !is_earlier && (report.fingerprint != fingerprint || report.awaits_secrets) {
            endpoints
                .push(entry(EndpointState::Pending, "the gateways have not applied the latest settings yet"));
            continue;
        }
        let count = endpoints.len();
        for fault in report.not_found.iter().filter(|fault| fault.endpoint == *source) {
            endpoints.push(ExternalEndpoint {
                since_ms: Some(fault.since_ms),
                ..entry(state_of(fault), &fault.why)
            });
        }
        for address in report.addresses.iter().filter(|address| address.endpoint == *source) {
            let shown = with_address(entry(EndpointState::Healthy, &address.fault), address);
            // Not even the number of hidden addresses shows.
            if shown.address.is_some() || !endpoints[count..].contains(&shown) {
                endpoints.push(shown);
            }
        }
        if is_earlier && endpoints.len() == count {
            endpoints.push(entry(EndpointState::Unknown, "no gateway has reported it"));
        }
    }
    endpoints.sort_by_key(|entry| entry.state);
    let health = health_of(&endpoints);
    endpoints.truncate(SHOWN_MAX);
    ExternalRegion { region: region.to_owned(), health, endpoints }
}

fn state_of(fault: &OutsideFault) -> EndpointState {
    match fault.kind() {
        FaultKind::Failed | FaultKind::Invalid => EndpointState::Failed,
        FaultKind::Pending => EndpointState::Pending,
        FaultKind::Empty => EndpointState::Empty,
        FaultKind::Unspecified if fault.why == NOT_ANSWERED => EndpointState::Pending,
        FaultKind::Partial | FaultKind::Unspecified => EndpointState::Warning,
    }
}

fn with_address(mut entry: ExternalEndpoint, told: &OutsideAddress) -> ExternalEndpoint {
    if told.refused {
        // Else tenants could look up the operator's internal names with the gateways' resolvers.
        let is_written = told
            .endpoint
            .parse::<ExternalEndpointUrl>()
            .is_ok_and(|one| one.host().parse::<IpAddr>().is_ok());
        entry.address = is_written.then(|| told.address.clone());
        entry.state = EndpointState::Refused;
        return entry;
    }
    entry.address = Some(told.address.clone());
    entry.since_ms = Some(told.stale_since_ms).filter(|since_ms| *since_ms > 0);
    if !told.fault.is_empty() {
        entry.state = EndpointState::Unhealthy;
    } else if entry.since_ms.is_some() {
        entry.state = EndpointState::Stale;
        "its source does not confirm it".clone_into(&mut entry.detail);
    }
    entry
}

/// Sums up entries that are in order.
fn health_of(entries: &[ExternalEndpoint]) -> RegionHealth {
    let has = |state| entries.iter().any(|entry| entry.state == state);
    let count_from = |state| entries.iter().filter(|entry| entry.state >= state).count();
    let (healthy, total) = (count_from(EndpointState::Stale), count_from(EndpointState::Refused));
    let problem = entries.first().filter(|entry| entry.state != EndpointState::Healthy);
    let state = match problem {
        _ if has(EndpointState::Pending) => ExternalState::Pending,
        _ if has(EndpointState::Unknown) || entries.is_empty() => ExternalState::Unknown,
        None => ExternalState::Healthy,
        Some(_) if healthy > 0 => ExternalState::Degraded,
        Some(_) if has(EndpointState::Failed) => ExternalState::Failed,
        Some(_) if total == 0 && has(EndpointState::Empty) => ExternalState::Empty,
        Some(_) => ExternalState::Down,
    };
    let described = |entry: &ExternalEndpoint| format!("{}: {}", entry.endpoint, entry.detail);
    RegionHealth {
        state,
        healthy,
        total,
        discovery_fails: has(EndpointState::Failed),
        error: problem.map(described),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use ExternalState::{Degraded, Down, Empty, Failed, Healthy, Pending, Unknown};

    const SOURCE: &str = "consul:db";

    fn address(port: u16, fault: &str) -> OutsideAddress {
        let (endpoint, address) = (SOURCE.to_owned(), format!("10.0.0.5:{port}"));
        OutsideAddress { endpoint, address, fault: fault.to_owned(), ..OutsideAddress::default() }
    }

    fn report(addresses: Vec<OutsideAddress>, fault: Option<(FaultKind, &str)>) -> OutsideState {
        let fault = fault.map(|(kind, why)| OutsideFault {
            endpoint: SOURCE.to_owned(),
            why: why.to_owned(),
            since_ms: 1,
            kind: kind.into(),
        });
        OutsideState {
            addresses,
            not_found: fault.into_iter().collect(),
            fingerprint: 7,
            ..OutsideState::default()
        }
    }

    fn view(report: &OutsideState) -> ExternalRegion {
        region_of("fra", &[SOURCE.to_owned()], 7, Some(report))
    }

    #[test]
    fn a_region_s_state_follows_from_addresses_and_faults() {
        let (up, down) = (|| address(1, ""), || address(2, "refused"));
        for (addresses, kind, state) in [
            (vec![up()], None, Healthy),
            (vec![up(), down()], None, Degraded),
            (vec![up()], Some(FaultKind::Failed), Degraded),
            (vec![up()], Some(FaultKind::Partial), Degraded),
            (vec![up()], Some(FaultKind::Pending), Pending),
            (vec![down()], None, Down),
            (vec![], Some(FaultKind::Empty), Empty),
            (vec![], Some(FaultKind::Invalid), Failed),
            (vec![down()], Some(FaultKind::Failed), Failed),
        ] {
            let health = view(&report(addresses, kind.map(|kind| (kind, "why")))).health;
            assert_eq!((health.state, health.error.is_none()), (state, state == Healthy), "{kind:?}");
        }
    }

    #[test]
    fn a_report_about_other_settings_is_neither_success_nor_failure() {
        for known in [report(vec![address(1, "")], None), report(vec![], Some((FaultKind::Failed, "401")))] {
            assert_eq!(view(&OutsideState { fingerprint: 9, ..known.clone() }).health.state, Pending);
            assert_eq!(view(&OutsideState { awaits_secrets: true, ..known }).health.state, Pending);
        }
    }

    #[test]
    fn an_earlier_gateway_fails_no_deploy() {
        let earlier = |known: OutsideState| view(&OutsideState { fingerprint: 0, ..known }).health.state;
        assert_eq!(region_of("fra", &[SOURCE.to_owned()], 7, None).health.state, Unknown);
        assert_eq!(earlier(report(vec![], None)), Unknown);
        assert_eq!(earlier(report(vec![address(1, "")], None)), Healthy);
        assert_eq!(earlier(report(vec![], Some((FaultKind::Unspecified, "401")))), Down);
        assert_eq!(earlier(report(vec![], Some((FaultKind::Unspecified, NOT_ANSWERED)))), Pending);
    }

    #[test]
    fn a_refused_address_is_shown_only_if_the_manifest_has_it() {
        let refused = |endpoint: &str, port| OutsideAddress {
            endpoint: endpoint.to_owned(),
            refused: true,
            ..address(port, "private")
        };
        let sources = ["internal.example.com:1".to_owned(), "10.0.0.5:3".to_owned()];
        let known =
            report(vec![refused(&sources[0], 1), refused(&sources[0], 2), refused(&sources[1], 3)], None);
        let ExternalRegion { health, endpoints, .. } = region_of("fra", &sources, 7, Some(&known));
        let addresses: Vec<_> = endpoints.iter().map(|entry| entry.address.as_deref()).collect();
        assert_eq!((addresses, health.total), (vec![None, Some("10.0.0.5:3")], 2));
        assert_eq!(health.error.unwrap(), "internal.example.com:1: private");
    }

    #[test]
    fn the_list_and_its_texts_are_bounded_and_problems_come_first() {
        let mut addresses: Vec<_> = (1..=500).map(|port| address(port, "")).collect();
        addresses.push(address(501, &"\x1b[2J\u{202e}".repeat(1000)));
        let ExternalRegion { health, endpoints, .. } = view(&report(addresses, None));
        assert_eq!((health.healthy, health.total, endpoints.len()), (500, 501, SHOWN_MAX));
        let detail = &endpoints[0].detail;
        assert!(detail.starts_with(" [2J ") && detail.len() <= DETAIL_BYTES_MAX + 3, "{detail}");
    }
}
