//! Requests workload certificates, secrets and the state of backups from control, over the node plane.

use crate::secrets;
use crate::volumes::generation::LatestBackupFetcher;
use crate::workload::CertificateIssuer;
use atoll_bundle_replica::{ANSWER_WAIT, no_answer, not_sent};
use atoll_identity::Identity;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::node::{FetchLatestBackupRequest, FetchSecretsRequest, IssueWorkloadRequest, LatestBackup};
use futures_util::FutureExt;
use std::sync::Arc;
use tonic::transport::Channel;

/// Maximum size of an instance's secrets: 256 variables of 64 KiB.
const SECRETS_BYTES_MAX: usize = 17 << 20;

/// Requests a workload certificate from control.
pub(super) fn issue(channel: Channel, identity: Identity) -> CertificateIssuer {
    Arc::new(move |cluster, csr| {
        let mut client = NodePlaneClient::new(channel.clone());
        let identity = identity.clone();
        async move {
            let asked = client.issue_workload(IssueWorkloadRequest { cluster: cluster.to_string(), csr });
            let mut reply = match tokio::time::timeout(ANSWER_WAIT, asked).await {
                Ok(Ok(reply)) => reply.into_inner(),
                Ok(Err(status)) => return Err(format!("{:?}: {}", status.code(), status.message())),
                Err(_) => return Err(format!("control did not answer within {} s", ANSWER_WAIT.as_secs())),
            };
            // During a rotation of the root, this node may trust a root that the answer lacks.
            for root in &identity.current().roots {
                if !reply.roots.iter().any(|known| known.as_slice() == root.as_ref()) {
                    reply.roots.push(root.as_ref().to_vec());
                }
            }
            Ok(reply)
        }
        .boxed()
    })
}

/// Requests an instance's secrets from control.
pub(super) fn ask_secrets(channel: Channel) -> secrets::SecretFetcher {
    Arc::new(move |cluster, instance| {
        let client = NodePlaneClient::new(channel.clone());
        let mut client = client.max_decoding_message_size(SECRETS_BYTES_MAX);
        let request = FetchSecretsRequest {
            cluster: cluster.to_string(),
            instance: instance.to_string(),
            collector: String::new(),
        };
        async move {
            match tokio::time::timeout(ANSWER_WAIT, client.fetch_secrets(request)).await {
                Ok(Ok(reply)) => Ok(reply.into_inner().values),
                Ok(Err(status)) => Err(not_sent("secrets", &status)),
                Err(_) => Err(no_answer()),
            }
        }
        .boxed()
    })
}

/// Requests the latest backup of some volumes from control.
pub(super) fn fetch_latest_backup(channel: Channel) -> LatestBackupFetcher {
    Arc::new(move |cluster, set| {
        let mut client = NodePlaneClient::new(channel.clone());
        let request = FetchLatestBackupRequest { cluster: cluster.to_string(), set: set.to_string() };
        async move {
            match client.fetch_latest_backup(request).await {
                Ok(reply) => Some(reply.into_inner()),
                // COMPAT(3a0bc0ae): an earlier control will not know more later.
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    Some(LatestBackup { is_scanned: true, ..LatestBackup::default() })
                }
                Err(_) => None,
            }
        }
        .boxed()
    })
}
