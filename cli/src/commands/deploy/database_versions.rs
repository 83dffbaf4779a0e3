//! Refuses a deploy whose database could not read its data.

use crate::api::{Api, encode};
use crate::commands::remote_database::LABEL;
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_manifest::{Manifest, VERSION_LABEL};
use atoll_model::ServiceName;
use serde_json::Value;

/// The major version of a service's PostgreSQL, if the manifest shows it.
pub(in crate::commands) fn version_in(manifest: &Manifest, service: &ServiceName) -> Option<u64> {
    manifest.services.get(service)?.labels.get(VERSION_LABEL)?.parse().ok()
}

/// Refuses to stop a healthy database for a version that can't read its data.
pub(super) async fn check(api: &Api, manifest: &Manifest, only: Option<&ServiceName>) -> Outcome {
    match conflict(api, manifest, only).await? {
        Some((what, fix)) => Err(Failure::failed(format!("nothing was deployed: {what}")).fix(fix)),
        None => Ok(()),
    }
}

/// Warns of a plan that [`check`] would refuse.
pub(super) async fn warn(api: &Api, manifest: &Manifest, only: Option<&ServiceName>) -> Outcome {
    if let Some((what, fix)) = conflict(api, manifest, only).await? {
        out::note(&format!("warning: `atoll deploy` would be refused: {what}; {fix}"));
    }
    Ok(())
}

/// Describes a database that could not read its data, and what to do.
async fn conflict(
    api: &Api,
    manifest: &Manifest,
    only: Option<&ServiceName>,
) -> Outcome<Option<(String, String)>> {
    let app = manifest.app.as_str();
    for name in manifest.services.keys().filter(|name| only.is_none_or(|only| only == *name)) {
        let Some(engine) = manifest.services[name].labels.get(LABEL) else { continue };
        let Some(detail) = api.get_if_known(&format!("/v1/apps/{}", encode(app))).await? else { break };
        let label = detail["spec"][name.as_str()]["spec"]["labels"][VERSION_LABEL].as_str();
        let Some(present) = label.and_then(|label| label.parse::<u64>().ok()) else { continue };
        let (next, fix) = match version_in(manifest, name) {
            _ if engine != "postgres" => {
                (out::harmless(engine), "give the new database another name".to_owned())
            }
            Some(next) if next > present => (
                format!("version {next}"),
                format!(
                    "`atoll db upgrade {app}/{name}` converts it; for a preview, delete that and deploy it again"
                ),
            ),
            Some(next) if next < present => {
                (format!("version {next}"), format!("keep version {present} in {}", manifest.file))
            }
            _ => continue,
        };
        let is_healthy =
            |instance: &Value| instance["service"] == name.as_str() && instance["state"] == "healthy";
        if api.list(&format!("/v1/instances?app={}", encode(app))).await?.iter().any(is_healthy) {
            let what = format!("{app}/{name} has data of PostgreSQL {present}, which {next} can't read");
            return Ok(Some((what, fix)));
        }
    }
    Ok(None)
}
