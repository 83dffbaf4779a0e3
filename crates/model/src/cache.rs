//! An app's settings for its domains (`[[host]]`), and how edges cache their responses (`[[host.cache]]`).

use crate::condition::Condition;
use crate::pattern::PathPattern;
use crate::protection::Protection;
use crate::route::{RouteMatch, RouteSpec};
use crate::selector::Selector;
use crate::tag::ClientTag;
use crate::tls::HostTls;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum `[[host]]` sections of an app.
pub const HOSTS_MAX: usize = 16;
/// Maximum domains of one `[[host]]`.
pub const HOST_DOMAINS_MAX: usize = 64;
/// Maximum `[[host.cache]]` rules of an app.
pub const CACHE_RULES_MAX: usize = 64;
/// Maximum lifetime that a rule can set, in seconds: 365 days.
pub const LIFETIME_S_MAX: u64 = 365 * 24 * 3600;
/// Maximum query parameters that a rule can name.
pub const QUERY_NAMES_MAX: usize = 64;
/// Maximum length of a query parameter's name in a rule, in bytes.
pub const QUERY_NAME_BYTES_MAX: usize = 128;
/// Maximum length of the name of a rule's tag field, in bytes.
pub const TAGS_FIELD_BYTES_MAX: usize = 64;

/// Settings for some of an app's domains.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HostSpec {
    /// The domains in their normal form. A leading `*.` stands for one label, and a port is the one in the request's
    /// `Host`. Empty: every domain of the app.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
    /// The edges that serve the domains, by `region` and `site`. Default: all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<Selector>,
    /// Cache rules. The first rule whose path matches applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cache: Vec<CacheRule>,
    /// Routes. The first one that takes a request decides what becomes of it; without any, the domain's own service
    /// gets it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RouteSpec>,
    /// Whether plain HTTP is served as well, instead of being redirected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plain_http: bool,
    /// Whether edges announce HTTP/3. They do unless this is `Some(false)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http3: Option<bool>,
    /// How clients connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<HostTls>,
    /// Which requests edges keep away.
    #[serde(default, skip_serializing_if = "Protection::is_empty")]
    pub protection: Protection,
}

impl HostSpec {
    /// The bundles of its filters' modules.
    pub fn modules(&self) -> impl Iterator<Item = &crate::spec::Bundle> {
        self.protection.filters.iter().filter_map(|filter| filter.bundle.as_ref())
    }

    /// Every tag that a rule or a route asks for, some of them several times.
    #[must_use]
    pub fn tags(&self) -> Vec<ClientTag> {
        let matches = self.routes.iter().map(|route| &route.matched).chain(self.protection.matches());
        let splits = self.routes.iter().flat_map(|route| &route.split).filter_map(|part| part.when.as_ref());
        let conditions = splits.chain(self.cache.iter().filter_map(|rule| rule.bypass.as_ref()));
        let tests = matches.filter_map(RouteMatch::test).chain(conditions.map(|when| when.test().clone()));
        let named = self.protection.access.iter().flat_map(|rule| rule.allow.iter().chain(&rule.deny));
        tests.flat_map(|test| test.tags()).chain(named.cloned()).collect()
    }
}

