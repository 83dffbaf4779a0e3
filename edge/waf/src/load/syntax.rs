//! Reads lists of variables, macros, and selections of rules.

use std::ops::RangeInclusive;
use std::str::FromStr;

use super::Problem;
use crate::pattern::Pattern;
use crate::rule::{Link, Piece, Selection, Selector, Target, Template};
use crate::variables::Collection;

pub(super) fn add_targets(link: &mut Link, mut rest: &str) -> Result<(), Problem> {
    while !rest.is_empty() {
        let (text, after) = rest.split_at(target_length(rest));
        match text.trim().strip_prefix('!') {
            Some(excluded) => link.exclusions.push(target(excluded)?),
            None => link.targets.push(target(text.trim())?),
        }
        rest = after.get(1..).unwrap_or_default();
    }
    Ok(())
}

/// A regular expression may have separators in it.
fn target_length(list: &str) -> usize {
    let is_complete = |text: &str| match text.split_once(':') {
        Some((name, selector)) if !name.to_ascii_uppercase().ends_with("XML") => {
            selector.trim_matches('\'').strip_prefix('/').is_none_or(|pattern| pattern.ends_with('/'))
        }
        _ => true,
    };
    list.match_indices(['|', ','])
        .map(|(at, _)| at)
        .find(|&at| is_complete(&list[..at]))
        .unwrap_or(list.len())
}

pub(super) fn target(text: &str) -> Result<Target, Problem> {
    let (name, selector) = text.split_once(':').unwrap_or((text, ""));
    let (collection, selector) =
        match (collection(name.trim_start_matches('&'))?, selector.trim_matches('\'')) {
            (Collection::XmlTexts, "" | "/*") => (Collection::XmlTexts, Selector::All),
            (Collection::XmlTexts, "//@*") => (Collection::XmlAttributes, Selector::All),
            (Collection::XmlTexts, _) => {
                return Err(Problem::Unsupported("of XPath there are only /* and //@*".into()));
            }
            (collection, "") => (collection, Selector::All),
            (collection, selector) => {
                match selector.strip_prefix('/').and_then(|rest| rest.strip_suffix('/')) {
                    Some(source) => {
                        (collection, Selector::Pattern(pattern(&format!("(?i){source}"))?.into()))
                    }
                    None => (collection, Selector::Name(selector.to_ascii_lowercase().into())),
                }
            }
        };
    Ok(Target { collection, selector, counts: name.starts_with('&'), slots: Vec::new() })
}

pub(super) fn collection(name: &str) -> Result<Collection, Problem> {
    Collection::named(name).ok_or_else(|| {
        let name = name.to_ascii_uppercase();
        Problem::Unsupported(match is_persistent(&name) {
            true => {
                format!("it needs {name}, and nothing is kept between requests")
            }
            false => format!("the variable {name} is not supported"),
        })
    })
}

pub(super) fn is_persistent(collection: &str) -> bool {
    ["ip", "global", "session", "user", "resource"].iter().any(|name| name.eq_ignore_ascii_case(collection))
}

pub(super) fn pattern(source: &str) -> Result<Pattern, Problem> {
    Pattern::new(source.as_bytes()).map_err(Problem::Unsupported)
}

/// The text before the first macro, its name, and the text after it.
pub(super) fn first_macro(text: &str) -> Option<(&str, &str, &str)> {
    text.match_indices("%{").find_map(|(at, _)| {
        let (name, after) = text[at + 2..].split_once('}')?;
        name.starts_with(|first: char| first.is_ascii_alphabetic()).then_some((&text[..at], name, after))
    })
}

pub(super) fn template(mut rest: &str) -> Result<Template, Problem> {
    let mut pieces = Vec::new();
    while let Some((before, name, after)) = first_macro(rest) {
        pieces.extend([Piece::Text(before.into()), Piece::Macro(target(&name.replacen('.', ":", 1))?)]);
        rest = after;
    }
    pieces.push(Piece::Text(rest.into()));
    Ok(Template(pieces))
}

/// `verb` ends in `byid`, `bytag` or `bymsg`.
pub(super) fn selection(verb: &str, which: &str) -> Result<Selection, Problem> {
    Ok(if verb.ends_with("byid") {
        Selection::Ids(ranges(which)?)
    } else if verb.ends_with("bytag") {
        Selection::Tag(pattern(which)?.into())
    } else {
        Selection::Message(pattern(which)?.into())
    })
}

pub(super) fn ranges<T: FromStr>(list: &str) -> Result<Vec<RangeInclusive<T>>, Problem> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Ok(number(first)?..=number(last)?)
    };
    list.split([' ', ',']).filter(|text| !text.is_empty()).map(range).collect()
}

pub(super) fn number<T: FromStr>(text: &str) -> Result<T, Problem> {
    text.parse().map_err(|_| Problem::Wrong(format!("`{text:.40}` is no number, or too large; correct it")))
}
