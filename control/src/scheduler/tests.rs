#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use atoll_model::{Image, Resources, Role, ServiceSpec};
use atoll_wire::record::{HostEgress, HostFeatures};
use proptest::prelude::*;

/// Hosts `h0`, `h1` and so on, each with its GiB of memory and its zone.
fn world(hosts: &[(u64, &str)]) -> World {
    let nodes = hosts.iter().enumerate().map(|(number, (gibibytes, zone))| {
        let (name, mut node) = crate::testing::node(&format!("h{number}"), "cdg", Role::Host);
        node.facts.availability_zone = (*zone).to_owned();
        node.facts.host_capacity = Some(HostCapacity {
            memory_bytes: gibibytes << 30,
            cpu_millis: 2_000,
            disk_bytes: 10 << 30,
            instances_max: 1_024,
            ..HostCapacity::default()
        });
        (name, node)
    });
    World { nodes: nodes.collect(), ..World::default() }
}

fn scheduler(world: &World) -> Scheduler<'_> {
    Scheduler::new(world, &Load::default(), |_, _| true)
}

fn memory(gibibytes: u64) -> Requirements {
    let reservation = Reservation { memory_bytes: gibibytes << 30, ..Reservation::INSTANCE };
    Requirements { reservation, ..Requirements::new(Runtime::Program) }
}

#[test]
fn services_without_resources_follow_the_sizes_of_hosts() {
    let world = world(&[(2, ""), (64, "")]);
    let mut scheduler = scheduler(&world);
    let hosts = (0..66).map(|_| scheduler.place(Workload::new(&memory(0))).unwrap().host);
    assert_eq!(hosts.filter(|host| host.as_str() == "h0").count(), 2);
}

#[test]
fn a_service_spreads_over_zones_and_then_hosts() {
    let world = world(&[(64, "a"), (32, "a"), (2, "b")]);
    let hosts = Vec::from_iter(
        scheduler(&world).assign(Workload::new(&memory(0))).take(3).map(|one| one.host.as_str()),
    );
    assert_eq!(hosts, ["h0", "h2", "h1"]);
}

#[test]
fn a_full_disk_outweighs_size_and_affinity() {
    let mut world = world(&[(64, ""), (2, "")]);
    world.nodes.get_mut("h0").unwrap().facts.host_capacity.as_mut().unwrap().disk_used_percent = 97;
    let (requirements, rank) = (memory(1), |host: &NodeName| u64::from(host.as_str() != "h0"));
    let workload = Workload { affinity: Some(&rank), ..Workload::new(&requirements) };
    assert_eq!(scheduler(&world).place(workload).unwrap().host.as_str(), "h1");
}

#[test]
fn a_volume_goes_where_the_disk_has_room_for_it() {
    let (mut world, mut requirements) = (world(&[(64, ""), (2, "")]), memory(1));
    world.nodes.get_mut("h0").unwrap().facts.host_capacity.as_mut().unwrap().disk_used_percent = 75;
    for (gibibytes, expected) in [(1, "h0"), (2, "h1")] {
        requirements.reservation.disk_bytes = gibibytes << 30;
        assert_eq!(scheduler(&world).place(Workload::new(&requirements)).unwrap().host.as_str(), expected);
    }
}

#[test]
fn a_service_that_fills_its_host_rolls_there() {
    let (world, requirements) = (world(&[(1, ""), (4, "")]), memory(3));
    let mut scheduler = scheduler(&world);
    let old = scheduler.place(Workload::new(&requirements)).unwrap();
    let siblings = &[Sibling { host: old.host, replaced: Some(requirements.reservation) }];
    let new = scheduler.place(Workload { siblings, ..Workload::new(&requirements) }).unwrap();
    assert_eq!((new.host.as_str(), new.fits), ("h1", true));
}

#[test]
fn each_host_has_its_reason() {
    let world = world(&[(1, "a"), (8, "b"), (8, "a")]);
    let mut requirements = Requirements { selector: "zone = a".parse().ok(), ..memory(2) };
    requirements.reservation.cpu_millis = 2_500;
    assert_eq!(
        scheduler(&world).rejections(&requirements).to_string(),
        "h0 has 1 GiB of memory left, not 2 GiB; h1 does not match `host_selector`; h2 has 2 CPUs, not 2.5"
    );
}

