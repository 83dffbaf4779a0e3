//! Runs the rules over one request, in the order and with the effects that they have in ModSecurity 2.

mod link;
mod store;

use std::cmp::Reverse;

use self::link::{Evaluation, Match};
use self::store::Store;
use crate::body::{self, Processor};
use crate::decode::integer;
use crate::limit::{Budget, Limit};
use crate::prefilter::LiteralIndex;
use crate::rule::{Control, Disruption, Engine, Guard, Rule, Selection, Step, Target};
use crate::variables::{Collection, Variables};
use crate::{Finding, Request, RuleSet, Tuning, Verdict, platform};

struct Transaction<'a> {
    tuning: &'a Tuning<'a>,
    literals: &'a LiteralIndex,
    budget: &'a Budget,
    variables: Variables,
    store: Store<'a>,
    engine: Engine,
    processor: Option<Processor>,
    reads_body: bool,
    removed: Vec<&'a Selection>,
    excluded: Vec<(&'a Selection, &'a Target)>,
    hits: Vec<Hit<'a>>,
}

struct Hit<'a> {
    rule: &'a Rule,
    points: i64,
    found: Box<Match>,
}

pub(crate) fn inspect(
    rules: &RuleSet,
    request: &Request<'_>,
    tuning: &Tuning<'_>,
    budget: &Budget,
    findings_max: usize,
) -> Verdict {
    let media_type = body::media_type(request);
    let mut transaction = Transaction {
        tuning,
        literals: &rules.literals,
        budget,
        variables: Variables::of_head(request),
        store: Store::new(&rules.slots, tuning, &media_type),
        engine: Engine::On,
        processor: None,
        reads_body: true,
        removed: Vec::new(),
        excluded: Vec::new(),
        hits: Vec::new(),
    };
    transaction.choose(Processor::of(&media_type));
    let outcome = transaction.run(rules, request);
    transaction.verdict(outcome, rules.judges_score, findings_max)
}

impl<'a> Transaction<'a> {
    fn run(&mut self, rules: &'a RuleSet, request: &Request<'_>) -> Result<Disruption, Limit> {
        let outcome = self.run_phase(&rules.phases[0])?;
        if outcome != Disruption::Pass {
            return Ok(outcome);
        }
        if self.reads_body {
            body::add(&mut self.variables, request, self.processor);
        }
        // What is blocked anyway isn't worth the time.
        if self.engine == Engine::On && self.limits().any(|limit| limit != Limit::Malformed) {
            return Ok(Disruption::Deny);
        }
        self.run_phase(&rules.phases[1])
    }

    fn run_phase(&mut self, steps: &'a [Step]) -> Result<Disruption, Limit> {
        let mut next = 0;
        while let Some(step) = steps.get(next) {
            next += 1;
            let Step::Rule(rule) = step else { continue };
            if self.is_removed(rule) || !self.run_rule(rule)? {
                continue;
            }
            match (self.engine, rule.disruption) {
                (Engine::Off, _) => return Ok(Disruption::Allow),
                (Engine::DetectionOnly, _) | (_, Disruption::Pass) => {}
                (_, Disruption::AllowPhase) => break,
                (_, disruption) => return Ok(disruption),
            }
            next = rule.next_after_match;
        }
        Ok(Disruption::Pass)
    }

    fn is_removed(&self, rule: &Rule) -> bool {
        (self.tuning.excepts(rule.id) && rule.detects())
            || self.removed.iter().any(|selection| selection.takes(rule, self.budget))
    }

    fn run_rule(&mut self, rule: &'a Rule) -> Result<bool, Limit> {
        match (self.check_guard(rule), &rule.links[..]) {
            (Some(false), _) => {
                self.store.matches.clear();
                Ok(false)
            }
            // Such rules set defaults and skip paranoia levels.
            (Some(true), [link]) if !(rule.is_reported || rule.records_matches) => {
                for assignment in &link.assignments {
                    self.store.assign(assignment, &self.variables, self.budget)?;
                }
                link.controls.iter().for_each(|control| self.obey(control));
                Ok(true)
            }
            _ => self.evaluate(rule),
        }
    }

