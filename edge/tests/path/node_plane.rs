//! Control's node plane, as far as an edge asks: certificates.

use atoll_wire::node::node_plane_server::{NodePlane, NodePlaneServer};
use atoll_wire::node::*;
use atoll_wire::stats::{
    HistoryChunk, HistoryDifference, HistoryInventory, HistorySegmentName, Report, ReportReply,
};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, Streaming};

pub(crate) type Certificates = Arc<Mutex<HashMap<String, DomainCertificate>>>;

struct Plane(Certificates);

fn no<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not in this test"))
}

#[tonic::async_trait]
impl NodePlane for Plane {
    async fn fetch_edge_key(
        &self,
        _: Request<FetchEdgeKeyRequest>,
    ) -> Result<Response<FetchEdgeKeyReply>, Status> {
        Err(Status::unimplemented("as control of version 0.1"))
    }

    async fn offer_build(
        &self,
        _: Request<Streaming<BuildPiece>>,
    ) -> Result<Response<OfferBuildReply>, Status> {
        no()
    }
    async fn upload_build(
        &self,
        _: Request<Streaming<BuildPiece>>,
    ) -> Result<Response<UploadBuildReply>, Status> {
        no()
    }
    async fn join(&self, _: Request<JoinRequest>) -> Result<Response<IdentityReply>, Status> {
        no()
    }
    async fn inspect_token(
        &self,
        _: Request<InspectTokenRequest>,
    ) -> Result<Response<InspectTokenReply>, Status> {
        no()
    }
    async fn check_removal(
        &self,
        _: Request<CheckRemovalRequest>,
    ) -> Result<Response<CheckRemovalReply>, Status> {
        no()
    }
    async fn challenge(&self, _: Request<ChallengeRequest>) -> Result<Response<ChallengeReply>, Status> {
        no()
    }
    async fn recover(&self, _: Request<RecoverRequest>) -> Result<Response<IdentityReply>, Status> {
        no()
    }
    async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<IdentityReply>, Status> {
        no()
    }
    async fn issue_workload(
        &self,
        _: Request<IssueWorkloadRequest>,
    ) -> Result<Response<IdentityReply>, Status> {
        no()
    }
    async fn fetch_certificates(
        &self,
        request: Request<FetchCertificatesRequest>,
    ) -> Result<Response<FetchCertificatesReply>, Status> {
        let all = self.0.lock().unwrap();
        let domains = request.into_inner().domains;
        let certificates = domains.iter().filter_map(|domain| all.get(domain).cloned());
        Ok(Response::new(FetchCertificatesReply { certificates: certificates.collect() }))
    }
    async fn fetch_ticket_keys(
        &self,
        _: Request<FetchTicketKeysRequest>,
    ) -> Result<Response<FetchTicketKeysReply>, Status> {
        no()
    }
    async fn fetch_zone_key(
        &self,
        _: Request<FetchZoneKeyRequest>,
    ) -> Result<Response<FetchZoneKeyReply>, Status> {
        no()
    }
    async fn fetch_latest_backup(
        &self,
        _: Request<FetchLatestBackupRequest>,
    ) -> Result<Response<LatestBackup>, Status> {
        no()
    }
    async fn fetch_secrets(
        &self,
        _: Request<FetchSecretsRequest>,
    ) -> Result<Response<FetchSecretsReply>, Status> {
        no()
    }
    type FetchBundleStream = tokio_stream::Empty<Result<BundlePiece, Status>>;
    async fn fetch_bundle(
        &self,
        _: Request<FetchBundleRequest>,
    ) -> Result<Response<Self::FetchBundleStream>, Status> {
        no()
    }
    type ReplicateBackupsStream = tokio_stream::Empty<Result<ReplicaCommand, Status>>;
    async fn replicate_backups(
        &self,
        _: Request<Streaming<ReplicaReport>>,
    ) -> Result<Response<Self::ReplicateBackupsStream>, Status> {
        no()
    }
    type WatchBundlesStream = tokio_stream::Empty<Result<BundleNews, Status>>;
    async fn watch_bundles(
        &self,
        _: Request<WatchBundlesRequest>,
    ) -> Result<Response<Self::WatchBundlesStream>, Status> {
        no()
    }
    async fn confirm_bundle(
        &self,
        _: Request<BundleConfirmation>,
    ) -> Result<Response<ConfirmBundleReply>, Status> {
        no()
    }
    async fn compare_history(
        &self,
        _: Request<HistoryInventory>,
    ) -> Result<Response<HistoryDifference>, Status> {
        no()
    }
    type FetchHistoryStream = tokio_stream::Empty<Result<HistoryChunk, Status>>;
    async fn fetch_history(
        &self,
        _: Request<HistorySegmentName>,
    ) -> Result<Response<Self::FetchHistoryStream>, Status> {
        no()
    }
    async fn upload_history(
        &self,
        _: Request<Streaming<HistoryChunk>>,
    ) -> Result<Response<HistorySegmentName>, Status> {
        no()
    }
    type CarryStream = tokio_stream::Empty<Result<StreamPiece, Status>>;
    async fn carry(&self, _: Request<Streaming<StreamPiece>>) -> Result<Response<Self::CarryStream>, Status> {
        no()
    }
    type UseRepositoryStream = tokio_stream::Empty<Result<RepositoryReply, Status>>;
    async fn use_repository(
        &self,
        _: Request<Streaming<RepositoryRequest>>,
    ) -> Result<Response<Self::UseRepositoryStream>, Status> {
        no()
    }
    async fn report_usage(
        &self,
        _: Request<atoll_wire::stats::UsageBatch>,
    ) -> Result<Response<atoll_wire::stats::UsageReply>, Status> {
        no()
    }

    type ForwardApiStream = tokio_stream::Empty<Result<ApiBytes, Status>>;
    async fn forward_api(
        &self,
        _: Request<Streaming<ApiBytes>>,
    ) -> Result<Response<Self::ForwardApiStream>, Status> {
        no()
    }

    async fn report_stats(&self, _: Request<Streaming<Report>>) -> Result<Response<ReportReply>, Status> {
        Ok(Response::new(ReportReply::default()))
    }

    type AttachStream = tokio_stream::Empty<Result<ControlMessage, Status>>;
    async fn attach(
        &self,
        _: Request<Streaming<NodeMessage>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        no()
    }
}

pub(crate) async fn serve(certificates: Certificates) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tonic::transport::Server::builder().add_service(NodePlaneServer::new(Plane(certificates)));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    address
}
