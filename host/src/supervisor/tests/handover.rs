//! The takeover of volumes.

use super::*;

/// An instance that takes over volumes, and waits for them.
fn prepared_successor(rejoin_ms: Millis) -> World {
    let left = AdoptedProcesses { takes_over: true, ..AdoptedProcesses::default() };
    let mut core = Supervisor::adopt(Policy { rejoin_ms, ..policy() }, DesiredState::Run, 0, left);
    core.set_hold_times(HoldTimes { wake_ms: 0, handover_ms: 60_000 });
    // Its start is not answered before it has the volumes.
    assert!(core.handle(0, Event::Tick).contains(&Action::StartProgram));
    let mut world = World::of(core);
    world.tell(Event::SidecarStarted { pid: 7 });
    world.listening();
    assert_eq!(world.state(), State::Starting, "no requests before its files are there");
    world.tell(Event::Prepared);
    world.pass(3_600_000);
    let view = world.core.view();
    assert_eq!((view.state, view.asleep, view.holding), (State::Healthy, true, true));
    world.tell(Event::Started { pid: 8, port: 4000, at_ms: world.now });
    world
}

#[test]
fn requests_are_held_until_a_successor_serves() {
    let mut world = prepared_successor(0);
    world.pass(30_000);
    assert!(world.core.view().holding && world.core.takes_over());
    world.well = true;
    world.pass(1_100);
    let view = world.core.view();
    assert_eq!((view.state, view.asleep, view.holding), (State::Healthy, false, false));
    assert!(!world.core.takes_over() && world.last_at(Action::TellSidecar) > Some(3_630_000));
    world.exit(1);
    assert_eq!(world.state(), State::Exited, "only its first start is a handover");
}

#[test]
fn a_successor_that_never_serves_holds_requests_for_a_limited_time() {
    let mut world = prepared_successor(0);
    world.exit(1);
    world.pass(59_000);
    assert!(world.core.view().holding && world.core.view().last_exit.is_some());
    world.pass(2_000);
    assert_eq!((world.state(), world.core.takes_over()), (State::Unhealthy, false));
}

#[test]
fn the_time_to_rejoin_begins_when_the_checks_pass_and_again_after_a_crash() {
    let mut world = prepared_successor(20_000);
    world.pass(30_000);
    world.well = true;
    world.pass(15_000);
    assert!(world.core.view().holding && world.core.view().detail.contains("rejoins"));
    world.exit(1);
    world.pass(19_000);
    assert!(world.core.takes_over(), "the deadline of the start does not cut it short");
    world.pass(2_000);
    assert_eq!((world.state(), world.core.takes_over()), (State::Healthy, false));
}
