//! The data that an app's instances have left outside their volumes. Only their hosts know of it.

use crate::api::app_filter::app_name;
use crate::api::problem::too_many;
use crate::api::{Api, Problem, audit_calls, auth};
use crate::state::attach::{AskError, RequestPool};
use crate::state::caller::Caller;
use crate::state::store::objects::{Placement, RetiredInstance};
use atoll_api_types::volumes::{RetainedDataList, RetainedDataView};
use atoll_model::NodeName;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures_util::future::join_all;
use futures_util::stream;
use http::{StatusCode, header};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Lists the data that an app's instances have left outside their volumes, newest first
#[utoipa::path(get, path = "/v1/apps/{app}/retained-data", params(("app" = String, Path,)),
    responses((status = 200, body = RetainedDataList), (status = 422, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
) -> Result<Json<RetainedDataList>, Problem> {
    let _permit = api.attached.admit(RequestPool::Streams, &caller.org).map_err(too_many)?;
    collect(&api, &caller, &app).await.map(Json)
}

/// Only the instances that the store knows count, so that an earlier owner of the name keeps its data to itself.
async fn collect(api: &Api, caller: &Caller, app: &str) -> Result<RetainedDataList, Problem> {
    let prefix = format!("{}/{}/", caller.org, app_name(app)?);
    let retired = api.store.list::<RetiredInstance>(&prefix).into_iter().map(|retired| retired.placement);
    let placements = retired.chain(api.store.list::<Placement>(&prefix));
    let placements = BTreeMap::from_iter(placements.map(|one| (one.instance.to_string(), one)));
    let hosts = BTreeSet::from_iter(placements.values().map(|placement| &placement.host));
    let answers =
        join_all(hosts.iter().map(|host| api.attached.list_retained_data(host, &prefix, ANSWER_TIMEOUT)));
    let mut list = RetainedDataList::default();
    for (host, answer) in hosts.iter().zip(answers.await) {
        let archives = answer.unwrap_or_else(|error| {
            // COMPAT(3a0bc0ae): such a host retains nothing.
            list.unreachable_hosts.extend((!matches!(error, AskError::TooOld(_))).then(|| host.to_string()));
            Vec::new()
        });
        list.archives.extend(archives.into_iter().filter_map(|archive| {
            let placement = placements.get(&archive.instance).filter(|one| one.host == **host)?;
            Some(RetainedDataView {
                id: archive.id,
                service: placement.cluster.service.to_string(),
                instance: archive.instance,
                host: host.to_string(),
                ended_ms: archive.ended_ms,
                expires_ms: archive.expires_ms,
                bytes: archive.bytes,
                paths: archive.paths,
                adopted_paths: archive.adopted_paths,
                losses: archive.losses,
            })
        }));
    }
    list.archives.sort_by_key(|archive| std::cmp::Reverse(archive.ended_ms));
    Ok(list)
}

/// Downloads the data that an instance has left outside its volumes
#[utoipa::path(get, path = "/v1/apps/{app}/retained-data/{id}/archive",
    params(("app" = String, Path,), ("id" = String, Path,)),
    responses((status = 200, body = Vec<u8>, content_type = "application/x-tar", description =
        "a tar archive with the paths that the program has used; after a later error, the response breaks off"),
        (status = 404, body = Problem), (status = 409, body = Problem), (status = 422, body = Problem),
        (status = 429, body = Problem)))]
pub(in crate::api) async fn download(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path((app, id)): Path<(String, String)>,
) -> Result<Response, Problem> {
    let permit = api.attached.admit(RequestPool::Streams, &caller.org).map_err(too_many)?;
    let archive = collect(&api, &caller, &app).await?.archives.into_iter().find(|archive| archive.id == id);
    let archive = archive.ok_or_else(|| {
        Problem::not_found(format!("no host that answers has the retained data `{}`", id.escape_debug()))
    })?;
    let unreadable = |cause: String| Problem::conflict("unreadable-data", "The data can't be read", cause);
    let host = archive.host.parse::<NodeName>().map_err(|error| unreadable(error.to_string()))?;
    let link =
        api.attached.open_retained_data(&host, id).await.map_err(|error| unreadable(error.to_string()))?;
    caller.asked.note(&format!("download retained data {} of {app}/{}", archive.id, archive.service));
    audit_calls::unless_settled(&api, &caller, StatusCode::OK).await;
    let chunks = stream::unfold((link, permit, api.store.clone(), caller), |mut state| async {
        let ((_, receiver), _, store, caller) = &mut state;
        let chunk = receiver.next().await.filter(|_| auth::is_good(store, caller))?;
        Some((Ok::<_, !>(chunk), state))
    });
    let fields = [
        (header::CONTENT_TYPE, "application/x-tar".to_owned()),
        (header::CONTENT_LENGTH, archive.bytes.to_string()),
    ];
    Ok((fields, Body::from_stream(chunks)).into_response())
}
