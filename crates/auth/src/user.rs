//! A client whose credentials were verified, and what rules ask of its claims.

use atoll_model::protection::Claims;
use data_encoding::BASE64;
use serde_json::{Map, Value};
use std::borrow::Cow;

/// What is known about a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    claims: Map<String, Value>,
    encoded: String,
}

impl User {
    /// A user of whom a provider says this. Anybody can enter any address, so one that it has not verified is dropped.
    #[must_use]
    pub fn new(mut claims: Map<String, Value>) -> Self {
        if claims.get("email_verified").and_then(text_of).is_some_and(|said| said == "false") {
            claims.remove("email");
        }
        Self { encoded: BASE64.encode(&serde_json::to_vec(&claims).unwrap_or_default()), claims }
    }

    /// A user of whom only the name is known.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self::new(Map::from_iter([("sub".to_owned(), name.into())]))
    }

    /// What the way in has verified about the user, by the names of JWT claims.
    #[must_use]
    pub const fn claims(&self) -> &Map<String, Value> {
        &self.claims
    }

    /// All claims, as JSON in base64.
    #[must_use]
    pub fn encoded(&self) -> &str {
        &self.encoded
    }

    /// A claim that is a string, a number or a truth value.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<Cow<'_, str>> {
        text_of(self.claim(name)?)
    }

    /// The values of a claim that is a list, or a single one.
    #[must_use]
    pub fn texts(&self, name: &str) -> Vec<Cow<'_, str>> {
        match self.claim(name) {
            Some(Value::Array(values)) => values.iter().filter_map(text_of).collect(),
            other => other.and_then(text_of).into_iter().collect(),
        }
    }

    /// Finds a claim by its name, or else by a path such as `realm_access.roles`.
    fn claim(&self, name: &str) -> Option<&Value> {
        self.claims.get(name).or_else(|| {
            let (first, rest) = name.split_once('.')?;
            rest.split('.').try_fold(self.claims.get(first)?, |value, name| value.get(name))
        })
    }

    /// The first wanted claim that the user has no fitting value for.
    #[must_use]
    pub fn lacks<'c>(&self, wanted: &'c Claims) -> Option<&'c str> {
        let has = |name: &str, patterns: &[String]| {
            let matches = |pattern: &str, value: &str| match name {
                // Providers keep an address as it was typed. Unicode's rules would make different domains equal.
                "email" => fits(&pattern.to_ascii_lowercase(), &value.to_ascii_lowercase()),
                _ => fits(pattern, value),
            };
            let is_wanted = |value: &str| patterns.iter().any(|pattern| matches(pattern, value));
            match self.claim(name) {
                Some(Value::Array(values)) => {
                    values.iter().filter_map(text_of).any(|value| is_wanted(&value))
                }
                // A list with spaces (RFC 8693, section 4.2).
                Some(Value::String(scopes)) if matches!(name, "scope" | "scp") => {
                    scopes.split(' ').any(is_wanted)
                }
                other => other.and_then(text_of).is_some_and(|value| is_wanted(&value)),
            }
        };
        wanted.iter().find(|(name, patterns)| !has(name, patterns)).map(|(name, _)| name.as_str())
    }
}

pub(crate) fn text_of(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string().into()),
        _ => None,
    }
}

/// Whether a text fits a pattern, in which `*` at the start or at the end stands for any text.
#[must_use]
pub fn fits(pattern: &str, text: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(rest), Some(_)) => text.contains(rest.strip_suffix('*').unwrap_or(rest)),
        (Some(end), None) => text.ends_with(end),
        (None, Some(start)) => text.starts_with(start),
        (None, None) => text == pattern,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn claims_are_compared_as_providers_write_them() {
        for (claims, name, pattern, expected) in [
            (json!({ "groups": ["a", "b"] }), "groups", "b", true),
            (json!({ "scope": "read write" }), "scope", "write", true),
            (json!({ "name": "not admin" }), "name", "admin", false),
            (json!({ "realm": { "roles": ["a"] } }), "realm.roles", "a", true),
            (json!({ "https://a.b/level": 3 }), "https://a.b/level", "3", true),
            (json!({ "email": "a@b.c", "email_verified": true }), "email", "*@b.c", true),
            (json!({ "email": "Ann@Example.com" }), "email", "*@example.COM", true),
            (json!({ "email": "a@\u{212a}.c" }), "email", "*@k.c", false),
            (json!({ "groups": ["OPS"] }), "groups", "ops", false),
            (json!({ "email": "a@b.c.evil" }), "email", "*@b.c", false),
            (json!({ "email": "a@b.c", "email_verified": false }), "email", "*@b.c", false),
            (json!({ "email": "a@b.c", "email_verified": "false" }), "email", "*", false),
            (json!({ "role": null }), "role", "*", false),
        ] {
            let wanted = Claims::from([(name.to_owned(), vec![pattern.to_owned()])]);
            assert_eq!(
                User::new(from_value(claims.clone()).unwrap()).lacks(&wanted).is_none(),
                expected,
                "{claims}"
            );
        }
    }
}
