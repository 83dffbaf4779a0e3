//! What a client may do to a handshake, byte for byte, through a real edge.

use super::client::{connect, get, http, https};
use super::world::{DOMAIN, RunningEdge, World, until};
use atoll_gossip::Scope;
use atoll_model::Kind;
use atoll_wire::record;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConnection, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::io::{self, Read as _, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A domain of another app.
const OTHER: &str = "other.localhost";
/// Shorter than the edge waits for a handshake: what ends sooner was ended by the input.
const SOON: Duration = Duration::from_secs(8);
const HANDSHAKE: u8 = 22;
const ALERT: u8 = 21;

/// A ClientHello. In TLS 1.2, the server's certificate can be read in the answer.
struct Hello {
    version: [u8; 2],
    suites: Vec<u16>,
    names: Vec<Vec<u8>>,
    protocols: Vec<&'static [u8]>,
}

impl Hello {
    fn to(name: impl Into<Vec<u8>>) -> Self {
        Self { version: [3, 3], suites: vec![0xc02b, 0xc02f], names: vec![name.into()], protocols: vec![] }
    }

    fn bytes(&self) -> Vec<u8> {
        let names = self.names.iter().flat_map(|name| [&[0][..], &sized(name)].concat());
        let protocols = self.protocols.iter().flat_map(|name| [&[name.len() as u8][..], name].concat());
        let mut extensions = vec![
            (10, sized(&[0, 29, 0, 23])),     // x25519, P-256
            (13, sized(&[4, 3, 8, 4, 4, 1])), // ECDSA and RSA with SHA-256
            (11, vec![1, 0]),                 // uncompressed points
            (23, vec![]),                     // extended master secret
        ];
        if !self.names.is_empty() {
            extensions.push((0, sized(&names.collect::<Vec<_>>())));
        }
        if !self.protocols.is_empty() {
            extensions.push((16, sized(&protocols.collect::<Vec<_>>())));
        }
        let extensions = extensions
            .into_iter()
            .flat_map(|(kind, body): (u16, Vec<u8>)| [&kind.to_be_bytes()[..], &sized(&body)].concat());
        let suites: Vec<u8> = self.suites.iter().flat_map(|suite| suite.to_be_bytes()).collect();
        let body = [
            &self.version[..],
            &[7; 32],
            &[0],
            &sized(&suites),
            &[1, 0],
            &sized(&extensions.collect::<Vec<_>>()),
        ]
        .concat();
        let message = [&[1, 0][..], &sized(&body)].concat();
        [&[HANDSHAKE, 3, 1][..], &sized(&message)].concat()
    }
}

/// The bytes after their length in two bytes.
fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes()[..], bytes].concat()
}

/// Sends bytes and nothing more. Returns all that the edge answers; it must close soon.
async fn say(edge: &RunningEdge, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(edge.https).await.unwrap();
    // The edge may close before it has read all.
    let _refused = stream.write_all(bytes).await;
    let _closed = stream.shutdown().await;
    let mut answer = Vec::new();
    let read = tokio::time::timeout(SOON, stream.read_to_end(&mut answer)).await;
    // Closed with unread input, a socket is reset.
    let _reset = read.expect("the edge closes");
    answer
}

/// The alert with which the edge has refused.
fn alert(answer: &[u8]) -> Option<u8> {
    match answer {
        [ALERT, 3, _, 0, 2, 2, code] => Some(*code),
        _ => None,
    }
}

/// An edge with certificates for two apps.
async fn start() -> (World, RunningEdge) {
    let mut world = World::new().await;
    let edge = world.edge("fra1-edge").await;
    world.deploy(&["fra"]).await;
    world.certify(OTHER).await;
    for domain in [DOMAIN, OTHER] {
        until("certificate", async || connect(&edge, domain, &[]).await.map(drop).map_err(|e| e.to_string()))
            .await;
    }
    until("ready", async || edge.serving.ready()).await;
    (world, edge)
}

async fn is_well(edge: &RunningEdge) {
    let answer = https(edge, DOMAIN, &get(DOMAIN, "")).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("details=\"no-region\""), "{answer}");
}

