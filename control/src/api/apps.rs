//! Apps: list, show, deploy and delete.

mod admission;
pub(super) mod backup_downloads;
pub(super) mod backups;
pub(super) mod builds;
pub(super) mod bundles;
pub(super) mod canaries;
mod deploy_body;
pub(super) mod deploys;
mod filters;
pub(super) mod git;
pub(super) mod jobs;
pub(super) mod lists;
mod ports;
mod preview_data;
pub(super) mod recovery_windows;
pub(super) mod redeploys;
pub(super) mod retained_data;
pub(super) mod secrets;
pub(super) mod sources;
pub(super) mod status;
pub(super) mod streams;
pub(super) mod undeployed;
pub(super) mod variables;
pub(super) mod volume_moves;
pub(super) mod volumes;
pub(super) mod webhooks;

use super::app_filter::{app_name, no_app};
use super::changes::{ChangeRequest, change};
use super::edge::protection;
use super::pages::PageQuery;
use super::preconditions::Preconditions;
use super::{Api, Problem, policy};
use crate::apps::declared::DeclaredApp;
use crate::apps::quotas;
use crate::apps::validate::{ineffective_settings, unused_hosts};
use crate::apps::{AcceptOptions, Caller, DeployRejection, accept, accept_delete, plan_changes};
use crate::apps::{
    Context, advertise, host_names, node_support, preview, rule_warnings, seeding, transitions,
    volume_warnings,
};
use crate::artifacts::images::PinContext;
use crate::state::store::Change;
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::{App, Deploy, Seeding, Service};
use atoll_api_types::apps::{AppDetail, AppSummary, AppView, DeploySummary};
use atoll_api_types::deploys::AcceptedDeploy;
use atoll_api_types::deploys::{Plan, PlannedChange, Removal};
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, OrgName, ServiceName};
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use deploy_body::DeployBody;
use http::StatusCode;
use http::header::ETAG;
use preview_data::DataOptions;
use serde::Deserialize;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct DeployOptions {
    dry_run: bool,
    strict: bool,
    confirm: Option<usize>,
    leave_data: bool,
    run_release_commands: String,
    apply_secrets: bool,
    intermediate: bool,
    service: Option<ServiceName>,
    preview_ttl_ms: Option<u64>,
    from_backup: Option<AppName>,
    allow_egress: bool,
}

impl DeployOptions {
    fn for_accept(&self, app: &CompiledApp, seeding: Option<Seeding>) -> AcceptOptions {
        let is_forced =
            |name: &&ServiceName| self.run_release_commands.split(',').any(|named| named == name.as_str());
        let forced_commands = app.services.keys().filter(is_forced).cloned().collect();
        let is_deployed = |name: &&ServiceName| self.service.as_ref().is_none_or(|only| only == *name);
        let secret_restarts =
            app.services.keys().filter(is_deployed).filter(|_| self.apply_secrets).cloned().collect();
        AcceptOptions {
            confirmed_removals: self.confirm,
            seeding,
            forced_commands,
            secret_restarts,
            is_intermediate: self.intermediate,
        }
    }

    /// Selects what to deploy: the whole app, or only the named service.
    fn of(
        &self,
        change: &Change<'_>,
        context: &Context,
        org: &OrgName,
        app: CompiledApp,
    ) -> Result<CompiledApp, DeployRejection> {
        if self.preview_ttl_ms.is_none() {
            return transitions::deployed_app(change, org, app, self.service.as_ref());
        }
        preview::check_name(change, org, &app.app)?;
        preview::check(&app)?;
        Ok(preview::adapt(context, transitions::deployed_app(change, org, app, None)?))
    }
}

fn view(api: &Api, app: App) -> AppView {
    let services = api.store.tails::<Service>(&format!("{}/{}/", app.org, app.app));
    AppView {
        id: app.id.to_string(),
        app: app.app.to_string(),
        org: app.org.to_string(),
        created_ms: app.created_ms,
        deploy: app.deploy.to_string(),
        expires_ms: app.expires_ms,
        services: services.iter().filter_map(|tail| Some(tail.rsplit_once('/')?.1.to_owned())).collect(),
    }
}

