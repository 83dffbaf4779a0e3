//! Applies one `SecRule` to all values that it names.

use std::borrow::Cow;
use std::ops::Range;

use super::store::{MatchedVariable, Store};
use crate::limit::{Budget, Limit};
use crate::pattern::{Pattern, Searcher};
use crate::prefilter::LiteralIndex;
use crate::rule::{Link, Rule, Selector, Target};
use crate::text::Text;
use crate::value::Value;
use crate::variables::{Collection, Field, Variables};

/// More than a finding shows.
const EXCERPT_BYTES_MAX: usize = 256;

pub(super) struct Evaluation<'a> {
    pub(super) rule: &'a Rule,
    pub(super) link: &'a Link,
    pub(super) excluded: &'a [&'a Target],
    pub(super) variables: &'a Variables,
    pub(super) literals: &'a LiteralIndex,
    pub(super) budget: &'a Budget,
}

pub(super) struct Match {
    pub(super) collection: Collection,
    pub(super) field: Field,
    pub(super) excerpt: Text,
}

/// What an evaluation carries from value to value.
struct Search<'a, 'r> {
    argument: &'a [u8],
    pattern: Option<&'a Pattern>,
    searcher: Option<Searcher<'a>>,
    has_matched: bool,
    store: &'a mut Store<'r>,
    first: &'a mut Option<Box<Match>>,
}

/// A transformed value, and what matched in it.
type MatchedValue = (Text, Range<usize>);

