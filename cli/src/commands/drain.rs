//! `atoll drain`: moves work away from a node or region until it can be stopped.

use super::volumes::moves::{self, MoveProgress};
use super::{api, api_to_change, interrupted};
use crate::api::decode_all;
use crate::api::{Api, encode};
use crate::args::{DrainArgs, Global};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::nodes::{DrainResponse, DrainView, DrainedNode, NodeView};
use atoll_api_types::volumes::VolumeMoveView;
use atoll_model::duration::parse_duration_ms;
use http::Method;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const PAUSE: Duration = Duration::from_millis(300);
/// How long edges and gateways take to learn that a node is drained.
const HEARD: Duration = Duration::from_millis(1_500);

pub(super) async fn run(args: DrainArgs, global: &Global) -> Outcome {
    let timeout_ms = parse_duration_ms(&args.timeout)
        .map_err(|error| Failure::usage(error.to_string()).place("--timeout"))?;
    let Some(name) = &args.name else { return list(&api(global)?, global).await };
    let api = api_to_change(global)?;
    let kind = kind_of(&api, name).await?;
    let path = format!("/v1/{kind}s/{}/drain", encode(name));
    let shown = out::harmless(name);
    if args.off {
        let answer = api.change(Method::DELETE, &path, None).await?;
        match &decode::<DrainResponse>(&answer)?.with_region {
            Some(region) => out::note(&format!(
                "{shown} is still drained with its region; `atoll drain {} --off` ends the region's drain",
                out::harmless(region)
            )),
            None => out::note(&format!("{shown} takes requests and instances again")),
        }
        if global.output == Format::Json {
            out::json(&answer);
        }
        return Ok(());
    }
    let answer = api.change(Method::PUT, &path, None).await?;
    let mut asked: Vec<VolumeMoveView> = Vec::new();
    if args.move_volumes {
        let path = format!("/v1/drains/{}/volume-moves", encode(name));
        asked = decode_all(
            moves::request(&api, &path, args.to.as_deref()).await?.as_array().map_or(&[], Vec::as_slice),
        )?;
    }
    if args.no_wait {
        out::note(&format!("drain of {shown} accepted; `atoll drain` shows its progress"));
        if global.output == Format::Json {
            out::json(&answer);
        }
        return moves::conclude(&asked);
    }
    let until = Instant::now() + Duration::from_millis(timeout_ms);
    let drained = tokio::select! {
        drained = wait(&api, (kind, name), &mut asked, until) => drained?,
        _ = tokio::signal::ctrl_c() => {
            out::note(&format!("\ndetached; the drain continues. `atoll drain {shown} --off` ends it"));
            return Err(interrupted());
        }
    };
    if global.output == Format::Json {
        out::json(&drained);
    }
    moves::conclude(&asked)?;
    conclude(&decode(&drained)?);
    Ok(())
}

/// Returns `node` or `region`.
async fn kind_of(api: &Api, name: &str) -> Outcome<&'static str> {
    let nodes: Vec<NodeView> = api.list_as("/v1/nodes").await?;
    let live = || nodes.iter().filter(|node| !node.removed);
    let is_node = live().any(|node| node.name == name);
    let is_region = live().any(|node| node.region == name);
    match (is_node, is_region) {
        (true, false) => Ok("node"),
        (false, true) => Ok("region"),
        (true, true) => Err(Failure::usage(format!(
            "`{}` is both a node and a region; drain the region's nodes by name",
            out::harmless(name)
        ))),
        (false, false) => {
            Err(Failure::failed(format!("there is no node or region `{}`", out::harmless(name)))
                .fix("`atoll nodes` lists them"))
        }
    }
}

