//! Lists of addresses.

use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::routes::Hosts;
use crate::apps::{addresses, quotas};
use crate::state::caller::Caller;
use crate::state::store::Change;
use crate::state::store::objects::{AddressList, App};
use atoll_api_types::protection::{AddressChange, AddressListView, AddressView};
use atoll_api_types::tokens::TokenRole;
use atoll_model::duration::DURATION_MS_MAX;
use atoll_model::tag::{ALLOW_LIST, DENY_LIST, PLATFORM_OWNER};
use atoll_model::{ClientTag, ListName, NameError};
use atoll_process::clock::unix_ms;
use atoll_routing::addresses::{Entry, Key, NEVER, seconds};
use axum::extract::{Path, Query, State};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::{Extension, Json};
use http::{StatusCode, header};
use serde::Deserialize;
use std::collections::BTreeMap;

/// Maximum lists of an organization.
const LISTS_MAX: usize = 64;
/// Maximum entries in a request or a page.
const AT_ONCE_MAX: usize = 20_000;

fn entries(change: &AddressChange, now_ms: u64) -> Result<Vec<Entry>, Problem> {
    if change.add.len() + change.remove.len() > AT_ONCE_MAX {
        return Err(Problem::invalid("add", format!("a request has at most {AT_ONCE_MAX} entries")));
    }
    if change.for_ms.is_some_and(|ms| !(1_000..=DURATION_MS_MAX).contains(&ms)) {
        return Err(Problem::invalid("for_ms", "an entry stays for 1 s to 365 days, or until it is removed"));
    }
    let expires_s = change.for_ms.map_or(NEVER, |ms| seconds(now_ms + ms + 999));
    let all = change
        .remove
        .iter()
        .map(|tag| ("remove", tag, 0))
        .chain(change.add.iter().map(|tag| ("add", tag, expires_s)));
    all.map(|(field, tag, expires_s)| {
        let wrong =
            || Problem::invalid(field, format!("`{tag}` is no address, network, `country:DE` or `as:64496`"));
        Ok((Key::of(tag).ok_or_else(wrong)?, expires_s))
    })
    .collect()
}

/// Whose lists are meant.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct ListQuery {
    platform: bool,
    after: Option<String>,
}

impl ListQuery {
    fn owner(&self, caller: &Caller) -> Result<String, Problem> {
        match self.platform {
            false => Ok(caller.org.to_string()),
            true if caller.role >= TokenRole::Operator => Ok(PLATFORM_OWNER.to_owned()),
            true => Err(Problem::role_needed(TokenRole::Operator, &caller.name, caller.role)),
        }
    }

    /// The list of this name, as it would be without entries.
    fn named(&self, caller: &Caller, name: &str) -> Result<AddressList, Problem> {
        let owner = self.owner(caller)?;
        if self.platform && ![DENY_LIST, ALLOW_LIST].contains(&name) {
            return Err(Problem::invalid("list", "the platform has only the lists `deny` and `allow`"));
        }
        let name: ListName =
            name.parse().map_err(|error: NameError| Problem::invalid("list", error.to_string()))?;
        Ok(AddressList { owner, name, chunks: BTreeMap::new() })
    }
}

fn view(list: &AddressList) -> AddressListView {
    AddressListView { name: list.name.to_string(), entries: list.entries(), change: None, warning: None }
}

fn stored(change: &Change<'_>, named: &AddressList) -> Result<AddressList, Problem> {
    let missing = || {
        Problem::not_found(format!(
            "there is no list `{}`; `atoll addresses` shows those there are",
            named.name
        ))
    };
    change.get_raw(&named.tail()).ok_or_else(missing)
}