/// How edges cache responses for some paths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CacheRule {
    /// The paths to which the rule applies.
    pub path: PathPattern,
    /// Turns the cache off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub off: bool,
    /// How long a response is fresh, in seconds. Default: as the response says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u64>,
    /// Also caches responses that forbid it, and removes their `Set-Cookie`. Needs `ttl_s`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// The freshness that clients are told, in seconds. Default: as the response says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub browser_ttl_s: Option<u64>,
    /// The query parameters in the cache key.
    #[serde(default, skip_serializing_if = "QueryKey::is_all")]
    pub query: QueryKey,
    /// Whether the order of query parameters is ignored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sort_query: bool,
    /// The header field with a response's tags, in lower case. Default: the common ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tags: Option<String>,
    /// Whether clients see that field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub show_tags: bool,
    /// How long a stale response may be served while it is revalidated, in seconds. Default: as the response says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_while_revalidate_s: Option<u64>,
    /// How long a stale response may be served if the instance fails, in seconds. Default: as the response says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_if_error_s: Option<u64>,
    /// Which other edges are asked before the region.
    #[serde(default, skip_serializing_if = "Tier::is_local")]
    pub tier: Tier,
    /// Requests that match this condition neither read nor write the cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bypass: Option<Condition>,
    /// Whether responses may be stored and sent compressed.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub compress: bool,
    /// Whether responses without caching instructions are stored, with a lifetime from `Last-Modified`. Default: not
    /// with `manifest = 2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heuristic: Option<bool>,
}

/// The query parameters in the cache key. Names are compared as they appear in the URL, without decoding. A `*` at the
/// end matches any suffix.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum QueryKey {
    /// Every parameter.
    #[default]
    All,
    /// Only these; an empty list ignores the query.
    Only(Vec<String>),
    /// Every parameter except these.
    AllBut(Vec<String>),
}

/// Which other edges are asked for a response before the region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Tier {
    /// No other edges.
    None,
    /// Edges at the same site.
    #[default]
    Local,
    /// Also an edge near the region.
    Regional,
}

/// Why a cache rule is invalid by itself.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CacheRuleError {
    /// `off` is combined with another key.
    #[error("a rule with `off` has no other key than `match`")]
    Off,
    /// `force` lacks a lifetime.
    #[error(
        "`force` stores what says no lifetime, or that it is not to be stored: give it a `ttl` such as \"1h\""
    )]
    Force,
    /// A lifetime exceeds [`LIFETIME_S_MAX`].
    #[error("{0} s are more than 365 days")]
    Lifetime(u64),
    /// The rule names more than [`QUERY_NAMES_MAX`] query parameters.
    #[error("a rule names at most {QUERY_NAMES_MAX} query parameters")]
    QueryNames,
    /// A text is not a valid name of a query parameter.
    #[error(
        "`{0}` is no name of a query parameter: write it as it stands in the URL, at most {QUERY_NAME_BYTES_MAX} characters; `*` at its end stands for any rest"
    )]
    QueryName(String),
    /// A text is not a valid name of a header field.
    #[error("`{0}` is no name of a header field")]
    TagsField(String),
    /// The header field has a standard meaning, and can't hold tags.
    #[error("`{0}` has a meaning of its own; tags are in a field such as Surrogate-Key or Cache-Tag")]
    TagsMeaning(String),
    /// `show_tags` is set without `tags`.
    #[error("there is no field of tags to show: set `tags`")]
    ShowTags,
}

impl CacheRule {
    /// Fields without which caching would be unsafe, such as an addition to the cache key. Where a rule sets one, edges
    /// that don't know it cache nothing for the rule's paths. They ignore all other fields that they don't know.
    pub const CRITICAL_FIELDS: &[&str] = &[];

    /// Creates a rule for these paths that changes nothing.
    #[must_use]
    pub const fn new(path: PathPattern) -> Self {
        Self {
            path,
            off: false,
            ttl_s: None,
            force: false,
            browser_ttl_s: None,
            query: QueryKey::All,
            sort_query: false,
            tags: None,
            show_tags: false,
            stale_while_revalidate_s: None,
            stale_if_error_s: None,
            tier: Tier::Local,
            bypass: None,
            compress: true,
            heuristic: None,
        }
    }

