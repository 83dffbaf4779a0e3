//! Sends bundles to nodes. A host only gets the bundles of services that are placed on it, and an edge those of static
//! sites and filters.

use super::placed::{builds_on, placed_on};
use crate::artifacts::bundles::Bundles;
use crate::state::store::Store;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{App, Job, Node, Revision, Service};
use atoll_bundle::Digest;
use atoll_model::{ClusterName, NodeName, OrgName, Role};
use atoll_wire::node::{BundlePiece, FetchBundleRequest};
use bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::io::{Read, Seek, SeekFrom};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::Status;

/// Maximum concurrent streams, each with a thread and 1 MiB. Further requests are rejected, and hosts retry.
const FETCHES_MAX: usize = 64;
/// Maximum concurrent streams to one node. A host opens four.
const OF_HOST_MAX: usize = 8;
/// Maximum files in one request.
const CONTENTS_MAX: usize = 1_024;
const PIECE: usize = 128 * 1024;
/// Queue capacity for pieces of a stream.
const PIECES: usize = 8;
/// A host that accepts no data for this long is given up.
const STALLED: Duration = Duration::from_secs(30);

pub(super) type Pieces = mpsc::Receiver<Result<BundlePiece, Status>>;

/// The permits of a running stream: one of the host's, one of all.
type StreamPermits = (OwnedSemaphorePermit, OwnedSemaphorePermit);

/// Sends bundles, within the limits on streams.
#[derive(Debug)]
pub(super) struct BundleSender {
    bundles: Bundles,
    places: Arc<Semaphore>,
    of_hosts: Mutex<HashMap<NodeName, Weak<Semaphore>>>,
}

impl BundleSender {
    pub(super) fn new(bundles: Bundles) -> Self {
        let places = Arc::new(Semaphore::new(FETCHES_MAX));
        Self { bundles, places, of_hosts: Mutex::default() }
    }

    /// Reserves a stream for a host; `None` if a limit is reached.
    fn place(&self, node: &NodeName) -> Option<StreamPermits> {
        let of_host = {
            let mut of_hosts = self.of_hosts.lock().unwrap_or_else(PoisonError::into_inner);
            of_hosts.retain(|_, places| places.strong_count() > 0);
            of_hosts.get(node).and_then(Weak::upgrade).unwrap_or_else(|| {
                let places = Arc::new(Semaphore::new(OF_HOST_MAX));
                of_hosts.insert(node.clone(), Arc::downgrade(&places));
                places
            })
        };
        Some((of_host.try_acquire_owned().ok()?, self.places.clone().try_acquire_owned().ok()?))
    }

    /// Sends the requested files, if the host is entitled to them.
    pub(super) fn send(
        &self,
        store: &Store,
        node: &Node,
        has_role: impl Fn(Role) -> bool,
        request: &FetchBundleRequest,
    ) -> Result<Pieces, Status> {
        let cluster = request.cluster.parse::<ClusterName>();
        let cluster = cluster.map_err(|_| Status::invalid_argument("the cluster is not well formed"))?;
        let wanted = BundleQuery::read(request)?;
        let is_for_edge = has_role(Role::Edge)
            && (is_site(store, &cluster, &wanted.digest) || is_module(store, &cluster, &wanted.digest));
        if !is_for_edge && !has_role(Role::Host) {
            return Err(Status::permission_denied("only hosts get bundles, and edges those of static sites"));
        }
        if !is_for_edge && !is_placed(store, node, &cluster, &wanted.digest) {
            return Err(Status::permission_denied(format!(
                "no instance of {cluster} with that bundle is placed on this host"
            )));
        }
        self.start(&node.name, cluster.org, wanted)
    }

    /// Sends the requested files to another control node, which may have all.
    pub(super) fn send_to_control(
        &self,
        node: &NodeName,
        request: &FetchBundleRequest,
    ) -> Result<Pieces, Status> {
        let org = request.org.parse();
        let org = org.map_err(|_| Status::invalid_argument("the organization has no valid name"))?;
        self.start(node, org, BundleQuery::read(request)?)
    }

    fn start(&self, node: &NodeName, org: OrgName, wanted: BundleQuery) -> Result<Pieces, Status> {
        let Some(place) = self.place(node) else {
            return Err(Status::resource_exhausted("control sends bundles to many nodes now: ask again"));
        };
        let (pieces, sent) = mpsc::channel(PIECES);
        let line =
            BundleStream { pieces, runtime: Handle::current(), bundles: self.bundles.clone(), _place: place };
        tokio::task::spawn_blocking(move || line.run(&org, &wanted.digest, &wanted.contents));
        Ok(sent)
    }
}

/// What a request names.
struct BundleQuery {
    digest: Digest,
    /// Files, and how much of each the caller has.
    contents: Vec<(Digest, u64)>,
}

