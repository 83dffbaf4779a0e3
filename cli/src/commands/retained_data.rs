//! `atoll volumes retained` and `atoll volumes download`

use crate::api::{Api, encode};
use crate::args::Global;
use crate::commands::support::{FIX, app_of_this_folder};
use crate::commands::{api, download};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::apps::AppStatus;
use atoll_api_types::volumes::{RetainedDataList, RetainedDataView};
use atoll_model::size::format_size;
use atoll_os::clock::unix_ms;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const DRAIN_WAIT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const COLUMNS: [Column; 6] = [
    Column("ID", "id"),
    Column("SERVICE", "service"),
    Column("ENDED", "ended"),
    Column("EXPIRES IN", "expires"),
    Column("SIZE", "size"),
    Column("PATHS", "paths"),
];

pub(super) async fn list(app: Option<String>, global: &Global) -> Outcome {
    let list = fetch(&api(global)?, &chosen_app(app, global)?).await?;
    if global.output == Format::Json {
        out::json(&json!(list));
        return Ok(());
    }
    let row = |archive: &RetainedDataView| {
        json!({
            "id": archive.id, "service": archive.service, "ended": format!("{} ago", out::age(unix_ms(), archive.ended_ms)),
            "expires": out::age(archive.expires_ms, unix_ms()), "size": format_size(archive.bytes),
            "paths": if archive.paths.is_empty() { "other files".to_owned() } else { archive.paths.join(", ") },
        })
    };
    out::table(&COLUMNS, &Vec::from_iter(list.archives.iter().map(row)), "no retained data");
    for RetainedDataView { id, losses, .. } in &list.archives {
        losses.iter().for_each(|loss| out::note(&out::harmless(&format!("warning: {id}: {loss}"))));
    }
    for host in &list.unreachable_hosts {
        out::note(&format!("warning: host {} does not answer, and may have more", out::cell(host)));
    }
    Ok(())
}

pub(super) async fn save(id: &str, file: Option<PathBuf>, global: &Global) -> Outcome {
    let path =
        format!("/v1/apps/{}/retained-data/{}/archive", encode(&chosen_app(None, global)?), encode(id));
    let file = download::destination(file, format!("retained-{}.tar", encode(id)), global)?;
    download::save(&api(global)?, (&path, "run this command again"), &file, global).await
}

/// Says what has become of the data that instances have left since a time. `is_deployed`: their successors serve.
pub(super) async fn note_since(api: &Api, app: &str, since_ms: u64, is_deployed: bool) {
    if tokio::time::timeout(DRAIN_WAIT, await_drains(api, app)).await.is_err() {
        out::note(&format!(
            "warning: an instance with data outside its volumes is still stopping; `atoll volumes retained {}` then lists that",
            out::harmless(app)
        ));
    }
    // The change has ended, whatever becomes of this.
    let archives = fetch(api, app).await.unwrap_or_default().archives;
    let mut instances = BTreeSet::new();
    for archive in archives.iter().filter(|one| one.ended_ms >= since_ms && instances.insert(&one.instance)) {
        describe(app, archive, is_deployed).iter().for_each(|line| out::note(&out::harmless(line)));
    }
}

/// A deploy ends before its previous instances have, and their data is retained only then.
async fn await_drains(api: &Api, app: &str) {
    let has_data =
        |status: AppStatus| status.instances.iter().any(|one| one.draining && !one.ephemeral_data.is_empty());
    while api.get_as(&format!("/v1/status/{}", encode(app))).await.is_ok_and(has_data) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn describe(app: &str, archive: &RetainedDataView, is_deployed: bool) -> Vec<String> {
    let RetainedDataView { id, service, paths, adopted_paths, losses, .. } = archive;
    let mut lines = Vec::from_iter(adopted_paths.iter().map(|path| match is_deployed {
        true => format!("{app}/{service}: its new volume has the files of `{path}`"),
        false => format!(
            "warning: {app}/{service}: the files of `{path}` are in its new volume now, and the previous revision runs \
             without them: deploy again with that volume"
        ),
    }));
    let is_left = |path: &&String| !adopted_paths.iter().any(|adopted| Path::new(path).starts_with(adopted));
    let left = Vec::from_iter(paths.iter().filter(is_left).map(String::as_str));
    let content = if losses.is_empty() { "that data, and its other new files" } else { "a part of its data" };
    lines.extend((!left.is_empty()).then(|| {
        format!(
            "warning: {app}/{service} goes on without `{}`; for three days, `atoll volumes download {id} --app {app}` \
             gets {content}",
            left.join("`, `")
        )
    }));
    lines.extend(losses.iter().map(|loss| format!("warning: {app}/{service}: {loss}")));
    lines
}

async fn fetch(api: &Api, app: &str) -> Outcome<RetainedDataList> {
    api.get_as(&format!("/v1/apps/{}/retained-data", encode(app))).await
}

fn chosen_app(app: Option<String>, global: &Global) -> Outcome<String> {
    let app = app.or_else(|| global.app.clone()).or_else(app_of_this_folder);
    app.ok_or_else(|| Failure::usage("which app?").fix(FIX))
}