    /// Every fault of the rule, with the name of its field.
    #[must_use]
    pub fn errors(&self) -> Vec<(&'static str, CacheRuleError)> {
        let mut errors = Vec::new();
        if self.off && *self != (Self { off: true, ..Self::new(self.path.clone()) }) {
            errors.push(("off", CacheRuleError::Off));
        }
        if self.force && self.ttl_s.is_none() {
            errors.push(("force", CacheRuleError::Force));
        }
        for (field, seconds) in [
            ("ttl_s", self.ttl_s),
            ("browser_ttl_s", self.browser_ttl_s),
            ("stale_while_revalidate_s", self.stale_while_revalidate_s),
            ("stale_if_error_s", self.stale_if_error_s),
        ] {
            if let Some(seconds) = seconds.filter(|seconds| *seconds > LIFETIME_S_MAX) {
                errors.push((field, CacheRuleError::Lifetime(seconds)));
            }
        }
        let names = self.query.names();
        if names.len() > QUERY_NAMES_MAX {
            errors.push(("query", CacheRuleError::QueryNames));
        }
        let wrong = names.iter().take(QUERY_NAMES_MAX).find_map(|name| check_query_name(name).err());
        errors.extend(wrong.map(|error| ("query", error)));
        if let Some(Err(error)) = self.tags.as_deref().map(check_tags_field) {
            errors.push(("tags", error));
        }
        if self.show_tags && self.tags.is_none() {
            errors.push(("show_tags", CacheRuleError::ShowTags));
        }
        errors
    }
}

impl QueryKey {
    /// Whether the parameter is part of the cache key.
    #[must_use]
    pub fn keeps(&self, name: &str) -> bool {
        let is_named = |names: &[String]| {
            names.iter().any(|known| match known.strip_suffix('*') {
                Some(start) => name.starts_with(start),
                None => known == name,
            })
        };
        match self {
            Self::All => true,
            Self::Only(names) => is_named(names),
            Self::AllBut(names) => !is_named(names),
        }
    }

    /// The names in the list; empty for [`Self::All`].
    #[must_use]
    pub fn names(&self) -> &[String] {
        match self {
            Self::All => &[],
            Self::Only(names) | Self::AllBut(names) => names,
        }
    }

    const fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }
}

impl Tier {
    /// The name in manifests.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Local => "local",
            Self::Regional => "regional",
        }
    }

    /// Finds a tier by its name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::None, Self::Local, Self::Regional].into_iter().find(|tier| tier.as_str() == name)
    }

    const fn is_local(&self) -> bool {
        matches!(self, Self::Local)
    }
}

/// Validates the name of a query parameter, which may end in `*`.
///
/// # Errors
/// If the name could not appear like this in a URL.
pub fn check_query_name(name: &str) -> Result<(), CacheRuleError> {
    let plain = name.strip_suffix('*').unwrap_or(name);
    let clean = plain.bytes().all(|b| b.is_ascii_graphic() && !b"&=#*\"<>".contains(&b));
    match (1..=QUERY_NAME_BYTES_MAX).contains(&name.len()) && clean {
        true => Ok(()),
        false => Err(CacheRuleError::QueryName(shown(name))),
    }
}

/// Validates the name of a tag field, in lower case.
///
/// # Errors
/// If it is not a valid field name, or the field has a standard meaning.
pub fn check_tags_field(name: &str) -> Result<(), CacheRuleError> {
    let token = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"!#$%&'*+-.^_`|~".contains(&b);
    if !(1..=TAGS_FIELD_BYTES_MAX).contains(&name.len()) || !name.bytes().all(token) {
        return Err(CacheRuleError::TagsField(shown(name)));
    }
    if WITH_A_MEANING.contains(&name) || MEANING_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        return Err(CacheRuleError::TagsMeaning(name.to_owned()));
    }
    Ok(())
}

/// Response fields with a meaning for clients, caches or proxies.
const WITH_A_MEANING: &[&str] = &[
    "accept-ranges",
    "age",
    "allow",
    "alt-svc",
    "cache-control",
    "cache-status",
    "cdn-cache-control",
    "connection",
    "date",
    "etag",
    "expires",
    "keep-alive",
    "last-modified",
    "link",
    "location",
    "pragma",
    "proxy-authenticate",
    "proxy-connection",
    "proxy-status",
    "refresh",
    "retry-after",
    "server",
    "set-cookie",
    "strict-transport-security",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "vary",
    "via",
    "warning",
    "www-authenticate",
    "x-request-id",
];
const MEANING_PREFIXES: &[&str] = &["access-control-", "atoll-", "content-", "grpc-", "sec-"];

