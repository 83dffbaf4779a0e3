//! The handover of volumes from one instance to the next, in virtual time.
#![allow(clippy::unwrap_used, reason = "tests")]

use super::plan::{Action, DesiredService, Situation, load_of, plan};
use super::simulation::{Behaviour, Simulation, regions};
use super::verdict::{Verdict, judge};
use crate::apps::quorum::ServerKind;
use crate::state::store::objects::Cause;
use crate::state::world::InstanceState;
use atoll_model::{ObjectId, ServiceSpec, Volume};
use std::collections::BTreeSet;

/// A database whose first revision runs.
fn database(instances: u32) -> Simulation {
    let mut simulation = Simulation::new(&[("fra1-a", "fra"), ("fra1-b", "fra")]);
    simulation.has_volumes = true;
    simulation.target = Some((1, regions(&[("fra", instances)])));
    simulation.until(10_000, |s| s.settled(1));
    simulation
}

/// Deploys revision 2 until the deploy ends; `each` sees every step. Undoes a deploy that fails, and returns its cause.
fn deploy(
    simulation: &mut Simulation,
    behaviour: Behaviour,
    mut each: impl FnMut(&Simulation),
) -> Option<Cause> {
    let (start, regions) = (simulation.now_ms, simulation.target.clone().unwrap().1);
    simulation.behaviour.insert(2, behaviour);
    simulation.target = Some((2, regions.clone()));
    simulation.until(3_600_000, |s| {
        each(s);
        s.verdict_of(Some(1), Some(2), start) != Verdict::Underway
    });
    let Verdict::Failed(cause) = simulation.verdict_of(Some(1), Some(2), start) else { return None };
    simulation.condemned.insert(2);
    simulation.target = Some((1, regions));
    Some(cause)
}

#[test]
fn the_old_instance_serves_until_the_new_one_has_its_image() {
    for stops_first in [false, true] {
        let mut simulation = database(1);
        simulation.stops_first = stops_first;
        let mut steps_without_service = 0;
        let cause = deploy(&mut simulation, Behaviour::Pulls(40_000), |s| {
            steps_without_service += u32::from(s.serving("fra") == 0);
        });
        assert_eq!((cause, simulation.volumes.len()), (None, 1));
        assert!(steps_without_service <= 12, "{steps_without_service}: {:#?}", simulation.log);
    }
}

#[test]
fn a_cluster_across_regions_keeps_its_quorum() {
    let serving =
        |s: &Simulation| ["ams", "fra", "sin"].map(|region| s.serving(region)).iter().sum::<usize>();
    for (behaviour, drain_ms, succeeds) in [
        (Behaviour::Works, 500, true),
        (Behaviour::Pulls(40_000), 200_000, true),
        (Behaviour::Exits(300), 500, false),
    ] {
        let mut simulation = Simulation::new(&[("ams1-a", "ams"), ("fra1-a", "fra"), ("sin1-a", "sin")]);
        (simulation.has_volumes, simulation.may_cluster, simulation.drain_ms) = (true, true, drain_ms);
        simulation.target = Some((1, regions(&[("ams", 2), ("fra", 1), ("sin", 2)])));
        simulation.until(10_000, |s| s.settled(1));
        let cause = deploy(&mut simulation, behaviour, |s| assert!(serving(s) >= 4, "{:#?}", s.log));
        assert_eq!(cause.is_none(), succeeds, "{cause:?}");
        simulation.until(60_000, |s| serving(s) == 5);
    }
}

