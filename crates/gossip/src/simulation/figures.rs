//! Measures the figures of docs/internals/testing.md. All times are virtual, so they are the same on every machine.

use super::network::Layout;
use super::{Seen, Simulated, World, ms, setting};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The deaths from which a row's percentiles are taken.
const DEATHS: usize = 100;
/// A node that has not noticed a death after this time counts as never hearing of it.
const DETECTION_MAX: Duration = ms(30_000);

/// How long it took until the last node knew, for each of some events.
struct Times {
    sorted: Vec<Duration>,
    /// The share of nodes that never knew.
    missed: f64,
}

impl Times {
    /// `heard` has for each event how many nodes came to know it, and after what time the last one did.
    fn new(heard: &[(usize, Duration)], nodes: usize) -> Self {
        let mut sorted: Vec<Duration> = heard.iter().map(|(_, last)| *last).collect();
        sorted.sort();
        let missed: usize = heard.iter().map(|(count, _)| nodes - count).sum();
        Self { sorted, missed: missed as f64 / (heard.len() * nodes) as f64 }
    }

    fn percentile(&self, percent: usize) -> Duration {
        self.sorted[(self.sorted.len() * percent).div_ceil(100) - 1]
    }
}

impl std::fmt::Display for Times {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [p50, p99, most] = [50, 99, 100].map(|percent| self.percentile(percent).as_millis());
        write!(f, "p50 {p50} ms, p99 {p99} ms, at most {most} ms; {:.3} % never hear", 100.0 * self.missed)
    }
}

impl<N: Simulated> World<N> {
    /// Lets connections open, and then begins to lose packets.
    fn warm(mut self, loss: f64) -> Self {
        self.run(ms(3000), |_, _, _| {});
        self.network.loss = loss;
        self
    }

    /// Writes updates at one node after the other, at this rate.
    fn spread(&mut self, updates: usize, per_second: u32) -> Times {
        let (began, first, pause, nodes) =
            (self.now, self.events_made << 20, ms(1000) / per_second, self.machines.len());
        let mut heard = vec![(0, Duration::ZERO); updates];
        let mut watch = |now, _, seen| {
            if let Seen::Update(update) = seen
                && let Some(number) = update.checked_sub(first)
            {
                let (count, last) = &mut heard[number as usize];
                (*count, *last) = (*count + 1, now - (began + pause * number as u32));
            }
        };
        for number in 0..updates {
            // A key is used again once its last update must have arrived.
            let key = number % (2 * per_second as usize).max(nodes) / nodes;
            self.node(number * 37 % nodes).write(key as u64, first + number as u64);
            self.run(pause, &mut watch);
        }
        self.run(ms(5000), watch);
        Times::new(&heard, nodes)
    }

    /// Kills the last nodes, one after the other.
    fn deaths(&mut self, deaths: usize, wait: Duration) -> Times {
        Times::new(&self.detections(deaths, wait), self.machines.len() - deaths)
    }

    /// Kills the last nodes, and returns for each how many survivors noticed, and after what time the last one did.
    fn detections(&mut self, deaths: usize, wait: Duration) -> Vec<(usize, Duration)> {
        let (began, pause, survivors) = (self.now, ms(730), self.machines.len() - deaths);
        let mut heard = vec![(BTreeSet::new(), Duration::ZERO); deaths];
        let mut watch = |now: Duration, node, seen| {
            let Seen::Down(member, _) = seen else { return };
            let Some(number) = member.checked_sub(survivors).filter(|_| node < survivors) else { return };
            heard[number].0.insert(node);
            heard[number].1 = now.saturating_sub(began + pause * number as u32);
        };
        for number in 0..deaths {
            self.set_running(survivors + number, false);
            self.run(pause, &mut watch);
        }
        self.run(wait, watch);
        heard.iter().map(|(nodes, last)| (nodes.len(), *last)).collect()
    }

    /// Counts how often a member is taken for dead by anybody. Verdicts within half a minute are one.
    fn false_deaths(&mut self, time: Duration) -> usize {
        let (mut last, mut count) = (BTreeMap::new(), 0);
        self.run(time, |now, _, seen| {
            if let Seen::Down(member, _) = seen {
                count += usize::from(last.insert(member, now).is_none_or(|before| now > before + ms(30_000)));
            }
        });
        count
    }

    /// Bytes that a node sends in a second, once all has calmed down.
    fn idle(&mut self, seconds: usize) -> usize {
        self.run(ms(25_000), |_, _, _| {});
        self.network.bytes = 0;
        self.run(ms(1000) * seconds as u32, |_, _, _| {});
        self.network.bytes / seconds / self.machines.len()
    }

    /// Has a member declare ten others dead. Returns how many of them others believe dead, and when all name the liar.
    fn slander(&mut self) -> (usize, Option<Duration>) {
        let (began, hostile) = (self.now, 5);
        self.node(hostile).turn_hostile((10..20).collect());
        let (mut evicted, mut named) = (BTreeSet::new(), None);
        for _ in 0..120 {
            self.run(ms(100), |_, node, seen| {
                if let Seen::Down(member, _) = seen
                    && node != hostile
                {
                    evicted.insert(member);
                }
            });
            if self.running().all(|(index, node)| index == hostile || node.names(self.now, hostile)) {
                named.get_or_insert(self.now - began);
            }
        }
        (evicted.len(), named)
    }
}

