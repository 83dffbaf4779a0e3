//! Warns of a launched app's databases that nothing has connected to. A driver among the dependencies does not show
//! that the app uses it: it may keep its data in SQLite instead.

use crate::api::{Api, encode};
use crate::out;
use atoll_api_types::decode;
use atoll_api_types::traffic::ConnectionEdge;
use atoll_manifest::Manifest;
use std::time::Duration;

/// Sidecars' counts reach control within seconds.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const POLLS_MAX: usize = 16;

pub(super) async fn note(api: &Api, manifest: &Manifest) {
    let app = manifest.app.as_str();
    let databases = manifest.services.iter().filter(|(_, spec)| spec.is_database());
    let mut unused = Vec::from_iter(databases.map(|(name, _)| name));
    for poll in 0..POLLS_MAX {
        if unused.is_empty() {
            return;
        }
        if poll > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // The launch has succeeded, whatever becomes of this.
        let Some(links) = connections(api, app).await else { return };
        unused.retain(|name| {
            !links.iter().any(|link| link.opened > 0 && link.destination == format!("{app}/{name}"))
        });
    }
    for name in unused {
        out::note(&format!(
            "warning: nothing has connected to `{name}` so far. If `atoll graph {app}` shows no connection after you \
             have used the app, it does not read that database's URL, and keeps its data elsewhere"
        ));
    }
}

/// `None` if control does not count them.
async fn connections(api: &Api, app: &str) -> Option<Vec<ConnectionEdge>> {
    let traffic = api.get(&format!("/v1/traffic?app={}", encode(app))).await.ok()?;
    decode(traffic.get("connections")?).ok()
}
