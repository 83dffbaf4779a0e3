#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::state::world::ObservedInstance;
use crate::testing::node;
use atoll_model::Role;
use atoll_wire::record;

const MINUTE_MS: u64 = 60_000;

fn job(due_ms: Option<u64>) -> Job {
    Job {
        id: InstanceId::from_parts(1, 1),
        cluster: "default/shop/web".parse().unwrap(),
        revision: atoll_model::RevisionId::from_parts(1, 1),
        run: if due_ms.is_some() { Vec::new() } else { vec!["./migrate".to_owned()] },
        regions: vec!["fra".parse().unwrap(), "was".parse().unwrap()],
        deploy: None,
        due_ms,
        by: String::new(),
        created_ms: 0,
        is_held: false,
        scrub: None,
        place: None,
        end: None,
        is_on_host: false,
        is_stopping: false,
        build: None,
    }
}

fn next(job: &Job, world: &World, since_ms: u64, now_ms: u64, chance: u64) -> JobAction {
    let spec = ServiceSpec { image: Some(Default::default()), ..ServiceSpec::default() };
    super::next(job, world, since_ms, now_ms, || {
        choose_host(job, Some(&spec), (world, &Load::default()), chance)
    })
}

fn placed(job: Job) -> Job {
    let place = JobPlace { region: "was".parse().unwrap(), host: "was1-host".parse().unwrap(), at_ms: 0 };
    Job { place: Some(place), ..job }
}

fn world() -> World {
    let nodes = [node("was1-host", "was", Role::Host), node("fra1-edge", "fra", Role::Edge)];
    World { nodes: nodes.into(), ..World::default() }
}

fn reported(state: record::instance::State, last_exit: Option<record::Exit>) -> World {
    let mut world = world();
    let facts = record::Instance { state: state.into(), last_exit, ..Default::default() };
    world
        .jobs
        .insert(&job(None).id, ObservedInstance::from_record("was1-host".parse().unwrap(), "was", facts));
    world
}

#[test]
fn a_job_goes_to_the_first_region_with_a_host() {
    let JobAction::Place(place) = next(&job(None), &world(), 0, 5, 7) else { panic!("not placed") };
    assert_eq!((place.region.as_str(), place.host.as_str()), ("was", "was1-host"));
    let empty = World::default();
    assert_eq!(next(&job(None), &empty, 0, PLACED_WITHIN_MS, 0), JobAction::Wait);
    let JobAction::GiveUp(FailureCode::NoHost, why) = next(&job(None), &empty, 0, PLACED_WITHIN_MS + 1, 0)
    else {
        panic!("it waits")
    };
    assert_eq!(why, "no host in fra, was takes it: none is alive and undrained");
}

#[test]
fn a_scheduled_job_avoids_hosts_that_would_ignore_a_setting() {
    let spec = ServiceSpec { app_protocol: Some(atoll_model::AppProtocol::Redis), ..ServiceSpec::default() };
    let (world, plain) = (world(), ServiceSpec::default());
    let next = |spec| {
        super::next(&job(Some(0)), &world, 0, 0, || {
            choose_host(&job(Some(0)), Some(spec), (&world, &Load::default()), 0)
        })
    };
    assert_eq!(next(&spec), JobAction::Wait);
    assert!(matches!(next(&plain), JobAction::Place(_)));
}

#[test]
fn a_job_with_an_image_avoids_hosts_without_an_engine() {
    let mut world = world();
    let (name, mut seen) = node("was2-host", "was", Role::Host);
    seen.facts.host_features = Some(record::HostFeatures::default());
    world.nodes.insert(name, seen);
    for chance in 0..4 {
        let action = next(&job(None), &world, 0, 0, chance);
        assert!(
            matches!(&action, JobAction::Place(place) if place.host.as_str() == "was1-host"),
            "{action:?}"
        );
    }
    world.nodes.get_mut("was1-host").unwrap().alive = false;
    assert_eq!(next(&job(None), &world, 0, 0, 0), JobAction::Wait);
}

#[test]
fn a_job_ends_as_its_host_reports() {
    use record::instance::State;
    let job = placed(job(None));
    assert_eq!(next(&job, &reported(State::Healthy, None), 0, RUNS_MS_MAX, 0), JobAction::Wait);
    let late = next(&job, &reported(State::Healthy, None), 0, RUNS_MS_MAX + 1, 0);
    assert!(matches!(late, JobAction::GiveUp(_, why) if why.contains("24 h")));
    let exit = record::Exit { status: 3, at_ms: 9, ..Default::default() };
    let end = JobEnd { at_ms: 9, status: 3, code: Some(FailureCode::Exited), ..JobEnd::default() };
    assert_eq!(next(&job, &reported(State::Stopped, Some(exit)), 0, 10, 0), JobAction::Ended(end));
    let exit = record::Exit { status: -1, ..Default::default() };
    let JobAction::Ended(end) = next(&job, &reported(State::Stopped, Some(exit)), 0, 10, 0) else { panic!() };
    assert!(end.why.contains("restarted"), "{end:?}");
}

#[test]
fn silence_of_the_host_has_an_end() {
    let job = placed(job(None));
    assert_eq!(next(&job, &world(), 0, TAKEN_WITHIN_MS, 0), JobAction::Wait);
    assert!(
        matches!(next(&job, &world(), 0, TAKEN_WITHIN_MS + 1, 0), JobAction::GiveUp(FailureCode::NodeUnavailable, why) if why.contains("older"))
    );
    let gone = World::default();
    assert_eq!(next(&job, &gone, 0, AWAY_MS_MAX, 0), JobAction::Wait);
    assert!(
        matches!(next(&job, &gone, 0, AWAY_MS_MAX + 1, 0), JobAction::GiveUp(FailureCode::NodeUnavailable, why) if why.contains("is gone"))
    );
}

