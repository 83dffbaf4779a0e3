//! Deploys as people make them: what they wait for, what they leave alone, and what they say when a program fails.

use atoll_testkit::{CliOutput, Options, Platform, processes, require, wait_for, wait_until};
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

#[test]
fn deploys_tell_the_truth_and_leave_alone_what_is_unchanged() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    only_what_changed_is_replaced(&platform);
    what_listens_elsewhere_is_said_and_the_corrected_one_takes_its_place(&platform);
    one_that_is_cancelled_leaves_what_ran(&platform);
    the_output_of_a_failed_first_deploy_stays(&platform);
    one_that_ends_after_seconds_was_never_well(&platform);
    servers_behind_an_init_and_on_ipv6_alone_are_reached(&platform);
    a_worker_needs_no_port(&platform);
}

/// A server that says `TITLE`, at `host` and `port`, which are Python.
fn server(host: &str, port: &str) -> String {
    format!(
        "import http.server,os,socket,sys\n\
         class H(http.server.BaseHTTPRequestHandler):\n\
         \x20 def do_GET(self):\n\
         \x20   body = os.environ.get('TITLE', 'none').encode()\n\
         \x20   self.send_response(200); self.send_header('content-length', str(len(body))); self.end_headers()\n\
         \x20   self.wfile.write(body)\n\
         class S(http.server.ThreadingHTTPServer):\n\
         \x20 address_family = socket.AF_INET6 if ':' in {host:?} else socket.AF_INET\n\
         print('serving now', flush=True)\n\
         S(({host:?}, {port}), H).serve_forever()\n"
    )
}

const PORT: &str = "int(os.environ['PORT'])";

/// The folder of an app with this `server.py`.
fn folder(platform: &Platform, app: &str, program: &str, services: &str) -> PathBuf {
    let text = format!("manifest = 1\napp = \"{app}\"\n[regions]\ncdg = {{ min = 1 }}\n{services}");
    let folder = platform.manifest(app, &text);
    fs::write(folder.join("server.py"), program).unwrap();
    folder
}

fn service(name: &str, more: &str) -> String {
    format!("[service.{name}]\nrun = [\"python3\", \"server.py\"]\ndrain = \"1s\"\n{more}\n")
}

fn deploy(platform: &Platform, folder: &Path, arguments: &[&str]) -> CliOutput {
    platform.atoll().run_in(folder, &[&["deploy"], arguments].concat())
}

/// A deploy that goes on beside us, whose messages can be read.
fn begin(platform: &Platform, folder: &Path) -> Child {
    let mut command = platform.atoll().command();
    command.current_dir(folder).arg("deploy").stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
}

fn pid(platform: &Platform, app: &str, service: &str) -> u64 {
    let all = platform.instances(app);
    let mut running = all.iter().filter(|one| one["service"] == service && one["draining"] == false);
    running.next().unwrap_or_else(|| panic!("{all:?}"))["pid"].as_u64().unwrap()
}

/// On a busy machine the first request to a new instance can find no sidecar yet.
fn page(platform: &Platform, app: &str) -> String {
    wait_for("the app answers", SOON, || {
        let answer = platform.curl(&platform.edges()[0], app, "/").run();
        (answer.status == 200).then(|| answer.text())
    })
}

/// `worker` sorts after `web`, and no edge hears of it.
fn only_what_changed_is_replaced(platform: &Platform) {
    let write = |title: &str, allow: &str| {
        let web = service("web", &format!("public = true\nenv = {{ TITLE = \"{title}\" }}"));
        folder(
            platform,
            "pair",
            &server("127.0.0.1", PORT),
            &format!("{web}{}{allow}", service("worker", "")),
        )
    };
    let pids = || (pid(platform, "pair", "web"), pid(platform, "pair", "worker"));
    let _done = deploy(platform, &write("one", ""), &[]).expect_code(0);
    let first = pids();
    let _done =
        deploy(platform, &write("one", "[[allow]]\nto = \"worker\"\nfrom = []\n"), &[]).expect_code(0);
    assert_eq!(pids(), first, "who may call is no business of instances");

    let changed = write("two", "[[allow]]\nto = \"worker\"\nfrom = []\n");
    let done = deploy(platform, &changed, &[]).expect_code(0);
    assert!(done.stderr.contains("pair/worker  unchanged"), "{}", done.stderr);
    assert_eq!(page(platform, "pair"), "two");
    let second = pids();
    assert!(second.0 != first.0 && second.1 == first.1, "{first:?} {second:?}");

    let _done = platform.atoll().run(&["restart", "pair/worker"]).expect_code(0);
    let third = pids();
    assert!(third.0 == second.0 && third.1 != second.1, "{second:?} {third:?}");
}

/// What a command that runs beside us has written to stderr; it is read to the end.
fn said(mut command: Child) -> (Option<i32>, String) {
    let mut text = String::new();
    command.stderr.take().unwrap().read_to_string(&mut text).unwrap();
    (command.wait().unwrap().code(), text)
}

