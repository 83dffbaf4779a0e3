//! `atoll nodes …`, `atoll held …`

use super::{api, api_to_change, lists};
use crate::api::encode;
use crate::args::{Global, HeldArgs, HeldCommand, NodesArgs, NodesCommand};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::nodes::NodeView;
use atoll_api_types::states::NodeState;
use atoll_api_types::volumes::VolumesView;
use http::Method;
use serde_json::{Value, json};
use std::io::{BufRead, IsTerminal};

pub(super) async fn run(args: NodesArgs, global: &Global) -> Outcome {
    match args.command {
        None | Some(NodesCommand::List) => lists::run(&lists::NODES, None, global).await,
        Some(NodesCommand::Capacity) => super::capacity::show(global).await,
        Some(NodesCommand::Add(args)) => super::node::add_server(*args, global).await,
        Some(NodesCommand::Remove { name, yes }) => remove(&name, yes, global).await,
    }
}

async fn remove(name: &str, yes: bool, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let shown = out::harmless(name);
    let node =
        api.list_as::<NodeView>("/v1/nodes").await?.into_iter().find(|node| node.name == name).ok_or_else(
            || Failure::failed(format!("there is no node `{shown}`")).fix("`atoll nodes` lists them"),
        )?;
    if !yes {
        let volumes = api.list_as::<VolumesView>("/v1/volumes?all_orgs=true").await?;
        for VolumesView { id, org, app, service, .. } in volumes.iter().filter(|set| set.host == name) {
            out::note(&out::harmless(&format!(
                "warning: the volumes {id} of {org}/{app}/{service} would leave the platform with {name}"
            )));
        }
        confirm(&shown, &node)?;
    }
    let answer = api.change(Method::DELETE, &format!("/v1/nodes/{}", encode(name)), None).await?;
    out::note(&format!("removed {shown}; every other node refuses it, and it gets no new certificates"));
    // A host that has just fallen silent still counts as alive.
    if node.roles.iter().any(|role| role == "host") {
        out::note(&format!(
            "warning: {shown} runs its instances until it next reaches control, also after a boot; if it is cut off, turn it off"
        ));
    }
    if node.control.is_some() {
        out::note(&format!(
            "warning: the disk of {shown} has the platform's keys; erase it, or replace them: `atoll help ca`"
        ));
    }
    note_volumes(&shown, answer["volumes"].as_array().map_or(&[], Vec::as_slice));
    if global.output == Format::Json {
        out::json(&answer);
    }
    Ok(())
}

/// Names the volumes whose data has left the platform with a host.
fn note_volumes(shown: &str, volumes: &[Value]) {
    for set in volumes {
        let (id, cluster) = (out::cell(&set["id"]), out::cell(&set["cluster"]));
        out::note(&format!("warning: {shown} has the volumes {id} of {cluster}"));
    }
    if !volumes.is_empty() {
        out::note(&format!(
            "instances that use them wait until {shown} joins again with its disk, or until their owners run \
             `atoll backups restore BACKUP`, or `atoll volumes remove ID --lost` to begin without data"
        ));
    }
}

/// Asks the user to type the node's name. Scripts use `--yes`.
fn confirm(shown: &str, node: &NodeView) -> Outcome {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(Failure::usage(format!("removing {shown} needs confirmation"))
            .fix("use --yes, or run this on a terminal and type the node's name"));
    }
    let (roles, state) = (out::cell(&node.roles), out::cell(&node.state));
    out::note(&format!(
        "{shown} ({roles}) is {state}; once removed, it must join again with a new token to come back"
    ));
    if !matches!(node.state, NodeState::Drained | NodeState::Gone) {
        out::note(&format!(
            "this cuts off its requests and instances; run `atoll drain {shown}` first to move them"
        ));
    }
    out::note("type the node's name to remove it:");
    let mut typed = String::new();
    stdin.lock().read_line(&mut typed).map_err(|error| crate::failure::io("cannot read", &error))?;
    match typed.trim() == shown {
        true => Ok(()),
        false => Err(Failure::failed("the name does not match; nothing was changed")),
    }
}

pub(super) async fn held(args: HeldArgs, global: &Global) -> Outcome {
    match args.command {
        None | Some(HeldCommand::List) => {
            let names = api(global)?.list("/v1/held").await?;
            if global.output == Format::Json {
                out::json(&Value::Array(names));
                return Ok(());
            }
            let rows: Vec<Value> = names.iter().filter_map(Value::as_str).map(row).collect();
            out::table(
                &[Column("KIND", "kind"), Column("SCOPE", "scope"), Column("KEY", "key")],
                &rows,
                "no removals are waiting for confirmation",
            );
            if !rows.is_empty() {
                let count = rows.len();
                out::note(&format!(
                    "nodes still have these records, but control's store does not; it may have lost them. \
                     `atoll held confirm {count}` removes them everywhere"
                ));
            }
            Ok(())
        }
        Some(HeldCommand::Confirm { count }) => {
            let api = api_to_change(global)?;
            let held = api.list("/v1/held").await?.len();
            if held != count {
                return Err(Failure::failed(format!("{held} records are held back, not {count}"))
                    .fix("check them with `atoll held`, and give their number"));
            }
            let answer = api.change(Method::POST, &format!("/v1/held/confirm?count={count}"), None).await?;
            out::note(&format!("removed {count} records"));
            if global.output == Format::Json {
                out::json(&answer);
            }
            Ok(())
        }
    }
}

/// Splits a record's name, `<kind, hex>/<scope>/<key>`, into columns.
fn row(name: &str) -> Value {
    let mut parts = name.splitn(3, '/');
    let mut part = || parts.next().unwrap_or_default();
    let kind = u32::from_str_radix(part(), 16).unwrap_or(0);
    let scope = part();
    let names = [
        (atoll_model::Kind::VIRTUAL_HOST, "virtual host"),
        (atoll_model::Kind::CLUSTER, "cluster"),
        (atoll_model::Kind::CERTIFICATE, "certificate"),
        (atoll_model::Kind::DENIAL, "denial"),
        (atoll_model::Kind::REGION_DENIAL, "denial"),
        (atoll_model::Kind::REGION_CLUSTER, "policy"),
        (atoll_model::Kind::DRAIN, "drain"),
        (atoll_model::Kind::REGION_DRAIN, "drain"),
        (atoll_model::Kind::PLACEMENT, "placement"),
        (atoll_model::Kind::JOB, "job"),
        (atoll_model::Kind::PURGES, "purges"),
        (atoll_model::Kind::DNS_ZONE, "delegated domain"),
        (atoll_model::Kind::REGION, "region"),
    ];
    let named = names.iter().find(|(known, _)| known.0 == kind).map(|(_, name)| (*name).to_owned());
    json!({
        "kind": named.unwrap_or_else(|| format!("{kind:08x}")),
        "scope": if scope.is_empty() { "all" } else { scope },
        "key": part(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_record_is_named_for_people() {
        let name = format!("{:08x}//default/shop/web", atoll_model::Kind::CLUSTER.0);
        assert_eq!(row(&name), json!({ "kind": "cluster", "scope": "all", "key": "default/shop/web" }));
        assert_eq!(row("00000001/fra/x")["kind"], "00000001");
    }
}
