//! Takes the result of a build from the host that runs it, or a missing bundle from another control node.

use super::placed::builds_on;
use crate::artifacts::bundles::{BundleError, Bundles};
use crate::state::store::objects::{Job, Node};
use crate::state::store::{Store, StoreError};
use atoll_bundle::{Digest, LIST_BYTES_MAX, List};
use atoll_model::build::BuildResult;
use atoll_model::{Bundle, OrgName, Role};
use atoll_wire::node::{BuildPiece, OfferBuildReply};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::HashSet;
use std::time::Duration;
use tonic::{Status, Streaming};

/// Maximum wait for the next piece of a list.
const PIECE_WAIT: Duration = Duration::from_secs(20);

/// A call that uploads a bundle.
pub(super) struct BuildCall {
    org: OrgName,
    /// `None` for a control node's copy.
    job: Option<Job>,
    /// Within the organization's quota.
    bundles: Bundles,
    first: BuildPiece,
    rest: Streaming<BuildPiece>,
}

impl BuildCall {
    /// Reads the first piece. Fails unless it names a build that runs on the node, or that is a control node.
    pub(super) async fn accept(
        store: &Store,
        bundles: &Bundles,
        node: &Node,
        mut rest: Streaming<BuildPiece>,
    ) -> Result<Self, Status> {
        let first = next(&mut rest).await?.unwrap_or_default();
        if let Some(org) = first.org.parse().ok().filter(|_| node.roles.has(Role::Control)) {
            return Ok(Self { org, job: None, bundles: bundles.clone(), first, rest });
        }
        let here = first.cluster.parse().map(|cluster| builds_on(store, node, &cluster)).unwrap_or_default();
        let job = here.into_iter().find(|job| job.id.as_str() == first.job);
        let job = job.ok_or_else(|| Status::permission_denied("that build does not run on this host"))?;
        let quota = crate::apps::quotas::of(store.get(job.cluster.org.as_str())).bundle_bytes;
        Ok(Self { org: job.cluster.org.clone(), job: Some(job), bundles: bundles.within(quota), first, rest })
    }

    /// Takes the list. If no content is missing, it is the job's result.
    pub(super) async fn offer(mut self, store: &Store) -> Result<OfferBuildReply, Status> {
        let org = self.org.clone();
        let _place = self.bundles.place(&org).await.map_err(refusal)?;
        let mut text = self.first.data;
        while let Some(piece) = next(&mut self.rest).await?.filter(|_| text.len() <= LIST_BYTES_MAX) {
            text.extend_from_slice(&piece.data);
        }
        let _turn = self.bundles.check_place(&org).await.map_err(refusal)?;
        let references = store.clone();
        let check = move || {
            let list = List::parse(&String::from_utf8_lossy(&text));
            let list = list.map_err(|error| Status::invalid_argument(error.to_string()))?;
            let missing: HashSet<Digest> = self
                .bundles
                .offer_evicting(&references, &org, &list)
                .map_err(refusal)?
                .missing
                .into_iter()
                .collect();
            let positions = (0..).zip(list.contents()).filter(|(_, (digest, _))| missing.contains(digest));
            let bundle = Bundle { digest: list.digest().to_string(), size: list.size() };
            Ok::<(Bundle, Vec<u32>), Status>((bundle, positions.map(|(position, _)| position).collect()))
        };
        let checked = tokio::task::spawn_blocking(check).await;
        let (bundle, missing) =
            checked.map_err(|_panicked| Status::internal("control failed; its log says why"))??;
        if let Some(job) = self.job.filter(|_| missing.is_empty()) {
            let result =
                BuildResult { bundle, healthcheck: serde_json::from_str(&self.first.healthcheck_json).ok() };
            let tail = job.tail();
            let stored = store.change(move |change| {
                let Some(mut job) = change.get::<Job>(&tail) else { return Ok(()) };
                job.build.iter_mut().for_each(|build| build.result = Some(result.clone()));
                change.put(&job)
            });
            stored.await.map_err(|error: StoreError| Status::unavailable(error.to_string()))?;
        }
        Ok(OfferBuildReply { missing })
    }

    /// Takes a batch of contents.
    pub(super) async fn upload(self) -> Result<(), Status> {
        let pieces = stream::iter([Ok(self.first)]).chain(self.rest).map_ok(|piece| Bytes::from(piece.data));
        self.bundles.receive_batch(&self.org, pieces).await.map(|_| ()).map_err(refusal)
    }
}

async fn next(pieces: &mut Streaming<BuildPiece>) -> Result<Option<BuildPiece>, Status> {
    let piece = tokio::time::timeout(PIECE_WAIT, pieces.message()).await;
    piece.map_err(|_late| Status::deadline_exceeded("the next piece did not come"))?
}

/// A host tries again only after `Unavailable`.
fn refusal(error: BundleError) -> Status {
    match error {
        BundleError::Busy | BundleError::Broken => Status::unavailable(error.to_string()),
        BundleError::Store(_) | BundleError::OrgFull(_) | BundleError::Size { .. } => {
            Status::invalid_argument(error.to_string())
        }
    }
}
