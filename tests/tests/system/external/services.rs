//! Services that Atoll does not run: a real PostgreSQL, called by a service, and a web server that is made public.

use crate::addressing::acme::with_bind;
use crate::support::bind::Bind;
use atoll_testkit::{Options, Platform, Ran, free_port, probe_words, require, wait_until, write_probe};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// A server that is stopped when it is dropped.
pub(crate) struct Server(pub(crate) Child);

impl Drop for Server {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _gone = self.0.kill();
        let _status = self.0.wait();
    }
}

/// The folder with PostgreSQL's programs, which Debian keeps out of the path.
fn postgres_programs() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let found = versions.map(|version| version.path().join("bin")).find(|bin| bin.join("initdb").exists());
    found.expect("PostgreSQL is not installed")
}

/// Runs a program of PostgreSQL, which refuses to run as root.
fn postgres(program: &Path) -> Command {
    if !rustix::process::geteuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid=65534", "--regid=65534", "--clear-groups", "--"]).arg(program);
    command
}

fn start_postgres(folder: &Path, port: u16) -> Server {
    let (bin, data) = (postgres_programs(), folder.join("data"));
    if rustix::process::geteuid().is_root() {
        let made = Command::new("install").args(["-d", "-o", "65534", "-m", "700"]).arg(&data).status();
        assert!(made.unwrap().success());
    }
    let made = postgres(&bin.join("initdb"))
        .args(["-U", "app", "-A", "trust", "-N", "-D"])
        .arg(&data)
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let server = postgres(&bin.join("postgres"))
        .args([
            "-F",
            "-c",
            "listen_addresses=127.0.0.1",
            "-c",
            "unix_socket_directories=",
            "-p",
            &port.to_string(),
            "-D",
        ])
        .arg(&data)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    Server(server.unwrap())
}

pub(crate) fn start_web(folder: &Path, port: u16) -> Server {
    fs::write(folder.join("index.html"), "the old shop").unwrap();
    let server = Command::new("python3")
        .args(["-m", "http.server", &port.to_string(), "--bind", "127.0.0.1", "--directory"])
        .arg(folder)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    Server(server.unwrap())
}

fn ask(platform: &Platform, sql: &str) -> Ran {
    let line =
        format!("at=${{DB_URL#tcp://}}; psql -h ${{at%:*}} -p ${{at#*:}} -U app -d postgres -Atc '{sql}'");
    platform.run_in(&platform.edges()[0], "shop", &line)
}

/// What the gateway in `cdg` knows of a cluster.
pub(crate) fn explain(platform: &Platform, cluster: &str) -> String {
    platform.admin_page("cdg1-gateway", &format!("/explain?cluster={cluster}"))
}

