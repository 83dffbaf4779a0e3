//! What apps have used, by day.

use crate::api::access::orgs;
use crate::api::pages::{LIMIT, check_all_orgs};
use crate::api::{Api, Problem};
use crate::state::caller::Caller;
use crate::state::store::Store;
use crate::state::store::objects::DailyUsage;
use atoll_api_types::usage::UsageView;
use atoll_model::{AppName, OrgName};
use atoll_process::clock::unix_ms;
use atoll_stats::usage::day_of;
use axum::extract::{Query, RawQuery, State};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use http::{HeaderValue, header};
use serde::Deserialize;
use std::ops::RangeInclusive;
use time::macros::{date, format_description};
use time::{Date, Duration};

const EPOCH: Date = date!(1970 - 01 - 01);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct UsageQuery {
    from: Option<String>,
    to: Option<String>,
    app: Option<AppName>,
    org: Option<OrgName>,
    all_orgs: bool,
    limit: Option<usize>,
    after: Option<String>,
}

/// What each app has used on each day, oldest first
#[utoipa::path(get, path = "/v1/usage",
    params(("from" = Option<String>, Query, description = "the first day, `YYYY-MM-DD` in UTC; the oldest by default"),
        ("to" = Option<String>, Query, description = "the last day; today by default"),
        ("app" = Option<String>, Query,),
        ("org" = Option<String>, Query, description = "another organization; for operators"),
        ("all_orgs" = Option<bool>, Query, description = "all organizations; for operators"),
        ("limit" = Option<u64>, Query, description = "how many at most; 1000 by default, and at most"),
        ("after" = Option<String>, Query, description = "only what comes after this; see the field `Link`")),
    responses((status = 200, body = Vec<UsageView>, description =
        "where there is more, the field `Link` names the next page (`rel=\"next\"`)"),
        (status = 403, body = Problem), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<UsageQuery>,
    RawQuery(raw): RawQuery,
) -> Result<Response, Problem> {
    check_all_orgs(&caller, query.all_orgs, query.org.is_some() || query.app.is_some())?;
    let org = orgs::meant(&api.store, &caller, query.org.clone())?;
    let limit = query.limit.unwrap_or(LIMIT);
    if !(1..=LIMIT).contains(&limit) {
        return Err(Problem::invalid("limit", format!("a page has between 1 and {LIMIT} items")));
    }
    let today = day_of(unix_ms());
    let (from, to) = (day("from", query.from.as_deref())?, day("to", query.to.as_deref())?);
    if from.zip(to).is_some_and(|(from, to)| from > to) {
        return Err(Problem::invalid("to", "the last day is before the first"));
    }
    let oldest = (today + 1).saturating_sub(api.config.usage.days);
    let days = from.unwrap_or(0).max(oldest)..=to.unwrap_or(today).min(today);
    let mut rows = rows(&api.store, days, (!query.all_orgs).then_some(&org), &query, limit + 1);
    let last = (rows.len() > limit).then(|| rows[limit - 1].tail());
    rows.truncate(limit);
    let mut response = Json(rows.into_iter().map(view).collect::<Vec<_>>()).into_response();
    if let Some(last) = last {
        let raw = raw.unwrap_or_default();
        let others = raw.split('&').filter(|pair| !pair.is_empty() && !pair.starts_with("after="));
        let others: String = others.flat_map(|pair| ["&", pair]).collect();
        let link = HeaderValue::from_str(&format!("</v1/usage?after={last}{others}>; rel=\"next\""));
        response
            .headers_mut()
            .insert(header::LINK, link.map_err(|error| Problem::bad_request(error.to_string()))?);
    }
    Ok(response)
}

fn rows(
    store: &Store,
    days: RangeInclusive<u32>,
    org: Option<&OrgName>,
    query: &UsageQuery,
    most: usize,
) -> Vec<DailyUsage> {
    let (after, mut rows) = (query.after.as_deref(), Vec::new());
    for day in days.map(DailyUsage::of_day) {
        let prefix = org.map_or_else(|| day.clone(), |org| format!("{day}{org}/"));
        match &query.app {
            Some(app) => {
                let tail = Some(format!("{prefix}{app}"))
                    .filter(|tail| after.is_none_or(|after| tail.as_str() > after));
                rows.extend(tail.and_then(|tail| store.get::<DailyUsage>(&tail)));
            }
            None => rows.extend(store.page::<DailyUsage>(&prefix, after, most - rows.len()).items),
        }
        if rows.len() >= most {
            break;
        }
    }
    rows
}

fn day(name: &str, text: Option<&str>) -> Result<Option<u32>, Problem> {
    let parse = |text| {
        let date = Date::parse(text, format_description!("[year]-[month]-[day]")).ok();
        let day = date.and_then(|date| u32::try_from((date - EPOCH).whole_days()).ok());
        day.ok_or_else(|| Problem::invalid(name, "write a day as 2026-01-31"))
    };
    text.map(parse).transpose()
}

fn view(DailyUsage { day, org, app, amounts }: DailyUsage) -> UsageView {
    UsageView {
        day: EPOCH.saturating_add(Duration::days(day.into())).to_string(),
        org: org.to_string(),
        app: app.to_string(),
        cpu_ms: amounts.cpu_ms,
        memory_byte_seconds: amounts.memory_byte_seconds,
        storage_byte_seconds: amounts.storage_byte_seconds,
        requests: amounts.requests,
        received_bytes: amounts.received_bytes,
        sent_bytes: amounts.sent_bytes,
    }
}
