//! Routes of an app's domains (`[[host.route]]`): which requests they take, and what becomes of those.
//!
//! Manifest, API, store and records share these types. `atoll-routing` decides by them.

pub(crate) mod check;
mod matcher;
mod path;
mod regex_forms;
mod retry;
mod shadow;
mod template;

pub use check::RouteFault;
pub use matcher::{RouteMatch, ValueMatch};
pub use path::{PathRegex, PathRegexError, REST, RoutePath, RoutePathError};
pub use retry::{RetryOn, RetryOnError, RetrySpec};
pub use shadow::shadowed;
pub use template::{Part, Template, TemplateError, Variable};

use crate::condition::Condition;
use crate::names::{PortName, RegionName, ServiceName};
use crate::selector::Selector;
use crate::share::Share;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Maximum routes of an app.
pub const ROUTES_MAX: usize = 256;
/// Maximum regular expressions in an app's routes. Compiled, each one takes much more memory than a pattern.
pub const REGEXES_MAX: usize = 16;
/// Maximum parts of a split.
pub const SPLIT_MAX: usize = 16;
/// Maximum weight of a part.
pub const WEIGHT_MAX: u32 = 1_000_000;
/// Maximum header fields that a route changes in each direction.
pub const HEADERS_MAX: usize = 32;
/// Maximum size of a request's body that the edge reads before an instance gets the request.
pub const BUFFER_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Maximum length of a response's body in a manifest, in bytes.
pub const BODY_BYTES_MAX: usize = 16 * 1024;

/// A route. The first one whose `match` takes a request decides what becomes of it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RouteSpec {
    /// The name that people read. Empty: the path.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The requests that the route takes.
    #[serde(default, rename = "match", skip_serializing_if = "RouteMatch::is_default")]
    pub matched: RouteMatch,
    /// The service that gets the requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<ServiceName>,
    /// The named port that gets them, at every service that the route leads to. Default: the main port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<PortName>,
    /// The revisions of the service that get them, by their labels. Default: those that are being deployed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub select: Option<Selector>,
    /// The only region that gets them. Default: the nearest healthy one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionName>,
    /// For how long the client's other requests then go to `region` too, past the cache, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_your_writes_ms: Option<u64>,
    /// Divides the requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub split: Vec<SplitPart>,
    /// Keeps a client at its part of the split.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sticky: Option<Sticky>,
    /// Sends clients elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirect: Option<Redirect>,
    /// Answers at the edge.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub respond: Option<DirectResponse>,
    /// Changes what the instance is asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewrite: Option<Rewrite>,
    /// Changes the request's header fields.
    #[serde(default, skip_serializing_if = "HeaderChanges::is_empty")]
    pub request_headers: HeaderChanges,
    /// Changes the response's header fields.
    #[serde(default, skip_serializing_if = "HeaderChanges::is_empty")]
    pub response_headers: HeaderChanges,
    /// Limits that replace the service's own ones.
    #[serde(default, skip_serializing_if = "RouteLimits::is_default")]
    pub limits: RouteLimits,
    /// When requests are sent again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetrySpec>,
    /// Bodies up to this size reach the instance in one go, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buffer_bytes: Option<u64>,
    /// Lets pages of other origins use the responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cors: Option<Cors>,
    /// Sends copies of requests to other instances, whose responses nobody sees.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Mirror>,
    /// Delays or refuses requests, to try out how clients bear it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Fault>,
    /// Pages for the errors that the platform makes, by status (`503`) or class (`5xx`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
}

/// A part of a split. Requests are divided in this order: those that meet `when` go here, as many of them as `strength` says; the
/// weights of all parts divide the rest.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SplitPart {
    /// The service. Default: the route's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<ServiceName>,
    /// The revisions, by their labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub select: Option<Selector>,
    /// The part's share, beside the other parts' weights.
    #[serde(default)]
    pub weight: u32,
    /// The requests that come here first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<Condition>,
    /// How many of those do. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strength: Option<Share>,
}

/// By what a client is known again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum StickyBy {
    /// A signed cookie.
    Cookie,
    /// A header field of the request, such as one with the user's id.
    Header,
    /// The client's address.
    Client,
}

