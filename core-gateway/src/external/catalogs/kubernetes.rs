//! Follows the `EndpointSlices` of a Kubernetes service: lists them once, and then watches them from that version on.

mod ports;
mod slices;

use self::ports::Service;
use self::slices::Slices;
use super::server::{Server, escaped, lines, next};
use super::{CatalogListing, WatchEnd};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(30);
/// The server ends a watch after so long. It goes on with another one.
const WATCH: Duration = Duration::from_secs(60);
/// Shortest time between two watches.
const BETWEEN: Duration = Duration::from_secs(1);
/// Most pages of a list. A server may return short or empty ones.
const PAGES_MAX: usize = 100;

#[derive(Debug, Deserialize)]
struct Page {
    metadata: ListMetadata,
    items: Option<Vec<Value>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMetadata {
    /// Required, so that no other answer is taken for an empty list.
    resource_version: String,
    #[serde(rename = "continue")]
    further: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    object: Value,
}

/// The endpoints that the manifest asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Query<'a> {
    pub(super) namespace: &'a str,
    pub(super) selector: &'a str,
    /// A port's name or number. Empty: the only one.
    pub(super) port: &'a str,
}

pub(super) async fn follow(
    server: &Server,
    query: Query<'_>,
    report: &(impl Fn(CatalogListing) + Sync),
) -> Result<!, WatchEnd> {
    let path = format!(
        "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices?labelSelector={}",
        escaped(query.namespace),
        escaped(query.selector)
    );
    let (mut slices, mut version) = list(server, &path).await?;
    loop {
        // A new `port` of a Service changes no slice, so Services are read again before each watch.
        read_services(server, query, &mut slices, true).await?;
        report(slices.listed(query));
        let target = format!(
            "{path}&watch=1&allowWatchBookmarks=true&timeoutSeconds={}&resourceVersion={}",
            WATCH.as_secs(),
            escaped(&version)
        );
        let mut events = lines(server.ask(&target, server.bearer()?, None, WAIT).await?);
        while let Some(Event { kind, object }) = next(&mut events, WATCH + WAIT).await? {
            if let Some(newer) = object["metadata"]["resourceVersion"].as_str() {
                newer.clone_into(&mut version);
            }
            match kind.as_str() {
                "ADDED" | "MODIFIED" => slices.set(&object)?,
                "DELETED" => slices.remove(&object),
                "ERROR" => return Err(ended_by(&object)),
                // A bookmark only has a newer version.
                _ => continue,
            }
            read_services(server, query, &mut slices, false).await?;
            report(slices.listed(query));
        }
        tokio::time::sleep(BETWEEN).await;
    }
}

/// Returns all slices, and the version from which to watch them.
async fn list(server: &Server, path: &str) -> Result<(Slices, String), WatchEnd> {
    let (mut slices, mut further) = (Slices::default(), String::new());
    for _ in 0..PAGES_MAX {
        let target = format!("{path}&limit=500{further}");
        let (_, page) = server.read::<Page>(&target, server.bearer()?, None, WAIT).await?;
        page.items.iter().flatten().try_for_each(|slice| slices.set(slice))?;
        match page.metadata.further.filter(|token| !token.is_empty()) {
            Some(token) => further = format!("&continue={}", escaped(&token)),
            None => return Ok((slices, page.metadata.resource_version)),
        }
    }
    Err(format!("the list of EndpointSlices has more than {PAGES_MAX} pages").into())
}

/// Reads the Services without which the port can't be chosen: all of them, or those whose slices have new ports.
async fn read_services(
    server: &Server,
    query: Query<'_>,
    slices: &mut Slices,
    all: bool,
) -> Result<(), WatchEnd> {
    for name in slices.services_to_read(query.port, all) {
        let target = format!("/api/v1/namespaces/{}/services/{}", escaped(query.namespace), escaped(&name));
        // The token need not have this right, and slices can exist without a Service.
        let read = server.read::<Service>(&target, server.bearer()?, None, WAIT).await;
        slices.set_service(name, read.ok().map(|(_, service)| service));
    }
    Ok(())
}

/// Reads the `Status` with which a watch ends.
fn ended_by(status: &Value) -> WatchEnd {
    // What happened since that version is not kept any more.
    if status["code"] == 410 {
        return WatchEnd::Expired;
    }
    let reason = status["message"].as_str().or_else(|| status["reason"].as_str());
    WatchEnd::Failed(format!("Kubernetes ends the watch: {}", reason.unwrap_or("it names no reason")))
}
