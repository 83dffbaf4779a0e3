//! Builds: jobs that make a bundle or an image from a source.

use super::bundles::blocking;
use crate::api::app_filter::app_name;
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::builds::{self, BuildRefusal};
use crate::apps::{pending, preview, recovery};
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Job};
use atoll_api_types::builds::{BuildRequest, BuildView};
use atoll_model::RegionName;
use atoll_process::clock::unix_ms;
use axum::Json;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct BuildParams {
    preview: bool,
}

/// Builds a source on a host, unless the same source and recipe have been built
#[utoipa::path(post, path = "/v1/apps/{app}/builds",
    params(("app" = String, Path, description = "it need not exist yet"), ("Idempotency-Key" = Option<String>, Header,),
        ("preview" = Option<bool>, Query, description = "the app will be a preview, so the build gets a preview's secrets")),
    request_body = BuildRequest,
    responses((status = 200, body = BuildView, description = "nothing was started"),
        (status = 201, body = BuildView, description = "`/v1/jobs/{id}` and `/v1/logs` show how it goes"),
        (status = 409, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn create(
    State(api): State<Api>,
    Path(app): Path<String>,
    Query(params): Query<BuildParams>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let cluster = builds::cluster(&caller.org, app_name(&app)?);
    let mut asked: BuildRequest = decode(&request.body)?;
    if let Some((field, why)) = asked.recipe.fault() {
        return Err(Problem::invalid(format!("build.{field}"), why));
    }
    let regions = regions(&api, &asked.regions)?;
    if params.preview {
        api.store.read(|store| preview::check_name(store, &cluster.org, &cluster.app))?;
    }
    let warnings = api.store.read(|store| {
        let app = store.get::<App>(AppKey(&cluster.org, &cluster.app));
        match params.preview || app.is_some_and(|app| app.expires_ms.is_some()) {
            true => preview::secrets::resolve_build(store, &cluster.org, &cluster.app, &mut asked.recipe),
            false => Vec::new(),
        }
    });
    let build = builds::describe(&api.store, &cluster, &asked, api.config.docker_hub_mirror.as_ref())?;
    let earlier = builds::earlier(&api.store, &cluster, &build.key).filter(|_| !asked.rebuild);
    let known = earlier.clone().map(|job| job.id);
    let (bundles, org, source) = (api.bundles.clone(), caller.org.clone(), asked.source);
    let (earlier, source_fault) = blocking(move || {
        let is_kept =
            |job: &Job| job.result().is_some_and(|result| bundles.fault(&org, &result.bundle).is_none());
        Ok((earlier.filter(is_kept), bundles.fault(&org, &source)))
    })
    .await?;
    let obstacle = builds::obstacle(&api.world.borrow(), &regions, &build).filter(|_| earlier.is_none());
    if earlier.is_some() || obstacle.is_some() || asked.dry_run {
        // Nothing changes.
        caller.asked.settle();
        let view = BuildView {
            job: earlier.as_ref().map(|job| job.id.to_string()),
            result: earlier.and_then(|job| job.result().cloned()),
            unsupported: obstacle.unwrap_or_default().to_owned(),
            warnings,
        };
        return Ok(Json(view).into_response());
    }
    if let Some(why) = source_fault {
        return Err(Problem::invalid("source", why));
    }
    change(&api, request, move |change| {
        // The deploy would be refused, after minutes of building.
        if change.get::<App>(AppKey(&cluster.org, &cluster.app)).is_none() {
            pending::free(change, &cluster.org, &cluster.app)?;
        }
        let job = match builds::succeeded_since(change, &cluster, &build.key, known.as_ref()) {
            Some(job) if !asked.rebuild => job,
            _ => builds::start(change, (&caller.name, unix_ms()), cluster, build, regions)?,
        };
        caller.asked.note(&format!("job {}", job.id));
        Ok((
            StatusCode::CREATED,
            BuildView { job: Some(job.id.to_string()), warnings, ..BuildView::default() },
        ))
    })
    .await
}

fn regions(api: &Api, asked: &[RegionName]) -> Result<Vec<RegionName>, Problem> {
    let known = api.context.regions.all();
    if let Some(unknown) = asked.iter().find(|region| !known.contains(region)) {
        let known: Vec<&str> = known.iter().map(RegionName::as_str).collect();
        return Err(Problem::invalid(
            "regions",
            format!("unknown region `{unknown}`; the regions are {}", known.join(", ")),
        ));
    }
    let map = api.store.read(recovery::region_map);
    let asked = Vec::from_iter(asked.iter().map(|region| map.get(region).unwrap_or(region)));
    Ok(known.iter().filter(|region| asked.is_empty() || asked.contains(region)).cloned().collect())
}

impl From<BuildRefusal> for Problem {
    fn from(refusal: BuildRefusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            BuildRefusal::NoSecret(_) | BuildRefusal::BinarySecret(_) => Self::invalid("build.secrets", text),
            BuildRefusal::TooMany => Self::conflict("too-many-jobs", "Too many jobs", text),
            BuildRefusal::Store(error) => error.into(),
        }
    }
}