fn summary(api: &Api, app: App) -> AppSummary {
    let deploy = api.store.get::<Deploy>(DeployKey(&app.org, &app.deploy));
    let last_deploy = deploy.map(|deploy| DeploySummary {
        state: deploy.state.into(),
        delete: deploy.delete,
        started_ms: deploy.started_ms,
        ended_ms: deploy.state.is_final().then_some(deploy.state_ms),
    });
    AppSummary { app: view(api, app), last_deploy }
}

/// Lists the apps
#[utoipa::path(get, path = "/v1/apps",
    params(("all_orgs" = Option<bool>, Query, description = "those of all organizations; for operators"),
        ("limit" = Option<u64>, Query, description = "how many at most; 1000 by default, and at most"),
        ("after" = Option<String>, Query, description = "only what comes after this; see the field `Link`")),
    responses((status = 200, body = Vec<AppSummary>, description =
        "where there is more, the field `Link` names the next page (`rel=\"next\"`)"),
        (status = 403, body = Problem), (status = 422, body = Problem)))]
pub(super) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(part): Query<PageQuery>,
) -> Result<Response, Problem> {
    let page = part.of(&api.store, &caller)?;
    Ok(part.answer("/v1/apps", &caller, page, |app| summary(&api, app)))
}

/// An app, with its services' revisions and its domains' settings
#[utoipa::path(get, path = "/v1/apps/{app}", params(("app" = String, Path,)),
    responses((status = 200, body = AppDetail, description = "`PUT` takes it back",
        headers(("ETag" = String, description = "changes with `spec` and `hosts`"))),
        (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(super) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
) -> Result<Response, Problem> {
    let app = app_name(&app)?;
    let declared = api
        .store
        .read(|store| DeclaredApp::read(store, &caller.org, &app))
        .ok_or(DeployRejection::NoApp(app))?;
    let tag = [(ETAG, declared.entity_tag())];
    let spec = declared
        .revisions
        .into_iter()
        .map(|(name, revision)| (name.into(), serde_json::json!(revision)))
        .collect();
    Ok((tag, Json(AppDetail { spec, hosts: declared.app.hosts.clone(), app: view(&api, declared.app) }))
        .into_response())
}

fn entity_tag(change: &Change<'_>, org: &OrgName, app: &AppName) -> Option<String> {
    DeclaredApp::read(change, org, app).map(|declared| declared.entity_tag())
}

/// Replaces the tags of images by what they mean now.
async fn pinned(
    api: &Api,
    org: &OrgName,
    only: Option<&ServiceName>,
    app: CompiledApp,
) -> Result<CompiledApp, Problem> {
    let world = api.world();
    let deploying = PinContext { store: &api.store, sealer: &api.sealer, world: &world, org, only };
    let pinned = api.images.pin(deploying, app).await;
    pinned.map_err(|faults| DeployRejection::Invalid(faults).into())
}

/// Deploys an app, or returns the plan of that deploy
#[utoipa::path(put, path = "/v1/apps/{app}",
    params(("app" = String, Path,), ("dry_run" = Option<bool>, Query, description = "only say what would change"),
        ("strict" = Option<bool>, Query, description =
            "with `dry_run`: also refuse what needs `confirm` or `leave_data`, or must wait for another deploy"),
        ("confirm" = Option<u64>, Query, description = "how many services may be removed"),
        ("leave_data" = Option<bool>, Query, description = "confirms that a service may go on without the data in its volumes"),
        ("run_release_commands" = Option<String>, Query, description =
            "services whose release commands run also if they are unchanged, separated by commas"),
        ("apply_secrets" = Option<bool>, Query, description = "also restart the services that run with a previous value of a secret"),
        ("intermediate" = Option<bool>, Query, description = "this deploy prepares the next one, and no rollback returns to its result"),
        ("service" = Option<String>, Query, description = "deploy this one; the others, and the domains, stay as they are"),
        ("preview_ttl_ms" = Option<u64>, Query, minimum = 1000, maximum = 7_776_000_000_u64, description =
            "deploy a preview, which is removed so long after its last deploy; not with `service`"),
        ("from_backup" = Option<String>, Query, description =
            "restore the latest backups of this app into a new preview, and run its scrub commands before it is served"),
        ("allow_egress" = Option<bool>, Query, description = "don't close the egress of a preview with such data"),
        ("If-Match" = Option<String>, Header, description = "only if the app still has this `ETag`"),
        ("If-None-Match" = Option<String>, Header, description = "`*`: only if the app does not exist"),
        ("Atoll-Source" = Option<String>, Header, description = "JSON with `commit`, `author` and `message`, for the timeline")),
    request_body(content = CompiledApp, description =
        "or what `GET` returns, of which `app`, `hosts` and `spec.SERVICE.spec` are read"),
    responses((status = 202, body = AcceptedDeploy), (status = 200, body = Plan, description = "with dry_run"),
        (status = 409, body = Problem), (status = 412, body = Problem), (status = 422, body = Problem),
        (status = 507, body = Problem)))]
