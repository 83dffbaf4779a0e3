//! Clients of public ports don't come from 127.0.0.1, which programs trust. HTTP and other services do.

use atoll_testkit::containers::{Engine, write_image};
use atoll_testkit::{CliOutput, Options, Platform, free_port, require, wait_for};
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// Tells each client its address, over TCP and UDP. With `$DB_URL`, adds the address from which its own call comes.
const MIRROR: &str = r#"
import os, socket, sys, threading
own = (sys.argv[1], int(os.environ["PORT"]))
family = socket.AF_INET6 if ":" in own[0] else socket.AF_INET
datagrams = socket.socket(family, socket.SOCK_DGRAM)
datagrams.bind(own)
def answer():
    while True:
        client = datagrams.recvfrom(100)[1]
        datagrams.sendto(client[0].encode(), client)
threading.Thread(target=answer, daemon=True).start()
server = socket.create_server(own, family=family)
while True:
    stream, client = server.accept()
    with stream:
        if not stream.recv(65536): continue
        text = client[0].encode()
        if "DB_URL" in os.environ:
            with socket.create_connection(("127.0.0.1", int(os.environ["DB_URL"].split(":")[-1]))) as db:
                db.sendall(b"who")
                text += b" " + db.makefile("rb").read().split()[-1]
        stream.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + text)
"#;

/// The last line of the answer on a connection; empty if there is none.
fn ask(address: SocketAddr) -> String {
    let mut answer = String::new();
    let _refused = TcpStream::connect(address).and_then(|mut stream| {
        stream.write_all(b"GET /cgi-bin/who HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut answer)
    });
    answer.lines().last().unwrap_or_default().to_owned()
}

fn answer(address: SocketAddr) -> String {
    wait_for("the port answers", SOON, || Some(ask(address)).filter(|text| !text.is_empty()))
}

#[test]
fn only_http_and_services_come_from_localhost() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (edge, port, port_of_six) = (platform.edges().remove(0), free_port(), free_port());
    let service = |name: &str, ip: &str, more: &str| {
        format!(
            "[service.{name}]\nrun = [\"python3\", \"mirror.py\", \"{ip}\"]\nfiles = [\"mirror.py\"]\n{more}\n"
        )
    };
    let manifest = [
        "manifest = 1\napp = \"mirror\"\n[regions]\ncdg = { min = 1 }\n".to_owned(),
        service("web", "127.0.0.1", "public = true\ncalls = [\"db\"]"),
        service("db", "127.0.0.1", "protocol = \"tcp\""),
        service("six", "::1", "protocol = \"tcp\""),
        format!("[[tcp]]\nlisten = {port}\nto = \"db\"\n[[udp]]\nlisten = {port}\nto = \"db\"\n"),
        format!("[[tcp]]\nlisten = {port_of_six}\nto = \"six\"\n"),
    ];
    let folder = platform.manifest("mirror", &manifest.concat());
    fs::write(folder.join("mirror.py"), MIRROR).unwrap();
    let deployed = platform.deploy(&folder);

    assert_eq!(platform.curl(&edge, "mirror", "/").run().text(), "127.0.0.1 127.0.0.1");
    assert_eq!(answer((edge.https.ip(), port).into()), "127.0.0.6");
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    client.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    let mut text = [0; 100];
    let length = wait_for("a datagram comes back", SOON, || {
        client.send_to(b"who", (edge.https.ip(), port)).and_then(|_| client.recv(&mut text)).ok()
    });
    assert_eq!(&text[..length], b"127.0.0.6");
    // IPv6 has no second loopback address.
    assert_eq!(ask((edge.https.ip(), port_of_six).into()), "");
    assert!(deployed.stderr.contains("mirror/six: it listens only on ::1"), "{deployed:?}");
}

const START: &str = "#!/bin/busybox sh\ntrap '' TERM\necho start >> /data/starts\nexec busybox httpd -f -p 127.0.0.1:$PORT -h /www\n";
const WHO: &str = "#!/bin/busybox sh\nprintf 'content-type: text/plain\\r\\n\\r\\n'\necho $REMOTE_ADDR $(busybox wc -l < /data/starts)\n";

#[test]
fn a_container_sees_the_same_and_is_warned_of_a_volume_that_it_lacks() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::start() else { return };
    let options =
        Options::regions(&["cdg"]).arguments(&["--engine", &engine.url(), "--container-network", "none"]);
    let (platform, port) = (Platform::start(options), free_port());
    let manifest = format!(
        "manifest = 1\napp = \"boxed\"\n[regions]\ncdg = {{ min = 1 }}\n[service.db]\nbuild = \"app\"\nprotocol = \"tcp\"\n\
         stop_timeout = \"200ms\"\nvolume = [{{ name = \"data\", path = \"/data\" }}]\n[[tcp]]\nlisten = {port}\nto = \"db\"\n"
    );
    let folder = platform.manifest("boxed", &manifest);
    let (image, dockerfile) = (folder.join("app"), folder.join("app/Dockerfile"));
    fs::create_dir(&image).unwrap();
    write_image(&image, &[("start", START), ("www/cgi-bin/who", WHO)]);
    fs::write(&dockerfile, fs::read_to_string(&dockerfile).unwrap() + "VOLUME /data /cache\n").unwrap();
    let mut deploy = platform.atoll().command();
    engine.lend(&mut deploy);
    let deployed = CliOutput::from(deploy.current_dir(&folder).args(["deploy", "--build"]).output().unwrap());
    let said = deployed.expect_code(0).stderr;
    assert!(said.contains("`VOLUME /cache`") && !said.contains("`VOLUME /data`"), "{said}");
    let address = (platform.edges()[0].https.ip(), port).into();
    assert_eq!(answer(address), "127.0.0.6 1");

    // It ignores SIGTERM.
    let _restarted = platform.atoll().run(&["restart", "boxed"]).expect_code(0);
    assert_eq!((answer(address).as_str(), engine.containers().len()), ("127.0.0.6 2", 1));
    assert!(platform.atoll().run(&["status", "boxed"]).stderr.contains("was killed"));
}
