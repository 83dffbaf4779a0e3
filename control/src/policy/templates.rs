//! Compares path templates, which stand for many requests, with the path patterns of rules and routes.

use atoll_routing::condition::Outcome;
use atoll_routing::path::normalize;
use atoll_stats::paths::{REST, is_parameter, may_stand_for};

/// Whether the paths of a template match a pattern. Its `{name}` is read as `*`, as routes do.
pub(super) fn matches(pattern: &str, template: &str) -> Outcome {
    if template.is_empty() {
        return if pattern == "/**" { Outcome::Holds } else { Outcome::Depends };
    }
    let (mut segments, mut outcome) = (template.split('/'), Outcome::Holds);
    for wanted in pattern.split('/') {
        if wanted == "**" {
            return outcome;
        }
        let is_any = wanted == "*" || (wanted.starts_with('{') && wanted.ends_with('}'));
        match segments.next() {
            Some(REST) => return Outcome::Depends,
            Some(segment) if segment == wanted || (is_any && !segment.is_empty()) => {}
            Some(_) if wanted.is_empty() => return Outcome::Fails,
            Some(segment) if is_parameter(segment) && may_stand_for(segment, wanted) => {
                outcome = Outcome::Depends
            }
            // Patterns have no escapes, and match what these stand for.
            Some(segment) if segment.contains('%') => outcome = Outcome::Depends,
            _ => return Outcome::Fails,
        }
    }
    if segments.next().is_none() { outcome } else { Outcome::Fails }
}

/// The template as `[[allow]]` reads it. `None` if its paths are ambiguous, which only a rule without paths allows.
pub(super) fn as_authorized(template: &str) -> Option<String> {
    if template.is_empty() {
        return Some(String::new());
    }
    let normal = normalize(template).ok().filter(|path| !path.is_ambiguous())?;
    Some(if normal.has_same_segments() { template } else { normal.as_str() }.to_owned())
}

/// Whether a template stands for one path only.
pub(super) fn is_literal(template: &str) -> bool {
    !template.is_empty() && !template.contains('{')
}

/// The narrowest pattern that matches all paths of a template.
pub(super) fn pattern_of(template: &str) -> String {
    if template.is_empty() {
        return "/**".to_owned();
    }
    let wildcard = |segment| match segment {
        REST => "**",
        _ if is_parameter(segment) || segment.contains(['%', '*']) || !segment.is_ascii() => "*",
        _ => segment,
    };
    template.split('/').map(wildcard).collect::<Vec<_>>().join("/")
}

pub(super) fn both(first: Outcome, second: Outcome) -> Outcome {
    match (first, second) {
        (Outcome::Fails, _) | (_, Outcome::Fails) => Outcome::Fails,
        (Outcome::Holds, Outcome::Holds) => Outcome::Holds,
        _ => Outcome::Depends,
    }
}

pub(super) fn any(outcomes: impl Iterator<Item = Outcome>) -> Outcome {
    !outcomes.fold(Outcome::Holds, |none, outcome| both(none, !outcome))
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::PathPattern;

    #[test]
    fn a_parameter_leaves_a_literal_undecided() {
        for (pattern, template, outcome) in [
            ("/users/*", "/users/{id}", Outcome::Holds),
            ("/users/{user}/**", "/users/{id}/{rest}", Outcome::Holds),
            ("/users/7", "/users/{id}", Outcome::Depends),
            ("/users/me", "/users/{id}", Outcome::Fails),
            ("/users/me", "/users/{name}", Outcome::Depends),
            ("/users/7/x", "/users/{id}/y", Outcome::Fails),
            ("/a/b", "/a/{rest}", Outcome::Depends),
            ("/**", "", Outcome::Holds),
            ("/a/**", "", Outcome::Depends),
        ] {
            assert_eq!(matches(pattern, template), outcome, "{pattern} {template}");
            assert_eq!(matches(&pattern_of(template), template), Outcome::Holds, "{template}");
        }
    }

    #[test]
    fn literal_paths_match_as_they_do_in_sidecars() {
        for pattern in ["/", "/*", "/**", "/a", "/a/", "/a/*", "/a/**", "/*/b"] {
            for path in ["/", "/a", "/a/", "/a/b", "/a/b/c", "/b"] {
                let is_match = pattern.parse::<PathPattern>().unwrap().matches(path);
                assert_eq!(matches(pattern, path), is_match.into(), "{pattern} {path}");
            }
        }
    }
}
