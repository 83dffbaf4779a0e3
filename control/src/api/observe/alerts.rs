//! Lists alerts, and tries their delivery.

use super::doctor::place;
use crate::api::{Api, Problem};
use crate::apps::Caller;
use crate::health::alerts::{HOW_TO_SET, Receiver};
use crate::state::attach::RequestPool;
use atoll_api_types::health::{AlertTestResponse, AlertView, AlertsView, ReceiverView};
use atoll_doctor::Finding;
use atoll_doctor::alerts::Alert;
use atoll_doctor::message::Message;
use axum::extract::State;
use axum::{Extension, Json};
use futures_util::future::join_all;

/// The alerts that fire now
#[utoipa::path(get, path = "/v1/alerts", responses((status = 200, body = AlertsView)))]
pub(in crate::api) async fn list(State(api): State<Api>) -> Json<AlertsView> {
    let receivers = &api.alerting.receivers;
    let view = |alert: Alert| AlertView {
        delivered: !receivers.is_empty()
            && receivers.iter().all(|receiver| alert.is_known_to(receiver.name())),
        since_ms: alert.since_ms,
        finding: Finding { severity: alert.level, ..alert.finding },
    };
    Json(AlertsView {
        alerts: api.alerting.firing().into_iter().map(view).collect(),
        receivers: receivers
            .iter()
            .map(|one| ReceiverView { name: one.name().to_owned(), error: one.failure() })
            .collect(),
    })
}

/// Sends a test message to each receiver
#[utoipa::path(post, path = "/v1/alerts/test",
    responses((status = 200, body = AlertTestResponse), (status = 409, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn test(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<AlertTestResponse>, Problem> {
    if api.alerting.receivers.is_empty() {
        return Err(Problem::conflict(
            "no-receiver",
            "There is no receiver",
            format!("alerts have no receiver: {HOW_TO_SET}"),
        ));
    }
    let _place = place(&api, RequestPool::Platform, &caller)?;
    let receivers =
        join_all(api.alerting.receivers.iter().map(|receiver| try_one(receiver, &api.config.zone))).await;
    Ok(Json(AlertTestResponse { receivers }))
}

async fn try_one(receiver: &Receiver, zone: &str) -> ReceiverView {
    ReceiverView { name: receiver.name().to_owned(), error: receiver.send(&Message::test(zone)).await.err() }
}
