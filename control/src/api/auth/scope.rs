//! Which operations a token may use that is limited to apps: those that concern nothing but these apps. And which
//! ones a browser may use.

use crate::api::Problem;
use crate::api::operation::Operation;
use crate::state::caller::Caller;
use crate::state::store::Store;
use crate::state::store::objects::{ApiToken, App, ClientKind, Deploy, Job, VolumeSet};
use atoll_api_types::browser;
use atoll_api_types::tokens::TokenRole;

/// What concerns no app in particular, and reveals none: the caller, the roots, and uploads that only their hash leads
/// to.
const NO_APP: [&str; 7] = [
    "/v1/whoami",
    "/v1/ca/roots",
    "/v1/ready",
    "/v1/bundles",
    "/v1/bundles/{digest}",
    "/v1/blobs",
    "/v1/blobs/{sha256}",
];

/// Whether a browser's token is valid for an operation.
pub(in crate::api) fn is_of_dashboard(operation: &Operation) -> bool {
    browser::may_request(operation.method.as_str(), &operation.template)
}

/// Refuses a browser's invitation for a role that can create tokens.
pub(in crate::api) fn check_invitation(
    store: &Store,
    caller: &Caller,
    role: TokenRole,
) -> Result<(), Problem> {
    let token = store.get::<ApiToken>(&format!("{}/{}", caller.org, caller.hash));
    if token.ok_or_else(Problem::unauthorized)?.client == ClientKind::Program || browser::may_invite(role) {
        return Ok(());
    }
    Err(Problem::invalid("role", "a browser can invite for `read` and `deploy`; use `atoll invite`"))
}

/// Operations whose handlers find the app themselves, and then check it with [`has_app`].
const CHECKED_BY_HANDLER: [&str; 3] = ["/v1/backups/{id}/archive", "/v1/explain", "/v1/cache/explain"];

/// Whether an app of the caller's organization is within its token's scope.
pub(in crate::api) fn has_app(store: &Store, caller: &Caller, app: &str) -> bool {
    let is_named = |app: &str| caller.apps.iter().any(|own| own.as_str() == app);
    // Until a preview is scrubbed, a command in it can read the data of the app.
    let source = || store.get_raw::<App>(&format!("{}/{app}", caller.org))?.unscrubbed_source().cloned();
    caller.apps.is_empty() || is_named(app) && source().is_none_or(|source| is_named(source.as_str()))
}

/// Whether the caller may use an operation with this query.
pub(in crate::api) fn allows(store: &Store, caller: &Caller, operation: &Operation, query: &str) -> bool {
    let (org, object) = (&caller.org, &caller.asked.object);
    let is_own = |app: &str| has_app(store, caller, app);
    match operation.template.as_str() {
        _ if caller.apps.is_empty() => true,
        template if NO_APP.contains(&template) || CHECKED_BY_HANDLER.contains(&template) => true,
        // The handler lists only those of the token's apps.
        "/v1/volumes" if query.is_empty() => true,
        "/v1/volumes/{id}/move" => {
            let sets = store.list::<VolumeSet>(&format!("{org}/"));
            sets.iter().any(|set| set.id.as_str() == object && is_own(set.cluster.app.as_str()))
        }
        "/v1/deploys/{id}" | "/v1/deploys/{id}/events" => store
            .get_raw::<Deploy>(&format!("{org}/{object}"))
            .is_some_and(|deploy| is_own(deploy.app.as_str())),
        "/v1/jobs/{id}" => {
            let end = format!("/{object}");
            let jobs = store.tails::<Job>(&format!("{org}/"));
            jobs.iter().any(|tail| tail.ends_with(&end) && tail.split('/').nth(1).is_some_and(is_own))
        }
        _ => match &caller.asked.app {
            Some(app) => is_own(app),
            // Names of apps need no escapes.
            None => {
                let known = operation.query.iter().any(|name| name == "app");
                let mut named = query.split('&').filter_map(|pair| pair.strip_prefix("app="));
                known && named.next().is_some_and(is_own) && named.next().is_none()
            }
        },
    }
}
