//! Refuses settings that an older control would accept and drop.

use crate::api::Api;
use crate::failure::{Failure, Outcome};
use atoll_manifest::Manifest;
use atoll_model::ServiceSpec;

/// The fields of a service that the previous release lacks, each with what it is in a manifest.
fn recent_fields(spec: &ServiceSpec) -> impl Iterator<Item = (&'static str, &'static str)> {
    let all = [
        (spec.port.is_some(), "port", "a number as `port` without an image"),
        (spec.container.has_overrides(), "container", "settings of a container, such as `args` or `mount`"),
        (!spec.scrub_command.is_empty(), "scrub_command", "`scrub_command`"),
        (spec.built.is_some(), "built", "a `build` with commands and without `image`"),
        (spec.site.is_some(), "site", "`static`"),
        (spec.xds, "xds", "`xds`"),
        (spec.app_protocol.is_some(), "app_protocol", "the protocols `redis` and `postgres`"),
        (!spec.ports.is_empty(), "ports", "`ports`"),
        (!spec.templates.is_empty(), "templates", "references in `env`"),
        (!spec.egress_inspected.is_empty(), "egress_inspected", "`http` or `inspect` in `egress`"),
    ];
    all.into_iter().filter(|(is_set, ..)| *is_set).map(|(_, field, what)| (field, what))
}

/// Asks control only if the manifest has such a setting.
pub(super) async fn check(api: &Api, manifest: &Manifest) -> Outcome {
    let services = manifest.compile().services;
    let used: Vec<_> = services
        .iter()
        .flat_map(|(name, spec)| recent_fields(spec).map(move |field| (name, field)))
        .collect();
    if used.is_empty() {
        return Ok(());
    }
    let described = api.get("/v1/openapi.json").await?;
    let known = &described["components"]["schemas"]["ServiceSpec"]["properties"];
    let Some((service, (_, what))) = used.iter().find(|(_, (field, _))| known.get(field).is_none()) else {
        return Ok(());
    };
    Err(Failure::failed(format!(
        "control's version does not support {what}, which the service `{service}` has"
    ))
    .place(manifest.file.clone())
    .fix("ask the operator to upgrade the platform; nothing was changed"))
}
