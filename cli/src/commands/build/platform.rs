//! Has the platform build a manifest's services: uploads their sources, and follows the jobs.

mod failure;
mod source;

use crate::api::{Api, encode};
use crate::commands::{bundles, interrupted, jobs, warnings};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::builds::{BuildRequest, BuildView};
use atoll_api_types::decode;
use atoll_api_types::jobs::{JobReport, JobView};
use atoll_manifest::{Build, Manifest};
use atoll_model::build::{BuildResult, SERVICE};
use atoll_model::{Bundle, ServiceName};
use http::Method;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Instant;

/// The results by service. An image that is missing here is built on this machine.
pub(in crate::commands) type PlatformBuilds = BTreeMap<ServiceName, BuildResult>;

/// How a command builds.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::commands) struct BuildOptions {
    /// Whether images are built on this machine.
    pub is_local: bool,
    /// Whether earlier builds are ignored.
    pub rebuild: bool,
    /// Whether the files were pushed to control, where nothing may be built.
    pub is_pushed: bool,
    /// Whether nothing is started. The source then stands for a result that does not exist yet.
    pub dry_run: bool,
    /// Whether this machine must not step in for a platform that can't build.
    pub no_local_build: bool,
    /// Whether the app is a preview, whose builds get other secrets.
    pub is_preview: bool,
}

/// Builds one service after the other. Those with the same source and recipe share a build.
pub(in crate::commands) async fn build_all(
    api: &Api,
    manifest: &Manifest,
    options: BuildOptions,
) -> Outcome<PlatformBuilds> {
    let mut results = PlatformBuilds::new();
    for (service, build) in
        manifest.builds.iter().filter(|(_, build)| !(options.is_local && build.makes_image()))
    {
        let is_same = |(other, of): &(&ServiceName, &Build)| {
            *of == build && manifest.sites.get(*other) == manifest.sites.get(service)
        };
        let first =
            manifest.builds.iter().find(is_same).map(|(first, _)| first).filter(|first| *first != service);
        let result = match first {
            Some(first) => results.get(first).cloned(),
            None => build_one(api, manifest, (service, build), options).await?,
        };
        results.extend(result.map(|result| (service.clone(), result)));
    }
    Ok(results)
}

/// `None` if it is an image that the platform can't build.
async fn build_one(
    api: &Api,
    manifest: &Manifest,
    (service, build): (&ServiceName, &Build),
    options: BuildOptions,
) -> Outcome<Option<BuildResult>> {
    let (source, recipe, _scratch) = source::pack(manifest, service, build, options.is_pushed).await?;
    let request = BuildRequest {
        service: service.clone(),
        source: Bundle { digest: source.list.digest().to_string(), size: source.list.size() },
        recipe,
        regions: manifest
            .services
            .get(service)
            .iter()
            .flat_map(|spec| spec.regions.keys().cloned())
            .collect(),
        rebuild: options.rebuild,
        dry_run: true,
    };
    let app = manifest.app.as_str();
    let mut view = send(api, app, &request, options).await?;
    warnings::note_warnings(&view.warnings);
    if view.result.is_none() && view.unsupported.is_empty() {
        if options.dry_run {
            out::note(&format!("{service}  this source has not been built; a deploy builds it"));
            return Ok(Some(BuildResult { bundle: request.source, healthcheck: None }));
        }
        out::note(&format!("{service}  source: {}", bundles::upload(api, &source).await?));
        view = send(api, app, &BuildRequest { dry_run: false, ..request }, options).await?;
    }
    let why = out::harmless(&view.unsupported);
    let has_local_form = build.makes_image() && !manifest.sites.contains_key(service);
    match (view.result, view.job) {
        (Some(result), _) => {
            out::note(&format!("{service}  this source has been built; `--rebuild` builds it again"));
            Ok(Some(result))
        }
        (None, Some(job)) => follow(api, app, service, &out::harmless(&job)).await.map(Some),
        (None, None) if has_local_form && options.no_local_build && options.dry_run => {
            Err(Failure::failed(format!("service {service} would be built on this machine, since {why}"))
                .fix("run `atoll plan` in a terminal"))
        }
        (None, None) if has_local_form && !options.is_pushed && !options.no_local_build => {
            out::note(&format!("{service}  is built on this machine, since {why}"));
            Ok(None)
        }
        (None, None) => Err(Failure::failed(format!("service {service} can't be built: {why}"))
            .fix("ask the operator, or deploy an image or `files` instead; nothing was changed")),
    }
}

async fn send(api: &Api, app: &str, request: &BuildRequest, options: BuildOptions) -> Outcome<BuildView> {
    let path =
        format!("/v1/apps/{}/builds{}", encode(app), if options.is_preview { "?preview=true" } else { "" });
    match api.change(Method::POST, &path, Some(&json!(request))).await {
        Ok(view) => Ok(decode(&view)?),
        Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
        Err(failure) => match api.get("/v1/openapi.json").await {
            Ok(described) if described["paths"].get("/v1/apps/{app}/builds").is_none() => Ok(BuildView {
                unsupported: "control's version runs no builds".to_owned(),
                ..BuildView::default()
            }),
            _ => Err(failure),
        },
    }
}

async fn follow(api: &Api, app: &str, service: &ServiceName, job: &str) -> Outcome<BuildResult> {
    out::note(&format!("{service}  building, job {job}"));
    let began = Instant::now();
    let report: JobReport = tokio::select! {
        ended = jobs::follow(api, app, job, Format::Table, true) => decode(&ended?)?,
        _ = tokio::signal::ctrl_c() => {
            out::note(&format!("\ndetached; the build continues, and nothing is deployed. `atoll deploy` picks it up, \
                                `atoll deploy --cancel {app}` cancels it"));
            return Err(interrupted());
        }
    };
    let Some(result) = report.job.result else { return Err(failure::explain(service, &report)) };
    out::note(&format!("{service}  built in {:.1} s", began.elapsed().as_secs_f64()));
    Ok(result)
}

/// Stops the app's builds, and returns their ids.
pub(in crate::commands) async fn cancel_all(api: &Api, app: &str) -> Outcome<Vec<String>> {
    let mut stopped = Vec::new();
    for job in api.list_as::<JobView>(&format!("/v1/jobs?app={}", encode(app))).await? {
        if job.service == SERVICE && job.ended_ms.is_none() {
            api.change(Method::DELETE, &format!("/v1/jobs/{}", encode(&job.id)), None).await?;
            stopped.push(job.id);
        }
    }
    Ok(stopped)
}