#[test]
fn a_job_waits_for_a_host_that_is_cut_off_and_for_its_return() {
    let (job, mut silence) = (placed(job(None)), SilentJobs::default());
    let cut = World { cut_off: ["was1-host".parse().unwrap()].into(), ..world() };
    let mut at = |world: &World, now_ms| next(&job, world, silence.since(&job, world, now_ms), now_ms, 0);
    for (world, now_ms) in [(&world(), 0), (&cut, 10_000), (&cut, MINUTE_MS), (&world(), 2 * MINUTE_MS)] {
        assert_eq!(at(world, now_ms), JobAction::Wait, "{now_ms}");
    }
    assert!(matches!(at(&world(), 3 * MINUTE_MS), JobAction::GiveUp(..)));
}

#[test]
fn a_schedule_skips_what_passes_during_a_job_and_makes_up_for_an_outage_once() {
    let schedule = Schedule { cron: "*/5 * * * *".to_owned(), time_zone: "UTC".to_owned() };
    let due =
        |followed: u64, jobs: &[Job]| due_ms(&schedule, followed * MINUTE_MS, jobs).map(|ms| ms / MINUTE_MS);
    assert_eq!(due(1, &[]), Some(5));
    assert_eq!(due(1, &[placed(job(Some(5 * MINUTE_MS)))]), None);
    // It ended at 12. The next one is at 15, whenever control asks: an outage until 40 costs one job, and not five.
    assert_eq!(due(12, &[]), Some(15));
    // Other commands don't hold up the schedule.
    assert_eq!(due(1, &[placed(job(None))]), Some(5));
}

#[test]
fn a_schedule_waits_for_every_run_that_is_not_known_to_have_ended() {
    let schedule = Schedule { cron: "* * * * *".to_owned(), time_zone: "UTC".to_owned() };
    let manual = Job { run: Vec::new(), ..placed(job(None)) };
    let ended = Job { end: Some(JobEnd::default()), ..manual.clone() };
    let stopping = Job { is_stopping: true, ..ended.clone() };
    assert_eq!(
        [manual, stopping, ended].map(|job| due_ms(&schedule, 0, &[job])),
        [None, None, Some(MINUTE_MS)]
    );
}

#[test]
fn only_its_host_says_that_a_job_has_stopped() {
    use record::instance::State;
    let job = placed(job(None));
    for (state, expected) in [(State::Healthy, false), (State::Draining, false), (State::Stopped, true)] {
        assert_eq!(has_stopped(&job, &reported(state, None), u64::MAX), expected, "{state:?}");
    }
    assert!(
        !has_stopped(&job, &world(), TAKEN_WITHIN_MS) && has_stopped(&job, &world(), TAKEN_WITHIN_MS + 1)
    );
}

fn web_build() -> JobBuild {
    JobBuild {
        service: "web".parse().unwrap(),
        key: String::new(),
        source: atoll_model::Bundle { digest: String::new(), size: 0 },
        order: atoll_model::build::BuildOrder::default(),
        disk_bytes: None,
        microvm: false,
        result: None,
    }
}

#[test]
fn builds_of_an_app_run_one_at_a_time_on_hosts_that_can_and_have_room() {
    let mut build = web_build();
    let (mut world, mut running) = (world(), Vec::new());
    let mut decide = |app: &str, build: &JobBuild, world: &World| {
        let (org, app) = app.split_once('/').unwrap_or(("default", app));
        let job = Job { cluster: format!("{org}/{app}/atoll-build").parse().unwrap(), ..job(None) };
        match next_for_build((&job, build), world, &mut running, (0, 2 * MINUTE_MS)) {
            JobAction::Place(_) => "place",
            JobAction::Wait => "wait",
            JobAction::Ended(_) | JobAction::GiveUp(..) | JobAction::Release => "give up",
        }
    };
    assert_eq!(decide("a", &build, &world), "give up", "the host is of an earlier version");
    for seen in world.nodes.values_mut() {
        seen.facts.host_features = Some(record::HostFeatures { builds: true, ..Default::default() });
    }
    assert_eq!(
        ["a", "a", "b", "c", "red/a", "blue/a"].map(|app| decide(app, &build, &world)),
        ["place", "wait", "place", "wait", "place", "wait"]
    );
    build.order.recipe.makes_image = true;
    assert_eq!(decide("d", &build, &world), "give up");
}

#[test]
fn organizations_take_turns_at_the_builders() {
    let build = |org: &str| Job {
        cluster: format!("{org}/shop/atoll-build").parse().unwrap(),
        build: Some(web_build().into()),
        ..job(None)
    };
    let mut ended = Job { end: Some(JobEnd::default()), ..placed(build("b")) };
    ended.place.as_mut().unwrap().at_ms = 5;
    let jobs = [vec![placed(build("a")), ended], ["a", "a", "b", "b", "c"].map(build).into()].concat();
    let queue = builds::in_fair_order(jobs.iter()).into_iter().filter(|job| job.place.is_none());
    assert_eq!(String::from_iter(queue.map(|job| job.cluster.org.as_str())), "cbaba");
}