/// Waits until every affected node can be stopped, and keeps `asked` up to date. Returns the API's last answer.
async fn wait(
    api: &Api,
    (kind, name): (&str, &str),
    asked: &mut [VolumeMoveView],
    until: Instant,
) -> Outcome<Value> {
    let mut move_progress = MoveProgress::default();
    let mut said = BTreeMap::<String, String>::new();
    let mut heard_since: Option<Instant> = None;
    loop {
        let all = match api.list("/v1/drains").await {
            Ok(all) => Some(all),
            // The drain continues without control.
            Err(failure) if failure.exit == Exit::Unreachable && Instant::now() < until => None,
            Err(failure) => return Err(failure),
        };
        if let Some(all) = all {
            let mut drains = decode_all::<DrainView>(&all)?.into_iter().zip(all);
            let found = drains.find(|(drain, _)| drain.kind == kind && drain.name == name);
            let Some((drain, response)) = found else {
                return Err(Failure::failed(format!(
                    "someone else ended the drain of {}",
                    out::harmless(name)
                )));
            };
            for node in &drain.nodes {
                let (name, text) = (out::cell(&node.name), progress(node));
                if said.get(&name) != Some(&text) {
                    out::note(&format!("{name}  {text}"));
                    said.insert(name, text);
                }
            }
            for own in asked.iter_mut() {
                if let Some(now) =
                    drain.nodes.iter().flat_map(|node| &node.volume_moves).find(|now| now.id == own.id)
                {
                    own.clone_from(now);
                }
                move_progress.show(own);
            }
            if drain.nodes.iter().all(|node| node.safe) {
                if heard_since.get_or_insert_with(Instant::now).elapsed() >= HEARD {
                    return Ok(response);
                }
            } else {
                heard_since = None;
            }
        }
        if Instant::now() > until {
            return Err(Failure::new(
                Exit::TimedOut,
                format!("{} cannot be stopped yet", out::harmless(name)),
            )
            .fix("the drain continues; run the command again to keep waiting, or end the drain with --off"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Describes a node's progress.
fn progress(node: &DrainedNode) -> String {
    match (node.alive, node.heard, node.moving) {
        (true, false, _) => "has not received the drain yet".to_owned(),
        (_, _, 0) => "takes no new work".to_owned(),
        (false, _, count) => format!(
            "is gone, and has instances or jobs left ({count}); `atoll doctor` names those that wait for it"
        ),
        (_, _, 1) => "1 instance moves to another host".to_owned(),
        (_, _, count) => format!("{count} instances move to other hosts"),
    }
}

/// Prints what happens if the nodes are stopped now.
fn conclude(drain: &DrainView) {
    for node in &drain.nodes {
        let name = out::cell(&node.name);
        let lines = consequences(node);
        for line in &lines {
            out::note(&format!("{name}  {line}"));
        }
        let price = lines.iter().any(|line| line.starts_with("WARNING"));
        out::note(&format!("{name}  can be stopped{}", if price { ", but see the warning" } else { "" }));
    }
}

fn consequences(node: &DrainedNode) -> Vec<String> {
    let mut lines = Vec::new();
    if !node.unmanaged_addresses.is_empty() {
        lines.push(format!(
            "WARNING: clients still come to this edge: remove the DNS records with {} at your DNS provider, and wait \
             for their TTL",
            out::harmless(&node.unmanaged_addresses.join(" and "))
        ));
    } else if node.roles.iter().any(|role| role == "edge") {
        lines.push(
            "removed from DNS; clients that still have its address may connect for another 30 s".to_owned(),
        );
    }
    if node.last_gateway {
        lines.push(format!(
            "WARNING: region {} has no other gateway, so its instances get no requests while this machine is stopped",
            out::cell(&node.region)
        ));
    }
    let stay = || node.stay.iter();
    let count = stay().filter(|stays| stays.volumes.is_none()).count();
    if count > 0 {
        let region = out::cell(&node.region);
        let what = match count {
            1 => "1 instance stays".to_owned(),
            _ => format!("{count} instances stay"),
        };
        lines.push(format!("{what}: region {region} has no other host that can run the service"));
    }
    for stays in stay().filter(|stays| stays.volumes.is_some()) {
        let (cluster, volumes) = (out::cell(&stays.cluster), out::cell(&stays.volumes));
        lines.push(format!(
            "WARNING: {cluster} stays with its volumes {volumes}; their data is out of reach while this \
             machine is stopped, unless you add --move-volumes"
        ));
    }
    let mut alone: Vec<&str> = stay()
        .filter(|stays| !stays.elsewhere && (stays.volumes.is_none() || !stays.instance.is_empty()))
        .map(|stays| stays.cluster.as_str())
        .collect();
    alone.dedup();
    if !alone.is_empty() {
        lines.push(format!(
            "WARNING: {} runs nowhere else and will be down while this machine is stopped",
            out::harmless(&alone.join(", "))
        ));
    }
    lines
}

async fn list(api: &Api, global: &Global) -> Outcome {
    let drains = api.list("/v1/drains").await?;
    if global.output == Format::Json {
        out::json(&Value::Array(drains));
        return Ok(());
    }
    let mut rows = Vec::new();
    for drain in decode_all::<DrainView>(&drains)? {
        for node in &drain.nodes {
            let mut row = serde_json::json!(node);
            row["stay"] = node.stay.len().into();
            row["by"] = drain.by.as_str().into();
            row["since_ms"] = drain.since_ms.into();
            row["drain"] = format!("{} {}", out::cell(&drain.kind), out::cell(&drain.name)).into();
            rows.push(row);
        }
    }
    super::lists::for_people(&mut rows);
    out::table(
        &[
            Column("NODE", "name"),
            Column("DRAINED", "drain"),
            Column("BY", "by"),
            Column("SINCE", "since_ms"),
            Column("RECEIVED", "heard"),
            Column("MOVING", "moving"),
            Column("STAYING", "stay"),
            Column("CAN BE STOPPED", "safe"),
        ],
        &rows,
        "nothing is drained; `atoll drain NAME` drains a node or a region",
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn records_that_the_platform_does_not_manage_are_named() {
        let lines = consequences(
            &decode(&json!({ "roles": ["edge"], "unmanaged_addresses": ["192.0.2.1"] })).unwrap(),
        );
        assert!(matches!(&lines[..], [line] if line.starts_with("WARNING") && line.contains("192.0.2.1")));
    }

    #[test]
    fn what_stays_is_said() {
        let node = json!({ "roles": ["host", "edge"], "region": "fra", "stay": [
            { "cluster": "default/shop/web", "elsewhere": true },
            { "cluster": "default/blog/web", "elsewhere": false },
        ]});
        let lines = consequences(&decode(&node).unwrap());
        assert!(lines[0].contains("DNS"));
        assert!(lines[1].starts_with("2 instances stay: region fra"));
        assert!(lines[2].contains("default/blog/web runs nowhere else"));
        let stay = json!([{ "cluster": "default/shop/db", "elsewhere": true, "volumes": "o-1" }]);
        let lines = consequences(&decode(&json!({ "roles": ["host"], "stay": stay })).unwrap());
        assert!(matches!(&lines[..], [line] if line.contains("default/shop/db stays with its volumes o-1")));
        assert!(consequences(&decode(&json!({ "roles": ["gateway"], "stay": [] })).unwrap()).is_empty());
    }

    #[test]
    fn progress_is_one_line() {
        assert_eq!(
            progress(&decode(&json!({ "alive": true, "heard": false })).unwrap()),
            "has not received the drain yet"
        );
        assert_eq!(
            progress(&decode(&json!({ "alive": true, "heard": true, "moving": 2 })).unwrap()),
            "2 instances move to other hosts"
        );
        assert_eq!(
            progress(&decode(&json!({ "alive": false, "heard": false, "moving": 0 })).unwrap()),
            "takes no new work"
        );
        assert!(progress(&decode(&json!({ "alive": false, "moving": 2 })).unwrap()).starts_with("is gone"));
    }
}
