//! Forwarding to the instances of a region.

use crate::support::{Ca, get, handler, mesh_server_for, policy, run};
use atoll_model::{Hop, Role};
use atoll_proxy::forward::instances::{EjectedInstances, InstanceFilter, Sidecars, forward};
use atoll_proxy::http::server::ServerLimits;
use atoll_proxy::{
    AttemptCounter, Body, ClusterRules, Destination, Downstream, Exchange, ProxyMetrics, UpstreamRequest,
};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::placed::{Endpoint, Endpoints};
use http::Response;
use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A gateway's worker, and instances behind sidecars.
struct Region {
    sidecars: Sidecars,
    metrics: ProxyMetrics,
    ejected: EjectedInstances,
    to: Arc<Destination>,
    endpoints: Arc<Endpoints>,
    _running: Box<dyn Any>,
}

impl Region {
    /// The first letter of a key is the instance's revision. It answers 503 for `/fails`, and if its key has `bad`.
    async fn start(keys: &[&'static str], rules: ClusterRules) -> Self {
        let ca = Ca::new();
        let (mut all, mut running) = (Vec::new(), Vec::new());
        for key in keys.iter().copied() {
            let identity = ca.workload("acme/shop/api", Duration::from_secs(3600));
            let answers = handler(move |exchange: Exchange| async move {
                let path = exchange.request.uri().path();
                if path == "/slow" {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                let status = if key.contains("bad") || path == "/fails" { 503 } else { 200 };
                Response::builder().status(status).body(Body::empty()).unwrap()
            });
            let served =
                mesh_server_for(policy(Role::Gateway), &identity, ServerLimits::sidecar(), answers).await;
            all.push(Endpoint {
                hostname: "".into(),
                hostname_region: None,
                has_service_address: false,
                key: key.into(),
                revision: key[..1].into(),
                address: served.address,
                shared_port: None,
                asleep: false,
                state: EndpointState::Healthy,
                zone: "".into(),
            });
            running.push(served);
        }
        let (metrics, ejected) = (ProxyMetrics::unregistered(), EjectedInstances::default());
        Self {
            sidecars: Sidecars::new(
                Hop::Gateway,
                ca.node("gateway", Role::Gateway),
                metrics.clone(),
                ejected.clone(),
            ),
            metrics,
            ejected,
            to: Arc::new(Destination::new("acme/shop/api".parse().unwrap(), rules)),
            endpoints: Arc::new(Endpoints { all, expected: 0 }),
            _running: Box::new(running),
        }
    }

    /// Returns the instance that has answered, and its response.
    async fn ask(
        &self,
        path: &str,
        client: u32,
        fields: &[(&'static str, &str)],
    ) -> (String, Response<Body>) {
        let (mut head, body) = get(path).into_parts();
        head.headers.insert("atoll-client-ip", format!("192.0.2.{}", client % 256).parse().unwrap());
        for (name, value) in fields {
            head.headers.insert(*name, value.parse().unwrap());
        }
        let outgoing =
            UpstreamRequest::new(head, body, Arc::clone(&self.to), Downstream::default()).with_revisions();
        let (known, tries) = (|| Some(Arc::clone(&self.endpoints)), AttemptCounter::default());
        let answered = forward(&self.sidecars, known, InstanceFilter::All, &outgoing, &tries).await.unwrap();
        (answered.key.to_string(), answered.response)
    }

    fn ejected(&self) -> usize {
        self.endpoints.all.iter().filter(|endpoint| self.ejected.is_ejected(&endpoint.key)).count()
    }

    fn change(&mut self, change: impl FnOnce(&mut Vec<Endpoint>)) {
        let mut endpoints = (*self.endpoints).clone();
        change(&mut endpoints.all);
        self.endpoints = Arc::new(endpoints);
    }
}

fn round_robin() -> ClusterRules {
    let mut rules = ClusterRules::default();
    rules.balance.algorithm = atoll_model::balance::Algorithm::RoundRobin;
    rules
}

#[test]
fn at_most_half_of_a_part_is_ejected() {
    run(async {
        let keys = ["a/bad1", "a/bad2", "a/bad3", "a/good", "b/1", "b/2", "b/3", "b/4"];
        let region = Region::start(&keys, round_robin()).await;
        for client in 0..200 {
            assert!(region.ask("/", client, &[("atoll-revisions", "a")]).await.0.starts_with('a'));
            assert!(region.ejected() <= 2, "{} of 4 are ejected", region.ejected());
        }
        assert!(region.metrics.ejections.get() >= 2);
    });
}

#[test]
fn a_url_that_fails_everywhere_ejects_no_instance() {
    run(async {
        let region = Region::start(&["a/1", "a/2", "a/3", "a/4"], round_robin()).await;
        for client in 0..200 {
            assert_eq!(region.ask("/fails", client, &[]).await.1.status(), 503);
        }
        assert_eq!(region.metrics.ejections.get() + region.metrics.client_ejections.get(), 0);
    });
}

#[test]
fn a_client_that_stays_at_one_instance_ejects_it_only_for_itself() {
    run(async {
        let mut by_source = ClusterRules::default();
        by_source.balance.algorithm = atoll_model::balance::Algorithm::Source;
        for (rules, fields) in [(ClusterRules::default(), &[("atoll-affinity", "7")][..]), (by_source, &[])] {
            let region = Region::start(&["a/1", "a/2"], rules).await;
            for _ in 0..50 {
                region.ask("/fails", 1, fields).await;
            }
            assert_eq!(region.metrics.ejections.get(), 0);
            assert!(region.metrics.client_ejections.get() > 0);
            let mut serving = BTreeSet::new();
            for client in 2..60 {
                serving.insert(region.ask("/", client, &[]).await.0);
            }
            assert_eq!(serving.len(), 2, "other clients get both");
        }
    });
}

#[test]
fn the_only_client_avoids_an_instance_that_fails() {
    run(async {
        let region = Region::start(&["a/bad", "a/good"], round_robin()).await;
        let mut failed = 0;
        for _ in 0..100 {
            failed += u32::from(region.ask("/", 1, &[]).await.1.status() == 503);
        }
        assert!(failed < 20, "{failed} of 100");
    });
}

#[test]
fn retries_and_hedges_stay_in_their_part_while_it_serves() {
    run(async {
        let shares = [("b".into(), "0%".parse().unwrap())].into_iter().collect();
        let mut region =
            Region::start(&["a/1", "b/1"], ClusterRules { shares, ..ClusterRules::default() }).await;
        // An edge names the revisions; for a call, their shares decide.
        for named in [&[("atoll-revisions", "a")][..], &[]] {
            for (path, retry) in [("/fails", "on=503;backoff=1"), ("/slow", "hedge=1")] {
                let fields = [named, &[("atoll-retry", retry)]].concat();
                for client in 0..8 {
                    assert_eq!(region.ask(path, client, &fields).await.0, "a/1");
                }
            }
        }
        region.change(|all| all[0].state = EndpointState::Unhealthy);
        assert_eq!(region.ask("/", 1, &[("atoll-revisions", "a")]).await.0, "b/1");
        region.change(|all| {
            (all[0].state, all[0].address) = (EndpointState::Healthy, "127.0.0.1:0".parse().unwrap())
        });
        assert_eq!(region.ask("/", 1, &[("atoll-revisions", "a")]).await.0, "b/1", "nothing listens");
    });
}

#[test]
fn a_pin_holds_when_instances_come_and_beyond_a_retry() {
    run(async {
        let mut region = Region::start(&["a/1", "a/2", "a/3", "a/4"], ClusterRules::default()).await;
        let all = region.endpoints.all.clone();
        region.change(|some| some.truncate(1));
        let pin_of = |response: &Response<Body>| response.headers()["atoll-pin"].to_str().unwrap().to_owned();
        let pin = pin_of(&region.ask("/", 1, &[("atoll-affinity", "1")]).await.1);
        region.change(|some| *some = all);
        for client in 0..20 {
            let fields = [("atoll-affinity", &*client.to_string()), ("atoll-pin", &pin)];
            assert_eq!(region.ask("/", client, &fields).await.0, "a/1");
        }
        let fields = [("atoll-affinity", "1"), ("atoll-pin", &pin), ("atoll-retry", "on=503;backoff=1")];
        let (other, response) = region.ask("/fails", 1, &fields).await;
        assert!(other != "a/1" && pin_of(&response) == pin, "{other}");
        region.change(|all| all[0].state = EndpointState::Draining);
        assert_ne!(pin_of(&region.ask("/", 1, &fields).await.1), pin);
    });
}