/// Keeps a client where its first request went.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Sticky {
    /// By what the client is known.
    pub by: StickyBy,
    /// The name of the cookie or header field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// How long the cookie lasts, in seconds. Default: until the browser ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u32>,
    /// Whether the client also stays at its instance, as long as that serves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub instance: bool,
    /// With which requests from other sites browsers send the cookie.
    #[serde(default, skip_serializing_if = "SameSite::is_default")]
    pub same_site: SameSite,
}

/// A cookie's attribute `SameSite`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SameSite {
    /// With none.
    Strict,
    /// When people follow a link.
    #[default]
    Lax,
    /// With all, such as those of frames and scripts.
    None,
}

impl SameSite {
    /// All of them, with their names in manifests.
    pub const NAMES: [(&'static str, Self); 3] =
        [("strict", Self::Strict), ("lax", Self::Lax), ("none", Self::None)];

    /// Whether it is what a cookie has if its route does not say.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A redirect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Redirect {
    /// The URL, or a path on the same host. The request's query is kept, unless this has one.
    pub to: Template,
    /// The status.
    #[serde(default = "permanent")]
    pub code: u16,
}

const fn permanent() -> u16 {
    308
}

/// A response that the edge makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DirectResponse {
    /// The status.
    pub status: u16,
    /// The content.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub body: String,
    /// The media type. Default: HTML if the content begins with `<`, or else plain text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
}

/// What the instance is asked for instead.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Rewrite {
    /// The path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<Template>,
    /// The host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Whether `Location` and the paths of cookies in the response are changed back, so that they fit what the client sees.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restore: bool,
}

/// Changes of header fields. Names are in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HeaderChanges {
    /// Fields that are removed first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<String>,
    /// Fields that replace those of the same name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub set: BTreeMap<String, Template>,
    /// Fields beside those of the same name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub add: BTreeMap<String, Template>,
}

impl HeaderChanges {
    /// Whether nothing changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.remove.is_empty() && self.set.is_empty() && self.add.is_empty()
    }
}

/// Limits of a route. Null leaves the service's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RouteLimits {
    /// Replaces the service's `headers_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headers_ms: Option<u64>,
    /// Replaces the service's `total_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_ms: Option<u64>,
    /// Replaces the service's `idle_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u64>,
    /// Replaces the service's `request_body_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_body_bytes: Option<u64>,
}

impl RouteLimits {
    /// Whether the service's limits hold.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Which pages of other origins may use the responses (CORS).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Cors {
    /// Origins such as `https://app.example.com`; `https://*.example.com` for one label more, `*` for all.
    pub origins: Vec<String>,
    /// Methods besides those that need no permission; empty: what the page asks for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// Header fields that pages may send; empty: what the page asks for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// Header fields of the response that pages may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expose: Vec<String>,
    /// Whether the browser may send cookies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub credentials: bool,
    /// How long browsers remember the answer, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age_s: Option<u32>,
}

/// Where copies of requests go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Mirror {
    /// The service. Default: the route's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<ServiceName>,
    /// The revisions, by their labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub select: Option<Selector>,
    /// How many requests are copied. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<Share>,
}

/// A fault made on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = RouteFault)]
pub struct Fault {
    /// How long a request waits at the edge, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// The status with which it is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abort: Option<u16>,
    /// How many requests are affected. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<Share>,
}

impl RouteSpec {
    /// The name that people read.
    #[must_use]
    pub fn shown_name(&self) -> &str {
        match self.name.as_str() {
            "" => self.matched.path_text(),
            name => name,
        }
    }

    /// Every service that may get requests, with the revisions that are selected.
    pub fn targets(&self) -> impl Iterator<Item = (&ServiceName, Option<&Selector>)> {
        let own = self.to.as_ref();
        let main = own.filter(|_| self.split.is_empty()).map(|to| (to, self.select.as_ref()));
        let parts = self.split.iter().map(|part| (part.to.as_ref(), part.select.as_ref()));
        let mirror = self.mirror.iter().map(|mirror| (mirror.to.as_ref(), mirror.select.as_ref()));
        let others = parts.chain(mirror).filter_map(move |(to, select)| Some((to.or(own)?, select)));
        main.into_iter().chain(others)
    }
}
