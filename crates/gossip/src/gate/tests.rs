#![allow(clippy::unwrap_used, reason = "tests")]
use super::*;
use crate::core::tests::{desired, exchange};
use crate::core::{Core, DesiredChange};
use crate::hub::Subscription;
use crate::membership::Member;
use crate::persist::tests::restarted;
use crate::quarantine::{Applier, Quarantine};
use crate::records::Limits;
use crate::simulation::keys::{TestNode, core_for};
use atoll_wire::Message;
use atoll_wire::gossip::Trial;

/// An edge that can't apply the body `bad`.
struct Edge {
    node: TestNode,
    core: Core,
    records: Subscription,
    quarantine: Arc<Quarantine>,
    applier: Applier,
    report: Trial,
    /// Whether it takes its turns, and whether the others take it for alive.
    runs: bool,
    is_member: bool,
}

/// Control, and an edge at each of the sites `fra1`, `sin1` and `was1`.
struct Platform {
    control: Core,
    edges: [Edge; 3],
    revision: u64,
    now: Duration,
}

impl Platform {
    fn new() -> Self {
        let edge = |region: &str| {
            let node = TestNode::new(&format!("{region}-edge"), region, &[Role::Edge]);
            let (core, quarantine) = (core_for(&node, Limits::default(), 1), Arc::<Quarantine>::default());
            let (records, applier) = (core.subscribe(&STAGED).on_trial(), quarantine.applier());
            Edge {
                node,
                core,
                records,
                quarantine,
                applier,
                report: Trial::default(),
                runs: true,
                is_member: true,
            }
        };
        let control = core_for(&TestNode::new("ctl", "fra", &[Role::Control]), Limits::default(), 1);
        let mut platform =
            Self { control, edges: ["fra", "sin", "was"].map(edge), revision: 0, now: Duration::ZERO };
        platform.publish(1, [desired("shop", 0, Some(b"one"))]);
        platform
    }

    fn publish(&mut self, epoch: u64, changes: impl IntoIterator<Item = DesiredChange>) {
        self.revision += 1;
        let changes = changes.into_iter().map(|change| DesiredChange { revision: self.revision, ..change });
        self.control.publish_desired(epoch, changes.collect(), 0).unwrap();
        self.pass(0);
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        let member = |edge: &Edge| {
            let RecordSigner { node: name, site, region, roles, .. } =
                RecordSigner::clone(&edge.core.state().gate.own);
            Member { name, address: ([127, 0, 0, 1], 1).into(), generation: 1, site, region, roles }
        };
        let alive = self.edges.iter().filter(|edge| edge.is_member).map(member).collect();
        let members = Members { by_scope: [(Scope::Global, alive)].into() };
        for _ in 0..4 {
            for edge in self.edges.iter_mut().rev().filter(|edge| edge.runs) {
                exchange(&edge.core, &self.control, 0, || false);
                for entry in edge.records.take() {
                    let _reported =
                        edge.applier.apply(&entry, || if entry.body == "bad" { Err("no") } else { Ok(()) });
                }
                crate::staging::turn(&edge.core, &edge.quarantine, self.now, &members, &mut edge.report);
                edge.core.flush(0);
            }
        }
    }

    /// What the readers at each edge see of a cluster.
    fn seen(&self, key: &str) -> [bytes::Bytes; 3] {
        self.edges.each_ref().map(|edge| seen(&edge.core, key))
    }
}

fn seen(core: &Core, key: &str) -> bytes::Bytes {
    let listed = core.entries(Kind::CLUSTER).into_iter().find(|entry| &*entry.key == key);
    let [listed, found] =
        [listed, core.find(Kind::CLUSTER, &Scope::Global, key)].map(|one| one.map(|one| one.body.clone()));
    assert_eq!(listed, found);
    found.unwrap_or_default()
}

fn rollout(key: &str, body: Rollout) -> DesiredChange {
    DesiredChange { kind: Kind::ROLLOUT, body: Some(body.encode_to_vec().into()), ..desired(key, 0, None) }
}

fn confirmation(confirmed_ms: u64) -> DesiredChange {
    rollout(CONFIRMED_KEY, Rollout { confirmed_ms, ..Rollout::default() })
}

fn many(count: usize, body: Option<&'static [u8]>) -> impl Iterator<Item = DesiredChange> {
    (0..count).map(move |n| desired(&format!("app{n:03}"), 0, body))
}

