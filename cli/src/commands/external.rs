//! Shows whether gateways find and reach the endpoints of external services.

use crate::api::{Api, encode};
use crate::failure::Failure;
use crate::out::{self, cell};
use atoll_api_types::apps::{EndpointState, ExternalEndpoint, ServiceView};
use atoll_doctor::external::{ExternalState, RegionHealth};
use atoll_os::clock::unix_ms;
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

/// How long a deploy waits for a gateway's first report. One of an earlier version may never send any.
const REPORT_WAIT: Duration = Duration::from_secs(8);
/// How long it waits for a catalog's first answer: longer than the gateway does.
const DISCOVERY_WAIT: Duration = Duration::from_secs(40);
/// How long it waits for a failure from before the deploy to end: longer than a gateway's pause between attempts.
const RETRY_WAIT: Duration = Duration::from_secs(12);
const ASK_EVERY: Duration = Duration::from_millis(200);

/// An external service's health in each of its regions.
fn regions(service: &ServiceView) -> impl Iterator<Item = (&String, &RegionHealth)> {
    service.regions.iter().filter_map(|(name, region)| Some((name, region.external.as_ref()?)))
}

fn has_state(service: &ServiceView, state: ExternalState) -> bool {
    regions(service).any(|(_, health)| health.state == state)
}

fn name(service: &ServiceView) -> String {
    format!("{}/{}", cell(&service.app), cell(&service.service))
}

