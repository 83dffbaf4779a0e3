//! Explains what the edges would do with a request.

use super::cache::{EdgeAnswer, ExplainedRequest, ask, domain_of, either};
use crate::api::{Api, Problem};
use crate::state::caller::Caller;
use atoll_api_types::cache::{EdgeExplanation, RequestExplanation};
use atoll_api_types::tokens::TokenRole;
use atoll_wire::node::RequestExplain;
use atoll_wire::node::ask_cache::What;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use http::Method;
use serde_json::Value;
use std::net::IpAddr;

/// What each edge would do with a request
#[utoipa::path(get, path = "/v1/explain",
    params(("url" = String, Query, description = "an address of an app: `https://shop.example.com/p?x=1`, with a port where clients have one"),
        ("method" = Option<String>, Query, description = "GET by default"),
        ("header" = Option<Vec<String>>, Query, description = "a field of the request, `Name: value`; can be given more than once"),
        ("client" = Option<String>, Query, description = "the client's address"),
        ("edge" = Option<String>, Query, description = "only this edge")),
    responses((status = 200, body = RequestExplanation), (status = 404, body = Problem), (status = 422, body = Problem),
        (status = 429, body = Problem)))]
pub(in crate::api) async fn request(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(parameters): Query<Vec<(String, String)>>,
) -> Result<Json<RequestExplanation>, Problem> {
    let ExplainedRequest { host, target, fields } = ExplainedRequest::of(&parameters)?;
    let last =
        |wanted: &str| parameters.iter().rfind(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
    let method = last("method").unwrap_or("GET");
    if method.parse::<Method>().is_err() || method.len() > 32 {
        return Err(Problem::invalid("method", "that is no method such as GET"));
    }
    let client = last("client").unwrap_or_default();
    if !client.is_empty() && client.parse::<IpAddr>().is_err() {
        return Err(Problem::invalid("client", "that is no address such as 192.0.2.7"));
    }
    let app = domain_of(&api, &caller, &host)?.cluster.app.to_string();
    let question = What::Request(RequestExplain {
        app: format!("{}/{app}", caller.org),
        host,
        target,
        method: method.to_owned(),
        fields,
        client: client.to_owned(),
    });
    let mut answers = ask(&api, &caller.org, question).await?;
    if let Some(edge) = last("edge") {
        answers.retain(|answer| answer.edge == edge);
        if answers.is_empty() {
            return Err(Problem::not_found(format!("there is no live edge `{}`", edge.escape_debug())));
        }
    }
    let edges = answers.into_iter().map(|EdgeAnswer { edge, site, said }| {
        let (mut explanation, why_not) = either(said);
        if caller.role < TokenRole::Operator {
            explanation.iter_mut().for_each(without_nodes);
        }
        EdgeExplanation { edge, site, explanation, why_not }
    });
    Ok(Json(RequestExplanation { app, edges: edges.collect() }))
}

/// Removes the platform's gateways, which only operators may see.
fn without_nodes(explanation: &mut Value) {
    let regions = explanation["regions"].as_array_mut().into_iter().flatten();
    for region in regions.filter_map(Value::as_object_mut) {
        region.remove("gateways");
    }
}
