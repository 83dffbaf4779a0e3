//! Organizations (the platform's tenants), and information about the caller.

use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::object_id;
use crate::apps::{Context, addresses, org_lifecycle, quotas};
use crate::domains::zones;
use crate::state::caller::Caller;
use crate::state::store::keys::DeployKey;
use crate::state::store::objects::{
    ApiToken, App, AppSource, AuditEntry, AuditHead, Backups, CertificateOrder, CiTrust, Deploy, DnsZone,
    Domain, DomainKey, Idempotency, Org, RetainedCertificate, Secret, Suspension, VolumeSet,
};
use crate::state::store::{Change, Store, StoreError};
use crate::state::world::World;
use atoll_api_types::orgs::{OrgRemoved, OrgRequest, OrgView, Whoami};
use atoll_api_types::tokens::TokenRole;
use atoll_model::{NameError, OrgName};
use atoll_process::clock::unix_ms;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;

/// Maximum organizations besides the first. This bounds lookups that search all of them.
const ORGS_MAX: usize = 1_000;

/// The caller's token: its organization and role
#[utoipa::path(get, path = "/v1/whoami", responses((status = 200, body = Whoami)))]
pub(in crate::api) async fn whoami(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Whoami>, Problem> {
    let stored = api.store.get::<ApiToken>(&format!("{}/{}", caller.org, caller.hash));
    let stored = stored.ok_or_else(Problem::unauthorized)?;
    Ok(Json(Whoami {
        org: caller.org.to_string(),
        token: caller.token,
        name: stored.name,
        role: stored.role.as_str().to_owned(),
        expires_ms: stored.expires_ms,
        apps: stored.apps.iter().map(ToString::to_string).collect(),
        member: stored.session.map(|session| session.member),
    }))
}

/// All organizations
#[utoipa::path(get, path = "/v1/orgs", responses((status = 200, body = Vec<OrgView>)))]
pub(in crate::api) async fn list(State(api): State<Api>) -> Json<Vec<OrgView>> {
    let (world, names) = (api.world(), Org::names(api.store.list("")));
    Json(names.iter().map(|org| api.store.read(|store| view(store, &world, org))).collect())
}

fn view(store: &Change<'_>, world: &World, org: &OrgName) -> OrgView {
    let (stored, prefix) = (store.get::<Org>(org.as_str()), format!("{org}/"));
    let active = store.get(org.as_str()).filter(Suspension::is_active);
    let pending = active.map(|active| org_lifecycle::pending(store, world, &active));
    let state = match pending.as_deref() {
        None => "active",
        Some([]) => "suspended",
        Some(_) => "suspending",
    };
    OrgView {
        id: stored.as_ref().map(|stored| stored.id.to_string()),
        name: org.to_string(),
        created_ms: stored.map(|stored| stored.created_ms),
        apps: store.tails::<App>(&prefix).len(),
        tokens: store.list::<ApiToken>(&prefix).iter().filter(|token| token.session.is_none()).count(),
        quotas: quotas::of(store.get(org.as_str())),
        state: state.to_owned(),
        pending: pending.unwrap_or_default(),
    }
}

/// Creates an organization
#[utoipa::path(post, path = "/v1/orgs", request_body = OrgRequest,
    responses((status = 201, body = OrgView), (status = 409, body = Problem)))]
pub(in crate::api) async fn create(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let OrgRequest { name } = decode(&request.body)?;
    let (bundles, world, by) = (api.bundles.clone(), api.world(), caller.name.clone());
    change(&api, request, move |change| {
        if exists(change, &name) {
            let detail = format!("there is an organization `{name}` already");
            return Err(Problem::conflict("name-taken", "The name is taken", detail));
        }
        if change.count::<Org>() >= ORGS_MAX {
            let detail = format!("a platform has at most {ORGS_MAX} organizations");
            return Err(Problem::conflict("limit-reached", "There is no room", detail));
        }
        crate::api::apps::bundles::set_aside(&bundles, &name)?;
        let now_ms = unix_ms();
        let org = Org { id: object_id(now_ms), org: name, created_ms: now_ms, by };
        change.put(&org)?;
        tracing::info!(org = %org.org, by = org.by, "organization made");
        Ok((StatusCode::CREATED, view(change, &world, &org.org)))
    })
    .await
}

