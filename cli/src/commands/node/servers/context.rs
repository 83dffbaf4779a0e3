//! The CLI's context for a platform that it has set up.

use crate::api::Api;
use crate::contexts::{Context, ContextsFile, SelectedContext};
use crate::failure::Outcome;
use crate::out;

const NAME_BYTES_MAX: usize = 36;

/// Adds a context that is named after the zone, and makes it the current one.
pub(super) fn add(zone: &str, api: String, token: &str, ca: String) -> Outcome<Api> {
    let context = Context { api, token: Some(token.trim().to_owned()), ca: Some(ca) };
    let base: String = zone.chars().take(NAME_BYTES_MAX).collect();
    let selected = ContextsFile::of_user()?.change(|contexts| {
        let mut names = [base.clone()].into_iter().chain((2..).map(|number| format!("{base}-{number}")));
        // Another platform's token is not overwritten.
        let is_free = |name: &String| contexts.contexts.get(name).is_none_or(|known| known.ca == context.ca);
        let name = names.find(is_free).unwrap_or_default();
        let context = contexts.contexts.entry(name.clone()).or_insert(context).clone();
        contexts.current = Some(name.clone());
        Ok(SelectedContext { name, context })
    })?;
    out::note(&format!("the current context is {}", selected.name));
    Api::new(&selected)
}
