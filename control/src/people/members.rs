//! The members of organizations: who becomes one, and who stops being one.

use super::refusal::Refusal;
use super::roles::Person;
use super::{audit, sessions};
use crate::state::revocation::demote_member;
use crate::state::store::objects::{Invitation, Member, MemberSource, Org, TokenRole};
use crate::state::store::{Change, StoreError};
use crate::state::tokens::hash;
use atoll_model::OrgName;
use std::cmp::Reverse;

/// Maximum members of an organization.
const MEMBERS_MAX: usize = 1_000;
const ID_CHARS: usize = 16;
/// How long a provider's member without a session stays listed.
const ABSENT_KEPT_MS: u64 = 90 * 24 * 3_600_000;

/// The id of the member who was invited under this name.
pub(crate) fn id_of_invited(name: &str) -> String {
    id(&format!("invitation {}", name.to_lowercase()))
}

fn id(source: &str) -> String {
    hash(source.as_bytes()).chars().take(ID_CHARS).collect()
}

/// Makes a person a member of `wanted`, or else of the organization with their highest role. Also returns their others.
pub(super) fn admit(
    change: &mut Change<'_>,
    person: &Person,
    wanted: Option<OrgName>,
    now_ms: u64,
) -> Result<(Member, Vec<String>), Refusal> {
    let id = id_of(person);
    let open = open_orgs(change, person);
    let chosen = open.iter().filter(|(org, _)| wanted.as_ref().is_none_or(|wanted| wanted == org));
    let Some((org, role)) = chosen.min_by_key(|(_, role)| Reverse(*role)).cloned() else {
        return Err(Refusal::Denied(why_not(change, person, wanted.as_ref())));
    };
    let source = MemberSource::Provider { issuer: person.issuer.clone(), subject: person.subject.clone() };
    let name = person.name.clone();
    let member =
        Member { org, id, name, role, source, created_ms: now_ms, seen_ms: now_ms, is_blocked: false };
    let others = other_orgs(change, person, &member.org);
    Ok((enter(change, member)?, others))
}

fn id_of(person: &Person) -> String {
    id(&format!("provider {} {}", person.issuer, person.subject))
}

/// The organizations in which a person can have a session.
fn open_orgs(change: &Change<'_>, person: &Person) -> Vec<(OrgName, TokenRole)> {
    let open = person.roles.iter().filter(|(org, _)| exists(change, org) && !is_blocked(change, person, org));
    open.map(|(org, role)| (org.clone(), *role)).collect()
}

pub(super) fn other_orgs(change: &Change<'_>, person: &Person, own: &OrgName) -> Vec<String> {
    open_orgs(change, person)
        .into_iter()
        .filter(|(org, _)| org != own)
        .map(|(org, _)| org.to_string())
        .collect()
}

fn exists(change: &Change<'_>, org: &OrgName) -> bool {
    *org == OrgName::default_org() || change.get::<Org>(org.as_str()).is_some()
}

fn is_blocked(change: &Change<'_>, person: &Person, org: &OrgName) -> bool {
    change.get::<Member>(&format!("{org}/{}", id_of(person))).is_some_and(|member| member.is_blocked)
}

fn why_not(change: &Change<'_>, person: &Person, wanted: Option<&OrgName>) -> String {
    let Person { name, groups, .. } = person;
    match person.roles.keys().find(|org| wanted.is_none_or(|wanted| wanted == *org)) {
        Some(org) if is_blocked(change, person, org) => {
            format!(
                "{name} was removed from `{org}`; one of its admins can undo that with `atoll members unblock`"
            )
        }
        Some(org) => {
            format!("the organization `{org}` does not exist; an operator can run `atoll orgs create {org}`")
        }
        None => format!(
            "{name} has no role {} ({groups}); the operator maps groups to roles in `control.oidc.roles`",
            wanted.map_or_else(|| "on this platform".to_owned(), |org| format!("in `{org}`"))
        ),
    }
}

/// Adds a member, or updates the one with its id. The caller stores it.
pub(super) fn enter(change: &mut Change<'_>, member: Member) -> Result<Member, Refusal> {
    let Some(known) = change.get::<Member>(&member.tail()) else {
        if change.list::<Member>(&format!("{}/", member.org)).len() >= MEMBERS_MAX {
            let org = &member.org;
            return Err(Refusal::Full(format!(
                "`{org}` has {MEMBERS_MAX} members: an admin must remove some"
            )));
        }
        return Ok(member);
    };
    if known.role != member.role {
        // Each session gets a token with the new role at its next refresh.
        for session in sessions::of_member(change, &member.tail()) {
            sessions::revoke_tokens(change, &session);
        }
        demote_member(change, &member, Some(member.role));
        audit::record(change, &member, "role", format!("was {}", known.role.as_str()))?;
    }
    Ok(Member { created_ms: known.created_ms, ..member })
}

/// Applies what the provider says about a member now. `None`: the person has no role here any more, and is removed.
pub(super) fn follow(
    change: &mut Change<'_>,
    member: Member,
    person: &Person,
) -> Result<Option<Member>, Refusal> {
    let Some(role) = person.roles.get(&member.org) else {
        forget(change, &member);
        audit::record(
            change,
            &member,
            "sign-out",
            format!("the provider gives no role ({})", person.groups),
        )?;
        return Ok(None);
    };
    enter(change, Member { name: person.name.clone(), role: *role, ..member }).map(Some)
}

/// Ends a member's access. Returns the number of sessions.
pub(crate) fn remove(change: &mut Change<'_>, member: &Member) -> Result<usize, StoreError> {
    let sessions = forget(change, member);
    if member.is_of_provider() {
        change.put(&Member { is_blocked: true, ..member.clone() })?;
    }
    Ok(sessions)
}

fn forget(change: &mut Change<'_>, member: &Member) -> usize {
    let sessions = sessions::of_member(change, &member.tail());
    sessions.iter().for_each(|session| sessions::forget(change, session));
    demote_member(change, member, None);
    change.remove::<Invitation>(&member.tail());
    change.remove::<Member>(&member.tail());
    sessions.len()
}

/// Removes all people of an organization.
pub(crate) fn forget_all(change: &mut Change<'_>, org: &OrgName) {
    for member in change.list::<Member>(&format!("{org}/")) {
        for session in sessions::of_member(change, &member.tail()) {
            sessions::forget(change, &session);
        }
        change.remove::<Member>(&member.tail());
    }
    for invitation in change.list::<Invitation>(&format!("{org}/")) {
        change.remove::<Invitation>(&invitation.tail());
    }
}

/// The provider does not say who has left, so its members go when they stay away.
pub(super) fn sweep(change: &mut Change<'_>, now_ms: u64) {
    for member in change.list::<Member>("") {
        let is_absent = now_ms.saturating_sub(member.seen_ms) > ABSENT_KEPT_MS;
        if is_absent
            && member.is_of_provider()
            && !member.is_blocked
            && sessions::of_member(change, &member.tail()).is_empty()
        {
            change.remove::<Member>(&member.tail());
        }
    }
}