pub(super) async fn deploy(
    State(api): State<Api>,
    Path(app): Path<String>,
    Query(options): Query<DeployOptions>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (caller, request_start) = (request.caller.clone(), tokio::time::Instant::now());
    let app = app_name(&app)?;
    let (preconditions, source) =
        (Preconditions::of(&request.headers), deploy_body::source(&request.headers)?);
    let current = api.store.read(|store| DeclaredApp::read(store, &caller.org, &app));
    let DeployBody { app: mut compiled, is_detail } = DeployBody::parse(&request.body, current.as_ref())?;
    let expiry_ms = current.and_then(|current| current.app.expires_ms);
    let kept_expiry_ms = expiry_ms.filter(|_| is_detail);
    if compiled.app != app {
        return Err(Problem::invalid(
            "app",
            format!("the path names app `{app}`, the body `{}`", compiled.app),
        ));
    }
    if options
        .preview_ttl_ms
        .is_some_and(|ttl_ms| options.service.is_some() || !preview::TTL_MS.contains(&ttl_ms))
    {
        let what = "a preview is deployed as a whole, and exists for 1 s to 90 days after its last deploy";
        return Err(Problem::invalid("preview_ttl_ms", what));
    }
    let ineffective = ineffective_settings(&compiled);
    if !ineffective.is_empty() {
        return Err(DeployRejection::Invalid(ineffective).into());
    }
    let (is_preview, from_backup) =
        (options.preview_ttl_ms.or(kept_expiry_ms).is_some(), options.from_backup.as_ref());
    let data = DataOptions { is_preview, from_backup, allow_egress: options.allow_egress };
    crate::apps::gateway_selection::resolve(&api.world(), &mut compiled)?;
    let default_warnings =
        quotas::apply_defaults(&quotas::of(api.store.get(caller.org.as_str())), &mut compiled.services);
    preview_data::guard(&api, &caller, data, &mut compiled)?;
    let mut warnings = match options.preview_ttl_ms {
        Some(_) => api.store.read(|store| preview::secrets::resolve_app(store, &caller.org, &mut compiled)),
        None => Vec::new(),
    };
    warnings.extend(api.store.read(|store| crate::apps::variables::apply(store, &caller.org, &mut compiled)));
    crate::apps::aliases::apply(&mut compiled)?;
    crate::apps::quorum::assign_peers(&mut compiled);
    crate::apps::sentinel::apply(&mut compiled);
    if let Some(only) = options.service.as_ref().filter(|_| !options.intermediate) {
        warnings.extend(
            api.store.read(|store| {
                crate::apps::aliases::partial_deploy_warning(store, &caller.org, &compiled, only)
            }),
        );
    }
    warnings.extend(default_warnings);
    warnings
        .extend(api.store.read(|store| quotas::volumes::apply_default(store, &caller.org, &mut compiled)));
    if expiry_ms.is_some() && !is_preview {
        warnings.push(preview_data::check_plain_deploy(&api, &app, options.service.is_none())?);
    }
    let compiled = pinned(&api, &caller.org, options.service.as_ref(), compiled).await?;
    let (context, world) = (api.context(), api.world());
    warnings.extend(advertise::check(&world, &compiled, options.service.as_ref())?);
    warnings.extend(unused_hosts(&compiled).filter(|_| options.service.is_none()));
    warnings.extend(protection::bypassed_rules(&compiled).into_iter().filter(|_| options.service.is_none()));
    warnings.extend(
        crate::apps::fencing::rename_warning(&api.store, &caller.org, &compiled)
            .filter(|_| options.service.is_none()),
    );
    warnings.extend(
        api.store.read(|store| {
            volume_warnings::of_deploy(store, &caller.org, &compiled, options.service.as_ref())
        }),
    );
    warnings.extend(check_transition(&api, &caller.org, &compiled, &options)?);
    let quorum_loss = quorum_loss(&api, &caller.org, &compiled, options.service.as_ref());
    warnings.extend(
        api.store
            .read(|store| rule_warnings::of_deploy(store, &caller.org, &compiled, options.service.as_ref())),
    );
    warnings.extend(lost_volumes_warning(&api, &caller.org, &compiled).filter(|_| options.service.is_none()));
    warnings.extend(node_support::warnings(&api.world(), &compiled));
    warnings.extend(api.store.read(|store| {
        crate::apps::capacity::check_deploy(store, &world, &caller.org, &compiled, options.service.as_ref())
    })?);
    warnings.extend(ports::missing_at_present(&api.store, &caller.org, &compiled));
    if options.dry_run {
        warnings.extend(quorum_loss);
        let (org, DeployOptions { strict, confirm, leave_data, .. }) = (caller.org.clone(), options.clone());
        let planned = api.store.change(move |change| {
            preconditions.check(|| entity_tag(change, &org, &app))?;
            let compiled = options.of(change, &context, &org, compiled)?;
            let changes = plan_changes(change, &context, &org, &compiled)?;
            warnings.extend(host_names::warnings(change, &context.zone, (&org, &compiled), &changes));
            let plan = Plan {
                changes,
                limits: protection::limit_bounds(&world, &compiled),
                unprotected: protection::unprotected(&compiled, &context.zone),
                warnings,
                traffic: None,
            };
            crate::apps::plan::check_authorizers(change, &org, &compiled)?;
            Ok::<_, Problem>((plan, compiled))
        });
        let ((mut plan, compiled), _) = planned.await?;
        if strict {
            admission::check(&api, caller.clone(), compiled.clone(), confirm, leave_data || is_preview)
                .await?;
        }
        plan.traffic = policy::impact(&api, &caller.org, compiled).await?;
        caller.asked.settle();
        return Ok(Json(plan).into_response());
    }
    bundles::check(&api, &caller.org, &compiled).await?;
    filters::check(&api, &caller.org, &options, &compiled).await?;
    warnings.extend(bundles::replicate(&api, &caller.org, &compiled, request_start).await);
    // The deploy's deadlines begin after those waits.
    let (context, metrics) = (api.context(), api.metrics.clone());
    change(&api, request, move |change| {
        preconditions.check(|| entity_tag(change, &caller.org, &app))?;
        let compiled = options.of(change, &context, &caller.org, compiled)?;
        let known = change.get::<App>(AppKey(&caller.org, &compiled.app));
        if options.preview_ttl_ms.is_some() && known.is_some_and(|known| known.expires_ms.is_none()) {
            let what =
                format!("`{}` is an app of its own, and no preview: choose another name", compiled.app);
            return Err(Problem::conflict("not-a-preview", "Not a preview", what));
        }
        let planned = plan_changes(change, &context, &caller.org, &compiled)?;
        warnings.extend(host_names::warnings(change, &context.zone, (&caller.org, &compiled), &planned));
        // A preview's data is disposable.
        if !options.leave_data && !is_preview {
            volume_warnings::check_unconfirmed(change, &caller.org, &compiled)?;
        }
        // This comes second, because the same option confirms both, and only the first loses data.
        if let Some(why) = quorum_loss.clone().filter(|_| !options.leave_data) {
            return Err(Problem::conflict("would-lose-quorum", "A cluster would lose its quorum", why));
        }
        warnings.extend(quorum_loss);
        let data = match &options.from_backup {
            Some(from) => seeding::plan(change, (&world, context.now_ms), (&caller.org, from), &compiled)?,
            None => seeding::SeedingPlan::default(),
        };
        let restores: Vec<_> = data.backups.iter().flat_map(backups::shown).collect();
        restores.iter().for_each(|backup| caller.asked.note(&format!("restore backup {} of {}", backup.id, backup.app)));
        let accepted = accept(change, &context, &caller, &compiled, options.for_accept(&compiled, data.seeding))?;
        if let Some(deploy) = change.get::<Deploy>(DeployKey(&caller.org, &accepted.deploy)) {
            change.put(&Deploy { source, ..deploy })?;
        }
        let expires_ms = options.preview_ttl_ms.map(|ttl_ms| context.now_ms + ttl_ms).or(kept_expiry_ms);
        let stored = change.get::<App>(AppKey(&caller.org, &compiled.app));
        if let Some(stored) =
            stored.filter(|stored| stored.expires_ms != expires_ms && options.service.is_none())
        {
            change.put(&App { expires_ms, ..stored })?;
        }
        for PlannedChange { action, object, name, detail } in &planned {
            let sep = if detail.is_empty() { "" } else { ": " };
            caller.asked.note(&format!("{action} {object} {name}{sep}{detail}"));
        }
        metrics.deploys.inc();
        let unprotected = protection::unprotected(&compiled, &context.zone).into_iter().map(|domain| {
            format!("the app also answers at {domain}, without the rules of its other domains: name it in `domains`, or leave `domains` out")
        });
        let warnings = warnings.into_iter().chain(unprotected).chain(data.warnings).chain(accepted.warnings.clone()).collect();
        Ok((StatusCode::ACCEPTED, AcceptedDeploy { warnings, restores, ..accepted.into() }))
    })
    .await
}

