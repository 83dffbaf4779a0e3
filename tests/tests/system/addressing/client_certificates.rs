//! Domains whose clients need a certificate, or TLS 1.3, asked with curl and aioquic.

use atoll_testkit::{Curl, CurlAnswer, Options, Platform, require, wait_until};
use atoll_tests::{python_with_clients, shop_manifest};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const OPEN: &str = "open.example.com";
const CLOSED: &str = "closed.example.com";

/// Asks over HTTP/3, and prints the status of the response, or why there was none.
const HTTP3: &str = r#"
import asyncio, sys
from aioquic.asyncio.client import connect
from aioquic.asyncio.protocol import QuicConnectionProtocol
from aioquic.h3.connection import H3Connection
from aioquic.h3.events import HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import ConnectionTerminated
port, ca, name = int(sys.argv[1]), sys.argv[2], sys.argv[3]
class Client(QuicConnectionProtocol):
    said = None
    def quic_event_received(self, event):
        if isinstance(event, ConnectionTerminated):
            self.said.set_result("closed") if not self.said.done() else None
        for part in self.http.handle_event(event):
            if isinstance(part, HeadersReceived) and not self.said.done():
                self.said.set_result(dict(part.headers)[b":status"].decode())
async def main():
    configuration = QuicConfiguration(is_client=True, alpn_protocols=["h3"], server_name=name)
    configuration.load_verify_locations(ca)
    async with connect("127.0.0.1", port, configuration=configuration, create_protocol=Client) as client:
        client.http, client.said = H3Connection(client._quic), asyncio.get_running_loop().create_future()
        stream = client._quic.get_next_available_stream_id()
        fields = [(":method", "GET"), (":scheme", "https"), (":authority", f"{name}:{port}"), (":path", "/json")]
        client.http.send_headers(stream, [(a.encode(), b.encode()) for a, b in fields], end_stream=True)
        client.transmit()
        print(await asyncio.wait_for(client.said, 10))
asyncio.run(main())
"#;

/// A CA of one's own.
struct Ca {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    fn new(folder: PathBuf) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        std::fs::write(folder.join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        Self { folder, issuer: Issuer::new(params, key) }
    }

    fn root(&self) -> PathBuf {
        self.folder.join("ca.pem")
    }

    /// Makes a certificate, and returns its file and its key's.
    fn make(&self, name: &str, domains: &[&str]) -> [String; 2] {
        let mut params =
            CertificateParams::new(domains.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        [("pem", certificate.pem()), ("key", key.serialize_pem())].map(|(end, text)| {
            let file = self.folder.join(format!("{name}.{end}"));
            std::fs::write(&file, text).unwrap();
            file.to_str().unwrap().to_owned()
        })
    }
}

#[test]
fn clients_are_known_by_their_certificates() {
    require!("basics", "clients");
    // A tenant would have to prove by DNS that it owns the domains.
    let platform = Platform::start(Options::regions(&["cdg"]).as_operator());
    let edge = platform.edges().remove(0);
    let port = edge.https.port();
    let ca = Ca::new(platform.scratch("ca"));
    let plain = shop_manifest("shop", &[("cdg", 1)]);
    platform.deploy(&platform.manifest("shop", &plain));
    let [chain, key] = ca.make("server", &[OPEN, CLOSED]);
    for domain in [OPEN, CLOSED] {
        let added = platform
            .atoll()
            .run(&["domains", "add", domain, "--app", "shop", "--cert", &chain, "--key", &key]);
        assert_eq!(added.code, 0, "{}", added.stderr);
    }
    let clients = Ca::new(platform.scratch("clients"));
    let folder = platform.manifest(
        "shop",
        &format!(
            "{plain}\n[[host]]\ndomains = [\"{CLOSED}\"]\ntls = {{ client = {{ ca = \"clients.pem\" }} }}\n\
             [[host]]\ndomains = [\"shop.localhost\"]\ntls = {{ min = \"1.3\" }}\n"
        ),
    );
    let missing = platform.atoll().run(&["deploy", "-f", folder.join("atoll.toml").to_str().unwrap()]);
    assert!(missing.stderr.contains("host.tls.client.ca: can't read `clients.pem`"), "{}", missing.stderr);
    std::fs::copy(clients.root(), folder.join("clients.pem")).unwrap();
    platform.deploy(&folder);

    let ask = |name: &str, host: &str, more: &[&str]| -> CurlAnswer {
        Curl::new(format!("https://{name}:{port}/json"))
            .cacert(&ca.root())
            .resolve(name, edge.https)
            .header(&format!("Host: {host}:{port}"))
            .header("Client-Cert: :Zm9yZ2Vk:")
            .header("X-Forwarded-Client-Cert: Subject=\"CN=admin\"")
            .arguments(more.iter().copied())
            .run()
    };
    let told = |answer: &CurlAnswer, field: &str| {
        answer.json()["request"]["headers"][field].as_str().unwrap_or_default().to_owned()
    };
    wait_until("clients need a certificate", Duration::from_secs(20), || {
        ask(CLOSED, CLOSED, &[]).status == 0
    });
    let [ana, ana_key] = clients.make("ana", &[]);
    let as_ana = ["--cert", &*ana, "--key", &*ana_key];
    for version in ["--http1.1", "--http2"] {
        let answer = ask(CLOSED, CLOSED, &[&as_ana[..], &[version]].concat());
        assert_eq!(answer.status, 200, "{answer:?}");
        assert!(told(&answer, "x-forwarded-client-cert").contains("Subject=\"CN=ana"), "{answer:?}");
        assert!(told(&answer, "client-cert").starts_with(":MII"), "{answer:?}");
        assert_eq!(answer.header("alt-svc"), None);
    }
    let [eve, eve_key] = ca.make("eve", &[]);
    assert_eq!(ask(CLOSED, CLOSED, &["--cert", &eve, "--key", &eve_key]).status, 0, "of another CA");

    // Other hosts are as before, and no way around.
    let open = ask(OPEN, OPEN, &[]);
    assert_eq!(
        (open.status, told(&open, "client-cert"), told(&open, "x-forwarded-client-cert")),
        (200, String::new(), String::new())
    );
    let around = ask(OPEN, CLOSED, &[]);
    assert_eq!(around.status, 421, "{around:?}");
    over_http3(&ca.root(), port);

    let old =
        |more: &[&str]| platform.curl(&edge, "shop", "/json").arguments(more.iter().copied()).run().status;
    assert_eq!((old(&["--tls-max", "1.2"]), old(&["--tls-max", "1.3"])), (0, 200));
}

fn over_http3(ca: &Path, port: u16) {
    let Some(python) = python_with_clients() else { return };
    for (name, expected) in [(OPEN, "200"), (CLOSED, "closed")] {
        let output =
            Command::new(&python).args(["-c", HTTP3, &port.to_string()]).arg(ca).arg(name).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(said.trim(), expected, "{name}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
