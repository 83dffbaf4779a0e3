//! Follows `docs/guides/traffic/primary-region.md`: PostgreSQL with a primary, and a read replica in another region.

use atoll_testkit::{Options, Platform, processes, require, wait_until};
use rustix::process::Signal;
use std::path::Path;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

#[test]
fn writes_reach_the_primary_and_their_client_reads_them() {
    require!("basics", "root", "namespaces", "postgresql", "psycopg2");
    let platform = Platform::start(Options::regions(&["fra", "was"]).arguments(&["--sandbox"]));
    platform.deploy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/notes"));
    let jar = platform.scratch("client").join("jar").display().to_string();
    let at_was = |path: &str, arguments: &[&str]| {
        let answer =
            platform.curl(&platform.edges()[1], "notes", path).arguments(arguments.iter().copied()).run();
        format!("{} {} {}", answer.status, answer.header("atoll-region").unwrap_or("-"), answer.text().trim())
    };
    let at_replica = |sql: &str| {
        let url = "postgresql://app@was.db.notes.internal/postgres";
        drop(platform.atoll().run(&["exec", "notes/web", "--", "psql", "-c", sql, url]).expect_code(0));
    };
    wait_until("the replica serves reads", SOON, || at_was("/", &[]) == "200 was ");
    assert_eq!(at_was("/visit", &[]), "200 fra welcome");

    at_replica("select pg_wal_replay_pause()");
    assert_eq!(at_was("/", &["-d", "hello", "-c", &jar]), "200 fra saved");
    assert_eq!(at_was("/", &["-b", &jar]), "200 fra hello");
    wait_until("others read the replica, which lags", SOON, || at_was("/", &[]) == "200 was ");
    at_replica("select pg_wal_replay_resume()");
    wait_until("the replica has the note", SOON, || at_was("/", &[]) == "200 was hello");

    let gateway = platform.node("fra1", "gateway").pid;
    processes::signal(gateway, Signal::STOP);
    assert_eq!(at_was("/", &["-b", &jar]), "200 was hello");
    for failed in [at_was("/", &["-d", "lost"]), at_was("/visit", &[])] {
        assert!(failed.starts_with("50"), "{failed}");
    }
    processes::signal(gateway, Signal::CONT);
}
