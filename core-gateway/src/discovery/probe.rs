//! One look at a service's endpoints: asks its sources for addresses, and checks whether they accept connections.

use super::logins::Login;
use super::stale;
use crate::external::catalogs::{CatalogContext, CatalogListing, Entry};
use crate::external::fault::{Fault, FaultKind, bounded};
use crate::external::names::{Resolution, ResolvedAddress, Resolver};
use crate::external::table::{NotFound, ResolvedCluster};
use crate::external::{ADDRESSES_MAX, EndpointAddress, ExternalCluster, PointState, Trust};
use atoll_model::Protocol;
use atoll_routing::guard::SsrfGuard;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longest wait for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// What a look at a cluster's endpoints depends on, besides their network.
#[derive(Debug, Clone)]
pub(super) struct LookInputs {
    pub(super) outside: Arc<ExternalCluster>,
    /// What its catalogs list.
    pub(super) listed: Vec<CatalogListing>,
    pub(super) login: Login,
}

impl PartialEq for LookInputs {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.outside, &other.outside)
            && self.listed == other.listed
            && self.login.trust == other.login.trust
            && self.login.is_pending(&self.outside) == other.login.is_pending(&other.outside)
    }
}

pub(super) async fn look(
    inputs: &LookInputs,
    before: ResolvedCluster,
    access: &CatalogContext,
    now: SystemTime,
) -> ResolvedCluster {
    let LookInputs { outside, listed, login } = inputs;
    let endpoints = outside.endpoints.iter().map(async |endpoint| access.names.addresses(endpoint).await);
    let catalogs = listed.iter().map(async |listed| located(&access.names, listed).await);
    let (endpoints, catalogs) = tokio::join!(join_all(endpoints), join_all(catalogs));
    let (mut points, mut not_found) = (Vec::new(), Vec::new());
    for (name, found) in outside.named().zip(endpoints.into_iter().chain(catalogs)) {
        let name: Arc<str> = name.into();
        let mut of_source = points_of(&name, &found, outside, &before, now);
        let mut fault = found.fault.clone().map(|fault| in_effect(fault, !found.addresses.is_empty()));
        let room = ADDRESSES_MAX - points.len();
        if of_source.len() > room {
            of_source.truncate(room);
            let message = format!("only {ADDRESSES_MAX} addresses of a service are used");
            fault = Fault::worse(fault, Some(Fault::new(FaultKind::Partial, message)));
        }
        points.extend(of_source);
        not_found.extend(fault.map(|fault| {
            let is_same = |known: &&NotFound| known.endpoint == name && known.fault.kind == fault.kind;
            let since = before.not_found.iter().find(is_same).map_or(now, |known| known.since);
            NotFound { endpoint: Arc::clone(&name), fault, since }
        }));
    }
    // Of two sources that have the same address, the one that confirms it counts.
    points.sort_by(|a, b| (a.address, &a.tls, a.stale_since).cmp(&(b.address, &b.tls, b.stale_since)));
    points.dedup_by(|a, b| a.address == b.address && a.tls == b.tls);
    let checks = points.into_iter().map(async |point| {
        let state = check(&point, outside.protocol, &login.trust, &access.guard).await;
        EndpointAddress { state, ..point }
    });
    let mut points = join_all(checks).await;
    points.retain(|point| stale::is_kept(point, access.stale_max, now));
    let is_recent =
        |checked: &SystemTime| now.duration_since(*checked).is_ok_and(|age| age < stale::HEARTBEAT);
    ResolvedCluster {
        // Workers build their balancer again when they get another list.
        points: if *points == *before.points { before.points } else { points.into() },
        not_found: not_found.into(),
        checked: before.checked.filter(is_recent).or(Some(now)),
    }
}

/// The addresses that a source has now, and after them those that it had and can't confirm. None is checked yet.
fn points_of(
    name: &Arc<str>,
    found: &Resolution,
    outside: &ExternalCluster,
    before: &ResolvedCluster,
    now: SystemTime,
) -> Vec<EndpointAddress> {
    let tls = |host: &Arc<str>, is_tls: bool| match &outside.tls {
        Some(tls) if !tls.name.is_empty() => Some(tls.name.as_str().into()),
        _ => (is_tls || outside.tls.is_some()).then(|| Arc::clone(host)),
    };
    let confirmed =
        found.addresses.iter().map(|ResolvedAddress { address, host, is_tls, weight }| EndpointAddress {
            endpoint: Arc::clone(name),
            host: Arc::clone(host),
            address: *address,
            weight: *weight,
            tls: tls(host, *is_tls),
            state: PointState::Healthy,
            stale_since: None,
        });
    let is_stale = |point: &&EndpointAddress| {
        let is_confirmed = || found.addresses.iter().any(|one| one.address == point.address);
        // COMPAT(bc98f79): the record of a gateway of an earlier version has no hosts.
        let may_be_meant = before.checked.is_none() && found.has_unresolved();
        point.endpoint == *name && (found.is_unconfirmed(&point.host) || may_be_meant) && !is_confirmed()
    };
    let stale = before.points.iter().filter(is_stale).map(|point| EndpointAddress {
        stale_since: point.stale_since.or_else(|| Some(stale::since(before.checked, now))),
        // A deploy may have asked for TLS since.
        tls: if outside.tls.is_some() { tls(&point.host, true) } else { point.tls.clone() },
        ..point.clone()
    });
    confirmed.chain(stale).collect()
}

/// A name without an address, or a Service without the port, is only a part of a source that has other addresses.
fn in_effect(fault: Fault, has_addresses: bool) -> Fault {
    match fault.kind {
        FaultKind::Empty | FaultKind::Invalid if has_addresses => Fault { kind: FaultKind::Partial, ..fault },
        _ => fault,
    }
}