#[test]
fn an_app_waits_for_its_server_that_stops_first() {
    let mut simulation = database(1);
    simulation.target = Some((2, regions(&[("fra", 1)])));
    let service = |name: &str| {
        let mut service = DesiredService { cluster: name.parse().unwrap(), ..simulation.wanted() };
        service.target.as_mut().unwrap().has_volumes = name.ends_with("db");
        service
    };
    let mut broker = service("o/a/broker");
    let target = broker.target.as_mut().unwrap();
    (target.stops_first, target.is_server) = (true, true);
    let mut services = [broker, service("o/a/client"), service("o/a/db"), service("o/b/client")];
    let placed = |services: &[DesiredService]| {
        let actions = plan(services, &load_of(services), &simulation.situation(&BTreeSet::new()));
        Vec::from_iter(actions.into_iter().filter_map(|action| {
            if let Action::Place { cluster, .. } = action { Some(cluster.to_string()) } else { None }
        }))
    };
    assert_eq!(placed(&services), ["o/a/db", "o/b/client"]);

    let mut follower = services.clone();
    follower[0].target.as_mut().unwrap().volume_host = Some("fra1-a".parse().unwrap());
    assert!(placed(&follower).contains(&"o/a/client".to_owned()));

    let mut starting = services.clone();
    let revision = starting[0].target.as_ref().unwrap().revision.clone();
    let successor = &mut starting[0].placed[0].placement;
    (successor.revision, successor.instance) = (revision, "i-01k5xj4q0nv00k4gh0gpyeqyv6".parse().unwrap());
    successor.placed_ms = simulation.now_ms;
    assert!(!placed(&starting).contains(&"o/a/client".to_owned()));
    starting[0].placed[0].placement.placed_ms = 0;
    let (now_ms, none) = (simulation.now_ms + 3_600_000, BTreeSet::new());
    let actions = plan(&starting, &load_of(&starting), &Situation { now_ms, ..simulation.situation(&none) });
    assert!(
        actions
            .iter()
            .any(|action| matches!(action, Action::Place { cluster, .. } if *cluster == starting[1].cluster))
    );

    services[0].placed[0].placement.host = "lost".parse().unwrap();
    assert!(placed(&services).contains(&"o/a/client".to_owned()));
}

#[test]
fn a_service_is_replaced_after_its_dependencies() {
    let mut simulation = database(1);
    simulation.target = Some((2, regions(&[("fra", 1)])));
    // Each service is its name, followed by those of its dependencies. All have volumes.
    let placed = |services: &[&str]| {
        let services = Vec::from_iter(services.iter().map(|names| {
            let (name, others) = names.split_once(' ').unwrap_or((names, ""));
            let cluster = format!("o/a/{name}").parse().unwrap();
            let mut service = DesiredService { cluster, ..simulation.wanted() };
            let target = service.target.as_mut().unwrap();
            target.depends_on = others.split_whitespace().map(|name| name.parse().unwrap()).collect();
            (target.is_server, target.is_database) = (true, name == "db");
            service.placed.retain(|_| name != "added");
            service
        }));
        let actions = plan(&services, &load_of(&services), &simulation.situation(&BTreeSet::new()));
        Vec::from_iter(actions.into_iter().filter_map(|action| {
            if let Action::Place { cluster, .. } = action { Some(cluster.service.to_string()) } else { None }
        }))
    };
    assert_eq!(placed(&["api search", "search", "web api"]), ["search"]);
    assert_eq!(placed(&["added search", "search"]), ["search"]);
    assert_eq!(placed(&["added"]), ["added"]);
    assert_eq!(placed(&["db", "web"]), ["db"], "a database is assumed to be a dependency");
    assert_eq!(placed(&["db web", "web"]), ["web"], "unless the manifest says the opposite");
    assert_eq!(placed(&["a b", "b a", "c gone"]), ["a", "b", "c"]);
}

