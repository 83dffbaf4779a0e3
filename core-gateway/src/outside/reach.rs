//! Resolves endpoints and checks whether they accept connections.

use super::catalogs::{Catalogs, Entry, Listed};
use super::logins::{AskSecrets, Login, Logins};
use super::names::{Found, Located, Names};
use super::report;
use super::{Outside, Point, PointState, Trust};
use crate::peers::PeerGateways;
use crate::shared::Shared;
use crate::summaries::Touched;
use arc_swap::ArcSwap;
use atoll_gossip::{Gossip, Scope};
use atoll_model::{Kind, NodeName, Protocol};
use atoll_routing::guard::Guard;
use atoll_routing::summary::writer;
use atoll_wire::record::OutsideState;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tracing::info;

/// Interval of the checks.
const EVERY: Duration = Duration::from_secs(5);
/// Longest wait for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Clusters that are checked at the same time.
const AT_ONCE: usize = 64;

type All = HashMap<Arc<str>, (Known, Trust)>;

/// What is known of one cluster's endpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Known {
    pub(super) points: Arc<[Point]>,
    pub(super) not_found: Arc<[NotFound]>,
}

/// An endpoint whose addresses can't be found now. Those that were found last still count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NotFound {
    pub(crate) endpoint: Arc<str>,
    pub(crate) why: String,
    pub(crate) since: SystemTime,
}

/// What is known of all endpoints. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reached(Arc<ArcSwap<All>>);

impl Reached {
    /// The addresses of a cluster's endpoints; `None` before they were looked at.
    pub(crate) fn of(&self, cluster: &str) -> Option<Arc<[Point]>> {
        self.0.load().get(cluster).map(|(known, _)| Arc::clone(&known.points))
    }

    /// The same, with how TLS begins there.
    pub(crate) fn reachable(&self, cluster: &str) -> Option<(Arc<[Point]>, Trust)> {
        self.0.load().get(cluster).map(|(known, trust)| (Arc::clone(&known.points), trust.clone()))
    }

    /// A cluster's endpoints without an address now.
    pub(crate) fn not_found(&self, cluster: &str) -> Arc<[NotFound]> {
        self.0.load().get(cluster).map(|(known, _)| Arc::clone(&known.not_found)).unwrap_or_default()
    }

    /// The addresses of all endpoints, each with the [`Trust::id`] by which TLS begins there.
    pub(crate) fn addresses(&self) -> HashSet<(SocketAddr, usize)> {
        let mut addresses = HashSet::new();
        for (known, trust) in self.0.load().values() {
            addresses.extend(known.points.iter().map(|point| (point.address, trust.id())));
        }
        addresses
    }
}

/// The region's gateways, one of which looks after each cluster's endpoints.
#[derive(Debug)]
pub(crate) struct Region {
    pub(crate) gossip: Gossip,
    pub(crate) own: NodeName,
    pub(crate) scope: Scope,
}

impl Region {
    /// What the gateways have last said of each cluster: the one that looks after it, or another one before.
    fn told(&self, gateways: &BTreeSet<NodeName>) -> HashMap<Arc<str>, (NodeName, OutsideState)> {
        let mut told = HashMap::<_, (NodeName, OutsideState)>::new();
        for entry in self.gossip.entries(Kind::OUTSIDE).iter().filter(|entry| entry.scope == self.scope) {
            let Ok(state) = entry.decode() else { continue };
            let from = entry.signer.node.clone();
            if writer(&entry.key, gateways) == Some(&from) || !told.contains_key(&entry.key) {
                told.insert(Arc::clone(&entry.key), (from, state));
            }
        }
        told
    }
}

