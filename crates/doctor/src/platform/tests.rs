use super::*;
use crate::Severity;
use atoll_wire::record::{ApplyError, Dispute, HostCapacity, IdentityConflict};

const CONTROL: usize = 0;
const EDGE: usize = 1;
const GATEWAY: usize = 2;
const HOST: usize = 3;

fn answered(ahead_ms: i64, unreachable: &[&str]) -> NodeQueryResult {
    let unreachable_gateways = unreachable.iter().map(ToString::to_string).collect();
    NodeQueryResult::Answered {
        health: Health { instances_max: 100, unreachable_gateways, ..Health::default() }.into(),
        ahead_ms,
    }
}

fn healthy() -> Platform {
    let node = |role: Role| Node {
        name: role.to_string(),
        region: "fra".to_owned(),
        roles: Roles::NONE.with(role),
        is_drained: false,
        instances: 0,
        reserved_memory_bytes: 0,
        facts: NodeFacts { certificate_not_after_ms: 3 * DAY_MS, ..NodeFacts::default() },
        certificate_problems: Vec::new(),
        contact: answered(0, &[]),
    };
    let nodes = [Role::Control, Role::Edge, Role::Gateway, Role::Host].map(node).to_vec();
    Platform {
        isolates_by_default: true,
        nodes,
        node_certificate_ms: 7 * DAY_MS,
        root_not_after_ms: 999 * DAY_MS,
        ..Platform::default()
    }
}

/// The problems of a healthy platform after a change.
fn after(change: impl FnOnce(&mut Platform)) -> String {
    let mut platform = healthy();
    change(&mut platform);
    let problems = platform.examine().summary("").into_iter().filter(|found| found.severity != Severity::Ok);
    let line =
        |found: Finding| format!("{} {} {}", found.severity.as_str(), found.check.code(), found.subject);
    problems.map(line).collect::<Vec<_>>().join(", ")
}

#[test]
fn control_nodes_are_judged_together() {
    let seats = |seats: &[(EtcdRole, bool)]| {
        let seat = |(name, (role, works)): (&str, &(EtcdRole, bool))| EtcdSeat {
            node: name.to_owned(),
            role: *role,
            problem: (!works).then(|| "etcd has ended".to_owned()),
        };
        after(|platform| {
            platform.etcd = ["control", "edge", "gateway"].into_iter().zip(seats).map(seat).collect()
        })
    };
    let (voter, learner) = (EtcdRole::Voter, EtcdRole::Learner);
    assert_eq!(seats(&[(voter, true); 3]), "");
    assert_eq!(seats(&[(voter, true), (learner, true)]), "warning etcd quorum");
    assert_eq!(
        seats(&[(voter, true), (voter, false), (voter, true)]),
        "error etcd edge, warning etcd quorum"
    );
    let differing = after(|platform| {
        for (node, digest) in platform.nodes.iter_mut().zip(["a", "b"]) {
            node.facts.control.get_or_insert_default().settings_digest = digest.to_owned();
        }
    });
    assert_eq!(differing, "warning control-settings control");
}

#[test]
fn a_private_address_is_wrong_only_on_a_public_platform() {
    let with = |gossip: &str| {
        after(|platform| {
            platform.nodes[EDGE].facts.public_addresses = vec!["10.0.0.10".to_owned()];
            platform.nodes[CONTROL].facts.gossip_address = gossip.to_owned();
        })
    };
    assert_eq!([with("10.0.0.2:7402"), with("198.51.100.2:7402")], ["", "warning public-address edge"]);
}

#[test]
fn a_port_that_some_node_cannot_use_is_named() {
    use atoll_wire::node::path_results::Outcome;
    let found = |purpose, outcome| {
        let port =
            ProbedPort { node: "was1-a".to_owned(), purpose, address: "192.0.2.1:7403".parse().unwrap() };
        let probes = [("fra1-a", Outcome::Open), ("sin1-a", outcome)];
        let probes =
            probes.map(|(from, outcome)| Probe { from: from.to_owned(), port: port.clone(), outcome });
        let problem = examine_paths(&probes).into_iter().find(|found| found.severity != Severity::Ok)?;
        assert!(problem.summary.contains("sin1-a") && !problem.summary.contains("fra1-a"));
        Some(problem.check.code())
    };
    assert_eq!(found("the gateway", Outcome::Open), None);
    assert_eq!(found("the gateway", Outcome::Refused), Some("firewall"));
    assert_eq!(found("the gateway", Outcome::BlackHole), Some("path-mtu"));
    assert_eq!(
        [Outcome::Refused, Outcome::TimedOut].map(|outcome| found(ProbedPort::SIDECAR, outcome)),
        [None, Some("firewall")]
    );
}

