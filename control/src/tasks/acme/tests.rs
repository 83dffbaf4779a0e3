#![allow(clippy::unwrap_used, reason = "tests")]
use super::*;
use crate::domains::certificates::retained;
use crate::state::store::objects::{KeyKind, RetainedCertificate, StoredCertificate};
use crate::testing::{Platform, healthy, shop};
use atoll_model::{ClusterName, Kind};
use atoll_wire::Message as _;
use atoll_wire::record::CertificateVersion;
use http::Method;
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};

const ZONE: &str = "apps.example";
const DIRECTORY: &str = "https://ca.example/dir";

fn acme_config() -> AcmeConfig {
    serde_json::from_value(serde_json::json!({ "directory": DIRECTORY, "terms_agreed": true })).unwrap()
}

/// A platform with an ACME CA that nobody asks, and what orders its certificates.
async fn platform() -> (Platform, Orders) {
    let change = |config: &mut crate::config::Config| {
        config.acme = Some(acme_config());
        config.zone = ZONE.to_owned();
        // Nobody listens there.
        config.resolvers = vec!["127.0.0.1:1".parse().unwrap()];
    };
    let platform = Platform::with(change).await;
    let parts = &platform.parts;
    let orders = Orders {
        store: platform.store.clone(),
        world: parts.world.clone(),
        context: Context { now_ms: unix_ms(), ..parts.context.clone() },
        config: Arc::new(acme_config()),
        dns: parts.dns.clone(),
        sealer: parts.sealer.clone(),
        metrics: AcmeMetrics::new(&atoll_process::Metrics::new()),
        started: Instant::now(),
        outside: None,
        ca: Arc::default(),
    };
    (platform, orders)
}

/// What the CA has issued for a name.
fn issued(orders: &Orders, name: &str) -> StoredCertificate {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let params = CertificateParams::new([name.to_owned()]).unwrap();
    let chain = [params.self_signed(&key).unwrap().der().to_vec()];
    let kept = orders.context.certificates.keep(name, DIRECTORY, &chain, key.serialize_der(), unix_ms());
    kept.unwrap()
}

async fn put_zone(orders: &Orders) -> ZoneCertificate {
    let domain = format!("*.{ZONE}");
    let zone = ZoneCertificate { certificate: issued(orders, &domain), domain };
    let stored = zone.clone();
    orders.store.change(move |change| change.put(&stored)).await.unwrap();
    zone
}

/// A name in the zone, with a certificate of the test CA.
async fn put_name(orders: &Orders, app: &str) -> String {
    let cluster: ClusterName = format!("default/{app}/web").parse().unwrap();
    let name = format!("{app}.{ZONE}");
    let domain = orders.context.certificates.issue(&cluster, &name, unix_ms()).unwrap();
    let tail = domain.tail();
    orders.store.change(move |change| change.put(&domain)).await.unwrap();
    tail
}

/// The fingerprint that edges are told for a name.
fn told(orders: &Orders, name: &str) -> Option<String> {
    let records = orders.store.desired().into_iter();
    let record = records.into_iter().find(|record| record.kind == Kind::CERTIFICATE && record.key == name)?;
    Some(CertificateVersion::decode(record.body.as_deref()?).unwrap().fingerprint)
}

#[tokio::test]
async fn names_of_the_zone_get_its_certificate_and_each_of_its_successors() {
    let (_platform, orders) = platform().await;
    let tail = put_name(&orders, "shop").await;
    // Nobody knows yet whether the zone can have a certificate: the name waits for that.
    assert!(matches!(orders.order(&tail).await, Err(OrderError::BeforeCa(_))));
    let mut last = None;
    for _ in 0..2 {
        let zone = put_zone(&orders).await;
        orders.share_with_all().await.unwrap();
        let shop = orders.store.get::<Domain>(&tail).unwrap();
        let fingerprint = zone.certificate.fingerprint.clone();
        assert!(shop.shared && shop.certificate.chain.is_empty());
        assert_eq!(told(&orders, &shop.domain), Some(fingerprint.clone()));
        let certificates = &orders.context.certificates;
        let found = certificates.for_edges(shop, KeyKind::Ecdsa, |name| orders.store.get(name)).unwrap();
        assert_eq!((found.domain.as_str(), &found.fingerprint), ("shop.apps.example", &fingerprint));
        assert_ne!(last.replace(fingerprint.clone()), Some(fingerprint));
    }
    // One that was added while that went on gets it when its turn comes, without the CA.
    let late = put_name(&orders, "late").await;
    orders.order(&late).await.unwrap();
    assert_eq!(orders.store.get::<Domain>(&late).unwrap().certificate.fingerprint, last.unwrap());
    assert!(orders.ca.lock().await.is_none(), "nobody has asked the CA");
}

