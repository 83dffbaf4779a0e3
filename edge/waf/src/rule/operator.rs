//! The tests (`@rx`, `@pm`) that rules apply to values.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use aho_corasick::AhoCorasick;
use ipnet::IpNet;
use libinjectionrs::{SqliFlags, SqliState};
use memchr::{memchr_iter, memmem};

use crate::alphabet::Alphabet;
use crate::decode;
use crate::limit::{Budget, Limit};
use crate::pattern::{COMPILATION_WORK, Pattern};
use crate::prefilter::{LiteralIndex, Prefilter, Requirement};
use crate::rule::Template;

const EXPANDED_PATTERN_BYTES_MAX: usize = 4096;
const REREAD_BYTES_MAX: usize = 1 << 20;
/// libinjection reads a value in up to this many dialects and kinds of quotes.
const SQL_PASSES: usize = 5;
const SLASH_RUN_BYTES_MAX: usize = 32;

#[derive(Default)]
pub(crate) enum Operator {
    #[default]
    Always,
    Pattern(Arc<Pattern>),
    /// With what it last expanded to, which is nearly always the same. The lock is held only to compare or replace.
    PatternWithMacros(Template, Mutex<Option<(Vec<u8>, Arc<Pattern>)>>),
    Phrases(Arc<Phrases>),
    Text(Template, fn(value: &[u8], argument: &[u8]) -> bool),
    Number(Template, fn(Ordering) -> bool),
    /// Sorted, and without overlaps.
    Networks(Vec<IpNet>),
    BytesOutside(Box<[bool; 256]>),
    SqlInjection,
    ScriptInjection,
    Check(fn(&[u8]) -> bool),
}

/// Texts that are looked for in any case.
pub(crate) struct Phrases {
    automaton: AhoCorasick,
    requirement: Option<Requirement>,
}

impl Phrases {
    pub(crate) fn new(phrases: &[impl AsRef<[u8]>]) -> Result<Self, aho_corasick::BuildError> {
        let automaton = AhoCorasick::builder().ascii_case_insensitive(true).build(phrases)?;
        Ok(Self { automaton, requirement: Requirement::of_phrases(phrases) })
    }
}

impl Operator {
    pub(crate) fn prefilter(&self, index: &mut LiteralIndex) -> Prefilter {
        let (bytes, literals) = match self {
            Self::Pattern(pattern) => (pattern.required_bytes, pattern.requirement.as_ref()),
            Self::Phrases(phrases) => (None, phrases.requirement.as_ref()),
            Self::BytesOutside(allowed) => {
                (Some(Alphabet::ignoring_case((0..=255).filter(|&byte| !allowed[usize::from(byte)]))), None)
            }
            // libinjection objects only to tags, comments, declarations, and attributes with a value.
            Self::ScriptInjection => (Some(Alphabet::of(b"<=")), None),
            _ => (None, None),
        };
        Prefilter::new(bytes, literals, index)
    }

    pub(crate) fn argument_mut(&mut self) -> Option<&mut Template> {
        match self {
            Self::PatternWithMacros(argument, _) | Self::Text(argument, _) | Self::Number(argument, _) => {
                Some(argument)
            }
            _ => None,
        }
    }