/// Looks up what a catalog lists.
async fn located(names: &Resolver, listed: &CatalogListing) -> Resolution {
    let found = listed.entries.iter().map(async |Entry { endpoint, weight }| {
        let mut found = names.addresses(endpoint).await;
        found.addresses.iter_mut().for_each(|found| found.weight = *weight);
        found
    });
    std::iter::once(Resolution::of_source(listed.fault.clone())).chain(join_all(found).await).collect()
}

async fn check(point: &EndpointAddress, protocol: Protocol, trust: &Trust, guard: &SsrfGuard) -> PointState {
    if let Err(refused) = guard.check(point.address) {
        return PointState::Refused(refused.to_string());
    }
    let tls = match point.tls.as_deref().map(|name| trust.to(protocol, name)).transpose() {
        Ok(tls) => tls,
        Err(why) => return PointState::Refused(bounded(&why)),
    };
    let connected = timeout(CONNECT_TIMEOUT, async {
        let tcp = TcpStream::connect(point.address).await?;
        if let Some(tls) = tls {
            let _connected = tls.connect(tcp).await?;
        }
        Ok::<_, std::io::Error>(())
    });
    match connected.await {
        Ok(Ok(())) => PointState::Healthy,
        Ok(Err(error)) => PointState::Unhealthy(bounded(&error.to_string())),
        Err(_elapsed) => PointState::Unhealthy("it does not accept a connection in time".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::discovery::logins::Logins;
    use atoll_wire::record;
    use std::collections::BTreeMap;
    use tokio::net::{TcpListener, TcpSocket};

    /// A service with one catalog, and what is known of it.
    struct Scene {
        inputs: LookInputs,
        known: ResolvedCluster,
    }

    impl Scene {
        fn new() -> Self {
            let catalogs =
                vec![r#"{"kind":"consul","service":"db","url":"http://consul.invalid"}"#.to_owned()];
            let record = record::Outside { catalogs, ..record::Outside::default() };
            let outside = Arc::new(ExternalCluster::new(&"o/a/db".parse().unwrap(), false, "tcp", &record));
            let mut logins = Logins::new(
                Arc::new(|_| Box::pin(std::future::pending())),
                CatalogContext::on_loopback().trust,
            );
            logins.renew(&BTreeMap::from([("o/a/db".into(), Arc::clone(&outside))]));
            let login = logins.of("o/a/db").unwrap().clone();
            Self {
                inputs: LookInputs { outside, listed: Vec::new(), login },
                known: ResolvedCluster::default(),
            }
        }

        /// Returns for each address whether it is stale.
        async fn look(&mut self, listed: CatalogListing, minute: u64) -> Vec<bool> {
            self.inputs.listed = vec![listed];
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60 * minute);
            self.known = look(&self.inputs, self.known.clone(), &CatalogContext::on_loopback(), now).await;
            self.known.points.iter().map(|point| point.stale_since.is_some()).collect()
        }
    }

    fn listing(address: impl ToString) -> CatalogListing {
        CatalogListing::new(
            vec![Entry { endpoint: address.to_string().parse().unwrap(), weight: 1 }],
            None,
            "",
        )
    }

    fn failing() -> CatalogListing {
        CatalogListing::without_answer(FaultKind::Failed, "401")
    }

    #[tokio::test]
    async fn an_empty_list_is_believed_and_a_failure_is_bridged_for_a_while() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (mut scene, address) = (Scene::new(), server.local_addr().unwrap());
        assert_eq!(scene.look(listing(address), 1).await, [false]);
        assert!(scene.look(CatalogListing::new(Vec::new(), None, "none"), 2).await.is_empty());
        assert!(scene.look(failing(), 3).await.is_empty(), "a failure brings nothing back");
        assert_eq!(scene.look(listing(address), 4).await, [false]);
        assert_eq!(scene.look(failing(), 5).await, [true]);
        assert_eq!(scene.look(CatalogListing::without_answer(FaultKind::Pending, ""), 64).await, [true]);
        assert!(scene.look(failing(), 65).await.is_empty());
        assert_eq!(scene.look(listing(address), 66).await, [false]);
        assert!(scene.look(failing(), 2000).await.is_empty(), "nobody has checked it for a day");
    }

    #[tokio::test]
    async fn a_stale_address_that_was_down_is_not_used_when_another_server_gets_it() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (mut scene, address) = (Scene::new(), socket.local_addr().unwrap());
        assert_eq!(scene.look(listing(address), 1).await, [false]);
        assert!(scene.look(failing(), 2).await.is_empty());
        let _other = socket.listen(1).unwrap();
        assert!(scene.look(failing(), 3).await.is_empty());
    }

    #[tokio::test]
    async fn a_name_that_fails_keeps_only_its_own_addresses() {
        let servers = [
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        ];
        let mut scene = Scene::new();
        let entries =
            servers.iter().flat_map(|server| listing(server.local_addr().unwrap()).entries).collect();
        scene.look(CatalogListing::new(entries, None, ""), 1).await;
        let mut points = scene.known.points.to_vec();
        points[0].host = "db.example.com".into();
        let before = ResolvedCluster { points: points.into(), ..scene.known };
        let found = Resolution::of_host("db.example.com", Err("no answer".to_owned()));
        let kept =
            points_of(&"consul:db".into(), &found, &scene.inputs.outside, &before, SystemTime::UNIX_EPOCH);
        assert_eq!(kept.iter().map(|point| &*point.host).collect::<Vec<_>>(), ["db.example.com"]);
    }
}
