//! Live figures: the requests of services, and the CPU and memory of instances and nodes. Nodes are asked for each
//! update.

mod commands;
mod rates;

use super::traffic::prefix_of;
use crate::api::apps::lists::instances_of;
use crate::api::problem::too_many;
use crate::api::{Api, Problem, auth};
use crate::state::attach::RequestPool;
use crate::state::caller::Caller;
use atoll_api_types::states::InstanceState;
use atoll_api_types::tokens::TokenRole;
use atoll_api_types::traffic::{InstanceTop, Load, MissingSample, NodeTop, ServiceTop, TopSample};
use atoll_model::{NodeName, RegionName, Role};
use atoll_process::fair_share::FairPermit;
use atoll_stats::latency::round;
use axum::Extension;
use axum::extract::{Query, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::{Stream, StreamExt, stream};
use rates::{Answer, CurrentRates, Rates};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

const INTERVAL_MS: u64 = 1_000;
const INTERVAL_MS_MAX: u64 = 60_000;
/// Maximum wait for a node.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// Maximum nodes that are asked at the same time.
const ASKED_MAX: usize = 64;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct Options {
    app: Option<String>,
    interval_ms: Option<u64>,
}

/// Removes the node's name, which only operators may see.
fn without_names(missing: MissingSample) -> MissingSample {
    MissingSample { node: None, detail: "some of its nodes did not answer".to_owned(), ..missing }
}

/// Streams request rates, latencies, CPU and memory
#[utoipa::path(get, path = "/v1/top",
    params(
        ("app" = Option<String>, Query, description = "only this app"),
        ("interval_ms" = Option<u64>, Query, minimum = 1_000, maximum = 60_000, description =
            "time between two turns, 1000 by default"),
    ),
    responses(
        (status = 200, content_type = "text/event-stream", body = TopSample, description =
            "`top` with a turn at each interval, the first after one. Rates are over the interval; times are as \
             exact as buckets of 19 % are. Comments keep the connection alive. It ends with its token."),
        (status = 404, body = Problem), (status = 422, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn read(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(options): Query<Options>,
) -> Result<Sse<impl Stream<Item = Result<Event, !>>>, Problem> {
    let prefix = prefix_of(&api, &caller, options.app.as_deref())?;
    let interval_ms = options.interval_ms.unwrap_or(INTERVAL_MS);
    if !(INTERVAL_MS..=INTERVAL_MS_MAX).contains(&interval_ms) {
        let detail = format!("between {INTERVAL_MS} and {INTERVAL_MS_MAX}");
        return Err(Problem::invalid("interval_ms", detail));
    }
    let mut ticks = interval(Duration::from_millis(interval_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let place = api.attached.admit(RequestPool::Top, &caller.org).map_err(too_many)?;
    let watcher = Watcher {
        api,
        caller,
        prefix,
        rates: Rates::default(),
        began: Instant::now(),
        ticks,
        asked_before: false,
        _place: place,
    };
    let turns = stream::unfold(watcher, |mut watcher| async move {
        let turn = watcher.next().await?;
        let event = Event::default().event("top").json_data(&turn);
        let event = event.unwrap_or_else(|error| Event::default().event("error").data(error.to_string()));
        Some((Ok(event), watcher))
    });
    Ok(Sse::new(turns).keep_alive(KeepAlive::default()))
}

/// A client that watches.
struct Watcher {
    api: Api,
    /// The key prefix of the watched clusters.
    prefix: String,
    caller: Caller,
    rates: Rates,
    began: Instant,
    ticks: Interval,
    asked_before: bool,
    _place: FairPermit,
}

impl Watcher {
    /// Returns the next update; `None` once the caller's token is no longer valid.
    async fn next(&mut self) -> Option<TopSample> {
        if !std::mem::replace(&mut self.asked_before, true) {
            self.ticks.tick().await;
            let (answers, _missing) = self.ask().await;
            self.rates.take(answers);
        }
        self.ticks.tick().await;
        let (answers, missing) = self.ask().await;
        let now = self.rates.take(answers);
        auth::is_good(&self.api.store, &self.caller).then(|| self.turn(&now, missing))
    }

    /// Whether the caller may see nodes.
    fn is_operator(&self) -> bool {
        self.caller.role >= TokenRole::Operator
    }

    /// Asks all live nodes concurrently.
    async fn ask(&self) -> (Vec<Answer>, Vec<MissingSample>) {
        let world = self.api.world();
        let nodes: Vec<(NodeName, RegionName, bool)> = world
            .nodes
            .iter()
            .filter(|(_, seen)| {
                // Only operators see the load of edges. A node with no role besides control has no connection to ask
                // over.
                let counts = seen.roles.has(Role::Gateway) || seen.roles.has(Role::Host);
                seen.alive && (counts || (self.is_operator() && seen.roles.has(Role::Edge)))
            })
            .map(|(name, seen)| (name.clone(), seen.region.clone(), seen.roles.has(Role::Gateway)))
            .collect();
        let asked = stream::iter(nodes).map(|(node, region, is_gateway)| async move {
            match self.api.attached.read_stats(&node, &self.prefix, ANSWER_WAIT).await {
                Ok(stats) => {
                    let at_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
                    Ok(Answer { node, region, is_gateway, at_ms, stats })
                }
                Err(error) => Err(MissingSample {
                    detail: error.to_string(),
                    node: Some(node.to_string()),
                    region: region.to_string(),
                }),
            }
        });
        let mut asked = asked.buffer_unordered(ASKED_MAX);
        let (mut answers, mut missing) = (Vec::new(), Vec::new());
        while let Some(answer) = asked.next().await {
            match answer {
                Ok(answer) => answers.push(answer),
                Err(none) => missing.push(if self.is_operator() { none } else { without_names(none) }),
            }
        }
        missing.sort();
        missing.dedup();
        (answers, missing)
    }

    fn turn(&self, now: &CurrentRates, missing: Vec<MissingSample>) -> TopSample {
        let mut services = BTreeMap::<(String, String, String), ServiceTop>::new();
        let mut instances = Vec::new();
        for placed in instances_of(&self.api, &self.prefix) {
            let key = (placed.app.clone(), placed.service.clone(), placed.region.clone());
            let of_service = services.entry(key).or_default();
            of_service.instances += 1;
            of_service.healthy += u32::from(placed.state == InstanceState::Healthy);
            let (program, sidecar) = now.instances.get(&placed.id).copied().unwrap_or_default();
            for load in program.into_iter().chain(sidecar) {
                of_service.cpu = Some(round(of_service.cpu.unwrap_or(0.0) + load.cpu));
                of_service.memory_bytes = Some(of_service.memory_bytes.unwrap_or(0) + load.memory_bytes);
            }
            instances.push(InstanceTop {
                instance: placed.id,
                app: placed.app,
                service: placed.service,
                region: placed.region,
                host: placed.host,
                state: placed.state,
                program,
                sidecar,
            });
        }
        for (region, cluster) in now.traffic.keys() {
            let mut names = cluster.splitn(3, '/').skip(1).map(str::to_owned);
            if let (Some(app), Some(service)) = (names.next(), names.next()) {
                services.entry((app, service, region.to_string())).or_default();
            }
        }
        let org = self.prefix.split('/').next().unwrap_or_default();
        let services = services.into_iter().filter_map(|((app, service, region), mut top)| {
            let key = (region.parse().ok()?, format!("{org}/{app}/{service}"));
            let idle = now.regions.contains(&key.0).then(Default::default);
            let traffic = now.traffic.get(&key).cloned().or(idle);
            top.requests_per_s = traffic.as_ref().map(|traffic| round(traffic.requests_per_s));
            top.failures_per_s = traffic.as_ref().map(|traffic| round(traffic.failures_per_s));
            top.in_flight = traffic.as_ref().map(|traffic| traffic.in_flight);
            top.p50_ms = traffic.as_ref().and_then(|traffic| traffic.percentile_ms(0.5));
            top.p99_ms = traffic.as_ref().and_then(|traffic| traffic.percentile_ms(0.99));
            // Skip clusters that have no instances and no requests any more.
            let shown = top.instances > 0 || top.requests_per_s.is_some_and(|rate| rate > 0.0);
            (top.app, top.service, top.region) = (app, service, region);
            shown.then_some(top)
        });
        let at_ms = atoll_process::clock::unix_ms();
        let commands = commands::of(&self.api.traffic.state(), &self.prefix, at_ms);
        TopSample {
            at_ms,
            commands,
            services: services.collect(),
            instances,
            nodes: if self.is_operator() { self.nodes(now) } else { Vec::new() },
            missing,
        }
    }

    fn nodes(&self, now: &CurrentRates) -> Vec<NodeTop> {
        let world = self.api.world();
        let node = |(name, load): (&NodeName, &Load)| {
            let seen = world.nodes.get(name)?;
            let roles = seen.roles.iter().map(|role| role.as_str().to_owned()).collect();
            Some(NodeTop { node: name.to_string(), region: seen.region.to_string(), roles, load: *load })
        };
        now.nodes.iter().filter_map(node).collect()
    }
}
