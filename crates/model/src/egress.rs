//! Egress rules whose requests the sidecar inspects, and the checks that find rules that can't match.

use crate::external::{EgressField, EgressRule};
use crate::mesh::{ENTRIES_MAX, HttpPermit};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Networks that sidecars and gateways refuse, whatever private networks the operator allows.
pub const UNREACHABLE_NETWORKS: [&str; 14] = [
    "0.0.0.0/8",
    "100.100.100.200/32",
    "168.63.129.16/32",
    "169.254.0.0/16",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "224.0.0.0/3",
    "2001:db8::/32",
    "fd00:ec2::254/128",
    "fd20:ce::254/128",
    "fe80::/10",
    "ff00::/8",
];

/// A destination that takes only HTTP requests, each of which the sidecar checks. With `https://`, the sidecar
/// terminates the program's TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InspectedEgress {
    /// The hosts, with one port.
    pub to: EgressRule,
    /// The permitted requests; `* /**` permits all.
    pub http: Vec<HttpPermit>,
}

impl InspectedEgress {
    /// Whether it refuses any method or path.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        !self.http.contains(&HttpPermit::any())
    }

    fn fault(&self) -> Option<String> {
        let to = &self.to;
        let is_refused = |method: &&str| ["CONNECT", "TRACE"].contains(method);
        let refused = self.http.iter().filter_map(|permit| permit.method.as_deref()).find(is_refused);
        if to.port().is_none() || (to.host().is_none() && !to.is_wildcard()) {
            Some("`http` and `inspect` need a name or an address with one port".to_owned())
        } else if to.port() == Some(443) && to.tls_port().is_none() {
            Some(format!("`{to}` would expect plain HTTP on port 443: write `https://`"))
        } else if !(1..=ENTRIES_MAX).contains(&self.http.len()) {
            Some(format!("`http` must have 1 to {ENTRIES_MAX} entries"))
        } else {
            refused.map(|method| format!("`{method}` can't match: the sidecar never forwards this method"))
        }
    }
}

/// A position in one of a service's two lists of rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EgressEntry {
    /// In `egress`.
    Plain(usize),
    /// In `egress_inspected`.
    Inspected(usize),
}

/// All that a service says about its egress. Inspected rules take precedence; within a list, the first match does.
#[derive(Debug, Clone, Copy)]
pub struct EgressRules<'a> {
    /// The rules without inspection.
    pub plain: &'a [EgressRule],
    /// Those with it.
    pub inspected: &'a [InspectedEgress],
    /// The secrets of both.
    pub fields: &'a [EgressField],
}

impl EgressRules<'_> {
    /// Returns the rules that can't match or can't be enforced, each with the reason.
    #[must_use]
    pub fn faults(&self) -> Vec<(EgressEntry, String)> {
        let plain = self.plain.iter().enumerate();
        let plain = plain.filter_map(|(i, rule)| Some((EgressEntry::Plain(i), self.plain_fault(i, rule)?)));
        let inspected = self.inspected.iter().enumerate().filter_map(|(i, rule)| {
            Some((EgressEntry::Inspected(i), rule.fault().or_else(|| self.inspected_fault(i, rule))?))
        });
        plain.chain(inspected).collect()
    }

    fn plain_fault(&self, index: usize, rule: &EgressRule) -> Option<String> {
        if let Some(InspectedEgress { to, .. }) = self.inspected.iter().find(|other| other.to.covers(rule)) {
            return Some(format!("`{rule}` can't match: the inspected rule `{to}` takes precedence"));
        }
        // A redundant rule does no harm, unless its secret is lost. Equal rules share their secrets.
        let has_secret = self.fields.iter().any(|field| field.to == *rule);
        let earlier = self.plain.iter().take(index).find(|other| other.covers(rule));
        match earlier.filter(|other| has_secret && *other != rule) {
            Some(other) => Some(shadowed(rule, other)),
            None => unreachable(rule),
        }
    }

    fn inspected_fault(&self, index: usize, rule: &InspectedEgress) -> Option<String> {
        let to = &rule.to;
        if let Some(earlier) = self.inspected.iter().take(index).find(|other| other.to.covers(to)) {
            return Some(shadowed(to, &earlier.to));
        }
        // The sidecar can look up the addresses of a name, but not those of a wildcard.
        let is_bypass = |other: &&EgressRule| {
            other.network().is_some() && other.port().is_none_or(|port| to.allows_port(port))
        };
        match self.plain.iter().find(is_bypass).filter(|_| to.is_wildcard() && rule.is_limited()) {
            Some(other) => Some(format!(
                "`{other}` could reach the hosts of `{to}` by address, without the limits: list those hosts by name"
            )),
            None => unreachable(to),
        }
    }
}

fn shadowed(rule: &EgressRule, earlier: &EgressRule) -> String {
    match rule == earlier {
        true => format!("`{rule}` is listed twice, and only the first entry can match: merge them"),
        false => format!("`{rule}` can't match: `{earlier}` comes first and covers it; change the order"),
    }
}

fn unreachable(rule: &EgressRule) -> Option<String> {
    let own = rule.network()?;
    let mut networks = UNREACHABLE_NETWORKS.iter().filter_map(|network| network.parse::<IpNet>().ok());
    let network = networks.find(|network| network.contains(&own))?;
    Some(format!("`{rule}` can't match: the reserved network {network} is never allowed"))
}