#[test]
fn what_runs_elsewhere_is_called_and_made_public() {
    require!("basics", "postgresql");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    // Another user must get there.
    let folder = tempfile::Builder::new().prefix("atoll-outside-").tempdir_in("/var/tmp").unwrap();
    fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let (db_port, web_port, dead_port, edge_port) = (free_port(), free_port(), free_port(), free_port());
    let _db = start_postgres(folder.path(), db_port);
    let web = start_web(folder.path(), web_port);
    let api = platform.dev_json()["api"].as_str().unwrap().trim_start_matches("http://").to_owned();
    let manifest = format!(
        "manifest = 1\napp = \"shop\"\n[regions]\ncdg = {{ min = 1 }}\nwas = {{ min = 1 }}\n\
         [service.web]\nrun = {}\npublic = true\ncalls = [\"db\"]\nregions = {{ was = {{ min = 0, max = 0 }} }}\n\
         [service.db]\nendpoints = [\"localhost:{db_port}\"]\nwhere = \"region = was\"\nprotocol = \"tcp\"\n\
         [service.old]\nendpoints = [\"127.0.0.1:{dead_port}\", \"127.0.0.1:{web_port}\"]\npublic = true\n\
         [service.own]\nendpoints = [\"{api}\"]\npublic = true\n\
         [[tcp]]\nlisten = {edge_port}\nto = \"db\"\n",
        probe_words()
    );
    let app = platform.manifest("shop", &manifest);
    write_probe(&app);
    platform.deploy(&app);
    // The service runs in one region, and only the gateways of the other reach the database.
    wait_until("the database answers", SOON, || ask(&platform, "select 6 * 7").out.trim() == "42");
    let many =
        ask(&platform, "select sum(length(repeat(md5(n::text), 1000))) from generate_series(1, 2000) n");
    assert_eq!(many.out.trim(), "64000000", "{many:?}");
    let edge = &platform.edges()[0];
    let psql = Command::new("psql")
        .args([
            "-h",
            &edge.https.ip().to_string(),
            "-p",
            &edge_port.to_string(),
            "-U",
            "app",
            "-d",
            "postgres",
        ])
        .args(["-Atc", "select 6 * 7"])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&psql.stdout).trim(), "42", "by the edge's port: {psql:?}");
    let old = |path: &str| platform.curl(edge, "old--shop", path).run();
    wait_until("the old shop is public", SOON, || old("/").text() == "the old shop");
    assert!((0..20).all(|_| old("/").status == 200), "the endpoint that is down gets nothing");
    let own = platform.curl(edge, "own--shop", "/v1/apps").run();
    assert_eq!(own.status, 503, "the platform itself is no endpoint: {own:?}");
    let explain = || explain(&platform, "globex/shop/old");
    let explained = explain();
    assert!(explained.contains(&dead_port.to_string()) && explained.contains("refused"), "{explained}");
    drop(web);
    wait_until("it is gone", SOON, || old("/").status >= 500);
    let _web = start_web(folder.path(), web_port);
    wait_until("it is back", SOON, || old("/").status == 200);
    // A file says where it is, until somebody breaks the file.
    let listed = platform.data().join("endpoints/old");
    fs::create_dir_all(listed.parent().unwrap()).unwrap();
    let by_file = manifest.replace(&format!("[\"127.0.0.1:{dead_port}\", \"127.0.0.1:{web_port}\"]"), "[]");
    let by_file = by_file.replace("endpoints = []", "discover = { file = \"old\" }");
    assert_ne!(by_file, manifest);
    fs::write(app.join("atoll.toml"), &by_file).unwrap();
    let deployed = platform.atoll().run_in(&app, &["deploy"]).expect_code(1).stderr;
    assert!(deployed.contains("old: there is no such file"), "{deployed}");
    fs::write(&listed, format!("127.0.0.1:{web_port}\r\n")).unwrap();
    wait_until("the file is read", SOON, || old("/").status == 200);
    fs::write(&listed, "http://127.0.0.1/").unwrap();
    wait_until("its fault is named", SOON, || explain().contains("old:1: only `https://`"));
    assert_eq!(old("/").status, 200, "the last endpoints stay");
    // Who may call is decided at the gateway.
    let closed = format!("{manifest}[[allow]]\nfrom = [\"old\"]\nto = \"db\"\n");
    fs::write(app.join("atoll.toml"), closed).unwrap();
    platform.deploy(&app);
    wait_until("the rule holds", SOON, || ask(&platform, "select 1").out.trim() != "1");
}

/// The service's owner moves it by a change of its SRV records.
#[test]
fn dns_says_where_a_service_is() {
    require!("basics", "pebble", "bind", "dig");
    let folder = tempfile::tempdir().unwrap();
    let (first, second) = (free_port(), free_port());
    let web = start_web(folder.path(), first);
    let records = format!("_web._tcp SRV 10 1 {first} ns\n_web._tcp SRV 20 1 {second} ns\n");
    let (platform, bind) = with_bind(&[], &Bind::open_zone("example.test"), &records);
    let manifest = "manifest = 1\napp = \"shop\"\n[regions]\ncdg = { min = 1 }\n\
         [service.old]\ndiscover = { dns = \"_web._tcp.example.test\" }\npublic = true\n";
    platform.deploy(&platform.manifest("shop", manifest));
    let edge = &platform.edges()[0];
    let status = || platform.curl(edge, "shop", "/").run().status;
    wait_until("the service answers", SOON, || status() == 200);
    let _moved = start_web(folder.path(), second);
    drop(web);
    wait_until("nobody is there", SOON, || status() >= 500);
    bind.update(&format!("delete _web._tcp.example.test. SRV 10 1 {first} ns.example.test."));
    wait_until("it has moved", SOON, || status() == 200);
}

/// Makes a certificate for `localhost` that nobody else has signed.
fn make_certificate(folder: &Path, name: &str) {
    let made = Command::new("openssl")
        .args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"])
        .args(["-subj", &format!("/CN={name}"), "-days", "2", "-addext", "subjectAltName=DNS:localhost"])
        .args(["-addext", "basicConstraints=critical,CA:FALSE"])
        .args(["-keyout", &format!("{name}.key"), "-out", &format!("{name}.pem")])
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
}