fn shown(text: &str) -> String {
    text.escape_debug().take(80).collect()
}

const fn yes() -> bool {
    true
}

/// Takes a reference, because serde passes one.
const fn is_yes(value: &bool) -> bool {
    *value
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    fn rule() -> CacheRule {
        CacheRule::new("/a/**".parse().unwrap())
    }

    #[test]
    fn rules_are_short_as_json() {
        let json = |rule: &CacheRule| serde_json::to_string(rule).unwrap();
        assert_eq!(json(&rule()), r#"{"path":"/a/**"}"#);
        let full = CacheRule {
            ttl_s: Some(60),
            query: QueryKey::Only(vec!["v".into()]),
            tier: Tier::None,
            bypass: Some("request.path == '/a'".parse().unwrap()),
            compress: false,
            heuristic: None,
            ..rule()
        };
        assert_eq!(
            json(&full),
            r#"{"path":"/a/**","ttl_s":60,"query":{"only":["v"]},"tier":"none","bypass":"request.path == '/a'","compress":false}"#
        );
        assert_eq!(serde_json::from_str::<CacheRule>(&json(&full)).unwrap(), full);
        assert!(serde_json::from_str::<CacheRule>(r#"{"path":"/","ttl":3}"#).is_err());
        assert_eq!(serde_json::from_str::<HostSpec>("{}").unwrap(), HostSpec::default());
    }

    #[test]
    fn query_keys_keep_what_they_name() {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert!(QueryKey::All.keeps("x") && !QueryKey::Only(Vec::new()).keeps("x"));
        let only = QueryKey::Only(names(&["v", "p_*"]));
        assert!(
            only.keeps("v") && only.keeps("p_") && only.keeps("p_x") && !only.keeps("V") && !only.keeps("vv")
        );
        let all_but = QueryKey::AllBut(names(&["utm_*"]));
        assert!(all_but.keeps("v") && !all_but.keeps("utm_source"));
    }

    #[test]
    fn what_is_wrong_has_its_field() {
        let fields = |rule: CacheRule| rule.errors().into_iter().map(|(field, _)| field).collect::<Vec<_>>();
        assert_eq!(fields(rule()), [""; 0]);
        assert_eq!(fields(CacheRule { off: true, ..rule() }), [""; 0]);
        assert_eq!(fields(CacheRule { off: true, ttl_s: Some(1), ..rule() }), ["off"]);
        assert_eq!(fields(CacheRule { force: true, show_tags: true, ..rule() }), ["force", "show_tags"]);
        let long = Some(LIFETIME_S_MAX + 1);
        assert_eq!(
            fields(CacheRule { ttl_s: long, browser_ttl_s: long, ..rule() }),
            ["ttl_s", "browser_ttl_s"]
        );
        for name in ["", "a b", "a&b", "a*b", "a=", "ä"] {
            let query = QueryKey::AllBut(vec![name.to_owned()]);
            assert_eq!(fields(CacheRule { query, ..rule() }), ["query"], "{name}");
        }
        for name in ["", "Tags", "a b", "set-cookie", "content-length", "atoll-x"] {
            assert_eq!(fields(CacheRule { tags: Some(name.to_owned()), ..rule() }), ["tags"], "{name}");
        }
    }

    proptest! {
        #[test]
        fn the_two_kinds_of_keys_are_opposites(
            names in prop::collection::vec("[ab]{0,3}\\*?", 0..4), name in "[ab]{0,4}",
        ) {
            prop_assert_ne!(QueryKey::Only(names.clone()).keeps(&name), QueryKey::AllBut(names).keeps(&name));
        }
    }
}
