//! Lists services, revisions and instances.

use crate::api::pages::PageQuery;
use crate::api::{Api, Problem};
use crate::apps::Caller;
use crate::apps::capacity;
use crate::apps::release::is_released;
use crate::apps::volume_order::VolumeOrder;
use crate::apps::{effective_regions, fencing, jobs, previous_secrets, volume_warnings};
use crate::health::external::regions_of;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Domain, Job, Kill, Placement, PlacementState, Revision, Service};
use crate::state::world::{self, ObservedInstance};
use atoll_api_types::apps::{CrashView, ExitView, InstanceView, RegionView, RevisionView, ServiceView};
use atoll_api_types::states::InstanceState;
use atoll_process::clock::unix_ms;
use atoll_wire::record;
use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use std::collections::BTreeMap;
use std::time::Instant;

/// After this time without an exit, a program no longer counts as crashing, ms.
const CRASH_FORGOTTEN_MS: u64 = 60_000;

fn crash(facts: &record::Instance, now_ms: u64) -> Option<CrashView> {
    let exit = facts.last_exit.as_ref().filter(|exit| exit.start_error.is_empty())?;
    let recent = now_ms.saturating_sub(exit.at_ms) < CRASH_FORGOTTEN_MS;
    (recent && facts.restarts >= 2 && !facts.terminal).then(|| CrashView {
        restarts: facts.restarts,
        ended: match exit.signal {
            0 => format!("exit {}", exit.status),
            signal => format!("signal {signal}"),
        },
        at_ms: exit.at_ms,
    })
}

pub(in crate::api) fn services_of(api: &Api, prefix: &str) -> Vec<ServiceView> {
    api.store.list::<Service>(prefix).into_iter().map(service_view(api)).collect()
}

fn service_view(api: &Api) -> impl FnMut(Service) -> ServiceView {
    let world = api.world();
    move |service: Service| {
        let id = service.target.as_ref();
        let revision = id.and_then(|id| api.store.get::<Revision>(RevisionKey(&service.cluster, id)));
        let mut regions = BTreeMap::<String, RegionView>::new();
        let spec = revision.as_ref().map(|revision| &revision.spec);
        if let Some(spec) = spec {
            for (region, scale) in &spec.regions {
                regions.insert(
                    region.to_string(),
                    RegionView { min: scale.min, max: scale.max, ..RegionView::default() },
                );
            }
            for (region, wanted) in api.store.read(|store| effective_regions::wanted(store, &service, spec)) {
                regions.entry(region.to_string()).or_default().wanted = wanted;
            }
        }
        let mut warnings = Vec::new();
        let mut kills: Vec<Kill> = service.last_kill.iter().cloned().collect();
        for placement in api.store.list::<Placement>(&format!("{}/", service.cluster)) {
            kills.extend(Kill::of(&placement, &world));
            warnings.extend(
                spec.filter(|_| service.target == service.current)
                    .and_then(|spec| capacity::mismatch(&world, &placement, spec)),
            );
            let region = regions.entry(placement.region.to_string()).or_default();
            let seen = world.instances.get(&placement.instance);
            region.placed += 1;
            region.healthy += usize::from(
                seen.is_some_and(|seen| seen.state == world::InstanceState::Healthy)
                    && world.is_alive(&placement.host),
            );
        }
        let mut endpoints = Vec::new();
        for external in
            spec.into_iter().flat_map(|spec| regions_of(&api.store, &world, &service.cluster, spec))
        {
            regions.entry(external.region).or_default().external = Some(external.health);
            endpoints.extend(external.endpoints);
        }
        let domains = api.store.filed_tails::<Domain>(&format!("{}/", service.cluster));
        // The platform's own name exists for as long as the service does.
        let zone = format!(".{}", api.config.zone);
        let mut names = domains.iter().filter_map(|tail| Some(tail.split_once('/')?.1));
        let domain = names.find(|name| name.ends_with(&zone));
        let has_jobs = spec.is_none_or(|spec| spec.schedule.is_some());
        let jobs =
            if has_jobs { api.store.list::<Job>(&format!("{}/", service.cluster)) } else { Vec::new() };
        let blocker = |job: &Job| {
            let (effect, host) = match spec {
                Some(_) => ("its schedule", fencing::of_schedule(&api.store, &world, job)?),
                None => ("its removal", jobs::lost_host(&api.store, &world, job)?),
            };
            Some(format!("{effect} waits for job {}; {}", job.id, fencing::unconfirmed_stop(&host)))
        };
        warnings.extend(jobs.iter().filter_map(blocker));
        let listeners = spec.map_or(&[][..], |spec| &spec.listeners);
        let unplaced =
            regions.iter().filter(|(_, counts)| has_jobs || counts.healthy < counts.wanted as usize);
        warnings.extend(
            unplaced.filter_map(|(region, _)| capacity::obstacle(&world, &region.parse().ok()?, spec?)),
        );
        api.store.read(|store| {
            warnings.extend(crate::apps::closed_ports::warnings(store, &world, &service.cluster, listeners));
            warnings.extend(previous_secrets::warnings(store, &service.cluster));
            let order = VolumeOrder::read(store, &service.cluster);
            warnings.extend(order.surplus().filter_map(|set| volume_warnings::of_surplus(&order, set)));
        });
        ServiceView {
            warnings,
            endpoints,
            id: service.id.to_string(),
            app: service.cluster.app.to_string(),
            service: service.cluster.service.to_string(),
            cluster: service.cluster.to_string(),
            revision: service.target.map(String::from),
            number: revision.as_ref().map(|revision| revision.number),
            last_good: service.current.map(String::from),
            public: revision.is_some_and(|revision| revision.spec.public),
            url: domain.map(|domain| api.config.url(domain)),
            regions,
            last_kill: kills.into_iter().max_by_key(|kill| kill.at_ms).map(|kill| {
                atoll_api_types::apps::Kill {
                    instance: kill.instance.into(),
                    region: kill.region.into(),
                    at_ms: kill.at_ms,
                    stop_timeout_ms: kill.stop_timeout_ms,
                }
            }),
        }
    }
}