/// nginx keeps files, and has three ports: only the certificate of the first is trusted, and the third wants to see one
/// itself.
#[test]
fn a_service_outside_speaks_tls() {
    require!("basics", "nginx");
    let folder = tempfile::tempdir().unwrap();
    let (port, strange_port, closed_port) = (free_port(), free_port(), free_port());
    ["known", "strange", "client"].iter().for_each(|name| make_certificate(folder.path(), name));
    let server = |name: &str, port: u16, more: &str| {
        format!(
            "server {{ {more} listen 127.0.0.1:{port} ssl http2; ssl_certificate {name}.pem; ssl_certificate_key {name}.key;
             root files; client_max_body_size 0; location /files/ {{ dav_methods PUT; root .; }}
             location = /protocol {{ return 200 $server_protocol; }}
             location = /sent {{ return 200 \"$http_authorization $http_x_key $http_atoll_cluster\"; }}
             location = /client {{ return 200 \"$ssl_client_s_dn $ssl_server_name\"; }} }}"
        )
    };
    let config = format!(
        "user root; daemon off; master_process off; pid nginx.pid; error_log stderr; events {{ }}
         http {{ access_log off; client_body_temp_path held; proxy_temp_path held; fastcgi_temp_path held;
         uwsgi_temp_path held; scgi_temp_path held; {} {} {} }}",
        server("known", port, ""),
        server("strange", strange_port, ""),
        server("strange", closed_port, "ssl_verify_client on; ssl_client_certificate client.pem;")
    );
    fs::write(folder.path().join("nginx.conf"), config).unwrap();
    fs::create_dir(folder.path().join("files")).unwrap();
    let nginx = Command::new("nginx")
        .arg("-p")
        .arg(folder.path())
        .args(["-e", "stderr", "-c", "nginx.conf"])
        .stderr(fs::File::create(folder.path().join("log")).unwrap())
        .spawn();
    let _nginx = Server(nginx.unwrap());
    let mut platform = Platform::prepare(Options::regions(&["cdg"]));
    platform.environment("SSL_CERT_FILE", folder.path().join("known.pem").to_str().unwrap());
    platform.start_dev();
    platform.wait_until_ready();
    let manifest = |protocol: &str| {
        format!(
            "manifest = 1\napp = \"shop\"\n[regions]\ncdg = {{ min = 1 }}\n\
             [service.old]\nendpoints = [\"https://localhost:{port}\"]\npublic = true\nprotocol = \"{protocol}\"\n\
             [service.strange]\nendpoints = [\"https://localhost:{strange_port}\"]\npublic = true\n"
        )
    };
    let app = platform.manifest("shop", &manifest("http"));
    let edge = &platform.edges()[0];
    let old = |path: &str| platform.curl(edge, "old--shop", path);
    let sent = folder.path().join("sent");
    let bytes: Vec<u8> = (0..3_000_000_u32).flat_map(u32::to_le_bytes).collect();
    fs::write(&sent, &bytes).unwrap();
    for (protocol, spoken) in [("http", "HTTP/1.1"), ("http2", "HTTP/2.0")] {
        fs::write(app.join("atoll.toml"), manifest(protocol)).unwrap();
        platform.deploy(&app);
        wait_until("nginx answers", SOON, || old("/protocol").run().text() == spoken);
        let path = format!("/files/{protocol}");
        let stored = old(&path).post_file(&sent).method("PUT").run();
        assert_eq!(stored.status, 201, "{stored:?}");
        let got = folder.path().join("got");
        assert_eq!(old(&path).body_to(&got).run().status, 200);
        assert!(fs::read(&got).unwrap() == bytes, "what {protocol} has stored comes back");
    }
    let refused = platform.curl(edge, "strange--shop", "/protocol").run();
    let why = refused.header("proxy-status").unwrap_or_default();
    assert!(refused.status == 502 && why.contains("tls_certificate_error"), "{refused:?}");
    let log = fs::read_to_string(platform.data().join("logs/cdg1-gateway.log")).unwrap();
    assert!(log.contains("UnknownIssuer"), "the log names the cause");
    with_secrets(&platform, folder.path(), port, closed_port);
}

/// Gateways show a certificate, and sidecars add a key. No program has either.
fn with_secrets(platform: &Platform, folder: &Path, port: u16, closed_port: u16) {
    let client = [fs::read(folder.join("client.pem")).unwrap(), fs::read(folder.join("client.key")).unwrap()];
    for (name, value) in [
        ("ca", fs::read(folder.join("strange.pem")).unwrap()),
        ("client", client.concat()),
        ("key", b"sesame\n".to_vec()),
    ] {
        let _set = platform.atoll().run_with(&["secrets", "set", name], &value).expect_code(0);
    }
    let ways = format!(
        "[{{ to = \"https://localhost:{port}\", bearer = {{ secret = \"key\" }}, headers = {{ X-Key = {{ secret = \"key\" }} }} }}]"
    );
    let manifest = format!(
        "manifest = 1\napp = \"safe\"\n[regions]\ncdg = {{ min = 1 }}\n\
         [service.closed]\nendpoints = [\"127.0.0.1:{closed_port}\"]\npublic = true\n\
         [service.closed.tls]\nca = {{ secret = \"ca\" }}\ncert = {{ secret = \"client\" }}\nname = \"localhost\"\n\
         [service.near]\nrun = {0}\npublic = true\negress = {ways}\n\
         [service.far]\nrun = {0}\npublic = true\negress = {ways}\negress_via = \"gateway\"\n",
        probe_words()
    );
    let app = platform.manifest("safe", &manifest);
    write_probe(&app);
    platform.deploy(&app);
    let edge = &platform.edges()[0];
    let shown = || platform.curl(edge, "closed--safe", "/client").run();
    wait_until("the certificate is shown", SOON, || shown().text() == "CN=client localhost");
    for label in ["near--safe", "far--safe"] {
        let ask = |arguments: &str| {
            platform.run_in(edge, label, &format!("env -u no_proxy -u NO_PROXY curl -sS -i {arguments}"))
        };
        // Plain text to the sidecar, at either port.
        for url in ["http://localhost/sent".to_owned(), format!("http://localhost:{port}/sent")] {
            let sent = ask(&format!("-H 'Authorization: mine' {url}"));
            assert!(sent.out.ends_with("\r\n\r\nBearer sesame sesame "), "{label}: {sent:?}");
        }
        let own = ask(&format!("--insecure https://localhost:{port}/sent"));
        assert!(own.out.contains("Connection established") && own.out.ends_with("\r\n\r\n  "), "{own:?}");
        let refused = ask(&format!("http://localhost:{closed_port}/"));
        assert!(refused.status() == 403 && refused.out.contains("egress-refused"), "{refused:?}");
        let seen = platform.run_in(edge, label, "env");
        assert!(!seen.out.contains("sesame"), "the program does not have it: {seen:?}");
    }
}

/// A server that speaks TLS, with a certificate of its own.
fn start_tls(folder: &Path, port: u16) -> Server {
    let made = Command::new("openssl")
        .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost", "-days", "2"])
        .args(["-keyout", "key.pem", "-out", "cert.pem"])
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let server = Command::new("openssl")
        .args([
            "s_server",
            "-www",
            "-cert",
            "cert.pem",
            "-key",
            "key.pem",
            "-accept",
            &format!("127.0.0.1:{port}"),
        ])
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    Server(server.unwrap())
}

#[test]
fn a_service_gets_out_to_where_it_may() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = tempfile::tempdir().unwrap();
    let (web, tls, other) = (free_port(), free_port(), free_port());
    let _servers =
        [start_web(folder.path(), web), start_tls(folder.path(), tls), start_web(folder.path(), other)];
    let api = platform.dev_json()["api"].as_str().unwrap().trim_start_matches("http://").to_owned();
    let manifest = format!(
        "manifest = 1\napp = \"out\"\n[regions]\ncdg = {{ min = 1 }}\n[service.web]\nrun = {}\npublic = true\n\
         egress = [\"localhost:{web}\", \"localhost:{tls}\", \"{api}\"]\n",
        probe_words()
    );
    let app = platform.manifest("out", &manifest);
    write_probe(&app);
    platform.deploy(&app);
    // Clients go to this machine directly, unless they are told not to.
    let ask = |arguments: &str| {
        let line = format!("env -u no_proxy -u NO_PROXY curl -sS -i {arguments}");
        platform.run_in(&platform.edges()[0], "out", &line)
    };
    wait_until("the servers are there", SOON, || ask(&format!("http://localhost:{web}/")).status() == 200);
    assert!(ask(&format!("http://localhost:{web}/")).out.ends_with("the old shop"));
    assert!(ask(&format!("--proxytunnel http://localhost:{web}/")).out.ends_with("the old shop"));
    let secure = ask(&format!("--insecure https://localhost:{tls}/"));
    assert!(secure.out.contains("Connection established") && secure.out.contains("200 ok"), "{secure:?}");
    for refused in [
        format!("http://localhost:{other}/"),
        format!("http://{api}/v1/apps"),
        "http://example.com/".to_owned(),
    ] {
        let ran = ask(&refused);
        assert!(ran.status() == 403 && ran.out.contains("egress-refused"), "{refused}: {ran:?}");
        let tunnel = ask(&format!("--proxytunnel {refused}"));
        assert!(tunnel.out.contains("egress-refused"), "{refused}: {tunnel:?}");
    }
}
