//! `atoll alerts …`

use super::doctor::findings;
use super::{api, api_to_change};
use crate::api::Api;
use crate::args::{AlertsArgs, AlertsCommand, Global};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::decode;
use atoll_api_types::health::{AlertTestResponse, ReceiverView};
use http::Method;
use serde_json::Value;

pub(super) async fn run(args: AlertsArgs, global: &Global) -> Outcome {
    match args.command {
        None | Some(AlertsCommand::List) => list(global).await,
        Some(AlertsCommand::Test) => test(global).await,
    }
}

async fn read(api: &Api) -> Outcome<Value> {
    let too_old = || {
        Failure::failed("control runs an earlier version, which has no alerts")
            .fix("have an operator upgrade control with `atoll upgrade FILE`")
    };
    api.get_if_known("/v1/alerts").await?.ok_or_else(too_old)
}

async fn list(global: &Global) -> Outcome {
    let answer = read(&api(global)?).await?;
    if global.output == Format::Json {
        out::json(&answer);
        return Ok(());
    }
    for alert in items(&answer["alerts"]) {
        let since = out::date(alert["since_ms"].as_u64().unwrap_or(0));
        let delivered = if alert["delivered"] == true { "delivered" } else { "not delivered" };
        findings::print(alert, Some(&format!("since {since}, {delivered}")));
    }
    if items(&answer["alerts"]).is_empty() {
        out::note("no alert fires");
    }
    let receivers: Vec<ReceiverView> = decode(&answer["receivers"])?;
    if receivers.is_empty() {
        out::note("note: alerts are sent to nobody; `atoll help alerts` shows how to name a receiver");
    }
    failures(&receivers)
        .iter()
        .for_each(|failure| out::note(&format!("the last delivery failed: {failure}")));
    Ok(())
}

async fn test(global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    // COMPAT(7e089ae): an earlier version would only say that the path is unknown.
    read(&api).await?;
    let answer = api.change(Method::POST, "/v1/alerts/test", None).await?;
    let AlertTestResponse { receivers } = decode(&answer)?;
    let reached = receivers.iter().filter(|receiver| receiver.error.is_none());
    match global.output {
        Format::Json => out::json(&answer),
        Format::Table => {
            reached.for_each(|receiver| out::data(&format!("{}: delivered", out::cell(&receiver.name))))
        }
    }
    let failures = failures(&receivers);
    if failures.is_empty() {
        return Ok(());
    }
    Err(Failure::failed("the test message was not delivered")
        .details(failures)
        .fix("repair the receiver, or correct its settings: `atoll help alerts` shows how"))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn failures(receivers: &[ReceiverView]) -> Vec<String> {
    let failed = receivers.iter().filter(|receiver| receiver.error.is_some());
    failed.map(|receiver| format!("{}: {}", out::cell(&receiver.name), out::cell(&receiver.error))).collect()
}
