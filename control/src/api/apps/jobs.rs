//! Jobs: commands that run to their end, started by people or by a schedule.

use crate::api::app_filter::{OfApp, app_name};
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::jobs::{self, JobParameters, JobRefusal};
use crate::apps::{DeployRejection, node_support};
use crate::apps::{builds, capacity, quotas};
use crate::state::caller::Caller;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Job, JobOutput, KeptLine, PlatformDefaults, Revision};
use crate::tasks::reconciler::last_output;
use atoll_api_types::deploys::FailureCode;
use atoll_api_types::jobs::{JobLine, JobReport, JobView, NewJob};
use atoll_api_types::states::JobState;
use atoll_model::{ClusterName, InstanceId, NameError, OrgName, RegionName, ServiceName};
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;
use serde::Deserialize;

/// Maximum words of a command, and their total length in bytes. The command travels in a record of 64 KiB.
const WORDS_MAX: usize = 256;
const COMMAND_BYTES_MAX: usize = 16 * 1024;

fn view(job: &Job, revision: Option<&Revision>) -> JobView {
    let end = job.end.as_ref();
    let state = match (&job.place, end) {
        (None, None) => JobState::Waiting,
        (Some(_), None) => JobState::Running,
        (_, Some(end)) if end.status == 0 && end.signal == 0 => JobState::Done,
        _ => JobState::Failed,
    };
    JobView {
        code: end.filter(|_| state == JobState::Failed).map(|end| end.code.unwrap_or_default()),
        id: job.id.to_string(),
        app: job.cluster.app.to_string(),
        service: job.cluster.service.to_string(),
        revision: revision.map(|revision| revision.number),
        run: match revision {
            _ if let Some(build) = &job.build => vec!["build".to_owned(), build.service.to_string()],
            Some(revision) if job.run.is_empty() => job.command_in(&revision.spec).to_vec(),
            _ => job.run.clone(),
        },
        state,
        region: job.place.as_ref().map(|place| place.region.to_string()),
        by: job.by.clone(),
        due_ms: job.due_ms,
        created_ms: job.created_ms,
        ended_ms: end.map(|end| end.at_ms),
        status: end.map(|end| end.status).filter(|status| *status >= 0),
        signal: end.map(|end| end.signal).filter(|signal| *signal != 0),
        why: end.map(|end| end.why.clone()).unwrap_or_default(),
        stopping: job.is_stopping,
        host_lost: false,
        queued: None,
        result: job.result().cloned(),
    }
}

fn revision(api: &Api, job: &Job) -> Option<Revision> {
    api.store.get::<Revision>(RevisionKey(&job.cluster, &job.revision))
}

pub(super) fn shown(api: &Api, job: &Job) -> JobView {
    let host_lost = jobs::lost_host(&api.store, &api.world(), job).is_some();
    let (revision, world) = (revision(api, job), api.world());
    let obstacle = || {
        let spec = &revision.as_ref().filter(|_| job.place.is_none() && job.end.is_none())?.spec;
        job.regions.iter().find_map(|region| capacity::obstacle(&world, region, spec))
    };
    let queued = builds::queue_reason(&api.store, &world, job).or_else(obstacle);
    JobView { host_lost, queued, ..view(job, revision.as_ref()) }
}

/// Finds a job of the organization by its id.
fn find(api: &Api, org: &OrgName, id: &str) -> Result<Job, Problem> {
    let id: InstanceId = id.parse().map_err(|_| Problem::not_found("there is no such job"))?;
    let end = format!("/{id}");
    let tail = api.store.tails::<Job>(&format!("{org}/")).into_iter().find(|tail| tail.ends_with(&end));
    tail.and_then(|tail| api.store.get::<Job>(&tail)).ok_or_else(|| JobRefusal::None(id).into())
}

/// Lists the jobs
#[utoipa::path(get, path = "/v1/jobs",
    params(("app" = Option<String>, Query, description = "only this app"),),
    responses((status = 200, body = Vec<JobView>, description = "the newest first; the last 20 of each service are kept"),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(of): Query<OfApp>,
) -> Result<Json<Vec<JobView>>, Problem> {
    let prefix = of.prefix(&caller.org)?;
    let mut jobs = api.store.list::<Job>(&prefix);
    jobs.sort_by(|a, b| b.id.cmp(&a.id));
    Ok(Json(jobs.iter().map(|job| shown(&api, job)).collect()))
}

