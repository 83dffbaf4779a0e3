//! The source of an app: the repository or the image from which control deploys it.

use crate::api::app_filter::app_name;
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::{Caller, object_id, pending, sources};
use crate::artifacts::git::credentials::{DeployKey, webhook_secret};
use crate::artifacts::git::url::{RepositoryUrl, is_branch};
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{ApiToken, App, AppSource, SyncTrigger, TokenRole, VolumeSet};
use atoll_api_types::sources::{SourceDatabase, SourceSpec, SourceView, SyncOptions};
use atoll_model::{AppName, Image};
use atoll_process::clock::unix_ms;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;

/// Maximum sources of one organization.
const SOURCES_MAX: usize = 500;

fn view(api: &Api, caller: &Caller, source: AppSource) -> SourceView {
    let url = source.spec.url.as_deref().and_then(|url| url.parse::<RepositoryUrl>().ok());
    let origin = api.config.public_name.as_deref().map(|name| api.config.url(name)).unwrap_or_default();
    let progress = api.syncs.progress(&source.id).filter(|_| source.running.is_some());
    // Without a line, it may still find that the branch has no new commit.
    let progress = progress.filter(|sync| !sync.output.is_empty());
    SourceView {
        app: source.app.to_string(),
        deploy_key: url
            .iter()
            .find(|url| url.is_ssh())
            .map(|_| DeployKey::of(&api.sealer, &source).public_text()),
        webhook_url: url.as_ref().map(|_| format!("{origin}/hooks/{}/{}", source.org, source.app)),
        webhook_secret: url
            .filter(|_| caller.role >= TokenRole::Deploy)
            .map(|_| webhook_secret(&api.sealer, &source)),
        is_queued: source.queued.is_some() || (source.running.is_some() && progress.is_none()),
        sync: progress.or(source.last),
        spec: source.spec,
        by: source.by,
    }
}

fn find(store: &Change<'_>, caller: &Caller, app: &AppName) -> Result<AppSource, Problem> {
    let source = store.get::<AppSource>(&AppSource::tail(&caller.org, app));
    source
        .ok_or_else(|| Problem::not_found(format!("`{app}` has no source; `atoll source set` gives it one")))
}

fn check_enabled(api: &Api) -> Result<(), Problem> {
    let detail =
        "this platform deploys from no repository or image by itself: its operator can set `control.git`";
    api.git.as_ref().map(drop).ok_or_else(|| Problem::conflict("git-disabled", "Sources are off", detail))
}

fn check_spec(spec: &SourceSpec) -> Result<(), Problem> {
    match (&spec.url, &spec.image) {
        (Some(url), None) => {
            url.parse::<RepositoryUrl>().map_err(|error| Problem::invalid("url", error.to_string()))?;
        }
        (None, Some(image)) => {
            Image::reference_fault(image).map_or(Ok(()), |what| Err(Problem::invalid("image", what)))?;
        }
        _ => return Err(Problem::invalid("url", "name either a repository or an image")),
    }
    if spec.branch.as_deref().is_some_and(|branch| spec.url.is_none() || !is_branch(branch)) {
        return Err(Problem::invalid(
            "branch",
            "it must be the name of one branch of a repository, such as `main`",
        ));
    }
    if spec.port.is_some_and(|port| spec.image.is_none() || port == 0) {
        return Err(Problem::invalid("port", "it must be a port of an image, from 1 to 65535"));
    }
    if [SourceDatabase::Postgres, SourceDatabase::Mysql].iter().all(|one| spec.databases.contains(one)) {
        return Err(Problem::invalid("databases", "DATABASE_URL can name only one of PostgreSQL and MySQL"));
    }
    Ok(())
}

/// Refuses a caller whose access is meant to end soon, and an app that can't be deployed.
fn check_permitted(change: &Change<'_>, caller: &Caller, app: &AppName) -> Result<(), Problem> {
    let token = change.get::<ApiToken>(&format!("{}/{}", caller.org, caller.hash));
    if token.is_some_and(|token| token.is_of_job) {
        let detail =
            "a CI job can't set a source, which would outlast its token: sign in, or use an API token";
        return Err(Problem::conflict("job-token", "The token is a CI job's", detail));
    }
    match change.get::<App>(AppKey(&caller.org, app)) {
        None => Ok(pending::free(change, &caller.org, app)?),
        Some(stored) if stored.expires_ms.is_some() || pending::removal(change, &stored).is_some() => {
            let detail = format!("`{app}` is a preview, or is being deleted: choose another name");
            Err(Problem::conflict("temporary-app", "The app is temporary", detail))
        }
        Some(_) => Ok(()),
    }
}

