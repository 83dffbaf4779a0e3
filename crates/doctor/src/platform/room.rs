//! Judges whether regions can start more instances.

use super::Node;
use crate::finding::grade;
use crate::words::listed;
use crate::{Check, Finding, Severity, machine, roles};
use atoll_model::Role;
use atoll_model::size::format_size;
use std::collections::BTreeMap;

const ADVICE: &str =
    "repair or add a host, raise `host.instances_max`, or run fewer instances there (`atoll scale`)";

/// Leaves out regions without hosts, and those that an operator has drained.
pub(super) fn examine(nodes: &[Node]) -> impl Iterator<Item = Finding> {
    let mut regions = BTreeMap::<&str, Vec<&Node>>::new();
    for host in nodes.iter().filter(|node| node.roles.has(Role::Host) && !node.is_drained) {
        regions.entry(&host.region).or_default().push(host);
    }
    regions.into_iter().map(|(name, hosts)| region(name, &hosts)).chain(nodes.iter().filter_map(overcommit))
}

fn overcommit(host: &Node) -> Option<Finding> {
    let allocatable = host.facts.host_capacity?.memory_bytes;
    (host.is_alive() && host.reserved_memory_bytes > allocatable).then(|| {
        let [reserved, allocatable] = [host.reserved_memory_bytes, allocatable].map(format_size);
        let summary = format!(
            "its instances have reserved {reserved} of memory, and it offers {allocatable}: one may be killed below its limit"
        );
        Check::Overcommit.warning(&host.name, &summary, "add a host and run `atoll rebalance`, or lower `resources.memory`")
    })
}

fn region(name: &str, hosts: &[&Node]) -> Finding {
    let (mut free, mut obstacles) = (0_u64, Vec::new());
    for host in hosts {
        match free_places(host) {
            Ok(places) => free = free.saturating_add(places),
            Err(why) => obstacles.push(format!("{} {why}", host.name)),
        }
    }
    let placed: u64 = hosts.iter().map(|host| host.instances).sum();
    let summary = match free {
        0 => format!("no host can start another instance: {}", listed(&obstacles)),
        _ => format!("the hosts have {placed} instances, and room for {free} more"),
    };
    Check::Room.graded(grade(free <= placed / 9, free == 0), name, &summary, ADVICE)
}

/// How many more instances a host takes, or why it takes none.
fn free_places(host: &Node) -> Result<u64, String> {
    if !host.is_alive() {
        return Err("is gone".to_owned());
    }
    if roles::has_failed(&host.facts, Role::Host.as_str()) {
        return Err("could not start the role host".to_owned());
    }
    // Other checks report that it does not say.
    let Some(health) = host.health() else { return Ok(u64::MAX) };
    let fails = |finding: Option<Finding>| finding.is_some_and(|finding| finding.severity == Severity::Error);
    match &health.machine {
        Some(measured) if fails(machine::disk(&host.name, measured)) => {
            Err("has a full or failing disk".to_owned())
        }
        Some(measured) if fails(machine::memory(&host.name, measured)) => Err("is out of memory".to_owned()),
        _ if host.instances >= health.instances_max => {
            Err(format!("is at its limit of {}", health.instances_max))
        }
        _ => Ok(health.instances_max - host.instances),
    }
}