    /// Whether the first link matches, if the guard can tell.
    fn check_guard(&self, rule: &Rule) -> Option<bool> {
        match *rule.guard.as_ref()? {
            Guard::Collections(wanted) => (!self.variables.has_any(wanted)).then_some(false),
            Guard::Comparison { .. } if !self.excluded.is_empty() => None,
            Guard::Comparison { slot, counts, test, number } => {
                let value = self.store.slot(slot);
                let value = if counts { Some(value.is_some().into()) } else { value.map(integer) };
                Some(value.is_some_and(|value| test(value.cmp(&number))))
            }
        }
    }

    fn evaluate(&mut self, rule: &'a Rule) -> Result<bool, Limit> {
        let score_before = self.store.score;
        let mut first = None;
        let outcome = self.run_links(rule, &mut first);
        let points = self.store.score.saturating_sub(score_before);
        if let Some(found) = first
            && (points > 0 || (outcome == Ok(true) && rule.detects()))
        {
            self.hits.push(Hit { rule, points, found });
        }
        outcome
    }

    fn run_links(&mut self, rule: &'a Rule, first: &mut Option<Box<Match>>) -> Result<bool, Limit> {
        let excluded = self.excluded.iter().filter(|(selection, _)| selection.takes(rule, self.budget));
        let excluded: Vec<_> = excluded.map(|&(_, target)| target).collect();
        for link in &rule.links {
            let evaluation = Evaluation {
                link,
                excluded: &excluded,
                variables: &self.variables,
                literals: self.literals,
                budget: self.budget,
                rule,
            };
            if !evaluation.run(&mut self.store, first)? {
                return Ok(false);
            }
            link.controls.iter().for_each(|control| self.obey(control));
        }
        Ok(true)
    }

    fn obey(&mut self, control: &'a Control) {
        match control {
            Control::Engine(engine) => self.engine = *engine,
            Control::BodyAccess(reads_body) => self.reads_body = *reads_body,
            Control::Processor(processor) => self.choose(Some(*processor)),
            Control::Remove(selection) => self.removed.push(selection),
            Control::Exclude(selection, target) => self.excluded.push((selection, target)),
        }
    }

    fn choose(&mut self, processor: Option<Processor>) {
        self.processor = processor;
        self.variables.set(Collection::Processor, processor.map_or("", Processor::name));
    }

    fn limits(&self) -> impl Iterator<Item = Limit> {
        self.variables.exceeded.iter().copied().filter(|limit| !self.tuning.excepts(limit.rule()))
    }

    fn verdict(
        mut self,
        outcome: Result<Disruption, Limit>,
        is_judged: bool,
        findings_max: usize,
    ) -> Verdict {
        self.variables.exceeded.extend(outcome.err());
        let mut findings: Vec<_> = self.limits().map(Limit::finding).collect();
        let score = u32::try_from(self.store.score.max(0)).unwrap_or(u32::MAX);
        let blocks = match outcome {
            Ok(Disruption::Allow) => false,
            Ok(Disruption::Deny) => true,
            Ok(_) if is_judged => !findings.is_empty(),
            _ => !findings.is_empty() || score >= self.tuning.threshold.max(1),
        };
        let judges = |hit: &Hit<'_>| platform::JUDGING_RULES.contains(&hit.rule.id);
        if !self.hits.iter().all(judges) {
            self.hits.retain(|hit| !judges(hit));
        }
        self.hits.sort_by_key(|Hit { rule, points, .. }| {
            let is_about_form = platform::PROTOCOL_RULES.contains(&rule.id);
            // Rules that matched several values stay in their order, which has the surest first.
            (rule.disruption != Disruption::Deny, Reverse(*points.min(&5)), is_about_form)
        });
        let hits = self.hits.iter().take(findings_max.saturating_sub(findings.len()));
        findings.extend(hits.map(|Hit { rule, found, .. }| {
            let message = if rule.message.is_empty() { "The rule has no message" } else { &rule.message };
            Finding::new(rule.id, message, found.collection, &found.field, &found.excerpt)
        }));
        Verdict { blocks: blocks && self.engine == Engine::On, score, findings }
    }
}
