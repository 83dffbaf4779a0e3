//! Evaluates whether a condition holds for a request.
//!
//! A request may have a header, a cookie or a query parameter more than once, and only the instance knows which value
//! it uses. So each comparison is made with all values, and the result says whether it depends on the choice. The
//! caller has to decide which error is the safe one: a protection applies where the condition [may
//! hold](Outcome::may_hold), an exception only where it [must](Outcome::must_hold).

mod values;

use atoll_model::ClientTag;
use atoll_model::condition::{Condition, Expression, Operand};
use std::borrow::Cow;
use std::collections::HashSet;
use std::net::IpAddr;
use std::ops::Not;

/// What conditions examine in a request. Texts are bytes: a header need not be UTF-8.
pub trait RequestAttributes {
    /// Values of a header, in the order of the lines. `name` is in lower case. Includes `cookie`.
    fn header<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]>;
    /// Names of all headers, in lower case.
    fn header_names(&self) -> impl Iterator<Item = &str>;
    /// Method, as sent.
    fn method(&self) -> &str;
    /// Normalized path, without the query.
    fn path(&self) -> &str;
    /// Query as sent, without `?`; empty if there is none.
    fn query(&self) -> &str;
    /// Normalized host: lower case, without a port.
    fn host(&self) -> &str;
    /// Address of the client.
    fn client(&self) -> IpAddr;
    /// Whether the client has a tag that its address alone does not show: a country, a system, or a list.
    fn has_tag(&self, tag: &ClientTag) -> bool;
    /// Region of the edge.
    fn edge_region(&self) -> &str;
    /// Site of the edge.
    fn edge_site(&self) -> &str;
    /// Whether this is a CORS preflight that stands for the request to come.
    fn is_preflight(&self) -> bool {
        false
    }
}

/// Whether a condition holds, over all choices of one value wherever it names a field that the request has more than
/// once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Outcome {
    /// The condition holds with every choice.
    Holds,
    /// The condition holds with no choice.
    Fails,
    /// The condition holds with some choices, and not with others.
    Depends,
}

impl Outcome {
    /// For protections, such as keeping a page out of the cache, a limit, or a sign-in: whether the condition holds
    /// with at least one choice.
    #[must_use]
    pub const fn may_hold(self) -> bool {
        !matches!(self, Self::Fails)
    }

    /// For exceptions, such as one from a limit: whether the condition holds with every choice.
    #[must_use]
    pub const fn must_hold(self) -> bool {
        matches!(self, Self::Holds)
    }

    /// Combines all results of one comparison. There is at least one.
    fn of(mut results: impl Iterator<Item = bool>) -> Self {
        let first = results.next().unwrap_or(false);
        match results.all(|result| result == first) {
            true => Self::from(first),
            false => Self::Depends,
        }
    }

    /// Combines outcomes that must all hold.
    pub(crate) fn all(outcomes: impl Iterator<Item = Self>) -> Self {
        let mut all = Self::Holds;
        for outcome in outcomes {
            match outcome {
                Self::Fails => return Self::Fails,
                Self::Depends => all = Self::Depends,
                Self::Holds => {}
            }
        }
        all
    }
}

impl From<bool> for Outcome {
    fn from(holds: bool) -> Self {
        if holds { Self::Holds } else { Self::Fails }
    }
}

impl Not for Outcome {
    type Output = Self;
    fn not(self) -> Self {
        match self {
            Self::Holds => Self::Fails,
            Self::Fails => Self::Holds,
            Self::Depends => Self::Depends,
        }
    }
}

/// Evaluates a condition. The work grows with the size of the request's head, not with the number of choices.
pub fn evaluate(condition: &Condition, facts: &impl RequestAttributes) -> Outcome {
    test(condition.test(), facts)
}

/// Returns the first cookie of this name.
pub fn cookie<'f>(name: &'f str, facts: &'f impl RequestAttributes) -> Option<Cow<'f, [u8]>> {
    values::cookies(name, facts).next()
}

/// Returns all cookies of this name.
pub fn cookies<'f>(name: &'f str, facts: &'f impl RequestAttributes) -> impl Iterator<Item = Cow<'f, [u8]>> {
    values::cookies(name, facts)
}

/// Whether the client has a tag of any kind.
pub fn is_tagged(tag: &ClientTag, facts: &impl RequestAttributes) -> bool {
    match tag {
        ClientTag::Network(network) => network.contains(&facts.client().to_canonical()),
        other => facts.has_tag(other),
    }
}

/// Like [`evaluate`], for a test without its text.
pub fn test(what: &Expression, facts: &impl RequestAttributes) -> Outcome {
    let each = |operand, test: &dyn Fn(&[u8]) -> bool| {
        Outcome::of(values::of(operand, facts).map(|value| test(&value)))
    };
    match what {
        Expression::Any(tests) => !Outcome::all(tests.iter().map(|one| !test(one, facts))),
        Expression::All(tests) => Outcome::all(tests.iter().map(|one| test(one, facts))),
        Expression::Not(inner) => !test(inner, facts),
        Expression::Equal(left, right) => equal(left, right, facts),
        Expression::Differ(left, right) => !equal(left, right, facts),
        Expression::OneOf(operand, texts) => {
            each(operand, &|value| texts.iter().any(|wanted| wanted.as_bytes() == value))
        }
        Expression::StartsWith(operand, start) => each(operand, &|value| value.starts_with(start.as_bytes())),
        Expression::EndsWith(operand, end) => each(operand, &|value| value.ends_with(end.as_bytes())),
        Expression::Contains(operand, part) => each(operand, &|value| contains(value, part.as_bytes())),
        Expression::Present(fields, name) => values::is_present(*fields, name, facts).into(),
        Expression::Tagged(tag) => is_tagged(tag, facts).into(),
        Expression::ClientIn(networks) => {
            let client = facts.client().to_canonical();
            networks.iter().any(|network| network.contains(&client)).into()
        }
    }
}

fn equal(left: &Operand, right: &Operand, facts: &impl RequestAttributes) -> Outcome {
    match (left, right) {
        (Operand::Literal(text), other) | (other, Operand::Literal(text)) => {
            Outcome::of(values::of(other, facts).map(|value| *value == *text.as_bytes()))
        }
        _ => {
            // Compared as sets, because n and m values make n * m pairs.
            let left: HashSet<_> = values::of(left, facts).collect();
            let right: HashSet<_> = values::of(right, facts).collect();
            match (left.is_disjoint(&right), left.len().max(right.len())) {
                (true, _) => Outcome::Fails,
                (false, 1) => Outcome::Holds,
                (false, _) => Outcome::Depends,
            }
        }
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    part.is_empty() || text.windows(part.len()).any(|window| window == part)
}

#[cfg(test)]
mod tests;
