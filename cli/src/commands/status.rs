//! `atoll status`

use super::{api, lists, undeployed};
use crate::api::encode;
use crate::args::{Global, StatusArgs};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::apps::AppStatus;
use atoll_api_types::decode;
use atoll_os::clock::unix_ms;
use serde_json::Value;

pub(super) async fn run(args: StatusArgs, global: &Global) -> Outcome {
    let Some(app) = args.app else {
        return lists::run(lists::apps(false), None, global).await;
    };
    let api = api(global)?;
    let mut status = match api.get(&format!("/v1/status/{}", encode(&app))).await {
        Err(failure) if failure.exit == Exit::Failed => match undeployed::find(&api, &app).await {
            Ok(Some(undeployed)) => return Err(undeployed::failure(&api, undeployed).await),
            _ => return Err(failure),
        },
        status => status?,
    };
    if !status.is_object() {
        return Err(Failure::failed("the API's response is not a status"));
    }
    match global.output {
        Format::Json => out::json(&status),
        Format::Table => {
            if let Some(instances) = status.get_mut("instances").and_then(Value::as_array_mut) {
                lists::number_revisions(&api, instances).await?;
            }
            show(&app, status)?;
            super::release::note_unfinished(&api, &app).await?;
        }
    }
    Ok(())
}

fn show(app: &str, mut response: Value) -> Outcome {
    let status: AppStatus = decode(&response)?;
    let warnings = super::warnings::recent(&status);
    out::data(&format!("app     {}", out::harmless(app)));
    if status.suspended {
        out::data("state   suspended");
    }
    out::data(&format!("deploy  {}", out::cell(&status.deploy.as_ref().map(|deploy| &deploy.state))));
    if let Some(cause) = status.deploy.as_ref().and_then(|deploy| deploy.cause.as_ref()) {
        out::data(&format!("failed  {}", out::harmless(&super::warnings::failure_line(cause))));
    }
    for url in &status.urls {
        out::data(&format!("url     {}", out::cell(url)));
    }
    if let Some(failure) = &status.collector_error {
        let (endpoint, error) = (out::cell(&failure.endpoint), out::cell(&failure.error));
        out::data(&format!("otlp    {endpoint} failed {} ago: {error}", out::age(unix_ms(), failure.at_ms)));
    }
    let services = [
        Column("SERVICE", "service"),
        Column("REVISION", "number"),
        Column("PUBLIC", "public"),
        Column("HEALTHY/WANTED", "regions"),
    ];
    let endpoints = super::external::rows(&status.services);
    section(&mut response, "services", &services);
    if !endpoints.is_empty() {
        let columns = [
            Column("SERVICE", "service"),
            Column("REGION", "region"),
            Column("ENDPOINT", "endpoint"),
            Column("ADDRESS", "address"),
            Column("STATE", "state"),
            Column("SINCE", "since"),
            Column("DETAIL", "detail"),
        ];
        out::data("");
        out::table(&columns, &endpoints, "");
    }
    let instances: Vec<Column> =
        std::iter::once(Column("INSTANCE", "id")).chain(lists::INSTANCE_COLUMNS).collect();
    section(&mut response, "instances", &instances);
    section(
        &mut response,
        "edges",
        &[Column("EDGE", "node"), Column("HTTPS", "https_address"), Column("HTTP", "http_address")],
    );
    warnings.iter().for_each(|line| out::note(line));
    super::warnings::note_warnings(&status.missing_volumes);
    super::warnings::note_warnings(&status.quorum_warnings);
    if status.lacks_bucket {
        out::note(
            "warning: the platform has no bucket, so this app's backups are lost if control's servers are",
        );
    }
    if let Some(text) = separation(&status) {
        out::note(&format!("note: {text}"));
    }
    if status.instances.iter().any(|instance| instance.isolated == Some(false)) {
        out::note(
            "note: instances without a private network have no service names, and can bypass `egress`; see `atoll doctor`",
        );
    }
    Ok(())
}

/// Says what separates the instances from each other.
fn separation(status: &AppStatus) -> Option<&'static str> {
    let has =
        |kind: &str| status.instances.iter().any(|instance| instance.separated.as_deref() == Some(kind));
    let are_isolated = status.instances.iter().all(|instance| instance.isolated != Some(false));
    if has("none") && are_isolated {
        return Some(
            "nothing separates the files of these programs from others on their hosts: they run as the host's user",
        );
    }
    if has("sandbox") && are_isolated && !has("vm") {
        return Some(
            "each service has a user and files of its own on its hosts, and each instance a network",
        );
    }
    if has("none") {
        return Some(
            "nothing separates these programs from others on their hosts: they run as the host's user",
        );
    }
    if has("vm") {
        return Some(match has("sandbox") || has("container") {
            true => {
                "only some instances have a virtual machine of their own; `-o json` has `separated` for each"
            }
            false => "each instance has a virtual machine of its own",
        });
    }
    if has("sandbox") {
        return Some(
            "each service has a user and files of its own on its hosts; programs share the host's network",
        );
    }
    has("container").then_some("each instance has a container and a network of its own")
}

fn section(status: &mut Value, key: &str, columns: &[Column]) {
    let Some(rows) = status.get_mut(key).and_then(Value::as_array_mut) else { return };
    out::data("");
    lists::for_people(rows);
    out::table(columns, rows, &format!("no {key}"));
}
