//! `atoll source`

use super::support::named_or_here;
use super::{api, api_to_change, interrupted};
use crate::api::{Api, encode};
use crate::args::{Database, Global, SourceArgs, SourceCommand, SourceSetArgs};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::decode;
use atoll_api_types::sources::{SourceDatabase, SourceSpec, SourceSync, SourceView, SyncOptions};
use atoll_api_types::states::VolumeState;
use atoll_api_types::volumes::VolumesView;
use atoll_os::clock::unix_ms;
use http::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long control may be unreachable while a sync is followed. Its next leader repeats the sync.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);

pub(super) async fn run(args: SourceArgs, global: &Global) -> Outcome {
    let app = named_or_here(global.app.clone())?;
    let (path, app) = (format!("/v1/apps/{}/source", encode(&app)), out::harmless(&app));
    let is_json = global.output == Format::Json;
    let answer = match args.command.unwrap_or(SourceCommand::Show) {
        SourceCommand::Show => {
            let answer = api(global)?.get(&path).await?;
            if !is_json {
                show(&api(global)?, &decode(&answer)?);
            }
            answer
        }
        SourceCommand::Set(args) => {
            let api = api_to_change(global)?;
            let known = api.get_if_known(&path).await?.as_ref().map(decode::<SourceView>).transpose()?;
            let spec = edited(known.unwrap_or_default().spec, args);
            let answer = api.change(Method::PUT, &path, Some(&json!(spec))).await?;
            note_left_volumes(&api, &app).await;
            if !is_json {
                show(&api, &SourceView { sync: None, ..decode(&answer)? });
            }
            let key =
                if answer["deploy_key"].is_string() { "add the deploy key to the repository, " } else { "" };
            out::note(&format!("{key}then run `atoll source deploy --app {app}`"));
            answer
        }
        SourceCommand::Deploy { no_wait, overwrite, leave_data } => {
            let (api, options) = (api_to_change(global)?, json!(SyncOptions { overwrite, leave_data }));
            let queued = api.change(Method::POST, &format!("{path}/syncs"), Some(&options)).await?;
            out::note(&format!("{app}  queued"));
            if no_wait { queued } else { follow_until_interrupt(&api, &path, &decode(&queued)?).await? }
        }
        SourceCommand::Remove => {
            let answer = api_to_change(global)?.change(Method::DELETE, &path, None).await?;
            out::note(&format!("{app} has no source any more; what runs keeps running"));
            answer
        }
    };
    if is_json {
        out::json(&answer);
    }
    Ok(())
}

/// Applies the arguments to the present source. Without them, a push would deploy another branch.
fn edited(mut spec: SourceSpec, args: SourceSetArgs) -> SourceSpec {
    let database = |database: &Database| match database {
        Database::Postgres => SourceDatabase::Postgres,
        Database::Mysql => SourceDatabase::Mysql,
        Database::Redis => SourceDatabase::Redis,
    };
    if args.url.is_some() {
        spec = SourceSpec { url: args.url, image: None, port: None, ..spec };
    } else if args.image.is_some() {
        spec = SourceSpec { image: args.image, url: None, branch: None, ..spec };
    }
    spec.branch = args.branch.or(spec.branch).filter(|branch| !branch.is_empty());
    spec.port = args.port.or(spec.port);
    spec.databases.extend(args.databases.iter().map(database));
    spec.databases
        .retain(|known| !args.removed_databases.iter().map(database).any(|removed| removed == *known));
    spec
}

async fn note_left_volumes(api: &Api, app: &str) {
    let sets: Vec<VolumesView> =
        api.list_as(&format!("/v1/volumes?app={}", encode(app))).await.unwrap_or_default();
    for set in sets.iter().filter(|set| set.state == VolumeState::Free) {
        out::note(&out::harmless(&format!(
            "warning: a service `{}` gets the data that an earlier one has left; `atoll volumes remove {}` deletes that",
            set.service, set.id
        )));
    }
}

fn show(api: &Api, view: &SourceView) {
    let SourceSpec { url, branch, image, port, databases } = &view.spec;
    let is_path = view.webhook_url.as_ref().is_some_and(|url| url.starts_with('/'));
    let origin = if is_path { api.address() } else { String::new() };
    let databases = Vec::from_iter(databases.iter().map(out::cell)).join(", ");
    for (label, value) in [
        ("repository", url.clone()),
        ("branch", branch.clone()),
        ("image", image.clone()),
        ("port", port.map(|port| port.to_string())),
        ("databases", Some(databases).filter(|names| !names.is_empty())),
        ("set by", Some(view.by.clone())),
        ("deploy key", view.deploy_key.clone()),
        ("webhook URL", view.webhook_url.as_ref().map(|url| format!("{origin}{url}"))),
        ("webhook secret", view.webhook_secret.clone()),
        ("last deploy", view.sync.as_ref().map(state)),
        ("next deploy", view.is_queued.then(|| "queued".to_owned())),
    ] {
        value.iter().for_each(|value| out::data(&format!("{label:<15} {}", out::harmless(value))));
    }
    view.sync
        .iter()
        .flat_map(|sync| &sync.output)
        .for_each(|line| out::data(&format!("    {}", out::harmless(line))));
    if is_path && origin.starts_with("https") {
        out::note(
            "note: a git server won't trust the certificate at that URL; the operator can set `public_name`",
        );
    }
}

fn state(sync: &SourceSync) -> String {
    let age = out::age(unix_ms(), sync.ended_ms.unwrap_or(sync.started_ms));
    match (sync.ended_ms, sync.has_succeeded) {
        (None, _) => format!("running for {age}"),
        (Some(_), true) => format!("succeeded {age} ago"),
        (Some(_), false) => format!("failed {age} ago"),
    }
}

async fn follow_until_interrupt(api: &Api, path: &str, queued: &SourceView) -> Outcome<Value> {
    tokio::select! {
        ended = follow(api, path, queued) => ended,
        _ = tokio::signal::ctrl_c() => {
            out::note("\ndetached; the deploy continues, and `atoll source` shows it");
            Err(interrupted())
        }
    }
}

/// Shows the output of the syncs that start after the one in `queued`, until none is left.
async fn follow(api: &Api, path: &str, queued: &SourceView) -> Outcome<Value> {
    let earlier_ms = queued.sync.as_ref().map(|sync| sync.started_ms);
    let (mut shown, mut answered) = ((0, 0), Instant::now());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let answer = match api.get(path).await {
            Err(failure) if failure.exit == Exit::Unreachable && answered.elapsed() < UNREACHABLE_MAX => {
                continue;
            }
            answer => answer?,
        };
        answered = Instant::now();
        let SourceView { sync, is_queued, app, .. } = decode(&answer)?;
        let Some(sync) = sync.filter(|sync| Some(sync.started_ms) != earlier_ms) else { continue };
        let known = if shown.0 == sync.started_ms { shown.1 } else { 0 };
        if sync.omitted_lines > known {
            out::note(&format!("({} lines are left out)", sync.omitted_lines - known));
        }
        let new = sync.output.iter().skip(usize::saturating_sub(known, sync.omitted_lines));
        new.for_each(|line| out::note(&out::harmless(line)));
        shown = (sync.started_ms, sync.omitted_lines + sync.output.len());
        if sync.ended_ms.is_some() && !is_queued {
            let what = format!("the deploy of {} from its source has failed", out::harmless(&app));
            return if sync.has_succeeded { Ok(answer) } else { Err(Failure::failed(what)) };
        }
    }
}
