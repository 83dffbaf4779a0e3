//! Instances whose service uses secrets.

use super::bench::{Bench, LISTENER};
use super::run;
use atoll_model::{SecretUse, ServiceSpec};
use atoll_testkit::require;
use atoll_wire::record::instance::State;
use rustix::process::{Pid, Signal, kill_process};
use std::sync::atomic::Ordering;

#[tokio::test]
async fn they_are_waited_for_once_and_last_without_control() {
    require!("python");
    let mut bench = Bench::new();
    bench.begin();
    bench.control.away.store(true, Ordering::Relaxed);
    let code = format!(
        "import os,time\nassert os.environ['DB'] == open(os.environ['FILE']).read() == 'db!'\n{LISTENER}"
    );
    let used = |file| SecretUse { secret: "db".parse().unwrap(), file };
    let secrets = [("DB".to_owned(), used(false)), ("FILE".to_owned(), used(true))].into();
    let spec = ServiceSpec { secrets, ..bench.spec(run(&code), 30_000) };
    let instance = bench.place_spec(spec, Vec::new());
    let waiting = bench.wait(&instance, |record| record.detail.contains("waits for its secrets")).await;
    assert_eq!(waiting.state(), State::Starting);
    bench.control.away.store(false, Ordering::Relaxed);
    let first = bench.wait(&instance, |record| record.state() == State::Healthy).await;

    bench.control.away.store(true, Ordering::Relaxed);
    bench.stop_host().await;
    kill_process(Pid::from_raw(first.pid.cast_signed()).unwrap(), Signal::KILL).unwrap();
    bench.begin();
    bench.place_again(&instance);
    bench.wait(&instance, |record| record.state() == State::Healthy && record.pid != first.pid).await;
}
