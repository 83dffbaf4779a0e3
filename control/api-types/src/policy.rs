//! Policy from observed traffic: suggested rules, and what changed rules would have done.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The time whose traffic was looked at.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
pub struct TrafficWindow {
    /// The start of its first hour or the creation of the app, ms since 1970.
    pub since_ms: u64,
    pub until_ms: u64,
    /// For how many of its seconds control has taken reports.
    pub observed_s: u64,
}

/// The rules that cover an app's recent traffic.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct PolicySuggestion {
    pub window: TrafficWindow,
    /// For each service with external destinations.
    pub egress: Vec<SuggestedEgress>,
    /// For the callers of the app's services.
    pub allow: Vec<SuggestedAllow>,
    /// What the rules don't cover, as text for people.
    pub notes: Vec<String>,
}

/// The `egress` list of a service.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SuggestedEgress {
    pub service: String,
    pub rules: Vec<SuggestedEgressRule>,
}

/// One entry of an `egress` list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SuggestedEgressRule {
    /// Such as `api.example.com:443`.
    pub rule: String,
    /// Connections, flows and requests that were allowed.
    pub allowed: u64,
    pub refused: u64,
    /// What to check before using it; may be empty.
    pub note: String,
}

/// An `[[allow]]` rule.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SuggestedAllow {
    pub from: Vec<String>,
    pub to: String,
    /// Empty: everything is allowed.
    pub http: Vec<String>,
    /// Calls of these callers that were refused.
    pub refused: u64,
    /// What to check before using it; may be empty.
    pub note: String,
}

/// What changed `egress` lists, `[[allow]]` rules and routes would have done to recent traffic.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct TrafficImpact {
    pub window: TrafficWindow,
    /// How many endpoints and destinations were checked against changed rules. With 0, nothing is known.
    pub checked: u64,
    /// At most 100: certain effects first, then the busiest.
    pub affected: Vec<AffectedTraffic>,
    /// What could not be checked, as text for people.
    pub notes: Vec<String>,
}

/// Calls or requests that would have been treated differently.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AffectedTraffic {
    /// `refused`, `rerouted`, or `unknown` if that depends on something that is not counted.
    pub effect: String,
    /// `public` or `app/service`.
    pub caller: String,
    /// `app/service` or `host:port`.
    pub destination: String,
    /// A method and a path template, or else a protocol.
    pub request: String,
    /// Requests or connections.
    pub count: u64,
    /// The cause, as text for people.
    pub detail: String,
}
