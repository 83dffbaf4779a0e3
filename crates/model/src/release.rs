//! How a new revision takes over from the one before (`[service.NAME.release]`).

use crate::duration::parse_duration_ms;
use crate::names::RegionName;
use crate::share::Share;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use utoipa::ToSchema;

/// Maximum steps of a release.
pub const STEPS_MAX: usize = 20;
/// Maximum rules that end a release.
pub const RULES_MAX: usize = 10;
/// Maximum time of a step, and for which a previous revision is kept, ms.
pub const STEP_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// Maximum time over which a rule looks, ms.
pub const RULE_MS_MAX: u64 = 600_000;

/// How a new revision takes over.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseSpec {
    /// The way.
    #[serde(default)]
    pub strategy: Strategy,
    /// The shares of requests that it gets in turn; empty: the default steps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
    /// Whether somebody has to say that it takes over. Otherwise it does so after the last step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub manual: bool,
    /// What ends the release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abort_if: Vec<AbortRule>,
    /// The region that has the new revision by itself in the first step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_region: Option<RegionName>,
    /// How long the previous revision goes on running once the new one has all requests, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// How long the previous revision serves what its open pages load, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_pages_ms: Option<u64>,
}

/// The way in which a new revision takes over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Strategy {
    /// Instance by instance.
    #[default]
    Rolling,
    /// All requests at once, as soon as as many new instances run as old ones.
    BlueGreen,
    /// A share of the requests at a time.
    Canary,
    /// The old instances stop first, for programs of which only one may run.
    Immediate,
}

impl Strategy {
    /// Every strategy, with its name in manifests.
    pub const NAMED: [(&'static str, Self); 4] = [
        ("rolling", Self::Rolling),
        ("bluegreen", Self::BlueGreen),
        ("canary", Self::Canary),
        ("immediate", Self::Immediate),
    ];
}

/// The steps of a canary whose manifest has none.
pub const DEFAULT_STEPS: [&str; 3] = ["5% 5m", "25% 5m", "50% 5m"];

/// A share of the requests, and for how long: `5% 10m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Step {
    /// The share that the new revision gets.
    pub share: Share,
    /// How long, ms.
    pub ms: u64,
}

string_schema!(Step);

/// What ends a release: `errors > 1% for 1m` or `p99 > 800ms for 2m`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AbortRule {
    /// What is measured.
    pub limit: Limit,
    /// Over which time, ms.
    pub ms: u64,
    text: Box<str>,
}

string_schema!(AbortRule);

/// A limit for the new revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The share of requests that fail.
    Errors(Share),
    /// The time that this percentage of responses stays below, ms.
    Latency {
        /// 50, 90, 95 or 99.
        percent: u8,
        /// The time, ms.
        ms: u64,
    },
}

/// A text is not a step or a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReleaseError {
    /// Not a step.
    #[error("`{0}` is no step: write a share and a time, such as \"5% 10m\"; the last one may be \"100%\"")]
    Step(String),
    /// Not a rule.
    #[error(
        "`{0}` is no rule: write \"errors > 1% for 1m\" or \"p99 > 800ms for 2m\"; also p50, p90 and p95"
    )]
    Rule(String),
}

impl FromStr for Step {
    type Err = ReleaseError;
    fn from_str(text: &str) -> Result<Self, ReleaseError> {
        let wrong = || ReleaseError::Step(text.escape_debug().take(40).collect());
        let (share, time) = text.trim().split_once(char::is_whitespace).unwrap_or_else(|| (text.trim(), ""));
        let share: Share = share.parse().map_err(|_| wrong())?;
        let ms = match time.trim() {
            "" if share == Share::ALL => 0,
            time => parse_duration_ms(time).ok().filter(|ms| *ms <= STEP_MS_MAX).ok_or_else(wrong)?,
        };
        Ok(Self { share, ms })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ms {
            0 => write!(f, "{}", self.share),
            ms if ms.is_multiple_of(60_000) => write!(f, "{} {}m", self.share, ms / 60_000),
            ms if ms.is_multiple_of(1_000) => write!(f, "{} {}s", self.share, ms / 1_000),
            ms => write!(f, "{} {ms}ms", self.share),
        }
    }
}

impl FromStr for AbortRule {
    type Err = ReleaseError;
    fn from_str(text: &str) -> Result<Self, ReleaseError> {
        let wrong = || ReleaseError::Rule(text.escape_debug().take(60).collect());
        let words: Vec<&str> = text.split_whitespace().collect();
        let [what, ">", limit, "for", time] = words.as_slice() else { return Err(wrong()) };
        let ms =
            parse_duration_ms(time).ok().filter(|ms| (1_000..=RULE_MS_MAX).contains(ms)).ok_or_else(wrong)?;
        let limit = match *what {
            "errors" => Limit::Errors(limit.parse().map_err(|_| wrong())?),
            "p50" | "p90" | "p95" | "p99" => Limit::Latency {
                percent: what[1..].parse().map_err(|_| wrong())?,
                ms: parse_duration_ms(limit).map_err(|_| wrong())?,
            },
            _ => return Err(wrong()),
        };
        Ok(Self { limit, ms, text: words.join(" ").into() })
    }
}

