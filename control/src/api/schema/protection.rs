//! Describes protections.

use super::route::RouteMatch;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The rules of one `[[host]]`.
#[derive(ToSchema)]
pub(in crate::api) struct Protection {
    /// A request must pass each of these that matches.
    #[schema(required = false)]
    access: Vec<AccessRule>,
    /// A request counts against each of these that matches.
    #[schema(required = false)]
    limits: Vec<LimitRule>,
    /// The first one that matches decides.
    #[schema(required = false)]
    auth: Vec<AuthRule>,
    /// The first one that matches decides.
    #[schema(required = false)]
    firewall: Vec<FirewallRule>,
    /// Sheds unusual requests during a flood.
    adaptive: Option<Adaptive>,
}

/// From where requests may come (`[[host.access]]`).
#[derive(ToSchema)]
pub(in crate::api) struct AccessRule {
    /// The requests to which the rule applies.
    #[schema(required = false, rename = "match")]
    matched: RouteMatch,
    /// A client needs one of these tags. Default: none.
    #[schema(required = false)]
    allow: Vec<String>,
    /// A client with one of these tags is refused, whatever `allow` says.
    #[schema(required = false)]
    deny: Vec<String>,
}

/// The adaptive defense.
#[derive(ToSchema)]
pub(in crate::api) struct Adaptive {
    /// How long an edge watches before it sheds anything, ms.
    #[schema(required = false)]
    learn_ms: u64,
    /// A flood has this many times the usual peak rate.
    #[schema(required = false)]
    factor: u32,
    /// A flood has at least this rate, at one edge. Such as `50/s`.
    #[schema(required = false)]
    floor: String,
    /// Whether browsers get a proof-of-work page in place of a refusal.
    #[schema(required = false)]
    challenge: bool,
    /// Only counts what would be shed.
    #[schema(required = false)]
    dry_run: bool,
}

/// A token bucket for each value of a key.
#[derive(ToSchema)]
pub(in crate::api) struct LimitRule {
    /// The name in `RateLimit` fields and logs. Default: the rate.
    name: Option<String>,
    /// The requests that count.
    #[schema(required = false, rename = "match")]
    matched: RouteMatch,
    /// Requests that agree in all of these share a bucket. Default: those of one client address.
    /// `client_ip`, `header:NAME`, `cookie:NAME`, `claim:NAME`, `path` or `all`.
    #[schema(required = false)]
    key: Vec<String>,
    /// How many bits of an IPv6 address make a client. Default: 64.
    ipv6_prefix: Option<u8>,
    /// How fast the bucket refills. Such as `50/s`.
    rate: String,
    /// The bucket's size. Default: the rate's count.
    burst: Option<u32>,
    /// The edges that count together. `node` (the default), `region` or `global`.
    #[schema(required = false)]
    scope: String,
    /// How long a refusal is held back, ms.
    tarpit_ms: Option<u64>,
    /// Only counts what would be refused.
    #[schema(required = false)]
    dry_run: bool,
}

/// The ways in for some requests. A client needs one of them.
#[derive(ToSchema)]
pub(in crate::api) struct AuthRule {
    /// The requests to which the rule applies.
    #[schema(required = false, rename = "match")]
    matched: RouteMatch,
    /// Lets everybody in: an exception from the rules after it.
    #[schema(required = false)]
    open: bool,
    /// Patterns for the subjects of client certificates. Default: no certificate lets anybody in.
    #[schema(required = false)]
    client_cert: Vec<String>,
    /// A key in a header field.
    api_key: Option<ApiKeyAuth>,
    /// A name and a password (RFC 7617).
    basic: Option<BasicAuth>,
    /// A signed token (RFC 7519).
    jwt: Option<JwtAuth>,
    /// A sign-in with OpenID Connect.
    oidc: Option<OidcAuth>,
    /// A service of the app decides.
    forward: Option<ForwardAuth>,
}

/// Names and passwords.
#[derive(ToSchema)]
pub(in crate::api) struct BasicAuth {
    /// Has them, in the format of `htpasswd -B`.
    secret: String,
    /// Browsers keep one password for each realm. Default: the app's name.
    realm: Option<String>,
}

/// Lets in clients that send one of the keys of a secret.
#[derive(ToSchema)]
pub(in crate::api) struct ApiKeyAuth {
    /// Has them, one in each line.
    secret: String,
    /// The field with the key, in lower case. Default: `x-api-key`, or else a bearer token.
    header: Option<String>,
}

/// Tokens of one issuer.
#[derive(ToSchema)]
pub(in crate::api) struct JwtAuth {
    /// The claim `iss`.
    issuer: String,
    /// The claim `aud` must have one of these.
    #[schema(required = false)]
    audience: Vec<String>,
    /// The URL of the issuer's keys. Default: as its OpenID configuration says.
    jwks: Option<String>,
    /// A cookie that may have the token, in place of `Authorization`.
    cookie: Option<String>,
    /// Further claims that a token needs.
    #[schema(required = false)]
    claims: BTreeMap<String, Vec<String>>,
}

/// An OpenID provider, and the app as its client.
#[derive(ToSchema)]
pub(in crate::api) struct OidcAuth {
    /// The provider's URL.
    issuer: String,
    /// The app's id there.
    client_id: String,
    /// Has the client secret.
    secret: String,
    /// The scopes beside `openid`. Default: `email` and `profile`.
    #[schema(required = false)]
    scopes: Vec<String>,
    /// How long a sign-in lasts, ms. Default: 8 hours.
    session_ms: Option<u64>,
    /// The claims that a user needs.
    #[schema(required = false)]
    claims: BTreeMap<String, Vec<String>>,
}

/// A service that is asked about each request.
#[derive(ToSchema)]
pub(in crate::api) struct ForwardAuth {
    /// The service of this app that decides; it need not be public.
    to: String,
    /// The path that is asked. Default: `/`.
    path: Option<String>,
    /// Fields of its response that the instance gets, in lower case.
    #[schema(required = false)]
    headers: Vec<String>,
}

/// The firewall's settings for some requests.
#[derive(ToSchema)]
pub(in crate::api) struct FirewallRule {
    /// The requests to which the settings apply.
    #[schema(required = false, rename = "match")]
    matched: RouteMatch,
    /// What becomes of attacks. `block` (the default), `detect` or `off`.
    #[schema(required = false)]
    mode: String,
    /// The paranoia level of the Core Rule Set, 1 to 4.
    #[schema(required = false)]
    paranoia: u8,
    /// The anomaly score from which a request is an attack.
    #[schema(required = false)]
    threshold: u32,
    /// Rules that don't apply. Such as `942100` or `941000-941999`.
    #[schema(required = false)]
    except: Vec<String>,
    /// How much of a body is inspected.
    #[schema(required = false)]
    body_bytes: u64,
    /// Whether a body that can't be inspected to its end counts as an attack.
    #[schema(required = false)]
    whole_body: bool,
}
