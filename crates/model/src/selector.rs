//! Selects things by their labels: `version = v10`, `region in (fra, was), !old`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// Maximum length of a selector, in bytes.
pub const SELECTOR_BYTES_MAX: usize = 256;

/// A text is not a valid selector.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` selects nothing: write `label = value`, `label != value`, `label in (a, b)`, `label notin (a, b)`, `label` or `!label`, \
     with commas between several of them, all of which must hold"
)]
pub struct SelectorError(String);

/// An expression over labels. All of its terms must hold.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Selector {
    text: Box<str>,
    terms: Vec<Term>,
}

string_schema!(Selector);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Term {
    label: String,
    /// The label must have one of these values; `None`: any.
    among: Option<Vec<String>>,
    /// Whether the term holds where it otherwise would not.
    negated: bool,
}

impl Selector {
    /// The selector as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it asks about no other label than this one.
    #[must_use]
    pub fn is_only_about(&self, label: &str) -> bool {
        self.terms.iter().all(|term| term.label == label)
    }

    /// Whether the labels are selected. An absent label differs from every value.
    #[must_use]
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.terms.iter().all(|term| {
            let value = labels.get(&term.label);
            let holds = match &term.among {
                None => value.is_some(),
                Some(among) => value.is_some_and(|value| among.contains(value)),
            };
            holds != term.negated
        })
    }
}

/// Splits at the commas outside of parentheses.
fn terms_of(text: &str) -> Vec<&str> {
    let mut depth = 0_i32;
    let is_end = |c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c == ',' && depth == 0
    };
    text.split(is_end).map(str::trim).collect()
}

fn word(text: &str) -> Option<String> {
    let text = text.trim();
    let clean = |c: char| c.is_alphanumeric() || "-_./+".contains(c);
    (!text.is_empty() && text.chars().all(clean)).then(|| text.to_owned())
}

fn term(text: &str) -> Option<Term> {
    let one = |label: &str, value: &str, negated| {
        Some(Term { label: word(label)?, among: Some(vec![word(value)?]), negated })
    };
    if let Some((label, value)) = text.split_once("!=") {
        return one(label, value, true);
    }
    if let Some((label, value)) = text.split_once('=') {
        return one(label, value.strip_prefix('=').unwrap_or(value), false);
    }
    if let Some(list) = text.strip_suffix(')') {
        let (head, values) = list.split_once('(')?;
        let (label, operator) = head.trim().rsplit_once(char::is_whitespace)?;
        let negated = match operator {
            "in" => false,
            "notin" => true,
            _ => return None,
        };
        let among = values.split(',').map(word).collect::<Option<_>>()?;
        return Some(Term { label: word(label)?, among: Some(among), negated });
    }
    let negated = text.starts_with('!');
    Some(Term { label: word(text.strip_prefix('!').unwrap_or(text))?, among: None, negated })
}

impl FromStr for Selector {
    type Err = SelectorError;
    fn from_str(text: &str) -> Result<Self, SelectorError> {
        let parsed: Option<Vec<Term>> = terms_of(text).into_iter().map(term).collect();
        match parsed.filter(|_| text.len() <= SELECTOR_BYTES_MAX) {
            Some(terms) => Ok(Self { text: text.trim().into(), terms }),
            None => Err(SelectorError(text.escape_debug().take(80).collect())),
        }
    }
}

impl TryFrom<String> for Selector {
    type Error = SelectorError;
    fn try_from(text: String) -> Result<Self, SelectorError> {
        text.parse()
    }
}

impl From<Selector> for String {
    fn from(selector: Selector) -> Self {
        selector.text.into()
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    fn selects(selector: &str, labels: &[(&str, &str)]) -> bool {
        let labels = labels.iter().map(|(label, value)| (label.to_string(), value.to_string())).collect();
        selector.parse::<Selector>().unwrap().selects(&labels)
    }

    #[test]
    fn labels_are_selected() {
        let v10 = [("version", "v10"), ("tier", "front")];
        for (selector, expected) in [
            ("version = v10", true),
            ("version==v10, tier = front", true),
            ("version = v10, tier = back", false),
            ("version != v10", false),
            ("color != red", true),
            ("version in (v9, v10)", true),
            ("version notin (v9,v10)", false),
            ("tier", true),
            ("!tier", false),
            ("!color, tier in (front)", true),
        ] {
            assert_eq!(selects(selector, &v10), expected, "{selector}");
        }
    }

    #[test]
    fn what_selects_nothing_is_refused() {
        for text in
            ["", ",", "a =", "= b", "a b", "a in b", "a in (", "a in ()", "a has (b)", "a = b = c", "a,,b"]
        {
            assert!(text.parse::<Selector>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_selector_and_its_opposite_never_agree(value in "[ab]{1,2}", has in "[ab]{1,2}") {
            let labels = [("x", has.as_str())];
            prop_assert_ne!(selects(&format!("x = {value}"), &labels), selects(&format!("x != {value}"), &labels));
            prop_assert_ne!(selects(&format!("x in ({value})"), &labels), selects(&format!("x notin ({value})"), &labels));
        }
    }
}
