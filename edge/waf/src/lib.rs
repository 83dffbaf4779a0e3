//! The engine of the web application firewall: reads rules in ModSecurity's language, and judges requests by them.
//!
//! It doesn't see responses, remembers nothing of a request, and does no I/O once the rules are loaded. Every
//! inspection is bounded in time and memory; a request that is past a [`Limit`] is blocked.

mod alphabet;
mod body;
mod decode;
mod finding;
mod limit;
mod load;
mod pattern;
mod platform;
mod prefilter;
mod rule;
mod slots;
mod text;
mod transaction;
mod transform;
mod value;
mod variables;

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::Duration;

pub use crate::finding::Finding;
use crate::limit::Budget;
pub use crate::limit::Limit;
pub use crate::load::LoadError;
use crate::prefilter::LiteralIndex;
use crate::rule::Step;
use crate::slots::SlotTable;

const FINDINGS_MAX: usize = 8;
const SMALL_HEAD_BYTES_MAX: usize = 4096;
const SMALL_BODY_BYTES_MAX: usize = 1024;

/// Compiled rules, which all hosts and threads share.
pub struct RuleSet {
    /// For the head of a request, and for all of it.
    phases: [Vec<Step>; 2],
    slots: SlotTable,
    literals: LiteralIndex,
    /// Whether one of the rules compares the score with the threshold.
    judges_score: bool,
    skipped: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub method: &'a http::Method,
    pub version: http::Version,
    pub authority: &'a str,
    /// Path and query.
    pub target: &'a str,
    pub headers: &'a http::HeaderMap,
    pub client: IpAddr,
    pub body: &'a [u8],
    /// False if `body` has only the first bytes. What becomes of the rest is for the caller to decide.
    pub is_body_whole: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Tuning<'a> {
    /// From 1 to 4.
    pub paranoia: u8,
    /// The inbound anomaly score from which a request is blocked.
    pub threshold: u32,
    /// Rules that neither score nor block.
    pub except: &'a [RangeInclusive<u32>],
}

#[derive(Clone, Debug)]
pub struct Verdict {
    pub blocks: bool,
    pub score: u32,
    /// At most eight, the weightiest first; at least one if the request is blocked.
    pub findings: Vec<Finding>,
}

impl RuleSet {
    /// Whether Debian's package is there.
    #[must_use]
    pub fn is_installed() -> bool {
        Path::new(load::DEBIAN_RULES).exists()
    }

    /// Reads a file or a folder; `None` is Debian's package `modsecurity-crs`.
    pub fn load(path: Option<&Path>) -> Result<Self, LoadError> {
        load::load(path)
    }

    /// The rules in use. A chain counts as one.
    pub fn len(&self) -> usize {
        self.phases.iter().flatten().filter(|step| matches!(step, Step::Rule(_))).count()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Rules that can't be used, each with its place and the reason.
    pub fn skipped(&self) -> &[String] {
        &self.skipped
    }

    /// Computes for up to the time of [`Limit::Time`], so it is not for a thread that serves connections.
    pub fn inspect(&self, request: &Request<'_>, tuning: &Tuning<'_>) -> Verdict {
        self.inspect_with(request, tuning, FINDINGS_MAX)
    }

    /// Like [`Self::inspect`], with another bound on the findings.
    pub fn inspect_with(&self, request: &Request<'_>, tuning: &Tuning<'_>, findings_max: usize) -> Verdict {
        self.run(request, tuning, &Budget::new(request.body.len()), findings_max)
    }

    /// Returns the verdict of [`Self::inspect`], or `None` if that takes longer than about `time_max`.
    pub fn try_inspect(
        &self,
        request: &Request<'_>,
        tuning: &Tuning<'_>,
        time_max: Duration,
    ) -> Option<Verdict> {
        if !request.is_small() {
            return None;
        }
        let budget = Budget::brief(time_max);
        let verdict = self.run(request, tuning, &budget, FINDINGS_MAX);
        (!budget.is_spent()).then_some(verdict)
    }

    fn run(
        &self,
        request: &Request<'_>,
        tuning: &Tuning<'_>,
        budget: &Budget,
        findings_max: usize,
    ) -> Verdict {
        let inspect = AssertUnwindSafe(|| transaction::inspect(self, request, tuning, budget, findings_max));
        catch_unwind(inspect).unwrap_or_else(|_| {
            let blocks = !tuning.excepts(Limit::Fault.rule());
            Verdict { blocks, score: 0, findings: Vec::from_iter(blocks.then(|| Limit::Fault.finding())) }
        })
    }
}

impl fmt::Debug for RuleSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RuleSet").field("rules", &self.len()).field("skipped", &self.skipped.len()).finish()
    }
}

impl Request<'_> {
    /// Whether [`RuleSet::try_inspect`] begins with it at all: taking a request apart can't be interrupted.
    pub fn is_small(&self) -> bool {
        let field_bytes: usize =
            self.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let line_bytes = self.method.as_str().len() + self.authority.len() + self.target.len();
        line_bytes + field_bytes <= SMALL_HEAD_BYTES_MAX && self.body.len() <= SMALL_BODY_BYTES_MAX
    }
}

impl Tuning<'_> {
    fn excepts(&self, rule: u32) -> bool {
        self.except.iter().any(|range| range.contains(&rule))
    }
}

impl Default for Tuning<'_> {
    fn default() -> Self {
        Self { paranoia: 1, threshold: 5, except: &[] }
    }
}
