//! Rules out most pairs of a value and an operator without a search.
//!
//! A prefilter may admit a value that doesn't match, but never rejects one that does. It ignores case.

mod literals;
mod requirement;

pub(crate) use self::literals::{LiteralGroups, LiteralIndex};
pub(crate) use self::requirement::Requirement;
use crate::alphabet::Alphabet;

/// What a value needs to match one operator. The default admits all values.
#[derive(Clone, Copy, Default)]
pub(crate) struct Prefilter {
    /// One of these bytes.
    bytes: Option<Alphabet>,
    /// One of these bytes, or else a literal of this group.
    literals: Option<(Alphabet, u8)>,
}

impl Prefilter {
    /// A value must meet both requirements.
    pub(crate) fn new(
        bytes: Option<Alphabet>,
        literals: Option<&Requirement>,
        index: &mut LiteralIndex,
    ) -> Self {
        let literals = literals.filter(|required| !required.literals.is_empty());
        Self {
            bytes,
            literals: literals.map(|required| (required.bytes, index.add_group(&required.literals))),
        }
    }

    #[inline(always)]
    pub(crate) fn admits(&self, alphabet: Alphabet, has_group: impl FnOnce(u8) -> bool) -> bool {
        self.bytes.is_none_or(|bytes| bytes.intersects(alphabet))
            && self.literals.is_none_or(|(bytes, group)| bytes.intersects(alphabet) || has_group(group))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::limit::Budget;
    use crate::pattern::Pattern;
    use crate::rule::operator::{Operator, Phrases};

    fn admission(operator: &Operator) -> impl Fn(&[u8]) -> bool + use<> {
        let mut index = LiteralIndex::default();
        let prefilter = operator.prefilter(&mut index);
        move |text| prefilter.admits(Alphabet::of(text), |group| index.scan(text).contains(group))
    }

    fn pattern(source: &str) -> Operator {
        Operator::Pattern(Pattern::new(source.as_bytes()).unwrap().into())
    }

    fn patterns() -> impl Strategy<Value = String> {
        let leaves =
            ["a", "B", "ab", "<", "", ".", "[ab]", "[^a]", "[<\\x00]", "\\b", "^", "\\xff", "abababab<"];
        select(leaves.map(String::from).to_vec()).prop_recursive(4, 24, 4, |inner| {
            prop_oneof![
                3 => vec(inner.clone(), 2..5).prop_map(|parts| parts.concat()),
                2 => vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join("|"))),
                2 => (inner, select(&["", "?", "*", "+", "{2}", "{0,2}"][..]))
                    .prop_map(|(part, times)| format!("(?i:{part}){times}")),
            ]
        })
    }

    fn texts() -> impl Strategy<Value = Vec<u8>> {
        let pieces: &[&[u8]] = &[b"a", b"b", b"A", b"B", b"ab", b"<", b"\0", b"\xff", b" ", b"abababab<"];
        vec(select(pieces), 0..8).prop_map(|pieces| pieces.concat())
    }

    #[test]
    fn ordinary_text_is_rejected() {
        for source in [r"(?i)union.*?select", r"s(?:leep|ystem)\s*\(", r"[\r\n]|https?://", r"<\w+"] {
            assert!(!admission(&pattern(source))(b"the quick brown fox jumps over the lazy dog"), "{source}");
        }
    }

    proptest! {
        #[test]
        fn what_a_pattern_matches_is_admitted(source in patterns(), texts in vec(texts(), 100)) {
            let (compiled, admits) = (Pattern::new(source.as_bytes()).unwrap(), admission(&pattern(&source)));
            for text in texts {
                if compiled.searcher().find(&text, &Budget::new(0)).unwrap().is_some() {
                    prop_assert!(admits(&text) && admits(&text.to_ascii_uppercase()), "{text:?}");
                }
            }
        }

        #[test]
        fn what_has_a_phrase_is_admitted(phrases in vec(texts(), 1..4), before in texts(), after in texts()) {
            let admits = admission(&Operator::Phrases(Phrases::new(&phrases).unwrap().into()));
            for phrase in phrases {
                prop_assert!(admits(&[&before[..], &phrase, &after].concat().to_ascii_uppercase()));
            }
        }

        #[test]
        fn libinjection_finds_nothing_in_what_it_is_spared(
            markup in "(onload|style|href|javascript:|script|!doctype|!--|[ />'\"`=<\\x00]){0,8}",
            word in "(union|select|or|sleep|sp_password|0x|[bnqxeu1_;']){0,5}",
        ) {
            let (markup, word) = (markup.as_bytes(), word.as_bytes());
            let is_script = libinjectionrs::detect_xss(markup).is_injection();
            prop_assert!(!is_script || admission(&Operator::ScriptInjection)(markup));
            let is_sql = libinjectionrs::detect_sqli(word).is_injection();
            prop_assert_eq!(Operator::SqlInjection.find(word, b"", &Budget::new(0)).unwrap().is_some(), is_sql);
        }
    }
}
