//! `atoll nodes capacity`, `atoll rebalance`

use super::{api, api_to_change};
use crate::api::Api;
use crate::args::{Global, RebalanceArgs};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::nodes::{CapacityView, InstanceMove, NodeView, RebalancePlan};
use atoll_model::size::format_size;
use http::Method;
use serde_json::json;
use std::time::{Duration, Instant};

const PATH: &str = "/v1/rebalance";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const NOTE_INTERVAL: Duration = Duration::from_secs(30);
const ROUND_TIMEOUT: Duration = Duration::from_secs(300);
/// Moves change the use of hosts, which could call for further ones without end.
const ROUNDS_MAX: usize = 32;

pub(super) async fn show(global: &Global) -> Outcome {
    let nodes: Vec<NodeView> = api(global)?.list_as("/v1/nodes").await?;
    let hosts = nodes.iter().filter(|node| !node.removed).filter_map(|node| Some((node, node.capacity?)));
    if global.output == Format::Json {
        let row =
            |node: &NodeView| json!({ "name": node.name, "region": node.region, "capacity": node.capacity });
        out::json(&hosts.map(|(node, _)| row(node)).collect());
        return Ok(());
    }
    let rows = hosts.clone().map(|(node, capacity)| {
        let CapacityView { allocatable, reserved, .. } = capacity;
        let sizes = |part, total| format!("{} / {}", format_size(part), format_size(total));
        let percent = |used| node.alive.then(|| format!("{used} %"));
        json!({
            "name": node.name,
            "region": node.region,
            "instances": reserved.instances,
            "state": node.state,
            "labels": Vec::from_iter(node.labels.iter().map(|(label, value)| format!("{label}={value}"))),
            "cpu": format!("{} / {}", reserved.cpu_millis as f64 / 1e3, allocatable.cpu_millis / 1_000),
            "memory": sizes(reserved.memory_bytes, allocatable.memory_bytes),
            "memory_used": percent(capacity.memory_used_percent),
            "disk": sizes(reserved.disk_bytes, allocatable.disk_bytes),
            "disk_used": percent(capacity.disk_used_percent),
        })
    });
    let columns = [
        Column("HOST", "name"),
        Column("REGION", "region"),
        Column("STATE", "state"),
        Column("INSTANCES", "instances"),
        Column("CPU RESERVED", "cpu"),
        Column("MEMORY RESERVED", "memory"),
        Column("USED", "memory_used"),
        Column("DISK RESERVED", "disk"),
        Column("USED", "disk_used"),
        Column("LABELS", "labels"),
    ];
    out::table(&columns, &Vec::from_iter(rows), "no host reports its capacity; earlier versions don't");
    for (node, CapacityView { allocatable, reserved, .. }) in hosts {
        let resources = [
            ("memory", reserved.memory_bytes > allocatable.memory_bytes, "rebalance"),
            ("disk", reserved.disk_bytes > allocatable.disk_bytes, "volumes move ID"),
        ];
        for (resource, _, command) in resources.iter().filter(|(_, is_overcommitted, _)| *is_overcommitted) {
            out::note(&format!(
                "warning: the instances on {} may use more {resource} than it has: add a host, and run `atoll {command}`",
                out::harmless(&node.name)
            ));
        }
    }
    Ok(())
}

pub(super) async fn rebalance(args: RebalanceArgs, global: &Global) -> Outcome {
    let plan = match args.dry_run {
        true => {
            api(global)?.get_as::<RebalancePlan>(PATH).await.inspect(|plan| note_moves("would move", plan))?
        }
        false if args.cancel => decode(&api_to_change(global)?.change(Method::DELETE, PATH, None).await?)?,
        false => move_all(&api_to_change(global)?).await?,
    };
    match (plan.pending.first(), plan.moves.len()) {
        _ if args.cancel => out::note(&format!("cancelled: {} pending", plan.pending.len())),
        (Some(cluster), _) => {
            out::note(&format!("an instance of {} is still moving", out::harmless(cluster)))
        }
        (None, 0) => out::note(
            "nothing to move; services stay if they have data, a `restart` policy or the strategy `immediate`, or are changing or unhealthy",
        ),
        (None, _) if args.dry_run => {}
        (None, count) => out::note(&format!("done: {count} moved; `atoll nodes capacity` shows the result")),
    }
    if global.output == Format::Json {
        out::json(&json!(plan));
    }
    Ok(())
}

async fn move_all(api: &Api) -> Outcome<RebalancePlan> {
    // The moves of an earlier command are checked like this one's own.
    let (mut all, mut round) = (RebalancePlan::default(), api.get_as::<RebalancePlan>(PATH).await?);
    round.moves = std::mem::take(&mut round.pending_moves);
    note_moves("already moving", &round);
    for _ in 0..ROUNDS_MAX {
        let next = next_round(api, &round).await?;
        if let Some(InstanceMove { cluster, from, .. }) =
            round.moves.iter().find(|one| !has_left(one, &round, &next))
        {
            let what = format!(
                "an instance of {cluster} has stayed on {from}: its move was cancelled, its new host has failed, or it was deployed meanwhile"
            );
            return Err(Failure::failed(out::harmless(&what))
                .fix("`atoll nodes capacity` shows the hosts; run the command again to go on"));
        }
        all.moves.append(&mut round.moves);
        if next.moves.is_empty() {
            return Ok(all);
        }
        round = decode(&api.change(Method::POST, PATH, None).await?)?;
        note_moves("moving", &round);
    }
    Err(Failure::failed(format!("the hosts are not even after {} moves", all.moves.len()))
        .fix("run the command again"))
}

/// Whether the former host of a moved instance has one fewer of its service. A replacement may be on the same host.
fn has_left(
    InstanceMove { cluster, from, .. }: &InstanceMove,
    before: &RebalancePlan,
    after: &RebalancePlan,
) -> bool {
    let count = |plan: &RebalancePlan| {
        plan.instances.iter().filter(|one| one.cluster == *cluster && one.host == *from).count()
    };
    count(after) < count(before)
}

/// Waits until the instances of the previous round are replaced.
async fn next_round(api: &Api, previous: &RebalancePlan) -> Outcome<RebalancePlan> {
    let services = Vec::from_iter(previous.moves.iter().map(|one| one.cluster.as_str())).join(",");
    let path = format!("{PATH}{}", crate::api::query(&[("services", Some(services))]));
    let (start, mut next_note) = (Instant::now(), NOTE_INTERVAL);
    loop {
        let plan: RebalancePlan = api.get_as(&path).await?;
        let Some(cluster) = plan.pending.first() else { return Ok(plan) };
        if start.elapsed() > ROUND_TIMEOUT {
            api.change(Method::DELETE, PATH, None).await?;
            let what = format!(
                "the new instance of {} does not become healthy; the old one stays",
                out::harmless(cluster)
            );
            return Err(Failure::failed(what).fix(
                "`atoll logs` in that organization says why; a `host_selector` keeps it off that host",
            ));
        }
        if start.elapsed() > next_note {
            next_note += NOTE_INTERVAL;
            out::note(&format!(
                "waiting for the new instance of {}; `atoll rebalance --cancel` gives it up",
                out::harmless(cluster)
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn note_moves(verb: &str, plan: &RebalancePlan) {
    for InstanceMove { cluster, from, to, .. } in &plan.moves {
        out::note(&out::harmless(&format!("{verb} an instance of {cluster} from {from} to {to}")));
    }
}
