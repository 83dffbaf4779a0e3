//! How desired state spreads: which site gets it first, what is withheld, and which nodes misbehave.

use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::state::store::objects::Node;
use crate::tasks::rollout;
use atoll_api_types::gossip::{
    Confirmation, DisputeView, FailureView, GossipView, HeldRemovals, StagingPolicy, StagingView,
};
use atoll_model::{Role, SiteName};
use atoll_process::clock::unix_ms;
use atoll_wire::gossip::Rollout;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use std::collections::BTreeSet;

/// The staging settings, and the problems that gossip reports
#[utoipa::path(get, path = "/v1/gossip", responses((status = 200, body = GossipView)))]
pub(in crate::api) async fn status(State(api): State<Api>) -> Json<GossipView> {
    let policy = rollout::staging(&api.store);
    let first_site = policy.first_site.parse::<SiteName>().ok().map(String::from);
    let mut view = GossipView {
        staging: StagingView { staged: !policy.unstaged, first_site },
        first_sites: BTreeSet::new(),
        failures: Vec::new(),
        held_removals: Vec::new(),
        disputes: BTreeSet::new(),
    };
    for (name, seen) in &api.world().nodes {
        let (node, facts) = (|| name.to_string(), &seen.facts);
        // Also those of a node that is gone: they may be why it is.
        for failure in
            facts.apply_errors.iter().filter(|one| atoll_doctor::roles::role_of(one).is_none()).cloned()
        {
            view.failures.push(FailureView { node: node(), record: failure.record, error: failure.error });
        }
        if seen.alive && facts.held_removals > 0 {
            view.held_removals.push(HeldRemovals { node: node(), count: facts.held_removals });
        }
        // Control is in every scope, and a stolen node could name anybody.
        if seen.alive && seen.roles.has(Role::Control) {
            view.first_sites.extend(facts.first_sites.iter().cloned());
            let disputes = facts.disputes.iter().cloned();
            view.disputes
                .extend(disputes.map(|one| DisputeView { accuser: one.accuser, accused: one.accused }));
        }
    }
    Json(view)
}

/// Sets whether changes reach one site first
#[utoipa::path(put, path = "/v1/gossip/staging", request_body = StagingPolicy,
    params(("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = StagingPolicy), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn stage(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let staging: StagingPolicy = decode(&request.body)?;
    let tries = |node: &Node| !node.removed && (node.roles.has(Role::Edge) || node.roles.has(Role::Gateway));
    let sites: BTreeSet<_> =
        api.store.list::<Node>("").into_iter().filter(tries).map(|node| node.site).collect();
    if let Some(site) = staging.first_site.as_ref().filter(|site| !sites.contains(*site)) {
        return Err(Problem::not_found(format!(
            "no edge or gateway is at a site `{site}`; `atoll sites` lists the sites"
        )));
    }
    change(&api, request, move |change| {
        let first_site = staging.first_site.clone().map(String::from).unwrap_or_default();
        rollout::stage(change, &Rollout { first_site, unstaged: !staging.staged, confirmed_ms: 0 });
        Ok((StatusCode::OK, staging))
    })
    .await
}

/// Confirms the changes that nodes hold back
#[utoipa::path(post, path = "/v1/gossip/confirm",
    params(("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, description = "nodes apply all that they withhold", body = Confirmation)))]
pub(in crate::api) async fn confirm(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (regions, confirmed_ms) = (api.context.regions.all(), unix_ms());
    change(&api, request, move |change| {
        let scopes =
            regions.iter().cloned().map(atoll_gossip::Scope::Region).chain([atoll_gossip::Scope::Global]);
        rollout::confirm(change, scopes, confirmed_ms);
        Ok((StatusCode::OK, Confirmation { confirmed_ms }))
    })
    .await
}