pub(in crate::api) fn instances_of(api: &Api, prefix: &str) -> Vec<InstanceView> {
    api.store.list::<Placement>(prefix).into_iter().map(placement_view(api)).collect()
}

fn placement_view(api: &Api) -> impl FnMut(Placement) -> InstanceView {
    let (world, store) = (api.world(), api.store.clone());
    let (default_ms, mut min_healthy_ms) = (api.config.timing.min_healthy_ms, BTreeMap::new());
    move |placement: Placement| {
        let seen = world.instances.get(&placement.instance).filter(|seen| seen.host == placement.host);
        let state = match seen {
            _ if !world.hears_from(&placement.host) => InstanceState::Unknown,
            None => InstanceState::Placed,
            Some(seen) => seen.state.into(),
        };
        let cause = fencing::of_placement(&store, &world, &placement);
        let own_ms = min_healthy_ms
            .entry((placement.cluster.clone(), placement.revision.clone()))
            .or_insert_with(|| {
                store
                    .get::<Revision>(RevisionKey(&placement.cluster, &placement.revision))?
                    .spec
                    .min_healthy_ms
            });
        let is_available = state == InstanceState::Healthy
            && seen.is_some_and(|seen| seen.is_available(own_ms.unwrap_or(default_ms), Instant::now()));
        let view = instance_view(placement, seen, state);
        InstanceView { detail: cause.unwrap_or(view.detail), available: Some(is_available), ..view }
    }
}

fn instance_view(
    placement: Placement,
    seen: Option<&ObservedInstance>,
    state: InstanceState,
) -> InstanceView {
    let facts = seen.map(|seen| &seen.facts);
    let exit = facts.and_then(|facts| facts.last_exit.as_ref());
    InstanceView {
        id: placement.instance.to_string(),
        app: placement.cluster.app.to_string(),
        service: placement.cluster.service.to_string(),
        revision: placement.revision.to_string(),
        region: placement.region.to_string(),
        host: placement.host.to_string(),
        state,
        available: None,
        draining: placement.state == PlacementState::Drain,
        placed_ms: placement.placed_ms,
        started_ms: facts.map(|facts| facts.started_ms),
        restarts: facts.map(|facts| facts.restarts),
        pid: facts.map(|facts| facts.pid),
        sidecar_pid: facts.map(|facts| facts.sidecar_pid),
        port: facts.map(|facts| facts.port),
        sidecar_address: facts.map(|facts| facts.sidecar_address.clone()),
        detail: facts.map_or_else(String::new, |facts| facts.detail.clone()),
        asleep: facts.is_some_and(|facts| facts.asleep),
        completed: seen.is_some_and(ObservedInstance::is_completed),
        isolated: facts.map(|facts| facts.isolated),
        separated: facts.map(|facts| facts.separated.clone()).filter(|kind| !kind.is_empty()),
        volumes_missing: seen.is_some_and(|seen| seen.lacks_volumes() && !seen.has_outdated_volumes()),
        ephemeral_data: facts.map(|facts| facts.ephemeral_data.clone()).unwrap_or_default(),
        warnings: facts.map(|facts| facts.warnings.clone()).unwrap_or_default(),
        crashing: facts.and_then(|facts| crash(facts, unix_ms())),
        last_exit: exit.map(|exit| ExitView {
            status: exit.status,
            signal: exit.signal,
            at_ms: exit.at_ms,
            start_error: exit.start_error.clone(),
            output_tail: exit.output_tail.clone(),
        }),
    }
}

