//! An app's protections and the edges: whether they can apply them, how exactly, and what they have refused.

use super::apps::app_name;
use super::cache::{Answer, ask, either};
use super::{Api, Problem};
use crate::apps::accept::DeployRejection;
use crate::apps::records::domain_of;
use crate::apps::validate::Fault;
use crate::caller::Caller;
use crate::store::objects::App;
use crate::world::World;
use atoll_model::manifest::CompiledApp;
use atoll_model::protection::{FirewallMode, LimitRule, LimitScope};
use atoll_model::{ClientTag, HostSpec, Role};
use atoll_routing::limit::Bucket;
use atoll_wire::node::ProtectionStats;
use atoll_wire::node::ask_cache::What;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// How exactly a rate limit holds over the edges that are alive.
#[derive(Debug, Serialize, utoipa::ToSchema)]
pub(super) struct LimitBound {
    name: String,
    rate: String,
    burst: u32,
    /// `node`, `region` or `global`.
    #[schema(value_type = String)]
    scope: LimitScope,
    /// How many edges or regions count by themselves. Each admits the whole rate.
    separate: usize,
    /// The most edges that count together.
    edges: usize,
    /// How many requests with one key these can admit beyond rate and burst, in any span of time.
    overshoot: u64,
}

/// What an app's protections have refused at one edge.
#[derive(Debug, Serialize, utoipa::ToSchema)]
pub(super) struct EdgeProtectionView {
    edge: String,
    site: String,
    /// `rules`, each with what it has `refused` or only `noted` since the edge started; the `recent` of these requests;
    /// the state of the `adaptive` defense.
    #[schema(value_type = Option<Object>)]
    protection: Option<Value>,
    /// Why that is missing.
    why_not: Option<String>,
}

/// What an app's protections have refused, at each edge
#[utoipa::path(get, path = "/v1/apps/{app}/protection", params(("app" = String, Path,)),
    responses((status = 200, body = Vec<EdgeProtectionView>), (status = 404, body = Problem), (status = 422, body = Problem),
        (status = 429, body = Problem)))]
pub(super) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
) -> Result<Json<Vec<EdgeProtectionView>>, Problem> {
    let name = app_name(&app)?;
    let app = format!("{}/{name}", caller.org);
    api.store.get::<App>(&app).ok_or(DeployRejection::NoApp(name))?;
    let answers = ask(&api, &caller.org, What::Protection(ProtectionStats { app })).await?;
    let view = |Answer { edge, site, said }| {
        let (protection, why_not) = either(said);
        EdgeProtectionView { edge, site, protection, why_not }
    };
    Ok(Json(answers.into_iter().map(view).collect()))
}

/// Says what a live edge lacks for protections, and for those that need the firewall's rules or a GeoIP database.
pub(super) fn lack_of_edges(world: &World, firewall: bool, geoip: bool) -> Option<String> {
    world.alive_with(Role::Edge).find_map(|(name, seen)| {
        let lack = match seen.facts.edge_protection {
            None => "is of a version without protections: the operator has to upgrade it",
            Some(has) if firewall && !has.firewall_rules => {
                "has no rules for the firewall: the operator has to install `modsecurity-crs` or set `edge.firewall_rules`, and restart it"
            }
            Some(has) if geoip && !has.geoip => "knows no countries and autonomous systems: the operator has to set `edge.geoip`",
            Some(_) => return None,
        };
        Some(format!("edge {name} {lack}"))
    })
}

/// Refuses an app whose rules an edge can't apply.
pub(super) fn check_edges(world: &World, app: &CompiledApp) -> Result<(), DeployRejection> {
    let fault = app.hosts.iter().enumerate().find_map(|(i, host)| {
        let tags = host.tags();
        if tags.is_empty() && host.protection.is_empty() {
            return None;
        }
        let firewall = host.protection.firewall.iter().any(|rule| rule.mode != FirewallMode::Off);
        let message = lack_of_edges(world, firewall, tags.iter().any(ClientTag::needs_geoip))?;
        Some(Fault { field: format!("hosts[{i}].protection"), message })
    });
    fault.map_or(Ok(()), |fault| Err(DeployRejection::Invalid(vec![fault])))
}

/// How exactly each of an app's limits would hold.
pub(super) fn limit_bounds(world: &World, app: &CompiledApp) -> Vec<LimitBound> {
    let mut by_region = BTreeMap::<_, usize>::new();
    world.alive_with(Role::Edge).for_each(|(_, seen)| *by_region.entry(&seen.region).or_default() += 1);
    let all = by_region.values().sum();
    let bound = |rule: &LimitRule| {
        let (separate, edges) = match rule.scope {
            LimitScope::Node => (all, 1),
            LimitScope::Region => (by_region.len(), by_region.values().copied().max().unwrap_or(0)),
            LimitScope::Global => (1, all),
        };
        let (burst, scope) = (rule.burst(), rule.scope);
        let overshoot = Bucket::new(rule.rate, burst).overshoot(edges);
        LimitBound {
            name: rule.shown_name(),
            rate: rule.rate.into(),
            burst,
            scope,
            separate,
            edges,
            overshoot,
        }
    };
    app.hosts.iter().flat_map(|host| &host.protection.limits).map(bound).collect()
}

/// The platform's names for an app that no rule protects, although others of its domains have rules. It is easy to
/// forget that the app answers there, too.
pub(super) fn unprotected(app: &CompiledApp, zone: &str) -> Vec<String> {
    let is_restricted = app.hosts.iter().any(|host| host.protection.is_restricted());
    let counts = |host: &&HostSpec| {
        if is_restricted { host.protection.is_restricted() } else { !host.protection.is_empty() }
    };
    let protected: Vec<&HostSpec> = app.hosts.iter().filter(counts).collect();
    let is_open = |domain: &String| {
        !protected.iter().any(|host| host.domains.is_empty() || host.domains.contains(domain))
    };
    domain_of(&app.app, &app.services, zone)
        .into_values()
        .filter(|domain| !protected.is_empty() && is_open(domain))
        .collect()
}
