//! Clients and apps as they are found outside: slow readers, silent streams, large heads, early answers.

use atoll_testkit::{Curl, CurlAnswer, Edge, Options, Platform, require, wait_for};
use atoll_tests::program_manifest;
use std::fs;
use std::process::Command;
use std::time::Duration;

/// Answers in ways that programs do and shouldn't.
const APP: &str = r#"
import os, socket, threading, time
from urllib.parse import parse_qs, urlsplit

def head_of(connection, data):
    while b"\r\n\r\n" not in data:
        part = connection.recv(65536)
        if not part: return None, b""
        data += part
    head, _, rest = data.partition(b"\r\n\r\n")
    return head, rest

def serve(connection):
    with connection:
        data = b""
        while True:
            head, data = head_of(connection, data)
            if head is None: return
            target = urlsplit(head.split(b" ")[1].decode("latin-1"))
            if target.path == "/refused":
                connection.sendall(b"HTTP/1.1 413 Too Large\r\nContent-Length: 9\r\nConnection: close\r\n\r\ntoo large")
                return
            if target.path == "/broken":
                connection.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
                # A reset that comes with the head would take it along.
                time.sleep(0.5)
                connection.sendall(b"nonsense\r\n")
                return
            if target.path == "/upload":
                length = int([line for line in head.lower().split(b"\r\n") if line.startswith(b"content-length:")][0].split(b":")[1])
                while len(data) < length: data += connection.recv(65536)
                head, data = b"read %d" % length, b""
            asked = parse_qs(target.query)
            count, size = int(asked.get("count", ["0"])[0]), int(asked.get("size", ["0"])[0])
            fields = b"".join(b"Link: </%d%s>\r\n" % (n, b"x" * size) for n in range(count))
            connection.sendall(b"HTTP/1.1 200 OK\r\nCache-Control: no-store\r\n%sContent-Length: %d\r\n\r\n%s" % (fields, len(head), head))

listener = socket.create_server(("127.0.0.1", int(os.environ["PORT"])), backlog=64)
while True:
    threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()
"#;

#[test]
fn clients_and_apps_as_they_are() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let python = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().unwrap();
    let python = String::from_utf8(python.stdout).unwrap();
    let folder = platform.manifest("odd", &program_manifest("odd", "cdg", &[python.trim(), "app.py"]));
    fs::write(folder.join("app.py"), APP).unwrap();
    platform.deploy(&folder);
    let odd = &Odd { edge: platform.edges().remove(0), platform: &platform };

    std::thread::scope(|scope| {
        // The only step that needs time to pass; the others run meanwhile.
        scope.spawn(|| an_upload_may_pause(odd));
        large_heads_pass_every_hop(odd);
        what_is_too_large_is_explained_and_logged(odd);
        an_answer_before_the_upload_was_read_arrives(odd);
        a_signed_path_arrives_as_it_was_written(odd);
        broken_framing_is_told_of_the_instance(odd);
        old_and_terse_requests_are_served(odd);
    });
}

struct Odd<'p> {
    platform: &'p Platform,
    edge: Edge,
}

impl Odd<'_> {
    fn curl(&self, path: &str) -> Curl {
        self.platform.curl(&self.edge, "odd", path)
    }

    /// Over HTTP/1.1 and HTTP/2.
    fn both(&self, path: &str, fields: &[String]) -> [CurlAnswer; 2] {
        [self.curl(path).http1(), self.curl(path).http2()]
            .map(|curl| fields.iter().fold(curl, |curl, field| curl.header(field)).run())
    }

    /// The line of the access log with that path, and in it the reason and the instance.
    fn logged(&self, path: &str) -> (String, String) {
        let file = self.platform.data().join("logs/cdg1-access.log");
        let line = wait_for("the access log has it", Duration::from_secs(20), || {
            let text = fs::read_to_string(&file).ok()?;
            text.lines().find(|line| line.contains(path)).map(str::to_owned)
        });
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        let text = |key: &str| line[key].as_str().unwrap_or_default().to_owned();
        (text("reason"), text("instance"))
    }
}

