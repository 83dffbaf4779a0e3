//! An edge's explanations of a request, which control passes on as JSON. Members may be added, and each has a default,
//! so that edges and clients of different versions work together.

use crate::route::Fault;
use crate::{CacheRule, Reason};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The routing of a request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteExplanation {
    /// [`Self::FORWARDED`], [`Self::REDIRECTED`], [`Self::RESPONDED`], [`Self::STATIC`], or a reason code.
    pub answer: String,
    /// The cause of a refusal.
    pub why: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    pub host: String,
    pub path: String,
    /// The edge's site.
    pub edge: String,
    pub desired_version: u64,
    /// Set if no handshake would succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<String>,
    /// The certificate's fingerprint.
    pub certificate: Option<String>,
    /// The client's tags.
    pub tags: Vec<String>,
    /// `None` for an unknown host.
    pub protection: Option<Vec<RuleVerdict>>,
    /// The routes that come first and don't take the request.
    pub routes: Vec<RouteMismatch>,
    pub virtual_host: Option<String>,
    pub domains: Vec<String>,
    /// A signed value for `Atoll-Debug`.
    pub debug: Option<String>,
    pub route: Option<MatchedRoute>,
    /// The labels by which the route selects `revisions`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub select: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revisions: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split: Option<SplitExplanation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The region that gets the request, or the largest share of such requests.
    pub chosen: Option<String>,
    /// Whether no region is healthy, so that health is ignored.
    pub panic: bool,
    pub regions: Vec<RegionCandidate>,
    pub regions_without_gateway: Vec<String>,
}

impl RouteExplanation {
    /// It goes to a region.
    pub const FORWARDED: &str = "forwarded";
    /// A route redirects it.
    pub const REDIRECTED: &str = "redirected";
    /// A route answers it.
    pub const RESPONDED: &str = "responded";
    /// A static site answers it.
    pub const STATIC: &str = "static";

    /// Notes that the edge would refuse the request.
    #[must_use]
    pub fn with_refusal(self, reason: Reason, why: impl Into<String>) -> Self {
        Self {
            answer: reason.code().to_owned(),
            status: Some(reason.status()),
            why: Some(why.into()),
            ..self
        }
    }

    /// Notes the choice of a region.
    #[must_use]
    pub fn with_choice(self, choice: RegionChoice) -> Self {
        let RegionChoice { answer, chosen, panic, regions, regions_without_gateway } = choice;
        Self { answer: answer.to_owned(), chosen, panic, regions, regions_without_gateway, ..self }
    }
}

/// The verdict of one protection.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleVerdict {
    pub rule: String,
    pub verdict: String,
    /// The reason code, if the rule would certainly refuse the request.
    pub refuses: Option<String>,
}

/// A route that does not take the request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteMismatch {
    pub name: String,
    pub verdict: String,
}

/// The route that takes the request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MatchedRoute {
    pub name: String,
    /// Only for a domain's default route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_prefix: Option<String>,
    /// The delay or abort that the route injects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<Fault>,
}

/// The choice among the parts of a traffic split.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SplitExplanation {
    pub parts: Vec<SplitPart>,
    /// The cause of the choice.
    pub by: String,
}

/// One part of a traffic split.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SplitPart {
    /// Whether such a request can take it at all.
    pub possible: bool,
    pub cluster: String,
    pub select: Option<String>,
    pub taken: bool,
}

/// The choice of a region, with the members that [`RouteExplanation`] has for it.
#[derive(Debug, Clone, Serialize)]
pub struct RegionChoice {
    pub answer: &'static str,
    pub chosen: Option<String>,
    pub panic: bool,
    pub regions: Vec<RegionCandidate>,
    pub regions_without_gateway: Vec<String>,
}

/// A region that could get the request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RegionCandidate {
    pub region: String,
    /// How many of its instances are healthy: `none`, `some` or `full`.
    pub health: String,
    pub rtt_us: Option<u64>,
    pub tunnel_up: bool,
    /// The region through which it is reached.
    pub relay: Option<String>,
    pub draining: bool,
    pub verdict: String,
    /// Its share by the present decision.
    pub policy_percent: u64,
    /// Its share of the latest requests.
    pub share_percent: Option<u64>,
    /// Only operators get these.
    pub gateways: Vec<GatewayStatus>,
}

/// The tunnel to one gateway.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayStatus {
    pub name: String,
    pub address: String,
    pub connected: bool,
    pub degraded: bool,
    /// The gateway through which it is reached.
    pub relay: Option<String>,
    pub draining: bool,
    pub rtt_us: Option<u64>,
    pub healthy_instances: Option<u64>,
}

/// The cache's handling of a request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheDecision {
    /// `hit`, `validate`, `miss`, `pass` (like a miss, but others don't wait for its response), `bypass` (the cache is
    /// not asked), `static`, `refuse` (Atoll makes the response) or `unknown`.
    pub would: String,
    pub why: String,
    /// The reason code of a refusal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The first member of `Cache-Status`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_status: Option<String>,
    /// The status of a hit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The stored response for such a request, whether it is used or not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored: Option<StoredResponse>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<CacheKey>,
    /// Not read back, since a later version's rule may have other keys.
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    pub rule: Option<CacheRule>,
}

/// The key under which a response is stored.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheKey {
    pub virtual_host: String,
    pub host: String,
    pub target: String,
}

/// A stored response without its fields and its body: they are the app's, and may be large.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredResponse {
    pub status: u16,
    pub age_s: u64,
    /// Negative once it is stale.
    pub ttl_s: i64,
    pub lifetime_s: u64,
    pub lifetime_guessed: bool,
    pub always_validated: bool,
    pub stale_while_revalidate_s: u64,
    pub stale_if_error_s: u64,
    pub vary: Vec<String>,
    pub tags: Vec<String>,
    /// The number of header fields.
    pub fields: usize,
    pub etag: Option<String>,
    pub body_bytes: u64,
    /// The body's size in each content coding.
    pub encoded_bytes: BTreeMap<String, u64>,
    /// Its size in memory.
    pub bytes: u64,
    /// `no`, `softly` or `yes`.
    pub purged: String,
}