#[test]
fn services_that_run_the_same_server_take_turns() {
    let member = |simulation: &Simulation, name: &str, port| {
        let spec = ServiceSpec {
            run: vec!["server".to_owned()],
            port: Some(port),
            network_identity: true,
            volumes: vec![Volume::named("data".parse().unwrap())],
            ..ServiceSpec::default()
        };
        let mut service = DesiredService { cluster: name.parse().unwrap(), ..simulation.wanted() };
        service.target.as_mut().unwrap().server_kind = ServerKind::of(&spec);
        service
    };
    let replaced = |simulation: &Simulation, services: &[DesiredService]| {
        let actions = plan(services, &load_of(services), &simulation.situation(&BTreeSet::new()));
        Vec::from_iter(actions.into_iter().filter_map(|action| {
            if let Action::Place { cluster, .. } = action { Some(cluster.to_string()) } else { None }
        }))
    };
    let mut simulation = database(1);
    simulation.target = Some((2, regions(&[("fra", 1)])));
    let services = [("o/a/one", 1), ("o/a/two", 1), ("o/a/other", 2), ("o/b/two", 1)]
        .map(|(name, port)| member(&simulation, name, port));
    assert_eq!(replaced(&simulation, &services), ["o/a/one", "o/a/other", "o/b/two"]);

    // An idle member comes first.
    let mut joining = services[1].clone();
    joining.target.as_mut().unwrap().was_idle = true;
    assert_eq!(replaced(&simulation, &[services[0].clone(), joining]), ["o/a/two"]);

    // A member that is down comes first, and alone.
    let mut down = services[1].clone();
    down.placed[0].placement.instance = atoll_model::InstanceId::from_parts(9, 9);
    assert_eq!(replaced(&simulation, &[services[0].clone(), down]), ["o/a/two"]);

    // Members that run and fail their checks are not stopped together.
    let set_state = |simulation: &mut Simulation, state, time_ms| {
        let old = &services[0].placed[0].placement;
        let mut seen = simulation.world.instances.get(&old.instance).unwrap().clone();
        (seen.state, seen.facts.pid) = (state, 1);
        simulation.world.instances.insert(&old.instance, seen);
        simulation.memory.observe_instance(time_ms, &simulation.world, old);
    };
    set_state(&mut simulation, InstanceState::Healthy, 0);
    set_state(&mut simulation, InstanceState::Unhealthy, 1);
    assert_eq!(replaced(&simulation, &services[..2]), ["o/a/one"]);

    // Of those, the one that has failed first begins.
    let mut first = services[1].clone();
    let seen = simulation.world.instances.get(&first.placed[0].placement.instance).unwrap().clone();
    first.placed[0].placement.instance = atoll_model::InstanceId::from_parts(8, 8);
    simulation.world.instances.insert(&first.placed[0].placement.instance, seen);
    assert_eq!(replaced(&simulation, &[services[0].clone(), first]), ["o/a/two"]);

    // `two` has begun, while `one` still has its old instance.
    let waiting = services[0].clone();
    simulation.step();
    let busy = member(&simulation, "o/a/two", 1);
    assert_eq!(replaced(&simulation, &[waiting.clone(), busy.clone()]), [""; 0]);

    // `one` fails its checks for lack of a quorum, and still waits.
    let (pair, start_ms) = ([waiting, busy], simulation.now_ms);
    set_state(&mut simulation, InstanceState::Healthy, 0);
    set_state(&mut simulation, InstanceState::Unhealthy, start_ms + 1);
    simulation.now_ms += simulation.timing.healthy_deadline_ms / 2;
    let successor = &pair[1].placed.iter().max_by_key(|placed| placed.placement.placed_ms).unwrap().placement;
    let running = simulation.world.instances.get(&pair[0].placed[0].placement.instance).unwrap().clone();
    simulation.world.instances.insert(&successor.instance, running);
    assert_eq!(replaced(&simulation, &pair), [""; 0]);

    // It does not wait for long if it has failed them before.
    set_state(&mut simulation, InstanceState::Healthy, 0);
    set_state(&mut simulation, InstanceState::Unhealthy, 0);
    assert_eq!(replaced(&simulation, &pair), ["o/a/one"]);
}

#[test]
fn files_that_never_arrive_stop_nothing() {
    let mut simulation = database(1);
    let before = simulation.placements.clone();
    let cause = deploy(&mut simulation, Behaviour::Pulls(u64::MAX), |s| assert_eq!(s.healthy("fra", 1), 1));
    assert_eq!(cause.unwrap().stopped, []);
    simulation.until(5_000, |s| s.placements == before);
}

