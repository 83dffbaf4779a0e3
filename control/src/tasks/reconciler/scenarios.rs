#![allow(clippy::unwrap_used, reason = "tests")]

use super::plan::{load_of, plan};
use super::simulation::{Behaviour, Simulation, regions, revision};
use super::verdict::Verdict;

const TWO_REGIONS: &[(&str, &str)] = &[("fra1-host", "fra"), ("fra2-host", "fra"), ("was1-host", "was")];

fn deployed(list: &[(&str, u32)]) -> Simulation {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.target = Some((1, regions(list)));
    simulation.until(10_000, |s| s.settled(1));
    simulation
}

#[test]
fn a_first_deploy_places_all_at_once_and_spreads() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.target = Some((1, regions(&[("fra", 2), ("was", 1)])));
    simulation.step();
    assert_eq!(simulation.placements.len(), 3);
    let hosts: std::collections::BTreeSet<_> =
        simulation.placements.values().map(|p| p.host.as_str()).collect();
    assert_eq!(hosts.len(), 3, "spread over the hosts: {hosts:?}");
    let took_ms = simulation.until(10_000, |s| s.settled(1));
    assert!(took_ms < simulation.timing.min_healthy_ms + 1_000, "{took_ms}");
}

#[test]
fn containers_avoid_a_host_without_an_engine() {
    for has_volumes in [false, true] {
        let mut simulation = Simulation::new(TWO_REGIONS);
        simulation.has_volumes = has_volumes;
        simulation.world.nodes.get_mut("fra1-host").unwrap().facts.host_features = Some(Default::default());
        simulation.target = Some((1, regions(&[("fra", 3)])));
        simulation.until(10_000, |s| s.settled(1));
        assert!(simulation.placements.values().all(|p| p.host.as_str() == "fra2-host"));
    }
}

#[test]
fn containers_wait_for_the_only_host_with_an_engine() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.world.nodes.get_mut("fra1-host").unwrap().facts.host_features = Some(Default::default());
    simulation.target = Some((1, regions(&[("fra", 1)])));
    simulation.until(10_000, |s| s.settled(1));
    simulation.drained.insert("fra2-host".parse().unwrap());
    simulation.target = Some((2, regions(&[("fra", 1)])));
    let start = simulation.now_ms;
    simulation.until(120_000, |s| matches!(s.verdict(Some(2), start), Verdict::Failed(_)));
    let verdict = format!("{:?}", simulation.verdict(Some(2), start));
    assert!(verdict.contains("no live host to run a container (fra2-host: drained"), "{verdict}");
    assert_eq!((simulation.placements.len(), simulation.healthy("fra", 1)), (1, 1));
}

#[test]
fn a_container_is_not_stopped_for_one_that_no_engine_could_start() {
    let mut simulation = deployed(&[("was", 1)]);
    simulation.stops_first = true;
    simulation.world.nodes.get_mut("was1-host").unwrap().facts.host_features = Some(Default::default());
    simulation.target = Some((2, regions(&[("was", 1)])));
    let start = simulation.now_ms;
    (0..10).for_each(|_| simulation.step());
    let verdict = format!("{:?}", simulation.verdict(Some(2), start));
    assert!(verdict.contains("ContainerEngine"), "{verdict}");
    assert_eq!((simulation.placements.len(), simulation.serving("was")), (1, 1));
}

#[test]
fn a_roll_replaces_one_by_one_and_never_loses_capacity() {
    let mut simulation = deployed(&[("fra", 3), ("was", 1)]);
    simulation.target = Some((2, regions(&[("fra", 3), ("was", 1)])));
    simulation.until(60_000, |s| {
        assert!(s.serving("fra") >= 3, "{:#?}", s.log);
        assert!(s.serving("was") >= 1, "{:#?}", s.log);
        assert!(s.placements.values().filter(|p| p.region.as_str() == "fra").count() <= 4 + 1);
        s.settled(2)
    });
    assert_eq!((simulation.healthy("fra", 2), simulation.healthy("fra", 1)), (3, 0));
}

