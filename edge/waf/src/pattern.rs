//! Regular expressions whose searches can be stopped.
//!
//! A search without backtracking still takes the length of the pattern times that of the text, which can be minutes.
//! So the lazy DFA is stepped from here, with an eye on the budget.

mod pcre;

use std::ops::Range;
use std::sync::OnceLock;

use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::pool::{Pool, PoolGuard};
use regex_automata::{Anchored, Input};
use regex_syntax::hir::Hir;

use crate::alphabet::Alphabet;
use crate::limit::{Budget, Limit};
use crate::prefilter::Requirement;

const NFA_BYTES_MAX: usize = 2 << 20;
/// For each pattern, direction and thread; and a little more for each state of the pattern.
const CACHE_BYTES_MAX: usize = 128 << 10;
/// States times bytes of a search for groups, which can't be stopped.
const GROUPS_WORK_MAX: usize = 32 << 20;
/// Compiling a pattern can take milliseconds.
pub(crate) const COMPILATION_WORK: usize = NFA_BYTES_MAX;

type NewCache = Box<dyn Fn() -> Cache + Send + Sync>;

pub(crate) struct Pattern {
    source: String,
    /// Every match has one of these.
    pub(crate) required_bytes: Option<Alphabet>,
    pub(crate) requirement: Option<Requirement>,
    forward: Automaton,
    /// Finds where a match starts. Most patterns never match.
    reverse: OnceLock<Option<Automaton>>,
}

/// A pattern with a cache, which is borrowed once for many values.
pub(crate) struct Searcher<'a> {
    pattern: &'a Pattern,
    cache: PoolGuard<'a, Cache, NewCache>,
}

struct Automaton {
    dfa: DFA,
    caches: Pool<Cache, NewCache>,
}

impl Pattern {
    pub(crate) fn new(pcre: &[u8]) -> Result<Self, String> {
        let source = pcre::translate(pcre);
        let tree = parse(&source)?;
        Ok(Self {
            forward: Automaton::new(&tree, false)?,
            required_bytes: Requirement::bytes_of_pattern(&tree),
            requirement: Requirement::of_pattern(&tree),
            source,
            reverse: OnceLock::new(),
        })
    }

    pub(crate) fn searcher(&self) -> Searcher<'_> {
        Searcher { pattern: self, cache: self.forward.caches.get() }
    }

    pub(crate) fn is_match(&self, text: &[u8], budget: &Budget) -> Result<bool, Limit> {
        budget.spend(text.len())?;
        Ok(self.required_bytes.is_none_or(|bytes| bytes.intersects(Alphabet::of(text)))
            && self.searcher().find(text, budget)?.is_some())
    }

    /// The first nine groups of a match.
    pub(crate) fn groups(
        &self,
        text: &[u8],
        found: Range<usize>,
        budget: &Budget,
    ) -> Result<Vec<Range<usize>>, Limit> {
        let nfa = self.forward.dfa.get_nfa();
        if nfa.group_info().all_group_len() <= 1 {
            return Ok(Vec::new());
        }
        let work = nfa.states().len() * found.len().max(nfa.group_info().slot_len() * 8);
        if work > GROUPS_WORK_MAX {
            return Err(Limit::Time);
        }
        budget.allow_step(work)?;
        budget.spend(work)?;
        let machine = PikeVM::new_from_nfa(nfa.clone()).map_err(|_| Limit::Fault)?;
        let input = Input::new(text).range(found).anchored(Anchored::Yes);
        let mut slots = vec![None; nfa.group_info().slot_len().min(20)];
        machine.search_slots(&mut machine.create_cache(), &input, &mut slots);
        let groups = slots.as_chunks::<2>().0.iter().skip(1).map(|ends| ends[0].zip(ends[1]));
        Ok(groups.map(|group| group.map_or(0..0, |(start, end)| start.get()..end.get())).collect())
    }

    fn start(&self, text: &[u8], end: usize, budget: &Budget) -> Result<usize, Limit> {
        if self.forward.dfa.get_nfa().is_always_start_anchored() {
            return Ok(0);
        }
        if self.reverse.get().is_none() {
            budget.allow_step(COMPILATION_WORK)?;
        }
        let reverse = self.reverse.get_or_init(|| Automaton::new(&parse(&self.source).ok()?, true).ok());
        let Automaton { dfa, caches } = reverse.as_ref().ok_or(Limit::Fault)?;
        let mut cache = caches.get();
        let input = Input::new(text).range(..end).anchored(Anchored::Yes);
        let state = dfa.start_state_reverse(&mut cache, &input).map_err(|_| Limit::Fault)?;
        Ok(end - walk(dfa, &mut cache, state, text[..end].iter().rev(), budget)?.unwrap_or(end))
    }
}

