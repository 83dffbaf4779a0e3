//! Shows whether gateways reach the endpoints of external services.

use crate::api::{Api, encode};
use crate::out::{self, cell};
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

/// How long a deploy waits for the gateways' first look at the endpoints, which includes their connect timeout.
const REPORT_WAIT: Duration = Duration::from_secs(8);
const ASK_EVERY: Duration = Duration::from_millis(200);
/// Endpoints whose errors are shown for a service.
const ERRORS_SHOWN: usize = 3;

fn endpoints(service: &Value) -> impl Iterator<Item = &Value> {
    service["endpoints"].as_array().into_iter().flatten()
}

/// Says after a deploy how many endpoints are reachable, and warns of the others.
pub(super) async fn note_endpoints(api: &Api, app: &str) {
    let (path, deadline) = (format!("/v1/services?app={}", encode(app)), Instant::now() + REPORT_WAIT);
    loop {
        // The deploy is done: a failure here must not look like its failure.
        let Ok(services) = api.list(&path).await else { return };
        if services.iter().flat_map(endpoints).all(|one| one["state"] != "unknown")
            || Instant::now() > deadline
        {
            return services.iter().flat_map(lines).for_each(|line| out::note(&line));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

fn lines(service: &Value) -> Vec<String> {
    let Some((healthy, all)) = counts(service) else { return Vec::new() };
    let name = format!("{}/{}", cell(&service["app"]), cell(&service["service"]));
    let first = match healthy {
        0 => format!("warning: no endpoint of {name} is reachable, so its requests fail"),
        _ => format!("{name}  {healthy}/{all} endpoints reachable"),
    };
    let error = |one: &Value| {
        format!("    {} from {}: {}", cell(&one["endpoint"]), cell(&one["region"]), cell(&one["detail"]))
    };
    let errors = endpoints(service).filter(|one| one["state"] != "healthy").take(ERRORS_SHOWN).map(error);
    std::iter::once(first).chain(errors).collect()
}

/// How many endpoints of a service are healthy, of how many; `None` if Atoll runs it.
pub(super) fn counts(service: &Value) -> Option<(usize, usize)> {
    let all = service["endpoints"].as_array()?;
    Some((all.iter().filter(|one| one["state"] == "healthy").count(), all.len()))
}

/// The endpoints of all services, each with its service's name.
pub(super) fn rows(services: &Value) -> Vec<Value> {
    let of_service = |service: &Value| {
        let mut rows: Vec<Value> = endpoints(service).filter(|one| one.is_object()).cloned().collect();
        rows.iter_mut().for_each(|row| row["service"] = service["service"].clone());
        rows
    };
    services.as_array().into_iter().flatten().flat_map(of_service).collect()
}
