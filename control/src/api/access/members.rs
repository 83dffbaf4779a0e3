//! The people of an organization: invite, list, remove.

use super::api_tokens::{OfOrg, check_role};
use super::orgs;
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::people::invitations::{self, Invitee};
use crate::people::members;
use crate::state::caller::Caller;
use crate::state::store::Change;
use crate::state::store::objects::{ApiToken, Invitation, Member, MemberSource, Session, TokenRole};
use atoll_api_types::people::{InvitationRequest, MemberRemoved, MemberView, NewInvitation};
use atoll_model::{OrgName, Role};
use atoll_process::clock::unix_ms;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;
use std::net::{IpAddr, SocketAddr};

const NAME_BYTES_MAX: usize = 128;
const DAY_MS: u64 = 24 * 3_600_000;
const TTL_MS: u64 = 3 * DAY_MS;
const TTL_MS_MAX: u64 = 30 * DAY_MS;
/// A context has at most nine, and the CLI adds the one that it uses.
const ADDRESSES_MAX: usize = 8;

/// The people of the organization, and those who are invited
#[utoipa::path(get, path = "/v1/members",
    params(("org" = Option<String>, Query, description = "another organization; for operators")),
    responses((status = 200, body = Vec<MemberView>), (status = 404, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(of): Query<OfOrg>,
) -> Result<Json<Vec<MemberView>>, Problem> {
    let (prefix, now_ms) = (format!("{}/", orgs::meant(&api.store, &caller, of.org)?), unix_ms());
    let with_sessions = |member: Member| {
        let sessions = api.store.list::<Session>(&format!("{}/", member.tail()));
        MemberView {
            sessions: sessions.iter().filter(|one| !one.has_expired(now_ms)).count(),
            ..view(member)
        }
    };
    let mut views: Vec<MemberView> = api.store.list(&prefix).into_iter().map(with_sessions).collect();
    for invitation in api.store.list::<Invitation>(&prefix).into_iter().filter(|one| one.is_open(now_ms)) {
        match views.iter_mut().find(|view| view.id == invitation.member) {
            Some(view) => view.expires_ms = Some(invitation.expires_ms),
            None => views.push(view_of_invited(invitation)),
        }
    }
    views.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Json(views))
}

fn view(member: Member) -> MemberView {
    let (source, by) = match member.source {
        MemberSource::Invitation { by } => ("invitation", Some(by)),
        MemberSource::Provider { .. } => ("provider", None),
    };
    MemberView {
        id: member.id,
        name: member.name,
        org: member.org.to_string(),
        role: member.role.as_str().to_owned(),
        source: source.to_owned(),
        state: if member.is_blocked { "blocked" } else { "active" }.to_owned(),
        by,
        sessions: 0,
        created_ms: member.created_ms,
        seen_ms: Some(member.seen_ms),
        expires_ms: None,
    }
}

fn view_of_invited(invitation: Invitation) -> MemberView {
    MemberView {
        id: invitation.member,
        name: invitation.name,
        org: invitation.org.to_string(),
        role: invitation.role.as_str().to_owned(),
        source: "invitation".to_owned(),
        state: "invited".to_owned(),
        by: Some(invitation.by),
        sessions: 0,
        created_ms: invitation.created_ms,
        seen_ms: None,
        expires_ms: Some(invitation.expires_ms),
    }
}