#[test]
fn a_service_that_shares_volumes_waits_as_long_as_their_owner_may_start() {
    let mut simulation = Simulation::new(&[("fra1-a", "fra")]);
    let start = simulation.now_ms;
    simulation.has_volumes = true;
    simulation.behaviour.insert(1, Behaviour::Pulls(u64::MAX));
    simulation.target = Some((1, regions(&[("fra", 1)])));
    simulation.until(3_600_000, |s| s.verdict(Some(1), start) != Verdict::Underway);

    let mut sharer = simulation.wanted();
    let mut owner = DesiredService { cluster: "default/shop/db".parse().unwrap(), ..sharer.clone() };
    owner.target.as_mut().unwrap().grace_ms = u64::MAX;
    let target = sharer.target.as_mut().unwrap();
    (target.has_volumes, target.requirements.shares_volumes) = (false, true);
    let mut deploy = Simulation::deploy_record(None, Some(1), start);
    let none = BTreeSet::new();
    let situation = simulation.situation(&none);
    assert!(matches!(judge(&deploy, &[&sharer, &owner], &situation), Verdict::Failed(_)));
    deploy.services.insert(owner.cluster.service.clone(), deploy.services[&sharer.cluster.service].clone());
    assert_eq!(judge(&deploy, &[&sharer, &owner], &situation), Verdict::Underway);
}

#[test]
fn a_single_writer_on_a_lost_host_is_fenced_only_while_its_volumes_are_there() {
    let mut simulation = Simulation::new(&[("fra1-a", "fra")]);
    simulation.target = Some((1, regions(&[("fra", 1)])));
    simulation.until(20_000, |s| s.healthy("fra", 1) == 1);
    let (mut sharer, none) = (simulation.wanted(), BTreeSet::new());
    sharer.placed[0].placement.host = "fra1-lost".parse().unwrap();
    for (volume_host, is_fenced) in [("fra1-lost", true), ("fra1-a", false)] {
        let target = sharer.target.as_mut().unwrap();
        (target.stops_first, target.volume_host) = (true, Some(volume_host.parse().unwrap()));
        assert_eq!(simulation.situation(&none).is_fenced(&sharer, &sharer.placed[0].placement), is_fenced);
    }
}

#[test]
fn a_program_that_fails_after_the_handover_gives_the_volumes_back() {
    let mut simulation = database(2);
    let cause = deploy(&mut simulation, Behaviour::Exits(300), |s| assert!(s.serving("fra") >= 1));
    assert_eq!(cause.unwrap().stopped, ["web".parse().unwrap()]);
    simulation.until(20_000, |s| s.healthy("fra", 1) == 2 && s.placements.len() == 2);
    assert_eq!(simulation.volumes.len(), 2);
}

#[test]
fn a_long_stop_of_the_old_instance_does_not_fail_the_deploy() {
    let mut simulation = database(1);
    simulation.drain_ms = 600_000;
    assert_eq!(deploy(&mut simulation, Behaviour::Works, |_| ()), None);
}

#[test]
fn hosts_of_the_previous_version_still_hand_over() {
    let mut simulation = database(2);
    simulation.has_old_hosts = true;
    assert_eq!(deploy(&mut simulation, Behaviour::Works, |s| assert!(s.serving("fra") >= 1)), None);
}

#[test]
fn volumes_are_created_once_and_missing_data_fails_a_deploy() {
    let mut simulation = database(1);
    assert!(!simulation.volumes[0].is_new);
    simulation.on_disk.clear();
    simulation.step();
    let cause = deploy(&mut simulation, Behaviour::Works, |s| assert_eq!(s.serving("fra"), 0)).unwrap();
    assert!(cause.message.contains("MISSING"), "{cause:?}");
    simulation.until(5_000, |s| s.placements.len() == 1);
    assert_eq!((simulation.volumes.len(), simulation.on_disk.len()), (1, 0));
}