/// D04, and D09 without renegotiation, which no client here can ask for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hello_gets_the_certificate_that_it_names_or_none() {
    let (world, edge) = start().await;
    let leaf = |domain: &str| world.certificates.lock().unwrap()[domain].chain[0].clone();
    let (own, others) = (leaf(DOMAIN), leaf(OTHER));
    let has = |answer: &[u8], leaf: &[u8]| answer.windows(leaf.len()).any(|part| part == leaf);
    for (name, is_known) in [(DOMAIN, true), ("SHOP.LocalHost", true), ("xn--shp-jma.localhost", false)] {
        let answer = say(&edge, &Hello::to(name).bytes()).await;
        assert_eq!((has(&answer, &own), has(&answer, &others)), (is_known, false), "{name}");
        assert_eq!(alert(&answer), (!is_known).then_some(112), "{name}");
    }
    let two = |first: &str, second: &str| vec![first.into(), second.into()];
    for names in [
        vec![],
        vec![b"127.0.0.1".to_vec()],
        vec![b"::1".to_vec()],
        vec![Vec::new()],
        vec![vec![b'a'; 300]],
        vec![b"shop.localhost\0".to_vec()],
        vec![b"shop.localhost\0.other.localhost".to_vec()],
        vec!["shöp.localhost".into()],
        two(DOMAIN, OTHER),
        two(OTHER, DOMAIN),
    ] {
        let shown: Vec<_> = names.iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect();
        let answer = say(&edge, &Hello { names, ..Hello::to("") }.bytes()).await;
        assert!(alert(&answer).is_some(), "{shown:?}: {answer:?}");
    }

    let old = |version| Hello { version, ..Hello::to(DOMAIN) }.bytes();
    let weak = |suites: &[u16]| Hello { suites: suites.to_vec(), ..Hello::to(DOMAIN) }.bytes();
    for (what, hello, code) in [
        ("SSL 3", old([3, 0]), 70),
        ("TLS 1.0", old([3, 1]), 70),
        ("TLS 1.1", old([3, 2]), 70),
        ("RC4", weak(&[5, 4]), 40),
        ("CBC", weak(&[0xc013, 0xc009, 0x2f]), 40),
        ("export", weak(&[3, 6, 8]), 40),
        ("no encryption", weak(&[0, 1, 2]), 40),
    ] {
        assert_eq!(alert(&say(&edge, &hello).await), Some(code), "{what}");
    }
    // SSL 2: a length with its first bit set, the message's type, the version, and the lengths of three parts.
    let ssl2 = [&[0x80, 46, 1, 0, 2, 0, 21, 0, 0, 0, 16][..], &[7; 37]].concat();
    assert_ne!(say(&edge, &ssl2).await.first(), Some(&HANDSHAKE));
    is_well(&edge).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_clients_without_ecdsa_get_the_rsa_certificate() {
    let (mut world, edge) = start().await;
    world.certify_rsa(DOMAIN).await;
    let leaf = |name: &str| world.certificates.lock().unwrap()[name].chain[0].clone();
    let (ecdsa, rsa) = (leaf(DOMAIN), leaf("rsa/shop.localhost"));
    let hello = |suites: &[u16]| Hello { suites: suites.to_vec(), ..Hello::to(DOMAIN) }.bytes();
    let gets = async |hello: &[u8], leaf: &[u8]| {
        let answer = say(&edge, hello).await;
        answer.windows(leaf.len()).any(|part| part == leaf).then_some(()).ok_or_else(|| format!("{answer:?}"))
    };
    until("an old client is served", async || gets(&hello(&[0xc02f]), &rsa).await).await;
    assert_eq!(gets(&hello(&[0xc02f, 0xc02b]), &ecdsa).await, Ok(()));
    assert_eq!(gets(&hello(&[0xc02b]), &ecdsa).await, Ok(()));
    // The other app has none.
    let old = Hello { suites: vec![0xc02f], ..Hello::to(OTHER) };
    assert_eq!(alert(&say(&edge, &old.bytes()).await), Some(40));
}

/// Writes the first flight as one record for each byte.
struct Shredded {
    stream: std::net::TcpStream,
    has_written: bool,
}

impl io::Read for Shredded {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.stream.read(into)
    }
}