/// A job and the end of its output
#[utoipa::path(get, path = "/v1/jobs/{id}", params(("id" = String, Path,),),
    responses((status = 200, body = JobReport), (status = 404, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<Json<JobReport>, Problem> {
    let job = find(&api, &caller.org, &id)?;
    let output = api.store.get::<JobOutput>(&job.tail()).map(|output| output.lines).unwrap_or_default();
    let line = |KeptLine { at_ms, line }| JobLine { at_ms, line };
    Ok(Json(JobReport { job: shown(&api, &job), output: output.into_iter().map(line).collect() }))
}

/// Starts a one-off job
#[utoipa::path(post, path = "/v1/apps/{app}/services/{service}/jobs",
    params(("app" = String, Path,), ("service" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    request_body = NewJob,
    responses((status = 201, body = JobView), (status = 404, body = Problem), (status = 409, body = Problem),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn create(
    State(api): State<Api>,
    Path((app, service)): Path<(String, String)>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let service: ServiceName =
        service.parse().map_err(|error: NameError| Problem::invalid("service", error.to_string()))?;
    let cluster = ClusterName { org: caller.org.clone(), app: app_name(&app)?, service };
    let NewJob { run, region } = decode(&request.body)?;
    if run.len() > WORDS_MAX || run.iter().map(String::len).sum::<usize>() > COMMAND_BYTES_MAX {
        let most = COMMAND_BYTES_MAX / 1024;
        return Err(Problem::invalid(
            "run",
            format!("at most {WORDS_MAX} words and {most} KiB; put what is long into a file"),
        ));
    }
    if run.first().is_some_and(String::is_empty) || run.iter().any(|word| word.contains('\0')) {
        return Err(Problem::invalid("run", "the program's name is empty, or a word has a NUL byte"));
    }
    let region = region.map(|region| region.parse::<RegionName>());
    let region = region.transpose().map_err(|error| Problem::invalid("region", error.to_string()))?;
    let (context, known) = (api.context(), api.clone());
    change(&api, request, move |change| {
        let input = JobParameters { run, region, ..JobParameters::default() };
        let job = jobs::start(change, context.now_ms, Some(&caller), &cluster, input)?;
        quotas::check_jobs(change, &cluster.org)?;
        let defaults = change.get(PlatformDefaults::TAIL).unwrap_or_default();
        let fault = change.get::<Revision>(RevisionKey(&cluster, &job.revision)).and_then(|revision| {
            node_support::of_service(&known.world(), &defaults, &cluster.service, &revision.spec)
        });
        if let Some(fault) = fault {
            return Err(DeployRejection::Invalid(vec![fault]).into());
        }
        caller.asked.note(&format!("job {}", job.id));
        Ok((StatusCode::CREATED, shown(&known, &job)))
    })
    .await
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct StopParams {
    force: bool,
}

/// Stops a job
#[utoipa::path(delete, path = "/v1/jobs/{id}",
    params(("id" = String, Path,), ("Idempotency-Key" = Option<String>, Header,),
        ("force" = Option<bool>, Query, description =
            "don't wait for its host's confirmation; the program may then overlap with later jobs")),
    responses((status = 200, body = JobView, description = "it is `stopping` until its host confirms the end"),
        (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn stop(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(params): Query<StopParams>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (caller, context) = (request.caller.clone(), api.context());
    let job = find(&api, &caller.org, &id)?;
    let output = match &job.place {
        // Its host forgets it with the job.
        Some(place) if job.end.is_none() => last_output(&api.attached, &place.host, &job.id).await,
        _ => Vec::new(),
    };
    let known = api.clone();
    change(&api, request, move |change| {
        let job = change.get::<Job>(&job.tail()).ok_or(JobRefusal::None(job.id))?;
        if !job.may_run() {
            return Err(JobRefusal::Ended(job.id).into());
        }
        jobs::stop(
            change,
            &context,
            &job,
            FailureCode::Cancelled,
            format!("{} stopped it", caller.name),
            output,
        )?;
        // The job of a removed service goes with that, once nothing waits for it.
        let job = change.get::<Job>(&job.tail()).unwrap_or(job);
        let view = shown(&known, &job);
        if params.force {
            jobs::release(change, &job)?;
        }
        Ok((StatusCode::OK, JobView { stopping: view.stopping && !params.force, ..view }))
    })
    .await
}

impl From<JobRefusal> for Problem {
    fn from(refusal: JobRefusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            JobRefusal::NoService(_) | JobRefusal::None(_) => Self::not_found(text),
            JobRefusal::NoRegion { .. } => Self::invalid("region", text),
            JobRefusal::TooLong(_) | JobRefusal::Site(_) => Self::invalid("run", text),
            JobRefusal::TooMany(_) => Self::conflict("too-many-jobs", "Too many jobs", text),
            JobRefusal::Ended(_) => Self::conflict("job-ended", "The job has ended", text),
            JobRefusal::Store(error) => error.into(),
        }
    }
}
