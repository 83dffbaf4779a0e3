//! Uploads the result of a build to control: its list, and then the contents that control lacks.
//!
//! They are read from the build's folder, not from the host's store, which has the files of all organizations.

use super::{BuildError, BuildJob};
use atoll_bundle::{List, open_below};
use atoll_bundle_replica::{BundleUpload, FetchBackoff};
use atoll_model::Check;
use atoll_wire::node::BuildPiece;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use std::path::Path;
use std::time::Duration;
use tonic::Code;
use tonic::transport::Channel;

/// Maximum time for an upload, including the wait for a control that is away.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

pub(super) struct BuildUpload(BundleUpload);

impl BuildUpload {
    pub(super) fn new(node_plane: Channel, job: &BuildJob, healthcheck: Option<&Check>) -> Self {
        let healthcheck_json =
            healthcheck.and_then(|check| serde_json::to_string(check).ok()).unwrap_or_default();
        let first = BuildPiece {
            cluster: job.cluster.to_string(),
            job: job.id.to_string(),
            healthcheck_json,
            ..BuildPiece::default()
        };
        Self(BundleUpload { client: NodePlaneClient::new(node_plane), first })
    }

    /// Returns once control has all of the result. Retries while control is away.
    pub(super) async fn run(mut self, list: &List, folder: &Path) -> Result<(), BuildError> {
        let upload = async {
            let mut pauses = FetchBackoff::default();
            loop {
                let folder = folder.to_owned();
                match self.0.offer_and_upload(list, move |_, path| open_below(&folder, path)).await? {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    Err(status)
                        if matches!(
                            status.code(),
                            Code::InvalidArgument | Code::PermissionDenied | Code::Unimplemented
                        ) =>
                    {
                        return Err(BuildError::Upload(status.message().to_owned()));
                    }
                    Err(status) => {
                        tracing::warn!(
                            job = self.0.first.job,
                            why = status.message(),
                            "the result of a build was not uploaded; trying again"
                        );
                        pauses.wait().await;
                    }
                }
            }
        };
        let late =
            |_| BuildError::Upload(format!("the upload took more than {} minutes", TIMEOUT.as_secs() / 60));
        tokio::time::timeout(TIMEOUT, upload).await.map_err(late)?
    }
}
