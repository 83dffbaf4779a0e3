//! Tells clients where the other control nodes are, so that they still find one when theirs is lost.

use super::Api;
use atoll_api_types::nodes::CONTROL_NODES_HEADER;
use axum::extract::State;
use axum::response::Response;
use http::HeaderValue;

const NAMED_MAX: usize = 7;

pub(super) async fn name_control_nodes(State(api): State<Api>, mut response: Response) -> Response {
    if !response.status().is_success() {
        return response;
    }
    let world = api.world();
    let alive =
        world.control_nodes().filter(|(name, found)| world.is_member(name) && !found.api.ip().is_loopback());
    let urls: Vec<String> =
        alive.map(|(_, found)| format!("https://{}", found.api)).take(NAMED_MAX).collect();
    if urls.len() > 1
        && let Ok(value) = HeaderValue::try_from(urls.join(","))
    {
        response.headers_mut().insert(CONTROL_NODES_HEADER, value);
    }
    response
}
