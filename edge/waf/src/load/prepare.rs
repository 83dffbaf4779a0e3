//! Works out once what would be the same for every request. It runs last, as directives can change earlier rules.

use crate::alphabet::Alphabet;
use crate::decode::integer;
use crate::limit::Budget;
use crate::prefilter::LiteralIndex;
use crate::rule::operator::Operator;
use crate::rule::{Change, Guard, Link, Piece, Rule, Selector, Step, Target, Template};
use crate::slots::SlotTable;
use crate::variables::Collection;

pub(super) fn prepare(phases: &mut [Vec<Step>; 2]) -> (SlotTable, LiteralIndex) {
    let (mut slots, mut literals) = (SlotTable::new(), LiteralIndex::default());
    phases.iter_mut().for_each(|steps| resolve_jumps(steps));
    for link in links(phases) {
        add_prefilter(link, &mut literals);
        for assignment in &mut link.assignments {
            if let [Piece::Text(name)] = &assignment.name.0[..] {
                assignment.slot = Some(slots.intern(&name.to_ascii_lowercase()));
            }
        }
        for target in transaction_targets(link) {
            if let Selector::Name(name) = &target.selector {
                target.slots = vec![slots.intern(name)];
            }
        }
    }
    // Only now are all names known.
    for target in links(phases).flat_map(transaction_targets).filter(|target| target.slots.is_empty()) {
        let budget = Budget::new(usize::MAX);
        let may_take = |slot: &usize| target.selector.takes(&slots.names[*slot], &budget) != Ok(false);
        target.slots = (0..slots.names.len()).filter(may_take).collect();
    }
    // Everything else in a rule comes after a match of its own.
    let are_matches_shared = rules(phases).any(|rule| {
        let Link { targets, operator, .. } = &mut rule.links[0];
        targets.iter_mut().chain(macros(operator.argument_mut())).any(|target| is_of_matches(target))
    });
    for rule in rules(phases) {
        let mut assignments = rule.links.iter().flat_map(|link| &link.assignments);
        rule.is_reported = rule.detects() || assignments.any(|assignment| assignment.score_level.is_some());
        rule.records_matches =
            are_matches_shared || rule.links.iter_mut().flat_map(targets).any(|target| is_of_matches(target));
        rule.guard = guard(&rule.links[0]);
    }
    (slots, literals)
}

fn is_of_request(target: &Target) -> bool {
    !target.counts && !target.collection.is_set_by_rules()
}

fn is_of_matches(target: &Target) -> bool {
    target.collection.is_set_by_rules() && target.collection != Collection::Transaction
}

fn guard(link: &Link) -> Option<Guard> {
    if let ([target], Operator::Number(argument, test)) = (&link.targets[..], &link.operator)
        && let (&[slot], Selector::Name(_), [Piece::Text(number)]) =
            (&target.slots[..], &target.selector, &argument.0[..])
        && link.transforms.is_empty()
        && link.exclusions.is_empty()
        && !(link.is_negated || link.captures)
    {
        return Some(Guard::Comparison { slot, counts: target.counts, test: *test, number: integer(number) });
    }
    // Expanding an argument can exceed a limit, even if there is no value to compare it with.
    (link.targets.iter().all(is_of_request) && link.operator.argument().is_none())
        .then(|| Guard::Collections(link.targets.iter().fold(0, |all, target| all | target.collection.bit())))
}

fn resolve_jumps(steps: &mut [Step]) {
    let count = steps.len();
    for index in 0..count {
        let [Step::Rule(rule), rest @ ..] = &mut steps[index..] else { continue };
        let mut rest = rest.iter();
        if let Some(wanted) = &rule.skip_after {
            rest.find(|step| matches!(step, Step::Marker(marker) if marker == wanted));
        }
        rest.by_ref().filter(|step| matches!(step, Step::Rule(_))).take(rule.skip).for_each(drop);
        rule.next_after_match = count - rest.len();
    }
}

fn add_prefilter(link: &mut Link, literals: &mut LiteralIndex) {
    if !link.is_negated && link.targets.iter().any(is_of_request) {
        link.prefilter = link.operator.prefilter(literals);
    }
    let mut transforms = link.transforms.iter();
    link.triggers = transforms
        .try_fold(Alphabet::default(), |all, transform| Some(all | transform.triggers_beyond_case()?));
}

fn links(phases: &mut [Vec<Step>; 2]) -> impl Iterator<Item = &mut Link> {
    rules(phases).flat_map(|rule| &mut rule.links)
}

fn rules(phases: &mut [Vec<Step>; 2]) -> impl Iterator<Item = &mut Rule> {
    phases.iter_mut().flatten().filter_map(|step| match step {
        Step::Rule(rule) => Some(rule),
        Step::Marker(_) => None,
    })
}

fn transaction_targets(link: &mut Link) -> impl Iterator<Item = &mut Target> {
    targets(link).filter(|target| target.collection == Collection::Transaction)
}

/// All that the link reads, macros included.
fn targets(link: &mut Link) -> impl Iterator<Item = &mut Target> {
    let mut templates: Vec<&mut Template> = link.operator.argument_mut().into_iter().collect();
    for assignment in &mut link.assignments {
        templates.push(&mut assignment.name);
        match &mut assignment.change {
            Change::Set(value) | Change::Add { amount: value, .. } => templates.push(value),
            Change::Remove => {}
        }
    }
    link.targets.iter_mut().chain(macros(templates))
}

fn macros<'a>(templates: impl IntoIterator<Item = &'a mut Template>) -> impl Iterator<Item = &'a mut Target> {
    templates.into_iter().flat_map(|template| &mut template.0).filter_map(|piece| match piece {
        Piece::Macro(target) => Some(target),
        Piece::Text(_) => None,
    })
}