impl Write for Shredded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if std::mem::replace(&mut self.has_written, true) {
            return self.stream.write(bytes);
        }
        let (head, content) = bytes.split_at(5);
        assert_eq!(usize::from(u16::from_be_bytes([head[3], head[4]])), content.len(), "one record");
        for byte in content {
            for part in [head[0], head[1], head[2], 0, 1, *byte] {
                self.stream.write_all(&[part])?;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// D01.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hello_may_come_in_pieces_but_not_for_ever() {
    let (_world, edge) = start().await;
    let mut roots = RootCertStore::empty();
    roots.add(edge.root.clone()).unwrap();
    let config = crate::client::config_builder().with_root_certificates(roots).with_no_client_auth();
    let address = edge.https;
    let shredded = tokio::task::spawn_blocking(move || {
        let stream = std::net::TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        let mut shredded = Shredded { stream, has_written: false };
        let name = ServerName::try_from(DOMAIN).unwrap();
        let mut client = ClientConnection::new(Arc::new(config), name).unwrap();
        let mut tls = rustls::Stream::new(&mut client, &mut shredded);
        tls.write_all(get(DOMAIN, "").as_bytes()).unwrap();
        let mut answer = String::new();
        tls.read_to_string(&mut answer).unwrap();
        answer
    });
    assert!(shredded.await.unwrap().starts_with("HTTP/1.1 503"));

    // Half of one: the connection is closed after ten seconds, and nobody else waits.
    let hello = Hello::to(DOMAIN).bytes();
    let mut stream = TcpStream::connect(edge.https).await.unwrap();
    let began = Instant::now();
    stream.write_all(&hello[..hello.len() / 2]).await.unwrap();
    is_well(&edge).await;
    let mut answer = Vec::new();
    let closed = tokio::time::timeout(Duration::from_secs(30), stream.read_to_end(&mut answer)).await;
    assert!(closed.is_ok() && answer.is_empty() && began.elapsed() > SOON, "{:?}", began.elapsed());
}

/// D02.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_empty_records_and_new_keys_without_end_close_the_connection() {
    let (_world, edge) = start().await;
    let (close, warning, empty) =
        ([ALERT, 3, 3, 0, 2, 1, 0], [ALERT, 3, 3, 0, 2, 1, 90], [HANDSHAKE, 3, 3, 0, 0]);
    let hello = Hello::to(DOMAIN).bytes();
    for (what, bytes) in [
        ("close_notify", close.to_vec()),
        ("close_notify in the midst", [&hello[..], &close].concat()),
        ("alerts", warning.repeat(10_000)),
        ("alerts in the midst", [&hello[..], &warning.repeat(10_000)].concat()),
        ("empty records", empty.repeat(16 * 1024 / 5)),
        ("empty records in the midst", [&hello[..], &empty.repeat(16 * 1024 / 5)].concat()),
    ] {
        let answer = say(&edge, &bytes).await;
        assert!(!String::from_utf8_lossy(&answer).contains("HTTP/"), "{what}");
    }
    let mut stream = connect(&edge, DOMAIN, &[b"http/1.1"]).await.unwrap();
    let flood = async {
        for _ in 0..10_000 {
            stream.get_mut().1.refresh_traffic_keys().unwrap();
            stream.flush().await?;
        }
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await
    };
    let ended = tokio::time::timeout(SOON, flood).await.expect("the edge closes");
    assert!(ended.is_err(), "a flood of new keys ends with an alert: {ended:?}");
    is_well(&edge).await;
}

/// Trusts whatever it sees, and keeps nothing.
#[derive(Debug)]
struct Anything;

impl ServerCertVerifier for Anything {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _between: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _leaf: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _leaf: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}