impl Searcher<'_> {
    pub(crate) fn find(&mut self, text: &[u8], budget: &Budget) -> Result<Option<Range<usize>>, Limit> {
        let dfa = &self.pattern.forward.dfa;
        let state = dfa.start_state_forward(&mut self.cache, &Input::new(text)).map_err(|_| Limit::Fault)?;
        let Some(end) = walk(dfa, &mut self.cache, state, text.iter(), budget)? else { return Ok(None) };
        Ok(Some(self.pattern.start(text, end, budget)?..end))
    }
}

fn parse(source: &str) -> Result<Hir, String> {
    let mut parser =
        regex_syntax::ParserBuilder::new().unicode(false).utf8(false).dot_matches_new_line(true).build();
    parser.parse(source).map_err(|error| match error {
        regex_syntax::Error::Parse(error) => format!("in its regular expression: {}", error.kind()),
        regex_syntax::Error::Translate(error) => format!("in its regular expression: {}", error.kind()),
        _ => "its regular expression can't be read".into(),
    })
}

impl Automaton {
    fn new(tree: &Hir, is_reverse: bool) -> Result<Self, String> {
        let (captures, kind) = match is_reverse {
            true => (WhichCaptures::None, regex_automata::MatchKind::All),
            false => (WhichCaptures::All, regex_automata::MatchKind::LeftmostFirst),
        };
        let config = thompson::Config::new().utf8(false).reverse(is_reverse).which_captures(captures);
        let nfa = thompson::Compiler::new()
            .configure(config.nfa_size_limit(Some(NFA_BYTES_MAX)))
            .build_from_hir(tree)
            .map_err(|_| "its regular expression is too large; repeat less")?;
        let config =
            DFA::config().match_kind(kind).cache_capacity(CACHE_BYTES_MAX + 128 * nfa.states().len());
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).map_err(|error| error.to_string())?;
        Ok(Self { dfa: dfa.clone(), caches: Pool::new(Box::new(move || dfa.create_cache())) })
    }
}

/// After how many of the bytes the match ends.
fn walk<'a>(
    dfa: &DFA,
    cache: &mut Cache,
    mut state: LazyStateID,
    bytes: impl ExactSizeIterator<Item = &'a u8>,
    budget: &Budget,
) -> Result<Option<usize>, Limit> {
    let length = bytes.len();
    let mut end = None;
    for (at, &byte) in bytes.enumerate() {
        if !state.is_tagged() {
            let next = dfa.next_state_untagged(cache, state, byte);
            if !next.is_tagged() {
                state = next;
                continue;
            }
        }
        // Only a step that isn't in the cache is slow.
        budget.spend(64)?;
        state = dfa.next_state(cache, state, byte).map_err(|_| Limit::Fault)?;
        if state.is_match() {
            // The automaton tells of a match one byte late.
            end = Some(at);
        } else if state.is_dead() {
            return Ok(end);
        }
    }
    let last = dfa.next_eoi_state(cache, state).map_err(|_| Limit::Fault)?;
    Ok(if last.is_match() { Some(length) } else { end })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_do_in_pcre() {
        for (pattern, text, expected) in [
            (r"\bb+\b", "abb bb c", Some(4..6)),
            (r"^a.b$", "a\nb", Some(0..3)),
            (r"\<a\>", "x<a>", Some(1..4)),
            (r"[][&&~~]+", "a[&~]", Some(1..5)),
            (r"[\w-.]+", " a-. ", Some(1..4)),
            (r"[+--]", "a,", Some(1..2)),
            (r"[[:digit:]x-]+", "a1x-", Some(1..4)),
            (r"\${a}b{2}", "${a}bb", Some(0..6)),
            (r"\x{bc}", "ü", Some(1..2)),
            (r"^a?+$", "aa", None),
            (r"\Qa.\E+", "ab a..", Some(3..6)),
        ] {
            let compiled = Pattern::new(pattern.as_bytes()).unwrap();
            assert_eq!(compiled.searcher().find(text.as_bytes(), &Budget::new(0)), Ok(expected), "{pattern}");
        }
    }
}
