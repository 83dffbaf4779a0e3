//! Works out bytes and literals of which every match of a pattern has one.

use regex_syntax::hir::{Class, Hir, HirKind};

use super::literals::{self, Literal};
use crate::alphabet::Alphabet;

/// Most spellings of a literal that are followed through classes and alternations.
const SUFFIXES_MAX: usize = 16;

/// Every match has one of the bytes, or one of the literals.
#[derive(Default)]
pub(crate) struct Requirement {
    pub(super) bytes: Alphabet,
    pub(super) literals: Vec<Literal>,
}

/// What is known of all matches of a pattern, up to some point in it.
struct Analysis {
    uses_literals: bool,
    /// One of them ends at this point. The empty one says nothing.
    suffixes: Vec<Literal>,
    /// The rarest so far, with its frequency.
    best: Option<(f32, Requirement)>,
}

impl Requirement {
    /// `None` if a match needs nothing.
    pub(crate) fn of_pattern(pattern: &Hir) -> Option<Self> {
        Analysis::of(pattern, vec![0], true).best.map(|(_, best)| best)
    }

    /// The same without literals, which is cheaper to check.
    pub(crate) fn bytes_of_pattern(pattern: &Hir) -> Option<Alphabet> {
        Analysis::of(pattern, vec![0], false).best.map(|(_, best)| best.bytes)
    }

    pub(crate) fn of_phrases(phrases: &[impl AsRef<[u8]>]) -> Option<Self> {
        Self::any_of(phrases.iter().map(|phrase| phrase.as_ref().iter().copied().fold(0, literals::append)))
    }

    fn any_of(literals: impl Iterator<Item = Literal>) -> Option<Self> {
        let mut required = Self::default();
        for literal in literals {
            match u8::try_from(literal) {
                Ok(0) => return None,
                Ok(byte) => required.bytes = required.bytes | Alphabet::ignoring_case([byte]),
                Err(_) => required.literals.push(literal),
            }
        }
        Some(required)
    }

    fn or(mut self, other: Self) -> Self {
        self.literals.extend(other.literals);
        Self { bytes: self.bytes | other.bytes, ..self }
    }

    /// A guess at how often ordinary text meets it. A bad one costs time, and changes no verdict.
    fn frequency(&self) -> f32 {
        let of_byte = |byte: u8| match byte {
            b'a'..=b'z' | b'0'..=b'9' | b' ' => 0.1,
            b'-' | b'_' | b'.' | b'/' | b'=' | b',' | b';' | b':' | b'%' | b'+' => 0.05,
            b'(' | b')' | b'"' | b'*' | b'?' | b'&' => 0.01,
            _ => 0.001,
        };
        let of_literal = |&literal: &Literal| -> f32 {
            literal.to_le_bytes().into_iter().take(literals::length(literal)).map(of_byte).product()
        };
        self.bytes.bytes().map(of_byte).chain(self.literals.iter().map(of_literal)).sum()
    }
}

impl Analysis {
    fn of(pattern: &Hir, suffixes: Vec<Literal>, uses_literals: bool) -> Self {
        let mut analysis = Self { uses_literals, suffixes, best: None };
        analysis.visit(pattern);
        analysis.offer_suffixes();
        analysis
    }

    /// The parser bounds the depth.
    fn visit(&mut self, pattern: &Hir) {
        match pattern.kind() {
            HirKind::Empty | HirKind::Look(_) => {}
            HirKind::Literal(literal) => literal.0.iter().for_each(|&byte| self.visit_class(vec![byte])),
            HirKind::Class(Class::Bytes(class)) => {
                self.visit_class(class.iter().flat_map(|range| range.start()..=range.end()).collect());
            }
            HirKind::Class(Class::Unicode(class)) => match class.to_byte_class() {
                Some(class) => self.visit(&Hir::class(Class::Bytes(class))),
                None => self.end_literals(),
            },
            HirKind::Capture(group) => self.visit(&group.sub),
            HirKind::Concat(parts) => parts.iter().for_each(|part| self.visit(part)),
            HirKind::Alternation(branches) => self.visit_alternation(branches),
            HirKind::Repetition(repetition) => {
                if repetition.min > 0 {
                    self.visit(&repetition.sub);
                }
                self.end_literals();
            }
        }
    }

    fn visit_class(&mut self, mut bytes: Vec<u8>) {
        if self.uses_literals && bytes.len() <= SUFFIXES_MAX {
            bytes.make_ascii_lowercase();
            bytes.sort_unstable();
            bytes.dedup();
            if self.suffixes.len() * bytes.len() > SUFFIXES_MAX {
                self.end_literals();
            } else if bytes.len() > 1 {
                self.offer_suffixes();
            }
            let longer = |&suffix: &Literal| bytes.iter().map(move |&byte| literals::append(suffix, byte));
            self.suffixes = self.suffixes.iter().flat_map(longer).collect();
        } else {
            self.end_literals();
        }
        self.offer(Some(Requirement { bytes: Alphabet::ignoring_case(bytes), literals: Vec::new() }));
    }

    fn visit_alternation(&mut self, branches: &[Hir]) {
        self.offer_suffixes();
        let before = std::mem::take(&mut self.suffixes);
        let mut any = Some(Requirement::default());
        for branch in branches {
            let Self { suffixes, best, .. } = Self::of(branch, before.clone(), self.uses_literals);
            any = any.zip(best).map(|(any, (_, best))| any.or(best));
            self.suffixes.extend(suffixes);
        }
        self.offer(any);
        if self.suffixes.len() > SUFFIXES_MAX || self.suffixes.contains(&0) {
            self.end_literals();
        }
    }

    fn end_literals(&mut self) {
        self.offer_suffixes();
        self.suffixes.clear();
        self.suffixes.push(0);
    }

    fn offer_suffixes(&mut self) {
        self.offer(Requirement::any_of(self.suffixes.iter().copied()));
    }

    fn offer(&mut self, required: Option<Requirement>) {
        let Some(required) = required else { return };
        let frequency = required.frequency();
        if self.best.as_ref().is_none_or(|(best, _)| frequency < *best) {
            self.best = Some((frequency, required));
        }
    }
}
