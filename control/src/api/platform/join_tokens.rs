//! Join tokens: create, list, remove.

use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::Caller;
use crate::apps::regions::REGIONS_MAX;
use crate::state::store::objects::{JoinToken, Node};
use atoll_api_types::nodes::{JoinTokenRequest, NewToken, TokenRemoved, TokenView};
use atoll_api_types::states::JoinTokenState;
use atoll_mesh_ca::token::{self, AddressedToken, TokenGrant};
use atoll_model::{RegionName, Role};
use atoll_process::clock::unix_ms;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::{Extension, Json};
use data_encoding::HEXLOWER;
use http::StatusCode;

const TTL_MS: u64 = 3_600 * 1_000;
const TTL_MS_MAX: u64 = 30 * 24 * 3_600 * 1_000;

/// The join tokens: whether each is valid, and who used it
#[utoipa::path(get, path = "/v1/tokens/join", responses((status = 200, body = Vec<TokenView>)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<TokenView>> {
    let now_ms = unix_ms();
    let view = |JoinToken { record, .. }: JoinToken| TokenView {
        state: match &record.used_by {
            Some(_) => JoinTokenState::Used,
            None if now_ms >= record.expires_ms => JoinTokenState::Expired,
            None => JoinTokenState::Valid,
        },
        id: record.id,
        roles: record.roles,
        site: record.site,
        region: record.region,
        node: record.node,
        created_ms: record.created_ms,
        expires_ms: record.expires_ms,
        used_by: record.used_by.map(|used| used.node),
    };
    Json(api.store.list::<JoinToken>(&format!("{}/", caller.org)).into_iter().map(view).collect())
}

/// Creates a single-use token with which a node can join
#[utoipa::path(post, path = "/v1/tokens/join", request_body = JoinTokenRequest,
    responses((status = 201, body = NewToken), (status = 422, body = Problem)))]
pub(in crate::api) async fn create(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let input: JoinTokenRequest = decode(&request.body)?;
    if input.roles.is_empty() {
        return Err(Problem::invalid("roles", "a token is for at least one role"));
    }
    let ttl_ms = input.ttl_ms.unwrap_or(TTL_MS);
    if !(1_000..=TTL_MS_MAX).contains(&ttl_ms) {
        return Err(Problem::invalid("ttl_ms", "a token lives between a second and 30 days"));
    }
    let region = region(&api, &input)?;
    if input.roles.has(Role::Control) && api.config.store.is_empty() {
        check_store_can_move(&api).await?;
    }
    let world = api.world();
    let alive = world.control_nodes().filter(|(name, _)| world.is_member(name));
    let control: Vec<_> = alive.map(|(_, addresses)| addresses.node_plane).collect();
    let now_ms = unix_ms();
    let grant = TokenGrant {
        roles: input.roles,
        site: input.site,
        region,
        node: input.node,
        expires_ms: now_ms + ttl_ms,
    };
    let fingerprint =
        HEXLOWER.decode(api.ca.fingerprint().as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
    let fingerprint = fingerprint.ok_or_else(|| Problem::internal("the CA's fingerprint is malformed"))?;
    let (org, by, asked) = (caller.org.clone(), caller.name.clone(), caller.asked.clone());
    change(&api, request, move |change| {
        let made = token::create(grant, fingerprint, now_ms).map_err(|error| Problem::internal(error.to_string()));
        let (token, record) = made?;
        let (id, expires_ms) = (record.id.clone(), record.expires_ms);
        asked.note(&format!("roles {}, site {}, region {}", record.roles, record.site, record.region));
        tracing::info!(token = id, roles = %record.roles, site = %record.site, node = ?record.node, by, "join token made");
        change.put(&JoinToken { org, record, creator: caller.creator() })?;
        let addressed = (!control.is_empty()).then(|| AddressedToken { token: token.clone(), control }.to_string());
        Ok((StatusCode::CREATED, NewToken { id, token: token.to_string(), addressed, expires_ms }))
    })
    .await
}

/// A second control node makes the store move to etcd. This one must be able to run that, and to be a follower later.
async fn check_store_can_move(api: &Api) -> Result<(), Problem> {
    let world = api.world();
    let own = world.control_nodes().find(|(name, _)| **name == api.leading_ca.own).map(|(_, found)| found);
    let why = match crate::etcd::check_program().await {
        Err(error) => error.to_string(),
        Ok(_) if own.is_some_and(|own| own.api.ip().is_loopback() && !own.node_plane.ip().is_loopback()) => {
            "others can't reach its `control.api_listen`: let it listen on another address than loopback"
                .to_owned()
        }
        Ok(_) => return Ok(()),
    };
    let detail = format!("the leader can't share its store with another control node: {why}");
    Err(Problem::conflict("control-node", "No further control node", detail))
}

/// The requested region, or the known region of the site. Fails if the two differ.
fn region(api: &Api, input: &JoinTokenRequest) -> Result<RegionName, Problem> {
    let configured = api.config.sites.get(&input.site).cloned();
    let known = configured.or_else(|| {
        let nodes = api.store.list::<Node>("");
        nodes.into_iter().find(|node| node.site == input.site).map(|node| node.region)
    });
    let region = match (&input.region, known) {
        (Some(asked), Some(known)) if *asked != known => {
            let detail = format!("site {} is in region {known}, not in {asked}", input.site);
            return Err(Problem::invalid("region", detail));
        }
        (Some(asked), _) => asked.clone(),
        (None, Some(known)) => known,
        (None, None) => {
            let detail = format!("site {} is new: say which region it is in", input.site);
            return Err(Problem::invalid("region", detail));
        }
    };
    let regions = api.context.regions.all();
    if !regions.contains(&region) && regions.len() >= REGIONS_MAX {
        return Err(Problem::invalid("region", format!("a platform has at most {REGIONS_MAX} regions")));
    }
    Ok(region)
}

/// Removes a join token, so that no node can join with it
#[utoipa::path(delete, path = "/v1/tokens/join/{id}",
    params(("id" = String, Path,)),
    responses((status = 200, body = TokenRemoved), (status = 404, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(id): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let (org, by) = (caller.org.clone(), caller.name.clone());
    change(&api, request, move |change| {
        let tail = format!("{org}/{id}");
        let missing = || Problem::not_found(format!("there is no join token `{}`", id.escape_debug()));
        change.get::<JoinToken>(&tail).ok_or_else(missing)?;
        change.remove::<JoinToken>(&tail);
        tracing::info!(token = id, by, "join token removed");
        Ok((StatusCode::OK, TokenRemoved { id, removed: true }))
    })
    .await
}
