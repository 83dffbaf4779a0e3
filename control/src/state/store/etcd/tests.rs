//! With real etcd servers on loopback.
#![allow(clippy::unwrap_used, reason = "tests")]

use super::{EtcdConfig, Leader};
use crate::state::store::objects::Node;
use crate::state::store::tests::{node, put};
use crate::state::store::{DesiredFeed, Store, StoreError};
use atoll_testkit::{free_port, processes, require};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustix::process::Signal;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::sync::watch;

struct Cluster {
    folder: tempfile::TempDir,
    servers: Vec<Child>,
    clients: Vec<u16>,
    config: EtcdConfig,
    /// For `etcdctl`.
    operator: Vec<(&'static str, String)>,
}

impl Cluster {
    fn start(count: usize) -> Self {
        Self::start_with(count, tempfile::tempdir().unwrap(), "http", &[])
    }

    fn start_with(count: usize, folder: tempfile::TempDir, scheme: &str, arguments: &[String]) -> Self {
        // Not ephemeral ports: any connection may take one of those before etcd binds it.
        let ports: Vec<u16> = (0..2 * count).map(|_| free_port()).collect();
        let (clients, peers) = ports.split_at(count);
        let all: Vec<String> =
            peers.iter().enumerate().map(|(n, port)| format!("m{n}=http://127.0.0.1:{port}")).collect();
        let start = |n: usize| {
            let for_clients = format!("{scheme}://127.0.0.1:{}", clients[n]);
            let mut server = server(&for_clients, peers[n], &folder.path().join(n.to_string()));
            server.args(["--name", &format!("m{n}"), "--initial-cluster", &all.join(",")]);
            server.args(arguments).spawn().unwrap()
        };
        let servers = (0..count).map(start).collect();
        let (clients, config, operator) = (clients.to_vec(), EtcdConfig::default(), Vec::new());
        Self { folder, servers, clients, config, operator }
    }

    /// Replaces the only server by one of a new cluster at the same address: an empty one, or from a snapshot.
    fn replace(&mut self, snapshot: Option<&str>) {
        self.servers[0].kill().unwrap();
        self.servers[0].wait().unwrap();
        // A cluster's id is derived from the addresses of its peers.
        let peer = free_port();
        let (data, url) = (self.folder.path().join(peer.to_string()), format!("http://127.0.0.1:{peer}"));
        let members = format!("--initial-cluster=default={url}");
        if let Some(snapshot) = snapshot {
            let (data, own) =
                (format!("--data-dir={}", data.display()), format!("--initial-advertise-peer-urls={url}"));
            self.etcdctl(&["snapshot", "restore", snapshot, &data, &members, &own]);
        }
        let for_clients = format!("http://127.0.0.1:{}", self.clients[0]);
        self.servers[0] = server(&for_clients, peer, &data).arg(members).spawn().unwrap();
    }

    /// Whether nothing was ever written, and no lease is held.
    fn is_untouched(&self) -> bool {
        self.etcdctl(&["get", "any", "-w", "fields"]).contains("\"Revision\" : 1\n")
            && self.etcdctl(&["lease", "list"]).contains("found 0 leases")
    }

    async fn open(
        &self,
        name: &str,
        platform: &str,
    ) -> Result<(Store, DesiredFeed, watch::Receiver<bool>), StoreError> {
        let servers: Vec<String> = self.clients.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let store = format!("etcd://{}", servers.join(","));
        let nowhere = "127.0.0.1:1".parse().unwrap();
        let own = Leader { name: name.to_owned(), api: nowhere, node_plane: nowhere, advertised_ip: None };
        let leader = watch::Sender::new(None);
        Store::open_in_etcd(&store, &self.config, &own, platform, 5_000, &leader).await
    }

    fn etcdctl(&self, arguments: &[&str]) -> String {
        let scheme = if self.config.ca.is_some() { "https" } else { "http" };
        let server = format!("{scheme}://127.0.0.1:{}", self.clients[0]);
        let mut etcdctl = Command::new("etcdctl");
        etcdctl.env("ETCDCTL_API", "3").args(["--endpoints", &server]).args(arguments);
        etcdctl.envs(self.operator.iter().map(|(name, value)| (name, value)));
        let done = etcdctl.output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }

