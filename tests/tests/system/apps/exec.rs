//! Commands beside instances, and connections to their ports.

use atoll_testkit::{Atoll, Options, Platform, processes, require, wait_for, wait_until};
use atoll_tests::program_manifest;
use rustix::process::Signal;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// A user at a terminal: changes its size, interrupts a command, and ends the shell.
const AT_A_TERMINAL: &str = r#"
import fcntl, os, pty, signal, struct, sys, termios
def resize(rows, columns):
    fcntl.ioctl(there, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
here, there = pty.openpty()
resize(30, 100)
before = termios.tcgetattr(there)
pid = os.fork()
if pid == 0:
    os.setsid()
    fcntl.ioctl(there, termios.TIOCSCTTY, 0)
    for fd in range(3):
        os.dup2(there, fd)
    os.execv(sys.argv[1], sys.argv[1:])
seen = b""
def until(text):
    global seen
    while text not in seen:
        seen += os.read(here, 4096)
    seen = seen.split(text, 1)[1]
def type(line):
    os.write(here, line)
signal.alarm(60)
type(b"echo size=$(stty size) term=$TERM service=$ATOLL_SERVICE\n")
until(b"size=30 100 term=xterm service=web")
resize(40, 120)
type(b"until [ \"$(stty size)\" = '40 120' ]; do sleep 0.1; done; echo re''sized\n")
until(b"resized")
# The process that is to be interrupted says so itself, and has no handler: a shell that is starting it would lose Ctrl-C.
type(b"python3 -c 'import signal as s; s.signal(s.SIGINT, s.SIG_DFL); print(\"sle\" \"eps\", flush=True); s.pause()'\n")
until(b"sleeps")
type(b"\x03")
type(b"echo interr''upted\n")
until(b"interrupted")
type(b"exit 5\n")
_, status = os.waitpid(pid, 0)
assert termios.tcgetattr(there) == before, "the terminal is not as it was"
sys.exit(os.waitstatus_to_exitcode(status))
"#;

#[test]
fn commands_and_connections_reach_an_instance() {
    require!("basics", "redis");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let secret = platform.atoll().run_with(&["secrets", "set", "KEY"], b"correct-horse");
    let _kept = secret.expect_code(0);
    let folder = platform.manifest("work", &manifest());
    platform.deploy(&folder);

    status_and_streams_are_the_command_s(&platform);
    ten_megabytes_pass_unchanged(&platform);
    a_terminal_is_one_there_too(&platform);
    a_command_ends_with_its_client_or_host(&platform);
    errors_name_the_cause(&platform);
    redis_answers_through_a_local_port(&platform);
    others_get_nothing(&platform);
    uses_are_in_the_audit_log(&platform);
}

fn manifest() -> String {
    let serve = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "$PORT"];
    program_manifest("work", "cdg", &serve)
        + "\n[service.web.env]\nKEY = { secret = \"KEY\" }\n\
           [service.cache]\nprotocol = \"tcp\"\n\
           run = [\"redis-server\", \"--port\", \"$PORT\", \"--bind\", \"127.0.0.1\", \"--save\", \"\"]\n\
           [service.idle]\nport = false\nrun = [\"sleep\", \"100000\"]\n"
}

fn status_and_streams_are_the_command_s(platform: &Platform) {
    let script = "cat; echo \"$ATOLL_SERVICE $KEY\"; ls atoll.toml; echo wrong >&2; exit 7";
    let done = platform.atoll().run_with(&["exec", "work/web", "--", "sh", "-c", script], b"in\n");
    assert_eq!((done.code, done.stdout.as_str()), (7, "in\nweb correct-horse\natoll.toml\n"), "{done:?}");
    assert_eq!(done.stderr, "wrong\n");
    let killed = platform.atoll().run(&["exec", "work/web", "--", "sh", "-c", "kill -9 $$"]);
    assert_eq!(killed.code, 137, "{killed:?}");
    // Without a command, a shell reads what is piped.
    let shell = platform.atoll().run_with(&["exec", "work/web"], b"echo $((6 * 7))\n").expect_code(0);
    assert_eq!(shell.stdout, "42\n");
}

