//! Instances that take over volumes.

use super::*;
use atoll_model::Volume;
use atoll_testkit::require;
use record::instance::Volumes;
use std::sync::atomic::Ordering;

fn with_volume(spec: ServiceSpec) -> ServiceSpec {
    ServiceSpec { volumes: vec![Volume::named("data".parse().unwrap())], ..spec }
}

#[tokio::test]
async fn a_successor_is_prepared_only_with_its_files_and_starts_without_control() {
    require!("python");
    let mut bench = Bench::new();
    bench.begin();
    let (set, spec) = (Some(ObjectId::from_parts(1, 1)), with_volume(bench.spec(run(LISTENER), 30_000)));
    let old = bench.place_on(spec.clone(), Vec::new(), set.clone(), false);
    let first = bench.wait(&old, |record| record.state() == State::Healthy).await;
    assert_eq!((first.volumes(), first.holding), (Volumes::Mounted, false));

    let bundle = Some(bench.control.bundle(&[("file", b"new")], &[]));
    bench.control.away.store(true, Ordering::Relaxed);
    let new =
        bench.place_on(ServiceSpec { working_dir: String::new(), bundle, ..spec }, Vec::new(), set, true);
    let waiting = bench.wait(&new, |record| record.detail.contains("it waits for its files")).await;
    assert_eq!((waiting.state(), waiting.volumes()), (State::Starting, Volumes::Preparing));
    bench.control.away.store(false, Ordering::Relaxed);
    let prepared = bench.wait(&new, |record| record.volumes() == Volumes::Prepared).await;
    assert_eq!((prepared.state(), prepared.holding, prepared.pid), (State::Healthy, true, 0));

    // The old one is still placed.
    bench.order(&old, DesiredState::Drain);
    let serving = bench.wait(&new, |record| record.state() == State::Healthy && !record.holding).await;
    assert!(serving.volumes() == Volumes::Mounted && Stat::of(first.pid).is_none_or(|stat| stat.ended));
    for instance in [old, new] {
        bench.remove(&instance);
        bench.wait_gone(&instance).await;
    }
}
