//! Refuses settings that an older control would accept and drop.

use crate::api::Api;
use crate::failure::{Failure, Outcome};
use atoll_manifest::Manifest;
use atoll_model::ServiceSpec;
use atoll_model::spec::keys;
use serde_json::Value;

/// COMPAT(bc98f79): the fields that 3a0bc0ae has added.
const ADDED_BY_3A0BC0AE: [&str; 10] = [
    "port",
    "container",
    "scrub_command",
    "built",
    "site",
    "xds",
    "app_protocol",
    "ports",
    "templates",
    "egress_inspected",
];

/// The fields that a service sets, and that an earlier release lacks.
fn recent_fields(spec: &ServiceSpec) -> Vec<String> {
    let Ok(Value::Object(fields)) = serde_json::to_value(spec) else { return Vec::new() };
    let is_recent = |field: &String| match field.as_str() {
        "container" => spec.container.has_overrides(),
        field => ADDED_BY_3A0BC0AE.contains(&field) || !ServiceSpec::FIELDS_OF_3A0BC0AE.contains(&field),
    };
    fields.into_iter().map(|(field, _)| field).filter(is_recent).collect()
}

/// The keys with which a service sets a field.
fn keys_of(spec: &ServiceSpec, field: &str) -> String {
    let set = spec.changed_keys(&ServiceSpec::default());
    let keys = keys::all().filter(|key| {
        set.contains(&key.name) && key.fields().any(|path| path.split('.').next() == Some(field))
    });
    keys.map(|key| format!("`{}`", key.name)).collect::<Vec<_>>().join(", ")
}

/// Asks control only if the manifest has such a setting.
pub(super) async fn check(api: &Api, manifest: &Manifest) -> Outcome {
    let services = manifest.compile().services;
    let used: Vec<_> = services
        .iter()
        .flat_map(|(name, spec)| recent_fields(spec).into_iter().map(move |field| (name, spec, field)))
        .collect();
    if used.is_empty() {
        return Ok(());
    }
    let described = api.get("/v1/openapi.json").await?;
    let known = &described["components"]["schemas"]["ServiceSpec"]["properties"];
    let Some((service, spec, field)) = used.iter().find(|(.., field)| known.get(field).is_none()) else {
        return Ok(());
    };
    let keys = keys_of(spec, field);
    Err(Failure::failed(format!(
        "control's version does not support {keys} as the service `{service}` has it"
    ))
    .place(manifest.file.clone())
    .fix("ask the operator to upgrade the platform; nothing was changed"))
}