impl fmt::Display for AbortRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

macro_rules! as_text {
    ($($type:ident)+) => {$(
        impl TryFrom<String> for $type {
            type Error = ReleaseError;
            fn try_from(text: String) -> Result<Self, ReleaseError> {
                text.parse()
            }
        }

        impl From<$type> for String {
            fn from(value: $type) -> Self {
                value.to_string()
            }
        }
    )+};
}
as_text!(Step AbortRule);

impl ReleaseSpec {
    /// Whether everything has its default.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the previous revision goes on beside the new one, until that takes over.
    #[must_use]
    pub const fn is_side_by_side(&self) -> bool {
        matches!(self.strategy, Strategy::BlueGreen | Strategy::Canary)
    }

    /// The steps before the new revision takes over.
    #[must_use]
    pub fn steps(&self) -> Vec<Step> {
        match self.strategy {
            Strategy::Canary if self.steps.is_empty() => {
                DEFAULT_STEPS.iter().filter_map(|step| step.parse().ok()).collect()
            }
            Strategy::Canary => self.steps.iter().copied().filter(|step| step.ms > 0).collect(),
            Strategy::BlueGreen => {
                let longest_rule_ms = self.abort_if.iter().map(|rule| rule.ms).max();
                vec![Step { share: Share::ALL, ms: self.keep_ms.or(longest_rule_ms).unwrap_or(0) }]
            }
            Strategy::Rolling | Strategy::Immediate => Vec::new(),
        }
    }

    /// What is wrong with the release: the field and the reason.
    #[must_use]
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let mut faults = Vec::new();
        let mut add = |field, what: &str| faults.push((field, what.to_owned()));
        if self.strategy != Strategy::Canary && !self.steps.is_empty() {
            add("steps", "only `strategy = \"canary\"` has steps");
        }
        if self.steps.len() > STEPS_MAX {
            add("steps", "at most 20 steps");
        }
        if self.steps.windows(2).any(|pair| pair[0].share >= pair[1].share) {
            add("steps", "each step gives the new revision more than the one before");
        }
        if !self.is_side_by_side() {
            for (field, is_there) in [
                ("promote", self.manual),
                ("abort_if", !self.abort_if.is_empty()),
                ("first_region", self.first_region.is_some()),
                ("keep", self.keep_ms.is_some()),
            ] {
                if is_there {
                    add(field, "it needs `strategy = \"canary\"` or \"bluegreen\"");
                }
            }
        }
        if self.strategy == Strategy::Canary && self.keep_ms.is_some() {
            add(
                "keep",
                "it needs `strategy = \"bluegreen\"`: the last step of a canary has a time of its own",
            );
        }
        if self.abort_if.len() > RULES_MAX {
            add("abort_if", "at most 10 rules");
        }
        for (field, ms) in [("keep", self.keep_ms), ("open_pages", self.open_pages_ms)] {
            if ms.is_some_and(|ms| ms > STEP_MS_MAX) {
                add(field, "a week at most");
            }
        }
        if self.strategy == Strategy::Immediate && self.open_pages_ms.is_some() {
            add("open_pages", "with `strategy = \"immediate\"`, only one revision runs at a time");
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn steps_and_rules_are_texts() {
        for text in ["5% 10m", "0.5% 90s", "100%", "50% 1500ms"] {
            assert_eq!(text.parse::<Step>().unwrap().to_string(), text);
        }
        for text in ["errors > 1% for 60s", "p99 > 800ms for 2m"] {
            assert_eq!(text.parse::<AbortRule>().unwrap().to_string(), text);
        }
        for text in ["5%", "5", "5% x", "101% 1m", ""] {
            assert!(text.parse::<Step>().is_err(), "{text}");
        }
        for text in
            ["errors > 1%", "errors < 1% for 1m", "p98 > 1s for 1m", "p99 > 1% for 1m", "errors > 1% for 1h"]
        {
            assert!(text.parse::<AbortRule>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_release_has_what_its_strategy_needs() {
        let of = |json: &str| serde_json::from_str::<ReleaseSpec>(json).unwrap();
        let canary =
            of(r#"{"strategy":"canary","steps":["1% 5m","100%"],"abort_if":["errors > 1% for 1m"]}"#);
        assert_eq!((canary.faults(), canary.steps().len()), (Vec::new(), 1));
        assert_eq!(of(r#"{"strategy":"canary"}"#).steps().len(), 3);
        for (json, field) in [
            (r#"{"strategy":"rolling","steps":["1% 5m"]}"#, "steps"),
            (r#"{"strategy":"canary","steps":["5% 5m","5% 5m"]}"#, "steps"),
            (r#"{"strategy":"immediate","manual":true}"#, "promote"),
            (r#"{"strategy":"canary","keep_ms":5}"#, "keep"),
        ] {
            assert_eq!(of(json).faults()[0].0, field, "{json}");
        }
    }
}