#[test]
fn an_old_instance_is_drained_only_after_the_new_one_has_settled() {
    let mut simulation = deployed(&[("was", 1)]);
    simulation.log.clear();
    simulation.target = Some((2, regions(&[("was", 1)])));
    simulation.until(20_000, |s| s.settled(2));
    let at = |word: &str| simulation.log.iter().find(|(_, text)| text.starts_with(word)).unwrap().0;
    assert!(at("drain") - at("place") >= 500 + simulation.timing.settle_ms, "{:?}", simulation.log);
}

#[test]
fn a_deploy_that_exits_fails_with_its_last_words_within_a_second() {
    let mut simulation = deployed(&[("fra", 2)]);
    simulation.behaviour.insert(2, Behaviour::Exits(400));
    simulation.target = Some((2, regions(&[("fra", 2)])));
    let start = simulation.now_ms;
    let took_ms = simulation.until(10_000, |s| matches!(s.verdict(Some(2), start), Verdict::Failed(_)));
    // Two starts of 400 ms each.
    assert!(took_ms <= 2 * 400 + 1_000, "{took_ms}");
    let Verdict::Failed(cause) = simulation.verdict(Some(2), start) else { panic!() };
    assert_eq!(cause.exit_status, Some(7));
    assert_eq!(cause.output.last().unwrap(), "the database is not there");
    assert_eq!(cause.region.unwrap().as_str(), "fra");
    assert_eq!(simulation.serving("fra"), 2, "the old revision still serves");

    // The roll-back: the target goes back, the new revision is condemned.
    simulation.condemned.insert(2);
    simulation.target = Some((1, regions(&[("fra", 2)])));
    simulation.log.clear();
    simulation.until(10_000, |s| {
        assert_eq!(s.serving("fra"), 2);
        s.settled(1)
    });
    assert_eq!(simulation.placements.len(), 2);
    assert!(simulation.log.iter().all(|(_, text)| !text.starts_with("place")), "{:?}", simulation.log);
}

/// It passes its checks each time, and would be called healthy by who looks at the wrong moment.
#[test]
fn a_program_that_ends_seconds_after_its_start_fails_the_deploy_and_takes_no_place() {
    let mut simulation = deployed(&[("fra", 1)]);
    simulation.behaviour.insert(2, Behaviour::Exits(5_000));
    simulation.target = Some((2, regions(&[("fra", 1)])));
    let start = simulation.now_ms;
    let took_ms = simulation.until(30_000, |s| {
        assert_eq!(s.healthy("fra", 1), 1, "{:#?}", s.log);
        assert_ne!(s.verdict(Some(2), start), Verdict::Settled);
        matches!(s.verdict(Some(2), start), Verdict::Failed(_))
    });
    assert!(took_ms <= 2 * 5_000 + 1_000, "{took_ms}");
}

#[test]
fn a_deploy_does_not_wait_for_ever_for_an_instance_that_an_earlier_one_has_placed() {
    for behaviour in [Behaviour::NeverHealthy, Behaviour::Exits(100)] {
        let mut simulation = deployed(&[("fra", 1)]);
        simulation.behaviour.insert(2, behaviour);
        simulation.target = Some((2, regions(&[("fra", 1)])));
        simulation.step();
        let start = simulation.now_ms + 1;
        simulation.until(simulation.timing.healthy_deadline_ms + 5_000, |s| {
            assert_eq!(s.healthy("fra", 1), 1, "{:#?}", s.log);
            matches!(s.verdict_of(Some(2), Some(2), start), Verdict::Failed(_))
        });
    }
}