/// Stops everything of an organization, and keeps its data
#[utoipa::path(put, path = "/v1/orgs/{org}/suspension", params(("org" = String, Path,)),
    responses((status = 202, body = OrgView, description = "its state is `suspending` until all has stopped"),
        (status = 404, body = Problem), (status = 409, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn suspend(
    State(api): State<Api>,
    Path(org): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    if org == OrgName::default_org().as_str() {
        let detail =
            "the first organization is the operators' own, and can't be suspended: scale or delete its apps";
        return Err(Problem::conflict("not-suspendable", "It can't be suspended", detail));
    }
    change_state(&api, &org, request, org_lifecycle::suspend).await
}

/// Starts the apps of a suspended organization again
#[utoipa::path(delete, path = "/v1/orgs/{org}/suspension", params(("org" = String, Path,)),
    responses((status = 202, body = OrgView), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn resume(
    State(api): State<Api>,
    Path(org): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    change_state(&api, &org, request, org_lifecycle::resume).await
}

async fn change_state(
    api: &Api,
    org: &str,
    request: ChangeRequest,
    transition: fn(&mut Change<'_>, &Context, &OrgName) -> Result<(), StoreError>,
) -> Result<Response, Problem> {
    let org: OrgName = org.parse().map_err(|error: NameError| Problem::invalid("org", error.to_string()))?;
    let (context, world, by) = (api.context(), api.world(), request.caller.name.clone());
    change(api, request, move |change| {
        if !exists(change, &org) {
            return Err(no_such(&org));
        }
        transition(change, &context, &org)?;
        let view = view(change, &world, &org);
        tracing::info!(%org, state = view.state, by, "organization's state set");
        Ok((StatusCode::ACCEPTED, view))
    })
    .await
}

/// Removes an organization that has no apps, with its tokens and its audit log
#[utoipa::path(delete, path = "/v1/orgs/{org}",
    params(("org" = String, Path,)),
    responses((status = 200, body = OrgRemoved), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(org): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let org: OrgName = org.parse().map_err(|error: NameError| Problem::invalid("org", error.to_string()))?;
    let (bundles, by) = (api.bundles.clone(), caller.name.clone());
    let name = org.clone();
    let removed = change(&api, request, move |change| {
        if org == OrgName::default_org() {
            let detail = "the first organization owns the nodes: it stays";
            return Err(Problem::conflict("not-removable", "Not removable", detail));
        }
        if !exists(change, &org) {
            return Err(no_such(&org));
        }
        let apps = change.list::<App>(&format!("{org}/"));
        if let Some(first) = apps.first() {
            let detail = format!(
                "organization `{org}` has {} apps, such as `{}`: delete them first",
                apps.len(),
                first.app
            );
            return Err(Problem::conflict("not-empty", "The organization is not empty", detail));
        }
        if let Some(set) = change.list::<VolumeSet>(&format!("{org}/")).first() {
            let detail = format!(
                "organization `{org}` still has data in volumes, such as `{}`: `atoll volumes remove` removes it",
                set.id
            );
            return Err(Problem::conflict("not-empty", "The organization is not empty", detail));
        }
        if let Some(backups) = change.list::<Backups>(&format!("{org}/")).first() {
            let detail = format!(
                "organization `{org}` still has backups, such as those of `{}`: `atoll backups remove` removes them",
                backups.set
            );
            return Err(Problem::conflict("not-empty", "The organization is not empty", detail));
        }
        crate::api::apps::bundles::set_aside(&bundles, &org)?;
        let tokens = forget(change, &org);
        tracing::warn!(%org, tokens, by, "organization removed");
        Ok((StatusCode::OK, OrgRemoved { name: org.to_string(), removed: true, tokens }))
    })
    .await?;
    api.traffic.forget_org(&name);
    crate::api::apps::bundles::clear(&api).await;
    Ok(removed)
}

/// Removes everything that an organization without apps can have. A later organization of the same name must find
/// nothing.
fn forget(change: &mut Change<'_>, org: &OrgName) -> usize {
    let prefix = format!("{org}/");
    // Builds of apps that were never deployed.
    crate::apps::jobs::forget(change, &prefix);
    crate::people::members::forget_all(change, org);
    let tokens = change.list::<ApiToken>(&prefix);
    for token in &tokens {
        change.remove::<ApiToken>(&format!("{org}/{}", token.hash));
    }
    for deploy in change.list::<Deploy>(&prefix) {
        change.remove::<Deploy>(DeployKey(org, &deploy.id));
    }
    for kept in change.list::<Idempotency>(&prefix) {
        change.remove::<Idempotency>(&format!("{org}/{}", kept.key));
    }
    for trust in change.list::<CiTrust>(&prefix) {
        change.remove::<CiTrust>(&format!("{org}/{}", trust.id));
    }
    for tail in change.tails::<AppSource>(&prefix) {
        change.remove::<AppSource>(&tail);
    }
    for secret in change.list::<Secret>(&prefix) {
        change.remove::<Secret>(&Secret::tail(org, secret.app.as_ref(), &secret.name));
    }
    for domain in change.list::<Domain>(&prefix) {
        change.remove::<CertificateOrder>(&domain.tail());
        change.remove::<Domain>(&domain.tail());
    }
    for kept in change.list::<RetainedCertificate>(&prefix) {
        change.remove::<RetainedCertificate>(&format!("{org}/{}", kept.domain));
    }
    for zone in change.list::<DnsZone>(&prefix) {
        zones::forget(change, &zone);
    }
    for entry in change.list::<AuditEntry>(&prefix) {
        change.remove::<AuditEntry>(&AuditEntry::tail(org.as_str(), entry.seq));
    }
    for list in change.list(&prefix) {
        addresses::forget(change, &list);
    }
    quotas::forget(change, org);
    crate::usage::forget(change, org);
    crate::state::timeline::forget_org(change, org);
    change.remove::<Suspension>(org.as_str());
    change.remove::<DomainKey>(org.as_str());
    change.remove::<AuditHead>(org.as_str());
    change.remove::<Org>(org.as_str());
    tokens.len()
}

/// Whether the organization exists.
pub(in crate::api) fn exists(change: &Change<'_>, org: &OrgName) -> bool {
    *org == OrgName::default_org() || change.get::<Org>(org.as_str()).is_some()
}

pub(in crate::api) fn no_such(org: &OrgName) -> Problem {
    Problem::not_found(format!("there is no organization `{org}`"))
}

/// Resolves the organization of a request: the caller's own, or the one that an operator names.
pub(in crate::api) fn meant(
    store: &Store,
    caller: &Caller,
    named: Option<OrgName>,
) -> Result<OrgName, Problem> {
    let Some(named) = named.filter(|named| *named != caller.org) else { return Ok(caller.org.clone()) };
    // Callers without the role get the same answer whether the organization exists or not.
    if caller.role < TokenRole::Operator {
        return Err(Problem::role_needed(TokenRole::Operator, &caller.name, caller.role));
    }
    let is_there = named == OrgName::default_org() || store.get::<Org>(named.as_str()).is_some();
    is_there.then_some(named.clone()).ok_or_else(|| no_such(&named))
}

/// The tokens of an organization, without those of people's sessions.
pub(in crate::api) fn tokens_of(store: &Store, org: &OrgName) -> Vec<ApiToken> {
    store.list::<ApiToken>(&format!("{org}/")).into_iter().filter(|token| token.session.is_none()).collect()
}