fn ten_megabytes_pass_unchanged(platform: &Platform) {
    let sent: Vec<u8> = (0..10_u32 << 18).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
    let mut child = start(&platform.atoll(), &["exec", "work/web", "--", "cat"]);
    let (mut stdin, mut stdout) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
    let copy = sent.clone();
    let writing = std::thread::spawn(move || stdin.write_all(&copy).unwrap());
    let mut received = Vec::new();
    stdout.read_to_end(&mut received).unwrap();
    writing.join().unwrap();
    assert!(child.wait().unwrap().success());
    assert!(received == sent, "{} of {} bytes, or others", received.len(), sent.len());
}

fn a_terminal_is_one_there_too(platform: &Platform) {
    let atoll = platform.atoll().command();
    let mut python = Command::new("python3");
    python.args(["-c", AT_A_TERMINAL]).arg(atoll.get_program()).args(["exec", "work/web", "--", "sh"]);
    python.envs(atoll.get_envs().filter_map(|(name, value)| Some((name, value?)))).env("TERM", "xterm");
    let done = python.output().unwrap();
    assert_eq!(done.status.code(), Some(5), "{done:?}");
}

fn a_command_ends_with_its_client_or_host(platform: &Platform) {
    let is_there = |mark: &str| {
        let command = |pid: &u32| processes::command_line(*pid).ends_with(&format!("/sleep {mark}"));
        platform.processes().iter().any(command)
    };
    let mut child = start(&platform.atoll(), &["exec", "work/web", "--", "sleep", "54321"]);
    wait_until("the command runs", SOON, || is_there("54321"));
    child.kill().unwrap();
    child.wait().unwrap();
    wait_until("the command has ended", SOON, || !is_there("54321"));
    // A command that reads nothing holds up its client, whose end must be noticed nevertheless.
    let mut child = start(&platform.atoll(), &["exec", "work/web", "--", "sleep", "43210"]);
    let mut stdin = child.stdin.take().unwrap();
    let writing = std::thread::spawn(move || stdin.write_all(&vec![0; 10 << 20]).unwrap_err());
    wait_until("the command runs", SOON, || is_there("43210"));
    child.kill().unwrap();
    child.wait().unwrap();
    writing.join().unwrap();
    wait_until("the command has ended", SOON, || !is_there("43210"));
    // Its host may be the one that leaves.
    let mut child = start(&platform.atoll(), &["exec", "work/web", "--", "sleep", "65432"]);
    wait_until("the command runs", SOON, || is_there("65432"));
    platform.restart("cdg1-host", Signal::TERM);
    wait_until("the command has ended", SOON, || !is_there("65432"));
    assert_eq!(child.wait().unwrap().code(), Some(1));
    // The next one knows the secrets of the instances that it has taken over.
    let done = platform.atoll().run(&["exec", "work/web", "--", "sh", "-c", "echo $KEY"]).expect_code(0);
    assert_eq!(done.stdout, "correct-horse\n");
}

fn errors_name_the_cause(platform: &Platform) {
    let why = |words: &[&str], code: i32| platform.atoll().run(words).expect_code(code).stderr;
    let absent = why(&["exec", "work/web", "--", "./absent"], 1);
    assert!(absent.contains("./absent does not exist on this host"), "{absent}");
    assert!(why(&["exec", "work/api", "--", "true"], 1).contains("there is no service work/api"));
    let unknown = why(&["exec", "work/web", "--instance", "i-00000000", "--", "true"], 1);
    assert!(unknown.contains("there is no instance `i-00000000`"), "{unknown}");
    let other = platform.instances("work").into_iter().find(|one| one["service"] == "idle").unwrap();
    let other = why(&["exec", "work/web", "--instance", other["id"].as_str().unwrap(), "--", "true"], 1);
    assert!(other.contains("work/web has no instance"), "{other}");
    assert!(why(&["forward", "work/idle", "0"], 1).contains("listens on no port"));
}

