//! Parses `[[host.auth]]`: who may come in.

use super::{duration_ms, matched, needed, several};
use crate::error::Problems;
use crate::keys;
use crate::mesh::no_service;
use crate::route::parsed;
use crate::section::Section;
use atoll_model::protection::{ApiKeyAuth, AuthRule, BasicAuth, Claims, ForwardAuth, JwtAuth, OidcAuth};

const ISSUER: &str = "the provider's URL, such as \"https://id.example.com\"";

/// Reads one rule. `siblings` are the app's services.
pub(crate) fn read(table: &Section<'_, '_>, siblings: &[&str], problems: &mut Problems<'_>) -> AuthRule {
    table.check_keys(keys::protection::AUTH.names, problems);
    let client_cert = match table.get("client_cert").and_then(|value| value.get_ref().as_bool()) {
        Some(any) => Vec::from_iter(any.then(|| "*".to_owned())),
        None => several(table, "client_cert", problems),
    };
    AuthRule {
        matched: matched(table, problems),
        open: table.boolean("open", problems).unwrap_or(false),
        client_cert,
        api_key: table.table("api_key", problems).and_then(|table| read_api_key(&table, problems)),
        basic: table.table("basic", problems).and_then(|table| read_basic(&table, problems)),
        jwt: table.table("jwt", problems).and_then(|table| read_jwt(&table, problems)),
        oidc: table.table("oidc", problems).and_then(|table| read_oidc(&table, problems)),
        forward: read_forward(table, siblings, problems),
    }
}

fn read_api_key(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<ApiKeyAuth> {
    table.check_keys(&["secret", "header"], problems);
    Some(ApiKeyAuth {
        header: table.string("header", problems).map(|(name, _)| name.to_ascii_lowercase()),
        secret: needed(table, "secret", "the name of the secret that has the keys", problems)?,
    })
}

fn read_basic(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<BasicAuth> {
    table.check_keys(&["secret", "realm"], problems);
    Some(BasicAuth {
        realm: parsed(table, "realm", problems),
        secret: needed(table, "secret", "the name of the secret that has the users and passwords", problems)?,
    })
}

fn read_jwt(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<JwtAuth> {
    table.check_keys(&["issuer", "audience", "jwks", "cookie", "claims"], problems);
    Some(JwtAuth {
        audience: several(table, "audience", problems),
        jwks: parsed(table, "jwks", problems),
        cookie: parsed(table, "cookie", problems),
        claims: read_claims(table, problems),
        issuer: needed(table, "issuer", ISSUER, problems)?,
    })
}

fn read_oidc(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<OidcAuth> {
    table.check_keys(&["issuer", "client_id", "secret", "scopes", "session", "claims"], problems);
    Some(OidcAuth {
        scopes: several(table, "scopes", problems),
        session_ms: duration_ms(table, "session", problems),
        claims: read_claims(table, problems),
        issuer: needed(table, "issuer", ISSUER, problems)?,
        client_id: needed(table, "client_id", "the id that the provider has given the app", problems)?,
        secret: needed(table, "secret", "the name of the secret that has the client secret", problems)?,
    })
}

fn read_claims(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Claims {
    let Some(claims) = table.table("claims", problems) else { return Claims::new() };
    claims.keys().map(|name| (name.to_owned(), several(&claims, name, problems))).collect()
}

/// Reads `forward = "auth"`, or the table with more.
fn read_forward(
    rule: &Section<'_, '_>,
    siblings: &[&str],
    problems: &mut Problems<'_>,
) -> Option<ForwardAuth> {
    let forward = if rule.is_absent_or_table("forward") {
        let table = rule.table("forward", problems)?;
        table.check_keys(&["to", "path", "headers"], problems);
        let headers = several::<String>(&table, "headers", problems);
        ForwardAuth {
            path: parsed(&table, "path", problems),
            headers: headers.iter().map(|name| name.to_ascii_lowercase()).collect(),
            to: needed(&table, "to", "the service that decides", problems)?,
        }
    } else {
        ForwardAuth { to: parsed(rule, "forward", problems)?, path: None, headers: Vec::new() }
    };
    if !siblings.contains(&forward.to.as_str()) {
        problems.add(
            rule.get("forward")?.span(),
            &rule.path_of("forward"),
            no_service(forward.to.as_str(), siblings),
        );
    }
    Some(forward)
}
