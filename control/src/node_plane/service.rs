//! Implements the calls of the node plane.

mod callers;
mod identities;

use super::Admission;
use super::bundle::BundleSender;
use super::challenge::Challenges;
use super::join::RateLimit;
use super::news;
use super::placed::placed_on;
use super::public_api;
use super::repository::{self, Replies};
use super::secrets;
use super::stats;
use crate::apps::domain_ownership::is_claimed;
use crate::apps::regions::Regions;
use crate::artifacts::bundles::Bundles;
use crate::domains::certificates::Certificates;
use crate::domains::zones;
use crate::history::{History, replication};
use crate::metrics::NodePlaneMetrics;
use crate::state::attach::AttachedNodes;
use crate::state::store::objects::{Domain, KeyKind, Org, VolumeSet};
use crate::state::store::{Store, StoreError};
use crate::state::traffic::Traffic;
use crate::tasks::backups::{Repositories, latest_backup, serve_replica};
use crate::tasks::ticket_keys;
use crate::usage::{Accounts, BatchError};
use atoll_identity::{Clock, TrustDomain};
use atoll_mesh_ca::MeshCa;
use atoll_model::{ClusterName, Role};
use atoll_wire::node::ApiBytes;
use atoll_wire::node::node_plane_server::NodePlane;
use atoll_wire::node::{
    BuildPiece, BundleConfirmation, BundleNews, BundlePiece, ChallengeReply, ChallengeRequest,
    ConfirmBundleReply, ControlMessage, FetchBundleRequest, FetchCertificatesReply, FetchCertificatesRequest,
    FetchEdgeKeyReply, FetchEdgeKeyRequest, FetchLatestBackupRequest, FetchSecretsReply, FetchSecretsRequest,
    FetchTicketKeysReply, FetchTicketKeysRequest, FetchZoneKeyReply, FetchZoneKeyRequest, IdentityReply,
    IssueWorkloadRequest, JoinRequest, LatestBackup, NodeMessage, OfferBuildReply, RecoverRequest,
    RenewRequest, ReplicaCommand, ReplicaReport, RepositoryRequest, StreamPiece, UploadBuildReply,
    WatchBundlesRequest, stream_piece,
};
use atoll_wire::node::{CheckRemovalReply, CheckRemovalRequest, InspectTokenReply, InspectTokenRequest};
use atoll_wire::stats::{
    HistoryChunk, HistoryDifference, HistoryInventory, HistorySegmentName, Report, ReportReply, UsageBatch,
    UsageReply,
};
use atoll_wire::{RSA_PREFIX, SITE_PREFIX};
use callers::peer;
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
}

#[tonic::async_trait]
impl NodePlane for NodePlaneService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<IdentityReply>, Status> {
        self.handle_join(request).await
    }

    async fn inspect_token(
        &self,
        request: Request<InspectTokenRequest>,
    ) -> Result<Response<InspectTokenReply>, Status> {
        self.handle_inspect_token(request).await
    }

    async fn check_removal(
        &self,
        request: Request<CheckRemovalRequest>,
    ) -> Result<Response<CheckRemovalReply>, Status> {
        self.handle_check_removal(request)
    }

    async fn challenge(
        &self,
        _request: Request<ChallengeRequest>,
    ) -> Result<Response<ChallengeReply>, Status> {
        self.handle_challenge()
    }

    async fn recover(&self, request: Request<RecoverRequest>) -> Result<Response<IdentityReply>, Status> {
        self.handle_recover(request).await
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<IdentityReply>, Status> {
        self.handle_renew(request).await
    }

    async fn issue_workload(
        &self,
        request: Request<IssueWorkloadRequest>,
    ) -> Result<Response<IdentityReply>, Status> {
        self.handle_issue_workload(request).await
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

    async fn confirm_bundle(
        &self,
        request: Request<BundleConfirmation>,
    ) -> Result<Response<ConfirmBundleReply>, Status> {
        self.bundles.confirm(self.control(&request)?, request.into_inner());
        Ok(Response::new(ConfirmBundleReply {}))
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

    async fn fetch_latest_backup(
        &self,
        request: Request<FetchLatestBackupRequest>,
    ) -> Result<Response<LatestBackup>, Status> {
        let (_, node) = self.node(&request)?;
        let FetchLatestBackupRequest { cluster, set } = request.into_inner();
        let set =
            self.store.get::<VolumeSet>(&format!("{cluster}/{set}")).filter(|set| set.host == node.name);
        let set = set.ok_or_else(|| Status::not_found("those volumes are not on this host"))?;
        Ok(Response::new(latest_backup(&self.store, self.repositories.as_ref(), &set)))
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

    type ReplicateBackupsStream = ReceiverStream<Result<ReplicaCommand, Status>>;

    async fn replicate_backups(
        &self,
        request: Request<Streaming<ReplicaReport>>,
    ) -> Result<Response<Self::ReplicateBackupsStream>, Status> {
        let node = self.control(&request)?;
        self.register(&node, &*peer(&request)?).await?;
        let folder = self
            .admission
            .as_ref()
            .and_then(|admission| admission.config.backups.as_ref()?.folder.as_deref());
        let commands = self.repositories.as_ref().and_then(|repositories| {
            serve_replica((repositories, &self.store), folder, node, request.into_inner())
        });
        commands.map(Response::new).ok_or_else(|| Status::failed_precondition("the backups need no copies"))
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