/// Deletes an app, by a deploy that stops its instances
#[utoipa::path(delete, path = "/v1/apps/{app}",
    params(("app" = String, Path,),
        ("If-Match" = Option<String>, Header, description = "only if the app still has this `ETag`")),
    responses((status = 202, body = Removal), (status = 404, body = Problem), (status = 412, body = Problem)))]
pub(super) async fn remove(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let app = app_name(&app)?;
    let (context, preconditions) = (api.context(), Preconditions::of(&request.headers));
    change(&api, request, move |change| {
        preconditions.check(|| entity_tag(change, &caller.org, &app))?;
        change.get::<App>(AppKey(&caller.org, &app)).ok_or_else(|| no_app(change, &caller, &app))?;
        let deploy = accept_delete(change, &context, &caller, &app)?;
        caller.asked.note(&format!("remove app {app}, by deploy {deploy}"));
        Ok((StatusCode::ACCEPTED, Removal { deploy: deploy.to_string() }))
    })
    .await
}

/// Refuses a deploy that would cut off what still serves, or expose it.
///
/// COMPAT(3a0bc0ae): `manifest = 1` only gets warnings, which are returned.
fn check_transition(
    api: &Api,
    org: &OrgName,
    app: &CompiledApp,
    options: &DeployOptions,
) -> Result<Vec<String>, Problem> {
    let (zone, only) = (api.context().zone, options.service.as_ref());
    let found =
        api.store.read(|store| transitions::hazards(store, &zone, org, (app, only), options.intermediate));
    if !host_names::is_manifest_2(&app.services) {
        return Ok(found);
    }
    if let Some(why) = app.services.iter().find_map(rule_warnings::opaque_port).filter(|_| only.is_none()) {
        return Err(Problem::invalid("allow", why));
    }
    match found.into_iter().next() {
        Some(why) => Err(Problem::conflict("needs-two-deploys", "This needs two deploys", why)),
        None => Ok(Vec::new()),
    }
}

fn lost_volumes_warning(api: &Api, org: &OrgName, app: &CompiledApp) -> Option<String> {
    let is_replaced = |name: &ServiceName, present: &atoll_model::ServiceSpec| {
        app.services.get(name).is_some_and(|next| !present.runs_like(next))
    };
    let world = api.world();
    let why = api
        .store
        .read(|store| crate::apps::lost_volumes::obstacle(store, &world, (org, &app.app), is_replaced))?;
    Some(format!(
        "{why}. Unless that returns in time, this deploy is rolled back; `--service` deploys another one alone"
    ))
}

/// Describes a cluster that the deploy would leave without a majority, and what to do.
fn quorum_loss(api: &Api, org: &OrgName, app: &CompiledApp, only: Option<&ServiceName>) -> Option<String> {
    let world = api.world();
    let clusters = api.store.read(|store| crate::apps::quorum::deployed(store, &world, org, &app.app));
    let members = clusters.into_iter().find_map(|members| members.quorum_loss(app, only))?;
    Some(format!("{members}. {}, or accept that with --leave-data", members.remedy()))
}
