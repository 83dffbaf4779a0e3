//! Decides which of an app's protections apply to a request.
//!
//! Instances read requests more leniently than edges do: Express serves `/ADMIN/` as `/admin`, Tomcat `/admin;x`, Rails
//! takes the method from a header field. A protection applies if any such reading matches, an exception only if the
//! request plainly does.

use crate::condition::{self, Outcome, RequestAttributes};
use crate::fields::may_override_method;
use crate::path::as_read;
use atoll_model::condition::Expression;
use atoll_model::route::{PathRegex, RouteMatch, RoutePath};
use std::borrow::Cow;

/// A rule's `match`, in the form in which it is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Matcher {
    path: Option<RoutePath>,
    regex: Option<PathRegex>,
    /// The path's pattern for [`loosely`] read paths.
    loose: Option<RoutePath>,
    loose_regex: Option<PathRegex>,
    methods: Option<Expression>,
    rest: Option<Expression>,
}

impl Matcher {
    /// Prepares a `match`.
    #[must_use]
    pub fn new(matched: &RouteMatch) -> Self {
        let loose = |path: &RoutePath| {
            folded(folded_text(path.as_str()).into()).parse().unwrap_or_else(|_| path.clone())
        };
        Self {
            path: matched.path.clone(),
            regex: matched.regex.clone(),
            loose_regex: matched.regex.as_ref().map(|regex| {
                folded_text(regex.as_str()).parse::<PathRegex>().as_ref().unwrap_or(regex).lenient()
            }),
            loose: matched.path.as_ref().map(loose),
            methods: RouteMatch { methods: matched.methods.clone(), ..RouteMatch::default() }.test(),
            rest: RouteMatch { methods: Vec::new(), ..matched.clone() }.test(),
        }
    }

    /// Whether the request matches.
    pub fn test(&self, facts: &impl RequestAttributes) -> Outcome {
        // Flask and Django read `post` as `POST`.
        let is_unclear = || {
            facts.method().bytes().any(|b| b.is_ascii_lowercase())
                || facts.header_names().any(may_override_method)
        };
        let method = self
            .methods
            .iter()
            .map(|test| if is_unclear() { Outcome::Depends } else { condition::test(test, facts) });
        let rest = self.rest.iter().map(|test| condition::test(test, facts));
        Outcome::all([self.test_path(facts.path())].into_iter().chain(method).chain(rest))
    }

    pub(crate) fn test_path(&self, path: &str) -> Outcome {
        if self.path.is_none() && self.regex.is_none() {
            return Outcome::Holds;
        }
        let fits = |pattern: &Option<RoutePath>, path: &str| {
            pattern.as_ref().is_none_or(|pattern| pattern.matches(path))
        };
        let plainly = |path: &str| {
            fits(&self.path, path) && self.regex.as_ref().is_none_or(|regex| regex.matches(path))
        };
        let fits_loosely = |path: &str| {
            let path = folded(path.into());
            fits(&self.loose, &path)
                && self
                    .loose_regex
                    .as_ref()
                    .is_none_or(|regex| regex.matches(&path) || regex.matches(&format!("{path}/")))
        };
        let others = other_readings(path);
        let is_plain = others.is_empty() && path.is_ascii();
        let loosely = |path: &str| {
            fits_loosely(path) || (!is_plain && other_spellings(path).iter().any(|path| fits_loosely(path)))
        };
        let readings = || [path].into_iter().chain(others.iter().map(String::as_str));
        if readings().all(plainly) {
            Outcome::Holds
        } else if readings().any(|path| plainly(path) || loosely(path)) {
            Outcome::Depends
        } else {
            Outcome::Fails
        }
    }
}

/// Programs decode escapes before or after they cut parameters off, or not at all.
fn other_readings(path: &str) -> Vec<String> {
    let Some(decoded) = as_read(path) else { return Vec::new() };
    let segments =
        path.split('/').filter_map(|segment| segment.split(';').next()).filter(|segment| !segment.is_empty());
    let cut: String =
        segments.flat_map(|segment| ["/", segment]).chain(path.ends_with('/').then_some("/")).collect();
    [decoded].into_iter().chain(as_read(&cut)).map(reescaped).chain([cut]).collect()
}

/// Clients and patterns may have spaces and letters beyond ASCII with or without escapes, and in either case.
fn other_spellings(path: &str) -> Vec<String> {
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    if decoded.is_ascii() && !decoded.contains(' ') {
        return Vec::new();
    }
    let lowercase = folded_text(&decoded);
    vec![reescaped(decoded.into_owned()), reescaped(lowercase.clone()), lowercase]
}

/// Writes the letters beyond ASCII in lower case, and such digits as `0`: Python reads them as numbers. ASCII may be
/// syntax, as in `\D`.
fn folded_text(text: &str) -> String {
    let mut lowercase = String::with_capacity(text.len());
    for char in text.chars() {
        match char.is_ascii() {
            true => lowercase.push(char),
            false if char.is_numeric() => lowercase.push('0'),
            false => lowercase.extend(char.to_lowercase()),
        }
    }
    lowercase
}

/// The rules that decide where the first match does: all that may match, up to the first one that plainly does.
pub fn deciding<R>(rules: impl Iterator<Item = (Outcome, R)>) -> impl Iterator<Item = R> {
    let (mut rules, mut is_decided) = (rules.filter(|(outcome, _)| outcome.may_hold()), false);
    std::iter::from_fn(move || {
        let (outcome, rule) = if is_decided { None } else { rules.next() }?;
        is_decided = outcome.must_hold();
        Some(rule)
    })
}

