//! Splits lists into pages, so that no answer grows with the platform: `?limit=&after=`, and a `Link` field with the
//! next page (RFC 8288) while there is one.

use super::Problem;
use crate::apps::Caller;
use crate::state::store::{Page, Store, StoredObject};
use atoll_api_types::tokens::TokenRole;
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, header};
use serde::{Deserialize, Serialize};

/// Items of a page: the default, and the maximum.
pub(super) const LIMIT: usize = 1_000;

/// Selects a part of a list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PageQuery {
    /// Only objects of this app.
    pub(super) app: Option<String>,
    /// Those of all organizations. Only some lists take this parameter.
    all_orgs: bool,
    limit: Option<usize>,
    after: Option<String>,
}

/// Only operators get the objects of all organizations. `is_narrowed`: the request also names an app or an organization.
pub(super) fn check_all_orgs(caller: &Caller, all_orgs: bool, is_narrowed: bool) -> Result<(), Problem> {
    if all_orgs && caller.role < TokenRole::Operator {
        return Err(Problem::role_needed(TokenRole::Operator, &caller.name, caller.role));
    }
    if all_orgs && is_narrowed {
        return Err(Problem::invalid("all_orgs", "it excludes the parameters `app` and `org`"));
    }
    Ok(())
}

impl PageQuery {
    fn limit(&self) -> Result<usize, Problem> {
        match self.limit.unwrap_or(LIMIT) {
            limit @ 1..=LIMIT => Ok(limit),
            _ => Err(Problem::invalid("limit", format!("a page has between 1 and {LIMIT} items"))),
        }
    }

    /// The key prefix of the selected objects.
    fn prefix(&self, caller: &Caller) -> String {
        match &self.app {
            Some(app) => format!("{}/{app}/", caller.org),
            None => self.scope(caller),
        }
    }

    /// What the keys of all objects that the caller asks about begin with. Links leave it out.
    fn scope(&self, caller: &Caller) -> String {
        if self.all_orgs { String::new() } else { format!("{}/", caller.org) }
    }

    /// The key after which the page begins.
    pub(super) fn after(&self, caller: &Caller) -> Option<String> {
        self.after.as_ref().map(|after| format!("{}{after}", self.scope(caller)))
    }

    /// Reads the caller's objects of one kind.
    pub(super) fn of<T: StoredObject>(&self, store: &Store, caller: &Caller) -> Result<Page<T>, Problem> {
        check_all_orgs(caller, self.all_orgs, self.app.is_some())?;
        Ok(store.page(&self.prefix(caller), self.after(caller).as_deref(), self.limit()?))
    }

    /// Selects the page from objects that were not found by key. They must be in the order of their keys.
    pub(super) fn of_found<T: StoredObject>(
        &self,
        found: Vec<T>,
        caller: &Caller,
    ) -> Result<Page<T>, Problem> {
        let tail = |item: &T| item.key()[T::KIND.len() + 1..].to_owned();
        let after = self.after(caller);
        let mut items: Vec<T> =
            found.into_iter().filter(|item| after.as_ref().is_none_or(|after| tail(item) > *after)).collect();
        let more = items.len() > self.limit()?;
        items.truncate(self.limit()?);
        let next = items.last().map(tail).filter(|_| more);
        Ok(Page { items, next })
    }

    /// Builds the answer: a JSON list, and a link to the next page.
    pub(super) fn answer<T: StoredObject, V: Serialize>(
        &self,
        path: &str,
        caller: &Caller,
        page: Page<T>,
        view: impl FnMut(T) -> V,
    ) -> Response {
        let Page { items, next } = page;
        let mut response = Json(items.into_iter().map(view).collect::<Vec<V>>()).into_response();
        // Keys need no escaping in a query. An app name that would need it matches no objects, and so has no next page.
        let after = next.as_deref().and_then(|next| next.strip_prefix(&self.scope(caller)));
        if let Some(after) = after {
            let app = self.app.iter().map(|app| format!("&app={app}")).collect::<String>();
            let limit = self.limit.iter().map(|limit| format!("&limit={limit}")).collect::<String>();
            let all = if self.all_orgs { "&all_orgs=true" } else { "" };
            let link = format!("<{path}?after={after}{limit}{app}{all}>; rel=\"next\"");
            if let Ok(link) = HeaderValue::from_str(&link) {
                response.headers_mut().insert(header::LINK, link);
            }
        }
        response
    }
}