#[test]
fn a_restart_replaces_what_runs_the_same_and_an_alike_revision_does_not() {
    let mut simulation = deployed(&[("fra", 2)]);
    let before: Vec<_> = simulation.placements.keys().cloned().collect();
    let start = simulation.now_ms;
    simulation.alike.insert(1);
    simulation.target = Some((2, regions(&[("fra", 2)])));
    simulation.step();
    assert_eq!(simulation.verdict_of(Some(1), Some(2), start + 1), Verdict::Settled);
    simulation.restart = Some(atoll_model::ObjectId::from_parts(1, 1));
    simulation.until(60_000, |s| {
        assert!(s.serving("fra") >= 2, "{:#?}", s.log);
        s.settled(2) && s.placements.len() == 2
    });
    assert!(simulation.placements.keys().all(|instance| !before.contains(instance)));
}

#[test]
fn a_failure_in_one_region_rolls_back_what_another_has_replaced() {
    let mut simulation = deployed(&[("fra", 1), ("was", 1)]);
    simulation.target = Some((2, regions(&[("fra", 1), ("was", 1)])));
    simulation.until(20_000, |s| s.settled(2));
    simulation.condemned.insert(2);
    simulation.target = Some((1, regions(&[("fra", 1), ("was", 1)])));
    simulation.until(20_000, |s| {
        assert!(s.serving("fra") >= 1 && s.serving("was") >= 1, "{:#?}", s.log);
        s.settled(1)
    });
}

#[test]
fn a_failed_first_deploy_leaves_nothing() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.behaviour.insert(1, Behaviour::NeverHealthy);
    simulation.target = Some((1, regions(&[("fra", 2)])));
    let start = simulation.now_ms;
    let took_ms = simulation.until(100_000, |s| matches!(s.verdict(Some(1), start), Verdict::Failed(_)));
    assert!(took_ms >= simulation.timing.healthy_deadline_ms);
    simulation.condemned.insert(1);
    simulation.target = None;
    simulation.until(1_000, |s| s.placements.is_empty());
}

#[test]
fn an_image_that_comes_slowly_fails_no_deploy() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    let takes_ms = 10 * simulation.timing.healthy_deadline_ms;
    simulation.behaviour.insert(1, Behaviour::Pulls(takes_ms));
    simulation.target = Some((1, regions(&[("fra", 2)])));
    let start = simulation.now_ms;
    let took_ms = simulation.until(takes_ms + 20_000, |s| s.verdict(Some(1), start) == Verdict::Settled);
    assert!(took_ms >= takes_ms);
}

#[test]
fn a_deploy_does_not_blame_the_program_for_a_host_that_is_not_heard() {
    for is_cut_off in [false, true] {
        let mut simulation = Simulation::new(TWO_REGIONS);
        simulation.behaviour.insert(1, Behaviour::NeverHealthy);
        simulation.target = Some((1, regions(&[("was", 1)])));
        let start = simulation.now_ms;
        simulation.until(10_000, |s| s.world.instances.iter().next().is_some());
        match is_cut_off {
            true => simulation.world.cut_off.extend(["was1-host".parse().unwrap()]),
            false => simulation.kill_host("was1-host"),
        }
        simulation.until(100_000, |s| matches!(s.verdict(Some(1), start), Verdict::Failed(_)));
        let verdict = format!("{:?}", simulation.verdict(Some(1), start));
        assert!(verdict.contains("control has lost contact with host was1-host"), "{verdict}");
    }
}

#[test]
fn a_deploy_waits_as_long_as_checks_may_fail() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.grace_ms = 3 * simulation.timing.healthy_deadline_ms;
    simulation.behaviour.insert(1, Behaviour::NeverHealthy);
    simulation.target = Some((1, regions(&[("fra", 1)])));
    let start = simulation.now_ms;
    let took_ms = simulation
        .until(simulation.grace_ms + 5_000, |s| matches!(s.verdict(Some(1), start), Verdict::Failed(_)));
    assert!(took_ms >= simulation.grace_ms);
}

#[test]
fn a_region_without_a_host_fails_the_deploy_by_name() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.target = Some((1, regions(&[("sin", 1)])));
    let start = simulation.now_ms;
    simulation.until(100_000, |s| matches!(s.verdict(Some(1), start), Verdict::Failed(_)));
    let Verdict::Failed(cause) = simulation.verdict(Some(1), start) else { panic!() };
    assert!(cause.message.contains("sin"), "{}", cause.message);
}