/// A normalized path as the most lenient program reads it.
#[must_use]
pub fn loosely(path: &str) -> Cow<'_, str> {
    folded(as_read(path).map_or(Cow::Borrowed(path), |read| reescaped(read).into()))
}

/// Escapes again what patterns have only in escapes.
fn reescaped(path: String) -> String {
    const ESCAPED: &percent_encoding::AsciiSet = &percent_encoding::CONTROLS.add(b' ').add(b'%');
    percent_encoding::utf8_percent_encode(&path, ESCAPED).collect()
}

/// Removes a slash at the end, and writes letters in lower case. Escapes stay in their normal form.
fn folded(path: Cow<'_, str>) -> Cow<'_, str> {
    let trimmed = path.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(&path);
    if trimmed.len() == path.len() && !path.bytes().any(|b| b.is_ascii_uppercase()) {
        return path;
    }
    let is_escape = |at: usize| trimmed.as_bytes()[at.saturating_sub(2)..at].contains(&b'%');
    trimmed.char_indices().map(|(at, c)| if is_escape(at) { c } else { c.to_ascii_lowercase() }).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::sample::SampleRequest;
    use Outcome::{Depends, Fails, Holds};
    use serde_json::{Value, json};

    fn test(matched: Value, request: &SampleRequest) -> Outcome {
        Matcher::new(&serde_json::from_value(matched).unwrap()).test(request)
    }

    #[test]
    fn no_way_to_write_a_path_gets_past_its_rule() {
        for (pattern, path, expected) in [
            ("/admin/**", "/admin", Holds),
            ("/admin/**", "/%61dmin/A%20b", Holds),
            ("/admin/**", "/public/../admin/", Holds),
            ("/admin/**", "/ADMIN/a", Depends),
            ("/admin/**", "/admin;x/a", Depends),
            ("/admin/**", "/Admin%2Fa", Depends),
            ("/Admin/**", "/admin/a", Depends),
            ("/admin/**", "/;%2Fx/admin/a", Depends),
            ("/p/*/keys", "/P/a%2Fb/keys/", Depends),
            ("/login", "/login/", Depends),
            ("/login/", "/login", Depends),
            ("/büro/**", "/b%c3%bcro/a", Holds),
            ("/büro/**", "/B%C3%BCro;x/a", Depends),
            ("/büro/**", "/B%C3%9CRO/a", Depends),
            ("/Übung/**", "/%C3%BCbung/a", Depends),
            ("/public/*", "/public/a%2Fb", Depends),
            ("/admin/**", "/administrator", Fails),
            ("/admin/**", "/", Fails),
        ] {
            let request = SampleRequest::get("a", path).unwrap();
            assert_eq!(test(json!({ "path": pattern }), &request), expected, "{pattern} {path}");
        }
        assert!(
            test(json!({ "path": "/admin/**" }), &SampleRequest::get("a", "//admin").unwrap()).may_hold()
        );
    }

    #[test]
    fn regular_expressions_are_read_as_loosely() {
        let of =
            |path| test(json!({ "regex": "/adminUsers/[0-9]+/" }), &SampleRequest::get("a", path).unwrap());
        assert_eq!(["/adminUsers/1/", "/adminusers/1", "/adminUsers/a/"].map(of), [Holds, Depends, Fails]);
    }

    #[test]
    fn no_way_to_write_a_letter_gets_past_a_regular_expression() {
        for (regex, path, expected) in [
            ("/(admin|büro)/.*", "/b%c3%bcro/a", Holds),
            ("/(admin|büro)/.*", "/büro/a", Holds),
            ("/(admin|büro)/.*", "/B%C3%9CRO;x/a", Depends),
            ("/(admin|büro)/.*", "/b%C3%B6ro/a", Fails),
            ("/Übung/.*", "/%C3%BCbung/a", Depends),
            ("/my files/.*", "/my%20files/a", Holds),
            ("/k%C3%BCche/.*", "/küche/a", Depends),
            (r"/users/\w+/edit", "/users/j%C3%B6rg/edit", Depends),
            (r"/büro/\w+", "/B%C3%BCro/m%C3%BCller", Depends),
            ("/docs/[^/]{2}/a", "/docs/%C3%A4b/a", Depends),
            (r"/orders/\d+", "/orders/%D9%A3", Depends),
            (r"/orders/\d+", "/orders/%C3%A4", Fails),
            ("/(ä|ö)/a", "/%C3%96/A", Depends),
            ("/[a-z]{2}/a", "/%C3%A4b/a", Fails),
            (r"/a\sb", "/a%20b", Depends),
        ] {
            let request = SampleRequest::get("a", path).unwrap();
            assert_eq!(test(json!({ "regex": regex }), &request), expected, "{regex} {path}");
        }
    }

    #[test]
    fn no_way_to_write_a_method_does() {
        let get = SampleRequest::get("a", "/").unwrap();
        let deletes = |request: SampleRequest| test(json!({ "methods": ["DELETE"] }), &request);
        assert_eq!(deletes(get.clone()), Fails);
        assert_eq!(deletes(SampleRequest { method: "DELETE".into(), ..get.clone() }), Holds);
        assert_eq!(deletes(SampleRequest { method: "delete".into(), ..get.clone() }), Depends);
        for name in ["X-HTTP-Method-Override", "X_HTTP_Method_Override", "x-http_method"] {
            assert_eq!(deletes(get.clone().with_header(name, "DELETE")), Depends, "{name}");
        }
    }

    #[test]
    fn a_rule_that_may_not_match_hides_no_later_one() {
        let rules = [Fails, Depends, Fails, Holds, Holds].into_iter().zip(0..);
        assert_eq!(deciding(rules).collect::<Vec<_>>(), [1, 3]);
    }
}
