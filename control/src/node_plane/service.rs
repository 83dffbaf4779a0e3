//! Implements the calls of the node plane.

use super::Admission;
use super::build::BuildCall;
use super::bundle::BundleSender;
use super::challenge::Challenges;
use super::join::{JoinError, NodeClaim, RateLimit, join};
use super::news;
use super::placed::placed_on;
use super::public_api;
use super::renewal;
use super::renewal::{NodeCertificates, der};
use super::repository::{self, Replies};
use super::secrets;
use super::stats;
use super::tls::Peer;
use crate::apps::domain_ownership::is_claimed;
use crate::apps::regions::Regions;
use crate::artifacts::bundles::Bundles;
use crate::domains::certificates::Certificates;
use crate::domains::zones;
use crate::health::traffic::Traffic;
use crate::history::{Archive, History, replication};
use crate::metrics::NodePlaneMetrics;
use crate::state::attach::AttachedNodes;
use crate::state::audit::{NodeAuditEvent, record_node_event};
use crate::state::store::objects::{Domain, KeyKind, Node, NodeKeys, Org};
use crate::state::store::{Store, StoreError};
use crate::tasks::backups::Repositories;
use crate::tasks::ticket_keys;
use crate::usage::{Accounts, BatchError};
use atoll_identity::{Clock, PeerIdentity, SpiffeKind, TrustDomain};
use atoll_mesh_ca::{CaError, MeshCa, TokenRefusal, token};
use atoll_model::{ClusterName, NodeName, OrgName, Role};
use atoll_process::clock::unix_ms;
use atoll_process::text::chain;
use atoll_wire::node::ApiBytes;
use atoll_wire::node::node_plane_server::NodePlane;
use atoll_wire::node::{
    BuildPiece, BundleNews, BundlePiece, ChallengeReply, ChallengeRequest, ControlMessage,
    FetchBundleRequest, FetchCertificatesReply, FetchCertificatesRequest, FetchEdgeKeyReply,
    FetchEdgeKeyRequest, FetchSecretsReply, FetchSecretsRequest, FetchTicketKeysReply,
    FetchTicketKeysRequest, FetchZoneKeyReply, FetchZoneKeyRequest, IdentityReply, IssueWorkloadRequest,
    JoinRequest, NodeMessage, OfferBuildReply, RecoverRequest, RenewRequest, RepositoryRequest, StreamPiece,
    UploadBuildReply, WatchBundlesRequest, stream_piece,
};
use atoll_wire::node::{CheckRemovalReply, CheckRemovalRequest, InspectTokenReply, InspectTokenRequest};
use atoll_wire::stats::{
    HistoryChunk, HistoryDifference, HistoryInventory, HistorySegmentName, Report, ReportReply, UsageBatch,
    UsageReply,
};
use atoll_wire::{RSA_PREFIX, SITE_PREFIX};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Maximum domains in one request for certificates.
const DOMAINS_MAX: usize = 512;
/// The rate limit for joins and recoveries: a burst, then a rate per second. Each costs signatures.
const JOIN_BURST: u64 = 100;
const JOINS_PER_SECOND: u64 = 20;
/// How long a host may take to name the ticket of a stream.
const TICKET_WAIT: Duration = Duration::from_secs(10);
/// How long a renewal waits for the store.
const NOTE_WAIT: Duration = Duration::from_millis(500);
/// Messages of a stream that may wait for the connection.
const PIECES_MAX: usize = 2;

/// Answers the calls of nodes.
#[derive(Debug)]
pub(crate) struct NodePlaneService {
    store: Store,
    ca: Arc<MeshCa>,
    /// The time by which certificates are issued.
    clock: Clock,
    trust_domain: TrustDomain,
    certificates: Certificates,
    attached: AttachedNodes,
    regions: Regions,
    challenges: Challenges,
    rate: RateLimit,
    bundles: Bundles,
    sending: BundleSender,
    /// Where backups are, if the platform keeps any.
    repositories: Option<Repositories>,
    admission: Option<Admission>,
    traffic: Traffic,
    accounts: Accounts,
    history: Option<History>,
    /// Takes the connections to the API's public name.
    public_api: Option<mpsc::Sender<DuplexStream>>,
    metrics: NodePlaneMetrics,
}