#[test]
fn each_fault_has_its_finding() {
    assert_eq!(after(|_| {}), "");
    assert_eq!(after(|p| p.nodes[EDGE].contact = NodeQueryResult::Outdated), "warning version edge");
    assert_eq!(after(|p| p.nodes[EDGE].facts.unoptimized = true), "warning build platform");
    assert_eq!(after(|p| p.nodes[EDGE].facts.software_version = "9".into()), "warning version edge");
    assert_eq!(
        after(|p| p.nodes[HOST].contact = NodeQueryResult::Silent(String::new())),
        "warning control-link host"
    );
    assert_eq!(after(|p| p.nodes[HOST].contact = NodeQueryResult::Gone), "error node host, error room fra");
    assert_eq!(after(|p| p.nodes[HOST].instances = 89), "");
    assert_eq!(after(|p| p.nodes[HOST].instances = 90), "warning room fra");
    assert_eq!(after(|p| p.nodes[HOST].instances = 101), "error room fra");
    assert_eq!(
        after(|p| p.nodes[HOST].facts.certificate_not_after_ms = DAY_MS),
        "warning mesh-certificate host"
    );
    assert_eq!(
        after(|p| p.nodes[HOST].certificate_problems.push("no".into())),
        "error mesh-certificate host"
    );
    assert_eq!(after(|p| p.root_not_after_ms = 60 * DAY_MS), "warning mesh-certificate mesh CA");
    assert_eq!(after(|p| p.held_removals = 9), "warning held-removals platform");
    assert_eq!(after(|p| p.nodes[EDGE].facts.held_removals = 9), "warning held-removals platform");
    let failed = |record: &str| vec![ApplyError { record: record.into(), error: String::new() }];
    assert_eq!(after(|p| p.nodes[EDGE].facts.apply_errors = failed("port/25")), "error port edge");
    assert_eq!(after(|p| p.nodes[EDGE].facts.apply_errors = failed("cluster/a")), "error records edge");
    let conflict = IdentityConflict { node: "host".into(), addresses: vec!["a".into(), "b".into()] };
    assert_eq!(after(|p| p.nodes[EDGE].facts.identity_conflicts.push(conflict)), "error identity host");
}

#[test]
fn only_control_is_believed_about_disputes() {
    let dispute = || Dispute { accuser: "edge".into(), accused: "gateway".into() };
    assert_eq!(after(|p| p.nodes[CONTROL].facts.disputes.push(dispute())), "warning gossip edge");
    assert_eq!(after(|p| p.nodes[HOST].facts.disputes.push(dispute())), "");
}

#[test]
fn a_lost_gateway_is_not_also_a_broken_tunnel() {
    let cut = |p: &mut Platform| p.nodes[EDGE].contact = answered(0, &["gateway"]);
    assert_eq!(after(cut), "error tunnel gateway");
    let lost = |p: &mut Platform| {
        cut(p);
        p.nodes[GATEWAY].contact = NodeQueryResult::Gone;
    };
    assert_eq!(after(lost), "error node gateway");
}

#[test]
fn instances_need_a_gateway() {
    let alone_with =
        |count| after(|p| (p.nodes[HOST].region, p.nodes[HOST].instances) = ("was".into(), count));
    assert_eq!([0, 1].map(alone_with), ["", "warning tunnel region was"]);
}

#[test]
fn a_longer_lifetime_does_not_make_certificates_overdue() {
    assert_eq!(after(|p| p.node_certificate_ms = 90 * DAY_MS), "");
}

#[test]
fn maintenance_is_no_problem() {
    assert_eq!(
        after(|p| (p.nodes[HOST].contact, p.nodes[HOST].is_drained) = (NodeQueryResult::Gone, true)),
        ""
    );
}

#[test]
fn the_clock_of_the_minority_is_wrong() {
    let ahead_from = |first: usize| {
        after(|p| p.nodes[first..].iter_mut().for_each(|node| node.contact = answered(5_000, &[])))
    };
    assert_eq!(ahead_from(HOST), "warning clock host");
    assert_eq!(ahead_from(GATEWAY), "warning clock gateway, warning clock host");
    assert_eq!(ahead_from(EDGE), "warning clock control");
}

#[test]
fn a_region_in_use_needs_a_gateway_that_runs() {
    let stopped = after(|platform| {
        platform.nodes[HOST].instances = 1;
        (platform.nodes[GATEWAY].is_drained, platform.nodes[GATEWAY].contact) = (true, NodeQueryResult::Gone);
    });
    let unconfigured = after(|platform| {
        platform.nodes[HOST].instances = 1;
        platform.nodes[GATEWAY].facts.roles = vec!["host".to_owned()];
    });
    assert_eq!([stopped, unconfigured], ["error tunnel region fra"; 2]);
}

#[test]
fn an_overcommitted_host_is_a_warning() {
    let with_reserved = |bytes| {
        after(|platform| {
            let host = &mut platform.nodes[HOST];
            host.facts.host_capacity =
                Some(HostCapacity { memory_bytes: 1 << 30, ..HostCapacity::default() });
            host.reserved_memory_bytes = bytes;
        })
    };
    assert_eq!([1 << 30, 2 << 30].map(with_reserved), ["", "warning overcommit host"]);
}
