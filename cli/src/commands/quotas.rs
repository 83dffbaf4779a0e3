//! `atoll orgs quota`

use super::support::with_org;
use super::{api, api_to_change};
use crate::api::encode;
use crate::args::{Global, QuotaArgs};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_model::OrgName;
use atoll_model::protection::Rate;
use atoll_model::size::format_size;
use atoll_model::size::parse_size;
use http::Method;
use serde_json::{Map, Value, json};

/// Each quota's flag, and its name in the API.
const QUOTAS: [(&str, &str); 16] = [
    ("apps", "apps"),
    ("instances", "instances"),
    ("domains", "domains"),
    ("bundles", "bundle_bytes"),
    ("addresses", "addresses"),
    ("requests", "requests"),
    ("memory", "memory_bytes"),
    ("cpu", "cpu_millis"),
    ("disk", "disk_bytes"),
    ("volumes", "volume_bytes"),
    ("backups", "backup_bytes"),
    ("default-memory", "default_memory_bytes"),
    ("default-cpu", "default_cpu_millis"),
    ("default-disk", "default_disk_bytes"),
    ("default-volume-size", "default_volume_bytes"),
    ("require-microvms", "require_microvms"),
];

pub(super) async fn run(args: QuotaArgs, global: &Global) -> Outcome {
    let given = QUOTAS.into_iter().zip([
        args.apps,
        args.instances,
        args.domains,
        args.bundles,
        args.addresses,
        args.requests,
        args.memory,
        args.cpu,
        args.disk,
        args.volumes,
        args.backups,
        args.default_memory,
        args.default_cpu,
        args.default_disk,
        args.default_volume_size,
        args.require_microvms,
    ]);
    let changes =
        given.filter_map(|((flag, key), text)| Some(read(flag, &text?).map(|value| (key.to_owned(), value))));
    let changes = changes.collect::<Outcome<Map<_, _>>>()?;
    let api = if changes.is_empty() { api(global) } else { api_to_change(global) }?;
    let path = with_org("/v1/quotas", args.org.as_ref().map(OrgName::as_str));
    let mut view = api.get(&path).await?;
    if !changes.is_empty() {
        let wanted: Value = view["set"].as_object().cloned().into_iter().flatten().chain(changes).collect();
        api.change(
            Method::PUT,
            &format!("/v1/orgs/{}/quotas", encode(&out::cell(&view["org"]))),
            Some(&wanted),
        )
        .await?;
        view = api.get(&path).await?;
    }
    match global.output {
        Format::Json => out::json(&view),
        Format::Table => table(&view, &QUOTAS),
    }
    let names = |key: &str| {
        let services = view[key].as_array().filter(|services| !services.is_empty())?;
        Some(Vec::from_iter(services.iter().map(out::cell)).join(", "))
    };
    if let Some(names) = names("outside_microvms") {
        out::note(&format!(
            "warning: these services and their jobs get no microVM until their next deploy: {names}"
        ));
    }
    if let Some(names) = names("outside_disk_quotas") {
        let advice = atoll_api_types::orgs::Quotas::DISK_LIMITS_ADVICE;
        out::note(&format!("warning: the quotas don't limit the files of {names}; {advice}"));
    }
    Ok(())
}

/// Shows the use of the quotas that an operator has set, below another table.
pub(super) fn show_use(view: &Value) {
    let is_limited = |(_, key): &(&str, &str)| !view["set"][key].is_null() && !view["used"][key].is_null();
    let quotas = Vec::from_iter(QUOTAS.into_iter().filter(is_limited));
    if !quotas.is_empty() {
        out::data("");
        table(view, &quotas);
    }
}

fn table(view: &Value, quotas: &[(&str, &str)]) {
    let rows = quotas.iter().map(|(flag, key)| {
        let quota = shown(&view["quotas"], key).unwrap_or_else(|| "none".to_owned());
        json!({ "what": flag, "used": shown(&view["used"], key), "quota": quota })
    });
    out::table(
        &[Column("WHAT", "what"), Column("USED", "used"), Column("QUOTA", "quota")],
        &Vec::from_iter(rows),
        "",
    );
    if view["quotas"]["backup_bytes"]
        .as_u64()
        .is_some_and(|most| view["used"]["backup_bytes"].as_u64() >= Some(most))
    {
        out::note("warning: the quota of backups is used up, so new backups fail");
    }
}

fn read(flag: &str, text: &str) -> Outcome<Value> {
    let value = match flag {
        _ if text == "none" => Ok(Value::Null),
        "bundles"
        | "memory"
        | "disk"
        | "volumes"
        | "backups"
        | "default-memory"
        | "default-disk"
        | "default-volume-size" => parse_size(text).map(Value::from),
        "cpu" | "default-cpu" => text
            .parse::<f64>()
            .ok()
            .filter(|cpus| (0.0..1e6).contains(cpus))
            .map(|cpus| json!((cpus * 1e3).round() as u64))
            .ok_or_else(|| "expected a number of processors, such as 0.5, or `none`".to_owned()),
        "require-microvms" => Ok(json!(text == "true")),
        "requests" => text.parse::<Rate>().map(|rate| json!(rate)),
        _ => {
            text.parse::<u64>().map(Value::from).map_err(|_| "expected a whole number, or `none`".to_owned())
        }
    };
    value.map_err(|why| Failure::usage(format!("--{flag}: {why}")))
}

fn shown(all: &Value, key: &str) -> Option<String> {
    let value = all.get(key).filter(|value| !value.is_null())?;
    Some(match value.as_u64() {
        Some(bytes) if key.ends_with("_bytes") => format_size(bytes),
        Some(millis) if key.ends_with("_millis") => (millis as f64 / 1e3).to_string(),
        _ => out::cell(value),
    })
}

/// The quotas that are set, for one cell of a table.
pub(super) fn summary(set: &Value) -> Value {
    let each: Vec<_> =
        QUOTAS.into_iter().filter_map(|(flag, key)| Some(format!("{flag} {}", shown(set, key)?))).collect();
    (!each.is_empty()).then(|| each.join(", ")).into()
}
