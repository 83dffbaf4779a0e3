//! A node that restarts under a service manager that ends the old process before it starts the next, as systemd does.

use crate::traffic::datagrams::{dig, name_server};
use atoll_testkit::{Load, Options, Platform, free_port, processes, require, wait_until};
use atoll_tests::shop_manifest;
use rustix::process::Signal;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

const PER_SECOND: u32 = 60;
const WITHIN: Duration = Duration::from_secs(30);

/// Starts the unit's main process, as systemd would, and waits until the node says that it is ready.
fn start(mut command: Command, config: &Path, notified: &UnixDatagram, socket: &Path) -> Child {
    command.arg("node").arg("--config").arg(config).arg("--hot-restart").env("NOTIFY_SOCKET", socket);
    let main = command.stdin(Stdio::null()).spawn().unwrap();
    wait_for_ready(notified);
    main
}

fn wait_for_ready(notified: &UnixDatagram) {
    let mut text = [0; 4096];
    while !text.starts_with(b"READY=1") {
        notified.recv(&mut text).unwrap();
    }
}

#[test]
fn a_unit_restarts_without_a_refused_connection() {
    require!("basics", "bind", "dig");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let port = free_port();
    let folder = platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)]));
    let manifest = fs::read_to_string(folder.join("atoll.toml")).unwrap() + &name_server(&folder, port);
    fs::write(folder.join("atoll.toml"), manifest).unwrap();
    platform.deploy(&folder);
    let dns = SocketAddr::new(platform.edges()[0].https.ip(), port);
    let held = platform.hold_down("cdg1-edge", Signal::TERM);
    let config = held.config_aside();
    let socket = platform.scratch("unit").join("notify.sock");
    let notified = UnixDatagram::bind(&socket).unwrap();
    notified.set_read_timeout(Some(WITHIN)).unwrap();
    let begin = || start(platform.anonymous().command(), config, &notified, &socket);
    let mut main = begin();
    platform.wait_until_whole("shop", &[("cdg", 1)]);

    let answers = move |how: &str| dig(dns, &[how, "www.example.org"]) == "192.0.2.7";
    wait_until("the name server answers", WITHIN, || answers("+notcp"));
    let over = Arc::new(AtomicBool::new(false));
    let until = Arc::clone(&over);
    let queries = thread::spawn(move || {
        let (mut asked, mut lost) = (0, Vec::new());
        while !until.load(Ordering::Relaxed) {
            lost.extend(["+notcp", "+tcp"].into_iter().filter(|how| !answers(how)));
            asked += 2;
        }
        (asked, lost)
    });
    let load = Load::start(platform.load_targets("shop", "/json"), PER_SECOND);
    for _ in 0..2 {
        load.wait_for_more(u64::from(PER_SECOND));
        processes::signal(main.id(), Signal::TERM);
        assert!(main.wait().unwrap().success());
        main = begin();
    }
    load.wait_for_more(u64::from(PER_SECOND));
    let report = load.stop();
    report.expect_no_failure("the restarts");
    assert_eq!(report.sent_again, 0, "no connection was refused");
    over.store(true, Ordering::Relaxed);
    let (asked, lost) = queries.join().unwrap();
    assert!(asked > 10 && lost.is_empty(), "of {asked} queries, these were lost: {lost:?}");

    // The node's folder must be free for the next start when only the main process was killed.
    let serving = processes::children(main.id());
    assert_eq!(serving.len(), 1);
    main.kill().unwrap();
    main.wait().unwrap();
    wait_until("the process that served has ended", WITHIN, || !processes::is_alive(serving[0]));
}

/// systemd starts its watchdog again at any sign of life, and restarts even a stopped unit when that times out.
#[test]
fn a_stopped_unit_gets_no_sign_of_life() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let held = platform.hold_down("cdg1-edge", Signal::TERM);
    let socket = platform.scratch("unit").join("notify.sock");
    let notified = UnixDatagram::bind(&socket).unwrap();
    notified.set_read_timeout(Some(WITHIN)).unwrap();
    let mut command = platform.anonymous().command();
    command.env("WATCHDOG_USEC", "4000000");
    let mut main = start(command, held.config_aside(), &notified, &socket);
    let serving = processes::children(main.id())[0];
    notified.set_nonblocking(true).unwrap();
    let has_sign_of_life = || {
        let mut text = [0; 4096];
        let next = || notified.recv(&mut text).ok().map(|_| text.starts_with(b"WATCHDOG=1"));
        Vec::from_iter(std::iter::from_fn(next)).contains(&true)
    };
    wait_until("the node gives a sign of life", WITHIN, has_sign_of_life);

    processes::signal(main.id(), Signal::TERM);
    assert!(main.wait().unwrap().success());
    let _before_the_stop = has_sign_of_life();
    wait_until("the process that served has ended", WITHIN, || !processes::is_alive(serving));
    assert!(!has_sign_of_life());
}
