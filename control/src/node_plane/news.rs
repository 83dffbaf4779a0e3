//! Tells other control nodes which bundles there are, so that they copy them and can go on.

use crate::artifacts::bundles::{BundleError, BundleEvent, Bundles};
use crate::state::store::Store;
use crate::state::store::objects::Org;
use atoll_bundle::Digest;
use atoll_model::OrgName;
use atoll_wire::node::bundle_news::What;
use atoll_wire::node::{AllOrgs, BundleNews, OrgBundle};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tonic::Status;

/// News that may wait for the connection.
const WAITING_MAX: usize = 64;

pub(super) type BundleNewsReceiver = mpsc::Receiver<Result<BundleNews, Status>>;

/// Names all bundles, and then each new one, for as long as the node listens.
pub(super) fn tell(bundles: Bundles, store: Store) -> BundleNewsReceiver {
    let (sender, news) = mpsc::channel(WAITING_MAX);
    tokio::spawn(async move {
        let told = tokio::select! {
            told = tell_all(bundles, store, &sender) => told,
            () = sender.closed() => return,
        };
        if let Err(status) = told {
            let _gone = sender.send(Err(status)).await.is_err();
        }
    });
    news
}

async fn tell_all(
    bundles: Bundles,
    store: Store,
    sender: &mpsc::Sender<Result<BundleNews, Status>>,
) -> Result<(), Status> {
    // What comes while the bundles are listed is told after them.
    let mut changes = bundles.news();
    let orgs = Org::names(store.list(""));
    let listed = tokio::task::spawn_blocking(move || {
        let mut news = Vec::new();
        for org in &orgs {
            news.extend(bundles.missing(&store, org)?.iter().map(|digest| What::Missing(name(org, digest))));
        }
        news.extend(bundles.all()?.iter().map(|(org, digest)| What::Added(name(org, digest))));
        Ok::<_, BundleError>((news, store))
    })
    .await;
    let listed = listed.map_err(|error| Status::internal(error.to_string()))?;
    let (listed, store) = listed.map_err(|error| Status::internal(error.to_string()))?;
    let send = async |what| {
        let sent = sender.send(Ok(BundleNews { what: Some(what) })).await;
        sent.map_err(|_gone| Status::cancelled("the node has left"))
    };
    for news in listed {
        send(news).await?;
    }
    let orgs = Org::names(store.list("")).iter().map(OrgName::to_string).collect();
    send(What::All(AllOrgs { orgs })).await?;
    loop {
        match changes.recv().await {
            Ok(BundleEvent::Added(org, digest)) => send(What::Added(name(&org, &digest))).await?,
            Ok(BundleEvent::Needed(org, digest)) => send(What::Needed(name(&org, &digest))).await?,
            Ok(BundleEvent::Cleared(org)) => send(What::Cleared(org.to_string())).await?,
            Err(RecvError::Lagged(_)) => return Err(Status::aborted("too much is new: ask again")),
            Err(RecvError::Closed) => return Ok(()),
        }
    }
}

fn name(org: &OrgName, digest: &Digest) -> OrgBundle {
    OrgBundle { org: org.to_string(), digest: digest.to_string() }
}
