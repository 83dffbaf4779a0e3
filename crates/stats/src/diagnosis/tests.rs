use super::*;
use proptest::prelude::*;

/// A response after the given times at edge, tunnel, gateway, sidecar and instance, ms.
fn answered(ms: [u64; 5]) -> EdgeTimings {
    let from = |place: usize| ms[place..].iter().sum::<u64>() * 1000;
    EdgeTimings {
        head_us: from(0),
        attempt_us: Some(from(1)),
        behind_us: [2, 3, 4].map(|place| Some(from(place))),
        ..EdgeTimings::default()
    }
}

fn outcome(status: u16, measured: EdgeTimings) -> Outcome {
    Outcome {
        status,
        reason: None,
        is_from_route: false,
        has_waited_in_vain: false,
        times: measured.into(),
        slow: Duration::from_secs(1),
    }
}

#[test]
fn a_wait_for_another_request_is_named() {
    let waited = |ms| Outcome { has_waited_in_vain: true, ..outcome(200, answered(ms)) }.verdict();
    let long_wait = waited([3500, 10, 10, 10, 2000]);
    assert!(long_wait.summary.contains("request collapsing"), "{long_wait:?}");
    assert!(long_wait.advice.is_some_and(|advice| advice.contains("off = true")));
    let slow_app = waited([250, 10, 10, 10, 4000]);
    assert!(slow_app.hop == Some(Place::Instance) && slow_app.summary.contains("request collapsing"));
}

#[test]
fn the_slow_place_is_named() {
    for (index, place) in Place::ALL[1..].iter().enumerate() {
        let mut ms = [10; 5];
        ms[index] = 2000;
        assert_eq!(outcome(200, answered(ms)).verdict().hop, Some(*place));
    }
    assert_eq!(outcome(404, answered([10; 5])).verdict().hop, None);
}

#[test]
fn waiting_for_the_client_is_not_held_against_a_hop() {
    for measured in [
        EdgeTimings { upload_us: 1_900_000, ..answered([1, 1, 1, 1, 2000]) },
        EdgeTimings { upload_us: 1_900_000, ..answered([2000, 1, 1, 1, 1]) },
        EdgeTimings { download_us: 1_900_000, ..answered([1; 5]) },
    ] {
        assert_eq!(outcome(200, measured).slow_at(), Some(Place::Client));
    }
}

#[test]
fn a_failed_attempt_takes_its_time_where_it_failed() {
    let retried = EdgeTimings { lost: Some((Place::Tunnel, 3_000_000)), ..answered([3001, 80, 1, 1, 5]) };
    assert_eq!(
        outcome(200, retried).verdict().summary,
        "The request took 3088 ms, 3080 of them in the tunnel to the region."
    );
}

#[test]
fn a_client_that_gives_up_on_a_slow_app_is_not_to_blame() {
    let gone = |head_us| Outcome {
        reason: Some((Place::Client, Reason::ClientGone)),
        ..outcome(
            499,
            EdgeTimings { head_us, lost: Some((Place::Instance, head_us)), ..EdgeTimings::default() },
        )
    };
    assert_eq!(
        [5_000_000, 600_000, 5_000].map(|head_us| gone(head_us).verdict().hop),
        [Place::Instance, Place::Instance, Place::Client].map(Some)
    );
}

#[test]
fn failures_outweigh_slowness_unless_they_are_rare() {
    let blamed = |failures, slow| {
        let hops = [
            (Place::Gateway, HopSummary { failures, ..HopSummary::default() }),
            (Place::Client, HopSummary { slow, ..HopSummary::default() }),
        ];
        Summary { requests: 1000, hops: hops.into(), examples: Vec::new() }.verdict().hop
    };
    assert_eq!(
        [blamed(10, 500), blamed(9, 500), blamed(9, 9)],
        [Some(Place::Gateway), Some(Place::Client), None]
    );
}

proptest! {
    #[test]
    fn the_times_add_up_whatever_the_hops_say(
        head_us in 0_u64..1 << 31, download_us in 0_u64..1 << 31, upload_us: u32, lost: Option<(usize, u32)>, said: [Option<u32>; 4],
    ) {
        let [attempt_us, behind_us @ ..] = said.map(|us| us.map(u64::from));
        let lost = lost.map(|(place, us)| (Place::ALL[place % 6], us.into()));
        let times = HopTimes::from(EdgeTimings { head_us, upload_us: upload_us.into(), download_us, lost, attempt_us, behind_us });
        prop_assert_eq!(times.total(), Duration::from_micros(head_us + download_us));
    }
}
