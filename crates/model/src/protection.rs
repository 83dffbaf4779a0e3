//! Which requests edges keep away from an app: by address, by rate, by credentials, and by content.
//!
//! Manifest, API, store and records share these types.

mod auth;
mod check;
mod filter;
mod firewall;
mod limit;

pub use auth::{ApiKeyAuth, AuthRule, BasicAuth, Claims, ForwardAuth, JwtAuth, OidcAuth, SecretFormat};
pub use filter::FilterRule;
pub use firewall::{FirewallMode, FirewallRule, RuleIds};
pub use limit::{LimitKey, LimitRule, LimitScope, Rate};

use crate::names::SecretName;
use crate::route::RouteMatch;
use crate::tag::ClientTag;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// The rules of one `[[host]]`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Protection {
    /// A request must pass each of these that matches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access: Vec<AccessRule>,
    /// A request counts against each of these that matches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<LimitRule>,
    /// The first one that matches decides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub auth: Vec<AuthRule>,
    /// The first one that matches decides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub firewall: Vec<FirewallRule>,
    /// Sheds unusual requests during a flood.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adaptive: Option<Adaptive>,
    /// Each of these that matches gets the request, in this order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<FilterRule>,
}

impl Protection {
    /// Whether there is no rule.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether some clients must not see the app, so that no answer is better than one without the rules.
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        !self.auth.is_empty() || !self.access.is_empty()
    }

    /// The `match` of every rule.
    pub fn matches(&self) -> impl Iterator<Item = &RouteMatch> {
        (self.access.iter().map(|rule| &rule.matched))
            .chain(self.limits.iter().map(|rule| &rule.matched))
            .chain(self.auth.iter().map(|rule| &rule.matched))
            .chain(self.firewall.iter().map(|rule| &rule.matched))
            .chain(self.filters.iter().map(|rule| &rule.matched))
    }

    /// The secrets that edges need for the rules.
    pub fn secrets(&self) -> impl Iterator<Item = (&SecretName, SecretFormat)> {
        let of_filters = self.filters.iter().flat_map(|filter| filter.secrets.values());
        self.auth.iter().flat_map(AuthRule::secrets).chain(of_filters.map(|name| (name, SecretFormat::Text)))
    }

    /// The names of [`Self::secrets`], to change them.
    pub fn secrets_mut(&mut self) -> impl Iterator<Item = &mut SecretName> {
        let of_filters = self.filters.iter_mut().flat_map(|filter| filter.secrets.values_mut());
        self.auth.iter_mut().flat_map(AuthRule::secrets_mut).chain(of_filters)
    }

    /// Adds rules that come after these.
    pub fn append(&mut self, later: Self) {
        self.access.extend(later.access);
        self.limits.extend(later.limits);
        self.auth.extend(later.auth);
        self.firewall.extend(later.firewall);
        // An equal filter would change each message twice.
        let earlier = self.filters.clone();
        self.filters.extend(later.filters.into_iter().filter(|filter| !earlier.contains(filter)));
        self.adaptive = self.adaptive.take().or(later.adaptive);
    }
}

/// From where requests may come (`[[host.access]]`).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessRule {
    /// The requests to which the rule applies.
    #[serde(default, rename = "match", skip_serializing_if = "RouteMatch::is_default")]
    pub matched: RouteMatch,
    /// A client needs one of these tags; empty: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<ClientTag>,
    /// A client with one of these tags is refused, whatever `allow` says.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deny: Vec<ClientTag>,
}

/// The adaptive defense.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Adaptive {
    /// How long an edge watches before it sheds anything, ms.
    pub learn_ms: u64,
    /// A flood has this many times the usual peak rate.
    pub factor: u32,
    /// A flood has at least this rate, at one edge.
    pub floor: Rate,
    /// Whether browsers get a proof-of-work page in place of a refusal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub challenge: bool,
    /// Only counts what would be shed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl Adaptive {
    /// The bounds of [`Self::learn_ms`].
    pub const LEARN_MS: RangeInclusive<u64> = 5_000..=7 * 24 * 3_600_000;
}

impl Default for Adaptive {
    fn default() -> Self {
        Self {
            learn_ms: 3_600_000,
            factor: 4,
            floor: Rate::per_second(100),
            challenge: false,
            dry_run: false,
        }
    }
}
