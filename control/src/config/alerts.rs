//! `[control.alerts]`

use atoll_doctor::alerts::Timing;
use atoll_doctor::{Check, Finding};
use http::Uri;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

pub(crate) const HOW_TO_SET: &str = "run `atoll platform set alerts.webhook=URL`, or set `mail_command` in `[control.alerts]` and restart control";

/// Who is told of problems, and when.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AlertsConfig {
    /// The URL to which messages are posted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// A file with that URL, which is often a secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_file: Option<PathBuf>,
    /// PEM file with the CA of the webhook's certificate; the machine's by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_ca: Option<PathBuf>,
    /// A program that reads a mail from its standard input, with its arguments.
    pub mail_command: Vec<String>,
    /// What does not alert: `CHECK`, `CHECK:SUBJECT` or `CHECK:PREFIX*`.
    pub ignore: Vec<String>,
    /// The share of a service's requests that must fail.
    pub error_percent: f64,
    /// Time between two examinations.
    pub every_ms: u64,
    /// How long a problem must last.
    pub fire_after_ms: u64,
    /// How long it must be absent.
    pub resolve_after_ms: u64,
    /// Least time between two messages to a receiver.
    pub group_ms: u64,
}

impl Default for AlertsConfig {
    fn default() -> Self {
        Self {
            webhook: None,
            webhook_file: None,
            webhook_ca: None,
            mail_command: Vec::new(),
            ignore: Vec::new(),
            error_percent: 5.0,
            every_ms: 30_000,
            fire_after_ms: 60_000,
            resolve_after_ms: 300_000,
            group_ms: 120_000,
        }
    }
}

impl AlertsConfig {
    /// Says which key is wrong. Files are read for each message, so a missing one does not keep control from starting.
    pub fn check(&self) -> Result<(), String> {
        if self.webhook.is_some() && self.webhook_file.is_some() {
            return Err("`control.alerts` has both `webhook` and `webhook_file`: remove one".to_owned());
        }
        if let Some(url) = &self.webhook {
            parse_webhook(url).map_err(|why| format!("`control.alerts.webhook`: {why}"))?;
        }
        if !(100..=3_600_000).contains(&self.every_ms) {
            return Err("`control.alerts.every_ms` must be between 100 and 3600000".to_owned());
        }
        if !(0.0..=100.0).contains(&self.error_percent) {
            return Err("`control.alerts.error_percent` must be between 0 and 100".to_owned());
        }
        let codes: Vec<_> =
            Check::ALL.iter().filter(|check| check.alerts()).map(|check| check.code()).collect();
        match self.ignored().find(|(code, _)| !codes.contains(code)) {
            Some((code, _)) => {
                Err(format!("`control.alerts.ignore`: {code:?} is not one of {}", codes.join(", ")))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) const fn timing(&self) -> Timing {
        let Self { every_ms, fire_after_ms, resolve_after_ms, group_ms, .. } = *self;
        Timing { every_ms, fire_after_ms, resolve_after_ms, group_ms }
    }

    fn ignored(&self) -> impl Iterator<Item = (&str, &str)> {
        self.ignore.iter().map(|entry| entry.split_once(':').unwrap_or((entry, "*")))
    }

    pub(crate) fn ignores(&self, finding: &Finding) -> bool {
        let matches = |pattern: &str| match pattern.strip_suffix('*') {
            Some(prefix) => finding.subject.starts_with(prefix),
            None => finding.subject == pattern,
        };
        self.ignored().any(|(code, pattern)| code == finding.check.code() && matches(pattern))
    }
}

pub(crate) fn parse_webhook(text: &str) -> Result<Uri, &'static str> {
    const FORM: &str = "write the URL as https://HOST[:PORT]/PATH, without a user and password";
    let url: Uri = text.trim().parse().map_err(|_| FORM)?;
    let authority = url.authority().ok_or(FORM)?;
    let is_valid = matches!(url.scheme_str(), Some("http" | "https"))
        && !authority.host().is_empty()
        && !authority.as_str().contains('@')
        && (authority.port().is_some() || authority.as_str() == authority.host());
    if is_valid { Ok(url) } else { Err(FORM) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn config(keys: Value) -> AlertsConfig {
        serde_json::from_value(keys).unwrap()
    }

    #[test]
    fn wrong_keys_are_named_without_their_secrets() {
        let urls =
            ["ftp://a/secret", "a/secret", "https://me:secret@a/", "https://a:99999/secret", "https://:1/"];
        let others = [("every_ms", json!(0)), ("error_percent", json!(101)), ("ignore", json!(["dsik"]))];
        for (key, value) in urls.map(|url| ("webhook", json!(url))).into_iter().chain(others) {
            let why = config(json!({ key: value })).check().unwrap_err();
            assert!(why.contains(key) && !why.contains("secret"), "{why}");
        }
        assert_eq!(config(json!({ "webhook": "http://[::1]/a?b" })).check(), Ok(()));
    }

    #[test]
    fn checks_subjects_and_prefixes_are_ignored() {
        let config = config(json!({ "ignore": ["clock", "disk:a", "error-rate:acme/*"] }));
        let ignores = |check: Check, subject| config.ignores(&check.pass(subject));
        assert!(
            ignores(Check::Clock, "b") && ignores(Check::Disk, "a") && ignores(Check::ErrorRate, "acme/a/b")
        );
        assert!(
            !ignores(Check::Disk, "ab") && !ignores(Check::Node, "a") && !ignores(Check::ErrorRate, "b/a/b")
        );
    }
}
