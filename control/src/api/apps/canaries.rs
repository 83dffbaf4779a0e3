//! Releases that go on beside the previous revision.

use crate::api::app_filter::{OfApp, app_name};
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::release_commands::{ReleaseCommand, ReleaseCommandError, follow};
use crate::apps::revision_shares::share_of;
use crate::state::caller::Caller;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Revision, Service};
use atoll_api_types::deploys::{Action, ReleaseRequest, ReleaseView};
use atoll_api_types::states::ReleaseState;
use atoll_model::{ClusterName, NameError, RevisionId, ServiceName};
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;

fn view(api: &Api, service: &Service) -> Option<ReleaseView> {
    let find = |id: &RevisionId| api.store.get::<Revision>(RevisionKey(&service.cluster, id));
    let of = |revision: &RevisionId| ReleaseView {
        app: service.cluster.app.to_string(),
        service: service.cluster.service.to_string(),
        state: ReleaseState::Starting,
        revision: revision.to_string(),
        number: find(revision).map(|revision| revision.number),
        share: "0%".to_owned(),
        step: None,
        steps: 0,
        since_ms: 0,
        note: String::new(),
    };
    if let Some(release) = &service.release {
        let spec = find(&release.revision)?.spec.release;
        return Some(ReleaseView {
            state: match (release.step, release.paused) {
                (None, _) => ReleaseState::Starting,
                (Some(_), true) => ReleaseState::Paused,
                (Some(_), false) => ReleaseState::Running,
            },
            share: share_of(release, &spec).to_string(),
            step: release.step.map(|step| step + 1),
            steps: spec.steps().len(),
            since_ms: release.step_ms,
            note: release.note.clone(),
            ..of(&release.revision)
        });
    }
    let ended = service.ended.as_ref()?;
    let (state, share) =
        if ended.promoted { (ReleaseState::Promoted, "100%") } else { (ReleaseState::Aborted, "0%") };
    let (since_ms, note) = (ended.ended_ms, ended.why.clone());
    Some(ReleaseView { state, share: share.to_owned(), since_ms, note, ..of(&ended.revision) })
}

/// Lists the canary and blue-green releases
#[utoipa::path(get, path = "/v1/releases", params(("app" = Option<String>, Query, description = "only this app"),),
    responses((status = 200, body = Vec<ReleaseView>, description = "one for each service that has or had one"),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(of): Query<OfApp>,
) -> Result<Json<Vec<ReleaseView>>, Problem> {
    let prefix = of.prefix(&caller.org)?;
    let services = api.store.list::<Service>(&prefix);
    Ok(Json(services.iter().filter_map(|service| view(&api, service)).collect()))
}

/// Pauses, resumes, promotes or aborts a release
#[utoipa::path(post, path = "/v1/apps/{app}/services/{service}/release",
    params(("app" = String, Path,), ("service" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    request_body = ReleaseRequest,
    responses((status = 200, body = ReleaseView), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn order(
    State(api): State<Api>,
    Path((app, service)): Path<(String, String)>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let service: ServiceName =
        service.parse().map_err(|error: NameError| Problem::invalid("service", error.to_string()))?;
    let cluster = ClusterName { org: caller.org.clone(), app: app_name(&app)?, service };
    let ReleaseRequest { action } = decode(&request.body)?;
    let (word, order) = match action {
        Action::Pause => ("pause", ReleaseCommand::Pause),
        Action::Resume => ("resume", ReleaseCommand::Resume),
        Action::Promote => ("promote", ReleaseCommand::Promote),
        Action::Abort => ("abort", ReleaseCommand::Abort(format!("{} ended it", caller.name))),
    };
    let (context, shown) = (api.context(), api.clone());
    change(&api, request, move |change| {
        follow(change, &context, Some(&caller), &cluster, order)?;
        caller.asked.note(&format!("{word} the release of {cluster}"));
        let service = change.get::<Service>(&cluster);
        let view = service.as_ref().and_then(|service| view(&shown, service));
        Ok((StatusCode::OK, view))
    })
    .await
}

impl From<ReleaseCommandError> for Problem {
    fn from(refusal: ReleaseCommandError) -> Self {
        match refusal {
            ReleaseCommandError::None(_) => {
                Self::not_found(format!("{refusal}; `atoll release status` shows those there are"))
            }
            ReleaseCommandError::Deploy(refusal) => refusal.into(),
        }
    }
}
