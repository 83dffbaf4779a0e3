//! Copies the bundles of the control node that leads, so that this one can go on without it, and returns those that it
//! lacks.

use crate::artifacts::bundles::{BundleError, Bundles};
use atoll_bundle::{Digest, List};
use atoll_bundle_replica::{
    BundleDownload, BundleUpload, Fetch, FetchError, FetchPosition, ProgressReporter, fetch_from,
};
use atoll_model::OrgName;
use atoll_wire::node::bundle_news::What;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::node::{
    AllOrgs, BuildPiece, BundleConfirmation, FetchBundleRequest, OrgBundle, WatchBundlesRequest,
};
use futures_util::StreamExt;
use std::collections::{HashMap, HashSet};
use std::pin::Pin;
use std::time::{Duration, SystemTime};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

/// Time until the leader is asked again, after an error.
const AGAIN: Duration = Duration::from_secs(5);
/// Time until everything is compared again, after a bundle could not be copied.
const COMPARE_AGAIN: Duration = Duration::from_secs(30);
/// The names of all organizations come in one message.
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("{}", .0.message())]
    Leader(#[from] Status),
    #[error(transparent)]
    Bundle(#[from] BundleError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the leader sent something else than it named")]
    Other,
}

/// Copies bundles from a leader's node plane, until it is dropped.
pub(crate) async fn copy_bundles(bundles: &Bundles, leader: Channel) -> ! {
    let copies = Copies {
        bundles,
        fetch: fetch_from(leader.clone()),
        client: NodePlaneClient::new(leader).max_decoding_message_size(MESSAGE_BYTES_MAX),
    };
    loop {
        if let Err(error) = copies.follow().await {
            tracing::warn!(%error, "cannot copy the bundles of the leading control node");
            sleep(AGAIN).await;
        }
    }
}

struct Copies<'a> {
    bundles: &'a Bundles,
    fetch: Fetch,
    client: NodePlaneClient<Channel>,
}