#[test]
fn a_scale_down_drains_what_is_too_many() {
    let mut simulation = deployed(&[("fra", 3)]);
    simulation.target = Some((1, regions(&[("fra", 1)])));
    simulation.until(10_000, |s| {
        assert!(s.serving("fra") >= 1);
        s.placements.len() == 1
    });
    assert!(simulation.log.iter().any(|(_, text)| text.contains("more than wanted")));
}

#[test]
fn a_new_revision_with_fewer_instances_takes_over() {
    let mut simulation = deployed(&[("fra", 5), ("was", 2)]);
    simulation.target = Some((2, regions(&[("fra", 2), ("was", 1)])));
    simulation.until(60_000, |s| {
        assert!(s.serving("fra") >= 2 && s.serving("was") >= 1, "{:#?}", s.log);
        s.settled(2)
    });
    simulation.until(20_000, |s| s.placements.len() == 3);
    assert_eq!((simulation.healthy("fra", 2), simulation.healthy("was", 2)), (2, 1));
}

#[test]
fn a_roll_spreads_over_the_hosts_again() {
    let mut simulation = deployed(&[("fra", 2)]);
    simulation.target = Some((2, regions(&[("fra", 2)])));
    simulation.until(30_000, |s| s.settled(2) && s.placements.len() == 2);
    let hosts: std::collections::BTreeSet<_> =
        simulation.placements.values().map(|p| p.host.as_str()).collect();
    assert_eq!(hosts.len(), 2, "{hosts:?}");
}

#[test]
fn a_region_is_left_only_when_the_others_can_serve() {
    let mut simulation = deployed(&[("fra", 1)]);
    simulation.log.clear();
    simulation.target = Some((2, regions(&[("was", 1)])));
    simulation.until(20_000, |s| {
        assert!(s.serving("fra") + s.serving("was") >= 1, "{:#?}", s.log);
        s.settled(2)
    });
    assert_eq!(simulation.serving("fra"), 0);
}

#[test]
fn a_lost_hosts_instances_move_within_the_region_after_a_while() {
    let mut simulation = deployed(&[("fra", 2), ("was", 1)]);
    let lost_at = simulation.now_ms;
    simulation.kill_host("fra1-host");
    simulation.kill_host("was1-host");
    simulation.until(60_000, |s| s.now_ms - lost_at > 20_000);
    assert_eq!(simulation.serving("fra"), 1, "not yet given up");
    simulation.until(60_000, |s| s.serving("fra") == 2);
    assert!(simulation.now_ms - lost_at > simulation.timing.host_gone_ms);
    // There is no other host in was: its instance stays where it is, for the host to come back to.
    assert!(simulation.placements.values().any(|p| p.host.as_str() == "was1-host"));
}

#[test]
fn the_first_host_of_a_healed_region_does_not_evict_the_others() {
    let mut simulation = deployed(&[("fra", 2)]);
    let (lost_at, gone_ms) = (simulation.now_ms, simulation.timing.host_gone_ms);
    simulation.kill_host("fra1-host");
    simulation.kill_host("fra2-host");
    simulation.until(3 * gone_ms, |s| s.now_ms - lost_at > 2 * gone_ms);
    simulation.world.nodes.get_mut("fra1-host").unwrap().alive = true;
    let healed_at = simulation.now_ms;
    simulation.until(2 * gone_ms, |s| {
        s.placements.values().filter(|p| p.host.as_str() == "fra1-host").count() == 2
    });
    assert!(simulation.now_ms - healed_at > gone_ms, "{:#?}", simulation.log);
}