impl NodePlaneService {
    pub(crate) fn new(
        store: Store,
        ca: Arc<MeshCa>,
        certificates: Certificates,
        attached: AttachedNodes,
        regions: Regions,
        bundles: Bundles,
        metrics: NodePlaneMetrics,
    ) -> std::io::Result<Self> {
        Ok(Self {
            store,
            trust_domain: ca.trust_domain().clone(),
            clock: Clock::default(),
            ca,
            certificates,
            attached,
            regions,
            challenges: Challenges::new()?,
            rate: RateLimit::new(JOIN_BURST, JOINS_PER_SECOND),
            sending: BundleSender::new(bundles.clone()),
            bundles,
            repositories: None,
            admission: None,
            traffic: Traffic::default(),
            accounts: Accounts::default(),
            history: None,
            public_api: None,
            metrics,
        })
    }

    /// Issues certificates by the mesh's time instead of this machine's clock.
    #[must_use]
    pub(crate) fn by_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Lets hosts reach backups.
    #[must_use]
    pub(crate) fn with_repositories(self, repositories: Option<Repositories>) -> Self {
        Self { repositories, ..self }
    }

    /// Passes on the connections to the API's public name.
    #[must_use]
    pub(crate) fn forwarding(self, public_api: Option<mpsc::Sender<DuplexStream>>) -> Self {
        Self { public_api, ..self }
    }

    /// Keeps the statistics and the usage that nodes report.
    #[must_use]
    pub(crate) fn counting(self, traffic: Traffic, accounts: Accounts, history: History) -> Self {
        Self { traffic, accounts, history: Some(history), ..self }
    }

    /// Lets control nodes join, and tokens be inspected.
    #[must_use]
    pub(crate) fn admitting(self, admission: Admission) -> Self {
        Self { admission: Some(admission), ..self }
    }

    /// Stores a node's new keys. It gets its certificates anyway: renewals must not depend on the store.
    async fn note_keys(&self, node: &NodeName, issued: &NodeCertificates) {
        let (name, issued) = (node.clone(), issued.clone());
        let noted = self.store.change(move |change| renewal::note_keys(change, &name, &issued));
        if let Ok(Err(error)) = tokio::time::timeout(NOTE_WAIT, noted).await {
            tracing::warn!(%node, %error, "could not store the fingerprint of a node's new key");
        }
    }

    fn reply(&self, chain: Vec<Vec<u8>>, record_chain: Vec<Vec<u8>>) -> Response<IdentityReply> {
        Response::new(IdentityReply {
            chain,
            roots: der(self.ca.roots()),
            record_chain,
            trust_domain: self.trust_domain.to_string(),
            ..IdentityReply::default()
        })
    }

    fn limit(&self) -> Result<(), Status> {
        if self.rate.admits(unix_ms()) {
            return Ok(());
        }
        self.metrics.refused.inc();
        Err(Status::resource_exhausted("too many nodes join at once: try again in a few seconds"))
    }

