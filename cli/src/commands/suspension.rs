//! `atoll orgs suspend` and `atoll orgs resume`

use super::api_to_change;
use crate::api::Api;
use crate::args::Global;
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::states::VolumeState;
use atoll_api_types::volumes::VolumesView;
use atoll_model::OrgName;
use atoll_os::clock::unix_ms;
use http::Method;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STOP_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) async fn suspend(name: &OrgName, no_wait: bool, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let org = api.change(Method::PUT, &path(name), None).await?;
    note_backups(&api, name).await;
    out::note(
        "warning: files that its programs have written outside volumes are discarded, as at a restart. Hosts keep \
         databases and uploads among them for three days, as far as they have room: `atoll volumes retained APP` lists \
         those, and what is lost",
    );
    if no_wait {
        report(
            &org,
            global,
            &format!("suspending {name}; `atoll orgs list` shows when everything has stopped"),
        );
    } else {
        let org = wait(&api, name, org).await?;
        report(
            &org,
            global,
            &format!(
                "{name} is suspended, and keeps its volumes; `atoll orgs resume {name}` starts it again"
            ),
        );
    }
    Ok(())
}

pub(super) async fn resume(name: &OrgName, global: &Global) -> Outcome {
    let org = api_to_change(global)?.change(Method::DELETE, &path(name), None).await?;
    report(&org, global, &format!("{name} is active; its apps serve once their instances have started"));
    Ok(())
}

async fn wait(api: &Api, name: &OrgName, mut org: Value) -> Outcome<Value> {
    let (start, mut notes) = (Instant::now(), BTreeSet::new());
    while org["state"] == "suspending" {
        let pending = org["pending"].as_array().into_iter().flatten().map(out::cell);
        if start.elapsed() > STOP_TIMEOUT {
            return Err(Failure::failed(format!("not everything of {name} has stopped yet"))
                .details(pending)
                .fix("the suspension goes on; repeat the command to wait longer"));
        }
        pending.filter(|note| notes.insert(note.clone())).for_each(|note| out::note(&note));
        tokio::time::sleep(POLL_INTERVAL).await;
        org = api
            .list("/v1/orgs")
            .await?
            .into_iter()
            .find(|org| org["name"] == name.as_str())
            .unwrap_or_default();
    }
    match org["state"] == "suspended" {
        true => Ok(org),
        false => Err(Failure::failed(format!("{name} was resumed or removed meanwhile"))),
    }
}

/// Warns of writes that have no backup. A suspension may be urgent, so it does not wait for one.
async fn note_backups(api: &Api, name: &OrgName) {
    let mut volumes = api.list_as::<VolumesView>("/v1/volumes?all_orgs=true").await.unwrap_or_default();
    volumes
        .retain(|set| set.org == name.as_str() && matches!(set.state, VolumeState::Used | VolumeState::Free));
    for VolumesView { app, service, host, backup_ms, .. } in &volumes {
        let since =
            backup_ms.map(|at_ms| format!(" of the last {}", out::age(unix_ms(), at_ms))).unwrap_or_default();
        out::note(&out::harmless(&format!("warning: {app}/{service} has its writes{since} only on {host}")));
    }
    if !volumes.is_empty() {
        out::note(&format!(
            "warning: a database of `atoll add` gets no backup until it runs again. Before a long suspension, run \
             `atoll orgs resume {name}` and `atoll platform backup`"
        ));
    }
}

fn path(name: &OrgName) -> String {
    format!("/v1/orgs/{name}/suspension")
}

fn report(org: &Value, global: &Global, message: &str) {
    out::note(message);
    if global.output == Format::Json {
        out::json(org);
    }
}
