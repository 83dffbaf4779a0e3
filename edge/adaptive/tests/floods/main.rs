//! Learns from the first half of some traffic, lays floods over the second, and counts whom the defense touches.

mod traffic;

use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use atoll_adaptive::{Defense, Settings};
use rand::prelude::*;

use traffic::Line;

/// Requests keep their order, but come at random times at this rate: public logs are of quiet sites.
const ORDINARY_RATE: f64 = 50.0;
const FLOOD_RATE: f64 = 2000.0;
const BOTS: usize = 2000;
const PACKAGED_LOG: &str = "/usr/share/logstalgia/example.log";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flood {
    None,
    OneAddress,
    OneUserAgent,
    RandomTargets,
    RotatingUserAgents,
    Pulses,
    SlowRamp,
    Replay,
    ReplayFromFreshAddresses,
    ReplayOnSlowRamp,
}

/// The percentages that may not be passed: of users touched, of their requests shed, of the flood admitted.
const BOUNDS: [(Flood, [f64; 3]); 10] = [
    (Flood::None, [0.0, 0.0, 0.0]),
    (Flood::OneAddress, [0.5, 0.5, 16.0]),
    (Flood::OneUserAgent, [8.0, 2.0, 16.0]),
    (Flood::RandomTargets, [3.0, 2.0, 16.0]),
    (Flood::RotatingUserAgents, [3.0, 2.0, 16.0]),
    (Flood::Pulses, [3.0, 2.0, 25.0]),
    (Flood::SlowRamp, [3.0, 2.0, 45.0]),
    (Flood::Replay, [30.0, 40.0, 16.0]),
    (Flood::ReplayFromFreshAddresses, [60.0, 40.0, 16.0]),
    (Flood::ReplayOnSlowRamp, [30.0, 25.0, 45.0]),
];

#[test]
fn generated_traffic() {
    evaluate(&traffic::generate(3000), 1);
}

#[test]
fn recorded_traffic() {
    atoll_testkit::require!("access-log");
    let path = std::env::var("ATOLL_ACCESS_LOG").unwrap_or_else(|_| PACKAGED_LOG.into());
    let log = std::fs::read(&path).unwrap_or_else(|error| panic!("cannot read {path}: {error}"));
    let lines = traffic::parse(&String::from_utf8_lossy(&log));
    assert!(lines.len() >= 2000, "only {} lines are in the combined log format", lines.len());
    evaluate(&lines, std::env::var("ATOLL_SEEDS").map_or(1, |seeds| seeds.parse().unwrap()));
}

#[expect(clippy::print_stdout, reason = "the table is for the docs")]
fn evaluate(lines: &[Line], seeds: u64) {
    let (earlier, later) = lines.split_at(lines.len() / 2);
    let new = clients(later).difference(&clients(earlier)).count();
    println!(
        "{} requests of {} users, {new} of them new; the worst of {seeds} seeds",
        later.len(),
        clients(later).len()
    );
    println!("| flood | users | requests | flood admitted | users, blindly | requests, blindly |");
    let mut failed = Vec::new();
    for (flood, bounds) in BOUNDS {
        let runs: Vec<_> = (0..seeds).map(|seed| run(earlier, later, flood, seed)).collect();
        let worst: [f64; 5] =
            std::array::from_fn(|column| runs.iter().map(|run| run[column]).fold(0.0, f64::max));
        println!("| {flood:?} | {} |", worst.map(|share| format!("{share:.1}%")).join(" | "));
        let [users, requests, _, users_blindly, requests_blindly] = worst;
        let within = worst.iter().zip(bounds).all(|(&share, bound)| share <= bound);
        if !within || users > users_blindly || requests > requests_blindly {
            failed.push(flood);
        }
    }
    assert_eq!(failed, [], "out of bounds");
}