    /// Runs CA work on a blocking thread, because the CA waits for its disk.
    async fn with_ca<T: Send + 'static>(
        &self,
        work: impl FnOnce(&MeshCa) -> Result<T, CaError> + Send + 'static,
    ) -> Result<Result<T, CaError>, Status> {
        let ca = self.ca.clone();
        let done = tokio::task::spawn_blocking(move || work(&ca)).await;
        done.map_err(|_panicked| Status::internal("the CA failed; control's log says why"))
    }

    /// The calling node, as stored. Fails if it was removed or never joined.
    fn node<T>(&self, request: &Request<T>) -> Result<(Arc<PeerIdentity>, Node), Status> {
        let identity = peer(request)?;
        let node = known(&self.store, &identity).ok_or_else(|| {
            self.metrics.refused.inc();
            tracing::warn!(peer = %identity.id, "refused a node that was removed or never joined");
            Status::permission_denied("this node was removed, or never joined")
        })?;
        Ok((identity, node))
    }

    /// The history's segments, for a control node.
    fn archive<T>(&self, request: &Request<T>) -> Result<&Archive, Status> {
        self.control(request)?;
        self.history
            .as_ref()
            .map(|history| &history.archive)
            .ok_or_else(|| Status::unimplemented("no history is kept"))
    }

    /// Lets only control nodes pass. One that has never led is not stored: it has its certificate from its own copy of
    /// the CA.
    fn control<T>(&self, request: &Request<T>) -> Result<NodeName, Status> {
        let identity = peer(request)?;
        let name = identity.id.node_name().filter(|name| {
            let stored = self.store.get::<Node>(&format!("{}/{name}", OrgName::default_org()));
            identity.roles.has(Role::Control) && (stored.is_none() || known(&self.store, &identity).is_some())
        });
        name.ok_or_else(|| {
            self.metrics.refused.inc();
            tracing::warn!(peer = %identity.id, "refused a call that only control nodes may make");
            Status::permission_denied("only control nodes get all bundles and the history")
        })
    }

    /// Stores a control node that has never led, so that it is served in its other roles.
    async fn register(&self, name: &NodeName, identity: &PeerIdentity) -> Result<(), Status> {
        let org = OrgName::default_org();
        let SpiffeKind::Node { site, .. } = identity.id.kind() else { return Ok(()) };
        let (Some(region), Some(epoch)) = (identity.region.clone(), identity.epoch) else { return Ok(()) };
        if self.store.get::<Node>(&format!("{org}/{name}")).is_some() {
            return Ok(());
        }
        let (name, roles) = (name.clone(), identity.roles);
        let node = Node { org, name, site, region, roles, epoch, joined_ms: unix_ms(), removed: false };
        let stored = self.store.change(move |change| change.put(&node)).await;
        stored.map(|_| ()).map_err(|error| unavailable(&error))
    }

    /// Lets only the host of a running build pass.
    async fn build_call(&self, request: Request<Streaming<BuildPiece>>) -> Result<BuildCall, Status> {
        let (_, node) = self.node(&request)?;
        BuildCall::accept(&self.store, &self.bundles, &node, request.into_inner()).await.inspect_err(|_| {
            self.metrics.refused.inc();
        })
    }

    /// Lets only edges pass: nobody else may have the keys of public TLS.
    fn edge<T>(&self, request: &Request<T>) -> Result<Node, Status> {
        let (identity, node) = self.node(request)?;
        if node.roles.has(Role::Edge) && identity.roles.has(Role::Edge) {
            return Ok(node);
        }
        self.metrics.refused.inc();
        tracing::warn!(node = %node.name, "refused TLS keys to a node without the role edge");
        Err(Status::permission_denied("only edges get public certificates and their keys"))
    }
}

/// The caller, by its certificate.
fn peer<T>(request: &Request<T>) -> Result<Arc<PeerIdentity>, Status> {
    let identity = request.extensions().get::<Peer>().and_then(|peer| peer.identity.clone());
    identity.ok_or_else(|| Status::unauthenticated("this call needs the node's certificate"))
}

/// Finds the stored node of an identity. The epoch must match, so certificates from before a removal and a new join are
/// invalid.
fn known(store: &Store, identity: &PeerIdentity) -> Option<Node> {
    let (org, name) = (OrgName::default_org(), identity.id.node_name()?);
    let node = store.get::<Node>(&format!("{org}/{name}"))?;
    (!node.removed && identity.epoch == Some(node.epoch)).then_some(node)
}

/// Logs the reason for a refusal, and tells the node only that it was refused.
fn refused(what: &'static str, peer: &dyn std::fmt::Display, error: &CaError) -> Status {
    tracing::warn!(%peer, error = chain(error), "{what} was refused");
    Status::permission_denied(format!("{what} was refused; control's log says why"))
}

fn address<T>(request: &Request<T>) -> String {
    request.extensions().get::<Peer>().map_or_else(String::new, |peer| peer.address.to_string())
}