fn what_listens_elsewhere_is_said_and_the_corrected_one_takes_its_place(platform: &Platform) {
    let free = atoll_testkit::free_port();
    let web = service("web", "public = true");
    let wrong = folder(platform, "stray", &server("127.0.0.1", &free.to_string()), &web);
    let mut first = begin(platform, &wrong);
    let mut lines = BufReader::new(first.stderr.take().unwrap()).lines().map(Result::unwrap);
    let reason =
        lines.find(|line| line.contains(&free.to_string())).expect("it says where the program listens");
    assert!(reason.contains("pass it $PORT"), "{reason}");
    let right = folder(platform, "stray", &server("127.0.0.1", PORT), &web);
    let second = deploy(platform, &right, &[]).expect_code(0);
    assert!(second.stderr.contains("replaces the running deploy"), "{}", second.stderr);
    let rest = lines.collect::<Vec<_>>().join("\n");
    assert_eq!(first.wait().unwrap().code(), Some(4), "{rest}");
    assert!(rest.contains("serving now") && rest.contains("a newer deploy"), "{rest}");
}

fn one_that_is_cancelled_leaves_what_ran(platform: &Platform) {
    let before = pid(platform, "stray", "web");
    let hangs = folder(platform, "stray", "import time\ntime.sleep(600)\n", &service("web", "public = true"));
    let running = begin(platform, &hangs);
    wait_until("the deploy is under way", SOON, || {
        platform.api("/v1/status/stray")["deploy"]["state"] == "running"
    });
    let _done = deploy(platform, &hangs, &["--cancel"]).expect_code(0);
    let (code, text) = said(running);
    assert!(code == Some(3) && text.contains("cancelled"), "{code:?} {text}");
    assert_eq!((pid(platform, "stray", "web"), page(platform, "stray").as_str()), (before, "none"));
}

fn the_output_of_a_failed_first_deploy_stays(platform: &Platform) {
    let program = "print('there is no database', flush=True)\nraise SystemExit(3)\n";
    let folder = folder(platform, "broken", program, &service("web", "public = true"));
    let failed = deploy(platform, &folder, &[]).expect_code(3);
    assert!(failed.stderr.contains("there is no database"), "{}", failed.stderr);
    wait_until("nothing of it is left", SOON, || platform.instances("broken").is_empty());
    let logs = platform.atoll().run(&["logs", "broken"]).expect_code(0);
    assert!(logs.stdout.contains("there is no database"), "{}", logs.stdout);
}

fn one_that_ends_after_seconds_was_never_well(platform: &Platform) {
    // The program lasts while this file exists, so that a slow deploy can end before the program does.
    let hold = platform.scratch("hold").join("file");
    let program = format!(
        "import os,threading,time\n\
         def end():\n\
         \x20 while os.path.exists({hold:?}): time.sleep(0.05)\n\
         \x20 time.sleep(2); os._exit(7)\n\
         threading.Thread(target=end, daemon=True).start()\n{}",
        server("127.0.0.1", PORT)
    );
    let watched =
        folder(platform, "loop", &program, &service("web", "public = true\nmin_healthy_time = \"4s\""));
    let failed = deploy(platform, &watched, &[]).expect_code(3);
    assert!(failed.stderr.contains("status 7"), "{}", failed.stderr);
    // Without the wait it is taken, and its status says what it does.
    let folder = folder(platform, "loop", &program, &service("web", "public = true"));
    fs::write(&hold, "").unwrap();
    let _done = deploy(platform, &folder, &[]).expect_code(0);
    fs::remove_file(&hold).unwrap();
    wait_until("it has ended more than once", SOON, || {
        platform.instances("loop").iter().any(|one| one["crashing"]["ended"] == "exit 7")
    });
    let status = platform.atoll().run(&["status", "loop"]).expect_code(0);
    assert!(status.stdout.contains("crashing"), "{}", status.stdout);
    let _removed = platform.atoll().run(&["delete", "loop"]).expect_code(0);
}

fn servers_behind_an_init_and_on_ipv6_alone_are_reached(platform: &Platform) {
    let manifest = service("web", "public = true");
    let wrapped = manifest.replace("\"python3\"", "\"setsid\", \"-w\", \"python3\"");
    let folder_of = |app: &str, host: &str, text: &str| folder(platform, app, &server(host, PORT), text);
    let left = folder_of("wrapped", "0.0.0.0", &wrapped);
    let _done = deploy(platform, &left, &[]).expect_code(0);
    assert_eq!(page(platform, "wrapped"), "none");
    if std::net::TcpListener::bind("[::1]:0").is_ok() {
        let _done = deploy(platform, &folder_of("six", "::1", &manifest), &[]).expect_code(0);
        assert_eq!(page(platform, "six"), "none");
    }
    let _removed = platform.atoll().run(&["delete", "wrapped"]).expect_code(0);
    wait_until("the server ends with its wrapper", SOON, || processes::of_folder(&left).is_empty());
}

fn a_worker_needs_no_port(platform: &Platform) {
    let program =
        "import os,time\nassert 'PORT' not in os.environ\nprint('working', flush=True)\ntime.sleep(600)\n";
    let folder = folder(platform, "quiet", program, &service("worker", "port = false"));
    let _done = deploy(platform, &folder, &[]).expect_code(0);
    assert_eq!(platform.instances("quiet")[0]["state"], "healthy");
    let refused = service("worker", "port = false\npublic = true");
    let text = format!("manifest = 1\napp = \"quiet\"\n[regions]\ncdg = {{ min = 1 }}\n{refused}");
    fs::write(folder.join("atoll.toml"), text).unwrap();
    let refused = deploy(platform, &folder, &[]).expect_code(2);
    assert!(refused.stderr.contains("atoll.toml:9:1: service.worker.public"), "{}", refused.stderr);
}