/// Gives a row of the table.
fn run(earlier: &[Line], later: &[Line], flood: Flood, seed: u64) -> [f64; 5] {
    let random = &mut SmallRng::seed_from_u64(seed);
    let seed = random.next_u64();
    let (mut defense, start) = learn(earlier, seed, random);
    let limit = defense.status((start * 1e3) as u64).limit;
    let bots: Vec<Ipv4Addr> = (0..BOTS).map(|_| random.next_u32().into()).collect();
    let (mut shed, mut shed_blindly) = (Vec::new(), Vec::new());
    let (mut now, mut played, mut sent, mut admitted, mut blind_level) = (start, 0, 0, 0, 0.0);
    while let Some(line) = later.get(played) {
        let rate = ORDINARY_RATE + flood.rate(now - start, played as f64 / later.len() as f64);
        let gap = gap_seconds(rate, random);
        now += gap;
        // The comparison: the same limit and mean depth, first come, first served.
        blind_level = f64::max(0.0, blind_level - gap * limit);
        let fits_blindly = blind_level <= 2.0 * limit;
        blind_level += f64::from(fits_blindly);
        let mut admit = |line: &Line, random| defense.admit(&line.features(seed), (now * 1e3) as u64, random);
        if random.random_bool(ORDINARY_RATE / rate) {
            played += 1;
            shed.extend((!admit(line, random.next_u64())).then(|| line.clone()));
            shed_blindly.extend((!fits_blindly).then(|| line.clone()));
        } else {
            sent += 1;
            admitted += usize::from(admit(&flood.request(earlier, &bots, random), random.next_u64()));
        }
    }
    let percent = |part: usize, whole: usize| 100.0 * part as f64 / whole.max(1) as f64;
    let users = |shed: &[Line]| percent(clients(shed).len(), clients(later).len());
    let requests = |shed: &[Line]| percent(shed.len(), later.len());
    [users(&shed), requests(&shed), percent(admitted, sent), users(&shed_blindly), requests(&shed_blindly)]
}

/// Also gives the seconds that it took.
fn learn(lines: &[Line], seed: u64, random: &mut SmallRng) -> (Defense, f64) {
    let mut defense = Defense::new(Settings { learn: Duration::MAX, ..Settings::default() }, 0);
    let mut now = 0.0;
    for line in lines {
        now += gap_seconds(ORDINARY_RATE, random);
        assert!(defense.admit(&line.features(seed), (now * 1e3) as u64, random.next_u64()));
    }
    defense.configure(Settings { learn: Duration::ZERO, ..Settings::default() });
    (defense, now)
}

impl Flood {
    fn rate(self, seconds: f64, progress: f64) -> f64 {
        match self {
            Self::None => 0.0,
            // The pause is long enough for shedding to end.
            Self::Pulses if seconds % 18.0 >= 3.0 => 0.0,
            Self::SlowRamp | Self::ReplayOnSlowRamp => FLOOD_RATE * 100f64.powf(progress - 1.0),
            _ => FLOOD_RATE,
        }
    }

    /// The attacker knows the very requests that were learned.
    fn request(self, learned: &[Line], bots: &[Ipv4Addr], random: &mut SmallRng) -> Line {
        let client = bots[random.random_range(..bots.len())];
        let real = learned[random.random_range(..learned.len())].clone();
        match self {
            Self::OneAddress => Line { client: bots[0], ..real },
            Self::OneUserAgent => Line { client, user_agent: learned[0].user_agent.clone(), ..real },
            Self::RandomTargets => {
                Line { client, target: format!("/{}?{}", random.next_u32(), random.next_u32()), ..real }
            }
            Self::RotatingUserAgents | Self::Pulses | Self::SlowRamp => {
                Line::get(client, "/".into(), real.user_agent)
            }
            Self::None | Self::Replay | Self::ReplayOnSlowRamp => Line { client, ..real },
            Self::ReplayFromFreshAddresses => Line { client: random.next_u32().into(), ..real },
        }
    }
}

fn gap_seconds(rate: f64, random: &mut SmallRng) -> f64 {
    -(1.0 - random.random::<f64>()).ln() / rate
}

fn clients(lines: &[Line]) -> HashSet<Ipv4Addr> {
    lines.iter().map(|line| line.client).collect()
}