#[test]
fn an_instance_stays_if_its_host_returns_while_its_streams_may_live() {
    let mut simulation = deployed(&[("fra", 1)]);
    let before = simulation.placements.clone();
    simulation.kill_host("fra1-host");
    let lost_at = simulation.now_ms;
    simulation.until(60_000, |s| s.now_ms - lost_at > 45_000 && s.serving("fra") == 1);
    simulation.world.nodes.get_mut("fra1-host").unwrap().alive = true;
    simulation.until(10_000, |s| s.placements.len() == 1);
    assert_eq!(simulation.placements, before);
}

#[test]
fn hosts_that_fail_together_are_evicted_one_by_one() {
    let mut simulation = Simulation::new(&[("a", "fra"), ("b", "fra"), ("c", "fra"), ("d", "fra")]);
    simulation.target = Some((1, regions(&[("fra", 4)])));
    simulation.until(10_000, |s| s.settled(1));
    ["a", "b", "c"].into_iter().for_each(|host| simulation.kill_host(host));
    simulation.until(90_000, |s| {
        let on_d = s.placements.values().filter(|p| p.host.as_str() == "d").count();
        assert!(on_d <= s.serving("fra") + 1, "{:#?}", s.log);
        on_d == 4 && s.placements.len() == 4
    });
}

#[test]
fn the_return_of_an_evicted_host_does_not_hasten_the_next_eviction() {
    let mut simulation = Simulation::new(&[("a", "fra"), ("b", "fra"), ("c", "fra")]);
    simulation.target = Some((1, regions(&[("fra", 3)])));
    simulation.until(10_000, |s| s.settled(1));
    ["a", "b"].into_iter().for_each(|host| simulation.kill_host(host));
    simulation.until(40_000, |s| s.placements.len() == 4);
    simulation.world.nodes.get_mut("a").unwrap().alive = true;
    let host = "b".parse().unwrap();
    let took_ms = simulation.until(20_000, |s| s.memory.evicted_for(&host, s.now_ms).is_some());
    assert_eq!(took_ms, 10_000);
}

#[test]
fn an_old_revision_on_a_lost_host_stays_until_the_new_one_serves() {
    let mut simulation = deployed(&[("fra", 1)]);
    let lost_at = simulation.now_ms;
    simulation.kill_host("fra1-host");
    simulation.behaviour.insert(2, Behaviour::Pulls(50_000));
    simulation.target = Some((2, regions(&[("fra", 1)])));
    simulation.until(70_000, |s| s.placements.values().all(|p| p.revision == revision(2)));
    assert!(simulation.now_ms - lost_at > 50_000, "{:#?}", simulation.log);
}

#[test]
fn a_singleton_gets_time_to_stop_after_its_host_returns() {
    let mut simulation = deployed(&[("fra", 1)]);
    let (lost_at, old) = (simulation.now_ms, simulation.placements.keys().next().unwrap().clone());
    simulation.stops_first = true;
    simulation.kill_host("fra1-host");
    simulation.target = Some((2, regions(&[("fra", 1)])));
    simulation.until(200_000, |s| s.now_ms - lost_at > 120_000);
    simulation.world.nodes.get_mut("fra1-host").unwrap().alive = true;
    // The host hears of the drain only now, so the instance is still running.
    simulation.memory.observe_hosts(simulation.now_ms, &simulation.world, simulation.world.nodes.keys());
    let (wanted, none) = ([simulation.wanted()], std::collections::BTreeSet::new());
    assert_eq!(plan(&wanted, &load_of(&wanted), &simulation.situation(&none)), []);
    simulation.until(20_000, |s| s.healthy("fra", 2) == 1 && !s.placements.contains_key(&old));
}

