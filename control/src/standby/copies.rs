//! Copies the bundles of the control node that leads, so that this one can go on without it.

use crate::artifacts::bundles::{BundleError, Bundles};
use atoll_bundle::{Digest, LIST_BYTES_MAX, List, batch_head};
use atoll_model::OrgName;
use atoll_wire::node::bundle_news::What;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::node::{AllOrgs, FetchBundleRequest, WantedContent, WatchBundlesRequest};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::transport::Channel;

/// Files that are copied at a time.
const FILES_AT_ONCE: usize = 1_024;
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
    #[error("the leader sent something else than it named")]
    Other,
}

/// Copies bundles from a leader's node plane, until it is dropped.
pub(crate) async fn copy_bundles(bundles: &Bundles, leader: Channel) -> Infallible {
    let copies =
        Copies { bundles, client: NodePlaneClient::new(leader).max_decoding_message_size(MESSAGE_BYTES_MAX) };
    loop {
        if let Err(error) = copies.follow().await {
            tracing::warn!(%error, "cannot copy the bundles of the leading control node");
            sleep(AGAIN).await;
        }
    }
}

struct Copies<'a> {
    bundles: &'a Bundles,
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
                    let org: OrgName = added.org.parse().map_err(|_| CopyError::Other)?;
                    let digest = added.digest.parse().map_err(|_| CopyError::Other)?;
                    if let Err(error) = self.copy(&org, digest).await {
                        tracing::warn!(%org, bundle = %digest, %error, "cannot copy a bundle of the leading control node");
                        let soon = Instant::now() + COMPARE_AGAIN;
                        let at = soon.min(compare_again.deadline());
                        compare_again.as_mut().reset(at);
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
        let ask = |contents| {
            let request = FetchBundleRequest {
                org: org.to_string(),
                digest: digest.to_string(),
                contents,
                cluster: String::new(),
            };
            let mut client = self.client.clone();
            async move { Ok::<_, Status>(client.fetch_bundle(request).await?.into_inner()) }
        };
        let mut pieces = ask(Vec::new()).await?;
        let mut text = Vec::new();
        while let Some(piece) = pieces.message().await? {
            text.extend_from_slice(&piece.data);
            if text.len() > LIST_BYTES_MAX {
                return Err(CopyError::Other);
            }
        }
        let list = std::str::from_utf8(&text).ok().and_then(|text| List::parse(text).ok());
        let list = list.filter(|list| list.digest() == digest).ok_or(CopyError::Other)?;
        let sizes: HashMap<Digest, u64> = list.contents().into_iter().collect();
        for batch in self.offer(org, &list).await?.chunks(FILES_AT_ONCE) {
            let head = |content: &Digest| {
                Bytes::from(batch_head(content, sizes.get(content).map_or(0, |size| *size)))
            };
            // The leader sends no piece for an empty file.
            let (empty, others): (Vec<Digest>, Vec<Digest>) =
                batch.iter().partition(|content| sizes.get(content) == Some(&0));
            let wanted =
                others.iter().map(|content| WantedContent { sha256: content.to_string(), offset: 0 });
            let wanted: Vec<WantedContent> = wanted.collect();
            let mut current = None;
            let pieces = match others.is_empty() {
                true => stream::empty().boxed(),
                false => ask(wanted).await?.boxed(),
            };
            let framed = pieces.map_ok(|piece| {
                let is_first = current.replace(piece.index) != Some(piece.index);
                let head =
                    others.get(piece.index as usize).filter(|_| is_first).map(head).unwrap_or_default();
                stream::iter([Ok::<_, Status>(head), Ok(Bytes::from(piece.data))])
            });
            let heads: Vec<_> = empty.iter().map(head).map(Ok).collect();
            self.bundles.receive_batch(org, stream::iter(heads).chain(framed.try_flatten()).boxed()).await?;
        }
        match self.offer(org, &list).await?.is_empty() {
            true => Ok(()),
            false => Err(CopyError::Other),
        }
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