/// Keeps [`Reached`] up to date.
pub(crate) async fn follow(shared: Arc<Shared>, ask: AskSecrets, region: Region, touched: Touched) {
    let mut changes = shared.views.changes();
    let mut news = region.gossip.subscribe(&[Kind::OUTSIDE]).in_region(&shared.region);
    let mut peers = PeerGateways::new(&region.gossip, &shared.region);
    let access = shared.access.clone();
    let mut logins = Logins::new(ask, access.trust.clone());
    let (names, guard) = (access.names.clone(), access.guard.clone());
    let mut catalogs = Catalogs::new(access);
    let mut due = Instant::now();
    let mut looked = HashMap::<Arc<str>, Looked>::new();
    loop {
        let wanted = Arc::clone(&shared.views.load().outside);
        let before = shared.outside.0.load_full();
        let is_due = Instant::now() >= due;
        if is_due {
            due = Instant::now() + EVERY;
        }
        logins.renew(&wanted);
        let gateways: BTreeSet<NodeName> = peers.serving().into_iter().chain([region.own.clone()]).collect();
        let told = region.told(&gateways);
        let is_own = |cluster: &str| writer(cluster, &gateways) == Some(&region.own);
        let followed = wanted.iter().filter(|(name, _)| is_own(name)).flat_map(|(name, outside)| {
            let values = logins.of(name).map(|login| &login.values);
            outside.catalogs.iter().filter_map(move |catalog| Some((name, catalog, values?)))
        });
        catalogs.follow(followed);
        let look = |(name, outside): (&Arc<str>, &Arc<Outside>)| {
            let login = logins.of(name).cloned();
            let listed = outside.catalogs.iter().map(|catalog| catalogs.listed(name, catalog)).collect();
            let now = login.map(|login| Looked { outside: Arc::clone(outside), listed, login });
            let told = told.get(name).map(|(_, told)| report::read(told, &guard));
            let known = before.get(name).map(|(known, _)| known.clone());
            let is_new = is_due || now != looked.get(name).cloned();
            let (name, is_own, names, guard) = (Arc::clone(name), is_own(name), &names, &guard);
            async move {
                let now = now?;
                let known = match (is_own, known, told) {
                    (true, Some(known), _) if !is_new => known,
                    // Until now, perhaps another one looked after them, or this one before it was started again.
                    (true, known, told) => look(&now, known.or(told).unwrap_or_default(), names, guard).await,
                    (false, known, told) => told.or(known).unwrap_or_default(),
                };
                Some((name, known, now))
            }
        };
        let all = stream::iter(wanted.iter().map(look)).buffer_unordered(AT_ONCE);
        let all: Vec<_> = all.filter_map(std::future::ready).collect().await;
        let mut found = All::new();
        looked.clear();
        for (name, known, now) in all {
            if is_own(&name) {
                region.gossip.publish(Kind::OUTSIDE, &region.scope, &name, &OutsideState::from(&known));
            }
            found.insert(Arc::clone(&name), (known, now.login.trust.clone()));
            looked.insert(name, now);
        }
        for entry in
            region.gossip.entries(Kind::OUTSIDE).iter().filter(|entry| entry.signer.node == region.own)
        {
            // Another one has taken over, and has said so.
            let is_old =
                !is_own(&entry.key) && told.get(&entry.key).is_some_and(|(from, _)| *from != region.own);
            if is_old || !wanted.contains_key(&entry.key) {
                region.gossip.withdraw(Kind::OUTSIDE, &region.scope, &entry.key);
            }
        }
        let mut changed = BTreeSet::new();
        for name in found.keys().chain(before.keys()) {
            let (old, new) = (before.get(name), found.get(name));
            if old != new && !changed.contains(&**name) {
                if let Some((Known { points, not_found }, _)) = new {
                    info!(
                        cluster = &**name,
                        ?points,
                        ?not_found,
                        "the endpoints outside of the platform have changed"
                    );
                }
                changed.insert(name.to_string());
            }
        }
        if !changed.is_empty() {
            shared.outside.0.store(Arc::new(found));
            touched.add(changed);
        }
        tokio::select! {
            changed = changes.wait_for(|_| !Arc::ptr_eq(&wanted, &shared.views.load().outside)) => {
                if changed.is_err() {
                    return;
                }
            }
            goes_on = peers.changed() => if !goes_on { return },
            entries = news.next() => if entries.is_none() { return },
            () = catalogs.changed() => {}
            () = logins.changed() => {}
            () = tokio::time::sleep_until(due) => {}
        }
    }
}