#[tokio::test]
async fn a_name_gets_its_own_certificate_where_the_zone_can_t_have_one() {
    let (_platform, orders) = platform().await;
    let tail = put_name(&orders, "shop").await;
    let zone_tail = orders.zone_tail();
    let mut agenda = OrderSchedule::default();
    assert!(matches!(orders.order(&zone_tail).await, Err(OrderError::BeforeCa(_))));
    agenda.set(&zone_tail, Some(0));
    assert_eq!(agenda.start(unix_ms(), 8), std::slice::from_ref(&zone_tail));
    let failed = Err(OrderError::BeforeCa("the zone is not delegated".to_owned()));
    orders.ended(&mut agenda, &zone_tail, failed).await;
    let shop = orders.store.get::<Domain>(&tail).unwrap();
    assert!(!orders.share_with(&shop).await.unwrap());
    // The zone is tried again later, and the name at once.
    let seen = orders.look(&mut agenda, None).await;
    assert_eq!(agenda.start(unix_ms(), 8), [tail]);
    assert!(agenda.wakes_at_ms().unwrap() > unix_ms() && seen > 0);
}

async fn call(platform: &Platform, method: Method, path: &str, body: Value) {
    let (status, answer) = platform.call(method, path, None, body).await;
    assert!(status < 300, "{answer}");
    if answer["deploy"].is_string() {
        assert_eq!(platform.ended(&answer).await, "done");
    }
}

#[tokio::test]
async fn an_app_that_is_deployed_again_has_its_certificates_back() {
    let (platform, orders) = platform().await;
    platform.reconcile(healthy);
    let (name, custom) = ("default/shop.apps.example", "default/www.example.com");
    let deploy = async || {
        call(&platform, Method::PUT, "/v1/apps/shop", shop(&[("fra", 1)])).await;
        call(&platform, Method::PUT, "/v1/domains/www.example.com", json!({ "app": "shop" })).await;
    };
    let delete = async |path| call(&platform, Method::DELETE, path, Value::Null).await;
    let retained = || orders.store.tails::<RetainedCertificate>("");
    deploy().await;
    let mut fingerprints = Vec::new();
    for tail in [name, custom] {
        let domain = orders.store.get::<Domain>(tail).unwrap();
        let domain = Domain { certificate: issued(&orders, &domain.domain), ..domain };
        fingerprints.push(Some(domain.certificate.fingerprint.clone()));
        orders.store.change(move |change| change.put(&domain)).await.unwrap();
    }
    for _ in 0..2 {
        delete("/v1/apps/shop").await;
        assert_eq!((retained().len(), told(&orders, "www.example.com")), (2, None));
        deploy().await;
        // A custom domain has it back once it is proven.
        assert!(orders.restore(&orders.store.get(custom).unwrap()).await.unwrap());
        assert_eq!(fingerprints, [told(&orders, "shop.apps.example"), told(&orders, "www.example.com")]);
        assert_eq!(orders.needed(&orders.store.get(name).unwrap(), None), None);
    }
    delete("/v1/domains/www.example.com").await;
    delete("/v1/apps/shop").await;
    retained::sweep(&orders.store, unix_ms()).await.unwrap();
    assert_eq!(retained(), [name], "a domain that is removed by name leaves no key");
    retained::sweep(&orders.store, u64::MAX).await.unwrap();
    assert_eq!(retained(), [""; 0]);
}