    fn signal(&self, n: usize, signal: Signal) {
        processes::signal(self.servers[n].id(), signal);
    }
}

fn server(for_clients: &str, peer_port: u16, data: &Path) -> Command {
    let for_peers = format!("http://127.0.0.1:{peer_port}");
    let mut server = Command::new("etcd");
    server
        .args(["--listen-client-urls", for_clients, "--advertise-client-urls", for_clients])
        .args(["--listen-peer-urls", &for_peers, "--initial-advertise-peer-urls", &for_peers])
        .arg("--data-dir")
        .arg(data)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    server
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for server in &mut self.servers {
            if let Ok(Some(status)) = server.try_wait() {
                eprintln!("an etcd server had ended before its test: {status}");
            }
            let _gone = server.kill();
            let _reaped = server.wait();
        }
        assert!(self.folder.path().exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_goes_on_and_the_first_can_write_no_more() {
    require!("etcd");
    let cluster = Cluster::start(1);
    let (first, _feed, mut lost) = cluster.open("one", "platform").await.unwrap();
    let revision = put(&first, "a").await.unwrap();
    let waiting = async { cluster.open("two", "platform").await.unwrap() };
    tokio::pin!(waiting);
    assert!(tokio::time::timeout(Duration::from_millis(600), &mut waiting).await.is_err(), "one has it");

    let other = cluster.open("three", "another platform").await.map(|_| ()).unwrap_err();
    assert!(matches!(other, StoreError::OtherPlatform(_)), "it does not wait for the place: {other}");

    // What a long pause does: etcd gives up the lease.
    cluster.etcdctl(&["del", "/atoll/control/leader"]);
    let (second, _feed, _) = waiting.await;
    assert_eq!(second.get::<Node>("default/a"), Some(node("a")));
    assert!(matches!(put(&first, "late").await, Err(StoreError::Replaced)));
    assert!(put(&second, "b").await.unwrap() > revision);
    assert!(second.get::<Node>("default/late").is_none());
    drop(first);
    // Its lease goes with it, as far as it still had one.
    let _ended = tokio::time::timeout(Duration::from_secs(10), lost.changed()).await;

    second.close().await;
    drop(second);
    let other = cluster.open("three", "another platform").await.map(|_| ()).unwrap_err();
    assert!(matches!(other, StoreError::OtherPlatform(_)), "{other}");
}

/// Changes until etcd takes it. Until then, the store may only say that it will: on a machine that is busy enough, a
/// lease ends at any time.
async fn in_the_end<T, F: Future<Output = Result<T, StoreError>>>(
    change: impl Fn() -> F,
) -> Result<T, StoreError> {
    let begun = Instant::now();
    loop {
        match change().await {
            Err(StoreError::Broken(_)) if begun.elapsed() < Duration::from_secs(30) => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            done => return done,
        }
    }
}

async fn put_in_the_end(store: &Store, name: &str) {
    in_the_end(|| put(store, name)).await.unwrap();
}

/// Puts this many nodes in one change, with random names from a seed: those don't compress.
async fn put_many(store: &Store, seed: u64, count: u64) -> Result<(), StoreError> {
    let change = store.change(move |change| {
        for n in seed..seed + count {
            let name = format!("n{:016x}{:016x}", atoll_routing::spread(n), atoll_routing::spread(!n));
            change.put(&node(&name))?;
        }
        Ok::<_, StoreError>(())
    });
    change.await.map(|_| ())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_the_place_anew_is_not_replaced() {
    require!("etcd");
    let cluster = Cluster::start(1);
    let (store, _feed, _) = cluster.open("one", "p").await.unwrap();
    let leader = "/atoll/control/leader";
    let fields = cluster.etcdctl(&["get", leader, "-w", "fields"]);
    let lease = fields.lines().find_map(|line| line.strip_prefix("\"Lease\" : ")).unwrap();
    // As between etcd's answer to the lease's keeper and the keeper's note of it.
    cluster.etcdctl(&["del", leader]);
    cluster.etcdctl(&["put", leader, "{}", "--lease", &format!("{:x}", lease.parse::<i64>().unwrap())]);
    assert!(matches!(put(&store, "a").await, Err(StoreError::Broken(_))));
    put_in_the_end(&store, "a").await;
    cluster.etcdctl(&["del", leader]);
    put_in_the_end(&store, "b").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_any_size_is_there_whole_and_the_log_is_shortened() {
    require!("etcd");
    let cluster = Cluster::start(1);
    let (store, _feed, _) = cluster.open("one", "p").await.unwrap();
    // Beyond the limits of a transaction, in operations and in bytes.
    in_the_end(|| put_many(&store, 1, 20_000)).await.unwrap();
    for n in 0..1_100 {
        put_in_the_end(&store, &format!("small-{n}")).await;
    }
    let revision = *store.revisions().borrow();
    store.close().await;
    drop(store);
    let (store, _feed, _) = cluster.open("two", "p").await.unwrap();
    assert_eq!((*store.revisions().borrow(), store.epoch()), (revision, 5));
    assert_eq!(store.tails::<Node>("").len(), 21_100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nothing_is_lost_with_a_server_and_nothing_is_half_done_without_a_quorum() {
    require!("etcd");
    let cluster = Cluster::start(3);
    let (store, _feed, _) = cluster.open("one", "p").await.unwrap();
    let (mut kept, mut longest) = (Vec::new(), Duration::ZERO);
    for n in 0..30 {
        if n == 10 {
            cluster.signal(0, Signal::KILL);
        }
        let begun = Instant::now();
        let name = format!("n{n}");
        put_in_the_end(&store, &name).await;
        longest = longest.max(begun.elapsed());
        kept.push(name);
    }
    println!("with a server killed, no change took more than {longest:?}");
    cluster.signal(1, Signal::STOP);
    let refused = put(&store, "without-quorum").await.unwrap_err();
    assert!(matches!(refused, StoreError::Broken(_)), "{refused}");
    assert_eq!(store.get::<Node>("default/n3"), Some(node("n3")), "reads go on");
    cluster.signal(1, Signal::CONT);
    // The lease may have ended meanwhile. Nobody else has taken the place, so this node has it again.
    put_in_the_end(&store, "after").await;
    store.close().await;
    drop(store);
    let (store, _feed, _) = cluster.open("two", "p").await.unwrap();
    for name in kept.iter().map(String::as_str).chain(["after"]) {
        assert!(store.get::<Node>(&format!("default/{name}")).is_some(), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_needs_a_quorum_but_not_every_server() {
    require!("etcd");
    let cluster = Cluster::start(3);
    cluster.signal(0, Signal::STOP);
    cluster.signal(1, Signal::STOP);
    let refused = cluster.open("one", "another platform").await.map(|_| ()).unwrap_err().to_string();
    assert!(refused.contains("etcd does not let control read"), "{refused}");
    cluster.signal(1, Signal::CONT);
    // Had the refused start written anything, the store would be its platform's.
    let (store, _feed, _) = in_the_end(|| cluster.open("one", "p")).await.unwrap();
    put_in_the_end(&store, "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_change_is_made_on_a_head_that_has_moved() {
    require!("etcd");
    let cluster = Cluster::start(1);
    let (store, _feed, _) = cluster.open("one", "p").await.unwrap();
    put_in_the_end(&store, "a").await;
    let head = cluster.etcdctl(&["get", "--print-value-only", "/atoll/control/head"]);
    cluster.etcdctl(&["put", "/atoll/control/head", head.trim()]);
    assert!(matches!(put(&store, "late").await, Err(StoreError::Broken(_))));
    put_in_the_end(&store, "b").await;
    assert_eq!(store.tails::<Node>(""), ["default/a", "default/b"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_of_another_cluster_gets_no_write() {
    require!("etcd");
    let (mut own, other) = (Cluster::start(1), Cluster::start(1));
    assert!(own.is_untouched() && other.is_untouched());
    own.clients.push(other.clients[0]);
    let refused = own.open("one", "p").await.map(|_| ()).unwrap_err();
    assert!(matches!(refused, StoreError::SeveralClusters(_)), "{refused}");
    for port in &own.clients {
        assert!(refused.to_string().contains(&format!("127.0.0.1:{port} to ")), "{refused}");
    }
    assert!(own.is_untouched() && other.is_untouched());

    // It does not answer at the start, and is the only one that does later.
    other.signal(0, Signal::STOP);
    let (store, _feed, _) = own.open("one", "p").await.unwrap();
    put_in_the_end(&store, "a").await;
    other.signal(0, Signal::CONT);
    own.signal(0, Signal::STOP);
    assert!(matches!(put(&store, "refused").await, Err(StoreError::Broken(_))));
    own.signal(0, Signal::CONT);
    put_in_the_end(&store, "b").await;
    assert_eq!(store.get::<Node>("default/a"), Some(node("a")));
    assert!(other.is_untouched());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_at_the_same_address_is_used_only_if_it_has_the_store() {
    require!("etcd");
    let mut cluster = Cluster::start(1);
    let (store, _feed, _) = cluster.open("one", "p").await.unwrap();
    put_in_the_end(&store, "a").await;
    let snapshot = cluster.folder.path().join("snapshot").display().to_string();
    cluster.etcdctl(&["snapshot", "save", &snapshot]);
    put_in_the_end(&store, "after-the-snapshot").await;

    cluster.replace(None);
    let refused = put(&store, "refused").await.unwrap_err().to_string();
    let endpoint = format!("127.0.0.1:{} in `control.store` belongs to the etcd cluster", cluster.clients[0]);
    assert!(refused.contains(&endpoint), "{refused}");
    assert!(cluster.is_untouched());

    cluster.replace(Some(&snapshot));
    put_in_the_end(&store, "b").await;
    assert_eq!(store.tails::<Node>(""), ["default/a", "default/b"]);
}

/// A CA, and certificates by it for 127.0.0.1 and for control.
fn certificates(folder: &Path) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut ca = CertificateParams::new(Vec::new()).unwrap();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    std::fs::write(folder.join("ca.pem"), ca.self_signed(&key).unwrap().pem()).unwrap();
    let ca = Issuer::new(ca, key);
    for (name, purposes) in [
        ("server", vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]),
        ("control", vec![ExtendedKeyUsagePurpose::ClientAuth]),
    ] {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut leaf = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        leaf.extended_key_usages = purposes;
        std::fs::write(folder.join(format!("{name}.pem")), leaf.signed_by(&key, &ca).unwrap().pem()).unwrap();
        std::fs::write(folder.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_wants_tls_a_certificate_and_a_password_and_has_a_quota() {
    require!("etcd");
    let folder = tempfile::tempdir().unwrap();
    certificates(folder.path());
    std::fs::write(folder.path().join("password"), "correct-horse\r\n").unwrap();
    std::fs::write(folder.path().join("wrong"), "battery staple").unwrap();
    let file = |name: &str| folder.path().join(name);
    let config = EtcdConfig {
        user: Some("atoll".to_owned()),
        password_file: Some(file("password")),
        ca: Some(file("ca.pem")),
        certificate: Some(file("control.pem")),
        key: Some(file("control.key")),
        ..EtcdConfig::default()
    };
    let of = |name: &str, path: &str| format!("--{name}={}", file(path).display());
    let arguments = [
        of("cert-file", "server.pem"),
        of("key-file", "server.key"),
        of("trusted-ca-file", "ca.pem"),
        "--client-cert-auth".to_owned(),
        "--quota-backend-bytes=4000000".to_owned(),
    ];
    let path = |name: &str| file(name).display().to_string();
    let operator = vec![
        ("ETCDCTL_CACERT", path("ca.pem")),
        ("ETCDCTL_CERT", path("control.pem")),
        ("ETCDCTL_KEY", path("control.key")),
    ];
    let mut cluster = Cluster::start_with(1, folder, "https", &arguments);
    (cluster.config, cluster.operator) = (config.clone(), operator);
    for words in [
        "user add root:secret",
        "role add control",
        "role grant-permission control --prefix=true readwrite /atoll/control/",
        "user add atoll:correct-horse",
        "user grant-role atoll control",
        "auth enable",
    ] {
        let words: Vec<&str> = words.split(' ').collect();
        cluster.etcdctl(&words);
    }
    cluster.operator.push(("ETCDCTL_USER", "root:secret".to_owned()));

    cluster.config.password_file = Some(config.password_file.as_ref().unwrap().with_file_name("wrong"));
    let refused = cluster.open("one", "p").await.map(|_| ()).unwrap_err().to_string();
    assert!(refused.contains("does not let control log in"), "{refused}");
    cluster.config = config;
    let (store, _feed, _) = cluster.open("one", "p").await.unwrap();
    put(&store, "a").await.unwrap();
    // Tokens are void after a change of etcd's users.
    cluster.etcdctl(&["user", "add", "other:secret"]);
    put_in_the_end(&store, "b").await;

    let mut seed = 1;
    let full = loop {
        seed += 10_000;
        assert!(seed < 1_000_000, "the quota is 4 MB");
        if let Err(error) = in_the_end(|| put_many(&store, seed, 10_000)).await {
            break error;
        }
    };
    assert!(matches!(full, StoreError::Quota), "{full}");
    assert_eq!(store.get::<Node>("default/b"), Some(node("b")), "reads go on");
}
