//! `atoll db status`

use crate::api::encode;
use crate::args::Global;
use crate::commands::backups::point_in_time;
use crate::commands::moments;
use crate::commands::remote_database::RemoteDatabase;
use crate::failure::Outcome;
use crate::out::{self, Format};
use atoll_api_types::volumes::BackupView;
use atoll_model::size::format_size;
use serde_json::json;

pub(super) async fn run(of: &str, global: &Global) -> Outcome {
    let remote = &RemoteDatabase::find(of, global).await?;
    let RemoteDatabase { api, app, service, database, .. } = remote;
    let mut instances = api.list(&format!("/v1/instances?app={}", encode(app))).await?;
    instances.retain(|instance| instance["service"] == service.as_str());
    let mut backups: Vec<BackupView> = api.list_as(&format!("/v1/backups?app={}", encode(app))).await?;
    backups.retain(|backup| backup.service == *service);
    let recovery = point_in_time::windows(api, app, service).await;
    let state = remote.upgrade_state().await.ok();
    let upgrade = state.as_ref().and_then(|state| state.summary(remote));
    let newest_ms = backups.iter().map(|backup| backup.created_ms).max();
    if global.output == Format::Json {
        let (recovery, error) =
            (recovery.as_ref().ok(), recovery.as_ref().err().map(|failure| &failure.what));
        out::json(&json!({
            "engine": database.title(), "instances": instances, "backups": backups.len(), "newest_backup_ms": newest_ms,
            "recovery": recovery, "recovery_error": error, "upgrade": upgrade,
        }));
        return Ok(());
    }
    let row = |name: &str, value: &str| out::data(&format!("{name:<12} {}", out::harmless(value)));
    row("engine", database.title());
    for instance in &instances {
        let [state, host] = ["state", "host"].map(|key| out::cell(&instance[key]));
        row("instance", &format!("{state}, on {host}"));
    }
    row(
        "backups",
        &newest_ms.map_or_else(
            || "none".to_owned(),
            |ms| format!("{}, the newest of {}", backups.len(), moments::show(ms)),
        ),
    );
    upgrade.iter().for_each(|summary| row("upgrade", summary));
    match recovery {
        Err(failure) => row("archive", &format!("none: {}", failure.what)),
        Ok(recovery) => {
            row(
                "archive",
                &match () {
                    () if !recovery.is_enabled => "none: only whole backups can be restored".to_owned(),
                    () if !recovery.failure.is_empty() => format!("failing: {}", recovery.failure),
                    () if point_in_time::has_gap(&recovery) => {
                        "failing: it has a gap; `atoll backups create` begins it again".to_owned()
                    }
                    () if state.is_some_and(|state| !state.has_archive)
                        || recovery.windows.iter().all(|one| one.is_superseded) =>
                    {
                        "it begins with the next backup".to_owned()
                    }
                    () => "on; it grows while the database is written to".to_owned(),
                },
            );
            point_in_time::describe(&recovery.windows).iter().for_each(|range| row("recoverable", range));
            let bytes = point_in_time::select(&recovery.windows, None).map_or(0, |latest| latest.bytes);
            if remote.size_bytes.is_some_and(|size_bytes| bytes > size_bytes / 2) {
                row(
                    "warning",
                    &format!(
                        "a restore starts with {}, and may need a larger `size`: back up more often",
                        format_size(bytes)
                    ),
                );
            }
        }
    }
    Ok(())
}
