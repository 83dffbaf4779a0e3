//! Invitations: a code with which one person signs in, once.

use super::members;
use super::refusal::Refusal;
use crate::state::caller::Caller;
use crate::state::store::Change;
use crate::state::store::objects::{Invitation, InvitationUse, Member, MemberSource, TokenRole};
use crate::state::tokens::{hash, new_secret};
use atoll_model::OrgName;

/// Maximum unused invitations of an organization.
const OPEN_MAX: usize = 100;
/// How long a client that has missed the answer can use the code again.
const REPEAT_MS: u64 = 60_000;
/// How long an invitation is kept after it has expired, to say why it is refused.
const EXPIRED_KEPT_MS: u64 = 7 * 24 * 3_600_000;

/// Whom to invite.
#[derive(Debug)]
pub(crate) struct Invitee {
    pub org: OrgName,
    pub name: String,
    pub role: TokenRole,
    pub ttl_ms: u64,
}

/// Stores an invitation, and returns it with its code.
pub(crate) fn create(
    change: &mut Change<'_>,
    caller: &Caller,
    Invitee { org, name, role, ttl_ms }: Invitee,
    now_ms: u64,
) -> Result<(Invitation, String), Refusal> {
    let member = members::id_of_invited(&name);
    let others = change.list::<Invitation>(&format!("{org}/"));
    if others.iter().filter(|other| other.is_open(now_ms) && other.member != member).count() >= OPEN_MAX {
        let detail =
            format!("`{org}` has {OPEN_MAX} unused invitations: withdraw some with `atoll members remove`");
        return Err(Refusal::Full(detail));
    }
    let code = format!("{org}.{member}.{}", new_secret()?);
    let invitation = Invitation {
        org,
        member,
        name,
        role,
        hash: hash(code.as_bytes()),
        by: caller.name.clone(),
        creator: caller.creator(),
        created_ms: now_ms,
        expires_ms: now_ms + ttl_ms,
        used: None,
    };
    change.put(&invitation)?;
    Ok((invitation, code))
}

/// Uses an invitation up, and returns its member.
pub(super) fn redeem(
    change: &mut Change<'_>,
    code: &str,
    attempt: &str,
    now_ms: u64,
) -> Result<Member, Refusal> {
    let refuse = |why: &str| Refusal::Denied(format!("the invitation {why}; ask an admin for a new one"));
    let tail = code.rsplit_once('.').map(|(name, _secret)| name.replace('.', "/")).unwrap_or_default();
    // Only hashes are compared, so timing reveals nothing about the code.
    let invitation = change.get::<Invitation>(&tail).filter(|known| known.hash == hash(code.as_bytes()));
    let invitation =
        invitation.ok_or_else(|| refuse("is not known: it is incomplete, or was withdrawn or replaced"))?;
    let attempt = hash(attempt.as_bytes());
    match &invitation.used {
        Some(used) if used.attempt == attempt && now_ms.abs_diff(used.at_ms) < REPEAT_MS => {}
        Some(_) => return Err(refuse("was used already (if not by you, tell an admin at once)")),
        None if now_ms >= invitation.expires_ms => return Err(refuse("has expired")),
        None => change.put(&Invitation {
            used: Some(InvitationUse { at_ms: now_ms, attempt }),
            ..invitation.clone()
        })?,
    }
    let Invitation { org, member: id, name, role, by, .. } = invitation;
    let source = MemberSource::Invitation { by };
    members::enter(
        change,
        Member { org, id, name, role, source, created_ms: now_ms, seen_ms: now_ms, is_blocked: false },
    )
}

pub(super) fn sweep(change: &mut Change<'_>, now_ms: u64) {
    let is_old = |invitation: &&Invitation| now_ms.saturating_sub(invitation.expires_ms) > EXPIRED_KEPT_MS;
    for invitation in change.list::<Invitation>("").iter().filter(is_old) {
        change.remove::<Invitation>(&invitation.tail());
    }
}