fn large_heads_pass_every_hop(odd: &Odd<'_>) {
    for (count, size) in [(200, 10), (1000, 5), (1, 60_000), (60, 900)] {
        for answer in odd.both(&format!("/?count={count}&size={size}"), &[]) {
            let links = answer.headers.iter().filter(|(name, _)| name == "link").count();
            assert_eq!((answer.status, links), (200, count), "{count} fields of {size} bytes");
        }
    }
    let cookies: Vec<String> = (0..60).map(|n| format!("c{n}={}", "v".repeat(1000))).collect();
    for answer in odd.both("/cookies", &[format!("Cookie: {}", cookies.join("; "))]) {
        assert_eq!(answer.status, 200, "{answer:?}");
        assert!(
            answer.text().contains(&cookies.join("; ")),
            "{} bytes of the head arrived",
            answer.body.len()
        );
    }
}

fn what_is_too_large_is_explained_and_logged(odd: &Odd<'_>) {
    // curl itself refuses to send more than 64 KiB over HTTP/2; small fields count more than they have.
    let fields: Vec<String> = (0..1800).map(|n| format!("x-{n}: y")).collect();
    let answers = odd.both("/too-large", &fields);
    for answer in &answers {
        assert_eq!(answer.status, 431, "{answer:?}");
        let status = answer.header("proxy-status").unwrap();
        assert!(status.ends_with("details=\"head-too-large\""), "{status}");
    }
    assert_eq!(odd.logged("/too-large").0, "head-too-large");
    for answer in odd.both("/?count=3&size=30000", &[]) {
        let status = answer.header("proxy-status").unwrap_or_default();
        assert!(
            answer.status == 502 && status.ends_with("details=\"instance-head-too-large\""),
            "{answer:?}"
        );
    }
}

fn an_answer_before_the_upload_was_read_arrives(odd: &Odd<'_>) {
    let file = odd.platform.scratch("upload").join("large");
    fs::write(&file, vec![7; 16 << 20]).unwrap();
    for n in 0..10 {
        let answer = odd.curl("/refused").http1().post_file(&file).run();
        assert_eq!((answer.status, &*answer.text()), (413, "too large"), "{n}: {answer:?}");
    }
}

fn a_signed_path_arrives_as_it_was_written(odd: &Odd<'_>) {
    for (path, seen) in [
        ("/a%7Eb/%e4?x=%7e", "/a%7Eb/%e4?x=%7e"),
        ("/a|b/{c}/\"d\"", "/a|b/{c}/\"d\""),
        ("/a/./b%7E/../c", "/a/c"),
    ] {
        let curl = odd.curl(path).arguments(["--path-as-is", "--globoff"]);
        let answer = curl.run();
        assert!(answer.text().starts_with(&format!("GET {seen} HTTP/1.1")), "{path}: {answer:?}");
    }
}

fn old_and_terse_requests_are_served(odd: &Odd<'_>) {
    assert_eq!(odd.curl("/").arguments(["--http1.0"]).run().status, 200);
    let answer = odd.curl("/").http1().arguments(["--request-target", "https://odd.localhost?a=1"]).run();
    assert!(answer.text().starts_with("GET /?a=1 HTTP/1.1"), "{answer:?}");
}

fn broken_framing_is_told_of_the_instance(odd: &Odd<'_>) {
    for answer in odd.both("/broken", &[]) {
        assert!(answer.status == 200 && answer.exit != 0, "{answer:?}");
    }
    let (reason, instance) = odd.logged("/broken");
    assert_eq!(reason, "instance-protocol");
    assert!(!instance.is_empty());
}

/// For longer than any hop waits for an answer to begin, or than most proxies wait for more of a body.
fn an_upload_may_pause(odd: &Odd<'_>) {
    let url = format!("https://odd.localhost:{}/upload", odd.edge.https.port());
    let line = format!(
        "(printf 12345; sleep 65; printf 67890) | curl -sS --noproxy '*' --http1.1 --max-time 100 --cacert {} --resolve odd.localhost:{}:{} \
         -H Expect: -H 'Content-Length: 10' -H 'Transfer-Encoding:' -X POST -T - {url}",
        odd.platform.public_ca().display(),
        odd.edge.https.port(),
        odd.edge.https.ip(),
    );
    let output = Command::new("sh").arg("-c").arg(line).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "read 10", "{output:?}");
}