#[tonic::async_trait]
impl NodePlane for NodePlaneService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<IdentityReply>, Status> {
        self.limit()?;
        let peer = address(&request);
        let request = request.into_inner();
        let invalid = || Status::permission_denied(TokenRefusal::PUBLIC);
        let (Ok(presented), Some(wish)) =
            (request.token.parse::<token::JoinToken>(), NodeClaim::read(&request))
        else {
            self.metrics.refused.inc();
            tracing::warn!(
                peer,
                "a join without a well-formed token, name, site, region and roles was refused"
            );
            return Err(invalid());
        };
        let (ca, name, id) = (self.ca.clone(), wish.node.clone(), presented.id.clone());
        let regions = self.regions.clone();
        let admission = self.admission.clone().filter(|_| wish.roles.has(Role::Control));
        let joined = self.store.change(move |change| {
            let (csr, record_csr) = (&request.csr, &request.record_csr);
            let issued = join(change, &ca, &presented, &wish, csr, record_csr, &regions, unix_ms())?;
            // Within the change, so that the token stays valid if the files can't be read.
            Ok((issued, admission.map(|admission| admission.control_files(&request)).transpose()?))
        });
        match joined.await {
            Ok(((issued, files), _)) => {
                self.metrics.joined.inc();
                tracing::info!(node = %name, token = id, peer, "node joined");
                let mut reply = self.reply(issued.chain, issued.record_chain);
                reply.get_mut().control_files = files.unwrap_or_default();
                Ok(reply)
            }
            Err(JoinError::Store(error)) => Err(unavailable(&error)),
            Err(error) => {
                self.metrics.refused.inc();
                tracing::warn!(node = %name, token = id, peer, %error, "join refused");
                Err(Status::permission_denied(error.public()))
            }
        }
    }

    async fn inspect_token(
        &self,
        request: Request<InspectTokenRequest>,
    ) -> Result<Response<InspectTokenReply>, Status> {
        self.limit()?;
        let admission =
            self.admission.as_ref().ok_or_else(|| Status::unimplemented("no tokens are described"))?;
        let inspected = admission.inspect(&self.store, request.get_ref(), unix_ms()).await;
        inspected.map(Response::new).map_err(|refusal| {
            self.metrics.refused.inc();
            tracing::warn!(peer = address(&request), %refusal, "a join token was refused");
            // Whoever has the secret may know why.
            Status::permission_denied(match refusal {
                TokenRefusal::Unknown | TokenRefusal::Secret => {
                    "the token is unknown: it was mistyped or revoked".to_owned()
                }
                refusal => refusal.to_string(),
            })
        })
    }

    async fn check_removal(
        &self,
        request: Request<CheckRemovalRequest>,
    ) -> Result<Response<CheckRemovalReply>, Status> {
        let CheckRemovalRequest { node, epoch } = request.into_inner();
        let node: NodeName =
            node.parse().map_err(|_| Status::invalid_argument("the node has no valid name"))?;
        let stored = self.store.get::<Node>(&format!("{}/{node}", OrgName::default_org()));
        let is_removed =
            stored.is_some_and(|node| node.epoch > epoch || (node.removed && node.epoch == epoch));
        Ok(Response::new(CheckRemovalReply { is_removed }))
    }

    async fn challenge(
        &self,
        _request: Request<ChallengeRequest>,
    ) -> Result<Response<ChallengeReply>, Status> {
        self.limit()?;
        let nonce = self.challenges.make(unix_ms()).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(ChallengeReply { nonce, roots: der(self.ca.roots()) }))
    }

    async fn recover(&self, request: Request<RecoverRequest>) -> Result<Response<IdentityReply>, Status> {
        self.limit()?;
        let peer = address(&request);
        let request = request.into_inner();
        let now_ms = unix_ms();
        if !self.challenges.is_valid(&request.nonce, now_ms) {
            return Err(Status::failed_precondition("the challenge has expired: ask for a new one"));
        }
        let store = self.store.clone();
        let recovered = self.with_ca(move |ca| {
            let mut node = None;
            let keys_of = |identity: &PeerIdentity| {
                node = known(&store, identity);
                let keys = store.get::<NodeKeys>(node.as_ref()?.name.as_str());
                Some(keys.map(|keys| keys.tls).unwrap_or_default())
            };
            let (expired, csr) = (&request.expired_certificate, &request.csr);
            ca.check_recovery(expired, &request.nonce, csr, &request.proof, keys_of, now_ms)?;
            let issue = |node| renewal::issue(ca, node, csr, request.record.as_ref(), now_ms);
            let issued = node.as_ref().map(issue).transpose()?;
            Ok(node.zip(issued))
        });
        let recovered = recovered.await?.map_err(|error| {
            self.metrics.refused.inc();
            refused("recovery", &peer, &error)
        })?;
        let (node, issued) = recovered.ok_or_else(|| Status::permission_denied("this node was removed"))?;
        let deed = format!("from {peer}");
        let name = node.name.clone();
        let written = self.store.change(move |change| {
            record_node_event(
                change,
                NodeAuditEvent { node: name.as_str(), call: "recover", token: "", detail: deed },
                now_ms,
            )
        });
        // The node gets its certificate even if the entry can't be written: the CA's own log has the renewal too.
        if let Err(error) = written.await {
            tracing::error!(node = %node.name, %error, "could not write a recovery to the audit log");
        }
        self.metrics.recovered.inc();
        tracing::info!(node = %node.name, peer, "renewed an expired certificate");
        self.note_keys(&node.name, &issued).await;
        Ok(self.reply(issued.chain, issued.record_chain))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<IdentityReply>, Status> {
        let (identity, node) = self.node(&request)?;
        let (name, RenewRequest { csr, record }) = (node.name.clone(), request.into_inner());
        let now_ms = self.clock.now_ms();
        let issued = self.with_ca(move |ca| renewal::issue(ca, &node, &csr, record.as_ref(), now_ms)).await?;
        let issued = issued.map_err(|error| refused("renewal", &identity.id, &error))?;
        self.metrics.renewed.inc();
        self.note_keys(&name, &issued).await;
        Ok(self.reply(issued.chain, issued.record_chain))
    }

    async fn issue_workload(
        &self,
        request: Request<IssueWorkloadRequest>,
    ) -> Result<Response<IdentityReply>, Status> {
        let (identity, node) = self.node(&request)?;
        let request = request.into_inner();
        let cluster: ClusterName =
            request.cluster.parse().map_err(|_| Status::invalid_argument("the cluster has no valid name"))?;
        let here = !placed_on(&self.store, &node, &cluster).is_empty();
        if !(node.roles.has(Role::Host) && identity.roles.has(Role::Host) && here) {
            self.metrics.refused.inc();
            tracing::warn!(node = %node.name, %cluster, "a workload certificate was refused: nothing of it is placed there");
            return Err(Status::permission_denied(format!(
                "no instance of {cluster} is placed on this host"
            )));
        }
        let (csr, now_ms) = (request.csr, self.clock.now_ms());
        let issued = self.with_ca(move |ca| ca.issue_workload(&cluster, &csr, now_ms)).await?;
        let chain = issued.map_err(|error| refused("a workload certificate", &identity.id, &error))?;
        self.metrics.workloads.inc();
        Ok(self.reply(der(chain), Vec::new()))
    }

    async fn fetch_ticket_keys(
        &self,
        request: Request<FetchTicketKeysRequest>,
    ) -> Result<Response<FetchTicketKeysReply>, Status> {
        self.edge(&request)?;
        let keys = ticket_keys::for_edges(&self.store, self.certificates.sealer());
        Ok(Response::new(FetchTicketKeysReply { keys }))
    }

    async fn fetch_edge_key(
        &self,
        request: Request<FetchEdgeKeyRequest>,
    ) -> Result<Response<FetchEdgeKeyReply>, Status> {
        self.edge(&request)?;
        Ok(Response::new(FetchEdgeKeyReply {
            key: crate::apps::edge_secrets::key(self.certificates.sealer()).into(),
        }))
    }

    async fn fetch_zone_key(
        &self,
        request: Request<FetchZoneKeyRequest>,
    ) -> Result<Response<FetchZoneKeyReply>, Status> {
        let (identity, node) = self.node(&request)?;
        let answers = |role| node.roles.has(role) && identity.roles.has(role);
        if !answers(Role::Edge) && !answers(Role::Control) {
            self.metrics.refused.inc();
            tracing::warn!(node = %node.name, "refused the key of DNS zones to a node that is no name server");
            return Err(Status::permission_denied("only edges and control sign DNS answers"));
        }
        let key = zones::key(&self.store, self.certificates.sealer()).await;
        let key = key.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(FetchZoneKeyReply { key }))
    }

    async fn fetch_certificates(
        &self,
        request: Request<FetchCertificatesRequest>,
    ) -> Result<Response<FetchCertificatesReply>, Status> {
        let node = self.edge(&request)?;
        let domains = request.into_inner().domains;
        if domains.len() > DOMAINS_MAX {
            return Err(Status::invalid_argument(format!("at most {DOMAINS_MAX} domains at once")));
        }
        // Each domain belongs to one organization, which the edge does not know. Others may wait for the same name.
        let orgs = Org::names(self.store.list(""));
        let claim = |tail: &str| self.store.get(tail);
        let find = |name: &String| {
            let (kind, domain) = name.rsplit_once('/').unwrap_or(("", name));
            let all = orgs.iter().filter_map(|org| self.store.get::<Domain>(&format!("{org}/{domain}")));
            let found = all.filter(Domain::has_certificate).find(|found| is_claimed(found, claim))?;
            let kind = match format!("{kind}/").as_str() {
                SITE_PREFIX => return self.certificates.for_site(found, &node.site),
                RSA_PREFIX => KeyKind::Rsa,
                _ => KeyKind::Ecdsa,
            };
            self.certificates.for_edges(found, kind, |wildcard| self.store.get(wildcard))
        };
        let certificates = domains.iter().filter_map(find).collect();
        Ok(Response::new(FetchCertificatesReply { certificates }))
    }

    type FetchBundleStream = ReceiverStream<Result<BundlePiece, Status>>;

    async fn fetch_bundle(
        &self,
        request: Request<FetchBundleRequest>,
    ) -> Result<Response<Self::FetchBundleStream>, Status> {
        if !request.get_ref().org.is_empty() {
            let node = self.control(&request)?;
            let pieces = self.sending.send_to_control(&node, request.get_ref())?;
            return Ok(Response::new(ReceiverStream::new(pieces)));
        }
        let (identity, node) = self.node(&request)?;
        let has_role = |role| node.roles.has(role) && identity.roles.has(role);
        let request = request.into_inner();
        let pieces = self.sending.send(&self.store, &node, has_role, &request).inspect_err(|status| {
            self.metrics.refused.inc();
            tracing::warn!(node = %node.name, cluster = request.cluster, why = status.message(), "a bundle was refused");
        })?;
        Ok(Response::new(ReceiverStream::new(pieces)))
    }

    async fn offer_build(
        &self,
        request: Request<Streaming<BuildPiece>>,
    ) -> Result<Response<OfferBuildReply>, Status> {
        self.build_call(request).await?.offer(&self.store).await.map(Response::new)
    }

    async fn upload_build(
        &self,
        request: Request<Streaming<BuildPiece>>,
    ) -> Result<Response<UploadBuildReply>, Status> {
        self.build_call(request).await?.upload().await.map(|()| Response::new(UploadBuildReply {}))
    }

    type WatchBundlesStream = ReceiverStream<Result<BundleNews, Status>>;

    async fn watch_bundles(
        &self,
        request: Request<WatchBundlesRequest>,
    ) -> Result<Response<Self::WatchBundlesStream>, Status> {
        let node = self.control(&request)?;
        self.register(&node, &*peer(&request)?).await?;
        tracing::debug!(%node, "another control node copies the bundles");
        Ok(Response::new(ReceiverStream::new(news::tell(self.bundles.clone(), self.store.clone()))))
    }

    async fn fetch_secrets(
        &self,
        request: Request<FetchSecretsRequest>,
    ) -> Result<Response<FetchSecretsReply>, Status> {
        let (identity, node) = self.node(&request)?;
        let request = request.into_inner();
        let is_host = node.roles.has(Role::Host) && identity.roles.has(Role::Host);
        let cluster = request.cluster.parse::<ClusterName>();
        if let Ok(cluster) = &cluster
            && !request.collector.is_empty()
        {
            let values = secrets::of_collector(
                &self.store,
                self.certificates.sealer(),
                &node,
                cluster,
                &request.collector,
            )?;
            return Ok(Response::new(FetchSecretsReply { values }));
        }
        let is_gateway = node.roles.has(Role::Gateway) && identity.roles.has(Role::Gateway);
        if let Ok(cluster) = &cluster
            && request.instance.is_empty()
            && is_gateway
        {
            let values = secrets::of_gateway(&self.store, self.certificates.sealer(), cluster, &node.region)?;
            return Ok(Response::new(FetchSecretsReply { values }));
        }
        let placed = cluster.map(|cluster| placed_on(&self.store, &node, &cluster)).unwrap_or_default();
        let placement = placed.into_iter().find(|placed| placed.instance.as_str() == request.instance);
        let Some(placement) = placement.filter(|_| is_host) else {
            self.metrics.refused.inc();
            tracing::warn!(node = %node.name, instance = request.instance, "refused secrets: the instance is not placed there");
            return Err(Status::permission_denied("that instance is not placed on this host"));
        };
        let values = secrets::of_instance(&self.store, self.certificates.sealer(), &placement)?;
        Ok(Response::new(FetchSecretsReply { values }))
    }

    async fn report_stats(
        &self,
        request: Request<Streaming<Report>>,
    ) -> Result<Response<ReportReply>, Status> {
        let (_, node) = self.node(&request)?;
        stats::take(&self.store, &self.traffic, self.history.as_ref(), &node, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn report_usage(&self, request: Request<UsageBatch>) -> Result<Response<UsageReply>, Status> {
        let (_, node) = self.node(&request)?;
        match self.accounts.take(&self.store, &node, request.into_inner()).await {
            Ok(()) => Ok(Response::new(UsageReply { pause_ms: self.accounts.pause_ms(self.attached.len()) })),
            Err(error @ BatchError::Invalid) => Err(Status::invalid_argument(error.to_string())),
            Err(error @ BatchError::Store(_)) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn compare_history(
        &self,
        request: Request<HistoryInventory>,
    ) -> Result<Response<HistoryDifference>, Status> {
        replication::compare(self.archive(&request)?, request.into_inner()).await.map(Response::new)
    }

    type FetchHistoryStream = BoxStream<'static, Result<HistoryChunk, Status>>;

    async fn fetch_history(
        &self,
        request: Request<HistorySegmentName>,
    ) -> Result<Response<Self::FetchHistoryStream>, Status> {
        let chunks = replication::chunks(self.archive(&request)?, request.get_ref().segment).await?;
        Ok(Response::new(futures_util::stream::iter(chunks).map(Ok).boxed()))
    }

    async fn upload_history(
        &self,
        request: Request<Streaming<HistoryChunk>>,
    ) -> Result<Response<HistorySegmentName>, Status> {
        let archive = self.archive(&request)?;
        replication::receive(archive, request.into_inner()).await.map(Response::new)
    }

    type ForwardApiStream = public_api::Outbound;

    async fn forward_api(
        &self,
        request: Request<Streaming<ApiBytes>>,
    ) -> Result<Response<public_api::Outbound>, Status> {
        if !self.node(&request)?.1.roles.has(Role::Edge) {
            return Err(Status::permission_denied("only edges pass connections on to the API"));
        }
        let api =
            self.public_api.as_ref().ok_or_else(|| Status::unimplemented("the API has no public name"))?;
        public_api::forward(api, request.into_inner()).map(Response::new)
    }

    type AttachStream = ReceiverStream<Result<ControlMessage, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<NodeMessage>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let (_identity, node) = self.node(&request)?;
        let (end, asked) = self.attached.attach(node.name.clone());
        let mut answers = request.into_inner();
        tracing::debug!(node = %node.name, "node connected");
        tokio::spawn(async move {
            // The loop ends with the stream, which ends with the connection.
            while let Ok(Some(message)) = answers.message().await {
                end.deliver(message);
            }
            tracing::debug!(node = %node.name, "node disconnected");
        });
        Ok(Response::new(ReceiverStream::new(asked)))
    }

    type CarryStream = BoxStream<'static, Result<StreamPiece, Status>>;

    async fn carry(
        &self,
        request: Request<Streaming<StreamPiece>>,
    ) -> Result<Response<Self::CarryStream>, Status> {
        let (_identity, node) = self.node(&request)?;
        let mut incoming = request.into_inner();
        let first = tokio::time::timeout(TICKET_WAIT, incoming.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no ticket came"))??;
        let Some(stream_piece::What::Ticket(ticket)) = first.and_then(|first| first.what) else {
            return Err(Status::invalid_argument("the first message must be the ticket"));
        };
        let (outgoing, pieces) = mpsc::channel(PIECES_MAX);
        let link = atoll_streams::link(incoming, outgoing);
        if !self.attached.deliver_stream(&node.name, ticket, link) {
            return Err(Status::not_found("nobody waits for this stream any more"));
        }
        Ok(Response::new(ReceiverStream::new(pieces).map(Ok).boxed()))
    }

    type UseRepositoryStream = Replies;

    async fn use_repository(
        &self,
        request: Request<Streaming<RepositoryRequest>>,
    ) -> Result<Response<Replies>, Status> {
        let (_identity, node) = self.node(&request)?;
        let none = || Status::failed_precondition("this platform keeps no backups");
        let repositories = self.repositories.as_ref().ok_or_else(none)?;
        let replies = repository::serve(repositories, &node.name, request.into_inner()).await;
        let replies = replies.inspect_err(|_| {
            self.metrics.refused.inc();
        })?;
        Ok(Response::new(replies))
    }
}

fn unavailable(error: &StoreError) -> Status {
    tracing::error!(%error, "a join could not be stored");
    Status::unavailable("control cannot store anything now: try again later")
}