/// Lists the services
#[utoipa::path(get, path = "/v1/services", params(("app" = Option<String>, Query,),
        ("all_orgs" = Option<bool>, Query, description = "those of all organizations; for operators"),
        ("limit" = Option<u64>, Query, description = "how many at most; 1000 by default, and at most"),
        ("after" = Option<String>, Query, description = "only what comes after this; see the field `Link`")),
    responses((status = 200, body = Vec<ServiceView>, description =
        "where there is more, the field `Link` names the next page (`rel=\"next\"`)"),
        (status = 403, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn services(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(part): Query<PageQuery>,
) -> Result<Response, Problem> {
    let page = part.of(&api.store, &caller)?;
    Ok(part.answer("/v1/services", &caller, page, service_view(&api)))
}

/// Lists the revisions of services
#[utoipa::path(get, path = "/v1/revisions", params(("app" = Option<String>, Query,),
        ("limit" = Option<u64>, Query, description = "how many at most; 1000 by default, and at most"),
        ("after" = Option<String>, Query, description = "only what comes after this; see the field `Link`")),
    responses((status = 200, body = Vec<RevisionView>, description =
        "where there is more, the field `Link` names the next page (`rel=\"next\"`)"),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn revisions(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(part): Query<PageQuery>,
) -> Result<Response, Problem> {
    let page = part.of(&api.store, &caller)?;
    // The first revision of a page is compared with the last one of the previous page.
    let mut before = part.after(&caller).and_then(|tail| api.store.get_raw::<Revision>(&tail));
    let view = |revision: Revision| {
        let service = api.store.get::<Service>(&revision.cluster);
        let (is_target, is_released) = service.map_or((false, false), |service| {
            let is_kept = service.kept.contains(&revision.id);
            (
                is_kept || service.target.as_ref() == Some(&revision.id),
                is_released(&service, Some(&revision.id)),
            )
        });
        let same_service = before.replace(revision.clone()).filter(|old| old.cluster == revision.cluster);
        RevisionView {
            id: revision.id.to_string(),
            app: revision.cluster.app.to_string(),
            service: revision.cluster.service.to_string(),
            number: revision.number,
            created_ms: revision.created_ms,
            by: revision.by,
            reverted: revision.reverted,
            changed: same_service
                .map(|old| revision.spec.changed_keys(&old.spec))
                .into_iter()
                .flatten()
                .map(str::to_owned)
                .collect(),
            state: match (revision.failed, is_target) {
                (_, true) => "running",
                (_, false) if is_released => "releasing",
                (true, false) => "failed",
                (false, false) => "previous",
            }
            .to_owned(),
            spec: revision.spec,
        }
    };
    Ok(part.answer("/v1/revisions", &caller, page, view))
}

/// Lists the instances
#[utoipa::path(get, path = "/v1/instances", params(("app" = Option<String>, Query,),
        ("limit" = Option<u64>, Query, description = "how many at most; 1000 by default, and at most"),
        ("after" = Option<String>, Query, description = "only what comes after this; see the field `Link`")),
    responses((status = 200, body = Vec<InstanceView>, description =
        "where there is more, the field `Link` names the next page (`rel=\"next\"`)"),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn instances(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(part): Query<PageQuery>,
) -> Result<Response, Problem> {
    let page = part.of(&api.store, &caller)?;
    Ok(part.answer("/v1/instances", &caller, page, placement_view(&api)))
}