#[test]
fn a_host_gets_only_what_its_runtime_can_carry_out() {
    let mut world = world(&[(8, ""); 3]);
    let none = HostFeatures { container_engine: true, ..HostFeatures::default() };
    let features = [
        HostFeatures { lacks_limits: true, ..none },
        HostFeatures { program_vms: true, ..none },
        HostFeatures { program_vms: true, image_vms: true, ..none },
    ];
    for (node, features) in world.nodes.values_mut().zip(features) {
        node.facts.host_features = Some(features);
        node.facts.host_egress =
            Some(HostEgress { shared_network: !features.program_vms, follows_default: false });
    }
    let (plain, image) = (ServiceSpec::default, || Some(Image::default()));
    let resources = Resources { memory_bytes: Some(1 << 30), ..Resources::default() };
    for (spec, expected) in [
        (ServiceSpec { resources, image: image(), ..plain() }, "h0 h1 h2"),
        (ServiceSpec { resources, ..plain() }, "h1 h2"),
        (ServiceSpec { port: Some(80), ..plain() }, "h1 h2"),
        (ServiceSpec { microvm: true, ..plain() }, "h1 h2"),
        (ServiceSpec { microvm: true, image: image(), ..plain() }, "h2"),
    ] {
        let hosts = world
            .nodes
            .iter()
            .filter(|(name, node)| Requirements::of(&spec).check(&world, name, node).is_ok());
        assert_eq!(Vec::from_iter(hosts.map(|(name, _)| name.as_str())).join(" "), expected, "{spec:?}");
    }
}

proptest! {
    #[test]
    fn no_host_is_overcommitted_while_another_has_room(
        sizes in prop::collection::vec(1_u64..32, 1..8),
        demands in prop::collection::vec(0_u64..12, 1..40),
    ) {
        let world = world(&Vec::from_iter(sizes.iter().map(|size| (*size, ""))));
        let (mut scheduler, mut free) = (scheduler(&world), BTreeMap::from_iter(world.nodes.keys().zip(sizes)));
        for demand in demands {
            let Assignment { host, fits, .. } = scheduler.place(Workload::new(&memory(demand))).unwrap();
            prop_assert_eq!([fits; 2], [free[host] >= demand, free.values().any(|left| *left >= demand)]);
            free.insert(host, free[host].saturating_sub(demand));
        }
    }

    #[test]
    fn improvements_come_to_an_end(
        sizes in prop::collection::vec(1_u64..32, 1..8),
        demands in prop::collection::vec(0_u64..4, 1..40),
    ) {
        let world = world(&Vec::from_iter(sizes.iter().map(|size| (*size, ""))));
        let mut scheduler = scheduler(&world);
        let first = scheduler.hosts[0].name;
        let mut instances = Vec::from_iter(demands.into_iter().map(|demand| (memory(demand), first)));
        instances.iter().for_each(|(requirements, _)| scheduler.hosts[0].reserved += requirements.reservation);
        let mut round = || {
            let moves = instances.iter_mut().filter_map(|(requirements, host)| {
                scheduler.improve(Workload::new(requirements), host).map(|better| *host = better)
            });
            moves.count()
        };
        prop_assert!((0..100).any(|_| round() == 0));
    }
}

#[test]
#[ignore = "a measurement"]
fn cost_of_many_placements() {
    let world = world(&Vec::from_iter((0..1_000).map(|number| (16 << (number % 3), ["a", "b"][number % 2]))));
    for count in [1, 10, 10_000] {
        let (start, mut scheduler) = (std::time::Instant::now(), scheduler(&world));
        for _ in 0..10_000 / count {
            assert_eq!(
                scheduler.assign(Workload::new(&memory(1))).take(count).filter(|one| one.fits).count(),
                count
            );
        }
        println!("10,000 instances on 1,000 hosts, in services of {count}: {:.0?}", start.elapsed());
    }
}
