//! Finds objects by the beginning of their id, because nobody types 28 characters.

use crate::api::Api;
use crate::failure::{Failure, Outcome};
use crate::out;
use serde_json::Value;

/// Maximum number of matching ids that are listed.
const NAMED_MAX: usize = 5;
/// Length of a full token id. Full ids are not looked up: a role that may revoke tokens may not
/// always list them.
const TOKEN_ID_LENGTH: usize = 16;
/// Length of the full id of a job, or of volumes.
const OBJECT_ID_LENGTH: usize = 28;

/// Whether a text can be the beginning of an instance's id. Tables show at least 12 characters
/// after `i-`.
fn may_be_instance(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    text.strip_prefix("i-").is_some_and(|rest| (6..=26).contains(&rest.len()) && rest.bytes().all(plain))
}

/// Finds the instance whose id starts with `begins`.
pub(super) async fn instance(api: &Api, begins: &str) -> Outcome<String> {
    if begins.parse::<atoll_model::InstanceId>().is_ok() {
        return Ok(begins.to_owned());
    }
    one(
        &api.list("/v1/instances").await?,
        begins,
        "instance",
        "`atoll instances` lists them, and `atoll status APP` has the output of a first deploy that failed",
    )
}

/// Finds the instance that `name` means, if it isn't an app: an app can be called `i-robotics`.
pub(super) async fn instance_rather_than_app(api: &Api, name: &str) -> Outcome<Option<String>> {
    if !may_be_instance(name) {
        return Ok(None);
    }
    let rows = api.list("/v1/instances").await?;
    let any = rows.iter().any(|row| row["id"].as_str().is_some_and(|id| id.starts_with(name)));
    if any { one(&rows, name, "instance", "").map(Some) } else { Ok(None) }
}

/// Finds the token in the list at `path` whose id starts with `begins`.
pub(super) async fn token(api: &Api, path: &str, begins: &str) -> Outcome<String> {
    if begins.len() >= TOKEN_ID_LENGTH {
        return Ok(begins.to_owned());
    }
    one(
        &api.list(path).await?,
        begins,
        "token",
        "`atoll tokens list` and `atoll tokens api list` show their ids",
    )
}

/// Finds the job or the volumes in the list at `path` whose id starts with `begins`.
pub(super) async fn object(api: &Api, path: &str, begins: &str, what: &str, fix: &str) -> Outcome<String> {
    if is_whole(begins) {
        return Ok(begins.to_owned());
    }
    one(&api.list(path).await?, begins, what, fix)
}

/// Whether this is the full id of a job or of volumes.
pub(super) fn is_whole(id: &str) -> bool {
    id.len() >= OBJECT_ID_LENGTH
}

/// Finds the object whose `id` equals `begins`, or the only one whose `id` starts with it.
pub(super) fn one(rows: &[Value], begins: &str, what: &str, fix: &str) -> Outcome<String> {
    let ids: Vec<&str> = rows.iter().filter_map(|row| row["id"].as_str()).collect();
    let fitting: Vec<&str> =
        ids.iter().copied().filter(|id| !begins.is_empty() && id.starts_with(begins)).collect();
    let shown = out::harmless(begins);
    match fitting.as_slice() {
        _ if ids.contains(&begins) => Ok(begins.to_owned()),
        [only] => Ok((*only).to_owned()),
        [] => Err(Failure::failed(format!("there is no {what} `{shown}`")).fix(fix)),
        several => {
            let lines = several.iter().take(NAMED_MAX).map(|id| (*id).to_owned());
            Err(Failure::usage(format!("`{shown}` matches the ids of {} {what}s", several.len()))
                .details(lines)
                .fix("type more characters of the id"))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn an_id_is_known_by_how_it_begins() {
        let rows = [json!({ "id": "i-01m7a" }), json!({ "id": "i-01m7b" }), json!({ "id": "i-01m7b1" })];
        let found = |begins: &str| one(&rows, begins, "instance", "look");
        assert_eq!(found("i-01m7a").unwrap(), "i-01m7a");
        assert_eq!(found("i-01m7b").unwrap(), "i-01m7b", "whole, though another begins so");
        assert!(found("i-01m7").unwrap_err().what.contains("3 instances"));
        assert!(found("i-9").unwrap_err().what.contains("no instance") && found("").is_err());
    }

    #[test]
    fn a_short_name_is_an_app() {
        assert!(may_be_instance("i-01m7y7j0mm") && may_be_instance("i-01m7y7j0mm2tdrnx316rs7e5bw"));
        assert!(!may_be_instance("i-robot") && !may_be_instance("shop") && !may_be_instance("i-01/web7y7"));
    }
}