#[test]
fn a_scale_down_neither_changes_the_data_nor_stops_the_last_healthy_instance() {
    let mut simulation = database(2);
    let (first, start) = (simulation.volumes[0].clone(), simulation.now_ms);
    simulation.on_disk.remove(&first.id);
    simulation.until(5_000, |s| s.healthy("fra", 1) == 1);
    simulation.target = Some((1, regions(&[("fra", 1)])));
    simulation.until(3_600_000, |s| s.verdict_of(Some(1), Some(1), start) != Verdict::Underway);
    let verdict = simulation.verdict_of(Some(1), Some(1), start);
    assert!(
        matches!(&verdict, Verdict::Failed(cause) if cause.message.contains(first.id.as_str())),
        "{verdict:?}"
    );
    assert_eq!((simulation.placements.len(), simulation.serving("fra")), (2, 1));
}

#[test]
fn a_deploy_with_fewer_instances_keeps_the_first_volumes() {
    for rotation in 0..3 {
        let mut simulation = database(3);
        simulation.volumes.rotate_left(rotation);
        let first = simulation.volumes[0].id.clone();
        simulation.target = Some((1, regions(&[("fra", 1)])));
        assert_eq!(deploy(&mut simulation, Behaviour::Works, |s| assert!(s.serving("fra") >= 1)), None);
        simulation.until(5_000, |s| s.placements.len() == 1);
        assert_eq!(simulation.placements.values().next().unwrap().volumes, Some(first));
    }
}

#[test]
fn a_service_that_gets_its_first_volume_is_replaced_without_a_pause() {
    let mut simulation = Simulation::new(&[("fra1-a", "fra")]);
    simulation.target = Some((1, regions(&[("fra", 1)])));
    simulation.until(10_000, |s| s.settled(1));
    simulation.has_volumes = true;
    assert_eq!(deploy(&mut simulation, Behaviour::Works, |s| assert!(s.serving("fra") >= 1)), None);
}

#[test]
fn a_failed_deploy_is_undone_on_a_host_that_was_drained_meanwhile() {
    let mut simulation = database(1);
    simulation.behaviour.insert(2, Behaviour::NeverHealthy);
    simulation.target = Some((2, regions(&[("fra", 1)])));
    simulation.until(60_000, |s| s.serving("fra") == 0);
    let host = simulation.volumes[0].host.clone();
    simulation.world.nodes.get_mut(&host).unwrap().facts.draining = true;
    simulation.drained.insert(host);
    simulation.condemned.insert(2);
    simulation.target = Some((1, regions(&[("fra", 1)])));
    simulation.until(60_000, |s| s.settled(1));
    assert_eq!(simulation.volumes.len(), 1);
}

#[test]
fn a_failed_deploy_names_the_volumes_that_keep_it_on_a_host_without_an_engine() {
    let mut simulation = database(1);
    let set = simulation.volumes[0].clone();
    simulation.world.nodes.get_mut(&set.host).unwrap().facts.host_features = Some(Default::default());
    let message = deploy(&mut simulation, Behaviour::NeverHealthy, |_| ()).unwrap().message;
    assert!(message.contains(&format!("`atoll volumes move {}`", set.id)), "{message}");
}

#[test]
fn a_restore_does_not_wait_for_the_stop_timeout_of_a_lost_host() {
    let mut simulation = database(1);
    simulation.drain_ms = 900_000;
    let (lost, restored) = (simulation.volumes[0].host.clone(), ObjectId::from_parts(1, 1));
    simulation.kill_host(lost.as_str());
    simulation.volumes[0].host = if lost.as_str() == "fra1-a" { "fra1-b" } else { "fra1-a" }.parse().unwrap();
    simulation.volumes[0].id = restored.clone();
    simulation.on_disk.insert(restored.clone());
    simulation.restart = Some(restored);
    simulation.until(60_000, |s| s.placements.values().all(|p| p.host != lost) && s.healthy("fra", 1) == 1);
}
