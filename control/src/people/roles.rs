//! Turns a provider's claims into a name, and into roles in organizations.

use crate::config::{OidcConfig, RoleMapping};
use crate::state::store::objects::TokenRole;
use atoll_auth::User;
use atoll_model::OrgName;
use std::collections::BTreeMap;

const NAME_CHARS_MAX: usize = 128;
/// Groups that an error names.
const SHOWN_GROUPS_MAX: usize = 8;

/// A person, as the provider describes them now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Person {
    pub issuer: String,
    pub subject: String,
    pub name: String,
    /// The highest role in each organization that a mapping gives.
    pub roles: BTreeMap<OrgName, TokenRole>,
    /// The groups, as text for an error.
    pub groups: String,
}

impl Person {
    pub(super) fn of(user: &User, config: &OidcConfig) -> Self {
        let groups = user.texts(&config.groups_claim);
        // At some providers anybody can enter any address. Entra ID has a claim of its own for that.
        let verified = user.text("email_verified").or_else(|| user.text("xms_edov"));
        let email = user.text("email").filter(|_| verified.is_some_and(|is| is == "true" || is == "1"));
        let applies = |mapping: &&RoleMapping| {
            mapping.group.as_ref().is_none_or(|wanted| groups.iter().any(|group| group == wanted))
                && mapping
                    .email
                    .as_ref()
                    .is_none_or(|wanted| email.as_ref().is_some_and(|own| fits(wanted, own)))
        };
        let mut roles = BTreeMap::new();
        for mapping in config.roles.iter().filter(applies) {
            let role = roles.entry(mapping.org.clone()).or_insert(mapping.role);
            *role = mapping.role.max(*role);
        }
        let names = ["email", "preferred_username", "sub"].into_iter().filter_map(|claim| user.text(claim));
        let shown: Vec<String> = groups.iter().take(SHOWN_GROUPS_MAX).map(|group| printable(group)).collect();
        Self {
            issuer: issuer_of(config).to_owned(),
            subject: user.text("sub").unwrap_or_default().into_owned(),
            name: names.map(|name| printable(&name)).find(|name| !name.is_empty()).unwrap_or_default(),
            roles,
            groups: match groups.len() {
                0 => format!("the claim `{}` names no group", config.groups_claim),
                count if count > shown.len() => format!("{count} groups, such as {}", shown.join(", ")),
                _ => format!("groups: {}", shown.join(", ")),
            },
        }
    }
}

/// People leave out the slash at the end, or add it.
pub(super) fn issuer_of(config: &OidcConfig) -> &str {
    config.issuer.trim_end_matches('/')
}

fn fits(pattern: &str, email: &str) -> bool {
    match pattern.strip_prefix("*@") {
        Some(domain) => email.rsplit_once('@').is_some_and(|(_, own)| own.eq_ignore_ascii_case(domain)),
        None => pattern.eq_ignore_ascii_case(email),
    }
}

/// People choose their names, and logs show them.
fn printable(text: &str) -> String {
    let plain = |c: char| if c.is_alphanumeric() || c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    text.trim().chars().take(NAME_CHARS_MAX).map(plain).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn person(claims: Value) -> Person {
        let config = json!({ "issuer": "https://id.example/", "client_id": "atoll", "roles": [
            { "group": "ops", "role": "operator" },
            { "email": "*@example.com", "org": "acme", "role": "read" },
            { "group": "dev", "org": "acme", "role": "deploy" },
            { "group": "dev", "email": "ann@example.com", "org": "acme", "role": "admin" },
        ] });
        Person::of(&User::new(from_value(claims).unwrap()), &from_value(config).unwrap())
    }

    #[test]
    fn the_highest_role_in_each_organization_counts() {
        let verified =
            |email: &str, groups: Value| json!({ "email": email, "email_verified": true, "groups": groups });
        for (claims, expected) in [
            (json!({ "groups": ["ops", "dev"] }), json!({ "default": "operator", "acme": "deploy" })),
            (json!({ "groups": "dev" }), json!({ "acme": "deploy" })),
            (json!({ "groups": ["devops", "OPS", "*"] }), json!({})),
            (verified("Ann@Example.com", json!(["dev"])), json!({ "acme": "admin" })),
            (verified("ann@example.com", json!([])), json!({ "acme": "read" })),
            (verified("ann@example.com@other.example", json!([])), json!({})),
            (verified("ann@notexample.com", json!([])), json!({})),
            (json!({ "email": "ann@example.com" }), json!({})),
        ] {
            assert_eq!(json!(person(claims.clone()).roles), expected, "{claims}");
        }
    }

    #[test]
    fn a_name_is_safe_to_show() {
        assert_eq!(
            person(json!({ "sub": "7", "preferred_username": "zoë\u{1b}[2J\u{202e}" })).name,
            "zoë?[2J?"
        );
        assert_eq!(
            person(json!({ "sub": "7", "email": "boss@example.com", "email_verified": false })).name,
            "7"
        );
    }
}
