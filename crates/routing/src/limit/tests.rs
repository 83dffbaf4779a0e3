#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::sample::SampleRequest;
use LimitScope::{Global, Node};
use proptest::prelude::*;
use serde_json::json;

const MS: u64 = 1_000_000;

fn bucket(rate: &str, burst: u32) -> Bucket {
    Bucket::new(rate.parse().unwrap(), burst)
}

#[test]
fn a_client_that_waits_as_it_is_told_is_admitted() {
    let counters = Counters::default();
    let take = |second| {
        let verdict = counters.take(7, bucket("6/m", 2), Node, second * SECOND_NS);
        (verdict.admitted, verdict.remaining, verdict.reset_s)
    };
    let expected = [(true, 1, 10), (true, 0, 10), (false, 0, 7), (false, 0, 1), (true, 0, 10), (true, 1, 10)];
    assert_eq!([0, 0, 3, 9, 10, 1_000].map(take), expected);
    assert!(counters.report().0.is_empty());
}

#[test]
fn a_flood_of_keys_neither_frees_a_limited_client_nor_hides_it_from_other_edges() {
    let (counters, bucket) = (Counters::default(), bucket("10/m", 10));
    let take = |counter| counters.take(counter, bucket, Global, 0).admitted;
    assert_eq!((0..20).filter(|_| take(7)).count(), 10);
    assert!((1..2_000_000_u64).all(|key| take(key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16)));
    // Another tenant's counters are short-lived and hardly used, and in one set.
    let (others, brief) = ([1, 2].map(|n| Tenant::named("other").own(n << 20)), self::bucket("100/s", 100));
    let remaining = || others.map(|counter| counters.take(counter, brief, Global, 0).remaining);
    assert_eq!([remaining(), remaining()], [[99; 2], [98; 2]]);
    assert!(!take(7));
    let (report, overflow) = counters.report();
    assert_eq!((report.len(), report[0].counter), (REPORTED_MAX, 7));
    assert!(others.iter().all(|counter| report.iter().any(|usage| usage.counter == *counter)));
    assert!(overflow.evicted >= 2_000_000 - (SHARDS * SETS * WAYS) as u64);
    assert!(overflow.unreported > 1_900_000);
}

/// Runs edges in steps of 10 ms. `sends` says how many requests an edge gets in a step; reports take `delay` steps.
/// Returns the admitted requests of each step.
fn simulate(
    edges: usize,
    bucket: Bucket,
    delay: usize,
    steps: usize,
    sends: impl Fn(usize, usize) -> usize,
) -> Vec<u64> {
    let all: Vec<Counters> = (0..edges).map(|_| Counters::default()).collect();
    let mut under_way: Vec<(usize, usize, Usage)> = Vec::new();
    let step = |step: usize| {
        let now = SECOND_NS + step as u64 * 10 * MS;
        for (_, from, usage) in under_way.extract_if(.., |(due, ..)| *due <= step) {
            (0..edges).filter(|to| *to != from).for_each(|to| all[to].charge(usage.counter, usage.used, now));
        }
        let mut admitted = 0;
        for (edge, counters) in all.iter().enumerate() {
            admitted +=
                (0..sends(edge, step)).filter(|_| counters.take(7, bucket, Global, now).admitted).count();
            if (step + edge * 7).is_multiple_of(20) {
                under_way.extend(counters.report().0.into_iter().map(|usage| (step + delay, edge, usage)));
            }
        }
        admitted as u64
    };
    (0..steps).map(step).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn edges_together_stay_within_the_bound(
        edges in 1_usize..8, rate in 1_u32..300, burst in 1_u32..100, delay in 1_usize..=60,
        load in prop::collection::vec(prop_oneof![Just(0_usize), 0_usize..30], 1..40),
    ) {
        let bucket = Bucket::new(Rate::per_second(rate), burst);
        let admitted = simulate(edges, bucket, delay, 600, |edge, step| load[(edge + step / 25) % load.len()]);
        // The most that any span has beyond its refill, in hundredths of a request.
        let mut excess = 0_u64;
        for count in admitted {
            excess = excess.saturating_sub(rate.into()) + count * 100;
            prop_assert!(excess <= (u64::from(burst) + bucket.overshoot(edges)) * 100);
        }
    }
}

#[test]
fn the_rate_holds_in_the_long_run_and_who_keeps_to_it_is_never_refused() {
    let flooded: u64 = simulate(5, bucket("100/s", 20), 10, 6_000, |_, _| 3).iter().sum();
    assert!((5_400..=6_200).contains(&flooded), "{flooded}");
    let polite = |edge, step: usize| usize::from(step % 5 == edge);
    assert_eq!(simulate(4, bucket("100/s", 20), 10, 2_000, polite).iter().sum::<u64>(), 1_600);
}

#[test]
fn requests_share_counters_as_their_key_says() {
    let of = |key: &[&str], client: &str, path: &str, cookie: &str| {
        let rule = serde_json::from_value(json!({ "rate": "1/s", "key": key })).unwrap();
        let request =
            SampleRequest { client: client.parse().unwrap(), ..SampleRequest::get("a", path).unwrap() };
        Keys::new(&rule, 1, "fra")
            .of(&request.with_header("cookie", cookie).with_header("authorization", cookie), |_| None)
    };
    let by_client = |client| of(&[], client, "/", "");
    assert_eq!(by_client("2001:db8::1"), by_client("2001:db8::ffff:0:0:2"));
    assert_ne!(by_client("2001:db8::1"), by_client("2001:db8:0:1::1"));
    assert_eq!(by_client("::ffff:192.0.2.1"), by_client("192.0.2.1"));
    assert_ne!(by_client("::ffff:192.0.2.1"), by_client("::ffff:192.0.2.2"));
    let by_path = |path| of(&["client_ip", "path"], "::1", path, "");
    assert!(by_path("/a") == by_path("/A;x/") && by_path("/a") != by_path("/b"));
    let by_token = |value| of(&["header:authorization"], "::1", "/", value);
    assert!(by_token("Bearer a") == by_token("bEARER  a") && by_token("Bearer a") != by_token("Bearer b"));
    let by_cookie = |client, cookie: &str| of(&["cookie:s"], client, "/", cookie);
    assert_eq!(by_cookie("192.0.2.1", "s=1"), by_cookie("192.0.2.2", "a=b; s=1; s=1"));
    assert_ne!(by_cookie("192.0.2.1", ""), by_cookie("192.0.2.2", ""));
    assert!(by_cookie("::1", "s=2; s=1; s=3").unwrap().contains(&by_cookie("::1", "s=1").unwrap()[0]));
    assert_eq!(by_cookie("::1", &"s=1;".repeat(10_000)), Err(TooManyValues));
}