#[test]
fn a_singleton_waits_for_its_lost_host_even_in_a_deploy() {
    for next in [(1, "fra"), (2, "fra"), (1, "was")] {
        let mut simulation = deployed(&[("fra", 1)]);
        let lost_at = simulation.now_ms;
        simulation.stops_first = true;
        simulation.kill_host("fra1-host");
        simulation.target = Some((next.0, regions(&[(next.1, 1)])));
        simulation.until(200_000, |s| s.now_ms - lost_at > 120_000);
        assert_eq!(Vec::from_iter(simulation.placements.values().map(|p| p.host.as_str())), ["fra1-host"]);
        let verdict = format!("{:?}", simulation.verdict_of(Some(1), Some(next.0), lost_at));
        assert_eq!(verdict.contains("atoll nodes remove fra1-host"), next != (1, "fra"), "{verdict}");
        simulation.world.nodes.get_mut("fra1-host").unwrap().alive = true;
        simulation.until(20_000, |s| s.healthy(next.1, next.0) == 1);
    }
}

#[test]
fn a_singleton_that_is_removed_or_scaled_to_zero_stays_until_its_host_is_back() {
    for between in [None, Some((1, regions(&[("fra", 0)])))] {
        let mut simulation = deployed(&[("fra", 1)]);
        let lost_at = simulation.now_ms;
        simulation.stops_first = true;
        simulation.kill_host("fra1-host");
        for (target, until_ms) in [(between, 120_000), (Some((1, regions(&[("fra", 1)]))), 240_000)] {
            simulation.target = target;
            simulation.until(200_000, |s| s.now_ms - lost_at > until_ms);
            assert_eq!(
                Vec::from_iter(simulation.placements.values().map(|p| p.host.as_str())),
                ["fra1-host"]
            );
        }
        simulation.world.nodes.get_mut("fra1-host").unwrap().alive = true;
        simulation.until(20_000, |s| s.healthy("fra", 1) == 1);
    }
}

#[test]
fn a_singleton_that_gets_a_volume_waits_for_its_lost_host() {
    let mut simulation = deployed(&[("fra", 1)]);
    let lost_at = simulation.now_ms;
    (simulation.stops_first, simulation.has_volumes) = (true, true);
    simulation.kill_host("fra1-host");
    simulation.target = Some((2, regions(&[("fra", 1)])));
    simulation.until(200_000, |s| s.now_ms - lost_at > 120_000);
    assert_eq!(Vec::from_iter(simulation.placements.values().map(|p| p.host.as_str())), ["fra1-host"]);
}

#[test]
fn a_broken_old_instance_does_not_hold_up_its_repair() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.behaviour.insert(1, Behaviour::NeverHealthy);
    simulation.target = Some((1, regions(&[("fra", 2)])));
    simulation.until(5_000, |s| s.placements.len() == 2);
    simulation.target = Some((2, regions(&[("fra", 2)])));
    simulation.until(30_000, |s| s.settled(2));
}

#[test]
fn a_drained_hosts_instances_move_first_start_then_drain() {
    let mut simulation = deployed(&[("fra", 3)]);
    let on = |s: &Simulation, host: &str| s.placements.values().filter(|p| p.host.as_str() == host).count();
    simulation.drained.insert("fra1-host".parse().unwrap());
    simulation.log.clear();
    simulation.until(60_000, |s| {
        assert!(s.serving("fra") >= 3, "{:#?}", s.log);
        on(s, "fra1-host") == 0
    });
    simulation.until(10_000, |s| s.settled(1));
    assert_eq!((on(&simulation, "fra2-host"), simulation.serving("fra")), (3, 3));
    assert!(
        simulation.log.iter().any(|(_, text)| text.contains("its host is drained")),
        "{:#?}",
        simulation.log
    );
    // A deploy meanwhile goes to the other host as well, and nothing comes back by itself.
    simulation.target = Some((2, regions(&[("fra", 3)])));
    simulation.until(60_000, |s| s.settled(2));
    simulation.until(20_000, |s| s.placements.len() == 3);
    assert_eq!(on(&simulation, "fra1-host"), 0);
}

