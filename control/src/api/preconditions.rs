//! `If-Match` and `If-None-Match` of changes (RFC 9110, section 13).

use super::Problem;
use http::header::{IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, StatusCode};

/// The entity tags that each field lists; empty without the field.
#[derive(Debug, Clone)]
pub(super) struct Preconditions {
    if_match: Vec<String>,
    if_none_match: Vec<String>,
}

impl Preconditions {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let tags = |name| {
            let members =
                headers.get_all(name).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
            members.map(|tag| String::from_utf8_lossy(tag.trim_ascii()).into_owned()).collect()
        };
        Self { if_match: tags(IF_MATCH), if_none_match: tags(IF_NONE_MATCH) }
    }

    /// `current` gives the object's entity tag, if it exists.
    pub(super) fn check(&self, current: impl FnOnce() -> Option<String>) -> Result<(), Problem> {
        if self.if_match.is_empty() && self.if_none_match.is_empty() {
            return Ok(());
        }
        let current = current();
        let matches = |tag: &str| current.as_ref().is_some_and(|current| tag == "*" || tag == current);
        let detail = match () {
            () if self.if_none_match.iter().any(|tag| matches(tag.trim_start_matches("W/"))) => {
                "it exists already"
            }
            () if self.if_match.is_empty() || self.if_match.iter().any(|tag| matches(tag)) => return Ok(()),
            () if current.is_none() => "it does not exist",
            () => "it has changed: read it again, and send its new ETag, with the quotes, in If-Match",
        };
        Err(Problem::new(
            StatusCode::PRECONDITION_FAILED,
            "precondition-failed",
            "Precondition failed",
            detail,
        ))
    }
}
