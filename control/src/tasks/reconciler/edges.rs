//! Asks the edges whether they serve a deploy.

use super::progress::EdgeStatus;
use crate::state::attach::AttachedNodes;
use crate::state::store::objects::Deploy;
use atoll_model::{NodeName, ObjectId};
use atoll_wire::node::CanServe;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum wait for one edge's answer.
const EDGE_ANSWER: Duration = Duration::from_secs(2);
/// Wait before an edge that does not serve yet is asked again.
const EDGE_RETRY: Duration = Duration::from_millis(150);
/// Maximum deploys that edges are asked about at a time: an edge answers 32 questions at once.
const ASKING_MAX: usize = 24;
/// Queue capacity for edges' answers on their way to the loop.
const EDGE_ANSWERS_MAX: usize = 64;

/// A deploy, with the status of each edge that answered.
type EdgeAnswers = (ObjectId, BTreeMap<NodeName, EdgeStatus>);

/// Asks edges whether they serve a deploy, and keeps their answers.
#[derive(Debug)]
pub(super) struct Edges {
    pub(super) said: BTreeMap<ObjectId, BTreeMap<NodeName, EdgeStatus>>,
    asking: BTreeSet<ObjectId>,
    sender: mpsc::Sender<EdgeAnswers>,
    pub(super) receiver: mpsc::Receiver<EdgeAnswers>,
}

impl Edges {
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(EDGE_ANSWERS_MAX);
        Self { said: BTreeMap::new(), asking: BTreeSet::new(), sender, receiver }
    }

    pub(super) fn take(&mut self, deploy: ObjectId, answers: BTreeMap<NodeName, EdgeStatus>) {
        self.asking.remove(&deploy);
        self.said.entry(deploy).or_default().extend(answers);
    }

    pub(super) fn forget_all_but(&mut self, deploys: &BTreeMap<ObjectId, Deploy>) {
        self.said.retain(|id, _| deploys.contains_key(id));
    }

    /// Asks the edges, unless answers about this deploy are pending or too many deploys are being asked about.
    pub(super) fn ask(
        &mut self,
        attached: &AttachedNodes,
        deploy: &Deploy,
        domains: Vec<CanServe>,
        edges: Vec<NodeName>,
    ) {
        if self.asking.len() >= ASKING_MAX || !self.asking.insert(deploy.id.clone()) {
            return;
        }
        let (attached, sender) = (attached.clone(), self.sender.clone());
        let id = deploy.id.clone();
        tokio::spawn(async move {
            let questions = edges.into_iter().map(|edge| ask_edge(&attached, edge, &domains));
            let answers: BTreeMap<_, _> =
                futures_util::future::join_all(questions).await.into_iter().collect();
            if answers.values().any(|answer| !answer.serves) {
                tokio::time::sleep(EDGE_RETRY).await;
            }
            // Sending fails only after the loop has ended.
            let _gone = sender.send((id, answers)).await.is_err();
        });
    }
}

async fn ask_edge(attached: &AttachedNodes, edge: NodeName, domains: &[CanServe]) -> (NodeName, EdgeStatus) {
    for domain in domains {
        if let Err(error) = attached.ask_whether_it_serves(&edge, domain.clone(), EDGE_ANSWER).await {
            return (edge, EdgeStatus { serves: false, detail: format!("{}: {error}", domain.domain) });
        }
    }
    (edge, EdgeStatus { serves: true, detail: String::new() })
}