impl Evaluation<'_> {
    pub(super) fn run(&self, store: &mut Store<'_>, first: &mut Option<Box<Match>>) -> Result<bool, Limit> {
        let Link { operator, targets, .. } = self.link;
        let argument = match operator.argument() {
            Some(template) => store.expand(template, self.variables, self.budget)?,
            None => Cow::Borrowed(&[][..]),
        };
        let pattern = operator.pattern(&argument, self.budget)?;
        let pattern = pattern.as_deref().map(AsRef::as_ref);
        let mut search =
            Search { argument: &argument, pattern, searcher: None, has_matched: false, store, first };
        for target in targets {
            if target.counts || target.collection.is_set_by_rules() {
                self.visit_computed(target, &mut search)?;
            } else if self.variables.has_any(target.collection.bit()) {
                self.visit_request(target, &mut search)?;
            }
        }
        let store = search.store;
        store.matches.clear();
        std::mem::swap(&mut store.matches, &mut store.new_matches);
        Ok(search.has_matched)
    }

    // Its loop is the hottest, and needs the registers.
    #[inline(never)]
    fn visit_request(&self, target: &Target, search: &mut Search<'_, '_>) -> Result<(), Limit> {
        let fields = self.variables.fields(target.collection);
        self.budget.spend(fields.len())?;
        for Field { name, value } in fields {
            if matches!(&target.selector, Selector::Name(wanted) if wanted.len() != name.len()) {
                continue;
            }
            let may_change = self.link.triggers.is_none_or(|triggers| triggers.intersects(value.alphabet));
            if (may_change || self.admits(value))
                && self.takes(target, name)?
                && let Some(matched) = self.test(Cow::Borrowed(value), search)?
            {
                self.act(target, (name, &value.text), matched, search)?;
            }
        }
        Ok(())
    }

    /// For counts, and for variables that rules set.
    fn visit_computed(&self, target: &Target, search: &mut Search<'_, '_>) -> Result<(), Limit> {
        if let Some((name, value)) = search.store.named(target) {
            let value = if self.excludes(target, name)? { None } else { value };
            return match value {
                _ if target.counts => {
                    self.visit_text(target, b"", &Text::decimal(value.is_some().into()), search)
                }
                Some(value) => self.visit_text(target, name, &value.clone(), search),
                None => Ok(()),
            };
        }
        let fields = search.store.candidates(target, self.variables);
        self.budget.spend(fields.len())?;
        let mut count = 0;
        for Field { name, value } in fields.iter() {
            match self.takes(target, name)? {
                true if target.counts => count += 1,
                true => self.visit_text(target, name, &value.text, search)?,
                false => {}
            }
        }
        if target.counts { self.visit_text(target, b"", &Text::decimal(count), search) } else { Ok(()) }
    }

    fn visit_text(
        &self,
        target: &Target,
        name: &[u8],
        text: &Text,
        search: &mut Search<'_, '_>,
    ) -> Result<(), Limit> {
        let matched = match self.link.transforms.is_empty() {
            true => self.find(text, search)?,
            false => self.test(Cow::Owned(Value::new(text.clone())), search)?,
        };
        matched.map_or(Ok(()), |matched| self.act(target, (name, text), matched, search))
    }

    #[inline(always)]
    fn admits(&self, value: &Value) -> bool {
        value.passes(&self.link.prefilter, self.literals, self.budget)
    }

    #[inline]
    fn takes(&self, target: &Target, name: &[u8]) -> Result<bool, Limit> {
        Ok(target.selector.takes(name, self.budget)? && !self.excludes(target, name)?)
    }

    #[inline]
    fn excludes(&self, target: &Target, name: &[u8]) -> Result<bool, Limit> {
        for exclusion in self.link.exclusions.iter().chain(self.excluded.iter().copied()) {
            if exclusion.collection == target.collection && exclusion.selector.takes(name, self.budget)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// No other rule sees an owned value, so nothing is memoized for it.
    fn test(
        &self,
        mut value: Cow<'_, Value>,
        search: &mut Search<'_, '_>,
    ) -> Result<Option<MatchedValue>, Limit> {
        let mut find = |value: &Cow<'_, Value>| {
            let is_admitted = match value {
                Cow::Borrowed(value) => self.admits(value),
                Cow::Owned(value) => self.link.prefilter.admits(value.alphabet, |_| true),
            };
            if is_admitted { self.find(&value.text, search) } else { Ok(None) }
        };
        for transform in &self.link.transforms {
            if !transform.may_change(value.alphabet) {
                continue;
            }
            let next = match &value {
                Cow::Borrowed(value) => value.memoized(transform, self.budget)?,
                Cow::Owned(value) => value.transformed(transform, self.budget)?.map(Cow::Owned),
            };
            let Some(next) = next else { continue };
            if self.link.tests_each_stage
                && let Some(matched) = find(&value)?
            {
                return Ok(Some(matched));
            }
            value = next;
        }
        find(&value)
    }

    fn find(&self, text: &Text, search: &mut Search<'_, '_>) -> Result<Option<MatchedValue>, Limit> {
        let value = &**text;
        self.budget.spend(value.len() + search.argument.len())?;
        let found = match search.pattern {
            Some(pattern) => {
                search.searcher.get_or_insert_with(|| pattern.searcher()).find(value, self.budget)?
            }
            None => self.link.operator.find(value, search.argument, self.budget)?,
        };
        let found = if self.link.is_negated { found.xor(Some(0..value.len())) } else { found };
        Ok(found.map(|range| (text.clone(), range)))
    }

    fn act(
        &self,
        target: &Target,
        (name, original): (&[u8], &Text),
        (value, range): MatchedValue,
        search: &mut Search<'_, '_>,
    ) -> Result<(), Limit> {
        search.has_matched = true;
        let (collection, store) = (target.collection, &mut *search.store);
        if self.rule.is_reported && search.first.is_none() {
            let field = Field { name: Text::new(name), value: Value::new(original.clone()) };
            let excerpt = Text::new(&value[range.clone()][..range.len().min(EXCERPT_BYTES_MAX)]);
            *search.first = Some(Box::new(Match { collection, field, excerpt }));
        }
        if self.link.captures && !self.link.is_negated {
            let groups = search.pattern.map(|pattern| pattern.groups(&value, range.clone(), self.budget));
            store.capture(&value, std::iter::once(range).chain(groups.transpose()?.unwrap_or_default()))?;
        }
        if self.rule.records_matches {
            let matched = MatchedVariable { collection, name: Text::new(name), value };
            store.last_match = Some(matched.clone());
            store.new_matches.push(matched);
        }
        self.link
            .assignments
            .iter()
            .try_for_each(|assignment| store.assign(assignment, self.variables, self.budget))
    }
}
