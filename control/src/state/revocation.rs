//! Ends the unused credentials that a token or a member has created. Their holder could otherwise come back with them.

use crate::state::store::Change;
use crate::state::store::objects::{ApiToken, Creator, Invitation, JoinToken, Member, TokenRole};

/// The credentials that were withdrawn.
#[derive(Debug, Default)]
pub(crate) struct Withdrawals {
    /// The names of the invited people.
    pub invitations: Vec<String>,
    /// The ids of join tokens.
    pub join_tokens: Vec<String>,
}

/// Revokes an API token. A token that merely expires is removed without this.
pub(crate) fn revoke_token(change: &mut Change<'_>, token: &ApiToken) {
    change.remove::<ApiToken>(&format!("{}/{}", token.org, token.hash));
    withdraw_of_token(change, token);
}

/// Withdraws the unused credentials of a token that is being revoked.
pub(crate) fn withdraw_of_token(change: &mut Change<'_>, token: &ApiToken) -> Withdrawals {
    let is_its = |creator: &Creator| creator.by_token.as_deref() == Some(token.id());
    // COMPAT(3a0bc0ae): its invitations have only the token's name.
    let has_its_name = |invitation: &Invitation| {
        invitation.creator == Creator::default()
            && invitation.by == token.name
            && (invitation.org == token.org || token.role == TokenRole::Operator)
    };
    withdraw(change, |invitation| is_its(&invitation.creator) || has_its_name(invitation), is_its)
}

/// Withdraws what a member could no longer create with `kept_role`. Only operators invite to other organizations, and
/// let nodes join.
pub(crate) fn demote_member(change: &mut Change<'_>, member: &Member, kept_role: Option<TokenRole>) {
    if kept_role == Some(TokenRole::Operator) {
        return;
    }
    let key = member.tail();
    let is_theirs = |creator: &Creator| creator.by_member.as_ref() == Some(&key);
    let may_invite = |invitation: &Invitation| {
        kept_role == Some(TokenRole::Admin)
            && invitation.org == member.org
            && invitation.role <= TokenRole::Admin
    };
    withdraw(change, |invitation| is_theirs(&invitation.creator) && !may_invite(invitation), is_theirs);
}

fn withdraw(
    change: &mut Change<'_>,
    ends_invitation: impl Fn(&Invitation) -> bool,
    ends_join_token: impl Fn(&Creator) -> bool,
) -> Withdrawals {
    let mut withdrawals = Withdrawals::default();
    for invitation in change.list::<Invitation>("").into_iter().filter(ends_invitation) {
        change.remove::<Invitation>(&invitation.tail());
        withdrawals.invitations.extend(invitation.used.is_none().then_some(invitation.name));
    }
    for JoinToken { org, record, creator } in change.list("") {
        if record.used_by.is_none() && ends_join_token(&creator) {
            change.remove::<JoinToken>(&format!("{org}/{}", record.id));
            withdrawals.join_tokens.push(record.id);
        }
    }
    withdrawals
}
