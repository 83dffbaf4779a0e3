//! The CLI as it is typed: on a terminal, in a pipe, and by continuous integration; and the first page of the docs,
//! followed as it stands.

mod agents;
mod getting_started;
mod importing;

use atoll_testkit::{Atoll, CliOutput, Options, Platform, atoll_binary, processes, require, wait_until};
use rustix::process::Signal;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(20);

#[test]
fn the_cli_as_it_is_typed() {
    require!("basics", "script", "clients");
    let platform = Platform::start(Options::regions(&["fra", "was"]).as_operator().arguments(&["--demo"]));
    continuous_integration_has_no_home(&platform);
    tables_fit_a_terminal(&platform);
    ids_are_known_by_how_they_begin(&platform);
    names_are_completed(&platform);
    the_folder_or_a_flag_names_the_app(&platform);
    agents::use_tools_and_the_schema(&platform);
    a_manifest_may_be_saved_by_windows(&platform);
    a_left_over_socket_stays_behind(&platform);
    what_programs_write_moves_no_cursor(&platform);
    getting_started::is_followed_as_it_stands(&platform);
    importing::an_app_from_elsewhere_is_served(&platform);
    deleting_asks_on_a_terminal(&platform);
    a_stopped_control_is_told_within_seconds(&platform);
}

#[test]
fn a_port_that_another_program_takes_meanwhile_is_no_obstacle() {
    require!("basics", "script");
    let mut platform = Platform::prepare(Options::regions(&["fra"]).as_operator());
    platform.start_dev();
    // Written before control starts; the gateway comes after that.
    let file = platform.data().join("nodes/fra1-gateway.toml");
    wait_until("the gateway's port", SOON, || file.exists());
    let port = platform.setting("fra1-gateway", "gateway", "listen");
    let _taken = std::net::TcpListener::bind(&port).unwrap();
    platform.wait_until_ready();
    assert!(platform.said().1.contains(&format!("another program took {port}")), "{}", platform.said().1);
    assert_ne!(platform.setting("fra1-gateway", "gateway", "listen"), port);
}

/// Runs a command on a terminal of 80 columns; what is typed is written at once.
pub(crate) fn on_terminal(atoll: &Atoll, folder: &Path, arguments: &str, typed: &str) -> CliOutput {
    let line = format!("stty cols 80 rows 24 -echo; exec {} {arguments}", atoll_binary().display());
    let mut command = Command::new("script");
    command.args(["-qefc", &line, "/dev/null"]).current_dir(folder);
    for (name, value) in atoll.command().get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command.env("TERM", "xterm").env_remove("NO_COLOR").env_remove("DISPLAY").env_remove("BROWSER");
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(typed.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    drop(stdin);
    CliOutput {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).replace('\r', ""),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Text without the escape sequences of colours.
fn plain(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| all + part.split_once('m').map_or("", |(_, rest)| rest))
}

fn continuous_integration_has_no_home(platform: &Platform) {
    let dev = platform.dev_json();
    let (api, token) = (dev["api"].as_str().unwrap(), dev["token"].as_str().unwrap());
    let works = |what: &str, changes: &[(&str, &str)]| {
        let mut command = Command::new(atoll_binary());
        command.env_clear().env("ATOLL_API", api).env("ATOLL_TOKEN", token).arg("nodes");
        let output = command.envs(changes.iter().copied()).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success() && !output.stdout.is_empty(), "{what}: {said}");
    };
    works("no HOME, no PATH, no TERM", &[]);
    works("a home that is not there", &[("HOME", "/nonexistent"), ("XDG_CONFIG_HOME", "/nonexistent/x")]);
    works("a newline at the token's end", &[("ATOLL_TOKEN", &format!("{token}\n"))]);
    works("one of Windows", &[("ATOLL_TOKEN", &format!("{token}\r\n"))]);
    works("a slash at the API's end", &[("ATOLL_API", &format!("{api}/"))]);
    works("by the name localhost", &[("ATOLL_API", &api.replace("127.0.0.1", "localhost"))]);
    // The proxy is not there: who asked it would fail.
    works("a proxy", &["http_proxy", "HTTP_PROXY", "ALL_PROXY"].map(|name| (name, "http://127.0.0.1:9")));
}

