//! The mesh CA: its state, the rotation of its keys, and revocations.

mod view;

use super::nodes;
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::state::store::Change;
use crate::state::store::objects::{Job, JoinToken, Node, Placement, Revocation, Service};
use crate::tasks::ca::KeysError;
use crate::tasks::ca::revocation::REVOCATIONS_MAX;
use crate::tasks::ca::survey::CertificateStatus;
use atoll_api_types::ca::{CaRoots, CaView, CertificatesRevoked, RevokeRequest, RotationResponse};
use atoll_identity::fingerprint_hex;
use atoll_identity::material::pem_certificates;
use atoll_mesh_ca::{CaError, Step};
use atoll_model::{ClusterName, NodeName, OrgName};
use atoll_process::clock::unix_ms;
use atoll_process::text::chain;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::collections::BTreeSet;

/// How many of the nodes that a step waits for are named in its refusal.
const NAMED_MAX: usize = 5;

/// A step in the rotation of the root.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = StepWish)]
pub(in crate::api) struct RotationRequest {
    /// `start`, `switch`, `finish` or `abort`.
    #[schema(value_type = String)]
    step: Step,
    /// Nodes that the step does not wait for.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    without: Vec<NodeName>,
}

/// The mesh CA, the phase of its rotation, and the last check of each node's certificates
#[utoipa::path(get, path = "/v1/ca", responses((status = 200, body = CaView)))]
pub(in crate::api) async fn status(State(api): State<Api>) -> Json<CaView> {
    Json(view::ca_view(&api))
}

/// The roots that clients of the API should trust
#[utoipa::path(get, path = "/v1/ca/roots", responses((status = 200, body = CaRoots)))]
pub(in crate::api) async fn roots(State(api): State<Api>) -> Json<CaRoots> {
    Json(CaRoots { roots_pem: pem_certificates(&api.ca.roots()) })
}

/// Has all nodes try their certificates now
#[utoipa::path(post, path = "/v1/ca/check", responses((status = 202, body = CaView)))]
pub(in crate::api) async fn check(State(api): State<Api>) -> (StatusCode, Json<CaView>) {
    api.leading_ca.check_again();
    (StatusCode::ACCEPTED, Json(view::ca_view(&api)))
}

/// Replaces the intermediate, and the certificates of all nodes and services
#[utoipa::path(post, path = "/v1/ca/rotate-intermediate",
    responses((status = 200, body = RotationResponse), (status = 409, body = Problem)))]
pub(in crate::api) async fn rotate_intermediate(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    take_step(&api, request, RotationRequest { step: Step::Intermediate, without: Vec::new() }).await
}

/// Takes a step in the rotation of the root
#[utoipa::path(post, path = "/v1/ca/rotate-root", request_body = RotationRequest,
    responses((status = 200, body = RotationResponse), (status = 422, body = Problem),
        (status = 409, body = Problem, description = "`wrong-phase`, or `nodes-behind`")))]
pub(in crate::api) async fn rotate_root(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let input = decode(&request.body)?;
    take_step(&api, request, input).await
}

async fn take_step(api: &Api, request: ChangeRequest, input: RotationRequest) -> Result<Response, Problem> {
    let (ca, asked) = (api.leading_ca.clone(), request.caller.asked.clone());
    let (state, standings) = ca.standings(unix_ms());
    // All refusals are within the change, so that a repeated request gets its first answer.
    let response = change(api, request, move |change| {
        state.phase().after(input.step).map_err(|refusal| KeysError::Ca(refusal.into()))?;
        check_followed(&input, &standings, &ca.own)?;
        let next = ca.keys.step(change, &state, input.step, ca.clock.now_ms())?;
        if input.step == Step::Finish {
            remove_tokens_before(change, state.phase_since_ms());
        }
        let (root, intermediate) = (fingerprint_hex(next.root()), fingerprint_hex(next.intermediate()));
        asked.note(&format!("{:?}: root {root}, intermediate {intermediate}", input.step).to_lowercase());
        input.without.iter().for_each(|node| asked.note(&format!("without {node}")));
        let taken = RotationResponse {
            phase: crate::api::states::rotation_phase(next.phase()),
            root_fingerprint: root,
            intermediate_fingerprint: intermediate,
            roots_pem: pem_certificates(&next.roots()),
        };
        Ok((StatusCode::OK, taken))
    })
    .await?;
    api.leading_ca.follow_store().await;
    Ok(response)
}

fn check_followed(
    input: &RotationRequest,
    standings: &[(Node, CertificateStatus)],
    leader: &NodeName,
) -> Result<(), Problem> {
    let RotationRequest { step, without } = input;
    if let Some(unknown) = without.iter().find(|name| standings.iter().all(|(node, _)| node.name != **name)) {
        return Err(Problem::invalid(
            "without",
            format!("there is no node `{unknown}`: `atoll nodes` lists them"),
        ));
    }
    if without.contains(leader) {
        return Err(Problem::invalid("without", format!("`{leader}` leads, and can't be left behind")));
    }
    let awaited =
        standings.iter().filter(|(node, _)| step.waits_for_nodes() && !without.contains(&node.name));
    let mut behind: Vec<_> = awaited
        .filter_map(|(node, standing)| {
            Some((standing.has_followed(), format!("{} ({})", node.name, standing.obstacle(without)?)))
        })
        .collect();
    if behind.is_empty() {
        return Ok(());
    }
    // Those that only wait for others come last.
    behind.sort();
    let named: Vec<_> = behind.iter().take(NAMED_MAX).map(|(_, why)| why.as_str()).collect();
    let detail = format!(
        "the step waits for {} of the nodes: {}. `atoll ca status` lists them; `--without NODE` leaves one behind",
        behind.len(),
        named.join(", ")
    );
    Err(Problem::conflict("nodes-behind", "Not all nodes have followed", detail))
}