#[test]
fn without_another_host_a_drained_hosts_instances_stay_and_a_deploy_there_says_why() {
    let mut simulation = deployed(&[("fra", 1), ("was", 1)]);
    simulation.drained.insert("was1-host".parse().unwrap());
    simulation.log.clear();
    let until_ms = simulation.now_ms + 5_000;
    simulation.until(10_000, |s| s.now_ms > until_ms);
    assert!(simulation.log.is_empty(), "{:?}", simulation.log);
    assert_eq!(simulation.serving("was"), 1);
    simulation.target = Some((2, regions(&[("fra", 1), ("was", 1)])));
    let start = simulation.now_ms;
    simulation.until(100_000, |s| matches!(s.verdict(Some(2), start), Verdict::Failed(_)));
    let Verdict::Failed(cause) = simulation.verdict(Some(2), start) else { panic!() };
    assert!(cause.message.contains("was1-host: drained"), "{}", cause.message);
    assert_eq!(simulation.serving("was"), 1, "what ran there still does");
}

#[test]
fn a_scale_settles_when_there_are_so_many_whatever_was_sick_before() {
    let mut simulation = deployed(&[("fra", 2)]);
    let start = simulation.now_ms;
    let same = |s: &Simulation| s.verdict_of(Some(1), Some(1), start);
    simulation.target = Some((1, regions(&[("fra", 4)])));
    assert_eq!(same(&simulation), Verdict::Underway);
    simulation.until(20_000, |s| same(s) == Verdict::Settled);
    assert_eq!(simulation.serving("fra"), 4);
    simulation.target = Some((1, regions(&[("fra", 1)])));
    assert_eq!(same(&simulation), Verdict::Underway, "there are too many");
    simulation.until(20_000, |s| same(s) == Verdict::Settled);
    assert_eq!(simulation.serving("fra"), 1);
}

#[test]
fn of_some_programs_only_one_revision_runs() {
    let only_one = |s: &Simulation| {
        let all: std::collections::BTreeSet<_> =
            s.placements.values().map(|placed| &placed.revision).collect();
        assert!(all.len() <= 1, "{:#?}", s.log);
    };
    let mut simulation = deployed(&[("fra", 2), ("was", 1)]);
    simulation.stops_first = true;
    simulation.target = Some((2, regions(&[("fra", 2), ("was", 1)])));
    simulation.until(30_000, |s| {
        only_one(s);
        s.settled(2)
    });
    // It moves to another region.
    simulation.target = Some((3, regions(&[("was", 1)])));
    simulation.until(30_000, |s| {
        only_one(s);
        s.settled(3)
    });
    // One that never gets healthy, and the way back.
    simulation.behaviour.insert(4, Behaviour::NeverHealthy);
    simulation.target = Some((4, regions(&[("was", 1)])));
    simulation.until(30_000, |s| s.placements.values().any(|placed| placed.revision == revision(4)));
    simulation.condemned.insert(4);
    simulation.target = Some((3, regions(&[("was", 1)])));
    simulation.until(30_000, |s| {
        only_one(s);
        s.settled(3)
    });
}

#[test]
fn a_singleton_is_not_stopped_for_a_host_that_can_t_fetch_its_secrets() {
    let mut simulation = deployed(&[("fra", 1)]);
    simulation.stops_first = true;
    simulation.world.detached = ["fra1-host", "fra2-host"].map(|name| name.parse().unwrap()).into();
    simulation.target = Some((2, regions(&[("fra", 1)])));
    let start = simulation.now_ms;
    simulation.until(120_000, |s| matches!(s.verdict(Some(2), start), Verdict::Failed(_)));
    assert_eq!((simulation.placements.len(), simulation.healthy("fra", 1)), (1, 1));
    simulation.world.detached.pop_last();
    simulation.until(30_000, |s| s.settled(2));
    assert!(simulation.placements.values().all(|placement| placement.host.as_str() == "fra2-host"));
}

#[test]
fn nothing_stops_first_where_no_host_takes_what_follows() {
    let mut simulation = deployed(&[("fra", 1), ("was", 1)]);
    simulation.stops_first = true;
    simulation.drained.insert("was1-host".parse().unwrap());
    simulation.target = Some((2, regions(&[("fra", 1), ("was", 1)])));
    for _ in 0..100 {
        simulation.step();
        assert_eq!((simulation.serving("fra"), simulation.serving("was")), (1, 1), "{:#?}", simulation.log);
    }
}