/// Invites a person; an earlier invitation of that name stops working
#[utoipa::path(post, path = "/v1/invitations", request_body = InvitationRequest,
    responses((status = 201, body = NewInvitation), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn invite(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let InvitationRequest { name, role, ttl_ms, org } = decode(&request.body)?;
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"._@+-".contains(&b);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(allowed) {
        let detail =
            format!("a person's name has 1 to {NAME_BYTES_MAX} of the characters A-Z a-z 0-9 . _ @ + -");
        return Err(Problem::invalid("name", detail));
    }
    let ttl_ms = ttl_ms.unwrap_or(TTL_MS);
    if !(1_000..=TTL_MS_MAX).contains(&ttl_ms) {
        return Err(Problem::invalid("ttl_ms", "an invitation lasts between a second and 30 days"));
    }
    let org = orgs::meant(&api.store, &caller, org)?;
    check_role(&caller, &org, role)?;
    crate::api::auth::check_invitation(&api.store, &caller, role)?;
    let public_url = crate::domains::public_name::current(&api.store).map(|name| api.config.url(&name));
    let (addresses, ca_fingerprint) = (addresses(&api), api.ca.fingerprint());
    change(&api, request, move |change| {
        check_name_is_free(change, &caller, &org, &name)?;
        let (made, code) =
            invitations::create(change, &caller, Invitee { org, name, role, ttl_ms }, unix_ms())?;
        caller.asked.concern(&made.org);
        caller.asked.note(&format!("with role {} in {}", role.as_str(), made.org));
        let invitation = NewInvitation {
            id: made.member,
            name: made.name,
            org: made.org.to_string(),
            role: role.as_str().to_owned(),
            code,
            expires_ms: made.expires_ms,
            public_url,
            addresses,
            ca_fingerprint,
        };
        Ok((StatusCode::CREATED, invitation))
    })
    .await
}

/// Whoever has the link acts under the name, and sets its role.
fn check_name_is_free(
    change: &Change<'_>,
    caller: &Caller,
    org: &OrgName,
    name: &str,
) -> Result<(), Problem> {
    if !orgs::exists(change, org) {
        return Err(orgs::no_such(org));
    }
    let all = change.list::<Member>(&format!("{org}/"));
    for member in all.iter().filter(|member| member.name.eq_ignore_ascii_case(name)) {
        if member.is_of_provider() {
            let detail =
                format!("`{name}` signs in at the provider, which decides the role: choose another name");
            return Err(Problem::conflict("name-taken", "The name is taken", detail));
        }
        may_manage(caller, member.role)?;
    }
    let earlier = change.get::<Invitation>(&format!("{org}/{}", members::id_of_invited(name)));
    earlier
        .filter(|earlier| earlier.is_open(unix_ms()))
        .map_or(Ok(()), |earlier| may_manage(caller, earlier.role))
}

fn may_manage(caller: &Caller, role: TokenRole) -> Result<(), Problem> {
    match role > caller.role {
        true => Err(Problem::role_needed(role, &caller.name, caller.role)),
        false => Ok(()),
    }
}

/// Where other machines reach the control nodes.
fn addresses(api: &Api) -> Vec<String> {
    let listen = api.config.api_listen;
    if listen.ip().is_loopback() {
        return Vec::new();
    }
    let world = api.world();
    let controls = world.nodes.values().filter(|seen| seen.roles.has(Role::Control));
    let advertised = controls.filter_map(|seen| seen.facts.gossip_address.parse::<SocketAddr>().ok());
    let mut urls = Vec::new();
    for host in api.config.api_names.iter().cloned().chain(advertised.map(|address| address.ip().to_string()))
    {
        let url = match host.parse::<IpAddr>() {
            Ok(ip) => format!("https://{}", SocketAddr::new(ip, listen.port())),
            Err(_name) => format!("https://{host}:{}", listen.port()),
        };
        if !urls.contains(&url) && urls.len() < ADDRESSES_MAX {
            urls.push(url);
        }
    }
    urls
}

/// Removes a person, or withdraws an invitation; their tokens stop working with this answer
#[utoipa::path(delete, path = "/v1/members/{id}",
    params(("id" = String, Path,), ("org" = Option<String>, Query, description = "another organization; for operators")),
    responses((status = 200, body = MemberRemoved), (status = 404, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(of): Query<OfOrg>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let org = orgs::meant(&api.store, &caller, of.org)?;
    change(&api, request, move |change| {
        let tail = format!("{org}/{id}");
        let removed = if let Some(member) = change.get::<Member>(&tail) {
            may_manage(&caller, member.role)?;
            let tokens = change.list::<ApiToken>(&format!("{org}/")).into_iter();
            let tokens = tokens.filter(|token| token.by == member.name).map(|token| token.name).collect();
            let (sessions, blocked) = (members::remove(change, &member)?, member.is_of_provider());
            MemberRemoved { id, name: member.name, sessions, blocked, tokens }
        } else {
            let invitation = change.get::<Invitation>(&tail).ok_or_else(|| no_such(&id))?;
            may_manage(&caller, invitation.role)?;
            change.remove::<Invitation>(&tail);
            MemberRemoved { id, name: invitation.name, ..MemberRemoved::default() }
        };
        caller.asked.concern(&org);
        caller.asked.note(&format!("{} of {org}, with {} sessions", removed.name, removed.sessions));
        Ok((StatusCode::OK, removed))
    })
    .await
}

/// Lets a person who was removed sign in at the provider again
#[utoipa::path(post, path = "/v1/members/{id}/unblock",
    params(("id" = String, Path,), ("org" = Option<String>, Query, description = "another organization; for operators")),
    responses((status = 200, body = MemberView), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn unblock(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(of): Query<OfOrg>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let org = orgs::meant(&api.store, &caller, of.org)?;
    change(&api, request, move |change| {
        let member = change.get::<Member>(&format!("{org}/{id}")).ok_or_else(|| no_such(&id))?;
        may_manage(&caller, member.role)?;
        if !member.is_blocked {
            return Err(Problem::conflict(
                "not-blocked",
                "Not blocked",
                format!("{} is not blocked", member.name),
            ));
        }
        let member = Member { is_blocked: false, ..member };
        change.put(&member)?;
        caller.asked.concern(&org);
        caller.asked.note(&format!("{} of {org}", member.name));
        Ok((StatusCode::OK, view(member)))
    })
    .await
}

fn no_such(id: &str) -> Problem {
    Problem::not_found(format!("there is no member `{}`; `atoll members` lists them", id.escape_debug()))
}