/// Removes the unused join tokens that name the old root: nodes can't verify control by them any more.
fn remove_tokens_before(change: &mut Change<'_>, switched_ms: u64) {
    for JoinToken { org, record, .. } in change.list("") {
        if record.used_by.is_none() && record.created_ms < switched_ms {
            change.remove::<JoinToken>(&format!("{org}/{}", record.id));
        }
    }
}

/// Revokes the certificates of a node or a service
#[utoipa::path(post, path = "/v1/ca/revoke", request_body = RevokeRequest,
    responses((status = 200, body = CertificatesRevoked), (status = 404, body = Problem), (status = 409, body = Problem),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn revoke(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let RevokeRequest { node, service } = decode(&request.body)?;
    let _retirement = match &node {
        Some(name) => Some(nodes::release_control(&api, name).await?),
        None => None,
    };
    let (ca, regions) = (api.leading_ca.clone(), api.context.regions.all());
    let (removed, by, asked) = (node.clone(), request.caller.name.clone(), request.caller.asked.clone());
    let (_, standings) = ca.standings(unix_ms());
    let response = change(&api, request, move |change| {
        let clusters = match (&node, service) {
            (Some(name), None) => {
                let node = revocable(change, name)?;
                crate::apps::nodes::expel(change, node, ca.keys.ca.trust_domain(), &regions, &by)?;
                asked.note(&format!("node {name}"));
                services_on(change, name)
            }
            (None, Some(cluster)) if change.get::<Service>(&cluster).is_some() => [cluster].into(),
            (None, Some(cluster)) => return Err(Problem::not_found(format!("there is no service `{cluster}`"))),
            _ => return Err(Problem::invalid("body", "name either a `node` or a `service`")),
        };
        check_hosts_renew(change, &clusters, &standings, node.as_ref())?;
        let services = clusters.iter().map(ToString::to_string).collect();
        let before_s = ca.keys.ca.workloads_valid_before_s(ca.clock.now_ms());
        for cluster in clusters {
            asked.note(&format!("service {cluster}"));
            change.put(&Revocation { cluster, before_s, by: by.clone(), at_ms: unix_ms(), denied: false })?;
        }
        if change.count::<Revocation>() > REVOCATIONS_MAX {
            let detail = format!("at most {REVOCATIONS_MAX} services can have revoked certificates: remove the node, and rotate the root");
            return Err(Problem::conflict("too-many", "Too many revocations", detail));
        }
        Ok((StatusCode::OK, CertificatesRevoked { node: node.map(|node| node.to_string()), services }))
    })
    .await?;
    removed.inspect(|node| api.attached.detach(node));
    Ok(response)
}

/// COMPAT(7e089ae): a host of an earlier version would keep the revoked certificate for up to a day, and its instances
/// would be refused.
fn check_hosts_renew(
    change: &Change<'_>,
    clusters: &BTreeSet<ClusterName>,
    standings: &[(Node, CertificateStatus)],
    removed: Option<&NodeName>,
) -> Result<(), Problem> {
    let outdated = standings.iter().filter(|(_, standing)| *standing == CertificateStatus::Outdated);
    let outdated: BTreeSet<_> =
        outdated.map(|(node, _)| &node.name).filter(|name| Some(*name) != removed).collect();
    let mut placed = clusters.iter().flat_map(|cluster| change.list::<Placement>(&format!("{cluster}/")));
    let Some(Placement { cluster, host, .. }) = placed.find(|placed| outdated.contains(&placed.host)) else {
        return Ok(());
    };
    let detail = format!(
        "{cluster} runs on {host}, whose version of Atoll can't replace a revoked certificate: upgrade it first. \
         `atoll nodes remove` shuts a stolen node out meanwhile"
    );
    Err(Problem::conflict("nodes-behind", "A host is too old", detail))
}

fn revocable(change: &Change<'_>, name: &NodeName) -> Result<Node, Problem> {
    let stored = change.get_raw(&format!("{}/{name}", OrgName::default_org()));
    stored.ok_or_else(|| Problem::not_found(format!("no node `{name}` has joined")))
}

fn services_on(change: &Change<'_>, host: &NodeName) -> BTreeSet<ClusterName> {
    let jobs = change.list::<Job>("");
    let placed = change.list::<Placement>("").into_iter().chain(jobs.iter().filter_map(Job::as_placement));
    placed.filter(|placed| placed.host == *host).map(|placed| placed.cluster).collect()
}

impl From<KeysError> for Problem {
    fn from(error: KeysError) -> Self {
        match error {
            KeysError::Store(error) => error.into(),
            KeysError::Ca(CaError::Step(_) | CaError::RootExpired) | KeysError::Changed => {
                Self::conflict("wrong-phase", "The step does not fit", error.to_string())
            }
            _ => Self::internal(chain(&error)),
        }
    }
}