fn tables_fit_a_terminal(platform: &Platform) {
    let (atoll, folder) = (platform.atoll(), platform.scratch("tables"));
    for command in ["instances", "nodes", "services", "apps", "sites", "domains", "certs", "revisions"] {
        let shown = on_terminal(&atoll, &folder, command, "").expect_code(0).stdout;
        let text = plain(&shown);
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{command}:\n{text}");
    }
    let shown = on_terminal(&atoll, &folder, "instances shop", "").expect_code(0).stdout;
    assert!(shown.contains("\x1b[32mhealthy\x1b[0m"), "a state has its colour: {shown}");
    let instances = platform.instances("shop").len();
    let lines = plain(&shown).lines().filter(|line| line.starts_with("i-")).count();
    assert_eq!(lines, instances, "each takes one line: {shown}");
    let wide = plain(&on_terminal(&atoll, &folder, "instances shop -o wide", "").expect_code(0).stdout);
    let piped = atoll.run(&["instances", "shop"]).expect_code(0).stdout;
    for text in [wide, piped] {
        assert!(text.contains("HOST") && text.lines().nth(1).unwrap().find(' ') == Some(28), "{text}");
    }
}

fn ids_are_known_by_how_they_begin(platform: &Platform) {
    let (atoll, folder) = (platform.atoll(), platform.scratch("ids"));
    let shown = plain(&on_terminal(&atoll, &folder, "instances shop", "").expect_code(0).stdout);
    let short =
        shown.lines().find(|line| line.starts_with("i-")).and_then(|line| line.split(' ').next()).unwrap();
    assert!(short.len() < 28, "{short}");
    let _logs = atoll.run(&["logs", short]).expect_code(0);
    let unclear = atoll.run(&["logs", "--instance", "i-0"]).expect_code(2);
    assert!(unclear.stderr.contains("matches the ids of"), "{}", unclear.stderr);
}

fn the_folder_or_a_flag_names_the_app(platform: &Platform) {
    let atoll = platform.atoll();
    let manifest =
        "manifest = 1\napp = \"absent\"\n[regions]\nfra = { min = 1 }\n[service.web]\nrun = [\"true\"]\n";
    let folder = platform.manifest("absent", manifest);
    assert!(on_terminal(&atoll, &folder, "ps", "").expect_code(1).stdout.contains("app absent, from"));
    assert!(on_terminal(&atoll, &folder, "ps -A", "").expect_code(0).stdout.contains("healthy"));
    let run = |line: &str| atoll.run_in(&folder, &Vec::from_iter(line.split(' ')));
    assert_eq!(run("instances --json").expect_code(0).json()[0]["app"], "shop", "a script gets all apps");
    assert_eq!(run("ssh -a shop -- printenv ATOLL_SERVICE").expect_code(0).stdout, "web\n");
    assert!(run("config").expect_code(2).stderr.contains("atoll env"));
}

fn names_are_completed(platform: &Platform) {
    let offered = |words: &[&str]| {
        let mut command = platform.atoll().command();
        command.env("ATOLL_COMPLETE", "fish").arg("--").args(words);
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    };
    assert!(offered(&["atoll", "status", "sh"]).lines().any(|line| line == "shop"));
    assert!(offered(&["atoll", "scale", "shop/w"]).lines().any(|line| line == "shop/web"));
    assert!(offered(&["atoll", "logs", "--region", ""]).lines().any(|line| line == "was"));
}

fn a_manifest_may_be_saved_by_windows(platform: &Platform) {
    let folder = platform.scratch("windows");
    let text = "manifest = 1\r\napp = \"shop\"\r\n[regions]\r\nfra = { min = 1 }\r\n[service.web]\r\n\
                run = [\"sh\"]\r\nenv = { TITLE = \"größe\" }\r\n";
    let plan = |bytes: Vec<u8>| {
        std::fs::write(folder.join("atoll.toml"), bytes).unwrap();
        platform.atoll().run_in(&folder, &["plan", "-o", "json"])
    };
    let expected = plan(text.into()).expect_code(0).json()["changes"].take();
    assert!(expected.to_string().contains("größe"), "{expected}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| {
        "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(unit).collect()
    };
    for bytes in [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), format!("\u{feff}{text}").into()] {
        assert_eq!(plan(bytes).expect_code(0).json()["changes"], expected);
    }
    let latin = text.chars().map(|c| u8::try_from(u32::from(c)).unwrap()).collect();
    let refused = plan(latin).expect_code(2).stderr;
    assert!(refused.contains("atoll.toml:7") && refused.contains("save the file as UTF-8"), "{refused}");
}