/// Says after a deploy how many endpoints are reachable, and warns of problems. Returns the services as they are then.
pub(super) async fn note_endpoints(api: &Api, app: &str, started_ms: u64) -> Vec<ServiceView> {
    let (path, begun) = (format!("/v1/services?app={}", encode(app)), Instant::now());
    let mut has_noted = false;
    loop {
        // The deploy is done: a failure here must not look like its failure.
        let Ok(services) = api.list_as(&path).await else { return Vec::new() };
        let waits_for =
            |state, most| begun.elapsed() < most && services.iter().any(|one| has_state(one, state));
        // Its cause may have been removed just now.
        let may_recover =
            begun.elapsed() < RETRY_WAIT && services.iter().any(|one| failed_before(one, started_ms));
        if !waits_for(ExternalState::Unknown, REPORT_WAIT)
            && !waits_for(ExternalState::Pending, DISCOVERY_WAIT)
            && !may_recover
        {
            services.iter().flat_map(lines).for_each(|line| out::note(&line));
            return services;
        }
        if begun.elapsed() > REPORT_WAIT && !std::mem::replace(&mut has_noted, true) {
            out::note(&format!("{}  waiting for service discovery", out::harmless(app)));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// The failure of a deploy that leaves one of its services without an endpoint because service discovery fails.
pub(super) fn discovery_failure(
    services: &[ServiceView],
    is_deployed: impl Fn(&str) -> bool,
) -> Option<Failure> {
    let failed = services.iter().find(|one| is_deployed(&one.service) && has_failed(one))?;
    let app = cell(&failed.app);
    let what =
        format!("{app} is deployed, but {} has no endpoint: its service discovery fails", name(failed));
    Some(Failure::failed(what).fix(format!(
        "check the service's `discover` and its secrets; the gateways keep trying, and `atoll status {app}` shows the result"
    )))
}

fn has_failed(service: &ServiceView) -> bool {
    let may_serve =
        [ExternalState::Healthy, ExternalState::Degraded, ExternalState::Pending, ExternalState::Unknown]
            .iter()
            .any(|state| has_state(service, *state));
    has_state(service, ExternalState::Failed) && !may_serve
}

fn failed_before(service: &ServiceView, time_ms: u64) -> bool {
    let is_earlier =
        |one: &ExternalEndpoint| one.state == EndpointState::Failed && one.since_ms < Some(time_ms);
    has_failed(service) && service.endpoints.iter().any(is_earlier)
}

fn lines(service: &ServiceView) -> Vec<String> {
    let Some((healthy, all)) = counts(service) else { return Vec::new() };
    let name = name(service);
    let is_everywhere = |state: ExternalState| regions(service).all(|(_, health)| health.state == state);
    let first = match healthy {
        _ if is_everywhere(ExternalState::Healthy) => format!("{name}  {healthy}/{all} endpoints reachable"),
        1.. => format!("warning: {name} has {healthy}/{all} endpoints reachable, and a problem"),
        _ if has_state(service, ExternalState::Unknown) || has_state(service, ExternalState::Pending) => {
            format!("warning: it is unknown whether an endpoint of {name} is reachable")
        }
        _ if is_everywhere(ExternalState::Empty) => {
            format!(
                "warning: service discovery lists no endpoint of {name}, so its requests fail until it does"
            )
        }
        _ => format!("warning: no endpoint of {name} is reachable, so its requests fail"),
    };
    let error = |(region, health): (&String, &RegionHealth)| {
        Some(format!("    {}: {}", out::harmless(region), out::harmless(health.error.as_deref()?)))
    };
    std::iter::once(first).chain(regions(service).filter_map(error)).collect()
}

/// How many endpoints of a service are healthy, of how many, summed over its regions; `None` if Atoll runs it.
fn counts(service: &ServiceView) -> Option<(usize, usize)> {
    let counts = regions(service).map(|(_, health)| (health.healthy, health.total));
    counts.reduce(|sum, region| (sum.0 + region.0, sum.1 + region.1))
}

/// An external service's regions, for a table; `None` if Atoll runs it.
pub(super) fn summary(service: &ServiceView) -> Option<String> {
    let of_region = |(region, health): (&String, &RegionHealth)| {
        let (state, healthy, total) = (cell(&health.state), health.healthy, health.total);
        match health.state {
            ExternalState::Unknown | ExternalState::Pending => format!("{} {state}", out::harmless(region)),
            _ => format!("{} {healthy}/{total} endpoints {state}", out::harmless(region)),
        }
    };
    Some(regions(service).map(of_region).collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}

/// The endpoints of all services, each with its service's name.
pub(super) fn rows(services: &[ServiceView]) -> Vec<Value> {
    let row = |service: &ServiceView, endpoint: &ExternalEndpoint| {
        let mut row = serde_json::json!(endpoint);
        row["service"] = service.service.as_str().into();
        row["since"] = endpoint.since_ms.map(|since_ms| out::age(unix_ms(), since_ms)).into();
        row
    };
    services
        .iter()
        .flat_map(|service| service.endpoints.iter().map(|endpoint| row(service, endpoint)))
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_api_types::decode;
    use serde_json::json;

    fn service(fra: &str, was: &str) -> ServiceView {
        let region = |state: &str| {
            let error = (state != "healthy").then_some("consul:db: \x1b[2Jno");
            json!({ "external": { "state": state, "healthy": u8::from(state == "healthy"), "total": 1, "error": error } })
        };
        decode(
            &json!({ "app": "shop", "service": "db", "regions": { "fra": region(fra), "was": region(was) } }),
        )
        .unwrap()
    }

    #[test]
    fn a_deploy_fails_only_if_discovery_fails_and_no_region_may_serve() {
        let fails = |fra, was| discovery_failure(&[service(fra, was)], |_| true).is_some();
        assert!(fails("failed", "failed") && fails("failed", "down") && fails("failed", "empty"));
        assert!(!fails("failed", "healthy") && !fails("failed", "unknown") && !fails("failed", "pending"));
        assert!(!fails("empty", "empty") && !fails("down", "down"));
        assert!(discovery_failure(&[service("failed", "failed")], |name| name == "web").is_none());
    }

    #[test]
    fn every_problem_is_a_warning_with_its_region_and_stays_text() {
        assert_eq!(lines(&service("healthy", "healthy")), ["shop/db  2/2 endpoints reachable"]);
        for (fra, was, warning) in [
            ("healthy", "failed", "1/2 endpoints reachable, and a problem"),
            ("empty", "empty", "lists no endpoint"),
            ("failed", "unknown", "it is unknown"),
            ("down", "failed", "no endpoint of shop/db is reachable"),
        ] {
            let text = lines(&service(fra, was)).join("\n");
            assert!(text.starts_with("warning: ") && text.contains(warning), "{text}");
            assert!(text.contains("was: consul:db: ") && !text.contains('\x1b'), "{text}");
        }
    }

    #[test]
    fn an_earlier_control_says_nothing_of_endpoints() {
        let earlier =
            decode(&json!({ "app": "shop", "service": "db", "regions": { "fra": { "healthy": 0 } } }))
                .unwrap();
        assert!(lines(&earlier).is_empty() && summary(&earlier).is_none() && !has_failed(&earlier));
    }
}