#[tokio::test]
async fn new_names_wait_for_room_in_the_limits_and_renewals_do_not() {
    let (_platform, orders) = platform().await;
    let config = AcmeConfig { certificates_per_week: Some(1), ..acme_config() };
    let orders = Orders { config: Arc::new(config), ..orders };
    let attempt = async |tail: &str, outcome: Result<(), Failure>| {
        orders.within_limits(tail, tail.split_once('/').unwrap().1, async { outcome }).await
    };
    let (first, second) = (put_name(&orders, "first").await, put_name(&orders, "second").await);
    attempt(&first, Err(Failure::not_ready("no"))).await.unwrap_err();
    attempt(&first, Ok(())).await.expect("a failure is not counted");
    let deferred = attempt(&second, Ok(())).await;
    orders.ended(&mut OrderSchedule::default(), &second, deferred).await;
    let order = orders.store.get::<CertificateOrder>(&second).unwrap();
    assert!(order.error.unwrap().contains("a week for apps.example is used up"));
    assert!(order.next_ms > unix_ms() + 6 * 24 * 3_600_000);
    assert_eq!((orders.metrics.deferred.get(), orders.metrics.failed.get()), (1, 0));
    attempt("default/www.example.com", Ok(())).await.expect("another registered domain");
    let domain = orders.store.get::<Domain>(&first).unwrap();
    let domain = Domain { certificate: issued(&orders, &domain.domain), ..domain };
    orders.store.change(move |change| change.put(&domain)).await.unwrap();
    attempt(&first, Ok(())).await.expect("a renewal");
}

/// Resident memory of this process, MiB.
fn resident_mib() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
    pages.split(' ').nth(1).unwrap().parse::<u64>().unwrap() / 256
}

/// Prints what the names of an ACME CA cost control. Times should grow no faster than their number, and that of a change
/// not at all.
#[tokio::test]
#[ignore = "it measures"]
async fn what_many_names_cost() {
    for count in [1_000, 10_000, 100_000] {
        let (platform, orders) = platform().await;
        let certificate = issued(&orders, "n.example.com");
        let before_mib = resident_mib();
        for first in (0..count).step_by(1_000) {
            let certificate = certificate.clone();
            let put = move |change: &mut crate::state::store::Change<'_>| {
                (first..first + 1_000).try_for_each(|n| {
                    let cluster = format!("default/app{}/web", n / 100).parse().unwrap();
                    let domain = Domain::without_certificate(&cluster, &format!("n{n}.example{n}.com"));
                    let certificate =
                        StoredCertificate { fingerprint: format!("{n:064x}"), ..certificate.clone() };
                    change.put(&Domain { certificate, ..domain })
                })
            };
            orders.store.change(put).await.unwrap();
        }
        let store_mib = resident_mib();
        let (mut agenda, began) = (OrderSchedule::default(), Instant::now());
        let seen = orders.look(&mut agenda, None).await;
        let (whole, agenda_mib) = (began.elapsed(), resident_mib());
        assert_eq!(agenda.len(), count + 1, "and the zone");

        let tail = "default/n7.example7.com";
        let changed = Domain { managed: true, ..orders.store.get::<Domain>(tail).unwrap() };
        orders.store.change(move |change| change.put(&changed)).await.unwrap();
        let began = Instant::now();
        orders.look(&mut agenda, Some(seen)).await;
        let one = began.elapsed();

        // Every name fails, each of another owner: the worst case for the budgets.
        let (mut now_ms, mut failed, began) = (unix_ms(), 0, Instant::now());
        let names: Vec<String> = orders.store.tails::<Domain>("");
        names.iter().for_each(|name| agenda.set(name, Some(0)));
        while failed < count {
            for name in agenda.start(now_ms, ORDERS_MAX) {
                let (kind, text) = (FailureKind::Validation, "no".to_owned());
                let failure = Failure { kind, text, retry_after: None };
                let next_ms = agenda.ended(&name, Some(&failure), 1, now_ms, 0.5);
                agenda.set(&name, Some(next_ms.max(now_ms + 3_600_000)));
                failed += 1;
            }
            now_ms += 1;
        }
        let step = began.elapsed() / u32::try_from(count).unwrap();

        let folder = platform.folder.path().to_owned();
        orders.store.close().await;
        let began = Instant::now();
        let (store, _feed) = Store::open(&folder, unix_ms()).unwrap();
        println!(
            "{count} names: store {} MiB, agenda {} MiB; opening the store {:?}, first look {whole:?}, look after a \
             change {one:?}, an order's step {step:?}",
            store_mib - before_mib,
            agenda_mib.saturating_sub(store_mib),
            began.elapsed(),
        );
        store.close().await;
    }
}