/// What a look at a cluster's endpoints depends on, besides their network.
#[derive(Debug, Clone)]
struct Looked {
    outside: Arc<Outside>,
    /// What its catalogs list.
    listed: Vec<Listed>,
    login: Login,
}

impl PartialEq for Looked {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.outside, &other.outside)
            && self.listed == other.listed
            && self.login.trust == other.login.trust
    }
}

async fn look(now: &Looked, before: Known, names: &Names, guard: &Guard) -> Known {
    let Looked { outside, listed, login } = now;
    let before = &before;
    let endpoints = outside.endpoints.iter().map(async |endpoint| names.addresses(endpoint).await);
    let catalogs = listed.iter().map(async |listed| located(names, listed).await);
    let (endpoints, catalogs) = tokio::join!(join_all(endpoints), join_all(catalogs));
    let all = outside.named().zip(endpoints.into_iter().chain(catalogs)).map(|(name, found)| async move {
        let name: Arc<str> = name.into();
        let Found { addresses, fault } = found;
        let tls = |found: &Located| match &outside.tls {
            Some(tls) if !tls.name.is_empty() => Some(tls.name.as_str().into()),
            _ => (found.is_tls || outside.tls.is_some()).then(|| Arc::clone(&found.host)),
        };
        let mut targets: Vec<_> =
            addresses.iter().map(|found| (found.address, found.weight, tls(found))).collect();
        let not_found = fault.map(|why| {
            // What is missing is a fault of the resolver or catalog more often than the truth.
            let known = before.points.iter().filter(|point| point.endpoint == name);
            let missing = known.filter(|point| targets.iter().all(|(address, ..)| *address != point.address));
            let missing: Vec<_> =
                missing.map(|point| (point.address, point.weight, point.tls.clone())).collect();
            targets.extend(missing);
            let since = before.not_found.iter().find(|fault| fault.endpoint == name);
            let since = since.map_or_else(SystemTime::now, |fault| fault.since);
            NotFound { endpoint: Arc::clone(&name), why, since }
        });
        let points = targets.into_iter().map(|(address, weight, tls)| {
            let endpoint = Arc::clone(&name);
            async move {
                let state = check(address, tls.as_deref(), outside.protocol, &login.trust, guard).await;
                Point { endpoint, address, weight, tls, state }
            }
        });
        (join_all(points).await, not_found)
    });
    let (points, not_found): (Vec<_>, Vec<_>) = join_all(all).await.into_iter().unzip();
    let mut points = points.concat();
    points.sort_by(|a, b| (a.address, &a.tls).cmp(&(b.address, &b.tls)));
    points.dedup_by(|a, b| a.address == b.address && a.tls == b.tls);
    Known { points: points.into(), not_found: not_found.into_iter().flatten().collect() }
}

/// Looks up what a catalog lists.
async fn located(names: &Names, listed: &Listed) -> Found {
    let found = listed.entries.iter().map(async |Entry { endpoint, weight }| {
        let mut found = names.addresses(endpoint).await;
        found.addresses.iter_mut().for_each(|found| found.weight = *weight);
        found
    });
    let mut found: Found = join_all(found).await.into_iter().collect();
    found.fault = listed.fault.clone().or(found.fault);
    found
}

async fn check(
    address: SocketAddr,
    tls: Option<&str>,
    protocol: Protocol,
    trust: &Trust,
    guard: &Guard,
) -> PointState {
    if let Err(refused) = guard.check(address) {
        return PointState::Refused(refused.to_string());
    }
    let tls = match tls.map(|name| trust.to(protocol, name)).transpose() {
        Ok(tls) => tls,
        Err(why) => return PointState::Refused(why),
    };
    let connected = timeout(CONNECT_TIMEOUT, async {
        let tcp = TcpStream::connect(address).await?;
        if let Some(tls) = tls {
            let _connected = tls.connect(tcp).await?;
        }
        Ok::<_, std::io::Error>(())
    });
    match connected.await {
        Ok(Ok(())) => PointState::Healthy,
        Ok(Err(error)) => PointState::Unhealthy(error.to_string()),
        Err(_elapsed) => PointState::Unhealthy("it does not accept a connection in time".to_owned()),
    }
}