#[test]
fn an_instance_goes_back_to_where_its_data_is() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.has_volumes = true;
    simulation.target = Some((1, regions(&[("fra", 2), ("was", 1)])));
    simulation.until(10_000, |s| s.settled(1));
    let hosts = |s: &Simulation| {
        s.placements.values().map(|p| p.host.to_string()).collect::<std::collections::BTreeSet<_>>()
    };
    let before = hosts(&simulation);
    // One after the other: the next needs the data of the one before.
    simulation.target = Some((2, regions(&[("fra", 2), ("was", 1)])));
    simulation.until(60_000, |s| {
        assert!(s.serving("fra") >= 1, "{:#?}", s.log);
        s.settled(2)
    });
    assert_eq!(hosts(&simulation), before);
    // A host that is away keeps its instance, and a drained one too.
    simulation.kill_host("fra2-host");
    for _ in 0..3_000 {
        simulation.step();
    }
    assert_eq!(hosts(&simulation), before);
    // With fewer instances, data stays behind, for when there are more again.
    simulation.target = Some((2, regions(&[("fra", 1), ("was", 1)])));
    simulation.until(60_000, |s| s.placements.len() == 2);
    simulation.target = Some((2, regions(&[("fra", 2), ("was", 1)])));
    simulation.until(60_000, |s| s.placements.len() == 3 || s.now_ms % 50_000 == 0);
    assert!(hosts(&simulation).is_subset(&before));
}

#[test]
fn a_failed_deploy_gives_the_data_back() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.has_volumes = true;
    simulation.target = Some((1, regions(&[("was", 1)])));
    simulation.until(10_000, |s| s.settled(1));
    simulation.behaviour.insert(2, Behaviour::Exits(400));
    simulation.target = Some((2, regions(&[("was", 1)])));
    let start = simulation.now_ms;
    simulation.until(20_000, |s| matches!(s.verdict(Some(2), start), Verdict::Failed(_)));
    simulation.condemned.insert(2);
    simulation.target = Some((1, regions(&[("was", 1)])));
    simulation.until(20_000, |s| s.healthy("was", 1) == 1);
}

#[test]
fn with_fewer_instances_the_newest_data_goes_on() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.has_volumes = true;
    let data = |s: &Simulation| s.placements.values().map(|p| p.volumes.clone().unwrap()).collect::<Vec<_>>();
    simulation.target = Some((1, regions(&[("fra", 2)])));
    simulation.until(10_000, |s| s.settled(1));
    simulation.target = Some((1, regions(&[("fra", 1)])));
    simulation.until(20_000, |s| s.placements.len() == 1);
    let kept = data(&simulation);
    simulation.target = Some((2, regions(&[("fra", 1)])));
    simulation.until(60_000, |s| s.settled(2));
    assert_eq!(data(&simulation), kept, "not the data that an earlier instance left behind");
}

#[test]
fn an_instance_is_not_stopped_where_its_data_could_not_be_used() {
    let mut simulation = Simulation::new(TWO_REGIONS);
    simulation.has_volumes = true;
    simulation.target = Some((1, regions(&[("fra", 1)])));
    simulation.until(10_000, |s| s.settled(1));
    let host = simulation.placements.values().next().unwrap().host.clone();
    simulation.drained.insert(host.clone());
    simulation.target = Some((2, regions(&[("fra", 1)])));
    let start = simulation.now_ms;
    simulation.until(120_000, |s| matches!(s.verdict(Some(2), start), Verdict::Failed(_)));
    let Verdict::Failed(cause) = simulation.verdict(Some(2), start) else { panic!() };
    assert!(cause.message.contains(host.as_str()), "{cause:?}");
    assert_eq!(simulation.healthy("fra", 1), 1);
}
