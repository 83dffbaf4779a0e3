//! The quotas of organizations, and how much of them is used.

use super::orgs::{exists, meant, no_such};
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::addresses;
use crate::apps::quotas::{self, OverQuota};
use crate::state::caller::Caller;
use crate::state::store::objects::{App, Domain};
use atoll_api_types::orgs::{QuotaUsage, QuotaView, Quotas};
use atoll_model::container::ContainerSpec;
use atoll_model::{NameError, OrgName, Resources, ServiceSpec, Volume};
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(in crate::api) struct OfOrg {
    org: Option<OrgName>,
}

/// The quotas of an organization, and how much it uses
#[utoipa::path(get, path = "/v1/quotas",
    params(("org" = Option<String>, Query, description = "another organization than the caller's; for operators")),
    responses((status = 200, body = QuotaView), (status = 403, body = Problem), (status = 404, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(of): Query<OfOrg>,
) -> Result<Json<QuotaView>, Problem> {
    let org = meant(&api.store, &caller, of.org)?;
    crate::api::apps::bundles::blocking(move || {
        let (store, prefix) = (&api.store, format!("{org}/"));
        let set = quotas::of(store.get(org.as_str()));
        let services = store.list(&prefix);
        let total =
            |measure: fn(&ServiceSpec) -> u64| quotas::total(&services, |tail| store.get_raw(tail), measure);
        let used = QuotaUsage {
            apps: store.tails::<App>(&prefix).len(),
            instances: total(quotas::most_instances),
            memory_bytes: total(quotas::memory),
            cpu_millis: total(quotas::cpu),
            disk_bytes: total(quotas::disk),
            volume_bytes: store.read(|store| quotas::volumes::used(store, &org)),
            backup_bytes: store.read(|store| quotas::backups::used(store, &org)),
            domains: store.list::<Domain>(&prefix).iter().filter(|domain| domain.own).count(),
            bundle_bytes: api.bundles.used(&org)?,
            addresses: addresses::count(&store.list(&prefix)),
        };
        let quotas = Quotas {
            bundle_bytes: Some(api.bundles.within(set.bundle_bytes).bytes_max()),
            addresses: Some(quotas::addresses_max(org.as_str(), &set)),
            ..set
        };
        let with = |measure: &dyn Fn(&ServiceSpec) -> u64| {
            quotas::services_with(&services, |tail| store.get_raw(tail), measure)
        };
        let outside_microvms =
            if set.require_microvms { with(&quotas::outside_microvms) } else { Vec::new() };
        let outside_disk_quotas = with(&|spec| quotas::outside_disk_quotas(&set, spec));
        Ok(Json(QuotaView { org: org.to_string(), set, quotas, used, outside_microvms, outside_disk_quotas }))
    })
    .await
}

/// Replaces the quotas of an organization. What it has beyond them stays, and can't grow
#[utoipa::path(put, path = "/v1/orgs/{org}/quotas", request_body = Quotas,
    params(("org" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = Quotas), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn set(
    State(api): State<Api>,
    Path(org): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let org: OrgName = org.parse().map_err(|error: NameError| Problem::invalid("org", error.to_string()))?;
    let (wanted, most): (Quotas, _) = (decode(&request.body)?, api.bundles.bytes_max());
    if wanted.bundle_bytes > Some(most) {
        let what = format!(
            "control takes at most {} MiB of an organization: raise `control.bundles.org_bytes_max`",
            most >> 20
        );
        return Err(Problem::invalid("bundle_bytes", what));
    }
    let defaults = Resources {
        memory_bytes: wanted.default_memory_bytes,
        cpu_millis: wanted.default_cpu_millis,
        processes: None,
    };
    if let Some((field, why)) = defaults.faults().pop() {
        return Err(Problem::invalid(format!("default_{field}"), why));
    }
    if wanted.default_disk_bytes.is_some_and(|bytes| !ContainerSpec::SIZE_BYTES.contains(&bytes)) {
        return Err(Problem::invalid("default_disk_bytes", "expected 1 MiB to 64 TiB"));
    }
    if let Some(why) = wanted.default_volume_bytes.and_then(Volume::size_fault) {
        return Err(Problem::invalid("default_volume_bytes", why));
    }
    request.caller.asked.note(&serde_json::to_string(&wanted).unwrap_or_default());
    change(&api, request, move |change| {
        if !exists(change, &org) {
            return Err(no_such(&org));
        }
        quotas::set(change, &org, wanted)?;
        Ok((StatusCode::OK, wanted))
    })
    .await
}

impl From<OverQuota> for Problem {
    fn from(over: OverQuota) -> Self {
        Self::conflict("quota-exceeded", "A quota would be exceeded", over.to_string())
    }
}