/// Prints a row if its name contains one of the texts in `ATOLL_SIM_ROW`, which `|` separates.
fn print_row(name: &str, measure: impl FnOnce() -> String) {
    if setting("ATOLL_SIM_ROW", String::new()).split('|').any(|text| name.contains(text)) {
        println!("{name}: {}", measure());
    }
}

/// Prints the rows that compare failure detectors. A small platform is measured in many worlds, each with its own seed.
fn print_membership<N: Simulated>(new: fn(Layout, u64) -> World<N>, nodes: usize) {
    let worlds = |count: usize, loss: f64| {
        let seeds = (setting("ATOLL_SIM_SEED", 0)..).take(count);
        seeds.map(move |seed| (seed, new(Layout::world(nodes), seed).warm(loss)))
    };
    let row = |name: &str, measure: &dyn Fn() -> String| {
        print_row(&format!("membership of {nodes} nodes, {name}"), measure);
    };
    for percent in [0, 10] {
        row(&format!("death at {percent} % loss"), &|| {
            let deaths = nodes.div_ceil(10);
            let detections =
                worlds(DEATHS.div_ceil(deaths), f64::from(percent) / 100.0).flat_map(|(seed, mut world)| {
                    // Deaths must not keep step with the probes.
                    world.run(ms(seed * 137 % 1000), |_, _, _| {});
                    world.detections(deaths, DETECTION_MAX)
                });
            Times::new(&detections.collect::<Vec<_>>(), nodes - deaths).to_string()
        });
    }
    row("false deaths at 10 % loss", &|| {
        // No world runs for more than a fifth of an hour, so that one that has fallen apart hides few false deaths.
        let node_hours: usize = setting("ATOLL_SIM_NODE_HOURS", 100);
        let count = (5 * node_hours).div_ceil(nodes);
        let time = ms((node_hours * 3_600_000 / (count * nodes)) as u64);
        let deaths: usize = worlds(count, 0.1).map(|(_, mut world)| world.false_deaths(time)).sum();
        format!("{deaths} in {node_hours} node-hours")
    });
    row("idle", &|| format!("{} B/s", worlds(1, 0.0).map(|(_, mut world)| world.idle(60)).sum::<usize>()));
    if nodes >= 20 {
        row("hostile member", &|| {
            let results = worlds(1, 0.0).map(|(_, mut world)| world.slander());
            results.map(|result| format!("(evicted of 10, named after) {result:?}")).collect()
        });
    }
}

fn print<N: Simulated>(new: fn(Layout, u64) -> World<N>, rates: &[(u32, usize)]) {
    [3, 30, 500].into_iter().for_each(|nodes| print_membership(new, nodes));
    let row = |name: &str, layout, loss, measure: &dyn Fn(World<N>) -> String| {
        print_row(name, || measure(new(layout, setting("ATOLL_SIM_SEED", 0)).warm(loss)));
    };
    let region = Layout::region(500);
    row("change to a region of 500", region, 0.0, &|mut all| all.spread(200, 10).to_string());
    row("as in the lab", Layout::region(100), 0.0, &|mut all| {
        format!("{} B/s; change {}; death {}", all.idle(30), all.spread(20, 2), all.deaths(10, ms(30_000)))
    });
    row("summary to 5,000", Layout::world(5000), 0.0, &|mut all| {
        let without_loss = all.spread(100, 10);
        all.network.loss = 0.1;
        format!("{without_loss}\n  at 10 % loss: {}", all.spread(100, 10))
    });
    for &(rate, seconds) in rates {
        row(&format!("sustained {rate} updates a second for {seconds} s"), region, 0.0, &|mut all| {
            all.network.bytes = 0;
            let times = all.spread(rate as usize * seconds, rate);
            format!("{times}; {} KiB/s a node", all.network.bytes / seconds / 500 / 1024)
        });
    }
}

#[test]
#[ignore = "it measures; minutes long"]
fn of_atoll() {
    print(World::formed, &[(500, 5), (5000, 2)]);
}

#[test]
#[ignore = "it measures; minutes long"]
fn of_stock_foca() {
    print(World::of_stock_foca, &[(20, 20), (50, 20), (500, 2)]);
}

#[test]
#[ignore = "it measures; minutes long"]
fn of_tuned_foca() {
    print(World::of_tuned_foca, &[(20, 20), (50, 20)]);
}

#[test]
fn five_hundred_nodes_hear_of_changes_and_deaths_in_time() {
    let mut world = World::formed(Layout::world(500), 0).warm(0.0);
    let changes = world.spread(5, 10);
    assert!(changes.missed == 0.0 && changes.percentile(100) < ms(600), "{changes}");
    world.network.loss = 0.1;
    let deaths = world.deaths(2, ms(6000));
    assert!(deaths.missed == 0.0 && deaths.percentile(100) < ms(6000), "{deaths}");
}

#[test]
fn a_hostile_member_evicts_nobody_and_is_named() {
    let (evicted, named) = World::formed(Layout::world(30), 0).warm(0.0).slander();
    assert!(evicted == 0 && named.is_some_and(|after| after < ms(10_000)), "{evicted}, {named:?}");
    assert_eq!(World::of_tuned_foca(Layout::world(30), 0).warm(0.0).slander(), (10, None));
}

#[test]
fn idle_nodes_send_little() {
    let bytes = World::formed(Layout::world(30), 0).warm(0.0).idle(10);
    assert!(bytes < 1200, "{bytes} B/s");
}
