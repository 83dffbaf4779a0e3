//! What each hop does with a request when the next one is not ready, slow, or new.

use atoll_testkit::{Load, Options, Platform, processes, require, wait_until};
use atoll_tests::shop_manifest;
use rustix::process::Signal;
use std::time::Duration;

const PER_SECOND: u32 = 60;

#[test]
fn what_is_not_ready_costs_no_request() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));

    a_sidecar_stands_still_while_its_gateway_is_new(&platform);
    an_edge_finds_its_kept_files_damaged(&platform);
    new_instances_take_over_under_load(&platform);
}

/// No connection to the sidecar is open, and the first one takes longer than a try.
fn a_sidecar_stands_still_while_its_gateway_is_new(platform: &Platform) {
    platform.restart("cdg1-gateway", Signal::KILL);
    let sidecar = sidecars(platform)[0];
    processes::signal(sidecar, Signal::STOP);
    let load = Load::start(platform.load_targets("shop", "/json"), PER_SECOND);
    // The fault itself.
    std::thread::sleep(Duration::from_millis(1300));
    processes::signal(sidecar, Signal::CONT);
    load.wait_for_more(u64::from(PER_SECOND));
    load.stop().expect_no_failure("a sidecar that stood still for 1.3 s");
}

/// What it can't read, it fetches again.
fn an_edge_finds_its_kept_files_damaged(platform: &Platform) {
    let folder = platform.data().join("nodes/cdg1-edge");
    for (file, content) in [("key", ""), ("key", "short"), ("sealed", ""), ("sealed", "not what was written")]
    {
        let path = folder.join(format!("edge-certificates.{file}"));
        assert!(path.exists(), "{}", path.display());
        std::fs::write(&path, content).unwrap();
        platform.restart("cdg1-edge", Signal::KILL);
        wait_until(&format!("served with {file} = {content:?}"), Duration::from_secs(10), || {
            platform.curl(&platform.edges()[0], "shop", "/json").run().status == 200
        });
    }
}

fn new_instances_take_over_under_load(platform: &Platform) {
    let load = Load::start(platform.load_targets("shop", "/json"), PER_SECOND);
    for round in 0..3 {
        let text =
            shop_manifest("shop", &[("cdg", 1)]) + &format!("\n[service.web.env]\nROUND = \"{round}\"\n");
        platform.deploy(&platform.manifest("shop", &text));
    }
    load.wait_for_more(u64::from(PER_SECOND));
    load.stop().expect_no_failure("three deploys");
}

fn sidecars(platform: &Platform) -> Vec<u32> {
    let is_sidecar = |pid: &u32| processes::command_line(*pid).contains(" sidecar ");
    platform.processes().into_iter().filter(is_sidecar).collect()
}
