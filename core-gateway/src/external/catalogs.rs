//! Follows the catalogs in which endpoints are listed.

mod consul;
mod etcd;
mod kubernetes;
mod server;

pub(crate) use server::OwnCluster;

use self::server::Server;
use super::fault::{Fault, FaultKind, redact};
use super::names::Resolver;
use super::secrets::SecretValues;
use super::{ADDRESSES_MAX, Trust};
use atoll_model::catalog::{Catalog, CatalogQuery};
use atoll_model::external::ExternalEndpointUrl;
use atoll_routing::backoff::Backoff;
use atoll_routing::guard::SsrfGuard;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Waits between attempts.
const FIRST_WAIT: Duration = Duration::from_secs(1);
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// A catalog that was followed for so long has no fault that lasts.
const LASTING: Duration = Duration::from_secs(60);

/// What a catalog lists.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) endpoint: ExternalEndpointUrl,
    /// Its part of the requests compared with the others.
    pub(crate) weight: u16,
}

/// A catalog's answer, or why there is none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CatalogListing {
    pub(crate) entries: Vec<Entry>,
    pub(crate) fault: Option<Fault>,
}

impl CatalogListing {
    /// An answer. An empty one is believed: the addresses that it had may belong to others by now.
    pub(crate) fn new(mut entries: Vec<Entry>, mut fault: Option<Fault>, if_empty: &str) -> Self {
        entries.sort_unstable();
        entries.dedup_by(|a, b| a.endpoint == b.endpoint);
        if entries.len() > ADDRESSES_MAX {
            entries.truncate(ADDRESSES_MAX);
            let message = format!("only {ADDRESSES_MAX} of its endpoints are used");
            fault = Fault::worse(fault, Some(Fault::new(FaultKind::Partial, message)));
        }
        if entries.is_empty() {
            fault = match fault {
                Some(Fault { kind: FaultKind::Partial, message }) => {
                    Some(Fault::new(FaultKind::Empty, format!("{if_empty}; {message}")))
                }
                fault => fault.or_else(|| Some(Fault::new(FaultKind::Empty, if_empty))),
            };
        }
        Self { entries, fault }
    }

    pub(crate) fn without_answer(kind: FaultKind, why: &str) -> Self {
        Self { entries: Vec::new(), fault: Some(Fault::new(kind, why)) }
    }

    /// The endpoints and the fault, in one text.
    #[cfg(test)]
    fn summary(&self) -> String {
        let fault = self.fault.iter().map(|fault| format!("{:?}: {}", fault.kind, fault.message));
        self.entries.iter().map(|entry| entry.endpoint.to_string()).chain(fault).collect::<Vec<_>>().join(" ")
    }
}

/// Why a catalog is not followed any further.
#[derive(Debug, PartialEq, Eq)]
enum WatchEnd {
    /// What was known of it is too old. It is listed anew.
    Expired,
    /// It fails.
    Failed(String),
}

impl From<String> for WatchEnd {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// What following a catalog needs, for all of them. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct CatalogContext {
    pub(crate) names: Resolver,
    pub(crate) guard: SsrfGuard,
    pub(crate) trust: Trust,
    pub(crate) own_cluster: OwnCluster,
    /// How long an address is used while its source fails.
    pub(crate) stale_max: Duration,
}

#[cfg(test)]
impl CatalogContext {
    pub(crate) fn on_loopback() -> Self {
        Self {
            names: Resolver::new(&[], None),
            guard: SsrfGuard { loopback: true, ..SsrfGuard::default() },
            // Plain text needs no CA.
            trust: Trust::new(Some(&std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("no-such-file"))),
            own_cluster: OwnCluster::default(),
            stale_max: Duration::from_secs(3600),
        }
    }
}

/// The catalogs that this gateway follows.
#[derive(Debug)]
pub(crate) struct Catalogs {
    access: Arc<CatalogContext>,
    followed: BTreeMap<(Arc<str>, Catalog), CatalogWatch>,
    news: Arc<Notify>,
}

#[derive(Debug)]
struct CatalogWatch {
    values: Arc<SecretValues>,
    state: Arc<Mutex<State>>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct State {
    latest: CatalogListing,
    /// The last answer, until it is read. A failure right after it must not hide what it has added or removed.
    unread: Option<CatalogListing>,
}

impl Catalogs {
    pub(crate) fn new(access: CatalogContext) -> Self {
        Self { access: Arc::new(access), followed: BTreeMap::new(), news: Arc::default() }
    }