/// All lists of addresses
#[utoipa::path(get, path = "/v1/addresses",
    params(("platform" = Option<bool>, Query, description = "the operator's lists, which hold for all organizations")),
    responses((status = 200, body = Vec<AddressListView>), (status = 403, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(whose): Query<ListQuery>,
) -> Result<Json<Vec<AddressListView>>, Problem> {
    Ok(Json(api.store.list(&format!("{}/", whose.owner(&caller)?)).iter().map(view).collect()))
}

/// The entries of a list
#[utoipa::path(get, path = "/v1/addresses/{list}",
    params(("list" = String, Path,), ("platform" = Option<bool>, Query,),
        ("after" = Option<String>, Query, description = "only what comes after this; see the field `Link`")),
    responses((status = 200, body = Vec<AddressView>, description = "where there is more, the field `Link` names the next page"),
        (status = 403, body = Problem), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(whose): Query<ListQuery>,
) -> Result<Response, Problem> {
    let named = whose.named(&caller, &name)?;
    let wrong = || Problem::invalid("after", "take it from the field `Link` of the page before");
    let after = whose.after.as_deref().map(|after| Key::from_fence(after).ok_or_else(wrong)).transpose()?;
    // As a change that writes nothing, so that the chunks are of one moment.
    let read = api.store.change(move |change| {
        let list = stored(change, &named)?;
        Ok::<Vec<Entry>, Problem>(
            addresses::entries(change, &list, after, unix_ms()).take(AT_ONCE_MAX).collect(),
        )
    });
    let (entries, _) = read.await?;
    let link = entries.get(AT_ONCE_MAX - 1).map(|(last, _)| {
        (
            header::LINK,
            format!(
                "</v1/addresses/{name}?platform={}&after={}>; rel=\"next\"",
                whose.platform,
                last.to_fence()
            ),
        )
    });
    let views = entries.into_iter().filter_map(|(key, expires_s)| {
        Some(AddressView {
            entry: key.tag()?.into(),
            expires_ms: (expires_s != NEVER).then(|| u64::from(expires_s) * 1_000),
        })
    });
    Ok((AppendHeaders(link), Json(views.collect::<Vec<_>>())).into_response())
}

/// Adds and removes entries, and creates the list unless entries are only removed
#[utoipa::path(post, path = "/v1/addresses/{list}", request_body = AddressChange,
    params(("list" = String, Path,), ("platform" = Option<bool>, Query,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = AddressListView), (status = 404, body = Problem), (status = 409, body = Problem),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn edit(
    State(api): State<Api>,
    Path(name): Path<String>,
    Query(whose): Query<ListQuery>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (named, now_ms) = (whose.named(&request.caller, &name)?, unix_ms());
    let input: AddressChange = decode(&request.body)?;
    let entries = entries(&input, now_ms)?;
    for (what, tags) in
        [("add", &input.add), ("remove", &input.remove)].into_iter().filter(|(_, tags)| !tags.is_empty())
    {
        let first: Vec<String> = tags.iter().take(8).map(ToString::to_string).collect();
        request.caller.asked.note(&format!("{what} {}: {}", tags.len(), first.join(" ")));
    }
    // No refusal: during an attack, a denial at most edges is better than none.
    let warning = crate::apps::node_support::lack_of_edges(
        &api.world(),
        false,
        input.add.iter().any(ClientTag::needs_geoip),
    );
    change(&api, request, move |change| {
        let all = change.list::<AddressList>(&format!("{}/", named.owner));
        let mut list = match stored(change, &named) {
            Err(_) if all.len() >= LISTS_MAX => {
                let detail = format!("an organization has at most {LISTS_MAX} lists: delete one");
                return Err(Problem::conflict("limit-reached", "There is no room", detail));
            }
            Err(_) if input.remove.is_empty() || !input.add.is_empty() => named,
            found => found?,
        };
        let (of_owner, before) = (addresses::count(&all), list.entries() as i64);
        addresses::apply(change, &mut list, entries, now_ms)?;
        let grown = list.entries() as i64 - before;
        quotas::check_addresses(change, &list.owner, (of_owner, of_owner.saturating_add_signed(grown)))?;
        Ok((StatusCode::OK, AddressListView { change: Some(grown), warning, ..view(&list) }))
    })
    .await
}

/// Deletes a list that no app names
#[utoipa::path(delete, path = "/v1/addresses/{list}",
    params(("list" = String, Path,), ("platform" = Option<bool>, Query,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = AddressListView), (status = 404, body = Problem), (status = 409, body = Problem),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    Query(whose): Query<ListQuery>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let named = whose.named(&request.caller, &name)?;
    change(&api, request, move |change| {
        let (list, tag) = (stored(change, &named)?, ClientTag::List(named.name));
        for app in change.list::<App>(&format!("{}/", list.owner)) {
            if Hosts::of(&app, |tail| change.get_raw(tail)).all().any(|host| host.tags().contains(&tag)) {
                let detail = format!("app {} names the list `{tag}`: deploy it without that first", app.app);
                return Err(Problem::conflict("list-in-use", "The list is in use", detail));
            }
        }
        addresses::forget(change, &list);
        Ok((StatusCode::OK, view(&list)))
    })
    .await
}