fn a_left_over_socket_stays_behind(platform: &Platform) {
    let folder = platform.manifest(
        "socket",
        "manifest = 1\napp = \"socket\"\n[regions]\nfra = { min = 1 }\n[service.web]\npublic = true\n\
         run = [\"$SHOP\", \"web\", \"--listen\", \"127.0.0.1:$PORT\"]\nfiles = [\"./\", \"!*.log\"]\n",
    );
    std::fs::create_dir_all(folder.join("tmp/sockets")).unwrap();
    std::fs::write(folder.join("a.log"), "x").unwrap();
    let _left = std::os::unix::net::UnixListener::bind(folder.join("tmp/sockets/puma.sock")).unwrap();
    let said = platform.deploy(&folder).stderr;
    assert!(said.contains("left out tmp/sockets/puma.sock") && said.contains("1 file,"), "{said}");
    let _deleted = platform.atoll().run(&["delete", "socket"]).expect_code(0);
}

fn what_programs_write_moves_no_cursor(platform: &Platform) {
    // C1 controls (here the one that begins a sequence), an escape, and a change of direction.
    let line = "a\u{9b}31mb\u{1b}[2Jc\u{202e}d";
    let folder = platform.manifest(
        "hostile",
        "manifest = 1\napp = \"hostile\"\n[regions]\nfra = { min = 1 }\n[service.web]\n\
         run = [\"sh\", \"-c\", \"cat line; exec $SHOP web --listen 127.0.0.1:$PORT\"]\n",
    );
    std::fs::write(folder.join("line"), format!("{line}\n")).unwrap();
    let _deployed = platform.deploy(&folder);
    let atoll = platform.atoll();
    wait_until("the line", SOON, || atoll.run(&["logs", "hostile"]).stdout.contains("31mb"));
    assert!(atoll.run(&["logs", "hostile"]).stdout.contains(line), "a pipe gets what was written");
    for arguments in ["logs hostile --color never", "logs hostile -o json"] {
        let shown = on_terminal(&atoll, &folder, arguments, "").expect_code(0).stdout;
        assert!(shown.contains("31mb") && !shown.contains(['\u{9b}', '\u{1b}', '\u{202e}']), "{shown:?}");
    }
    let _deleted = atoll.run(&["delete", "hostile"]).expect_code(0);
}

fn deleting_asks_on_a_terminal(platform: &Platform) {
    let (atoll, folder) = (platform.atoll(), platform.scratch("delete"));
    let left = on_terminal(&atoll, &folder, "delete shop", "n\n").expect_code(1).stdout;
    assert!(left.contains("shop has") && left.contains("nothing was changed"), "{left}");
    let unnamed = atoll.run_in(&folder, &["delete"]).expect_code(2);
    assert!(unnamed.stderr.contains("which app?"), "{}", unnamed.stderr);
    let _gone = on_terminal(&atoll, &folder, "delete shop", "y\n").expect_code(0);
    assert!(!atoll.run(&["apps"]).expect_code(0).stdout.contains("shop"));
}

fn a_stopped_control_is_told_within_seconds(platform: &Platform) {
    let control =
        platform.nodes().into_iter().find(|node| node.roles.iter().any(|role| role == "control")).unwrap();
    processes::signal(control.pid, Signal::STOP);
    let began = Instant::now();
    let commands = [&["status", "x"][..], &["nodes"], &["logs", "x"], &["top", "--once"], &["delete", "x"]];
    let outputs = commands.map(|arguments| platform.atoll().run(arguments));
    processes::signal(control.pid, Signal::CONT);
    for output in outputs {
        assert!(output.expect_code(6).stderr.contains("has not responded"));
    }
    assert!(began.elapsed() < Duration::from_secs(10) * 5, "{:?}", began.elapsed());
}
