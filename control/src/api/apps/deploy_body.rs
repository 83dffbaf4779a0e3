//! Reads the request for a deploy. Its body is an app's specification, or what `GET` has returned for the app.

use crate::api::Problem;
use crate::api::changes::decode;
use crate::apps::declared::DeclaredApp;
use atoll_api_types::deploys::DeploySource;
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, HostSpec, ServiceName, ServiceSpec};
use http::HeaderMap;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct DeployBody {
    pub app: CompiledApp,
    /// Whether it has the form of `GET`. What that form leaves out then stays as it is.
    pub is_detail: bool,
}

#[derive(Deserialize)]
struct Form {
    spec: Option<IgnoredAny>,
}

/// The writable part of an `AppDetail`.
#[derive(Deserialize)]
struct WritableDetail {
    app: AppName,
    spec: BTreeMap<ServiceName, Option<WritableRevision>>,
    hosts: Vec<HostSpec>,
    /// Only names. Specifications here would be ignored, so they are refused.
    #[serde(default, rename = "services")]
    _services: Vec<String>,
}

#[derive(Deserialize)]
struct WritableRevision {
    spec: ServiceSpec,
}

impl DeployBody {
    pub(super) fn parse(body: &[u8], current: Option<&DeclaredApp>) -> Result<Self, Problem> {
        if !serde_json::from_slice(body).is_ok_and(|form: Form| form.spec.is_some()) {
            return Ok(Self { app: decode(body)?, is_detail: false });
        }
        let WritableDetail { app, spec, hosts, .. } = decode(body)?;
        let mut services: BTreeMap<_, _> =
            spec.into_iter().filter_map(|(name, revision)| Some((name, revision?.spec))).collect();
        if let Some(current) = current {
            keep_releases(&mut services, current)?;
        }
        Ok(Self {
            app: CompiledApp { app, services, hosts, generated_secrets: BTreeMap::new() },
            is_detail: true,
        })
    }
}

/// During a canary, `GET` shows the stable revision. Deploying that, or an edit of it, would silently end the canary.
fn keep_releases(
    services: &mut BTreeMap<ServiceName, ServiceSpec>,
    current: &DeclaredApp,
) -> Result<(), Problem> {
    for (name, release) in &current.releases {
        let Some(spec) = services.get_mut(name) else { continue };
        let stable = current.revisions.get(name).into_iter().flatten();
        if !stable.chain([release]).any(|revision| revision.spec == *spec) {
            let detail =
                format!("revision {} of {name} is being released: promote or abort it first", release.number);
            return Err(Problem::conflict("release-under-way", "A release is under way", detail));
        }
        spec.clone_from(&release.spec);
    }
    Ok(())
}

pub(super) fn source(headers: &HeaderMap) -> Result<Option<DeploySource>, Problem> {
    let Some(value) = headers.get(DeploySource::HEADER) else { return Ok(None) };
    let invalid = |error| {
        Problem::invalid("Atoll-Source", format!("write JSON with `commit`, `author` and `message`: {error}"))
    };
    Ok(Some(serde_json::from_slice::<DeploySource>(value.as_bytes()).map_err(invalid)?.shortened()))
}
