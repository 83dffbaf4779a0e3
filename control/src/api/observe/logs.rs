//! Reads the output of instances: one stream of server-sent events that merges all selected instances.

mod merge;
mod reader;

use crate::api::problem::too_many;
use crate::api::{Api, Problem};
use crate::state::attach::RequestPool;
use crate::state::caller::Caller;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Deploy, Job, KeptLine, Kill, Placement, RetiredInstance, Service};
use atoll_model::{AppName, ClusterName, InstanceId, RegionName, ServiceName};
use axum::Extension;
use axum::extract::{Query, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::{Stream, StreamExt, stream};
use reader::Reader;
use serde::Deserialize;
use serde_json::json;

const TAIL_LINES: u32 = 100;
const TAIL_LINES_MAX: u32 = 10_000;
const GREP_BYTES_MAX: usize = 1024;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct Options {
    app: Option<String>,
    service: Option<String>,
    region: Option<String>,
    instance: Option<String>,
    tail: Option<u32>,
    since_ms: Option<u64>,
    grep: Option<String>,
    follow: bool,
    previous: bool,
}

/// Selects instances, and which of their lines to return.
#[derive(Debug, Clone)]
struct LogQuery {
    /// The key prefix of the placements to search.
    prefix: String,
    service: Option<ServiceName>,
    region: Option<RegionName>,
    instance: Option<InstanceId>,
    tail: u32,
    since_ms: u64,
    grep: String,
    follow: bool,
    /// Whether only retired instances are read.
    previous: bool,
}

impl LogQuery {
    fn means(&self, placement: &Placement) -> bool {
        let service = self.service.as_ref().is_none_or(|service| placement.cluster.service == *service);
        let region = self.region.as_ref().is_none_or(|region| placement.region == *region);
        let instance = self.instance.as_ref().is_none_or(|instance| placement.instance == *instance);
        service && region && instance
    }

    /// The last kill of each selected service, oldest first, if the killed instance's own output is gone.
    fn kills(&self, api: &Api) -> Vec<(ClusterName, Kill)> {
        let is_meant = |(cluster, kill): &(ClusterName, Kill)| {
            self.service.as_ref().is_none_or(|service| cluster.service == *service)
                && self.region.as_ref().is_none_or(|region| kill.region == *region)
                && (self.instance.is_none() && self.tail > 0 && kill.at_ms >= self.since_ms)
                && kill.log_line().contains(&self.grep)
        };
        let services = api.store.list::<Service>(&self.prefix).into_iter();
        let mut kills: Vec<_> = services
            .filter_map(|service| Some((service.cluster, service.last_kill?)))
            .filter(is_meant)
            .collect();
        kills.sort_by_key(|(_, kill)| kill.at_ms);
        kills
    }

    /// The selected instances that were removed, newest first. None unless the query asks for the past.
    fn retired(&self, api: &Api) -> Vec<Placement> {
        if !self.previous && self.since_ms == 0 && self.instance.is_none() {
            return Vec::new();
        }
        let mut retired = api.store.list::<RetiredInstance>(&self.prefix);
        retired.retain(|one| one.ended_ms >= self.since_ms && self.means(&one.placement));
        retired.sort_by_key(|one| std::cmp::Reverse(one.ended_ms));
        retired.into_iter().map(|one| one.placement).collect()
    }

    /// The selected instances that exist now, sorted by service, region and id.
    fn placements(&self, api: &Api) -> Vec<Placement> {
        let mut placements = api.store.list::<Placement>(&self.prefix);
        placements.extend(api.store.list::<Job>(&self.prefix).iter().filter_map(Job::as_placement));
        placements.retain(|placement| !self.previous && self.means(placement));
        placements
            .sort_by(|a, b| (&a.cluster, &a.region, &a.instance).cmp(&(&b.cluster, &b.region, &b.instance)));
        placements
    }
}

/// Streams the output of instances
#[utoipa::path(get, path = "/v1/logs",
    params(
        ("app" = Option<String>, Query, description = "only this app"),
        ("service" = Option<String>, Query, description = "only services of this name"),
        ("region" = Option<String>, Query, description = "only instances in this region"),
        ("instance" = Option<String>, Query, description = "only this instance; it may have been replaced"),
        ("tail" = Option<u32>, Query, maximum = 10_000, description =
            "last lines of each instance, counted after `since_ms` and `grep`; 100 by default"),
        ("since_ms" = Option<u64>, Query, description =
            "only lines written at this time or later, ms since 1970; also by instances that were replaced"),
        ("previous" = Option<bool>, Query, description = "only instances that were replaced; not with `follow`"),
        ("grep" = Option<String>, Query, max_length = 1024, description =
            "only lines that contain this text"),
        ("follow" = Option<bool>, Query, description =
            "go on with what is written, also by instances that start meanwhile"),
    ),
    responses(
        (status = 200, content_type = "text/event-stream", description =
            "`line` {instance, app, service, region, at_ms, position, line, cut}, lines of the past in the order \
             of their times; `at_ms` is up to 250 ms or a 256th of the line's age late, `position` is where the \
             line ends in all that the instance wrote; `cut`: the line was longer than 16 KiB. \
             `dropped` {instance, …, count}: so many lines were overwritten before they could be read. \
             `gone` {instance, …}: an instance has ended. \
             `unavailable` {instance, …, host, detail}: the output of a replaced instance can't be read. \
             `error` {instance, …, host, detail}: it can't be read now; the others go on, and with `follow` it \
             is tried again. `end` {instances}: everything was told, of so many. Comments keep the \
             connection alive. With `follow` it ends with its token. Of an app without instances \
             whose last deploy failed: what \
             the instance wrote that failed it."),
        (status = 404, body = Problem), (status = 422, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn read(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(options): Query<Options>,
) -> Result<Sse<impl Stream<Item = Result<Event, !>>>, Problem> {
    if let Some(failed) = of_failed(&api, &caller, &options) {
        let events = stream::iter(kept_events(&failed).into_iter().map(Ok)).boxed();
        return Ok(Sse::new(events).keep_alive(KeepAlive::default()));
    }
    let asked = asked(&api, &caller, options)?;
    let pool = RequestPool::Logs { capacity: api.config.log_streams_max.get() };
    let place = api.attached.admit(pool, &caller.org).map_err(too_many)?;
    let reader = Reader::start(api, caller, asked, place);
    let events = stream::unfold(reader, |mut reader| async move {
        let said = reader.next().await?;
        Some((Ok(said.event()), reader))
    })
    .boxed();
    Ok(Sse::new(events).keep_alive(KeepAlive::default()))
}

/// The last deploy of an app that failed and left nothing running. It holds all that is known about its instances'
/// output.
fn of_failed(api: &Api, caller: &Caller, options: &Options) -> Option<Deploy> {
    let app = options.app.as_deref()?;
    let placed = || api.store.tails::<Placement>(&format!("{}/{app}/", caller.org));
    if options.follow || !placed().is_empty() {
        return None;
    }
    let deploys = api.store.list::<Deploy>(&format!("{}/", caller.org)).into_iter();
    let last = deploys.filter(|deploy| deploy.app.as_str() == app).max_by_key(|deploy| deploy.started_ms);
    last.filter(|deploy| !deploy.output.is_empty())
}

fn kept_events(deploy: &Deploy) -> Vec<Event> {
    let cause = deploy.cause.clone().unwrap_or_default();
    let line = |line: &KeptLine| {
        let said = json!({
            "instance": cause.instance, "app": deploy.app, "service": cause.service, "region": cause.region,
            "at_ms": line.at_ms, "line": line.line,
        });
        Event::default().event("line").data(said.to_string())
    };
    let end = Event::default().event("end").data(json!({ "instances": 1 }).to_string());
    deploy.output.iter().map(line).chain([end]).collect()
}

fn asked(api: &Api, caller: &Caller, options: Options) -> Result<LogQuery, Problem> {
    let unknown =
        |kind: &str, name: &str| Problem::not_found(format!("there is no {kind} `{}`", name.escape_debug()));
    let name = options.app.as_deref();
    let app: Option<AppName> = name.map(|app| app.parse().map_err(|_| unknown("app", app))).transpose()?;
    if let Some(app) = &app {
        let known = api.store.get::<App>(AppKey(&caller.org, app));
        // An app is built before its first deploy.
        if known.is_none() && api.store.tails::<Job>(&format!("{}/{app}/", caller.org)).is_empty() {
            return Err(unknown("app", app.as_str()));
        }
    }
    let prefix = app.map_or_else(|| format!("{}/", caller.org), |app| format!("{}/{app}/", caller.org));
    let name = options.service.as_deref();
    let service: Option<ServiceName> =
        name.map(|service| service.parse().map_err(|_| unknown("service", service))).transpose()?;
    if let Some(service) = &service {
        let mut services = api.store.list::<Service>(&prefix).into_iter();
        services
            .find(|known| known.cluster.service == *service)
            .ok_or_else(|| unknown("service", service.as_str()))?;
    }
    let name = options.region.as_deref();
    let region = name.map(|region| {
        let regions = api.context.regions.all();
        regions
            .iter()
            .find(|known| known.as_str() == region)
            .cloned()
            .ok_or_else(|| unknown("region", region))
    });
    let name = options.instance.as_deref();
    let instance: Option<InstanceId> =
        name.map(|id| id.parse().map_err(|_| unknown("instance", id))).transpose()?;
    let tail = options.tail.unwrap_or(TAIL_LINES);
    if tail > TAIL_LINES_MAX {
        return Err(Problem::invalid("tail", format!("at most {TAIL_LINES_MAX} lines of the past")));
    }
    let grep = options.grep.unwrap_or_default();
    if grep.len() > GREP_BYTES_MAX {
        return Err(Problem::invalid("grep", format!("at most {GREP_BYTES_MAX} bytes")));
    }
    if options.previous && options.follow {
        return Err(Problem::invalid("follow", "instances that were replaced write nothing more"));
    }
    let asked = LogQuery {
        prefix,
        service,
        region: region.transpose()?,
        instance,
        tail,
        since_ms: options.since_ms.unwrap_or(0),
        grep,
        follow: options.follow,
        previous: options.previous,
    };
    match &asked.instance {
        Some(instance) if asked.placements(api).is_empty() && asked.retired(api).is_empty() => {
            Err(unknown("instance", instance.as_str()))
        }
        _ => Ok(asked),
    }
}
