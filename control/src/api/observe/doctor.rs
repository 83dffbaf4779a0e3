//! Examines the platform, or the caller's apps.

use crate::api::app_filter::app_name;
use crate::api::{Api, Problem};
use crate::apps::Caller;
use crate::health::doctor::{self, VERSION, dns};
use crate::state::attach::RequestPool;
use atoll_api_types::health::DoctorReport;
use atoll_doctor::Report;
use atoll_process::fair_share::FairPermit;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use http::StatusCode;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(in crate::api) struct DoctorQuery {
    app: Option<String>,
}

/// Examines all nodes, regions, certificates, domains and services now
#[utoipa::path(get, path = "/v1/doctor", responses((status = 200, body = DoctorReport), (status = 429, body = Problem)))]
pub(in crate::api) async fn platform(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<DoctorReport>, Problem> {
    let _place = place(&api, RequestPool::Platform, &caller)?;
    let (mut report, names) = doctor::examine(&api.sources()).await;
    let sources = api.sources();
    let (of_names, of_paths) = tokio::join!(dns::examine(&sources, names), doctor::paths::examine(&sources));
    report.findings.extend(of_names.into_iter().chain(of_paths));
    report.findings.extend(api.alerting.examine(&api.config.zone));
    Ok(Json(DoctorReport { version: VERSION.to_owned(), findings: report.summary("platform") }))
}

/// Examines the certificates, domains and services of the caller's organization now
#[utoipa::path(get, path = "/v1/doctor/apps", params(("app" = Option<String>, Query,)),
    responses((status = 200, body = DoctorReport), (status = 422, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn apps(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(DoctorQuery { app }): Query<DoctorQuery>,
) -> Result<Json<DoctorReport>, Problem> {
    let whole = match app {
        Some(app) => format!("{}/{}", caller.org, app_name(&app)?),
        None => caller.org.to_string(),
    };
    let _place = place(&api, RequestPool::Apps, &caller)?;
    let apps = doctor::apps::examine(&api.sources(), format!("{whole}/")).await;
    let mut report = Report { findings: apps.findings, ..Report::default() };
    report.findings.extend(dns::examine(&api.sources(), apps.names).await);
    Ok(Json(DoctorReport { version: VERSION.to_owned(), findings: report.summary(&whole) }))
}

pub(in crate::api) fn place(api: &Api, reading: RequestPool, caller: &Caller) -> Result<FairPermit, Problem> {
    api.attached.admit(reading, &caller.org).map_err(|_| {
        let detail = "too many checks are running; try again in a few seconds";
        Problem::new(StatusCode::TOO_MANY_REQUESTS, "too-many-checks", "Too many checks", detail)
    })
}