/// D05 and D06.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn challenges_are_answered_for_their_own_domain_and_nothing_else_is() {
    let (mut world, edge) = start().await;
    let challenge = |domain: &str, kind: &str, token: &str| record::Challenge {
        domain: domain.to_owned(),
        r#type: kind.to_owned(),
        token: token.to_owned(),
        key_authorization: format!("{token}.thumbprint"),
        ..record::Challenge::default()
    };
    let global = || Scope::Global;
    let first = challenge(DOMAIN, "http-01", "mine");
    world.desire(Kind::CHALLENGE, global(), "default/shop.localhost", &first).await;
    let second = challenge(OTHER, "http-01", "theirs");
    world.desire(Kind::CHALLENGE, global(), "default/other.localhost", &second).await;
    let third = challenge(DOMAIN, "tls-alpn-01", "seen");
    world.desire(Kind::CHALLENGE, global(), "default/third.localhost", &third).await;
    let ask = async |host: &str, path: &str| {
        http(&edge, &format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n")).await
    };
    let folder = "/.well-known/acme-challenge";
    for (host, token) in [(DOMAIN, "mine"), (OTHER, "theirs")] {
        until("answered", async || {
            let answer = ask(host, &format!("{folder}/{token}")).await;
            let is_right =
                answer.starts_with("HTTP/1.1 200") && answer.ends_with(&format!("{token}.thumbprint"));
            is_right.then_some(()).ok_or(answer)
        })
        .await;
    }
    for path in [
        format!("{folder}/theirs"),
        format!("{folder}/"),
        format!("{folder}/../acme-challenge/mine"),
        format!("{folder}/%6dine"),
        format!("{folder}/mine/"),
        format!("{folder}/../../x"),
        format!("/x/..{folder}/mine"),
    ] {
        let answer = ask(DOMAIN, &path).await;
        assert!(!answer.contains("thumbprint") && !answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
    }

    // The certificate for a CA is for this one protocol, and nothing is served with it.
    let mut config = crate::client::config_builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Anything))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"acme-tls/1".to_vec()];
    let config = Arc::new(config);
    let validate = async |domain: &'static str| {
        let tcp = TcpStream::connect(edge.https).await?;
        TlsConnector::from(Arc::clone(&config)).connect(ServerName::try_from(domain).unwrap(), tcp).await
    };
    let mut shown = None;
    until("validated", async || {
        shown = Some(validate(DOMAIN).await.map_err(|error| error.to_string())?);
        Ok(())
    })
    .await;
    let mut shown = shown.unwrap();
    let leaf = shown.get_ref().1.peer_certificates().unwrap()[0].to_vec();
    assert_ne!(leaf, world.certificates.lock().unwrap()[DOMAIN].chain[0]);
    let _closed = shown.write_all(get(DOMAIN, "").as_bytes()).await;
    let mut answer = Vec::new();
    let _reset = tokio::time::timeout(SOON, shown.read_to_end(&mut answer)).await.expect("the edge closes");
    assert_eq!(String::from_utf8_lossy(&answer), "");
    assert!(validate(OTHER).await.unwrap_err().to_string().contains("UnrecognisedName"));
    // Who offers another protocol too is no CA.
    let both = Hello { protocols: vec![b"acme-tls/1", b"http/1.1"], ..Hello::to(DOMAIN) };
    let answer = say(&edge, &both.bytes()).await;
    let own = world.certificates.lock().unwrap()[DOMAIN].chain[0].clone();
    assert!(answer.windows(own.len()).any(|part| part == own));
}

/// D11.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_protocols_are_refused_without_an_echo() {
    let (_world, edge) = start().await;
    for protocol in [&b"h3"[..], b"smtp", b"ftp", b"HTTP/1.1", b"h2c"] {
        let answer = say(&edge, &Hello { protocols: vec![protocol], ..Hello::to(DOMAIN) }.bytes()).await;
        assert_eq!(alert(&answer), Some(120), "{protocol:?}");
    }
    let commands = [
        "EHLO <script>x</script>\r\nMAIL FROM:<a@b>\r\n",
        "USER <script>x</script>\r\n",
        "GET / HTTP/1.1\r\n\r\n",
    ];
    // Side by side: the edge waits for the rest of each one's head.
    let edge = &edge;
    let asked = commands.map(|command| async move {
        // Without TLS, and within it.
        let plain = say(edge, command.as_bytes()).await;
        let within = match command.starts_with("GET") {
            true => String::new(),
            false => https(edge, DOMAIN, command).await.unwrap(),
        };
        let both = format!("{}{within}", String::from_utf8_lossy(&plain));
        assert!(!both.contains("script") && !both.contains(" 200"), "{command}: {both}");
    });
    futures_util::future::join_all(asked).await;
    // HTTP/1.1 where HTTP/2 was agreed on.
    let mut stream = connect(edge, DOMAIN, &[b"h2"]).await.unwrap();
    stream.write_all(get(DOMAIN, "").as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let _closed = tokio::time::timeout(SOON, stream.read_to_end(&mut answer)).await.expect("the edge closes");
    assert!(!String::from_utf8_lossy(&answer).contains("HTTP/1.1 "));
}