impl Copies<'_> {
    /// Copies what the leader has, and what comes, until it is time to compare everything again.
    async fn follow(&self) -> Result<(), CopyError> {
        let mut news = self.client.clone().watch_bundles(WatchBundlesRequest {}).await?.into_inner();
        let compare_again = sleep(self.bundles.sweep_every());
        tokio::pin!(compare_again);
        let mut named: HashMap<OrgName, HashSet<Digest>> = HashMap::new();
        loop {
            let next = tokio::select! {
                () = &mut compare_again => return Ok(()),
                next = news.message() => next?.ok_or(CopyError::Other)?,
            };
            match next.what {
                Some(What::Added(added)) => {
                    let (org, digest) = parse(&added)?;
                    if let Err(error) = self.copy(&org, digest).await {
                        tracing::warn!(%org, bundle = %digest, %error, "cannot copy a bundle of the leading control node");
                        advance(compare_again.as_mut());
                    }
                    named.entry(org).or_default().insert(digest);
                }
                Some(What::Needed(bundle)) => {
                    let (org, digest) = parse(&bundle)?;
                    let is_stored = self.copy(&org, digest).await.is_ok();
                    self.client
                        .clone()
                        .confirm_bundle(BundleConfirmation { bundle: Some(bundle), is_stored })
                        .await?;
                }
                Some(What::Missing(bundle)) => {
                    let (org, digest) = parse(&bundle)?;
                    if let Err(error) = self.upload(&org, digest).await {
                        tracing::warn!(%org, bundle = %digest, %error, "cannot send a bundle that the leader lacks");
                        advance(compare_again.as_mut());
                    }
                    named.entry(org).or_default().insert(digest);
                }
                Some(What::Cleared(org)) => {
                    let org = org.parse().map_err(|_| CopyError::Other)?;
                    self.on_disk(move |bundles| {
                        bundles.set_aside(&org)?;
                        Ok(bundles.clear()?)
                    })
                    .await?;
                }
                Some(What::All(all)) => self.sweep(&all, std::mem::take(&mut named)).await?,
                // A later version has more to tell.
                None => {}
            }
        }
    }

    /// Copies a bundle, unless it is here.
    async fn copy(&self, org: &OrgName, digest: Digest) -> Result<(), CopyError> {
        let of = org.clone();
        if self.on_disk(move |bundles| Ok(bundles.summary(&of, &digest))).await?.is_some() {
            return Ok(());
        }
        let request =
            FetchBundleRequest { org: org.to_string(), digest: digest.to_string(), ..Default::default() };
        let download = BundleDownload { fetch: Fetch::clone(&self.fetch), request };
        let list = download.list().await?;
        let missing: HashSet<Digest> = self.offer(org, &list).await?.into_iter().collect();
        let mut contents = list.contents();
        contents.retain(|(digest, _)| missing.contains(digest));
        let (pieces, body) = mpsc::channel(1);
        let body = ReceiverStream::new(body).map(Ok::<_, !>);
        let storing = self.bundles.receive_contents(org, contents.clone(), body);
        let fetching = async move {
            let (mut position, progress) = (FetchPosition::new(&contents), ProgressReporter::default());
            while !position.is_done() && download.contents(&mut position, &pieces, &progress).await? {}
            Ok::<_, FetchError>(())
        };
        let (fetch_result, store_result) = tokio::join!(fetching, storing);
        fetch_result?;
        store_result?;
        match self.offer(org, &list).await?.is_empty() {
            true => Ok(()),
            false => Err(CopyError::Other),
        }
    }

    /// Sends a bundle to the leader, if it is here.
    async fn upload(&self, org: &OrgName, digest: Digest) -> Result<(), CopyError> {
        let owner = org.clone();
        let Some(list) = self.on_disk(move |bundles| Ok(bundles.list(&owner, &digest))).await? else {
            return Ok(());
        };
        let first = BuildPiece { org: org.to_string(), ..BuildPiece::default() };
        let mut upload = BundleUpload { client: self.client.clone(), first };
        // The second offer completes the bundle.
        for _ in 0..2 {
            let (bundles, org) = (self.bundles.clone(), org.clone());
            let attempt = upload.offer_and_upload(&list, move |content, _| bundles.content(&org, content));
            if attempt.await.map_err(BundleError::from)?? {
                return Ok(());
            }
        }
        Err(BundleError::Broken.into())
    }

    /// Returns the missing files of a bundle. Without any, the bundle is complete.
    async fn offer(&self, org: &OrgName, list: &List) -> Result<Vec<Digest>, CopyError> {
        let (org, list) = (org.clone(), list.clone());
        self.on_disk(move |bundles| Ok(bundles.offer(&org, &list)?.missing)).await
    }

    /// Removes what the leader no longer has. What only this node has stays for a while: it may have led before.
    async fn sweep(
        &self,
        all: &AllOrgs,
        mut named: HashMap<OrgName, HashSet<Digest>>,
    ) -> Result<(), CopyError> {
        for org in &all.orgs {
            named.entry(org.parse().map_err(|_| CopyError::Other)?).or_default();
        }
        self.on_disk(move |bundles| bundles.sweep_others(SystemTime::now(), |org| named.get(org).cloned()))
            .await
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Bundles) -> Result<T, BundleError> + Send + 'static,
    ) -> Result<T, CopyError> {
        let bundles = self.bundles.clone();
        let done = tokio::task::spawn_blocking(move || work(&bundles)).await;
        Ok(done.map_err(|error| BundleError::from(std::io::Error::other(error)))??)
    }
}

fn parse(bundle: &OrgBundle) -> Result<(OrgName, Digest), CopyError> {
    bundle.org.parse().ok().zip(bundle.digest.parse().ok()).ok_or(CopyError::Other)
}

/// Brings the next comparison forward, after a failure.
fn advance(comparison: Pin<&mut Sleep>) {
    let deadline = comparison.deadline().min(Instant::now() + COMPARE_AGAIN);
    comparison.reset(deadline);
}