fn redis_answers_through_a_local_port(platform: &Platform) {
    let mut child = start(&platform.atoll(), &["forward", "work/cache", "0:6379"]);
    let port = port_of(&mut child);
    let redis = |words: &[&str]| {
        let done = Command::new("redis-cli").args(["-p", &port]).args(words).output().unwrap();
        String::from_utf8(done.stdout).unwrap()
    };
    assert_eq!(redis(&["SET", "a", "1"]), "OK\n");
    assert_eq!(redis(&["GET", "a"]), "1\n");
    let many = Command::new("redis-benchmark")
        .args(["-p", &port, "-c", "40", "-n", "2000", "-d", "1000", "-t", "set,get", "-q"])
        .output()
        .unwrap();
    assert!(many.status.success(), "{many:?}");
    child.kill().unwrap();
    child.wait().unwrap();
}

/// The port that `atoll forward` prints.
pub(super) fn port_of(child: &mut Child) -> String {
    let mut line = String::new();
    BufReader::<ChildStdout>::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    line.trim().strip_prefix("127.0.0.1:").unwrap_or_else(|| panic!("no address: {line}")).to_owned()
}

fn others_get_nothing(platform: &Platform) {
    let _made = platform.operator().run(&["orgs", "create", "acme"]).expect_code(0);
    let with = |words: &[&str]| {
        let made = platform.operator().run(&[&["tokens", "api", "create"], words].concat()).expect_code(0);
        platform.anonymous().with_api(platform.dev_json()["api"].as_str().unwrap(), made.stdout.trim())
    };
    let other = with(&["other", "--role", "admin", "--org", "acme"]);
    let reader = with(&["reader", "--role", "read", "--org", "globex"]);
    for words in [&["exec", "work/web", "--", "true"][..], &["forward", "work/cache", "0"]] {
        let refused = other.run(words).expect_code(1);
        assert!(refused.stderr.contains("there is no service"), "{refused:?}");
        let refused = reader.run(words).expect_code(7);
        assert!(refused.stderr.contains("needs the role `deploy`"), "{refused:?}");
    }

    let leaver = with(&["leaver", "--role", "deploy", "--org", "globex"]);
    let mut forward = start(&leaver, &["forward", "work/cache", "0"]);
    let address = format!("127.0.0.1:{}", port_of(&mut forward));
    let tokens = platform.admin().run(&["tokens", "api", "list", "-o", "json"]).expect_code(0).json();
    let token = tokens.as_array().unwrap().iter().find(|token| token["name"] == "leaver").unwrap();
    drop(platform.admin().run(&["tokens", "api", "revoke", token["id"].as_str().unwrap()]).expect_code(0));
    let _connection = std::net::TcpStream::connect(address).unwrap();
    wait_until("the command ends with its token", SOON, || forward.try_wait().unwrap().is_some());
    assert_eq!(forward.wait().unwrap().code(), Some(7));
}

fn uses_are_in_the_audit_log(platform: &Platform) {
    let instance = platform.instances("work").into_iter().find(|one| one["service"] == "web").unwrap();
    let wanted = format!("instance {}: sh -c 'kill -9 $$'", instance["id"].as_str().unwrap());
    let entries = wait_for("the audit log", SOON, || {
        let listed =
            platform.admin().run(&["audit", "--app", "work", "--all", "-o", "json"]).expect_code(0).json();
        listed.as_array().cloned()
    });
    let details = || entries.iter().filter_map(|entry| entry["detail"].as_str());
    assert!(details().any(|detail| detail == wanted), "{entries:?}");
    assert_eq!(details().filter(|detail| detail.ends_with(": its port")).count(), 1, "{entries:?}");
    assert!(!details().any(|detail| detail.contains("correct-horse")));
}

pub(super) fn start(atoll: &Atoll, words: &[&str]) -> Child {
    let mut command = atoll.command();
    command.args(words).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}