/// An app's source, and its running or last sync
#[utoipa::path(get, path = "/v1/apps/{app}/source", params(("app" = String, Path,)),
    responses((status = 200, body = SourceView), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
) -> Result<Json<SourceView>, Problem> {
    let app = app_name(&app)?;
    let source = api.store.read(|store| find(store, &caller, &app))?;
    Ok(Json(view(&api, &caller, source)))
}

/// Sets the repository or the image of an app, which need not exist yet; nothing is deployed
#[utoipa::path(put, path = "/v1/apps/{app}/source",
    params(("app" = String, Path,), ("Idempotency-Key" = Option<String>, Header,),
        ("If-None-Match" = Option<String>, Header, description = "`*`: only if neither the app, its source nor its volumes exist")),
    request_body = SourceSpec,
    responses((status = 200, body = SourceView), (status = 409, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn set(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (app, caller, shared) = (app_name(&app)?, request.caller.clone(), api.clone());
    let spec: SourceSpec = decode(&request.body)?;
    check_spec(&spec)?;
    let must_be_new = request.headers.contains_key(http::header::IF_NONE_MATCH);
    check_enabled(&api)?;
    change(&api, request, move |change| {
        check_permitted(change, &caller, &app)?;
        let known = find(change, &caller, &app).ok();
        if must_be_new && (known.is_some() || change.get::<App>(AppKey(&caller.org, &app)).is_some()) {
            let detail = format!("the app `{app}` exists already: choose another name");
            return Err(Problem::conflict("app-exists", "The app exists", detail));
        }
        if must_be_new && !change.tails::<VolumeSet>(&format!("{}/{app}/", caller.org)).is_empty() {
            let detail = format!(
                "a deleted app `{app}` has left volumes, whose data a new one would get: choose another name, or remove \
                 them with `atoll volumes remove`"
            );
            return Err(Problem::conflict("app-exists", "The app exists", detail));
        }
        if known.is_none() && change.tails::<AppSource>(&format!("{}/", caller.org)).len() >= SOURCES_MAX {
            let detail =
                format!("an organization has at most {SOURCES_MAX} sources: remove what is not used");
            return Err(Problem::conflict("limit-reached", "There is no room", detail));
        }
        caller.asked.note(spec.url.as_ref().or(spec.image.as_ref()).map_or("", String::as_str));
        let (by, host_key) = (caller.name.clone(), String::new());
        let source = match known {
            Some(known) => AppSource { spec, by, host_key, ..known },
            None => AppSource {
                id: object_id(unix_ms()),
                org: caller.org.clone(),
                app,
                spec,
                by,
                host_key,
                commit: None,
                queued: None,
                running: None,
                last: None,
            },
        };
        change.put(&source)?;
        Ok((StatusCode::OK, view(&shared, &caller, source)))
    })
    .await
}

/// Deploys an app from its source, with the branch's newest commit or with what the image's tag means now
#[utoipa::path(post, path = "/v1/apps/{app}/source/syncs",
    params(("app" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)), request_body = SyncOptions,
    responses((status = 202, body = SourceView), (status = 404, body = Problem), (status = 409, body = Problem),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn sync(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (app, caller, shared) = (app_name(&app)?, request.caller.clone(), api.clone());
    let trigger = SyncTrigger::User(decode(&request.body)?);
    let queued = change(&api, request, move |change| {
        let source = find(change, &caller, &app)?;
        check_enabled(&shared)?;
        Ok((StatusCode::ACCEPTED, view(&shared, &caller, sources::queue(change, source, trigger)?)))
    });
    queued.await.inspect(|_| api.syncs.notify())
}

/// Removes an app's source, with its deploy key and its webhook; the app keeps running
#[utoipa::path(delete, path = "/v1/apps/{app}/source",
    params(("app" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = SourceView), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (app, caller) = (app_name(&app)?, request.caller.clone());
    change(&api, request, move |change| {
        let AppSource { spec, by, .. } = find(change, &caller, &app)?;
        sources::forget(change, &caller.org, &app);
        Ok((StatusCode::OK, SourceView { app: app.to_string(), spec, by, ..SourceView::default() }))
    })
    .await
}
