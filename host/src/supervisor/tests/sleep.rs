//! Sleep and waking.

use super::*;

#[test]
fn an_instance_sleeps_when_its_sidecar_holds_requests_and_wakes_for_one() {
    let mut world = World::healthy();
    world.demand(1, false);
    assert_eq!(world.count(Action::Terminate(ProcessKind::Program)), 1);
    world.exit(0);
    world.pass(60_000);
    let view = world.core.view();
    assert_eq!((world.starts, view.state, view.asleep, view.restarts), (1, State::Healthy, true, 0));
    assert_eq!(world.core.sleep().woken(), 0);
    // The sidecar holds on until the program is healthy.
    world.well = false;
    world.demand(1, true);
    assert_eq!((world.starts, world.state(), world.core.sleep().is_asleep()), (2, State::Healthy, true));
    world.pass(50);
    assert_eq!(world.core.sleep().woken(), 0);
    world.well = true;
    world.pass(100);
    let view = world.core.view();
    assert_eq!((world.core.sleep().woken(), view.asleep, view.restarts), (1, false, 0));
    assert_eq!(world.last_at(Action::TellSidecar), world.last_at(Action::Check { check: 0, run: 2 }));
    world.demand(1, false);
    world.pass(60_000);
    assert_eq!(world.starts, 2, "it sleeps no more");
}

#[test]
fn an_instance_with_data_outside_of_volumes_stays_awake() {
    let mut world = World::healthy();
    world.core.set_has_ephemeral_data(true);
    world.demand(1, false);
    assert_eq!(world.count(Action::Terminate(ProcessKind::Program)), 0);
    assert_eq!(world.core.sleep().woken(), 1, "its sidecar passes requests on again");
}

#[test]
fn a_request_that_comes_while_it_falls_asleep_is_served() {
    let mut world = World::healthy();
    // The host heard only the latter of two messages: the program was never stopped.
    world.demand(1, true);
    assert_eq!((world.core.sleep().woken(), world.count(Action::Terminate(ProcessKind::Program))), (1, 0));
    world.demand(2, false);
    world.demand(2, true);
    assert_eq!(world.starts, 1, "the program still ends");
    world.exit(0);
    world.pass(1_000);
    assert_eq!((world.starts, world.core.sleep().woken(), world.state()), (2, 2, State::Healthy));
}

#[test]
fn a_program_that_does_not_wake_is_told() {
    let mut world = World::healthy();
    world.demand(1, false);
    world.exit(0);
    world.demand(1, true);
    world.exit(1);
    assert_eq!(world.state(), State::Exited, "others get its requests");
    world.demand(1, false);
    world.pass(1_000);
    assert_eq!(world.state(), State::Healthy, "it goes on trying");
}

#[test]
fn sleep_outlasts_the_host() {
    let mut world = World::healthy();
    world.demand(1, false);
    world.exit(0);
    let left = AdoptedProcesses {
        sidecar: Some((8, "127.0.0.1:7000".to_owned())),
        sleep: world.core.sleep(),
        ..AdoptedProcesses::default()
    };
    let mut world = World::of(Supervisor::adopt(policy(), DesiredState::Run, 0, left));
    world.demand(1, false);
    world.pass(60_000);
    assert_eq!((world.starts, world.core.view().asleep), (0, true));
    // Another sidecar counts anew, and holds what comes because there is no program.
    world.demand(0, true);
    assert_eq!(world.starts, 1);
}

#[test]
fn a_slow_start_is_not_followed_by_sleep() {
    let mut world = World::new();
    world.listening();
    // Without requests since its start, the sidecar has begun to hold them before the program can serve.
    world.demand(1, false);
    world.pass(5_000);
    world.well = true;
    world.pass(1_000);
    assert_eq!(
        (world.state(), world.core.view().asleep, world.core.sleep().woken()),
        (State::Healthy, false, 1)
    );
    world.demand(2, false);
    assert_eq!(world.last_at(Action::TellSidecar), Some(world.now), "another sidecar must hold requests too");
    assert_eq!(world.count(Action::Terminate(ProcessKind::Program)), 1);
}

#[test]
fn a_program_that_wakes_has_as_long_as_requests_are_held() {
    let woken_by_a_request = || {
        let mut world = World::healthy();
        world.core.set_hold_times(HoldTimes { wake_ms: 40_000, handover_ms: 0 });
        world.demand(1, false);
        world.exit(0);
        world.well = false;
        world.demand(1, true);
        world.pass(39_000);
        assert_eq!((world.state(), world.core.sleep().woken()), (State::Healthy, 0), "requests still wait");
        world
    };
    let mut slow = woken_by_a_request();
    slow.well = true;
    slow.pass(200);
    assert_eq!((slow.state(), slow.core.sleep().woken()), (State::Healthy, 1));
    let mut stuck = woken_by_a_request();
    stuck.pass(2_000);
    assert_eq!((stuck.state(), stuck.core.sleep().woken()), (State::Unhealthy, 1));
}