    pub(crate) fn argument(&self) -> Option<&Template> {
        match self {
            Self::PatternWithMacros(argument, _) | Self::Text(argument, _) | Self::Number(argument, _) => {
                Some(argument)
            }
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn pattern(
        &self,
        argument: &[u8],
        budget: &Budget,
    ) -> Result<Option<Cow<'_, Arc<Pattern>>>, Limit> {
        let last = match self {
            Self::Pattern(pattern) => return Ok(Some(Cow::Borrowed(pattern))),
            Self::PatternWithMacros(..) if argument.len() > EXPANDED_PATTERN_BYTES_MAX => {
                return Err(Limit::Size);
            }
            Self::PatternWithMacros(_, last) => || last.lock().unwrap_or_else(PoisonError::into_inner),
            _ => return Ok(None),
        };
        if let Some((source, pattern)) = &*last()
            && source == argument
        {
            return Ok(Some(Cow::Owned(pattern.clone())));
        }
        budget.allow_step(COMPILATION_WORK)?;
        let pattern = Arc::new(Pattern::new(argument).map_err(|_| Limit::Fault)?);
        *last() = Some((argument.into(), pattern.clone()));
        Ok(Some(Cow::Owned(pattern)))
    }

    /// For operators that have no [`Self::pattern`].
    pub(crate) fn find(
        &self,
        value: &[u8],
        argument: &[u8],
        budget: &Budget,
    ) -> Result<Option<Range<usize>>, Limit> {
        let matches = match self {
            Self::Phrases(phrases) => return Ok(phrases.automaton.find(value).map(|found| found.range())),
            Self::Always => true,
            Self::Pattern(_) | Self::PatternWithMacros(..) => false,
            Self::Text(_, test) => test(value, argument),
            Self::Number(_, test) => test(decode::integer(value).cmp(&decode::integer(argument))),
            Self::Networks(networks) => network_of(value, networks).is_some(),
            Self::SqlInjection => is_sql_injection(value, budget)?,
            Self::ScriptInjection => is_script_injection(value),
            Self::BytesOutside(allowed) => value.iter().any(|&byte| !allowed[usize::from(byte)]),
            Self::Check(test) => test(value),
        };
        Ok(matches.then_some(0..value.len()))
    }
}

pub(crate) fn contains(value: &[u8], part: &[u8]) -> bool {
    memmem::find(value, part).is_some()
}

pub(crate) fn contains_word(value: &[u8], word: &[u8]) -> bool {
    let is_edge = |byte: Option<&u8>| byte.is_none_or(|&byte| !byte.is_ascii_alphanumeric() && byte != b'_');
    memmem::find_iter(value, word)
        .any(|at| is_edge(value[..at].last()) && is_edge(value.get(at + word.len())))
}

pub(crate) fn has_bad_url_escape(value: &[u8]) -> bool {
    memchr_iter(b'%', value).any(|at| decode::hex(&value[at + 1..], 2).is_none())
}

fn network_of<'a>(value: &[u8], networks: &'a [IpNet]) -> Option<&'a IpNet> {
    let address: IpAddr = str::from_utf8(value).ok()?.parse().ok()?;
    let before = &networks[..networks.partition_point(|network| network.network() <= address)];
    before.last().filter(|network| network.contains(&address))
}

fn is_sql_injection(value: &[u8], budget: &Budget) -> Result<bool, Limit> {
    // An identifier is one token, and no word by itself is an injection.
    if !value.first().is_some_and(u8::is_ascii_digit)
        && value.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'_')
    {
        return Ok(false);
    }
    // The tokenizer reads a word again for each dot or backtick in it, and can't be stopped: 64 KiB of `or.` would
    // take 18 seconds.
    let words = value
        .split(|byte| matches!(byte, b'\t'..=b'\r' | b' '..=b'#' | b'%'..=b'-' | b'/' | b':'..=b'@' | b'|'));
    let reread =
        words.map(|word| word.len() * word.iter().filter(|byte| matches!(byte, b'.' | b'`')).count());
    let reread: usize = reread.sum();
    if reread > REREAD_BYTES_MAX + 4 * value.len() {
        return Err(Limit::Time);
    }
    budget.allow_step(reread + SQL_PASSES * value.len())?;
    // `detect_sqli` would read the value once more, for a fingerprint.
    Ok(SqliState::new(value, SqliFlags::FLAG_NONE).detect())
}

fn is_script_injection(value: &[u8]) -> bool {
    // The tokenizer recurses for each slash between attributes, and a full stack would end the process. To HTML, a
    // long run of slashes and spaces means what a short one does.
    let shortened = decode::rewrite(value, |rest| {
        let run = rest.iter().take_while(|byte| matches!(byte, b'/' | b' ' | b'\t'..=b'\r' | 0)).count();
        if run <= SLASH_RUN_BYTES_MAX {
            return None;
        }
        let dropped = &rest[..run - 1];
        let space = dropped.iter().find(|byte| !matches!(byte, b'/' | 0));
        Some((space.or_else(|| dropped.iter().max()).copied(), dropped.len()))
    });
    libinjectionrs::detect_xss(&shortened).is_injection()
}
