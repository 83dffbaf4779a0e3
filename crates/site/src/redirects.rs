//! `_redirects`: lines of `FROM TO [STATUS][!]`. The first one that matches applies.

use crate::pattern::{Captures, PathPattern, trimmed};
use crate::request::SiteRequest;
use crate::rule_file::RuleFaults;
use http::StatusCode;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::collections::HashMap;

pub(crate) const FILE: &str = "_redirects";
/// Maximum rules, and those among them that a request is compared with one by one.
const RULES_MAX: usize = 10_000;
const PATTERNS_MAX: usize = 500;
const LINE_BYTES_MAX: usize = 2_000;
/// Maximum length of a target with its captures.
const TARGET_BYTES_MAX: usize = 8 << 10;
/// What must not mean anything in a part of the request's path that goes into a URL.
pub(crate) const IN_PATH: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'%').add(b'?').add(b'\\').add(b'<').add(b'>').add(b'&');

#[derive(Debug)]
pub(crate) struct Rule {
    from: PathPattern,
    to: Box<str>,
    pub status: StatusCode,
    /// Whether it applies although a file has the path.
    is_forced: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Redirects {
    rules: Vec<Rule>,
    /// The places in `rules` of the first rule, and of the first forced one, for a path.
    literals: [HashMap<Box<str>, usize>; 2],
    patterns: Vec<usize>,
}

impl Redirects {
    pub(crate) fn parse(text: &str, faults: &mut RuleFaults) -> Self {
        let mut all = Self::default();
        faults.read(FILE, text, |line| all.add(Rule::parse(line)?));
        all
    }

    fn add(&mut self, rule: Rule) -> Result<(), &'static str> {
        let (place, literal) = (self.rules.len(), rule.from.literal());
        if place == RULES_MAX || (literal.is_none() && self.patterns.len() == PATTERNS_MAX) {
            return Err("a site has at most 10,000 rules, 500 of them with a domain, a `*` or a placeholder");
        }
        match literal {
            Some(path) => {
                for literals in &mut self.literals[..=usize::from(rule.is_forced)] {
                    literals.entry(path.into()).or_insert(place);
                }
            }
            None => self.patterns.push(place),
        }
        self.rules.push(rule);
        Ok(())
    }

    /// The rule for a decoded path, and its target as a URL.
    pub(crate) fn find(
        &self,
        request: &SiteRequest<'_>,
        path: &str,
        has_file: bool,
    ) -> Option<(&Rule, String)> {
        if self.rules.is_empty() {
            return None;
        }
        let literal = self.literals[usize::from(has_file)].get(trimmed(path)).copied();
        let earlier =
            self.patterns.iter().copied().take_while(|place| literal.is_none_or(|literal| *place < literal));
        let mut rules =
            earlier.chain(literal).map(|place| &self.rules[place]).filter(|rule| rule.is_forced || !has_file);
        rules.find_map(|rule| Some((rule, rule.target(&rule.from.captures(request, path)?)?)))
    }
}

impl Rule {
    fn parse(line: &str) -> Result<Self, &'static str> {
        if line.len() > LINE_BYTES_MAX || line.contains(|c: char| c.is_control() && c != '\t') {
            return Err("a rule has at most 2,000 bytes, and no control characters");
        }
        let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        let is_target = |word: &str| ["/", "https://", "http://"].iter().any(|start| word.starts_with(start));
        let (from, to, status) = match words[..] {
            [from, to] if is_target(to) => (from, to, "301"),
            [from, to, status] if is_target(to) && !status.contains('=') => (from, to, status),
            _ if words.iter().any(|word| word.contains('=') && !is_target(word)) => {
                return Err(
                    "conditions on a query, country, language or role are not supported here; routes in the manifest have them",
                );
            }
            _ => {
                return Err(
                    "expected a path, a path or URL that it leads to, and perhaps a status, such as `/old /new 301`",
                );
            }
        };
        let is_forced = status.ends_with('!');
        let status = status.trim_end_matches('!').parse::<StatusCode>().ok();
        let status =
            status.filter(|status| matches!(status.as_u16(), 200 | 301..=303 | 307 | 308 | 404 | 410 | 451));
        let status = status.ok_or("the status is 200, 301, 302, 303, 307, 308, 404, 410 or 451")?;
        if !status.is_redirection() && (!to.starts_with('/') || to.starts_with("//")) {
            return Err(
                "a site can't proxy to another server; declare an external service and a route to it in the manifest",
            );
        }
        Ok(Self { from: PathPattern::parse(from)?, to: to.into(), status, is_forced })
    }

    fn target(&self, captures: &Captures<'_>) -> Option<String> {
        let (mut target, mut rest) = (String::new(), &*self.to);
        while let Some((before, after)) = rest.split_once(':') {
            target.extend(utf8_percent_encode(before, CONTROLS));
            let length = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len());
            rest = match captures.iter().find(|(name, _)| *name == &after[..length]) {
                Some((_, value)) => {
                    // With a slash of its own, `/:splat` would become `//another.example`.
                    target.extend(utf8_percent_encode(value.trim_start_matches('/'), IN_PATH));
                    &after[length..]
                }
                None => {
                    target.push(':');
                    after
                }
            };
            if target.len() > TARGET_BYTES_MAX {
                return None;
            }
        }
        target.extend(utf8_percent_encode(rest, CONTROLS));
        let is_local = self.to.starts_with('/') && !self.to.starts_with("//");
        Some(if is_local { format!("/{}", target.trim_start_matches('/')) } else { target })
    }
}