    /// Follows these catalogs, and no others. Each belongs to a cluster, with whose secrets it is read.
    pub(crate) fn follow<'a>(
        &mut self,
        wanted: impl Iterator<Item = (&'a Arc<str>, &'a Catalog, &'a Arc<SecretValues>)>,
    ) {
        let mut before = std::mem::take(&mut self.followed);
        for (cluster, catalog, values) in wanted {
            let key = (Arc::clone(cluster), catalog.clone());
            let followed = before.remove(&key).filter(|known| Arc::ptr_eq(&known.values, values));
            let followed = followed.unwrap_or_else(|| self.begin(catalog, values));
            self.followed.insert(key, followed);
        }
    }

    fn begin(&self, catalog: &Catalog, values: &Arc<SecretValues>) -> CatalogWatch {
        let latest = CatalogListing::without_answer(FaultKind::Pending, "it has not answered yet");
        let state = Arc::new(Mutex::new(State { latest, unread: None }));
        let (access, news) = (Arc::clone(&self.access), Arc::clone(&self.news));
        let task = follow(catalog.clone(), Arc::clone(values), access, Arc::clone(&state), news);
        CatalogWatch { values: Arc::clone(values), state, _task: AbortOnDropHandle::new(tokio::spawn(task)) }
    }

    pub(crate) fn listed(&self, cluster: &Arc<str>, catalog: &Catalog) -> CatalogListing {
        let Some(followed) = self.followed.get(&(Arc::clone(cluster), catalog.clone())) else {
            return CatalogListing::default();
        };
        let mut state = followed.state.lock().unwrap_or_else(PoisonError::into_inner);
        let listed = state.unread.take().unwrap_or_else(|| state.latest.clone());
        if listed != state.latest {
            self.news.notify_one();
        }
        listed
    }

    /// Resolves after any of them has listed something else.
    pub(crate) async fn changed(&self) {
        self.news.notified().await;
    }
}

async fn follow(
    catalog: Catalog,
    values: Arc<SecretValues>,
    access: Arc<CatalogContext>,
    state: Arc<Mutex<State>>,
    news: Arc<Notify>,
) {
    // It is followed anew when its secrets have come.
    if values.are_pending() && catalog.secrets().next().is_some() {
        return;
    }
    let secret = catalog.secret.as_ref().and_then(|name| values.text(name).ok()).unwrap_or_default();
    let set = |listed: CatalogListing, is_answer: bool| {
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        if listed != state.latest {
            if is_answer {
                state.unread = Some(listed.clone());
            }
            state.latest = listed;
            news.notify_one();
        }
    };
    let has_answered = AtomicBool::new(false);
    let report = |listed: CatalogListing| {
        has_answered.store(true, Ordering::Relaxed);
        set(listed, true);
    };
    let mut backoff = Backoff::new(FIRST_WAIT, LONGEST_WAIT);
    loop {
        let begun = Instant::now();
        let Err(ended) = follow_once(&catalog, &values, &access, &report).await;
        if begun.elapsed() >= LASTING {
            backoff.reset();
        }
        let why = match (ended, has_answered.swap(false, Ordering::Relaxed)) {
            (WatchEnd::Failed(why), _) => Some(redact(&why, secret.trim())),
            (WatchEnd::Expired, false) => Some("it answers 410 Gone instead of a list".to_owned()),
            (WatchEnd::Expired, true) => None,
        };
        if let Some(why) = why {
            set(CatalogListing::without_answer(FaultKind::Failed, &why), false);
        }
        tokio::time::sleep(backoff.next_wait(rand::random())).await;
    }
}

async fn follow_once(
    catalog: &Catalog,
    values: &SecretValues,
    access: &CatalogContext,
    report: &(impl Fn(CatalogListing) + Sync),
) -> Result<!, WatchEnd> {
    let server = Server::new(catalog, values, access)?;
    match &catalog.lists {
        CatalogQuery::Kubernetes { namespace, selector, port } => {
            kubernetes::follow(&server, kubernetes::Query { namespace, selector, port }, report).await
        }
        CatalogQuery::Consul { service, tag } => consul::follow(&server, service, tag, report).await,
        CatalogQuery::Etcd { prefix, user } => etcd::follow(&server, prefix, user, report).await,
    }
}

/// Reads an endpoint that a catalog names.
fn endpoint(text: impl Display) -> Option<ExternalEndpointUrl> {
    text.to_string().parse::<ExternalEndpointUrl>().ok().filter(|endpoint| endpoint.port().is_some())
}

/// An endpoint at an address or name, which has brackets if it is of IPv6.
fn at(host: &str, port: u16) -> Option<ExternalEndpointUrl> {
    if host.contains(':') {
        endpoint(format_args!("[{host}]:{port}"))
    } else {
        endpoint(format_args!("{host}:{port}"))
    }
}

#[cfg(test)]
mod tests;