impl BundleQuery {
    fn read(request: &FetchBundleRequest) -> Result<Self, Status> {
        if request.contents.len() > CONTENTS_MAX {
            return Err(Status::invalid_argument(format!("at most {CONTENTS_MAX} contents at once")));
        }
        let read = || {
            let contents = request.contents.iter().map(|want| Ok((want.sha256.parse()?, want.offset)));
            Ok(Self { digest: request.digest.parse()?, contents: contents.collect::<Result<_, _>>()? })
        };
        read().map_err(|error: atoll_bundle::DigestError| Status::invalid_argument(error.to_string()))
    }
}

/// Whether an instance on this node runs, or should run, with the bundle.
fn is_placed(store: &Store, node: &Node, cluster: &ClusterName, digest: &Digest) -> bool {
    let digest = digest.to_string();
    let is_source = |job: Job| job.build.is_some_and(|build| build.source.digest == digest);
    if builds_on(store, node, cluster).into_iter().any(is_source) {
        return true;
    }
    let here: HashSet<_> =
        placed_on(store, node, cluster).into_iter().map(|placement| placement.revision).collect();
    here.iter().any(|revision| {
        let revision = store.get::<Revision>(RevisionKey(cluster, revision));
        revision.and_then(|revision| revision.spec.bundle).is_some_and(|bundle| bundle.digest == digest)
    })
}

/// Whether the bundle has the files that the service serves as a static site, or is about to.
fn is_site(store: &Store, cluster: &ClusterName, digest: &Digest) -> bool {
    let service = store.get::<Service>(cluster);
    let ids = service.iter().flat_map(|service| service.current.iter().chain(&service.target));
    let mut specs =
        ids.filter_map(|id| store.get::<Revision>(RevisionKey(cluster, id))).map(|revision| revision.spec);
    specs.any(|spec| {
        spec.site.is_some() && spec.bundle.is_some_and(|bundle| bundle.digest == digest.to_string())
    })
}

/// Whether the bundle has the module of one of the app's filters.
fn is_module(store: &Store, cluster: &ClusterName, digest: &Digest) -> bool {
    let hosts = store.get::<App>(AppKey(&cluster.org, &cluster.app)).map(|app| app.hosts).unwrap_or_default();
    hosts.iter().flat_map(atoll_model::HostSpec::modules).any(|module| module.digest == digest.to_string())
}

/// A running answer.
struct BundleStream {
    pieces: mpsc::Sender<Result<BundlePiece, Status>>,
    runtime: Handle,
    bundles: Bundles,
    _place: StreamPermits,
}

impl BundleStream {
    fn run(self, org: &OrgName, digest: &Digest, wanted: &[(Digest, u64)]) {
        let Some(list) = self.bundles.summary(org, digest) else {
            tracing::error!(%org, bundle = %digest, "a bundle that is in use is not here");
            self.give(Err(Status::not_found(format!(
                "control has not got the bundle {digest}: deploy again"
            ))));
            return;
        };
        if wanted.is_empty() {
            let Ok(mut text) = self.bundles.list_text(org, digest).map(Bytes::from) else {
                self.give(Err(Status::data_loss("control cannot read the bundle's list: deploy again")));
                return;
            };
            while !text.is_empty() {
                let data = text.split_to(text.len().min(PIECE));
                if !self.give(Ok(BundlePiece { index: 0, data: data.into() })) {
                    return;
                }
            }
            return;
        }
        if let Err(status) = self.contents(org, &list.contents, wanted) {
            self.give(Err(status));
        }
    }

    fn contents(
        &self,
        org: &OrgName,
        listed: &HashSet<Digest>,
        wanted: &[(Digest, u64)],
    ) -> Result<(), Status> {
        for (index, (digest, offset)) in (0..).zip(wanted) {
            if !listed.contains(digest) {
                return Err(Status::invalid_argument("that content is not in the bundle"));
            }
            let failed = |error: std::io::Error| {
                tracing::error!(%org, content = %digest, %error, "a content of a bundle cannot be read");
                Status::data_loss(
                    "control cannot read a content of the bundle; its log says why. Deploy again",
                )
            };
            let mut file = self.bundles.content(org, digest).map_err(failed)?;
            file.seek(SeekFrom::Start(*offset)).map_err(failed)?;
            loop {
                let mut data = Vec::new();
                (&mut file).take(PIECE as u64).read_to_end(&mut data).map_err(failed)?;
                if data.is_empty() {
                    break;
                }
                self.bundles.count_fetched(data.len() as u64);
                if !self.give(Ok(BundlePiece { index, data })) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Sends a piece. Returns false if the host no longer accepts any.
    fn give(&self, piece: Result<BundlePiece, Status>) -> bool {
        let sending = tokio::time::timeout(STALLED, self.pieces.send(piece));
        matches!(self.runtime.block_on(sending), Ok(Ok(())))
    }
}
