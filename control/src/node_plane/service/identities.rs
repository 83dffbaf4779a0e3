//! The calls that admit nodes, and issue the certificates of nodes and workloads.

use super::callers::known;
use super::{NodePlaneService, unavailable};
use crate::node_plane::join::{JoinError, NodeClaim, join};
use crate::node_plane::placed::placed_on;
use crate::node_plane::renewal::{self, NodeCertificates, der};
use crate::node_plane::tls::Peer;
use crate::state::audit::{NodeAuditEvent, record_node_event};
use crate::state::store::objects::{Node, NodeKeys};
use atoll_identity::PeerIdentity;
use atoll_mesh_ca::{CaError, MeshCa, TokenRefusal, token};
use atoll_model::{ClusterName, NodeName, OrgName, Role};
use atoll_process::clock::unix_ms;
use atoll_process::text::chain;
use atoll_wire::node::{
    ChallengeReply, CheckRemovalReply, CheckRemovalRequest, IdentityReply, InspectTokenReply,
    InspectTokenRequest, IssueWorkloadRequest, JoinRequest, RecoverRequest, RenewRequest,
};
use std::time::Duration;
use tonic::{Request, Response, Status};

/// How long a renewal waits for the store.
const NOTE_WAIT: Duration = Duration::from_millis(500);

impl NodePlaneService {
    pub(super) async fn handle_join(
        &self,
        request: Request<JoinRequest>,
    ) -> Result<Response<IdentityReply>, Status> {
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

    pub(super) async fn handle_inspect_token(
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

    pub(super) fn handle_check_removal(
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

    pub(super) fn handle_challenge(&self) -> Result<Response<ChallengeReply>, Status> {
        self.limit()?;
        let nonce = self.challenges.make(unix_ms()).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(ChallengeReply { nonce, roots: der(self.ca.roots()) }))
    }

    pub(super) async fn handle_recover(
        &self,
        request: Request<RecoverRequest>,
    ) -> Result<Response<IdentityReply>, Status> {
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

    pub(super) async fn handle_renew(
        &self,
        request: Request<RenewRequest>,
    ) -> Result<Response<IdentityReply>, Status> {
        let (identity, node) = self.node(&request)?;
        let (name, RenewRequest { csr, record }) = (node.name.clone(), request.into_inner());
        let now_ms = self.clock.now_ms();
        let issued = self.with_ca(move |ca| renewal::issue(ca, &node, &csr, record.as_ref(), now_ms)).await?;
        let issued = issued.map_err(|error| refused("renewal", &identity.id, &error))?;
        self.metrics.renewed.inc();
        self.note_keys(&name, &issued).await;
        Ok(self.reply(issued.chain, issued.record_chain))
    }

    pub(super) async fn handle_issue_workload(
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
}

/// Logs the reason for a refusal, and tells the node only that it was refused.
fn refused(what: &'static str, peer: &dyn std::fmt::Display, error: &CaError) -> Status {
    tracing::warn!(%peer, error = chain(error), "{what} was refused");
    Status::permission_denied(format!("{what} was refused; control's log says why"))
}

fn address<T>(request: &Request<T>) -> String {
    request.extensions().get::<Peer>().map_or_else(String::new, |peer| peer.address.to_string())
}