#[test]
fn what_fails_at_the_first_site_goes_no_further_and_holds_up_nothing_else() {
    let mut platform = Platform::new();
    platform.publish(1, [desired("shop", 0, Some(b"bad")), desired("blog", 0, Some(b"new"))]);
    platform.pass(3600);
    assert_eq!(platform.seen("shop"), ["bad", "one", "one"]);
    assert_eq!(platform.seen("blog"), ["new"; 3]);
    let Edge { node, core, .. } = &platform.edges[2];
    assert_eq!(seen(&restarted(node, core), "shop"), "one");
    // A rotation of the root signs everything again.
    platform
        .control
        .publish_desired(2, vec![desired("shop", 2, Some(b"bad")), desired("zoo", 2, Some(b"new"))], 0)
        .unwrap();
    platform.pass(3600);
    assert_eq!(platform.seen("shop"), ["bad", "one", "one"]);
    platform.publish(2, [desired("shop", 0, Some(b"two"))]);
    assert_eq!(platform.seen("shop"), ["two"; 3]);
}

#[test]
fn more_failures_than_a_report_lists_are_all_stopped_until_the_operator_confirms() {
    let mut platform = Platform::new();
    platform.publish(1, many(150, Some(b"bad")));
    platform.pass(3600);
    assert_eq!(platform.seen("app149"), ["bad", "", ""]);
    platform.publish(1, [confirmation(1)]);
    assert_eq!(platform.seen("app149"), ["bad"; 3]);
}

#[test]
fn the_operator_chooses_the_first_site_or_none() {
    let mut platform = Platform::new();
    platform.publish(1, [rollout(STAGING_KEY, Rollout { first_site: "was1".into(), ..Rollout::default() })]);
    platform.publish(1, [desired("shop", 0, Some(b"bad"))]);
    assert_eq!(platform.seen("shop"), ["one", "one", "bad"]);
    platform.publish(1, [rollout(STAGING_KEY, Rollout { unstaged: true, ..Rollout::default() })]);
    assert_eq!(platform.seen("shop"), ["bad"; 3]);
}

#[test]
fn a_first_site_that_dies_is_waited_for_and_then_replaced() {
    let mut platform = Platform::new();
    platform.edges[0].runs = false;
    platform.publish(
        1,
        [
            desired("shop", 0, Some(b"bad")),
            DesiredChange { kind: Kind::DENIAL, ..desired("thief", 0, Some(b"")) },
        ],
    );
    assert_eq!(platform.edges[2].core.entries(Kind::DENIAL).len(), 1, "denials never wait");
    platform.edges[0].is_member = false;
    platform.pass(14);
    assert_eq!(platform.seen("shop"), ["one"; 3]);
    platform.pass(1);
    platform.pass(3600);
    assert_eq!(platform.seen("shop"), ["one", "bad", "one"]);
}

#[test]
fn a_first_site_that_keeps_silent_holds_nothing_up_for_long() {
    let mut platform = Platform::new();
    platform.edges[0].runs = false;
    platform.publish(1, [desired("shop", 0, Some(b"two"))]);
    platform.pass(29);
    assert_eq!(platform.seen("shop"), ["one"; 3]);
    platform.pass(1);
    assert_eq!(platform.seen("shop"), ["one", "two", "two"]);
}

#[test]
fn many_records_vanish_only_with_a_new_confirmation() {
    let mut platform = Platform::new();
    let count = |platform: &Platform| platform.edges[2].core.entries(Kind::CLUSTER).len();
    platform.publish(1, many(99, Some(b"app")).chain([confirmation(1)]));
    platform.publish(2, many(80, Some(b"app")).chain([confirmation(1)]));
    assert_eq!(count(&platform), 80, "a fifth may");
    platform.publish(3, many(60, Some(b"app")).chain([confirmation(1)]));
    platform.pass(3600);
    assert_eq!(count(&platform), 80);
    let Edge { node, core, .. } = &platform.edges[2];
    assert_eq!(restarted(node, core).entries(Kind::CLUSTER).len(), 80);
    platform.publish(3, [confirmation(2)]);
    assert_eq!(count(&platform), 60);
    platform.publish(3, many(60, None));
    assert_eq!(count(&platform), 0, "deletions name what they remove");
}
