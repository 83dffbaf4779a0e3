//! Rules as they are run.

pub(crate) mod operator;

use std::cmp::Ordering;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::alphabet::Alphabet;
use crate::body::Processor;
use crate::limit::{Budget, Limit};
use crate::pattern::Pattern;
use crate::prefilter::Prefilter;
use crate::rule::operator::Operator;
use crate::transform::Transform;
use crate::variables::Collection;

pub(crate) enum Step {
    Rule(Rule),
    Marker(String),
}

#[derive(Default)]
pub(crate) struct Rule {
    pub(crate) id: u32,
    pub(crate) message: String,
    pub(crate) tags: Vec<String>,
    pub(crate) is_quiet: bool,
    pub(crate) disruption: Disruption,
    pub(crate) skip: usize,
    pub(crate) skip_after: Option<String>,
    /// The step to which `skip` and `skip_after` lead.
    pub(crate) next_after_match: usize,
    /// Whether it can become a finding.
    pub(crate) is_reported: bool,
    /// Whether any rule can see what it has matched.
    pub(crate) records_matches: bool,
    pub(crate) guard: Option<Guard>,
    /// The rule matches if each of them does.
    pub(crate) links: Vec<Link>,
}

/// A cheap test in place of a rule's first link. Most rules fail it.
pub(crate) enum Guard {
    /// The link can match only if one of these collections has a field.
    Collections(u64),
    /// The link matches exactly if a `TX` variable, or its count, compares so with a number.
    Comparison { slot: usize, counts: bool, test: fn(Ordering) -> bool, number: i64 },
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Disruption {
    #[default]
    Pass,
    Deny,
    Allow,
    AllowPhase,
}

#[derive(Default)]
pub(crate) struct Link {
    pub(crate) targets: Vec<Target>,
    pub(crate) exclusions: Vec<Target>,
    pub(crate) transforms: Vec<Transform>,
    pub(crate) operator: Operator,
    pub(crate) is_negated: bool,
    pub(crate) captures: bool,
    /// `multiMatch`: the operator also sees the value before each transformation.
    pub(crate) tests_each_stage: bool,
    /// Happen for each value that matches, whatever becomes of later links.
    pub(crate) assignments: Vec<Assignment>,
    pub(crate) controls: Vec<Control>,
    pub(crate) prefilter: Prefilter,
    /// The prefilter can judge a value without any of these before it is transformed.
    pub(crate) triggers: Option<Alphabet>,
}

#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) collection: Collection,
    pub(crate) selector: Selector,
    pub(crate) counts: bool,
    /// The slots of `TX` that the selector may take.
    pub(crate) slots: Vec<usize>,
}

#[derive(Clone)]
pub(crate) enum Selector {
    All,
    /// In lower case.
    Name(Vec<u8>),
    Pattern(Arc<Pattern>),
}

/// `setvar`.
pub(crate) struct Assignment {
    pub(crate) name: Template,
    /// `None` if the name has macros.
    pub(crate) slot: Option<usize>,
    pub(crate) change: Change,
    /// The paranoia level whose anomaly score this changes.
    pub(crate) score_level: Option<u8>,
}

pub(crate) enum Change {
    Set(Template),
    Add { sign: i64, amount: Template },
    Remove,
}

/// `ctl`.
pub(crate) enum Control {
    Engine(Engine),
    BodyAccess(bool),
    Processor(Processor),
    Remove(Selection),
    Exclude(Selection, Target),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    On,
    Off,
    DetectionOnly,
}

pub(crate) enum Selection {
    Ids(Vec<RangeInclusive<u32>>),
    Tag(Box<Pattern>),
    Message(Box<Pattern>),
}

/// Text with macros, such as `%{tx.score}`.
pub(crate) struct Template(pub(crate) Vec<Piece>);

pub(crate) enum Piece {
    Text(Vec<u8>),
    Macro(Target),
}

impl Rule {
    /// Other rules set up and steer. No exception touches them, so a wide range of ids can't break the rest.
    pub(crate) fn detects(&self) -> bool {
        let scores = |it: &Assignment| it.score_level.is_some() && matches!(it.change, Change::Add { .. });
        self.disruption == Disruption::Deny
            || !(self.is_quiet || self.message.is_empty())
            || self.links.iter().flat_map(|link| &link.assignments).any(scores)
    }
}

impl Selector {
    #[inline]
    pub(crate) fn takes(&self, name: &[u8], budget: &Budget) -> Result<bool, Limit> {
        Ok(match self {
            Self::All => true,
            Self::Name(wanted) => wanted.eq_ignore_ascii_case(name),
            Self::Pattern(pattern) => pattern.is_match(name, budget)?,
        })
    }
}

impl Selection {
    pub(crate) fn takes(&self, rule: &Rule, budget: &Budget) -> bool {
        let is_in = |pattern: &Pattern, text: &str| pattern.is_match(text.as_bytes(), budget) == Ok(true);
        match self {
            Self::Ids(ranges) => ranges.iter().any(|range| range.contains(&rule.id)),
            Self::Tag(pattern) => rule.tags.iter().any(|tag| is_in(pattern, tag)),
            Self::Message(pattern) => is_in(pattern, &rule.message),
        }
    }
}
